//! The members that have continued without this node, and may have writes that its doubtful copies
//! lack.
//!
//! The notice of an exclusion names them. While one of them is absent and on the ring, this node
//! claims no doubtful copy of their common slots.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use chickadee_base::types::{NodeId, SlotSet, StatId, WallMillis};
use chickadee_system::runtime::tasks::lock;

use crate::failover::roles::Roles;

/// For each such member: when it excluded this node, and the slots that it should have held then.
#[derive(Debug, Default)]
pub(super) struct Bypasses(Mutex<BTreeMap<NodeId, (WallMillis, SlotSet)>>);

impl Roles {
    pub(super) fn note_bypassed(&self, by: &BTreeSet<NodeId>, since: WallMillis) {
        let view = self.context.view();
        let mut bypasses = lock(&self.bypasses.0);
        for node in by {
            let (_, slots) = bypasses.entry(*node).or_insert_with(|| (since, SlotSet::new()));
            slots.union_with(view.placement.slots_of(*node));
        }
    }

    /// Returns the members that may have writes which this node's doubtful copies lack.
    pub(crate) fn bypassed_by(&self) -> BTreeSet<NodeId> {
        let mut bypasses = lock(&self.bypasses.0);
        if !bypasses.is_empty() && self.own_report().doubtful.is_empty() {
            bypasses.clear();
        }
        bypasses.keys().copied().collect()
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
        for (node, (since, slots)) in &bypasses {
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
