//! One replication queue: a message in flight, and the write batches that wait behind it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use chickadee_base::types::NodeId;
use chickadee_base::types::SlotSet;
use chickadee_peer::wire::abridged::Reference;
use chickadee_peer::wire::message::{HEAD_MAX, Request};

use super::quorum::AckCounter;
use super::references::WriteBatchReferences;
use super::write_batch::{Batch, WriteBatch};
use crate::fault_injection::Rule;
use crate::limits::{REPLICATION_BATCH_MAX, REPLICATION_QUEUE_MAX};

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// The encoded write batches, after `HEAD_MAX` bytes for the header of a message; or else
    /// empty. If all write batches fit into one message, this buffer becomes that message.
    waiting: VecDeque<u8>,
    /// The size of the last message, as an estimate for the next.
    last_bytes: usize,
    /// The write batches of the message in flight, and then those in `waiting`.
    write_batches: VecDeque<QueuedWriteBatch>,
    /// The number of write batches in the message in flight.
    sent: usize,
    phase: Phase,
    /// Asks for the answer to the message in flight, if the peer may delay it.
    reminder: Option<Waker>,
    /// The number of write batches ever queued. `ended` counts those that were answered or dropped.
    queued: u64,
    ended: u64,
    /// The highest value of `queued` for which a task waits.
    awaited: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    /// This thread is about to send the first message, and adds the write batches of any slot until
    /// then.
    Open {
        thread: usize,
    },
    Sending,
}

/// A write batch in a replication queue.
#[derive(Debug)]
pub(super) struct QueuedWriteBatch {
    /// The number of its bytes in `waiting`.
    bytes: usize,
    /// The write batch itself, if it is sent as a message of its own instead of through `waiting`.
    pub(super) alone: Option<Box<Batch>>,
    references: Option<Arc<WriteBatchReferences>>,
    /// The number of its items.
    pub(super) count: usize,
    /// The counter of acknowledgements for its write, if a reply waits for them.
    pub(super) acks: Option<Arc<AckCounter>>,
    /// Whether the peer may lack an earlier write of its slot, so that it must wait for a repair.
    pub(super) is_behind: bool,
}

impl Queue {
    pub(super) const fn queued(&self) -> u64 {
        self.queued
    }

    pub(super) const fn ended(&self) -> u64 {
        self.ended
    }

    /// Returns the position before the first waiting write batch.
    pub(super) fn taken(&self) -> u64 {
        self.queued - (self.write_batches.len() - self.sent) as u64
    }

    pub(super) fn is_full(&self, shares: usize) -> bool {
        self.waiting.len() >= shares * REPLICATION_QUEUE_MAX
    }

    /// Returns whether the message that `thread` is about to send has space for `bytes` more.
    pub(super) fn is_open(&self, thread: usize, bytes: usize) -> bool {
        self.phase == Phase::Open { thread } && self.waiting.len() + bytes <= REPLICATION_BATCH_MAX
    }

    /// Adds a write batch. Returns whether the queue was idle.
    pub(super) fn push(
        &mut self,
        thread: usize,
        write_batch: &WriteBatch,
        acks: Option<&Arc<AckCounter>>,
        is_behind: bool,
    ) -> bool {
        let was_idle = self.phase == Phase::Idle;
        if write_batch.alone.is_some() {
            self.phase = Phase::Sending;
        } else if was_idle {
            self.phase = Phase::Open { thread };
        }
        self.remind();
        self.append(write_batch.items());
        self.queued += 1;
        self.write_batches.push_back(QueuedWriteBatch {
            bytes: write_batch.items().len(),
            alone: write_batch.alone.clone(),
            references: write_batch.references.clone(),
            count: write_batch.count,
            acks: acks.cloned(),
            is_behind,
        });
        was_idle
    }

