//! Tests of a sync between two nodes, and of its steps.

use std::sync::{Arc, OnceLock};

use chickadee_base::types::{Phase, Version};
use chickadee_peer::memory::MemoryNetwork;
use chickadee_peer::{Caller, Serve, ServerAnswer};
use chickadee_store::SlotCopy;
use chickadee_system::runtime::clock::within;

use super::*;
use crate::failover::roles::active_syncs::TRIES_MAX;
use crate::peers::link::OutgoingWriteBatch;
use crate::peers::serve::PeerService;
use crate::state::{ClusterHandle, ClusterState};
use crate::tests::{
    FixedMembers, clock, handle_beside, node, node_by, put, strike, table, table_of,
};

const SOURCE: NodeId = NodeId(0);
const TARGET: NodeId = NodeId(1);
const SLOT: Slot = Slot::from_hash(0);
const TERM: Term = Term { counter: 3, node: 0 };

struct SyncPeer(OnceLock<ClusterHandle>);

impl Serve for SyncPeer {
    fn serve(&self, from: Caller, request: &[u8], timeout: Duration) -> ServerAnswer {
        PeerService::new(self.0.get().unwrap().clone(), Arc::new(FixedMembers))
            .serve(from, request, timeout)
    }

    fn serve_bulk(&self, from: Caller, stream: BulkStream) {
        self.0.get().unwrap().services.transfer.serve_sync(from, stream);
    }
}

/// Returns the primary of a slot with one entry, and a node that is out of sync.
fn source_and_target() -> (Arc<ClusterState>, ClusterHandle) {
    let [source, target] = [SOURCE, TARGET].map(|me| {
        let members = Arc::new(table_of(me, &[(0, Phase::Active), (1, Phase::Active)]));
        let state = node(Arc::clone(&members));
        state.publish(members);
        state
    });
    source.context.store.lock(SLOT).header_mut(SLOT).copy = SlotCopy::PRIMARY.under(TERM);
    put(&source, SLOT, b"\0key", Version { term: 3, clock: 9, origin: 0 });
    let network = MemoryNetwork::new();
    let join = |id, state| {
        let peer = Arc::new(SyncPeer(OnceLock::new()));
        let handle = ClusterHandle::new(state, network.join(id, peer.clone()));
        peer.0.get_or_init(|| handle).clone()
    };
    (join(SOURCE, source).state, join(TARGET, target))
}

fn copy(at: &ClusterState) -> SlotCopy {
    at.context.store.lock(SLOT).header(SLOT).copy.clone()
}

#[tokio::test(start_paused = true)]
async fn a_slot_is_synced_only_when_the_writes_meanwhile_have_arrived() {
    for (has_arrived, is_fenced) in [(true, false), (false, false), (true, true)] {
        let (source, target) = source_and_target();
        let link = source.links.link(TARGET).unwrap();
        let write_batch =
            WriteBatch::of(&Item { slot: SLOT, term: TERM, op: ReplicationOp::Primary });
        let queue = link.push(OutgoingWriteBatch::unawaited(SLOT, &write_batch)).unwrap();
        let mut sync =
            Box::pin(target.services.transfer.sync_from(SOURCE, [SLOT].into_iter().collect()));
        assert!(within(Duration::from_mins(1), &mut sync).await.is_none());
        assert!(target.state.context.store.lock(SLOT).find(SLOT, b"\0key").is_some());
        assert!(!copy(&target.state).is_in_sync());

        let message = link.take(queue).unwrap();
        if is_fenced {
            source.context.store.lock(SLOT).header_mut(SLOT).copy.fence();
        }
        link.end(&message, has_arrived.then_some(&[]));
        sync.await;
        assert_eq!(copy(&target.state).is_in_sync(), has_arrived && !is_fenced);
        assert!(target.state.roles.syncs().in_progress().is_empty());
    }
}

/// Without writes to the slot, no answer to a write tells the source of the higher term. If the
/// sync did not depose it either, the target would request the slot and reject the source's data
/// forever.
#[tokio::test(start_paused = true)]
async fn a_target_that_knows_a_higher_term_deposes_the_source() {
    let (source, target) = source_and_target();
    let higher = Term { counter: 4, node: 2 };
    target.state.context.store.lock(SLOT).header_mut(SLOT).copy.catch_up_with(higher);
    let _woken_by_the_members = source.roles.round_requested().now_or_never();
    target.services.transfer.sync_from(SOURCE, [SLOT].into_iter().collect()).await;
    assert!(within(Duration::from_secs(1), source.roles.round_requested()).await.is_some());
    assert!(!copy(&target.state).is_in_sync());
    assert!(copy(&source).is_old() && copy(&source).term() == higher);
}

