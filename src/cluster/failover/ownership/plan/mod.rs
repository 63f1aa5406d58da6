//! Plans the syncs and role changes of this node, slot by slot. Does no I/O and reads no clock.
//!
//! Each plan is made from scratch, from the current view and the slot reports. So a lost message
//! only causes a delay of one round, and never the loss of a slot.

mod input;
mod memory;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::types::{NodeId, Phase, SLOTS, Slot, SlotSet};
use chickadee_peer::wire::message::SlotReport;

use super::progress::Progress;
use crate::failover::roles::reports::{PeerReport, any_sees_more_members};
use crate::fault_injection::Rule;
use crate::peers::link::peer_health::Liveness;
use crate::view::{Placed, View};

/// The input of a plan.
pub(crate) struct PlanInput<'a> {
    /// Members and placement.
    pub(crate) view: &'a View,
    /// This node's own slot report.
    pub(crate) own: &'a SlotReport,
    /// The slot reports of the others.
    pub(crate) peers: &'a BTreeMap<NodeId, PeerReport>,
    /// Members that answered neither direct nor indirect pings. Their slots fail over.
    pub(crate) unreachable: &'a BTreeSet<NodeId>,
    /// Slots for which this node has requested a handover that is still pending.
    pub(crate) asking: &'a SlotSet,
    /// Slots that are being synced already.
    pub(crate) syncing: &'a SlotSet,
    /// Slots of which this node has entries, or a copy that it restored after a restart.
    pub(crate) stored: &'a SlotSet,
    /// This node's primary slots in which a replica still lacks writes.
    pub(crate) lagging: &'a SlotSet,
}

/// The syncs and role changes that this node should start next.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// Slots to sync, by source.
    pub(crate) syncs: BTreeMap<NodeId, SlotSet>,
    /// Slots whose handover to request, by current primary.
    pub(crate) handovers: BTreeMap<NodeId, SlotSet>,
    /// Slots that have no primary, and that this node should take.
    pub(crate) takes: SlotSet,
    /// Slots to sync, of which this node must become a holder first.
    pub(crate) listings: SlotSet,
    /// Slots that are not assigned to this node, and of which it has an out-of-sync copy.
    pub(crate) drops: SlotSet,
    /// The sync progress of this node's slots.
    pub(crate) progress: Progress,
}

impl Plan {
    /// Returns whether nothing needs to move.
    pub(crate) fn is_idle(&self) -> bool {
        self.syncs.is_empty()
            && self.handovers.is_empty()
            && self.takes.is_empty()
            && self.listings.is_empty()
            && self.drops.is_empty()
    }
}

/// The combined slot reports of all members.
struct ReportSummary<'a> {
    /// For each slot, the peer that reports being its primary.
    by_slot: Vec<Option<NodeId>>,
    known: &'a PlanInput<'a>,
    /// Whether the reports are complete. Every member that is not gone, paused or unreachable must
    /// have reported in this round. None of them may be fenced, or see a live member that this node
    /// considers dead or does not know.
    all_reported: bool,
}

/// Plans this node's next syncs and role changes.
pub(crate) fn plan(known: &PlanInput<'_>) -> Plan {
    let summary = ReportSummary::new(known);
    let mut plan = Plan::default();
    // Only the slots that are assigned to this node, or of which it has a copy, need a decision.
    let mut slots = known.view.target.slots_of(known.view.me).clone();
    for held in [&known.own.primary, &known.own.in_sync, known.stored] {
        slots.union_with(held);
    }
    for slot in slots.iter() {
        plan_slot(&summary, slot, &mut plan);
    }
    plan
}

impl PlanInput<'_> {
    /// Returns whether a member can be a primary now: it is not gone, and it is reachable.
    fn is_available(&self, node: NodeId) -> bool {
        self.view.liveness(node) != Liveness::Gone && !self.unreachable.contains(&node)
    }

    /// Returns whether a paused member has not reported in this round. Its last report is void.
    fn has_stopped(&self, node: NodeId) -> bool {
        self.view.phase_of(node) == Some(Phase::Paused)
            && self.peers.get(&node).is_some_and(|peer| !peer.fresh)
    }
}

impl<'a> ReportSummary<'a> {
    fn new(known: &'a PlanInput<'a>) -> Self {
        let mut by_slot = vec![None; usize::from(SLOTS)];
        for (node, peer) in known.peers {
            if known.has_stopped(*node) || !known.is_available(*node) {
                continue;
            }
            for slot in peer.report.primary.iter() {
                by_slot[slot.index()] = Some(*node);
            }
        }
        // A report of this round counts even if its generation differs from the member's generation
        // in the view: it comes from a running process, and a node that was declared dead raises
        // its generation without a restart. A paused node that does not answer has stopped, after
        // handing over its slots.
        let has_reported = |node: NodeId| {
            known.view.phase_of(node) == Some(Phase::Paused)
                || known.unreachable.contains(&node)
                || known.peers.get(&node).is_some_and(|peer| peer.fresh && peer.is_reliable())
        };
        let all_heard = !any_sees_more_members(known.peers) && known.view.peers().all(has_reported);
        Self { by_slot, known, all_reported: all_heard }
    }

    /// Returns whether all members have reported, and none of them reports being the slot's
    /// primary.
    fn is_free(&self, slot: Slot) -> bool {
        self.all_reported && self.primary_peer(slot).is_none()
    }

