//! Lists: elements in an order of their own.

use crate::types::{BlocksMut, BlocksRef};

use super::item::Layout;
use super::leaves::Leaves;
use super::sequence::{MAIN, Order, Place, Sequence, Shape};

pub(super) const ELEMENTS: Shape =
    Shape { layout: Layout::Text, tables: MAIN, order: Order::Placed };

/// Elements that are removed one by one.
const MANY: usize = 256;

/// A list.
#[derive(Clone, Copy, Debug)]
pub struct ListRef<'a>(Sequence<'a>);

/// A list that can be changed.
pub struct ListMut<'b>(Leaves<'b>);

/// What a list gave.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Popped {
    /// It has no element.
    Nothing,
    /// Its element is too long, and stays.
    Long,
    /// An element.
    Element(Vec<u8>),
}

impl<'a> ListRef<'a> {
    /// The list that these blocks are.
    pub fn new(blocks: BlocksRef<'a>) -> Self {
        Self(Sequence::new(blocks, ELEMENTS))
    }

    /// How many elements it has.
    pub fn len(self) -> usize {
        self.0.len()
    }

    /// Whether it has none.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The elements from a position on.
    pub fn from(self, position: usize) -> impl Iterator<Item = &'a [u8]> {
        self.0.from(self.0.place(position)).map(|item| item.name)
    }

    /// The elements before a position, the last one first.
    pub fn before(self, position: usize) -> impl Iterator<Item = &'a [u8]> {
        self.0.before(self.0.place(position)).map(|item| item.name)
    }
}

impl<'b> ListMut<'b> {
    /// The list that these blocks are; an empty one where there are none.
    pub fn new(blocks: &'b mut dyn BlocksMut) -> Self {
        Self(Leaves { blocks, shape: ELEMENTS })
    }

    /// What it is now.
    pub fn view(&self) -> ListRef<'_> {
        ListRef(self.0.view())
    }

    /// Puts an element before the one at a position; behind the last one at the length.
    pub fn insert(&mut self, position: usize, element: &[u8]) {
        let place = self.0.view().place(position);
        self.put(place, element);
    }

    /// Puts an element at the beginning.
    pub fn push_front(&mut self, element: &[u8]) {
        self.put(Place::default(), element);
    }

    /// Puts an element at the end.
    pub fn push_back(&mut self, element: &[u8]) {
        let end = self.0.view().end();
        self.put(end, element);
    }

    fn put(&mut self, place: Place, element: &[u8]) {
        self.0.insert(place, &Layout::Text.item(element, &[]));
        self.0.grow();
    }

    /// Puts an element in the place of another one.
    pub fn set(&mut self, position: usize, element: &[u8]) {
        let view = self.0.view();
        let place = view.place(position);
        let Some(old) = view.from(place).next().filter(|old| old.name != element) else { return };
        let length = old.len;
        self.0.replace(place, length, &Layout::Text.item(element, &[]));
        self.0.grow();
    }

    /// Takes out the first element, or the last one, if it has no more bytes than `longest`.
    pub fn pop(&mut self, is_first: bool, longest: usize) -> Popped {
        let view = self.0.view();
        let place = if is_first { Place::default() } else { view.last() };
        let Some(item) = view.from(place).next() else { return Popped::Nothing };
        if item.name.len() > longest {
            return Popped::Long;
        }
        let (element, length) = (item.name.to_vec(), item.len);
        self.0.remove(place, length, 1);
        self.0.shrink();
        Popped::Element(element)
    }

    /// Removes the elements at these positions, which descend. Many are not searched one by one:
    /// the list is made anew without them.
    pub fn remove_all(&mut self, positions: &[usize]) {
        if positions.len() <= MANY {
            return positions.iter().for_each(|position| self.remove(*position, 1));
        }
        let (mut gone, view) = (positions.iter().rev().peekable(), self.view());
        let stays = |(at, _): &(usize, &[u8])| gone.next_if(|gone| *gone == at).is_none();
        let rest = view.from(0).enumerate().filter(stays);
        let rest: Vec<Vec<u8>> = rest.map(|(_, element)| element.to_vec()).collect();
        self.remove(0, self.view().len());
        for element in rest {
            self.push_back(&element);
        }
    }

    /// Removes so many elements from a position on.
    pub fn remove(&mut self, position: usize, count: usize) {
        self.0.remove_range(position, count);
        self.0.shrink();
    }
}
