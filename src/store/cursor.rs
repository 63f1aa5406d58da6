//! Walking a slot in the order of its key hashes, a few entries at a time.
//!
//! A position is a key hash: it means the same on every node and whatever was written since, so a
//! walk that was interrupted goes on where it was, also at another replica. Every entry that is
//! there during the whole walk is visited exactly once; one that comes or goes meanwhile may be.

use crate::types::{Db, Slot};

use super::digest::hashes_of;
use super::entry::EntryRef;
use super::handle::Handle;
use super::shard::Shard;
use super::table::Keys;

/// Bits of a key hash that a client's cursor holds, of the 60 below the database's.
const HASH_BITS: u32 = 38;
/// Those that it leaves out.
const DROPPED_BITS: u32 = 60 - HASH_BITS;

/// Where a walk over one database goes on, as a number that fits a client's `SCAN`.
///
/// Slot and hash together have 52 bits: clients in JavaScript and others keep numbers as doubles,
/// which are exact up to 2^53. 0 is the start of a walk and stands for its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cursor {
    /// The slot to go on in.
    pub slot: Slot,
    /// The hash to go on from.
    pub hash: u64,
}

impl Cursor {
    /// The start of a walk over `db`.
    pub(crate) const fn start(db: Db) -> Self {
        Self { slot: Slot::from_hash(0), hash: hashes_of(db).0 }
    }

    /// The number that a client is given: 1 to 2^52.
    pub(crate) const fn to_number(self) -> u64 {
        let prefix = (self.hash >> DROPPED_BITS) & ((1 << HASH_BITS) - 1);
        ((self.slot.get() as u64) << HASH_BITS | prefix) + 1
    }

    /// Whether cursors with these hashes, of one slot, have different numbers.
    pub(crate) const fn tells_apart(one: u64, other: u64) -> bool {
        one >> DROPPED_BITS != other >> DROPPED_BITS
    }

    /// Reads a number that a client gave for a walk over `db`; `None` if no walk gives it.
    pub(crate) fn from_number(db: Db, number: u64) -> Option<Self> {
        let Some(place) = number.checked_sub(1) else { return Some(Self::start(db)) };
        let slot = Slot::new(u16::try_from(place >> HASH_BITS).ok()?)?;
        let prefix = place & ((1 << HASH_BITS) - 1);
        Some(Self { slot, hash: hashes_of(db).0 | prefix << DROPPED_BITS })
    }
}

impl Shard {
    /// Visits entries of `slot` in ascending order of their key hashes, from `from_hash` on, with
    /// their hashes: tombstones and expired values too. Stops after `limit` entries (at least
    /// one), but never between two that a [`Cursor`] cannot tell apart: it would come back to the
    /// first for ever. Returns the hash to go on from, or `None` at the end.
    ///
    /// A call sorts one part of the slot, at most 896 entries: limits near that size walk large
    /// slots cheapest.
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

    /// Visits the entries of a slot whose keys have this hash: nearly always one, or none.
    pub fn each_of_hash(&self, slot: Slot, hash: u64, mut visit: impl FnMut(EntryRef<'_>)) {
        self.scan(slot, hash, 1, &mut |at, entry| {
            if at == hash {
                visit(entry);
            }
        });
    }

    /// As [`Shard::scan`], and stops as well behind an entry after which `visit` has room for no
    /// more.
    pub fn scan_while(
        &self,
        slot: Slot,
        from_hash: u64,
        limit: usize,
        visit: &mut dyn FnMut(u64, EntryRef<'_>) -> bool,
    ) -> Option<u64> {
        let table = self.table(slot);
        let keys = Keys { log: &self.log, seeds: self.seeds };
        let mut index = table.part_index(from_hash);
        let mut left = limit.max(1);
        let mut order: Vec<(u64, Handle)> = Vec::new();
        // A step may end before a hash that a cursor tells from the last one that was visited.
        let mut last = from_hash;
        while let Some(part) = table.parts().get(index) {
            let start = from_hash.max(table.start_of(index).unwrap_or_default());
            if left == 0 && Cursor::tells_apart(last, start) {
                return Some(start);
            }
            order.clear();
            order.extend(part.hashed(keys).filter(|(hash, _)| *hash >= from_hash));
            order.sort_unstable();
            for (hash, handle) in &order {
                if left == 0 && Cursor::tells_apart(last, *hash) {
                    return Some(*hash);
                }
                let has_room = visit(*hash, self.log.entry(*handle));
                left = if has_room { left.saturating_sub(1) } else { 0 };
                last = *hash;
            }
            index += 1;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_comes_back_at_or_just_before_its_hash() {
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
