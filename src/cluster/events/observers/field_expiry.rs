//! The primary's index of hashes with expiring fields, ordered by the time of their next check.
//!
//! The index may lack some hashes. That is harmless: expired fields are hidden from clients even
//! before their removal, and `maintenance::field_expiry` also scans all entries for hashes that the
//! index lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use chickadee_base::types::{BodyRef, Kind, WallMillis};
use chickadee_command::collections::has_ended;
use chickadee_store::EntryRef;
use chickadee_system::runtime::tasks::lock;

use crate::limits::FIELD_EXPIRY_INDEX_BYTES;

/// The overhead of an indexed key beyond its name, in bytes.
const KEY_OVERHEAD: usize = 128;

type StoredKey = Arc<[u8]>;

/// The time of the next check for each hash with expiring fields.
#[derive(Debug, Default)]
pub(crate) struct FieldExpiryIndex(Mutex<Schedule>);

#[derive(Debug, Default)]
struct Schedule {
    by_time: BTreeSet<(WallMillis, StoredKey)>,
    by_key: BTreeMap<StoredKey, WallMillis>,
    bytes: usize,
}

/// Returns whether clients can see an entry. A hash is invisible once all its fields have expired.
#[inline(always)]
#[expect(clippy::inline_always, reason = "the usual case is shorter than a call")]
pub(crate) fn is_visible(entry: EntryRef<'_>, now: WallMillis) -> bool {
    entry.is_live(now) && !(entry.kind() == Some(Kind::Hash) && is_expired_hash(entry, now))
}

#[inline(never)]
fn is_expired_hash(entry: EntryRef<'_>, now: WallMillis) -> bool {
    matches!(entry.body(), BodyRef::Collection(Kind::Hash, blocks) if has_ended(blocks, now))
}

impl FieldExpiryIndex {
    /// Schedules a check of the hash under a stored key, unless an earlier one is scheduled or the
    /// index is full.
    pub(crate) fn schedule(&self, key: &[u8], at: WallMillis) {
        let due = &mut *lock(&self.0);
        let before = due.by_key.get(key).copied();
        if before.is_some_and(|before| before <= at)
            || due.bytes + key.len() > FIELD_EXPIRY_INDEX_BYTES
        {
            return;
        }
        let key: StoredKey = key.into();
        match before {
            Some(before) => drop(due.by_time.remove(&(before, Arc::clone(&key)))),
            None => due.bytes += key.len() + KEY_OVERHEAD,
        }
        due.by_key.insert(Arc::clone(&key), at);
        due.by_time.insert((at, key));
    }

    /// Returns the time of the next check of a hash, if it is indexed.
    pub(crate) fn next_check(&self, key: &[u8]) -> Option<WallMillis> {
        lock(&self.0).by_key.get(key).copied()
    }

    /// Removes and returns a hash whose check is due, with the time of that check.
    pub(crate) fn pop_due(&self, now: WallMillis) -> Option<(WallMillis, StoredKey)> {
        let due = &mut *lock(&self.0);
        due.by_time.first().filter(|(at, _)| *at <= now)?;
        let (at, key) = due.by_time.pop_first()?;
        due.by_key.remove(&key);
        due.bytes -= key.len() + KEY_OVERHEAD;
        Some((at, key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_due_when_its_first_field_ends() {
        let ends = FieldExpiryIndex::default();
        for (key, at) in [(b"\0a", 50), (b"\0b", 30), (b"\0a", 20), (b"\0a", 90)] {
            ends.schedule(key, WallMillis(at));
        }
        assert_eq!(ends.pop_due(WallMillis(19)), None);
        let taken = |now| ends.pop_due(WallMillis(now)).map(|(_, key)| key[1]);
        assert_eq!([taken(40), taken(40), taken(100)], [Some(b'a'), Some(b'b'), None]);
        assert_eq!(lock(&ends.0).bytes, 0);
        ends.schedule(&vec![0; FIELD_EXPIRY_INDEX_BYTES + 1], WallMillis(1));
        assert_eq!(ends.pop_due(WallMillis(1)), None, "a key that does not fit is not indexed");
    }
}
