//! The settings and the services that every subsystem of the cluster layer uses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use chickadee_base::limits::LANE_PAYLOAD_MAX;
use chickadee_base::log;
use chickadee_base::rng::Randomness;
use chickadee_base::types::{
    ByteSize, Db, Generation, NodeId, Notices, Phase, Slot, Term, WallMillis,
};
use chickadee_command::CommandError;
use chickadee_peer::Caller;
use chickadee_peer::membership::service::Members;
use chickadee_peer::wire::member::{MemberAnswer, MemberRequest};
use chickadee_peer::wire::message::PrimaryHint;
use chickadee_store::Store;
use chickadee_system::config::{Acks, AcksShortfall, ReadPolicy};
use chickadee_system::metrics::Metrics;
use chickadee_system::runtime::clock::SharedClock;
use chickadee_system::runtime::running_clock::RunningClock;
use chickadee_system::runtime::tasks::BoxFuture;

use crate::limits::TRANSFER_RATE_MIN;
use crate::routing::transient_memory::TransientMemory;
use crate::view::View;

/// The settings of the cluster layer, fixed at startup.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// This node.
    pub me: NodeId,
    /// The generation of the current run.
    pub generation: Generation,
    /// The other members at the time of the last shutdown; empty for a new node.
    pub former: BTreeSet<NodeId>,
    /// A time that this node's previous run has reached; `None` for a new node.
    pub ran_until: Option<WallMillis>,
    /// How long a restarted cluster waits for absent members.
    pub restart_wait: Duration,
    /// How many copies must have applied a write before the client gets its reply.
    pub acks: Acks,
    /// The policy for writes when too few copies are available.
    pub acks_shortfall: AcksShortfall,
    /// The copy that answers the reads of an embedding program.
    pub library_reads: ReadPolicy,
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

    /// Reports whether a quorum answers the node.
    fn report_quorum(&self, _has_quorum: bool) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Sets the dead members that stay on the ring until [`Self::end_wait`].
    fn keep_on_ring(&self, _members: BTreeSet<NodeId>) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Takes those members and the placeholders off the ring.
    fn end_wait(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Answers a peer's message about membership.
    fn serve(&self, from: Caller, request: MemberRequest) -> BoxFuture<'static, MemberAnswer>;
}

impl MemberPort for Members {
    fn announce(&self, phase: Phase) -> BoxFuture<'_, ()> {
        Box::pin(self.set_phase(phase))
    }

    fn report_quorum(&self, has_quorum: bool) -> BoxFuture<'_, ()> {
        Box::pin(self.set_quorum(has_quorum))
    }

    fn keep_on_ring(&self, members: BTreeSet<NodeId>) -> BoxFuture<'_, ()> {
        Box::pin(self.set_awaited(members))
    }

    fn end_wait(&self) -> BoxFuture<'_, ()> {
        Box::pin(Self::end_wait(self))
    }

    fn serve(&self, from: Caller, request: MemberRequest) -> BoxFuture<'static, MemberAnswer> {
        Self::serve(self, from, request)
    }
}

/// The setting `client.databases`. It limits what clients may name, not what the node stores.
pub(super) struct DatabaseLimit {
    count: AtomicU8,
    /// Whether a refusal under this limit was logged.
    has_warned: AtomicBool,
}

impl DatabaseLimit {
    pub(super) const fn new() -> Self {
        Self { count: AtomicU8::new(Db::COUNT), has_warned: AtomicBool::new(false) }
    }

    pub(super) fn set(&self, count: u8) {
        if self.count.swap(count, Ordering::Relaxed) != count {
            self.has_warned.store(false, Ordering::Relaxed);
        }
    }

    fn check(&self, number: i64) -> Option<Db> {
        let limit = self.count.load(Ordering::Relaxed);
        if number >= i64::from(limit) && !self.has_warned.swap(true, Ordering::Relaxed) {
            log::warn!(
                database = number,
                limit,
                "database refused: raise `client.databases`, or the client may go on in database 0"
            );
        }
        u8::try_from(number).ok().filter(|number| *number < limit).and_then(Db::from_number)
    }
}

/// The services that every subsystem uses.
pub(super) struct NodeContext {
    pub(super) options: ClusterOptions,
    pub(super) database_limit: DatabaseLimit,
    pub(super) store: Arc<Store>,
    pub(super) clock: SharedClock,
    /// The clock for the time limits of scripts.
    pub(super) running_clock: RunningClock,
    pub(super) rng: Randomness,
    pub(super) metrics: Metrics,
    /// The members and the placement.
    pub(super) view: ArcSwap<View>,
    pub(super) transient_memory: Arc<TransientMemory>,
}

impl NodeContext {
    /// Returns the current view.
    pub(super) fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// Returns a member's name, for logs.
    pub(super) fn name(&self, node: NodeId) -> String {
        self.view.load().name_of(node)
    }

    /// Returns the node's wall-clock time.
    pub(super) fn wall(&self) -> WallMillis {
        self.clock.wall()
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

    /// Returns the longest wait for a node that is busy. A silent one ends a wait much earlier.
    pub(super) fn busy_timeout(&self) -> Duration {
        self.options.op_timeout + chickadee_peer::limits::BUSY_WAIT_MAX
    }

    /// Returns the timeout of an operation that sends `bytes` bytes.
    pub(super) fn op_timeout_for(&self, bytes: usize) -> Duration {
        self.options.op_timeout + transfer_time(bytes)
    }

    /// Returns the database with this number, if the setting allows it.
    pub(super) fn database(&self, number: i64) -> Result<Db, CommandError> {
        self.database_limit.check(number).ok_or(CommandError::NO_SUCH_DATABASE)
    }

    /// Returns the number of databases that [`Self::database`] accepts.
    pub(super) fn database_count(&self) -> u8 {
        self.database_limit.count.load(Ordering::Relaxed)
    }

    /// Returns the cluster level.
    pub(super) fn level(&self) -> u16 {
        self.view.load().table.level.current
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
