//! The counts that spare `DBSIZE` and scans a visit to every slot.
//!
//! A shard's *tally* counts the keys of its primary slots as they come and go. The store is not
//! told when a role changes, so the reader passes a revision of the roles, and a shard counts again
//! when that has changed. The *occupancy* marks the slots that may have entries.

use std::sync::atomic::{AtomicU64, Ordering};

use chickadee_base::types::{Db, SLOTS, Slot, SlotSet};

use super::digest::INTENT_TABLE_HASH;
use super::header_sums::{KeyCounts, of_database};
use super::{Shard, Store};

/// The keys of some slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyCount {
    /// The number of keys.
    pub keys: u64,
    /// The wrapping sum of the slots' hashes. All nodes compute it alike.
    pub slots: u64,
}

/// Returns the hash of a slot: the finalizer of `SplitMix64`.
const fn slot_hash(slot: u16) -> u64 {
    let hash = (slot as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ hash >> 31
}

/// The sum of the hashes of all slots.
const ALL_SLOTS: u64 = {
    let mut sum = 0_u64;
    let mut slot = 0;
    while slot < SLOTS {
        sum = sum.wrapping_add(slot_hash(slot));
        slot += 1;
    }
    sum
};

impl KeyCount {
    /// Adds another count to this one.
    pub const fn add(&mut self, other: Self) {
        self.keys = self.keys.saturating_add(other.keys);
        self.slots = self.slots.wrapping_add(other.slots);
    }

    /// Returns the number of keys, if every slot was counted exactly once.
    pub const fn total(self) -> Option<u64> {
        if self.slots == ALL_SLOTS { Some(self.keys) } else { None }
    }
}

/// The keys of a shard's slots that have `is_tallied` set.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The revision of the roles by which the slots were chosen; `None` if the tally is invalid.
    revision: Option<u64>,
    /// Indexed by database, up to the highest one in use.
    keys: Vec<u64>,
    slots: u64,
}

impl Tally {
    pub(super) fn keys_in(&self, db: Db) -> u64 {
        self.keys.get(usize::from(db.get())).copied().unwrap_or_default()
    }

    pub(super) const fn invalidate(&mut self) {
        self.revision = None;
    }
}

/// One bit for each slot, which changes only under the slot's lock. It is set if the slot has an
/// entry, and stays set until a scan finds none.
#[derive(Debug)]
pub(super) struct Occupancy([AtomicU64; SLOTS as usize / 64]);

impl Occupancy {
    pub(super) const fn new() -> Self {
        Self([const { AtomicU64::new(0) }; SLOTS as usize / 64])
    }

    #[inline]
    pub(super) fn insert(&self, slot: Slot) {
        let word = &self.0[slot.index() / 64];
        let bit = 1 << (slot.index() % 64);
        if word.load(Ordering::Relaxed) & bit == 0 {
            word.fetch_or(bit, Ordering::SeqCst);
        }
    }

    fn remove(&self, slot: Slot) {
        self.0[slot.index() / 64].fetch_and(!(1 << (slot.index() % 64)), Ordering::SeqCst);
    }
}

impl Shard {
    /// Adds to the number of keys in a database, unless the key hash is that of an intent table.
    #[inline]
    pub(super) fn tally_keys(&mut self, slot: Slot, db: Db, hash: u64, more: i64) {
        if self.header(slot).is_tallied && hash != INTENT_TABLE_HASH {
            let keys = of_database(&mut self.tally.keys, db);
            *keys = keys.wrapping_add_signed(more);
        }
    }

    fn tally_primary_slots(&mut self, revision: u64) {
        let mut tally = Tally { revision: Some(revision), ..Tally::default() };
        let mut counts = KeyCounts::default();
        for (slot, header) in self.headers_mut() {
            header.is_tallied = header.copy.is_primary();
            if header.is_tallied {
                header.add_keys_to(&mut counts);
                tally.slots = tally.slots.wrapping_add(slot_hash(slot.get()));
            }
        }
        tally.keys = counts.iter().map(|count| count.keys).collect();
        self.tally = tally;
    }

    /// Removes a slot from [`Store::occupied`] if it has no entry.
    pub fn note_if_vacant(&self, slot: Slot) {
        if !self.header(slot).has_entries() {
            self.occupancy.remove(slot);
        }
    }
}

impl Store {
    /// Counts the keys of the slots of which this node is the primary. `revision` must change after
    /// each change of a role.
    pub fn count_primary_keys(&self, db: Db, revision: u64) -> KeyCount {
        let mut count = KeyCount::default();
        for index in 0..self.shards() {
            let mut shard = self.lock_shard(index);
            if shard.tally.revision != Some(revision) {
                shard.tally_primary_slots(revision);
            }
            let keys = shard.tally.keys_in(db);
            count.add(KeyCount { keys, slots: shard.tally.slots });
        }
        count
    }

    /// Returns the slots that may have entries.
    pub fn occupied(&self) -> SlotSet {
        SlotSet::from_words(self.occupancy.0.iter().map(|word| word.load(Ordering::SeqCst)))
    }
}
