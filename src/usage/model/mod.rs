//! Estimates the hit ratio that the cache would have with less or more memory.
//!
//! The model *tracks* the keys whose fingerprint is below a threshold, and sees all operations on
//! them (SHARDS: Waldspurger et al., "Efficient MRC construction with SHARDS", FAST 2015). It runs
//! them through one simulated cache (a `miniature`) for each memory size, scaled down by the share
//! of tracked keys. To calibrate the result, the misses of every miniature are multiplied by one
//! ratio: the real cache's misses divided by those of the miniature for the actual size.
//!
//! The model assumes that an application writes a key after a read of that key has missed. The
//! share of tracked keys is halved whenever they need too much memory or too much CPU time.

mod miniature;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use chickadee_base::types::WallMillis;
use chickadee_peer::wire::usage::MissCurve;
use miniature::Miniature;

use super::log::Outcome;

/// The simulated sizes, as multiples of the memory limit.
pub const MEMORY_FACTORS: [f64; 4] = [0.25, 0.5, 1.0, 2.0];
/// The same sizes in quarters of the limit.
const QUARTERS: [u64; 4] = [1, 2, 4, 8];
/// The index of the actual size.
const ACTUAL: usize = 2;

/// The highest number of tracked keys.
const KEYS_MAX: usize = 8_192;
/// At first, one in 2^`FIRST_SHIFT` keys is tracked.
const FIRST_SHIFT: u32 = 2;
/// The operations per second on tracked keys above which fewer keys are tracked.
const EVENTS_PER_SECOND_MAX: u64 = 5_000;
/// Exceeding `EVENTS_PER_SECOND_MAX` halves the share of tracked keys, down to one in
/// 2^`AFFORDABLE_SHIFT` keys. It lowers the share further only while more than a quarter of
/// `KEYS_MAX` keys are tracked, because too few keys would not represent the cache.
const AFFORDABLE_SHIFT: u32 = 5;
/// The lowest number of operations between two periodic calls of `CacheModel::sweep`.
const SWEEP_INTERVAL_MIN: usize = 64;
/// The interval at which the counts of reads and misses are halved.
const HALF_LIFE_MILLIS: u64 = 60_000;

/// Returns the fingerprint of a key: the low half of its hash.
pub const fn fingerprint(key_hash: u64) -> u32 {
    (key_hash & 0xffff_ffff) as u32
}

/// A live value in the real store.
#[derive(Clone, Copy, Debug)]
pub struct StoredValue {
    /// The memory that it takes.
    pub bytes: u32,
    /// Its expiry, if it has one.
    pub expires_at: Option<WallMillis>,
}

/// The state of a tracked key that all miniatures share.
#[derive(Clone, Copy, Debug, Default)]
struct TrackedKey {
    /// Its index in the miniatures.
    index: u16,
    /// The time to live of its last write, in milliseconds.
    ttl: Option<u32>,
    /// Whether the real cache has missed it and not stored it since.
    awaits_fill: bool,
}

/// The model of one node's cache.
#[derive(Debug, Default)]
pub struct CacheModel {
    /// The number of times that the share of tracked keys was halved.
    halvings: u32,
    /// The tracked keys, by fingerprint.
    keys: BTreeMap<u32, TrackedKey>,
    vacant_indexes: Vec<u16>,
    miniatures: [Miniature; 4],
    /// The bytes that the real cache has for the values of its primary slots.
    capacity: u64,
    events_since_sweep: usize,
    /// The current second, and the number of tracked operations in it.
    second: u64,
    events_in_second: u64,
    /// When the counts below were last halved.
    aged_at: WallMillis,
    /// The estimated reads and misses of the real cache.
    reads: u64,
    misses: u64,
    /// The reads of tracked keys.
    tracked_reads: u64,
    /// The misses of each miniature, scaled to all keys.
    simulated_misses: [u64; 4],
    /// The total of the real misses that twice the memory would have avoided, in thousandths.
    avoidable_misses: u64,
}

