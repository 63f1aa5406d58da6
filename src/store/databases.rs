//! The databases of a slot: flushes, and the memory of their sums and floors.

use std::mem;

use chickadee_base::types::{BodyRef, Db, RecordRef, Slot, Version, intent_table_key};

use super::digest::{db_of, hashes_of, overlap};
use super::handle::Handle;
use super::shard::Shard;
use super::table::{KeyReader, Part};

/// Sums and floors are charged up to 1/N of the budget. Eviction cannot free them, so a small
/// budget would otherwise be left with no room for any key.
const LISTS_DIVISOR: u64 = 2;

impl Shard {
    /// Removes all entries of a database (`None`: all databases) at or below `floor`, and prevents
    /// their return. Returns `false` if the floor was already that high. The intent table, or its
    /// tombstone, is removed only with all databases.
    ///
    /// If the floor is above all stored versions, as it is for a flush whose version this node
    /// assigned, whole tables are detached and freed in steps. Otherwise the affected entries are
    /// walked. So are those of a database that shares its sums or its hashes with another.
    pub fn set_floor(&mut self, slot: Slot, db: Option<Db>, floor: Version) -> bool {
        if !self.header_mut(slot).raise_floor(db, floor) {
            return false;
        }
        let key = &intent_table_key(slot);
        let intent_table = (db == Some(db_of(key))).then(|| self.find(slot, key)).flatten();
        let intent_table = intent_table.map(|it| (it.version(), it.value().map(<[u8]>::to_vec)));
        self.remove_flushed(slot, db, floor);
        self.count_lists(slot);
        self.charge();
        if let Some((version, value)) = intent_table {
            let body = value.as_deref().map_or(BodyRef::Tombstone, BodyRef::String);
            self.merge(slot, RecordRef { key, version, expires_at: None, body, is_plain: false });
        }
        true
    }

    /// Removes the entries at or below a new floor. Those of database 0 include the intent table.
    fn remove_flushed(&mut self, slot: Slot, db: Option<Db>, floor: Version) {
        self.tally.invalidate();
        let header = self.header(slot);
        let listed = || header.sums.dbs().map(|counts| counts.db);
        let is_affected = |of: &Db| db.is_none_or(|db| db == *of);
        if listed().all(|of| is_affected(&of) && header.is_covered(of, floor)) {
            let data = self.data_mut(slot);
            data.header.reset_sums();
            let table = mem::take(&mut data.table);
            self.discard(table);
            return;
        }
        let (covered, uncovered): (Vec<_>, Vec<_>) =
            listed().filter(is_affected).partition(|of| header.is_covered(*of, floor));
        let mut must_walk = !uncovered.is_empty();
        for of in &covered {
            must_walk |= !self.detach(slot, *of);
        }
        if must_walk {
            for (hash, handle) in self.entries_in(slot, db) {
                if self.log.entry(handle).version() <= floor {
                    self.remove_entry(slot, hash, handle);
                }
            }
            for of in covered {
                self.header_mut(slot).reset_db(of);
            }
        }
    }

    /// Detaches all entries of a database. Returns `false`, and does nothing, if the database
    /// shares its sums or its range of hashes with another.
    fn detach(&mut self, slot: Slot, db: Db) -> bool {
        let data = &mut self.slots[self.layout.local(slot)];
        let sums = &data.header.sums;
        if sums.is_pooled(db) || sums.dbs().any(|it| overlap(db, it.db) && it.entries() > 0) {
            return false;
        }
        let (first, last) = hashes_of(db);
        data.header.reset_db(db);
        self.table_bytes -= data.table.bytes();
        let table = data.table.cut(KeyReader { log: &self.log, seeds: self.seeds }, first, last);
        self.table_bytes += data.table.bytes() + table.bytes();
        self.discard(table);
        true
    }

    /// Returns the key hashes and handles of a database's entries (`None`: of all entries).
    fn entries_in(&self, slot: Slot, db: Option<Db>) -> Vec<(u64, Handle)> {
        let (first, last) = db.map_or((0, u64::MAX), hashes_of);
        let table = self.table(slot);
        let parts = table.parts().get(table.part_index(first)..=table.part_index(last));
        let handles = parts.unwrap_or_default().iter().flat_map(Part::handles);
        handles.filter_map(|handle| self.hashed_if_in(db, handle)).collect()
    }

    /// Moves a database into or out of its slot's pool, as its number of entries requires. The
    /// slot's table and sums must agree.
    #[inline(never)]
    pub(super) fn regroup(&mut self, slot: Slot, db: Db) {
        if self.header(slot).sums.has_outgrown_pool(db) {
            let share = |(hash, handle)| {
                let entry = self.log.entry(handle);
                (self.seeds.share_of(hash, entry), entry.charged())
            };
            let entries: Vec<_> = self.entries_in(slot, Some(db)).into_iter().map(share).collect();
            self.header_mut(slot).sums.unpool(db, &entries);
        } else {
            self.header_mut(slot).sums.pool_if_small(db);
        }
        self.count_lists(slot);
    }

    /// Notes the size of a slot's sums and floors for the next [`Shard::charge`].
    pub(super) fn count_lists(&mut self, slot: Slot) {
        let header = self.header_mut(slot);
        let after = u16::try_from(header.list_bytes()).unwrap_or(u16::MAX);
        let before = mem::replace(&mut header.counted_bytes, after);
        self.list_bytes = self.list_bytes + usize::from(after) - usize::from(before);
        self.cap_list_charge();
    }

    /// Sets the bytes that the next [`Shard::charge`] counts for sums and floors.
    pub(super) fn cap_list_charge(&mut self) {
        let most = (self.budget.limit() / LISTS_DIVISOR) >> self.layout.shift;
        self.list_charge = self.list_bytes.min(usize::try_from(most).unwrap_or(usize::MAX));
    }
}
