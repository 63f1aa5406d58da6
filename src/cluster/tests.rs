//! Tests of one node's cluster layer among mock members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::resp::Proto;
use chickadee_base::rng::Randomness;
use chickadee_base::types::{
    BlocksRef, BodyRef, ByteSize, Db, Generation, Kind, NodeId, Notices, OwnBlocks, Phase,
    RecordRef, Slot, SlotSet, Term, Version, WallMillis,
};
use chickadee_command::Id;
use chickadee_command::collections::ListMut;
use chickadee_peer::membership::service::MemberTable;
pub(crate) use chickadee_peer::membership::service::sample::table_of;
use chickadee_peer::memory::MemoryNetwork;
use chickadee_peer::wire::member::{MemberAnswer, MemberRequest};
use chickadee_peer::wire::message::{Request, Response, SlotHandover, SlotReport};
use chickadee_peer::wire::raw::Raw;
use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
use chickadee_store::{Policy, SlotCopy, Store, StoreOptions};
use chickadee_system::config::{Acks, AcksShortfall, ReadPolicy};
use chickadee_system::metrics::Metrics;
use chickadee_system::runtime::clock::{SimulatedClock, SteadyClock};
use chickadee_system::runtime::tasks::{BoxFuture, Executor};

use super::*;
use crate::copies::recovery::repair::fetch_records;
use crate::copies::replication::followers::forget_follower;
use crate::copies::replication::queue::queue;
use crate::events::observers::event_handover::FinalExpiries;
use crate::failover::ownership::handover::is_handed_over;
use crate::peers::link::write_batch::WriteBatch;
use crate::peers::link::{self, Link, ToDrive, quorum};
use crate::routing::call::ReplyOptions;
use crate::state::{ClusterHandle, ClusterState};

const ME: NodeId = NodeId(0);

/// A membership service in which nothing happens.
pub(super) struct FixedMembers;

impl MemberPort for FixedMembers {
    fn announce(&self, _phase: Phase) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn serve(&self, _from: Caller, _request: MemberRequest) -> BoxFuture<'static, MemberAnswer> {
        Box::pin(std::future::pending())
    }
}

/// A mock peer that accepts writes and serves records, except those of the slot `damaged`.
struct MockPeer {
    state: Arc<ClusterState>,
    damaged: Option<Slot>,
}

impl Serve for MockPeer {
    fn serve(&self, _from: Caller, request: &[u8], _timeout: Duration) -> ServerAnswer {
        ServerAnswer::Now(match Request::decode(request) {
            Some(Request::Compare(request)) => {
                let handle = handle_beside(Arc::clone(&self.state), &MemoryNetwork::new());
                return handle.services.transfer.serve_comparison(request);
            }
            Some(Request::Fetch { slot, hashes }) if Some(slot) != self.damaged => {
                Response::Fetched(Raw(&fetch_records(&self.state.context.store, slot, &hashes)))
                    .encode()
            }
            Some(Request::Replicate(Raw(batch))) => {
                self.state.replication.apply_batch(ME, batch).encode()
            }
            _ => Response::Unsupported.encode(),
        })
    }

    fn serve_bulk(&self, _from: Caller, _stream: BulkStream) {}
}

pub(super) fn handle_beside(state: Arc<ClusterState>, network: &MemoryNetwork) -> ClusterHandle {
    let serve = MockPeer { state: Arc::clone(&state), damaged: None };
    let peers = network.join(ME, Arc::new(serve));
    ClusterHandle::new(state, peers)
}

pub(super) fn put(state: &ClusterState, slot: Slot, key: &[u8], version: Version) {
    let body = BodyRef::String(b"value");
    let record = RecordRef { key, version, expires_at: None, body, is_plain: false };
    state.context.store.lock(slot).merge(slot, record);
}

pub(super) fn table(members: &[(u128, Phase)]) -> Arc<MemberTable> {
    table_of(ME, members).into()
}

/// Checks that `work` does not wait for `mutex`.
pub(super) fn assert_avoids<T: Send>(mutex: &std::sync::Mutex<T>, work: impl FnOnce()) {
    let (done, is_done) = std::sync::mpsc::sync_channel(1);
    let locked = &std::sync::Barrier::new(2);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let _held = mutex.lock().unwrap();
            locked.wait();
            is_done.recv_timeout(Duration::from_secs(30)).expect("the work needs no such lock");
        });
        locked.wait();
        work();
        done.send(()).unwrap();
    });
}

pub(super) fn clock() -> Arc<SimulatedClock> {
    Arc::new(SimulatedClock::new(WallMillis(1_700_000_000_000)))
}

pub(super) fn node(table: Arc<MemberTable>) -> Arc<ClusterState> {
    node_by(clock(), table)
}

pub(super) fn node_by(clock: Arc<SimulatedClock>, table: Arc<MemberTable>) -> Arc<ClusterState> {
    node_with(clock, table, |_| {})
}

