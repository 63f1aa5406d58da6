//! The state of the copies that a node keeps over a restart. A sync compares their digests with
//! those of the primary, and transfers the missing records.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use chickadee_base::hlc;
use chickadee_base::log;
use chickadee_base::types::{MemberState, Phase, SLOTS, Slot, SlotSet, StatId, WallMillis};
use chickadee_system::runtime::tasks::lock;

use super::decision::{OlderSlots, OwnSnapshot, Rejection, SnapshotFacts, SnapshotLag, clock_span};
use crate::failover::roles::Roles;
use crate::limits::CLOCK_RESERVE;

/// The clock that this node puts in its slot report while it loads its snapshot, so that no other
/// node considers its own copies the newest.
pub(crate) const LOADING: u64 = u64::MAX;
/// The clock of copies that must count as older than every other copy.
pub const UNKNOWN_CLOCK: u64 = 1;

#[derive(Debug, Default)]
pub(super) struct KeptCopies {
    /// See [`WarmRestart::until`].
    until: u64,
    /// The clock at which the run before the restart ended; 0 for a new node.
    last_run: u64,
    /// Whether every slot has had a primary since the start.
    has_recovered: bool,
    /// Whether this node's clock was ahead, so that entries may have expired too early.
    clock_was_ahead: bool,
    /// Whether at least a part of a snapshot was loaded, and not given up.
    is_restored: bool,
    stall: Duration,
    pub(super) snapshot: Option<OwnSnapshot>,
    /// Whether a slot may still start from the snapshot.
    pub(super) is_under_review: bool,
    /// The decision against the snapshot, until its copies are dropped.
    pub(super) rejection: Option<Rejection>,
    /// Whether the copies may have keys whose tombstones are gone, so that a sync must prune them.
    pub(super) is_void: bool,
    /// The kept copies that go into the snapshot of this node's stop.
    older: Option<OlderSlots>,
}

impl KeptCopies {
    const fn reported_clock(&self) -> u64 {
        if self.until != 0 || self.has_recovered { self.until } else { self.last_run }
    }

    /// Returns the duration of a stall while the snapshot is being loaded.
    pub(super) fn load_stall(&self) -> Option<Duration> {
        (self.until == LOADING).then_some(self.stall)
    }

    pub(super) fn is_provisional(&self) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| snapshot.facts.is_provisional)
    }
}

/// This node's kept copies. Its lock may be taken under that of a shard, and no other under it.
#[derive(Debug, Default)]
pub(crate) struct WarmRestart {
    pub(super) state: Mutex<KeptCopies>,
    /// Whether this process has been the primary of a slot.
    has_served: AtomicBool,
    /// The slots that this node has promoted from a snapshot that may lack writes.
    rolled_back: AtomicU64,
}

/// Queries.
impl WarmRestart {
    /// Returns the hybrid clock of the snapshot that the kept copies came from; 0 if there are no
    /// such copies. Returns `LOADING` during the load, and `UNKNOWN_CLOCK` if the copies must count
    /// as older than all others.
    pub(crate) fn until(&self) -> u64 {
        lock(&self.state).until
    }

    pub(crate) fn is_loading(&self) -> bool {
        self.until() == LOADING
    }

    /// Returns the clock for this node's slot report: that of the kept copies, or else the one at
    /// which its last run ended. The peers need that until every slot has a primary.
    pub(crate) fn reported_clock(&self) -> u64 {
        lock(&self.state).reported_clock()
    }

    /// Returns a time that this node's previous run has reached; `None` for a new node.
    pub(crate) fn ran_until(&self) -> Option<WallMillis> {
        let last_run = lock(&self.state).last_run;
        (last_run != 0).then(|| hlc::wall_of(last_run.saturating_sub(clock_span(CLOCK_RESERVE))))
    }

    /// Returns whether this node has restarted, and some slot has had no primary since.
    pub(super) fn is_recovering(&self) -> bool {
        let state = lock(&self.state);
        state.last_run != 0 && !state.has_recovered
    }

    /// Returns the lag of the snapshot with which this node recovers, if it has one.
    pub(crate) fn lag(&self) -> Option<SnapshotLag> {
        let state = lock(&self.state);
        let lag = state.snapshot.as_ref().map(|snapshot| snapshot.facts.lag);
        (state.is_restored && state.reported_clock() != 0).then(|| lag.unwrap_or_default())
    }

    /// Returns what is known about the snapshot, while it is under review.
    pub(crate) fn facts(&self) -> Option<SnapshotFacts> {
        let state = lock(&self.state);
        Some(state.snapshot.as_ref().filter(|_| state.is_under_review)?.facts.clone())
    }

    /// Returns whether the kept copies must contribute nothing to a sync.
    pub(crate) fn is_void(&self) -> bool {
        lock(&self.state).is_void
    }

