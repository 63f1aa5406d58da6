//! The provisional writes that have yet to reach their primaries. A write stays here until it is
//! answered, so that a stop stores it and a crash reports it.

use std::collections::BTreeMap;

use chickadee_base::types::Slot;
use chickadee_peer::wire::split::CarriedWrite;
use serde::{Deserialize, Serialize};

/// A write that has yet to reach the primary of its slot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PendingCarry {
    pub(crate) slot: Slot,
    pub(crate) write: CarriedWrite,
    pub(crate) purpose: CarryPurpose,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CarryPurpose {
    /// Repeats a write whose copy was replaced.
    Repeat,
    /// Deletes older values, because the written ones cannot be sent.
    Invalidate,
    /// Protects a write whose copy has stayed, but may lack it or be merged with older values.
    Protect,
}

/// The position of a write in the outbox.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CarryId(u64);

#[derive(Debug, Default)]
pub(super) struct Outbox {
    pub(super) writes: BTreeMap<CarryId, PendingCarry>,
    next_id: CarryId,
}

impl Outbox {
    pub(super) fn extend(&mut self, writes: impl IntoIterator<Item = PendingCarry>) {
        for write in writes {
            self.writes.insert(self.next_id, write);
            self.next_id.0 += 1;
        }
    }
}