/// Returns a node whose settings `adjust` has changed.
pub(super) fn node_with(
    clock: Arc<SimulatedClock>,
    table: Arc<MemberTable>,
    adjust: impl FnOnce(&mut ClusterOptions),
) -> Arc<ClusterState> {
    let store = Store::new(StoreOptions {
        shards: 2,
        limit: ByteSize(1 << 20),
        policy: Policy::Evict,
        digest_seed: 1,
        hash_seed: 2,
        slot_of: chickadee_base::ring::slot_of,
    });
    let parts = ClusterParts {
        store: Arc::new(store),
        clock: Arc::new(SteadyClock::new(clock)),
        rng: Randomness::from_seed(7),
        metrics: Metrics::unregistered(),
        table,
        scripts: Executor::Caller,
        spare_scripts: Executor::Caller,
    };
    let mut options = ClusterOptions {
        me: parts.table.me,
        generation: Generation(1),
        former: BTreeSet::new(),
        acks: Acks::Quorum,
        acks_shortfall: AcksShortfall::Accept,
        reads: ReadPolicy::Nearest,
        call_timeout: Duration::from_millis(250),
        op_timeout: Duration::from_secs(2),
        sync_rate: ByteSize(0),
        repair_interval: Duration::from_mins(1),
        max_value: ByteSize(1 << 20),
        script_time: Duration::from_secs(1),
        notices: Notices::default(),
    };
    adjust(&mut options);
    ClusterState::new(options, parts)
}

/// A joining node is synced by one primary, and the slot then moves to a node that does not know
/// the joining node yet. The new primary's writes do not reach the joining node. Without a repair,
/// that node would count as in sync although it lacks them.
#[tokio::test(start_paused = true)]
async fn a_follower_unknown_at_a_handover_is_repaired_once_it_is_known() {
    use Phase::{Active, Joining};
    let other = NodeId(1);
    let joiner = NodeId(2);
    let state = node(table(&[(0, Active), (1, Active)]));
    state.publish(table(&[(0, Active), (1, Active)]));
    let grown = table(&[(0, Active), (1, Active), (2, Active)]);
    let target = View::build(Arc::clone(&grown), &BTreeMap::new(), None).placement;
    let slot = Slot::all().find(|slot| target.holds(ME, *slot) && target.holds(joiner, *slot));
    let slot = slot.expect("the two nodes share a slot");
    let term = Term { counter: 3, node: 9 };
    {
        let mut shard = state.context.store.lock(slot);
        let header = shard.header_mut(slot);
        header.copy = SlotCopy::IN_SYNC.under(term);
    }
    let followers = vec![(other, true), (joiner, false)];
    let given = SlotHandover { slot, term, clock: 5, watermarks: Vec::new(), followers };
    assert_eq!(state.ownership.accept(other, &[given], &mut state.ownership.attempt()), 1);

    state.publish(table(&[(0, Active), (1, Active), (2, Joining)]));
    state.publish(grown);
    let link = state.links.link(joiner).expect("it is known now");
    assert!(link.dirty_slots().all().contains(slot), "it is repaired");
    let link = state.links.link(other).expect("it was known before");
    assert!(!link.dirty_slots().all().contains(slot), "a known follower needs no repair");
}

/// `has_arrived` checks whether a queue was delivered up to a *checkpoint*: the queue's end at an
/// earlier call. If it kept that checkpoint after a change of placement, a drop or a repair, a
/// former replica could drop its copy while the repair of the new replica is still queued.
#[test]
fn a_queue_check_restarts_after_every_change_drop_and_repair() {
    let link = Link::new(NodeId(1), 1);
    let slot = Slot::new(7).unwrap();
    let arrives = |placements| [link.has_arrived(placements), link.has_arrived(placements)];
    assert_eq!(arrives(1), [false, true], "nothing was queued");
    assert_eq!(arrives(2), [false, true], "the placement changed");
    assert_eq!(arrives(1), [false, true], "a change back restarts the check too");
    link.set_dirty(slot);
    assert_eq!(arrives(1), [false, true], "the peer missed a write");
    let begun = link.dirty_slots().begin_repair(&[slot]);
    link.dirty_slots().end_repair(&begun, &SlotSet::new());
    assert_eq!(arrives(1), [false, true], "the slot was repaired");

    let op = chickadee_peer::wire::replication::ReplicationOp::Primary;
    let item = chickadee_peer::wire::replication::Item { slot, term: Term::default(), op };
    let write_batch = WriteBatch::of(&item);
    assert!(
        link.push(link::OutgoingWriteBatch::unawaited(slot, &write_batch)).is_some(),
        "sending must start"
    );
    assert!(link.has_arrived(1), "the write batch was queued after the checkpoint");
    assert_eq!(arrives(2), [false, false], "it has not arrived");
    link.set_liveness(Liveness::Gone);
    assert!(!link.has_arrived(2), "it was dropped");
    assert!(link.dirty_slots().contains(slot));
}

