//! Copies that a node kept over a restart. They are written to its snapshot file slot by slot, and
//! loaded as *unconfirmed*: out of sync, so that no client is served from them. A sync proves them
//! equal by their digests, and brings what is missing.
//!
//! ```text
//! slot u16 | as_of u64 | floors u8 | { database u8 (255: all) | version 12 } … | records …
//! ```

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::BufMut;

use crate::cluster::ClusterState;
use crate::cluster::view::View;
use crate::hlc;
use crate::limits::{SYNC_MESSAGE_BYTES, WALK_STEP};
use crate::peer::wire::snapshot::{DecodeError, Reader, put_record};
use crate::runtime::tasks::lock;
use crate::types::{Db, Instant, NodeId, SLOTS, Slot, SlotSet, WallMillis};

/// A snapshot is loaded until the store is over its soft limit by this part of the budget.
const SNAPSHOT_EXCESS_PART: u64 = 25;

/// How long before a snapshot a write may have been stamped and not have arrived yet: longer than a
/// replication queue keeps it.
const ARRIVES_WITHIN_MILLIS: u64 = 10_000;
/// Told while this node is loading, so that no other node takes its own copies for the newest.
pub(in crate::cluster) const LOADING: u64 = u64::MAX;
/// Stands for the clock of copies that every other copy is to count as newer than.
pub(crate) const UNKNOWN_CLOCK: u64 = 1;

/// Whether the kept copies are from an outdated snapshot (see `outdated`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outdated {
    No,
    /// It is not decided yet whether they may be used.
    Pending,
    Accepted,
}

/// How new the unconfirmed copies of this node are, and which members may have newer ones.
#[derive(Debug)]
pub(in crate::cluster) struct Kept {
    until: AtomicU64,
    /// The clock of this node's last run, until every slot has a primary; then 0.
    last_run: AtomicU64,
    outdated: Mutex<Outdated>,
    /// The members when this node stopped.
    former: BTreeSet<NodeId>,
    /// Those of them that were not seen yet, until they have had their time.
    unseen: Mutex<BTreeSet<NodeId>>,
    started: Instant,
    /// Whether this node's clock was ahead: its copies may lack what had not expired.
    clock_was_ahead: AtomicBool,
}

impl Kept {
    /// Nothing yet, at a node that starts now.
    pub(in crate::cluster) fn new(former: BTreeSet<NodeId>, started: Instant) -> Self {
        Self {
            until: AtomicU64::new(0),
            last_run: AtomicU64::new(0),
            outdated: Mutex::new(Outdated::No),
            unseen: Mutex::new(former.clone()),
            former,
            started,
            clock_was_ahead: AtomicBool::new(false),
        }
    }

    /// Whether a former member may be about to come back. A cluster that was stopped as a whole
    /// starts node by node, and the first node may have the oldest copies.
    pub(in crate::cluster) fn awaits_others(&self, view: &View, now: Instant) -> bool {
        let mut unseen = lock(&self.unseen);
        if self.has_waited(view, now) {
            unseen.clear();
        }
        unseen.retain(|node| view.table.get(*node).is_none());
        !unseen.is_empty()
    }

    /// Whether this node has run for as long as an absent member keeps its place.
    pub(in crate::cluster) fn has_waited(&self, view: &View, now: Instant) -> bool {
        self.has_run_for(view.table.facts.ring_grace, now)
    }

    pub(in crate::cluster) fn has_run_for(&self, span: Duration, now: Instant) -> bool {
        now.saturating_since(self.started) >= span
    }

    pub(in crate::cluster) const fn former_members(&self) -> &BTreeSet<NodeId> {
        &self.former
    }

    /// Returns the clock for this node's slot report: that of its kept copies, or else that of its
    /// last run. A peer with an outdated snapshot needs it until every slot has a primary.
    pub(in crate::cluster) fn reported_clock(&self) -> u64 {
        match self.until() {
            0 => self.last_run.load(Ordering::SeqCst),
            until => until,
        }
    }

    /// Tells whether the copies are from an outdated snapshot that is not judged yet.
    pub(in crate::cluster) fn is_pending(&self) -> bool {
        *lock(&self.outdated) == Outdated::Pending
    }

    /// Tells whether the copies that are not proved yet are from an outdated snapshot.
    pub(in crate::cluster) fn is_outdated(&self) -> bool {
        *lock(&self.outdated) != Outdated::No
    }

    pub(in crate::cluster) fn accept_outdated(&self) {
        *lock(&self.outdated) = Outdated::Accepted;
    }

