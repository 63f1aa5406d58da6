//! The local store: the data of one node, in memory and under a byte budget.
//!
//! This crate is internal to `chickadee`, and promises no interface. It may use only `base`.
//! Start reading at [`Store`], then [`Shard`].
//!
//! ```text
//!   Store ─┬─ shard 0   one lock ─┬─ slot 0    header │ table: the handle of each key's entry
//!          ├─ shard 1             ├─ slot 64   header │ table
//!          ⋮                      ⋮
//!          │                      └─ pages     the entries, in eviction order
//!          └─ budget    one number of bytes, and one eviction order, for all shards
//! ```
//!
//! A *handle* is the location of an entry in the pages. The index of a slot's shard is
//! the slot number modulo the number of shards. A reader or writer locks the shard, performs one
//! operation and unlocks: code in this crate must not wait for anything but a shard lock, call a
//! peer or read a clock (`now` is an argument). The store keeps *entries*; callers pass in and get
//! back *records*, with their versions and tombstones. The cluster layer decides whether a write is
//! allowed. That layer keeps its state for a slot in the slot's header, under the same lock.
//!
//! The tests check these invariants against a model:
//!
//! - The header's sums (keys, tombstones, digest) match the entries.
//! - Every byte that grows with the data is charged to the budget.
//! - The charged bytes never exceed the limit, provided that writes reserve memory first. There are
//!   two exceptions: a page allocated for the entries that eviction keeps and must move out of the
//!   page that it empties, and a page allocated for a write while flushed entries wait to be freed.
//!   Entries that await eviction by their primary do not count (`nominations`).
//!   A write that relies on `has_ample_room` may add two pages if others take that room meanwhile.
//!   The sums and floors of further databases are charged without a reservation (`databases`).
//!
//! The files, in reading order:
//!
//! | subject | files |
//! |---|---|
//! | slots and lookups | `shard`, `header`, `copy`, `place`, `table`, `handle_set`, `digest`, `cursor`, `prefetch` |
//! | databases and flushes | `slot_sums`, `databases` |
//! | memory layout | `entry`, `handle`, `stamps`, `pages`, `queue`, `large_values`, `blocks`, `slabs` |
//! | writes | `put`, `edit`, `rename`, `arrival`, `watches` |
//! | eviction | `budget`, `resize`, `reclaim`, `order`, `aging`, `seniority`, `evict`, `exempt`, `ghost` |
//! | eviction among copies | `balance`, `nominations`, `use_counts` |
//! | other removals | `removal`, `expire`, `tombstones`, `garbage`, `shrink` |
//! | statistics | `header_sums`, `tally`, `census` |

mod aging;
mod arrival;
mod balance;
mod blocks;
mod budget;
mod census;
mod copy;
mod cursor;
mod databases;
mod digest;
mod edit;
mod entry;
mod evict;
mod exempt;
mod expire;
mod garbage;
mod ghost;
mod handle;
mod handle_set;
mod header;
mod header_sums;
mod large_values;
pub mod limits;
mod nominations;
mod order;
mod pages;
mod place;
mod prefetch;
mod put;
mod queue;
mod random;
mod receipts;
mod reclaim;
mod removal;
mod rename;
mod resize;
mod seniority;
mod shard;
mod shrink;
mod slabs;
mod slot_sums;
mod stamps;
mod table;
mod tally;
#[cfg(test)]
mod tests;
mod tombstones;
mod use_counts;
mod watches;

