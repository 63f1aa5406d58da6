//! Scenarios with one key on three nodes, whose replication the test can stop.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{Db, NodeId, Phase, Slot, SlotSet, Term};
use chickadee_command::table::parse::resolve;
use chickadee_peer::membership::service::MemberTable;
use chickadee_peer::memory::MemoryNetwork;
use chickadee_peer::wire::message::{Request, SlotReport};
use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
use chickadee_store::SlotCopy;
use chickadee_system::config::Acks;
use chickadee_system::runtime::clock::within;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::events::observers::event_handover::FinalExpiries;
use crate::limits::READ_LEASE;
use crate::tests::{FixedMembers, clock, hear_report, node_with, strike, table_of};
use crate::{ClusterHandle, CommandCall, ConnectionState, PeerService, ReadScope};

const PRIMARY: usize = 0;
const REPLICA: usize = 1;
/// A node without a copy, in the replica's zone.
const NEIGHBOUR: usize = 2;
const STEP: Duration = Duration::from_millis(10);

struct GatedPeer {
    service: OnceLock<Arc<PeerService>>,
    replicates: watch::Receiver<bool>,
}

impl Serve for GatedPeer {
    fn serve(&self, from: Caller, request: &[u8], timeout: Duration) -> ServerAnswer {
        let service = Arc::clone(self.service.get().unwrap());
        if !matches!(Request::decode(request), Some(Request::Replicate(_))) {
            return service.serve(from, request, timeout);
        }
        let request = request.to_vec();
        let mut replicates = self.replicates.clone();
        ServerAnswer::Later(Box::pin(async move {
            drop(replicates.wait_for(|it| *it).await);
            service.serve(from, &request, timeout).ready().await
        }))
    }

    fn serve_bulk(&self, _from: Caller, _stream: BulkStream) {}
}

fn members(me: u128, primary: Phase) -> Arc<MemberTable> {
    let mut table = table_of(NodeId(me), &[(0, primary), (1, Phase::Active), (2, Phase::Active)]);
    for (member, zone) in table.members.iter_mut().zip([1, 2, 2]) {
        member.identity.zone = zone;
    }
    table.into()
}

struct Scenario {
    nodes: [ClusterHandle; 3],
    replicates: watch::Sender<bool>,
    key: String,
    slot: Slot,
}

impl Scenario {
    async fn new(acks: Acks) -> Self {
        let network = MemoryNetwork::new();
        let replicates = watch::Sender::new(true);
        let nodes = [0, 1, 2].map(|me| {
            let state = node_with(clock(), members(me, Phase::Active), |it| it.acks = acks);
            state.publish(members(me, Phase::Active));
            let peer = Arc::new(GatedPeer {
                service: OnceLock::new(),
                replicates: replicates.subscribe(),
            });
            let handle =
                ClusterHandle::new(state, network.join(NodeId(me), Arc::clone(&peer) as _));
            peer.service
                .get_or_init(|| PeerService::new(handle.clone(), Arc::new(FixedMembers)).into());
            handle
        });
        let view = nodes[0].view();
        let fits = |key: &String| {
            view.placement.replica_set(slot_of(key.as_bytes())).eq([0, 1].map(NodeId))
        };
        let key = (0..1_000).map(|it| format!("k{it}")).find(fits).unwrap();
        let slot = slot_of(key.as_bytes());
        let copies = [SlotCopy::PRIMARY, SlotCopy::IN_SYNC, SlotCopy::default()];
        for (ClusterHandle { state, .. }, copy) in nodes.iter().zip(copies) {
            let term = Term { counter: 1, node: NodeId(0).tag() };
            state.context.store.lock(slot).header_mut(slot).copy = copy.under(term);
            state.roles.hints().set(slot, NodeId(0), 1);
            let report = SlotReport { in_sync: SlotSet::full(), ..SlotReport::default() };
            hear_report(state, NodeId(1), report);
            state.roles.reports().changed();
        }
        let scenario = Self { nodes, replicates, key, slot };
        scenario.run(PRIMARY, "set _ old").await;
        scenario
    }

