//! Walks a slot in the order of its key hashes, a few entries at a time.
//!
//! A position within a slot is a key hash. It has the same meaning on every node and after any
//! writes, so an interrupted walk can resume, even at another replica. Every entry that exists
//! during the whole walk is visited exactly once; one that is added or removed meanwhile may or may
//! not be.

use chickadee_base::types::{Db, Slot};

use super::digest::{db_of, hashes_of};
use super::entry::EntryRef;
use super::handle::Handle;
use super::prefetch::fetch_entries;
use super::shard::Shard;
use super::table::KeyReader;

/// The number of key hash bits in a client's cursor. They follow the upper four bits, which the
/// database determines.
const HASH_BITS: u32 = 38;
/// The low bits of a key hash that a cursor omits.
const DROPPED_BITS: u32 = 60 - HASH_BITS;

/// The position of a walk over one database, convertible to a `SCAN` cursor.
///
/// In a `SCAN` cursor, slot and hash together have only 52 bits, because some clients, such as
/// those in JavaScript, keep numbers as doubles, which are exact up to 2^53. As in Redis, cursor 0
/// starts a walk, and is returned when the walk ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor {
    /// The slot in which to resume.
    pub slot: Slot,
    /// The hash from which to resume.
    pub hash: u64,
}

impl Cursor {
    /// Returns the start of a walk over `db`.
    pub const fn start(db: Db) -> Self {
        Self { slot: Slot::from_hash(0), hash: hashes_of(db).0 }
    }

    /// Returns the number that a client receives: 1 to 2^52.
    pub const fn to_number(self) -> u64 {
        let prefix = (self.hash >> DROPPED_BITS) & ((1 << HASH_BITS) - 1);
        ((self.slot.get() as u64) << HASH_BITS | prefix) + 1
    }

    /// Returns whether cursors with these hashes, in the same slot, have different numbers.
    pub(crate) const fn distinguishes(one: u64, other: u64) -> bool {
        one >> DROPPED_BITS != other >> DROPPED_BITS
    }

    /// Parses a client's cursor for a walk over `db`; `None` if no walk produces this number.
    pub fn from_number(db: Db, number: u64) -> Option<Self> {
        let Some(position) = number.checked_sub(1) else { return Some(Self::start(db)) };
        let slot = Slot::new(u16::try_from(position >> HASH_BITS).ok()?)?;
        let prefix = position & ((1 << HASH_BITS) - 1);
        Some(Self { slot, hash: hashes_of(db).0 | prefix << DROPPED_BITS })
    }
}