/// If a former replica got no writes, a deleted key could come back, because the next primary
/// merges the former replica's records.
#[test]
fn a_former_replica_gets_writes_until_it_reports_no_copy() {
    use Phase::Active;
    let former = NodeId(1);
    let newcomer = NodeId(2);
    let state = node(table(&[(0, Active), (1, Active)]));
    state.publish(table(&[(0, Active), (1, Active)]));
    let grown = table(&[(0, Active), (1, Active), (2, Active)]);
    let next = View::build(Arc::clone(&grown), &BTreeMap::new(), None).placement;
    let slot = Slot::all().find(|slot| next.holds(ME, *slot) && next.holds(newcomer, *slot));
    let slot = slot.expect("the two nodes share a slot");
    let write = || {
        let term = Term { counter: 3, node: 9 };
        let op = chickadee_peer::wire::replication::ReplicationOp::Primary;
        let item = chickadee_peer::wire::replication::Item { slot, term, op };
        let write_batch = WriteBatch::of(&item);
        let shard = state.context.store.lock(slot);
        queue(&state.view(), slot, &write_batch, &mut ToDrive::new());
        [former, newcomer].map(|node| state.queued_bytes(node))
    };
    {
        let mut shard = state.context.store.lock(slot);
        let header = shard.header_mut(slot);
        header.copy = SlotCopy::PRIMARY;
    }
    assert!(matches!(write(), [(1..), 0]), "the former replica is still in the set");
    state.publish(grown);
    assert!(state.queued_bytes(former) < write()[0], "it misses no write");
    forget_follower(&state.context.store, former, slot);
    let queued = state.queued_bytes(former);
    assert_eq!(write()[0], queued, "it is not known to have a copy");
    let report = SlotReport { in_sync: [slot].into_iter().collect(), ..SlotReport::default() };
    state.roles.reports().record(former, Some(report), false);
    state.replication.update_former_replicas(
        &state.view(),
        &state.roles.reports().peers(),
        &mut ToDrive::new(),
    );
    assert!(
        state.links.link(former).expect("it is known").dirty_slots().contains(slot),
        "it is repaired"
    );
    let [to_former, to_newcomer] = write();
    assert!(to_former > queued && to_newcomer > 0);
    forget_follower(&state.context.store, former, slot);
    assert_eq!(write()[0], to_former);
}

/// A node outside the replica set drops its copy only when the set has all writes that were queued
/// earlier.
#[test]
fn a_former_replica_is_dismissed_once_its_set_has_everything() {
    use Phase::Active;
    let member = NodeId(1);
    let former = NodeId(2);
    let members = [(0, Active), (1, Active), (2, Active)];
    let state = node(table(&members));
    state.publish(table(&members));
    let view = state.view();
    let is_theirs = |slot: &Slot| !view.placement.holds(former, *slot);
    let slot = Slot::all().find(is_theirs).expect("two copies on three nodes leave some out");
    state.context.store.lock(slot).header_mut(slot).copy = SlotCopy::PRIMARY;
    let slots: SlotSet = [slot].into_iter().collect();
    let placement = view.placement.id().get();
    let hear = |node, in_sync: &SlotSet, placement| {
        let report = SlotReport { in_sync: in_sync.clone(), placement, ..SlotReport::default() };
        state.roles.reports().record(node, Some(report), false);
    };
    let link = state.links.link(former).expect("it is known");
    // Whether the primary is waiting, and whether it dismisses the former replica, that is, tells
    // it to drop its copy.
    let round = || {
        let queued = link.queued_bytes();
        let peers = state.roles.reports().peers();
        let waits = state.replication.update_former_replicas(&view, &peers, &mut ToDrive::new());
        (waits, link.queued_bytes() > queued)
    };
    hear(former, &slots, placement);
    hear(member, &SlotSet::new(), placement);
    assert_eq!(round(), (false, false), "a member of the set is not in sync");
    assert!(
        link.dirty_slots().contains(slot),
        "the former replica is repaired, and gets every write"
    );
    hear(member, &slots, placement);
    assert_eq!(round(), (true, false));
    let begun = link.dirty_slots().begin_repair(&[slot]);
    link.dirty_slots().end_repair(&begun, &SlotSet::new());
    assert_eq!(round(), (true, false), "the repair's writes may be in flight");
    hear(former, &slots, placement + 1);
    assert_eq!(round(), (false, false), "it has another placement");
    hear(former, &slots, placement);
    state.links.link(member).expect("it is known").set_dirty(slot);
    assert_eq!(round(), (true, false), "a member of the set has missed a write");
    state.links.link(member).expect("it is known").dirty_slots().clear(slot);
    assert_eq!([round(), round()][1], (false, true));

    let dismissed = node(table_of(former, &members).into());
    dismissed.publish(table_of(former, &members).into());
    dismissed.context.store.lock(slot).header_mut(slot).copy = SlotCopy::IN_SYNC;
    let op = chickadee_peer::wire::replication::ReplicationOp::Dismissed;
    let write_batch = WriteBatch::of(&chickadee_peer::wire::replication::Item {
        slot,
        term: Term::default(),
        op,
    });
    assert_eq!(
        dismissed.replication.apply_batch(ME, write_batch.items()),
        Response::Replicated(Vec::new())
    );
    assert!(!dismissed.context.store.lock(slot).header(slot).copy.is_in_sync());
}

