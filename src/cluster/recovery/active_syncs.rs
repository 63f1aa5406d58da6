//! Which slots are being synced to this node.

use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::runtime::tasks::lock;
use crate::types::{Slot, SlotSet};

/// How often a sync tries to prove an existing copy equal, before the slot is sent whole.
pub(in crate::cluster) const TRIES_MAX: u8 = 2;

/// The slots that are being synced to this node, each by one sync.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Syncs {
    slots: Mutex<SlotSet>,
    /// How often a sync tried to prove an existing copy of this node equal.
    tries: Mutex<BTreeMap<Slot, u8>>,
}

impl Syncs {
    /// Slots under way.
    pub(in crate::cluster) fn under_way(&self) -> SlotSet {
        lock(&self.slots).clone()
    }

    /// Whether a slot is under way.
    pub(in crate::cluster) fn is_under_way(&self, slot: Slot) -> bool {
        lock(&self.slots).contains(slot)
    }

    /// Begins those of `slots` that are not under way, and gives them.
    pub(in crate::cluster) fn begin(&self, slots: &SlotSet) -> SlotSet {
        let mut under_way = lock(&self.slots);
        slots.iter().filter(|slot| under_way.insert(*slot)).collect()
    }

    /// Ends the sync of a slot. One that is not synced is asked for again.
    pub(in crate::cluster) fn end(&self, slot: Slot, is_synced: bool) {
        if is_synced {
            lock(&self.tries).remove(&slot);
        }
        lock(&self.slots).remove(slot);
    }

    /// Whether to try once more to prove the copy of a slot equal.
    pub(in crate::cluster) fn may_try(&self, slot: Slot) -> bool {
        let mut tries = lock(&self.tries);
        let tried = tries.entry(slot).or_default();
        let may = *tried < TRIES_MAX;
        *tried += u8::from(may);
        may
    }
}
