//! The journal of the writes that this node acknowledges without a majority.
//!
//! If a majority has served meanwhile, its copies replace this node's. Flushes, and the keys that
//! were set or deleted unconditionally, are then *carried over*. The other writes are counted as
//! dropped. `restart` keeps the journal over a restart.

pub(crate) mod restart;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use chickadee_base::log;
use chickadee_base::runtime::tasks::lock;
use chickadee_base::types::{BodyRef, Db, Key, Slot, SlotSet};
use chickadee_peer::wire::split::{CarriedFlush, CarriedKey, CarriedWrite};
use chickadee_store::{Shard, Store};
use restart::SavedJournal;
use serde::{Deserialize, Serialize};

use crate::context::NodeContext;
use crate::limits::{PROVISIONAL_BYTES_MAX, PROVISIONAL_BYTES_MIN, PROVISIONAL_DIVISOR};

/// The memory of a listed key beside its name.
const KEY_OVERHEAD: u64 = 64;

#[derive(Debug, Default)]
pub(crate) struct ProvisionalWrites {
    is_open: AtomicBool,
    /// Whether the absent members could only become a majority with new nodes.
    is_exact_half: AtomicBool,
    /// The memory of the listed keys.
    bytes: AtomicU64,
    /// Taken under shard locks, so no shard may be locked while it is held.
    journal: Mutex<Journal>,
    /// The writes of the run before the restart, whose fate is not known yet.
    inherited: Mutex<SavedJournal>,
    /// The number of changes to `journal` and `inherited`.
    revision: AtomicU64,
    outbox: Mutex<Vec<PendingCarry>>,
    dropped: AtomicU64,
}

#[derive(Debug, Default)]
struct Journal {
    /// The clock at which this node noticed the split.
    noticed_clock: u64,
    /// The clock of the last write before the split, in the slots of which this node had a copy.
    split_clocks: BTreeMap<Slot, u64>,
    slots: BTreeMap<Slot, SlotJournal>,
}

#[derive(Debug, Default)]
struct SlotJournal {
    keys: BTreeSet<(Db, Box<[u8]>)>,
    /// The flushed databases; `None` stands for all.
    flushes: BTreeSet<Option<Db>>,
    /// The databases with keys that did not fit into the list.
    overflows: BTreeSet<Db>,
    other_writes: u64,
    /// The clock at which the split began, if that was before a restart.
    earlier_split: Option<u64>,
}

/// A write that has yet to reach the primary of its slot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PendingCarry {
    pub(crate) slot: Slot,
    pub(crate) write: CarriedWrite,
    pub(crate) purpose: CarryPurpose,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CarryPurpose {
    /// Repeats a write whose copy was replaced.
    Repeat,
    /// Deletes older values, because the written ones cannot be sent.
    Invalidate,
    /// Protects a write in a slot that started empty, where a merge lets older values win.
    Protect,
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
        None | Some(BodyRef::Tombstone) => shard.header(slot).copy.is_in_sync(),
        Some(_) => false,
    }
}

impl ProvisionalWrites {
    /// Returns whether this node has served without a majority since it last had one.
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// Returns whether writes must be refused, because the list is full.
    #[inline]
    pub(crate) fn refuses_writes(&self, store: &Store) -> bool {
        self.is_open() && self.is_full(store) && !self.may_overflow(store)
    }

    fn is_full(&self, store: &Store) -> bool {
        self.bytes.load(Ordering::Relaxed) >= capacity(store)
    }

    /// Returns whether writes continue beyond a full list, so that one of two nodes survives. If
    /// the node loses all the same, it has the winner discard the old keys of the affected slots.
    /// That is acceptable only if any key may be evicted.
    fn may_overflow(&self, store: &Store) -> bool {
        self.is_exact_half.load(Ordering::Relaxed) && store.may_evict_any_key()
    }

    /// Runs `change` on the journal of a slot.
    fn update<T>(&self, slot: Slot, change: impl FnOnce(&mut SlotJournal) -> T) -> T {
        let result = change(lock(&self.journal).slots.entry(slot).or_default());
        self.revision.fetch_add(1, Ordering::Release);
        result
    }

    /// Begins the journal, unless it is open.
    pub(super) fn open(&self, store: &Store, noticed_clock: u64, is_exact_half: bool) {
        self.is_exact_half.store(is_exact_half, Ordering::Relaxed);
        if self.is_open() {
            return;
        }
        let mut journal = Journal { noticed_clock, ..Journal::default() };
        store.each_header(|slot, header| {
            if header.copy.is_in_sync() {
                journal.split_clocks.insert(slot, header.newest_clock());
            }
        });
        *lock(&self.journal) = journal;
        self.bytes.store(0, Ordering::Relaxed);
        self.is_open.store(true, Ordering::Release);
    }

