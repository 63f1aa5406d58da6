//! Intents that move a large value to another key of its slot.

use super::*;
use crate::execution::locks::intent_table;

const REPLICA: usize = PARTICIPANT + TO_REPLICA;
/// The start of a script on three keys of the slot of its first key.
const NAMES: &str = "local call, b = redis.call, KEYS[1] local c, d = '{'..b..'}c', '{'..b..'}d'";
const LENGTH_IN_2: &str = "redis.call('select', 2) return redis.call('strlen', KEYS[1])";
const ZERO: &str = ":0\r\n";
const LENGTH: &str = ":9001\r\n";

/// Commits `command` on the participant's large value, and leaves its intent unfinished. Returns
/// the other key of that slot, which is `KEYS[3]`.
async fn commit_without_finish(cluster: &Cluster, command: &str) -> String {
    let new = format!("{{{}}}new", cluster.keys[1]);
    assert_eq!(cluster.run(0, &["setrange", "B", "9000", "x"]).await, LENGTH);
    cluster.filter(|_, _, request| lost_if(has(request, |it| *it == SlotRequest::Finish)));
    let script = format!("redis.call('incr', KEYS[1]) redis.call({command})");
    let commit = cluster.run(0, &["eval", &script, "3", "A", "B", &new]);
    assert!(chickadee_system::runtime::clock::within(MOMENT, commit).await.is_none());
    new
}

#[tokio::test(start_paused = true)]
async fn the_next_primary_finishes_a_rename() {
    let cluster = Cluster::new();
    let new = commit_without_finish(&cluster, "'rename', KEYS[2], KEYS[3]").await;
    cluster.fail_over(PARTICIPANT);
    assert!(cluster.has_values(["1", ""]).await);
    assert_eq!(cluster.run(HOME, &["strlen", &new]).await, LENGTH);
}