/// Before it fenced itself, the replica may have been unreachable. Writes did not wait for it then,
/// so it may have missed some.
#[test]
fn a_replica_that_was_fenced_is_repaired() {
    use Phase::Active;
    let members = [(0, Active), (1, Active)];
    let state = node(table(&members));
    state.publish(table(&members));
    let slots: SlotSet = Slot::all().take(2).collect();
    let primary = slots.iter().next().expect("it has two");
    state.context.store.lock(primary).header_mut(primary).copy = SlotCopy::PRIMARY;
    let report = SlotReport { in_sync: slots.clone(), doubtful: slots, ..SlotReport::default() };
    state.roles.reports().record(NodeId(1), Some(report), false);
    state.replication.mark_doubtful_dirty(&state.roles.reports().peers());
    let missed = state.links.link(NodeId(1)).expect("it is known").dirty_slots().all();
    assert_eq!(missed.iter().collect::<Vec<_>>(), [primary]);
}

/// If it were answered in a single response, a fetch of many large values would exceed the call
/// timeout on every retry.
#[test]
fn a_fetch_of_large_values_is_answered_in_parts() {
    use chickadee_base::types::{BodyRef, RecordRef, Version};
    let state = node(table(&[(0, Phase::Active)]));
    let slot = Slot::all().next().unwrap();
    let value = vec![b'x'; limits::SYNC_MESSAGE_BYTES / 2 + 1];
    let mut hashes = Vec::new();
    for key in [&b"\0one"[..], b"\0two", b"\0three"] {
        let version = Version { term: 1, clock: 5, origin: 1 };
        let record = RecordRef {
            key,
            version,
            expires_at: None,
            body: BodyRef::String(&value),
            is_plain: false,
        };
        state.context.store.lock(slot).merge(slot, record);
        hashes.push(state.context.store.key_hash(key));
    }
    let keys = |hashes: &[u64]| {
        let records = fetch_records(&state.context.store, slot, hashes);
        let mut reader = chickadee_peer::wire::snapshot::Reader::new(&records);
        let mut keys = Vec::new();
        while !reader.is_empty() {
            keys.push(reader.record().expect("it is whole").key.to_vec());
        }
        keys
    };
    assert_eq!(keys(&hashes), [b"\0one".to_vec(), b"\0two".to_vec()]);
    assert_eq!(keys(&hashes[2..]), [b"\0three".to_vec()]);
    assert!(keys(&[7]).is_empty());
}

/// The repair records may be queued behind the writes that the handover waits for. The node under
/// repair refuses the repair records once it knows the next term, so the handover must not report
/// that node as up to date.
#[tokio::test(start_paused = true)]
async fn a_follower_under_repair_during_a_handover_is_not_up_to_date() {
    use Phase::Active;
    let repaired = NodeId(1);
    let late = NodeId(2);
    let members = [(0, Active), (1, Active), (2, Active)];
    let state = node(table(&members));
    state.publish(table(&members));
    let slot = Slot::all().next().unwrap();
    let term = Term { counter: 3, node: 9 };

    let op = chickadee_peer::wire::replication::ReplicationOp::Primary;
    let write_batch = WriteBatch::of(&chickadee_peer::wire::replication::Item { slot, term, op });
    let link = |node| state.links.link(node).expect("it is known");
    assert!(link(late).push(link::OutgoingWriteBatch::unawaited(slot, &write_batch)).is_some());

    for is_repaired in [false, true] {
        let followers = vec![(ME, false), (repaired, false), (late, false)];
        let mut handed_over =
            [SlotHandover { slot, term, clock: 5, watermarks: Vec::new(), followers }];
        let drain = state.ownership.drain_followers(&mut handed_over);
        let repair = async {
            if is_repaired {
                assert!(link(repaired).dirty_slots().begin_slot_repair(slot));
            }
        };
        tokio::join!(drain, repair);
        let followers = [(ME, true), (repaired, !is_repaired), (late, false)];
        assert_eq!(handed_over[0].followers, followers);
    }
}

