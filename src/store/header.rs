//! The header of a slot: what a node knows about the slot itself.
//!
//! The first half are facts that the cluster layer keeps here because they must be read and changed
//! under the same lock as the data: what the copy is, and which nodes follow. The second half are
//! sums over the data (counts, digest) and floors, kept by the store alone.

use smallvec::SmallVec;
use thin_vec::ThinVec;

use crate::types::{Db, NodeId, Version};

use super::Totals;
use super::copy::SlotCopy;
use super::digest::Share;

/// Facts about one slot at one node, and sums over its data.
///
/// A node has 16,384 of them, most with empty lists: a list takes eight bytes while it is empty.
#[derive(Clone, Debug, Default)]
pub struct SlotHeader {
    /// What the copy is: in sync or not, the primary's or a replica's.
    pub copy: SlotCopy,
    /// Nodes that get every write though they may not be of the replica set: those that sync the
    /// slot from here, and former replicas that have not dropped their copy.
    pub followers: ThinVec<NodeId>,
    /// The watermarks: for each other replica the clock up to which it was proved equal.
    pub watermarks: ThinVec<(NodeId, u64)>,
    /// The eviction watermark: the highest clock of what was evicted here, and of tombstones that
    /// were removed though a replica may not have seen them. What this copy lacks at or below it
    /// may have been evicted or deleted.
    pub forgotten: u64,
    /// Whether any key of the slot is locked, or any request waits for one.
    pub has_locks: bool,
    /// Entries that are a ledger: 0 or 1, and 2 while one replaces the other.
    ledgers: u8,
    floors: Floors,
    sums: ThinVec<(Db, Sums)>,
}

/// Versions at or below which nothing exists.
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
    /// At least the highest version there is; removals do not lower it.
    newest: Version,
}

impl SlotHeader {
    /// Whether the slot has values or tombstones.
    pub fn has_entries(&self) -> bool {
        self.has_ledger() || self.sums.iter().any(|(_, sums)| sums.keys > 0 || sums.tombstones > 0)
    }

    /// Returns whether the slot has records of open transactions.
    pub const fn has_ledger(&self) -> bool {
        self.ledgers > 0
    }

    /// Returns whether a command may have to wait for a transaction.
    #[inline]
    pub const fn is_guarded(&self) -> bool {
        self.has_locks || self.has_ledger()
    }

    /// Something of this clock went without a trace.
    pub fn forget(&mut self, clock: u64) {
        self.forgotten = self.forgotten.max(clock);
    }

    /// XOR over the hashes of all values, expired ones that were not removed yet included.
    pub fn digest(&self) -> u64 {
        self.sums.iter().fold(0, |digest, (_, sums)| digest ^ sums.digest)
    }

    /// Values in all databases, expired ones that were not removed yet included.
    pub fn keys(&self) -> u32 {
        self.sums.iter().map(|(_, sums)| sums.keys).sum()
    }

    /// Values in one database, expired ones that were not removed yet included.
    pub fn keys_in(&self, db: Db) -> u32 {
        self.sums_of(db).keys
    }

    /// Values with an expiry in one database.
    pub fn expiring_in(&self, db: Db) -> u32 {
        self.sums_of(db).expiring
    }

    /// Tombstones in all databases.
    pub fn tombstones(&self) -> u32 {
        self.sums.iter().map(|(_, sums)| sums.tombstones).sum()
    }

    /// Bytes of all values with their keys and heads, tombstones and tables not included.
    pub fn bytes(&self) -> usize {
        let bytes: u64 = self.sums.iter().map(|(_, sums)| sums.bytes).sum();
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// The version at or below which no key of `db` exists.
    #[inline]
    pub fn floor(&self, db: Db) -> Version {
        let own = self.floors.dbs.iter().find(|(of, _)| *of == db);
        own.map_or(self.floors.all, |(_, floor)| self.floors.all.max(*floor))
    }

    /// Every floor that was set: that of all databases as `None`, then by database.
    pub fn floors(&self) -> impl Iterator<Item = (Option<Db>, Version)> + '_ {
        let all = (self.floors.all > Version::ZERO).then_some((None, self.floors.all));
        all.into_iter().chain(self.floors.dbs.iter().map(|(db, floor)| (Some(*db), *floor)))
    }

