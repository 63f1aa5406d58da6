//! Replication queues: one for each store shard and peer. They are filled under the shard lock, so
//! a slot's writes reach the peer in the order in which the store applied them.
//!
//! A queue holds *groups*: a group is the replication items of one operation, which a replica
//! applies atomically. A queue has one message in flight at a time, while the next one accumulates.
//! A message that cannot be delivered is dropped entirely, and its slots become *dirty*. Dropped
//! writes are not kept for later delivery. A repair restores the slot instead.

mod dirty_slots;
pub(super) mod group;
pub(super) mod peer_health;
pub(super) mod quorum;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use tokio::sync::{Notify, Semaphore};

use crate::cluster::fault_injection::Rule;
use crate::limits::{REPLICATION_BATCH_MAX, REPLICATION_QUEUE_MAX};
use crate::peer::wire::message::{ApplyOutcome, HEAD_MAX, Request};
use crate::peer::wire::replication;
use crate::runtime::tasks::lock;
use crate::types::{NodeId, Slot};

use dirty_slots::DirtySlots;
use group::{Batch, Group};
use peer_health::{Liveness, PeerHealth};
use quorum::{AckCounter, UnappliedGroup, outcome};

/// The message size above which no further queue's groups are added to the message. A replica
/// answers only after applying a whole message. With smaller messages it answers sooner, and the
/// queues that were left out can send their own message at the same time.
const JOINED_MAX: usize = 8 * 1024;

/// The capacity in bytes that an empty queue retains.
const QUEUE_RETAINED_BYTES: usize = 4 * 1024;

/// The queues that the caller must start sending, because [`Link::push`] returned `true`.
pub(super) type ToDrive = smallvec::SmallVec<[(Arc<Link>, usize); 2]>;

/// The replication queues and state for one peer.
#[derive(Debug)]
pub(super) struct Link {
    /// The peer.
    pub(super) node: NodeId,
    queues: Box<[Mutex<Queue>]>,
    /// The slots in which the peer missed writes.
    dirty_slots: Mutex<DirtySlots>,
    /// The peer's health, which decides whether writes are sent to the peer, and whether they wait
    /// for its acknowledgement.
    pub(super) health: PeerHealth,
    queued_bytes: AtomicUsize,
    /// The number of times that queued groups were dropped. A task that waits for a queue compares
    /// it to detect a drop.
    drops: AtomicU64,
    /// The number of messages with a change that the peer could not apply, because it lacked the
    /// *base*: the version that the change applies to.
    missing_bases: AtomicU64,
    /// Limits repairs to one transfer of a large value at a time.
    pub(super) transfers: Semaphore,
    drained: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Vec<u8>,
    /// The groups in `waiting`, in order.
    groups: VecDeque<QueuedGroup>,
    /// The groups of the message in flight.
    sent: VecDeque<QueuedGroup>,
    sending: bool,
    /// The number of groups ever queued. `ended` counts those that were answered or dropped.
    queued: u64,
    ended: u64,
    /// The position up to which `has_arrived` checks delivery: a value of `queued`, with the link's
    /// counters at the time when it was taken. It is valid until those counters change.
    checkpoint: Option<(LinkEpoch, u64)>,
}

/// The counters whose change invalidates a queue's checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LinkEpoch {
    /// The number of placement changes.
    placements: u64,
    /// The number of drops.
    drops: u64,
    /// A counter that grows with each missed write and each repair.
    missed: u64,
}

/// A group in a replication queue.
#[derive(Debug)]
struct QueuedGroup {
    /// The offset of the group's end in `waiting`.
    end: usize,
    /// The group itself, if it is sent as a message of its own instead of through `waiting`.
    alone: Option<Box<Batch>>,
    /// The number of its items.
    count: usize,
    /// The counter of acknowledgements for the group's write, if a reply waits for them.
    acks: Option<Arc<AckCounter>>,
}

/// The payload of one call to a replica: groups from one or more queues.
#[derive(Debug, Default)]
pub(super) struct Message {
    /// The buffer in which the message is built, after space for the header. Empty once complete.
    bytes: Vec<u8>,
    /// The indexes of the queues that its groups came from, in order.
    parts: Vec<usize>,
    /// The items of its groups.
    pub(super) items: Bytes,
    /// The request that carries the items. Once it is set, no group can be added.
    pub(super) request: Bytes,
}

impl Message {
    fn complete(mut self) -> Self {
        if self.request.is_empty() {
            let start = Request::replicate_in_place(&mut self.bytes);
            let bytes = Bytes::from(std::mem::take(&mut self.bytes));
            (self.items, self.request) = (bytes.slice(HEAD_MAX..), bytes.slice(start..));
        }
        self
    }
}

