//! The journal of the writes that this node acknowledges without a majority.
//!
//! If a majority has served meanwhile, its copies replace this node's. Flushes, and the keys that
//! were set or deleted unconditionally, are then *carried over*. The other writes are counted as
//! dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;

use crate::cluster::context::NodeContext;
use crate::limits::{PROVISIONAL_BYTES_MAX, PROVISIONAL_BYTES_MIN, PROVISIONAL_DIVISOR};
use crate::peer::wire::split::{CarriedFlush, CarriedKey, CarriedWrite};
use crate::runtime::tasks::lock;
use crate::store::Store;
use crate::types::{BodyRef, Db, Key, Slot, SlotSet};

/// The memory of a listed key beside its name.
const KEY_OVERHEAD: u64 = 64;

#[derive(Debug, Default)]
pub(in crate::cluster) struct ProvisionalWrites {
    is_open: AtomicBool,
    /// The memory of the listed keys.
    bytes: AtomicU64,
    /// Taken under shard locks, so no shard may be locked while it is held.
    journal: Mutex<Journal>,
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
    other_writes: u64,
}

/// A write that has yet to reach the primary of its slot.
#[derive(Debug)]
pub(in crate::cluster) struct PendingCarry {
    pub(in crate::cluster) slot: Slot,
    pub(in crate::cluster) write: CarriedWrite,
    pub(in crate::cluster) purpose: CarryPurpose,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum CarryPurpose {
    /// Repeats a write whose copy was replaced.
    Repeat,
    /// Deletes the older value, because the written one cannot be sent.
    Invalidate,
    /// Protects a write in a slot that started empty, where a merge lets older values win.
    Protect,
}

fn capacity(store: &Store) -> u64 {
    (store.limit() / PROVISIONAL_DIVISOR).clamp(PROVISIONAL_BYTES_MIN, PROVISIONAL_BYTES_MAX)
}

impl ProvisionalWrites {
    /// Returns whether this node has served without a majority since it last had one.
    #[inline]
    pub(in crate::cluster) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    pub(in crate::cluster) fn is_full(&self, store: &Store) -> bool {
        self.bytes.load(Ordering::Relaxed) >= capacity(store)
    }

    /// Begins the journal, unless it is open.
    pub(super) fn open(&self, store: &Store, noticed_clock: u64) {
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

    /// Lists a key that was set or deleted unconditionally.
    pub(in crate::cluster) fn list(&self, slot: Slot, db: Db, name: &[u8]) {
        if lock(&self.journal).slots.entry(slot).or_default().keys.insert((db, name.into())) {
            self.bytes.fetch_add(name.len() as u64 + KEY_OVERHEAD, Ordering::Relaxed);
        }
    }

    /// Lists a flush. It needs no capacity, because the numbers of slots and databases are fixed.
    pub(in crate::cluster) fn list_flush(&self, slot: Slot, db: Option<Db>) {
        lock(&self.journal).slots.entry(slot).or_default().flushes.insert(db);
    }

    /// Counts a write that cannot be carried over.
    #[cold]
    pub(in crate::cluster) fn count_unlisted(&self, slot: Slot) {
        lock(&self.journal).slots.entry(slot).or_default().other_writes += 1;
    }

    /// Queues the listed writes of slots whose copies are about to be replaced, and drops the
    /// others.
    pub(super) fn forfeit(&self, context: &NodeContext, slots: &SlotSet) {
        let unlisted = self.queue(context, slots, CarryPurpose::Repeat);
        self.count_dropped(context, unlisted);
    }

    /// Ends the journal, because this node has a majority again.
    pub(super) fn close(&self, context: &NodeContext) {
        if self.is_open.swap(false, Ordering::AcqRel) {
            let mut started_empty = SlotSet::full();
            started_empty.subtract(&lock(&self.journal).split_clocks.keys().copied().collect());
            self.queue(context, &started_empty, CarryPurpose::Protect);
            *lock(&self.journal) = Journal::default();
        }
    }

    /// Moves the listed keys of `slots` to the outbox, with their values. Returns the number of the
    /// other writes to these slots.
    fn queue(&self, context: &NodeContext, slots: &SlotSet, purpose: CarryPurpose) -> u64 {
        let mut free_bytes = capacity(&context.store);
        let mut unlisted = 0;
        for slot in slots.iter() {
            let mut journal = lock(&self.journal);
            let Some(SlotJournal { keys, flushes, other_writes }) = journal.slots.remove(&slot)
            else {
                continue;
            };
            let split_clock =
                journal.split_clocks.get(&slot).copied().unwrap_or(journal.noticed_clock);
            drop(journal);
            unlisted += other_writes;
            for db in flushes {
                let write = CarriedWrite::Flush(CarriedFlush { slot, db, split_clock });
                lock(&self.outbox).push(PendingCarry { slot, write, purpose });
            }
            for (db, name) in keys {
                let shard = context.store.lock(slot);
                let record = shard
                    .find(slot, Key::new(db, &name).stored())
                    .map(crate::store::EntryRef::record);
                let expires_at = record.and_then(|record| record.expires_at);
                let (value, purpose) = match record.map(|record| record.body) {
                    Some(BodyRef::String(value)) if value.len() as u64 <= free_bytes => {
                        free_bytes -= value.len() as u64;
                        (Some(Bytes::copy_from_slice(value)), purpose)
                    }
                    None | Some(BodyRef::Tombstone) if shard.header(slot).copy.is_in_sync() => {
                        (None, purpose)
                    }
                    _ if purpose == CarryPurpose::Protect => (None, purpose),
                    _ => (None, CarryPurpose::Invalidate),
                };
                let write = CarriedWrite::Key(CarriedKey {
                    db,
                    name: name.into(),
                    split_clock,
                    value,
                    expires_at,
                });
                lock(&self.outbox).push(PendingCarry { slot, write, purpose });
            }
        }
        unlisted
    }

    pub(in crate::cluster) fn take_outbox(&self) -> Vec<PendingCarry> {
        std::mem::take(&mut lock(&self.outbox))
    }

    pub(in crate::cluster) fn count_dropped(&self, context: &NodeContext, writes: u64) {
        if writes > 0 {
            self.dropped.fetch_add(writes, Ordering::Relaxed);
            context.metrics.cluster.provisional_dropped.increment(writes);
            tracing::warn!(writes, "provisional writes dropped: a majority has served meanwhile");
        }
    }

    /// Returns the number of dropped writes since this node's start.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}
