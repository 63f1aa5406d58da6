//! Copies: how what happened at a slot's primary reaches the other copies, and what is done where
//! it did not.
//!
//! ```text
//!  primary                                                        replica
//!  group ─► queue (under the slot's lock) ─► link ─► deliver ═══► apply
//!                        │                                   │
//!                        └─ not delivered ─► missed ─► repair: compare, fetch, send
//!
//!  a new copy: sync           a copy from before a restart: kept, then sync
//! ```

// What happened, on its way.
pub(super) mod apply;
pub(super) mod deliver;
pub(super) mod followers;
pub(super) mod group;
pub(super) mod link;
mod links;
pub(super) mod peer_health;
pub(super) mod queue;
pub(super) mod quorum;

// What is missing, and how it comes.
pub(super) mod dirty_slots;
pub(super) mod lag;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use arc_swap::ArcSwap;

use crate::types::NodeId;

use link::Link;

/// The link to each other member, by its id.
pub(super) type Links = BTreeMap<NodeId, Arc<Link>>;

/// The links from this node to the other members, and their combined state.
pub(super) struct Replication {
    links: ArcSwap<Links>,
    /// Whether a replica may have missed something, as of a second ago at most.
    incomplete: AtomicBool,
    /// Writes that a replica had not received though nothing was known to be missing.
    gaps: AtomicUsize,
}

impl Replication {
    /// Creates the state of a node that has no links yet.
    pub(super) fn new() -> Self {
        Self {
            links: ArcSwap::default(),
            incomplete: AtomicBool::new(true),
            gaps: AtomicUsize::new(0),
        }
    }

    /// Returns whether a replica may have missed something, as of a second ago at most.
    pub(super) fn is_incomplete(&self) -> bool {
        self.incomplete.load(Ordering::Relaxed)
    }

    /// Records whether a replica may have missed something.
    pub(super) fn set_incomplete(&self, is_incomplete: bool) {
        self.incomplete.store(is_incomplete, Ordering::Relaxed);
    }

    /// Returns the number of writes that a replica missed unnoticed.
    pub(super) fn gaps(&self) -> usize {
        self.gaps.load(Ordering::Relaxed)
    }
}
