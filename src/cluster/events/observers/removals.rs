//! Counts the entries that expired or were evicted at this node.

use chickadee_system::runtime::stripe::StripedCounter;

/// The keys that this node has removed by expiry or eviction as their primary, since it started.
/// The counts of all nodes add up to those of the cluster.
#[derive(Debug, Default)]
pub(crate) struct RemovalCounts {
    expired: StripedCounter,
    evicted: StripedCounter,
}

impl RemovalCounts {
    /// Counts expired entries.
    pub(crate) fn add_expired(&self, entries: u64) {
        self.expired.add(entries);
    }

    /// Returns the number of expired entries.
    pub(crate) fn expired(&self) -> u64 {
        self.expired.total()
    }

    /// Counts evicted entries.
    pub(crate) fn add_evicted(&self, entries: u64) {
        self.evicted.add(entries);
    }

    /// Returns the number of evicted entries.
    pub(crate) fn evicted(&self) -> u64 {
        self.evicted.total()
    }
}
