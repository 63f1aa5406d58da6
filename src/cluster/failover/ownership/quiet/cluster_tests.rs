//! Tests of nodes that run their rounds over an in-memory network, on a paused clock. A *full*
//! round asks every member for its slot report. In a settled cluster a node is *quiet*: its rounds
//! ask only two members, until it sees a change or another node sends it an *alarm*.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chickadee_base::types::{NodeId, NodeStats, Phase, Slot, StatId};
use chickadee_peer::memory::MemoryNetwork;
use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
use chickadee_store::SlotCopy;
use chickadee_system::runtime::tasks::TaskGroup;
use tokio::time::sleep;

use crate::context::MemberPort;
use crate::failover::roles::fence::FenceReason;
use crate::peers::serve::PeerService;
use crate::state::{ClusterHandle, ClusterState};
use crate::tests::{FixedMembers, clock, handle_beside, node_by, table_of};

/// Serves a node's peers, and counts their calls.
struct CountingService {
    service: PeerService,
    calls: Arc<AtomicUsize>,
}

impl Serve for CountingService {
    fn serve(&self, from: Caller, request: &[u8], timeout: Duration) -> ServerAnswer {
        self.calls.fetch_add(1, Ordering::Relaxed);
        self.service.serve(from, request, timeout)
    }

    fn serve_bulk(&self, from: Caller, stream: BulkStream) {
        self.service.serve_bulk(from, stream);
    }
}

struct Fleet {
    nodes: Vec<Arc<ClusterState>>,
    network: MemoryNetwork,
    calls: Arc<AtomicUsize>,
    tasks: TaskGroup,
}

impl Fleet {
    /// Starts nodes that have their roles and copies, and lets them run some rounds.
    async fn start(size: u128) -> Self {
        let members: Vec<_> = (0..size).map(|node| (node, Phase::Active)).collect();
        let mut fleet = Self {
            nodes: Vec::new(),
            network: MemoryNetwork::new(),
            calls: Arc::default(),
            tasks: TaskGroup::new(),
        };
        let clock = clock();
        for me in (0..size).map(NodeId) {
            let table = Arc::new(table_of(me, &members));
            let state = node_by(Arc::clone(&clock), Arc::clone(&table));
            state.publish(table);
            fleet.add(state);
        }
        sleep(Duration::from_millis(6_500)).await;
        fleet
    }

    fn add(&mut self, state: Arc<ClusterState>) {
        let view = state.view();
        for slot in view.placement.slots_of(view.me).iter() {
            let is_first = view.placement.replica_set(slot).next() == Some(view.me);
            let copy = if is_first { SlotCopy::PRIMARY } else { SlotCopy::IN_SYNC };
            state.context.store.lock(slot).header_mut(slot).copy = copy;
        }
        state.roles.reports().changed();
        // The handle given to `PeerService` makes no calls in these tests, so it gets an empty
        // network.
        let detached = handle_beside(Arc::clone(&state), &MemoryNetwork::new());
        let members: Arc<dyn MemberPort> = Arc::new(FixedMembers);
        let service = PeerService::new(detached, Arc::clone(&members));
        let service = CountingService { service, calls: Arc::clone(&self.calls) };
        let peers = self.network.join(view.me, Arc::new(service));
        let handle = ClusterHandle::new(Arc::clone(&state), peers);
        handle.spawn_workers(&self.tasks, &members);
        self.nodes.push(state);
    }

    /// Returns the number of calls per node and second, averaged over four seconds and rounded up.
    async fn calls_per_second(&self) -> usize {
        let before = self.calls.load(Ordering::Relaxed);
        sleep(Duration::from_secs(4)).await;
        (self.calls.load(Ordering::Relaxed) - before).div_ceil(4 * self.nodes.len())
    }

    fn quiet_nodes(&self) -> usize {
        self.nodes.iter().filter(|node| node.ownership.is_quiet()).count()
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_node_makes_two_calls_a_second_at_any_size() {
    for size in [3, 12] {
        assert_eq!(Fleet::start(size).await.calls_per_second().await, 2, "{size} nodes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_copy_learns_the_new_primary_from_the_reports() {
    let fleet = Fleet::start(3).await;
    let view = fleet.nodes[0].view();
    let [new, old] = [1, 2].map(NodeId);
    let mut slots = Slot::all().filter(|it| view.placement.replica_set(*it).eq([new, old]));
    let [moved, unmoved] = [(); 2].map(|()| slots.next().unwrap());
    let hints = fleet.nodes[0].roles.hints();
    hints.set(moved, old, 1);
    hints.set(unmoved, new, 1);
    fleet.nodes[1].roles.reports().changed();
    sleep(Duration::from_millis(2_100)).await;
    assert_eq!([moved, unmoved].map(|it| hints.get(it)), [Some((new, 0)), Some((new, 1))]);
}

#[tokio::test(start_paused = true)]
async fn all_nodes_learn_of_changed_reports_and_stats_within_a_round() {
    let fleet = Fleet::start(7).await;
    let (first, others) = fleet.nodes.split_first().unwrap();
    let mut stats = NodeStats::default();
    stats.set(StatId::MINORITY, 1);
    first.tell(stats);
    sleep(Duration::from_millis(1_100)).await;
    for other in others {
        assert_eq!(other.roles.stats.stat(NodeId(0), StatId::MINORITY), Some(1));
    }
    assert_eq!(fleet.quiet_nodes(), 7);

    first.roles.reports().changed();
    sleep(Duration::from_millis(1_100)).await;
    for other in others {
        assert!(first.roles.reports().is_current(other.roles.reports().known(NodeId(0))));
    }
    sleep(Duration::from_secs(5)).await;
    assert_eq!(fleet.calls_per_second().await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_fenced_node_of_a_quiet_cluster_claims_its_slots_again() {
    let fleet = Fleet::start(5).await;
    let roles = fleet.nodes[0].primary_slots();
    fleet.nodes[0].roles.fence_off(FenceReason::Late);
    sleep(Duration::from_millis(100)).await;
    assert_eq!(fleet.quiet_nodes(), 0);
    sleep(Duration::from_millis(700)).await;
    assert_eq!(fleet.nodes[0].primary_slots(), roles);
}

/// The member table never changes in this test, and the quiet rounds of most nodes do not call the
/// silent member. Those nodes must learn of the problem by an alarm.
#[tokio::test(start_paused = true)]
async fn all_nodes_notice_a_member_that_falls_silent() {
    let fleet = Fleet::start(9).await;
    (1..9).for_each(|other| fleet.network.cut(NodeId(0), NodeId(other)));
    sleep(Duration::from_secs(2)).await;
    for other in &fleet.nodes[1..] {
        assert!(!other.links.is_answering(&other.view(), NodeId(0)));
    }
    (1..9).for_each(|other| fleet.network.heal(NodeId(0), NodeId(other)));
    sleep(Duration::from_secs(8)).await;
    assert_eq!(fleet.quiet_nodes(), 9);
}
