//! Collects the input of a plan.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::types::level::LEVEL_FIVE;
use chickadee_base::types::{NodeId, Phase, SlotSet};
use chickadee_peer::wire::message::SlotReport;
use chickadee_store::SlotHeader;

use super::{Plan, PlanInput, plan};
use crate::fault_injection::Rule;
use crate::ownership::Ownership;
use crate::roles::reports::PeerReport;
use crate::view::View;

impl Ownership {
    /// Plans this node's next syncs and role changes from these slot reports.
    ///
    /// The plan has no syncs and no promotions while this node loads a snapshot or checks whether
    /// the snapshot is still valid. It also has no promotions while a node that was a member before
    /// this node's restart may return with a newer copy. If this node has declined custody for lack
    /// of memory, the plan does not sync the slots of which it is the custodian.
    pub(crate) fn plan(
        &self,
        view: &View,
        own: &SlotReport,
        peers: &BTreeMap<NodeId, PeerReport>,
        unreachable: &BTreeSet<NodeId>,
    ) -> Plan {
        let mut stored = self.context.store.slots_where(SlotHeader::has_entries);
        stored.union_with(&own.kept_slots);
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
        // A copy that has missed writes waits for the member that has them, while that is on the
        // ring.
        let mut awaited = self.roles.bypassed_by();
        awaited.retain(|node| unreachable.contains(node) || !view.peers().any(|it| it == *node));
        for node in awaited.into_iter().filter(|_| !Rule::MissedWritesAreAwaited.is_broken()) {
            plan.takes.subtract(&own.doubtful.intersection(view.placement.slots_of(node)));
        }
        let is_undecided =
            self.roles.warm_restart().is_loading() || self.roles.warm_restart().is_pending();
        if is_undecided {
            plan.syncs.clear();
            plan.drops = SlotSet::new();
        } else {
            self.plan_offers(view, peers, &stored, &mut plan);
        }
        if self.roles.declines_custody(view, view.me) {
            for slots in plan.syncs.values_mut() {
                *slots = slots.iter().filter(|slot| !view.has_custody(*slot)).collect();
            }
            plan.syncs.retain(|_, slots| !slots.is_empty());
        }
        if is_undecided || self.roles.awaits_voters(view) {
            plan.promotes = SlotSet::new();
        }
        plan
    }

    /// Withholds the syncs and drops of old copies whose keys a primary may lack.
    fn plan_offers(
        &self,
        view: &View,
        peers: &BTreeMap<NodeId, PeerReport>,
        stored: &SlotSet,
        plan: &mut Plan,
    ) {
        let mut gaps = self.roles.named_gaps(view);
        gaps.retain(|_| view.table.level.current >= LEVEL_FIVE);
        let mut due = self.roles.offers.update(&self.context.store, &gaps);
        // Any active member may have started a slot without this node's copy.
        let is_unheard = |node: NodeId| {
            view.phase_of(node) == Some(Phase::Active)
                && !self.links.is_excluded(node)
                && peers.get(&node).is_none_or(|peer| peer.fresh && peer.sees_more_members)
        };
        let mut withheld = due.clone();
        if view.peers().any(is_unheard) {
            withheld.union_with(stored);
        }
        plan.drops.subtract(&withheld);
        plan.syncs.values_mut().for_each(|slots| slots.subtract(&withheld));
        plan.syncs.retain(|_, slots| !slots.is_empty());
        // The node is not ready, and keeps its snapshot file, until the keys have arrived.
        plan.progress.assigned += due.count_outside(view.target.slots_of(view.me));
        for (node, peer) in peers.iter().filter(|(_, peer)| peer.fresh) {
            let slots = due.intersection(&peer.report.primary);
            if !slots.is_empty() {
                due.subtract(&slots);
                plan.offers.insert(*node, slots);
            }
        }
    }
}
