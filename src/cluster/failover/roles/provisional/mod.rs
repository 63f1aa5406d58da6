//! The journal of the writes that this node acknowledges without a majority.
//!
//! If a majority has served meanwhile, its copies replace this node's. Flushes, and the keys that
//! were set or deleted unconditionally, are then *carried over*. The other writes are counted as
//! dropped. `restart` keeps the journal over a restart.
//!
//! The journal takes up to a sixteenth of `memory.limit` beyond that limit, from 4 to 128 MiB. A
//! key takes 64 bytes and its name. The values may take as much again; the remaining keys are
//! deleted instead. A node that leaves carries nothing over.

pub(crate) mod outbox;
pub(crate) mod restart;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use chickadee_base::log;
use chickadee_base::types::{BodyRef, Db, Key, Slot, SlotSet, Term};
use chickadee_peer::wire::message::CopyDescription;
use chickadee_peer::wire::split::{CarriedFlush, CarriedKey, CarriedWrite};
use chickadee_store::{Shard, Store};
use chickadee_system::runtime::tasks::lock;
use outbox::{CarryId, CarryPurpose, Outbox, PendingCarry};
use restart::SavedJournal;

use crate::context::NodeContext;
use crate::limits::{PROVISIONAL_BYTES_MAX, PROVISIONAL_BYTES_MIN, PROVISIONAL_DIVISOR};

/// The memory of a listed key beside its name.
const KEY_OVERHEAD: u64 = 64;

#[derive(Debug, Default)]
pub(crate) struct ProvisionalWrites {
    is_open: AtomicBool,
    /// The memory of the listed keys.
    bytes: AtomicU64,
    /// Taken under shard locks, so no shard may be locked while it is held.
    journal: Mutex<Journal>,
    /// The writes of the run before the restart, whose fate is not known yet.
    inherited: Mutex<SavedJournal>,
    /// The number of changes to `journal`, `inherited` and `outbox`.
    revision: AtomicU64,
    outbox: Mutex<Outbox>,
    dropped: AtomicU64,
}

#[derive(Debug, Default)]
struct Journal {
    /// The clock at which this node noticed the split, or at which the majority excluded it.
    noticed_clock: Option<u64>,
    /// The clock from which the winners may have written without this node.
    winners_began: Option<u64>,
    /// The state before the split, in the slots of which this node had a copy.
    bases: BTreeMap<Slot, SplitBase>,
    slots: BTreeMap<Slot, SlotJournal>,
    /// The writes of the last closed journal that other nodes may still lack. A stop stores them.
    unmerged: BTreeMap<Slot, SlotJournal>,
    /// The slots that were restored from a snapshot with provisional writes.
    tainted: SlotSet,
    /// The slots that were reported during this split as taken over with a stale copy.
    stale: SlotSet,
    /// The clock at which the split of the last closed journal was noticed.
    last_split: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct SplitBase {
    /// The clock of the slot's last write.
    clock: u64,
    /// The number of that write.
    writes: u32,
}

impl Journal {
    fn split_clock(&self, slot: Slot) -> Option<u64> {
        self.bases.get(&slot).map(|base| base.clock).or(self.noticed_clock)
    }
}

#[derive(Debug, Default)]
struct SlotJournal {
    keys: BTreeSet<(Db, Box<[u8]>)>,
    /// The flushed databases; `None` stands for all.
    flushes: BTreeSet<Option<Db>>,
    other_writes: u64,
    /// The writes that were reported as dropped in a merge.
    reported: u64,
    /// The clock at which the split began, if that was an earlier one or the journal is closed.
    earlier_split: Option<u64>,
}

impl SlotJournal {
    /// Returns the clock at which the split began, given that of the open journal.
    fn split_clock(&self, noticed: Option<u64>) -> u64 {
        self.earlier_split.into_iter().chain(noticed).min().unwrap_or(0)
    }
}

fn capacity(store: &Store) -> u64 {
    (store.limit() / PROVISIONAL_DIVISOR).clamp(PROVISIONAL_BYTES_MIN, PROVISIONAL_BYTES_MAX)
}

/// Adds a key's string to `key`, if it fits into `free_bytes`. Returns whether `key` then describes
/// the key's state.
fn add_value(shard: &Shard, slot: Slot, key: &mut CarriedKey, free_bytes: &mut u64) -> bool {
    let stored = Key::new(key.db, &key.name);
    let record = shard.find(slot, stored.stored()).map(chickadee_store::EntryRef::record);
    key.expires_at = record.and_then(|record| record.expires_at);
    match record.map(|record| record.body) {
        Some(BodyRef::String(value)) if value.len() as u64 <= *free_bytes => {
            *free_bytes -= value.len() as u64;
            key.value = Some(Bytes::copy_from_slice(value));
            true
        }
        Some(BodyRef::Tombstone) => true,
        None => shard.header(slot).copy.is_in_sync(),
        Some(_) => false,
    }
}

impl ProvisionalWrites {
    /// Returns whether this node has served without a majority since it last had one.
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// Runs `change` on the journal of a slot.
    fn update<T>(&self, slot: Slot, change: impl FnOnce(&mut SlotJournal) -> T) -> T {
        let result = change(lock(&self.journal).slots.entry(slot).or_default());
        self.revision.fetch_add(1, Ordering::Release);
        result
    }

