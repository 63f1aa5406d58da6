//! Inserts, replaces and removes items by location. A large collection keeps its items in *leaves*,
//! blocks of about 2 KiB, and a *location* is a leaf and an offset in it. A small collection is a
//! single block. Long leaves are split, and short neighbours are joined. `collections/mod.rs` shows
//! the layout.

use chickadee_base::types::{BlocksMut, Splice};

use super::item::Item;
use super::sequence::{HEAD, INDEXED, LARGE, Location, MAIN, Sequence, SequenceShape};
use super::table::head_number;
use super::{LEAF_MAX, SMALL_MAX};

/// The first block that can be a leaf. Block 0 holds the header, and blocks 1 to 6 are reserved for
/// the tables that index the leaves.
const FIRST_LEAF_BLOCK: usize = 7;
/// The maximum size of a joined leaf. A larger one would soon be split again.
const JOINED_MAX: usize = LEAF_MAX / 4 * 3;

/// A mutable sequence of items.
pub(super) struct Leaves<'b> {
    pub(super) blocks: &'b mut dyn BlocksMut,
    pub(super) shape: SequenceShape,
}

/// The two parts of a leaf that is being split.
struct Halves {
    /// The items that stay in the leaf; `None` if they are simply the leaf's first bytes.
    low: Option<Vec<u8>>,
    high: Vec<u8>,
    moved: usize,
    /// The lowest hash that belongs in the second part; 0 if the items are not divided by hash.
    key: u64,
}

/// Returns the lowest hash of a leaf, given the gap between its hashes and those of the previous
/// leaf. Clients see the borders as scan cursors, and should learn as little as possible about the
/// hashes. So a border keeps only the leading bits that separate the leaves.
const fn border_between(gap: std::ops::Range<u64>) -> u64 {
    let shift = (gap.start ^ gap.end).ilog2();
    gap.end >> shift << shift
}

