//! The header of a slot: a node's metadata about the slot.
//!
//! The public fields are cluster state, such as the role of the copy and its watermarks. They are
//! kept here because they must be read and changed under the same lock as the data. The private
//! fields are sums over the data (counts, digest) and floors, which only the store maintains. In
//! this module, a *value* is an entry that is neither a tombstone nor the slot's intent table.
//!
//! Besides the state of the copy, the header holds:
//!
//! | field | meaning |
//! |---|---|
//! | term | the term that the copy follows, as (counter, node); also the highest term that any member is known to have seen |
//! | watermarks | for each other copy, the clock up to which it was proved equal to this one |
//! | as of | the clock up to which an out-of-sync copy should be complete |
//! | eviction watermark | the highest clock of evicted entries and of retired tombstones |

use chickadee_base::types::{Db, NodeId, Version, intent_table_slot};
use thin_vec::ThinVec;

use super::copy::SlotCopy;
use super::digest::{EntryShare, db_of};
use super::header_sums::{KeyCounts, of_database};
use super::slot_sums::{SlotSums, Sums, bytes_beyond, insert_tightly};

/// The cluster state of one slot at one node, and sums over its data.
///
/// A node has 16,384 headers, most with empty lists. An empty `ThinVec` takes only eight bytes.
#[derive(Clone, Debug, Default)]
pub struct SlotHeader {
    /// The state of the copy: in sync or not, primary or replica.
    pub copy: SlotCopy,
    /// The watermarks: for each other replica the clock up to which it was proved equal.
    pub watermarks: ThinVec<(NodeId, u64)>,
    /// The eviction watermark: the highest clock of the entries evicted here, and of retired
    /// tombstones. If this copy lacks a record whose clock is at or below the watermark, the record
    /// may have been evicted or deleted.
    pub forgotten: u64,
    /// Whether any key of the slot is locked, or any request is in the slot's queue for key locks.
    pub has_locks: bool,
    /// Whether the shard's tally includes the slot.
    pub(super) is_tallied: bool,
    /// The number of stored entries that are this slot's intent table: 0 or 1, or 2 while a new
    /// version replaces the old one.
    intent_tables: u8,
    /// Whether an intent table, or the tombstone of one, has ever been stored.
    has_had_intent_table: bool,
    floors: Floors,
    pub(super) sums: SlotSums,
    /// The result of `list_bytes` that the shard has counted.
    pub(super) counted_bytes: u16,
}

/// The versions of flushes. No entry exists at or below such a version.
#[derive(Clone, Debug, Default)]
struct Floors {
    all: Version,
    /// Sorted by database.
    dbs: ThinVec<DbFloor>,
}

/// The floor of one database. A field of type `Version` would make it larger by half.
#[derive(Clone, Copy, Debug)]
struct DbFloor {
    db: Db,
    term: u16,
    origin: u32,
    clock: u64,
}

impl DbFloor {
    const fn version(self) -> Version {
        Version { term: self.term, clock: self.clock, origin: self.origin }
    }
}

impl SlotHeader {
    /// Returns whether the slot has values, tombstones or an intent table.
    pub fn has_entries(&self) -> bool {
        self.has_intent_table() || self.sums.all().any(|sums| sums.keys > 0 || sums.tombstones > 0)
    }

    /// Returns whether the slot has an intent table, which holds the intents and commit records of
    /// unfinished transactions.
    pub const fn has_intent_table(&self) -> bool {
        self.intent_tables > 0
    }

    /// Returns whether the slot may have an intent table, or the tombstone of one. The answer needs
    /// no memory outside the header.
    pub const fn has_had_intent_table(&self) -> bool {
        self.has_had_intent_table
    }

    /// Returns whether a command may have to wait for a transaction.
    #[inline]
    pub const fn is_guarded(&self) -> bool {
        self.has_locks || self.has_intent_table()
    }

    /// Raises the eviction watermark to `clock`, for an entry removed without a tombstone.
    pub fn forget(&mut self, clock: u64) {
        self.forgotten = self.forgotten.max(clock);
    }