    async fn leased() -> Self {
        let scenario = Self::new(Acks::Quorum).await;
        assert!(scenario.comes_to_replica(REPLICA).await);
        scenario
    }

    /// Starts a command, in which `_` stands for the key.
    fn run(&self, node: usize, line: &str) -> impl Future<Output = Bytes> + Unpin + use<> {
        let line = line.replace('_', &self.key);
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let handle = self.nodes[node].clone();
        let order = Arc::<ConnectionState>::default();
        order.set_read_scope(ReadScope::Single);
        let call =
            CommandCall::standalone(resolve(&args).unwrap(), &args, &order, handle.state.wall());
        let mut out = Vec::new();
        let started = handle.start_standalone(&call, &mut out);
        Box::pin(async move { handle.finish(started, out, Proto::Resp2).await })
    }

    async fn is_read_at_replica(&self, node: usize) -> bool {
        let hits = || self.nodes[REPLICA].state.context.store.lock(self.slot).reads().hits;
        let before = hits();
        self.run(node, "get _").await;
        hits() > before
    }

    /// Reads through a node for longer than a lease. Returns whether the replica then answers.
    async fn comes_to_replica(&self, node: usize) -> bool {
        for _ in 0..45 {
            self.run(node, "get _").await;
            sleep(STEP).await;
        }
        self.is_read_at_replica(node).await
    }