    /// Returns whether the cluster has resumed and written without the snapshot, which no slot may
    /// then use.
    fn is_bypassed(&self) -> bool {
        lock(&self.state).snapshot.as_ref().is_some_and(|it| {
            it.resumption.is_some() && it.newest_write > it.facts.clock && !it.facts.is_kept
        })
    }

    pub(crate) fn older_slots(&self) -> Option<OlderSlots> {
        lock(&self.state).older.clone()
    }

    pub(crate) fn is_undone(&self) -> bool {
        lock(&self.state).snapshot.as_ref().is_some_and(|snapshot| snapshot.is_undone)
    }

    pub(crate) fn has_served(&self) -> bool {
        self.has_served.load(Ordering::Relaxed)
    }

    pub(crate) fn rolled_back(&self) -> u64 {
        self.rolled_back.load(Ordering::Relaxed)
    }
}

/// Commands.
impl WarmRestart {
    /// Records that this node ran before. No write of that run had a clock above `last_write`.
    pub(crate) fn note_restart(&self, last_write: u64) {
        lock(&self.state).last_run = last_write.max(UNKNOWN_CLOCK + 1);
    }

    /// Records that a snapshot is about to be loaded. Nothing is synced or promoted before
    /// [`Roles::loaded`].
    pub(crate) fn begin_loading(&self) {
        lock(&self.state).until = LOADING;
    }

    /// Begins the review of the snapshot whose head has been read.
    pub(crate) fn open(&self, facts: SnapshotFacts) {
        let mut state = lock(&self.state);
        let last_write = state.last_run.saturating_sub(clock_span(CLOCK_RESERVE));
        let ran_until = last_write.max(facts.resumed_at);
        let was_outlived = facts.lag == SnapshotLag::Outlived
            || facts.lag == SnapshotLag::Complete && !facts.outlived_by.is_empty();
        state.snapshot =
            Some(OwnSnapshot { facts, ran_until, was_outlived, ..OwnSnapshot::default() });
        state.is_under_review = true;
        // No entry has been loaded yet, so none has expired under a clock that was corrected since.
        state.clock_was_ahead = false;
    }

    pub(crate) fn note_restored(&self) {
        lock(&self.state).is_restored = true;
    }

    pub(crate) fn note_stall(&self, stall: Duration) {
        lock(&self.state).stall = stall;
    }

    pub(crate) fn note_served(&self) {
        self.has_served.store(true, Ordering::Relaxed);
    }

    /// Records that this node's clock was ahead of the cluster's time and has been set back. Every
    /// other copy then counts as newer than the kept ones.
    pub(crate) fn note_clock_was_ahead(&self) {
        let mut state = lock(&self.state);
        state.clock_was_ahead = true;
        if state.until != LOADING {
            state.until = state.until.min(UNKNOWN_CLOCK);
        }
    }

    /// Stops all syncs and promotions until the snapshot's copies are dropped, if there is one.
    pub(crate) fn reject(&self, rejection: Rejection) {
        let mut state = lock(&self.state);
        if state.is_under_review || state.until == LOADING {
            state.rejection.get_or_insert(rejection);
            state.is_void = true;
        }
    }

    /// Rejects the snapshot and the clock of the last run, which are those of another cluster.
    pub(super) fn abandon(&self) {
        self.reject(Rejection::OtherCluster);
        let mut state = lock(&self.state);
        state.last_run = state.last_run.min(UNKNOWN_CLOCK + 1);
    }

    /// Records that no further slot will start from the snapshot.
    pub(crate) fn end_review(&self) {
        let mut state = lock(&self.state);
        state.is_under_review = false;
        state.rejection = None;
    }

    /// Reports the end of the last run again, because slots have lost their primaries.
    pub(super) fn resume_recovery(&self) {
        lock(&self.state).has_recovered = false;
    }

    pub(crate) fn count_rolled_back(&self, slots: usize) {
        self.rolled_back.fetch_add(slots as u64, Ordering::Relaxed);
    }

    /// Records that the later writes of slots were found.
    pub(super) fn retract_rollback(&self, slots: usize) {
        self.rolled_back.fetch_sub(slots as u64, Ordering::Relaxed);
    }
}

impl Roles {
    /// Returns the hybrid clock of a snapshot taken now; `None` while one is being loaded, or set
    /// aside.
    pub(crate) fn snapshot_clock(&self) -> Option<u64> {
        let state = lock(&self.warm_restart.state);
        match state.until {
            _ if state.rejection.is_some() => None,
            LOADING => None,
            // Kept copies are no newer than the snapshot that they came from.
            kept @ 1.. => Some(kept),
            0 => Some(hlc::reading_at(self.context.clock.wall())),
        }
    }

