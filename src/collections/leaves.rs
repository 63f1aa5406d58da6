//! Changes items by their places, and keeps the leaves in shape: long ones are split, short
//! neighbours are joined.

use crate::types::{BlocksMut, Splice};

use super::item::Item;
use super::sequence::{HEAD, LARGE, MAIN, Place, Sequence, Shape, count_of};
use super::{LEAF_MAX, SMALL_MAX};

/// The first block that can be a leaf.
const LEAVES: usize = 7;
/// Neighbours are joined if they have no more bytes together: else they would soon be split again.
const JOINED_MAX: usize = LEAF_MAX / 4 * 3;

/// Items that can be changed.
pub(super) struct Leaves<'b> {
    pub(super) blocks: &'b mut dyn BlocksMut,
    pub(super) shape: Shape,
}

/// Two parts of a leaf.
struct Halves {
    /// What stays, if that is no start of the leaf.
    low: Option<Vec<u8>>,
    high: Vec<u8>,
    moved: usize,
    /// From which hash on items are in the second.
    key: u64,
}

impl Leaves<'_> {
    #[inline]
    pub(super) fn view(&self) -> Sequence<'_> {
        Sequence::new(self.blocks.view(), self.shape)
    }

    pub(super) fn splice(&mut self, block: usize, at: usize, removed: usize, part: &[u8]) {
        // Damaged tables name any block.
        if block <= LEAVES || block <= self.blocks.view().count() {
            self.blocks.splice(Splice { block, at, removed, part });
        }
    }

    /// Changes a part of a leaf.
    fn change(&mut self, leaf: usize, at: usize, removed: usize, part: &[u8]) {
        let view = self.view();
        if view.is_small() {
            return self.splice(0, at + 1, removed, part);
        }
        if let Some(number) = view.numbers().get(leaf) {
            let number = u32::from_le_bytes(*number) as usize;
            self.splice(number, at, removed, part);
        }
    }

    /// Adds to the count of a leaf, and of the value.
    fn count(&mut self, leaf: usize, more: isize) {
        let count = self.view().count(leaf).saturating_add_signed(more);
        self.set_count(leaf, count);
        self.count_all(more);
    }

    fn set_count(&mut self, leaf: usize, count: usize) {
        let count = u16::try_from(count).unwrap_or(u16::MAX).to_le_bytes();
        self.splice(self.shape.tables + 1, leaf * 2, 2, &count);
    }

    fn count_all(&mut self, more: isize) {
        if self.shape.tables == MAIN {
            let count = self.view().len().saturating_add_signed(more);
            let count = u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes();
            self.splice(0, 1, 4, &count);
        }
    }

    /// Puts an item at a place.
    pub(super) fn insert(&mut self, place: Place, item: &[u8]) {
        let view = self.view();
        if view.is_small() {
            return self.change(0, place.at, 0, item);
        }
        let (length, count) = (view.leaf(place.leaf).len(), view.count(place.leaf));
        let overflows = length + item.len() > LEAF_MAX || count >= self.shape.leaf_items();
        let is_full = length > 0 && overflows && !self.shape.is_hashed();
        // A queue, or a series in its order, stays dense: the next leaf begins at its end.
        if is_full && place.at == length && place.leaf + 1 == view.leaves() {
            self.add_leaf(place.leaf + 1, item, 1, 0);
        } else if is_full && place.leaf == 0 && place.at == 0 {
            self.add_leaf(0, item, 1, 0);
        } else {
            self.change(place.leaf, place.at, 0, item);
            self.set_count(place.leaf, count + 1);
            if overflows {
                self.split(place.leaf);
            }
        }
        self.count_all(1);
    }

    /// Puts an item in the place of one that has so many bytes.
    pub(super) fn replace(&mut self, place: Place, length: usize, item: &[u8]) {
        self.change(place.leaf, place.at, length, item);
        if item.len() > length && !self.view().is_small() {
            self.split(place.leaf);
        }
    }

    /// Takes away items from a place on, as many bytes in its leaf.
    pub(super) fn remove(&mut self, place: Place, length: usize, items: usize) {
        self.change(place.leaf, place.at, length, &[]);
        if !self.view().is_small() {
            self.count(place.leaf, -isize::try_from(items).unwrap_or(isize::MAX));
            self.join(place.leaf);
        }
    }

    /// Takes away so many items from a position on.
    pub(super) fn remove_range(&mut self, position: usize, mut count: usize) {
        while count > 0 {
            let view = self.view();
            let place = view.place(position);
            let rest = view.leaf(place.leaf).get(place.at..).unwrap_or_default();
            let items = view.shape.layout.items(rest).take(count);
            let (items, length) =
                items.fold((0, 0), |(n, length), item| (n + 1, length + item.len));
            if items == 0 {
                return;
            }
            self.remove(place, length, items);
            count -= items;
        }
    }

    /// Takes away all items of a large value that `goes` names, leaf by leaf.
    pub(super) fn remove_where(&mut self, goes: impl Fn(&Item<'_>) -> bool) {
        let mut kept = Vec::new();
        // From the end: a leaf that goes or is joined moves none that is still to come.
        for index in (0..self.view().leaves()).rev() {
            let (leaf, mut at, mut gone) = (self.view().leaf(index), 0, 0);
            kept.clear();
            for item in self.shape.layout.items(leaf) {
                if goes(&item) {
                    gone += 1;
                } else {
                    kept.extend_from_slice(&leaf[at..at + item.len]);
                }
                at += item.len;
            }
            if gone > 0 {
                self.change(index, 0, at, &kept);
                self.count(index, -gone);
                self.join(index);
            }
        }
    }

    /// Takes a new leaf in, before the one at `index`.
    fn add_leaf(&mut self, index: usize, items: &[u8], count: usize, key: u64) {
        let block = self.vacant();
        self.splice(block, 0, 0, items);
        let (tables, number) = (self.shape.tables, u32::try_from(block).unwrap_or(u32::MAX));
        self.splice(tables, index * 4, 0, &number.to_le_bytes());
        let count = u16::try_from(count).unwrap_or(u16::MAX);
        self.splice(tables + 1, index * 2, 0, &count.to_le_bytes());
        if self.shape.is_hashed() {
            self.splice(tables + 2, index * 8, 0, &key.to_le_bytes());
        }
    }

    /// The number of a block that is free.
    fn vacant(&mut self) -> usize {
        let blocks = self.blocks.view();
        let head = blocks.block(0);
        let (free, _) = head.get(HEAD..).unwrap_or_default().as_chunks::<4>();
        let Some(number) = free.last() else { return blocks.count().max(LEAVES) };
        let (number, at) = (u32::from_le_bytes(*number) as usize, head.len() - 4);
        self.splice(0, at, 4, &[]);
        number
    }

    fn remove_leaf(&mut self, index: usize) {
        let view = self.view();
        let (tables, length) = (self.shape.tables, view.leaf(index).len());
        let Some(number) = view.numbers().get(index).copied() else { return };
        let end = view.blocks.block(0).len();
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

    /// Splits a leaf that is too long, as often as that takes.
    fn split(&mut self, index: usize) {
        let view = self.view();
        let leaf = view.leaf(index);
        let count = view.count(index);
        if leaf.len() <= LEAF_MAX && count <= self.shape.leaf_items() {
            return;
        }
        // Where many hashes are equal every item would have all of them sorted.
        let is_due =
            count <= 2 * self.shape.leaf_items() || count.is_multiple_of(self.shape.leaf_items());
        let halves = match self.shape.is_hashed() {
            true if is_due => self.by_hash(leaf),
            true => None,
            false => self.by_place(leaf),
        };
        let Some(Halves { low, high, moved, key }) = halves else { return };
        let (length, start) = (leaf.len(), leaf.len() - high.len());
        match low {
            Some(low) => self.change(index, 0, length, &low),
            None => self.change(index, start, high.len(), &[]),
        }
        self.set_count(index, count.saturating_sub(moved));
        self.add_leaf(index + 1, &high, moved, key);
        self.split(index + 1);
        self.split(index);
    }

    /// The halves of a leaf whose items have an order.
    fn by_place(&self, leaf: &[u8]) -> Option<Halves> {
        let (mut at, mut nth, mut cut) = (0, 0, None);
        for item in self.shape.layout.items(leaf) {
            // At least one stays, and at least one goes.
            if nth > 0 && (cut.is_none() || at <= leaf.len() / 2) {
                cut = Some((at, nth));
            }
            (at, nth) = (at + item.len, nth + 1);
        }
        let (cut, before) = cut?;
        let high = leaf.get(cut..)?.to_vec();
        Some(Halves { low: None, high, moved: nth - before, key: 0 })
    }

    /// The halves of a leaf by the hashes of its items. The border lies between two hashes that
    /// [`Shape::key_of`] tells apart.
    fn by_hash(&self, leaf: &[u8]) -> Option<Halves> {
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
        // Clients are told borders as cursors. This one says as little of the hashes as it can.
        let below = keys.iter().rev().find(|(key, _)| *key < border)?.0;
        let shift = (below ^ border).ilog2();
        let border = border >> shift << shift;
        let (mut low, mut high, mut at, mut moved) = (Vec::new(), Vec::new(), 0, 0);
        for item in self.shape.layout.items(leaf) {
            let goes = self.shape.key_of(item.name) >= border;
            let half = if goes { &mut high } else { &mut low };
            half.extend_from_slice(leaf.get(at..at + item.len)?);
            at += item.len;
            moved += usize::from(goes);
        }
        Some(Halves { low: Some(low), high, moved, key: border })
    }

    /// Joins a leaf that has become short with a neighbour that is short too.
    fn join(&mut self, index: usize) {
        let view = self.view();
        let (length, leaves) = (view.leaf(index).len(), view.leaves());
        if length == 0 && leaves > 1 {
            return self.remove_leaf(index);
        }
        let is_short = length <= LEAF_MAX / 2 || view.count(index) <= self.shape.leaf_items() / 2;
        if !is_short {
            return;
        }
        // The counts first: they lie side by side, and the leaves do not.
        let counts = view.counts();
        let count = |leaf: usize| counts.get(leaf).copied().map_or(0, count_of);
        let fits = |left: usize| {
            left + 1 < leaves
                && count(left) + count(left + 1) <= self.shape.leaf_items() / 4 * 3
                && view.leaf(left).len() + view.leaf(left + 1).len() <= JOINED_MAX
        };
        let before = index.checked_sub(1);
        let left =
            Some(index).filter(|left| fits(*left)).or_else(|| before.filter(|left| fits(*left)));
        let Some(left) = left else { return };
        let (items, end) = (view.leaf(left + 1).to_vec(), view.leaf(left).len());
        let count = count(left) + count(left + 1);
        self.change(left, end, 0, &items);
        self.set_count(left, count);
        self.remove_leaf(left + 1);
    }

    /// Makes a value large that has become too long for one block.
    pub(super) fn grow(&mut self) {
        if self.is_outgrown() {
            let items = self.outgrow();
            self.spread(&items);
        }
    }

    /// Whether a value that is one block has become too long for that.
    pub(super) fn is_outgrown(&self) -> bool {
        let view = self.view();
        view.is_small() && view.blocks.block(0).len() > SMALL_MAX
    }

    /// Lists these items in leaves. Block 0 says that the value is large by then.
    pub(super) fn spread(&mut self, items: &[u8]) {
        let count = self.shape.layout.items(items).count();
        self.add_leaf(0, items, count, 0);
        self.count_all(isize::try_from(count).unwrap_or(isize::MAX));
        self.split(0);
    }

    /// Makes a value large. Gives the items that it had.
    pub(super) fn outgrow(&mut self) -> Vec<u8> {
        let (flags, block) = (self.view().flags(), self.blocks.view().block(0));
        let (items, length) = (block.get(1..).unwrap_or_default().to_vec(), block.len());
        self.splice(0, 0, length, &[flags | LARGE, 0, 0, 0, 0]);
        items
    }

    /// Makes a large value one block again if it has become short. Only half of the length at which
    /// it would grow again is short, so that it does not go to and fro.
    pub(super) fn shrink(&mut self) {
        let view = self.view();
        if view.is_small() || view.leaves() > 1 || view.leaf(0).len() > SMALL_MAX / 2 {
            return;
        }
        let items = [&[view.flags() & !LARGE], view.leaf(0)].concat();
        let blocks = view.blocks.count();
        for number in (1..blocks).rev() {
            let length = self.blocks.view().block(number).len();
            if length > 0 {
                self.splice(number, 0, length, &[]);
            }
        }
        let length = self.blocks.view().block(0).len();
        self.splice(0, 0, length, &items);
    }
}
