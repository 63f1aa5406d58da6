//! Assigns each write batch to one of a link's queues.
//!
//! A slot's write batches must arrive in order, so each follows the slot's previous one
//! into its queue while that one is unanswered. Any other write batch joins the message that its
//! thread is about to send, or begins a message in an idle queue. So a thread usually fills one
//! queue, which no other thread uses, and no order is needed between the messages in flight.
//!
//! # Decision: a write chooses its replication queue
//!
//! The price is a table of 16 KiB for each peer.
//!
//! *Rejected:* a fixed queue for each store shard, which scatters every batch. One shared queue,
//! which a large value would block. Encoding straight into the queue, which locks it while a
//! command runs. Numbering acknowledgements as well as counting them, which complicates leases and
//! piggybacked batches for little gain.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicUsize};
use std::sync::{Mutex, MutexGuard, OnceLock};

use chickadee_base::types::Slot;
use chickadee_store::limits::STORE_SHARDS_MAX;
use chickadee_system::runtime::stripe::{Striped, thread_number};
use chickadee_system::runtime::tasks::lock;

use super::OutgoingWriteBatch;
use super::queue::Queue;
use super::write_batch::Batch;

/// The size of the table of last write batches. Slots that share an entry also share a store shard,
/// whose lock protects the entry.
const ENTRIES: usize = 64 * STORE_SHARDS_MAX;
const INDEX_BITS: u32 = u64::BITS.ilog2();
const _: () = assert!(STORE_SHARDS_MAX <= 1 << INDEX_BITS);

/// The number of busy queues up to which they take over the limits of idle ones, and the largest
/// factor. Their longer messages each need a stream.
const FEW_QUEUES: usize = 8;
const SHARES_MAX: usize = 16;

/// The error that the queue with this index is full.
pub(super) struct QueueFull(pub(super) usize);

#[derive(Debug)]
pub(super) struct Queues {
    cells: Box<[QueueCell]>,
    /// The [`mark`] of each slot's last write batch.
    last_write_batches: OnceLock<Box<[AtomicU32]>>,
    threads: Striped<ThreadQueues>,
    /// The number of threads that have a home.
    homes: AtomicU8,
}

#[derive(Debug, Default)]
struct ThreadQueues {
    /// The queue that the thread has opened last.
    opened: AtomicUsize,
    /// The queue at which its search for an idle one begins.
    home: OnceLock<usize>,
}

#[derive(Debug, Default)]
#[repr(align(64))]
struct QueueCell {
    queue: Mutex<Queue>,
    /// The [`mark`] up to which no write batch is waiting or in flight.
    settled: AtomicU32,
    is_busy: AtomicBool,
    /// The bytes that are waiting or in flight.
    bytes: AtomicUsize,
}

/// Packs a queue's index and a position in it. The position wraps around, so a very old write batch
/// may seem unanswered. That only selects its queue once more.
#[expect(clippy::cast_possible_truncation, reason = "the position wraps around")]
const fn mark(index: usize, position: u64) -> u32 {
    (position << INDEX_BITS) as u32 | index as u32
}

impl Queues {
    pub(super) fn new(count: usize) -> Self {
        Self {
            cells: (0..count).map(|_| QueueCell::default()).collect(),
            last_write_batches: OnceLock::new(),
            threads: Striped::default(),
            homes: AtomicU8::new(0),
        }
    }

    pub(super) const fn indexes(&self) -> std::ops::Range<usize> {
        0..self.cells.len()
    }