/// A node whose first handover request was lost sends another. When the first handover fails, the
/// old primary takes its slots back. If the second answer still included them, they would have no
/// primary.
#[test]
fn a_slot_that_was_taken_back_stays_out_of_a_later_answer() {
    use Phase::Active;
    let requester = NodeId(1);
    let state = node(table(&[(0, Active), (1, Active)]));
    state.publish(table(&[(0, Active), (1, Active)]));
    let view = state.view();
    let is_askers = |slot: &Slot| view.replica_set(*slot).next().unwrap().node == requester;
    let slot = Slot::all().find(is_askers).expect("the requester is a preferred primary");
    {
        let mut shard = state.context.store.lock(slot);
        let header = shard.header_mut(slot);
        header.copy = SlotCopy::PRIMARY;
    }
    let slots = [slot].into_iter().collect();
    let [first, second] = [0, 1].map(|_| {
        state.ownership.hand_over(&view, requester, &slots, &mut FinalExpiries::default())
    });
    assert!(first.len() == 1 && first == second, "asking again gives the same answer");
    assert!(is_handed_over(&state.context.store, &second[0], requester));
    state.ownership.take_back(&first, requester, &mut state.ownership.attempt());
    assert!(
        !is_handed_over(&state.context.store, &second[0], requester),
        "this node is the primary again"
    );
    let link = state.links.link(requester).expect("it is known");
    assert!(link.dirty_slots().contains(slot), "the requester is repaired");
}

/// The old primary's placement does not have the new node in the replica set, so the node misses
/// the writes after a failover. The new primary's placement already has the new node in that set,
/// so no change of placement triggers a repair.
#[tokio::test(start_paused = true)]
async fn a_member_of_the_set_to_which_the_last_primary_did_not_send_is_repaired() {
    use Phase::Active;
    let other = NodeId(1);
    let newcomer = NodeId(2);
    let members = [(0, Active), (1, Active), (2, Active)];
    let state = node(table(&members));
    state.publish(table(&members));
    let placement = &state.view().placement;
    let mut slots =
        Slot::all().filter(|slot| placement.holds(ME, *slot) && placement.holds(newcomer, *slot));
    let term = Term { counter: 3, node: 9 };
    for follows in [true, false] {
        let slot = slots.next().expect("the two nodes share several slots");
        {
            let mut shard = state.context.store.lock(slot);
            let header = shard.header_mut(slot);
            header.copy = SlotCopy::IN_SYNC.under(term);
        }
        let mut followers = vec![(other, true)];
        followers.extend(follows.then_some((newcomer, true)));
        let handover = SlotHandover { slot, term, clock: 5, watermarks: Vec::new(), followers };
        assert_eq!(state.ownership.accept(other, &[handover], &mut state.ownership.attempt()), 1);
        let is_dirty =
            |node| state.links.link(node).expect("it is known").dirty_slots().contains(slot);
        assert_eq!((is_dirty(newcomer), is_dirty(other)), (!follows, false));
    }
}

#[test]
fn a_stale_copy_is_reported_until_it_is_in_sync_again() {
    let state = node(table(&[(0, Phase::Active), (1, Phase::Active)]));
    let slots: SlotSet = Slot::all().take(2).collect();
    let [mine, other] = slots.iter().collect::<Vec<_>>()[..] else { unreachable!() };
    for slot in slots.iter() {
        state.context.store.lock(slot).header_mut(slot).copy = SlotCopy::IN_SYNC;
    }
    let describe = || state.ownership.describe_copies(NodeId(1), &slots, None);
    let stale = || describe().held.iter().flatten().filter(|copy| copy.is_stale).count();
    assert!(stale() == 0 && describe().held[0].is_some());
    for slot in slots.iter() {
        state.context.store.lock(slot).header_mut(slot).copy = SlotCopy::STALE;
    }
    assert_eq!(stale(), 2);
    state.ownership.promote(&state.view(), mine, &mut state.ownership.attempt());
    state.roles.drop_copy(&mut state.context.store.lock(other), other);
    assert!(stale() == 0 && describe().held[0].is_some() && describe().held[1].is_none());
    let is_stale = |slot| state.context.store.lock(slot).header(slot).copy.is_stale();
    assert!(!is_stale(mine) && !is_stale(other));
}

/// The unreadable part of a damaged batch must not count as applied.
#[test]
fn nothing_of_a_damaged_batch_is_acknowledged() {
    use chickadee_peer::wire::message::Response;
    use chickadee_peer::wire::replication::{Item, ReplicationOp, put_item};
    let state = node(table(&[(0, Phase::Active), (1, Phase::Active)]));
    let slot = Slot::all().next().expect("there are slots");
    state.context.store.lock(slot).header_mut(slot).copy = SlotCopy::IN_SYNC;
    let term = Term { counter: 2, node: 1 };
    let op = ReplicationOp::Primary;
    let mut batch = Vec::new();
    put_item(&mut batch, &Item { slot, term, op });
    let applied = |batch: &[u8]| state.replication.apply_batch(NodeId(1), batch);
    assert_eq!(applied(&batch), Response::Replicated(Vec::new()));
    let whole = batch.clone();
    batch.extend_from_slice(&whole[..whole.len() - 1]);
    assert_eq!(applied(&batch), Response::Unsupported);
}