impl CacheModel {
    const fn shift(&self) -> u32 {
        FIRST_SHIFT + self.halvings
    }

    /// Returns the highest fingerprint that is tracked.
    pub const fn threshold(&self) -> u32 {
        u32::MAX.unbounded_shr(self.shift())
    }

    /// Updates the capacity of the real cache with a noisy estimate in bytes; 0 is no estimate.
    pub const fn observe_capacity(&mut self, bytes: u64) {
        if self.capacity == 0 {
            self.capacity = bytes;
        } else if bytes > 0 {
            self.capacity = self.capacity - self.capacity / 64 + bytes / 64;
        }
    }

    /// Counts a sample of the operations on all keys.
    pub fn count(&mut self, outcome: Outcome, weight: u32, now: WallMillis) {
        self.age(now);
        let counts = outcome.counts(weight.into());
        self.reads += counts.hits + counts.misses;
        self.misses += counts.misses;
        let [.., actual, twice] = self.simulated_misses;
        let avoidable = counts.misses.saturating_mul(actual.saturating_sub(twice) * 1_000);
        self.avoidable_misses += avoidable / actual.max(1);
    }

    /// Returns the estimated misses since the start that twice the memory would have avoided.
    pub const fn avoidable_misses(&self) -> u64 {
        self.avoidable_misses / 1_000
    }

    /// Simulates a read of a tracked key. `found` is the value that the read found in the real
    /// cache.
    pub fn read(&mut self, fingerprint: u32, found: Option<StoredValue>, now: WallMillis) {
        let Some(key) = self.track(fingerprint, now) else { return };
        key.awaits_fill = found.is_none();
        let TrackedKey { index, ttl, .. } = *key;
        let scale = 1 << self.shift();
        self.tracked_reads += 1;
        for (size, miniature) in self.miniatures.iter_mut().enumerate() {
            if miniature.read(index, now) {
                continue;
            }
            self.simulated_misses[size] += scale;
            // If the real cache had a hit, the application does not write the key. At this size the
            // read missed, so simulate the write that would have followed.
            if let Some(value) = found {
                let expires_at = ttl.map(|ttl| now.saturating_add(ttl.into())).or(value.expires_at);
                miniature.write(index, StoredValue { expires_at, ..value });
            }
        }
        self.evict(now);
    }

    /// Simulates a write of a tracked key, which left `value` in the real cache.
    pub fn write(&mut self, fingerprint: u32, value: Option<StoredValue>, now: WallMillis) {
        let Some(key) = self.track(fingerprint, now) else { return };
        let is_fill = std::mem::take(&mut key.awaits_fill);
        let ttl = value.and_then(|it| it.expires_at).map(|at| at.saturating_since(now));
        key.ttl = ttl.and_then(|ttl| u32::try_from(ttl).ok());
        let index = key.index;
        for miniature in &mut self.miniatures {
            match value {
                None => miniature.remove(index),
                // This write follows a miss in the real cache. At this size that read would have
                // hit, so the write would not have happened.
                Some(_) if is_fill && miniature.holds(index, now) => {}
                Some(value) => miniature.write(index, value),
            }
        }
        self.evict(now);
    }

    /// Returns the recent reads, and their misses at each size.
    pub fn curve(&mut self, now: WallMillis) -> MissCurve {
        self.age(now);
        let simulated = self.simulated_misses;
        let mut misses = simulated.map(|at_size| match simulated[ACTUAL] {
            0 => self.misses + at_size,
            at_actual => {
                let scaled = u128::from(self.misses) * u128::from(at_size) / u128::from(at_actual);
                u64::try_from(scaled).unwrap_or(u64::MAX)
            }
        });
        // A larger cache never has more misses, but with few tracked keys the estimate can say
        // otherwise by chance.
        for size in (0..ACTUAL).rev() {
            misses[size] = misses[size].max(misses[size + 1]).min(self.reads);
        }
        for size in ACTUAL + 1..misses.len() {
            misses[size] = misses[size].min(misses[size - 1]);
        }
        MissCurve { reads: self.reads, tracked_reads: self.tracked_reads, misses }
    }

