//! Tests of transactions that node 0 forwards to the primary of the home.

use futures_util::FutureExt;

use super::groups::ticking;
use super::*;

const REPLICA: usize = HOME + TO_REPLICA;
/// Scripts that commit with and without a commit record, and the value that each leaves in `B`.
const SCRIPTS: [(&str, &str); 2] = [
    ("redis.call('incr', KEYS[2]) return redis.call('incr', KEYS[1])", "1"),
    ("return redis.call('incr', KEYS[1])", ""),
];

impl Cluster {
    /// Runs a script at node 0, as if that node had just met the locks of another coordinator.
    async fn run_forwarded(&self, script: &str) -> Bytes {
        let state = &self.nodes[0].state;
        let keys =
            std::iter::once((Key::new(Db::default(), self.keys[0].as_bytes()), true)).collect();
        let now = state.context.clock.now();
        lock(&state.transactions.anchors).note(&keys, self.slot(HOME), None, now);
        self.run(0, &["eval", script, "2", "A", "B"]).await
    }
}

const fn is_forward(request: &Request<'_>) -> bool {
    matches!(request, Request::Forward(_))
}

const fn is_consent(request: &Request<'_>) -> bool {
    matches!(request, Request::Collect(_))
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_transaction_runs_once_if_a_request_is_lost() {
    for (script, other) in SCRIPTS {
        for is_lost in [is_forward, is_consent] {
            let cluster = ticking(&[0, HOME]).await;
            let has_lost = Arc::new(Mutex::new(false));
            let noted = Arc::clone(&has_lost);
            cluster.filter(move |_, _, request| {
                lost_if(is_lost(request) && !std::mem::replace(&mut *lock(&noted), true))
            });
            assert_eq!(cluster.run_forwarded(script).await, ":1\r\n");
            assert!(cluster.has_values(["1", other]).await && *lock(&has_lost));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_transaction_runs_once_if_its_leader_is_cut_off_during_the_commit() {
    for (script, other) in SCRIPTS {
        for is_replicated in [false, true] {
            let cluster = ticking(&[0, HOME]).await;
            cluster.filter(move |from, to, request| match (from, to) {
                (0, HOME) if is_consent(request) => Fate::Completed,
                (HOME, REPLICA) => lost_if(!is_replicated),
                (HOME, _) => lost_if(has(request, |it| *it == SlotRequest::Finish)),
                _ => Fate::Delivered,
            });
            let failover = async {
                tokio::time::sleep(MOMENT).await;
                cluster.filter(|from, _, _| lost_if(from == HOME));
                cluster.fail_over(HOME);
            };
            let (reply, ()) = tokio::join!(biased; cluster.run_forwarded(script), failover);
            assert_eq!(reply, ":1\r\n", "{script}, {is_replicated}");
            assert!(cluster.has_values(["1", other]).await, "{script}, {is_replicated}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn later_groups_keep_the_receipt_of_an_outcome_that_was_not_delivered() {
    let cluster = ticking(&[0, HOME]).await;
    let mut fate = Some(Fate::Completed);
    cluster.filter(move |_, _, it| fate.take_if(|_| is_consent(it)).unwrap_or(Fate::Delivered));
    let (script, _) = SCRIPTS[0];
    let later = async {
        tokio::time::sleep(MOMENT).await;
        let leader = &cluster.nodes[HOME].state;
        leader.key_locks.tickets.expire(leader.context.clock.now() + LONG, Duration::ZERO);
        assert_eq!(cluster.run_forwarded(script).await, ":2\r\n");
        leader.replication.expire_receipts();
    };
    assert_eq!(tokio::join!(biased; cluster.run_forwarded(script), later).0, ":1\r\n");
    assert!(cluster.has_values(["2", "2"]).await);
}

#[tokio::test(start_paused = true)]
async fn a_script_that_publishes_or_is_slow_or_wide_commits_at_its_coordinator() {
    let wide = "redis.call('set', '{' .. KEYS[1] .. '}' .. string.rep('k', 17000), 1)";
    let starts = [
        ("", false),
        (wide, true),
        ("redis.call('publish', 'c', 1)", true),
        ("for _ = 1, 300000 do end", true),
    ];
    for (start, stays) in starts {
        let cluster = ticking(&[0, HOME]).await;
        let has_stayed = Arc::new(Mutex::new(false));
        let noted = Arc::clone(&has_stayed);
        cluster.filter(move |from, _, request| {
            *lock(&noted) |= from == 0 && is_commit(request);
            Fate::Delivered
        });
        assert_eq!(cluster.run_forwarded(&format!("{start} {}", SCRIPTS[0].0)).await, ":1\r\n");
        assert_eq!(*lock(&has_stayed), stays, "{start}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_transaction_of_a_client_that_is_gone_is_withdrawn() {
    let cluster = ticking(&[0, HOME]).await;
    assert_eq!(cluster.run_forwarded(SCRIPTS[0].0).now_or_never(), None);
    tokio::time::sleep(MOMENT).await;
    assert!(cluster.nodes[HOME].state.key_locks.table.slots().is_empty());
    assert!(cluster.has_values(["", ""]).await);
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_is_given_up_is_overruled_in_all_its_slots() {
    let cluster = ticking(&[0, HOME]).await;
    cluster.filter(|_, _, request| lost_if(is_consent(request)));
    // The second run writes nothing, so only the revocation gives `B` a version of the new term.
    let script = format!("if redis.call('get', KEYS[1]) then return 0 end {}", SCRIPTS[0].0);
    let meanwhile = async {
        tokio::time::sleep(MOMENT).await;
        cluster.fail_over(PARTICIPANT);
        cluster.run(HOME, &["set", "A", "7"]).await
    };
    assert_eq!(tokio::join!(biased; cluster.run_forwarded(&script), meanwhile).0, ":0\r\n");
    let slot = cluster.slot(PARTICIPANT);
    let key = Key::new(Db::default(), cluster.keys[1].as_bytes());
    let store = &cluster.nodes[PARTICIPANT + TO_REPLICA].state.context.store;
    assert_eq!(store.lock(slot).find(slot, key.stored()).map(|it| it.version().term), Some(2));
}
