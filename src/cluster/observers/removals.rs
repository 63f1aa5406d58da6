//! Counts the entries that expired or were evicted at this node.

use std::sync::atomic::{AtomicU64, Ordering};

/// The keys that this node has removed by expiry or eviction as their primary, since it started.
/// The counts of all nodes add up to those of the cluster.
#[derive(Debug, Default)]
pub(crate) struct RemovalCounts {
    expired: AtomicU64,
    evicted: AtomicU64,
}

impl RemovalCounts {
    /// Counts expired entries.
    pub(crate) fn add_expired(&self, entries: u64) {
        self.expired.fetch_add(entries, Ordering::Relaxed);
    }

    /// Returns the number of expired entries.
    pub(crate) fn expired(&self) -> u64 {
        self.expired.load(Ordering::Relaxed)
    }

    /// Counts evicted entries.
    pub(crate) fn add_evicted(&self, entries: u64) {
        self.evicted.fetch_add(entries, Ordering::Relaxed);
    }

    /// Returns the number of evicted entries.
    pub(crate) fn evicted(&self) -> u64 {
        self.evicted.load(Ordering::Relaxed)
    }
}
