//! Finds out whether the replicas of this primary's slots lack any writes.

use std::collections::BTreeMap;

use chickadee_base::types::{MemberState, NodeId, Phase, Slot, SlotSet};

use super::Replication;
use crate::failover::roles::reports::PeerReport;
use crate::peers::link::Link;
use crate::peers::link::peer_health::Liveness;
use crate::view::View;

impl Replication {
    /// Returns those of this node's primary slots in which a replica lacks writes. Replicas that
    /// are gone do not count, and neither does missing data that is already in flight.
    pub(crate) fn lagging(&self, view: &View) -> SlotSet {
        let mut lagging = SlotSet::new();
        let primary = self.roles.own_report().primary;
        for link in self.links.by_node.load().values().filter(|link| !link.health.is_gone()) {
            if link.dirty_slots().is_empty() {
                continue;
            }
            let lacking = link.dirty_slots().lacking().intersection(&primary);
            let is_replica = |slot: &Slot| {
                let mut replicas = view.replica_set(*slot);
                replicas.any(|it| it.node == link.node && it.liveness != Liveness::Gone)
            };
            lagging.union_with(&lacking.iter().filter(is_replica).collect());
        }
        lagging
    }

    /// For each slot whose primary is this node, marks the slot as dirty for each replica that
    /// reports its copy as doubtful, so that the copy is repaired. A replica that was fenced may
    /// have missed writes, or follow an older term.
    pub(crate) fn mark_doubtful_dirty(&self, peers: &BTreeMap<NodeId, PeerReport>) {
        let primary = self.roles.own_report().primary;
        for (node, peer) in peers.iter().filter(|(_, peer)| peer.fresh && peer.is_reliable()) {
            let mut doubtful = peer.report.doubtful.intersection(&primary);
            if let Some(link) = self.links.link(*node).filter(|_| !doubtful.is_empty()) {
                let mut missed = link.dirty_slots();
                doubtful.subtract(&missed.all());
                doubtful.iter().for_each(|slot| missed.set(slot));
            }
        }
    }

    /// Returns whether every member that has not left is alive, active and up to date, and no sync
    /// is running here. A peer is up to date if it has missed none of this node's writes, and
    /// reports all its assigned slots as in sync. A dead member makes the result `false` even after
    /// its removal from the ring, because it may return with old data.
    pub(crate) fn is_fully_replicated(&self) -> bool {
        let view = self.context.view.load();
        let links = self.links.by_node.load();
        view.table.members.iter().all(|member| match member.state {
            // A joining or returning member may still have keys that were deleted while it was
            // away.
            MemberState::Alive => member.identity.phase == Phase::Active,
            MemberState::Left => true,
            MemberState::Suspect | MemberState::Dead => false,
        }) && links.values().all(|link| !self.is_behind(&view, link))
            && self.roles.syncs().in_progress().is_empty()
            && self.are_all_in_sync(&view)
    }

    /// Waits until the replicas have all of this node's writes so far. Returns `false` if a replica
    /// has missed a write, or does not answer.
    pub(crate) async fn has_all_arrived(&self) -> bool {
        for link in self.links.by_node.load_full().values() {
            let losses = link.losses();
            let drops = link.drops();
            // Read the queue size before the dirty slots: a lost write marks its slot as dirty
            // before it leaves the queue.
            let is_empty = link.queued_bytes() == 0;
            if link.health.is_unresponsive() && !link.health.is_gone()
                || self.is_behind(&self.context.view(), link)
                || !(is_empty || link.drain(&link.ends(), drops).await)
                || link.losses() != losses
            {
                return false;
            }
        }
        true
    }

    /// Returns whether a peer missed a write to a slot that it holds or should hold. Only slots
    /// whose primary is this node count.
    fn is_behind(&self, view: &View, link: &Link) -> bool {
        if link.dirty_slots().is_empty() {
            return false;
        }
        let mut missed = link.dirty_slots().all();
        missed.intersect_with(&self.roles.own_report().primary);
        missed.iter().any(|slot| {
            view.placement.holds(link.node, slot)
                || self.roles.reports().is_in_sync(link.node, slot)
        })
    }

    /// Returns the number of replicas that have a write when it is acknowledged: the number that
    /// `acks` requires, capped by the number of responsive peers.
    pub(crate) fn other_copies(&self) -> usize {
        let view = self.context.view.load();
        let others = view.peers().filter(|node| self.links.is_answering(&view, *node));
        let needed = self.context.options.acks.needed(view.table.facts.replicas).saturating_sub(1);
        usize::from(needed).min(others.count())
    }

    /// Returns whether every other member last reported all its assigned slots as in sync, and none
    /// as doubtful. All slots count, not only those whose primary is this node, because this node
    /// may become the primary of any of them.
    fn are_all_in_sync(&self, view: &View) -> bool {
        view.peers().all(|node| self.roles.reports().holds_all(node, view.placement.slots_of(node)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chickadee_store::SlotCopy;

    use super::*;
    use crate::tests::{node, table};

    #[test]
    fn a_slot_lags_until_its_replica_is_repaired() {
        let members = table(&[(0, Phase::Active), (1, Phase::Active)]);
        let state = node(Arc::clone(&members));
        state.publish(members);
        let slots: Vec<Slot> = Slot::all().take(2).collect();
        state.context.store.lock(slots[0]).header_mut(slots[0]).copy = SlotCopy::PRIMARY;
        let link = state.links.link(NodeId(1)).unwrap();
        for slot in &slots {
            link.set_dirty(*slot);
        }
        let lagging = || state.replication.lagging(&state.view()).iter().collect::<Vec<_>>();
        assert_eq!(lagging(), slots[..1]);
        let begun = link.dirty_slots().begin_repair(&slots);
        assert_eq!(lagging(), slots[..1]);
        link.dirty_slots().end_repair(&begun, &SlotSet::new());
        assert_eq!(lagging(), []);
    }
}
