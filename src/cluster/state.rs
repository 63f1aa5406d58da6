//! The state that all threads of a node share, and each thread's handle to it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;

use crate::config::{Acks, AcksShortfall};
use crate::limits::{LANE_PAYLOAD_MAX, TRANSFER_RATE_MIN};
use crate::membership::service::{MemberInfo, Members};
use crate::metrics::Metrics;
use crate::peer::wire::member::{MemberAnswer, MemberRequest};
use crate::peer::wire::message::PrimaryHint;
use crate::peer::{Call, Caller, Directory, Peers};
use crate::pubsub::Channels;
use crate::runtime::clock::SharedClock;
use crate::runtime::rng::Randomness;
use crate::runtime::tasks::BoxFuture;
use crate::store::Store;
use crate::types::{ByteSize, Generation, NodeId, Notices, Phase, Slot, Term, WallMillis};

use super::blocking::queues::WaitQueues;
use super::clocks::Clocks;
use super::compression::CompressionPolicy;
use super::field_expiry::index::FieldExpiryIndex;
use super::key_events::log::EventLog;
use super::overview_input::MemberFigures;
use super::ownership::Ownership;
use super::primary::missed_deletions::MissedDeletions;
use super::primary::peer_operations::PeerOperations;
use super::primary::removals::RemovalCounts;
use super::recovery::Recovery;
use super::registry::Registry;
use super::replication::Replication;
use super::replication::link::ToDrive;
use super::script::Scripts;
use super::snapshot_requests::SnapshotRequests;
use super::summaries::Summaries;
use super::transaction::Transactions;
use super::transient_memory::TransientMemory;
use super::usage::UsageRecorder;
use super::view::{Liveness, View};

/// The settings of the cluster layer, fixed at startup.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// This node.
    pub me: NodeId,
    /// The generation of the current run.
    pub generation: Generation,
    /// The other members at the time of the last shutdown; empty for a new node.
    pub former: BTreeSet<NodeId>,
    /// How many copies must have applied a write before the client gets its reply.
    pub acks: Acks,
    /// The policy for writes when too few copies are available.
    pub acks_shortfall: AcksShortfall,
    /// How long one call to a peer may take.
    pub call_timeout: Duration,
    /// How long one command may take.
    pub op_timeout: Duration,
    /// Bytes per second that a sync may send; 0 for unlimited.
    pub sync_rate: ByteSize,
    /// The time between two periodic repairs of all slots.
    pub repair_interval: Duration,
    /// The largest value that a command may build, in bytes.
    pub max_value: ByteSize,
    /// How long a script may take.
    pub script_time: Duration,
    /// The classes of keyspace events that are published to clients.
    pub notices: Notices,
}

impl ClusterOptions {
    /// Returns the size limit of a value, in bytes.
    pub(super) fn max_value(&self) -> usize {
        usize::try_from(self.max_value.0).unwrap_or(usize::MAX)
    }
}

/// The operations of the membership service that the cluster layer uses.
pub trait MemberPort: Send + Sync + 'static {
    /// Announces the node's phase.
    fn announce(&self, phase: Phase) -> BoxFuture<'_, ()>;

    /// Answers a peer's message about membership.
    fn serve(&self, from: Caller, request: MemberRequest) -> BoxFuture<'static, MemberAnswer>;
}

impl MemberPort for Members {
    fn announce(&self, phase: Phase) -> BoxFuture<'_, ()> {
        Box::pin(self.set_phase(phase))
    }

    fn serve(&self, from: Caller, request: MemberRequest) -> BoxFuture<'static, MemberAnswer> {
        Self::serve(self, from, request)
    }
}

/// The state that all threads of a node share.
///
/// It holds the services that every part uses, and one struct for the state of each subsystem, such
/// as ownership or replication. The fields of such a struct are private to its module.
pub struct ClusterState {
    pub(super) options: ClusterOptions,
    pub(super) store: Arc<Store>,
    pub(super) clock: SharedClock,
    pub(super) rng: Randomness,
    pub(super) metrics: Metrics,
    /// The members and the placement.
    pub(super) view: ArcSwap<View>,
    pub(super) transient_memory: Arc<TransientMemory>,
    /// The pub/sub subscriptions of this node's clients.
    pub(super) channels: Arc<Channels>,

    pub(super) ownership: Ownership,
    pub(super) replication: Replication,
    pub(super) recovery: Recovery,
    pub(super) transactions: Transactions,
    pub(super) scripts: Scripts,
    pub(super) registry: Registry,
    pub(super) summaries: Summaries,
    pub(super) compression: CompressionPolicy,
    pub(super) snapshot_requests: SnapshotRequests,
    /// The events of keys of which this node is the primary.
    pub(super) events: EventLog,
    /// The clients that are blocked on keys of which this node is the primary.
    pub(super) waits: Arc<WaitQueues>,
    /// The keys of type hash that have fields with an expiry time.
    pub(super) ends: FieldExpiryIndex,
    pub(super) removals: RemovalCounts,
    /// The count of operations received from other nodes.
    pub(super) peer_operations: PeerOperations,
    pub(super) usage: UsageRecorder,
    pub(super) missed_deletions: MissedDeletions,
    pub(super) clocks: Clocks,
    /// The statistics that each member last reported, such as its memory use and key count.
    pub(super) figures: MemberFigures,
}