impl Leaves<'_> {
    #[inline]
    pub(super) fn view(&self) -> Sequence<'_> {
        Sequence::new(self.blocks.view(), self.shape)
    }

    pub(super) fn splice(&mut self, block: usize, at: usize, removed: usize, part: &[u8]) {
        // Block numbers come from the collection's table of leaves, which may be corrupt. So ignore
        // a number that is out of range.
        if block <= FIRST_LEAF_BLOCK || block <= self.blocks.view().count() {
            self.blocks.splice(Splice { block, at, removed, part });
        }
    }

    /// Splices the bytes of a leaf.
    fn change(&mut self, leaf: usize, at: usize, removed: usize, part: &[u8]) {
        let view = self.view();
        if view.is_small() {
            return self.splice(0, at + 1, removed, part);
        }
        if let Some(block) = view.block_of(leaf) {
            self.splice(block, at, removed, part);
        }
    }

    /// Adds to the item counts of a leaf and of the collection.
    fn add_to_counts(&mut self, leaf: usize, more: isize) {
        let count = self.view().count(leaf).saturating_add_signed(more);
        self.set_count(leaf, count);
        self.add_to_total(more);
    }

    fn set_count(&mut self, leaf: usize, count: usize) {
        let count = u16::try_from(count).unwrap_or(u16::MAX).to_le_bytes();
        self.splice(self.shape.tables + 1, leaf * 2, 2, &count);
    }

    fn add_to_total(&mut self, more: isize) {
        self.set_total(self.view().len().saturating_add_signed(more));
    }

    fn set_total(&mut self, count: usize) {
        if self.shape.tables == MAIN {
            let count = u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes();
            self.splice(0, 1, 4, &count);
        }
    }

    /// Inserts an encoded item at a location.
    pub(super) fn insert(&mut self, location: Location, item: &[u8]) {
        let view = self.view();
        if view.is_small() {
            return self.change(0, location.at, 0, item);
        }
        let Some(block) = view.block_of(location.leaf) else { return };
        let length = view.blocks.block(block).len();
        let count = view.count(location.leaf);
        let total = view.len();
        let overflows = length + item.len() > LEAF_MAX || count >= self.shape.leaf_items();
        let is_full = length > 0 && overflows && !self.shape.is_hashed();
        // At either end, start a new leaf instead of splitting. This keeps the leaves full when a
        // list is used as a queue, or items are inserted in order.
        if is_full && location.at == length && location.leaf + 1 == view.leaves() {
            self.add_leaf(location.leaf + 1, item, 1, 0);
        } else if is_full && location.leaf == 0 && location.at == 0 {
            self.add_leaf(0, item, 1, 0);
        } else {
            self.splice(block, location.at, 0, item);
            self.set_count(location.leaf, count + 1);
            if overflows {
                self.split(location.leaf);
            }
        }
        self.set_total(total + 1);
    }

    /// Replaces `length` bytes at a location with `item`.
    pub(super) fn replace(&mut self, location: Location, length: usize, item: &[u8]) {
        self.change(location.leaf, location.at, length, item);
        if item.len() > length && !self.view().is_small() {
            self.split(location.leaf);
        }
    }

    /// Removes `items` items, which take `length` bytes, from a location in one leaf.
    pub(super) fn remove(&mut self, location: Location, length: usize, items: usize) {
        let view = self.view();
        if view.is_small() {
            return self.splice(0, location.at + 1, length, &[]);
        }
        let Some(block) = view.block_of(location.leaf) else { return };
        let count = view.count(location.leaf).saturating_sub(items);
        let total = view.len().saturating_sub(items);
        self.splice(block, location.at, length, &[]);
        self.set_count(location.leaf, count);
        self.set_total(total);
        self.join(location.leaf);
    }

    /// Removes `count` items, starting with the one whose index in the collection is `position`.
    pub(super) fn remove_range(&mut self, position: usize, mut count: usize) {
        while count > 0 {
            let view = self.view();
            let location = view.locate(position);
            let rest = view.leaf(location.leaf).get(location.at..).unwrap_or_default();
            let items = view.shape.layout.items(rest).take(count);
            let (items, length) =
                items.fold((0, 0), |(n, length), item| (n + 1, length + item.len));
            if items == 0 {
                return;
            }
            self.remove(location, length, items);
            count -= items;
        }
    }

    /// Removes the items of a large collection that satisfy `should_remove`, leaf by leaf.
    pub(super) fn remove_where(&mut self, should_remove: impl Fn(&Item<'_>) -> bool) {
        let mut kept = Vec::new();
        // Iterate backwards, so that removing or joining a leaf shifts none that is still to be
        // visited.
        for index in (0..self.view().leaves()).rev() {
            let leaf = self.view().leaf(index);
            let mut at = 0;
            let mut removed = 0;
            kept.clear();
            for item in self.shape.layout.items(leaf) {
                if should_remove(&item) {
                    removed += 1;
                } else {
                    kept.extend_from_slice(&leaf[at..at + item.len]);
                }
                at += item.len;
            }
            if removed > 0 {
                self.change(index, 0, at, &kept);
                self.add_to_counts(index, -removed);
                self.join(index);
            }
        }
    }

    /// Inserts a new leaf before the one at `index`.
    fn add_leaf(&mut self, index: usize, items: &[u8], count: usize, key: u64) {
        let block = self.allocate_block();
        self.splice(block, 0, 0, items);
        let tables = self.shape.tables;
        let number = u32::try_from(block).unwrap_or(u32::MAX);
        self.splice(tables, index * 4, 0, &number.to_le_bytes());
        let count = u16::try_from(count).unwrap_or(u16::MAX);
        self.splice(tables + 1, index * 2, 0, &count.to_le_bytes());
        if self.shape.is_hashed() {
            self.splice(tables + 2, index * 8, 0, &key.to_le_bytes());
        }
    }

    /// Allocates a block number. Reuses that of a removed leaf if there is one: block 0 lists those
    /// numbers after its header of `HEAD` bytes.
    fn allocate_block(&mut self) -> usize {
        let blocks = self.blocks.view();
        let at = blocks.block_len(0).saturating_sub(4);
        let free = (at >= HEAD).then(|| head_number(blocks, at)).flatten();
        let Some(number) = free else { return blocks.count().max(FIRST_LEAF_BLOCK) };
        self.splice(0, at, 4, &[]);
        number
    }

    fn remove_leaf(&mut self, index: usize) {
        let view = self.view();
        let tables = self.shape.tables;
        let length = view.leaf(index).len();
        let Some(number) = view.numbers().get(index) else { return };
        let end = view.blocks.block_len(0);
        if length > 0 {
            self.splice(u32::from_le_bytes(number) as usize, 0, length, &[]);
        }
        self.splice(0, end, 0, &number);
        self.splice(tables, index * 4, 4, &[]);
        self.splice(tables + 1, index * 2, 2, &[]);
        if self.shape.is_hashed() {
            self.splice(tables + 2, index * 8, 8, &[]);
            if index == 0 {
                self.splice(tables + 2, 0, 8, &[0; 8]);
            }
        }
    }

    /// Splits a leaf repeatedly until no part is too long.
    fn split(&mut self, index: usize) {
        let view = self.view();
        let leaf = view.leaf(index);
        let count = view.count(index);
        if leaf.len() <= LEAF_MAX && count <= self.shape.leaf_items() {
            return;
        }
        // A leaf whose items all have the same hash cannot be split. Retry only occasionally,
        // because each attempt sorts the leaf.
        let is_due =
            count <= 2 * self.shape.leaf_items() || count.is_multiple_of(self.shape.leaf_items());
        let halves = match self.shape.is_hashed() {
            true if is_due => self.halves_by_hash(leaf),
            true => None,
            false => self.halves_by_position(leaf),
        };
        let Some(Halves { low, high, moved, key }) = halves else { return };
        let length = leaf.len();
        let start = leaf.len() - high.len();
        match low {
            Some(low) => self.change(index, 0, length, &low),
            None => self.change(index, start, high.len(), &[]),
        }
        self.set_count(index, count.saturating_sub(moved));
        self.add_leaf(index + 1, &high, moved, key);
        self.split(index + 1);
        self.split(index);
    }

    /// Splits a leaf near its middle, keeping the order of its items.
    fn halves_by_position(&self, leaf: &[u8]) -> Option<Halves> {
        let mut at = 0;
        let mut nth = 0;
        let mut cut = None;
        for item in self.shape.layout.items(leaf) {
            // Each half gets at least one item.
            if nth > 0 && (cut.is_none() || at <= leaf.len() / 2) {
                cut = Some((at, nth));
            }
            (at, nth) = (at + item.len, nth + 1);
        }
        let (cut, before) = cut?;
        let high = leaf.get(cut..)?.to_vec();
        Some(Halves { low: None, high, moved: nth - before, key: 0 })
    }

    /// Splits a leaf by the hashes of its items. Items with the same hash
    /// ([`SequenceShape::key_of`]) stay in the same half. Returns `None` if all have the same hash.
    fn halves_by_hash(&self, leaf: &[u8]) -> Option<Halves> {
        let keyed = |item: Item<'_>| (self.shape.key_of(item.name), item.len);
        let mut keys: Vec<(u64, usize)> = self.shape.layout.items(leaf).map(keyed).collect();
        keys.sort_unstable();
        let lowest = keys.first()?.0;
        let mut before = 0;
        let border = keys.iter().find_map(|(key, length)| {
            let is_half = before >= leaf.len() / 2;
            before += length;
            (is_half && *key > lowest).then_some(*key)
        });
        let highest = keys.last().map(|(key, _)| *key).filter(|key| *key > lowest);
        let border = border.or(highest)?;
        let below = keys.iter().rev().find(|(key, _)| *key < border)?.0;
        let border = border_between(below..border);
        let mut low = Vec::new();
        let mut high = Vec::new();
        let mut at = 0;
        let mut moved = 0;
        for item in self.shape.layout.items(leaf) {
            let is_high = self.shape.key_of(item.name) >= border;
            let half = if is_high { &mut high } else { &mut low };
            half.extend_from_slice(leaf.get(at..at + item.len)?);
            at += item.len;
            moved += usize::from(is_high);
        }
        Some(Halves { low: Some(low), high, moved, key: border })
    }

    /// Joins a leaf that has become short with a short neighbour.
    fn join(&mut self, index: usize) {
        let view = self.view();
        let length = view.leaf(index).len();
        let leaves = view.leaves();
        if length == 0 && leaves > 1 {
            return self.remove_leaf(index);
        }
        let is_short = length <= LEAF_MAX / 2 || view.count(index) <= self.shape.leaf_items() / 2;
        if !is_short {
            return;
        }
        // Check the counts first: they are contiguous in memory, and the leaves are not.
        let count = |leaf: usize| view.count(leaf);
        let fits = |left: usize| {
            left + 1 < leaves
                && count(left) + count(left + 1) <= self.shape.leaf_items() / 4 * 3
                && view.leaf(left).len() + view.leaf(left + 1).len() <= JOINED_MAX
        };
        let before = index.checked_sub(1);
        let left =
            Some(index).filter(|left| fits(*left)).or_else(|| before.filter(|left| fits(*left)));
        let Some(left) = left else { return };
        let items = view.leaf(left + 1).to_vec();
        let end = view.leaf(left).len();
        let count = count(left) + count(left + 1);
        self.change(left, end, 0, &items);
        self.set_count(left, count);
        self.remove_leaf(left + 1);
    }

    /// Converts a small collection to the large layout if it has outgrown its block.
    pub(super) fn grow(&mut self) {
        if self.is_outgrown() {
            let items = self.outgrow();
            self.spread(&items);
        }
    }

    /// Returns whether a small collection has become too long for one block.
    pub(super) fn is_outgrown(&self) -> bool {
        let view = self.view();
        view.is_small() && view.blocks.block(0).len() > SMALL_MAX
    }

    /// Distributes `items` over leaves. Block 0 must already mark the collection as large.
    pub(super) fn spread(&mut self, items: &[u8]) {
        let count = self.shape.layout.items(items).count();
        self.add_leaf(0, items, count, 0);
        self.add_to_total(isize::try_from(count).unwrap_or(isize::MAX));
        self.split(0);
    }

    /// Stores encoded items, whose names differ, in an empty collection.
    pub(super) fn fill(&mut self, items: &[u8]) {
        if items.len() < SMALL_MAX {
            return self.change(0, 0, 0, items);
        }
        self.outgrow();
        self.fill_leaves(items);
    }

    /// Stores encoded items in a sequence of a large collection that has no leaf yet. Unlike
    /// [`Leaves::spread`], it visits each item only once.
    pub(super) fn fill_leaves(&mut self, mut items: &[u8]) {
        let shape = self.shape;
        let mut keyed = Vec::new();
        while let Some(item) = shape.layout.first(items) {
            let (bytes, rest) = items.split_at(item.len);
            keyed.push((shape.key_of(item.name), bytes));
            items = rest;
        }
        if shape.is_hashed() {
            keyed.sort_unstable();
        }
        let mut leaf = Vec::with_capacity(LEAF_MAX);
        let mut leaves = 0;
        let mut count = 0;
        let mut border = 0;
        let mut last = 0;
        for &(key, bytes) in &keyed {
            let is_full = count >= shape.leaf_items() || leaf.len() + bytes.len() > LEAF_MAX;
            if is_full && count > 0 && (key > last || !shape.is_hashed()) {
                self.add_leaf(leaves, &leaf, count, border);
                leaf.clear();
                leaves += 1;
                count = 0;
                border = if key > last { border_between(last..key) } else { 0 };
            }
            leaf.extend_from_slice(bytes);
            count += 1;
            last = key;
        }
        self.add_leaf(leaves, &leaf, count, border);
        self.set_total(keyed.len());
    }

    /// Marks a small collection as large and empty, and returns its former items.
    pub(super) fn outgrow(&mut self) -> Vec<u8> {
        let flags = self.view().flags();
        let block = self.blocks.view().block(0);
        let items = block.get(1..).unwrap_or_default().to_vec();
        let length = block.len();
        self.splice(0, 0, length, &[flags | LARGE, 0, 0, 0, 0]);
        items
    }

    /// Converts a large collection back to one block if it is short enough. The threshold is half
    /// the size at which a collection becomes large, so that it does not keep switching between the
    /// two layouts.
    pub(super) fn shrink(&mut self) {
        let view = self.view();
        if view.is_small() || view.leaves() > 1 || view.leaf(0).len() > SMALL_MAX / 2 {
            return;
        }
        let items = [&[view.flags() & !(LARGE | INDEXED)], view.leaf(0)].concat();
        let blocks = view.blocks.count();
        for number in (1..blocks).rev() {
            let length = self.blocks.view().block_len(number);
            if length > 0 {
                self.splice(number, 0, length, &[]);
            }
        }
        let length = self.blocks.view().block_len(0);
        self.splice(0, 0, length, &items);
    }
}