/// A group to be queued for the replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct OutgoingGroup<'a> {
    /// The group's slot.
    pub(super) slot: Slot,
    /// The encoded replication items.
    pub(super) group: &'a Group,
    /// The counter that waits for the replicas' answers.
    pub(super) acks: Option<&'a Arc<AckCounter>>,
}

impl<'a> OutgoingGroup<'a> {
    /// Creates an outgoing group whose outcome is not awaited.
    pub(super) const fn unawaited(slot: Slot, group: &'a Group) -> Self {
        Self { slot, group, acks: None }
    }
}

impl Link {
    /// Creates a link with one queue for each of `shards` store shards.
    pub(super) fn new(node: NodeId, shards: usize) -> Self {
        Self {
            node,
            queues: (0..shards).map(|_| Mutex::default()).collect(),
            dirty_slots: Mutex::default(),
            health: PeerHealth::default(),
            queued_bytes: AtomicUsize::new(0),
            drops: AtomicU64::new(0),
            missing_bases: AtomicU64::new(0),
            transfers: Semaphore::new(1),
            drained: Notify::new(),
        }
    }

    /// Returns the number of bytes that are queued or in flight.
    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes.load(Ordering::Acquire)
    }

    /// Marks the peer as unreachable, and stops waiting for its acknowledgements.
    pub(super) fn set_unreachable(&self) {
        self.health.set_unreachable();
        self.give_up_waiting();
    }

    fn give_up_waiting(&self) {
        for queue in &self.queues {
            lock(queue).give_up_waiting();
        }
    }

    /// Returns the drop counter, which grows whenever groups for this peer are dropped.
    pub(super) fn drops(&self) -> u64 {
        self.drops.load(Ordering::SeqCst)
    }

    /// Returns the sum of `drops` and `missing_bases`. A sync fails if this sum changes while the
    /// sync runs.
    pub(super) fn losses(&self) -> u64 {
        self.drops() + self.missing_bases.load(Ordering::SeqCst)
    }

    /// Locks and returns the slots in which the peer missed writes.
    pub(super) fn dirty_slots(&self) -> MutexGuard<'_, DirtySlots> {
        lock(&self.dirty_slots)
    }

    /// Marks a slot as dirty for the peer.
    pub(super) fn set_dirty(&self, slot: Slot) {
        self.dirty_slots().set(slot);
    }

    /// Records the peer's liveness. Writes do not wait for a peer that is not alive, and the queues
    /// of a peer that is gone are dropped.
    pub(super) fn set_liveness(&self, liveness: Liveness) {
        self.health.set_liveness(liveness);
        if liveness != Liveness::Alive {
            self.give_up_waiting();
        }
        if liveness == Liveness::Gone {
            for index in 0..self.queues.len() {
                self.drop_queue(index);
            }
        }
    }

    /// Queues a group. Called under the slot's shard lock. Returns whether the caller must start
    /// sending the queue.
    pub(super) fn push(&self, index: usize, outgoing: OutgoingGroup<'_>) -> bool {
        let OutgoingGroup { slot, group, acks } = outgoing;
        let acks = acks.filter(|acks| {
            let waited_for = self.health.is_waited_for();
            if !waited_for {
                acks.give_up_one();
            }
            waited_for
        });
        let gone = self.health.is_gone();
        let mut queue = lock(&self.queues[index]);
        let full = queue.waiting.len() >= REPLICATION_QUEUE_MAX;
        if gone || full {
            drop(queue);
            self.set_dirty(slot);
            self.drops.fetch_add(1, Ordering::SeqCst);
            if let Some(acks) = acks {
                acks.give_up_one();
            }
            if full {
                self.drop_queue(index);
            }
            return false;
        }
        queue.append(group.items());
        let end = queue.waiting.len();
        let alone = group.alone.clone();
        queue.queued += 1;
        queue.groups.push_back(QueuedGroup { end, alone, count: group.count, acks: acks.cloned() });
        self.queued_bytes.fetch_add(group.bytes(), Ordering::Relaxed);
        !std::mem::replace(&mut queue.sending, true)
    }

    /// Returns whether a store shard's queue was delivered up to its checkpoint.
    ///
    /// The first call sets the checkpoint to the queue's end, and returns `false`. So does the
    /// first call after a drop, a missed write, a repair, or a change of `placements`, the number
    /// of placement changes.
    pub(super) fn has_arrived(&self, index: usize, placements: u64) -> bool {
        let missed = self.dirty_slots().changes();
        let epoch = LinkEpoch { placements, drops: self.drops(), missed };
        let has_arrived = {
            let mut queue = lock(&self.queues[index]);
            let known = queue.checkpoint.filter(|(known, _)| *known == epoch);
            if known.is_none() {
                // This call returns `false` even if the queue is empty, because a write that
                // started under another placement may be entering the queue right now.
                queue.checkpoint = Some((epoch, queue.queued));
            }
            known.is_some_and(|(_, end)| queue.ended >= end)
        };
        // Check the drops last: `drops` is incremented before a dropped group is counted as ended.
        has_arrived && self.drops() == epoch.drops
    }

    /// Returns the current end positions of these store shards' queues.
    pub(super) fn ends(&self, indexes: &[usize]) -> Vec<(usize, u64)> {
        indexes.iter().map(|index| (*index, lock(&self.queues[*index]).queued)).collect()
    }

    /// Waits until all groups up to `ends` were answered, regardless of later ones. Returns `false`
    /// if any group for this peer was dropped since `drops` returned `since_drops`.
    pub(super) async fn drain(&self, ends: &[(usize, u64)], since_drops: u64) -> bool {
        loop {
            // Created before the queues are checked, so that no `notify_waiters` is missed.
            let notified = self.drained.notified();
            let has_ended = ends.iter().all(|(at, end)| lock(&self.queues[*at]).ended >= *end);
            // Check the drops last: `drops` is incremented before a dropped group is counted as
            // ended.
            let is_whole = self.drops() == since_drops;
            if has_ended || !is_whole {
                return is_whole;
            }
            notified.await;
        }
    }

    /// Builds a message from the waiting groups of these queues. Empty queues are removed from
    /// `queues` and marked as idle, so the next `push` to one of them returns `true`. Queues whose
    /// groups do not fit move to `rest`.
    pub(super) fn take(&self, queues: &mut Vec<usize>, rest: &mut Vec<usize>) -> Option<Message> {
        let mut message = Message::default();
        message.parts.reserve(queues.len());
        message.bytes.reserve(HEAD_MAX + self.queued_bytes().min(JOINED_MAX));
        queues.retain(|index| {
            let mut queue = lock(&self.queues[*index]);
            if queue.groups.is_empty() {
                queue.sending = false;
                return false;
            }
            let fits = queue.take_batch(&mut message);
            let goes_to = if fits { &mut message.parts } else { &mut *rest };
            goes_to.push(*index);
            fits
        });
        (!message.parts.is_empty()).then(|| message.complete())
    }

    /// Drops all waiting groups of a queue, and marks their slots as dirty.
    fn drop_queue(&self, index: usize) {
        // Count the drop before the groups count as ended, so that a task that waits for them sees
        // it.
        self.drops.fetch_add(1, Ordering::SeqCst);
        let (bytes, groups) = lock(&self.queues[index]).clear_waiting();
        if groups.is_empty() {
            return;
        }
        let alone = groups.iter().filter_map(|group| group.alone.as_ref()).map(|it| &*it.items);
        for items in alone.chain([&*bytes]) {
            self.mark_dirty(items);
            self.queued_bytes.fetch_sub(items.len(), Ordering::Release);
        }
        for acks in groups.into_iter().filter_map(|group| group.acks) {
            acks.give_up_one();
        }
    }

    /// Marks the outcome of all queued writes as unknown, because this node is fenced.
    pub(super) fn disown(&self) {
        for queue in &self.queues {
            lock(queue).take_counters().for_each(|acks| acks.disown());
        }
    }

    fn mark_dirty(&self, batch: &[u8]) {
        self.drops.fetch_add(1, Ordering::SeqCst);
        {
            let mut missed = self.dirty_slots();
            for item in replication::items(batch).flatten() {
                missed.set(item.slot);
            }
        }
        self.drained.notify_waiters();
    }

    /// Finishes a message that was answered, or abandoned (`None`). Returns the number of its
    /// items, and the groups that the replica could not apply, whose acknowledgement counters still
    /// wait for an outcome.
    pub(super) fn end(
        &self,
        message: &Message,
        outcomes: Option<&[ApplyOutcome]>,
    ) -> (usize, Vec<UnappliedGroup>) {
        let items = replication::items(&message.items).flatten();
        // Record a drop before the groups count as ended, so that a task that waits for them sees
        // it.
        match outcomes {
            None => self.mark_dirty(&message.items),
            Some(all) if all.contains(&ApplyOutcome::MissingBase) => {
                self.missing_bases.fetch_add(1, Ordering::SeqCst);
                let lacking =
                    items.zip(all).filter(|(_, outcome)| **outcome == ApplyOutcome::MissingBase);
                lacking.for_each(|(item, _)| self.dirty_slots().set_resending(item.slot));
            }
            Some(_) => {}
        }
        let mut ended = Vec::with_capacity(2 * message.parts.len());
        for index in &message.parts {
            let mut queue = lock(&self.queues[*index]);
            queue.ended += queue.sent.len() as u64;
            ended.extend(queue.sent.drain(..));
        }
        self.drained.notify_waiters();
        self.queued_bytes.fetch_sub(message.items.len(), Ordering::Release);
        let mut items = 0;
        let mut lacking = Vec::new();
        for QueuedGroup { count, acks, .. } in ended {
            items += count;
            let outcome = outcomes.map(|all| outcome(all.get(items - count..items)));
            match (outcome, acks) {
                (Some(outcome @ (ApplyOutcome::MissingBase | ApplyOutcome::Partial)), acks) => {
                    let is_partial = outcome == ApplyOutcome::Partial;
                    lacking.push(UnappliedGroup { items: items - count..items, is_partial, acks });
                }
                (Some(outcome), Some(acks)) => acks.record_answer(outcome),
                (None, Some(acks)) => acks.give_up_one(),
                (_, None) => {}
            }
        }
        (items, lacking)
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.give_up_waiting();
    }
}

