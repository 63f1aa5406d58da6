//! Reads the items of a collection by position, in either direction.
//!
//! A large collection keeps its items in blocks called *leaves*, and other blocks, the *tables*,
//! index the leaves. A small collection has its only leaf in block 0.
//!
//! A *position* is the index of an item in the collection. A *location* is its leaf and offset.

use chickadee_base::types::{BLOCK, BlocksRef, CACHE_LINE};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::item::{Item, Layout};
use super::table::{Table, head_number};

/// A flag in the first byte of block 0: the collection is large.
pub(super) const LARGE: u8 = 1;
/// A flag in the same byte: fields of the hash may have an expiry.
pub(super) const TIMED: u8 = 2;
/// A flag in the same byte: the large hash has an index of its fields' expiries.
pub(super) const INDEXED: u8 = 4;
/// The length of the header in block 0 of a large collection: the flags and the item count. The
/// numbers of the unused blocks follow it.
pub(super) const HEAD: usize = 5;
/// The number of low bits that are dropped from a name's hash. The remaining 48 bits serve as a
/// scan cursor, which must stay below 2^53: clients in JavaScript and some other languages store
/// numbers as doubles, which are exact only up to that value.
pub(super) const DROPPED_BITS: u32 = 16;
/// The number of leaf counts that are summed in one chunk.
const SUM_CHUNK: usize = 64;

/// The encoding and order of a sequence's items, and the blocks that index its leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SequenceShape {
    pub(super) layout: Layout,
    /// The first of the blocks with the tables.
    pub(super) tables: usize,
    pub(super) order: ItemOrder,
}

/// The order of items across the leaves of a large collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ItemOrder {
    /// By the hashes of their names, with this seed.
    Hashed(u64),
    /// By position.
    Positional,
}

impl SequenceShape {
    pub(super) const fn is_hashed(self) -> bool {
        matches!(self.order, ItemOrder::Hashed(_))
    }

    /// Returns the maximum number of items in a leaf. A search by name reads a leaf item by item,
    /// so leaves that are searched by name are shorter. Lists are accessed by position, and longer
    /// leaves store a list that is used as a queue with less overhead.
    pub(super) const fn leaf_items(self) -> usize {
        match (self.order, self.layout) {
            (ItemOrder::Positional, Layout::Text) => 128,
            _ => 64,
        }
    }

    /// Returns the key that selects the leaf of a name: 48 bits of its hash.
    pub(super) fn key_of(self, name: &[u8]) -> u64 {
        match self.order {
            ItemOrder::Hashed(seed) => xxh3_64_with_seed(name, seed) >> DROPPED_BITS,
            ItemOrder::Positional => 0,
        }
    }
}

/// The first table block of the main sequence, whose items are counted in block 0. A large sorted
/// set also has a second sequence, with the same members ordered by hash.
pub(super) const MAIN: usize = 1;

/// A read-only sequence of items.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sequence<'a> {
    pub(super) blocks: BlocksRef<'a>,
    pub(super) shape: SequenceShape,
    /// The first byte of block 0.
    flags: u8,
}

/// The location at which an item begins or would be inserted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Location {
    /// The index of the leaf among the leaves.
    pub(super) leaf: usize,
    /// The byte offset in the leaf.
    pub(super) at: usize,
    /// The number of earlier items in the leaf.
    pub(super) nth: usize,
}

impl<'a> Sequence<'a> {
    /// Creates a view of the items of this shape in `blocks`.
    #[inline]
    pub(super) fn new(blocks: BlocksRef<'a>, shape: SequenceShape) -> Self {
        Self { blocks, shape, flags: blocks.part(0, 0).1.first().copied().unwrap_or(0) }
    }

    /// Returns the first byte of block 0.
    pub(super) const fn flags(self) -> u8 {
        self.flags
    }

    /// Returns whether all items are in block 0.
    pub(super) const fn is_small(self) -> bool {
        self.flags & LARGE == 0
    }

    /// Returns the number of items.
    pub(super) fn len(self) -> usize {
        if self.is_small() {
            return self.shape.layout.skip(self.leaf(0), usize::MAX).1;
        }
        head_number(self.blocks, 1).unwrap_or(0)
    }

