//! The distributed cache: routes commands, replicates writes and moves slots between nodes.
//!
//! This crate is internal to `chickadee`, and promises no interface. It may use all other internal
//! crates except `node`, but opens no socket or file. Start reading at `facade`, then `routing`.
//!
//! ```text
//!  server, library, admin                              peers
//!          │ ClusterHandle::start                        │ serve
//!          ▼                                             ▼
//!      dispatch ─► coordinator ── this node ──►      executor ─► primary
//!                       │                                           │ under the shard lock
//!                       └── another node ──► that peer              ▼
//!                                                              replication ──► replicas
//! ```
//!
//! The coordinator chooses the node that runs an operation. The primary executes it under the shard
//! lock. A peer never forwards an operation. No lock is held across an await or a call to a peer.
//!
//! | folder | subject |
//! |---|---|
//! | `routing` | the way of a command to the node that runs it |
//! | `execution` | commands, scripts and transactions at a primary |
//! | `copies` | replication, sync, repair and snapshots |
//! | `failover` | which node is the primary of each slot |
//! | `events` | pub/sub messages and key events |
//! | `peers` | links and calls between members |
//!
//! # Layers
//!
//! Each module is a layer, and imports only from those after it in the table below. A *subsystem*
//! is a struct that owns its state and its methods, and holds the lower subsystems that it needs.
//! Those that call peers (marked \*) exist once for each thread, and the others once for the node.
//! `assemble` builds them, and `facade` forwards the calls of the rest of the program.
//!
//! | in `src/cluster/` | subsystem | purpose |
//! |---|---|---|
//! | `peers/serve` | `PeerService`\* | dispatches the requests of peers |
//! | `facade`, `lifecycle` | | the methods that the rest of the program calls |
//! | `assemble`, `state` | | build and hold the subsystems |
//! | `execution/maintenance` | `Maintenance`\* | removes expired entries, hash fields and old tombstones |
//! | `status` | `StatusReporter` | data for the admin interface |
//! | `routing/dispatch` | `Dispatcher`\* | carries out the plan for a command, script, `MULTI` or blocking command |
//! | `execution/script` | `ScriptCatalog`\* | `SCRIPT` and `FUNCTION` |
//! | `routing/coordinator` | `Coordinator`\* | sends, retries and fans out operations; runs pipelines in order |
//! | `execution/transaction` | `Transactions`, `Transactor`\* | the coordinator's half of the two-phase commit; group commits; forwarding; inquiries |
//! | `routing/keyspace` | `KeyspaceCommands`\* | `SCAN`, `FLUSHALL` and the like |
//! | `execution/executor` | `SlotExecutor`\* | the entry to a primary; its half of scripts and transactions |
//! | `execution/program` | `Programs` | runs a command, script or `MULTI` on a write buffer; the overdraft |
//! | `registry` | `Registry`, `RegistryExchange`\* | values of `CONFIG SET`, function libraries, stored users, and the masters of Sentinel clients |
//! | `failover/ownership` | `Ownership`, `Reconciler`\* | rounds, handover and failover; counts lost slots |
//! | `copies/recovery` | `Recovery`, `CopyTransfer`\* | sync, repair and snapshots |
//! | `routing/replica_reads` | `HeldLeases`, `ReplicaReader`\* | reads at a replica, under a lease |
//! | `execution/primary` | `Primary`, `Evictor`\* | reads and writes under the shard lock; eviction, also for a full replica |
//! | `events/key_events`, `copies/snapshot_requests` | `EventReader`\*, `SnapshotRequester`\* | keyspace events; `SAVE` |
//! | `events/publisher` | `Summaries`, `Publisher`\* | sends messages to the nodes that have subscribers, in commit order; spools them for a stalled node; disconnects subscribers that may have missed one |
//! | `usage` | `Usage`, `UsageCollector`\* | samples operations, and gathers the stats of all nodes |
//! | `copies/replication` | `Replication`, `Replicator`\* | queues, sends and applies writes; grants read leases |
//! | `execution/locks` | `KeyLocks` | key locks, reservations and intent tables |
//! | `copies/room` | `RoomSurveyor`\* | whether the copies of an absent member fit into the other nodes |
//! | `peers/remote_clients` | `RemoteClients`\* | asks other nodes about their clients |
//! | `peers/peer_calls` | `PeerCalls`\* | calls other nodes, and notes whether they answer |
//! | `failover/roles` | `Roles` | who is the primary of each slot; routing; the stored roster, the quorum and the fence |
//! | `failover/roster` | | the rules of the roster, without I/O |
//! | `events/observers` | `Observers` | what is told about changed keys: events, blocked clients |
//! | `peers/links` | `Links` | the link to each member |
//! | `routing/call` | | a command, its plan, its order in the connection, and its outcome |
//! | `context` | `NodeContext` | settings, store, clock, view and metrics |
//! | `view`, `peers/link` | | the placement; one peer's replication queues and health |
//! | `routing/transient_memory`, `fault_injection` | | the memory of commands in flight; rules that tests break |
//!
//! For tests, `fault_injection` breaks protocol rules on purpose, and `golden` pins stored and
//! replicated bytes.
//!
//! # State that threads share
//!
//! A plain local command locks its store shard. Other state of the node is kept off its path:
//!
//! | state | when a command locks or changes it |
//! |---|---|
//! | wait queues | If a client awaits its key, or another key in the same one of 65,536 hash buckets. |
//! | event log | Each thread buffers its events, and readers merge them. One shared counter orders the events. The first event after a poll wakes the readers. |
//! | script sources | On a thread's first use of a source, and again after many new sources. |
//! | memory budget | If it allocates or frees a page, a table or a large value, changes a tombstone, or runs near the limit. |
//! | usage samples | For about 1,600 commands a second, and for the keys that the hit ratio model follows. |
//! | retained values | If it sends a value of 1,000 bytes or more to the primary of a slot that this node replicates. |
//! | index of expiring hash fields | If it gives a field an expiry. |
//!
//! # Decision: each subsystem of the cluster layer owns its state and its methods
//!
//! A subsystem's fields show what it can reach. Those that call peers are built for each thread: a
//! future then clones one `Arc` that no other thread uses. The price is a pointer for each step
//! between subsystems, and the list in `assemble`.
//!
//! *Rejected:* a task for each owner. A write checks the role, stores and queues under one shard
//! lock, and messages between tasks would lose that order.

