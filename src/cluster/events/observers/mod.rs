//! The parts of a node that are told when a key changes. They call no other subsystem.
//!
//! - `event_log`: keyspace events, until the nodes have collected them.
//! - `delivery_gates`: the writes that wait until caching clients have their events.
//! - `change_times`: the time at which each key last changed.
//! - `event_handover`: the expiry events of a slot that changes its primary.
//! - `wait_queues`: the clients that are blocked on a key.
//! - `awaited_keys`: the filter that keeps other writes away from those queues.
//! - `waiter_sets`: this node's own blocked clients, grouped by what they wait for.
//! - `field_expiry`: the deadlines of hash fields.
//! - `removals`: the counts of expired and evicted entries.

mod awaited_keys;
mod change_times;
mod delivery_gates;
pub(crate) mod event_handover;
pub(crate) mod event_log;
pub(crate) mod field_expiry;
mod removals;
pub(crate) mod wait_queues;
pub(crate) mod waiter_sets;

use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use chickadee_command::poll_times::PollTimes;
use chickadee_peer::wire::clients::{ClientAnswer, ClientRequest};
use chickadee_pubsub::Channels;
use chickadee_system::runtime::tasks::BoxFuture;
use event_handover::ExpiryPauses;
use event_log::EventLog;
use field_expiry::FieldExpiryIndex;
use removals::RemovalCounts;
use wait_queues::WaitQueues;
use waiter_sets::WaiterSets;

use crate::context::NodeContext;

/// A function that receives the arguments of a command, and the time for which it ran.
pub(crate) type SlowLogSink = Box<dyn Fn(&[&[u8]], Duration) + Send + Sync>;

/// A function that answers a peer's request about this node's clients.
pub(crate) type ClientService =
    Box<dyn Fn(&ClientRequest) -> BoxFuture<'static, ClientAnswer> + Send + Sync>;

/// The parts of a node that are told when keys change.
pub(crate) struct Observers {
    /// The events of keys of which this node is the primary.
    pub(crate) events: EventLog,
    pub(crate) changes: change_times::ChangeTimes,
    pub(crate) expiry_pauses: ExpiryPauses,
    /// The clients that are blocked on keys of which this node is the primary.
    pub(crate) waits: Arc<WaitQueues>,
    /// The blocked clients of this node.
    pub(crate) blocked: WaiterSets,
    /// The keys of type hash that have fields with an expiry time.
    pub(crate) ends: FieldExpiryIndex,
    pub(crate) removals: RemovalCounts,
    pub(crate) polls: LazyLock<Arc<PollTimes>>,
    /// The pub/sub subscriptions of this node's clients.
    pub(crate) channels: Arc<Channels>,
    /// The slow log, for commands that this node executes for other nodes.
    pub(crate) slow_log: OnceLock<SlowLogSink>,
    /// The server's answers about its clients. Until it is set, there are no clients.
    pub(crate) clients: OnceLock<ClientService>,
}

impl Observers {
    pub(crate) fn new(context: &NodeContext) -> Arc<Self> {
        Arc::new(Self {
            events: EventLog::new(context.options.generation, context.clock.now()),
            changes: change_times::ChangeTimes::default(),
            expiry_pauses: ExpiryPauses::default(),
            waits: WaitQueues::new(Arc::clone(&context.clock)),
            blocked: WaiterSets::default(),
            ends: FieldExpiryIndex::default(),
            removals: RemovalCounts::default(),
            polls: LazyLock::default(),
            channels: Arc::default(),
            slow_log: OnceLock::new(),
            clients: OnceLock::new(),
        })
    }
}
