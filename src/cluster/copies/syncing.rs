//! Which slots are being synced to this node, and how far that is.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::tasks::lock;
use crate::types::{Slot, SlotSet};

/// How often a sync tries to prove an existing copy equal, before the slot is sent whole.
pub(super) const TRIES_MAX: u8 = 2;

/// The slots that are being synced to this node.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Syncs {
    sessions: AtomicU64,
    slots: Mutex<BTreeMap<Slot, Syncing>>,
    /// How often a sync tried to prove an existing copy of this node equal.
    tries: Mutex<BTreeMap<Slot, u8>>,
}

#[derive(Clone, Copy, Debug)]
struct Syncing {
    session: u64,
    cursor_ended: bool,
    synced: Option<u64>,
}

/// The ends of a slot's sync. They travel by different ways.
#[derive(Clone, Copy, Debug)]
pub(super) enum SyncEnd {
    /// The stream has brought all entries.
    Cursor,
    /// The replication queue has brought all writes up to this clock.
    Queue { as_of: u64 },
}

impl Syncs {
    /// Slots under way.
    pub(in crate::cluster) fn under_way(&self) -> SlotSet {
        lock(&self.slots).keys().copied().collect()
    }

    /// Whether a slot is under way.
    pub(in crate::cluster) fn is_under_way(&self, slot: Slot) -> bool {
        lock(&self.slots).contains_key(&slot)
    }

    pub(super) fn begin(&self, slots: &SlotSet) -> u64 {
        let session = self.sessions.fetch_add(1, Ordering::Relaxed) + 1;
        let syncing = Syncing { session, cursor_ended: false, synced: None };
        lock(&self.slots).extend(slots.iter().map(|slot| (slot, syncing)));
        session
    }

    pub(super) fn end(&self, session: u64) {
        lock(&self.slots).retain(|_, syncing| syncing.session != session);
    }

    /// Whether to try once more to prove the copy of a slot equal. Do not call it under a shard
    /// lock, which comes first elsewhere.
    pub(super) fn may_try(&self, slot: Slot) -> bool {
        let mut tries = lock(&self.tries);
        let tried = tries.entry(slot).or_default();
        let may = *tried < TRIES_MAX;
        *tried += u8::from(may);
        may
    }

    /// How many slots of a session are still under way.
    pub(super) fn remaining(&self, session: u64) -> usize {
        lock(&self.slots).values().filter(|syncing| syncing.session == session).count()
    }

    /// The source of a session is not the primary any more.
    pub(super) fn cut_off(&self, session: u64, slot: Slot) {
        let mut slots = lock(&self.slots);
        if slots.get(&slot).is_some_and(|syncing| syncing.session == session) {
            slots.remove(&slot);
        }
    }

    pub(in crate::cluster) fn declined(&self, slot: Slot) {
        lock(&self.slots).remove(&slot);
    }

    /// One of the two ends of a slot's sync has arrived. Once both are there the sync is over:
    /// gives the clock up to which the copy has everything.
    pub(super) fn note_end(&self, slot: Slot, session: u64, end: SyncEnd) -> Option<u64> {
        let mut slots = lock(&self.slots);
        let syncing = slots.get_mut(&slot).filter(|syncing| syncing.session == session)?;
        match end {
            SyncEnd::Cursor => syncing.cursor_ended = true,
            SyncEnd::Queue { as_of } => syncing.synced = Some(as_of),
        }
        let as_of = syncing.synced.filter(|_| syncing.cursor_ended)?;
        slots.remove(&slot);
        drop(slots);
        lock(&self.tries).remove(&slot);
        Some(as_of)
    }
}