use std::ops::{AddAssign, Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[cfg(any(test, feature = "testing"))]
pub use blocks::BLOCK_READS;
use budget::Budget;
pub use census::CensusEntry;
use chickadee_base::types::{ByteSize, Db, SLOTS, Slot, SlotSet, WallMillis};
pub use copy::{Moment, SlotCopy};
pub use cursor::Cursor;
pub use digest::INTENT_TABLE_HASH;
use digest::Seeds;
pub use edit::{Edit, EditOutcome};
pub use entry::{EntryRef, USES_MAX};
pub use evict::EvictionCounts;
pub use exempt::Pins;
pub use header::SlotHeader;
pub use nominations::NomineeBatch;
pub use place::KeyPlace;
pub use prefetch::Access;
pub use receipts::ReceiptLog;
pub use removal::{EvictionSink, Remains, RemovedEntry};
pub use shard::{Content, MergeOutcome, Reads, Shard};
pub use tally::KeyCount;
use tally::Occupancy;

use crate::limits::{STORE_SHARD_MIN, STORE_SHARDS_MAX};

/// The maximum bytes that a shard moves out of a slab per acquisition of the shard's lock. A *slab*
/// is a large allocation, which can be returned to the system only when it is empty. A page or
/// value is always moved whole, so the last one moved may exceed this maximum.
const EVACUATION_STEP: usize = 512 * 1024;

/// The settings of a new store.
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions {
    /// Number of shards, rounded up to a power of two and capped at 64. It is reduced further if a
    /// shard would get less than a mebibyte.
    pub shards: usize,
    /// The byte budget.
    pub limit: ByteSize,
    /// The behaviour when the budget is exhausted.
    pub policy: Policy,
    /// Seed of the digests; equal on all nodes of a cluster.
    pub digest_seed: u64,
    /// Seed of the key hashes; equal on all nodes of a cluster.
    pub hash_seed: u64,
    /// The function that maps a key's name to its slot.
    pub slot_of: fn(&[u8]) -> Slot,
}

/// The behaviour of a write when the byte budget is exhausted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Other entries are evicted.
    Evict,
    /// Only entries with an expiry are evicted.
    EvictVolatile,
    /// Nothing is evicted, and the write is refused.
    Refuse,
}

/// The mapping between a shard's slots and their indexes within the shard.
#[derive(Clone, Copy, Debug)]
struct ShardLayout {
    index: usize,
    /// Binary logarithm of the number of shards.
    shift: u32,
    slot_of: fn(&[u8]) -> Slot,
}

impl ShardLayout {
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
    /// The limit that the budget has, or approaches. The lock orders the changes of the budget.
    target_limit: Mutex<u64>,
    occupancy: Arc<Occupancy>,
    seeds: Seeds,
    slot_of: fn(&[u8]) -> Slot,
    /// Whether the policy allows eviction.
    evicts: AtomicBool,
    /// Whether the policy exempts no key.
    evicts_all: AtomicBool,
    /// The highest number of charged bytes that [`Store::totals`] has observed.
    peak: AtomicU64,
    /// The total bytes that had been appended to the eviction queues when [`Store::balance`] last
    /// counted the keys.
    balanced_at: AtomicU64,
}

