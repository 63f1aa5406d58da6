//! The local store: what one node holds, in memory and under a byte budget.
//!
//! ```text
//!   Store ─┬─ shard 0   one lock ─┬─ slot 0    header │ table: where the entry of each key is
//!          ├─ shard 1             ├─ slot 64   header │ table
//!          ⋮                      ⋮
//!          │                      └─ pages     the entries, in the order of the eviction
//!          └─ budget    one number of bytes, and one order of eviction, for all shards
//! ```
//!
//! A slot belongs to the shard with its number modulo the number of shards. A reader or writer
//! locks the shard, does one thing, and lets go: nothing here waits, calls a peer or reads a clock
//! (`now` is an argument). The store keeps *entries*; *records*, with their versions and
//! tombstones, go in and out. Whether a write is allowed is the cluster layer's business, which
//! keeps its facts about a slot in the slot's header, under the same lock.
//!
//! Invariants, checked against a model by the tests: the header's sums (keys, tombstones, digest)
//! are those of the entries; every byte that grows with the data is charged; the bytes charged
//! never pass the limit as long as room is asked for before a write, but for a page that takes the
//! survivors of an eviction, and a page of a write while flushed entries wait to be freed.

mod arrival;
mod balance;
mod blocks;
mod budget;
mod copy;
mod cursor;
mod digest;
mod edit;
mod entry;
mod evict;
mod exempt;
mod expire;
mod garbage;
mod ghost;
mod handle;
mod header;
mod large_values;
mod order;
mod pages;
mod place;
mod prefetch;
mod put;
mod queue;
mod reclaim;
mod removal;
mod shard;
mod slabs;
mod stamps;
mod table;
#[cfg(test)]
mod tests;

use std::ops::{AddAssign, Deref, DerefMut};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::limits::{STORE_SHARD_MIN, STORE_SHARDS_MAX, TOMBSTONES_MAX_PART};
use crate::types::{ByteSize, Db, SLOTS, Slot, SlotSet, WallMillis};
use budget::Budget;
use digest::Seeds;

pub use copy::{Moment, SlotCopy};
pub(crate) use cursor::Cursor;
pub(crate) use digest::LEDGER_HASH;
pub use edit::{Edit, Edited};
pub use entry::EntryRef;
pub use evict::EvictionCounts;
pub use exempt::Pins;
pub use header::SlotHeader;
pub use place::KeyPlace;
pub use prefetch::Access;
pub(crate) use removal::OnGone;
pub use removal::{EvictionSink, Gone, Remains};
pub use shard::{Merged, Reads, Shard};

/// Bytes that one shard moves under one lock to leave a slab, if they are not of one value.
const LEAVE_STEP: usize = 512 * 1024;

/// What a store is told when it is made.
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions {
    /// Number of shards: a power of two up to 64; anything else is rounded up or cut. With less
    /// than a mebibyte for each there are fewer.
    pub shards: usize,
    /// The byte budget.
    pub limit: ByteSize,
    /// What happens when it is used up.
    pub policy: Policy,
    /// Seed of the digests; equal on all nodes of a cluster.
    pub digest_seed: u64,
    /// Seed of the key hashes; equal on all nodes of a cluster.
    pub hash_seed: u64,
    /// The slot of a key's name.
    pub slot_of: fn(&[u8]) -> Slot,
}

/// What happens to a write when the byte budget is used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Other entries make room.
    Evict,
    /// Entries with an expiry make room.
    EvictVolatile,
    /// There is no room.
    Refuse,
}

/// Which slots a shard has.
#[derive(Clone, Copy, Debug)]
struct ShardPlace {
    index: usize,
    /// Binary logarithm of the number of shards.
    shift: u32,
    slot_of: fn(&[u8]) -> Slot,
}

impl ShardPlace {
    const fn slots(self) -> usize {
        SLOTS as usize >> self.shift
    }

    const fn has(self, slot: Slot) -> bool {
        slot.index() & ((1 << self.shift) - 1) == self.index
    }

    const fn local(self, slot: Slot) -> usize {
        slot.index() >> self.shift
    }

    fn slot(self, local: usize) -> Slot {
        Slot::from_hash(u16::try_from(local << self.shift | self.index).unwrap_or_default())
    }
}

/// The store of one node.
pub struct Store {
    shards: Box<[Mutex<Shard>]>,
    budget: Arc<Budget>,
    seeds: Seeds,
    slot_of: fn(&[u8]) -> Slot,
    policy: Policy,
    /// The most bytes that were charged, as [`Store::totals`] saw it.
    peak: AtomicU64,
    /// The sum of the queues' clocks when [`Store::balance`] last counted the keys.
    balanced_at: AtomicU64,
}

