//! The entries of one slot, found by key and walked in the order of their key hashes.
//!
//! ```text
//!   hash 0 ────────┬──────────────┬───────── 2^64
//!         part 0   │    part 1    │  part 2          each a hash table of at most 896 handles
//! ```
//!
//! A slot's table is divided into *parts*: hash tables that each cover a range of key hashes. A
//! slot starts with no part and no allocation. A part that is full at its maximum size is split at
//! the median of its hashes. Growth, scans and flushes work on one part at a time, so the work of
//! each step is bounded, whether a slot holds sixty keys or, under one hash tag, millions. The
//! parts are in ascending order. Each covers the hashes from its start to the next part's start,
//! and the first starts at 0. No part is empty.
//!
//! The parts hold only *handles*: references to entries, which are stored in the pages of
//! the shard's `Log`. Keys are read from those pages, and their hashes are computed when needed.

use smallvec::SmallVec;

use super::digest::Seeds;
use super::entry::charged_for;
use super::handle::Handle;
use super::handle_set::HandleSet;
use super::pages::Log;
use crate::limits::STORE_PART_MAX;

/// A full hash table is rebuilt rather than grown if deletion marks, which removals leave in its
/// buckets, take at least `1 / MARKS_DIVISOR` of its capacity.
const MARKS_DIVISOR: usize = 16;

/// A time or hybrid logical clock value later than any other, meaning that nothing is due.
pub(super) const NEVER: u64 = u64::MAX;

/// Access to the keys and key hashes behind handles.
#[derive(Clone, Copy)]
pub(super) struct KeyReader<'a> {
    pub(super) log: &'a Log,
    pub(super) seeds: Seeds,
}

impl KeyReader<'_> {
    fn key_hash(self, handle: Handle) -> u64 {
        self.seeds.key_hash(self.log.entry(handle).key())
    }

    fn table_hash(self, handle: Handle) -> u64 {
        table_hash(self.key_hash(handle))
    }
}

/// The handles of a range of key hashes.
pub(super) struct Part {
    start: u64,
    handles: HandleSet,
}

impl Part {
    fn new(start: u64, capacity: usize) -> Self {
        Self { start, handles: HandleSet::with_capacity(capacity) }
    }

    fn bytes(&self) -> usize {
        charged_for(self.handles.allocation_size())
    }

    fn insert(&mut self, keys: KeyReader<'_>, hash: u64, handle: Handle) {
        self.handles.insert(table_hash(hash), handle, |handle| keys.table_hash(handle));
    }

    fn is_full(&self) -> bool {
        self.handles.len() == self.handles.capacity()
    }

    /// Returns the number of entries that the buckets can hold. `HashTable::capacity` is lower
    /// after removals, which leave deletion marks in the buckets.
    fn max_entries(&self) -> usize {
        self.handles.num_buckets() * 7 / 8
    }

    /// Returns whether the table has enough buckets for [`STORE_PART_MAX`] entries.
    fn is_at_largest(&self) -> bool {
        self.max_entries() >= STORE_PART_MAX
    }

    /// Returns whether the table is full only because of deletion marks. Unless the marks are
    /// cleared, the next insertion could grow it although it has enough buckets, and stay twice as
    /// large as needed while entries come and go.
    fn is_full_of_marks(&self) -> bool {
        self.is_full()
            && self.handles.len() * MARKS_DIVISOR <= self.max_entries() * (MARKS_DIVISOR - 1)
    }

    /// Clears the deletion marks by moving all handles to a new table with as many buckets.
    fn clear_marks(&mut self, keys: KeyReader<'_>) {
        let fresh = HandleSet::with_capacity(self.max_entries());
        for handle in std::mem::replace(&mut self.handles, fresh).iter() {
            self.handles.insert(keys.table_hash(handle), handle, |it| keys.table_hash(it));
        }
    }

    /// Iterates over the handles with their key hashes.
    pub(super) fn hashed<'a>(
        &'a self,
        keys: KeyReader<'a>,
    ) -> impl Iterator<Item = (u64, Handle)> + 'a {
        self.handles.iter().map(move |handle| (keys.key_hash(handle), handle))
    }

    pub(super) fn len(&self) -> usize {
        self.handles.len()
    }

    /// Iterates over the handles in the order of the buckets.
    pub(super) fn handles(&self) -> impl Iterator<Item = Handle> {
        self.handles.iter()
    }

    /// Returns the handles in arbitrary order.
    pub(super) fn into_handles(self) -> Vec<Handle> {
        self.handles.iter().collect()
    }
}

/// Derives the hash used within a part. `HashTable` needs both the highest and the lowest bits of a
/// hash to vary. A part covers one range of key hashes, so their highest bits may all be equal; the
/// rotation moves those bits to the middle.
const fn table_hash(key_hash: u64) -> u64 {
    key_hash.rotate_left(32)
}

/// All entries of a slot.
#[derive(Default)]
pub(super) struct SlotTable {
    parts: SmallVec<[Part; 1]>,
    bytes: usize,
}