#[tokio::test(start_paused = true)]
async fn a_rename_leaves_a_later_value_of_its_source() {
    let cluster = Cluster::new();
    let new = commit_without_finish(&cluster, "'rename', KEYS[2], KEYS[3]").await;
    let source = Key::new(Db::default(), cluster.keys[1].as_bytes());
    let later = Version { term: 2, clock: 1, origin: 1 };
    let state = &cluster.nodes[PARTICIPANT].state;
    crate::tests::put(state, cluster.slot(PARTICIPANT), source.stored(), later);
    assert!(cluster.has_values(["1", "value"]).await);
    assert_eq!(cluster.run(HOME, &["exists", &new]).await, ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_flush_waits_for_a_value_that_is_leaving_its_database() {
    let moves = "'move', KEYS[2], 1) redis.call('select', 1) redis.call('move', KEYS[2], 2";
    for (db, expected) in [(Some(0), LENGTH), (Some(1), LENGTH), (Some(2), ZERO), (None, ZERO)] {
        let cluster = Cluster::new();
        commit_without_finish(&cluster, moves).await;
        assert!(intent_table_len(&cluster, PARTICIPANT) < 500);
        assert_eq!(flush(&cluster, db).await, expected == ZERO, "{db:?}");
        assert!(cluster.has_values(["1", ""]).await);
        assert_eq!(cluster.run(HOME, &["eval", LENGTH_IN_2, "1", "B"]).await, expected, "{db:?}");
        assert!(flush(&cluster, db).await);
    }
}

/// Returns whether one attempt flushes the participant's slot.
async fn flush(cluster: &Cluster, db: Option<u8>) -> bool {
    let slots = [cluster.slot(PARTICIPANT)].into_iter().collect();
    let keyspace = &cluster.nodes[PARTICIPANT].services.keyspace;
    keyspace.flush_locally(db.and_then(Db::new), &slots, LONG).await == slots
}

/// Flushes a database behind a lost write. The replica applies that, but it is not acknowledged.
async fn flush_before_repair(cluster: &Cluster, db: u8) {
    assert!(!flush(cluster, Some(db)).await);
    let slot = cluster.slot(PARTICIPANT);
    let shard = cluster.nodes[REPLICA].state.context.store.lock(slot);
    assert!(shard.header(slot).floors().any(|(flushed, _)| flushed == Db::new(db)));
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_misses_the_finish_keeps_a_moved_value_through_two_flushes() {
    let cluster = Cluster::new();
    let fill =
        format!("{NAMES} for db = 3, 4 do call('select', db) call('setrange', b, 9000, 1) end");
    cluster.run(0, &["eval", &fill, "1", "B"]).await;
    let script = "call('select', 3) call('rename', b, c) call('select', 4) call('move', b, 2)";
    finish_without_replica(&cluster, script).await;
    flush_before_repair(&cluster, 3).await;
    flush_before_repair(&cluster, 4).await;
    cluster.fail_over(PARTICIPANT);
    assert!(cluster.has_values(["1", ""]).await);
    assert_eq!(cluster.run(HOME, &["eval", LENGTH_IN_2, "1", "B"]).await, LENGTH);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_misses_the_finish_keeps_other_databases_through_a_flush_of_database_0() {
    for script in ["call('move', b, 2)", "call('append', b, '') call('copy', b, b, 'db', 2)"] {
        let cluster = Cluster::new();
        assert_eq!(cluster.run(0, &["setrange", "B", "9000", "x"]).await, LENGTH);
        finish_without_replica(&cluster, script).await;
        flush_before_repair(&cluster, 0).await;
        cluster.fail_over(PARTICIPANT);
        assert!(cluster.has_values(["1", ""]).await, "{script}");
        assert_eq!(cluster.run(HOME, &["eval", LENGTH_IN_2, "1", "B"]).await, LENGTH, "{script}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_after_a_flush_of_database_0_removes_a_finished_intent() {
    let cluster = Cluster::new();
    finish_without_replica(&cluster, "call('select', 2) call('set', b, 1)").await;
    flush_before_repair(&cluster, 0).await;
    assert!(intent_table_len(&cluster, REPLICA) > 0);
    let slot = cluster.slot(PARTICIPANT);
    let transfer = &cluster.nodes[PARTICIPANT].services.transfer;
    let slots = [slot].into_iter().collect();
    assert_eq!(transfer.repair_with(NodeId(REPLICA as u128), &slots).await.unwrap(), 1);
    tokio::time::sleep(MOMENT).await;
    for node in [PARTICIPANT, REPLICA] {
        let shard = cluster.nodes[node].state.context.store.lock(slot);
        assert!(!shard.header(slot).has_intent_table() && shard.header(slot).keys() == 1);
    }
}

fn intent_table_len(cluster: &Cluster, node: usize) -> usize {
    let slot = cluster.slot(PARTICIPANT);
    intent_table::value(&cluster.nodes[node].state.context.store.lock(slot), slot).unwrap().len()
}

/// Runs a script on the participant's keys `b`, `c` and `d`. Only the primary applies its intent.
async fn finish_without_replica(cluster: &Cluster, commands: &str) {
    let mut has_committed = false;
    cluster.filter(move |from, to, request| {
        has_committed |= is_commit(request);
        lost_if(has_committed && (from, to) == (PARTICIPANT, REPLICA))
    });
    let script = format!("{NAMES} call('incr', KEYS[2]) {commands} return 1");
    assert_eq!(cluster.run(0, &["eval", &script, "2", "B", "A"]).await, ":1\r\n");
    tokio::time::sleep(LONG).await;
    cluster.heal();
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
async fn a_replica_that_misses_the_finish_keeps_the_value_when_its_source_is_replaced() {
    let item = "x".repeat(9_000);
    let scripts = [
        "call('rename', b, c)",
        "call('rpush', b, 1) call('rename', b, c) call('lpush', c, 2) call('set', d, 3)",
        "call('rename', b, d) call('pexpireat', d, 9e12) call('rename', d, c) call('set', d, 3)",
        "for i = 1, 9 do call('rename', b, c) call('rename', c, b) end call('rename', b, c)",
    ];
    let read = format!(
        "{NAMES} return {{call('get', b), call('lrange', c, 0, -1), call('pexpiretime', c),
        call('get', d)}}"
    );
    for script in scripts {
        for later in [&["set", "B", "later"][..], &["del", "B"]] {
            let cluster = Cluster::new();
            cluster.run(0, &["rpush", "B", &item]).await;
            finish_without_replica(&cluster, script).await;
            let reply = cluster.run(PARTICIPANT, later).await;
            assert!(reply.starts_with(b"-"), "it is applied, but lacks the repair: {reply:?}");
            assert!(intent_table_len(&cluster, REPLICA) < 2 * item.len());
            let expected = cluster.run(PARTICIPANT, &["eval_ro", &read, "1", "B"]).await;
            assert!(expected.len() > item.len(), "{expected:?}");
            cluster.fail_over(PARTICIPANT);
            assert_eq!(cluster.values().await[0], "$1\r\n1\r\n");
            let found = cluster.run(REPLICA, &["eval_ro", &read, "1", "B"]).await;
            assert!(found == expected, "{script}, then {later:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_that_is_interrupted_leaves_the_old_key_of_a_renamed_value() {
    let cluster = Cluster::new();
    let item = "x".repeat(30_000);
    for _ in 0..10 {
        cluster.run(PARTICIPANT, &["rpush", "B", &item]).await;
    }
    cluster.filter(|_, to, _| lost_if(to == REPLICA));
    cluster.run(PARTICIPANT, &["rename", "B", &format!("{{{}}}new", cluster.keys[1])]).await;
    cluster.heal();
    cluster.filter(|_, _, request| lost_if(request.encode().len() > 20_000));
    let slots = [cluster.slot(PARTICIPANT)].into_iter().collect();
    let transfer = &cluster.nodes[PARTICIPANT].services.transfer;
    assert_eq!(transfer.repair_with(NodeId(REPLICA as u128), &slots).await.unwrap(), 1);
    cluster.fail_over(PARTICIPANT);
    assert_eq!(cluster.run(REPLICA, &["llen", "B"]).await, ":10\r\n");
}