    /// Notes that the copies of the outdated snapshot were dropped.
    pub(in crate::cluster) fn reject_outdated(&self) {
        self.until.store(0, Ordering::SeqCst);
        *lock(&self.outdated) = Outdated::No;
    }

    /// The hybrid clock of the snapshot that was loaded; 0 for none.
    pub(in crate::cluster) fn until(&self) -> u64 {
        self.until.load(Ordering::SeqCst)
    }

    /// This node's clock was ahead: more had expired by it than should have. Any other copy counts
    /// as newer.
    pub(in crate::cluster) fn prove_again(&self) {
        self.clock_was_ahead.store(true, Ordering::SeqCst);
        let is_clock = |until| (until != 0 && until != LOADING).then_some(UNKNOWN_CLOCK);
        // An error says that no copy was kept.
        let _none_kept = self.until.fetch_update(Ordering::SeqCst, Ordering::SeqCst, is_clock);
    }

    /// Whether a snapshot is being loaded.
    pub(in crate::cluster) fn is_loading(&self) -> bool {
        self.until() == LOADING
    }
}

/// What became of the records of a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loaded {
    /// Taken in.
    pub keys: u64,
    /// Expired meanwhile.
    pub expired: u64,
    /// Skipped, because they are of a type that a later release added.
    pub unknown: u64,
}

impl Loaded {
    /// Adds the records of another piece.
    pub const fn add(&mut self, other: Self) {
        self.keys += other.keys;
        self.expired += other.expired;
        self.unknown += other.unknown;
    }
}

impl ClusterState {
    /// The hybrid clock up to which a snapshot taken now goes; `None` while one is being loaded or
    /// judged.
    pub fn snapshot_clock(&self) -> Option<u64> {
        match self.recovery.kept.until() {
            _ if self.recovery.kept.is_pending() => None,
            LOADING => None,
            // Copies that are not proved yet are no newer than when they were written.
            kept @ 1.. => Some(kept),
            0 => Some(hlc::reading_at(self.clock.wall())),
        }
    }

    /// Encodes the next entries of this node's copy of a slot, from a key hash on. Gives how many
    /// there are, and the hash to go on from.
    ///
    /// Nothing is written of an empty slot, nor of a copy that is neither in sync nor kept over a
    /// restart: what a cut-off sync left must not pass for a new copy.
    pub fn snapshot_piece(&self, slot: Slot, from: u64, body: &mut Vec<u8>) -> (u64, Option<u64>) {
        let wall = self.clock.wall();
        let shard = self.store.lock(slot);
        let header = shard.header(slot);
        let floors: Vec<_> = header.floors().collect();
        let is_empty = !header.has_entries() && floors.is_empty();
        let is_kept = self.recovery.kept.until() != 0 && header.copy.as_of() != 0;
        if is_empty || !(header.copy.is_in_sync() || is_kept) {
            return (0, None);
        }
        let arrived = hlc::reading_at(WallMillis(wall.0.saturating_sub(ARRIVES_WITHIN_MILLIS)));
        body.put_u16_le(slot.get());
        body.put_u64_le(if header.copy.is_in_sync() { arrived } else { header.copy.as_of() });
        body.put_u8(u8::try_from(floors.len()).unwrap_or(u8::MAX));
        for (db, version) in floors {
            body.put_u8(db.map_or(u8::MAX, Db::get));
            body.put_slice(&version.to_bytes());
        }
        let (mut entries, mut last, mut left_out) = (0, None, None);
        let next = shard.scan(slot, from, WALK_STEP, &mut |hash, entry| {
            // One value may be as large as all others together. Those of one hash stay together.
            if left_out.is_some() || body.len() >= SYNC_MESSAGE_BYTES && last != Some(hash) {
                left_out.get_or_insert(hash);
                return;
            }
            last = Some(hash);
            put_record(body, entry.record());
            entries += 1;
        });
        (entries, left_out.or(next))
    }

    /// Notes that this node is sure of its copies again.
    pub(in crate::cluster) fn confirm_kept(&self) {
        if self.recovery.kept.is_pending() {
            return;
        }
        *lock(&self.recovery.kept.outdated) = Outdated::No;
        if self.recovery.kept.until.swap(0, Ordering::SeqCst) != 0 {
            self.ownership.reports().changed();
        }
    }

    /// Notes that this node ran before. No write of that run had a clock above `last_write`.
    pub fn note_restart(&self, last_write: u64) {
        self.recovery.kept.last_run.store(last_write.max(UNKNOWN_CLOCK + 1), Ordering::SeqCst);
    }