impl Store {
    /// An empty store: no slot is in sync, and this node is the primary of none. Takes about 3 MiB.
    pub fn new(options: StoreOptions) -> Self {
        let affordable = options.limit.0 / STORE_SHARD_MIN;
        let affordable = usize::try_from(affordable).unwrap_or(usize::MAX).max(1);
        let count = options.shards.clamp(1, STORE_SHARDS_MAX).next_power_of_two();
        let count = count.min(1 << affordable.ilog2());
        let budget = Arc::new(Budget::new(options.limit.0, count));
        let seeds = Seeds { hash: options.hash_seed, digest: options.digest_seed };
        let shift = count.trailing_zeros();
        let shard = |index| {
            let place = ShardPlace { index, shift, slot_of: options.slot_of };
            Mutex::new(Shard::new(place, seeds, options.policy, Arc::clone(&budget)))
        };
        Self {
            shards: (0..count).map(shard).collect(),
            budget,
            seeds,
            slot_of: options.slot_of,
            policy: options.policy,
            peak: AtomicU64::default(),
            balanced_at: AtomicU64::default(),
        }
    }

    /// Exempts the keys whose names begin with one of `prefixes` from eviction, in all databases.
    #[must_use]
    pub fn protecting(self, prefixes: impl IntoIterator<Item = Vec<u8>>) -> Self {
        let prefixes: Arc<[Vec<u8>]> = prefixes.into_iter().collect();
        for index in 0..self.shards() {
            self.lock_shard(index).protected = Arc::clone(&prefixes);
        }
        self
    }

    /// The number of shards.
    pub const fn shards(&self) -> usize {
        self.shards.len()
    }

    /// The shard of a slot.
    pub const fn shard_index(&self, slot: Slot) -> usize {
        slot.index() & (self.shards.len() - 1)
    }

    /// Slots by the shard that has them.
    pub fn by_shard(&self, slots: &SlotSet) -> Vec<Vec<Slot>> {
        let mut by_shard = vec![Vec::new(); self.shards()];
        slots.iter().for_each(|slot| by_shard[self.shard_index(slot)].push(slot));
        by_shard
    }

    /// Locks the shard of a slot.
    #[inline]
    pub fn lock(&self, slot: Slot) -> ShardGuard<'_> {
        self.lock_shard(self.shard_index(slot))
    }

    /// Locks the shard of this number, taken modulo the number of shards.
    #[inline]
    pub fn lock_shard(&self, index: usize) -> ShardGuard<'_> {
        let shard = self.shards[index & (self.shards.len() - 1)].lock();
        // A panic ends the process, but in a test that expects one the store must go on.
        ShardGuard(shard.unwrap_or_else(PoisonError::into_inner))
    }

    /// Visits the header of every slot, under the lock of its shard. One lock is held at a time.
    pub fn each_header(&self, mut visit: impl FnMut(Slot, &mut SlotHeader)) {
        for index in 0..self.shards() {
            self.lock_shard(index).headers_mut().for_each(|(slot, header)| visit(slot, header));
        }
    }

    /// The slots whose headers pass a test. Takes every shard lock in turn.
    pub fn slots_where(&self, test: impl Fn(&SlotHeader) -> bool) -> SlotSet {
        let mut slots = SlotSet::new();
        self.each_header(|slot, header| {
            if test(header) {
                slots.insert(slot);
            }
        });
        slots
    }

    /// Where a key of a database has its entry.
    #[inline]
    pub fn place(&self, db: Db, name: &[u8]) -> KeyPlace {
        self.place_in((self.slot_of)(name), db, name)
    }

    /// The same for a key whose slot is known.
    #[inline]
    pub fn place_in(&self, slot: Slot, db: Db, name: &[u8]) -> KeyPlace {
        KeyPlace::new(self.seeds, slot, db, name)
    }

    /// The hash by which a stored key is found and ordered: the same at every node. The number of
    /// the database is in the upper four bits.
    pub fn key_hash(&self, stored_key: &[u8]) -> u64 {
        self.seeds.key_hash(stored_key)
    }

    /// The seed of hashes: the same at every node.
    pub const fn hash_seed(&self) -> u64 {
        self.seeds.hash
    }

    /// The range of key hashes of a database, both ends included.
    pub const fn hashes_of(db: Db) -> (u64, u64) {
        digest::hashes_of(db)
    }

    /// Returns by how many bytes the store must shrink: those above the soft limit, and those for
    /// which writes are making room.
    #[inline]
    pub fn pressure(&self) -> u64 {
        self.budget.pressure()
    }

    /// Returns whether `bytes` more fit with a tenth of the budget to spare, so that nothing is
    /// evicted for them.
    pub fn has_free(&self, bytes: u64) -> bool {
        self.budget.used().saturating_add(bytes) <= self.limit() / 10 * 9
    }

    /// Whether entries make room for others.
    pub const fn evicts(&self) -> bool {
        !matches!(self.policy, Policy::Refuse)
    }

    /// By how many bytes more is used than should be.
    pub fn excess(&self) -> u64 {
        self.budget.excess()
    }

    /// Takes and gives back every lock once: where one is never given back this does not return.
    pub fn pass_locks(&self) {
        (0..self.shards()).for_each(|index| drop(self.lock_shard(index)));
    }

    /// Gives memory that no shard has a use for back to the system, some megabytes of it at each
    /// call. To be called some times a second, and without a lock: it may take milliseconds.
    pub fn release_memory(&self) {
        let pool = self.budget.pool();
        if let Some(slab) = pool.leaving() {
            for index in 0..self.shards() {
                self.lock_shard(index).log.leave_slab(slab, LEAVE_STEP);
            }
        }
        pool.release();
    }

    /// Bytes of tombstones, their places in tables not included.
    pub fn tombstone_bytes(&self) -> u64 {
        self.budget.tombstones()
    }

    /// Whether a key that is not there may leave a tombstone: they have a part of the budget,
    /// because they are not evicted.
    pub fn has_room_for_tombstones(&self) -> bool {
        self.budget.tombstones() < self.limit() / TOMBSTONES_MAX_PART
    }

    /// The byte budget.
    pub fn limit(&self) -> u64 {
        self.budget.limit()
    }

    /// The stored key of the largest value, and the bytes that it takes; `None` if all are small.
    pub fn largest(&self) -> Option<(Vec<u8>, u64)> {
        let of_shards = (0..self.shards()).filter_map(|index| {
            let mut shard = self.lock_shard(index);
            shard.largest().map(|(bytes, key)| (key.to_vec(), bytes as u64))
        });
        of_shards.max_by_key(|(_, bytes)| *bytes)
    }

    /// Sums over all shards as of `now`, each locked for a moment.
    pub fn totals(&self, now: WallMillis) -> Totals {
        let mut totals = Totals { limit_bytes: self.budget.limit(), ..Totals::default() };
        for index in 0..self.shards() {
            let mut shard = self.lock_shard(index);
            let largest = shard.largest().map_or(0, |(bytes, _)| bytes as u64);
            totals.largest = totals.largest.max(largest);
            totals.used_bytes += shard.used() as u64;
            totals.memory += shard.memory();
            totals.eviction += shard.eviction_counts();
            totals.reaped += shard.reaped();
            totals.expiry_lag = totals.expiry_lag.max(shard.expiry_lag(now));
            totals.reads.hits += shard.reads().hits;
            totals.reads.misses += shard.reads().misses;
            for (_, header) in shard.headers() {
                header.add_to(&mut totals);
            }
        }
        let before = self.peak.fetch_max(totals.used_bytes, Ordering::Relaxed);
        totals.peak_bytes = before.max(totals.used_bytes);
        totals
    }
}

