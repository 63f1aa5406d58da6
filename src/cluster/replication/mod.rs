//! Replication: carries the writes of a slot's primary to the other copies. `recovery` restores the
//! copies that missed writes.
//!
//! ```text
//!  primary                                                        replica
//!  group ─► queue (under the slot's lock) ─► link ─► deliver ═══► apply
//!                                             │
//!                                             └─ not delivered ─► dirty_slots ─► recovery::repair
//! ```
//!
//! In reading order:
//!
//! - `group`, `queue`: encode an operation's changes, and queue them for each copy.
//! - `link`, `links`, `peer_health`: the queues and the health of each peer.
//! - `deliver`, `apply`: send the queues, and apply them on the replica.
//! - `quorum`: counts a write's acknowledgements.
//! - `followers`: copies outside the replica set.
//! - `dirty_slots`, `lag`: track the writes that a peer missed.

// Delivery of writes.
pub(super) mod apply;
pub(super) mod deliver;
pub(super) mod followers;
pub(super) mod group;
pub(super) mod link;
mod links;
pub(super) mod peer_health;
pub(super) mod queue;
pub(super) mod quorum;

// Tracking of missed writes.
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
    /// Whether a replica may have missed a write. It is updated about once a second.
    incomplete: AtomicBool,
    /// The number of times that a replica reported a missing write of which this node was not
    /// aware.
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

    /// Returns whether a replica may have missed a write. It is updated about once a second.
    pub(super) fn is_incomplete(&self) -> bool {
        self.incomplete.load(Ordering::Relaxed)
    }

    /// Records whether a replica may have missed a write.
    pub(super) fn set_incomplete(&self, is_incomplete: bool) {
        self.incomplete.store(is_incomplete, Ordering::Relaxed);
    }

    /// Returns how often a replica answered `Gap` although this node did not know that the replica
    /// had missed a write.
    pub(super) fn gaps(&self) -> usize {
        self.gaps.load(Ordering::Relaxed)
    }
}
