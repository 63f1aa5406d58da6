//! Intents that move a large value to another key of its slot.

use super::*;

const LENGTH: &str = ":9001\r\n";

/// Commits `command` on the participant's large value, and leaves its intent unfinished. Returns
/// the other key of that slot, which is `KEYS[3]`.
async fn commit_without_finish(cluster: &Cluster, command: &str) -> String {
    let new = format!("{{{}}}new", cluster.keys[1]);
    assert_eq!(cluster.run(0, &["setrange", "B", "9000", "x"]).await, LENGTH);
    cluster.filter(|_, _, request| lost_if(has(request, |it| *it == SlotRequest::Finish)));
    let script = format!("redis.call('incr', KEYS[1]) redis.call({command})");
    let commit = cluster.run(0, &["eval", &script, "3", "A", "B", &new]);
    assert!(crate::runtime::clock::within(MOMENT, commit).await.is_none());
    new
}

#[tokio::test(start_paused = true)]
async fn the_next_primary_finishes_a_rename() {
    let cluster = Cluster::at_level(4);
    let new = commit_without_finish(&cluster, "'rename', KEYS[2], KEYS[3]").await;
    cluster.fail_over(PARTICIPANT);
    assert!(cluster.has_values(["1", ""]).await);
    assert_eq!(cluster.run(HOME, &["strlen", &new]).await, LENGTH);
}

#[tokio::test(start_paused = true)]
async fn a_rename_leaves_a_later_value_of_its_source() {
    let cluster = Cluster::at_level(4);
    let new = commit_without_finish(&cluster, "'rename', KEYS[2], KEYS[3]").await;
    let source = Key::new(Db::default(), cluster.keys[1].as_bytes());
    let later = Version { term: 2, clock: 1, origin: 1 };
    let shared = &cluster.nodes[PARTICIPANT].shared;
    crate::cluster::tests::put(shared, cluster.slot(PARTICIPANT), source.stored(), later);
    assert!(cluster.has_values(["1", "value"]).await);
    assert_eq!(cluster.run(HOME, &["exists", &new]).await, ":0\r\n");
}

#[tokio::test(start_paused = true)]
async fn a_moved_value_outlives_a_flush_of_its_old_database() {
    let cluster = Cluster::at_level(4);
    commit_without_finish(&cluster, "'move', KEYS[2], 1").await;
    let slot = cluster.slot(PARTICIPANT);
    let shared = &cluster.nodes[PARTICIPANT].shared;
    {
        let mut shard = shared.context.store.lock(slot);
        let floor = Version { term: 1, clock: shard.clock_mut().newest() + 1, origin: 0 };
        shared.key_locks.flush_slot(&mut shard, slot, Some(Db::default()), floor);
    }
    assert!(cluster.has_values(["1", ""]).await);
    let script = "redis.call('select', 1) return redis.call('strlen', KEYS[1])";
    assert_eq!(cluster.run(HOME, &["eval", script, "1", "B"]).await, LENGTH);
}
