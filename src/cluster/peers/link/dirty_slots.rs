//! The slots in which a peer may have missed writes. The missed writes are not stored for later
//! delivery: there is no hinted handoff. One bit per slot records that the slot needs a repair.
//!
//! A slot is *dirty* from the moment a replicated write for the peer is dropped until it is
//! repaired. During the repair, the bit moves to a second set, so that another dropped write can
//! mark the slot as dirty again. The slot does not count as clean until the repair has ended.
//!
//! A slot's writes are numbered. A replica that misses one applies the next and answers `Gap`,
//! which makes the slot dirty. If the primary did not already know of the loss, it increments
//! `chickadee_replication_ops_total{result="gap"}`. That should stay 0, and the simulation asserts
//! it.
//!
//! # Decision: dirty slots record missed writes
//!
//! The price: one missed write causes a comparison of the whole slot.
//!
//! *Rejected:* write numbers alone. A gap shows only with the next write, and an idle slot has
//! none.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use chickadee_base::types::{Slot, SlotSet};

use crate::fault_injection::Rule;

/// The dirty slots of one peer.
#[derive(Debug, Default)]
pub(crate) struct DirtySlots {
    dirty: SlotSet,
    repairing: SlotSet,
    /// The dirty or repairing slots whose missing data, as far as is known, is all in flight.
    in_flight: SlotSet,
    /// The slots in which a write was dropped. It may also have slots that are clean by now.
    missed: SlotSet,
    changes: Arc<AtomicU64>,
}

impl DirtySlots {
    /// Marks a slot as dirty.
    pub(crate) fn set(&mut self, slot: Slot) {
        if !Rule::DirtyBits.is_broken() {
            self.dirty.insert(slot);
            self.in_flight.remove(slot);
            self.changes.fetch_add(1, SeqCst);
        }
    }

    /// Marks a slot as dirty because a write was dropped.
    pub(super) fn set_missed(&mut self, slot: Slot) {
        self.set(slot);
        self.missed.insert(slot);
    }

    /// Returns whether a write to a slot was dropped, and is not repaired yet.
    pub(crate) fn has_missed(&self, slot: Slot) -> bool {
        self.missed.contains(slot) && self.contains(slot)
    }

    /// Forgets the dropped writes that are repaired. Returns whether any is left.
    pub(super) fn retain_missed(&mut self) -> bool {
        self.missed = self.all().intersection(&self.missed);
        !self.missed.is_empty()
    }

    /// Marks a slot as dirty because the peer lacked the version of a value to which a replicated
    /// change applies. The full value is being resent.
    pub(super) fn set_resending(&mut self, slot: Slot) {
        let lacks_more = self.contains(slot) && !self.in_flight.contains(slot);
        self.set(slot);
        if !lacks_more {
            self.in_flight.insert(slot);
        }
    }

    /// Clears the dirty bit of a slot whose sync is starting.
    pub(crate) fn clear(&mut self, slot: Slot) {
        self.dirty.remove(slot);
        self.in_flight.remove(slot);
    }

    /// Returns the slots that wait for a repair.
    pub(crate) fn dirty(&self) -> SlotSet {
        self.dirty.clone()
    }

    /// Returns the slots that are dirty or being repaired.
    pub(crate) fn all(&self) -> SlotSet {
        let mut all = self.dirty.clone();
        all.union_with(&self.repairing);
        all
    }

    /// Returns the dirty or repairing slots for which some of the missing data is not on its way to
    /// the peer.
    pub(crate) fn lacking(&self) -> SlotSet {
        let mut lacking = self.all();
        lacking.subtract(&self.in_flight);
        lacking
    }

    /// Returns whether a slot is dirty or being repaired.
    pub(crate) fn contains(&self, slot: Slot) -> bool {
        self.dirty.contains(slot) || self.repairing.contains(slot)
    }

    /// Returns a counter that grows with each missed write, and each repair that sent records. A
    /// caller compares two readings to detect either in between. Repairs count because a repair can
    /// end while its records are still queued, so a clean slot does not prove that they arrived.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(SeqCst)
    }

    pub(super) fn change_counter(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.changes)
    }

    /// Returns whether no slot is dirty or being repaired.
    pub(crate) fn is_empty(&self) -> bool {
        self.dirty.is_empty() && self.repairing.is_empty()
    }

    /// Starts repairing a slot whose digest on this node differs from the peer's. The slot does not
    /// count as clean until the repair ends. Returns `false` if it was already being repaired as a
    /// dirty slot.
    pub(crate) fn begin_slot_repair(&mut self, slot: Slot) -> bool {
        let begun = self.repairing.insert(slot);
        if begun && !self.dirty.contains(slot) {
            self.in_flight.insert(slot);
        }
        begun
    }

    /// Ends the repair of one slot, after any records were queued. `begun` is the result of
    /// `begin_slot_repair`.
    pub(crate) fn end_slot_repair(&mut self, slot: Slot, begun: bool, has_sent: bool) {
        self.changes.fetch_add(u64::from(has_sent), SeqCst);
        if begun {
            self.repairing.remove(slot);
            self.in_flight.remove(slot);
        }
    }

    /// Starts a repair of these slots, and returns those that were dirty.
    pub(crate) fn begin_repair(&mut self, slots: &[Slot]) -> SlotSet {
        let begun: SlotSet =
            slots.iter().copied().filter(|slot| self.dirty.contains(*slot)).collect();
        self.dirty.subtract(&begun);
        self.repairing.union_with(&begun);
        begun
    }

    /// Ends the repair of the dirty slots `begun`. The slots in `left` were not repaired, and
    /// become dirty again.
    pub(crate) fn end_repair(&mut self, begun: &SlotSet, left: &SlotSet) {
        self.changes.fetch_add(u64::from(!begun.is_empty()), SeqCst);
        self.repairing.subtract(begun);
        self.in_flight.subtract(begun);
        self.dirty.union_with(left);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_clean_only_after_its_repair() {
        let slots: Vec<Slot> = Slot::all().take(3).collect();
        let mut missed = DirtySlots::default();
        missed.set(slots[0]);
        missed.set(slots[1]);
        let begun = missed.begin_repair(&slots);
        assert_eq!((begun.len(), missed.dirty().len(), missed.all().len()), (2, 0, 2));
        missed.set(slots[0]);
        missed.end_repair(&begun, &[slots[1]].into_iter().collect());
        assert_eq!(missed.dirty().len(), 2, "one missed another write, one was not repaired");
        let begun = missed.begin_repair(&slots);
        missed.end_repair(&begun, &SlotSet::new());
        assert!(missed.is_empty() && !missed.contains(slots[0]));
    }

    #[test]
    fn data_in_flight_is_not_lacking() {
        let slots: Vec<Slot> = Slot::all().take(2).collect();
        let mut missed = DirtySlots::default();
        let begun = missed.begin_slot_repair(slots[0]);
        missed.set_resending(slots[1]);
        missed.set_resending(slots[1]);
        assert!(missed.lacking().is_empty() && missed.all().len() == 2);
        missed.set(slots[0]);
        missed.set(slots[1]);
        missed.set_resending(slots[1]);
        assert_eq!(missed.lacking().len(), 2, "something was dropped too");
        missed.end_slot_repair(slots[0], begun, false);
        assert_eq!(missed.lacking().len(), 2);
        let begun = missed.begin_repair(&slots);
        missed.end_repair(&begun, &SlotSet::new());
        assert!(missed.is_empty());
    }
}
