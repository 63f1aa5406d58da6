//! Takes a weighted sample of the values in the slots of which this node is the primary.
//!
//! The cost hardly grows with the store, and a small store is counted exactly. A few large values
//! may hold most of the bytes, so a value's chance of being sampled grows with its size. Small
//! values are packed into pages, and are found through the slots' hash tables. *Outside* values,
//! mostly large ones, have separate allocations. Each shard has a list of them, which is read
//! completely. Each acquisition of a shard's lock lasts only for one *part* of a slot's table (a
//! range of its key hashes), or for `OUTSIDE_STEP` elements of that list.

use chickadee_base::types::{Db, Draws, Slot, WallMillis};

use super::Store;
use super::entry::{self, EntryRef};
use super::queue::Queue;
use super::shard::Shard;

/// The approximate maximum number of table entries whose size one census reads.
const EXAMINED: usize = 1 << 18;
/// The approximate number of sampled values, in pages and outside them.
const SAMPLED_INSIDE: u64 = 1 << 15;
const SAMPLED_OUTSIDE: u64 = 1 << 14;
/// The number of outside values that are examined under one lock.
const OUTSIDE_STEP: u32 = 512;
/// The weight of a value that stands only for itself.
const UNIT_WEIGHT: u64 = 1_000;

/// A sampled value.
#[derive(Clone, Copy, Debug)]
pub struct CensusEntry<'a> {
    /// The key's database.
    pub db: Db,
    /// The key's name.
    pub name: &'a [u8],
    /// Its memory, including the key and a share of the tables.
    pub bytes: u64,
    /// Whether the entry has an expiry.
    pub expires: bool,
    /// The number of values that it stands for, in thousandths.
    pub weight: u64,
}

/// Chooses values with a probability that is proportional to their size. A value below the mean
/// size counts as having the mean size.
struct SizeBias {
    mean_bytes: u64,
    /// The size from which a value is always chosen.
    certain_bytes: u64,
}

impl SizeBias {
    /// Returns the bias that chooses about `wanted` of `count` values.
    fn new(mean_bytes: u64, count: u64, wanted: u64) -> Self {
        let mean_bytes = mean_bytes.max(1);
        Self { mean_bytes, certain_bytes: mean_bytes.saturating_mul(count) / wanted }
    }
}

/// A census in progress.
struct Census<'v> {
    now: WallMillis,
    draws: Draws,
    /// The size above which the visitor wants every value.
    wanted_above: u64,
    visit: &'v mut dyn FnMut(&CensusEntry<'_>) -> u64,
}

impl Store {
    /// Visits a sample of the live values of primary slots. `visit` runs under a shard's lock.
    /// `visit` returns a size in bytes: from then on, every examined value above that size is
    /// sampled.
    pub fn census(&self, now: WallMillis, visit: &mut dyn FnMut(&CensusEntry<'_>) -> u64) {
        let mut slots = Vec::new();
        let mut keys = 0_usize;
        let mut bytes = 0_u64;
        self.each_header(|slot, header| {
            if header.copy.is_primary() && header.keys() > 0 {
                slots.push(slot);
                keys += header.keys() as usize;
                bytes += header.bytes() as u64;
            }
        });
        let mut outside_count = 0_u64;
        let mut outside_bytes = 0_u64;
        let mut inside_count = 0_u64;
        let mut inside_bytes = 0_u64;
        for index in 0..self.shards() {
            let shard = self.lock_shard(index);
            let outside = shard.log.outside();
            outside_count += u64::from(outside.numbers());
            outside_bytes += outside.bytes() as u64;
            inside_count += shard.entry_count as u64;
            inside_bytes += shard.log.bytes().saturating_sub(outside.bytes()) as u64;
        }
        let mean_bytes = (inside_bytes / inside_count.max(1)).min(bytes / keys.max(1) as u64);
        let inside = SizeBias::new(mean_bytes, keys.min(EXAMINED) as u64, SAMPLED_INSIDE);
        let mean_bytes = outside_bytes / outside_count.max(1);
        let outside = SizeBias::new(mean_bytes, outside_count, SAMPLED_OUTSIDE);
        let mut census = Census { now, draws: Draws::new(now.0), wanted_above: u64::MAX, visit };
        for slot in slots {
            let mut part = 0;
            while census.sample_part(&self.lock(slot), slot, part, keys, &inside) {
                part += 1;
            }
        }
        for index in 0..self.shards() {
            let mut first = 0;
            while census.sample_outside(&self.lock_shard(index), first, &outside) {
                first += OUTSIDE_STEP;
            }
        }
    }
}

impl Census<'_> {
    /// Samples one part of a slot's table. `keys` is the number of keys in all primary slots.
    /// Returns whether the slot has more parts.
    fn sample_part(
        &mut self,
        shard: &Shard,
        slot: Slot,
        index: usize,
        keys: usize,
        bias: &SizeBias,
    ) -> bool {
        let parts = shard.table(slot).parts();
        let Some(part) = parts.get(index) else { return false };
        // The order of a hash table is unrelated to names and sizes, so its first entries are a
        // fair sample.
        let length = part.len();
        let examined = (length * EXAMINED).div_ceil(keys).min(length);
        for handle in part.handles().take(examined) {
            let entry = shard.log.entry(handle);
            if entry.outside().is_none()
                && let Some(weight) = self.choose(entry.charged(), bias)
            {
                self.report(shard, entry, weight * length as u64 / examined as u64);
            }
        }
        index + 1 < parts.len()
    }