    /// Returns the state of a key, or `None` if it is not tracked any more.
    fn track(&mut self, fingerprint: u32, now: WallMillis) -> Option<&mut TrackedKey> {
        self.age(now);
        self.limit_cost(now);
        if fingerprint > self.threshold() {
            return None;
        }
        let unused = u16::try_from(self.keys.len()).unwrap_or(u16::MAX);
        let new_key = || TrackedKey {
            index: self.vacant_indexes.pop().unwrap_or(unused),
            ..TrackedKey::default()
        };
        Some(self.keys.entry(fingerprint).or_insert_with(new_key))
    }

    /// Counts an operation, and keeps the memory and the CPU time of the model bounded.
    fn limit_cost(&mut self, now: WallMillis) {
        if self.second != now.0 / 1_000 {
            self.second = now.0 / 1_000;
            self.events_in_second = 0;
        }
        self.events_in_second += 1;
        self.events_since_sweep += 1;
        if self.events_in_second > EVENTS_PER_SECOND_MAX
            && (self.shift() < AFFORDABLE_SHIFT || self.keys.len() > KEYS_MAX / 4)
        {
            self.events_in_second /= 2;
            self.halvings += 1;
            self.sweep(now);
        }
        let is_due = self.events_since_sweep >= SWEEP_INTERVAL_MIN.max(self.keys.len() / 2);
        if is_due || self.keys.len() >= KEYS_MAX {
            self.sweep(now);
            while self.keys.len() > KEYS_MAX / 8 * 7 {
                self.halvings += 1;
                self.sweep(now);
            }
        }
    }

    /// Removes expired values, and stops tracking the keys that are above the threshold, or that no
    /// miniature has as a live value or in its ghost queue.
    fn sweep(&mut self, now: WallMillis) {
        self.events_since_sweep = 0;
        let threshold = self.threshold();
        let Self { keys, miniatures, vacant_indexes, .. } = self;
        keys.retain(|fingerprint, key| {
            let is_kept = *fingerprint <= threshold
                && miniatures.iter().any(|miniature| miniature.knows(key.index, now));
            if !is_kept {
                for miniature in miniatures.iter_mut() {
                    miniature.forget(key.index);
                }
                vacant_indexes.push(key.index);
            }
            is_kept
        });
        for miniature in miniatures {
            miniature.sweep(now);
        }
    }

    fn evict(&mut self, now: WallMillis) {
        let quarter = (self.capacity / 4) >> self.shift();
        for (miniature, quarters) in self.miniatures.iter_mut().zip(QUARTERS) {
            miniature.shrink_to(quarter.saturating_mul(quarters), now);
        }
    }

    /// Halves the counts once for each half-life that has passed. If at least one has passed, also
    /// doubles the share of tracked keys, provided that the share is below one in
    /// 2^`AFFORDABLE_SHIFT` and few keys are tracked, as after the cache has shrunk.
    fn age(&mut self, now: WallMillis) {
        let half_lives = now.0.abs_diff(self.aged_at.0) / HALF_LIFE_MILLIS;
        if half_lives > 0 {
            self.aged_at = now;
            if self.shift() > AFFORDABLE_SHIFT && self.keys.len() < KEYS_MAX / 16 {
                self.halvings -= 1;
            }
            let shift = u32::try_from(half_lives).unwrap_or(u32::MAX);
            let counts = [&mut self.reads, &mut self.misses, &mut self.tracked_reads];
            for count in counts.into_iter().chain(&mut self.simulated_misses) {
                *count = count.unbounded_shr(shift);
            }
        }
    }
}