    /// Begins the journal, with the writes of the last one that are not merged yet.
    pub(crate) fn open(&self, store: &Store, noticed_clock: u64) {
        let mut journal = Journal { noticed_clock: Some(noticed_clock), ..Journal::default() };
        store.each_header(|slot, header| {
            if header.copy.is_in_sync() {
                let base = SplitBase { clock: header.newest_clock(), writes: header.copy.writes() };
                journal.bases.insert(slot, base);
            }
        });
        let current = &mut *lock(&self.journal);
        if current.unmerged.is_empty() {
            self.bytes.store(0, Ordering::Relaxed);
        }
        *current = Journal { slots: std::mem::take(&mut current.unmerged), ..journal };
        self.is_open.store(true, Ordering::Release);
    }

    /// Records that the split began no later than `clock`, when the majority excluded this node.
    pub(super) fn note_excluded_at(&self, clock: u64) {
        let Journal { noticed_clock, bases, .. } = &mut *lock(&self.journal);
        let clocks = bases.values_mut().map(|base| &mut base.clock);
        for known in clocks.chain([noticed_clock.get_or_insert(clock)]) {
            *known = clock.min(*known);
        }
    }

    pub(super) fn note_winners_began(&self, clock: u64) {
        let began = &mut lock(&self.journal).winners_began;
        *began = Some(began.map_or(clock, |known| known.min(clock)));
    }

    /// Returns the clock after which a write of the winners is one of the split.
    pub(crate) fn winners_began(&self) -> u64 {
        let journal = lock(&self.journal);
        journal.winners_began.min(journal.noticed_clock).unwrap_or(0)
    }

    /// Returns the slots with writes that only a merge can keep. Those that started from a snapshot
    /// are left out, because their old values could replace current ones.
    pub(crate) fn slots_to_merge(&self, store: &Store) -> SlotSet {
        let mut slots = SlotSet::new();
        store.each_header(|slot, header| {
            let journal = lock(&self.journal);
            if journal.slots.get(&slot).is_some_and(|it| it.other_writes > 0)
                && (journal.bases.contains_key(&slot) || header.newest_term() == Term::HOLLOW)
            {
                slots.insert(slot);
            }
        });
        slots
    }

    /// Queues the listed writes of those of `slots` that started empty, before a merge brings older
    /// values with higher versions.
    pub(crate) fn protect(&self, store: &Store, slots: &SlotSet) {
        let mut started_empty = slots.clone();
        started_empty.subtract(&lock(&self.journal).bases.keys().copied().collect());
        let protected = self.take(store, &started_empty, CarryPurpose::Protect);
        lock(&self.outbox).extend(protected.writes);
        for (slot, writes) in protected.other_writes {
            self.update(slot, |journal| journal.other_writes = writes);
        }
    }

    /// Records that the split of the last closed journal had not ended.
    pub(crate) fn resume_last_split(&self) {
        let last_split = lock(&self.journal).last_split;
        self.note_excluded_at(last_split.unwrap_or(u64::MAX));
    }

