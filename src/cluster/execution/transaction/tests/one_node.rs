//! The joint commit of a cluster of one node.

use std::sync::atomic::Ordering;

use chickadee_peer::wire::transaction::{KeyRequest, LockMode, LockRequest, Round};

use super::*;
use crate::execution::locks::snapshot_read::intent_age;

fn one_node() -> Cluster {
    let table = Arc::new(table_of(NodeId(0), &[(0, Phase::Active)]));
    let state = node_with(clock(), Arc::clone(&table), |_| {});
    state.publish(table);
    let filter: Arc<Mutex<Filter>> = Arc::new(Mutex::new(Box::new(|_, _, _| Fate::Delivered)));
    let wire = Arc::new(Wire { to: 0, service: Mutex::default(), filter: Arc::clone(&filter) });
    let nodes = vec![ClusterHandle::new(state, MemoryNetwork::new().join(NodeId(0), wire))];
    let cluster = Cluster { nodes, filter, keys: ["a", "b"].map(str::to_owned) };
    for of in [HOME, PARTICIPANT] {
        cluster.set_primary(0, of, 1);
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn each_slot_is_written_once_and_tells_a_concurrent_read() {
    let cluster = one_node();
    assert_eq!(cluster.increment().await, ":1\r\n");
    let context = &cluster.nodes[0].state.context;
    for slot in [HOME, PARTICIPANT].map(|of| cluster.slot(of)) {
        let shard = context.store.lock(slot);
        assert_eq!(shard.header(slot).copy.writes(), 1);
        assert!(!shard.header(slot).is_guarded());
        assert_eq!(intent_age(&context.options, &shard, slot, context.wall()), Some(0));
    }
    assert_eq!(cluster.run(0, &["mget", "A", "B"]).await, "*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
}

#[tokio::test(start_paused = true)]
async fn a_refusal_for_lack_of_memory_changes_no_slot() {
    let cluster = one_node();
    assert_eq!(cluster.increment().await, ":1\r\n");
    let store = &cluster.nodes[0].state.context.store;
    store.set_limit(chickadee_base::types::ByteSize(1));
    let reply = cluster.increment().await;
    store.set_limit(chickadee_base::types::ByteSize(1 << 20));
    assert!(reply.starts_with(b"-OOM"), "{reply:?}");
    assert_eq!(cluster.increment().await, ":2\r\n");
}

#[tokio::test(start_paused = true)]
async fn a_program_takes_locks_only_when_it_meets_one() {
    let cluster = one_node();
    let transactor = &cluster.nodes[0].services.transactor;
    assert_eq!(cluster.increment().await, ":1\r\n");
    assert_eq!(transactor.transactions.attempts.load(Ordering::Relaxed), 0);

    let id = transactor.transactions.next_id();
    let send = |request| {
        let requests = vec![(cluster.slot(HOME), request)];
        drop(transactor.executor.execute_round(&Round { id, requests }));
    };
    let keys = vec![KeyRequest { key: Key::new(Db::default(), b"a"), wants_value: true }];
    send(SlotRequest::Lock(LockRequest {
        mode: LockMode::Shared,
        extends: false,
        has_copy: true,
        keys,
    }));
    let waiting = cluster.increment();
    assert_eq!(cluster.run(0, &["get", "B"]).await, "$1\r\n1\r\n");
    send(SlotRequest::Release);
    assert_eq!(waiting.await, ":2\r\n");
    assert!(transactor.key_locks.table.slots().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_script_that_reads_the_time_takes_locks() {
    let cluster = one_node();
    let script =
        "redis.call('time') redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])";
    assert_eq!(cluster.run(0, &["eval", script, "2", "A", "B"]).await, ":1\r\n");
    let transactions = &cluster.nodes[0].services.transactor.transactions;
    assert_eq!(transactions.attempts.load(Ordering::Relaxed), 1);
}