/// If a fenced node still acknowledged writes, then with three copies the answer of one replica
/// could complete a write in flight after the other replica has taken over the slot without that
/// write.
#[test]
fn a_fenced_node_acknowledges_no_write_in_flight() {
    use Phase::Active;
    let state = node(table(&[(0, Active), (1, Active)]));
    state.publish(table(&[(0, Active), (1, Active)]));
    let slot = Slot::FIRST;
    {
        let mut shard = state.context.store.lock(slot);
        let header = shard.header_mut(slot);
        header.copy = SlotCopy::PRIMARY;
    }
    let op = chickadee_peer::wire::replication::ReplicationOp::Primary;
    let item = chickadee_peer::wire::replication::Item { slot, term: Term::default(), op };
    let write_batch = WriteBatch::of(&item);
    let acks = quorum::AckCounter::new(1, 1);
    let awaited = PendingWrite::new(Arc::clone(&acks), Duration::ZERO);
    let outgoing = link::OutgoingWriteBatch { slot, write_batch: &write_batch, acks: Some(&acks) };
    let link = state.links.link(NodeId(1)).expect("it is known");
    assert!(link.push(outgoing).is_some());
    assert_eq!(awaited.verdict(), None, "the write waits for the replica");
    state.roles.fence_off(FenceReason::Late);
    assert_eq!(awaited.verdict(), Some(quorum::Verdict::Deposed));
    assert!(state.context.store.lock(slot).header(slot).copy.is_doubtful());
    acks.record_answer(chickadee_peer::wire::message::ApplyOutcome::InSync);
    assert!(link.queued_bytes() > 0, "the write is still sent");
}

#[tokio::test(start_paused = true)]
async fn a_stall_fences_as_soon_as_a_failover_is_possible() {
    let members = [(0, Phase::Active), (1, Phase::Active)];
    let failover = chickadee_peer::vitals::SIGN_HOLDS + limits::PROBE_TIMEOUT;
    for (nodes, stall, is_fenced) in [
        (2, failover, true),
        (2, Duration::from_millis(350), false),
        (1, failover, false),
        (1, Duration::from_millis(1_100), true),
    ] {
        let clock = clock();
        let state = node_by(Arc::clone(&clock), table(&members[..nodes]));
        clock.skip(stall);
        state.fence_if_stalled();
        assert_eq!(state.fenced().is_some(), is_fenced, "{nodes} nodes, {stall:?}");
    }
}

/// If the flush succeeded before every slot had been flushed by a primary, slots without a primary
/// would keep their keys although the client got a success reply.
#[tokio::test(start_paused = true)]
async fn a_flush_is_done_once_every_slot_had_a_primary_that_did_it() {
    let clock = clock();
    let state = node_by(Arc::clone(&clock), table(&[(0, Phase::Active)]));
    let handle = handle_beside(Arc::clone(&state), &MemoryNetwork::new());
    let late = Slot::all().next().expect("there are slots");
    let make_primary = |slot| {
        let mut shard = state.context.store.lock(slot);
        let header = shard.header_mut(slot);
        header.copy = SlotCopy::PRIMARY;
    };
    Slot::all().filter(|slot| *slot != late).for_each(make_primary);
    // This record was merged after a network partition, so it has a higher term than this node's.
    put(&state, late, b"\0key", Version { term: 7, clock: 5, origin: 1 });
    let keys = || state.context.store.lock(late).header(late).keys();
    let refused = handle.services.keyspace.flush(None, Port::Client).await;
    assert!(refused.is_err_and(|why| why.contains("outcome unknown: 1 slots")));
    assert_eq!(keys(), 1);
    let takes_over = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        make_primary(late);
    };
    let (flushed, ()) =
        tokio::join!(handle.services.keyspace.flush(None, Port::Client), takes_over);
    assert_eq!((flushed, keys()), (Ok(()), 0));

    // After a stall the flush must fail instead of retrying, because a retry would also flush the
    // writes made during the stall.
    put(&state, late, b"\0new", Version { term: 8, clock: u64::MAX >> 16, origin: 1 });
    state.context.store.lock(late).header_mut(late).copy = SlotCopy::IN_SYNC;
    let stands_still = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        clock.skip(Duration::from_secs(30));
        make_primary(late);
    };
    let (flushed, ()) =
        tokio::join!(handle.services.keyspace.flush(None, Port::Client), stands_still);
    assert!(flushed.is_err() && keys() == 1);
}

