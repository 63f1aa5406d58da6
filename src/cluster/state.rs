//! The subsystems of a node: those that all threads share, and those of each thread.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use chickadee_base::types::NodeId;
use chickadee_peer::Directory;

use crate::context::NodeContext;
use crate::coordinator::Coordinator;
use crate::dispatch::Dispatcher;
use crate::executor::SlotExecutor;
use crate::key_events::EventReader;
use crate::keyspace::KeyspaceCommands;
use crate::link::peer_health::Liveness;
use crate::links::Links;
use crate::locks::KeyLocks;
use crate::maintenance::Maintenance;
use crate::observers::Observers;
use crate::ownership::{Ownership, Reconciler};
use crate::primary::{Evictor, Primary};
use crate::program::Programs;
use crate::publisher::Publisher;
use crate::publisher::losses::Losses;
use crate::publisher::outbox::MessageOutbox;
use crate::publisher::sender::Destinations;
use crate::publisher::summaries::Summaries;
use crate::publisher::wait_budget::WaitBudget;
use crate::publisher::watch::Watch;
use crate::recovery::{CopyTransfer, Recovery};
use crate::registry::Registry;
use crate::registry::exchange::RegistryExchange;
use crate::replica_reads::held::HeldLeases;
use crate::replication::{Replication, Replicator};
use crate::roles::Roles;
use crate::room::RoomSurveyor;
use crate::script::ScriptCatalog;
use crate::snapshot_requests::{SnapshotRequester, SnapshotRequests};
use crate::status::StatusReporter;
use crate::transaction::{Transactions, Transactor};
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
