//! The messages with which the sides of a network split settle which of them counts.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{Db, NodeId, Slot, WallMillis};
use serde::{Deserialize, Serialize};

/// The consequence of an exclusion for the excluded member. Each includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    /// Others have continued without it, so it fences itself.
    Bypassed,
    /// These were a majority. Its copies are replaced if it has served provisionally.
    Outvoted,
    /// That majority has taken it off the ring. Its copies are replaced in any case.
    Removed,
}

/// The news that the receiver was excluded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExclusionNotice {
    /// The time since the sender last recorded the exclusion.
    pub age: Duration,
    /// The time since it first did.
    pub duration: Duration,
    /// The consequence.
    pub severity: Severity,
    /// The members that may have acknowledged writes without the receiver.
    pub by: BTreeSet<NodeId>,
}

/// An unconditional write that a node acknowledged without a majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CarriedWrite {
    /// A key was set or deleted.
    Key(CarriedKey),
    /// A slot was flushed.
    Flush(CarriedFlush),
}

/// A flush of one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CarriedFlush {
    /// The slot.
    pub slot: Slot,
    /// The database; `None` for all.
    pub db: Option<Db>,
    /// The clock at which the split began. Keys that have changed later stay.
    pub split_clock: u64,
}

/// The last state of a key that was set or deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CarriedKey {
    /// The key's database.
    pub db: Db,
    /// The key's name.
    pub name: Bytes,
    /// The clock at which the split began. A later change of the key wins.
    pub split_clock: u64,
    /// The string to store; `None` deletes the key.
    pub value: Option<Bytes>,
    /// The string's expiry.
    pub expires_at: Option<WallMillis>,
}

/// A primary's answer to a [`CarriedWrite`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CarryOutcome {
    /// The key is as the write left it.
    Applied,
    /// The key has changed since the split, or was deleted because the string does not fit.
    Dropped,
    /// The write must be sent again.
    Retry,
}