    /// Returns the block numbers of the leaves.
    #[inline]
    pub(super) const fn numbers(self) -> Table<'a, 4> {
        Table { blocks: self.blocks, number: self.shape.tables }
    }

    /// Returns the item counts of the leaves.
    #[inline]
    const fn counts(self) -> Table<'a, 2> {
        Table { blocks: self.blocks, number: self.shape.tables + 1 }
    }

    /// Returns the number of items in a leaf.
    #[inline]
    pub(super) fn count(self, leaf: usize) -> usize {
        self.counts().get(leaf).map_or(0, count_of)
    }

    /// Returns the number of leaves.
    #[inline]
    pub(super) fn leaves(self) -> usize {
        if self.is_small() { 1 } else { self.numbers().len() }
    }

    /// Returns the encoded items of a leaf.
    #[inline]
    pub(super) fn leaf(self, index: usize) -> &'a [u8] {
        if self.is_small() {
            return self.blocks.block(0).get(1..).filter(|_| index == 0).unwrap_or_default();
        }
        self.numbers().get(index).map_or(&[], |number| self.numbered(number))
    }

    /// Returns the block number of a leaf of a large collection.
    #[inline]
    pub(super) fn block_of(self, leaf: usize) -> Option<usize> {
        self.numbers().get(leaf).map(|number| u32::from_le_bytes(number) as usize)
    }

    /// Returns the encoded items of the leaf with this block number.
    #[inline]
    fn numbered(self, number: [u8; 4]) -> &'a [u8] {
        self.blocks.block(u32::from_le_bytes(number) as usize)
    }

    /// Like [`Sequence::leaf`], but prefetches all cache lines at once. Each item's offset depends
    /// on the previous item, so a walk would otherwise wait for one cache line after another.
    pub(super) fn fetch_leaf(self, index: usize) -> &'a [u8] {
        let leaf = self.leaf(index);
        let lines = leaf[..leaf.len().min(BLOCK)].chunks(CACHE_LINE);
        std::hint::black_box(lines.fold(0, |read, line| read ^ line[0]));
        leaf
    }

    /// Returns the location of the item at a position. The position after the last item is valid
    /// too.
    pub(super) fn locate(self, position: usize) -> Location {
        let (leaf, nth) = if self.is_small() {
            (0, position)
        } else {
            let behind = self.len().saturating_sub(position);
            if behind < position {
                backward(self.counts(), behind)
            } else {
                forward(self.counts(), position)
            }
        };
        let (at, nth) = self.shape.layout.skip(self.leaf(leaf), nth);
        Location { leaf, at, nth }
    }

    /// Returns the items at `positions`, in that order. The position of each leaf's first item is
    /// computed only once.
    pub(super) fn all_at(self, positions: impl Iterator<Item = usize>) -> Vec<Item<'a>> {
        let mut begins = vec![0];
        if !self.is_small() {
            let sums = self.counts().slices(0..self.leaves()).flatten().scan(0, |sum, count| {
                *sum += count_of(*count);
                Some(*sum)
            });
            begins.extend(sums);
        }
        // Resume from the previous item where possible: positions usually ascend.
        let mut last = 0;
        let mut last_leaf = 0;
        let mut last_at = 0;
        let item = |position: usize| {
            let leaf = begins.partition_point(|begin| *begin <= position).saturating_sub(1);
            let resumes = leaf == last_leaf && position >= last;
            let (from, start) = if resumes { (last, last_at) } else { (begins[leaf], 0) };
            let bytes = self.leaf(leaf).get(start..)?;
            let (at, _) = self.shape.layout.skip(bytes, position - from);
            (last, last_leaf, last_at) = (position, leaf, start + at);
            self.shape.layout.first(bytes.get(at..)?)
        };
        positions.filter_map(item).collect()
    }

    /// Returns the location of the last item, or the start if there is none.
    pub(super) fn last(self) -> Location {
        let leaf = self.leaves().saturating_sub(1);
        let bytes = self.leaf(leaf);
        if let Some(size) = self.shape.layout.common_size(bytes, self.count(leaf)) {
            return Location { leaf, at: bytes.len() - size, nth: self.count(leaf) - 1 };
        }
        let mut location = Location { leaf, at: 0, nth: 0 };
        while let Some(end) =
            self.shape.layout.end(bytes, location.at).filter(|end| *end < bytes.len())
        {
            (location.at, location.nth) = (end, location.nth + 1);
        }
        location
    }

    /// Returns the location after the last item.
    pub(super) fn end(self) -> Location {
        let leaf = self.leaves().saturating_sub(1);
        Location { leaf, at: self.leaf(leaf).len(), nth: self.count(leaf) }
    }

    /// Returns the number of items before a location.
    pub(super) fn position(self, location: Location) -> usize {
        if self.is_small() {
            return location.nth;
        }
        let counts = self.counts();
        let sum = |leaves| counts.slices(leaves).map(sum_of).sum::<usize>();
        let behind = location.leaf..counts.len();
        if location.leaf <= behind.len() {
            sum(0..location.leaf) + location.nth
        } else {
            (self.len() + location.nth).saturating_sub(sum(behind))
        }
    }

    /// Like [`Sequence::position`], for a sequence of a large collection whose items block 0 does
    /// not count.
    pub(super) fn position_from_start(self, location: Location) -> usize {
        self.counts().slices(0..location.leaf).map(sum_of).sum::<usize>() + location.nth
    }

    /// Returns the location of the first item that fails `is_before`. The items must be partitioned
    /// by it, as for [`slice::partition_point`].
    pub(super) fn partition(self, is_before: impl Fn(&Item<'a>) -> bool) -> Location {
        let layout = self.shape.layout;
        let leaf = if self.is_small() { 0 } else { self.partition_leaves(&is_before) };
        let items = layout.items(self.fetch_leaf(leaf)).take_while(is_before);
        let (nth, at) = items.fold((0, 0), |(nth, at), item| (nth + 1, at + item.len));
        Location { leaf, at, nth }
    }

    /// Returns the last leaf whose first item satisfies `is_before`, or the first leaf.
    fn partition_leaves(self, is_before: &impl Fn(&Item<'a>) -> bool) -> usize {
        let begins_before = |number: &[u8; 4]| {
            self.shape.layout.first(self.numbered(*number)).is_some_and(|item| is_before(&item))
        };
        // Streams, and sorted sets with times as scores, are used mostly at their ends.
        let numbers = self.numbers();
        let last = numbers.len().saturating_sub(1);
        let leaf_begins_before = |leaf| numbers.get(leaf).is_some_and(|it| begins_before(&it));
        if last == 0 || !leaf_begins_before(1) {
            0
        } else if leaf_begins_before(last) {
            last
        } else {
            numbers.partition_point(begins_before).saturating_sub(1)
        }
    }

    /// Normalizes a location at the end of a leaf to the start of the next leaf, if there is one.
    pub(super) fn at_item(self, location: Location) -> Location {
        let is_behind =
            location.at >= self.leaf(location.leaf).len() && location.leaf + 1 < self.leaves();
        if is_behind { Location { leaf: location.leaf + 1, at: 0, nth: 0 } } else { location }
    }

    /// Iterates over the items from a location.
    pub(super) fn from(self, location: Location) -> impl Iterator<Item = Item<'a>> {
        let layout = self.shape.layout;
        let mut leaf = location.leaf;
        let leaves = self.leaves();
        let mut bytes = self.leaf(leaf).get(location.at..).unwrap_or_default();
        std::iter::from_fn(move || {
            loop {
                if let Some(item) = layout.first(bytes) {
                    bytes = bytes.get(item.len..).unwrap_or_default();
                    return Some(item);
                }
                leaf += 1;
                if leaf >= leaves {
                    return None;
                }
                bytes = self.numbered(self.numbers().get(leaf)?);
            }
        })
    }

    /// Iterates backwards over the items before a location.
    pub(super) fn before(self, location: Location) -> impl Iterator<Item = Item<'a>> {
        let layout = self.shape.layout;
        let mut leaf = location.leaf;
        let mut bytes = self.leaf(leaf).get(..location.at).unwrap_or_default();
        let mut starts = layout.starts(bytes);
        std::iter::from_fn(move || {
            loop {
                if let Some(start) = starts.pop() {
                    return layout.first(bytes.get(start..)?);
                }
                leaf = leaf.checked_sub(1)?;
                bytes = self.numbered(self.numbers().get(leaf)?);
                starts = layout.starts(bytes);
            }
        })
    }

    /// Iterates over all items.
    pub(super) fn iter(self) -> impl Iterator<Item = Item<'a>> {
        self.from(Location::default())
    }
}

