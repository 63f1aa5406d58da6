//! Nodes that get every write of a slot though they are not of its replica set: targets of a sync,
//! and former replicas.
//!
//! A former replica may have acknowledged a write that is still on its way to a new one. So it
//! keeps its copy, and gets every write, until the primary dismisses it: the nodes of the replica
//! set have everything then.

use std::collections::BTreeMap;

use crate::cluster::ClusterState;
use crate::cluster::fault_injection::Rule;
use crate::cluster::ownership::reports::PeerReport;
use crate::cluster::view::{Standing, View};
use crate::peer::wire::replication::ReplicationOp;
use crate::types::{NodeId, Slot, SlotSet};

use super::group::Group;
use super::link::{Outgoing, ToDrive};

impl ClusterState {
    /// Lets the replicas of the `last` placement follow the slots that they lose by the `next` one.
    /// Called before any write can see the next one.
    pub(in crate::cluster) fn keep_former_replicas(&self, last: &View, next: &View) {
        self.store.each_header(|slot, header| {
            for link in last.links(slot).filter(|link| !next.placement.holds(link.node, slot)) {
                if header.copy.is_primary() && !link.regard.is_gone() {
                    header.add_follower(link.node);
                }
            }
        });
    }

    /// Sends this primary's writes also to former replicas, and dismisses those that are not needed
    /// any more. Tells whether others are about to be.
    pub(in crate::cluster) fn mind_former_replicas(
        &self,
        view: &View,
        peers: &BTreeMap<NodeId, PeerReport>,
        to_drive: &mut ToDrive,
    ) -> bool {
        let (primary, mut is_waiting) = (self.own_report().primary, false);
        for (node, word) in peers.iter().filter(|(_, word)| word.fresh && word.is_sure()) {
            let held = word.report.in_sync.intersection(&primary);
            let is_outside = |slot: &Slot| !view.placement.holds(*node, *slot);
            let held: SlotSet = held.iter().filter(is_outside).collect();
            if held.is_empty() {
                continue;
            }
            held.iter().for_each(|slot| self.follow_former_replica(*node, slot));
            // A node with another placement may take itself for a member of the set.
            if word.report.placement != view.placement.id().get() {
                continue;
            }
            let is_spare = |slot: &Slot| is_held_by_set(view, peers, *slot);
            let spare = held.iter().filter(is_spare).collect();
            let done = self.arrived_everywhere(view, *node, &spare);
            is_waiting |= done.len() < spare.len();
            let done = if Rule::FormerReplicaKeeps.is_broken() { held } else { done };
            done.iter().for_each(|slot| self.dismiss(*node, slot, to_drive));
        }
        is_waiting
    }

    /// The next node that takes the slot over may ask the former replica what it has.
    fn follow_former_replica(&self, node: NodeId, slot: Slot) {
        let Some(link) = self.replication.link(node) else { return };
        let mut shard = self.store.lock(slot);
        let header = shard.header_mut(slot);
        if header.copy.is_primary() && header.add_follower(node) {
            link.set_dirty(slot);
        }
    }

    /// Has a former replica drop its copy.
    fn dismiss(&self, node: NodeId, slot: Slot, to_drive: &mut ToDrive) {
        let Some(link) = self.replication.link(node) else { return };
        let shard = self.store.lock(slot);
        if shard.header(slot).copy.is_primary() {
            let group = Group::of_primary(slot, shard.header(slot), ReplicationOp::Dismissed);
            self.queue_for(&link, Outgoing::untallied(slot, &group), to_drive);
        }
    }

    /// Those of `slots` of which the replica set and a former replica have everything that was
    /// queued for them while the former replica's copy may have counted for a write.
    pub(in crate::cluster) fn arrived_everywhere(
        &self,
        view: &View,
        former: NodeId,
        slots: &SlotSet,
    ) -> SlotSet {
        if slots.is_empty() {
            return SlotSet::new();
        }
        let indexes = 0..self.store.shards();
        // A write that began under the last placement is queued by the time its lock is free.
        indexes.clone().for_each(|index| drop(self.store.lock_shard(index)));
        let links = self.replication.links.load();
        let mut known: BTreeMap<NodeId, (Vec<bool>, SlotSet)> = BTreeMap::new();
        let mut has_all = |node: NodeId, slot: Slot| {
            let Some(link) = links.get(&node) else { return false };
            let (arrived, missed) = known.entry(node).or_insert_with(|| {
                let arrived = indexes.clone().map(|index| link.has_arrived(index, view.changes));
                (arrived.collect(), link.missed().all())
            });
            arrived[self.store.shard_index(slot)] && !missed.contains(slot)
        };
        let mut lacks_nothing = |slot: &Slot| {
            let set = view.replica_set(*slot).map(|it| it.node).filter(|node| *node != view.me);
            // All are asked, even after one that lacks something: a first question notes where the
            // queue to that node ends.
            set.chain([former]).map(|node| has_all(node, *slot)).filter(|has| !has).count() == 0
        };
        slots.iter().filter(|slot| lacks_nothing(slot)).collect()
    }

    /// A follower said that it does not hold the slot: it gets no more of it.
    pub(in crate::cluster) fn forget_follower(&self, node: NodeId, slot: Slot) {
        let mut shard = self.store.lock(slot);
        shard.header_mut(slot).followers.retain(|follower| *follower != node);
    }

    /// Removes followers that are done. Those that are members of the replica set by now get the
    /// writes as such; those that are gone get none.
    pub(in crate::cluster) fn forget_done_followers(&self) {
        // By an older view a former replica would still be a member of the set.
        let _view_stays = self.ownership.lock_view();
        let view = self.view();
        self.forget_followers(|node, slot| {
            view.placement.holds(node, slot) || view.standing(node) == Standing::Gone
        });
    }

    /// Removes the followers that `goes` names, from all slots.
    pub(in crate::cluster) fn forget_followers(&self, goes: impl Fn(NodeId, Slot) -> bool) {
        self.store.each_header(|slot, header| header.followers.retain(|node| !goes(*node, slot)));
    }
}

/// Whether every member of the replica set said in this round that it is in sync. While one is dead
/// the former replica's copy may be the only one beside the primary's.
fn is_held_by_set(view: &View, peers: &BTreeMap<NodeId, PeerReport>, slot: Slot) -> bool {
    view.replica_set(slot).map(|it| it.node).filter(|node| *node != view.me).all(|node| {
        let word = peers.get(&node).filter(|word| word.fresh && word.is_sure());
        word.is_some_and(|word| word.report.in_sync.contains(slot))
    })
}
