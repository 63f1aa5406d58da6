//! The header of a slot: a node's metadata about the slot.
//!
//! The public fields are cluster state, such as the role of the copy and its followers. They are
//! kept here because they must be read and changed under the same lock as the data. The private
//! fields are sums over the data (counts, digest) and floors, which only the store maintains. In
//! this module, a *value* is an entry that is neither a tombstone nor the slot's ledger.
//!
//! Besides the state of the copy, the header holds:
//!
//! | field | meaning |
//! |---|---|
//! | term | the term that the copy follows, as (counter, node); also the highest term that any member is known to have seen |
//! | followers | nodes outside the replica set that receive every write: sync targets and former replicas |
//! | watermarks | for each other copy, the clock up to which it was proved equal to this one |
//! | as of | the clock up to which an out-of-sync copy should be complete |
//! | eviction watermark | the highest clock of evicted entries and of retired tombstones |

use chickadee_base::types::{Db, NodeId, Version, ledger_slot};
use smallvec::SmallVec;
use thin_vec::ThinVec;

use super::copy::SlotCopy;
use super::digest::{EntryShare, db_of};
use super::header_sums::KeyCounts;

/// The cluster state of one slot at one node, and sums over its data.
///
/// A node has 16,384 headers, most with empty lists. An empty `ThinVec` takes only eight bytes.
#[derive(Clone, Debug, Default)]
pub struct SlotHeader {
    /// The state of the copy: in sync or not, primary or replica.
    pub copy: SlotCopy,
    /// Nodes that receive every write even if they are not in the replica set: those that sync the
    /// slot from this node, and former replicas that have not dropped their copy.
    pub followers: ThinVec<NodeId>,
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
    /// The number of stored entries that are this slot's ledger: 0 or 1, or 2 while a new version
    /// of the ledger replaces the old one.
    ledgers: u8,
    floors: Floors,
    sums: ThinVec<(Db, Sums)>,
}

/// The versions of flushes. No entry exists at or below such a version.
#[derive(Clone, Debug, Default)]
struct Floors {
    all: Version,
    dbs: ThinVec<(Db, Version)>,
}

/// Sums over the entries of one database in one slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sums {
    keys: u32,
    expiring: u32,
    tombstones: u32,
    digest: u64,
    /// Bytes of the values' entries.
    bytes: u64,
    /// An upper bound of the stored versions; removals do not lower it.
    newest: Version,
    /// The highest term and the highest clock of the entries that were removed one by one.
    removed_term: u16,
    removed_clock: u64,
}

impl SlotHeader {
    /// Returns whether the slot has values, tombstones or a ledger.
    pub fn has_entries(&self) -> bool {
        self.has_ledger() || self.sums.iter().any(|(_, sums)| sums.keys > 0 || sums.tombstones > 0)
    }

    /// Returns whether the slot has a ledger, which holds the intents and commit records of
    /// unfinished transactions.
    pub const fn has_ledger(&self) -> bool {
        self.ledgers > 0
    }

    /// Returns whether a command may have to wait for a transaction.
    #[inline]
    pub const fn is_guarded(&self) -> bool {
        self.has_locks || self.has_ledger()
    }

    /// Raises the eviction watermark to `clock`, for an entry removed without a tombstone.
    pub fn forget(&mut self, clock: u64) {
        self.forgotten = self.forgotten.max(clock);
    }

    /// Records the removal of an entry.
    pub(super) fn note_removed(&mut self, db: Db, version: Version) {
        let sums = self.sums_mut(db);
        sums.removed_term = sums.removed_term.max(version.term);
        sums.removed_clock = sums.removed_clock.max(version.clock);
    }

    /// Returns an upper bound of the terms and clocks of the entries that `db` has lost without a
    /// trace. A copy knows nothing of the removals before its sync.
    pub(super) fn removal_bound(&self, db: Db) -> Version {
        let Sums { removed_term: term, removed_clock, .. } = self.sums_of(db);
        let clock = removed_clock.max(self.forgotten).max(self.copy.as_of());
        self.floor(db).upper_bound(Version { term, clock, origin: 0 })
    }