    fn is_leased(&self) -> bool {
        self.nodes[REPLICA].state.held_leases.terms(self.slot).is_some()
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_serves_its_zone_while_reads_flow() {
    let scenario = Scenario::new(Acks::Quorum).await;
    assert!(scenario.comes_to_replica(NEIGHBOUR).await);
    sleep(READ_LEASE * 2).await;
    assert!(!scenario.is_leased());
    assert!(!scenario.nodes[PRIMARY].state.replication.is_leased(scenario.slot));
}

#[tokio::test(start_paused = true)]
async fn the_primary_reads_if_writes_do_not_wait_for_the_replica() {
    assert!(!Scenario::new(Acks::One).await.comes_to_replica(REPLICA).await);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_skips_the_replica_outwaits_its_lease() {
    let scenario = Scenario::leased().await;
    scenario.replicates.send_replace(false);
    let mut write = scenario.run(PRIMARY, "set _ new");
    scenario.nodes[PRIMARY].state.ownership.amend(&[strike(NodeId(1))]);
    while scenario.is_leased() {
        assert_eq!(scenario.run(REPLICA, "get _").await, "$3\r\nold\r\n");
        assert_eq!(within(STEP, &mut write).await, None);
    }
    assert_eq!(write.await, "+OK\r\n");
    assert!(!scenario.is_leased(), "no lease is granted before the write has arrived");
}

#[tokio::test(start_paused = true)]
async fn the_primary_shows_a_value_only_when_the_replica_has_it() {
    let scenario = Scenario::leased().await;
    scenario.replicates.send_replace(false);
    let _write = scenario.run(PRIMARY, "set _ new");
    let mut read = scenario.run(NEIGHBOUR, "set _ other nx get");
    let mut events = Box::pin(scenario.nodes[PRIMARY].state.replication.await_lease_holders());
    assert_eq!(within(STEP, &mut read).await, None);
    assert_eq!(within(STEP, &mut events).await, None);
    scenario.replicates.send_replace(true);
    assert_eq!(within(STEP, read).await.unwrap(), "$3\r\nnew\r\n");
    assert_eq!(within(STEP, events).await, Some(()));
}

#[tokio::test(start_paused = true)]
async fn a_handover_waits_for_the_end_of_the_lease() {
    let scenario = Scenario::leased().await;
    let primary = &scenario.nodes[PRIMARY].state;
    primary.publish(members(0, Phase::Paused));
    let slots = SlotSet::from_iter([scenario.slot]);
    let hand_over = || {
        primary
            .ownership
            .hand_over(&primary.view(), NodeId(1), &slots, &mut FinalExpiries::default())
            .len()
    };
    assert_eq!(hand_over(), 0);
    assert!(!scenario.comes_to_replica(REPLICA).await);
    assert_eq!(hand_over(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_claim_stops_the_reads_until_a_repair() {
    let scenario = Scenario::leased().await;
    let slots = SlotSet::from_iter([scenario.slot]);
    scenario.nodes[REPLICA].state.ownership.describe_copies(&slots, &[NodeId(0).tag()]);
    assert!(!scenario.is_read_at_replica(REPLICA).await);
    assert!(!scenario.comes_to_replica(REPLICA).await);
    scenario.nodes[PRIMARY].services.transfer.repair_with(NodeId(1), &slots).await.unwrap();
    assert!(scenario.comes_to_replica(REPLICA).await);
}

#[tokio::test(start_paused = true)]
async fn the_primary_decides_the_moment_of_an_expiry() {
    let scenario = Scenario::leased().await;
    scenario.run(PRIMARY, "pexpire _ 5000").await;
    assert!(scenario.is_read_at_replica(REPLICA).await);
    scenario.run(PRIMARY, "pexpire _ 100").await;
    assert!(!scenario.is_read_at_replica(REPLICA).await);
}

#[tokio::test(start_paused = true)]
async fn the_primary_counts_the_reads_of_its_replica() {
    let scenario = Scenario::leased().await;
    scenario.run(PRIMARY, "set {_}2 value").await;
    let primary = &scenario.nodes[PRIMARY].state;
    let store = &primary.context.store;
    let place = store.place(Db::default(), format!("{{{}}}2", scenario.key).as_bytes());
    let uses = || store.lock(scenario.slot).look(&place).unwrap().uses();
    let frequency = || primary.usage.frequency(&place, primary.wall());
    let before = frequency();
    for line in ["get {_}2"; 2].into_iter().chain(["ttl {_}2"; 200]) {
        scenario.run(REPLICA, line).await;
    }
    assert_eq!(uses(), 0);
    sleep(READ_LEASE).await;
    assert_eq!(uses(), 2);
    assert!(frequency() > before);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_changes_nothing_waits_for_the_write_before_it() {
    let scenario = Scenario::leased().await;
    scenario.replicates.send_replace(false);
    let _write = scenario.run(PRIMARY, "set _ new");
    let mut second = scenario.run(PRIMARY, "setnx _ other");
    assert_eq!(within(STEP, &mut second).await, None);
    scenario.replicates.send_replace(true);
    assert_eq!(within(STEP, second).await.unwrap(), ":0\r\n");
}

#[tokio::test(start_paused = true)]
async fn a_local_script_without_writes_waits_for_the_write_before_it() {
    let scenario = Scenario::leased().await;
    scenario.replicates.send_replace(false);
    let _write = scenario.run(PRIMARY, "set _ new");
    let mut script = scenario.run(PRIMARY, "eval return(redis.call('get',KEYS[1])) 1 _");
    assert_eq!(within(STEP, &mut script).await, None);
    scenario.replicates.send_replace(true);
    assert_eq!(within(STEP, script).await.unwrap(), "$3\r\nnew\r\n");
}

/// The pattern makes `SORT` lock its only key, which takes a request of its own instead of a round.
#[tokio::test(start_paused = true)]
async fn a_lock_shows_a_value_only_when_the_replica_has_it() {
    for node in [PRIMARY, NEIGHBOUR] {
        let scenario = Scenario::leased().await;
        scenario.run(PRIMARY, "rpush {_}list old").await;
        scenario.replicates.send_replace(false);
        let _write = scenario.run(PRIMARY, "del {_}list");
        let mut read = scenario.run(node, "sort {_}list by nosort get {_}*");
        assert_eq!(within(STEP, &mut read).await, None);
        scenario.replicates.send_replace(true);
        assert_eq!(within(STEP, read).await.unwrap(), "*0\r\n");
    }
}

#[test]
fn a_repair_does_not_cover_a_loss_after_its_comparison() {
    let mut copy = SlotCopy::IN_SYNC;
    copy.suspend_reads();
    for loses_more in [true, false] {
        copy.begin_comparison();
        if loses_more {
            copy.suspend_reads();
        }
        copy.confirm();
        assert_eq!(copy.is_suspended(), loses_more);
    }
}
