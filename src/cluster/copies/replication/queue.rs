//! Queues a slot's changes for its replicas, under the lock of the slot's shard.

use std::sync::Arc;

use chickadee_base::resp::errors;
use chickadee_base::types::Slot;
use chickadee_peer::limits::BUSY_WAIT_MAX;
use chickadee_peer::wire::replication;
use chickadee_store::Shard;
use chickadee_system::config::AcksShortfall;

use super::Replication;
use crate::fault_injection::Rule;
use crate::peers::link::handle::LinkHandle;
use crate::peers::link::quorum::{AckCounter, PendingWrite};
use crate::peers::link::write_batch::WriteBatch;
use crate::peers::link::{Link, OutgoingWriteBatch, ToDrive};
use crate::view::View;

impl Replication {
    /// Returns the error that refuses a write before execution, if too few copies are available and
    /// `cluster.acks_shortfall` forbids writing with fewer.
    pub(crate) fn refusal(&self, slot: Slot) -> Option<&'static str> {
        if self.context.options.acks_shortfall == AcksShortfall::Accept {
            return None;
        }
        let view = self.context.view.load();
        let needed = usize::from(self.context.options.acks.needed(view.table.facts.replicas));
        let replicas = view
            .links(slot)
            .filter(|link| {
                link.health.is_waited_for() && self.roles.reports().is_in_sync(link.node, slot)
            })
            .count();
        (replicas + 1 < needed).then_some(errors::NOREPLICAS)
    }

    /// Queues a write's changes for every replica and follower of the slot. Returns the pending
    /// write if the client must wait for acknowledgements.
    pub(crate) fn queue_write(
        &self,
        view: &View,
        shard: &Shard,
        slot: Slot,
        items: &WriteBatch,
        to_drive: &mut ToDrive,
    ) -> Option<PendingWrite> {
        if Rule::Groups.is_broken() {
            for item in
                replication::items(items.items()).take(items.count.saturating_sub(1)).flatten()
            {
                self.queue(view, shard, slot, &WriteBatch::of(&item), to_drive);
            }
        }
        let needed = self.context.options.acks.needed(view.table.facts.replicas) - 1;
        // In a single-node cluster there is nothing to send, and nothing to wait for.
        let is_lone = view.table.members.len() == 1 && items.is_empty();
        if is_lone && self.context.options.acks_shortfall == AcksShortfall::Accept {
            self.context.metrics.cluster.shortfalls.increment(u64::from(needed > 0));
            return None;
        }
        if needed == 0 || Rule::Acks.is_broken() {
            self.queue(view, shard, slot, items, to_drive);
            return None;
        }
        let count = |nodes: usize| u8::try_from(nodes).unwrap_or(u8::MAX);
        let mut followers = Vec::new();
        if !shard.header(slot).followers.is_empty() {
            followers.extend(self.followers(view, shard, slot));
        }
        let replicas = view.links(slot).count();
        let waiting = replicas + usize::from(!followers.is_empty());
        let acks = AckCounter::new(needed, count(waiting));
        // If a split can leave all acknowledging copies in a minority, the majority needs the write
        // too.
        if usize::from(needed + 1) * 2 <= view.placement.members().len()
            && replicas > usize::from(needed)
            && !Rule::MinorityOfCopies.is_broken()
        {
            acks.await_all_replicas();
        }
        let is_leased = self.hold_for_leases(slot, &acks);
        let outgoing = OutgoingWriteBatch { slot, write_batch: items, acks: Some(&acks) };
        queue_for_replicas(view, outgoing, to_drive);
        if !followers.is_empty() {
            let acks = Some(&acks.for_followers(count(followers.len())));
            for link in &followers {
                queue_for(link, OutgoingWriteBatch { acks, ..outgoing }, to_drive);
            }
        }
        // The delivery gives up on a silent replica, so only a busy one uses this time.
        let timeout = self.context.op_timeout_for(items.max_bytes()) + BUSY_WAIT_MAX;
        Some(PendingWrite::new(acks, timeout).with_lease(is_leased))
    }

    /// Returns the wait of a write that changed nothing, such as a refused `SET NX`. Its reply may
    /// rest on a write that a replica lacks, and is then acknowledged as an empty write batch
    /// behind that write. Called under the slot's shard lock.
    pub(crate) fn confirm_unchanged(
        &self,
        shard: &Shard,
        slot: Slot,
        to_drive: &mut ToDrive,
    ) -> Option<PendingWrite> {
        self.roles.note_void_write();
        let view = self.context.view.load();
        let is_needed = view.links(slot).any(|link| link.is_unconfirmed(slot))
            && shard.header(slot).copy.is_primary()
            && self.context.options.acks.needed(view.table.facts.replicas) > 1;
        is_needed.then(|| self.queue_write(&view, shard, slot, &WriteBatch::default(), to_drive))?
    }

    /// Queues a write batch for the slot's replicas and followers, without waiting for their
    /// answers. Called under the slot's shard lock.
    pub(crate) fn queue(
        &self,
        view: &View,
        shard: &Shard,
        slot: Slot,
        write_batch: &WriteBatch,
        to_drive: &mut ToDrive,
    ) {
        let outgoing = OutgoingWriteBatch::unawaited(slot, write_batch);
        queue_for_replicas(view, outgoing, to_drive);
        for link in self.followers(view, shard, slot) {
            queue_for(&link, outgoing, to_drive);
        }
    }
}

