//! Limits the replies that a connection awaits, so that they fit the budget for client buffers.
//!
//! The size of a reply is unknown until it arrives. A batch expects each to be as large as the
//! largest of the last batch, and ends when they would fill half of the free budget. It may always
//! await one, so no connection waits for another.
//!
//! If the replies turn out too large, the reads at the end of the batch are *postponed*: their
//! replies are dropped, and the next batch starts at their requests. A read cannot run again after
//! a later write. So any other request waits for the next batch if many reads precede it.
//!
//! *Rejected:* exempting fetched replies from the budget, which would no longer bound the memory.

use chickadee_base::limits::{BUFFER_KEPT_MAX, READ_AHEAD_MAX};

use crate::limits::{BATCH_REQUESTS_MAX, IN_FLIGHT_INITIAL, UNKNOWN_REPLY_BYTES};
use crate::server::Server;
use crate::server::buffers::ReplyReservation;
use crate::server::connection::replies::{Replies, ReplyMark};

/// The point of a batch after which all requests are reads that can run again.
#[derive(Clone, Copy)]
struct Checkpoint {
    input_offset: usize,
    replies: ReplyMark,
}

/// The limit of a connection's replies in flight.
pub(super) struct FetchWindow {
    count_max: usize,
    /// The expected size of each reply.
    reply_bytes: usize,
    /// The reads of this batch, from its first deferred reply on.
    reads: usize,
    checkpoint: Option<Checkpoint>,
    /// The input offset of the first postponed read.
    postponed: Option<usize>,
}

impl FetchWindow {
    pub(super) const fn new() -> Self {
        Self {
            count_max: IN_FLIGHT_INITIAL,
            reply_bytes: UNKNOWN_REPLY_BYTES,
            reads: 0,
            checkpoint: None,
            postponed: None,
        }
    }

    /// Returns the expected size of `count` replies, unless it is negligible.
    #[inline]
    const fn expected_bytes(&self, count: usize) -> Option<usize> {
        let bytes = count.saturating_mul(self.reply_bytes);
        if bytes > BUFFER_KEPT_MAX { Some(bytes) } else { None }
    }

    /// Returns whether a batch that awaits `count` replies must end.
    #[inline]
    pub(super) fn is_full(&self, count: usize, server: &Server) -> bool {
        count >= self.count_max
            || self.expected_bytes(count).is_some_and(|it| it >= server.free_for_replies() / 2)
    }

    /// Reserves the expected size of `count` replies.
    #[inline]
    pub(super) fn reserve<'a>(
        &self,
        count: usize,
        server: &'a Server,
    ) -> Option<ReplyReservation<'a>> {
        self.expected_bytes(count).map(|bytes| ReplyReservation::new(server, bytes))
    }

    /// Returns whether so many reads are in flight that it must stay possible to postpone them.
    #[inline]
    pub(super) fn admits_only_reads(&self, server: &Server) -> bool {
        self.reads > READ_AHEAD_MAX && self.reads > server.free_for_replies() / UNKNOWN_REPLY_BYTES
    }

    /// Records that a repeatable read has started, whose request ends at `input_offset`. The first
    /// of a series is never postponed: it may have used up a flag such as `CLIENT CACHING`.
    #[inline]
    pub(super) const fn record_read(&mut self, input_offset: usize, replies: &Replies) {
        self.reads += 1;
        if self.checkpoint.is_none() {
            self.checkpoint = Some(Checkpoint { input_offset, replies: replies.mark() });
        }
    }

    /// Makes the requests so far final.
    pub(super) const fn clear_checkpoint(&mut self) {
        self.checkpoint = None;
    }

    /// Returns whether a request before `input_offset` may have to run again.
    #[inline]
    pub(super) fn needs_input_before(&self, input_offset: usize) -> bool {
        self.has_postponed() || self.checkpoint.is_some_and(|it| it.input_offset < input_offset)
    }

    /// Postpones the reads after the checkpoint. Returns whether that has dropped any reply.
    #[cold]
    pub(super) fn postpone(&mut self, replies: &mut Replies) -> bool {
        let Some(checkpoint) = self.checkpoint.take() else { return false };
        let has_dropped = replies.truncate(checkpoint.replies);
        if has_dropped {
            self.postponed = Some(checkpoint.input_offset);
            self.count_max = 1;
        }
        has_dropped
    }

    pub(super) const fn has_postponed(&self) -> bool {
        self.postponed.is_some()
    }

    /// Takes the input offset at which the next batch starts, if reads were postponed.
    pub(super) const fn take_postponed(&mut self) -> Option<usize> {
        self.postponed.take()
    }

    /// Adapts to the replies of a batch. The limit grows only with its use: a few small replies say
    /// nothing about a long pipeline.
    pub(super) fn end_batch(&mut self, replies: &Replies) {
        self.reads = 0;
        self.reply_bytes = replies.arrived().map(bytes::Bytes::len).max().unwrap_or(0);
        self.count_max = self.count_max.max(replies.deferred_count() * 4).min(BATCH_REQUESTS_MAX);
    }
}