impl SlotTable {
    /// Returns the bytes charged: the hash tables, and the list of parts if it is on the heap.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    pub(super) fn parts(&self) -> &[Part] {
        &self.parts
    }

    /// Returns the number of entries.
    pub(super) fn len(&self) -> usize {
        self.parts.iter().map(Part::len).sum()
    }

    /// Looks up the entry of a key, which may be a tombstone or expired.
    pub(super) fn find(&self, log: &Log, hash: u64, key: &[u8]) -> Option<Handle> {
        let part = self.parts.get(self.part_index(hash))?;
        part.handles.find(table_hash(hash), |handle| log.entry(handle).key() == key)
    }

    /// Looks up an entry by the hash of its key alone.
    pub(super) fn find_hash(&self, keys: KeyReader<'_>, hash: u64) -> Option<Handle> {
        let part = self.parts.get(self.part_index(hash))?;
        part.handles.find(table_hash(hash), |handle| keys.key_hash(handle) == hash)
    }

    /// Prefetches the first part's header, which has the pointer to its buckets, into the CPU cache
    /// by reading it. The result only serves to keep the compiler from removing the read.
    pub(super) fn warm(&self) -> u8 {
        u8::from(self.parts.first().is_some_and(|part| part.handles.is_empty()))
    }

    /// Prefetches the first bucket probed for a hash. The result is as for `warm`.
    pub(super) fn warm_bucket(&self, hash: u64) -> u8 {
        let Some(Part { handles, .. }) = self.parts.get(self.part_index(hash)) else { return 0 };
        let bucket = table_hash(hash) & (handles.num_buckets() as u64).saturating_sub(1);
        u8::from(handles.is_occupied(usize::try_from(bucket).unwrap_or(0)))
    }

    /// Returns the first candidate that a lookup of this hash finds, for prefetching. Keys are not
    /// compared, so it may be the entry of another key.
    pub(super) fn probable(&self, hash: u64) -> Option<Handle> {
        let part = self.parts.get(self.part_index(hash))?;
        part.handles.find(table_hash(hash), |_| true)
    }

    /// Replaces the handle of an entry that has moved. The old entry is not read.
    pub(super) fn replace(&mut self, keys: KeyReader<'_>, hash: u64, old: Handle, new: Handle) {
        let index = self.part_index(hash);
        let handles = &mut self.parts[index].handles;
        if !handles.replace(table_hash(hash), old, new) {
            handles.remove(table_hash(hash), old);
            self.insert(keys, hash, new);
        }
    }

    /// Removes a handle from the table. The entry's bytes stay in their page, and can still be read
    /// through the handle.
    pub(super) fn remove(&mut self, keys: KeyReader<'_>, hash: u64, handle: Handle) {
        let index = self.part_index(hash);
        self.parts[index].handles.remove(table_hash(hash), handle);
        self.shrink_part(keys, index);
    }

    /// Returns an upper bound of the bytes by which the table grows if a new key with this hash is
    /// inserted. It omits the few kilobytes by which a part may widen its handles.
    pub(super) fn growth(&self, hash: u64) -> usize {
        let Some(part) = self.parts.get(self.part_index(hash)) else {
            return charged_for(4 * (size_of::<u32>() + 1) + 16);
        };
        if !part.is_full() {
            return 0;
        }
        // Growing doubles the table; a split makes two of the same size, and a longer list.
        part.bytes() + charged_for(2 * (self.list_bytes() + 2 * size_of::<Part>())) + 64
    }

    /// Removes and returns all handles whose hash is in `first..=last`. Parts entirely in the range
    /// are moved without being read; the others are filtered.
    pub(super) fn cut(&mut self, keys: KeyReader<'_>, first: u64, last: u64) -> Self {
        let mut out = Self::default();
        let mut index = self.part_index(first);
        while let Some(part) = self.parts.get_mut(index) {
            if part.start > last {
                break;
            }
            let start = part.start;
            let before = part.bytes();
            let end = self.parts.get(index + 1).map_or(u64::MAX, |next| next.start - 1);
            let parts = self.parts.len();
            if start >= first && end <= last {
                let part = self.take_part(index);
                self.bytes -= before;
                out.push(part);
            } else if let Some(part) = self.parts.get_mut(index) {
                let mut picked = Part::new(start, 0);
                let inside = |handle| (first..=last).contains(&keys.key_hash(handle));
                for handle in part.handles.extract(inside) {
                    picked.insert(keys, keys.key_hash(handle), handle);
                }
                if !picked.handles.is_empty() {
                    out.push(picked);
                }
                self.shrink_part(keys, index);
            }
            // If the part was removed, the next one now has the same index.
            index += usize::from(self.parts.len() == parts);
        }
        out
    }

    fn push(&mut self, part: Part) {
        let before = self.list_bytes();
        self.bytes += part.bytes();
        self.parts.push(part);
        self.bytes = self.bytes + self.list_bytes() - before;
    }

    /// Removes and returns the last part.
    pub(super) fn pop_part(&mut self) -> Option<Part> {
        let before = self.list_bytes();
        let part = self.parts.pop()?;
        self.bytes -= part.bytes();
        if self.parts.len() <= 1 {
            self.parts.shrink_to_fit();
        }
        self.bytes = self.bytes + self.list_bytes() - before;
        Some(part)
    }

    /// Returns the index of the part whose range contains the hash.
    #[inline]
    pub(super) fn part_index(&self, hash: u64) -> usize {
        if self.parts.len() <= 1 {
            return 0;
        }
        self.parts.partition_point(|part| part.start <= hash).saturating_sub(1)
    }

    /// Returns the first hash of a part's range; `None` past the last part.
    pub(super) fn start_of(&self, part: usize) -> Option<u64> {
        Some(self.parts.get(part)?.start)
    }

    /// Inserts the handle of a key that is not in the table.
    pub(super) fn insert(&mut self, keys: KeyReader<'_>, hash: u64, handle: Handle) {
        let mut index = self.part_index(hash);
        if self.parts.is_empty() {
            self.parts.push(Part::new(0, 0));
        }
        let part = &mut self.parts[index];
        if part.is_full_of_marks() {
            let before = part.bytes();
            part.clear_marks(keys);
            self.bytes = self.bytes + part.bytes() - before;
        }
        if part.is_full() && part.handles.len() > STORE_PART_MAX / 2 && self.split(keys, index) {
            index = self.part_index(hash);
        }
        let part = &mut self.parts[index];
        let before = part.bytes();
        part.insert(keys, hash, handle);
        self.bytes = self.bytes + part.bytes() - before;
    }

    /// Splits a part at its median if it has reached the maximum size. Returns `false` if it may
    /// still grow or if all its hashes are equal.
    fn split(&mut self, keys: KeyReader<'_>, index: usize) -> bool {
        let part = &self.parts[index];
        if !part.is_at_largest() {
            return false;
        }
        let mut hashed: Vec<(u64, Handle)> = part.hashed(keys).collect();
        let middle = hashed.len() / 2;
        let (lower, (median, _), upper) =
            hashed.select_nth_unstable_by_key(middle, |(hash, _)| *hash);
        let pivot = if lower.iter().any(|(hash, _)| hash < median) {
            *median
        } else {
            match upper.iter().map(|(hash, _)| *hash).filter(|hash| hash > median).min() {
                Some(above) => above,
                None => return false,
            }
        };
        let before = self.list_bytes();
        let old = std::mem::replace(&mut self.parts[index], Part::new(0, 0));
        self.bytes -= old.bytes();
        let mut below = Part::new(old.start, STORE_PART_MAX * 3 / 4);
        let mut above = Part::new(pivot, STORE_PART_MAX * 3 / 4);
        for (hash, handle) in hashed {
            let side = if hash < pivot { &mut below } else { &mut above };
            side.insert(keys, hash, handle);
        }
        self.bytes += below.bytes() + above.bytes();
        self.parts[index] = below;
        self.parts.insert(index + 1, above);
        self.bytes = self.bytes + self.list_bytes() - before;
        true
    }

    /// Drops a part that removals have emptied, or shrinks one that is nearly empty.
    fn shrink_part(&mut self, keys: KeyReader<'_>, index: usize) {
        let part = &mut self.parts[index];
        let entries = part.handles.len();
        let buckets = part.handles.num_buckets();
        if entries == 0 {
            let part = self.take_part(index);
            self.bytes -= part.bytes();
            return;
        }
        if buckets >= 64 && entries * 8 < buckets {
            let before = part.bytes();
            part.handles.shrink_to(entries * 2, |handle| keys.table_hash(handle));
            self.bytes = self.bytes + part.bytes() - before;
        }
    }

    /// Removes a part. Its range passes to the previous part, or to the next if it was the first.
    /// The caller subtracts the part's own bytes.
    fn take_part(&mut self, index: usize) -> Part {
        let before = self.list_bytes();
        let part = self.parts.remove(index);
        if let Some(first) = self.parts.first_mut() {
            first.start = 0;
        }
        if self.parts.len() <= 1 {
            self.parts.shrink_to_fit();
        }
        self.bytes = self.bytes + self.list_bytes() - before;
        part
    }

    fn list_bytes(&self) -> usize {
        let spilled = self.parts.spilled();
        if spilled { charged_for(self.parts.capacity() * size_of::<Part>()) } else { 0 }
    }

    /// Panics if a part is empty, is out of order, or holds a hash outside its range.
    #[cfg(test)]
    pub(super) fn check(&self, keys: KeyReader<'_>) {
        let tables: usize = self.parts.iter().map(Part::bytes).sum();
        assert_eq!(self.bytes, tables + self.list_bytes());
        assert!(self.parts.first().is_none_or(|part| part.start == 0));
        assert!(self.parts.is_sorted_by(|a, b| a.start < b.start));
        for (index, part) in self.parts.iter().enumerate() {
            assert!(!part.handles.is_empty());
            assert!(part.hashed(keys).all(|(hash, _)| self.part_index(hash) == index));
        }
    }
}