impl Store {
    /// Creates an empty store, which takes about 3 MiB. No slot is in sync, and this node is the
    /// primary of none.
    pub fn new(options: StoreOptions) -> Self {
        let affordable = options.limit.0 / STORE_SHARD_MIN;
        let affordable = usize::try_from(affordable).unwrap_or(usize::MAX).max(1);
        let count = options.shards.clamp(1, STORE_SHARDS_MAX).next_power_of_two();
        let count = count.min(1 << affordable.ilog2());
        let budget = Arc::new(Budget::new(options.limit.0, count));
        let seeds = Seeds { hash: options.hash_seed, digest: options.digest_seed };
        let shift = count.trailing_zeros();
        let occupancy = Arc::new(Occupancy::new());
        let shard = |index| {
            let layout = ShardLayout { index, shift, slot_of: options.slot_of };
            let budget = Arc::clone(&budget);
            Mutex::new(Shard::new(layout, seeds, options.policy, budget, Arc::clone(&occupancy)))
        };
        Self {
            shards: (0..count).map(shard).collect(),
            budget,
            occupancy,
            seeds,
            slot_of: options.slot_of,
            evicts: AtomicBool::new(options.policy != Policy::Refuse),
            evicts_all: AtomicBool::new(options.policy == Policy::Evict),
            target_limit: Mutex::new(options.limit.0),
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

    /// Returns the number of shards.
    pub const fn shards(&self) -> usize {
        self.shards.len()
    }

    /// Returns the index of a slot's shard.
    pub const fn shard_index(&self, slot: Slot) -> usize {
        slot.index() & (self.shards.len() - 1)
    }

    /// Groups slots by shard.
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

    /// Locks the shard with this index, modulo the number of shards.
    #[inline]
    pub fn lock_shard(&self, index: usize) -> ShardGuard<'_> {
        let shard = self.shards[index & (self.shards.len() - 1)].lock();
        // A panic ends the process, but the store must stay usable in a test that expects one.
        ShardGuard(shard.unwrap_or_else(PoisonError::into_inner))
    }

    /// Visits the header of every slot, under the lock of its shard. One lock is held at a time.
    pub fn each_header(&self, mut visit: impl FnMut(Slot, &mut SlotHeader)) {
        for index in 0..self.shards() {
            self.lock_shard(index).headers_mut().for_each(|(slot, header)| visit(slot, header));
        }
    }

    /// Returns the slots whose headers satisfy `test`. Takes every shard lock in turn.
    pub fn slots_where(&self, test: impl Fn(&SlotHeader) -> bool) -> SlotSet {
        let mut slots = SlotSet::new();
        for index in 0..self.shards() {
            for (slot, _) in self.lock_shard(index).headers().filter(|(_, header)| test(header)) {
                slots.insert(slot);
            }
        }
        slots
    }

    /// Computes what a lookup of a key needs: its slot, its hash and its stored key.
    #[inline]
    pub fn place(&self, db: Db, name: &[u8]) -> KeyPlace {
        self.place_in((self.slot_of)(name), db, name)
    }

    /// Like [`Store::place`], for a key whose slot is already known.
    #[inline]
    pub fn place_in(&self, slot: Slot, db: Db, name: &[u8]) -> KeyPlace {
        KeyPlace::new(self.seeds, slot, db, name)
    }

    /// Returns the hash by which a stored key is looked up and ordered. It is the same on every
    /// node. It lies in the range of its database.
    pub fn key_hash(&self, stored_key: &[u8]) -> u64 {
        self.seeds.key_hash(stored_key)
    }

    /// Returns the seed of the key hashes, which is the same on every node.
    pub const fn hash_seed(&self) -> u64 {
        self.seeds.hash
    }

    /// Returns the inclusive range of a database's key hashes. That of database 15 contains those
    /// of all higher databases.
    pub const fn hashes_of(db: Db) -> (u64, u64) {
        digest::hashes_of(db)
    }

    /// Returns the number of bytes by which the store must shrink: the excess over the soft limit,
    /// including the bytes that waiting writes need. The *soft limit* is somewhat below the budget,
    /// and eviction begins above it.
    #[inline]
    pub fn pressure(&self) -> u64 {
        self.budget.pressure()
    }

    /// Returns whether `bytes` more fit with a tenth of the budget to spare, so that nothing is
    /// evicted for them.
    pub fn has_free(&self, bytes: u64) -> bool {
        self.budget.used().saturating_add(bytes) <= self.limit() / 10 * 9
    }

    /// Returns whether the policy allows eviction.
    pub fn evicts(&self) -> bool {
        self.evicts.load(Ordering::Relaxed)
    }

    /// Returns whether the policy is [`Policy::Evict`].
    pub fn evicts_without_expiry(&self) -> bool {
        self.evicts_all.load(Ordering::Relaxed)
    }

    /// Changes the policy, also for the entries that are already stored.
    #[cfg(test)]
    pub(crate) fn set_policy(&self, policy: Policy) {
        let protected = Arc::clone(&self.lock_shard(0).protected);
        self.set_exemptions(policy, &protected);
    }

    /// Changes the policy and the protected prefixes together, so that a key which is exempt before
    /// and after the change is never evicted.
    pub fn set_exemptions(&self, policy: Policy, protected: &Arc<[Vec<u8>]>) {
        for index in 0..self.shards() {
            self.lock_shard(index).set_exemptions(policy, protected);
        }
        self.evicts.store(policy != Policy::Refuse, Ordering::Relaxed);
        self.evicts_all.store(policy == Policy::Evict, Ordering::Relaxed);
    }

    /// Returns the number of used bytes above the soft limit. Eviction begins at that limit.
    pub fn excess(&self) -> u64 {
        self.budget.excess()
    }

    /// Acquires and releases every shard lock once. Never returns if a lock is stuck.
    pub fn pass_locks(&self) {
        (0..self.shards()).for_each(|index| drop(self.lock_shard(index)));
    }

    /// Returns unused memory to the system, a few megabytes per call. Call it a few times a second
    /// and without holding a lock: it may take milliseconds.
    pub fn release_memory(&self) {
        let pool = self.budget.pool();
        if let Some(slab) = pool.slab_to_evacuate() {
            for index in 0..self.shards() {
                self.lock_shard(index).log.evacuate_slab(slab, EVACUATION_STEP);
            }
        }
        pool.release();
    }

    /// Returns the bytes used by tombstones, excluding their table buckets.
    #[cfg(test)]
    pub(crate) fn tombstone_bytes(&self) -> u64 {
        self.budget.tombstones()
    }

    /// Returns whether tombstones use less than their share of the budget.
    #[cfg(test)]
    pub(crate) fn has_room_for_tombstones(&self) -> bool {
        self.budget.tombstones() < self.budget.tombstones_max()
    }

    /// Returns the charged bytes. It takes no lock.
    pub fn used(&self) -> u64 {
        self.budget.used()
    }

    /// Returns the byte budget that is enforced now.
    pub fn limit(&self) -> u64 {
        self.budget.limit()
    }

    /// Returns the stored key of the largest value, and that value's size in bytes. Only values
    /// that are stored outside the pages are considered; returns `None` if there is none.
    pub fn largest(&self) -> Option<(Vec<u8>, u64)> {
        let of_shards = (0..self.shards()).filter_map(|index| {
            let mut shard = self.lock_shard(index);
            shard.largest().map(|(bytes, key)| (key.to_vec(), bytes as u64))
        });
        of_shards.max_by_key(|(_, bytes)| *bytes)
    }

    /// Returns the sums over all shards as of `now`. Locks each shard briefly.
    pub fn totals(&self, now: WallMillis) -> Totals {
        let mut totals = Totals { limit_bytes: self.target_limit(), ..Totals::default() };
        let mut held = Vec::new();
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
            let sums = shard.slots.sums();
            totals.tombstones += sums.tombstones;
            header_sums::add_counts(&mut held, &sums.held);
        }
        totals.keys = held.iter().map(|db| db.keys).sum();
        totals.expiring = held.iter().map(|db| db.expiring).sum();
        totals.dbs = std::array::from_fn(|db| held.get(db).copied().unwrap_or_default());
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
        self.0.release_reservation();
    }
}

