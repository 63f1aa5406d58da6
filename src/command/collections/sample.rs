//! Draws a few items of a large collection at random, without summing the counts of its leaves.

use std::collections::BTreeSet;

use super::item::Item;
use super::sequence::Sequence;

/// The fewest leaves for each drawn item. With fewer, it is cheaper to draw positions.
const LEAVES_PER_ITEM: usize = 16;
/// The multiple of the average leaf up to which the items of a leaf have their full chance.
const FAIR_SPREAD: usize = 4;
/// The attempts for each item after which a draw gives up, as when most fields have expired.
const ATTEMPTS: usize = 128;

/// A request for random items.
pub(crate) struct Draw<'r> {
    pub(crate) count: usize,
    pub(crate) is_distinct: bool,
    /// Returns a random number below its argument.
    pub(crate) below: &'r mut dyn FnMut(usize) -> usize,
}

impl<'a> Sequence<'a> {
    /// Draws items that satisfy `is_live`, by rejection sampling: a random leaf is accepted in
    /// proportion to its items. Returns `None` if the caller should draw positions instead.
    pub(super) fn sample(
        self,
        Draw { count, is_distinct, below }: Draw<'_>,
        is_live: impl Fn(&Item<'a>) -> bool,
    ) -> Option<Vec<Item<'a>>> {
        let leaves = self.leaves();
        if count == 0 || count > leaves / LEAVES_PER_ITEM {
            return None;
        }
        let layout = self.shape.layout;
        let bound = (FAIR_SPREAD * self.len().div_ceil(leaves)).min(self.shape.leaf_items());
        let mut seen = BTreeSet::new();
        let mut drawn = Vec::with_capacity(count);
        for _ in 0..count * ATTEMPTS {
            let leaf = below(leaves);
            let items = self.count(leaf);
            let nth = below(bound.max(items));
            if nth >= items || is_distinct && !seen.insert((leaf, nth)) {
                continue;
            }
            // A leaf that a transaction has not loaded counts too, so that it asks for no others.
            let item = layout.items(self.leaf(leaf)).nth(nth);
            if item.as_ref().is_none_or(&is_live) {
                drawn.push(item);
            }
            if drawn.len() == count {
                return Some(drawn.into_iter().flatten().collect());
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::OwnBlocks;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::collections::SetMut;

    #[test]
    fn members_of_full_and_of_sparse_leaves_are_equally_likely() {
        let mut blocks = OwnBlocks::default();
        let mut set = SetMut::new(&mut blocks, 7);
        for number in 0..250_u8 {
            set.add(&vec![number; if number % 4 == 0 { 1_500 } else { 100 }]);
        }
        let mut rng = StdRng::seed_from_u64(1);
        let mut hits = [0; 250];
        for _ in 0..25_000 {
            let below = &mut |bound| rng.random_range(0..bound);
            let drawn = set.view().sample(Draw { count: 2, is_distinct: true, below }).unwrap();
            assert_ne!(drawn[0], drawn[1]);
            for member in drawn {
                hits[usize::from(member[0])] += 1;
            }
        }
        assert!(hits.iter().all(|count| (140..260).contains(count)), "{hits:?}");
    }
}