    /// Forgets all listed writes, which belong to another cluster.
    pub(crate) fn discard(&self) {
        lock(&self.journal).slots.clear();
        self.retain_unmerged(&SlotSet::new());
        *lock(&self.inherited) = SavedJournal::default();
        lock(&self.outbox).writes.clear();
        self.revision.fetch_add(1, Ordering::Release);
    }

    /// Records that the copies of `slots` may have provisional writes of an earlier run.
    pub(crate) fn taint(&self, slots: &SlotSet) {
        lock(&self.journal).tainted.union_with(slots);
    }

    /// Records slots that were taken over with a stale copy, if this node has no majority.
    pub(super) fn note_stale(&self, slots: &SlotSet) {
        if self.is_open() {
            lock(&self.journal).stale.union_with(slots);
        }
    }

    /// Removes `slots` from those of [`Self::note_stale`], and returns how many were among them.
    pub(super) fn take_stale(&self, slots: &SlotSet) -> usize {
        let stale = &mut lock(&self.journal).stale;
        let count = stale.intersection(slots).len();
        stale.subtract(slots);
        count
    }

    /// Returns the slots whose copies have changed since the split, also as replicas.
    pub(crate) fn written_slots(&self, store: &Store) -> SlotSet {
        let mut written = lock(&self.journal).tainted.clone();
        store.each_header(|slot, header| {
            let journal = lock(&self.journal);
            if journal.slots.contains_key(&slot)
                || header.newest_clock() > journal.split_clock(slot).unwrap_or(0)
            {
                written.insert(slot);
            }
        });
        written
    }

    /// Returns how many further writes to a slot a merge with a copy of another side may undo.
    pub(crate) fn take_conflicts(&self, slot: Slot, other: CopyDescription) -> u64 {
        let Journal { bases, slots, .. } = &mut *lock(&self.journal);
        let Some(listed) = slots.get_mut(&slot) else { return 0 };
        let endangered = match bases.get(&slot) {
            Some(base) if !other.term.is_hollow() && other.writes > base.writes => {
                listed.other_writes + (listed.keys.len() + listed.flushes.len()) as u64
            }
            // The listed writes of a slot that started here are repeated after the merge.
            None if other.digest != 0 => listed.other_writes,
            Some(_) | None => return 0,
        };
        endangered.saturating_sub(std::mem::replace(&mut listed.reported, endangered))
    }

    /// Lists a key that was set or deleted unconditionally. Beyond the capacity, counts the write
    /// as one that cannot be carried over.
    pub(crate) fn list(&self, store: &Store, slot: Slot, db: Db, name: &[u8]) {
        let is_full = self.bytes.load(Ordering::Relaxed) >= capacity(store);
        let key = (db, Box::from(name));
        self.update(slot, |journal| {
            if is_full {
                journal.other_writes += u64::from(!journal.keys.contains(&key));
            } else if journal.keys.insert(key) {
                self.bytes.fetch_add(name.len() as u64 + KEY_OVERHEAD, Ordering::Relaxed);
            }
        });
    }

    /// Lists a flush. It needs no capacity, because the numbers of slots and databases are fixed.
    pub(crate) fn list_flush(&self, slot: Slot, db: Option<Db>) {
        self.update(slot, |journal| journal.flushes.insert(db));
    }

    /// Records that a slot has a listed write of the split that began at `split_clock`. Its writes
    /// then yield to whatever the majority has changed since.
    pub(crate) fn note_earlier_split(&self, slot: Slot, split_clock: u64) {
        self.update(slot, |journal| {
            let earlier = journal.earlier_split.get_or_insert(split_clock);
            *earlier = split_clock.min(*earlier);
        });
    }

    /// Counts a write that cannot be carried over.
    #[cold]
    pub(crate) fn count_unlisted(&self, slot: Slot) {
        self.update(slot, |journal| journal.other_writes += 1);
    }

