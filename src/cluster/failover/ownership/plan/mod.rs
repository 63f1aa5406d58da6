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
use crate::failover::roles::restart::warm_restart::LOADING;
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
    /// Dead members for which no promotion waits, because every slot has a current copy.
    pub(crate) excused: &'a BTreeSet<NodeId>,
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
    /// Slots without any in-sync copy, for which this node declares its own copy in sync.
    pub(crate) promotes: SlotSet,
    /// Slots that are not assigned to this node, and of which it has an out-of-sync copy.
    pub(crate) drops: SlotSet,
    /// Slots whose copies may differ: they lack a primary, this node's copy is not in sync, or it
    /// is the primary of too few copies.
    pub(crate) unsettled: SlotSet,
    /// Whether to drop all primary roles, because the cluster has stopped during this node's join.
    pub(crate) drops_roles: bool,
    /// The sync progress of this node's slots.
    pub(crate) progress: Progress,
}

impl Plan {
    /// Returns whether nothing needs to move.
    pub(crate) fn is_idle(&self) -> bool {
        self.syncs.is_empty()
            && self.handovers.is_empty()
            && self.takes.is_empty()
            && self.promotes.is_empty()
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
    /// Whether a paused member may return with newer copies.
    awaits_paused: bool,
    /// Whether a node has restored copies, and a dead or unreachable member is still on the ring.
    /// That may have been the custodian of any slot, and any start would make its snapshot late.
    awaits_dead: bool,
    /// Whether the cluster has stopped during this node's join. Its next start will not expect any
    /// write here.
    is_left_joining: bool,
}

/// Plans this node's next syncs and role changes.
pub(crate) fn plan(known: &PlanInput<'_>) -> Plan {
    let summary = ReportSummary::new(known);
    let drops_roles = summary.is_left_joining && !known.own.primary.is_empty();
    let mut plan = Plan { drops_roles, ..Plan::default() };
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
        // A paused member with roles is still running, and needs the others to become active.
        let with_roles =
            known.peers.iter().filter(|(_, it)| it.fresh && !it.report.primary.is_empty());
        let unawaited = with_roles.map(|(node, _)| node).chain(known.excused).copied().collect();
        let awaits_paused =
            known.view.awaits_paused(&unawaited) && !Rule::PausedIsAwaited.is_broken();
        let silent = known
            .unreachable
            .iter()
            .copied()
            .filter(|node| known.view.phase_of(*node) != Some(Phase::Joining));
        let mut reports = known.peers.values().map(|peer| &peer.report).chain([known.own]);
        let awaits_dead = reports.any(|it| it.kept == LOADING || !it.kept_slots.is_empty())
            && known.view.dead_ring_members().chain(silent).any(|it| !known.excused.contains(&it));
        let runs =
            |node| matches!(known.view.phase_of(node), Some(Phase::Active | Phase::Returning));
        let is_left_joining = known.view.phase == Phase::Joining
            && known.view.awaits_paused(&BTreeSet::new())
            && !known.view.peers().any(runs);
        Self {
            by_slot,
            known,
            all_reported: all_heard,
            awaits_paused,
            awaits_dead,
            is_left_joining,
        }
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

    /// Returns whether this node should declare its copy in sync because there is no better one.
    /// All of these must hold:
    ///
    /// - the slot has no primary, and no copy is in sync;
    /// - no absent member might still have a copy: no member of the replica set is gone, or fell
    ///   silent before its first report, no other member on the ring is paused and, if any node
    ///   restored a copy, none on the ring is dead;
    /// - this node has the newest of the copies restored after a restart, even if it is outside the
    ///   replica set.
    ///
    /// If no node restored a copy, the first member of the replica set is chosen, unless it is
    /// joining.
    fn is_last_copy(&self, slot: Slot) -> bool {
        let view = self.known.view;
        let mut set = view.replica_set(slot);
        let first = || match self.newest_kept(slot) {
            Some(node) => Some(node),
            None if view.phase == Phase::Joining => None,
            None => view.replica_set(slot).next().map(|first| first.node),
        };
        let is_accounted_for = |member: &Placed| {
            member.liveness != Liveness::Gone
                && (self.known.peers.contains_key(&member.node)
                    || !self.known.unreachable.contains(&member.node)
                    || Rule::PausedIsAwaited.is_broken())
        };
        self.is_free(slot)
            && !self.awaits_paused
            && set.all(|it| is_accounted_for(it) || self.known.excused.contains(&it.node))
            && first() == Some(view.me)
            && !self.awaits_dead
            && !self.known.peers.values().any(|peer| peer.report.in_sync.contains(slot))
    }

    /// Returns the node with the newest of the slot's copies that were restored after a restart. A
    /// node that is still loading its snapshot counts as the newest.
    fn newest_kept(&self, slot: Slot) -> Option<NodeId> {
        let peers = self.known.peers.iter().map(|(node, peer)| (*node, &peer.report));
        let reports = peers.chain(std::iter::once((self.known.view.me, self.known.own)));
        let kept =
            reports.filter(|(_, peer)| peer.kept == LOADING || peer.kept_slots.contains(slot));
        kept.max_by_key(|(node, peer)| (peer.kept, *node)).map(|(node, _)| node)
    }

    /// Returns whether this node should take a slot although it is no active member of the replica
    /// set. That is so if the slot has no primary, no other member of the set is in sync, and this
    /// node has the lowest id among the nodes with an in-sync copy. The set then syncs from it.
    fn is_only_source(&self, slot: Slot) -> bool {
        let PlanInput { view, peers, .. } = *self.known;
        let runs = |node| !self.known.has_stopped(node);
        let is_other = |placed: &&Placed| {
            placed.node != view.me && placed.liveness != Liveness::Gone && runs(placed.node)
        };
        let mut lower = peers.range(..view.me).filter(|(node, _)| runs(**node));
        let mut others = view.replica_set(slot).filter(is_other).peekable();
        self.is_free(slot)
            && (view.phase != Phase::Paused || others.peek().is_some())
            && !self.is_left_joining
            && others.all(|placed| self.is_in_sync(placed.node, slot) == Some(false))
            && !lower.any(|(_, peer)| peer.report.in_sync.contains(slot))
    }
}

/// Decides for one slot whether this node syncs it, requests its handover, takes it, promotes its
/// own copy or drops that copy.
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
    if !in_sync || lacks_copies || !is_primary && summary.primary_peer(slot).is_none() {
        plan.unsettled.insert(slot);
    }
    if !in_sync {
        // The remains of a failed sync, or an unneeded copy from before a restart.
        let is_left_over = !assigned && stored.contains(slot) && !syncing.contains(slot);
        match summary.primary_peer(slot) {
            // A primary that has not answered may have crashed, or had only an empty start.
            Some(source)
                if own.kept_slots.contains(slot) && !summary.known.peers[&source].fresh => {}
            Some(source) if assigned && !syncing.contains(slot) => {
                plan.syncs.entry(source).or_default().insert(slot);
            }
            Some(source) if is_left_over && summary.known.peers[&source].fresh => {
                plan.drops.insert(slot);
            }
            None if (assigned || is_left_over) && summary.is_last_copy(slot) => {
                plan.promotes.insert(slot);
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
