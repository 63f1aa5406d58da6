//! The memory that a node's copies take, from which a peer predicts whether more would fit.

use chickadee_base::types::{Slot, SlotSet};
use serde::{Deserialize, Serialize};

/// The copies of a node, and its memory limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopySizes {
    /// The memory limit in bytes.
    pub limit: u64,
    /// The slots in which the node is in sync.
    pub in_sync: SlotSet,
    /// The size of each copy that has keys.
    pub copies: Vec<(Slot, CopySize)>,
}

/// The size of one copy of a slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CopySize {
    /// The bytes of its entries, and their share of the hash tables.
    pub bytes: u64,
    /// The number of keys.
    pub keys: u64,
}
