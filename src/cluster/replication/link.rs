//! Replication queues: one for each store shard and peer. They are filled under the shard lock, so
//! that what happened to a slot arrives in the order in which it happened.
//!
//! A queue has one message under way at a time; meanwhile the next one gathers. What cannot be
//! delivered is dropped as a whole, and its slots become *dirty*. One bit for each slot and peer is
//! the whole of our hinted handoff: a repair mends the slot.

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

use super::dirty_slots::Missed;
use super::group::{Batch, Group};
use super::peer_health::{Regard, Standing};
use super::quorum::{Lacking, Tally, outcome};

/// Bytes of a message above which no other queue joins it: a replica answers when it has applied
/// all, and meanwhile the next message is on its way.
const JOINED_MAX: usize = 8 * 1024;

/// Bytes that an empty queue keeps.
const QUEUE_KEPT: usize = 4 * 1024;

/// Queues that somebody must drive: [`Link::push`] said so.
pub(in crate::cluster) type ToDrive = smallvec::SmallVec<[(Arc<Link>, usize); 2]>;

/// Everything that this node sends one peer about its slots.
#[derive(Debug)]
pub(in crate::cluster) struct Link {
    /// The peer.
    pub(in crate::cluster) node: NodeId,
    queues: Box<[Mutex<Queue>]>,
    /// Slots of which the peer missed something.
    missed: Mutex<Missed>,
    /// Whether the peer is sent to, and waited for.
    pub(in crate::cluster) regard: Regard,
    queued_bytes: AtomicUsize,
    /// Counts drops, so that whoever waits for a queue can tell whether one came between.
    drops: AtomicU64,
    /// Counts the messages of which the peer lacked something.
    lacks: AtomicU64,
    /// The turn to repair a large value.
    pub(in crate::cluster) transfers: Semaphore,
    drained: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Vec<u8>,
    /// The groups in `waiting`, in order.
    groups: VecDeque<Queued>,
    /// The groups of the batch that is under way.
    sent: VecDeque<Queued>,
    sending: bool,
    /// Groups ever queued, and how many of them were answered or given up.
    queued: u64,
    ended: u64,
    /// Where the queue ended when it was first asked about in this state of affairs.
    first_asked: Option<(Affairs, u64)>,
}

/// The state of affairs. Two questions about a queue are about the same only if it did not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Affairs {
    /// How often the placement had changed.
    placements: u64,
    /// How often something had been dropped.
    drops: u64,
    /// How often something had been missed or mended.
    missed: u64,
}

/// The items that one operation left for a replica of its slot.
#[derive(Debug)]
struct Queued {
    /// Where the group ends in `waiting`.
    end: usize,
    /// The group itself, if it travels alone.
    alone: Option<Box<Batch>>,
    /// How many items it has.
    count: usize,
    /// The tally that waits for its outcome.
    tally: Option<Arc<Tally>>,
}

/// What one call takes to a replica: groups of one queue or of several.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Message {
    /// Where it is put together, behind free bytes; empty in the end.
    bytes: Vec<u8>,
    /// The queues that its groups are from, in their order.
    parts: Vec<usize>,
    /// The items of its groups.
    pub(in crate::cluster) items: Bytes,
    /// The request that carries them. Once it is there, nothing joins the message.
    pub(in crate::cluster) request: Bytes,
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

/// A group on its way to the replicas.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct Outgoing<'a> {
    /// The slot it is about.
    pub(in crate::cluster) slot: Slot,
    /// What happened.
    pub(in crate::cluster) group: &'a Group,
    /// The tally that waits for the replicas' answers.
    pub(in crate::cluster) tally: Option<&'a Arc<Tally>>,
}

impl<'a> Outgoing<'a> {
    /// A group for whose outcome nobody waits.
    pub(in crate::cluster) const fn untallied(slot: Slot, group: &'a Group) -> Self {
        Self { slot, group, tally: None }
    }
}

impl Link {
    /// A link with one queue for each of `shards` store shards.
    pub(in crate::cluster) fn new(node: NodeId, shards: usize) -> Self {
        Self {
            node,
            queues: (0..shards).map(|_| Mutex::default()).collect(),
            missed: Mutex::default(),
            regard: Regard::default(),
            queued_bytes: AtomicUsize::new(0),
            drops: AtomicU64::new(0),
            lacks: AtomicU64::new(0),
            transfers: Semaphore::new(1),
            drained: Notify::new(),
        }
    }

    /// Bytes that wait or are under way.
    pub(in crate::cluster) fn queued_bytes(&self) -> usize {
        self.queued_bytes.load(Ordering::Relaxed)
    }

    /// Notes that the peer did not answer pings: what is sent to it is not waited for.
    pub(in crate::cluster) fn set_unreachable(&self) {
        self.regard.set_unreachable();
        self.give_up_waiting();
    }

