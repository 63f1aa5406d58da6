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
        let held = view.roster.slots_of(view.me);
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
