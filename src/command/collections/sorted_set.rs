//! Sorted sets: members ordered by score, and by their bytes at equal scores.

use chickadee_base::types::{BlocksMut, BlocksRef};

use super::item::{Item, Layout, SCORE};
use super::leaves::Leaves;
use super::members::Scanned;
use super::sample::Draw;
use super::score;
use super::sequence::{ItemOrder, Location, MAIN, Sequence, SequenceShape};

const BY_SCORE: SequenceShape =
    SequenceShape { layout: Layout::Ranked, tables: MAIN, order: ItemOrder::Positional };

/// When more than 1/N of the members are removed, walking all of them is faster than looking up
/// each removed member. This constant is N.
const BULK_REMOVAL_DIVISOR: usize = 32;

/// Returns the shape of the index that finds a member's score by its *name*, the member's bytes.
/// Only a large sorted set has this index. A small one keeps all its members in one block.
pub(super) const fn by_name(seed: u64) -> SequenceShape {
    SequenceShape { layout: Layout::Scored, tables: 4, order: ItemOrder::Hashed(seed) }
}

/// A read-only view of a sorted set.
#[derive(Clone, Copy, Debug)]
pub struct SortedRef<'a> {
    blocks: BlocksRef<'a>,
    seed: u64,
}

/// A mutable view of a sorted set.
pub struct SortedMut<'b> {
    blocks: &'b mut dyn BlocksMut,
    seed: u64,
}

/// One end of a range.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Bound<'a> {
    /// Before everything.
    Start,
    /// Before all members of a score.
    Score(f64),
    /// After all members of a score.
    BehindScore(f64),
    /// Before the member with these bytes, in lexicographic order. Meaningful only if all members
    /// have the same score.
    Member(&'a [u8]),
    /// After the member with these bytes, in lexicographic order. Meaningful only if all members
    /// have the same score.
    BehindMember(&'a [u8]),
    /// After everything.
    End,
}

impl Bound<'_> {
    /// Returns whether the bound is after an item.
    fn is_after(&self, item: &Item<'_>) -> bool {
        match self {
            Self::Start => false,
            Self::Score(score) => *item.payload < score::to_bytes(*score)[..],
            Self::BehindScore(score) => *item.payload <= score::to_bytes(*score)[..],
            Self::Member(member) => item.name < *member,
            Self::BehindMember(member) => item.name <= *member,
            Self::End => true,
        }
    }
}

fn scored(item: Item<'_>) -> (&[u8], f64) {
    (item.name, score::from_bytes(item.payload))
}

/// Encodes items of the sequence by score for the index by name.
fn as_scored(ranked: &[u8]) -> Vec<u8> {
    let mut items = Vec::with_capacity(ranked.len());
    Layout::Ranked.items(ranked).for_each(|it| Layout::Scored.put(&mut items, it.name, it.payload));
    items
}

impl<'a> SortedRef<'a> {
    /// Interprets `blocks` as a sorted set. `seed` is the cluster's hash seed.
    pub const fn new(blocks: BlocksRef<'a>, seed: u64) -> Self {
        Self { blocks, seed }
    }

    fn by_score(self) -> Sequence<'a> {
        Sequence::new(self.blocks, BY_SCORE)
    }

    /// Returns the sequence for lookups by name. A small sorted set has only the sequence ordered
    /// by score.
    fn by_name(self) -> Sequence<'a> {
        let shape = if self.by_score().is_small() { BY_SCORE } else { by_name(self.seed) };
        Sequence::new(self.blocks, shape)
    }

    /// Returns the number of members.
    pub fn len(self) -> usize {
        self.by_score().len()
    }

    /// Returns whether there are no members.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the score of a member.
    pub(crate) fn score(self, member: &[u8]) -> Option<f64> {
        self.by_name().find(member).1.map(|item| score::from_bytes(item.payload))
    }

    /// Returns the number of members before `member`; `None` if it is absent.
    pub(crate) fn rank(self, member: &[u8]) -> Option<usize> {
        let item = self.by_name().find(member).1?;
        Some(self.by_score().position(self.locate(item.payload, member)))
    }

    /// Returns the location (block and byte offset) at which a member with this score is or would
    /// be.
    fn locate(self, score: &[u8], member: &[u8]) -> Location {
        // A big-endian integer compares like its bytes, without a call to `memcmp`.
        let number = |score: &[u8]| score.first_chunk().copied().map(u64::from_be_bytes);
        let wanted = (number(score), member);
        self.by_score().partition(|item| (number(item.payload), item.name) < wanted)
    }

    /// Returns the number of members before a bound.
    pub(crate) fn position(self, bound: Bound<'_>) -> usize {
        match bound {
            Bound::Start => 0,
            Bound::End => self.len(),
            bound => self.by_score().position(self.by_score().partition(|it| bound.is_after(it))),
        }
    }

    /// Iterates over the members and their scores from a position.
    pub fn from(self, position: usize) -> impl Iterator<Item = (&'a [u8], f64)> {
        self.by_score().from(self.by_score().locate(position)).map(scored)
    }

    /// Returns the members at `positions` with their scores, in that order.
    pub(crate) fn all_at(self, positions: impl Iterator<Item = usize>) -> Vec<(&'a [u8], f64)> {
        self.by_score().all_at(positions).into_iter().map(scored).collect()
    }

    /// Draws a few members at random. Returns `None` if drawing positions is cheaper.
    pub(crate) fn sample(self, draw: Draw<'_>) -> Option<Vec<(&'a [u8], f64)>> {
        Some(self.by_name().sample(draw, |_| true)?.into_iter().map(scored).collect())
    }

    /// Iterates backwards over the members and their scores before a position.
    pub fn before(self, position: usize) -> impl Iterator<Item = (&'a [u8], f64)> {
        self.by_score().before(self.by_score().locate(position)).map(scored)
    }

    /// Takes one step of a scan over the members. A member whose score changes during the scan is
    /// still returned by one of its steps.
    pub(crate) fn scan(self, cursor: u64, count: usize) -> Scanned<(&'a [u8], f64)> {
        let mut members = self.by_name();
        // A cursor is a hash, even if the set has become small during the scan.
        members.shape.order = ItemOrder::Hashed(self.seed);
        let Scanned { cursor, items } = members.scan(cursor, count);
        Scanned { cursor, items: items.into_iter().map(scored).collect() }
    }
}