    /// Stops reporting the clock of the last run once every slot has a primary.
    pub(in crate::cluster) fn forget_last_run(&self, own: &SlotSet) {
        if self.recovery.kept.last_run.load(Ordering::SeqCst) == 0
            || self.recovery.kept.is_loading()
        {
            return;
        }
        let mut served = own.clone();
        for peer in self.ownership.reports().peers().values().filter(|peer| peer.fresh) {
            served.union_with(&peer.report.primary);
        }
        if served.len() == usize::from(SLOTS) {
            self.recovery.kept.last_run.store(0, Ordering::SeqCst);
            self.ownership.reports().changed();
        }
    }

    /// Returns the former members while this node has copies that are not proved. The node file
    /// must keep them: after another restart the node has to wait for them again.
    pub fn members_to_remember(&self) -> BTreeSet<NodeId> {
        if self.has_unproved_copies() { self.recovery.kept.former.clone() } else { BTreeSet::new() }
    }

    /// Returns whether this node has copies from a snapshot that are not in sync yet.
    pub fn has_unproved_copies(&self) -> bool {
        self.recovery.kept.until() != 0 || self.recovery.kept.is_pending()
    }

    /// Counts the former members for which the decision on an outdated snapshot waits.
    pub fn awaited_members(&self) -> usize {
        let view = self.view();
        let is_absent = |node: &&NodeId| !view.peers().any(|peer| peer == **node);
        if self.recovery.kept.is_pending() {
            self.recovery.kept.former.iter().filter(is_absent).count()
        } else {
            0
        }
    }

    /// Notes that the snapshot which is about to be loaded is outdated: nothing is synced or
    /// promoted before [`settle_outdated`](Self::settle_outdated).
    pub fn begin_loading_outdated(&self) {
        *lock(&self.recovery.kept.outdated) = Outdated::Pending;
        // The clock was corrected before anything expired by it, and the others need the true time
        // of the snapshot.
        self.recovery.kept.clock_was_ahead.store(false, Ordering::SeqCst);
    }

    /// A snapshot is about to be loaded: nothing is synced or promoted before
    /// [`loaded`](Self::loaded).
    pub fn begin_loading(&self) {
        self.recovery.kept.until.store(LOADING, Ordering::SeqCst);
    }

    /// The snapshot of that clock was loaded, as far as it was good; 0 if there was none.
    pub fn loaded(&self, clock: u64) {
        let was_ahead = self.recovery.kept.clock_was_ahead.load(Ordering::SeqCst);
        let furthest = if was_ahead { UNKNOWN_CLOCK } else { LOADING - 1 };
        if clock > UNKNOWN_CLOCK {
            self.recovery.kept.last_run.store(clock.min(LOADING - 1), Ordering::SeqCst);
        }
        self.recovery.kept.until.store(clock.min(furthest), Ordering::SeqCst);
        self.ownership.reports().changed();
        self.ownership.request_round();
    }

    /// Takes in a piece of a snapshot. Records of an unknown type are skipped and counted.
    ///
    /// # Errors
    ///
    /// The piece is damaged; what stands before the damage was taken in.
    pub fn load_piece(&self, piece: &[u8]) -> Result<Loaded, DecodeError> {
        let wall = self.clock.wall();
        let mut reader = Reader::new(piece);
        let slot = Slot::new(reader.u16()?).ok_or(DecodeError::Range)?;
        let as_of = reader.u64()?;
        let mut loaded = Loaded::default();
        let mut shard = self.store.lock(slot);
        if shard.header(slot).copy.is_in_sync() {
            return Ok(loaded);
        }
        shard.header_mut(slot).copy.keep_from_before(as_of);
        for _ in 0..reader.u8()? {
            let db = match reader.u8()? {
                u8::MAX => None,
                number => Some(Db::new(number).ok_or(DecodeError::Range)?),
            };
            shard.set_floor(slot, db, reader.version()?);
        }
        while !reader.is_empty() {
            let Some(record) = reader.record_or_skip()? else {
                loaded.unknown += 1;
                continue;
            };
            shard.clock_mut().observe(wall, record.version.clock);
            if record.expires_at.is_some_and(|at| at <= wall) {
                loaded.expired += 1;
                continue;
            }
            shard.merge(slot, record);
            loaded.keys += 1;
        }
        Ok(loaded)
    }

    /// Whether the store has room for more of a snapshot. That of a full node may take a little
    /// more than the budget when it is loaded.
    pub fn has_room(&self) -> bool {
        !self.store.evicts() || self.store.excess() <= self.store.limit() / SNAPSHOT_EXCESS_PART
    }
}
