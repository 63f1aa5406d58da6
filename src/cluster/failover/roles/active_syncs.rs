//! Tracks the slots that are being synced to this node.

use std::collections::BTreeMap;
use std::sync::Mutex;

use chickadee_base::types::{Slot, SlotSet};
use chickadee_system::runtime::tasks::lock;

/// The number of syncs that may try to keep this node's existing copy of a slot, by proving it
/// equal to the source's copy. After that, a copy that cannot be compared is sent whole.
pub(crate) const TRIES_MAX: u8 = 2;

/// The slots that are being synced to this node, each by one sync.
#[derive(Debug, Default)]
pub(crate) struct ActiveSyncs {
    slots: Mutex<SlotSet>,
    /// For each slot, the number of syncs that have tried to prove this node's existing copy equal
    /// to the source's.
    tries: Mutex<BTreeMap<Slot, u8>>,
}

impl ActiveSyncs {
    /// Returns the slots that are being synced.
    pub(crate) fn in_progress(&self) -> SlotSet {
        lock(&self.slots).clone()
    }

    /// Returns whether a slot is being synced.
    pub(crate) fn is_in_progress(&self, slot: Slot) -> bool {
        lock(&self.slots).contains(slot)
    }

    /// Registers and returns those of `slots` that are not being synced already.
    pub(crate) fn begin(&self, slots: &SlotSet) -> SlotSet {
        let mut in_progress = lock(&self.slots);
        slots.iter().filter(|slot| in_progress.insert(*slot)).collect()
    }

    /// Ends the sync of a slot. If the sync failed, a later round requests the slot again.
    pub(crate) fn end(&self, slot: Slot, is_synced: bool) {
        if is_synced {
            lock(&self.tries).remove(&slot);
        }
        lock(&self.slots).remove(slot);
    }

    /// Counts a sync that tries to prove this node's copy of a slot equal to the source's. Returns
    /// `false` if `TRIES_MAX` syncs have tried since the slot's last successful sync.
    pub(crate) fn may_try(&self, slot: Slot) -> bool {
        let mut tries = lock(&self.tries);
        let tried = tries.entry(slot).or_default();
        let may = *tried < TRIES_MAX;
        *tried += u8::from(may);
        may
    }
}
