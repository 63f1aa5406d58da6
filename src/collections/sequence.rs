//! Reads items by their places: one after the other, in both directions.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::types::{BLOCK, BlocksRef, CACHE_LINE};

use super::item::{Item, Layout};

/// The bits of the first byte of block 0. This one says that the value is large.
pub(super) const LARGE: u8 = 1;
/// Fields of a hash may end at a time.
pub(super) const TIMED: u8 = 2;
/// Bytes in block 0 before the free numbers.
pub(super) const HEAD: usize = 5;
/// Bits of a hash that a cursor does not hold: clients in JavaScript and others keep numbers as
/// doubles, which are exact up to 2^53.
const DROPPED_BITS: u32 = 16;
/// Tables of so many leaves are added up at a time.
const AT_ONCE: usize = 64;

/// What kind of items there are, and where their leaves are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) layout: Layout,
    /// The first of the blocks with the tables.
    pub(super) tables: usize,
    pub(super) order: Order,
}

/// How items lie in the leaves of a large value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// By the hashes of their names, with this seed.
    Hashed(u64),
    /// By their places.
    Placed,
}

impl Shape {
    pub(super) const fn is_hashed(self) -> bool {
        matches!(self.order, Order::Hashed(_))
    }

    /// Items of a leaf. Who looks for one by its name walks over others; those of lists are found
    /// by their places, and a queue is dense.
    pub(super) const fn leaf_items(self) -> usize {
        match (self.order, self.layout) {
            (Order::Placed, Layout::Text) => 128,
            _ => 64,
        }
    }

    /// By which leaves find the items of a name: 48 bits of its hash.
    pub(super) fn key_of(self, name: &[u8]) -> u64 {
        match self.order {
            Order::Hashed(seed) => xxh3_64_with_seed(name, seed) >> DROPPED_BITS,
            Order::Placed => 0,
        }
    }
}

/// The first table of the items that are counted in block 0.
pub(super) const MAIN: usize = 1;

/// Items in an order.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sequence<'a> {
    pub(super) blocks: BlocksRef<'a>,
    pub(super) shape: Shape,
    /// What the first byte says.
    flags: u8,
}

/// Where an item begins, or would.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Place {
    /// The leaf, by its place among the leaves.
    pub(super) leaf: usize,
    /// The byte in it.
    pub(super) at: usize,
    /// The items before it in the leaf.
    pub(super) nth: usize,
}

impl<'a> Sequence<'a> {
    /// The items of this shape in some blocks.
    #[inline]
    pub(super) fn new(blocks: BlocksRef<'a>, shape: Shape) -> Self {
        Self { blocks, shape, flags: blocks.block(0).first().copied().unwrap_or(0) }
    }

    /// What the first byte says.
    pub(super) const fn flags(self) -> u8 {
        self.flags
    }

    /// Whether all items lie in block 0.
    pub(super) const fn is_small(self) -> bool {
        self.flags & LARGE == 0
    }

    /// How many items there are.
    pub(super) fn len(self) -> usize {
        if self.is_small() {
            return self.shape.layout.skip(self.leaf(0), usize::MAX).1;
        }
        let count = self.blocks.block(0).get(1..HEAD).and_then(|count| count.try_into().ok());
        count.map_or(0, |count| u32::from_le_bytes(count) as usize)
    }

