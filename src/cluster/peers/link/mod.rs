//! The replication queues of one peer. They are filled under the shard lock, so a slot's writes
//! reach the peer in the order in which the store applied them. `assignment` chooses the queue.
//!
//! A queue holds write batches, each of which a replica applies atomically. A queue has one message
//! in flight at a time, while the next one accumulates. A message that cannot be delivered is
//! dropped entirely, and its slots become *dirty*. Dropped writes are not kept for later delivery.
//! A repair restores the slot instead.

mod assignment;
mod dirty_slots;
pub(crate) mod handle;
mod linger;
pub(crate) mod peer_health;
mod queue;
pub(crate) mod quorum;
pub(crate) mod references;
#[cfg(test)]
mod tests;
mod undelivered;
pub(crate) mod waits;
pub(crate) mod write_batch;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;

use assignment::{QueueFull, Queues};
use chickadee_base::types::{NodeId, Slot, SlotSet};
use chickadee_peer::wire::abridged::Reference;
use chickadee_peer::wire::message::ApplyOutcome;
use chickadee_peer::wire::replication;
use chickadee_system::runtime::tasks::lock;
use dirty_slots::DirtySlots;
use peer_health::{Liveness, PeerHealth};
use queue::QueuedWriteBatch;
use quorum::{AckCounter, UnappliedWriteBatch, outcome};
use tokio::sync::{Notify, Semaphore};
use write_batch::{Batch, WriteBatch};

/// The queues that the caller must start sending, because [`Link::push`] returned them.
pub(crate) type ToDrive = smallvec::SmallVec<[(handle::LinkHandle, usize); 2]>;

/// The replication queues and state for one peer.
#[derive(Debug)]
pub(crate) struct Link {
    /// The peer.
    pub(crate) node: NodeId,
    queues: Queues,
    /// The slots in which the peer missed writes.
    dirty_slots: Mutex<DirtySlots>,
    /// [`DirtySlots::changes`], readable without the lock.
    dirty_changes: Arc<AtomicU64>,
    /// Whether a dropped write may be unrepaired. It changes under the lock of `dirty_slots`.
    has_missed: AtomicBool,
    /// Whether the peer is alive, and answers.
    pub(crate) health: PeerHealth,
    pub(crate) waits: waits::ReplicaWaits,
    pub(crate) origins: references::Origins,
    undelivered: undelivered::UndeliveredWrites,
    /// The number of times that queued write batches were dropped. A task that waits for a queue
    /// compares it to detect a drop.
    drops: AtomicU64,
    /// The number of messages with a change that the peer could not apply, because it lacked the
    /// *base*: the version that the change applies to.
    missing_bases: AtomicU64,
    /// Limits repairs to one transfer of a large value at a time.
    pub(crate) transfers: Semaphore,
    drained: Notify,
}

/// Indexes of queues, each with the number of write batches that it had received at some time.
#[derive(Debug)]
pub(crate) struct QueueEnds(Vec<(usize, u64)>);

/// The payload of one call to a replica.
#[derive(Debug)]
pub(crate) struct Message {
    /// The index of the queue that its write batches came from.
    pub(crate) queue: usize,
    pub(crate) batch: Batch,
    /// The count of missed writes and repairs when it left the queue. A repair that ends later has
    /// its records behind this message, also if that is first piggybacked.
    pub(crate) dirty_changes: u64,
}

/// A write batch to be queued for the replicas.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OutgoingWriteBatch<'a> {
    /// The write batch's slot.
    pub(crate) slot: Slot,
    /// The encoded replication items.
    pub(crate) write_batch: &'a WriteBatch,
    /// The counter that waits for the replicas' answers.
    pub(crate) acks: Option<&'a Arc<AckCounter>>,
}

impl<'a> OutgoingWriteBatch<'a> {
    /// Creates an outgoing write batch whose outcome is not awaited.
    pub(crate) const fn unawaited(slot: Slot, write_batch: &'a WriteBatch) -> Self {
        Self { slot, write_batch, acks: None }
    }
}

impl Link {
    /// Creates a link with as many queues as the store has shards.
    #[cfg(test)]
    pub(crate) fn new(node: NodeId, shards: usize) -> Self {
        Self::notifying(node, shards, Arc::default())
    }

