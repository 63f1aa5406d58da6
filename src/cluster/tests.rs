//! Tests of one node's cluster layer among mock members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::resp::Proto;
use chickadee_base::ring::Placement;
use chickadee_base::rng::Randomness;
use chickadee_base::types::{
    BlocksRef, BodyRef, ByteSize, Db, Generation, Kind, NodeId, NodeMeta, Notices, OwnBlocks,
    Phase, RecordRef, Slot, SlotSet, Term, Version, WallMillis,
};
use chickadee_command::Id;
use chickadee_command::collections::ListMut;
use chickadee_peer::membership::service::MemberTable;
pub(crate) use chickadee_peer::membership::service::sample::table_of;
use chickadee_peer::memory::MemoryNetwork;
use chickadee_peer::wire::member::{MemberAnswer, MemberRequest};
use chickadee_peer::wire::message::{ApplyOutcome, Request, Response, SlotHandover, SlotReport};
use chickadee_peer::wire::raw::Raw;
use chickadee_peer::wire::roster::{Amendment, Rank, Roster, RosterId, RosterStatus, Voter};
use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
use chickadee_store::{Policy, SlotCopy, Store, StoreOptions};
use chickadee_system::config::{Acks, AcksShortfall, ReadPolicy};
use chickadee_system::metrics::Metrics;
use chickadee_system::runtime::clock::{SimulatedClock, SteadyClock};
use chickadee_system::runtime::tasks::{BoxFuture, Executor};

use super::*;
use crate::copies::recovery::repair::fetch_records;
use crate::copies::replication::queue::queue;
use crate::events::observers::event_handover::FinalExpiries;
use crate::failover::ownership::handover::is_handed_over;
use crate::failover::roles::reports::Remarks;
use crate::failover::roster::agreement::Votes;
use crate::peers::link::write_batch::WriteBatch;
use crate::peers::link::{self, ToDrive, quorum};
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

/// Returns a node whose settings `adjust` has changed. It has a confirmed roster, whose holders are
/// the replica sets.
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
        roster: None,
        scripts: Executor::Caller,
        spare_scripts: Executor::Caller,
    };
    let mut options = ClusterOptions {
        me: parts.table.me,
        generation: Generation(1),
        former: BTreeSet::new(),
        ran_until: None,
        restart_wait: Duration::from_mins(10),
        acks: Acks::Quorum,
        acks_shortfall: AcksShortfall::Accept,
        library_reads: ReadPolicy::Nearest,
        call_timeout: Duration::from_millis(250),
        op_timeout: Duration::from_secs(2),
        sync_rate: ByteSize(0),
        repair_interval: Duration::from_mins(1),
        max_value: ByteSize(1 << 20),
        script_time: Duration::from_secs(1),
        notices: Notices::default(),
    };
    adjust(&mut options);
    let state = ClusterState::new(options, parts);
    let view = with_settled_roster(&state.view());
    state.roles.roster_store.update(|stored| stored.votes = Votes::new(Arc::clone(&view.roster)));
    state.context.view.store(Arc::new(view));
    state.roles.gate.confirm();
    state
}

/// Returns the metadata of a node, whose name is `n` and its id.
pub(crate) fn meta(node: NodeId) -> NodeMeta {
    let address = ([127, 0, 0, 1], 1).into();
    NodeMeta {
        node,
        generation: Generation(1),
        revision: 0,
        name: format!("n{}", node.0).parse().unwrap(),
        zone: None,
        version: String::new(),
        peer: address,
        client: address,
        cluster: address,
        admin: None,
        cluster_tls: None,
    }
}

pub(crate) fn voter(node: NodeId) -> Voter {
    Voter { node, name: meta(node).name }
}

/// Returns the roster in which the members of a placement vote, and hold their slots.
fn settled_roster(placement: &Placement) -> Roster {
    let nodes = || placement.members().iter().map(|member| member.node);
    Roster {
        id: RosterId { history: 7, number: 1 },
        voters: nodes().map(voter).collect(),
        holders: nodes().map(|node| (node, placement.slots_of(node).clone())).collect(),
        ..Roster::default()
    }
}