    /// Returns an upper bound of the terms and clocks of the entries that `db` has lost without a
    /// trace. A copy knows nothing of the removals before its sync.
    pub(super) fn removal_bound(&self, db: Db) -> Version {
        let removed = self.sums.including(db).map(|sums| (sums.removed_term, sums.removed_clock));
        let (term, removed_clock) = removed.unwrap_or_default();
        let clock = removed_clock.max(self.forgotten).max(self.copy.as_of());
        self.floor(db).upper_bound(Version { term, clock, origin: 0 })
    }

    /// Returns the XOR of one hash for each value and for the intent table, over its key, version,
    /// expiry, kind and length. Expired values count until they are removed.
    pub fn digest(&self) -> u64 {
        self.sums.all().fold(0, |digest, sums| digest ^ sums.digest)
    }

    /// Returns the number of values in all databases, including expired ones not yet removed.
    pub fn keys(&self) -> u32 {
        self.sums.all().map(|sums| sums.keys).sum()
    }

    /// Returns the number of values in one database, including expired ones not yet removed.
    pub fn keys_in(&self, db: Db) -> u32 {
        self.sums.counts(db).keys
    }

    /// Returns the number of values with an expiry in one database.
    #[cfg(test)]
    pub(crate) fn expiring_in(&self, db: Db) -> u32 {
        self.sums.counts(db).expiring
    }

    /// Returns the databases that have values.
    pub fn databases_with_keys(&self) -> impl Iterator<Item = Db> {
        self.sums.dbs().filter(|counts| counts.keys > 0).map(|counts| counts.db)
    }

    /// Returns whether any database has a value with an expiry.
    pub fn has_expiring(&self) -> bool {
        self.sums.all().any(|sums| sums.expiring > 0)
    }

    /// Returns the number of tombstones in all databases.
    pub fn tombstones(&self) -> u32 {
        self.sums.all().map(|sums| sums.tombstones).sum()
    }

    /// Returns the bytes of all values with their keys and entry headers. Tombstones and the hash
    /// tables that index the slot's keys are not counted.
    pub fn bytes(&self) -> usize {
        let bytes: u64 = self.sums.all().map(|sums| sums.bytes).sum();
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Returns the floor of `db`: all its entries have higher versions.
    #[inline]
    pub fn floor(&self, db: Db) -> Version {
        let own = self.floors.dbs.binary_search_by_key(&db, |own| own.db);
        // A floor of all databases removes the lower floors of single ones.
        own.map_or(self.floors.all, |index| self.floors.dbs[index].version())
    }

    /// Returns the floor of a stored key. The intent table is stored with database 0, but has the
    /// intents of all databases.
    #[inline]
    pub(super) fn floor_of(&self, stored_key: &[u8]) -> Version {
        if intent_table_slot(stored_key).is_some() {
            self.floors.all
        } else {
            self.floor(db_of(stored_key))
        }
    }

    /// Iterates over the floors that are set: first the one for all databases (`None`), then those
    /// of single databases, in ascending order.
    pub fn floors(&self) -> impl Iterator<Item = (Option<Db>, Version)> + '_ {
        let all = (self.floors.all > Version::ZERO).then_some((None, self.floors.all));
        all.into_iter().chain(self.floors.dbs.iter().map(|own| (Some(own.db), own.version())))
    }

    /// Loads the fields that every operation reads into the CPU cache, by reading them. The result
    /// has no meaning; the caller uses it only to keep the compiler from removing the reads.
    pub(super) fn warm(&self) -> u8 {
        u8::from(self.copy.is_primary())
            ^ u8::from(self.copy.term().counter == 0)
            ^ self.intent_tables
    }

    /// Like `warm`, for the additional fields that writes read. A `ThinVec` stores its length on
    /// the heap just before its items, so reading the length also brings the first items into the
    /// cache.
    pub(super) fn warm_sums(&self) -> u8 {
        let is_unused = |sums: &Sums| (sums.keys == 0) ^ (sums.digest == 0);
        u8::from(self.sums.all().next().is_some_and(is_unused))
            ^ u8::from(self.watermarks.last().is_some_and(|(_, clock)| *clock == 0))
            ^ u8::from(self.floors.dbs.is_empty())
            ^ u8::from(self.floors.all.term == 0)
    }

