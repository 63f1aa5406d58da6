//! Computes the small corrections that give all nodes one time.
//!
//! A node follows the median of the node clocks, within the median of the system clocks. The first
//! makes the nodes agree where the second is a range: with an even number of members, or while one
//! is away. The second keeps them from drifting together.
//!
//! A measurement only bounds a clock, and a node moves no further than the bounds prove necessary.
//! So slow answers move no clock, and each fast one brings the clocks closer.

/// The least and the most milliseconds by which a clock is ahead of this node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OffsetBounds {
    low: i64,
    high: i64,
}

impl OffsetBounds {
    pub(super) const UNKNOWN: Self = Self { low: i64::MIN, high: i64::MAX };

    pub(super) const fn around(offset: i64, error: u64) -> Self {
        Self {
            low: offset.saturating_sub_unsigned(error),
            high: offset.saturating_add_unsigned(error),
        }
    }

    /// Returns the offset within the bounds that is closest to `offset`.
    pub(super) fn closest_to(self, offset: i64) -> i64 {
        offset.clamp(self.low, self.high)
    }

    /// Returns the milliseconds by which the clock certainly differs from this node's.
    pub(super) fn distance(self) -> u64 {
        self.closest_to(0).unsigned_abs()
    }

    /// Returns the bounds of the clock that has `rank` earlier ones.
    fn ranked(clocks: &[Self], rank: usize) -> Self {
        let bound = |of: fn(&Self) -> i64| {
            let mut bounds: Vec<i64> = clocks.iter().map(of).collect();
            bounds.sort_unstable();
            bounds.get(rank).copied().unwrap_or_else(|| of(&Self::UNKNOWN))
        };
        Self { low: bound(|it| it.low), high: bound(|it| it.high) }
    }

    /// Returns the bounds of the middle clock. Of two, it is the earlier one, because a clock that
    /// moves back expires nothing early.
    pub(super) fn lower_median(clocks: &[Self]) -> Self {
        Self::ranked(clocks, clocks.len().saturating_sub(1) / 2)
    }

    /// Returns the bounds of the middle clock, or of all times between the two middle ones.
    pub(super) fn median(clocks: &[Self]) -> Self {
        Self { low: Self::lower_median(clocks).low, ..Self::ranked(clocks, clocks.len() / 2) }
    }
}
