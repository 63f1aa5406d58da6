//! The messages by which two nodes find the entries in which their copies of slots differ.

use chickadee_base::types::{Db, Slot, Term, Version, WallMillis};
use serde::{Deserialize, Serialize};

/// The digests of the sender's copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompareRequest {
    /// The sender's time. The digests omit the values that had expired by then.
    pub now: WallMillis,
    /// The slots.
    pub slots: Vec<SlotRanges>,
}

/// Consecutive ranges of a slot's key hashes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotRanges {
    /// The slot.
    pub slot: Slot,
    /// The first hash of the first range.
    pub first: u64,
    /// The ranges, in ascending order.
    pub ranges: Vec<RangeDigest>,
}

/// A range of key hashes that starts after the previous range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeDigest {
    /// The last hash of the range.
    pub last: u64,
    /// The digest of the key hashes and versions of its live values.
    pub digest: u64,
}

/// The answer to a [`CompareRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompareAnswer {
    /// The responder's time after the comparison.
    pub now: WallMillis,
    /// The requested slots, in order. A full answer omits the last ones.
    pub slots: Vec<SlotListing>,
}

/// The part of the responder's copy that differs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotListing {
    /// The first and last hash of each range that may differ, in ascending order.
    pub ranges: Vec<(u64, u64)>,
    /// All entries in those ranges, in ascending order.
    pub entries: Vec<EntrySummary>,
    /// The first hash that was not compared.
    pub next: Option<u64>,
    /// The copy's term, if it is in sync.
    pub term: Option<Term>,
    /// The copy's floors.
    pub floors: Vec<(Option<Db>, Version)>,
    /// The copy's eviction watermark.
    pub forgotten: u64,
}

/// An entry without its key and value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntrySummary {
    /// The key hash.
    pub hash: u64,
    /// The version.
    pub version: Version,
    /// Whether it is a tombstone.
    pub is_tombstone: bool,
    /// The expiry; `None` also for a value that an intent keeps beyond its expiry.
    pub expires_at: Option<WallMillis>,
}

impl EntrySummary {
    /// Returns whether this is a value that has not expired by `now`.
    pub fn is_live(&self, now: WallMillis) -> bool {
        !self.is_tombstone && self.expires_at.is_none_or(|expiry| expiry >= now)
    }
}
