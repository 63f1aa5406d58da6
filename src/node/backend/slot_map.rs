//! The slot map that cluster clients read, and the redirects that make them read it again.
//!
//! Any node serves any key, so a client would never notice an outdated map. But it sends `KEYS`,
//! `SCAN` and flushes only to the masters that it knows. So a node redirects the slots for which
//! some client's map has named it, once they have another master. It serves all other slots.
//!
//! A client reads its map at any node, and may connect to the masters much later. So that node
//! tells each master which slots it has shown for it. A master forgets that when it restarts. It
//! then redirects all foreign slots, if the registry says that an outdated map may exist.
//!
//! A stopping node redirects all slots of other masters. It keeps answering `MOVED` while its
//! cluster clients are active, for at most three seconds.
//!
//! # Decision: a node redirects the slots that clients were told it has
//!
//! The price: a client without a map also gets `MOVED` for those slots.
//!
//! *Rejected:* guessing from a connection's accuracy whether it has a map. Pools open new
//! connections with old maps.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{Instant, MemberState, Phase, Slot};
use chickadee_cluster::{ClusterHandle, ClusterState, View};
use chickadee_peer::wire::registry::Subject;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{Latch, lock};

use crate::NodeState;
use crate::lifecycle::ports::if_open;
use chickadee_server::{SlotRange, Topology, TopologyNode};

/// How long a client waits for the check of the nodes.
const CHECK_TIMEOUT: Duration = Duration::from_millis(100);
/// The time between two checks, for each member. It bounds the rate of pings.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The slot map on one shard thread.
pub(crate) struct SlotMap {
    cluster: ClusterHandle,
    node: Arc<NodeState>,
    /// The cached topology, with the view that it was built from.
    topology: Mutex<Option<(Arc<View>, Arc<Topology>)>>,
    /// The last topology whose masters were told that a client has read it.
    reported: Mutex<Option<Arc<Topology>>>,
    /// The last check of the nodes.
    check: Mutex<Option<NodeCheck>>,
}

struct NodeCheck {
    expiry: Instant,
    done: Latch,
}

