//! Tests of the writes that wait for the repair of a holder, on two nodes.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{BodyRef, NodeId, Phase, RecordRef, Slot, SlotSet, Term, Version};
use chickadee_command::table::parse::resolve;
use chickadee_peer::memory::MemoryNetwork;
use chickadee_peer::wire::message::{Request, SlotReport};
use chickadee_peer::wire::replication::{Item, ReplicationOp};
use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
use chickadee_store::SlotCopy;
use chickadee_system::runtime::clock::within;
use tokio::sync::Semaphore;

use crate::peers::link::write_batch::WriteBatch;
use crate::peers::link::{Link, OutgoingWriteBatch};
use crate::tests::{FixedMembers, clock, hear_report, node_by, put, strike, table_of};
use crate::{ClusterHandle, CommandCall, Liveness, PeerService};

const PRIMARY: NodeId = NodeId(0);
const REPLICA: NodeId = NodeId(1);
const TERM: Term = Term { counter: 1, node: 0 };
/// Shorter than any timeout.
const MOMENT: Duration = Duration::from_millis(20);
const MANY: usize = 1_000;

/// A node that takes one permit for each message of replication.
struct GatedPeer {
    service: OnceLock<Arc<PeerService>>,
    permits: Arc<Semaphore>,
}

impl Serve for GatedPeer {
    fn serve(&self, from: Caller, request: &[u8], timeout: Duration) -> ServerAnswer {
        let service = Arc::clone(self.service.get().unwrap());
        if !matches!(Request::decode(request), Some(Request::Replicate(_))) {
            return service.serve(from, request, timeout);
        }
        let request = request.to_vec();
        let permits = Arc::clone(&self.permits);
        ServerAnswer::Later(Box::pin(async move {
            permits.acquire().await.unwrap().forget();
            service.serve(from, &request, timeout).ready().await
        }))
    }

    fn serve_bulk(&self, _from: Caller, _stream: BulkStream) {}
}

/// The primary and the replica of the slot of `{k}`, in which the set `{k}set` has `a` and `b`.
struct Pair {
    primary: ClusterHandle,
    replica: ClusterHandle,
    link: Arc<Link>,
    permits: Arc<Semaphore>,
}

fn slot() -> Slot {
    slot_of(b"k")
}

impl Pair {
    async fn new() -> Self {
        let network = MemoryNetwork::new();
        let clock = clock();
        let permits = Arc::new(Semaphore::new(MANY));
        let start = |(me, copy): (NodeId, SlotCopy)| {
            let table = Arc::new(table_of(me, &[(0, Phase::Active), (1, Phase::Active)]));
            let state = node_by(Arc::clone(&clock), Arc::clone(&table));
            state.context.store.lock(slot()).header_mut(slot()).copy = copy.under(TERM);
            state.roles.hints().set(slot(), PRIMARY, TERM.counter);
            state.publish(table);
            let peer =
                Arc::new(GatedPeer { service: OnceLock::new(), permits: Arc::clone(&permits) });
            let handle = ClusterHandle::new(state, network.join(me, Arc::clone(&peer) as _));
            peer.service
                .get_or_init(|| PeerService::new(handle.clone(), Arc::new(FixedMembers)).into());
            handle
        };
        let [primary, replica] =
            [(PRIMARY, SlotCopy::PRIMARY), (REPLICA, SlotCopy::IN_SYNC)].map(start);
        let report = SlotReport { in_sync: SlotSet::full(), ..SlotReport::default() };
        hear_report(&primary.state, REPLICA, report);
        let link = primary.state.links.link(REPLICA).unwrap();
        let pair = Self { primary, replica, link, permits };
        assert_eq!(pair.run("sadd {k}set a b").await, ":2\r\n");
        pair
    }

    /// Starts a command at the primary.
    fn run(&self, line: &str) -> impl Future<Output = Bytes> + Unpin + use<> {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let handle = self.primary.clone();
        let order = Arc::default();
        let call =
            CommandCall::standalone(resolve(&args).unwrap(), &args, &order, handle.state.wall());
        let mut out = Vec::new();
        let started = handle.start_standalone(&call, &mut out);
        Box::pin(async move { handle.finish(started, out, Proto::Resp2).await })
    }

    /// Starts a command, and checks that it gets no reply while no repair runs.
    async fn start_waiting(&self, line: &str) -> impl Future<Output = Bytes> + Unpin + use<> {
        let mut write = self.run(line);
        assert_eq!(within(MOMENT, &mut write).await, None, "{line}");
        write
    }

    /// Runs a command that does not reach the replica, and whose client gives up.
    async fn lose(&self, line: &str) {
        self.link.set_liveness(Liveness::Gone);
        drop(self.start_waiting(line).await);
        self.link.set_liveness(Liveness::Alive);
    }

