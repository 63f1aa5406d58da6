//! The steps after the commit, which share the messages of later transactions.

use chickadee_base::types::Db;
use chickadee_command::key::dump::DumpRecord;
use chickadee_peer::wire::message::{KeyNameFilter, KeysRequest, Listing};
use chickadee_peer::wire::raw::Raw;

use super::*;
use crate::execution::locks::intent_table;
use crate::limits::{FINISH_LINGER, FORGET_DELAY};

const INCREMENT: &str = "redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])";

impl Cluster {
    fn replica_has_intent(&self, primary: usize) -> bool {
        let slot = self.slot(primary);
        intent_table::has_intents(
            &self.nodes[primary + TO_REPLICA].state.context.store.lock(slot),
            slot,
        )
    }

    /// Returns the number of records in the home's intent table, at its primary and at its replica.
    fn home_records(&self) -> [usize; 2] {
        let slot = self.slot(HOME);
        [HOME, HOME + TO_REPLICA].map(|node| {
            let shard = self.nodes[node].state.context.store.lock(slot);
            intent_table::records(intent_table::value(&shard, slot)).len()
        })
    }

    /// Counts the calls from one node to another from now on.
    fn count_calls(&self, sender: usize, receiver: usize) -> Arc<Mutex<usize>> {
        let calls = Arc::new(Mutex::new(0));
        let counted = Arc::clone(&calls);
        self.filter(move |from, to, _| {
            *lock(&counted) += usize::from((from, to) == (sender, receiver));
            Fate::Delivered
        });
        calls
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_takes_the_forget_of_the_previous_one_along() {
    // Each transaction locks, commits and finishes.
    let cluster = Cluster::new();
    let calls = cluster.count_calls(0, HOME);
    for value in 1..=5 {
        assert_eq!(cluster.increment().await, format!(":{value}\r\n"));
        assert_eq!(cluster.home_records(), [1, 1]);
    }
    assert_eq!(*lock(&calls), 5 * 3);
}

#[tokio::test(start_paused = true)]
async fn an_idle_coordinator_forgets_within_the_lease_and_a_stop_waits_for_that() {
    let cluster = Cluster::new();
    cluster.increment().await;
    assert_eq!(cluster.nodes[0].state.running_transactions(), 1);
    tokio::time::sleep(4 * FORGET_DELAY).await;
    assert_eq!(cluster.home_records(), [0, 0]);
    assert_eq!(cluster.nodes[0].state.running_transactions(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_scan_omits_a_value_that_a_committed_transaction_is_about_to_replace() {
    let cluster = Cluster::new();
    let request = KeysRequest {
        db: Db::default(),
        slots: [cluster.slot(PARTICIPANT)].into_iter().collect(),
        resume_at: [].into(),
        failover: false,
        names: Some(KeyNameFilter { visit_limit: 1_000, pattern: Raw(b"*"), kind: None }),
    };
    let has_value = async || {
        let keyspace = &cluster.nodes[PARTICIPANT].services.keyspace;
        let page = keyspace.keys_page(&request, Listing::Records).await;
        !DumpRecord::split_first(&page.names[0]).unwrap().0.payload.is_empty()
    };
    cluster.run(0, &["set", "B", "5"]).await;
    start_slow_finish(&cluster).await;
    assert!(!has_value().await);
    assert!(cluster.has_values(["1", "6"]).await);
    assert!(has_value().await);
}

/// A repair could bring such a value back after the next primary has aborted the transaction.
#[tokio::test(start_paused = true)]
async fn a_commit_that_is_not_replicated_leaves_no_value_at_the_home() {
    let cluster = Cluster::new();
    cluster.filter(|from, to, _| lost_if((from, to) == (HOME, HOME + TO_REPLICA)));
    cluster.increment_and_crash(MOMENT).await;
    assert_eq!(cluster.home_records(), [1, 0]);
    let slot = cluster.slot(HOME);
    assert_eq!(cluster.nodes[HOME].state.context.store.lock(slot).header(slot).keys(), 0);
}

/// The next primary writes the home's key, and repairs the old one before any `Resolve` arrives.
#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
async fn a_repair_discards_the_unacknowledged_commit_of_a_deposed_primary() {
    const NEXT: usize = HOME + TO_REPLICA;
    fn is_resolve(request: &Request<'_>) -> bool {
        has(request, |it| *it == SlotRequest::Resolve)
    }
    let cluster = Cluster::new();
    cluster.increment().await;
    assert!(cluster.has_values(["1", "1"]).await);
    cluster.filter(|from, to, it| lost_if((from, to) == (HOME, NEXT) || is_resolve(it)));
    cluster.increment_and_crash(MOMENT).await;
    tokio::time::sleep(LONG).await;
    assert_eq!(cluster.home_records(), [1, 0]);

    cluster.set_copy(HOME, HOME, SlotCopy::IN_SYNC, 1);
    cluster.set_primary(NEXT, HOME, 2);
    let next = &cluster.nodes[NEXT];
    next.state.roles.reports().changed();
    assert_eq!(cluster.run(NEXT, &["set", "A", "7"]).await, "+OK\r\n");
    let slots = [cluster.slot(HOME)].into_iter().collect();
    let repair = next.services.transfer.repair_with(NodeId(HOME as u128), &slots);
    assert_eq!(repair.await.unwrap(), 1);
    tokio::time::sleep(MOMENT).await;
    assert_eq!(cluster.home_records(), [0, 0]);
    assert!(cluster.has_values(["7", "1"]).await);
}

#[tokio::test(start_paused = true)]
async fn the_finish_of_an_own_slot_travels_with_the_next_write_or_soon_after() {
    let cluster = Cluster::new();
    let calls = cluster.count_calls(HOME, HOME + TO_REPLICA);
    for value in 1..=5 {
        let reply = cluster.run(HOME, &["eval", INCREMENT, "2", "A", "B"]).await;
        assert_eq!(reply, format!(":{value}\r\n"));
        cluster.run(HOME, &["set", "A", &value.to_string()]).await;
    }
    // One call for each commit, and one for each `SET`.
    assert_eq!(*lock(&calls), 10);
    cluster.run(HOME, &["eval", INCREMENT, "2", "A", "B"]).await;
    tokio::time::sleep(2 * FINISH_LINGER).await;
    assert!(!cluster.replica_has_intent(HOME));
    tokio::time::sleep(3 * FORGET_DELAY).await;
    assert_eq!(cluster.home_records(), [0, 0]);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
async fn a_replica_that_never_gets_a_lingering_finish_applies_its_intent() {
    // The larger writes keep the home in the slot of `A`, whichever node coordinates.
    let script =
        format!("redis.call('set', '{{' .. KEYS[1] .. '}}', string.rep('x', 20000)) {INCREMENT}");
    for node in [HOME, PARTICIPANT] {
        let cluster = Cluster::new();
        assert_eq!(cluster.run(node, &["eval", &script, "2", "A", "B"]).await, ":1\r\n");
        cluster.filter(move |from, to, _| lost_if((from, to) == (node, node + TO_REPLICA)));
        tokio::time::sleep(LONG).await;
        assert!(cluster.replica_has_intent(node));
        assert_eq!(cluster.home_records(), [1, 1]);
        cluster.fail_over(node);
        assert!(cluster.has_values(["1", "1"]).await);
    }
}
