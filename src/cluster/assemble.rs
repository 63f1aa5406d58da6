//! Builds the subsystems, lowest layer first, and gives each the lower ones that it needs.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use chickadee_base::rng::Randomness;
use chickadee_peer::Peers;
use chickadee_peer::membership::service::MemberTable;
use chickadee_store::Store;
use chickadee_system::metrics::{Metrics, level};
use chickadee_system::runtime::clock::{SharedClock, SteadyClock};
use chickadee_system::runtime::running_clock::RunningClock;
use chickadee_system::runtime::tasks::Executor;

use crate::context::{ClusterOptions, DatabaseLimit, NodeContext};
use crate::copies::recovery::{CopyTransfer, Recovery};
use crate::copies::replication::{Replication, Replicator};
use crate::copies::room::RoomSurveyor;
use crate::copies::snapshot_requests::{SnapshotRequester, SnapshotRequests};
use crate::events::key_events::EventReader;
use crate::events::observers::Observers;
use crate::events::publisher::Publisher;
use crate::events::publisher::sender::AnswerTimes;
use crate::events::publisher::summaries::Summaries;
use crate::execution::executor::SlotExecutor;
use crate::execution::locks::KeyLocks;
use crate::execution::maintenance::Maintenance;
use crate::execution::primary::{Evictor, Primary};
use crate::execution::program::Programs;
use crate::execution::program::scripts::Scripts;
use crate::execution::script::ScriptCatalog;
use crate::execution::transaction::{Transactions, Transactor};
use crate::failover::ownership::{Ownership, Reconciler};
use crate::failover::roles::Roles;
use crate::failover::roles::roster_store::StoredRoster;
use crate::limits::REPLICATION_QUEUE_MAX;
use crate::peers::links::Links;
use crate::peers::peer_calls::PeerCalls;
use crate::registry::Registry;
use crate::registry::exchange::RegistryExchange;
use crate::routing::coordinator::Coordinator;
use crate::routing::dispatch::Dispatcher;
use crate::routing::keyspace::KeyspaceCommands;
use crate::routing::replica_reads::ReplicaReader;
use crate::routing::replica_reads::held::HeldLeases;
use crate::routing::transient_memory::TransientMemory;
use crate::state::{ClusterHandle, ClusterState, ThreadServices};
use crate::status::StatusReporter;
use crate::usage::{Usage, UsageCollector};
use crate::view::View;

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
    /// The contents of the roster's file; `None` if the node keeps no such file.
    pub roster: Option<StoredRoster>,
    /// The executor for long-running scripts.
    pub scripts: Executor,
    /// The executor for long-running scripts that start while `scripts` is busy.
    pub spare_scripts: Executor,
}