/// One thread's handle to the cluster: the shared state and that thread's peer connections.
#[derive(Clone)]
pub struct ClusterHandle {
    pub(super) shared: Arc<ClusterState>,
    pub(super) peers: Arc<dyn Peers>,
    /// The replication queues that this thread has yet to start sending.
    pub(super) pending_queues: Arc<Mutex<ToDrive>>,
}

impl ClusterState {
    /// Sets the rate limit of syncs, in bytes per second; 0 means unlimited.
    pub fn set_sync_rate(&self, rate: ByteSize) {
        self.recovery.set_sync_rate(rate);
    }

    /// Sets the time limit of the scripts that start from now on.
    pub(crate) fn set_script_time_limit(&self, limit: Duration) {
        self.scripts.set_time_limit(limit);
    }

    /// Returns the registry: the settings and function libraries that all nodes share.
    pub(crate) const fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Returns the requests for snapshots of this node.
    pub(crate) const fn snapshot_requests(&self) -> &SnapshotRequests {
        &self.snapshot_requests
    }

    /// Returns the current view.
    pub fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// Returns a receiver that is notified whenever a new view is published.
    pub fn view_changes(&self) -> tokio::sync::watch::Receiver<u64> {
        self.ownership.view_changes()
    }

    /// Returns a member's name, for logs.
    pub(super) fn name(&self, node: NodeId) -> String {
        self.view.load().table.get(node).map_or_else(|| node.to_string(), MemberInfo::name)
    }

    /// Returns the node's wall-clock time.
    pub fn wall(&self) -> WallMillis {
        self.clock.wall()
    }

    /// Returns the highest hybrid logical clock value that this node has issued or observed.
    pub fn newest_stamp(&self) -> u64 {
        let newest = |index| self.store.lock_shard(index).clock_mut().newest();
        (0..self.store.shards()).map(newest).max().unwrap_or(0)
    }

    /// Returns the local store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns a hint that names this node as the primary under `term`.
    pub(super) fn own_hint(&self, term: Term) -> PrimaryHint {
        let node = self.options.me;
        PrimaryHint { node, term: term.counter, peer: self.view.load().peer_address(node) }
    }

    /// Returns the counter of the term under which this node is the primary of a slot, or 0 if it
    /// is not the primary.
    pub(super) fn own_term(&self, slot: Slot) -> u16 {
        let shard = self.store.lock(slot);
        let header = shard.header(slot);
        if header.copy.is_primary() { header.copy.term().counter } else { 0 }
    }

    pub(super) fn hint(&self, slot: Slot) -> Option<PrimaryHint> {
        let (node, term) = self.ownership.hints().get(slot)?;
        Some(PrimaryHint { node, term, peer: self.view.load().peer_address(node) })
    }

    /// Returns the timeout of an operation that sends `bytes` bytes.
    pub(super) fn op_timeout_for(&self, bytes: usize) -> Duration {
        self.options.op_timeout + transfer_time(bytes)
    }
}

/// Returns the time to add to a timeout for a payload of `bytes` bytes. It is zero for a payload
/// that is small enough to be sent in a lane, rather than on a stream of its own.
pub(super) fn transfer_time(bytes: usize) -> Duration {
    if bytes <= LANE_PAYLOAD_MAX {
        return Duration::ZERO;
    }
    let micros = (bytes as u64).saturating_mul(1_000_000) / TRANSFER_RATE_MIN;
    Duration::from_micros(micros)
}

impl Directory for ClusterState {
    fn locate(&self, node: NodeId) -> Option<SocketAddr> {
        let view = self.view.load();
        if view.standing(node) == Liveness::Gone {
            return None;
        }
        view.peer_address(node)
    }

    fn level(&self) -> u16 {
        self.view.load().table.level.current
    }
}

impl ClusterHandle {
    /// Creates the handle of a thread that reaches other nodes through `peers`.
    pub fn new(shared: Arc<ClusterState>, peers: Arc<dyn Peers>) -> Self {
        Self { shared, peers, pending_queues: Arc::default() }
    }

    /// Returns the shared state.
    pub fn shared(&self) -> &Arc<ClusterState> {
        &self.shared
    }

    /// Returns the current view.
    pub fn view(&self) -> Arc<View> {
        self.shared.view()
    }

    /// Starts the same call to each of `nodes`.
    pub(super) fn call_each(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        request: &Bytes,
        budget: Duration,
    ) -> Vec<(NodeId, Call)> {
        nodes.map(|node| (node, self.peers.call(node, request.clone(), budget))).collect()
    }
}