fn with_settled_roster(view: &View) -> View {
    let roster = Arc::new(settled_roster(&view.placement));
    View::build(Arc::clone(&view.table), roster, &BTreeMap::new(), Some(view))
}

/// Returns a view without links, whose holders are the replica sets.
pub(crate) fn view_of(table: Arc<MemberTable>) -> View {
    with_settled_roster(&View::build(table, Arc::default(), &BTreeMap::new(), None))
}

/// Returns the status of a running node under `roster`.
pub(crate) fn running_under(roster: &Roster) -> RosterStatus {
    RosterStatus {
        id: roster.id,
        started: roster.id.number,
        can_vote: true,
        accepts_writes: true,
        ..RosterStatus::default()
    }
}

/// Stores the report of a running peer.
pub(crate) fn hear_report(state: &ClusterState, node: NodeId, report: SlotReport) {
    let roster = Arc::clone(&state.view().roster);
    let remarks = Remarks { status: running_under(&roster), ..Remarks::default() };
    state.roles.reports().record(node, Some(report), remarks, || roster);
}

pub(crate) fn listing(node: NodeId, slot: Slot) -> Amendment {
    Amendment::List { node, slots: SlotSet::from_iter([slot]) }
}

/// Returns the strike of a node from all slots.
pub(crate) fn strike(node: NodeId) -> Amendment {
    Amendment::Strike { nodes: [node].into(), slots: SlotSet::full() }
}

/// A joining node is synced by one primary, and the slot then moves to a node that gossip has not
/// told of it yet. Without a repair, the joining node would count as in sync although it lacks the
/// new primary's writes.
#[test]
fn a_holder_that_is_not_in_the_member_table_is_awaited_and_repaired() {
    let joiner = NodeId(2);
    let members = [(0, Phase::Active), (1, Phase::Active), (2, Phase::Joining)];
    let state = node(table(&members[..2]));
    let slot = Slot::FIRST;
    state.ownership.amend(&[listing(joiner, slot)]);
    let write =
        state.replication.queue_write(&state.view(), slot, &notice(slot), &mut ToDrive::new());
    state.publish(table(&members));
    let [known, late] = [NodeId(1), joiner].map(|node| state.links.link(node).unwrap());
    known.end(&known.take(0).unwrap(), Some(&[]));
    assert_eq!(write.as_ref().unwrap().verdict(), None);
    assert!(late.dirty_slots().contains(slot) && !known.dirty_slots().contains(slot));
}

fn notice(slot: Slot) -> WriteBatch {
    let op = chickadee_peer::wire::replication::ReplicationOp::Primary;
    WriteBatch::of(&chickadee_peer::wire::replication::Item { slot, term: Term::default(), op })
}

/// If a former replica got no writes, a deleted key could come back, because its copy is current.
#[test]
fn writes_go_to_the_holders_whatever_the_ring_says() {
    use Phase::Active;
    let former = NodeId(1);
    let newcomer = NodeId(2);
    let state = node(table(&[(0, Active), (1, Active)]));
    state.publish(table(&[(0, Active), (1, Active), (2, Active)]));
    let next = &state.view().placement;
    let slot = Slot::all().find(|slot| next.holds(ME, *slot) && next.holds(newcomer, *slot));
    let slot = slot.expect("the two nodes share a slot");
    let receivers = || {
        let before = [former, newcomer].map(|node| (node, state.queued_bytes(node)));
        queue(&state.view(), slot, &notice(slot), &mut ToDrive::new());
        before.map(|(node, bytes)| state.queued_bytes(node) > bytes)
    };
    assert_eq!(receivers(), [true, false]);
    state.ownership.amend(&[listing(newcomer, slot)]);
    assert_eq!(receivers(), [true, true]);
    state.ownership.amend(&[strike(former)]);
    assert_eq!(receivers(), [false, true]);
}