impl Queue {
    /// Appends encoded items. The buffer's capacity doubles up to `REPLICATION_QUEUE_MAX`. Beyond
    /// that, it grows only as far as the items need.
    fn append(&mut self, items: &[u8]) {
        let length = self.waiting.len() + items.len();
        let capacity = self.waiting.capacity();
        if length > capacity {
            let wanted = (capacity * 2).min(REPLICATION_QUEUE_MAX).max(length);
            self.waiting.reserve_exact(wanted - self.waiting.len());
        }
        self.waiting.extend_from_slice(items);
    }

    /// Moves as many waiting groups into the message as fit. Returns `false` if none does.
    fn take_batch(&mut self, message: &mut Message) -> bool {
        if !message.request.is_empty() {
            return false;
        }
        let is_first = message.parts.is_empty();
        if is_first && let Some(alone) = self.groups.front_mut().and_then(|it| it.alone.take()) {
            (message.items, message.request) = (alone.items, alone.request);
            self.sent.extend(self.groups.pop_front());
            return true;
        }
        let capacity = if is_first { REPLICATION_BATCH_MAX } else { JOINED_MAX }
            .saturating_sub(message.bytes.len());
        let mut cut = 0;
        while let Some(group) = self.groups.front()
            && group.alone.is_none()
            && (group.end <= capacity || is_first && cut == 0)
            && (cut == 0 || group.acks.is_none() || !Rule::Groups.is_broken())
        {
            cut = group.end;
            self.sent.extend(self.groups.pop_front());
        }
        if cut == 0 {
            return false;
        }
        if message.bytes.is_empty() {
            message.bytes.resize(HEAD_MAX, 0);
        }
        message.bytes.extend_from_slice(self.waiting.get(..cut).unwrap_or_default());
        self.waiting.drain(..cut);
        if self.waiting.is_empty() {
            self.waiting.shrink_to(QUEUE_RETAINED_BYTES);
        }
        for group in &mut self.groups {
            group.end -= cut;
        }
        true
    }

    fn clear_waiting(&mut self) -> (Vec<u8>, VecDeque<QueuedGroup>) {
        let groups = std::mem::take(&mut self.groups);
        self.ended += groups.len() as u64;
        (std::mem::take(&mut self.waiting), groups)
    }

    /// Removes and returns the acknowledgement counters of all groups. The caller must give them an
    /// outcome.
    fn take_counters(&mut self) -> impl Iterator<Item = Arc<AckCounter>> {
        let groups = self.groups.iter_mut().chain(&mut self.sent);
        groups.filter_map(|group| group.acks.take())
    }

    fn give_up_waiting(&mut self) {
        self.take_counters().for_each(|acks| acks.give_up_one());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_takes_no_more_memory_than_it_may_hold() {
        let mut queue = Queue::default();
        let items = [0; 1000];
        while queue.waiting.len() + items.len() <= REPLICATION_QUEUE_MAX {
            queue.append(&items);
            assert!(queue.waiting.capacity() <= REPLICATION_QUEUE_MAX);
        }
        queue.append(&items);
        assert_eq!(queue.waiting.capacity(), queue.waiting.len());
    }
}