    /// Appends encoded items. The buffer's capacity doubles, but stops at each multiple of
    /// `REPLICATION_QUEUE_MAX`, where the queue may become full.
    fn append(&mut self, items: &[u8]) {
        if self.waiting.is_empty() && !items.is_empty() {
            // Growing for the next two write batches would copy this one again.
            let few = REPLICATION_BATCH_MAX.min(3 * items.len()).max(items.len());
            self.waiting.reserve_exact(HEAD_MAX + few.max(self.last_bytes + self.last_bytes / 4));
            self.waiting.extend(&[0; HEAD_MAX]);
        }
        let length = self.waiting.len() + items.len();
        let capacity = self.waiting.capacity();
        if length > capacity {
            let wanted = (capacity * 2)
                .min((self.waiting.len() + 1).next_multiple_of(REPLICATION_QUEUE_MAX))
                .max(length);
            self.waiting.reserve_exact(wanted - self.waiting.len());
        }
        self.waiting.extend(items);
    }

    /// Returns the next message. If no write batch waits, the queue becomes idle.
    pub(super) fn take_batch(&mut self, shares: impl FnOnce() -> usize) -> Option<Batch> {
        debug_assert_eq!(self.sent, 0, "one message is in flight at a time");
        self.phase = if self.write_batches.is_empty() { Phase::Idle } else { Phase::Sending };
        if let Some(alone) = self.write_batches.front_mut()?.alone.take() {
            self.sent = 1;
            return Some(*alone);
        }
        let shares = if self.waiting.len() > REPLICATION_BATCH_MAX { shares() } else { 1 };
        let mut cut = 0;
        let mut count = 0;
        for write_batch in &self.write_batches {
            let fits = write_batch.alone.is_none()
                && cut + write_batch.bytes <= shares * REPLICATION_BATCH_MAX
                && (write_batch.acks.is_none() || !Rule::Groups.is_broken());
            if count > 0 && !fits {
                break;
            }
            cut += write_batch.bytes;
            count += 1;
        }
        self.sent = count;
        let mut bytes = self.split_waiting(cut);
        let start = Request::replicate_in_place(&mut bytes);
        Some(Batch::new(bytes.into(), start))
    }

    /// Removes the first `cut` bytes of the write batches, and returns them after space for a
    /// header.
    fn split_waiting(&mut self, cut: usize) -> Vec<u8> {
        self.last_bytes = cut.min(REPLICATION_BATCH_MAX);
        let end = HEAD_MAX + cut;
        if end >= self.waiting.len() {
            let mut bytes = Vec::from(std::mem::take(&mut self.waiting));
            bytes.resize(end, 0);
            return bytes;
        }
        let (front, back) = self.waiting.as_slices();
        let front = &front[..end.min(front.len())];
        let bytes = [front, &back[..end - front.len()]].concat();
        self.waiting.drain(..cut);
        bytes
    }

    /// Sets the reminder of the message in flight.
    pub(super) fn set_reminder(&mut self, reminder: &Waker) {
        self.reminder = Some(reminder.clone());
        if self.write_batches.len() > self.sent || self.is_awaited() {
            self.remind();
        }
    }

    /// Returns the number of write batches so far, for which the caller is going to wait.
    pub(super) fn await_end(&mut self) -> u64 {
        self.remind();
        self.awaited = self.queued;
        self.queued
    }

    /// Returns the write batches that are not sent yet.
    pub(super) fn unsent(&self) -> impl Iterator<Item = &QueuedWriteBatch> {
        self.write_batches.iter().skip(self.sent)
    }

    /// Returns whether a write batch was queued after position `end`, or a task waits for the
    /// queue. If not, wakes `waker` when that happens. No message may be in flight.
    pub(super) fn poll_demand(&mut self, end: u64, waker: &Waker) -> bool {
        let has_demand = self.queued > end || self.is_awaited();
        self.reminder = (!has_demand).then(|| waker.clone());
        has_demand
    }

    fn remind(&mut self) {
        if let Some(reminder) = self.reminder.take() {
            reminder.wake();
        }
    }

