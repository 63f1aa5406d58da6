//! Remembers recent deletions that found no value, so that `WATCH` need not count them as changes.
//!
//! Such a deletion still writes a tombstone, because another copy of the slot may have missed an
//! earlier deletion and still have the key. The tombstone raises the key's version, which `WATCH`
//! would otherwise take for a change. The table is small and lossy: a key that has dropped out of
//! it counts as changed.

use std::sync::Mutex;

use crate::runtime::tasks::lock;
use crate::types::Version;

/// The number of cells in the table. A cell holds one key, and a key replaces any other that hashes
/// to the same cell.
const CAPACITY: u64 = 1024;

/// Consecutive versions of one key, none of which has a live value.
#[derive(Clone, Copy, Debug)]
struct Absence {
    key_hash: u64,
    first: Version,
    last: Version,
}

/// The table, indexed by the hash of the key.
#[derive(Debug)]
pub(in crate::cluster) struct MissedDeletions(Box<[Mutex<Option<Absence>>]>);

impl Default for MissedDeletions {
    fn default() -> Self {
        Self((0..CAPACITY).map(|_| Mutex::default()).collect())
    }
}

impl MissedDeletions {
    /// Records that a deletion found no value, and raised the key's version from `before` to
    /// `after`.
    pub(super) fn record(&self, key_hash: u64, before: Version, after: Version) {
        let mut known = lock(self.cell(key_hash));
        let earlier = known.filter(|it| it.key_hash == key_hash && it.last == before);
        *known =
            Some(Absence { key_hash, first: earlier.map_or(before, |it| it.first), last: after });
    }

    /// Returns whether the key's version is known to have risen from `before` to `after` only
    /// through deletions that found no value.
    pub(super) fn explain(&self, key_hash: u64, before: Version, after: Version) -> bool {
        lock(self.cell(key_hash)).is_some_and(|it| {
            it.key_hash == key_hash && it.last == after && (it.first..=it.last).contains(&before)
        })
    }

    fn cell(&self, key_hash: u64) -> &Mutex<Option<Absence>> {
        &self.0[usize::try_from(key_hash % CAPACITY).unwrap_or_default()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_between_two_deletions_is_not_explained() {
        let [one, two, three, four, five] =
            [1, 2, 3, 4, 5].map(|term| Version { term, ..Version::ZERO });
        let deletions = MissedDeletions::default();
        deletions.record(7, one, two);
        deletions.record(7, two, three);
        assert!(deletions.explain(7, one, three) && deletions.explain(7, two, three));
        assert!(!deletions.explain(7, Version::ZERO, three) && !deletions.explain(7, one, four));
        assert!(!deletions.explain(7 + CAPACITY, one, three), "another key");
        deletions.record(7, four, five);
        assert!(deletions.explain(7, four, five) && !deletions.explain(7, three, five));
    }
}