    pub(super) fn lock(&self, index: usize) -> MutexGuard<'_, Queue> {
        lock(&self.cells[index].queue)
    }

    /// Returns the queue in which the slot may have unanswered write batches.
    pub(super) fn holding(&self, slot: Slot) -> Option<usize> {
        let last = self.last_write_batches.get()?[slot.index() % ENTRIES].load(Relaxed);
        let index = last as usize % (1 << INDEX_BITS);
        let settled = self.cells[index].settled.load(Acquire);
        (last.wrapping_sub(settled).cast_signed() > 0).then_some(index)
    }

    /// Returns the bytes that are waiting or in flight.
    pub(super) fn bytes(&self) -> usize {
        self.cells.iter().map(|cell| cell.bytes.load(Acquire)).sum()
    }

    /// Records that bytes of a queue were answered or dropped.
    pub(super) fn release_bytes(&self, index: usize, bytes: usize) {
        self.cells[index].bytes.fetch_sub(bytes, Release);
    }

    pub(super) fn busy_count(&self) -> usize {
        self.cells.iter().filter(|cell| cell.is_busy.load(Relaxed)).count()
    }

    /// Returns an idle queue, preferably one that no other thread uses.
    fn idle(&self) -> Option<usize> {
        // Reversing the bits puts each new home halfway between two earlier ones.
        let home = *self.threads.own().home.get_or_init(|| {
            (usize::from(self.homes.fetch_add(1, Relaxed).reverse_bits()) * self.cells.len())
                >> u8::BITS
        });
        (home..self.cells.len()).chain(0..home).find(|it| !self.cells[*it].is_busy.load(Relaxed))
    }

    /// Returns the factor for a queue's limits. Slots that are written without a pause never leave
    /// their queue, so a few queues may carry all of the link's traffic.
    fn shares(&self) -> usize {
        match self.busy_count() {
            busy @ 1..=FEW_QUEUES => (self.cells.len() / busy).min(SHARES_MAX),
            _ => 1,
        }
    }

    fn choose(&self, thread: usize, slot: Slot, bytes: usize) -> (usize, MutexGuard<'_, Queue>) {
        if let Some(index) = self.holding(slot) {
            return (index, self.lock(index));
        }
        let opened = self.threads.own().opened.load(Relaxed);
        let own = self.cells.get(opened).filter(|cell| cell.is_busy.load(Relaxed));
        let own = own.map(|cell| lock(&cell.queue));
        if let Some(queue) = own.filter(|queue| queue.is_open(thread, bytes)) {
            return (opened, queue);
        }
        let index = self.idle().unwrap_or_else(|| slot.index() % self.cells.len());
        (index, self.lock(index))
    }

    /// Queues a write batch. Called under the slot's shard lock. Returns the queue if it was idle.
    pub(super) fn push(
        &self,
        outgoing: OutgoingWriteBatch<'_>,
        is_behind: bool,
    ) -> Result<Option<usize>, QueueFull> {
        let OutgoingWriteBatch { slot, write_batch, acks } = outgoing;
        let thread = thread_number();
        let (index, mut queue) = self.choose(thread, slot, write_batch.bytes());
        if queue.is_full(1) && queue.is_full(self.shares()) {
            return Err(QueueFull(index));
        }
        self.cells[index].bytes.fetch_add(write_batch.bytes(), Relaxed);
        let was_idle = queue.push(thread, write_batch, acks, is_behind);
        if was_idle {
            self.cells[index].is_busy.store(true, Relaxed);
            self.threads.own().opened.store(index, Relaxed);
        }
        // An empty write batch only waits for the earlier ones, so no later one has to wait for it.
        if !write_batch.is_empty() {
            let table =
                self.last_write_batches.get_or_init(|| (0..ENTRIES).map(|_| 0.into()).collect());
            table[slot.index() % ENTRIES].store(mark(index, queue.queued()), Relaxed);
        }
        Ok(was_idle.then_some(index))
    }

    /// Makes this thread begin a new message.
    pub(super) fn close_own(&self) {
        self.threads.own().opened.store(usize::MAX, Relaxed);
    }

    /// Returns the next message of a queue, whose previous one has ended.
    pub(super) fn take(&self, index: usize) -> Option<Batch> {
        let mut queue = self.lock(index);
        self.cells[index].settled.store(mark(index, queue.taken()), Release);
        let batch = queue.take_batch(|| self.shares());
        if batch.is_none() {
            self.cells[index].is_busy.store(false, Relaxed);
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use chickadee_base::rng::Randomness;
    use chickadee_base::types::Term;
    use chickadee_peer::wire::replication::{Item, ReplicationOp, items};

    use super::*;
    use crate::peers::link::write_batch::WriteBatch;

    /// Queues a write batch that `counter` identifies.
    fn push(queues: &Queues, slot: u16, counter: u16) -> Option<usize> {
        let slot = Slot::new(slot).unwrap();
        let write_batch = WriteBatch::of(&Item {
            slot,
            term: Term { counter, node: 0 },
            op: ReplicationOp::Primary,
        });
        queues.push(OutgoingWriteBatch::unawaited(slot, &write_batch), false).ok().unwrap()
    }

    #[test]
    fn only_the_slots_of_a_message_wait_for_its_answer() {
        let queues = Queues::new(4);
        assert_eq!([1, 2, 3].map(|slot| push(&queues, slot, 1)), [Some(0), None, None]);
        assert_eq!(items(queues.take(0).unwrap().items()).count(), 3);
        assert_eq!([1, 5].map(|slot| push(&queues, slot, 2)), [None, Some(1)]);
        assert_eq!(items(queues.take(1).unwrap().items()).count(), 1);
    }

    #[test]
    fn a_thread_leaves_the_idle_queue_of_another_alone() {
        let queues = Queues::new(4);
        // Another thread has its home at the first queue.
        queues.homes.store(1, Relaxed);
        let opened = [1, 2, 3, 4].map(|slot| {
            queues.close_own();
            push(&queues, slot, 1)
        });
        assert_eq!(opened, [2, 3, 0, 1].map(Some));
    }

    #[test]
    fn a_queue_with_all_the_traffic_sends_longer_messages() {
        let queues = Queues::new(STORE_SHARDS_MAX);
        assert_eq!(
            (0..10_000).filter_map(|counter| push(&queues, counter % 100, counter)).count(),
            1
        );
        let batch = queues.take(0).unwrap();
        assert!(batch.items().len() > crate::limits::REPLICATION_BATCH_MAX);
        assert_eq!(items(batch.items()).count(), 10_000);
    }

    #[test]
    fn the_write_batches_of_a_slot_stay_in_order_when_messages_overtake_each_other() {
        let rng = Randomness::from_seed(1);
        let draw = |bound| u16::try_from(rng.below(bound)).unwrap();
        let queues = Queues::new(4);
        let mut in_flight: BTreeMap<usize, Option<Batch>> = BTreeMap::new();
        let mut applied = BTreeMap::new();
        let mut unapplied = 20_000;
        let mut counters = 1..=unapplied;
        while unapplied > 0 {
            if draw(2) == 0
                && let Some(counter) = counters.next()
            {
                in_flight
                    .extend(push(&queues, draw(12) * 1025, counter).map(|index| (index, None)));
            } else if let Some((index, batch)) = in_flight.remove_entry(&draw(4).into()) {
                for item in batch.iter().flat_map(|batch| items(batch.items())).flatten() {
                    assert!(applied.insert(item.slot, item.term) < Some(item.term));
                    unapplied -= 1;
                }
                queues.lock(index).end_batch(drop);
                in_flight.extend(queues.take(index).map(|batch| (index, Some(batch))));
            }
        }
    }
}
