//! Random selection of items by position, for `SPOP`, `SRANDMEMBER` and similar commands.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::collections::BTreeSet;

/// A pseudo-random generator of positions: `SplitMix64` (Steele and others, 2014).
#[derive(Clone, Copy, Debug)]
pub(super) struct Sampler(u64);

impl Sampler {
    pub(super) const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns a position below `len`, or 0 if `len` is 0.
    pub(super) fn below(&mut self, len: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        let scaled = u128::from(mixed).saturating_mul(len as u128) >> u64::BITS;
        usize::try_from(scaled).unwrap_or_default()
    }

    /// Returns `count` distinct positions below `len` in ascending order, or all if there are
    /// fewer.
    pub(super) fn distinct(&mut self, len: usize, count: usize) -> Vec<usize> {
        if count >= len {
            return (0..len).collect();
        }
        // Floyd's algorithm: exactly `count` draws, without retries.
        let mut chosen = BTreeSet::new();
        for top in len.saturating_sub(count)..len {
            let drawn = self.below(top.saturating_add(1));
            if !chosen.insert(drawn) {
                chosen.insert(top);
            }
        }
        chosen.into_iter().collect()
    }
}

/// Splits `count` items into batch sizes. The caller looks up each batch in one pass.
pub(super) fn batches(count: usize) -> impl Iterator<Item = usize> {
    const BATCH: usize = 10_000;
    let whole = count / BATCH;
    std::iter::repeat_n(BATCH, whole).chain([count % BATCH].into_iter().filter(|rest| *rest > 0))
}

/// The maximum number of items that one command draws with repetition. The limit exists because the
/// command blocks other clients while it runs.
pub(super) const REPEATING_MAX: usize = 200_000;

/// The number of items that a client requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SampleSize {
    /// At most this many distinct items.
    Distinct(usize),
    /// Exactly this many items, with repetition.
    Repeating(usize),
}

impl SampleSize {
    /// Returns the size for a client's count, which is negative to allow repetition.
    pub(super) fn of(count: i64) -> Self {
        let size = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
        if count < 0 { Self::Repeating(size) } else { Self::Distinct(size) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_positions_are_equally_likely() {
        let mut sampler = Sampler::new(7);
        let mut hits = [0_u32; 10];
        for _ in 0..10_000 {
            let chosen = sampler.distinct(10, 3);
            assert!(chosen.len() == 3 && chosen.is_sorted());
            for position in chosen {
                if let Some(count) = hits.get_mut(position) {
                    *count += 1;
                }
            }
        }
        assert!(hits.iter().all(|count| (2_700..3_300).contains(count)), "{hits:?}");
        assert_eq!(sampler.distinct(3, 9), [0, 1, 2]);
        assert_eq!(sampler.below(0), 0);
    }
}
