//! Entries that go without a client's word, by eviction or expiry: who is told, and what remains.

use crate::types::{Slot, Version, WallMillis};

use super::header::SlotHeader;
use super::shard::Shard;

/// An entry that is going.
#[derive(Clone, Copy, Debug)]
pub struct Gone<'a> {
    /// Its slot.
    pub slot: Slot,
    /// The slot's header; its sums still count the entry.
    pub header: &'a SlotHeader,
    /// The stored key.
    pub key: &'a [u8],
    /// The version that goes.
    pub version: Version,
    /// Its expiry, if it has one.
    pub expires_at: Option<WallMillis>,
}

/// What remains of an entry that goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remains {
    /// Nothing: no replica can bring the version back.
    Nothing,
    /// A tombstone of the same version, which wins over the value wherever it is merged.
    Tombstone,
}

/// Is told of an entry that is going, under the shard lock, and says what shall remain of it.
pub(crate) type OnGone<'f> = dyn FnMut(&Gone<'_>) -> Remains + 'f;

/// The receiver of evicted entries. Both methods run under the lock of the entries' shard.
pub trait EvictionSink {
    /// Takes note of an entry that is being evicted, and says what shall remain of it.
    fn evicted(&mut self, gone: &Gone<'_>) -> Remains;

    /// Ends a step of the eviction, before its shard is unlocked.
    fn flush(&mut self, _shard: &Shard) {}
}

/// Tells nobody, for a store without a cluster.
impl EvictionSink for () {
    fn evicted(&mut self, _: &Gone<'_>) -> Remains {
        Remains::Nothing
    }
}
