//! Followers: nodes outside a slot's replica set that receive all its writes. A follower is either
//! the target of a sync, or a *former replica*: a node that left the set when the placement
//! changed.
//!
//! A former replica may have acknowledged a write that is still in flight to a new replica. So it
//! keeps its copy and receives every write until the replica set has all data. The primary then
//! *dismisses* it: tells it to drop its copy. That happens when the whole replica set reports being
//! in sync, all queued writes have arrived there and at the former replica, and nothing is dirty.
//!
//! # Decision: former replicas stay until they are dismissed
//!
//! The price is a temporary extra copy.
//!
//! *Rejected:* joint consensus over both replica sets. With two copies, every write during a change
//! would wait for three nodes.

use std::collections::BTreeMap;

use chickadee_base::types::{NodeId, Slot, SlotSet};
use chickadee_peer::wire::replication::ReplicationOp;
use chickadee_store::Store;

use super::Replication;
use super::queue::queue_for;
use crate::failover::roles::reports::PeerReport;
use crate::fault_injection::Rule;
use crate::peers::link::peer_health::Liveness;
use crate::peers::link::write_batch::WriteBatch;
use crate::peers::link::{OutgoingWriteBatch, ToDrive};
use crate::view::View;

impl Replication {
    /// For the slots of which this node is the primary, adds the former replicas as followers, and
    /// dismisses those that are no longer needed. Returns whether more followers can be dismissed
    /// as soon as queued writes or repairs complete.
    pub(crate) fn update_former_replicas(
        &self,
        view: &View,
        peers: &BTreeMap<NodeId, PeerReport>,
        to_drive: &mut ToDrive,
    ) -> bool {
        // While all members are leaving, no replica set replaces the former copies.
        let has_ring = !view.placement.members().is_empty();
        let primary = self.roles.own_report().primary;
        let mut is_waiting = false;
        for (node, peer) in peers.iter().filter(|(_, peer)| peer.fresh && peer.is_reliable()) {
            let mut held = peer.report.in_sync.intersection(&primary);
            held.subtract(view.placement.slots_of(*node));
            if held.is_empty() {
                continue;
            }
            held.iter().for_each(|slot| self.follow_former_replica(*node, slot));
            // Do not dismiss a node whose placement differs from this node's: it may consider
            // itself a member of the replica set.
            if peer.report.placement != view.placement.id().get() {
                continue;
            }
            let is_spare = |slot: &Slot| has_ring && is_held_by_set(view, peers, *slot);
            let spare = held.iter().filter(is_spare).collect();
            let done = self.arrived_everywhere(view, *node, &spare);
            is_waiting |= done.len() < spare.len();
            let done = if Rule::FormerReplicaKeeps.is_broken() { held } else { done };
            done.iter().for_each(|slot| self.dismiss(*node, slot, to_drive));
        }
        is_waiting
    }

    /// Removes the followers that have joined the replica set, and so get the writes as replicas,
    /// and those that are gone.
    pub(crate) fn forget_done_followers(&self) {
        // Hold the view lock, so that no new view is published meanwhile. Otherwise a replica could
        // become a follower under the new view, and be removed here because the older view still
        // has it in the replica set.
        let _view_stays = self.roles.lock_view();
        let view = self.context.view();
        forget_followers(&self.context.store, |node, slot| {
            view.placement.holds(node, slot) || view.liveness(node) == Liveness::Gone
        });
    }

    /// Adds a former replica as a follower, if this node is the slot's primary. If it was not a
    /// follower yet, it may have missed writes, so the slot is marked as dirty for it. Its copy
    /// must stay up to date, because the next node that claims the slot may fetch records from that
    /// copy.
    fn follow_former_replica(&self, node: NodeId, slot: Slot) {
        let Some(link) = self.links.link(node) else { return };
        let mut shard = self.context.store.lock(slot);
        let header = shard.header_mut(slot);
        if header.copy.is_primary() && header.add_follower(node) {
            link.set_dirty(slot);
        }
    }