fn queue_for_replicas(view: &View, outgoing: OutgoingWriteBatch<'_>, to_drive: &mut ToDrive) {
    for placed in view.replica_set(outgoing.slot) {
        if let Some(link) = &placed.link
            && let Some(index) = link.push(outgoing)
        {
            to_drive.push((placed.handles.own(link), index));
        }
    }
}

/// Queues a write batch for one peer.
pub(super) fn queue_for(
    link: &Arc<Link>,
    outgoing: OutgoingWriteBatch<'_>,
    to_drive: &mut ToDrive,
) {
    if let Some(index) = link.push(outgoing) {
        to_drive.push((LinkHandle::new(link), index));
    }
}

impl Replication {
    /// Returns the links to the slot's followers. The slot's header may still list a node that has
    /// since entered the replica set; such a node is left out.
    fn followers(&self, view: &View, shard: &Shard, slot: Slot) -> impl Iterator<Item = Arc<Link>> {
        let all = shard.header(slot).followers.iter().copied();
        all.filter(move |node| !view.placement.holds(*node, slot))
            .filter_map(|it| self.links.link(it))
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::NodeId;
    use chickadee_base::types::Phase::{self, Active, Leaving, Paused};
    use chickadee_peer::memory::MemoryNetwork;
    use chickadee_peer::wire::message::ApplyOutcome;
    use chickadee_store::SlotCopy;

    use super::*;
    use crate::peers::link::quorum::{Verdict, acknowledgements};
    use crate::state::ClusterState;
    use crate::tests::{handle_beside, node, table};

    /// Writes on node 0 to a slot whose replica, node 1, has just entered `phase`.
    fn write_with_replica_in(phase: Phase) -> (Arc<ClusterState>, PendingWrite) {
        let members = |phase| table(&[(0, Active), (1, phase), (2, Active)]);
        let state = node(members(Active));
        state.publish(members(Active));
        let slot = Slot::all().find(|it| !state.view().placement.holds(NodeId(2), *it)).unwrap();
        state.context.store.lock(slot).header_mut(slot).copy = SlotCopy::PRIMARY;
        state.publish(members(phase));
        let shard = state.context.store.lock(slot);
        let write_batch =
            WriteBatch::of_primary(slot, shard.header(slot), replication::ReplicationOp::Equal);
        let awaited = state.replication.queue_write(
            &state.view(),
            &shard,
            slot,
            &write_batch,
            &mut ToDrive::new(),
        );
        drop(shard);
        (state, awaited.unwrap())
    }

    fn answer(state: &ClusterState, node: u128, applied: ApplyOutcome) {
        let link = state.links.link(NodeId(node)).unwrap();
        let message = link.take(0).expect("it was sent the write");
        link.end(&message, Some(&[applied]));
    }

    #[tokio::test]
    async fn a_write_waits_for_a_former_replica_until_the_new_one_is_in_sync() {
        let (state, awaited) = write_with_replica_in(Leaving);
        answer(&state, 2, ApplyOutcome::OutOfSync);
        assert_eq!(awaited.verdict(), None);
        answer(&state, 1, ApplyOutcome::InSync);
        assert_eq!(awaited.verdict(), Some(Verdict::Short));

        let (state, awaited) = write_with_replica_in(Leaving);
        answer(&state, 2, ApplyOutcome::InSync);
        assert_eq!(awaited.verdict(), Some(Verdict::Enough));
    }

    /// Once the replica has exited, the primary must stop waiting before the coordinator times out.
    #[tokio::test(start_paused = true)]
    async fn a_paused_replica_is_waited_for_until_it_has_ended() {
        let (state, awaited) = write_with_replica_in(Paused);
        assert_eq!(awaited.verdict(), None, "its snapshot may become the newest copy");
        let queue = (LinkHandle::new(&state.links.link(NodeId(1)).unwrap()), 0);
        let awaited = [awaited.with_timeout(state.context.options.call_timeout / 2)];
        handle_beside(state, &MemoryNetwork::new())
            .services
            .replicator
            .drive([queue].into_iter().collect());
        acknowledgements(&awaited).await;
        assert_eq!(awaited[0].verdict(), Some(Verdict::Short));
    }
}
