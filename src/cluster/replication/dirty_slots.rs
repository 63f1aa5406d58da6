//! What a peer may have missed of this node's slots: one bit a slot, the whole of hinted handoff.
//!
//! A slot is *dirty* from the moment at which something for the peer was dropped until a repair has
//! mended it. While the repair runs the bit is put aside. A drop meanwhile sets it anew, and the
//! slot does not count as clean before the repair has ended.

use crate::cluster::fault_injection::Rule;
use crate::types::{Slot, SlotSet};

/// The bits of one peer.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Missed {
    dirty: SlotSet,
    repairing: SlotSet,
    /// Those of them of which nothing is missing, as far as is known, but what is on its way.
    on_its_way: SlotSet,
    changes: u64,
}

impl Missed {
    /// Notes that the peer missed something of a slot.
    pub(in crate::cluster) fn set(&mut self, slot: Slot) {
        if !Rule::DirtyBits.is_broken() {
            self.dirty.insert(slot);
            self.on_its_way.remove(slot);
            self.changes += 1;
        }
    }

    /// Notes that the peer lacked a value of a slot, which is sent to it whole.
    pub(in crate::cluster) fn set_sent_again(&mut self, slot: Slot) {
        let lacks_more = self.contains(slot) && !self.on_its_way.contains(slot);
        self.set(slot);
        if !lacks_more {
            self.on_its_way.insert(slot);
        }
    }

    /// Clears a slot that is sent anew from its beginning.
    pub(in crate::cluster) fn clear(&mut self, slot: Slot) {
        self.dirty.remove(slot);
        self.on_its_way.remove(slot);
    }

    /// The slots to be repaired.
    pub(in crate::cluster) fn dirty(&self) -> SlotSet {
        self.dirty.clone()
    }

    /// Slots that are dirty or being repaired for that.
    pub(in crate::cluster) fn all(&self) -> SlotSet {
        let mut all = self.dirty.clone();
        all.union_with(&self.repairing);
        all
    }

    /// Slots of which something is missing that is not on its way.
    pub(in crate::cluster) fn lacking(&self) -> SlotSet {
        let mut lacking = self.all();
        lacking.subtract(&self.on_its_way);
        lacking
    }

    /// Whether a slot is dirty or being repaired for that.
    pub(in crate::cluster) fn contains(&self, slot: Slot) -> bool {
        self.dirty.contains(slot) || self.repairing.contains(slot)
    }

    /// How often something was missed, or mended: the records that mend it may still be queued.
    pub(in crate::cluster) const fn changes(&self) -> u64 {
        self.changes
    }

    /// Whether the peer has everything.
    pub(in crate::cluster) fn is_empty(&self) -> bool {
        self.dirty.is_empty() && self.repairing.is_empty()
    }

    /// Begins to mend a slot that differs: it does not count as clean before that has ended. Tells
    /// whether it was not being repaired as a dirty slot already.
    pub(in crate::cluster) fn begin_mend(&mut self, slot: Slot) -> bool {
        let begun = self.repairing.insert(slot);
        if begun && !self.dirty.contains(slot) {
            self.on_its_way.insert(slot);
        }
        begun
    }

    /// Ends the mending of a slot. Its records are queued, if any had to be sent. `begun` is what
    /// `begin_mend` gave.
    pub(in crate::cluster) fn end_mend(&mut self, slot: Slot, begun: bool, has_sent: bool) {
        self.changes += u64::from(has_sent);
        if begun {
            self.repairing.remove(slot);
            self.on_its_way.remove(slot);
        }
    }

    /// Begins a repair of these slots; gives those that were dirty.
    pub(in crate::cluster) fn begin_repair(&mut self, slots: &[Slot]) -> SlotSet {
        let begun: SlotSet =
            slots.iter().copied().filter(|slot| self.dirty.contains(*slot)).collect();
        self.dirty.subtract(&begun);
        self.repairing.union_with(&begun);
        begun
    }

    /// Ends the repair of slots that were dirty; `left` were not mended.
    pub(in crate::cluster) fn end_repair(&mut self, begun: &SlotSet, left: &SlotSet) {
        self.changes += u64::from(!begun.is_empty());
        self.repairing.subtract(begun);
        self.on_its_way.subtract(begun);
        self.dirty.union_with(left);
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_slot_is_clean_only_after_its_repair() {
        let slots: Vec<Slot> = Slot::all().take(3).collect();
        let mut missed = Missed::default();
        missed.set(slots[0]);
        missed.set(slots[1]);
        let begun = missed.begin_repair(&slots);
        assert_eq!((begun.len(), missed.dirty().len(), missed.all().len()), (2, 0, 2));
        missed.set(slots[0]);
        missed.end_repair(&begun, &[slots[1]].into_iter().collect());
        assert_eq!(missed.dirty().len(), 2, "one was dropped meanwhile, one not mended");
        let begun = missed.begin_repair(&slots);
        missed.end_repair(&begun, &SlotSet::new());
        assert!(missed.is_empty() && !missed.contains(slots[0]));
    }

    #[test]
    fn what_is_on_its_way_is_not_lacking() {
        let slots: Vec<Slot> = Slot::all().take(2).collect();
        let mut missed = Missed::default();
        let begun = missed.begin_mend(slots[0]);
        missed.set_sent_again(slots[1]);
        missed.set_sent_again(slots[1]);
        assert!(missed.lacking().is_empty() && missed.all().len() == 2);
        missed.set(slots[0]);
        missed.set(slots[1]);
        missed.set_sent_again(slots[1]);
        assert_eq!(missed.lacking().len(), 2, "something was dropped too");
        missed.end_mend(slots[0], begun, false);
        assert_eq!(missed.lacking().len(), 2);
        let begun = missed.begin_repair(&slots);
        missed.end_repair(&begun, &SlotSet::new());
        assert!(missed.is_empty());
    }
}