    /// Returns the XOR of one hash for each value and for the ledger, over its key, version,
    /// expiry, kind and length. Expired values count until they are removed.
    pub fn digest(&self) -> u64 {
        self.sums.iter().fold(0, |digest, (_, sums)| digest ^ sums.digest)
    }

    /// Returns the number of values in all databases, including expired ones not yet removed.
    pub fn keys(&self) -> u32 {
        self.sums.iter().map(|(_, sums)| sums.keys).sum()
    }

    /// Returns the number of values in one database, including expired ones not yet removed.
    pub fn keys_in(&self, db: Db) -> u32 {
        self.sums_of(db).keys
    }

    /// Returns the number of values with an expiry in one database.
    pub fn expiring_in(&self, db: Db) -> u32 {
        self.sums_of(db).expiring
    }

    /// Returns the number of tombstones in all databases.
    pub fn tombstones(&self) -> u32 {
        self.sums.iter().map(|(_, sums)| sums.tombstones).sum()
    }

    /// Returns the bytes of all values with their keys and entry headers. Tombstones and the hash
    /// tables that index the slot's keys are not counted.
    pub fn bytes(&self) -> usize {
        let bytes: u64 = self.sums.iter().map(|(_, sums)| sums.bytes).sum();
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Returns the floor of `db`: all its entries have higher versions.
    #[inline]
    pub fn floor(&self, db: Db) -> Version {
        let own = self.floors.dbs.iter().find(|(of, _)| *of == db);
        own.map_or(self.floors.all, |(_, floor)| self.floors.all.max(*floor))
    }

    /// Returns the floor of a stored key. The ledger is stored with database 0, but has the intents
    /// of all databases.
    #[inline]
    pub(super) fn floor_of(&self, stored_key: &[u8]) -> Version {
        if ledger_slot(stored_key).is_some() {
            self.floors.all
        } else {
            self.floor(db_of(stored_key))
        }
    }

    /// Iterates over the floors that are set: first the one for all databases (`None`), then those
    /// of single databases.
    pub fn floors(&self) -> impl Iterator<Item = (Option<Db>, Version)> + '_ {
        let all = (self.floors.all > Version::ZERO).then_some((None, self.floors.all));
        all.into_iter().chain(self.floors.dbs.iter().map(|(db, floor)| (Some(*db), *floor)))
    }

    /// Loads the fields that every operation reads into the CPU cache, by reading them. The result
    /// has no meaning; the caller uses it only to keep the compiler from removing the reads.
    pub(super) fn warm(&self) -> u8 {
        u8::from(self.copy.is_primary()) ^ u8::from(self.copy.term().counter == 0) ^ self.ledgers
    }

    /// Like `warm`, for the additional fields that writes read. A `ThinVec` stores its length on
    /// the heap just before its items, so reading the length also brings the first items into the
    /// cache.
    pub(super) fn warm_sums(&self) -> u8 {
        let is_unused = |(_, sums): &(Db, Sums)| (sums.keys == 0) ^ (sums.digest == 0);
        u8::from(self.sums.first().is_some_and(is_unused))
            ^ u8::from(self.watermarks.last().is_some_and(|(_, clock)| *clock == 0))
            ^ u8::from(self.floors.dbs.is_empty())
            ^ u8::from(self.floors.all.term == 0)
            ^ u8::from(self.followers.is_empty())
    }

    /// Adds a follower. Returns whether it is new.
    pub fn add_follower(&mut self, node: NodeId) -> bool {
        let is_new = !self.followers.contains(&node);
        if is_new {
            self.followers.push(node);
        }
        is_new
    }

    /// Adds the key counts of each database to `counts`.
    pub(super) fn add_keys_to(&self, counts: &mut KeyCounts) {
        for (db, sums) in &self.sums {
            let of_db = &mut counts[usize::from(db.get())];
            of_db.keys += u64::from(sums.keys);
            of_db.expiring += u64::from(sums.expiring);
        }
    }