    fn give_up_waiting(&self) {
        for queue in &self.queues {
            lock(queue).give_up_waiting();
        }
    }

    /// How often a queue to this peer was dropped.
    pub(in crate::cluster) fn drops(&self) -> u64 {
        self.drops.load(Ordering::SeqCst)
    }

    /// How often the peer did not get something: a sync that it saw between does not count.
    pub(in crate::cluster) fn losses(&self) -> u64 {
        self.drops() + self.lacks.load(Ordering::SeqCst)
    }

    /// Slots of which the peer missed something.
    pub(in crate::cluster) fn missed(&self) -> MutexGuard<'_, Missed> {
        lock(&self.missed)
    }

    /// Notes that the peer missed something of a slot.
    pub(in crate::cluster) fn set_dirty(&self, slot: Slot) {
        self.missed().set(slot);
    }

    /// Notes the peer's standing. A peer that is not alive is not waited for. For a peer that is
    /// gone everything queued is dropped.
    pub(in crate::cluster) fn set_standing(&self, standing: Standing) {
        self.regard.set_standing(standing);
        if standing != Standing::Alive {
            self.give_up_waiting();
        }
        if standing == Standing::Gone {
            for index in 0..self.queues.len() {
                self.drop_queue(index);
            }
        }
    }

    /// Queues what happened to a slot. Called under the slot's shard lock. Tells whether the caller
    /// must drive the queue.
    pub(in crate::cluster) fn push(&self, index: usize, outgoing: Outgoing<'_>) -> bool {
        let Outgoing { slot, group, tally } = outgoing;
        let tally = tally.filter(|tally| {
            let waited_for = self.regard.is_waited_for();
            if !waited_for {
                tally.given_up();
            }
            waited_for
        });
        let gone = self.regard.is_gone();
        let mut queue = lock(&self.queues[index]);
        let full = queue.waiting.len() >= REPLICATION_QUEUE_MAX;
        if gone || full {
            drop(queue);
            self.set_dirty(slot);
            self.drops.fetch_add(1, Ordering::SeqCst);
            if let Some(tally) = tally {
                tally.given_up();
            }
            if full {
                self.drop_queue(index);
            }
            return false;
        }
        queue.append(group.items());
        let (end, alone) = (queue.waiting.len(), group.alone.clone());
        queue.queued += 1;
        queue.groups.push_back(Queued { end, alone, count: group.count, tally: tally.cloned() });
        self.queued_bytes.fetch_add(group.bytes(), Ordering::Relaxed);
        !std::mem::replace(&mut queue.sending, true)
    }

    /// Whether everything that was queued for a store shard has arrived. It counts what was queued
    /// before the first question under the present placement, the one after so many changes. A drop
    /// or a repair meanwhile begins the question anew.
    pub(in crate::cluster) fn has_arrived(&self, index: usize, placements: u64) -> bool {
        let missed = self.missed().changes();
        let affairs = Affairs { placements, drops: self.drops(), missed };
        let has_arrived = {
            let mut queue = lock(&self.queues[index]);
            let known = queue.first_asked.filter(|(known, _)| *known == affairs);
            if known.is_none() {
                // A write that began under another placement may still be queued in this moment.
                queue.first_asked = Some((affairs, queue.queued));
            }
            known.is_some_and(|(_, end)| queue.ended >= end)
        };
        // What is dropped counts as ended after it counts as dropped.
        has_arrived && self.drops() == affairs.drops
    }

    /// Where the queues of these store shards end now.
    pub(in crate::cluster) fn ends(&self, indexes: &[usize]) -> Vec<(usize, u64)> {
        indexes.iter().map(|index| (*index, lock(&self.queues[*index]).queued)).collect()
    }

    /// Waits until everything up to these ends was answered, whatever is queued behind it. Gives
    /// `false` if a queue was dropped.
    pub(in crate::cluster) async fn drain(&self, ends: &[(usize, u64)], since_drops: u64) -> bool {
        loop {
            // Before the queues are looked at: it hears `notify_waiters` from now on.
            let notified = self.drained.notified();
            let has_ended = ends.iter().all(|(at, end)| lock(&self.queues[*at]).ended >= *end);
            // In this order: what is dropped counts as ended after it counts as dropped.
            let is_whole = self.drops() == since_drops;
            if has_ended || !is_whole {
                return is_whole;
            }
            notified.await;
        }
    }

    /// Makes a message of what waits in these queues. Empty ones leave `queues`: nobody needs to
    /// drive them any more. Those whose groups do not fit into the message move to `rest`.
    pub(in crate::cluster) fn take(
        &self,
        queues: &mut Vec<usize>,
        rest: &mut Vec<usize>,
    ) -> Option<Message> {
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

    /// Gives up everything that waits in a queue: its slots are dirty.
    fn drop_queue(&self, index: usize) {
        // Before the groups count as ended: a task that waits for them must see the drop.
        self.drops.fetch_add(1, Ordering::SeqCst);
        let (bytes, groups) = lock(&self.queues[index]).clear_waiting();
        if groups.is_empty() {
            return;
        }
        let alone = groups.iter().filter_map(|group| group.alone.as_ref()).map(|it| &*it.items);
        for items in alone.chain([&*bytes]) {
            self.queued_bytes.fetch_sub(items.len(), Ordering::Relaxed);
            self.mark_dirty(items);
        }
        for tally in groups.into_iter().filter_map(|group| group.tally) {
            tally.given_up();
        }
    }

    /// This node is fenced: it cannot tell what becomes of the writes that it has under way.
    pub(in crate::cluster) fn disown(&self) {
        for queue in &self.queues {
            lock(queue).tallies().for_each(|tally| tally.disowned());
        }
    }

    fn mark_dirty(&self, batch: &[u8]) {
        self.drops.fetch_add(1, Ordering::SeqCst);
        {
            let mut missed = self.missed();
            for item in replication::items(batch).flatten() {
                missed.set(item.slot);
            }
        }
        self.drained.notify_waiters();
    }

    /// Ends a message: it has its answer, or is given up for good (`None`). Returns the number
    /// of its items, and the groups whose tallies still wait.
    pub(in crate::cluster) fn end(
        &self,
        message: &Message,
        outcomes: Option<&[ApplyOutcome]>,
    ) -> (usize, Vec<Lacking>) {
        let items = replication::items(&message.items).flatten();
        // Before the groups count as ended: a task that waits for them must see the drop.
        match outcomes {
            None => self.mark_dirty(&message.items),
            Some(all) if all.contains(&ApplyOutcome::MissingBase) => {
                self.lacks.fetch_add(1, Ordering::SeqCst);
                let lacking =
                    items.zip(all).filter(|(_, outcome)| **outcome == ApplyOutcome::MissingBase);
                lacking.for_each(|(item, _)| self.missed().set_sent_again(item.slot));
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
        self.queued_bytes.fetch_sub(message.items.len(), Ordering::Relaxed);
        let (mut items, mut lacking) = (0, Vec::new());
        for Queued { count, tally, .. } in ended {
            items += count;
            let outcome = outcomes.map(|all| outcome(all.get(items - count..items)));
            match (outcome, tally) {
                (Some(outcome @ (ApplyOutcome::MissingBase | ApplyOutcome::Partial)), tally) => {
                    let is_partial = outcome == ApplyOutcome::Partial;
                    lacking.push(Lacking { items: items - count..items, is_partial, tally });
                }
                (Some(outcome), Some(tally)) => tally.answered(outcome),
                (None, Some(tally)) => tally.given_up(),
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
    /// Appends encoded items. A queue that grows takes no more memory than it may hold.
    fn append(&mut self, items: &[u8]) {
        let (length, capacity) = (self.waiting.len() + items.len(), self.waiting.capacity());
        if length > capacity {
            let wanted = (capacity * 2).min(REPLICATION_QUEUE_MAX).max(length);
            self.waiting.reserve_exact(wanted - self.waiting.len());
        }
        self.waiting.extend_from_slice(items);
    }

    /// Moves groups from waiting to under way: as many as the message has room for. Gives `false`
    /// if that is none.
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
        let room = if is_first { REPLICATION_BATCH_MAX } else { JOINED_MAX }
            .saturating_sub(message.bytes.len());
        let mut cut = 0;
        while let Some(group) = self.groups.front()
            && group.alone.is_none()
            && (group.end <= room || is_first && cut == 0)
            && (cut == 0 || group.tally.is_none() || !Rule::Groups.is_broken())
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
            self.waiting.shrink_to(QUEUE_KEPT);
        }
        for group in &mut self.groups {
            group.end -= cut;
        }
        true
    }

    fn clear_waiting(&mut self) -> (Vec<u8>, VecDeque<Queued>) {
        let groups = std::mem::take(&mut self.groups);
        self.ended += groups.len() as u64;
        (std::mem::take(&mut self.waiting), groups)
    }

    /// Takes the tallies of all groups. They get their outcome from elsewhere.
    fn tallies(&mut self) -> impl Iterator<Item = Arc<Tally>> {
        let groups = self.groups.iter_mut().chain(&mut self.sent);
        groups.filter_map(|group| group.tally.take())
    }

    fn give_up_waiting(&mut self) {
        self.tallies().for_each(|tally| tally.given_up());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_takes_no_more_memory_than_it_may_hold() {
        let (mut queue, items) = (Queue::default(), [0; 1000]);
        while queue.waiting.len() + items.len() <= REPLICATION_QUEUE_MAX {
            queue.append(&items);
            assert!(queue.waiting.capacity() <= REPLICATION_QUEUE_MAX);
        }
        queue.append(&items);
        assert_eq!(queue.waiting.capacity(), queue.waiting.len());
    }
}
