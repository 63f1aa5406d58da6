//! A shard: the part of the store behind one lock. It holds the slots whose number, modulo the
//! number of shards, is its index. It has their headers and hash tables, the *pages* (fixed-size
//! buffers) with their entries, and one hybrid clock.
//!
//! Every change goes through this module, so that the entries always agree with the *sums* in the
//! headers (counts and digests) and with the bytes charged to the memory budget. Nothing here
//! blocks. Unless documented otherwise, a call walks at most one part (a bounded range of key
//! hashes) of a slot's hash table.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::hlc::{self, Hlc};
use chickadee_base::types::key::is_loader_key;
use chickadee_base::types::{
    BodyRef, Db, Draws, OwnBlocks, RecordRef, Slot, Version, WallMillis, intent_table_slot,
};

use super::budget::Budget;
use super::digest::{Seeds, db_of};
use super::entry::EntryRef;
use super::evict::Eviction;
use super::expire::Sweep;
use super::garbage::Garbage;
use super::ghost::Ghost;
use super::handle::Handle;
use super::header::SlotHeader;
use super::header_sums::Slots;
use super::large_values::OutsideValue;
use super::pages::Log;
use super::place::KeyPlace;
use super::queue::{Queue, Target};
use super::receipts::ReceiptLog;
use super::shrink::Shrinkage;
use super::table::{KeyReader, SlotTable};
use super::tally::{Occupancy, Tally};
use super::tombstones::Reaper;
use super::watches::WatchTable;
use super::{MemoryKinds, Policy, ShardLayout};
use crate::limits::STORE_SHARD_ENTRIES_MAX;

/// The outcome of [`Shard::merge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeOutcome {
    /// The record was newer and has been stored.
    Applied,
    /// The same version was already stored, and both or neither are tombstones.
    Equal,
    /// The record lost to a newer version, to a tombstone of the same version, or to a floor.
    Older,
    /// Only from `merge_change`: a partial change could not be applied, normally because the
    /// version that it modifies (its *base*) is not stored.
    Lacks,
}

/// What a write stores: a record without its key and version.
#[derive(Clone, Copy, Debug)]
pub struct Content<'a> {
    /// The value or tombstone.
    pub body: BodyRef<'a>,
    /// The expiry; `None` if the key does not expire.
    pub expires_at: Option<WallMillis>,
    /// See [`RecordRef::is_plain`].
    pub is_plain: bool,
}

/// Read counts by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reads {
    /// Reads that found a live value.
    pub hits: u64,
    /// Reads that found no live value.
    pub misses: u64,
}

/// One slot: its header and entries.
#[derive(Default)]
pub(super) struct SlotData {
    pub(super) header: SlotHeader,
    pub(super) table: SlotTable,
}

/// One shard of the store, accessed through its lock.
pub struct Shard {
    pub(super) layout: ShardLayout,
    pub(super) seeds: Seeds,
    pub(super) policy: Policy,
    /// Keys whose names start with one of these prefixes are never evicted.
    pub(super) protected: Arc<[Vec<u8>]>,
    pub(super) slots: Slots,
    pub(super) tally: Tally,
    pub(super) occupancy: Arc<Occupancy>,
    pub(super) log: Log,
    pub(super) ghost: Ghost,
    /// The receipts of recent writes.
    pub receipts: ReceiptLog,
    clock: Hlc,
    reads: Reads,
    has_had_loader_key: bool,
    /// The number of expired values that a write has replaced before the sweep found them.
    replaced_expired: u64,
    draws: Draws,
    pub(super) budget: Arc<Budget>,
    /// Bytes of the tables, including those that wait to be freed.
    pub(super) table_bytes: usize,
    /// Bytes of the sums and floors that the slots have for further databases.
    pub(super) list_bytes: usize,
    /// The part of `list_bytes` that is charged.
    pub(super) list_charge: usize,
    /// The number of entries in the slots' tables.
    pub(super) entry_count: usize,
    /// Bytes charged for this shard.
    used: usize,
    /// Bytes of tombstones last reported to the budget.
    tombstones: usize,
    /// The *reservation*: bytes taken from the budget in advance for the next writes. Unlocking the
    /// shard returns the unused rest.
    pub(super) reserved: usize,
    pub(super) garbage: Garbage,
    pub(super) eviction: Eviction,
    pub(super) sweep: Sweep,
    pub(super) reaper: Reaper,
    pub(super) watches: WatchTable,
    pub(super) shrinkage: Shrinkage,
    /// A reusable scratch buffer for changing small collections.
    pub(super) scratch: OwnBlocks,
}

