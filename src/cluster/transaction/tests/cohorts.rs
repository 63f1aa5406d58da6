//! Transactions without a common key that share their calls.

use chickadee_base::runtime::clock::within;
use futures_util::future::join_all;

use super::groups::ticking;
use super::*;

const INCREMENT: &str = "redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])";

impl Cluster {
    /// Runs a script on two keys that only this client uses, in the slots of `A` and `B`.
    fn run_as(&self, client: usize, script: &str) -> impl Future<Output = Bytes> + use<> {
        let [a, b] = self.keys.each_ref().map(|tag| format!("{{{tag}}}{client}"));
        self.run(0, &["eval", script, "2", &a, &b])
    }
}

#[tokio::test(start_paused = true)]
async fn twenty_transactions_take_the_calls_of_one() {
    let cluster = ticking(&[0]).await;
    let calls = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&calls);
    cluster.filter(move |_, _, request| {
        *lock(&counted) += usize::from(matches!(request, Request::Round(..)));
        Fate::Delivered
    });
    let mut counts = Vec::new();
    for clients in [0..1, 1..21] {
        let replies = join_all(clients.map(|it| cluster.run_as(it, INCREMENT))).await;
        assert!(replies.iter().all(|reply| reply == ":1\r\n"), "{replies:?}");
        tokio::time::sleep(3 * crate::limits::FORGET_DELAY).await;
        counts.push(std::mem::take(&mut *lock(&calls)));
    }
    assert_eq!(counts, [7, 7]);
}

#[tokio::test(start_paused = true)]
async fn each_member_runs_once_whatever_the_fate_of_the_commit_and_of_the_others() {
    let cluster = ticking(&[0]).await;
    let starts = ["", "error('own')", "for _ = 1, 300000 do end", ""];
    for (round, fate) in (1..).zip([Fate::Delivered, Fate::Unanswered, Fate::Lost]) {
        let mut first = Some(fate);
        cluster.filter(move |_, _, it| first.take_if(|_| is_commit(it)).unwrap_or(Fate::Delivered));
        let run = |(client, start)| cluster.run_as(client, &format!("{start} {INCREMENT}"));
        let mut replies = join_all(starts.into_iter().enumerate().map(run)).await;
        assert!(replies.remove(1).starts_with(b"-"));
        assert_eq!(replies, vec![format!(":{round}\r\n"); 3]);
        assert!(cluster.has_values(["", ""]).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_locked_key_delays_only_its_own_member() {
    let cluster = ticking(&[0]).await;
    // A request that waits also delays the others of its slot, so this key has a slot of its own.
    let view = cluster.nodes[0].view();
    let is_beside_home = |key: &String| {
        view.placement.replicas(slot_of(key.as_bytes()))
            == view.placement.replicas(cluster.slot(HOME))
    };
    let locked = (0..9_999).map(|it| format!("locked{it}")).find(is_beside_home).unwrap();
    let slot = slot_of(locked.as_bytes());
    for (node, copy) in [(HOME, SlotCopy::PRIMARY), (HOME + TO_REPLICA, SlotCopy::IN_SYNC)] {
        cluster.nodes[node].shared.context.store.lock(slot).header_mut(slot).copy = copy;
    }
    cluster.filter(|from, _, request| lost_if(from == 4 && is_commit(request)));
    let abandoned = cluster.run(4, &["eval", INCREMENT, "2", &locked, "A"]);
    assert!(within(MOMENT, abandoned).await.is_none());

    let blocked = cluster.run(0, &["eval", INCREMENT, "2", "B", &locked]);
    let others = within(MOMENT, join_all((0..4).map(|it| cluster.run_as(it, INCREMENT))));
    let (blocked, others) = tokio::join!(biased; blocked, others);
    assert_eq!(others.expect("they do not wait"), [":1\r\n"; 4]);
    assert_eq!(blocked, ":1\r\n");
}

#[tokio::test(start_paused = true)]
async fn only_transactions_on_the_same_nodes_form_a_cohort() {
    let cluster = ticking(&[0]).await;
    let keys = cluster.keys.each_ref().map(|it| (Key::new(Db::default(), it.as_bytes()), true));
    let [one, both] = [1, 2].map(|count| keys.iter().take(count).cloned().collect());
    let transactor = &cluster.nodes[0].services.transactor;
    let found = join_all([&both, &one, &both, &both].map(|it| transactor.find_cohort(it))).await;
    assert!(found[0].is_some() && found == [found[0], None, found[0], found[0]]);
    assert!(transactor.find_cohort(&both).await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_publisher_dissolves_its_cohort_and_suspends_the_next_ones() {
    let cluster = ticking(&[0]).await;
    let commits = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&commits);
    cluster.filter(move |_, _, request| {
        *lock(&counted) += usize::from(is_commit(request));
        Fate::Delivered
    });
    let rounds = [("redis.call('publish', 'news', 1)", 3), ("", 3), ("", 1)];
    for (round, (start, expected)) in (1..).zip(rounds) {
        let run = |(client, start)| cluster.run_as(client, &format!("{start} {INCREMENT}"));
        let replies = join_all([start, "", ""].into_iter().enumerate().map(run)).await;
        assert_eq!(replies, vec![format!(":{round}\r\n"); 3]);
        assert_eq!(std::mem::take(&mut *lock(&commits)), expected, "round {round}");
        tokio::time::sleep(3 * MOMENT).await;
    }
}
