//! The time at which each key last changed, by which a coordinator tells whether the reads of one
//! round show one instant.
//!
//! Keys share the entries of a table by hash, so a key can only seem younger than it is. Versions
//! would be too coarse, and a deleted key has none. Nothing is recorded until the first such round.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use chickadee_base::types::Instant;
use chickadee_system::runtime::clock::Clock;

/// The size of the table. At 100,000 writes a second, one read in 300 seems younger than 1 ms.
const ENTRIES: usize = 32 * 1024;

/// Microseconds of the monotonic clock. A write stores them under the lock of its key's shard, and
/// a read takes that lock before it loads them.
#[derive(Default)]
pub(crate) struct ChangeTimes {
    by_hash: OnceLock<Box<[AtomicU64]>>,
    /// The last time at which any key may have changed.
    all: AtomicU64,
}

fn micros(time: Instant) -> u64 {
    u64::try_from(time.since_origin().as_micros()).unwrap_or(u64::MAX)
}

const fn index_of(hash: u64) -> usize {
    (hash >> 8) as usize % ENTRIES
}

impl ChangeTimes {
    /// Records a change of the key with this hash of the store.
    #[inline]
    pub(crate) fn note(&self, hash: u64, clock: &dyn Clock) {
        if let Some(table) = self.by_hash.get() {
            table[index_of(hash)].fetch_max(micros(clock.now()), Ordering::Relaxed);
        }
    }

    /// Records that any key may have changed, as by a flush or a new role.
    pub(crate) fn note_all(&self, clock: &dyn Clock) {
        self.all.fetch_max(micros(clock.now()), Ordering::Relaxed);
    }

    /// Returns the microseconds from the last change of a key until `since`, or 0 if it has changed
    /// since then. Call this after the key was read.
    #[inline]
    pub(crate) fn age(&self, hash: u64, since: Instant, clock: &dyn Clock) -> u32 {
        let table = self.by_hash.get_or_init(|| {
            let table = (0..ENTRIES).map(|_| AtomicU64::new(0)).collect();
            self.note_all(clock);
            table
        });
        let changed = table[index_of(hash)].load(Ordering::Relaxed);
        let changed = changed.max(self.all.load(Ordering::Relaxed));
        // Both times are rounded down.
        u32::try_from(micros(since).saturating_sub(changed + 1)).unwrap_or(u32::MAX)
    }
}