    /// Records that the split began no later than `clock`, when the majority excluded this node.
    pub(super) fn note_excluded_at(&self, clock: u64) {
        let Journal { noticed_clock, split_clocks, .. } = &mut *lock(&self.journal);
        for known in split_clocks.values_mut().chain([noticed_clock]) {
            *known = clock.min(*known);
        }
    }

    /// Lists a key that was set or deleted unconditionally. Returns `false` if it does not fit. A
    /// node that refuses further writes exceeds the capacity, to finish the current one.
    pub(crate) fn list(&self, store: &Store, slot: Slot, db: Db, name: &[u8]) -> bool {
        let overflows = self.is_full(store) && self.may_overflow(store);
        let key = (db, Box::from(name));
        self.update(slot, |journal| {
            if journal.keys.contains(&key) {
                return true;
            }
            if overflows {
                journal.overflows.insert(db);
                return false;
            }
            self.bytes.fetch_add(name.len() as u64 + KEY_OVERHEAD, Ordering::Relaxed);
            journal.keys.insert(key)
        })
    }

    /// Lists a flush. It needs no capacity, because the numbers of slots and databases are fixed.
    pub(crate) fn list_flush(&self, slot: Slot, db: Option<Db>) {
        self.update(slot, |journal| journal.flushes.insert(db));
    }

    /// Counts a write that cannot be carried over.
    #[cold]
    pub(crate) fn count_unlisted(&self, slot: Slot) {
        self.update(slot, |journal| journal.other_writes += 1);
    }

    /// Queues the listed writes of slots whose copies are about to be replaced, and drops the
    /// others.
    pub(super) fn forfeit(&self, context: &NodeContext, slots: &SlotSet) {
        self.send(context, self.take(&context.store, slots, CarryPurpose::Repeat));
    }

    fn send(&self, context: &NodeContext, SavedJournal { writes, other_writes }: SavedJournal) {
        lock(&self.outbox).extend(writes);
        self.count_dropped(context, other_writes.values().sum());
    }

    /// Ends the journal, because this node has a majority again.
    pub(super) fn close(&self, context: &NodeContext) {
        if self.is_open.swap(false, Ordering::AcqRel) {
            let mut started_empty = SlotSet::full();
            started_empty.subtract(&lock(&self.journal).split_clocks.keys().copied().collect());
            let protected = self.take(&context.store, &started_empty, CarryPurpose::Protect);
            lock(&self.outbox).extend(protected.writes);
            *lock(&self.journal) = Journal::default();
            self.revision.fetch_add(1, Ordering::Release);
        }
    }

    /// Removes the writes of `slots` from the journal, and returns them with their values.
    fn take(&self, store: &Store, slots: &SlotSet, purpose: CarryPurpose) -> SavedJournal {
        let mut free_bytes = capacity(store);
        let mut taken = SavedJournal::default();
        for slot in slots.iter() {
            let mut journal = lock(&self.journal);
            let Some(listed) = journal.slots.remove(&slot) else { continue };
            let noticed = journal.split_clocks.get(&slot).copied().unwrap_or(journal.noticed_clock);
            drop(journal);
            let split_clock = listed.earlier_split.map_or(noticed, |it| it.min(noticed));
            if listed.other_writes > 0 {
                taken.other_writes.insert(slot, listed.other_writes);
            }
            let flush = |db, purpose| {
                let write = CarriedWrite::Flush(CarriedFlush { slot, db, split_clock });
                PendingCarry { slot, write, purpose }
            };
            taken.writes.extend(listed.flushes.into_iter().map(|db| flush(db, purpose)));
            if purpose == CarryPurpose::Repeat {
                let overflows = listed.overflows.into_iter();
                taken.writes.extend(overflows.map(|db| flush(Some(db), CarryPurpose::Invalidate)));
            }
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

    pub(crate) fn take_outbox(&self) -> Vec<PendingCarry> {
        std::mem::take(&mut lock(&self.outbox))
    }

    pub(crate) fn count_dropped(&self, context: &NodeContext, writes: u64) {
        if writes > 0 {
            self.dropped.fetch_add(writes, Ordering::Relaxed);
            context.metrics.cluster.provisional_dropped.increment(writes);
            log::warn!(writes, "provisional writes dropped: a majority has served meanwhile");
        }
    }

    /// Returns the number of dropped writes since this node's start.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}