    /// Creates a link with as many queues as the store has shards. It notifies `undelivered` of
    /// each write that begins to wait for a strike or a repair.
    pub(crate) fn notifying(node: NodeId, shards: usize, undelivered: Arc<Notify>) -> Self {
        let dirty_slots = DirtySlots::default();
        Self {
            node,
            queues: Queues::new(shards),
            dirty_changes: dirty_slots.change_counter(),
            dirty_slots: Mutex::new(dirty_slots),
            has_missed: AtomicBool::new(false),
            health: PeerHealth::default(),
            waits: waits::ReplicaWaits::default(),
            origins: references::Origins::default(),
            undelivered: undelivered::UndeliveredWrites::new(undelivered),
            drops: AtomicU64::new(0),
            missing_bases: AtomicU64::new(0),
            transfers: Semaphore::new(1),
            drained: Notify::new(),
        }
    }

    /// Returns the number of bytes that are queued or in flight.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queues.bytes()
    }

    /// Stops waiting for the peer's answers in `slots`, of which it is no holder any more. A sync
    /// to it fails, because it gets no further write.
    pub(crate) fn release(&self, slots: &SlotSet) {
        self.drops.fetch_add(1, Ordering::SeqCst);
        for index in self.queues.indexes() {
            self.queues.lock(index).give_up_waiting(slots);
        }
        self.undelivered.take(slots).into_iter().for_each(|(_, acks)| acks.give_up_one());
        self.drained.notify_waiters();
    }

    /// Returns whether a write waits for the peer.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.undelivered.slots().is_empty()
            || self.queued_bytes() > 0
                && self.queues.indexes().any(|index| self.queues.lock(index).has_counters())
    }

    /// Returns the slots in which writes wait for a strike or a repair of the peer.
    pub(crate) fn undelivered_slots(&self) -> SlotSet {
        self.undelivered.slots()
    }

    /// Removes and returns those writes in `slots`.
    pub(crate) fn take_undelivered(&self, slots: &SlotSet) -> Vec<(Slot, Arc<AckCounter>)> {
        self.undelivered.take(slots)
    }

    /// Records that a write will not reach the peer. Called by the slot's primary, under its lock.
    pub(crate) fn note_undelivered(&self, acks: Arc<AckCounter>) {
        self.undelivered.add(acks, self.undelivered.fences());
    }

    /// Returns the drop counter, which grows whenever write batches for this peer are dropped.
    pub(crate) fn drops(&self) -> u64 {
        self.drops.load(Ordering::SeqCst)
    }

    /// Returns the sum of `drops` and `missing_bases`. A sync fails if this sum changes while the
    /// sync runs.
    pub(crate) fn losses(&self) -> u64 {
        self.drops() + self.missing_bases.load(Ordering::SeqCst)
    }

    /// Locks and returns the slots in which the peer missed writes.
    pub(crate) fn dirty_slots(&self) -> MutexGuard<'_, DirtySlots> {
        lock(&self.dirty_slots)
    }

    /// Marks a slot as dirty for the peer.
    pub(crate) fn set_dirty(&self, slot: Slot) {
        self.dirty_slots().set(slot);
    }

    fn set_missed(&self, slots: impl IntoIterator<Item = Slot>) {
        let mut dirty = self.dirty_slots();
        slots.into_iter().for_each(|slot| dirty.set_missed(slot));
        self.has_missed.store(true, Ordering::SeqCst);
    }

    /// Lets writes skip the check for dropped ones, if those are all repaired.
    pub(crate) fn review_missed(&self) {
        if self.has_missed.load(Ordering::SeqCst) {
            let mut dirty = self.dirty_slots();
            self.has_missed.store(dirty.retain_missed(), Ordering::SeqCst);
        }
    }

    /// Records the peer's liveness. The queues of a peer that is gone are dropped.
    pub(crate) fn set_liveness(&self, liveness: Liveness) {
        self.health.set_liveness(liveness);
        if liveness == Liveness::Gone {
            self.drop_queues();
        }
    }

    /// Drops all waiting write batches, and marks their slots as dirty.
    pub(crate) fn drop_queues(&self) {
        for index in self.queues.indexes() {
            self.drop_queue(index);
        }
    }

    /// Queues a write batch. Called under the slot's shard lock. Returns a queue if the caller must
    /// start sending it.
    pub(crate) fn push(&self, outgoing: OutgoingWriteBatch<'_>) -> Option<usize> {
        let OutgoingWriteBatch { slot, acks, .. } = outgoing;
        let mut full = None;
        if !self.health.is_gone() {
            let is_behind = acks.is_some_and(|acks| {
                acks.awaits_repair() && self.is_dirty(slot)
                    || self.has_missed.load(Ordering::SeqCst) && self.dirty_slots().has_missed(slot)
            });
            match self.queues.push(outgoing, is_behind) {
                Ok(idle) => return idle,
                Err(QueueFull(index)) => full = Some(index),
            }
        }
        self.set_missed([slot]);
        self.drops.fetch_add(1, Ordering::SeqCst);
        if let Some(acks) = acks {
            self.note_undelivered(Arc::clone(acks));
        }
        if let Some(index) = full {
            self.drop_queue(index);
        }
        None
    }

    /// Returns the current ends of all queues.
    pub(crate) fn ends(&self) -> QueueEnds {
        self.ends_at(self.queues.indexes())
    }

    /// Returns the current ends of the queues that have write batches of these slots.
    pub(crate) fn ends_of(&self, slots: impl IntoIterator<Item = Slot>) -> QueueEnds {
        let queues: BTreeSet<_> =
            slots.into_iter().filter_map(|it| self.queues.holding(it)).collect();
        self.ends_at(queues.into_iter())
    }

    /// Returns whether the peer may lack a write to a slot, or is silent and may have taken it
    /// over.
    pub(crate) fn is_unconfirmed(&self, slot: Slot) -> bool {
        self.health.is_unresponsive()
            || self.health.is_gone()
            || self.queues.holding(slot).is_some()
            || self.is_dirty(slot)
    }

    fn is_dirty(&self, slot: Slot) -> bool {
        self.dirty_slots().contains(slot)
    }

    /// Asks for the answer to a slot's write batches, if the peer is delaying it.
    pub(crate) fn hurry(&self, slot: Slot) {
        if let Some(index) = self.queues.holding(slot) {
            self.queues.lock(index).await_end();
        }
    }

    fn ends_at(&self, indexes: impl Iterator<Item = usize>) -> QueueEnds {
        QueueEnds(indexes.map(|index| (index, self.queues.lock(index).await_end())).collect())
    }

    fn has_ended(&self, ends: &QueueEnds) -> bool {
        ends.0.iter().all(|(index, end)| self.queues.lock(*index).ended() >= *end)
    }

    /// Waits until all write batches up to `ends` were answered, regardless of later ones. Returns
    /// `false` if any write batch for this peer was dropped since `drops` returned `since_drops`.
    pub(crate) async fn drain(&self, ends: &QueueEnds, since_drops: u64) -> bool {
        loop {
            // Created before the queues are checked, so that no `notify_waiters` is missed.
            let notified = self.drained.notified();
            let has_ended = self.has_ended(ends);
            // Check the drops last: `drops` is incremented before a dropped write batch is counted
            // as ended.
            let is_whole = self.drops() == since_drops;
            if has_ended || !is_whole {
                return is_whole;
            }
            notified.await;
        }
    }

    /// Builds a message from the waiting write batches of a queue. An empty queue becomes idle
    /// instead.
    pub(crate) fn take(&self, queue: usize) -> Option<Message> {
        let dirty_changes = self.dirty_changes.load(Ordering::SeqCst);
        let batch = self.queues.take(queue)?;
        Some(Message { queue, batch, dirty_changes })
    }

    /// Keeps this thread's next write batches out of the message that it has begun.
    pub(crate) fn begin_message(&self) {
        self.queues.close_own();
    }

    /// Visits the counters of the writes that wait for a message in flight.
    pub(crate) fn each_counter(&self, message: &Message, visit: impl FnMut(&Arc<AckCounter>)) {
        self.queues.lock(message.queue).sent().filter_map(|it| it.acks.as_ref()).for_each(visit);
    }

    /// Returns the values in a message in flight that the peer has.
    pub(crate) fn references(&self, message: &Message) -> Vec<Reference> {
        self.queues.lock(message.queue).references(self.node)
    }

    /// Makes a message travel with all its values, and also the write batches that wait behind it.
    /// A queue that lags would otherwise need two round trips for each message.
    pub(crate) fn clear_references(&self, message: &Message) {
        self.queues.lock(message.queue).clear_references();
    }

    /// Wakes `waker` once a later write batch or a task waits for the end of a message in flight.
    pub(crate) fn wake_when_awaited(&self, message: &Message, waker: &Waker) {
        self.queues.lock(message.queue).set_reminder(waker);
    }

    /// Drops all waiting write batches of a queue, and marks their slots as dirty.
    fn drop_queue(&self, index: usize) {
        // Count the drop before the write batches count as ended, so that a task that waits for
        // them sees it.
        self.drops.fetch_add(1, Ordering::SeqCst);
        let fences = self.undelivered.fences();
        let (bytes, write_batches) = self.queues.lock(index).clear_waiting();
        if write_batches.is_empty() {
            return;
        }
        let alone = write_batches
            .iter()
            .filter_map(|write_batch| write_batch.alone.as_ref())
            .map(|it| it.items());
        for items in alone.chain([&*bytes]) {
            self.mark_dirty(items);
            self.queues.release_bytes(index, items.len());
        }
        for acks in write_batches.into_iter().filter_map(|write_batch| write_batch.acks) {
            self.undelivered.add(acks, fences);
        }
    }

    /// Marks the outcome of all queued writes as unknown, because this node is fenced.
    pub(crate) fn disown(&self) {
        for index in self.queues.indexes() {
            self.queues.lock(index).take_counters().for_each(|acks| acks.disown());
        }
        self.undelivered.disown();
    }

    fn mark_dirty(&self, batch: &[u8]) {
        self.drops.fetch_add(1, Ordering::SeqCst);
        self.set_missed(replication::items(batch).flatten().map(|item| item.slot));
        self.drained.notify_waiters();
    }

    /// Finishes a message that was answered, or abandoned (`None`). Returns the number of its
    /// items, and the write batches that the replica could not apply, whose acknowledgement
    /// counters still wait for an outcome.
    pub(crate) fn end(
        &self,
        message: &Message,
        outcomes: Option<&[ApplyOutcome]>,
    ) -> (usize, Vec<UnappliedWriteBatch>) {
        let items = replication::items(message.batch.items()).flatten();
        // Record a drop before the write batches count as ended, so that a task that waits for them
        // sees it.
        match outcomes {
            None => self.mark_dirty(message.batch.items()),
            Some(all) if all.contains(&ApplyOutcome::Refused) => {
                self.mark_dirty(message.batch.items());
            }
            Some(all) if all.contains(&ApplyOutcome::MissingBase) => {
                self.missing_bases.fetch_add(1, Ordering::SeqCst);
                let lacking =
                    items.zip(all).filter(|(_, outcome)| **outcome == ApplyOutcome::MissingBase);
                lacking.for_each(|(item, _)| self.dirty_slots().set_resending(item.slot));
            }
            Some(_) => {}
        }
        self.queues.release_bytes(message.queue, message.batch.items().len());
        let fences = self.undelivered.fences();
        let mut queue = self.queues.lock(message.queue);
        let is_awaited = queue.is_awaited();
        let mut items = 0;
        let mut lacking = Vec::new();
        queue.end_batch(|QueuedWriteBatch { count, acks, is_behind, .. }| {
            items += count;
            let outcome = outcomes.map(|all| outcome(all.get(items - count..items)));
            match (outcome, acks) {
                (Some(outcome @ (ApplyOutcome::MissingBase | ApplyOutcome::Partial)), acks) => {
                    let is_partial = outcome == ApplyOutcome::Partial;
                    lacking.push(UnappliedWriteBatch {
                        items: items - count..items,
                        is_partial,
                        acks,
                    });
                }
                (None | Some(ApplyOutcome::Refused), Some(acks)) => {
                    self.undelivered.add(acks, fences);
                }
                // A counter without a slot belongs to the repair itself.
                (Some(outcome), Some(acks))
                    if acks.slot().is_some()
                        && (outcome == ApplyOutcome::Gap
                            || outcome == ApplyOutcome::InSync && is_behind) =>
                {
                    self.undelivered.add(acks, fences);
                }
                (Some(outcome), Some(acks)) => acks.record_answer(outcome),
                (_, None) => {}
            }
        });
        if outcomes.is_none_or(|all| all.contains(&ApplyOutcome::Refused)) {
            queue.set_behind();
        }
        drop(queue);
        if is_awaited {
            self.drained.notify_waiters();
        }
        (items, lacking)
    }
}
