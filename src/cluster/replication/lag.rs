//! What the replicas of this primary's slots still have to get.

use std::collections::BTreeMap;

use crate::cluster::ClusterState;
use crate::cluster::ownership::reports::PeerReport;
use crate::cluster::view::{Standing, View};
use crate::types::{MemberState, NodeId, Phase, Slot, SlotSet};

use super::link::Link;

impl ClusterState {
    /// Slots of which this node is the primary, and of which a node of the replica set still misses
    /// something.
    pub(in crate::cluster) fn lagging(&self, view: &View) -> SlotSet {
        let (mut lagging, primary) = (SlotSet::new(), self.own_report().primary);
        for link in self.replication.links.load().values().filter(|link| !link.regard.is_gone()) {
            let lacking = link.missed().lacking().intersection(&primary);
            let is_replica = |slot: &Slot| {
                let mut replicas = view.replica_set(*slot);
                replicas.any(|it| it.node == link.node && it.standing != Standing::Gone)
            };
            lagging.union_with(&lacking.iter().filter(is_replica).collect());
        }
        lagging
    }

    /// A replica that was fenced may have missed writes, or follow an older term. It says of which
    /// copies that is true.
    pub(in crate::cluster) fn mind_doubts(&self, peers: &BTreeMap<NodeId, PeerReport>) {
        let primary = self.own_report().primary;
        for (node, word) in peers.iter().filter(|(_, word)| word.fresh && word.is_sure()) {
            let mut doubtful = word.report.doubtful.intersection(&primary);
            if let Some(link) = self.replication.link(*node).filter(|_| !doubtful.is_empty()) {
                let mut missed = link.missed();
                doubtful.subtract(&missed.all());
                doubtful.iter().for_each(|slot| missed.set(slot));
            }
        }
    }

    /// Whether every member is alive and active and missed nothing, and nothing is being synced.
    /// Dead members count even when their place was given up: they may come back with what they
    /// had.
    pub(in crate::cluster) fn is_whole(&self) -> bool {
        let view = self.view.load();
        let links = self.replication.links.load();
        view.table.members.iter().all(|member| match member.state {
            // A member that is joining or returning may bring copies from before a delete.
            MemberState::Alive => member.identity.phase == Phase::Active,
            MemberState::Left => true,
            MemberState::Suspect | MemberState::Dead => false,
        }) && links.values().all(|link| !self.is_owed(&view, link))
            && self.recovery.syncs().under_way().is_empty()
            && self.are_all_in_sync(&view)
    }

    /// Waits until the replicas have everything that this node has written so far. Gives `false`
    /// if one has missed something, or does not answer.
    pub(in crate::cluster) async fn has_all_arrived(&self) -> bool {
        let queues: Vec<usize> = (0..self.store.shards()).collect();
        for link in self.replication.links.load_full().values() {
            let (losses, drops) = (link.losses(), link.drops());
            if link.regard.is_unresponsive() && !link.regard.is_gone()
                || self.is_owed(&self.view(), link)
                || !link.drain(&link.ends(&queues), drops).await
                || link.losses() != losses
            {
                return false;
            }
        }
        true
    }

    /// Whether every other member said last that it has all slots in sync that it is to hold. This
    /// node may be the next primary of any of them.
    fn are_all_in_sync(&self, view: &View) -> bool {
        let peers = self.ownership.reports().peers();
        view.peers().all(|node| {
            let word = peers.get(&node).filter(|word| word.is_sure()).map(|word| &word.report);
            word.is_some_and(|word| {
                let has = |slot| !view.placement.holds(node, slot) || word.in_sync.contains(slot);
                word.doubtful.is_empty() && Slot::all().all(has)
            })
        })
    }

    /// Whether a peer missed something of a slot of which this node is the primary, and which the
    /// peer holds or is to hold.
    fn is_owed(&self, view: &View, link: &Link) -> bool {
        let mut missed = link.missed().all();
        missed.intersect_with(&self.own_report().primary);
        missed.iter().any(|slot| {
            view.placement.holds(link.node, slot)
                || self.ownership.reports().is_in_sync(link.node, slot)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::cluster::tests::{node, table};
    use crate::store::SlotCopy;

    #[test]
    fn a_slot_lags_until_its_replica_has_what_it_missed() {
        let members = table(&[(0, Phase::Active), (1, Phase::Active)]);
        let shared = node(Arc::clone(&members));
        shared.publish(members);
        let slots: Vec<Slot> = Slot::all().take(2).collect();
        shared.store.lock(slots[0]).header_mut(slots[0]).copy = SlotCopy::PRIMARY;
        let link = shared.replication.link(NodeId(1)).unwrap();
        for slot in &slots {
            link.set_dirty(*slot);
        }
        let lagging = || shared.lagging(&shared.view()).iter().collect::<Vec<_>>();
        assert_eq!(lagging(), slots[..1]);
        let begun = link.missed().begin_repair(&slots);
        assert_eq!(lagging(), slots[..1]);
        link.missed().end_repair(&begun, &SlotSet::new());
        assert_eq!(lagging(), []);
    }
}