/// The claimant must not acknowledge a write of the primary that it has had struck.
#[test]
fn a_node_answers_only_the_writes_of_a_holder_while_its_gate_is_open() {
    let primary = NodeId(1);
    let closings: [fn(&ClusterState); 3] = [
        |state| state.ownership.amend(&[strike(NodeId(1))]),
        |state| state.note_loading(false),
        ClusterState::refuse_writes,
    ];
    for close in closings {
        let state = node(table(&[(0, Phase::Active), (1, Phase::Active)]));
        let slot = Slot::FIRST;
        state.context.store.lock(slot).header_mut(slot).copy = SlotCopy::IN_SYNC;
        let answer = || state.replication.apply_batch(primary, notice(slot).items());
        assert_eq!(answer(), Response::Replicated(Vec::new()));
        close(&state);
        assert_eq!(answer(), Response::Replicated(vec![ApplyOutcome::Refused]));
    }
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
    hear_report(&state, NodeId(1), report);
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
async fn a_holder_under_repair_during_a_handover_is_not_up_to_date() {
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
        let holders = vec![(repaired, false), (late, false)];
        let mut handed_over = [SlotHandover {
            slot,
            term,
            clock: 5,
            watermarks: Vec::new(),
            holders,
            reserved: Vec::new(),
        }];
        let drain = state.ownership.drain_holders(&mut handed_over);
        let repair = async {
            if is_repaired {
                assert!(link(repaired).dirty_slots().begin_slot_repair(slot));
            }
        };
        tokio::join!(drain, repair);
        let holders = [(repaired, !is_repaired), (late, false)];
        assert_eq!(handed_over[0].holders, holders);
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

/// The new primary's roster lists a node that the old primary's did not, so that node has missed
/// the old primary's last writes.
#[tokio::test(start_paused = true)]
async fn a_holder_to_which_the_last_primary_did_not_send_is_repaired() {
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
        let holders = follows.then_some((newcomer, true)).into_iter().collect();
        let handover = SlotHandover {
            slot,
            term,
            clock: 5,
            watermarks: Vec::new(),
            holders,
            reserved: Vec::new(),
        };
        assert_eq!(state.ownership.accept(other, &[handover], &mut state.ownership.attempt()), 1);
        let is_dirty =
            |node| state.links.link(node).expect("it is known").dirty_slots().contains(slot);
        assert_eq!((is_dirty(newcomer), is_dirty(other)), (!follows, false));
    }
}

#[test]
fn a_struck_primary_acknowledges_no_write_and_keeps_old_copies() {
    let state = node(table(&[(0, Phase::Active), (1, Phase::Active)]));
    state.publish(table(&[(0, Phase::Active), (1, Phase::Active)]));
    let slots = SlotSet::from_iter([Slot::FIRST, Slot::LAST]);
    for (slot, copy) in slots.iter().zip([SlotCopy::PRIMARY, SlotCopy::IN_SYNC]) {
        state.context.store.lock(slot).header_mut(slot).copy = copy;
        put(&state, slot, b"\0key", Version { term: 1, clock: 5, origin: 1 });
    }
    let slot = Slot::FIRST;
    let write =
        state.replication.queue_write(&state.view(), slot, &notice(slot), &mut ToDrive::new());
    let described = || state.ownership.describe_copies(&slots, &[]).held.iter().flatten().count();
    assert_eq!(described(), 2);
    state.ownership.amend(&[strike(ME)]);
    assert_eq!(write.unwrap().verdict(), Some(quorum::Verdict::Deposed));
    assert_eq!(described(), 0);
    let own = state.roles.own_report();
    assert!(own.primary.is_empty() && own.in_sync.is_empty());
    assert_eq!(own.old_copies, [(Rank { number: 1, clock: 5 }, slots)]);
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
    acks.record_answer(ApplyOutcome::InSync);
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
    hear_report(&state, other, report);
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
