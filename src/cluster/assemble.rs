//! Builds the subsystems, lowest layer first, and gives each the lower ones that it needs.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::cluster::context::{ClusterOptions, NodeContext};
use crate::cluster::coordinator::Coordinator;
use crate::cluster::dispatch::Dispatcher;
use crate::cluster::executor::SlotExecutor;
use crate::cluster::key_events::EventReader;
use crate::cluster::keyspace::KeyspaceCommands;
use crate::cluster::links::Links;
use crate::cluster::locks::KeyLocks;
use crate::cluster::maintenance::Maintenance;
use crate::cluster::observers::Observers;
use crate::cluster::ownership::{Ownership, Reconciler};
use crate::cluster::peer_calls::PeerCalls;
use crate::cluster::primary::{Evictor, Primary};
use crate::cluster::program::Programs;
use crate::cluster::program::scripts::Scripts;
use crate::cluster::publisher::Publisher;
use crate::cluster::publisher::sender::AnswerTimes;
use crate::cluster::publisher::summaries::Summaries;
use crate::cluster::recovery::{CopyTransfer, Recovery};
use crate::cluster::registry::Registry;
use crate::cluster::registry::exchange::RegistryExchange;
use crate::cluster::replica_reads::ReplicaReader;
use crate::cluster::replica_reads::held::HeldLeases;
use crate::cluster::replication::{Replication, Replicator};
use crate::cluster::roles::Roles;
use crate::cluster::script::ScriptCatalog;
use crate::cluster::snapshot_requests::{SnapshotRequester, SnapshotRequests};
use crate::cluster::state::{ClusterHandle, ClusterState, ThreadServices};
use crate::cluster::status::StatusReporter;
use crate::cluster::transaction::{Transactions, Transactor};
use crate::cluster::transient_memory::TransientMemory;
use crate::cluster::usage::{Usage, UsageCollector};
use crate::cluster::view::View;
use crate::limits::REPLICATION_QUEUE_MAX;
use crate::membership::service::MemberTable;
use crate::metrics::{Metrics, level};
use crate::peer::Peers;
use crate::runtime::clock::{SharedClock, SteadyClock};
use crate::runtime::rng::Randomness;
use crate::runtime::tasks::Executor;
use crate::store::Store;

/// The services that the cluster layer depends on.
pub struct ClusterParts {
    /// The local store.
    pub store: Arc<Store>,
    /// The clock.
    pub clock: Arc<SteadyClock>,
    /// The random number generator.
    pub rng: Randomness,
    /// Metric handles.
    pub metrics: Metrics,
    /// The current member table.
    pub table: Arc<MemberTable>,
    /// The executor for long-running scripts.
    pub scripts: Executor,
    /// The executor for long-running scripts that start while `scripts` is busy.
    pub spare_scripts: Executor,
}

impl ClusterState {
    /// Creates the shared state of a node. Its first view is built from `parts.table`.
    pub fn new(options: ClusterOptions, parts: ClusterParts) -> Arc<Self> {
        let queue = parts.store.shards().saturating_mul(REPLICATION_QUEUE_MAX);
        parts.metrics.cluster.queue_limit.set(level(queue));
        // Keeps transaction ids and ticket numbers distinct from those of the node's previous runs,
        // and transaction ids also from those of other nodes.
        let origin = parts.rng.next_u64() ^ u64::from(options.me.tag());
        let scripts = Scripts::new(parts.scripts, parts.spare_scripts, options.script_time, origin);
        let context = Arc::new(NodeContext {
            transient_memory: TransientMemory::new(parts.store.limit(), &parts.metrics.cluster),
            options,
            store: parts.store,
            clock: Arc::clone(&parts.clock) as SharedClock,
            rng: parts.rng,
            metrics: parts.metrics,
            view: ArcSwap::from_pointee(View::build(parts.table, &BTreeMap::new(), None)),
        });
        let links = Links::new();
        let observers = Observers::new(&context);
        observers.channels.set_notices(context.options.notices);
        let roles = Roles::new(&context, &links, &observers);
        let replication = Replication::new(&context, &links, &observers, &roles);
        let usage = Usage::new(&context);
        let summaries = Arc::new(Summaries::new(context.clock.now()));
        let snapshot_requests = Arc::new(SnapshotRequests::default());
        let key_locks = KeyLocks::new(&context, &roles, origin);
        let primary = Primary::new(&context, &observers, &roles, &replication, &usage, &key_locks);
        let recovery = Recovery::new(&context, &roles, &replication);
        let ownership = Ownership::new(
            &context,
            &links,
            &observers,
            &roles,
            &replication,
            &summaries,
            parts.clock,
        );
        let registry = Arc::new(Registry::default());
        let programs = Programs::new(&context, &observers, &replication, &registry, scripts);
        let transactions = Transactions::new(&context, &key_locks, &programs, origin);
        let status = StatusReporter::new(&context, &links, &observers, &roles, &ownership);
        Arc::new(Self {
            held_leases: Arc::new(HeldLeases::new(&context)),
            context,
            links,
            observers,
            roles,
            replication,
            usage,
            summaries,
            outbox: Arc::default(),
            destinations: Arc::default(),
            snapshot_requests,
            key_locks,
            primary,
            recovery,
            ownership,
            registry,
            programs,
            transactions,
            status,
        })
    }
}

