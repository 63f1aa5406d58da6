//! Tells how long a queue may *linger*: keep its first message open for later writes.

use std::future::poll_fn;
use std::task::Poll;

use super::Link;
use super::queue::QueuedWriteBatch;
use super::quorum::PendingWrite;

impl Link {
    /// Returns the end of a queue that the caller has to start, if it may linger. It must have only
    /// these writes. The link must be otherwise idle, so that it cannot run out of queues.
    pub(crate) fn lingering_end(&self, index: usize, writes: &[PendingWrite]) -> Option<u64> {
        let is_listed = |write_batch: &QueuedWriteBatch| {
            write_batch
                .acks
                .as_ref()
                .is_some_and(|acks| writes.iter().any(|it| it.is_counted_by(acks)))
        };
        let queue = self.queues.lock(index);
        let may_linger = self.queues.busy_count() == 1 && queue.unsent().all(is_listed);
        may_linger.then(|| queue.queued())
    }

    /// Waits until a lingering queue has a write batch after `end`, or a task waits for its
    /// delivery.
    pub(crate) async fn demand(&self, index: usize, end: u64) {
        poll_fn(|context| {
            let has_demand = self.queues.lock(index).poll_demand(end, context.waker());
            if has_demand { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