impl Shard {
    pub(super) fn new(
        layout: ShardLayout,
        seeds: Seeds,
        policy: Policy,
        budget: Arc<Budget>,
        occupancy: Arc<Occupancy>,
    ) -> Self {
        Self {
            layout,
            seeds,
            policy,
            protected: Arc::default(),
            slots: Slots::new(layout.slots()),
            tally: Tally::default(),
            occupancy,
            log: Log::new(&budget),
            ghost: Ghost::default(),
            receipts: ReceiptLog::default(),
            clock: Hlc::default(),
            reads: Reads::default(),
            has_had_loader_key: false,
            replaced_expired: 0,
            draws: Draws::new(layout.index as u64),
            budget,
            table_bytes: 0,
            list_bytes: 0,
            list_charge: 0,
            entry_count: 0,
            used: 0,
            tombstones: 0,
            reserved: 0,
            garbage: Garbage::default(),
            eviction: Eviction::new(layout.slots()),
            sweep: Sweep::default(),
            reaper: Reaper::default(),
            watches: WatchTable::default(),
            shrinkage: Shrinkage::default(),
            scratch: OwnBlocks::default(),
        }
    }

    /// Returns the hybrid clock that stamps the writes to this shard's slots.
    pub const fn clock_mut(&mut self) -> &mut Hlc {
        &mut self.clock
    }

    /// Returns the approximate wall time, taken from the hybrid clock's latest timestamp.
    pub(super) const fn approximate_now(&self) -> WallMillis {
        hlc::wall_of(self.clock.newest())
    }

    /// Returns the bytes charged for the entries and tables of this shard.
    pub const fn used(&self) -> usize {
        self.used
    }

