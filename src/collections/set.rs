//! Sets of members.

use crate::types::{BlocksMut, BlocksRef};

use super::item::Layout;
use super::leaves::Leaves;
use super::members::Scanned;
use super::sequence::{MAIN, Order, Sequence, Shape};

const fn shape(seed: u64) -> Shape {
    Shape { layout: Layout::Text, tables: MAIN, order: Order::Hashed(seed) }
}

/// A set.
#[derive(Clone, Copy, Debug)]
pub struct SetRef<'a>(Sequence<'a>);

/// A set that can be changed.
pub struct SetMut<'b>(Leaves<'b>);

impl<'a> SetRef<'a> {
    /// The set that these blocks are. `seed` is that of the cluster's hashes.
    pub fn new(blocks: BlocksRef<'a>, seed: u64) -> Self {
        Self(Sequence::new(blocks, shape(seed)))
    }

    /// How many members it has.
    pub fn len(self) -> usize {
        self.0.len()
    }

    /// Whether it has none.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Whether it has a member.
    pub fn has(self, member: &[u8]) -> bool {
        self.0.find(member).1.is_some()
    }

    /// All members.
    pub fn iter(self) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter().map(|item| item.name)
    }

    /// The members at some positions, in their order.
    pub fn all_at(self, positions: impl Iterator<Item = usize>) -> Vec<&'a [u8]> {
        self.0.all_at(positions).into_iter().map(|item| item.name).collect()
    }

    /// A step through the members, from a cursor on.
    pub fn scan(self, cursor: u64, count: usize) -> Scanned<&'a [u8]> {
        let Scanned { cursor, items } = self.0.scan(cursor, count);
        Scanned { cursor, items: items.into_iter().map(|item| item.name).collect() }
    }
}

impl<'b> SetMut<'b> {
    /// The set that these blocks are; an empty one where there are none.
    pub fn new(blocks: &'b mut dyn BlocksMut, seed: u64) -> Self {
        Self(Leaves { blocks, shape: shape(seed) })
    }

    /// What it is now.
    pub fn view(&self) -> SetRef<'_> {
        SetRef(self.0.view())
    }

    /// Adds a member. Tells whether it is new.
    pub fn add(&mut self, member: &[u8]) -> bool {
        let is_new = self.0.put(member, &[]);
        self.0.grow();
        is_new
    }

    /// Removes a member; `false` if it is not there.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        let was_there = self.0.take(member);
        self.0.shrink();
        was_there
    }
}