mod assemble;
mod context;
mod copies;
#[cfg(test)]
mod cost_tests;
mod events;
mod execution;
mod facade;
mod failover;
pub mod fault_injection;
#[cfg(test)]
mod golden;
mod lifecycle;
pub mod limits;
mod peers;
mod registry;
mod routing;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod usage;
mod view;

use std::sync::Arc;

use execution::maintenance;

pub use assemble::ClusterParts;
pub use chickadee_peer::wire::clients::{ClientAnswer, ClientRequest, PauseSpans, SlowCommand};
pub use chickadee_peer::wire::operation::{
    NO_CONTEXT, OperationContext, OperationOutcome, OperationReply, ReplyDetails, outcome_of,
};
pub use chickadee_peer::wire::registry::MasterAssignment;
pub use chickadee_peer::wire::users::{StoredUser, UserChange};
/// The kind of access that [`ClusterHandle::warm`] prefetches for.
pub use chickadee_store::Access;
/// The location of a key. The server gets it from [`ClusterHandle::warm`] and passes it with the
/// command.
pub use chickadee_store::KeyPlace;
use chickadee_system::runtime::tasks::TaskGroup;
pub use context::{ClusterOptions, MemberPort};
use copies::recovery::repair;
pub use copies::recovery::snapshot::Loaded;
pub use copies::recovery::steps::ProgressSteps;
pub use copies::room::forecast::{Forecast, Survey};
pub use copies::room::wait::{RoomDecision, RoomWait, absent_members, successor_of};
pub use copies::snapshot_requests::{SaveMode, SnapshotRequests};
pub use events::publisher::summaries::await_notifications;
pub use execution::primary::lease_key::lease_key;
pub use execution::program::group_commit::GROUP_PROGRAMS_MAX;
pub use execution::transaction::recovery::StalledIntent;
pub use failover::ownership::agreement::{Agreement, MemberProblem};
pub use failover::ownership::progress::Progress;
use failover::ownership::{lease_renewal, proposer, reconcile};
use failover::roles::fence;
pub use failover::roles::fence::FenceReason;
pub use failover::roles::flush_log::FlushLog;
pub use failover::roles::old_copies::SetAside;
pub use failover::roles::roster_store::{RosterStore, SnapshotId, StoredRoster};
pub use failover::roles::snapshot_seal::SnapshotContents;
pub use failover::roles::standing::{FormRefusal, Formed, RestartWait, Tally};
pub use peers::link::peer_health::Liveness;
pub use peers::link::quorum::PendingWrite;
pub use peers::link::waits::WaitSample;
pub use peers::remote_clients::RemoteClients;
pub use peers::serve::PeerService;
pub use registry::users::StoredUsers;
pub use registry::users::exchange::{UserConfirmation, UserExchange, UserSurvey};
pub use registry::{Registry, Revisions};
pub use routing::call::batch::fits_batch;
pub use routing::call::bundle::{BundlePosition, BundleReply, Bundles, ReplySink};
pub use routing::call::class::RequestClass;
pub use routing::call::connection::{ConnectionState, LockWait, Pipelining, ReadScope};
pub use routing::call::plan::Port;

pub use routing::call::{CommandCall, LaterReply, ReplyPlace, StartResult};
pub use routing::coordinator::lookup::KeyLookup;
pub use routing::coordinator::multi::{Queued, Transaction};
pub use routing::coordinator::watch::WatchedKey;
pub use routing::keyspace::explain::CopyFacts;
pub use state::{ClusterHandle, ClusterState};
pub use status::facts::{GoneCounts, LocatedReplica, MoveCounts, SlotCounts, SlotFacts};
pub use view::{Placed, View};

impl ClusterHandle {
    /// Spawns the background tasks of the cluster layer: the reconciler (which runs the rounds of
    /// `ownership`), repair, the timer that detects stalls and fences the node, and maintenance.
    /// They run until the task group stops.
    pub fn spawn_workers(&self, tasks: &TaskGroup, members: &Arc<dyn MemberPort>) {
        tasks.spawn(
            "reconcile",
            reconcile::run(
                Arc::clone(&self.services.reconciler),
                Arc::clone(members),
                tasks.clone(),
                tasks.stop_signal(),
            ),
        );
        tasks
            .spawn("repair", repair::run(Arc::clone(&self.services.transfer), tasks.stop_signal()));
        tasks.spawn("tick", fence::run(Arc::clone(&self.state.roles), tasks.stop_signal()));
        tasks.spawn(
            "propose",
            proposer::run(Arc::clone(&self.services.reconciler), tasks.stop_signal()),
        );
        tasks.spawn(
            "lease",
            lease_renewal::run(Arc::clone(&self.services.reconciler), tasks.stop_signal()),
        );
        tasks.spawn(
            "upkeep",
            maintenance::run(Arc::clone(&self.services.maintenance), tasks.stop_signal()),
        );
    }
}