    /// Tells a former replica to drop its copy.
    fn dismiss(&self, node: NodeId, slot: Slot, to_drive: &mut ToDrive) {
        let Some(link) = self.links.link(node) else { return };
        let shard = self.context.store.lock(slot);
        if shard.header(slot).copy.is_primary() {
            let write_batch =
                WriteBatch::of_primary(slot, shard.header(slot), ReplicationOp::Dismissed);
            queue_for(&link, OutgoingWriteBatch::unawaited(slot, &write_batch), to_drive);
        }
    }

    /// Returns those of `slots` whose earlier writes have reached both the replica set and the
    /// `former` replica. Earlier writes are all that were queued while the former replica could
    /// still acknowledge writes.
    pub(super) fn arrived_everywhere(
        &self,
        view: &View,
        former: NodeId,
        slots: &SlotSet,
    ) -> SlotSet {
        if slots.is_empty() {
            return SlotSet::new();
        }
        let indexes = 0..self.context.store.shards();
        // Take each shard lock once, to wait for writes that started under the previous placement:
        // such a write is in the queues by the time that it releases its lock.
        indexes.for_each(|index| drop(self.context.store.lock_shard(index)));
        let links = self.links.by_node.load();
        let mut known: BTreeMap<NodeId, (bool, SlotSet)> = BTreeMap::new();
        let mut has_all = |node: NodeId, slot: Slot| {
            let Some(link) = links.get(&node) else { return false };
            let (arrived, missed) = known
                .entry(node)
                .or_insert_with(|| (link.has_arrived(view.changes), link.dirty_slots().all()));
            *arrived && !missed.contains(slot)
        };
        let mut lacks_nothing = |slot: &Slot| {
            let set = view.replica_set(*slot).map(|it| it.node).filter(|node| *node != view.me);
            // Do not short-circuit: every node needs its checkpoints. The first call of
            // `has_arrived` records the ends of the queues as the checkpoint, and later calls
            // return whether the queues were delivered up to there.
            set.chain([former]).map(|node| has_all(node, *slot)).filter(|has| !has).count() == 0
        };
        slots.iter().filter(|slot| lacks_nothing(slot)).collect()
    }
}

/// Makes the replicas in the `last` placement followers of the slots that they lose in the `next`
/// one. Skips replicas that are gone, and slots of which this node is not the primary. Must be
/// called before any write can see `next`.
pub(crate) fn keep_former_replicas(store: &Store, last: &View, next: &View) {
    store.each_header(|slot, header| {
        for link in last.links(slot).filter(|link| !next.placement.holds(link.node, slot)) {
            if header.copy.is_primary() && !link.health.is_gone() {
                header.add_follower(link.node);
            }
        }
    });
}

/// Removes a follower that reported that it does not hold the slot.
pub(crate) fn forget_follower(store: &Store, node: NodeId, slot: Slot) {
    let mut shard = store.lock(slot);
    shard.header_mut(slot).followers.retain(|follower| *follower != node);
}

/// Removes the followers that match `should_remove`, from all slots.
pub(crate) fn forget_followers(store: &Store, should_remove: impl Fn(NodeId, Slot) -> bool) {
    store.each_header(|slot, header| {
        header.followers.retain(|node| !should_remove(*node, slot));
    });
}

/// Returns whether every other member of the replica set reported the slot as in sync in this
/// round. A dead member therefore prevents a dismissal, as it must: the former replica may then
/// have the only copy besides the primary's.
fn is_held_by_set(view: &View, peers: &BTreeMap<NodeId, PeerReport>, slot: Slot) -> bool {
    view.replica_set(slot).map(|it| it.node).filter(|node| *node != view.me).all(|node| {
        let peer = peers.get(&node).filter(|peer| peer.fresh && peer.is_reliable());
        peer.is_some_and(|peer| peer.report.in_sync.contains(slot))
    })
}
