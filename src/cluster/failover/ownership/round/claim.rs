//! The claim of slots without a primary: the steps that precede taking the primary role.
//!
//! One current copy may have a write that was still in flight to another, and whose receipt a
//! coordinator will ask for. So the claimant merges all other current copies
//! into its own, keeping the newer record of each key. Fetching another node's records
//! for that merge is a *pull*.
//!
//! A round merges at most 256 differing slots from each node. It skips a copy that comes from a
//! snapshot, or that follows a term which the claimant itself began. `recovery::pull` also applies
//! the deletions whose tombstones are gone.

use std::collections::BTreeMap;

use chickadee_base::types::{NodeId, Slot, SlotSet};
use chickadee_peer::wire::message::{CopyDescription, Terms};

use super::Action;
use super::effect::{ClaimedRoles, CopyComparison, PeerCopy};
use crate::failover::ownership::attempt::ClaimAttempt;
use crate::fault_injection::Rule;
use crate::limits::PULLS_PER_ROUND_MAX;
use crate::view::View;

/// The slots that this node claims in a round.
#[derive(Debug)]
pub(super) struct Claim {
    attempt: ClaimAttempt,
    /// The slots of which this node has an in-sync copy.
    takes: SlotSet,
    /// The other nodes' copies that remain to be merged, with their digests.
    copies: BTreeMap<NodeId, Vec<(Slot, u64)>>,
    /// The slots of which no other node has a copy that equals this node's.
    lone: SlotSet,
    /// The slots of the pull in flight.
    pulling: SlotSet,
}

impl Claim {
    pub(super) fn new(attempt: ClaimAttempt, takes: SlotSet) -> Self {
        let copies = BTreeMap::new();
        let lone = SlotSet::full();
        let pulling = SlotSet::new();
        Self { attempt, takes, copies, lone, pulling }
    }

    /// Returns all claimed slots.
    pub(super) fn slots(&self) -> SlotSet {
        self.takes.clone()
    }

    fn give_up(&mut self, slots: &SlotSet) {
        self.takes.subtract(slots);
    }

    /// Handles the other members' answers to the claim, and returns the copies that those members
    /// have of the claimed slots. Gives up the slots that turn out to have a primary, or a holder
    /// that has not answered.
    pub(super) fn handle_terms(
        &mut self,
        view: &View,
        terms: &BTreeMap<NodeId, Terms>,
    ) -> Vec<PeerCopy> {
        let slots = self.slots();
        for (node, held) in &view.roster.holders {
            if *node != view.me
                && !terms.contains_key(node)
                && !Rule::ClaimStrikes.is_broken()
                && !Rule::HighestTerm.is_broken()
            {
                self.give_up(held);
            }
        }
        // Only a quorum is sure to know of every lease.
        let has_answered = |node| node == view.me || terms.contains_key(&node);
        let is_known = view.roster.voter_ids().all(has_answered)
            || view.roster.is_quorum(has_answered)
            || Rule::HighestTerm.is_broken()
            || Rule::QuorumIsNeeded.is_broken()
            || Rule::Confirmation.is_broken();
        if !is_known {
            self.give_up(&slots);
        }
        let mut copies = Vec::new();
        for (node, answer) in terms {
            let copy = |(slot, held): (Slot, &Option<CopyDescription>)| {
                let held = held.filter(|_| view.roster.holds(*node, slot))?;
                Some(PeerCopy { node: *node, slot, held })
            };
            copies.extend(slots.iter().zip(&answer.held).filter_map(copy));
            self.give_up(&answer.taken);
            let remembered = answer.remembered.unwrap_or_default();
            let floors = answer.floors.iter().filter(|floor| self.takes.contains(floor.slot));
            self.attempt.floors.extend(floors);
            self.attempt.reserved.extend(&answer.reserved);
            self.attempt.remembered = self.attempt.remembered.max(remembered);
        }
        copies
    }

    /// Notes which of the other nodes' copies may have records that this node lacks.
    pub(super) fn handle_comparisons(&mut self, comparisons: &[CopyComparison]) {
        for &CopyComparison { copy, is_equal, is_own_term } in comparisons {
            let PeerCopy { node, slot, held } = copy;
            if is_equal {
                self.lone.remove(slot);
            }
            // No other node has written under this node's own term.
            if held.term.is_known() && !is_own_term {
                self.copies.entry(node).or_default().push((slot, held.digest));
            }
        }
    }

    /// Returns the next node to pull from, with its digests of the slots that are still claimed.
    pub(super) fn next_source(&mut self) -> Option<(NodeId, Vec<(Slot, u64)>)> {
        let (node, mut digests) = self.copies.pop_first()?;
        let claimed = self.slots();
        digests.retain(|(slot, _)| claimed.contains(*slot));
        Some((node, digests))
    }

    /// Truncates `differing` to `PULLS_PER_ROUND_MAX` slots, because the round waits for the pull,
    /// so a long pull would delay the takeover of all claimed slots. The claim gives up the other
    /// slots, which a later round can claim again. Returns whether there were any such slots.
    pub(super) fn defer_excess(&mut self, differing: &mut Vec<Slot>) -> bool {
        let later = differing.split_off(differing.len().min(PULLS_PER_ROUND_MAX));
        if !later.is_empty() {
            self.give_up(&later.iter().copied().collect());
        }
        !later.is_empty()
    }

    /// Begins to pull slots from a node.
    pub(super) fn pull(&mut self, from: NodeId, slots: Vec<Slot>) -> Action {
        self.pulling = slots.iter().copied().collect();
        Action::Pull { from, slots, lone: self.lone.clone() }
    }

    /// Ends the claim, and returns the slots that were not given up.
    pub(super) fn into_roles(self) -> ClaimedRoles {
        ClaimedRoles { attempt: self.attempt, takes: self.takes }
    }

    /// Handles the end of a pull, and gives up its slots that are not in `done`.
    pub(super) fn handle_pulled(&mut self, done: &SlotSet) {
        let mut missing = std::mem::take(&mut self.pulling);
        missing.subtract(done);
        self.give_up(&missing);
    }
}
