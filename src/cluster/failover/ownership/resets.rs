//! Starts the slots whose reset this node has requested, and reports the loss.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chickadee_base::log;
use chickadee_base::types::SlotSet;
use chickadee_peer::wire::roster::{Rank, RankedCopies, Roster};
use chickadee_system::runtime::tasks::lock;

use super::Ownership;
use crate::fault_injection::Rule;

/// The resets that this process has requested of the roster `base`. Only it may start their slots:
/// an earlier process may have served them already.
#[derive(Debug, Default)]
pub(super) struct RequestedResets {
    base: Arc<Roster>,
    copies: RankedCopies,
}

impl Ownership {
    /// Records a request for resets. An earlier one for the same roster may still be decided.
    pub(super) fn expect_resets(&self, base: &Arc<Roster>, copies: RankedCopies) {
        self.roles.standing().resets_base = Some(base.id.number);
        let requested = &mut *lock(&self.requested_resets);
        if requested.base.id != base.id {
            *requested = RequestedResets { base: Arc::clone(base), copies: Vec::new() };
        }
        for (rank, slots) in copies {
            match requested.copies.iter_mut().find(|it| it.0 == rank) {
                Some((_, earlier)) => earlier.union_with(&slots),
                None => requested.copies.push((rank, slots)),
            }
        }
    }

    /// Declares this node's copies in sync, as far as its requested resets were decided. A claim
    /// can then take the slots.
    pub(super) fn start_reset_slots(&self) {
        let mut requested = lock(&self.requested_resets);
        if !requested.copies.is_empty() && requested.base.id != self.context.view().roster.id {
            let RequestedResets { base, copies } = std::mem::take(&mut *requested);
            drop(requested);
            self.start_slots(&base, &copies);
            self.roles.standing().resets_base = None;
        }
    }

    fn start_slots(&self, base: &Roster, requested: &RankedCopies) {
        let _roster_stays = self.roles.lock_view();
        let view = self.context.view();
        let mut started = SlotSet::new();
        let mut salvaged = SlotSet::new();
        if !view.roster.id.follows(base.id) {
            return;
        }
        for reset in view.roster.resets.iter().filter(|it| it.number == base.id.number + 1) {
            let Some((_, slots)) = requested.iter().find(|it| it.0 == reset.source) else {
                continue;
            };
            let mut slots = slots.intersection(&reset.slots);
            slots.intersect_with(&view.roster.slots_of(view.me));
            // Another node may have won the reset, and this one may have been listed since.
            for (_, theirs) in view.roster.holders.iter().filter(|(node, _)| **node != view.me) {
                slots.subtract(theirs);
            }
            slots.subtract(&self.roles.own_report().in_sync);
            for slot in slots.iter() {
                let mut shard = self.context.store.lock(slot);
                if reset.source == Rank::VOID {
                    self.roles.forfeit_copy(&mut shard, slot);
                } else {
                    salvaged.insert(slot);
                }
                shard.receipts.note_discontinuity(None, self.context.clock.now());
                shard.header_mut(slot).copy.declare_in_sync();
            }
            started.union_with(&slots);
        }
        self.roles.reports().changed();
        lock(&self.salvaged).union_with(&salvaged);
        let mut lost = started.clone();
        lost.subtract(&base.unstarted);
        if !Rule::LossIsReported.is_broken() {
            self.report_losses(&lost, &lost.intersection(&salvaged));
        }
        self.roles.request_round();
    }

    /// Reports the slots that have started without a current copy. `salvaged` are those that have
    /// started from an old one.
    fn report_losses(&self, slots: &SlotSet, salvaged: &SlotSet) {
        let empty = slots.len() - salvaged.len();
        let rolled_back = self.roles.old_copies.restored_among(salvaged).len();
        self.context.metrics.cluster.promoted.increment(slots.len() as u64);
        if empty > 0 {
            self.roles.count_lost(empty);
            log::warn!(slots = empty, "slots had no copy left and begin empty");
        }
        if rolled_back > 0 {
            self.roles.count_rolled_back(rolled_back);
            log::warn!(slots = rolled_back, "slots went back to a snapshot");
        }
        self.report_stale(salvaged.len() - rolled_back);
        self.has_new_loss.fetch_or(!slots.is_empty(), Ordering::Relaxed);
    }

    /// Reports slots that continue with a copy which may have missed writes.
    pub(super) fn report_stale(&self, slots: usize) {
        if slots > 0 {
            self.roles.count_stale(slots);
            self.has_new_loss.store(true, Ordering::Relaxed);
            log::warn!(slots, "slots continue with a copy that may have missed writes");
        }
    }
}