/// If the sync kept the entries that exist only in an old copy, a node that restarts from an old
/// snapshot could restore an earlier value of a key that has expired everywhere.
#[test]
fn an_old_copy_is_merged_only_after_it_is_pruned() {
    let state = node(table(&[(0, Phase::Active)]));
    put(&state, SLOT, b"\0key", Version { term: 1, clock: 9, origin: 1 });
    state.context.store.lock(SLOT).header_mut(SLOT).copy.demote(5);
    let slots = SlotSet::from_iter([SLOT]);
    let unpruned = state.recovery.existing_copies(&slots, &SlotSet::new());
    assert!(matches!(unpruned[&SLOT], ExistingCopy::Nearly { as_of: 5, .. }));
    let pruned = state.recovery.existing_copies(&slots, &slots);
    assert!(matches!(pruned[&SLOT], ExistingCopy::Comparable { known_up_to: u64::MAX, .. }));
}

/// The target would miss the writes after the scan.
#[tokio::test(start_paused = true)]
async fn a_sync_needs_both_nodes_as_holders_in_both_rosters() {
    for (at, struck) in [(SOURCE, TARGET), (TARGET, TARGET), (TARGET, SOURCE)] {
        let (source, target) = source_and_target();
        let node = if at == SOURCE { &source } else { &target.state };
        node.ownership.amend(&[strike(struck)]);
        target.services.transfer.sync_from(SOURCE, [SLOT].into_iter().collect()).await;
        assert!(!copy(&target.state).is_in_sync(), "{at} has struck {struck}");
    }
}

/// Without the age limit, a slow source would fill a message for seconds, and the target would
/// abandon the sync.
#[tokio::test(start_paused = true)]
async fn a_message_is_sent_before_it_is_too_old() {
    let clock = clock();
    let state = node_by(Arc::clone(&clock), table(&[(0, Phase::Active)]));
    let handle = handle_beside(state, &MemoryNetwork::new());
    let (outgoing, mut sent) = mpsc::channel(1);
    let mut sender = SyncSender::new(&handle.services.transfer, NodeId(1), outgoing);
    clock.skip(MESSAGE_AGE_MAX);
    sender.end_step().await.unwrap();
    assert!(sent.try_recv().is_err(), "there is nothing to send");
    sender.mark_read_time();
    sender.buffer.push(0);
    sender.end_step().await.unwrap();
    assert!(sent.try_recv().is_err(), "the buffer is younger than `MESSAGE_AGE_MAX`");
    clock.skip(MESSAGE_AGE_MAX);
    sender.end_step().await.unwrap();
    assert_eq!(sent.try_recv().unwrap().bytes.len(), 1);
}

/// The target has a key that the source has deleted: from before the sync, or because the deletion
/// overtook the scan. No tombstone is left.
#[tokio::test(start_paused = true)]
async fn a_copy_has_no_deleted_key_once_it_is_in_sync() {
    let at = |clock| Version { term: 3, clock, origin: 0 };
    for is_overtaken in [false, true] {
        let (source, target) = source_and_target();
        let store = &target.state.context.store;
        source.context.store.lock(SLOT).header_mut(SLOT).forget(8);
        let add_keys = || put(&target.state, SLOT, b"\0deleted", at(7));
        let sync = || target.services.transfer.sync_from(SOURCE, [SLOT].into_iter().collect());
        if is_overtaken {
            let mut sync = Box::pin(sync());
            assert!((&mut sync).now_or_never().is_none());
            store.lock(SLOT).header_mut(SLOT).forget(8);
            add_keys();
            sync.await;
        } else {
            store.lock(SLOT).header_mut(SLOT).copy.demote(7);
            add_keys();
            for _ in 0..=TRIES_MAX {
                sync().await;
            }
        }
        assert!(copy(&target.state).is_in_sync());
        let has = |key: &[u8]| store.lock(SLOT).find(SLOT, key).is_some();
        assert!(!has(b"\0deleted") && has(b"\0key"));
    }
}

/// An old copy keeps nothing of its own, not even a higher version.
#[tokio::test(start_paused = true)]
async fn one_compared_sync_makes_an_old_copy_equal_to_the_source() {
    let at = |clock| Version { term: 3, clock, origin: 0 };
    let (source, target) = source_and_target();
    let store = &target.state.context.store;
    source.context.store.lock(SLOT).header_mut(SLOT).forget(8);
    put(&source, SLOT, b"\0missed", at(6));
    put(&target.state, SLOT, b"\0evicted", at(7));
    put(&target.state, SLOT, b"\0unseen", at(10));
    put(&target.state, SLOT, b"\0key", at(11));
    store.lock(SLOT).header_mut(SLOT).copy.demote(11);
    target.services.transfer.sync_from(SOURCE, [SLOT].into_iter().collect()).await;
    assert!(copy(&target.state).is_in_sync());
    let clock =
        |key: &str| store.lock(SLOT).find(SLOT, key.as_bytes()).map(|it| it.version().clock);
    let clocks = ["\0missed", "\0evicted", "\0unseen", "\0key"].map(clock);
    assert_eq!(clocks, [Some(6), None, None, Some(9)]);
    assert!(!source.links.link(TARGET).unwrap().dirty_slots().contains(SLOT));
}
