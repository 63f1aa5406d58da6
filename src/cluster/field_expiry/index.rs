//! When fields of which hashes end. Nobody is shown what has ended; `commands/ended` removes it.
//!
//! The primary remembers when to look at which hash, as far as it has heard of that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use crate::collections::has_ended;
use crate::limits::ENDS_BYTES;
use crate::runtime::tasks::lock;
use crate::store::EntryRef;
use crate::types::{BodyRef, Kind, WallMillis};

/// Bytes for a key beside its name.
const HEAD: usize = 128;

type StoredKey = Arc<[u8]>;

/// When to look at which hash.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Ends(Mutex<Due>);

#[derive(Debug, Default)]
struct Due {
    by_time: BTreeSet<(WallMillis, StoredKey)>,
    of_keys: BTreeMap<StoredKey, WallMillis>,
    bytes: usize,
}

/// Whether an entry is there for clients. A hash is not if all its fields have ended.
#[inline]
pub(in crate::cluster) fn is_there(entry: EntryRef<'_>, now: WallMillis) -> bool {
    let has_ended = || match entry.body() {
        BodyRef::Collection(Kind::Hash, blocks) => has_ended(blocks, now),
        _ => false,
    };
    entry.is_live(now) && !(entry.kind() == Some(Kind::Hash) && has_ended())
}

impl Ends {
    /// Fields of the hash under a stored key end at this time.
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

    /// Takes out a hash of which fields have ended.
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