impl Shard {
    /// Visits the entries of `slot` and their key hashes in ascending order from `from_hash`,
    /// including tombstones and expired values. Stops after `limit` entries (at least one), but
    /// never between two that a `SCAN` cursor cannot distinguish: the next call would start at the
    /// first of the two again, and never advance. Returns the hash from which to resume, or `None`
    /// at the end.
    ///
    /// A slot's table is divided by key hash into parts of at most 896 entries. A call sorts each
    /// part that it visits, so limits near that size are the cheapest for large slots.
    pub fn scan(
        &self,
        slot: Slot,
        from_hash: u64,
        limit: usize,
        visit: &mut dyn FnMut(u64, EntryRef<'_>),
    ) -> Option<u64> {
        self.scan_while(slot, from_hash, limit, &mut |hash, entry| {
            visit(hash, entry);
            true
        })
    }

    /// Like [`Shard::scan`], but visits the rest of one part of the table, in any order. It stops
    /// early once the keys and values exceed `max_bytes`. An intent table is still the first entry.
    ///
    /// A whole part that fits needs no key to be hashed or sorted.
    pub fn scan_part(
        &self,
        slot: Slot,
        from_hash: u64,
        max_bytes: usize,
        visit: &mut dyn FnMut(EntryRef<'_>),
    ) -> Option<u64> {
        let table = self.table(slot);
        let index = table.part_index(from_hash);
        let part = table.parts().get(index)?;
        let next_part = table.start_of(index + 1);
        let size = |entry: EntryRef<'_>| entry.key().len() + entry.value_len();
        let has_intent_table = index == 0 && self.header(slot).has_intent_table();
        if table.start_of(index) == Some(from_hash) && !has_intent_table {
            fetch_entries(&part.handles().map(|it| self.log.bytes_from(it)).collect::<Vec<_>>());
            let entries = || part.handles().map(|handle| self.log.entry(handle));
            if entries().map(size).sum::<usize>() <= max_bytes {
                entries().for_each(visit);
                return next_part;
            }
        }
        let keys = KeyReader { log: &self.log, seeds: self.seeds };
        let mut order: Vec<_> = part.hashed(keys).filter(|(hash, _)| *hash >= from_hash).collect();
        order.sort_unstable();
        let mut bytes = 0;
        let mut last = from_hash;
        for (hash, handle) in order {
            // A walk cannot resume between two entries of one hash.
            if bytes > max_bytes && hash != last {
                return Some(hash);
            }
            let entry = self.log.entry(handle);
            bytes += size(entry);
            last = hash;
            visit(entry);
        }
        next_part
    }

    /// Visits the entries of a slot whose keys have this hash: nearly always one, or none.
    pub fn each_of_hash(&self, slot: Slot, hash: u64, mut visit: impl FnMut(EntryRef<'_>)) {
        self.scan(slot, hash, 1, &mut |at, entry| {
            if at == hash {
                visit(entry);
            }
        });
    }

    /// Like [`Shard::scan`], but when `visit` returns `false`, the limit counts as reached.
    /// Following entries that a `SCAN` cursor cannot distinguish from that entry are still visited.
    pub fn scan_while(
        &self,
        slot: Slot,
        from_hash: u64,
        limit: usize,
        visit: &mut dyn FnMut(u64, EntryRef<'_>) -> bool,
    ) -> Option<u64> {
        self.scan_database(Cursor { slot, hash: from_hash }, None, limit, visit)
    }

    /// Like [`Shard::scan_while`]. Given a database, it neither hashes nor sorts the entries of
    /// others, and stops after one part, because those entries do not count towards the limit.
    pub fn scan_database(
        &self,
        from: Cursor,
        only: Option<Db>,
        limit: usize,
        visit: &mut dyn FnMut(u64, EntryRef<'_>) -> bool,
    ) -> Option<u64> {
        let Cursor { slot, hash: from_hash } = from;
        let table = self.table(slot);
        let mut index = table.part_index(from_hash);
        let mut left = limit.max(1);
        let mut order: Vec<(u64, Handle)> = Vec::new();
        // This call may stop only before a hash that a cursor distinguishes from the last visited
        // one.
        let mut last = from_hash;
        while let Some(part) = table.parts().get(index) {
            let start = from_hash.max(table.start_of(index).unwrap_or_default());
            if left == 0 && Cursor::distinguishes(last, start) {
                return Some(start);
            }
            order.clear();
            let hashed = part.handles().filter_map(|handle| self.hashed_if_in(only, handle));
            order.extend(hashed.filter(|(hash, _)| *hash >= from_hash));
            order.sort_unstable();
            for (hash, handle) in &order {
                if left == 0 && Cursor::distinguishes(last, *hash) {
                    return Some(*hash);
                }
                let wants_more = visit(*hash, self.log.entry(*handle));
                left = if wants_more { left.saturating_sub(1) } else { 0 };
                last = *hash;
            }
            if only.is_some() {
                left = 0;
            }
            index += 1;
        }
        None
    }

    /// Returns an entry's key hash and handle, if it is in this database (`None`: in any).
    #[inline]
    pub(super) fn hashed_if_in(&self, db: Option<Db>, handle: Handle) -> Option<(u64, Handle)> {
        let key = self.log.entry(handle).key();
        db.is_none_or(|db| db == db_of(key)).then(|| (self.key_hash(key), handle))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_round_trips_to_its_hash_or_just_below() {
        let db = Db::new(3).unwrap();
        for (slot, hash) in [(0, 0), (0, 5_000), (16_383, (1 << 60) - 1), (77, 0x1234_5678_9abc)] {
            let cursor = Cursor { slot: Slot::new(slot).unwrap(), hash: hashes_of(db).0 | hash };
            let number = cursor.to_number();
            assert!((1..=1 << 52).contains(&number));
            let back = Cursor::from_number(db, number).unwrap();
            assert_eq!(back.slot, cursor.slot);
            assert!(back.hash <= cursor.hash && cursor.hash - back.hash < 1 << DROPPED_BITS);
            assert_eq!(back.to_number(), number);
        }
        assert_eq!(Cursor::from_number(db, 0), Some(Cursor::start(db)));
        assert_eq!(Cursor::from_number(db, u64::MAX), None);
        assert_eq!(Cursor::from_number(db, (1 << 52) + 1), None);
    }
}
