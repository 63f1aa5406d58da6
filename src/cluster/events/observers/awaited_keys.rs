//! Tells a write, without a lock, that no blocked client waits for its key.
//!
//! The wait queues are counted in buckets, by the hash of their key. A count leaves zero only under
//! the lock of the key's store shard, which a write holds too, so relaxed operations suffice.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use xxhash_rust::xxh3::xxh3_64;

use crate::limits::AWAITED_BUCKETS;

/// The number of queues in each bucket, once a client has blocked.
#[derive(Default)]
pub(super) struct AwaitedKeys(OnceLock<Box<[AtomicU32]>>);

/// The buckets of the queues that one step has created and removed.
#[derive(Debug, Default)]
pub(super) struct QueueChanges {
    created: Vec<usize>,
    removed: Vec<usize>,
}

fn bucket_of(key: &[u8]) -> usize {
    (xxh3_64(key) >> 32) as usize % AWAITED_BUCKETS
}

impl QueueChanges {
    pub(super) fn note_created(&mut self, key: &[u8]) {
        self.created.push(bucket_of(key));
    }

    pub(super) fn note_removed(&mut self, key: &[u8]) {
        self.removed.push(bucket_of(key));
    }
}

impl AwaitedKeys {
    /// Returns whether a stored key may have a queue.
    pub(super) fn may_contain(&self, key: &[u8]) -> bool {
        self.0.get().is_some_and(|counts| counts[bucket_of(key)].load(Ordering::Relaxed) > 0)
    }

    /// Applies and clears `changes`. Additions come first, because a wake-up removes a queue and
    /// creates it again, and a concurrent write must not miss it.
    pub(super) fn apply_changes(&self, changes: &mut QueueChanges) {
        let counts =
            self.0.get_or_init(|| (0..AWAITED_BUCKETS).map(|_| AtomicU32::new(0)).collect());
        for bucket in changes.created.drain(..) {
            counts[bucket].fetch_add(1, Ordering::Relaxed);
        }
        for bucket in changes.removed.drain(..) {
            counts[bucket].fetch_sub(1, Ordering::Relaxed);
        }
    }
}
