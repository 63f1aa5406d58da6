//! The distributed cache: routes commands, replicates writes and moves slots between nodes.
//!
//! ```text
//!  server, library, admin                             peers
//!          │ ClusterHandle::start                       │ serve
//!          ▼                                            ▼
//!     coordinator ── this node is the primary ──►    primary
//!          │                                            │ under the shard lock:
//!          └── another node is ──► that peer            ▼ check role, set version, apply, queue
//!                                                  replication ──► replicas
//! ```
//!
//! The coordinator chooses the node that runs an operation. The primary executes it under the shard
//! lock. A peer never forwards an operation. No lock is held across an await or a call to a peer.
//!
//! # Reading order
//!
//! Shared state:
//!
//! - `state`: `ClusterState`, which all threads share, and `ClusterHandle`, one thread's access to
//!   it. `assemble` builds the state.
//! - `view`: an immutable list of the members and the placement.
//!
//! The path of a command:
//!
//! - `plan`: decides whether a program runs at one slot, under key locks, or not at all.
//! - `coordinator/`: routes, orders and retries the commands of this node's clients.
//! - `serve`: dispatches the requests of peers.
//! - `primary/`: executes operations and evicts entries.
//! - `replication/`: delivers writes to the replicas and counts their acknowledgements.
//! - `compression`: compresses replicated writes, syncs and repairs.
//! - `transient_memory`: bounds the memory of commands in flight.
//!
//! Failures and membership changes:
//!
//! - `ownership/`: decides which node is the primary of a slot, by handover, failover and fencing.
//! - `recovery/`: brings copies up to date by sync, repair and warm restart.
//!
//! Features built on the command path:
//!
//! - `transaction/`: atomic commands, scripts and `MULTI` over several slots.
//! - `script/`: `EVAL`, `FCALL` and related commands.
//! - `blocking/`: commands that wait for a key, such as `BLPOP`.
//! - `summaries/`: tells publishers which nodes have subscribers.
//! - `key_events/`: keyspace events.
//! - `field_expiry/`: expiry of hash fields.
//! - `registry/`: the settings and function libraries that all nodes share.
//! - `snapshot_requests`: `SAVE` and `BGSAVE`.
//! - `level_one/`: the non-atomic fallback for several slots at cluster level 1.
//!
//! Background work and reporting:
//!
//! - `maintenance`: removes expired entries and old tombstones, and updates gauges.
//! - `clocks`: keeps the node's wall clock in agreement with the cluster.
//! - `timer_lag`: measures how late timers fire.
//! - `usage/`: samples operations for the usage by prefix and the hot keys.
//! - `facts`, `overview_input`: data for the admin interface. `facts` describes slots and copies,
//!   and is unrelated to the *cluster facts*. `aliases` has deprecated names for its items.
//!
//! For tests, `fault_injection` breaks protocol rules on purpose, and `golden` pins stored and
//! replicated bytes.

// Shared state.
mod assemble;
mod state;
mod view;

// The path of a command.
mod compression;
mod coordinator;
mod plan;
mod primary;
mod replication;
mod serve;
mod transient_memory;

// Failures and membership changes.
mod ownership;
mod recovery;

// Features built on the command path.
mod blocking;
mod field_expiry;
mod key_events;
mod level_one;
mod registry;
mod script;
mod snapshot_requests;
mod summaries;
mod transaction;

// Background work and reporting.
mod aliases;
mod clocks;
mod facts;
mod maintenance;
mod overview_input;
mod timer_lag;
mod usage;

// Test support.
pub mod fault_injection;
#[cfg(test)]
mod golden;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

use crate::runtime::tasks::TaskGroup;

use ownership::{fence, reconcile};
use recovery::repair;

pub(crate) use crate::peer::wire::legacy::outcome_of;
pub(crate) use crate::peer::wire::operation::OperationOutcome;
pub use crate::peer::wire::operation::{OperationContext, OperationReply, ReplyDetails};
/// The kind of access that [`ClusterHandle::warm`] prefetches for.
pub(crate) use crate::store::Access;
/// The location of a key. The server gets it from [`ClusterHandle::warm`] and passes it with the
/// command.
pub(crate) use crate::store::KeyPlace;
#[expect(deprecated, reason = "the aliases stay public")]
pub use aliases::SlotReport;
pub use assemble::ClusterParts;
pub use coordinator::bundle::{BundlePosition, BundleReply, Bundles, SentBundle};
pub use coordinator::call::{CommandCall, StartResult};
pub use coordinator::ordering::{CommandOrder, LockWait};
pub use facts::{CopyFacts, GoneCounts, LocatedReplica, MoveCounts, SlotCounts, SlotFacts};
pub use ownership::agreement::{Agreement, MemberProblem};
pub use ownership::fence::FenceReason;
pub use ownership::progress::Progress;
pub use plan::Port;
pub use recovery::outdated::{OutdatedSnapshot, SnapshotFate};
pub use recovery::warm_restart::Loaded;
pub(crate) use recovery::warm_restart::UNKNOWN_CLOCK;
pub use replication::quorum::PendingWrite;
pub(crate) use replication::quorum::acknowledgements;
pub use serve::PeerService;
pub use snapshot_requests::SaveMode;
pub use state::{ClusterHandle, ClusterOptions, ClusterState, MemberPort};
pub use transaction::StalledIntent;
pub use transaction::multi::{Queued, Transaction};
pub use transaction::watch::WatchedKey;
pub use view::{Liveness, Placed, View};

/// The name under which earlier releases exported [`Liveness`].
#[doc(hidden)]
pub use self::Liveness as Standing;
/// The name under which earlier releases exported [`ClusterState`].
#[doc(hidden)]
pub use state::ClusterState as Shared;

impl ClusterHandle {
    /// Spawns the background tasks of the cluster layer: the reconciler (which runs the rounds of
    /// `ownership`), repair, the timer that detects stalls and fences the node, and maintenance.
    /// They run until the task group stops.
    pub fn spawn_workers(&self, tasks: &TaskGroup, members: &Arc<dyn MemberPort>) {
        tasks.spawn(
            "reconcile",
            reconcile::run(self.clone(), Arc::clone(members), tasks.clone(), tasks.stop_signal()),
        );
        tasks.spawn("repair", repair::run(self.clone(), tasks.stop_signal()));
        tasks.spawn("tick", fence::run(self.clone(), tasks.stop_signal()));
        tasks.spawn("upkeep", maintenance::run(self.clone(), tasks.stop_signal()));
    }
}