impl SlotMap {
    pub(crate) fn new(cluster: ClusterHandle, node: Arc<NodeState>) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            node,
            topology: Mutex::default(),
            reported: Mutex::default(),
            check: Mutex::default(),
        })
    }

    /// Returns the members and their slots. The `Arc` stays the same as long as nothing changes.
    pub(crate) fn topology(&self) -> Arc<Topology> {
        let cluster_state = self.cluster.shared();
        let view = self.cluster.view();
        let ready = self.node.reasons().is_empty();
        let mut cached = lock(&self.topology);
        if let Some((of, topology)) = cached.as_ref()
            && Arc::ptr_eq(of, &view)
            && topology.ready == ready
            && topology
                .nodes
                .iter()
                .all(|it| it.is_serving == cluster_state.is_serving(&view, it.id))
        {
            return Arc::clone(topology);
        }
        let topology = Arc::new(topology(cluster_state, &view, ready));
        *cached = Some((view, Arc::clone(&topology)));
        topology
    }

    /// Waits briefly for a check that the masters answer. Clients share a recent check.
    pub(crate) async fn check_nodes(self: Arc<Self>) {
        let done = self.start_check();
        within(CHECK_TIMEOUT, done.opened()).await;
    }

    fn start_check(self: &Arc<Self>) -> Latch {
        let now = self.node.clock.now();
        let mut check = lock(&self.check);
        if let Some(check) = check.as_ref().filter(|it| now < it.expiry || !it.done.is_open()) {
            return check.done.clone();
        }
        let view = self.cluster.view();
        let members = u32::try_from(view.table.members.len()).unwrap_or(u32::MAX);
        let peers = view.others().map(|member| member.identity.node);
        let masters =
            peers.filter(|node| self.node.cluster_state.is_serving(&view, *node)).collect();
        let map = Arc::clone(self);
        let done = Latch::new();
        let finished = done.clone();
        self.node.tasks.spawn("check masters", async move {
            map.node.find_failed(&map.cluster, &masters).await;
            finished.open();
        });
        *check = Some(NodeCheck { expiry: now + CHECK_INTERVAL * members, done: done.clone() });
        done
    }

    /// Records that a client has read `topology`, and tells its masters.
    pub(crate) fn note_read(self: &Arc<Self>, topology: &Arc<Topology>) {
        let previous = lock(&self.reported).replace(Arc::clone(topology));
        if previous.is_some_and(|previous| Arc::ptr_eq(&previous, topology)) {
            return;
        }
        let mut masters = topology.slots_by_master();
        self.node.cluster_state.note_mapped(&masters.remove(&topology.me).unwrap_or_default());
        self.register(topology);
        for (master, slots) in masters {
            let map = Arc::clone(self);
            self.node.tasks.spawn("report slot map", async move {
                if !map.cluster.report_mapped(master, slots).await {
                    // The next read repeats the reports.
                    *lock(&map.reported) = None;
                }
            });
        }
    }

    /// Updates [`Subject::SlotMaps`] for a topology that a client has read.
    fn register(&self, topology: &Topology) {
        let registry = self.node.cluster_state.registry();
        let known = registry.value(&Subject::SlotMaps);
        let placement = Bytes::copy_from_slice(&topology.placement_id.to_le_bytes());
        let is_only_map = registry.has_caught_up()
            && topology.shows_preferred_primaries()
            && known.as_ref().is_none_or(|known| *known == placement);
        let value = Some(if is_only_map { placement } else { Bytes::new() });
        if value != known {
            // The change is sent at once, and a member that misses it gets it later.
            drop(self.cluster.change_registry([(Subject::SlotMaps, value)].into()));
        }
    }

    /// Returns the `host:port` to which a cluster client's request for a slot is redirected.
    pub(crate) fn redirect(&self, slot: Slot, tls: bool) -> Option<Arc<str>> {
        let node = &self.node;
        let master = node.cluster_state.other_master(slot)?;
        let view = self.cluster.view();
        let has_forgotten_maps = || {
            let placement = view.placement.id().get().to_le_bytes();
            let maps = node.cluster_state.registry().value(&Subject::SlotMaps);
            maps.is_some_and(|maps| *maps != placement)
        };
        let is_outdated = node.shutdown.has_begun()
            || node.cluster_state.is_mapped(slot)
            || !node.startup.is_new && has_forgotten_maps();
        let meta = view.table.get(master).filter(|_| is_outdated)?.meta.as_ref()?;
        let address = if tls { meta.cluster_tls? } else { if_open(meta.cluster)? };
        Some(node.server.host_names().of(master).for_cluster(address, tls).to_string().into())
    }
}

/// Builds the topology that cluster clients are shown.
fn topology(cluster_state: &ClusterState, view: &View, ready: bool) -> Topology {
    let mut nodes: Vec<TopologyNode> = view
        .table
        .members
        .iter()
        .filter_map(|member| {
            let meta = member.meta.as_ref()?;
            let node = member.identity.node;
            let is_serving = cluster_state.is_serving(view, node);
            let is_coming = matches!(member.identity.phase, Phase::Joining | Phase::Returning);
            let state = match member.state {
                MemberState::Alive if !is_serving && !is_coming => MemberState::Suspect,
                state => state,
            };
            Some(TopologyNode {
                id: node,
                name: meta.name.clone(),
                cluster: meta.cluster,
                cluster_tls: meta.cluster_tls,
                gossip: member.identity.gossip,
                state,
                is_serving,
            })
        })
        .collect();
    let known = nodes.len();
    nodes.retain(|it| it.id == view.me || if_open(it.cluster).or(it.cluster_tls).is_some());
    let mut ranges: Vec<SlotRange> = Vec::new();
    for slot in Slot::all() {
        let set: Vec<usize> = view
            .placement
            .replica_set(slot)
            .filter_map(|node| nodes.iter().position(|known| known.id == node))
            .collect();
        match ranges.last_mut() {
            Some(range) if range.nodes == set => range.last = slot,
            _ => ranges.push(SlotRange { first: slot, last: slot, nodes: set }),
        }
    }
    // Other nodes stand in for those without a cluster port.
    ranges.retain(|range| !range.nodes.is_empty() || nodes.len() < known);
    let me = view.me;
    let placement_id = view.placement.id().get();
    Topology { me, nodes, ranges, ready, placement_id }
}
