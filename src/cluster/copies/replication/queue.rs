//! Queues a slot's changes for its other holders, under the lock of the slot's shard.

use std::sync::Arc;

use chickadee_base::resp::errors;
use chickadee_base::types::{Phase, Slot};
use chickadee_peer::limits::BUSY_WAIT_MAX;
use chickadee_peer::wire::replication::{self, ReplicationOp};
use chickadee_store::Shard;
use chickadee_system::config::{Acks, AcksShortfall};

use super::Replication;
use crate::fault_injection::Rule;
use crate::peers::link::handle::LinkHandle;
use crate::peers::link::quorum::{AckCounter, PendingWrite};
use crate::peers::link::write_batch::WriteBatch;
use crate::peers::link::{Link, OutgoingWriteBatch, ToDrive};
use crate::view::{Placed, View};

impl Replication {
    /// Returns the error that refuses a write before execution, if too few copies are available and
    /// `cluster.acks_shortfall` forbids writing with fewer.
    pub(crate) fn refusal(&self, slot: Slot) -> Option<&'static str> {
        if self.context.options.acks_shortfall == AcksShortfall::Accept {
            return None;
        }
        let view = self.context.view.load();
        let needed = usize::from(self.context.options.acks.needed(view.table.facts.replicas));
        let may_answer = |(placed, link): &(&Placed, &Arc<Link>)| {
            let has_exited =
                link.health.is_unresponsive() && view.phase_of(placed.node) != Some(Phase::Active);
            !link.health.is_gone()
                && !has_exited
                && self.roles.reports().is_in_sync(link.node, slot)
        };
        let replicas = view.holders(slot).filter(may_answer).count();
        (replicas + 1 < needed).then_some(errors::NOREPLICAS)
    }

    /// Queues a write's changes for every other holder of the slot. Returns the pending write if
    /// the client must wait for acknowledgements. Called under the slot's shard lock, with a view
    /// that was loaded under it.
    pub(crate) fn queue_write(
        &self,
        view: &View,
        slot: Slot,
        items: &WriteBatch,
        to_drive: &mut ToDrive,
    ) -> Option<PendingWrite> {
        self.behind_invalidations(self.queue_awaited(view, slot, items, false, to_drive))
    }

    /// `awaits_repair` says whether the holders must have all earlier writes too.
    #[inline]
    fn queue_awaited(
        &self,
        view: &View,
        slot: Slot,
        items: &WriteBatch,
        awaits_repair: bool,
        to_drive: &mut ToDrive,
    ) -> Option<PendingWrite> {
        if Rule::Groups.is_broken() {
            for item in
                replication::items(items.items()).take(items.count.saturating_sub(1)).flatten()
            {
                queue(view, slot, &WriteBatch::of(&item), to_drive);
            }
        }
        let options = &self.context.options;
        let needed = options.acks.needed(view.table.facts.replicas) - 1;
        let holders = view.holders(slot).count();
        // In a single-node cluster there is nothing to send, and nothing to wait for.
        let is_lone = holders == 0 && (view.table.members.len() == 1 || needed == 0);
        if is_lone && (needed == 0 || options.acks_shortfall == AcksShortfall::Accept) {
            self.context.metrics.cluster.shortfalls.increment(u64::from(needed > 0));
            return None;
        }
        if options.acks == Acks::One || Rule::Acks.is_broken() {
            queue(view, slot, items, to_drive);
            return None;
        }
        let acks =
            AckCounter::of_write(Some(slot), needed, u8::try_from(holders).unwrap_or(u8::MAX));
        if awaits_repair {
            acks.await_repair();
        }
        let is_leased = self.hold_for_leases(view, slot, &acks);
        self.last_writes.set(slot, &acks);
        queue_for_holders(
            view,
            OutgoingWriteBatch { slot, write_batch: items, acks: Some(&acks) },
            to_drive,
        );
        // A silent holder is struck much earlier, so only a busy one uses this time.
        let timeout = self.context.op_timeout_for(items.max_bytes()) + BUSY_WAIT_MAX;
        Some(PendingWrite::new(acks, timeout).with_lease(is_leased))
    }

    /// Returns the wait of a write that changed nothing, such as a refused `SET NX`. Its reply may
    /// rest on a write that a holder lacks, and is then acknowledged as a notice
    /// behind that write or its repair. Called under the slot's shard lock.
    pub(crate) fn confirm_unchanged(
        &self,
        shard: &Shard,
        slot: Slot,
        to_drive: &mut ToDrive,
    ) -> Option<PendingWrite> {
        let view = self.context.view.load();
        let is_needed = view.links(slot).any(|link| link.is_unconfirmed(slot))
            && shard.header(slot).copy.is_primary()
            && self.context.options.acks != Acks::One;
        let notice = || WriteBatch::of_primary(slot, shard.header(slot), ReplicationOp::Primary);
        is_needed.then(|| self.queue_awaited(&view, slot, &notice(), true, to_drive))?
    }
}

