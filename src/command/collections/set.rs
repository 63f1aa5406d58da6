//! Sets of members.

use chickadee_base::types::{BlocksMut, BlocksRef};

use super::item::Layout;
use super::leaves::Leaves;
use super::members::Scanned;
use super::sample::Draw;
use super::sequence::{ItemOrder, MAIN, Sequence, SequenceShape};

pub(super) const fn shape(seed: u64) -> SequenceShape {
    SequenceShape { layout: Layout::Text, tables: MAIN, order: ItemOrder::Hashed(seed) }
}

/// A read-only view of a set.
#[derive(Clone, Copy, Debug)]
pub struct SetRef<'a>(Sequence<'a>);

/// A mutable view of a set.
pub struct SetMut<'b>(Leaves<'b>);

impl<'a> SetRef<'a> {
    /// Interprets `blocks` as a set. `seed` is the cluster's hash seed.
    pub fn new(blocks: BlocksRef<'a>, seed: u64) -> Self {
        Self(Sequence::new(blocks, shape(seed)))
    }

    /// Returns the number of members.
    pub fn len(self) -> usize {
        self.0.len()
    }

    /// Returns whether there are no members.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns whether the set contains `member`.
    pub fn has(self, member: &[u8]) -> bool {
        self.0.find(member).1.is_some()
    }

    /// Iterates over the members.
    pub fn iter(self) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter().map(|item| item.name)
    }

    /// Returns the members at `positions`, in that order. A position is an index into `iter`.
    pub(crate) fn all_at(self, positions: impl Iterator<Item = usize>) -> Vec<&'a [u8]> {
        self.0.all_at(positions).into_iter().map(|item| item.name).collect()
    }

    /// Draws a few members at random. Returns `None` if drawing positions is cheaper.
    pub(crate) fn sample(self, draw: Draw<'_>) -> Option<Vec<&'a [u8]>> {
        Some(self.0.sample(draw, |_| true)?.into_iter().map(|item| item.name).collect())
    }

    /// Takes one step of a scan over the members.
    pub fn scan(self, cursor: u64, count: usize) -> Scanned<&'a [u8]> {
        let Scanned { cursor, items } = self.0.scan(cursor, count);
        Scanned { cursor, items: items.into_iter().map(|item| item.name).collect() }
    }
}

impl<'b> SetMut<'b> {
    /// Interprets `blocks` as a set. An empty `blocks` is an empty set.
    pub fn new(blocks: &'b mut dyn BlocksMut, seed: u64) -> Self {
        Self(Leaves { blocks, shape: shape(seed) })
    }

    /// Returns a read-only view.
    #[cfg(test)]
    pub(crate) fn view(&self) -> SetRef<'_> {
        SetRef(self.0.view())
    }

    /// Adds a member. Returns whether it is new.
    pub fn add(&mut self, member: &[u8]) -> bool {
        let is_new = self.0.put(member, &[]);
        self.0.grow();
        is_new
    }

    /// Stores distinct members in an empty set, faster than one by one.
    pub(crate) fn fill<'m>(&mut self, members: impl Iterator<Item = &'m [u8]>) {
        let mut items = Vec::new();
        members.for_each(|member| Layout::Text.put(&mut items, member, &[]));
        self.0.fill(&items);
    }

    /// Removes a member. Returns `false` if it is absent.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        let was_there = self.0.take(member);
        self.0.shrink();
        was_there
    }
}
