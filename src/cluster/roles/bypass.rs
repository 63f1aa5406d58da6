//! The members that have continued without this node, and may have writes that its doubtful copies
//! lack.
//!
//! The notice of an exclusion names them. While one of them is absent and on the ring, this node
//! claims no doubtful copy of their common slots.
//!
//! Only a process that ran at the time can send a notice. So after a stall, this node presumes one
//! from every member until such a process answers. That delays no claim, but has it reported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use chickadee_base::types::{NodeId, Phase, SlotSet, StatId, WallMillis};
use chickadee_system::runtime::tasks::lock;

use crate::roles::Roles;

/// One member's exclusion of this node.
#[derive(Clone, Debug)]
struct Bypass {
    since: WallMillis,
    /// The slots that the member should have held then.
    slots: SlotSet,
    is_presumed: bool,
}

#[derive(Debug, Default)]
pub(super) struct Bypasses(Mutex<BTreeMap<NodeId, Bypass>>);

impl Roles {
    pub(super) fn note_bypassed(&self, by: &BTreeSet<NodeId>, since: WallMillis) {
        self.add_bypasses(by.iter().copied(), since, false);
    }

    /// Presumes that the members which served before a stall have continued without this node.
    pub(super) fn presume_bypassed(&self, since: WallMillis) {
        let view = self.context.view();
        let has_served = |node: &NodeId| {
            view.phase_of(*node) == Some(Phase::Active) && self.links.is_answering(&view, *node)
        };
        self.add_bypasses(view.peers().filter(has_served), since, true);
    }

    fn add_bypasses(&self, by: impl Iterator<Item = NodeId>, since: WallMillis, is_presumed: bool) {
        let view = self.context.view();
        let mut bypasses = lock(&self.bypasses.0);
        for node in by {
            let new = || Bypass { since, slots: SlotSet::new(), is_presumed };
            let bypass = bypasses.entry(node).or_insert_with(new);
            bypass.slots.union_with(view.placement.slots_of(node));
            bypass.is_presumed &= is_presumed;
        }
    }

    /// Drops the presumptions of which a peer that has just reported would have sent a notice.
    pub(crate) fn drop_presumed_bypasses(&self, witness: NodeId) {
        let started_at = self.stats.stat(witness, StatId::STARTED_AT);
        lock(&self.bypasses.0).retain(|_, it| !it.is_presumed || started_at > Some(it.since.0));
    }

    /// Returns the members that have told of writes which this node's doubtful copies may lack.
    pub(crate) fn bypassed_by(&self) -> BTreeSet<NodeId> {
        let mut bypasses = lock(&self.bypasses.0);
        if !bypasses.is_empty() && self.own_report().doubtful.is_empty() {
            bypasses.clear();
        }
        bypasses.iter().filter(|(_, it)| !it.is_presumed).map(|(node, _)| *node).collect()
    }

    /// Returns the doubtful slots whose missed writes have ended with the process that had them. A
    /// process that has handed its roles over has passed its writes on to the other members.
    pub(crate) fn slots_with_lost_writes(&self) -> SlotSet {
        let bypasses = lock(&self.bypasses.0).clone();
        let mut lost = SlotSet::new();
        if bypasses.is_empty() {
            return lost;
        }
        let peers = self.reports.peers();
        let mut handed_over = SlotSet::new();
        for (node, Bypass { since, slots, .. }) in &bypasses {
            let stat = |id| self.stats.stat(*node, id);
            if peers.get(node).is_none_or(|peer| !peer.fresh) {
                lost.union_with(slots);
            } else if stat(StatId::STARTED_AT) > Some(since.0) {
                let is_orderly = stat(StatId::HANDED_OVER_SINCE).is_some_and(|at| at <= since.0);
                if is_orderly { &mut handed_over } else { &mut lost }.union_with(slots);
            }
        }
        if !lost.is_empty() {
            lost.union_with(&handed_over);
        }
        for (node, peer) in peers.iter().filter(|(_, peer)| peer.fresh) {
            let mut current = peer.report.in_sync.clone();
            if !bypasses.contains_key(node) {
                current.subtract(&peer.report.doubtful);
            }
            lost.subtract(&current);
        }
        lost.intersection(&self.own_report().doubtful)
    }
}