#[tokio::test(start_paused = true)]
async fn a_slot_that_cannot_be_merged_blocks_no_other() {
    let source = NodeId(1);
    let state = node(table(&[(0, Phase::Active)]));
    let theirs = node(table(&[(1, Phase::Active)]));
    let slots: Vec<Slot> = Slot::all().take(100).collect();
    for slot in &slots {
        put(&theirs, *slot, b"\0key", Version { term: 7, clock: 5, origin: 1 });
    }
    let network = MemoryNetwork::new();
    let handle = handle_beside(Arc::clone(&state), &network);
    let damaged = slots.get(3).copied();
    network.join(source, Arc::new(MockPeer { state: theirs, damaged }));
    let (done, ended) = handle.services.transfer.pull_slots(source, &slots, &SlotSet::new()).await;
    assert!(ended.is_err());
    let is_there = |slot: &Slot| state.context.store.lock(*slot).header(*slot).keys() == 1;
    let there: SlotSet = slots.iter().copied().filter(is_there).collect();
    assert!(there == done && done.len() == 99 && !damaged.is_some_and(|slot| done.contains(slot)));

    // The records have a higher term than this node's copy had, so this node chooses a term above
    // that of the records.
    let slot = slots[0];
    state.context.store.lock(slot).header_mut(slot).copy = SlotCopy::IN_SYNC;
    state.ownership.take_free(slot, &mut state.ownership.attempt());
    assert_eq!(state.context.store.lock(slot).header(slot).copy.term().counter, 8);
}

/// Without the repair, a node that was synced under the hollow term would keep that term for its
/// copy until the next periodic repair.
#[test]
fn a_primary_that_goes_above_its_hollow_term_repairs_the_nodes_it_synced() {
    use Phase::Active;
    let other = NodeId(1);
    let joiner = NodeId(2);
    let members = [(0, Active), (1, Active), (2, Phase::Joining)];
    let state = node(table(&members));
    state.publish(table(&members));
    let slot = Slot::all().next().expect("there are slots");
    {
        let mut shard = state.context.store.lock(slot);
        let header = shard.header_mut(slot);
        let term = Term { counter: Term::HOLLOW, node: ME.tag() };
        header.copy = SlotCopy::PRIMARY.under(term);
        header.followers.push(joiner);
    }
    let higher = Term { counter: 6, node: 9 };
    state.roles.deposed(slot, higher, None);
    let shard = state.context.store.lock(slot);
    assert_eq!(
        (shard.header(slot).copy.is_primary(), shard.header(slot).copy.term().counter),
        (true, 7)
    );
    drop(shard);
    for node in [other, joiner] {
        assert!(state.links.link(node).expect("it is known").dirty_slots().contains(slot));
    }
}

/// If the node did not learn of the flush, it would serve flushed keys, and its copy would differ
/// permanently.
#[tokio::test(start_paused = true)]
async fn a_node_that_takes_a_slot_over_learns_of_a_missed_flush() {
    let source = NodeId(1);
    let state = node(table(&[(0, Phase::Active)]));
    let theirs = node(table(&[(1, Phase::Active)]));
    let slot = Slot::all().next().expect("there are slots");
    let at = |clock| Version { term: 1, clock, origin: 1 };
    put(&state, slot, b"\0flushed", at(5));
    put(&state, slot, b"\0later", at(9));
    theirs.context.store.lock(slot).set_floor(slot, None, at(7));
    put(&theirs, slot, b"\0later", at(9));
    let network = MemoryNetwork::new();
    let handle = handle_beside(Arc::clone(&state), &network);
    network.join(source, Arc::new(MockPeer { state: Arc::clone(&theirs), damaged: None }));
    let (done, ended) = handle.services.transfer.pull_slots(source, &[slot], &SlotSet::new()).await;
    assert!(ended.is_ok() && done.contains(slot));
    let digest = |state: &ClusterState| state.context.store.lock(slot).header(slot).digest();
    assert_eq!(digest(&state), digest(&theirs));
    assert_eq!(state.context.store.lock(slot).header(slot).keys(), 1);
}

/// A node is cut off for longer than tombstones are kept, and takes the slot when it returns.
/// Merging the other copies is not enough: the node would keep a key that the other nodes have
/// deleted.
#[tokio::test(start_paused = true)]
async fn a_returning_node_drops_deleted_keys_whose_tombstones_are_gone() {
    let source = NodeId(1);
    let slot = Slot::from_hash(0);
    let at = |clock| Version { term: 1, clock, origin: 1 };
    for (last_write, is_lone, stays) in [(6, true, false), (8, true, true), (6, false, true)] {
        let [state, theirs] = [(); 2].map(|()| node(table(&[(0, Phase::Active)])));
        put(&state, slot, b"\0only here", at(5));
        put(&state, slot, b"\0both", at(last_write));
        put(&theirs, slot, b"\0both", at(last_write));
        put(&theirs, slot, b"\0only there", at(7));
        theirs.context.store.lock(slot).header_mut(slot).forget(8);
        let network = MemoryNetwork::new();
        let handle = handle_beside(Arc::clone(&state), &network);
        network.join(source, Arc::new(MockPeer { state: theirs, damaged: None }));
        let lone = is_lone.then_some(slot).into_iter().collect();
        assert!(handle.services.transfer.pull_slots(source, &[slot], &lone).await.1.is_ok());
        let shard = state.context.store.lock(slot);
        let has = |key: &[u8]| shard.find(slot, key).is_some();
        assert!(has(b"\0both") && has(b"\0only there"));
        assert_eq!(has(b"\0only here"), stays);
    }
}

