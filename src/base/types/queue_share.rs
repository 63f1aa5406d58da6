//! The division of a cache between the *small* queue of new entries and the *main* queue of used
//! ones. The store and its simulated miniatures follow the same rules.
//!
//! A key *returns* if it is requested soon after its eviction. Each return moves the small queue's
//! *target* size in favour of the queue that lost the key. As in ARC (Megiddo and Modha, FAST
//! 2003), a return weighs more if its queue evicts less. So the target settles where the victims of
//! both queues are equally likely to return. The keys of a scan never return, and win no memory.
//!
//! Threads may overwrite each other's updates. That loses one small step, so no lock is needed.
//!
//! New keys get 10 to 95 % of the memory. A scan does not raise that share, so it leaves the keys
//! in use that fit into the rest.
//!
//! # Decision: the share for new keys follows the misses
//!
//! S3-FIFO gives new keys a tenth of the memory, and keeps the rest until other keys earn it. Here
//! a request for a recently evicted key enlarges the queue that lost it, and the main queue also
//! ages without new entries. The price: a miss reads the ghost queue, and a loop over slightly more
//! keys than fit gets fewer hits.
//!
//! *Rejected:* aging alone, which is either too slow for a moving working set or too fast for a
//! stable one. Equal steps for both queues, which drift towards LRU under stable popularity.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The use count that always promotes an entry from the small queue to the main queue.
pub const PROMOTING_USES: u8 = 2;
/// An entry of the main queue is examined at the latest when this many times the cache's size has
/// been evicted. Less would let a shorter scan flush the keys that are not read during it.
pub const TURNOVERS_MAX: u64 = 4;
/// The lowest target, in per cent of both queues.
const TARGET_PERCENT_MIN: u64 = 10;
/// The highest target, in per cent of both queues.
const TARGET_PERCENT_MAX: u64 = 95;
/// Returns raise the target at most this many per cent of both queues above the small queue's size.
/// Otherwise a burst of misses would hand the main queue's memory to a later scan.
const LEAD_PERCENT_MAX: u64 = 20;
/// The small queue's size, in per cent of both queues, above which one use promotes an entry.
const LARGE_PERCENT: u64 = 20;
/// The number of entries by which a return of the lowest weight moves the target.
const STEP_ENTRIES: u64 = 8;
/// The highest weight of a return.
const WEIGHT_MAX: u64 = 32;
/// The target falls by 1/N of the bytes that the small queue evicts, so that it does not outlast
/// the workload that raised it.
const DECAY_DIVISOR: u64 = 16;

/// One of the two queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// The queue of new keys.
    Small,
    /// The queue of keys that were used again.
    Main,
}

/// The small queue's share of a cache. All fields are in bytes.
#[derive(Debug, Default)]
pub struct QueueShare {
    target: AtomicU64,
    small: AtomicU64,
    total: AtomicU64,
    /// The recent evictions from each [`Tier`].
    evicted: [AtomicU64; 2],
}

impl QueueShare {
    fn percent(&self, percent: u64) -> u64 {
        self.total.load(Relaxed) * percent / 100
    }

    fn target(&self) -> u64 {
        let target = self.target.load(Relaxed);
        target.max(self.percent(TARGET_PERCENT_MIN)).min(self.percent(TARGET_PERCENT_MAX))
    }

    /// Records the sizes of the queues, and returns the one that exceeds its share.
    pub fn choose(&self, [small, main]: [u64; 2]) -> Tier {
        self.small.store(small, Relaxed);
        self.total.store(small + main, Relaxed);
        if small >= self.target().max(1) { Tier::Small } else { Tier::Main }
    }

    /// Returns whether one use promotes an entry. In a short queue, that use has closely followed
    /// the write, and says little about later ones.
    pub fn promotes_early(&self) -> bool {
        self.small.load(Relaxed) > self.percent(LARGE_PERCENT)
    }

    /// Records that a queue has evicted `bytes`.
    pub fn note_eviction(&self, tier: Tier, bytes: u64) {
        let mut evicted = self.evicted.each_ref().map(|it| it.load(Relaxed));
        evicted[tier as usize] += bytes;
        let divisor = if evicted.iter().sum::<u64>() > self.total.load(Relaxed) { 2 } else { 1 };
        for (stored, recent) in self.evicted.iter().zip(evicted) {
            stored.store(recent / divisor, Relaxed);
        }
        if tier == Tier::Small {
            self.target.store(self.target().saturating_sub(bytes / DECAY_DIVISOR), Relaxed);
        }
    }

    /// Records the return of a key that `tier` has evicted. Entries have `mean_bytes` on average.
    pub fn note_return(&self, tier: Tier, mean_bytes: u64) {
        let [small, main] = self.evicted.each_ref().map(|it| it.load(Relaxed).max(1));
        let step = |own: u64, other: u64| {
            mean_bytes * (STEP_ENTRIES * other / own).clamp(STEP_ENTRIES, STEP_ENTRIES * WEIGHT_MAX)
        };
        let target = match tier {
            Tier::Small => self.target() + step(small, main),
            Tier::Main => self.target().saturating_sub(step(main, small)),
        };
        let highest = self.small.load(Relaxed) + self.percent(LEAD_PERCENT_MAX);
        self.target.store(target.min(highest), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_move_the_target_within_its_bounds() {
        let share = QueueShare::default();
        assert_eq!(share.choose([1_000, 9_000]), Tier::Small);
        share.note_eviction(Tier::Small, 400);
        share.note_eviction(Tier::Main, 100);
        let target_after = |tier, returns| {
            (0..returns).for_each(|_| share.note_return(tier, 10));
            share.target()
        };
        assert_eq!(target_after(Tier::Small, 5), 1_400);
        assert_eq!(target_after(Tier::Main, 1), 1_080, "the main queue evicts a quarter as much");
        assert_eq!(target_after(Tier::Small, 1_000), 3_000);
        assert_eq!(share.choose([2_000, 8_000]), Tier::Main);
        assert_eq!(target_after(Tier::Main, 1_000), 1_000);
    }
}