    /// Adds the key counts of each database to `counts`.
    pub(super) fn add_keys_to(&self, counts: &mut KeyCounts) {
        self.sums.dbs().for_each(|of_db| {
            let total = of_database(counts, of_db.db);
            total.keys += u64::from(of_db.keys);
            total.expiring += u64::from(of_db.expiring);
        });
    }

    /// Raises a floor. Returns `false` if it is already that high.
    pub(super) fn raise_floor(&mut self, db: Option<Db>, floor: Version) -> bool {
        let Some(db) = db else {
            let raised = floor > self.floors.all;
            self.floors.all = self.floors.all.max(floor);
            self.floors.dbs.retain(|own| own.version() > floor);
            self.floors.dbs.shrink_to_fit();
            return raised;
        };
        if floor <= self.floor(db) {
            return false;
        }
        let own = DbFloor { db, term: floor.term, origin: floor.origin, clock: floor.clock };
        match self.floors.dbs.binary_search_by_key(&db, |own| own.db) {
            Ok(index) => self.floors.dbs[index] = own,
            Err(index) => insert_tightly(&mut self.floors.dbs, index, own),
        }
        true
    }

    /// Adds an entry of `bytes` bytes to the sums.
    #[inline]
    pub(super) fn add(&mut self, db: Db, share: &EntryShare, bytes: usize) {
        self.sums.add(db, share, bytes);
        if share.intent_table {
            self.has_had_intent_table = true;
            self.intent_tables += u8::from(!share.tombstone);
        }
    }

    /// Subtracts an entry of `bytes` bytes from the sums.
    #[inline]
    pub(super) fn subtract(&mut self, db: Db, share: &EntryShare, bytes: usize) {
        self.sums.subtract(db, share, bytes);
        if !share.tombstone && share.intent_table {
            self.intent_tables -= 1;
        }
    }

    /// Returns whether all entries of `db` are known to be at or below `floor`.
    pub(super) fn is_covered(&self, db: Db, floor: Version) -> bool {
        self.sums.including(db).is_none_or(|sums| sums.newest <= floor)
    }

    /// Returns whether a database (`None`: every database) is known to have had no write above its
    /// floor.
    pub fn is_flushed(&self, db: Option<Db>) -> bool {
        let is_flushed = |db| self.is_covered(db, self.floor(db));
        db.map_or_else(|| self.sums.dbs().all(|counts| is_flushed(counts.db)), is_flushed)
    }

    /// Returns an upper bound of the entries' term counters. An entry merged after a network
    /// partition may have a higher term than any primary that this copy has had.
    pub fn newest_term(&self) -> u16 {
        self.sums.all().map(|sums| sums.newest.term).max().unwrap_or_default()
    }

    /// Returns the clock of the latest write known to the copy: an entry, a flush, or the eviction
    /// watermark.
    pub fn newest_clock(&self) -> u64 {
        let newest = self.sums.all().map(|sums| sums.newest);
        let versions = newest.chain(self.floors().map(|(_, floor)| floor));
        versions.map(|version| version.clock).fold(self.forgotten, u64::max)
    }

    /// Returns the bytes of the sums and floors, beyond those that a single database needs.
    pub(super) fn list_bytes(&self) -> usize {
        self.sums.list_bytes() + bytes_beyond(&self.floors.dbs, 1)
    }

    /// Resets the sums of one database after all its entries were removed.
    pub(super) fn reset_db(&mut self, db: Db) {
        self.sums.remove(db);
        if db == Db::default() {
            self.intent_tables = 0;
        }
    }

    /// Resets the sums after all entries were removed.
    pub(super) fn reset_sums(&mut self) {
        self.intent_tables = 0;
        self.sums = SlotSums::default();
    }

    /// Resets the sums, the floors and the eviction watermark after all entries were removed.
    pub(super) fn reset_data(&mut self) {
        self.forgotten = 0;
        self.reset_sums();
        self.floors = Floors::default();
    }
}
