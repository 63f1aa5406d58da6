//! Recovery of copies that lack records: sync, repair and warm restart.

mod access;
pub(super) mod active_syncs;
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

use active_syncs::Syncs;
use chunk_waiters::Unfinished;
use warm_restart::Kept;

/// The state of the syncs and chunked transfers of this node, and of its warm restart.
pub(super) struct Recovery {
    /// Bytes per second that syncs may send; 0 for unlimited.
    sync_rate: AtomicU64,
    syncs: Syncs,
    /// The number of slots that were synced to this node.
    synced: AtomicUsize,
    unfinished: Unfinished,
    kept: Kept,
}

impl Recovery {
    /// Creates the state of a node that starts at `now`. `former` has the other members of its
    /// previous run.
    pub(super) fn new(sync_rate: ByteSize, former: BTreeSet<NodeId>, now: Instant) -> Self {
        Self {
            sync_rate: AtomicU64::new(sync_rate.0),
            syncs: Syncs::default(),
            synced: AtomicUsize::new(0),
            unfinished: Unfinished::default(),
            kept: Kept::new(former, now),
        }
    }
}