fn count_of(bytes: [u8; 2]) -> usize {
    usize::from(u16::from_le_bytes(bytes))
}

fn sum_of(counts: &[[u8; 2]]) -> usize {
    counts.iter().copied().map(count_of).sum()
}

/// Returns the leaf of the item at a position, and the item's index in that leaf.
fn forward(counts: Table<'_, 2>, position: usize) -> (usize, usize) {
    let mut leaf = 0;
    let mut left = position;
    for chunk in counts.slices(0..counts.len()).flat_map(|slice| slice.chunks(SUM_CHUNK)) {
        let sum = sum_of(chunk);
        if left >= sum {
            (leaf, left) = (leaf + chunk.len(), left - sum);
            continue;
        }
        for count in chunk.iter().copied().map(count_of) {
            if left < count {
                return (leaf, left);
            }
            (leaf, left) = (leaf + 1, left - count);
        }
    }
    (leaf, left)
}

/// Like [`forward`], counting from the end: 1 is the last item, and 0 is the end of the last leaf.
fn backward(counts: Table<'_, 2>, from_end: usize) -> (usize, usize) {
    let mut end = counts.len();
    let mut left = from_end;
    for chunk in counts.slices_from_end().flat_map(|slice| slice.rchunks(SUM_CHUNK)) {
        let sum = sum_of(chunk);
        if left > sum {
            (end, left) = (end - chunk.len(), left - sum);
            continue;
        }
        for count in chunk.iter().rev().copied().map(count_of) {
            if left <= count {
                return (end - 1, count - left);
            }
            (end, left) = (end - 1, left - count);
        }
    }
    (0, 0)
}