    /// The numbers of the leaves' blocks.
    #[inline]
    pub(super) fn numbers(self) -> &'a [[u8; 4]] {
        self.blocks.block(self.shape.tables).as_chunks().0
    }

    /// How many items each leaf has.
    #[inline]
    pub(super) fn counts(self) -> &'a [[u8; 2]] {
        self.blocks.block(self.shape.tables + 1).as_chunks().0
    }

    /// How many items a leaf has.
    #[inline]
    pub(super) fn count(self, leaf: usize) -> usize {
        self.counts().get(leaf).copied().map_or(0, count_of)
    }

    /// How many leaves there are.
    #[inline]
    pub(super) fn leaves(self) -> usize {
        if self.is_small() { 1 } else { self.numbers().len() }
    }

    /// The items of a leaf.
    #[inline]
    pub(super) fn leaf(self, index: usize) -> &'a [u8] {
        if self.is_small() {
            return self.blocks.block(0).get(1..).filter(|_| index == 0).unwrap_or_default();
        }
        self.numbers().get(index).map_or(&[], |number| self.numbered(*number))
    }

    /// The items of the leaf whose block has this number.
    #[inline]
    fn numbered(self, number: [u8; 4]) -> &'a [u8] {
        self.blocks.block(u32::from_le_bytes(number) as usize)
    }

    /// The same, for a walk over them. Each item tells where the next one is, so a walk would wait
    /// for one line of memory after the other. Here all lines are asked for at once.
    pub(super) fn fetch_leaf(self, index: usize) -> &'a [u8] {
        let leaf = self.leaf(index);
        let lines = leaf[..leaf.len().min(BLOCK)].chunks(CACHE_LINE);
        std::hint::black_box(lines.fold(0, |read, line| read ^ line[0]));
        leaf
    }

    /// The place of the item that so many others are before. Behind the last one is a place too.
    pub(super) fn place(self, position: usize) -> Place {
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
        Place { leaf, at, nth }
    }

    /// The items at some positions, in their order. Where each leaf begins is added up once.
    pub(super) fn all_at(self, positions: impl Iterator<Item = usize>) -> Vec<Item<'a>> {
        let mut begins = vec![0];
        if !self.is_small() {
            let sums = self.counts().iter().scan(0, |sum, count| {
                *sum += count_of(*count);
                Some(*sum)
            });
            begins.extend(sums);
        }
        // The last one: most ask for positions that ascend.
        let (mut last, mut last_leaf, mut last_at) = (0, 0, 0);
        let item = |position: usize| {
            let leaf = begins.partition_point(|begin| *begin <= position).saturating_sub(1);
            let goes_on = leaf == last_leaf && position >= last;
            let (from, start) = if goes_on { (last, last_at) } else { (begins[leaf], 0) };
            let bytes = self.leaf(leaf).get(start..)?;
            let (at, _) = self.shape.layout.skip(bytes, position - from);
            (last, last_leaf, last_at) = (position, leaf, start + at);
            self.shape.layout.first(bytes.get(at..)?)
        };
        positions.filter_map(item).collect()
    }

    /// The place of the last item, or where it would be.
    pub(super) fn last(self) -> Place {
        let leaf = self.leaves().saturating_sub(1);
        let (bytes, mut place) = (self.leaf(leaf), Place { leaf, at: 0, nth: 0 });
        while let Some(end) =
            self.shape.layout.end(bytes, place.at).filter(|end| *end < bytes.len())
        {
            (place.at, place.nth) = (end, place.nth + 1);
        }
        place
    }

    /// The place behind the last item.
    pub(super) fn end(self) -> Place {
        let leaf = self.leaves().saturating_sub(1);
        Place { leaf, at: self.leaf(leaf).len(), nth: self.count(leaf) }
    }

    /// How many items there are before a place.
    pub(super) fn position(self, place: Place) -> usize {
        if self.is_small() {
            return place.nth;
        }
        let counts = self.counts();
        let (before, behind) = counts.split_at_checked(place.leaf).unwrap_or((counts, &[]));
        if before.len() <= behind.len() {
            sum_of(before) + place.nth
        } else {
            (self.len() + place.nth).saturating_sub(sum_of(behind))
        }
    }

    /// The place of the first item that `is_before` does not hold for. It holds for some at the
    /// beginning, and for none behind them.
    pub(super) fn partition(self, is_before: impl Fn(&Item<'a>) -> bool) -> Place {
        let layout = self.shape.layout;
        let begins_before = |number: &[u8; 4]| {
            layout.first(self.numbered(*number)).is_some_and(|item| is_before(&item))
        };
        let numbers = if self.is_small() { &[] } else { self.numbers() };
        let leaf = numbers.partition_point(begins_before).saturating_sub(1);
        let items = layout.items(self.fetch_leaf(leaf)).take_while(is_before);
        let (nth, at) = items.fold((0, 0), |(nth, at), item| (nth + 1, at + item.len));
        Place { leaf, at, nth }
    }

    /// The same place, at the item itself if that is the first of the next leaf.
    pub(super) fn at_item(self, place: Place) -> Place {
        let is_behind = place.at >= self.leaf(place.leaf).len() && place.leaf + 1 < self.leaves();
        if is_behind { Place { leaf: place.leaf + 1, at: 0, nth: 0 } } else { place }
    }

    /// The items from a place on.
    pub(super) fn from(self, place: Place) -> impl Iterator<Item = Item<'a>> {
        let layout = self.shape.layout;
        let (mut leaf, leaves) = (place.leaf, self.leaves());
        let mut bytes = self.leaf(leaf).get(place.at..).unwrap_or_default();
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
                bytes = self.leaf(leaf);
            }
        })
    }

    /// The items before a place, the last one first.
    pub(super) fn before(self, place: Place) -> impl Iterator<Item = Item<'a>> {
        let layout = self.shape.layout;
        let mut leaf = place.leaf;
        let mut bytes = self.leaf(leaf).get(..place.at).unwrap_or_default();
        let mut starts = layout.starts(bytes);
        std::iter::from_fn(move || {
            loop {
                if let Some(start) = starts.pop() {
                    return layout.first(bytes.get(start..)?);
                }
                leaf = leaf.checked_sub(1)?;
                bytes = self.leaf(leaf);
                starts = layout.starts(bytes);
            }
        })
    }

    /// All items.
    pub(super) fn iter(self) -> impl Iterator<Item = Item<'a>> {
        self.from(Place::default())
    }
}

pub(super) fn count_of(bytes: [u8; 2]) -> usize {
    usize::from(u16::from_le_bytes(bytes))
}

fn sum_of(counts: &[[u8; 2]]) -> usize {
    counts.iter().copied().map(count_of).sum()
}

/// The leaf of the item that so many others are before, and how many of them are in the leaf.
fn forward(counts: &[[u8; 2]], position: usize) -> (usize, usize) {
    let (mut leaf, mut left) = (0, position);
    for chunk in counts.chunks(AT_ONCE) {
        let sum = sum_of(chunk);
        if left < sum {
            break;
        }
        (leaf, left) = (leaf + chunk.len(), left - sum);
    }
    while let Some(count) = counts.get(leaf).copied().map(count_of).filter(|count| left >= *count) {
        (leaf, left) = (leaf + 1, left - count);
    }
    (leaf, left)
}

/// The same, where so many items follow with it. Without any it is the end of the last leaf.
fn backward(counts: &[[u8; 2]], behind: usize) -> (usize, usize) {
    let (mut end, mut left) = (counts.len(), behind);
    for chunk in counts.rchunks(AT_ONCE) {
        let sum = sum_of(chunk);
        if left <= sum {
            break;
        }
        (end, left) = (end - chunk.len(), left - sum);
    }
    while let Some(last) = end.checked_sub(1) {
        let count = counts.get(last).copied().map_or(0, count_of);
        if left <= count {
            return (last, count - left);
        }
        (end, left) = (last, left - count);
    }
    (0, 0)
}