    /// Samples up to `OUTSIDE_STEP` of a shard's outside values, from number `first` on. Returns
    /// whether there are more.
    fn sample_outside(&mut self, shard: &Shard, first: u32, bias: &SizeBias) -> bool {
        let outside = shard.log.outside();
        let end = outside.numbers().min(first + OUTSIDE_STEP);
        for number in first..end {
            let weight = outside.charged_at(number).and_then(|bytes| self.choose(bytes, bias));
            let Some(weight) = weight else { continue };
            let key = outside.key(number);
            let slot = shard.slot_of(key);
            // Skip a value to which its key's entry does not refer: one that was flushed, or that
            // this node has not received completely yet.
            if shard.header(slot).copy.is_primary()
                && let Some(handle) = shard.table(slot).find(&shard.log, shard.key_hash(key), key)
                && entry::outside_number(shard.log.bytes_from(handle)) == Some(number)
            {
                self.report(shard, shard.log.entry(handle), weight);
            }
        }
        end < outside.numbers()
    }

    /// Returns the weight of a value of this size, if it is chosen.
    fn choose(&mut self, bytes: usize, bias: &SizeBias) -> Option<u64> {
        let chance = bias.mean_bytes.max(bytes as u64);
        if chance >= bias.certain_bytes || bytes as u64 > self.wanted_above {
            return Some(UNIT_WEIGHT);
        }
        let is_chosen = self.draws.draw() / (u64::MAX / bias.certain_bytes) < chance;
        is_chosen.then(|| UNIT_WEIGHT * bias.certain_bytes / chance)
    }

    fn report(&mut self, shard: &Shard, entry: EntryRef<'_>, weight: u64) {
        // This skips a slot's intent table, whose key does not start with a valid database number.
        if entry.is_live(self.now)
            && let Some((db, name)) = entry.key().split_first()
            && let Some(db) = Db::from_number(*db)
        {
            let table_share = shard.mean_table_share() as u64;
            let bytes = entry.charged() as u64 + table_share;
            let expires = entry.expires_at().is_some();
            let floor = (self.visit)(&CensusEntry { db, name, bytes, expires, weight });
            self.wanted_above = floor.saturating_sub(table_share);
        }
    }
}

impl Shard {
    /// Returns the bytes of this shard's tables per entry.
    fn mean_table_share(&self) -> usize {
        self.table_bytes / self.entry_count.max(1)
    }

    /// Estimates, from this shard alone, how many bytes of entries the primary slots would hold if
    /// the store were full.
    pub fn primary_capacity(&self) -> u64 {
        let queues = [Queue::Small, Queue::Main, Queue::Recent, Queue::Reused, Queue::Retained];
        let held: usize = queues.map(|queue| self.log.weight(queue)).iter().sum();
        let capacity = u128::from(self.budget.limit()) * held as u128 / self.used().max(1) as u128;
        u64::try_from(capacity).unwrap_or(u64::MAX)
    }
}
