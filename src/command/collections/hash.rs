//! Hashes: fields and their values.
//!
//! A field may have an expiry, stored before its value. A flag in the first byte of the hash marks
//! that such fields may exist. An expired field is invisible; its bytes are reclaimed by the next
//! change to the leaf (the block) that holds it.

use chickadee_base::types::{BlocksMut, BlocksRef, WallMillis};

use super::expiries;
use super::item::{Item, Layout};
use super::leaves::Leaves;
use super::members::Scanned;
use super::sample::Draw;
use super::sequence::{INDEXED, ItemOrder, MAIN, Sequence, SequenceShape, TIMED};

pub(super) const fn shape(seed: u64) -> SequenceShape {
    SequenceShape { layout: Layout::Pair, tables: MAIN, order: ItemOrder::Hashed(seed) }
}

/// A read-only view of a hash at a point in time.
#[derive(Clone, Copy, Debug)]
pub struct HashRef<'a> {
    items: Sequence<'a>,
    now: WallMillis,
}

/// A mutable view of a hash.
pub struct HashMut<'b> {
    items: Leaves<'b>,
    now: WallMillis,
    /// Whether the index of expiries may be created. An existing one is always maintained.
    may_index: bool,
}

/// A field with its value and its expiry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimedField<'a> {
    pub name: &'a [u8],
    pub value: &'a [u8],
    pub expires_at: Option<WallMillis>,
}

/// Returns the expiry of a field, if it has one.
fn ends_at(item: &Item<'_>) -> Option<WallMillis> {
    Some(WallMillis(item.ends_at)).filter(|at| at.0 > 0)
}

/// Returns whether a hash has had expiring fields and has no live field left.
pub fn has_ended(blocks: BlocksRef<'_>, now: WallMillis) -> bool {
    // The seed is irrelevant, because nothing is looked up by name.
    let hash = HashRef::new(blocks, 0, now);
    hash.is_timed() && hash.is_empty()
}

/// Returns the earliest expiry among the live fields of a hash.
pub fn next_expiry(blocks: BlocksRef<'_>, now: WallMillis) -> Option<WallMillis> {
    let hash = HashRef::new(blocks, 0, now);
    if hash.is_indexed() {
        expiries::first_from(blocks, now)
    } else if hash.is_timed() {
        hash.iter_timed().filter_map(|field| field.expires_at).min()
    } else {
        None
    }
}

impl<'a> HashRef<'a> {
    /// Interprets `blocks` as a hash. `seed` is the cluster's hash seed.
    pub fn new(blocks: BlocksRef<'a>, seed: u64, now: WallMillis) -> Self {
        Self { items: Sequence::new(blocks, shape(seed)), now }
    }

    /// Returns whether fields may have an expiry.
    pub fn is_timed(self) -> bool {
        self.items.flags() & TIMED != 0
    }

    const fn is_indexed(self) -> bool {
        self.items.flags() & INDEXED != 0
    }

    /// Returns the number of expired fields, if it is known without visiting all fields.
    fn expired_len(self) -> Option<usize> {
        if self.is_indexed() {
            return Some(expiries::count_expired(self.items.blocks, self.now));
        }
        (!self.is_timed()).then_some(0)
    }

    fn is_live(self, item: &Item<'_>) -> bool {
        item.ends_at == 0 || item.ends_at >= self.now.0
    }

    fn pair(self, item: Item<'a>) -> Option<(&'a [u8], &'a [u8])> {
        self.is_live(&item).then_some((item.name, item.payload))
    }

    /// Returns the number of live fields.
    pub fn len(self) -> usize {
        let live = self.expired_len().map(|expired| self.items.len().saturating_sub(expired));
        live.unwrap_or_else(|| self.iter().count())
    }

    /// Returns the number of stored fields, including expired ones, without visiting them.
    pub fn stored_len(self) -> usize {
        self.items.len()
    }

    /// Returns whether there is no live field.
    pub fn is_empty(self) -> bool {
        self.iter().next().is_none()
    }

    /// Returns the value of a field.
    pub fn get(self, field: &[u8]) -> Option<&'a [u8]> {
        self.find(field).map(|item| item.payload)
    }

    /// Returns the expiry of a field: `None` if the field is absent or expired, `Some(None)` if the
    /// field has no expiry.
    #[expect(clippy::option_option, reason = "both are different answers")]
    pub(crate) fn ends_at(self, field: &[u8]) -> Option<Option<WallMillis>> {
        self.find(field).map(|item| ends_at(&item))
    }

    fn find(self, field: &[u8]) -> Option<Item<'a>> {
        self.items.find(field).1.filter(|item| self.is_live(item))
    }

    /// Iterates over the fields and their values.
    pub fn iter(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        self.items.iter().filter_map(move |item| self.pair(item))
    }

    /// Iterates over the fields with their values and expiries.
    pub(crate) fn iter_timed(self) -> impl Iterator<Item = TimedField<'a>> {
        self.items.iter().filter(move |item| self.is_live(item)).map(|item| TimedField {
            name: item.name,
            value: item.payload,
            expires_at: ends_at(&item),
        })
    }

    /// Returns the fields at `positions` with their values, in that order.
    pub(crate) fn all_at(
        self,
        positions: impl Iterator<Item = usize>,
    ) -> Vec<(&'a [u8], &'a [u8])> {
        if self.expired_len() != Some(0) {
            let all: Vec<_> = self.iter().collect();
            return positions.filter_map(|position| all.get(position).copied()).collect();
        }
        let items = self.items.all_at(positions).into_iter();
        items.filter_map(|item| self.pair(item)).collect()
    }

    /// Draws a few fields at random. Returns `None` if drawing positions is cheaper.
    pub(crate) fn sample(self, draw: Draw<'_>) -> Option<Vec<(&'a [u8], &'a [u8])>> {
        let items = self.items.sample(draw, |item| self.is_live(item))?;
        Some(items.into_iter().map(|item| (item.name, item.payload)).collect())
    }

    /// Takes one step of a scan over the fields.
    pub(crate) fn scan(self, cursor: u64, count: usize) -> Scanned<(&'a [u8], &'a [u8])> {
        let Scanned { cursor, items } = self.items.scan(cursor, count);
        Scanned { cursor, items: items.into_iter().filter_map(|item| self.pair(item)).collect() }
    }

    /// Takes one step of a scan over the fields and their expiries, including expired fields.
    pub fn scan_times(self, cursor: u64, count: usize) -> Scanned<(&'a [u8], Option<WallMillis>)> {
        let Scanned { cursor, items } = self.items.scan(cursor, count);
        let times = items.into_iter().map(|item| (item.name, ends_at(&item)));
        Scanned { cursor, items: times.collect() }
    }
}