    /// Iterates over this shard's slots and their headers, in ascending order.
    pub(crate) fn headers(&self) -> impl Iterator<Item = (Slot, &SlotHeader)> + '_ {
        (0..).zip(self.slots.iter()).map(|(local, data)| (self.layout.slot(local), &data.header))
    }

    /// Like [`Shard::headers`], with mutable headers.
    pub(super) fn headers_mut(&mut self) -> impl Iterator<Item = (Slot, &mut SlotHeader)> {
        (0..)
            .zip(self.slots.iter_mut())
            .map(|(local, data)| (self.layout.slot(local), &mut data.header))
    }

    /// Returns the header of a slot.
    pub fn header(&self, slot: Slot) -> &SlotHeader {
        &self.data(slot).header
    }

    /// Returns the header of a slot, mutably.
    pub fn header_mut(&mut self, slot: Slot) -> &mut SlotHeader {
        &mut self.data_mut(slot).header
    }

    /// Returns the hash by which a stored key is looked up and ordered. It is the same on every
    /// node.
    pub fn key_hash(&self, stored_key: &[u8]) -> u64 {
        self.seeds.key_hash(stored_key)
    }

    /// Computes what a lookup of a key in `slot` needs: its hash and its stored key.
    pub fn place(&self, slot: Slot, db: Db, name: &[u8]) -> KeyPlace {
        KeyPlace::new(self.seeds, slot, db, name)
    }

    /// Returns the live value of a key. Counts a use for eviction, and a hit or miss for the
    /// metrics.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the caller decodes the same entry")]
    pub fn get(&mut self, place: &KeyPlace, now: WallMillis) -> Option<EntryRef<'_>> {
        let reads = u64::from(!place.stored().get(1..).is_some_and(is_loader_key));
        let found = self.find_at(place);
        let Some(handle) = found.filter(|handle| self.log.entry(*handle).is_live(now)) else {
            self.reads.misses += reads;
            self.note_miss(place.hash());
            return None;
        };
        self.reads.hits += reads;
        self.log.touch(handle);
        Some(self.log.entry(handle))
    }

    /// Returns the entry of a key, even a tombstone or an expired value. Does not count as a use.
    #[inline]
    pub fn look(&self, place: &KeyPlace) -> Option<EntryRef<'_>> {
        self.find_at(place).map(|handle| self.log.entry(handle))
    }

    /// Returns the value of a key for use after the shard is unlocked; `None` unless it is a
    /// string. A large one is not copied, and cannot be compacted until the result is dropped.
    pub fn lend(&mut self, place: &KeyPlace) -> Option<Bytes> {
        let handle = self.find_at(place)?;
        let BodyRef::String(_) = self.log.entry(handle).body() else { return None };
        let lent = self.log.lend(handle);
        lent.or_else(|| self.log.entry(handle).body().whole().map(Bytes::copy_from_slice))
    }

    /// Returns whether the shard has ever had a key that coordinates loaders.
    pub const fn has_had_loader_key(&self) -> bool {
        self.has_had_loader_key
    }

    pub(super) fn find_at(&self, place: &KeyPlace) -> Option<Handle> {
        self.data(place.slot()).table.find(&self.log, place.hash(), place.stored())
    }

    /// Returns the read counts since the store was created.
    pub const fn reads(&self) -> Reads {
        self.reads
    }

    /// Returns the number of expired values that writes have replaced since the last call.
    pub fn take_replaced_expired(&mut self) -> u64 {
        mem::take(&mut self.replaced_expired)
    }

    /// Returns a pseudo-random number, for sampling. Each shard has its own generator, so this
    /// needs no synchronization beyond the shard's lock.
    #[inline]
    pub const fn draw(&mut self) -> u64 {
        self.draws.draw()
    }

    /// Like [`Shard::look`], for a stored key whose location has not been computed.
    pub fn find(&self, slot: Slot, stored_key: &[u8]) -> Option<EntryRef<'_>> {
        let hash = self.key_hash(stored_key);
        let handle = self.data(slot).table.find(&self.log, hash, stored_key)?;
        Some(self.log.entry(handle))
    }

    /// Replaces the entry of a key with a value or a tombstone, using a single lookup.
    ///
    /// Calls `reserve` with the additional bytes, if any are needed. `stamp` receives the stored
    /// version and must return one that is above it and above the floors.
    pub fn write(
        &mut self,
        place: &KeyPlace,
        Content { body, expires_at, is_plain }: Content<'_>,
        reserve: impl FnOnce(&mut Self, usize),
        stamp: impl FnOnce(&mut Self, Version) -> Version,
    ) -> Version {
        let slot = place.slot();
        let hash = place.hash();
        let key = place.stored();
        let old = self.find_at(place);
        let entry = old.map(|handle| self.log.entry(handle));
        let stored = entry.map_or(Version::ZERO, EntryRef::version);
        let old_expiry = entry.and_then(EntryRef::expires_at);
        let record = RecordRef {
            key,
            version: self.stamp_at(place, stored, stamp),
            expires_at,
            body,
            is_plain,
        };
        if old_expiry.is_some_and(|at| at < self.approximate_now()) {
            self.replaced_expired += 1;
        }
        let plan = self.plan(slot, hash, old, &record);
        let need = self.bytes_needed(&plan);
        if need > 0 {
            reserve(self, need);
        }
        self.store(&plan, &record);
        if body.is_tombstone() {
            self.extend_span(place, stored, record.version);
        } else {
            self.end_span(hash);
        }
        record.version
    }

    /// Merges a record from another node. The higher version wins; at equal versions a tombstone
    /// wins. Merging records and floors is commutative, associative and idempotent.
    pub fn merge(&mut self, slot: Slot, record: RecordRef<'_>) -> MergeOutcome {
        if record.version <= self.header(slot).floor_of(record.key) {
            return MergeOutcome::Older;
        }
        let hash = self.key_hash(record.key);
        let old = self.data(slot).table.find(&self.log, hash, record.key);
        let merged =
            old.map_or(MergeOutcome::Applied, |handle| compare(&record, self.log.entry(handle)));
        if merged == MergeOutcome::Applied {
            self.end_span(hash);
            self.store(&self.plan(slot, hash, old, &record), &record);
        }
        merged
    }

    /// Inserts a handle into its slot's table. The slot's sums must already count the entry.
    pub(super) fn insert(&mut self, slot: Slot, hash: u64, handle: Handle) {
        let keys = KeyReader { log: &self.log, seeds: self.seeds };
        let SlotData { header, table } = &mut self.slots[self.layout.local(slot)];
        self.occupancy.insert(slot);
        let before = table.bytes();
        table.insert(keys, hash, handle);
        self.table_bytes = self.table_bytes + table.bytes() - before;
        self.entry_count += 1;
        let key = self.log.entry(handle).key();
        self.has_had_loader_key |= key.get(1..).is_some_and(is_loader_key);
        if header.sums.is_mixed() {
            self.regroup(slot, db_of(key));
        }
    }

    /// Points a slot's table at the new location of an entry.
    pub(super) fn replace_handle(&mut self, slot: Slot, hash: u64, old: Handle, new: Handle) {
        let keys = KeyReader { log: &self.log, seeds: self.seeds };
        let table = &mut self.slots[self.layout.local(slot)].table;
        let before = table.bytes();
        table.replace(keys, hash, old, new);
        self.table_bytes = self.table_bytes + table.bytes() - before;
    }

    /// Returns whether the shard refuses to grow because of its number of entries.
    pub(super) const fn is_full(&self) -> bool {
        self.entry_count >= STORE_SHARD_ENTRIES_MAX
    }

    /// Removes an entry from its slot's table and sums, and marks its space in the page as unused.
    pub(super) fn remove_entry(&mut self, slot: Slot, hash: u64, handle: Handle) {
        let entry = self.log.entry(handle);
        let header = &mut self.slots[self.layout.local(slot)].header;
        let db = db_of(entry.key());
        header.sums.note_removed(db, entry.version());
        let is_mixed = header.sums.is_mixed();
        if let Some(value) = self.take_value(slot, hash, handle) {
            self.log.free_value(value);
        }
        if is_mixed {
            self.regroup(slot, db);
        }
    }

    /// Like [`Shard::remove_entry`], but if the entry's value is stored outside the pages, returns
    /// that value instead of freeing it.
    pub(super) fn take_value(
        &mut self,
        slot: Slot,
        hash: u64,
        handle: Handle,
    ) -> Option<OutsideValue> {
        let keys = KeyReader { log: &self.log, seeds: self.seeds };
        let SlotData { header, table } = &mut self.slots[self.layout.local(slot)];
        let entry = self.log.entry(handle);
        let db = db_of(entry.key());
        header.subtract(db, &self.seeds.share_of(hash, entry), entry.charged());
        let before = table.bytes();
        table.remove(keys, hash, handle);
        self.table_bytes = self.table_bytes + table.bytes() - before;
        self.entry_count -= 1;
        self.tally_keys(slot, db, hash, -i64::from(!entry.is_tombstone()));
        self.log.take_value(handle)
    }

    /// Moves an entry to the end of a queue, with this use count. The entry must not be in that
    /// queue's last page.
    pub(super) fn move_entry(&mut self, slot: Slot, hash: u64, from: Handle, to: Queue, uses: u8) {
        let entry = self.log.entry(from);
        self.sweep.note(entry.expires_at());
        self.open_for(Target::End(to), entry.len());
        let moved = self.log.relocate(from, Target::End(to), uses);
        self.replace_handle(slot, hash, from, moved);
    }

    /// Starts a new page for `target` if an entry of `length` bytes does not fit its current one.
    /// The page is charged to the reservation, and directly to the budget if the reservation is too
    /// small.
    pub(super) fn open_for(&mut self, target: Target, length: usize) {
        if self.log.remaining(target) < length {
            self.log.open(target, None);
        }
    }

    /// Returns an upper bound of the bytes that storing this record adds. Pass the result to
    /// [`Shard::reserve`] before storing the record.
    #[cfg(test)]
    pub(crate) fn room_for(&self, slot: Slot, record: &RecordRef<'_>) -> usize {
        let hash = self.key_hash(record.key);
        let old = self.data(slot).table.find(&self.log, hash, record.key);
        self.bytes_needed(&self.plan(slot, hash, old, record))
    }

    /// Returns an upper bound of the bytes that writing `bytes` bytes of records adds.
    pub fn room_for_bytes(&self, bytes: usize) -> usize {
        let queues = [Queue::Tombstones, Queue::Main, Queue::Small, Queue::Recent];
        let retains = self.policy != Policy::Evict || !self.protected.is_empty();
        let fits = |queue: &Queue| self.log.remaining(Target::End(*queue)) >= bytes;
        if self.log.is_inside(bytes)
            && queues.iter().all(fits)
            && (!retains || fits(&Queue::Retained))
        {
            0
        } else {
            bytes + self.log.page_cost()
        }
    }

    /// Returns whether a write that may add `need` bytes can start without a reservation. Most
    /// writes add none, and then leave the count that all threads share unchanged.
    #[inline]
    pub fn has_ample_room(&self, need: usize) -> bool {
        let can_evict = self.policy == Policy::Evict && self.protected.is_empty();
        !self.is_full() && self.budget.fits_amply(need, can_evict)
    }

    /// Returns an upper bound of the bytes by which a new key grows its slot's table.
    pub fn table_growth(&self, place: &KeyPlace) -> usize {
        self.data(place.slot()).table.growth(place.hash())
    }

    pub(super) fn page_for(&self, target: Target, bytes: usize) -> usize {
        if self.log.remaining(target) < bytes { self.log.page_cost() } else { 0 }
    }

    /// Removes the entry of a key if its version is at most `up_to`, without leaving a tombstone.
    /// It is used to apply an eviction that another node has made. Returns whether an entry was
    /// removed.
    pub fn remove(&mut self, slot: Slot, stored_key: &[u8], up_to: Version) -> bool {
        let hash = self.key_hash(stored_key);
        let found = self.data(slot).table.find(&self.log, hash, stored_key);
        let Some(handle) = found.filter(|it| self.log.entry(*it).version() <= up_to) else {
            return false;
        };
        self.remove_entry(slot, hash, handle);
        self.charge();
        true
    }

    /// Drops all entries, sums and floors of a slot. The cluster state in its header, such as the
    /// copy's role, remains.
    pub fn clear_slot(&mut self, slot: Slot) {
        let data = self.data_mut(slot);
        let table = mem::take(&mut data.table);
        data.header.reset_data();
        self.count_lists(slot);
        self.tally.invalidate();
        self.discard(table);
    }

    /// Returns the unused part of the reservation to the budget.
    pub(super) fn release_reservation(&mut self) {
        let unused = mem::take(&mut self.reserved);
        if unused > 0 {
            self.budget.subtract(unused);
        }
    }

    /// Updates the budget after a change. Growth is taken from the reservation first.
    pub(super) fn charge(&mut self) {
        let tombstones = self.log.weight(Queue::Tombstones);
        self.budget.note_tombstones(self.tombstones, tombstones);
        self.tombstones = tombstones;
        let before = self.used;
        let after = self.charged();
        if after >= before {
            let more = after - before;
            self.used += more;
            let reserved = more.min(self.reserved);
            self.reserved -= reserved;
            if more > reserved {
                self.budget.add(more - reserved);
            }
        } else {
            self.used -= before - after;
            self.budget.subtract(before - after);
        }
        self.publish_if_changed();
    }

    /// Returns the breakdown of the charged bytes.
    pub(super) fn memory(&self) -> MemoryKinds {
        let entries = Queue::VALUES.map(|queue| self.log.weight(queue)).iter().sum::<usize>();
        let tombstones = self.log.weight(Queue::Tombstones);
        MemoryKinds {
            entries: entries as u64,
            tombstones: tombstones as u64,
            holes: self.log.bytes().saturating_sub(entries + tombstones) as u64,
            tables: (self.table_bytes + self.list_charge) as u64,
            ghost: self.ghost.bytes() as u64,
            garbage: self.garbage.bytes() as u64,
        }
    }

    /// Returns the size and stored key of the largest value; `None` if no value is stored outside
    /// the pages.
    pub(super) fn largest(&mut self) -> Option<(usize, &[u8])> {
        self.log.largest()
    }

    fn charged(&self) -> usize {
        let tables = self.table_bytes + self.list_charge;
        self.log.bytes() + tables + self.ghost.bytes() + self.garbage.bytes()
    }

    /// Returns the bytes of a slot's table per entry.
    pub fn table_share(&self, slot: Slot) -> usize {
        let table = self.table(slot);
        table.bytes().div_ceil(table.len().max(1))
    }

    pub(super) fn table(&self, slot: Slot) -> &SlotTable {
        &self.data(slot).table
    }

    /// Returns the slot of a stored key, which must belong to this shard.
    pub(super) fn slot_of(&self, stored_key: &[u8]) -> Slot {
        intent_table_slot(stored_key)
            .unwrap_or_else(|| (self.layout.slot_of)(stored_key.get(1..).unwrap_or_default()))
    }

    pub(super) fn data(&self, slot: Slot) -> &SlotData {
        debug_assert!(self.layout.has(slot), "BUG: {slot} is a slot of another shard");
        &self.slots[self.layout.local(slot)]
    }

    pub(super) fn data_mut(&mut self, slot: Slot) -> &mut SlotData {
        debug_assert!(self.layout.has(slot), "BUG: {slot} is a slot of another shard");
        &mut self.slots[self.layout.local(slot)]
    }
}

fn compare(record: &RecordRef<'_>, stored: EntryRef<'_>) -> MergeOutcome {
    let deletes = record.body.is_tombstone();
    match record.version.cmp(&stored.version()) {
        std::cmp::Ordering::Greater => MergeOutcome::Applied,
        std::cmp::Ordering::Less => MergeOutcome::Older,
        std::cmp::Ordering::Equal => match (deletes, stored.is_tombstone()) {
            (true, false) => MergeOutcome::Applied,
            (false, true) => MergeOutcome::Older,
            (true, true) | (false, false) => MergeOutcome::Equal,
        },
    }
}
