//! The hybrid logical clock (Kulkarni et al., 2014): its *readings*, also called *stamps*, follow
//! the wall clock and never decrease.
//!
//! A reading has 48 bits. The upper 41 are milliseconds since 2020, which last until 2089. The
//! lower 7 count within a millisecond, and carry into the next one. Each store shard has its own
//! clock under its lock, so that 64 shards stamp without contention.

use crate::types::WallMillis;

/// Bits that count within a millisecond.
const COUNTER_BITS: u32 = 7;
/// 2020-01-01T00:00:00Z.
const EPOCH_MILLIS: u64 = 1_577_836_800_000;
/// The largest reading.
const READING_MAX: u64 = (1 << 48) - 1;
/// The furthest that a peer's stamp may advance this clock past the wall clock.
pub const DRAG_MAX_MILLIS: u64 = 500;

/// Returns the lowest reading of a millisecond.
pub const fn reading_at(wall: WallMillis) -> u64 {
    let millis = wall.0.saturating_sub(EPOCH_MILLIS);
    if millis > READING_MAX >> COUNTER_BITS { READING_MAX } else { millis << COUNTER_BITS }
}

/// Returns the millisecond of a reading.
pub const fn wall_of(reading: u64) -> WallMillis {
    WallMillis((reading >> COUNTER_BITS) + EPOCH_MILLIS)
}

/// A clock with strictly increasing readings.
#[derive(Clone, Debug, Default)]
pub struct Hlc {
    /// The highest timestamp of a write that was issued or observed.
    newest_write: u64,
    last: u64,
}

impl Hlc {
    /// Creates a clock whose readings are above `floor`, the high-water mark of an earlier run.
    pub const fn starting_above(floor: u64) -> Self {
        Self { newest_write: 0, last: floor }
    }

    /// Returns the next reading: above every earlier one, above `above`, and not behind the wall
    /// clock.
    pub fn tick(&mut self, wall: WallMillis, above: u64) -> u64 {
        let next = self.last.max(above).saturating_add(1).max(reading_at(wall));
        self.last = next.min(READING_MAX);
        self.newest_write = self.last;
        self.last
    }

    /// Advances the clock to a peer's stamp, but at most to 500 ms (`DRAG_MAX_MILLIS`) past the
    /// wall clock. Later readings are therefore above every stamp within that limit. Returns
    /// whether the stamp exceeded the limit.
    pub fn observe(&mut self, wall: WallMillis, remote: u64) -> bool {
        self.newest_write = self.newest_write.max(remote);
        self.advance(wall, remote)
    }

    /// Returns the highest timestamp of a write that was issued or observed; 0 if there was none.
    pub const fn newest_write(&self) -> u64 {
        self.newest_write
    }

    /// Like [`Self::observe`], for a reading that belongs to no write.
    #[inline]
    pub fn advance(&mut self, wall: WallMillis, remote: u64) -> bool {
        let ceiling = reading_at(wall.saturating_add(DRAG_MAX_MILLIS));
        self.last = self.last.max(remote.min(ceiling));
        remote > ceiling
    }

    /// Returns the highest reading issued or observed.
    pub const fn newest(&self) -> u64 {
        self.last
    }

    /// Returns the highest reading issued or observed, or the wall clock's if that is higher.
    pub fn last(&self, wall: WallMillis) -> u64 {
        self.last.max(reading_at(wall))
    }

    /// Returns the milliseconds by which the last reading is ahead of the wall clock.
    pub const fn ahead_millis(&self, wall: WallMillis) -> u64 {
        wall_of(self.last).saturating_since(wall)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn readings_only_grow(walls in proptest::collection::vec(0u64..1 << 41, 1..100)) {
            let mut clock = Hlc::default();
            let mut last = 0;
            for wall in walls {
                let reading = clock.tick(WallMillis(wall), 0);
                prop_assert!(reading > last);
                prop_assert!(reading >= reading_at(WallMillis(wall)));
                last = reading;
            }
        }
    }

    #[test]
    fn a_peer_far_ahead_pulls_the_clock_only_a_little() {
        let wall = WallMillis(EPOCH_MILLIS + 1_000_000);
        let mut clock = Hlc::default();
        assert!(clock.observe(wall, reading_at(wall.saturating_add(60_000))));
        assert_eq!(clock.ahead_millis(wall), DRAG_MAX_MILLIS);
        assert!(!clock.observe(wall, reading_at(wall.saturating_add(100))));
    }

    #[test]
    fn a_reading_names_its_millisecond() {
        let wall = WallMillis(1_795_000_000_123);
        assert_eq!(wall_of(reading_at(wall)), wall);
    }
}