/// Statistics of a whole store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Values, including expired ones that have not been removed yet.
    pub keys: u64,
    /// Tombstones.
    pub tombstones: u64,
    /// Bytes charged.
    pub used_bytes: u64,
    /// The highest `used_bytes` observed since the store was created.
    pub peak_bytes: u64,
    /// The breakdown of `used_bytes`.
    pub memory: MemoryKinds,
    /// Size in bytes of the largest value that is stored outside the pages; 0 if there is none.
    pub largest: u64,
    /// Eviction counters since the store was created.
    pub eviction: EvictionCounts,
    /// Tombstones removed since the store was created.
    pub reaped: u64,
    /// The longest time for which a shard's expiry sweep is overdue, in milliseconds.
    pub expiry_lag: u64,
    /// The budget.
    pub limit_bytes: u64,
    /// Reads since the store was created.
    pub reads: Reads,
    /// Values with an expiry, in all databases.
    pub expiring: u64,
    /// The counts of the databases 0 to 15.
    pub dbs: [DbTotals; Db::COUNT as usize],
}

/// A store's charged bytes, by purpose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryKinds {
    /// Keys and values with their entry headers, inside and outside the pages.
    pub entries: u64,
    /// Tombstones.
    pub tombstones: u64,
    /// Dead or not yet written bytes in pages.
    pub holes: u64,
    /// Hash tables, and the slots' sums and floors for further databases.
    pub tables: u64,
    /// The ghost queues, which remember recently evicted keys.
    pub ghost: u64,
    /// Flushed data that has not been freed yet.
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

/// The key counts of one database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DbTotals {
    /// Values, including expired ones that have not been removed yet.
    pub keys: u64,
    /// Values with an expiry.
    pub expiring: u64,
}
