//! Collects the input of a plan.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::types::{NodeId, SlotSet};
use chickadee_peer::wire::message::SlotReport;
use chickadee_store::SlotHeader;

use super::memory::postpone_syncs;
use super::{Plan, PlanInput, plan};
use crate::failover::ownership::Ownership;
use crate::failover::roles::reports::PeerReport;
use crate::view::View;

impl Ownership {
    /// Plans this node's next syncs and role changes from these slot reports. It leaves the
    /// `withheld` slots alone.
    ///
    /// If this node has declined custody for lack of memory, the plan does not sync the slots of
    /// which it is the custodian.
    pub(crate) fn plan(
        &self,
        view: &View,
        own: &SlotReport,
        peers: &BTreeMap<NodeId, PeerReport>,
        unreachable: &BTreeSet<NodeId>,
        withheld: &SlotSet,
    ) -> Plan {
        let mut stored = self.context.store.slots_where(SlotHeader::has_entries);
        stored.union_with(&self.roles.reports().old_slots(&self.context.store));
        let mut plan = plan(&PlanInput {
            view,
            own,
            peers,
            unreachable,
            asking: &self.pending_handovers.slots(),
            syncing: &self.roles.syncs().in_progress(),
            stored: &stored,
            lagging: &self.replication.lagging(view),
        });
        // A claim would make others refuse the last messages of this node's syncs.
        let withheld = if self.roles.fence().has_resigned() { &SlotSet::full() } else { withheld };
        let per_node = plan.syncs.values_mut().chain(plan.handovers.values_mut());
        for slots in per_node.chain([&mut plan.takes, &mut plan.drops]) {
            slots.subtract(withheld);
        }
        plan.handovers.retain(|_, slots| !slots.is_empty());
        if !self.roles.gate.is_open() {
            plan.progress.in_sync = 0;
        }
        postpone_syncs(&self.context.store, view, own, peers, &mut plan);
        if self.roles.declines_custody(view, view.me) {
            for slots in plan.syncs.values_mut() {
                *slots = slots.iter().filter(|slot| !view.has_custody(*slot)).collect();
            }
        }
        let held = &*view.roster.slots_of(view.me);
        for slots in plan.syncs.values_mut() {
            plan.listings.union_with(slots);
            slots.intersect_with(held);
        }
        plan.listings.subtract(held);
        plan.syncs.retain(|_, slots| !slots.is_empty());
        plan
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::{Phase, Slot};
    use chickadee_store::SlotCopy;

    use super::*;
    use crate::state::ClusterState;
    use crate::tests::{hear_report, listing, node, strike, table};

    fn plan_of(node: &ClusterState, withheld: &SlotSet) -> Plan {
        let own = node.roles.own_report();
        let peers = node.roles.reports().peers();
        node.ownership.plan(&node.view(), &own, &peers, &BTreeSet::new(), withheld)
    }

    #[test]
    fn a_node_claims_no_withheld_slot_and_none_once_it_has_resigned() {
        let node = node(table(&[(0, Phase::Active)]));
        node.context.store.lock(Slot::LAST).header_mut(Slot::LAST).copy = SlotCopy::IN_SYNC;
        node.roles.reports().changed();
        assert!(plan_of(&node, &SlotSet::new()).takes.contains(Slot::LAST));
        assert!(plan_of(&node, &SlotSet::full()).takes.is_empty());
        node.resign();
        assert!(plan_of(&node, &SlotSet::new()).takes.is_empty());
    }

    #[test]
    fn a_node_is_listed_before_it_syncs() {
        let [me, primary] = [0, 1].map(NodeId);
        let node = node(table(&[(0, Phase::Returning), (1, Phase::Active)]));
        let slots = SlotSet::from_iter([Slot::LAST]);
        hear_report(&node, primary, SlotReport { primary: slots.clone(), ..SlotReport::default() });
        node.ownership.amend(&[strike(me)]);
        let plan = plan_of(&node, &SlotSet::new());
        assert!(plan.listings == slots && plan.syncs.is_empty());
        node.ownership.amend(&[listing(me, Slot::LAST)]);
        let plan = plan_of(&node, &SlotSet::new());
        assert!(plan.listings.is_empty() && plan.syncs == [(primary, slots)].into());
    }
}