    /// Returns whether this node has lost writes in a crash, and a slot has had no primary since.
    pub(crate) fn recovers_from_crash(&self) -> bool {
        self.warm_restart.reported_clock() != 0
            && self.warm_restart.lag().is_none_or(|lag| lag == SnapshotLag::Behind)
    }

    /// Returns whether this node has copies from a snapshot that are not in sync yet.
    pub(crate) fn has_unproved_copies(&self) -> bool {
        self.warm_restart.until() != 0
    }

    /// Returns whether the store may have writes that were acknowledged without a majority.
    pub(crate) fn has_provisional_data(&self) -> bool {
        self.provisional.is_open() || self.has_provisional_snapshot()
    }

    pub(crate) fn has_provisional_snapshot(&self) -> bool {
        let state = lock(&self.warm_restart.state);
        state.is_provisional() && state.until != 0
    }

    /// Drops the copies of `slots` from a snapshot that was taken without a majority, before they
    /// are synced. Their versions and floors could beat those of the primary.
    pub(crate) fn drop_provisional_copies(&self, slots: &SlotSet) {
        if self.has_provisional_snapshot() {
            self.drop_kept_copies(slots.iter());
        }
    }

    fn drop_kept_copies(&self, slots: impl Iterator<Item = Slot>) {
        for slot in slots {
            let mut shard = self.context.store.lock(slot);
            let copy = &shard.header(slot).copy;
            if copy.as_of() != 0 && !copy.is_in_sync() && !copy.is_stale() {
                self.drop_copy(&mut shard, slot);
            }
        }
    }

    fn store_digest(&self) -> u64 {
        let mut digest = 0;
        self.context.store.each_header(|_, header| digest ^= header.digest());
        digest
    }

    /// Returns the clock of the last write, if the data is still that of the loaded snapshot.
    pub(crate) fn unchanged_since(&self) -> Option<u64> {
        let OwnSnapshot { facts, digest, .. } = lock(&self.warm_restart.state).snapshot.clone()?;
        // A write that has found no key may have missed one that another snapshot has.
        let is_unchanged =
            digest == Some(self.store_digest()) && !self.has_run_void_write.load(Ordering::Relaxed);
        is_unchanged.then(|| facts.changed_until().max(self.newest_write()))
    }

    /// Returns whether this node has served and seen a write since its snapshot, and every slot of
    /// that is in sync here or at a peer. Provisional copies are dropped before their sync.
    pub(crate) fn is_snapshot_overtaken(&self) -> bool {
        let is_written = |it: SnapshotFacts| self.newest_write() > it.clock.max(it.newest_stamp);
        let are_assigned_slots_served = || {
            let view = self.context.view();
            let mut unsynced = view.target.slots_of(view.me).clone();
            unsynced.subtract(&self.own_report().in_sync);
            self.are_in_sync_elsewhere(unsynced)
        };
        self.warm_restart.has_served()
            && self.warm_restart.facts().is_some_and(is_written)
            && !self.has_unserved_copies()
            && (!self.has_provisional_snapshot() || are_assigned_slots_served())
    }

    /// Returns whether a member or a slot's second copy is still to come, and no node has
    /// seen a write that the loaded snapshot lacks.
    pub(crate) fn is_snapshot_only_spare(&self) -> bool {
        let view = self.context.view();
        let members = view.table.members.iter().filter(|it| it.state != MemberState::Left);
        let saved = |it: &OwnSnapshot| it.facts.clock.max(it.facts.newest_stamp);
        let clock = lock(&self.warm_restart.state).snapshot.as_ref().map_or(0, saved);
        let is_later = |node| self.stats.stat(node, StatId::NEWEST_WRITE) > Some(clock);
        let lacks_copies = view.table.facts.replicas > 1
            && members.count() > 1
            && !self.are_in_sync_elsewhere(self.own_report().in_sync);
        // After a crash, an absent member would set its own file aside.
        (lacks_copies || self.restart_wait(&view).is_some())
            && self.newest_write() <= clock
            && !view.peers().any(is_later)
    }

    /// Records that the snapshot with this clock was loaded, as far as it was intact. `clock` is 0
    /// if there was none.
    pub(crate) fn loaded(&self, clock: u64) {
        let digest = (clock > UNKNOWN_CLOCK).then(|| self.store_digest());
        let mut state = lock(&self.warm_restart.state);
        if let Some(snapshot) = &mut state.snapshot {
            snapshot.digest = digest;
        }
        state.is_restored |= clock != 0;
        if clock > UNKNOWN_CLOCK && state.rejection.is_none() {
            state.last_run = clock.min(LOADING - 1);
        }
        state.until = clock.min(if state.clock_was_ahead { UNKNOWN_CLOCK } else { LOADING - 1 });
        drop(state);
        self.reports().changed();
        self.request_round();
    }

