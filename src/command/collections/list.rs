//! Lists: sequences of elements, addressed by position.

use chickadee_base::types::{BlocksMut, BlocksRef};

use super::item::Layout;
use super::leaves::Leaves;
use super::sequence::{ItemOrder, Location, MAIN, Sequence, SequenceShape};

pub(super) const ELEMENTS: SequenceShape =
    SequenceShape { layout: Layout::Text, tables: MAIN, order: ItemOrder::Positional };

/// The maximum number of elements that [`ListMut::remove_all`] removes one by one.
const SINGLE_REMOVALS_MAX: usize = 256;

/// A read-only view of a list.
#[derive(Clone, Copy, Debug)]
pub struct ListRef<'a>(Sequence<'a>);

/// A mutable view of a list.
pub struct ListMut<'b>(Leaves<'b>);

/// The outcome of [`ListMut::pop`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Popped {
    /// The list is empty.
    Nothing,
    /// The element is longer than the caller's limit, and was left in the list.
    Long,
    /// The removed element.
    Element(Vec<u8>),
}

impl<'a> ListRef<'a> {
    /// Interprets `blocks` as a list.
    pub fn new(blocks: BlocksRef<'a>) -> Self {
        Self(Sequence::new(blocks, ELEMENTS))
    }

    /// Returns the number of elements.
    pub fn len(self) -> usize {
        self.0.len()
    }

    /// Returns whether there are no elements.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Iterates over the elements from a position.
    pub fn from(self, position: usize) -> impl Iterator<Item = &'a [u8]> {
        self.0.from(self.0.locate(position)).map(|item| item.name)
    }

    /// Iterates backwards over the elements before a position.
    pub fn before(self, position: usize) -> impl Iterator<Item = &'a [u8]> {
        self.0.before(self.0.locate(position)).map(|item| item.name)
    }
}

impl<'b> ListMut<'b> {
    /// Interprets `blocks` as a list. An empty `blocks` is an empty list.
    pub fn new(blocks: &'b mut dyn BlocksMut) -> Self {
        Self(Leaves { blocks, shape: ELEMENTS })
    }

    /// Returns a read-only view.
    pub(crate) fn view(&self) -> ListRef<'_> {
        ListRef(self.0.view())
    }

    /// Inserts an element at a position. A position equal to the length appends it.
    pub fn insert(&mut self, position: usize, element: &[u8]) {
        let location = self.0.view().locate(position);
        self.put(location, element);
    }

    /// Prepends an element.
    pub(crate) fn push_front(&mut self, element: &[u8]) {
        self.put(Location::default(), element);
    }

    /// Appends an element.
    pub fn push_back(&mut self, element: &[u8]) {
        let end = self.0.view().end();
        self.put(end, element);
    }

    fn put(&mut self, location: Location, element: &[u8]) {
        self.0.insert(location, &Layout::Text.item(element, &[]));
        self.0.grow();
    }

    /// Replaces the element at a position.
    pub fn set(&mut self, position: usize, element: &[u8]) {
        let view = self.0.view();
        let location = view.locate(position);
        let Some(old) = view.from(location).next() else {
            return;
        };
        let length = old.len;
        self.0.replace(location, length, &Layout::Text.item(element, &[]));
        self.0.grow();
    }

    /// Makes the list count as written, without changing it.
    pub(crate) fn touch(&mut self) {
        self.0.splice(0, 0, 0, &[]);
    }

    /// Removes the first or the last element, unless it has more than `longest` bytes.
    pub(crate) fn pop(&mut self, is_first: bool, longest: usize) -> Popped {
        let view = self.0.view();
        let location = if is_first { Location::default() } else { view.last() };
        let Some(item) = view.from(location).next() else { return Popped::Nothing };
        if item.name.len() > longest {
            return Popped::Long;
        }
        let element = item.name.to_vec();
        let length = item.len;
        self.0.remove(location, length, 1);
        self.0.shrink();
        Popped::Element(element)
    }

    /// Removes the elements at `positions`, which must descend. If there are many, the list is
    /// rebuilt without them.
    pub(crate) fn remove_all(&mut self, positions: &[usize]) {
        if positions.len() <= SINGLE_REMOVALS_MAX {
            return positions.iter().for_each(|position| self.remove(*position, 1));
        }
        let mut gone = positions.iter().rev().peekable();
        let view = self.view();
        let stays = |(at, _): &(usize, &[u8])| gone.next_if(|gone| *gone == at).is_none();
        let rest = view.from(0).enumerate().filter(stays);
        let rest: Vec<Vec<u8>> = rest.map(|(_, element)| element.to_vec()).collect();
        self.remove(0, self.view().len());
        for element in rest {
            self.push_back(&element);
        }
    }

    /// Removes `count` elements starting at a position.
    pub(crate) fn remove(&mut self, position: usize, count: usize) {
        self.0.remove_range(position, count);
        self.0.shrink();
    }
}