    /// Queues the listed writes of slots whose copies are about to be replaced, and drops the
    /// others.
    pub(crate) fn forfeit(&self, context: &NodeContext, slots: &SlotSet) {
        self.send(context, self.take(&context.store, slots, CarryPurpose::Repeat));
        let journal = &mut *lock(&self.journal);
        journal.noticed_clock.take_if(|_| !self.is_open());
        journal.winners_began = None;
    }

    fn send(&self, context: &NodeContext, SavedJournal { writes, other_writes, .. }: SavedJournal) {
        lock(&self.outbox).extend(writes);
        self.count_dropped(context, other_writes.values().sum());
    }

    /// Ends the journal, because this node has a majority again.
    pub(super) fn close(&self, context: &NodeContext) {
        if self.is_open.swap(false, Ordering::AcqRel) {
            self.protect(&context.store, &SlotSet::full());
            let journal = &mut *lock(&self.journal);
            let mut unmerged = std::mem::take(&mut journal.slots);
            for (slot, listed) in &mut unmerged {
                listed.earlier_split = Some(listed.split_clock(journal.split_clock(*slot)));
            }
            *journal =
                Journal { last_split: journal.noticed_clock, unmerged, ..Journal::default() };
            self.revision.fetch_add(1, Ordering::Release);
        }
    }

    /// Forgets the writes of the last closed journal, except those in `unsettled` slots.
    pub(crate) fn retain_unmerged(&self, unsettled: &SlotSet) {
        lock(&self.journal).unmerged.retain(|slot, _| unsettled.contains(*slot));
    }

    /// Removes the writes of `slots` from the journal, and returns them with their values.
    fn take(&self, store: &Store, slots: &SlotSet, purpose: CarryPurpose) -> SavedJournal {
        let mut free_bytes = capacity(store);
        let mut taken = SavedJournal::default();
        for slot in slots.iter() {
            let mut journal = lock(&self.journal);
            let Some(listed) = journal.slots.remove(&slot) else { continue };
            let split_clock = listed.split_clock(journal.split_clock(slot));
            drop(journal);
            if listed.other_writes > 0 {
                taken.other_writes.insert(slot, listed.other_writes);
            }
            let flush = |db| {
                let write = CarriedWrite::Flush(CarriedFlush { slot, db, split_clock });
                PendingCarry { slot, write, purpose }
            };
            taken.writes.extend(listed.flushes.into_iter().map(flush));
            for (db, name) in listed.keys {
                let mut key = CarriedKey {
                    db,
                    name: name.into(),
                    split_clock,
                    value: None,
                    expires_at: None,
                };
                let is_known = add_value(&store.lock(slot), slot, &mut key, &mut free_bytes);
                let purpose = match purpose {
                    CarryPurpose::Repeat if !is_known => CarryPurpose::Invalidate,
                    _ => purpose,
                };
                taken.writes.push(PendingCarry { slot, write: CarriedWrite::Key(key), purpose });
            }
        }
        self.revision.fetch_add(1, Ordering::Release);
        taken
    }

    /// Returns the writes that their primaries have not answered, from the oldest to the newest.
    pub(crate) fn unanswered(&self) -> BTreeMap<CarryId, PendingCarry> {
        lock(&self.outbox).writes.clone()
    }

    /// Returns the slots with writes that a primary of the other side has yet to answer.
    pub(crate) fn carried_slots(&self) -> SlotSet {
        let writes = &lock(&self.outbox).writes;
        let carried = writes.values().filter(|write| write.purpose != CarryPurpose::Protect);
        carried.map(|write| write.slot).collect()
    }

    /// Forgets a write that its primary has applied or refused.
    pub(crate) fn note_answered(&self, id: CarryId) {
        lock(&self.outbox).writes.remove(&id);
        self.revision.fetch_add(1, Ordering::Release);
    }

    pub(crate) fn count_dropped(&self, context: &NodeContext, writes: u64) {
        if writes > 0 {
            self.dropped.fetch_add(writes, Ordering::Relaxed);
            context.metrics.cluster.provisional_dropped.increment(writes);
            log::warn!(writes, "provisional writes dropped: other nodes have served meanwhile");
        }
    }

    /// Returns the number of dropped writes since this node's start.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}