/// Queues a write batch for the slot's other holders, without waiting for their answers. Called
/// under the slot's shard lock.
pub(crate) fn queue(view: &View, slot: Slot, write_batch: &WriteBatch, to_drive: &mut ToDrive) {
    queue_for_holders(view, OutgoingWriteBatch::unawaited(slot, write_batch), to_drive);
}

fn queue_for_holders(view: &View, outgoing: OutgoingWriteBatch<'_>, to_drive: &mut ToDrive) {
    for (placed, link) in view.holders(outgoing.slot) {
        if let Some(index) = link.push(outgoing) {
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
    use crate::tests::{handle_beside, listing, node, strike, table};

    /// Writes on node 0 to a slot whose replica, node 1, has just entered `phase`. If it leaves,
    /// node 2 is listed as its replacement.
    fn write_with_replica_in(phase: Phase) -> (Arc<ClusterState>, PendingWrite) {
        let members = |phase| table(&[(0, Active), (1, phase), (2, Active)]);
        let state = node(members(Active));
        state.publish(members(Active));
        let slot = Slot::all().find(|it| !state.view().placement.holds(NodeId(2), *it)).unwrap();
        state.context.store.lock(slot).header_mut(slot).copy = SlotCopy::PRIMARY;
        state.publish(members(phase));
        if phase == Leaving {
            state.ownership.amend(&[listing(NodeId(2), slot)]);
        }
        let shard = state.context.store.lock(slot);
        let write_batch = WriteBatch::of_primary(slot, shard.header(slot), ReplicationOp::Equal);
        let awaited =
            state.replication.queue_write(&state.view(), slot, &write_batch, &mut ToDrive::new());
        drop(shard);
        (state, awaited.unwrap())
    }

    fn answer(state: &ClusterState, node: u128, applied: ApplyOutcome) {
        let link = state.links.link(NodeId(node)).unwrap();
        let message = link.take(0).expect("it was sent the write");
        link.end(&message, Some(&[applied]));
    }

    #[tokio::test]
    async fn a_write_waits_for_a_former_replica_and_for_the_new_one() {
        for outcome in [ApplyOutcome::OutOfSync, ApplyOutcome::InSync] {
            let (state, awaited) = write_with_replica_in(Leaving);
            answer(&state, 2, outcome);
            assert_eq!(awaited.verdict(), None);
            answer(&state, 1, ApplyOutcome::InSync);
            assert_eq!(awaited.verdict(), Some(Verdict::Enough));
        }
    }

    /// Its final snapshot lacks the write. The delivery must end early, so that the strike precedes
    /// the coordinator's timeout.
    #[tokio::test(start_paused = true)]
    async fn a_replica_that_has_exited_is_waited_for_until_it_is_struck() {
        let (state, awaited) = write_with_replica_in(Paused);
        let link = state.links.link(NodeId(1)).unwrap();
        let awaited = [awaited.with_timeout(state.context.options.call_timeout / 2)];
        handle_beside(Arc::clone(&state), &MemoryNetwork::new())
            .services
            .replicator
            .drive([(LinkHandle::new(&link), 0)].into_iter().collect());
        acknowledgements(&awaited).await;
        assert_eq!((awaited[0].verdict(), link.undelivered_slots().len()), (None, 1));
        state.ownership.amend(&[strike(NodeId(1))]);
        assert_eq!(awaited[0].verdict(), Some(Verdict::Short));
    }
}
