//! Deprecated names of the items in the module `status::facts`. Programs reach them through
//! `Node::cluster`.

#![expect(deprecated, reason = "the aliases are defined here")]

use chickadee_base::types::{Slot, SlotSet, Term};

use crate::state::ClusterState;
use crate::status::facts::SlotFacts;

/// Deprecated form of [`SlotFacts`].
#[deprecated(note = "use `SlotFacts`")]
#[derive(Clone, Debug)]
pub struct SlotReport {
    /// The slot.
    pub slot: Slot,
    /// Whether this node is the preferred primary; `None` if it is not in the replica set.
    pub owner: Option<bool>,
    /// Whether this node is the primary.
    pub acting: bool,
    /// Whether this node's copy is in sync.
    pub complete: bool,
    /// Live keys.
    pub keys: u64,
    /// Digest of the live keys.
    pub digest: u64,
    /// The value of the hybrid logical clock up to which the last sync, or a snapshot loaded at a
    /// restart, gave this copy every write; 0 if unknown.
    pub as_of: u64,
    /// The term that this node follows, or has as the primary.
    pub term: Term,
}

impl ClusterState {
    /// Deprecated alias of `ClusterState::primary_slots`.
    #[deprecated(note = "use `primary_slots`")]
    pub fn acting_slots(&self) -> SlotSet {
        self.primary_slots()
    }

    /// Deprecated form of `ClusterState::slot_facts`.
    #[deprecated(note = "use `slot_facts`")]
    pub fn slot_reports(&self, slots: impl Iterator<Item = Slot>) -> Vec<SlotReport> {
        let report = |facts: SlotFacts| SlotReport {
            slot: facts.slot,
            owner: facts.place.map(|place| place == 0),
            acting: facts.primary,
            complete: facts.in_sync,
            keys: facts.keys,
            digest: facts.digest,
            as_of: facts.as_of,
            term: facts.term,
        };
        self.slot_facts(slots).into_iter().map(report).collect()
    }
}