    /// Reads a little of what every operation looks at.
    pub(super) fn warm(&self) -> u8 {
        u8::from(self.copy.is_primary()) ^ u8::from(self.copy.term().counter == 0) ^ self.ledgers
    }

    /// Reads a little of what writes look at besides. The length of a list lies with its items.
    pub(super) fn warm_sums(&self) -> u8 {
        let is_unused = |(_, sums): &(Db, Sums)| (sums.keys == 0) ^ (sums.digest == 0);
        u8::from(self.sums.first().is_some_and(is_unused))
            ^ u8::from(self.watermarks.last().is_some_and(|(_, clock)| *clock == 0))
            ^ u8::from(self.floors.dbs.is_empty())
            ^ u8::from(self.floors.all.term == 0)
            ^ u8::from(self.followers.is_empty())
    }

    /// Lets a node follow the slot. Tells whether it did not before.
    pub fn add_follower(&mut self, node: NodeId) -> bool {
        let is_new = !self.followers.contains(&node);
        if is_new {
            self.followers.push(node);
        }
        is_new
    }

    /// Adds the counts to those of the whole store.
    pub(super) fn add_to(&self, totals: &mut Totals) {
        for (db, sums) in &self.sums {
            totals.keys += u64::from(sums.keys);
            totals.tombstones += u64::from(sums.tombstones);
            let of_db = &mut totals.dbs[usize::from(db.get())];
            of_db.keys += u64::from(sums.keys);
            of_db.expiring += u64::from(sums.expiring);
        }
    }

    /// Raises a floor; `false` if it is as high already.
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

    /// Takes an entry of so many bytes into the sums.
    #[inline]
    pub(super) fn add(&mut self, share: &Share, bytes: usize) {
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

    /// Takes an entry of so many bytes out of the sums.
    #[inline]
    pub(super) fn subtract(&mut self, share: &Share, bytes: usize) {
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

    /// Whether nothing of `db` is above `floor`.
    pub(super) fn is_covered(&self, db: Db, floor: Version) -> bool {
        self.sums_of(db).newest <= floor
    }

    /// Whether nothing came to a database, or to any, since the last floor.
    pub fn is_flushed(&self, db: Option<Db>) -> bool {
        let of_db = self.sums.iter().filter(|(of, _)| db.is_none_or(|db| db == *of));
        of_db.into_iter().all(|(of, sums)| sums.newest <= self.floor(*of))
    }

    /// A term counter at least as high as that of any entry. One that was taken in after a split
    /// may be above the terms that this copy followed.
    pub fn newest_term(&self) -> u16 {
        self.sums.iter().map(|(_, sums)| sums.newest.term).max().unwrap_or_default()
    }

    /// The clock of the last write that the copy knows of: an entry, a flush, or what it forgot.
    pub fn newest_clock(&self) -> u64 {
        let newest = self.sums.iter().map(|(_, sums)| sums.newest);
        let versions = newest.chain(self.floors().map(|(_, floor)| floor));
        versions.map(|version| version.clock).fold(self.forgotten, u64::max)
    }

    /// The databases that have or had entries since the slot was last empty.
    pub(super) fn dbs(&self) -> SmallVec<[Db; 16]> {
        self.sums.iter().map(|(db, _)| *db).collect()
    }

    /// All entries of one database are gone.
    pub(super) fn forget_db(&mut self, db: Db) {
        self.sums.retain(|(of, _)| *of != db);
        if db == Db::default() {
            self.ledgers = 0;
        }
    }

    /// All entries and floors are gone.
    pub(super) fn forget_data(&mut self) {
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
        let index = known.unwrap_or_else(|| {
            self.sums.reserve_exact(1);
            self.sums.push((db, Sums::default()));
            self.sums.len() - 1
        });
        &mut self.sums[index].1
    }
}
