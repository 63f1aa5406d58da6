//! Recovery of copies that lack records: sync, repair and warm restart.
//!
//! In reading order:
//!
//! - `sync`, `active_syncs`, `admission`: bring a slot in sync on a node.
//! - `repair`, `watermarks`: compare in-sync copies, and resolve their differences.
//! - `pull`: merges the other copies of a slot into this node's copy, before this node becomes the
//!   primary.
//! - `chunked`, `chunk_waiters`: transfer large collections in parts.
//! - `warm_restart`, `outdated`: write and load snapshots, and decide whether an old one is usable.
//! - `access`: the methods through which other modules use the `Recovery` state.

mod access;
pub(super) mod active_syncs;
mod admission;
pub(super) mod chunk_waiters;
pub(super) mod chunked;
pub(super) mod outdated;
pub(super) mod pull;
pub(super) mod repair;
pub(super) mod sync;
pub(super) mod warm_restart;
pub(super) mod watermarks;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use crate::types::{ByteSize, Instant, NodeId};

use active_syncs::ActiveSyncs;
use admission::SyncAdmission;
use chunk_waiters::ChunkWaiters;
use warm_restart::WarmRestart;

/// The state of the syncs and chunked transfers of this node, and of its warm restart.
pub(super) struct Recovery {
    /// Bytes per second that syncs may send; 0 for unlimited.
    sync_rate: AtomicU64,
    syncs: ActiveSyncs,
    admission: SyncAdmission,
    /// The number of slots that were synced to this node.
    synced: AtomicUsize,
    chunk_waiters: ChunkWaiters,
    warm_restart: WarmRestart,
}

impl Recovery {
    /// Creates the state of a node that starts at `now`. `former` has the other members of its
    /// previous run.
    pub(super) fn new(sync_rate: ByteSize, former: BTreeSet<NodeId>, now: Instant) -> Self {
        Self {
            sync_rate: AtomicU64::new(sync_rate.0),
            syncs: ActiveSyncs::default(),
            admission: SyncAdmission::default(),
            synced: AtomicUsize::new(0),
            chunk_waiters: ChunkWaiters::default(),
            warm_restart: WarmRestart::new(former, now),
        }
    }
}