/// The replica would become the primary in a failover. A reply before the replica has all parts
/// would acknowledge a write that only one node has.
#[tokio::test(start_paused = true)]
async fn a_write_waits_until_a_replica_in_sync_has_all_parts_of_its_value() {
    let other = NodeId(1);
    let slot = chickadee_base::ring::slot_of(b"q");
    let network = MemoryNetwork::new();
    let members = [(0, Phase::Active), (1, Phase::Active)];
    let state = node(table(&members));
    let replica = node(table_of(other, &members).into());
    state.publish(table(&members));
    let term = Term { counter: 1, node: 1 };
    state.context.store.lock(slot).header_mut(slot).copy = SlotCopy::PRIMARY.under(term);
    replica.context.store.lock(slot).header_mut(slot).copy = SlotCopy::IN_SYNC.under(term);
    state.roles.hints().set(slot, ME, 1);
    let report = SlotReport { in_sync: SlotSet::full(), ..SlotReport::default() };
    state.roles.reports().record(other, Some(report), false);
    let mut list = OwnBlocks::default();
    (0..300).for_each(|_| ListMut::new(&mut list).push_back(&[7; 1_000]));
    let body = BodyRef::Collection(Kind::List, BlocksRef::Kept(&list));
    let version = Version { term: 1, clock: 1, origin: 1 };
    state
        .context
        .store
        .lock(slot)
        .merge(slot, RecordRef { key: b"\0q", version, expires_at: None, body, is_plain: false });
    network.join(other, Arc::new(MockPeer { state: Arc::clone(&replica), damaged: None }));

    let handle = handle_beside(Arc::clone(&state), &network);
    let beside = handle.clone();
    chickadee_system::runtime::tasks::spawn("repair", async move {
        beside.services.transfer.finish_writes().await;
    });
    let args = ["rpush", "q", "last"].map(bytes::Bytes::from);
    let options = ReplyOptions { proto: Proto::Resp2, port: Port::Client, reply_limit: 64 };

    assert_eq!(
        handle.services.coordinator.run_at(Id::RPush, slot, Db::default(), &args, options).await,
        ":301\r\n"
    );
    let has = |node: &ClusterState| {
        node.context.store.lock(slot).find(slot, b"\0q")?.record().to_record()
    };
    assert!(has(&replica) == has(&state), "the copies differ");
}

/// A peer can come back while a ping to it is in flight. Writes must then wait for it again.
#[test]
fn any_answer_makes_a_peer_reachable_again() {
    let link = Link::new(NodeId(1), 1);
    link.health.set_unresponsive();
    link.health.record_answer();
    link.set_unreachable();
    link.health.record_answer();
    assert!(link.health.is_waited_for());
}

#[tokio::test(start_paused = true)]
async fn a_piggyback_applies_only_the_next_write_of_the_current_term() {
    use chickadee_peer::wire::replication::{Item, ReplicationOp};

    let state = node(table(&[(0, Phase::Active), (1, Phase::Active)]));
    let slot = chickadee_base::ring::slot_of(b"k");
    state.context.store.lock(slot).header_mut(slot).copy =
        SlotCopy::IN_SYNC.under(Term { counter: 2, node: 1 });
    let apply = |counter, number: u32| {
        let version = Version { clock: number.into(), ..Version::ZERO };
        let record = RecordRef {
            key: b"\0k",
            version,
            expires_at: None,
            body: BodyRef::String(b"v"),
            is_plain: false,
        };
        let mut write_batch = WriteBatch::of(&Item {
            slot,
            term: Term { counter, node: 1 },
            op: ReplicationOp::Record(record),
        });
        write_batch.end(number);
        let is_applied = state.replication.apply_piggyback(NodeId(1), write_batch.items());
        (is_applied, state.context.store.lock(slot).find(slot, b"\0k").unwrap().version().clock)
    };
    assert_eq!(apply(2, 5), (true, 5));
    assert_eq!(apply(2, 5), (false, 5), "a duplicate");
    assert_eq!(apply(2, 7), (false, 5), "a gap");
    assert_eq!([apply(1, 6), apply(3, 6)], [(false, 5); 2], "another term");
    assert_eq!(apply(2, 6), (true, 6));
}
