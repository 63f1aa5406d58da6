//! Slots without a primary, from the claim until this node has taken them.
//!
//! The word of a copy in sync may have counted for a write that was still on its way to another.
//! And after a split nobody can tell which copy has what was acknowledged. So the node takes in
//! what all other copies have, and of each key the newer record stays.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::Shared;
use crate::cluster::ownership::attempt::Attempt;
use crate::cluster::replication::link::ToDrive;
use crate::cluster::view::View;
use crate::limits::PULLS_AT_ONCE;
use crate::peer::wire::message::Terms;
use crate::types::{NodeId, Slot, SlotSet};

use super::Act;

/// The slots that this node claims in a round.
#[derive(Debug)]
pub(super) struct Claim {
    attempt: Attempt,
    /// Those of which it has a copy in sync.
    takes: SlotSet,
    /// Those of which no copy is in sync.
    promotes: SlotSet,
    /// The copies that others have, with their digests.
    copies: BTreeMap<NodeId, Vec<(Slot, u64)>>,
    /// The slots of which no other node has an equal copy.
    lone: SlotSet,
    /// What is being taken in.
    pulling: SlotSet,
}

impl Claim {
    /// Claims slots: `takes`, of which this node has a copy in sync, and `promotes`, of which no
    /// node has one.
    pub(super) fn new(attempt: Attempt, takes: SlotSet, promotes: SlotSet) -> Self {
        let (copies, lone, pulling) = (BTreeMap::new(), SlotSet::full(), SlotSet::new());
        Self { attempt, takes, promotes, copies, lone, pulling }
    }

    /// All of them.
    pub(super) fn slots(&self) -> SlotSet {
        let mut slots = self.takes.clone();
        slots.union_with(&self.promotes);
        slots
    }

    fn give_up(&mut self, slots: &SlotSet) {
        self.takes.subtract(slots);
        self.promotes.subtract(slots);
    }

    /// All others have said what copies they have. Slots that have a primary are its own.
    pub(super) fn handle_terms(&mut self, shared: &Shared, terms: &BTreeMap<NodeId, Terms>) {
        let (slots, me) = (self.slots(), shared.options.me.tag());
        for (node, said) in terms {
            let held =
                slots.iter().zip(&said.held).filter_map(|(slot, copy)| Some((slot, (*copy)?)));
            for (slot, copy) in held {
                let is_own_term = {
                    let mut shard = shared.store.lock(slot);
                    if shard.header(slot).digest() == copy.digest {
                        self.lone.remove(slot);
                    }
                    let own = &mut shard.header_mut(slot).copy;
                    own.hear_of(copy.term);
                    own.term() == copy.term && copy.term.node == me
                };
                // What began with no data has nothing to give. Nor has a copy of this node's own
                // term: nobody else wrote under it.
                if copy.is_stale || !copy.term.is_hollow() && !is_own_term {
                    self.copies.entry(*node).or_default().push((slot, copy.digest));
                }
            }
        }
        for said in terms.values() {
            self.give_up(&said.taken);
        }
    }

    /// What is to be taken in next: the slots of one node whose copies differ. They are few,
    /// because a round waits for them: the next round goes on.
    pub(super) fn next_pull(&mut self, shared: &Shared) -> Option<Act> {
        while let Some((node, copies)) = self.copies.pop_first() {
            let claimed = self.slots();
            let differs = |(slot, digest): &(Slot, u64)| {
                claimed.contains(*slot)
                    && shared.store.lock(*slot).header(*slot).digest() != *digest
            };
            let mut differing: Vec<Slot> =
                copies.into_iter().filter(differs).map(|(slot, _)| slot).collect();
            let later = differing.split_off(differing.len().min(PULLS_AT_ONCE));
            if !later.is_empty() {
                self.give_up(&later.into_iter().collect());
                shared.ownership.request_round();
            }
            if !differing.is_empty() {
                self.pulling = differing.iter().copied().collect();
                return Some(Act::Pull { from: node, slots: differing, lone: self.lone.clone() });
            }
        }
        None
    }

    /// What the last node has of these slots was taken in.
    pub(super) fn handle_pulled(&mut self, done: &SlotSet) {
        let mut missing = std::mem::take(&mut self.pulling);
        missing.subtract(done);
        self.give_up(&missing);
    }

    /// Makes this node the primary. Gives the queues that tell the replicas.
    pub(super) fn take(
        mut self,
        shared: &Shared,
        view: &View,
        unreachable: &BTreeSet<NodeId>,
    ) -> ToDrive {
        shared.promote_all(view, &self.promotes, &mut self.attempt);
        shared.take_over(&self.takes, unreachable, &mut self.attempt);
        self.attempt.to_drive
    }
}