impl<'b> SortedMut<'b> {
    /// Interprets `blocks` as a sorted set. An empty `blocks` is an empty sorted set.
    pub fn new(blocks: &'b mut dyn BlocksMut, seed: u64) -> Self {
        Self { blocks, seed }
    }

    /// Returns a read-only view.
    pub(crate) fn view(&self) -> SortedRef<'_> {
        SortedRef { blocks: self.blocks.view(), seed: self.seed }
    }

    fn by_score(&mut self) -> Leaves<'_> {
        Leaves { blocks: self.blocks, shape: BY_SCORE }
    }

    fn by_name(&mut self) -> Leaves<'_> {
        Leaves { blocks: self.blocks, shape: by_name(self.seed) }
    }

    /// Sets the score of a member. Returns its previous score.
    pub fn put(&mut self, member: &[u8], score: f64) -> Option<f64> {
        self.put_if(member, score, |_| true)
    }

    /// Like [`SortedMut::put`], but sets the score only if `allows` accepts the member's current
    /// score, which is `None` for a new member. Returns the previous score in either case.
    pub(crate) fn put_if(
        &mut self,
        member: &[u8],
        score: f64,
        allows: impl FnOnce(Option<f64>) -> bool,
    ) -> Option<f64> {
        let view = self.view();
        let bytes = score::to_bytes(score);
        let (named, found) = view.by_name().find(member);
        let is_small = view.by_score().is_small();
        let old = found.and_then(|item| Some((*item.payload.first_chunk::<SCORE>()?, item.len)));
        let old_score = old.map(|(old, _)| score::from_bytes(&old));
        if !allows(old_score) || old.is_some_and(|(old, _)| old == bytes) {
            return old_score;
        }
        match old {
            Some((_, length)) if is_small => self.by_score().remove(named, length, 1),
            Some((old, length)) => {
                let location = Location { at: named.at + length - SCORE, ..named };
                self.by_name().replace(location, SCORE, &bytes);
                self.take(&old, member);
            }
            None if is_small => {}
            None => self.by_name().insert(named, &Layout::Scored.item(member, &bytes)),
        }
        let location = self.view().locate(&bytes, member);
        self.by_score().insert(location, &Layout::Ranked.item(member, &bytes));
        if self.by_score().is_outgrown() {
            self.outgrow();
        }
        old_score
    }

    /// Removes a member from the sequence ordered by score.
    fn take(&mut self, score: &[u8], member: &[u8]) {
        let view = self.view();
        let location = view.by_score().at_item(view.locate(score, member));
        let found = view.by_score().from(location).next().filter(|item| item.name == member);
        if let Some(length) = found.map(|item| item.len) {
            self.by_score().remove(location, length, 1);
        }
    }

    fn outgrow(&mut self) {
        let items = self.by_score().outgrow();
        self.by_score().spread(&items);
        self.by_name().spread(&as_scored(&items));
    }

    /// Stores distinct members in an empty sorted set, faster than one by one.
    pub(crate) fn fill<'m>(&mut self, members: impl Iterator<Item = (&'m [u8], f64)>) {
        let ranked = |(member, score)| (u64::from_be_bytes(score::to_bytes(score)), member);
        let mut members: Vec<(u64, &[u8])> = members.map(ranked).collect();
        members.sort_unstable();
        let mut items = Vec::new();
        for (score, member) in members {
            Layout::Ranked.put(&mut items, member, &score.to_be_bytes());
        }
        self.by_score().fill(&items);
        if !self.view().by_score().is_small() {
            self.by_name().fill_leaves(&as_scored(&items));
        }
    }

    /// Removes `count` members starting at a position.
    pub(crate) fn remove_range(&mut self, position: usize, count: usize) {
        let ranked = self.view().by_score();
        let from = |position| ranked.from(ranked.locate(position));
        if ranked.is_small() {
            // A small sorted set has no index by name, so there is nothing to update.
        } else if count > ranked.len() / BULK_REMOVAL_DIVISOR {
            let own =
                |position| from(position).next().map(|it| (it.payload.to_vec(), it.name.to_vec()));
            let (Some(low), high) = (own(position), own(position + count)) else { return };
            let is_before = |item: &Item<'_>, (score, name): &(Vec<u8>, Vec<u8>)| {
                (item.payload, item.name) < (score, name)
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

    /// Removes a member. Returns its score.
    pub(crate) fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let old = self.view().by_name().find(member).1?.payload.to_vec();
        if !self.view().by_score().is_small() {
            self.by_name().take(member);
        }
        self.take(&old, member);
        self.by_score().shrink();
        Some(score::from_bytes(&old))
    }
}
