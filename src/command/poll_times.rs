//! The times at which consumers last asked a stream for entries and got none.
//!
//! Such a *poll* resets the consumer's `idle`, but must not change the stream: a new version would
//! win the merge after a split, and make a restart copy the stream. So only the node that runs the
//! poll knows its time.
//!
//! Each consumer has two of a fixed number of timestamps, and the older one counts. If it shares
//! both, it seems less idle than it is, which is the safe side for a tool that deletes consumers.

use std::sync::atomic::{AtomicU64, Ordering};

use chickadee_base::types::{Db, WallMillis};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The identity of a consumer.
#[derive(Clone, Copy)]
pub(crate) struct ConsumerId<'a> {
    pub(crate) db: Db,
    pub(crate) stream: &'a [u8],
    pub(crate) group: &'a [u8],
    pub(crate) name: &'a [u8],
}

/// The times of the last polls at one node.
pub struct PollTimes(Box<[AtomicU64]>);

impl Default for PollTimes {
    fn default() -> Self {
        Self((0..=u16::MAX).map(|_| AtomicU64::new(0)).collect())
    }
}

impl PollTimes {
    pub(crate) fn record(&self, consumer: ConsumerId<'_>, now: WallMillis) {
        self.timestamps(consumer).for_each(|time| time.store(now.0, Ordering::Relaxed));
    }

    /// Returns the time of a consumer's last poll in milliseconds; 0 if none is known.
    pub(crate) fn latest(&self, consumer: ConsumerId<'_>) -> u64 {
        self.timestamps(consumer).map(|time| time.load(Ordering::Relaxed)).min().unwrap_or(0)
    }

    fn timestamps(&self, consumer: ConsumerId<'_>) -> impl Iterator<Item = &AtomicU64> {
        let names = [consumer.stream, consumer.group, consumer.name].into_iter();
        let hash = names.fold(consumer.db.get().into(), |seed, name| xxh3_64_with_seed(name, seed));
        let indexes = [hash >> 48, hash & 0xFFFF].into_iter();
        indexes.filter_map(|index| self.0.get(usize::try_from(index).ok()?))
    }
}
