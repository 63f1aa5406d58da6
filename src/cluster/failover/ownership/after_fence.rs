//! Lifts a fence, after finding out which of this node's copies are still valid.
//!
//! The node sends `Terms` for its in-sync slots to all reachable members. All must answer, except
//! paused ones. None may see a live member that this node does not, since that member may be the
//! primary. Without a quorum, or if it knows of live members and none answers, it stays fenced.
//!
//! For each slot, it counts the in-sync copies that follow each term, including its own copy. If
//! another term has more copies than this node's term, or has equally many and is higher, the
//! cluster continued without this node: this node's copy is stale and must be synced. A copy with
//! all writes is not stale merely because the same primary began a new term. Slots without a
//! primary are then claimed in the usual way.
//!
//! The terms of a node that has lost a split mean nothing. `after_split` gives up its copies.

use std::collections::BTreeMap;

use chickadee_base::log;
use chickadee_base::types::{NodeId, Slot, SlotSet, Term};
use chickadee_peer::wire::message::{CopyDescription, Terms};
use chickadee_store::Store;

use super::Ownership;
use super::after_split::OtherCopies;
use super::terms::overruling;
use crate::view::View;

impl Ownership {
    /// Lifts the fence. `count` is the value of this node's fence counter at the time when it asked
    /// the other members for their terms. `slots` were in sync here when the fence began, and
    /// `terms` describes each member's copies of them.
    ///
    /// The node stays fenced if no member answered although some are neither gone nor paused, or if
    /// it was fenced again in the meantime. Lifting the fence restores no role: it requests another
    /// round, in which the slots without a primary are claimed.
    pub(super) fn lift_fence(
        &self,
        view: &View,
        count: u64,
        slots: &SlotSet,
        terms: &BTreeMap<NodeId, Terms>,
    ) {
        // If other members should be able to answer and none did, this node is the isolated one.
        let is_isolated = terms.is_empty() && view.expects_answers();
        if is_isolated || self.roles.fence().count() != count {
            return;
        }
        let copies = OtherCopies { slots, terms };
        let mut merged = None;
        let has_ended = self.roles.end_defeat(|defeat| {
            merged = self.yield_copies(view, defeat, copies);
            merged.is_some()
        });
        if !has_ended {
            return;
        }
        let merged = merged.unwrap_or_else(|| self.slots_to_merge_by_repair(copies));
        if self.roles.provisional.is_open() {
            self.report_conflicts(copies);
            self.prepare_merge(copies, &merged);
        }
        let mut lost = 0;
        for (index, slot) in slots.iter().enumerate() {
            let others =
                terms.values().filter_map(|answer| answer.held.get(index).copied().flatten());
            let others = others.filter(|_| !merged.contains(slot));
            lost += usize::from(end_fence_of(
                &self.context.store,
                slot,
                others,
                self.roles.is_outvoted(),
            ));
        }
        if self.roles.fence().lift(count) {
            self.roles.reports().changed();
            self.roles.request_round();
            log::info!(slots = slots.len(), lost, "fence lifted");
        }
    }
}

/// Ends the fence of one slot's copy, given the other copies. Returns whether the copy is stale.
fn end_fence_of(
    store: &Store,
    slot: Slot,
    others: impl Iterator<Item = CopyDescription> + Clone,
    is_outvoted: bool,
) -> bool {
    let mut shard = store.lock(slot);
    let copy = &mut shard.header_mut(slot).copy;
    // The primary of this copy's term may have started a new term since. Another copy counts as
    // following this copy's term if both have the same primary and the same number of writes from
    // it, so that the new term alone does not make this copy stale.
    let same = |other: &CopyDescription| copy.goes_on_as(other.term, other.writes);
    let term_of = |other: CopyDescription| if same(&other) { copy.term() } else { other.term };
    let in_sync = others.filter(|other| !other.is_stale);
    let highest = in_sync.clone().map(|other| other.term).max().unwrap_or_default();
    // The copies in a minority count for nothing, however many they are.
    let counted = in_sync.filter(|other| !is_outvoted || other.term == highest);
    let known: Vec<Term> = counted.map(term_of).collect();
    copy.end_fence(highest, overruling(copy.term(), &known))
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::Phase;
    use chickadee_store::SlotCopy;

    use super::*;
    use crate::tests::{node, table};

    #[test]
    fn an_up_to_date_copy_still_learns_a_renewed_term() {
        let state = node(table(&[(0, Phase::Active)]));
        let slot = Slot::from_hash(7);
        let [old, term] = [3, 4].map(|counter| Term { counter, node: 9 });
        let mut copy = SlotCopy::IN_SYNC.under(old);
        copy.fence();
        state.context.store.lock(slot).header_mut(slot).copy = copy;
        let other = CopyDescription { term, digest: 0, writes: 0, is_stale: false };
        assert!(
            !end_fence_of(&state.context.store, slot, [other].into_iter(), false),
            "it is not stale"
        );
        assert_eq!(state.context.store.lock(slot).header(slot).copy.highest_term(), term);
    }
}