impl ClusterHandle {
    /// Creates the handle of a thread that reaches other nodes through `peers`.
    #[expect(clippy::too_many_lines, reason = "one table of what each subsystem receives")]
    pub fn new(shared: Arc<ClusterState>, peers: Arc<dyn Peers>) -> Self {
        let calls = PeerCalls::new(&shared.context, &shared.links, &shared.roles, peers);
        let replicator =
            Replicator::new(&shared.context, &shared.roles, &calls, &shared.replication);
        let usage_collector = Arc::new(UsageCollector {
            context: Arc::clone(&shared.context),
            calls: Arc::clone(&calls),
            usage: Arc::clone(&shared.usage),
        });
        let publisher = Arc::new(Publisher {
            context: Arc::clone(&shared.context),
            links: Arc::clone(&shared.links),
            observers: Arc::clone(&shared.observers),
            roles: Arc::clone(&shared.roles),
            calls: Arc::clone(&calls),
            summaries: Arc::clone(&shared.summaries),
            outbox: Arc::clone(&shared.outbox),
            destinations: Arc::clone(&shared.destinations),
            answer_times: AnswerTimes::default(),
        });
        let snapshot_requester = Arc::new(SnapshotRequester {
            context: Arc::clone(&shared.context),
            calls: Arc::clone(&calls),
            snapshot_requests: Arc::clone(&shared.snapshot_requests),
        });
        let event_reader = Arc::new(EventReader {
            replication: Arc::clone(&shared.replication),
            context: Arc::clone(&shared.context),
            roles: Arc::clone(&shared.roles),
            observers: Arc::clone(&shared.observers),
            calls: Arc::clone(&calls),
        });
        let evictor = Arc::new(Evictor {
            context: Arc::clone(&shared.context),
            links: Arc::clone(&shared.links),
            calls: Arc::clone(&calls),
            replication: Arc::clone(&shared.replication),
            replicator: Arc::clone(&replicator),
            primary: Arc::clone(&shared.primary),
        });
        let transfer = Arc::new(CopyTransfer {
            context: Arc::clone(&shared.context),
            links: Arc::clone(&shared.links),
            observers: Arc::clone(&shared.observers),
            roles: Arc::clone(&shared.roles),
            calls: Arc::clone(&calls),
            replication: Arc::clone(&shared.replication),
            replicator: Arc::clone(&replicator),
            evictor: Arc::clone(&evictor),
            recovery: Arc::clone(&shared.recovery),
        });
        let reconciler = Arc::new(Reconciler {
            context: Arc::clone(&shared.context),
            links: Arc::clone(&shared.links),
            roles: Arc::clone(&shared.roles),
            calls: Arc::clone(&calls),
            replication: Arc::clone(&shared.replication),
            replicator: Arc::clone(&replicator),
            transfer: Arc::clone(&transfer),
            ownership: Arc::clone(&shared.ownership),
        });
        let registry_exchange = Arc::new(RegistryExchange {
            context: Arc::clone(&shared.context),
            roles: Arc::clone(&shared.roles),
            calls: Arc::clone(&calls),
            ownership: Arc::clone(&shared.ownership),
            registry: Arc::clone(&shared.registry),
        });
        let replica_reader = Arc::new(ReplicaReader {
            context: Arc::clone(&shared.context),
            links: Arc::clone(&shared.links),
            roles: Arc::clone(&shared.roles),
            calls: Arc::clone(&calls),
            replication: Arc::clone(&shared.replication),
            usage: Arc::clone(&shared.usage),
            primary: Arc::clone(&shared.primary),
            leases: Arc::clone(&shared.held_leases),
        });
        let executor = Arc::new(SlotExecutor {
            replica_reader,
            context: Arc::clone(&shared.context),
            observers: Arc::clone(&shared.observers),
            roles: Arc::clone(&shared.roles),
            replication: Arc::clone(&shared.replication),
            replicator: Arc::clone(&replicator),
            usage: Arc::clone(&shared.usage),
            publisher: Arc::clone(&publisher),
            key_locks: Arc::clone(&shared.key_locks),
            primary: Arc::clone(&shared.primary),
            programs: Arc::clone(&shared.programs),
        });
        let keyspace = Arc::new(KeyspaceCommands {
            context: Arc::clone(&shared.context),
            links: Arc::clone(&shared.links),
            observers: Arc::clone(&shared.observers),
            roles: Arc::clone(&shared.roles),
            calls: Arc::clone(&calls),
            replication: Arc::clone(&shared.replication),
            replicator: Arc::clone(&replicator),
            key_locks: Arc::clone(&shared.key_locks),
        });
        let transactor = Arc::new(Transactor {
            context: Arc::clone(&shared.context),
            links: Arc::clone(&shared.links),
            roles: Arc::clone(&shared.roles),
            calls: Arc::clone(&calls),
            key_locks: Arc::clone(&shared.key_locks),
            programs: Arc::clone(&shared.programs),
            executor: Arc::clone(&executor),
            keyspace: Arc::clone(&keyspace),
            transactions: Arc::clone(&shared.transactions),
        });
        let coordinator = Arc::new(Coordinator {
            context: Arc::clone(&shared.context),
            links: Arc::clone(&shared.links),
            roles: Arc::clone(&shared.roles),
            calls: Arc::clone(&calls),
            executor: Arc::clone(&executor),
            keyspace: Arc::clone(&keyspace),
            transactions: Arc::clone(&shared.transactions),
            transactor: Arc::clone(&transactor),
        });
        let catalog = Arc::new(ScriptCatalog {
            context: Arc::clone(&shared.context),
            calls: Arc::clone(&calls),
            registry: Arc::clone(&shared.registry),
            registry_exchange: Arc::clone(&registry_exchange),
            programs: Arc::clone(&shared.programs),
            executor: Arc::clone(&executor),
            transactor: Arc::clone(&transactor),
        });
        let dispatcher = Arc::new(Dispatcher {
            context: Arc::clone(&shared.context),
            links: Arc::clone(&shared.links),
            observers: Arc::clone(&shared.observers),
            roles: Arc::clone(&shared.roles),
            calls: Arc::clone(&calls),
            publisher: Arc::clone(&publisher),
            keyspace: Arc::clone(&keyspace),
            coordinator: Arc::clone(&coordinator),
            catalog: Arc::clone(&catalog),
        });
        let maintenance = Arc::new(Maintenance {
            calls: Arc::clone(&calls),
            context: Arc::clone(&shared.context),
            observers: Arc::clone(&shared.observers),
            roles: Arc::clone(&shared.roles),
            replication: Arc::clone(&shared.replication),
            evictor: Arc::clone(&evictor),
            ownership: Arc::clone(&shared.ownership),
            executor: Arc::clone(&executor),
            transactor: Arc::clone(&transactor),
            status: Arc::clone(&shared.status),
        });
        let services = Arc::new(ThreadServices {
            replicator,
            usage_collector,
            publisher,
            snapshot_requester,
            event_reader,
            evictor,
            transfer,
            reconciler,
            registry_exchange,
            executor,
            keyspace,
            transactor,
            coordinator,
            catalog,
            dispatcher,
            maintenance,
        });
        Self { shared, services }
    }
}
