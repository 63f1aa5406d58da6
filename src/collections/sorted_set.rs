//! Sorted sets: members in the order of their scores, and of their bytes where those are equal.

use crate::types::{BlocksMut, BlocksRef};

use super::item::{Item, Layout, SCORE};
use super::leaves::Leaves;
use super::members::Scanned;
use super::score;
use super::sequence::{MAIN, Order, Place, Sequence, Shape};

const BY_SCORE: Shape = Shape { layout: Layout::Ranked, tables: MAIN, order: Order::Placed };

/// If more than one of so many members goes, a walk over all is faster than to find each.
const MANY_PART: usize = 32;

/// Only a large one has its members twice.
const fn by_name(seed: u64) -> Shape {
    Shape { layout: Layout::Scored, tables: 4, order: Order::Hashed(seed) }
}

/// A sorted set.
#[derive(Clone, Copy, Debug)]
pub struct SortedRef<'a> {
    blocks: BlocksRef<'a>,
    seed: u64,
}

/// A sorted set that can be changed.
pub struct SortedMut<'b> {
    blocks: &'b mut dyn BlocksMut,
    seed: u64,
}

/// An end of a range.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Bound<'a> {
    /// Before everything.
    Start,
    /// Before all members of a score.
    Score(f64),
    /// Behind them.
    BehindScore(f64),
    /// Before a member, where all have the same score.
    Member(&'a [u8]),
    /// Behind it.
    BehindMember(&'a [u8]),
    /// Behind everything.
    End,
}

impl Bound<'_> {
    /// Whether an item lies before it.
    fn is_behind(&self, item: &Item<'_>) -> bool {
        match self {
            Self::Start => false,
            Self::Score(score) => *item.other < score::to_bytes(*score)[..],
            Self::BehindScore(score) => *item.other <= score::to_bytes(*score)[..],
            Self::Member(member) => item.name < *member,
            Self::BehindMember(member) => item.name <= *member,
            Self::End => true,
        }
    }
}

fn scored(item: Item<'_>) -> (&[u8], f64) {
    (item.name, score::from_bytes(item.other))
}

impl<'a> SortedRef<'a> {
    /// The sorted set that these blocks are. `seed` is that of the cluster's hashes.
    pub const fn new(blocks: BlocksRef<'a>, seed: u64) -> Self {
        Self { blocks, seed }
    }

    fn by_score(self) -> Sequence<'a> {
        Sequence::new(self.blocks, BY_SCORE)
    }

    /// Where members are found: in a small one they lie in the order of their scores.
    fn by_name(self) -> Sequence<'a> {
        let shape = if self.by_score().is_small() { BY_SCORE } else { by_name(self.seed) };
        Sequence::new(self.blocks, shape)
    }

    /// How many members it has.
    pub fn len(self) -> usize {
        self.by_score().len()
    }

    /// Whether it has none.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The score of a member.
    pub fn score(self, member: &[u8]) -> Option<f64> {
        self.by_name().find(member).1.map(|item| score::from_bytes(item.other))
    }

    /// How many members are before one; `None` if it is not there.
    pub fn rank(self, member: &[u8]) -> Option<usize> {
        let item = self.by_name().find(member).1?;
        Some(self.by_score().position(self.place(item.other, member)))
    }

    /// Where a member of this score is, or would be.
    fn place(self, score: &[u8], member: &[u8]) -> Place {
        // As a number it compares as its bytes do, and without a call.
        let number = |score: &[u8]| score.first_chunk().copied().map(u64::from_be_bytes);
        let wanted = (number(score), member);
        self.by_score().partition(|item| (number(item.other), item.name) < wanted)
    }

    /// How many members are before an end of a range.
    pub fn position(self, bound: Bound<'_>) -> usize {
        match bound {
            Bound::Start => 0,
            Bound::End => self.len(),
            bound => self.by_score().position(self.by_score().partition(|it| bound.is_behind(it))),
        }
    }

    /// The members from a position on, with their scores.
    pub fn from(self, position: usize) -> impl Iterator<Item = (&'a [u8], f64)> {
        self.by_score().from(self.by_score().place(position)).map(scored)
    }

    /// The members at some positions, in their order, with their scores.
    pub fn all_at(self, positions: impl Iterator<Item = usize>) -> Vec<(&'a [u8], f64)> {
        self.by_score().all_at(positions).into_iter().map(scored).collect()
    }

    /// The members before a position, the last one first.
    pub fn before(self, position: usize) -> impl Iterator<Item = (&'a [u8], f64)> {
        self.by_score().before(self.by_score().place(position)).map(scored)
    }

    /// A step through the members, from a cursor on. One that gets another score meanwhile is met
    /// all the same.
    pub fn scan(self, cursor: u64, count: usize) -> Scanned<(&'a [u8], f64)> {
        let Scanned { cursor, items } = self.by_name().scan(cursor, count);
        Scanned { cursor, items: items.into_iter().map(scored).collect() }
    }
}

