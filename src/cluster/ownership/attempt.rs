//! An attempt of this node to get the primary's role of slots.
//!
//! Two nodes may try to take one slot at the same time. So each *claims* it first: it asks all
//! others, and whoever is asked gives up its own attempt (`terms`). The node that claimed last
//! takes the slot, or none does and both try again.

use super::Ownership;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::cluster::replication::link::ToDrive;
use crate::store::Moment;

/// When an attempt began. Nothing comes of it where another node claimed the slot since, or if this
/// node was fenced since.
#[derive(Debug)]
pub(in crate::cluster) struct Attempt {
    pub(super) since: Moment,
    fences: u64,
    /// The queues in which its new terms wait for the replicas. Whoever began it has them sent.
    pub(super) to_drive: ToDrive,
}

/// Counts the claims that this node has heard of.
#[derive(Debug, Default)]
pub(in crate::cluster) struct HeardClaims(AtomicU32);

impl HeardClaims {
    /// Another node claims slots now.
    pub(super) fn next(&self) -> Moment {
        Moment(self.0.fetch_add(1, Ordering::SeqCst) + 1)
    }
}

impl Ownership {
    /// Begins an attempt: before the first node is asked for anything.
    pub(in crate::cluster) fn attempt(&self) -> Attempt {
        let since = Moment(self.claims.0.load(Ordering::SeqCst));
        Attempt { since, fences: self.fence.count(), to_drive: ToDrive::new() }
    }

    /// Whether this node is fenced, or was since an attempt began.
    pub(super) fn is_fenced_since(&self, attempt: &Attempt) -> bool {
        self.fence.reason().is_some() || self.fence.count() != attempt.fences
    }
}
