//! Chooses the holders to strike, and the copies from which slots start again.
//!
//! | a slot has | action |
//! |---|---|
//! | a current copy at a present node | It is served, whatever its age. |
//! | none, and an absent holder that is not overdue | It waits. |
//! | none otherwise | It is *reset*: it starts empty, and that is reported. |
//!
//! After `form`, and with `serve` or kept snapshots, a reset takes the best copy instead.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::types::{NodeId, Phase, Slot, SlotSet};
use chickadee_peer::wire::roster::{Amendment, Load, Rank, RankedCopies, Roster};

use super::attendance::Attendance;
use crate::fault_injection::Rule;

impl Attendance<'_> {
    /// Returns the strike that a claim or a write needs. `owed` has the nodes for which writes of
    /// this node wait.
    ///
    /// It covers all slots with a current copy that stays, so that one change serves all nodes.
    pub(crate) fn strike(&self, owed: &BTreeSet<NodeId>) -> Option<Amendment> {
        let roster = self.roster();
        let refuses = |node| self.present.get(&node).is_some_and(|it| !it.status.accepts_writes);
        let mut kept = SlotSet::new();
        let mut served = SlotSet::new();
        for (node, it) in &self.present {
            served.union_with(&it.report.primary);
            let stays = it.status.accepts_writes && !it.status.is_stopping && it.is_recent(roster);
            if stays || *node == self.view.me {
                kept.union_with(&it.report.in_sync);
            }
        }
        let mut claimable = self.own().report.in_sync.clone();
        claimable.subtract(&served);
        let is_cluster_stopping = !self.any(|status| !status.is_stopping);
        if !self.is_complete() || !self.own().status.accepts_writes || is_cluster_stopping {
            claimable = SlotSet::new();
        }
        let is_needed = |(node, slots): &(&NodeId, &SlotSet)| {
            let blocks_claim = self.is_absent(**node) && !slots.intersection(&claimable).is_empty();
            let blocks_write = owed.contains(node) && (self.is_absent(**node) || refuses(**node));
            (blocks_claim || blocks_write) && !slots.intersection(&kept).is_empty()
        };
        let nodes: BTreeSet<_> = roster.holders.iter().filter(is_needed).map(|it| *it.0).collect();
        if Rule::StrikeKeepsCopy.is_broken() {
            kept = SlotSet::full();
        }
        (!nodes.is_empty()).then_some(Amendment::Strike { nodes, slots: kept })
    }

    /// Returns the strike of a former replica from the slots whose replica sets are in sync.
    pub(crate) fn dismissal(&self, node: NodeId) -> Option<Amendment> {
        let view = self.view;
        let mut surplus = self.roster().slots_of(node).into_owned();
        surplus.subtract(view.placement.slots_of(node));
        let mut unfinished = SlotSet::new();
        if node == view.me {
            surplus.subtract(view.target.slots_of(node));
            surplus.subtract(&self.own().report.primary);
            unfinished = surplus.clone();
            unfinished.subtract(&self.own().report.in_sync);
            unfinished.subtract(&self.orphans());
        }
        let has_copy = |member: NodeId, slot| {
            self.present.get(&member).is_some_and(|it| {
                it.report.in_sync.contains(slot)
                    && it.report.placement == view.placement.id().get()
                    && it.is_recent(self.roster())
            })
        };
        let is_spare = |slot: &Slot| {
            let mut set = view.placement.replica_set(*slot).peekable();
            set.peek().is_some() && set.all(|member| has_copy(member, *slot))
                || Rule::FormerReplicaKeeps.is_broken()
        };
        let mut slots: SlotSet = surplus.iter().filter(is_spare).collect();
        slots.union_with(&unfinished);
        (!slots.is_empty()).then(|| Amendment::Strike { nodes: [node].into(), slots })
    }

    /// Returns whether a holder may have copies that no report shows.
    pub(crate) fn hides_copies(&self, node: NodeId) -> bool {
        self.present.get(&node).is_none_or(|it| it.status.load != Load::Done)
    }

    /// Returns the slots that wait for a holder which is not `overdue`.
    pub(crate) fn awaited_slots(&self, overdue: &BTreeSet<NodeId>) -> SlotSet {
        let mut awaited = SlotSet::new();
        for (node, slots) in &self.roster().holders {
            if self.hides_copies(*node) && !overdue.contains(node) {
                awaited.union_with(slots);
            }
        }
        if Rule::AbsentIsAwaited.is_broken() {
            return SlotSet::new();
        }
        awaited.intersection(&self.orphans())
    }

    /// Returns the slots that this node must reset, by the rank of the copy that they start from.
    pub(crate) fn resets(&self, overdue: &BTreeSet<NodeId>) -> RankedCopies {
        if !self.is_complete() || self.has_loading_node() || self.own().status.is_stopping {
            return Vec::new();
        }
        let mut due = self.orphans();
        due.subtract(&self.awaited_slots(overdue));
        due.subtract(&self.starting_slots());
        let accepts_old = self.any(|it| it.accepts_old_copies) || Rule::OldStaysOut.is_broken();
        let mut resets = BTreeMap::<Rank, SlotSet>::new();
        for slot in due.iter() {
            let may_salvage = accepts_old || self.roster().salvage.contains(slot);
            let best = may_salvage.then(|| self.best_copy(slot)).flatten();
            let empty = || Some((Rank::VOID, self.first_replica(slot)?));
            if let Some((rank, _)) = best.or_else(empty).filter(|it| it.1 == self.view.me) {
                resets.entry(rank).or_default().insert(slot);
            }
        }
        resets.into_iter().collect()
    }

    /// Returns the slots that a reset has given to a node, whose report does not show that yet.
    fn starting_slots(&self) -> SlotSet {
        let mut starting = SlotSet::new();
        for (node, it) in &self.present {
            for reset in
                self.roster().resets.iter().filter(|reset| reset.number > it.status.started)
            {
                starting.union_with(&reset.slots.intersection(&self.roster().slots_of(*node)));
            }
        }
        starting
    }

    fn best_copy(&self, slot: Slot) -> Option<(Rank, NodeId)> {
        let running = self.present.iter().filter(|(_, it)| !it.status.is_stopping);
        let copies = running.filter_map(|(node, it)| {
            let (rank, _) = it.report.old_copies.iter().find(|(_, slots)| slots.contains(slot))?;
            Some((*rank, *node))
        });
        copies.max()
    }

    /// Returns the first member of a slot's replica set that could serve it now, or else any other.
    fn first_replica(&self, slot: Slot) -> Option<NodeId> {
        let placement = &self.view.placement;
        let members = placement.members().iter().map(|member| member.node);
        let others = members.cycle().skip(slot.index() % placement.members().len().max(1));
        placement.replica_set(slot).chain(others.take(placement.members().len())).find(|node| {
            matches!(self.view.phase_of(*node), Some(Phase::Active | Phase::Returning))
                && !self.hides_copies(*node)
        })
    }
}

/// The old copies that a reset has overtaken.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Overtaken {
    pub(crate) all: SlotSet,
    /// Those that may have keys which the slot has lacked since.
    pub(crate) better: SlotSet,
}

/// Compares old copies with the resets of their slots.
pub(crate) fn overtaken(roster: &Roster, copies: &RankedCopies) -> Overtaken {
    let mut overtaken = Overtaken::default();
    for (rank, slots) in copies {
        if *rank == Rank::VOID {
            overtaken.all.union_with(slots);
            overtaken.better.union_with(slots);
        }
        for reset in roster.resets.iter().filter(|reset| reset.number > rank.number) {
            let slots = reset.slots.intersection(slots);
            overtaken.all.union_with(&slots);
            // A copy without a number cannot be compared with one that has a number.
            if *rank > reset.source || rank.number == 0 && reset.source.number > 0 {
                overtaken.better.union_with(&slots);
            }
        }
    }
    overtaken
}
