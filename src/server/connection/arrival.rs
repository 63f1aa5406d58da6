//! Waits for the replies and acknowledgements that a connection has in flight, and examines them.
//!
//! A batch awaits as many replies as should fit its part of the free budget for client buffers,
//! judging by the previous batch. While the budget is exceeded, it awaits one. The values that a
//! command such as `MGET` has collected count as arrived.
//!
//! The replies may turn out far larger. A primary then answers as many commands as its transient
//! memory holds, and refuses the others. The connection sends this *surplus* early, and lets no
//! waiting command start until the client has read it.
//!
//! *Rejected:* dropping replies and running their reads again, which later writes would have to
//! wait for. A small limit of replies in flight, which costs every long pipeline round trips.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use chickadee_base::log;
use chickadee_cluster::{OperationOutcome, outcome_of};
use tokio::io::{AsyncRead, AsyncWrite};

use super::Connection;

use crate::connection::replies::{OutputLimitExceeded, Replies};
use crate::connection::timing::ReplyTimer;
use crate::limits;
use crate::session::Session;
use crate::{Backend, PendingWrite, Server};

/// The end of a wait for the replies in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Arrival {
    /// The commands that have started have their replies.
    Complete,
    /// Too many bytes have arrived to wait for the rest.
    Surplus,
}

