//! Waits for the replies and acknowledgements that a connection has in flight, and examines them.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use chickadee_base::log;
use chickadee_cluster::{OperationOutcome, outcome_of};
use tokio::io::{AsyncRead, AsyncWrite};

use super::Connection;
use crate::limits;
use crate::server::connection::held::WaveStarter;
use crate::server::connection::replies::OutputLimitExceeded;
use crate::server::connection::timing::ReplyTimer;
use crate::server::{Backend, PendingWrite};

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

    /// Waits for all replies. If they exceed the output buffer limit, discards them all and fails.
    pub(super) async fn await_replies(&mut self) -> Result<(), OutputLimitExceeded> {
        loop {
            let mut timer = ReplyTimer::default();
            poll_fn(|context| self.poll_wave(&mut timer, context)).await?;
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
            self.session.end_transaction(&self.client);
            if self.held.is_empty() {
                return Ok(());
            }
            let starter = WaveStarter {
                client: &self.client,
                server: self.server,
                backend: self.backend,
                port: self.port,
                order: &self.order,
                bundles: &self.bundles,
                replies: &mut self.replies,
                stalls: self.stalls,
            };
            Box::pin(starter.start_next(&mut self.held, self.barrier.order())).await;
        }
    }

    /// Is ready once the commands that have started have their replies.
    fn poll_wave(
        &mut self,
        timer: &mut ReplyTimer,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), OutputLimitExceeded>> {
        let Self { replies, io, session, backend, bundles, server, client, order, .. } = self;
        // Each poll may receive large replies.
        ready!(server.poll_buffer_capacity(context));
        let polled = replies.poll_arrivals(
            context,
            server.limits.output(),
            |bytes| io.set_other_bytes(bytes + session.queued_bytes()),
            |context, sink| backend.poll_bundles(bundles, context, sink),
            |stopwatch, is_ready| timer.note_poll(stopwatch, is_ready, order, server, client),
        );
        if polled == Poll::Ready(Err(OutputLimitExceeded)) {
            self.discard_replies();
        }
        self.has_waited |= polled.is_pending();
        polled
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
        self.server.log_lock_waits(&self.order, &self.client);
        for (spec, author, failure) in self.replies.failures() {
            self.server.stats.count_error_from(author, failure);
            self.server.stats.command_failed(spec, false);
            if let Some(tracking) = &mut self.session.tracking
                && outcome_of(failure) == OperationOutcome::Unknown
            {
                tracking.renew_tag();
            }
        }
    }

    /// Adapts the limit of replies in flight to the size of the awaited replies, which is not known
    /// before they arrive. The limit grows only with its use: a few small replies say nothing about
    /// a long pipeline.
    fn adapt_in_flight_max(&mut self) {
        let Some(largest) = self.replies.arrived().map(Bytes::len).max() else { return };
        let limit = self.server.limits.output() / 4;
        let fit = usize::try_from(limit).unwrap_or(usize::MAX) / largest.max(1);
        let grown = self.in_flight_max.max(self.replies.deferred_count() * 4);
        self.in_flight_max = grown.min(fit).clamp(1, limits::BATCH_REQUESTS_MAX);
    }
}
