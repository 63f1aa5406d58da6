//! Remembers recent *silent writes*, which `WATCH` does not count as changes, as in Redis:
//! deletions that found no value, and changes to a stream's consumer groups or last id.
//!
//! Such a deletion still writes a tombstone, because another copy of the slot may have missed an
//! earlier deletion and still have the key. The tombstone raises the key's version, which `WATCH`
//! would otherwise take for a change. The table is small and lossy: a key that has dropped out of
//! it counts as changed.

use std::sync::Mutex;

use crate::command::Id;
use crate::runtime::tasks::lock;
use crate::types::Version;

/// The number of cells in the table. A cell holds one key, and a key replaces any other that hashes
/// to the same cell.
const CAPACITY: u64 = 1024;

/// Returns whether a command's edits of an existing collection are silent.
pub(super) const fn is_silent(command: Id) -> bool {
    matches!(
        command,
        Id::XSetId
            | Id::XReadGroup
            | Id::XAck
            | Id::XClaim
            | Id::XAutoClaim
            | Id::XGroupCreate
            | Id::XGroupSetId
            | Id::XGroupDestroy
            | Id::XGroupCreateConsumer
            | Id::XGroupDelConsumer
    )
}

/// Consecutive versions of one key, with only silent writes between them.
#[derive(Clone, Copy, Debug)]
struct SilentSpan {
    key_hash: u64,
    first: Version,
    last: Version,
}

/// The table, indexed by the hash of the key.
#[derive(Debug)]
pub(in crate::cluster) struct SilentWrites(Box<[Mutex<Option<SilentSpan>>]>);

impl Default for SilentWrites {
    fn default() -> Self {
        Self((0..CAPACITY).map(|_| Mutex::default()).collect())
    }
}

impl SilentWrites {
    /// Records that a silent write raised the key's version from `before` to `after`.
    pub(super) fn record(&self, key_hash: u64, before: Version, after: Version) {
        let mut known = lock(self.cell(key_hash));
        let earlier = known.filter(|it| it.key_hash == key_hash && it.last == before);
        *known = Some(SilentSpan {
            key_hash,
            first: earlier.map_or(before, |it| it.first),
            last: after,
        });
    }

    /// Records that the last write of a key was not silent after all.
    pub(super) fn forget(&self, key_hash: u64) {
        lock(self.cell(key_hash)).take_if(|it| it.key_hash == key_hash);
    }

    /// Returns whether the key's version is known to have risen from `before` to `after` only
    /// through silent writes.
    pub(super) fn explain(&self, key_hash: u64, before: Version, after: Version) -> bool {
        lock(self.cell(key_hash)).is_some_and(|it| {
            it.key_hash == key_hash && it.last == after && (it.first..=it.last).contains(&before)
        })
    }

    fn cell(&self, key_hash: u64) -> &Mutex<Option<SilentSpan>> {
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
        let deletions = SilentWrites::default();
        deletions.record(7, one, two);
        deletions.record(7, two, three);
        assert!(deletions.explain(7, one, three) && deletions.explain(7, two, three));
        assert!(!deletions.explain(7, Version::ZERO, three) && !deletions.explain(7, one, four));
        assert!(!deletions.explain(7 + CAPACITY, one, three), "another key");
        deletions.record(7, four, five);
        assert!(deletions.explain(7, four, five) && !deletions.explain(7, three, five));
    }
}
