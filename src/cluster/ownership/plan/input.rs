//! Collects the input of a plan.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::types::{NodeId, Phase, SlotSet};
use chickadee_peer::wire::message::SlotReport;
use chickadee_store::SlotHeader;

use super::memory::postpone_syncs;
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
        let wait = self.roles.restart_wait(view);
        let must_wait = wait.as_ref().is_some_and(|it| !self.roles.may_resume(view, it, peers));
        let mut plan = plan(&PlanInput {
            excused: &wait.map(|it| it.missing).unwrap_or_default(),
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
        let is_undecided = self.roles.warm_restart().is_loading()
            || self.roles.warm_restart().is_pending()
            || self.roles.is_snapshot_late();
        if is_undecided {
            plan.syncs.clear();
            plan.drops = SlotSet::new();
        } else {
            self.keep_until_all_are_heard(view, peers, &stored, &mut plan);
            postpone_syncs(&self.context.store, view, own, peers, &mut plan);
        }
        if self.roles.declines_custody(view, view.me) {
            for slots in plan.syncs.values_mut() {
                *slots = slots.iter().filter(|slot| !view.has_custody(*slot)).collect();
            }
            plan.syncs.retain(|_, slots| !slots.is_empty());
        }
        if is_undecided || must_wait {
            plan.promotes = SlotSet::new();
        }
        plan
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