impl<'b> SortedMut<'b> {
    /// The sorted set that these blocks are; an empty one where there are none.
    pub fn new(blocks: &'b mut dyn BlocksMut, seed: u64) -> Self {
        Self { blocks, seed }
    }

    /// What it is now.
    pub fn view(&self) -> SortedRef<'_> {
        SortedRef { blocks: self.blocks.view(), seed: self.seed }
    }

    fn by_score(&mut self) -> Leaves<'_> {
        Leaves { blocks: self.blocks, shape: BY_SCORE }
    }

    fn by_name(&mut self) -> Leaves<'_> {
        Leaves { blocks: self.blocks, shape: by_name(self.seed) }
    }

    /// Gives a member a score. The score it had, if it was there.
    pub fn put(&mut self, member: &[u8], score: f64) -> Option<f64> {
        self.put_if(member, score, |_| true)
    }

    /// The same, if `allows` agrees. It is told the score that the member has.
    pub fn put_if(
        &mut self,
        member: &[u8],
        score: f64,
        allows: impl FnOnce(Option<f64>) -> bool,
    ) -> Option<f64> {
        let (view, bytes) = (self.view(), score::to_bytes(score));
        let ((named, found), is_small) = (view.by_name().find(member), view.by_score().is_small());
        let old = found.and_then(|item| Some((*item.other.first_chunk::<SCORE>()?, item.len)));
        let had = old.map(|(old, _)| score::from_bytes(&old));
        if !allows(had) || old.is_some_and(|(old, _)| old == bytes) {
            return had;
        }
        match old {
            Some((_, length)) if is_small => self.by_score().remove(named, length, 1),
            Some((old, length)) => {
                let place = Place { at: named.at + length - SCORE, ..named };
                self.by_name().replace(place, SCORE, &bytes);
                self.take(&old, member);
            }
            None if is_small => {}
            None => self.by_name().insert(named, &Layout::Scored.item(member, &bytes)),
        }
        let place = self.view().place(&bytes, member);
        self.by_score().insert(place, &Layout::Ranked.item(member, &bytes));
        if self.by_score().is_outgrown() {
            self.outgrow();
        }
        had
    }

    /// Takes a member out of the order.
    fn take(&mut self, score: &[u8], member: &[u8]) {
        let view = self.view();
        let place = view.by_score().at_item(view.place(score, member));
        let found = view.by_score().from(place).next().filter(|item| item.name == member);
        if let Some(length) = found.map(|item| item.len) {
            self.by_score().remove(place, length, 1);
        }
    }

    fn outgrow(&mut self) {
        let items = self.by_score().outgrow();
        let named = Layout::Ranked.items(&items);
        let named: Vec<u8> =
            named.flat_map(|item| Layout::Scored.item(item.name, item.other)).collect();
        self.by_score().spread(&items);
        self.by_name().spread(&named);
    }

    /// Removes so many members from a position on.
    pub fn remove_range(&mut self, position: usize, count: usize) {
        let ranked = self.view().by_score();
        let from = |position| ranked.from(ranked.place(position));
        if ranked.is_small() {
            // It has its members only once.
        } else if count > ranked.len() / MANY_PART {
            let own =
                |position| from(position).next().map(|it| (it.other.to_vec(), it.name.to_vec()));
            let (Some(low), high) = (own(position), own(position + count)) else { return };
            let is_before = |item: &Item<'_>, (score, name): &(Vec<u8>, Vec<u8>)| {
                (item.other, item.name) < (score, name)
            };
            self.by_name().remove_where(|it| {
                !is_before(it, &low) && high.as_ref().is_none_or(|high| is_before(it, high))
            });
        } else {
            let names: Vec<Vec<u8>> =
                from(position).take(count).map(|it| it.name.to_vec()).collect();
            for name in names {
                self.by_name().take(&name);
            }
        }
        self.by_score().remove_range(position, count);
        self.by_score().shrink();
    }

    /// Removes a member. The score that it had.
    pub fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let old = self.view().by_name().find(member).1?.other.to_vec();
        if !self.view().by_score().is_small() {
            self.by_name().take(member);
        }
        self.take(&old, member);
        self.by_score().shrink();
        Some(score::from_bytes(&old))
    }
}
