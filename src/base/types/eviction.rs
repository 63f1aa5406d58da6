//! The facts about eviction that the copies of a slot exchange.

use serde::{Deserialize, Serialize};

use super::{Slot, Version};

/// An entry that a replica asks its primary to evict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nominee {
    /// Its slot.
    pub slot: Slot,
    /// The hash of its key.
    pub hash: u64,
    /// Its version at the replica.
    pub version: Version,
    /// Its state at the replica.
    pub state: NomineeState,
}

/// The state of a [`Nominee`] at the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NomineeState {
    /// The replica has it. The primary evicts it unless it is in use.
    Held,
    /// It is in an old copy, which may be full of removed keys. The primary evicts nothing for such
    /// a copy, and only tells whether it still has the entry.
    Unconfirmed,
    /// The replica could not wait, and has dropped it. The primary repairs the slot.
    Dropped,
}

/// The use count of one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UseCount {
    /// Its slot.
    pub slot: Slot,
    /// The hash of its key.
    pub hash: u64,
    /// The count, from 1 to 3.
    pub uses: u8,
}
