//! *Offers*: this node's old copies whose keys must reach the primaries, before a sync replaces the
//! copies or they are dropped. `gaps` explains why a primary lacks those keys.

use std::collections::BTreeMap;
use std::sync::Mutex;

use chickadee_base::runtime::tasks::lock;
use chickadee_base::types::{Slot, SlotSet};
use chickadee_peer::wire::split::GapBounds;
use chickadee_store::Store;

#[derive(Debug, Default)]
pub(crate) struct Offers(Mutex<OfferState>);

#[derive(Debug, Default)]
struct OfferState {
    due: BTreeMap<Slot, GapBounds>,
    in_flight: SlotSet,
    /// The slots that were sent, until no member names a gap any more.
    sent: SlotSet,
}

impl Offers {
    pub(crate) fn is_pending(&self) -> bool {
        !lock(&self.0).due.is_empty()
    }

    pub(crate) fn add(&self, slot: Slot, bounds: GapBounds) {
        lock(&self.0).due.entry(slot).or_insert(bounds);
    }

    /// Adds the old copies that can fill `gaps`. Returns all slots that are due.
    pub(crate) fn update(&self, store: &Store, gaps: &[(SlotSet, GapBounds)]) -> SlotSet {
        let OfferState { due, sent, .. } = &mut *lock(&self.0);
        let can_fill = |slot: Slot, bounds: &GapBounds| {
            let shard = store.lock(slot);
            let header = shard.header(slot);
            !header.copy.is_in_sync()
                && (header.copy.is_stale() || header.copy.as_of() != 0)
                && header.newest_clock() > bounds.complete_until
        };
        due.retain(|slot, bounds| can_fill(*slot, bounds));
        if gaps.is_empty() {
            *sent = SlotSet::new();
        }
        for (slots, bounds) in gaps {
            for slot in slots.iter().filter(|it| !sent.contains(*it) && can_fill(*it, bounds)) {
                due.entry(slot).or_insert(*bounds);
            }
        }
        due.keys().copied().collect()
    }

    /// Registers and returns those of `slots` that are due and not in flight.
    pub(crate) fn begin(&self, slots: &SlotSet) -> Vec<(Slot, GapBounds)> {
        let OfferState { due, in_flight, .. } = &mut *lock(&self.0);
        let offers = slots.iter().filter_map(|slot| Some((slot, *due.get(&slot)?)));
        offers.filter(|(slot, _)| in_flight.insert(*slot)).collect()
    }

    /// Records that the primary has a slot's keys.
    pub(crate) fn complete(&self, slot: Slot) {
        let mut state = lock(&self.0);
        state.due.remove(&slot);
        state.sent.insert(slot);
    }

    /// Ends the attempt that [`Self::begin`] has registered. A later round repeats what is due.
    pub(crate) fn end(&self, offers: &[(Slot, GapBounds)]) {
        lock(&self.0).in_flight.subtract(&offers.iter().map(|(slot, _)| *slot).collect());
    }
}