impl<'b> HashMut<'b> {
    /// Interprets `blocks` as a hash. An empty `blocks` is an empty hash.
    pub fn new(blocks: &'b mut dyn BlocksMut, seed: u64, now: WallMillis) -> Self {
        Self { items: Leaves { blocks, shape: shape(seed) }, now, may_index: false }
    }

    /// Lets writes create the index of expiries. A hash that is built field by field is cheaper to
    /// index once it is complete.
    pub(crate) const fn indexing(self) -> Self {
        Self { may_index: true, ..self }
    }

    /// Returns a read-only view.
    pub(crate) fn view(&self) -> HashRef<'_> {
        HashRef { items: self.items.view(), now: self.now }
    }

    /// Sets a field and clears its expiry. Returns whether the field is new.
    pub fn put(&mut self, field: &[u8], value: &[u8]) -> bool {
        self.write(field, value, None)
    }

    /// Sets a field and keeps its expiry. Returns whether the field is new.
    pub(crate) fn edit(&mut self, field: &[u8], value: &[u8]) -> bool {
        let ends_at = self.view().ends_at(field).flatten();
        self.write(field, value, ends_at)
    }

    /// Sets or clears the expiry of a field, if the field exists.
    pub fn set_end(&mut self, field: &[u8], ends_at: Option<WallMillis>) {
        if let Some(value) = self.view().get(field).map(<[u8]>::to_vec) {
            self.write(field, &value, ends_at);
        }
    }

    /// Sets a field and its expiry. Returns whether the field is new.
    pub(crate) fn write(
        &mut self,
        field: &[u8],
        value: &[u8],
        ends_at: Option<WallMillis>,
    ) -> bool {
        let flags = self.items.view().flags();
        if flags & TIMED == 0 && ends_at.is_none() {
            let is_new = self.items.put(field, value);
            self.items.grow();
            return is_new;
        }
        if flags & TIMED == 0 {
            self.create_index();
            self.set_flag(TIMED);
        }
        let ends_at = ends_at.map_or(0, |at| at.0);
        if self.view().find(field).is_none_or(|old| (old.payload, old.ends_at) != (value, ends_at))
        {
            self.drop_ended(field);
        }
        self.index_expiry(field, ends_at);
        let is_new = self.items.put_whole(field, &Layout::Pair.field(field, value, ends_at));
        self.items.grow();
        self.create_index();
        is_new
    }

    fn set_flag(&mut self, flag: u8) {
        self.items.splice(0, 0, 1, &[self.items.view().flags() | flag]);
    }

    /// Gives a large hash the index of expiries, if that is allowed.
    pub(crate) fn create_index(&mut self) {
        let view = self.view();
        if !self.may_index || view.is_indexed() || view.items.is_small() {
            return;
        }
        let mut times = Vec::new();
        if view.is_timed() {
            times.extend(view.items.iter().map(|item| item.ends_at).filter(|at| *at > 0));
        }
        expiries::build(self.items.blocks, times);
        self.set_flag(INDEXED);
    }

    /// Updates the index before a field gets the expiry `new`, which is 0 for none.
    fn index_expiry(&mut self, field: &[u8], new: u64) {
        let view = self.view();
        if view.is_indexed() {
            let old = view.items.find(field).1.map_or(0, |item| item.ends_at);
            expiries::replace(self.items.blocks, old, new);
        }
    }

    fn take(&mut self, field: &[u8]) -> bool {
        self.index_expiry(field, 0);
        self.items.take(field)
    }

    /// Removes a field. Returns `false` if it is absent.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        // Expired fields alone are no reason for a new version.
        if self.view().is_timed() && self.view().get(field).is_none() {
            return false;
        }
        self.drop_ended(field);
        let was_there = self.take(field);
        self.items.shrink();
        was_there
    }

    /// Removes the expired fields in the leaf that holds `field`, or would hold it.
    pub(crate) fn drop_ended(&mut self, field: &[u8]) {
        let view = self.view();
        if !view.is_timed() {
            return;
        }
        let items = view.items.leaf(view.items.find(field).0.leaf);
        let ended = view.items.shape.layout.items(items).filter(|item| !view.is_live(item));
        let ended: Vec<Vec<u8>> = ended.map(|item| item.name.to_vec()).collect();
        if ended.is_empty() {
            return;
        }
        self.items.blocks.set_expiring(true);
        for field in ended {
            self.take(&field);
        }
        self.items.shrink();
        self.items.blocks.set_expiring(false);
    }
}