    /// Returns the reply to a write while repairs run, and checks that the copies are equal then.
    async fn reply_after_repair(&self, write: impl Future<Output = Bytes>) -> Bytes {
        let reply = tokio::select! {
            biased;
            reply = write => reply,
            () = self.primary.services.transfer.finish_undelivered() => unreachable!(),
        };
        let [ours, theirs] = [&self.primary, &self.replica]
            .map(|node| node.state.context.store.lock(slot()).header(slot()).digest());
        assert_eq!(ours, theirs, "the reply has preceded the repair");
        reply
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_a_full_queue_has_dropped_waits_for_the_repair() {
    let pair = Pair::new().await;
    pair.permits.forget_permits(MANY);
    let sent = pair.start_waiting("set {k}string 1").await;
    let mut dropped = pair.start_waiting("set {k}string 2").await;
    let body = BodyRef::String(&[7; 10_000]);
    let record =
        RecordRef { key: b"\0k", version: Version::ZERO, expires_at: None, body, is_plain: false };
    let op = ReplicationOp::Record(record);
    let filler = WriteBatch::of(&Item { slot: slot(), term: TERM, op });
    while pair.link.drops() == 0 {
        pair.link.push(OutgoingWriteBatch::unawaited(slot(), &filler));
    }
    pair.permits.add_permits(MANY);
    assert_eq!(within(MOMENT, &mut dropped).await, None);
    assert_eq!(pair.reply_after_repair(dropped).await, "+OK\r\n");
    assert_eq!(sent.await, "+OK\r\n");
}

#[tokio::test(start_paused = true)]
async fn a_write_that_finds_a_gap_waits_for_the_repair() {
    let pair = Pair::new().await;
    let state = &pair.primary.state;
    let clock = state.context.store.lock(slot()).header(slot()).newest_clock() + 1;
    put(state, slot(), b"\0{k}missed", Version { term: 1, clock, origin: 0 });
    state.context.store.lock(slot()).header_mut(slot()).copy.count_write();
    let write = pair.start_waiting("set {k}string 1").await;
    assert_eq!(pair.reply_after_repair(write).await, "+OK\r\n");
}

/// The reply says that the member is gone, and a failover would bring it back.
#[tokio::test(start_paused = true)]
async fn a_write_that_changes_nothing_waits_for_the_repair_of_a_dirty_slot() {
    let pair = Pair::new().await;
    pair.lose("srem {k}set a").await;
    let write = pair.start_waiting("srem {k}set a").await;
    assert_eq!(pair.reply_after_repair(write).await, ":0\r\n");
}

/// A repair ends when its records are queued, which may be behind the write's notice.
#[tokio::test(start_paused = true)]
async fn a_write_that_changes_nothing_waits_for_the_records_of_a_repair_that_has_ended() {
    let pair = Pair::new().await;
    pair.lose("srem {k}set a").await;
    pair.permits.forget_permits(MANY);
    let mut write = pair.start_waiting("srem {k}set a").await;
    pair.primary.services.transfer.repair_with(REPLICA, &SlotSet::full()).await.unwrap();
    pair.permits.add_permits(1);
    assert_eq!(within(MOMENT, &mut write).await, None);
    pair.permits.add_permits(MANY);
    assert_eq!(pair.reply_after_repair(write).await, ":0\r\n");
}

/// Only the first write after a lost one finds the gap.
#[tokio::test(start_paused = true)]
async fn a_write_that_partly_changes_nothing_waits_for_the_repair_of_a_dirty_slot() {
    let pair = Pair::new().await;
    pair.lose("srem {k}set a").await;
    let _finds_the_gap = pair.start_waiting("set {k}string 1").await;
    let script = "redis.call('incr',KEYS[1])return(redis.call('srem',KEYS[2],'a'))";
    let write = pair.start_waiting(&format!("eval {script} 2 {{k}}string {{k}}set")).await;
    assert_eq!(pair.reply_after_repair(write).await, ":0\r\n");
}

#[tokio::test(start_paused = true)]
async fn a_write_that_a_holder_refuses_waits_for_its_strike() {
    let pair = Pair::new().await;
    pair.replica.state.refuse_writes();
    let mut write = pair.start_waiting("set {k}string 1").await;
    let repairs = pair.primary.services.transfer.finish_undelivered();
    assert_eq!(within(5 * MOMENT, repairs).await, None);
    assert_eq!(within(MOMENT, &mut write).await, None);
    pair.primary.state.ownership.amend(&[strike(REPLICA)]);
    assert_eq!(within(MOMENT, write).await.unwrap(), "+OK\r\n");
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_is_out_of_sync_needs_no_repair() {
    let pair = Pair::new().await;
    pair.link.set_liveness(Liveness::Gone);
    let write = pair.start_waiting("set {k}string 1").await;
    pair.link.set_liveness(Liveness::Alive);
    pair.replica.state.context.store.lock(slot()).header_mut(slot()).copy = SlotCopy::default();
    hear_report(&pair.primary.state, REPLICA, SlotReport::default());
    within(MOMENT, pair.primary.services.transfer.finish_undelivered()).await;
    assert_eq!(within(MOMENT, write).await.unwrap(), "+OK\r\n");
}
