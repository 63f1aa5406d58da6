//! The primary's index of hashes with expiring fields, ordered by the time of their next check.
//!
//! The index may be incomplete. Clients never see expired fields, and `sweep` removes them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use crate::collections::has_ended;
use crate::limits::ENDS_BYTES;
use crate::runtime::tasks::lock;
use crate::store::EntryRef;
use crate::types::{BodyRef, Kind, WallMillis};

/// The overhead of an indexed key beyond its name, in bytes.
// RENAME HEAD KEY_OVERHEAD
const HEAD: usize = 128;

type StoredKey = Arc<[u8]>;

/// The time of the next check for each hash with expiring fields.
#[derive(Debug, Default)]
// RENAME Ends FieldExpiryIndex
pub(in crate::cluster) struct Ends(Mutex<Due>);

#[derive(Debug, Default)]
// RENAME Due Schedule
struct Due {
    by_time: BTreeSet<(WallMillis, StoredKey)>,
    // RENAME of_keys by_key
    of_keys: BTreeMap<StoredKey, WallMillis>,
    bytes: usize,
}

/// Returns whether clients can see an entry. A hash is invisible once all its fields have expired.
#[inline]
// RENAME is_there is_visible
pub(in crate::cluster) fn is_there(entry: EntryRef<'_>, now: WallMillis) -> bool {
    let has_ended = || match entry.body() {
        BodyRef::Collection(Kind::Hash, blocks) => has_ended(blocks, now),
        _ => false,
    };
    entry.is_live(now) && !(entry.kind() == Some(Kind::Hash) && has_ended())
}

impl Ends {
    /// Schedules a check of the hash under a stored key, unless an earlier one is scheduled or the
    /// index is full.
    // RENAME note schedule
    pub(in crate::cluster) fn note(&self, key: &[u8], at: WallMillis) {
        let due = &mut *lock(&self.0);
        let before = due.of_keys.get(key).copied();
        if before.is_some_and(|before| before <= at) || due.bytes + key.len() > ENDS_BYTES {
            return;
        }
        let key: StoredKey = key.into();
        match before {
            Some(before) => drop(due.by_time.remove(&(before, Arc::clone(&key)))),
            None => due.bytes += key.len() + HEAD,
        }
        due.of_keys.insert(Arc::clone(&key), at);
        due.by_time.insert((at, key));
    }

    /// Removes and returns a hash whose check is due.
    // RENAME take pop_due
    pub(in crate::cluster) fn take(&self, now: WallMillis) -> Option<StoredKey> {
        let due = &mut *lock(&self.0);
        due.by_time.first().filter(|(at, _)| *at <= now)?;
        let (_, key) = due.by_time.pop_first()?;
        due.of_keys.remove(&key);
        due.bytes -= key.len() + HEAD;
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_due_when_its_first_field_ends() {
        let ends = Ends::default();
        for (key, at) in [(b"\0a", 50), (b"\0b", 30), (b"\0a", 20), (b"\0a", 90)] {
            ends.note(key, WallMillis(at));
        }
        assert_eq!(ends.take(WallMillis(19)), None);
        let taken = |now| ends.take(WallMillis(now)).map(|key| key[1]);
        assert_eq!([taken(40), taken(40), taken(100)], [Some(b'a'), Some(b'b'), None]);
        assert_eq!(lock(&ends.0).bytes, 0);
        ends.note(&vec![0; ENDS_BYTES + 1], WallMillis(1));
        assert_eq!(ends.take(WallMillis(1)), None, "the walk finds it");
    }
}
