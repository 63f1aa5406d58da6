//! The sums over the slot headers of a shard. A slot's *header* holds its key counts and the state
//! of its copy. The sums are cached until a header changes, so that an idle node does not visit
//! 16,384 headers for each of its periodic tasks.

use std::ops::{Deref, DerefMut};

use chickadee_base::types::{Db, SlotSet};

use super::shard::SlotData;
use super::{DbTotals, Store};

/// Key counts, indexed by database. Those beyond the end have no keys.
pub(crate) type KeyCounts = Vec<DbTotals>;

/// Returns the item of a database, and extends the list to it if necessary.
#[inline]
pub(super) fn of_database<T: Clone + Default>(list: &mut Vec<T>, db: Db) -> &mut T {
    let index = usize::from(db.get());
    if index >= list.len() {
        extend_to(list, index + 1);
    }
    &mut list[index]
}

#[cold]
#[inline(never)]
fn extend_to<T: Clone + Default>(list: &mut Vec<T>, length: usize) {
    list.resize(length.max(list.len()), T::default());
}

/// The sums over the slot headers of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HeaderSums {
    /// The keys in all slots.
    pub(super) held: KeyCounts,
    pub(super) tombstones: u64,
    /// The keys in the slots of which this node is the primary.
    served: KeyCounts,
    /// Whether any slot of which this node is the primary has an intent table.
    serves_intent_table: bool,
}

impl HeaderSums {
    fn of(slots: &[SlotData]) -> Self {
        let mut sums = Self::default();
        for SlotData { header, .. } in slots {
            sums.tombstones += u64::from(header.tombstones());
            if header.copy.is_primary() {
                header.add_keys_to(&mut sums.served);
                sums.serves_intent_table |= header.has_intent_table();
            } else {
                header.add_keys_to(&mut sums.held);
            }
        }
        add_counts(&mut sums.held, &sums.served);
        sums
    }
}

/// Adds the counts of `more` to `sum`.
pub(super) fn add_counts(sum: &mut KeyCounts, more: &[DbTotals]) {
    extend_to(sum, more.len());
    for (sum, more) in sum.iter_mut().zip(more) {
        sum.keys += more.keys;
        sum.expiring += more.expiring;
    }
}

/// The slots of a shard, with the cached sums of their headers. Every mutable access invalidates
/// the sums, so that no change can be missed.
pub(super) struct Slots {
    data: Box<[SlotData]>,
    sums: Box<HeaderSums>,
    is_stale: bool,
}

impl Slots {
    pub(super) fn new(count: usize) -> Self {
        let data = (0..count).map(|_| SlotData::default()).collect();
        Self { data, sums: Box::default(), is_stale: false }
    }

    /// Returns the sums, and computes them again if a header may have changed.
    pub(super) fn sums(&mut self) -> &HeaderSums {
        if std::mem::take(&mut self.is_stale) {
            *self.sums = HeaderSums::of(&self.data);
        }
        &self.sums
    }
}

impl Deref for Slots {
    type Target = [SlotData];

    #[inline]
    fn deref(&self) -> &[SlotData] {
        &self.data
    }
}

impl DerefMut for Slots {
    #[inline]
    fn deref_mut(&mut self) -> &mut [SlotData] {
        self.is_stale = true;
        &mut self.data
    }
}

impl Store {
    /// Returns the key counts of the slots of which this node is the primary. The counts of all
    /// nodes add up to the cluster's.
    pub fn served_keys(&self) -> KeyCounts {
        let mut served = vec![DbTotals::default(); Db::COUNT.into()];
        for index in 0..self.shards() {
            add_counts(&mut served, &self.lock_shard(index).slots.sums().served);
        }
        served
    }

    /// Returns the slots that have an intent table, and of which this node is the primary.
    pub fn served_intent_tables(&self) -> SlotSet {
        let mut slots = SlotSet::new();
        for index in 0..self.shards() {
            let mut shard = self.lock_shard(index);
            if !shard.slots.sums().serves_intent_table {
                continue;
            }
            for (slot, header) in shard.headers() {
                if header.has_intent_table() && header.copy.is_primary() {
                    slots.insert(slot);
                }
            }
        }
        slots
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::ring::slot_of;
    use chickadee_base::types::{BodyRef, ByteSize, RecordRef, Version};

    use super::*;
    use crate::{Policy, SlotCopy, StoreOptions};

    #[test]
    fn only_a_changed_shard_is_counted_again() {
        let limit = ByteSize(4 << 20);
        let policy = Policy::Refuse;
        let store = Store::new(StoreOptions {
            shards: 4,
            limit,
            policy,
            digest_seed: 1,
            hash_seed: 2,
            slot_of,
        });
        let stale = || (0..4).filter(|index| store.lock_shard(*index).slots.is_stale).count();
        let slot = slot_of(b"key");
        let version = Version { clock: 1, ..Version::ZERO };
        let body = BodyRef::String(b"value");
        store.lock(slot).merge(
            slot,
            RecordRef { key: b"\0key", version, expires_at: None, body, is_plain: false },
        );
        assert_eq!((stale(), store.served_keys()[0].keys, stale()), (1, 0, 0));
        store.lock(slot).header_mut(slot).copy = SlotCopy::PRIMARY;
        assert_eq!((stale(), store.served_keys()[0].keys, stale()), (1, 1, 0));
    }
}
