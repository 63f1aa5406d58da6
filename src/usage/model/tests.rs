//! Tests the model's estimates against workloads whose hit ratios are known.

use chickadee_base::types::Draws;
use xxhash_rust::xxh3::xxh3_64;

use super::*;

const VALUE_BYTES: u32 = 100;

/// A simulated cache that sees every key, and the model that estimates its hit ratio from a sample
/// of the keys. The simulated application writes a key after each miss.
struct Replay {
    cache: Miniature,
    capacity: u64,
    model: CacheModel,
    ttl: Option<u64>,
    now: WallMillis,
}

impl Replay {
    fn new(values: u64, ttl: Option<u64>) -> Self {
        let capacity = values * u64::from(VALUE_BYTES);
        let mut model = CacheModel::default();
        model.observe_capacity(capacity);
        Self { cache: Miniature::default(), capacity, model, ttl, now: WallMillis(0) }
    }

    /// Reads from 60,000 keys at 5,000 reads a second for four minutes. Keys with low numbers are
    /// read far more often. Returns the estimated hit ratios in per cent, for four memory sizes in
    /// ascending order. Index `ACTUAL` is the actual size.
    fn run(mut self) -> [u64; 4] {
        let mut draws = Draws::new(3);
        for number in 0..1_200_000 {
            self.now = WallMillis(number / 5);
            let key = (0..3).fold(60_000, |range, _| (range * (draws.draw() >> 32)) >> 32);
            self.get_or_set(u16::try_from(key).unwrap());
            assert!(self.model.keys.len() <= KEYS_MAX);
        }
        let curve = self.model.curve(self.now);
        curve.misses.map(|misses| 100 - misses * 100 / curve.reads)
    }

    fn get_or_set(&mut self, key: u16) {
        let now = self.now;
        let expires_at = self.ttl.map(|ttl| now.saturating_add(ttl));
        let value = StoredValue { bytes: VALUE_BYTES, expires_at };
        let fingerprint = fingerprint(xxh3_64(&key.to_le_bytes()));
        let is_tracked = fingerprint <= self.model.threshold();
        let is_hit = self.cache.read(key, now);
        self.model.count(if is_hit { Outcome::Hit } else { Outcome::Miss }, 1, now);
        if is_tracked {
            self.model.read(fingerprint, is_hit.then_some(value), now);
        }
        if !is_hit {
            self.cache.write(key, value);
            self.cache.shrink_to(self.capacity, now);
        }
        if !is_hit && is_tracked {
            self.model.write(fingerprint, Some(value), now);
        }
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_estimates_match_runs_with_half_and_twice_the_memory() {
    let [half, actual, twice] = [5_000, 10_000, 20_000].map(|it| Replay::new(it, None).run());
    assert!(half[ACTUAL] + 20 < twice[ACTUAL], "{half:?} {twice:?}");
    assert!(actual[ACTUAL - 1].abs_diff(half[ACTUAL]) <= 3, "{actual:?} {half:?}");
    assert!(actual[ACTUAL + 1].abs_diff(twice[ACTUAL]) <= 3, "{actual:?} {twice:?}");
}

#[test]
fn more_memory_does_not_help_if_keys_expire_first() {
    let ratios = Replay::new(60_000, Some(1_000)).run();
    assert!(ratios[ACTUAL] < 60 && ratios.iter().all(|it| *it == ratios[ACTUAL]), "{ratios:?}");
}

#[test]
fn only_the_misses_of_keys_that_return_are_avoidable() {
    let mut once = Replay::new(1_000, None);
    let mut repeated = Replay::new(1_000, None);
    let mut draws = Draws::new(3);
    for number in 0..20_000 {
        once.get_or_set(number);
        repeated.get_or_set(u16::try_from((draws.draw() >> 32) % 2_000).unwrap());
    }
    assert_eq!(once.model.avoidable_misses(), 0);
    // Half of the reads miss, and 2,000 of those are the first of their keys.
    let avoidable = repeated.model.avoidable_misses();
    assert!((4_000..9_000).contains(&avoidable), "{avoidable}");
}

#[test]
fn a_high_rate_lowers_the_share_of_tracked_keys() {
    let mut model = CacheModel::default();
    (0..200_000).for_each(|_| model.read(0, None, WallMillis(0)));
    assert_eq!(model.threshold(), u32::MAX >> AFFORDABLE_SHIFT);
}

#[test]
fn the_share_of_tracked_keys_recovers_when_few_keys_are_left() {
    let mut model = CacheModel { halvings: 12, ..CacheModel::default() };
    for minute in 1..20 {
        model.curve(WallMillis(minute * HALF_LIFE_MILLIS));
    }
    assert_eq!(model.shift(), AFFORDABLE_SHIFT);
}