    /// Drops the kept copies, except those that a sync is replacing already.
    pub(crate) fn give_up_snapshot(&self) {
        let syncing = self.syncs.in_progress();
        self.drop_kept_copies(Slot::all().filter(|slot| !syncing.contains(*slot)));
        lock(&self.warm_restart.state).is_restored = false;
        self.loaded(0);
        self.warm_restart.end_review();
    }

    #[cfg(test)]
    pub(crate) fn void_kept_copies(&self) {
        lock(&self.warm_restart.state).is_void = true;
    }

    /// Records that this node needs no kept copy any more, unless its snapshot is being set aside.
    pub(crate) fn confirm_kept_copies(&self) {
        let mut state = lock(&self.warm_restart.state);
        if state.rejection.is_none() && state.until != LOADING {
            state.is_under_review = false;
            state.is_void = false;
            if std::mem::take(&mut state.until) != 0 {
                self.reports().changed();
            }
        }
    }

    /// Prepares the snapshot of a stop, and returns whether to write one.
    ///
    /// A file has one clock. A node that has served needs a new one for its writes, as does one
    /// that has synced slots and has no other usable copy. It then omits the kept copies that
    /// others have, and promotes the rest. If it may not, they become [`OlderSlots`], or the file
    /// keeps its clock if it has no new write.
    ///
    /// A crashed node without data writes no file, which would suggest that its slots were empty.
    /// Nor does a node that stays off the ring, because no restart would wait for its file.
    pub(crate) fn prepare_final_snapshot(&self) -> bool {
        let own = self.own_report();
        let last_copies = self.last_copies();
        if self.context.view().phase == Phase::Leaving && last_copies.is_empty() {
            return false;
        }
        let last = last_copies.intersection(&own.kept_slots);
        let has_only_synced_copies = !own.in_sync.is_empty()
            && (own.kept_slots.is_empty() || self.warm_restart.is_bypassed());
        if (self.warm_restart.has_served() || has_only_synced_copies)
            && (last.is_empty()
                || self.is_snapshot_undisputed(&self.context.view())
                || self.keep_as_older(&last))
        {
            for slot in last.iter() {
                self.context.store.lock(slot).header_mut(slot).copy.declare_in_sync();
            }
            self.confirm_kept_copies();
        }
        let has_copies = !own.in_sync.is_empty() || self.has_unproved_copies();
        let is_member = self.context.view().phase == Phase::Paused;
        !self.is_blank() && (has_copies || is_member && !self.recovers_from_crash())
    }

    /// Records that the last snapshot has these kept copies beside later writes, if it has any.
    fn keep_as_older(&self, slots: &SlotSet) -> bool {
        let has_new_writes = self.warm_restart.has_served() && self.unchanged_since().is_none();
        let facts = self.warm_restart.facts().filter(|_| !self.warm_restart.is_bypassed());
        let Some(facts) = facts.filter(|_| has_new_writes) else { return false };
        let clock = facts.older.map_or(facts.clock, |older| older.clock);
        lock(&self.warm_restart.state).older = Some(OlderSlots { clock, slots: slots.clone() });
        true
    }

    /// Stops reporting the clock of the run before the restart, once every slot has a primary.
    pub(crate) fn forget_last_run(&self, own: &SlotSet) {
        let is_recovering = ![0, LOADING].contains(&self.warm_restart.reported_clock());
        let is_pending = is_recovering && !lock(&self.warm_restart.state).has_recovered;
        if is_pending && self.reports().cover_all(own) {
            self.report_lost_writes();
            lock(&self.warm_restart.state).has_recovered = true;
            self.reports().changed();
            self.report_abandoned_keys();
        }
    }

    /// Reports this node's slots that continue with copies which have missed its last writes.
    fn report_lost_writes(&self) {
        let view = self.context.view();
        let mut slots = self.restart_evidence(&view, false).slots_without_last_writes();
        slots.intersect_with(view.target.slots_of(view.me));
        if !slots.is_empty() {
            self.count_stale(&slots);
            log::warn!(
                slots = slots.len(),
                "the remaining copies lack writes of this node's last run"
            );
        }
    }

    /// Reports the loss of all keys, if this node has given its cluster up for an empty one. With a
    /// snapshot, the file that is set aside does that. The other nodes know of no earlier cluster.
    fn report_abandoned_keys(&self) {
        let had_snapshot = self.restart_options().had_snapshot;
        let is_empty = || lock(&self.stats.by_node).values().all(|node| node.stats.keys == 0);
        if self.has_started_over() && !had_snapshot && self.has_held_keys() && is_empty() {
            self.count_lost(SLOTS.into());
            log::warn!("this node has joined an empty cluster: the keys of its own are lost");
        }
    }
}
