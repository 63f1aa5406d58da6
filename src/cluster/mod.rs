//! The distributed cache: where commands run, how writes are replicated, how slots move.
//!
//! ```text
//!            server, library, admin                     peers (Serve)
//!                    │ Cache::start                          │ serve
//!                    ▼                                       ▼
//!  commands   the primary? ── this node ──► execute (shard lock: role, stamp, apply, queue)
//!                    │                        │
//!                    └── another ──► its node ▼
//!  copies                          queues ─► replicas        sync · repair: what a copy lacks
//!
//!  ownership  view ─► plan ─► reconcile: sync, handover, take, drop
//! ```
//!
//! The coordinator decides *where* an operation runs. The primary decides *what* it does, under the
//! shard lock. A peer never passes an operation on. No lock is held across an await or a call to a
//! peer.

mod coordinator;
mod ownership;
mod replication;
mod transaction;

// What all of them work with.
mod assemble;
pub mod fault_injection;
mod state;
mod transient_memory;
mod view;

// What peers ask, and what goes on by itself.
mod clocks;
mod maintenance;
mod serve;
mod timer_lag;

// What is told of all this.
mod aliases;
mod blocking;
mod facts;
mod field_expiry;
#[cfg(test)]
mod golden;
mod key_events;
mod level_one;
mod overview_input;
mod primary;
mod recovery;
mod script;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use crate::runtime::tasks::TaskGroup;

use ownership::{fence, reconcile};
use recovery::repair;

/// What the commands will do that [`Cache::warm`] prepares for.
pub(crate) use crate::store::Access;
/// Made by the front end's [`Cache::warm`], carried by its commands.
pub(crate) use crate::store::KeyPlace;
#[expect(deprecated, reason = "the aliases stay public")]
pub use aliases::SlotReport;
pub use assemble::ClusterParts;
pub use coordinator::bundle::{Bundles, Came, InBundle, Sent};
pub use coordinator::call::{CommandCall, Port, Started};
pub use coordinator::ordering::{LockWait, Turns};
pub use facts::{CopyFacts, GoneCounts, LocatedReplica, MoveCounts, SlotCounts, SlotFacts};
pub use ownership::agreement::{Agreement, Lack};
pub use ownership::fence::FenceReason;
pub use ownership::progress::Progress;
pub use recovery::outdated::{OutdatedSnapshot, SnapshotFate};
pub use recovery::warm_restart::Loaded;
pub(crate) use recovery::warm_restart::UNKNOWN_CLOCK;
pub use replication::quorum::Awaited;
pub(crate) use replication::quorum::acknowledgements;
pub use serve::PeerService;
pub use state::{Cache, ClusterOptions, MemberPort, Shared};
pub use transaction::StalledIntent;
pub use transaction::multi::{Queued, Transaction};
pub use transaction::watch::Watched;
pub use view::{Placed, Standing, View};

impl Cache {
    /// Runs all background work of the cluster layer until the group stops: movement, repair,
    /// expiry.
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