    fn primary_peer(&self, slot: Slot) -> Option<NodeId> {
        self.by_slot[slot.index()]
    }

    /// Returns whether a node reports the slot as in sync; `None` if it has not reported yet, or is
    /// fenced.
    fn is_in_sync(&self, node: NodeId, slot: Slot) -> Option<bool> {
        if node == self.known.view.me {
            return Some(self.known.own.in_sync.contains(slot));
        }
        let peer = self.known.peers.get(&node)?;
        peer.is_reliable().then(|| peer.report.in_sync.contains(slot))
    }

    /// Returns the member of the replica set that should be the primary: the first that is active,
    /// reachable and in sync. Returns `None` if there is none, or if the result depends on a member
    /// that has not reported.
    fn next_primary(&self, slot: Slot) -> Option<NodeId> {
        for &Placed { node, .. } in self.known.view.replica_set(slot) {
            let active = self.known.view.phase_of(node) == Some(Phase::Active);
            if self.known.is_available(node) && active && self.is_in_sync(node, slot)? {
                return Some(node);
            }
        }
        None
    }

    /// Returns whether this node should take a slot although it is no active member of the replica
    /// set. That is so if the slot has no primary, no such member is in sync, and this node comes
    /// first among the nodes with a current copy: by id, and paused ones last. The set then syncs
    /// from it.
    fn is_only_source(&self, slot: Slot) -> bool {
        let PlanInput { view, peers, .. } = *self.known;
        let runs = |node| self.known.is_available(node) && !self.known.has_stopped(node);
        let order = |node| (view.phase_of(node) == Some(Phase::Paused), node);
        let precedes = |(node, peer): (&NodeId, &PeerReport)| {
            let may_take =
                runs(*node) && peer.status.accepts_writes && peer.report.in_sync.contains(slot);
            may_take && order(*node) < order(view.me)
        };
        let mut others =
            view.replica_set(slot).map(|it| it.node).filter(|it| *it != view.me && runs(*it));
        let is_next = |node| {
            view.phase_of(node) == Some(Phase::Active) && self.is_in_sync(node, slot) != Some(false)
        };
        self.is_free(slot)
            && !others.any(is_next)
            && !peers.iter().any(precedes)
            && (view.phase != Phase::Paused
                || view
                    .placement
                    .replica_set(slot)
                    .any(|it| runs(it) && view.phase_of(it) != Some(Phase::Paused)))
    }
}

/// Decides for one slot whether this node syncs it, requests its handover, takes it, or drops
/// its copy.
fn plan_slot(summary: &ReportSummary<'_>, slot: Slot, plan: &mut Plan) {
    let PlanInput { view, own, asking, syncing, stored, .. } = *summary.known;
    let is_primary = own.primary.contains(slot);
    let in_sync = own.in_sync.contains(slot);
    let assigned = view.target.holds(view.me, slot);
    // Slots of which this node is the custodian do not count towards the sync progress, so they
    // never make this node unready. This node might never get such a slot in sync, for example if
    // it lacks the memory.
    let is_own = assigned && !view.has_custody(slot);
    plan.progress.assigned += usize::from(is_own);
    plan.progress.in_sync += usize::from(is_own && in_sync);
    let lacks_copies = is_primary && is_under_replicated(summary, slot);
    plan.progress.under_replicated += usize::from(lacks_copies);
    if !in_sync {
        // The remains of a failed sync, or an unneeded copy from before a restart.
        let is_left_over = !assigned && stored.contains(slot) && !syncing.contains(slot);
        match summary.primary_peer(slot) {
            // A primary that has not answered may have crashed.
            Some(source) if !summary.known.peers[&source].fresh => {}
            Some(source) if summary.known.peers[&source].finds_unreachable => {}
            Some(source) if assigned && !syncing.contains(slot) => {
                plan.syncs.entry(source).or_default().insert(slot);
            }
            Some(_) if is_left_over => {
                plan.drops.insert(slot);
            }
            _ => {}
        }
    } else if assigned && view.phase == Phase::Active && summary.next_primary(slot) == Some(view.me)
    {
        match summary.primary_peer(slot) {
            Some(_) if Rule::Handover.is_broken() && !is_primary => {
                plan.takes.insert(slot);
            }
            _ if asking.contains(slot) => {}
            Some(other) => {
                plan.handovers.entry(other).or_default().insert(slot);
            }
            None if !is_primary && summary.is_free(slot) => {
                plan.takes.insert(slot);
            }
            None => {}
        }
    } else if (!assigned || view.phase != Phase::Active)
        && !is_primary
        && summary.is_only_source(slot)
    {
        // The others could otherwise never sync the slot, and so never become active.
        plan.takes.insert(slot);
    }
}

fn is_under_replicated(summary: &ReportSummary<'_>, slot: Slot) -> bool {
    let PlanInput { view, lagging, .. } = *summary.known;
    if lagging.contains(slot) {
        return true;
    }
    let copies = view
        .replica_set(slot)
        .filter(|placed| placed.liveness != Liveness::Gone)
        .filter(|placed| summary.is_in_sync(placed.node, slot) == Some(true))
        .count();
    copies < usize::from(view.table.facts.replicas)
}