impl<B: Backend, S: AsyncRead + AsyncWrite + Unpin> Connection<'_, B, S> {
    /// Ends the requests so far. Returns `false` if [`Self::await_replies`] has to follow.
    #[inline]
    pub(super) fn try_settle(&mut self) -> bool {
        self.barrier.forget_requests();
        let is_settled = !self.replies.awaits_peers()
            && self.replies.ready.len() as u64 <= self.server.limits.output();
        if is_settled {
            self.session.end_transaction(&self.client);
        }
        is_settled
    }

    /// Waits for all replies. Fails if they exceed the output buffer limit, or if the connection
    /// ends while some are sent early.
    pub(super) async fn await_replies(&mut self) -> Result<(), OutputLimitExceeded> {
        let mut timer = ReplyTimer::default();
        loop {
            let arrival = poll_fn(|context| self.poll_replies(&mut timer, context)).await?;
            if self.replies.awaits_acks() {
                let backend = self.backend;
                let stats = &self.server.stats;
                let proto = self.session.proto;
                let unknown = |awaited: &PendingWrite| {
                    backend.unknown_outcome(awaited, proto).inspect(|text| stats.count_error(text))
                };
                self.replies.await_acks(unknown).await;
                self.has_waited = true;
            }
            self.replies.review_arrived(|review, reply| {
                review.apply(reply, self.server, &self.session, &mut self.counts.lookups)
            });
            if arrival == Arrival::Surplus {
                Box::pin(self.send_early(&mut timer)).await?;
                continue;
            }
            self.session.end_transaction(&self.client);
            return Ok(());
        }
    }

    /// Sends the finished replies at the start of the batch, and waits until the client is not
    /// backlogged. Only the commands that have started go on meanwhile.
    async fn send_early(&mut self, timer: &mut ReplyTimer) -> Result<(), OutputLimitExceeded> {
        let mut finished = self.replies.take_sendable();
        count_failures(&finished, self.server, &mut self.session);
        finished.move_to(&mut self.io.outbox);
        let held = self.replies.len() + self.shared.partial_bytes();
        self.io.set_other_bytes(held + self.session.queued_bytes());
        self.has_waited = true;
        self.shared.set_throttled(true);
        while self.io.is_backlogged() {
            while !self.io.try_begin_wait(true, false) {
                tokio::task::yield_now().await;
            }
            let work = poll_fn(|context| match self.poll_replies(timer, context) {
                Poll::Ready(Err(exceeded)) => Poll::Ready(Err(exceeded)),
                Poll::Ready(Ok(_)) | Poll::Pending => {
                    self.io.poll_work(true, context).map_err(|_logged| OutputLimitExceeded)
                }
            });
            work.await?;
        }
        // A client could otherwise keep admitted commands waiting, and read later values with them.
        if self.has_lost_rights() {
            self.replies.clear();
            return Err(OutputLimitExceeded);
        }
        self.shared.set_throttled(false);
        Ok(())
    }

    /// Is ready once the commands that have started have their replies, or there is a surplus.
    fn poll_replies(
        &mut self,
        timer: &mut ReplyTimer,
        context: &mut Context<'_>,
    ) -> Poll<Result<Arrival, OutputLimitExceeded>> {
        let Self { replies, backend, bundles, server, client, shared, .. } = self;
        // Each poll may receive large replies.
        ready!(server.poll_buffer_capacity(context));
        let mut length = 0;
        let polled = replies.poll_arrivals(
            context,
            server.limits.output(),
            |bytes| length = bytes,
            |context, sink| backend.poll_bundles(bundles, context, sink),
            |stopwatch, is_ready| timer.note_poll(stopwatch, is_ready, shared, server, client),
        );
        if polled == Poll::Ready(Err(OutputLimitExceeded)) {
            self.discard_replies();
            return Poll::Ready(Err(OutputLimitExceeded));
        }
        let held = length + self.shared.partial_bytes();
        let charged = held.max(self.forecast.reserved);
        let has_surplus = charged > limits::BATCH_REPLY_BYTES && {
            self.spare_replies(charged - length);
            self.is_surplus(held)
        };
        self.io.set_other_bytes(charged + self.session.queued_bytes());
        self.has_waited |= polled.is_pending();
        if has_surplus {
            return Poll::Ready(Ok(Arrival::Surplus));
        }
        polled.map_ok(|()| Arrival::Complete)
    }

    /// Spares the replies that were fetched ahead, and `unfinished` bytes of those to come.
    #[cold]
    fn spare_replies(&mut self, unfinished: usize) {
        let ahead = self.replies.bytes_fetched_ahead() + unfinished;
        if ahead > 0 {
            self.io.spare(ahead);
        }
    }

    /// Returns whether the `length` of all replies is more than was planned for, and `send_early`
    /// can reduce it.
    #[cold]
    fn is_surplus(&self, length: usize) -> bool {
        length > self.server.awaited_bytes_max() && !self.replies.sendable().is_empty()
    }

    #[cold]
    fn discard_replies(&mut self) {
        self.server.metrics.rejected_output.increment(1);
        let from = self.client.endpoints().remote();
        log::warn!(%from, "replies exceed the output buffer's limit");
        self.replies.clear();
    }

    /// Examines the replies that were awaited: their sizes, their errors, and long waits for key
    /// locks, which go to the slow log.
    #[inline]
    pub(super) fn note_arrived(&mut self) {
        if self.replies.are_all_immediate() {
            return;
        }
        self.adapt_in_flight_max();
        self.server.log_lock_waits(&self.shared, &self.client);
        count_failures(&self.replies, self.server, &mut self.session);
    }

    /// Adapts the limit of replies in flight to the size of the awaited replies, which is not known
    /// before they arrive. The limit grows only with its use: a few small replies say nothing about
    /// a long pipeline.
    fn adapt_in_flight_max(&mut self) {
        let count = self.replies.deferred_count();
        let mean = self.replies.deferred_bytes() / count;
        self.in_flight_max = self.in_flight_max.max(count * 4).min(limits::BATCH_REQUESTS_MAX);
        if mean > limits::BATCH_REPLY_BYTES / limits::BATCH_REQUESTS_MAX {
            let fit = self.server.awaited_bytes_max() / mean;
            self.in_flight_max = self.in_flight_max.min(fit).max(1);
        }
    }
}

/// Counts the deferred replies that are errors.
#[inline]
fn count_failures(replies: &Replies, server: &Server, session: &mut Session) {
    for (spec, author, failure) in replies.failures() {
        server.stats.count_error_from(author, failure);
        server.stats.command_failed(spec, false);
        if let Some(tracking) = &mut session.tracking
            && outcome_of(failure) == OperationOutcome::Unknown
        {
            tracking.renew_tag();
        }
    }
}
