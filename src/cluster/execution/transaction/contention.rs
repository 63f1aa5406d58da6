//! The slots in which this node's transactions recently had to wait.
//!
//! A slot is *busy* if a transaction has to wait for locks there. A transaction normally requests
//! the locks of all its slots at once. To prevent deadlocks, it must release those in higher slots
//! before it waits at a busy slot, so it has held them for nothing and may have blocked others. If
//! a slot is known to be busy, later transactions wait there first, and only then request the
//! higher slots.

use std::sync::atomic::{AtomicU64, Ordering};

use chickadee_base::types::{Slot, WallMillis};

/// Slots that are remembered at a time.
const ENTRIES: usize = 256;
/// How long a slot counts as busy, in milliseconds.
const MEMORY_MILLIS: u64 = 200;
/// The low bits of an element of `Contention` hold the time at which a slot was last found busy,
/// and the high bits hold the slot.
const TIME_BITS: u32 = 48;

/// A set of busy slots. It is lossy: a slot overwrites another one that maps to the same element.
#[derive(Debug)]
pub(crate) struct Contention([AtomicU64; ENTRIES]);

impl Contention {
    pub(crate) const fn new() -> Self {
        Self([const { AtomicU64::new(0) }; ENTRIES])
    }

    pub(crate) fn note_busy(&self, slot: Slot, now: WallMillis) {
        self.0[slot.index() % ENTRIES].store(entry(slot, now), Ordering::Relaxed);
    }

    pub(crate) fn is_busy(&self, slot: Slot, now: WallMillis) -> bool {
        let noted = self.0[slot.index() % ENTRIES].load(Ordering::Relaxed);
        entry(slot, now).wrapping_sub(noted) < MEMORY_MILLIS
    }
}

fn entry(slot: Slot, time: WallMillis) -> u64 {
    u64::from(slot.get()) << TIME_BITS | time.0 & ((1 << TIME_BITS) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_busy_for_a_moment_and_no_other_one_with_it() {
        let contention = Contention::new();
        let now = WallMillis(1_800_000_000_000);
        let [slot, other] = [3, 259].map(Slot::from_hash);
        assert!(!contention.is_busy(slot, now));
        contention.note_busy(slot, now);
        assert!(contention.is_busy(slot, now) && !contention.is_busy(other, now));
        assert!(!contention.is_busy(slot, now.saturating_add(MEMORY_MILLIS)));
    }
}
