//! Tests of transactions that commit as a group.

use futures_util::future::join_all;

use super::*;

/// Returns a cluster in which these nodes never seem to have stalled.
pub(super) async fn ticking(nodes: &[usize]) -> Cluster {
    let cluster = Cluster::new();
    for node in nodes {
        let state = Arc::clone(&cluster.nodes[*node].state);
        // All nodes have the same seed, and must not draw the same ids for their calls.
        for _ in 0..node * 1_000 {
            let _skipped = state.context.rng.next_u64();
        }
        tasks::spawn("ticks", async move {
            loop {
                state.roles.tick(state.context.clock.now());
                tokio::time::sleep(MOMENT).await;
            }
        });
    }
    cluster.run(0, &["del", "A", "B"]).await;
    tokio::time::sleep(MOMENT).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn contending_transactions_share_one_commit_and_run_once_whatever_its_fate() {
    for (fate, expected) in [(Fate::Delivered, 2), (Fate::Unanswered, 2), (Fate::Lost, 3)] {
        let cluster = ticking(&[0]).await;
        let commits = Arc::new(Mutex::new(0));
        let counted = Arc::clone(&commits);
        cluster.filter(move |_, _, request| {
            *lock(&counted) += usize::from(is_commit(request));
            if is_commit(request) && *lock(&counted) == 2 { fate } else { Fate::Delivered }
        });
        let replies = join_all((0..20).map(|_| cluster.increment())).await;
        assert_eq!(replies, (1..=20).map(|it| format!(":{it}\r\n")).collect::<Vec<_>>());
        assert_eq!(*lock(&commits), expected);
        assert!(cluster.has_values(["20", "20"]).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_or_failing_member_affects_no_other() {
    let cluster = ticking(&[0]).await;
    let endings = ["", "", "error('own')", "for _ = 1, 300000 do end", "redis.call('ping')"];
    let replies = join_all(endings.map(|ending| {
        let script = format!("redis.call('incr', KEYS[1]) {ending} redis.call('incr', KEYS[2])");
        cluster.run(0, &["eval", &script, "2", "A", "B"])
    }));
    let failed: Vec<bool> = replies.await.iter().map(|it| it.starts_with(b"-")).collect();
    assert_eq!(failed, [false, false, true, false, false]);
    assert!(cluster.has_values(["5", "4"]).await);
}

#[tokio::test(start_paused = true)]
async fn commands_that_read_whole_values_share_a_commit_if_the_values_are_small() {
    for (length, expected) in [(100, 2), (60_000, 10)] {
        let cluster = ticking(&[0]).await;
        let value = "x".repeat(length);
        cluster.run(0, &["set", "A", &value]).await;
        let commits = Arc::new(Mutex::new(0));
        let counted = Arc::clone(&commits);
        cluster.filter(move |_, _, request| {
            *lock(&counted) += usize::from(is_commit(request));
            Fate::Delivered
        });
        let copies = (0..10).map(|_| cluster.run(0, &["copy", "A", "B", "replace"]));
        assert_eq!(join_all(copies).await, [":1\r\n"; 10]);
        assert_eq!(*lock(&commits), expected);
        assert!(cluster.has_values([&value; 2]).await);
    }
}