impl ClusterState {
    /// Creates the shared state of a node. Its first view is built from `parts.table`.
    #[expect(clippy::too_many_lines, reason = "one table of what each subsystem receives")]
    pub fn new(options: ClusterOptions, parts: ClusterParts) -> Arc<Self> {
        let queue = parts.store.shards().saturating_mul(REPLICATION_QUEUE_MAX);
        parts.metrics.cluster.queue_limit.set(level(queue));
        // Keeps transaction ids and ticket numbers distinct from those of the node's previous runs,
        // and transaction ids also from those of other nodes.
        let origin = parts.rng.next_u64() ^ u64::from(options.me.tag());
        let scripts = Scripts::new(parts.scripts, parts.spare_scripts, options.script_time, origin);
        let roster =
            parts.roster.as_ref().map(|it| Arc::clone(it.votes.roster())).unwrap_or_default();
        let context = Arc::new(NodeContext {
            database_limit: DatabaseLimit::new(),
            transient_memory: TransientMemory::new(parts.store.limit(), &parts.metrics.cluster),
            options,
            store: parts.store,
            clock: Arc::clone(&parts.clock) as SharedClock,
            running_clock: RunningClock::new(Arc::clone(&parts.clock) as SharedClock),
            rng: parts.rng,
            metrics: parts.metrics,
            view: ArcSwap::from_pointee(View::build(parts.table, roster, &BTreeMap::new(), None)),
        });
        let links = Links::new();
        let observers = Observers::new(&context);
        observers.channels.set_notices(context.options.notices);
        let roles = Roles::new(&context, &links, &observers, parts.roster);
        let replication = Replication::new(&context, &links, &observers, &roles);
        let usage = Usage::new(&context);
        let summaries = Arc::new(Summaries::new(context.clock.now()));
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
            &key_locks,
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
            losses: Arc::default(),
            watch: Arc::default(),
            wait_budget: Arc::default(),
            snapshot_requests: Arc::new(SnapshotRequests::default()),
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
    pub fn new(state: Arc<ClusterState>, peers: Arc<dyn Peers>) -> Self {
        let retained = &state.replication.retained;
        let calls = PeerCalls::new(&state.context, &state.links, &state.roles, retained, peers);
        let replicator = Replicator::new(&state.context, &state.roles, &calls, &state.replication);
        let usage_collector = Arc::new(UsageCollector {
            context: Arc::clone(&state.context),
            calls: Arc::clone(&calls),
            usage: Arc::clone(&state.usage),
        });
        let publisher = Arc::new(Publisher {
            context: Arc::clone(&state.context),
            links: Arc::clone(&state.links),
            observers: Arc::clone(&state.observers),
            roles: Arc::clone(&state.roles),
            calls: Arc::clone(&calls),
            summaries: Arc::clone(&state.summaries),
            outbox: Arc::clone(&state.outbox),
            destinations: Arc::clone(&state.destinations),
            losses: Arc::clone(&state.losses),
            watch: Arc::clone(&state.watch),
            wait_budget: Arc::clone(&state.wait_budget),
            answer_times: AnswerTimes::default(),
        });
        let snapshot_requester = Arc::new(SnapshotRequester {
            context: Arc::clone(&state.context),
            calls: Arc::clone(&calls),
            snapshot_requests: Arc::clone(&state.snapshot_requests),
        });
        let room_surveyor = Arc::new(RoomSurveyor {
            context: Arc::clone(&state.context),
            links: Arc::clone(&state.links),
            roles: Arc::clone(&state.roles),
            calls: Arc::clone(&calls),
        });
        let event_reader = Arc::new(EventReader {
            replication: Arc::clone(&state.replication),
            context: Arc::clone(&state.context),
            roles: Arc::clone(&state.roles),
            observers: Arc::clone(&state.observers),
            calls: Arc::clone(&calls),
        });
        let evictor = Arc::new(Evictor {
            context: Arc::clone(&state.context),
            links: Arc::clone(&state.links),
            calls: Arc::clone(&calls),
            replication: Arc::clone(&state.replication),
            replicator: Arc::clone(&replicator),
            primary: Arc::clone(&state.primary),
        });
        let transfer = Arc::new(CopyTransfer {
            context: Arc::clone(&state.context),
            links: Arc::clone(&state.links),
            observers: Arc::clone(&state.observers),
            roles: Arc::clone(&state.roles),
            calls: Arc::clone(&calls),
            replication: Arc::clone(&state.replication),
            replicator: Arc::clone(&replicator),
            evictor: Arc::clone(&evictor),
            recovery: Arc::clone(&state.recovery),
        });
        let reconciler = Arc::new(Reconciler {
            context: Arc::clone(&state.context),
            links: Arc::clone(&state.links),
            roles: Arc::clone(&state.roles),
            calls: Arc::clone(&calls),
            replication: Arc::clone(&state.replication),
            replicator: Arc::clone(&replicator),
            transfer: Arc::clone(&transfer),
            ownership: Arc::clone(&state.ownership),
        });
        let registry_exchange = Arc::new(RegistryExchange {
            context: Arc::clone(&state.context),
            roles: Arc::clone(&state.roles),
            calls: Arc::clone(&calls),
            ownership: Arc::clone(&state.ownership),
            registry: Arc::clone(&state.registry),
        });
        let replica_reader = Arc::new(ReplicaReader {
            context: Arc::clone(&state.context),
            links: Arc::clone(&state.links),
            roles: Arc::clone(&state.roles),
            calls: Arc::clone(&calls),
            replication: Arc::clone(&state.replication),
            usage: Arc::clone(&state.usage),
            primary: Arc::clone(&state.primary),
            leases: Arc::clone(&state.held_leases),
        });
        let executor = Arc::new(SlotExecutor {
            replica_reader,
            context: Arc::clone(&state.context),
            observers: Arc::clone(&state.observers),
            roles: Arc::clone(&state.roles),
            replication: Arc::clone(&state.replication),
            replicator: Arc::clone(&replicator),
            usage: Arc::clone(&state.usage),
            publisher: Arc::clone(&publisher),
            key_locks: Arc::clone(&state.key_locks),
            primary: Arc::clone(&state.primary),
            programs: Arc::clone(&state.programs),
        });
        let keyspace = Arc::new(KeyspaceCommands {
            context: Arc::clone(&state.context),
            links: Arc::clone(&state.links),
            observers: Arc::clone(&state.observers),
            roles: Arc::clone(&state.roles),
            calls: Arc::clone(&calls),
            replication: Arc::clone(&state.replication),
            replicator: Arc::clone(&replicator),
            key_locks: Arc::clone(&state.key_locks),
        });
        let transactor = Arc::new(Transactor {
            context: Arc::clone(&state.context),
            links: Arc::clone(&state.links),
            roles: Arc::clone(&state.roles),
            calls: Arc::clone(&calls),
            key_locks: Arc::clone(&state.key_locks),
            programs: Arc::clone(&state.programs),
            executor: Arc::clone(&executor),
            keyspace: Arc::clone(&keyspace),
            transactions: Arc::clone(&state.transactions),
            finished: std::sync::Mutex::default(),
        });
        let coordinator = Arc::new(Coordinator {
            context: Arc::clone(&state.context),
            links: Arc::clone(&state.links),
            roles: Arc::clone(&state.roles),
            calls: Arc::clone(&calls),
            executor: Arc::clone(&executor),
            keyspace: Arc::clone(&keyspace),
            transactions: Arc::clone(&state.transactions),
            transactor: Arc::clone(&transactor),
        });
        let catalog = Arc::new(ScriptCatalog {
            context: Arc::clone(&state.context),
            calls: Arc::clone(&calls),
            registry: Arc::clone(&state.registry),
            registry_exchange: Arc::clone(&registry_exchange),
            programs: Arc::clone(&state.programs),
            executor: Arc::clone(&executor),
            transactor: Arc::clone(&transactor),
        });
        let dispatcher = Arc::new(Dispatcher {
            context: Arc::clone(&state.context),
            links: Arc::clone(&state.links),
            observers: Arc::clone(&state.observers),
            roles: Arc::clone(&state.roles),
            calls: Arc::clone(&calls),
            publisher: Arc::clone(&publisher),
            keyspace: Arc::clone(&keyspace),
            coordinator: Arc::clone(&coordinator),
            catalog: Arc::clone(&catalog),
        });
        let maintenance = Arc::new(Maintenance {
            context: Arc::clone(&state.context),
            observers: Arc::clone(&state.observers),
            roles: Arc::clone(&state.roles),
            replication: Arc::clone(&state.replication),
            evictor: Arc::clone(&evictor),
            ownership: Arc::clone(&state.ownership),
            executor: Arc::clone(&executor),
            transactor: Arc::clone(&transactor),
            status: Arc::clone(&state.status),
        });
        let services = Arc::new(ThreadServices {
            replicator,
            usage_collector,
            publisher,
            snapshot_requester,
            room_surveyor,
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
        Self { state, services }
    }
}
