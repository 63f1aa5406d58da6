//! Callbacks for entries that the store removes on its own, by eviction or expiry.

use chickadee_base::types::{Slot, Version, WallMillis};

use super::header::SlotHeader;
use super::shard::Shard;

/// An entry that is about to be removed.
#[derive(Clone, Copy, Debug)]
pub struct RemovedEntry<'a> {
    /// Its slot.
    pub slot: Slot,
    /// The slot's header; its totals and its digest still include the entry.
    pub header: &'a SlotHeader,
    /// The stored key.
    pub key: &'a [u8],
    /// The entry's version.
    pub version: Version,
    /// The entry's expiry, if it has one.
    pub expires_at: Option<WallMillis>,
}

/// What remains in the store after an entry is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remains {
    /// No tombstone. This suffices if no replica can bring the version back.
    Nothing,
    /// A tombstone of the same version, which wins over the value wherever it is merged.
    Tombstone,
}

/// A callback that runs under the shard lock before an entry is removed, and decides whether a
/// tombstone remains.
pub(crate) type OnRemoval<'f> = dyn FnMut(&RemovedEntry<'_>) -> Remains + 'f;

/// The receiver of evicted entries. Both methods run under the lock of the entries' shard.
pub trait EvictionSink {
    /// Records an entry that is being evicted, and returns whether a tombstone should remain.
    fn evicted(&mut self, gone: &RemovedEntry<'_>) -> Remains;

    /// Called after each step of an eviction, before the shard is unlocked. A step is the work done
    /// while the shard's lock is held once, and may evict any number of entries.
    fn flush(&mut self, _shard: &Shard) {}
}

/// Ignores evictions, for a store without a cluster.
impl EvictionSink for () {
    fn evicted(&mut self, _: &RemovedEntry<'_>) -> Remains {
        Remains::Nothing
    }
}