    /// Returns whether a task waits for a write batch that has not ended.
    pub(super) const fn is_awaited(&self) -> bool {
        self.awaited > self.ended
    }

    pub(super) fn sent(&self) -> impl Iterator<Item = &QueuedWriteBatch> {
        self.write_batches.iter().take(self.sent)
    }

    /// Returns the values in the message in flight that `peer` has.
    pub(super) fn references(&self, peer: NodeId) -> Vec<Reference> {
        let mut all = Vec::new();
        let mut start = 0;
        for write_batch in self.sent() {
            if let Some(WriteBatchReferences { holder, list }) = write_batch.references.as_deref()
                && holder.is_none_or(|holder| holder == peer)
            {
                all.extend(list.iter().map(|it| Reference { offset: start + it.offset, ..*it }));
            }
            start += write_batch.bytes;
        }
        all
    }

    pub(super) fn clear_references(&mut self) {
        for write_batch in &mut self.write_batches {
            write_batch.references = None;
        }
    }

    /// Removes the write batches of the message in flight, and passes each to `end`.
    pub(super) fn end_batch(&mut self, end: impl FnMut(QueuedWriteBatch)) {
        self.reminder = None;
        self.ended += self.sent as u64;
        (0..std::mem::take(&mut self.sent))
            .map_while(|_| self.write_batches.pop_front())
            .for_each(end);
    }

    pub(super) fn clear_waiting(&mut self) -> (Vec<u8>, VecDeque<QueuedWriteBatch>) {
        let sent = self.write_batches.drain(..self.sent).collect();
        let write_batches = std::mem::replace(&mut self.write_batches, sent);
        self.ended += write_batches.len() as u64;
        self.waiting.drain(..HEAD_MAX.min(self.waiting.len()));
        (std::mem::take(&mut self.waiting).into(), write_batches)
    }

    /// Removes and returns the acknowledgement counters of all write batches. The caller must give
    /// them an outcome.
    pub(super) fn take_counters(&mut self) -> impl Iterator<Item = Arc<AckCounter>> {
        self.write_batches.iter_mut().filter_map(|write_batch| write_batch.acks.take())
    }

    /// Lets the writes to `slots` continue without the peer.
    pub(super) fn give_up_waiting(&mut self, slots: &SlotSet) {
        let is_struck =
            |acks: &mut Arc<AckCounter>| acks.slot().is_some_and(|it| slots.contains(it));
        let struck = self.write_batches.iter_mut().filter_map(|it| it.acks.take_if(is_struck));
        struck.for_each(|acks| acks.give_up_one());
    }

    /// Records that all write batches follow a dropped message.
    pub(super) fn set_behind(&mut self) {
        self.write_batches.iter_mut().for_each(|it| it.is_behind = true);
    }

    pub(super) fn has_counters(&self) -> bool {
        self.write_batches.iter().any(|it| it.acks.is_some())
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.take_counters().for_each(|acks| acks.give_up_one());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_take_the_waiting_bytes_in_order() {
        let mut queue = Queue::default();
        queue.append(b"onetwo");
        assert_eq!(&queue.split_waiting(3)[HEAD_MAX..], b"one");
        queue.append(b"three");
        assert_eq!(&queue.split_waiting(8)[HEAD_MAX..], b"twothree");
        assert_eq!(queue.waiting.capacity(), 0);
        queue.append(b"four");
        assert_eq!(queue.clear_waiting().0, b"four");
    }

    #[test]
    fn a_queue_takes_no_more_memory_than_it_may_hold() {
        let mut queue = Queue::default();
        let items = [0; 1000];
        while queue.waiting.len() + items.len() <= REPLICATION_QUEUE_MAX {
            queue.append(&items);
            assert!(queue.waiting.capacity() <= REPLICATION_QUEUE_MAX);
        }
        queue.append(&items);
        assert!(queue.is_full(1) && !queue.is_full(2));
        assert_eq!(queue.waiting.capacity(), queue.waiting.len());
    }
}