    /// Raises a floor. Returns `false` if it is already that high.
    pub(super) fn raise_floor(&mut self, db: Option<Db>, floor: Version) -> bool {
        let Some(db) = db else {
            let raised = floor > self.floors.all;
            self.floors.all = self.floors.all.max(floor);
            self.floors.dbs.retain(|(_, own)| *own > floor);
            return raised;
        };
        if floor <= self.floor(db) {
            return false;
        }
        match self.floors.dbs.binary_search_by_key(&db, |(of, _)| *of) {
            Ok(index) => self.floors.dbs[index].1 = floor,
            Err(index) => self.floors.dbs.insert(index, (db, floor)),
        }
        true
    }

    /// Adds an entry of `bytes` bytes to the sums.
    #[inline]
    pub(super) fn add(&mut self, share: &EntryShare, bytes: usize) {
        let sums = self.sums_mut(share.db);
        sums.digest ^= share.digest;
        sums.newest = sums.newest.max(share.version);
        if share.tombstone {
            sums.tombstones += 1;
        } else if share.ledger {
            self.ledgers += 1;
        } else {
            sums.keys += 1;
            sums.bytes += bytes as u64;
            sums.expiring += u32::from(share.expiring);
        }
    }

    /// Subtracts an entry of `bytes` bytes from the sums.
    #[inline]
    pub(super) fn subtract(&mut self, share: &EntryShare, bytes: usize) {
        let sums = self.sums_mut(share.db);
        sums.digest ^= share.digest;
        if share.tombstone {
            sums.tombstones -= 1;
        } else if share.ledger {
            self.ledgers -= 1;
        } else {
            sums.keys -= 1;
            sums.bytes -= bytes as u64;
            sums.expiring -= u32::from(share.expiring);
        }
    }

    /// Returns whether all entries of `db` are known to be at or below `floor`.
    pub(super) fn is_covered(&self, db: Db, floor: Version) -> bool {
        self.sums_of(db).newest <= floor
    }

    /// Returns whether a database (`None`: every database) has had no write above its floor.
    pub fn is_flushed(&self, db: Option<Db>) -> bool {
        let of_db = self.sums.iter().filter(|(of, _)| db.is_none_or(|db| db == *of));
        of_db.into_iter().all(|(of, sums)| sums.newest <= self.floor(*of))
    }

    /// Returns an upper bound of the entries' term counters. An entry merged after a network
    /// partition may have a higher term than any primary that this copy has had.
    pub fn newest_term(&self) -> u16 {
        self.sums.iter().map(|(_, sums)| sums.newest.term).max().unwrap_or_default()
    }

    /// Returns the clock of the latest write known to the copy: an entry, a flush, or the eviction
    /// watermark.
    pub fn newest_clock(&self) -> u64 {
        let newest = self.sums.iter().map(|(_, sums)| sums.newest);
        let versions = newest.chain(self.floors().map(|(_, floor)| floor));
        versions.map(|version| version.clock).fold(self.forgotten, u64::max)
    }

    /// Returns the databases that have had entries since they were last cleared.
    pub(super) fn dbs(&self) -> SmallVec<[Db; 16]> {
        self.sums.iter().map(|(db, _)| *db).collect()
    }

    /// Resets the sums of one database after all its entries were removed.
    pub(super) fn reset_db(&mut self, db: Db) {
        self.sums.retain(|(of, _)| *of != db);
        if db == Db::default() {
            self.ledgers = 0;
        }
    }

    /// Resets the sums, the floors and the eviction watermark after all entries were removed.
    pub(super) fn reset_data(&mut self) {
        self.forgotten = 0;
        self.ledgers = 0;
        self.sums.clear();
        self.floors = Floors::default();
    }

    fn sums_of(&self, db: Db) -> Sums {
        self.sums.iter().find(|(of, _)| *of == db).map_or_else(Sums::default, |(_, sums)| *sums)
    }

    #[inline]
    fn sums_mut(&mut self, db: Db) -> &mut Sums {
        let known = self.sums.iter().position(|(of, _)| *of == db);
        let index = known.unwrap_or_else(|| self.add_db(db));
        &mut self.sums[index].1
    }

    /// Adds empty sums for a database, and returns their index.
    #[cold]
    #[inline(never)]
    fn add_db(&mut self, db: Db) -> usize {
        self.sums.reserve_exact(1);
        self.sums.push((db, Sums::default()));
        self.sums.len() - 1
    }
}
