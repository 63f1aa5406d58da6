//! The subsystems of a node: those that all threads share, and those of each thread.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use chickadee_base::types::NodeId;
use chickadee_peer::Directory;

use crate::context::NodeContext;
use crate::copies::recovery::{CopyTransfer, Recovery};
use crate::copies::replication::{Replication, Replicator};
use crate::copies::room::RoomSurveyor;
use crate::copies::snapshot_requests::{SnapshotRequester, SnapshotRequests};
use crate::events::key_events::EventReader;
use crate::events::observers::Observers;
use crate::events::publisher::Publisher;
use crate::events::publisher::losses::Losses;
use crate::events::publisher::outbox::MessageOutbox;
use crate::events::publisher::sender::Destinations;
use crate::events::publisher::summaries::Summaries;
use crate::events::publisher::wait_budget::WaitBudget;
use crate::events::publisher::watch::Watch;
use crate::execution::executor::SlotExecutor;
use crate::execution::locks::KeyLocks;
use crate::execution::maintenance::Maintenance;
use crate::execution::primary::{Evictor, Primary};
use crate::execution::program::Programs;
use crate::execution::script::ScriptCatalog;
use crate::execution::transaction::{Transactions, Transactor};
use crate::failover::ownership::{Ownership, Reconciler};
use crate::failover::roles::Roles;
use crate::peers::link::peer_health::Liveness;
use crate::peers::links::Links;
use crate::registry::Registry;
use crate::registry::exchange::RegistryExchange;
use crate::routing::coordinator::Coordinator;
use crate::routing::dispatch::Dispatcher;
use crate::routing::keyspace::KeyspaceCommands;
use crate::routing::replica_reads::held::HeldLeases;
use crate::status::StatusReporter;
use crate::usage::{Usage, UsageCollector};

/// The subsystems that all threads of a node share, lowest layer first.
pub struct ClusterState {
    pub(super) context: Arc<NodeContext>,
    pub(super) links: Arc<Links>,
    pub(super) observers: Arc<Observers>,
    pub(super) roles: Arc<Roles>,
    pub(super) replication: Arc<Replication>,
    pub(super) usage: Arc<Usage>,
    pub(super) summaries: Arc<Summaries>,
    pub(super) outbox: Arc<MessageOutbox>,
    pub(super) destinations: Arc<Destinations>,
    pub(super) losses: Arc<Losses>,
    pub(super) watch: Arc<Watch>,
    pub(super) wait_budget: Arc<Mutex<WaitBudget>>,
    pub(super) snapshot_requests: Arc<SnapshotRequests>,
    pub(super) key_locks: Arc<KeyLocks>,
    pub(super) primary: Arc<Primary>,
    pub(super) held_leases: Arc<HeldLeases>,
    pub(super) recovery: Arc<Recovery>,
    pub(super) ownership: Arc<Ownership>,
    pub(super) registry: Arc<Registry>,
    pub(super) programs: Arc<Programs>,
    pub(super) transactions: Arc<Transactions>,
    pub(super) status: Arc<StatusReporter>,
}

/// The subsystems that use one thread's peer connections, lowest layer first.
pub(super) struct ThreadServices {
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests call it directly"))]
    pub(super) replicator: Arc<Replicator>,
    pub(super) usage_collector: Arc<UsageCollector>,
    pub(super) publisher: Arc<Publisher>,
    pub(super) snapshot_requester: Arc<SnapshotRequester>,
    pub(super) room_surveyor: Arc<RoomSurveyor>,
    pub(super) event_reader: Arc<EventReader>,
    pub(super) evictor: Arc<Evictor>,
    pub(super) transfer: Arc<CopyTransfer>,
    pub(super) reconciler: Arc<Reconciler>,
    pub(super) registry_exchange: Arc<RegistryExchange>,
    pub(super) executor: Arc<SlotExecutor>,
    pub(super) keyspace: Arc<KeyspaceCommands>,
    pub(super) transactor: Arc<Transactor>,
    pub(super) coordinator: Arc<Coordinator>,
    pub(super) catalog: Arc<ScriptCatalog>,
    pub(super) dispatcher: Arc<Dispatcher>,
    pub(super) maintenance: Arc<Maintenance>,
}

/// One thread's handle to the cluster: the shared subsystems and that thread's own.
#[derive(Clone)]
pub struct ClusterHandle {
    pub(super) state: Arc<ClusterState>,
    pub(super) services: Arc<ThreadServices>,
}

impl Directory for ClusterState {
    fn locate(&self, node: NodeId) -> Option<SocketAddr> {
        let view = self.context.view.load();
        if view.liveness(node) == Liveness::Gone {
            return None;
        }
        view.peer_address(node)
    }

    fn level(&self) -> u16 {
        self.context.level()
    }
}
