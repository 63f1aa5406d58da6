//! Finds items by name.
//!
//! A small collection is searched linearly, in insertion order. A large one is split into blocks
//! called *leaves*, and each leaf holds the items whose names hash into one range.

use super::item::{Item, Layout};
use super::leaves::Leaves;
use super::sequence::{DROPPED_BITS, Location, Sequence};
use super::table::Table;

/// The result of one step of a scan over a collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scanned<T> {
    /// The cursor for the next step; 0 at the end.
    pub cursor: u64,
    /// The items found.
    pub items: Vec<T>,
}

impl<'a> Sequence<'a> {
    /// Returns the lowest hashes of the leaves.
    const fn keys(self) -> Table<'a, 8> {
        Table { blocks: self.blocks, number: self.shape.tables + 2 }
    }

    /// Returns the leaf whose range contains a hash.
    fn leaf_of(self, key: u64) -> usize {
        self.keys().partition_point(|first| u64::from_le_bytes(*first) <= key).saturating_sub(1)
    }

    /// Returns the location and the item with this name, or the location at which to insert it.
    pub(super) fn find(self, name: &[u8]) -> (Location, Option<Item<'a>>) {
        let leaf = if self.is_small() { 0 } else { self.leaf_of(self.shape.key_of(name)) };
        let items = self.fetch_leaf(leaf);
        match self.shape.layout.find(items, name) {
            Some((at, item)) => (Location { leaf, at, nth: 0 }, Some(item)),
            None => (Location { leaf, at: items.len(), nth: 0 }, None),
        }
    }

    /// Returns whether the items were distributed to the leaves with another hash seed. An item is
    /// then in the right leaf only by chance, so two leaves suffice as a sample.
    pub(super) fn has_other_seed(self) -> bool {
        let has_stray = |leaf: usize| {
            let mut items = self.shape.layout.items(self.leaf(leaf));
            items.any(|item| self.leaf_of(self.shape.key_of(item.name)) != leaf)
        };
        // Leaves with large items have few of them, so the sample then needs more leaves.
        let mut sampled = 0;
        let mut sample = (0..self.leaves()).take_while(|leaf| {
            let is_needed = *leaf < 2 || sampled < self.shape.leaf_items();
            sampled += self.count(*leaf);
            is_needed
        });
        !self.is_small() && sample.any(has_stray)
    }

    /// Returns the items of whole leaves from `cursor` until there are at least `count`. An item
    /// that exists throughout a scan is returned exactly once.
    pub(super) fn scan(self, cursor: u64, count: usize) -> Scanned<Item<'a>> {
        // The leaf that began at the cursor may since have been joined with earlier ones.
        let is_ahead = |item: &Item<'_>| cursor == 0 || self.shape.key_of(item.name) >= cursor;
        if self.is_small() {
            // As in Redis, a small collection ignores a cursor that no scan has returned.
            let is_foreign = cursor > u64::MAX >> DROPPED_BITS;
            let items = self.iter().filter(|item| is_foreign || is_ahead(item));
            return Scanned { cursor: 0, items: items.collect() };
        }
        let mut leaf = self.leaf_of(cursor);
        let mut items = Vec::new();
        while items.len() < count.max(1) && self.block_of(leaf).is_some() {
            let is_later = !items.is_empty();
            let all = self.shape.layout.items(self.leaf(leaf));
            items.extend(all.filter(|item| is_later || is_ahead(item)));
            leaf += 1;
        }
        let cursor = self.keys().get(leaf).map_or(0, u64::from_le_bytes);
        Scanned { cursor, items }
    }
}

impl Leaves<'_> {
    /// Sets the payload of the item with this name: the data after the name, such as a field's
    /// value. Returns whether the name is new.
    pub(super) fn put(&mut self, name: &[u8], payload: &[u8]) -> bool {
        let layout = self.shape.layout;
        let (location, found) = self.view().find(name);
        let Some(item) = found else {
            self.insert(location, &layout.item(name, payload));
            return true;
        };
        // As in Redis, a field counts as written even if its value stays the same.
        if layout == Layout::Pair || item.payload != payload {
            if item.payload.len() == payload.len() && layout != Layout::Ranked {
                // Splice only the payload.
                let at = location.at + item.len - payload.len();
                self.replace(Location { at, ..location }, payload.len(), payload);
            } else {
                let length = item.len;
                self.replace(location, length, &layout.item(name, payload));
            }
        }
        false
    }

    /// Inserts an encoded item, replacing any with the same name. Returns whether the name is new.
    pub(super) fn put_whole(&mut self, name: &[u8], item: &[u8]) -> bool {
        let (location, found) = self.view().find(name);
        let length = found.map(|found| found.len);
        match length {
            Some(length) => self.replace(location, length, item),
            None => self.insert(location, item),
        }
        length.is_none()
    }

    /// Removes the item with this name. Returns `false` if there is none.
    pub(super) fn take(&mut self, name: &[u8]) -> bool {
        let (location, found) = self.view().find(name);
        let length = found.map(|item| item.len);
        length.inspect(|length| self.remove(location, *length, 1)).is_some()
    }
}
