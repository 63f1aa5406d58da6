//! Collects the input of a plan.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::types::{NodeId, Phase, Slot, SlotSet};
use chickadee_peer::wire::message::SlotReport;
use chickadee_store::SlotHeader;

use super::memory::postpone_syncs;
use super::{Plan, PlanInput, plan};
use crate::failover::ownership::Ownership;
use crate::failover::roles::reports::PeerReport;
use crate::failover::roles::restart::decision::{Decision, WaitReason};
use crate::fault_injection::Rule;
use crate::view::View;

impl Ownership {
    /// Plans this node's next syncs and role changes from these slot reports.
    ///
    /// If this node has declined custody for lack of memory, the plan does not sync the slots of
    /// which it is the custodian.
    pub(crate) fn plan(
        &self,
        view: &View,
        own: &SlotReport,
        peers: &BTreeMap<NodeId, PeerReport>,
        unreachable: &BTreeSet<NodeId>,
    ) -> Plan {
        let mut stored = self.context.store.slots_where(SlotHeader::has_entries);
        stored.union_with(&own.kept_slots);
        let awaited = self.roles.restart_wait(view).map(|wait| wait.missing);
        let outlived =
            if awaited.is_none() { self.roles.outlived_members(view) } else { BTreeSet::new() };
        let mut plan = plan(&PlanInput {
            excused: awaited.as_ref().unwrap_or(&outlived),
            view,
            own,
            peers,
            unreachable,
            asking: &self.pending_handovers.slots(),
            syncing: &self.roles.syncs().in_progress(),
            stored: &stored,
            lagging: &self.replication.lagging(view),
        });
        if !outlived.is_empty() {
            // Those members may still have the only copies of the other slots.
            plan.promotes.intersect_with(&own.kept_slots);
        }
        // A copy that has missed writes waits for the member that has them, while that is on the
        // ring.
        let mut awaited = self.roles.bypassed_by();
        awaited.retain(|node| peers.get(node).is_none_or(|peer| !peer.fresh));
        for node in awaited.into_iter().filter(|_| !Rule::MissedWritesAreAwaited.is_broken()) {
            plan.takes.subtract(&own.doubtful.intersection(view.placement.slots_of(node)));
        }
        // A claim would make others refuse the last messages of this node's syncs, and their
        // refusal would depose the copy that its snapshot needs. A new copy would miss that file.
        if self.roles.fence().has_resigned() {
            (plan.takes, plan.promotes, plan.syncs) = Default::default();
        }
        self.keep_until_all_are_heard(view, peers, &stored, &mut plan);
        postpone_syncs(&self.context.store, view, own, peers, &mut plan);
        if self.roles.declines_custody(view, view.me) {
            for slots in plan.syncs.values_mut() {
                *slots = slots.iter().filter(|slot| !view.has_custody(*slot)).collect();
            }
            plan.syncs.retain(|_, slots| !slots.is_empty());
        }
        plan
    }

    /// Reviews the restart, and removes from a plan what the decision does not allow yet.
    pub(crate) fn apply_restart_decision(&self, view: &View, plan: &mut Plan) {
        let is_kept = |slot: Slot| self.context.store.lock(slot).header(slot).copy.as_of() != 0;
        let mut surplus: SlotSet = plan.promotes.iter().filter(|slot| is_kept(*slot)).collect();
        if !surplus.is_empty() {
            surplus.intersect_with(&self.roles.surplus_copies(view));
            plan.promotes.subtract(&surplus);
        }
        let is_needed = plan.promotes.iter().any(is_kept);
        // A joining node starts its slots like a restarted one: no other node file expects that.
        let is_joining = view.phase == Phase::Joining;
        let starts_slots = !plan.promotes.is_empty() || is_joining && !plan.takes.is_empty();
        let may_start = match self.roles.review_restart(view, is_needed) {
            Decision::Use | Decision::UseAndReport => {
                plan.drops.union_with(&surplus);
                !starts_slots || self.roles.activate(is_joining)
            }
            Decision::Wait(WaitReason::AbsentMembers) => false,
            Decision::Wait(WaitReason::Loading | WaitReason::EmptyStart)
            | Decision::SetAside(_) => {
                plan.drops = SlotSet::new();
                plan.syncs.clear();
                false
            }
        };
        if !may_start {
            plan.promotes = SlotSet::new();
            if is_joining {
                plan.takes = SlotSet::new();
            }
        }
    }

    /// Withholds the syncs and drops of old copies while an active member has not reported. It may
    /// have started slots without them.
    fn keep_until_all_are_heard(
        &self,
        view: &View,
        peers: &BTreeMap<NodeId, PeerReport>,
        stored: &SlotSet,
        plan: &mut Plan,
    ) {
        let is_unheard = |node: NodeId| {
            view.phase_of(node) == Some(Phase::Active)
                && !self.links.is_excluded(node)
                && peers.get(&node).is_none_or(|peer| peer.fresh && peer.sees_more_members)
        };
        if view.peers().any(is_unheard) {
            let withheld = if self.roles.has_unproved_copies() { &SlotSet::full() } else { stored };
            plan.drops.subtract(withheld);
            plan.syncs.values_mut().for_each(|slots| slots.subtract(withheld));
            plan.syncs.retain(|_, slots| !slots.is_empty());
        }
    }
}

#[cfg(test)]
mod tests {
    use chickadee_store::SlotCopy;

    use super::*;
    use crate::tests::{node, table};

    #[test]
    fn a_node_that_has_resigned_claims_no_slot() {
        let node = node(table(&[(0, Phase::Active)]));
        node.context.store.lock(Slot::LAST).header_mut(Slot::LAST).copy = SlotCopy::IN_SYNC;
        node.roles.reports().changed();
        let claims = || {
            let (view, own) = (node.context.view(), node.roles.own_report());
            let plan = node.ownership.plan(&view, &own, &BTreeMap::new(), &BTreeSet::new());
            (plan.takes.contains(Slot::LAST), plan.promotes.contains(Slot::FIRST))
        };
        assert_eq!(claims(), (true, true));
        node.resign();
        assert_eq!(claims(), (false, false));
    }
}