/// A locked shard.
pub struct ShardGuard<'a>(MutexGuard<'a, Shard>);

impl Deref for ShardGuard<'_> {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.0
    }
}

impl DerefMut for ShardGuard<'_> {
    fn deref_mut(&mut self) -> &mut Shard {
        &mut self.0
    }
}

impl Drop for ShardGuard<'_> {
    fn drop(&mut self) {
        self.0.give_back_reservation();
    }
}

/// What a store holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Values, expired ones that were not removed yet included.
    pub keys: u64,
    /// Tombstones.
    pub tombstones: u64,
    /// Bytes charged.
    pub used_bytes: u64,
    /// The most that was charged at any look since the store was made.
    pub peak_bytes: u64,
    /// What they are made of.
    pub memory: MemoryKinds,
    /// Bytes that the largest value takes; 0 if all are small.
    pub largest: u64,
    /// What the eviction did since the store was made.
    pub eviction: EvictionCounts,
    /// Tombstones that were removed since the store was made.
    pub reaped: u64,
    /// For how long a look for expired values has been due at most, in milliseconds.
    pub expiry_lag: u64,
    /// The budget.
    pub limit_bytes: u64,
    /// Reads since the store was made.
    pub reads: Reads,
    /// By database.
    pub dbs: [DbTotals; Db::COUNT as usize],
}

/// What the bytes of a store are made of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryKinds {
    /// Keys and values with their heads, in pages and outside.
    pub entries: u64,
    /// Tombstones.
    pub tombstones: u64,
    /// What is dead or not written yet in pages.
    pub holes: u64,
    /// Tables.
    pub tables: u64,
    /// Fingerprints of evicted keys.
    pub ghost: u64,
    /// What was flushed and is not freed yet.
    pub garbage: u64,
}

impl AddAssign for MemoryKinds {
    fn add_assign(&mut self, other: Self) {
        self.entries += other.entries;
        self.tombstones += other.tombstones;
        self.holes += other.holes;
        self.tables += other.tables;
        self.ghost += other.ghost;
        self.garbage += other.garbage;
    }
}

/// What a store holds in one database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DbTotals {
    /// Values, expired ones that were not removed yet included.
    pub keys: u64,
    /// Values with an expiry.
    pub expiring: u64,
}
