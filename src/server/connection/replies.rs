//! The replies to one *batch*, the pipelined commands that a connection runs together. They are
//! kept in request order, and some may still be in flight.
//!
//! Immediate replies are appended to one buffer. A reply in flight has an offset into that buffer,
//! and is either a place in a bundle or a future. [`Replies::poll_arrivals`] polls only futures
//! that were woken, until all are complete, so the retry of one command never waits for another.

use std::mem;
use std::ops::Range;
use std::task::{Context, Poll};

use bytes::Bytes;
use chickadee_base::limits;
use chickadee_command::CommandSpec;
use chickadee_command::lookups::Lookups;
use chickadee_system::runtime::buffer_pool;
use chickadee_system::runtime::clock::Alarm;
use chickadee_system::runtime::tasks::BoxFuture;
use chickadee_system::runtime::wake::WakeFilter;

use crate::backend::OperationReply;
use crate::connection::long_replies::may_be_long;
use crate::connection::outbox::Outbox;
use crate::connection::review::Review;
use crate::connection::timing::Stopwatch;
use crate::limits::{BATCH_REPLY_BYTES, UNCOPIED_REPLY_MIN};
use crate::lookups::Read;
use crate::stats::{ReplyAuthor, Route};
use crate::{BundlePosition, BundleReply, PendingWrite, ReplySink};

/// The error that a client has more unsent replies or messages than its limit allows.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct OutputLimitExceeded;

/// The replies of one batch.
#[derive(Default)]
pub(super) struct Replies {
    /// The immediate replies, concatenated.
    pub(super) ready: Vec<u8>,
    /// A value in the store, whose header ends `ready`. No request may follow it in the batch.
    pub(super) lent: Option<Bytes>,
    /// The length that `ready` had at the end of the last batch.
    last_length: usize,
    /// The author of the last immediate reply to a script.
    pub(super) script_author: ReplyAuthor,
    waiting: Vec<DeferredReply>,
    /// The stopwatches of the replies in `waiting`, up to the last that has one.
    stopwatches: Vec<Option<Stopwatch>>,

    /// Writes whose replies are already in `ready`. Such a reply is valid only once replicas have
    /// acknowledged its write.
    writes: Vec<PendingWrite>,
    /// The ranges of those replies in `ready`.
    write_ranges: Vec<Range<usize>>,
    /// The timer of the wait for those acknowledgements.
    ack_alarm: Alarm,
}

/// A reply that was not available immediately.
struct DeferredReply {
    /// The offset in `ready` at which this reply is inserted when the replies are sent.
    at: usize,
    /// Whether it is sent to the client (see `CLIENT REPLY`).
    wanted: bool,
    state: ReplyState,
    review: Option<Review>,
    /// The number of bytes at its end that are only for its review.
    trailer: usize,
    /// The command that it answers.
    spec: Option<&'static CommandSpec>,
    author: ReplyAuthor,
}

enum ReplyState {
    Pending(BoxFuture<'static, Bytes>, WakeFilter),
    /// A reply whose details go to its review.
    Detailed(BoxFuture<'static, OperationReply>, WakeFilter),
    /// The reply arrives as part of a bundle.
    InBundle(BundlePosition),

    Done(Bytes),
    /// The reply had this many bytes, and was sent before the end of its batch.
    Sent(usize),
}

/// Polls a reply. The only one in flight needs no filter, which would allocate.
fn poll_reply<T>(
    future: &mut BoxFuture<'static, T>,
    filter: &mut WakeFilter,
    is_alone: bool,
    context: &mut Context<'_>,
) -> Poll<T> {
    if is_alone {
        future.as_mut().poll(context)
    } else {
        filter.poll(context, |context| future.as_mut().poll(context))
    }
}

impl Replies {
    /// Starts a batch with a buffer that suits the replies of the last one.
    #[inline]
    pub(super) fn begin_batch(&mut self, outbox: &mut Outbox) {
        if self.last_length > limits::IDLE_BUFFER_MAX / 2 {
            self.ready = outbox.buffer(self.last_length);
        }
    }

    /// Frees the lists of a long batch that has ended.
    pub(super) fn shrink(&mut self) {
        fn free_if_long<T>(list: &mut Vec<T>) {
            if list.capacity() > limits::READ_AHEAD_MAX {
                list.shrink_to_fit();
            }
        }
        free_if_long(&mut self.waiting);
        free_if_long(&mut self.stopwatches);
        free_if_long(&mut self.writes);
        free_if_long(&mut self.write_ranges);
    }

    /// Appends a reply that is in flight.
    pub(super) fn push_pending(&mut self, reply: BoxFuture<'static, Bytes>, wanted: bool) {
        self.defer(ReplyState::Pending(reply, WakeFilter::default()), wanted);
    }

    /// Appends the reply of a script or an `EXEC` that is in flight.
    pub(super) fn push_detailed(
        &mut self,
        reply: BoxFuture<'static, OperationReply>,
        review: Review,
        wanted: bool,
    ) {
        self.defer(ReplyState::Detailed(reply, WakeFilter::default()), wanted);
        self.review_last(review);
    }

    /// Appends a reply that arrives as part of a bundle.
    pub(super) fn push_bundled(&mut self, position: BundlePosition, wanted: bool) {
        self.defer(ReplyState::InBundle(position), wanted);
    }

    fn defer(&mut self, state: ReplyState, wanted: bool) {
        let at = self.ready.len();
        self.waiting.push(DeferredReply {
            at,
            wanted,
            state,
            review: None,
            trailer: 0,
            spec: None,
            author: ReplyAuthor::Node,
        });
    }

    /// Records `spec` as the command of the last deferred reply, unless that reply has one already.
    /// Call it after starting each command. If the command replied at once, the last deferred reply
    /// belongs to an earlier command, and keeps that command's spec.
    #[inline]
    pub(super) fn name_last(&mut self, spec: &'static CommandSpec) {
        if let Some(last) = self.waiting.last_mut() {
            last.spec.get_or_insert(spec);
        }
    }

    /// Returns whether there is a deferred reply at `index`, and it has a future of its own.
    #[inline]
    pub(super) fn has_future(&self, index: usize) -> bool {
        self.waiting.get(index).is_some_and(|it| !matches!(it.state, ReplyState::InBundle(_)))
    }

    /// Gives the deferred reply at `index` a stopwatch, unless it has one.
    pub(super) fn time(&mut self, index: usize, stopwatch: impl FnOnce() -> Stopwatch) {
        if self.stopwatches.len() <= index {
            self.stopwatches.resize_with(index + 1, || None);
        }
        self.stopwatches[index].get_or_insert_with(stopwatch);
    }

    /// Marks the last reply, which is still in flight, so that [`Self::review_arrived`] visits it
    /// once it has arrived. `review` says how the connection must examine the reply before sending
    /// it, for example to count hits and misses.
    fn review_last(&mut self, review: Review) {
        if let Some(last) = self.waiting.last_mut() {
            last.review = Some(review);
        }
    }

    /// Counts the hits and misses of the last reply. A `Route::Local` reply begins at offset `from`
    /// of `ready`, and is counted now. Any other is in flight, and is marked to be counted later.
    #[inline]
    pub(super) fn count_read(
        &mut self,
        read: Read,
        route: Route,
        from: usize,
        lookups: &mut Lookups,
    ) {
        match route {
            Route::Local => {
                let length = read.count(self.ready.get(from..).unwrap_or_default(), lookups);
                self.ready.truncate(from + length);
                if let Some(range) = self.write_ranges.last_mut() {
                    range.end = range.end.min(self.ready.len());
                }
            }
            Route::Proxied => self.review_last(Review::Read(read)),
        }
    }

    /// Calls `apply` once for each reply that was marked for review and has arrived. `apply`
    /// returns the length of the reply without its trailer.
    #[inline]
    pub(super) fn review_arrived(&mut self, mut apply: impl FnMut(Review, &[u8]) -> usize) {
        for waiting in &mut self.waiting {
            if let ReplyState::Done(reply) = &waiting.state
                && let Some(review) = waiting.review.take()
            {
                waiting.trailer = reply.len() - apply(review, reply);
            }
        }
    }

    /// Records that the reply at offset `from` is valid only once replicas have acknowledged its
    /// write.
    pub(super) fn require_acks(&mut self, awaited: PendingWrite, from: usize) {
        self.writes.push(awaited);
        self.write_ranges.push(from..self.ready.len());
    }

    /// Returns whether other clients may not see the last local write yet.
    pub(super) fn is_last_write_leased(&self) -> bool {
        self.writes.last().is_some_and(PendingWrite::is_leased)
    }

    /// Removes the bytes from offset `from` on, because the client has turned replies off.
    pub(super) fn hide(&mut self, from: usize) {
        self.ready.truncate(from);
        if let Some(place) = self.write_ranges.last_mut().filter(|place| place.start >= from) {
            *place = from..from;
        }
    }

    /// Waits for the acknowledgements of all writes. If `of` returns an error reply for a write,
    /// because its outcome is unknown, that error replaces the write's reply.
    pub(super) async fn await_acks(&mut self, mut of: impl FnMut(&PendingWrite) -> Option<Bytes>) {
        PendingWrite::await_all(&self.writes, &mut self.ack_alarm).await;
        // Go backwards, so that a replacement does not shift the remaining ranges.
        for (awaited, range) in self.writes.drain(..).zip(self.write_ranges.drain(..)).rev() {
            let Some(text) = of(&awaited).filter(|_| !range.is_empty()) else { continue };
            for behind in self.waiting.iter_mut().filter(|waiting| waiting.at >= range.end) {
                behind.at = behind.at - range.len() + text.len();
            }
            self.ready.splice(range, text);
        }
    }

    /// Returns the number of deferred replies.
    pub(super) const fn deferred_count(&self) -> usize {
        self.waiting.len()
    }

    /// Returns whether no reply is deferred.
    pub(super) const fn are_all_immediate(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns whether a reply or the acknowledgement of a write is in flight.
    pub(super) const fn awaits_peers(&self) -> bool {
        !self.waiting.is_empty() || !self.writes.is_empty()
    }

    /// Returns whether the acknowledgement of a write is in flight.
    pub(super) const fn awaits_acks(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Is ready once every reply has arrived. Fails as soon as the received replies together exceed
    /// `max` bytes. Meanwhile it calls `holds` with the total size of the replies received so far.
    /// After each poll of a future, `note_poll` gets its stopwatch, and whether it is ready.
    #[inline]
    pub(super) fn poll_arrivals(
        &mut self,
        context: &mut Context<'_>,
        max: u64,
        mut holds: impl FnMut(usize),
        mut poll_bundles: impl FnMut(&mut Context<'_>, ReplySink<'_>) -> Poll<()>,
        mut note_poll: impl FnMut(&mut Option<Stopwatch>, bool),
    ) -> Poll<Result<(), OutputLimitExceeded>> {
        let mut is_pending = false;
        if !self.waiting.is_empty() {
            let mut cursor = 0;
            let mut sink = |position, reply| self.fill(&mut cursor, position, reply);
            is_pending = poll_bundles(context, &mut sink).is_pending();
            let has_future = |it: &DeferredReply| {
                matches!(it.state, ReplyState::Pending(..) | ReplyState::Detailed(..))
            };
            if let Some(first) = self.waiting.iter().position(has_future) {
                is_pending |= self.poll_futures(first, context, &mut note_poll).is_pending();
            }
        }
        let length = self.len();
        holds(length);
        if length as u64 > max {
            Poll::Ready(Err(OutputLimitExceeded))
        } else if is_pending {
            Poll::Pending
        } else {
            Poll::Ready(Ok(()))
        }
    }

    /// Stores the result of a bundled command. `cursor` is the index after the previous result,
    /// from where the search continues within a bundle.
    fn fill(&mut self, cursor: &mut usize, position: BundlePosition, reply: BundleReply) {
        let from = if position.index == 0 { 0 } else { *cursor };
        let found = self
            .waiting
            .iter_mut()
            .enumerate()
            .skip(from)
            .find(|(_, it)| matches!(it.state, ReplyState::InBundle(own) if own == position));
        *cursor = found.as_ref().map_or(from, |(index, _)| index + 1);
        let Some((_, waiting)) = found else { return };
        waiting.state = match reply {
            BundleReply::Retry(reply) => ReplyState::Pending(reply, WakeFilter::default()),
            BundleReply::Reply(reply) if waiting.wanted => ReplyState::Done(reply),
            BundleReply::Reply(_) => ReplyState::Done(Bytes::new()),
        };
    }

    /// Is ready once all replies with a future of their own, from index `first` on, have arrived.
    #[inline(never)]
    fn poll_futures(
        &mut self,
        first: usize,
        context: &mut Context<'_>,
        note_poll: &mut impl FnMut(&mut Option<Stopwatch>, bool),
    ) -> Poll<()> {
        let is_alone = self.waiting.len() == 1;
        let mut pending = false;
        let mut bytes = 0;
        for (index, waiting) in self.waiting.iter_mut().enumerate().skip(first) {
            if bytes >= BATCH_REPLY_BYTES {
                // Each future may build its reply at once, so these are charged first.
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            let polled = match &mut waiting.state {
                ReplyState::Pending(future, filter) => {
                    poll_reply(future, filter, is_alone, context)
                }
                ReplyState::Detailed(future, filter) => {
                    poll_reply(future, filter, is_alone, context).map(|reply| {
                        waiting.author = ReplyAuthor::of(&reply.details);
                        if let Some(review) = &mut waiting.review {
                            review.set_details(reply.details);
                        }
                        reply.bytes
                    })
                }
                ReplyState::InBundle(_) | ReplyState::Done(_) | ReplyState::Sent(_) => continue,
            };
            if let Some(stopwatch) = self.stopwatches.get_mut(index) {
                note_poll(stopwatch, polled.is_ready());
            }
            match polled {
                Poll::Ready(reply) if waiting.wanted => {
                    bytes += reply.len();
                    waiting.state = ReplyState::Done(reply);
                }
                Poll::Ready(_) => waiting.state = ReplyState::Done(Bytes::new()),
                Poll::Pending => pending = true,
            }
        }
        if pending { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Returns the deferred replies that have arrived.
    fn arrived(&self) -> impl Iterator<Item = &Bytes> {
        self.waiting.iter().filter_map(|waiting| match &waiting.state {
            ReplyState::Done(reply) => Some(reply),
            ReplyState::Pending(..)
            | ReplyState::Detailed(..)
            | ReplyState::InBundle(_)
            | ReplyState::Sent(_) => None,
        })
    }

    /// Returns the total size of the deferred replies so far, whether or not they were sent.
    pub(super) fn deferred_bytes(&self) -> usize {
        let length = |waiting: &DeferredReply| match &waiting.state {
            ReplyState::Done(reply) => reply.len(),
            ReplyState::Sent(length) => *length,
            ReplyState::Pending(..) | ReplyState::Detailed(..) | ReplyState::InBundle(_) => 0,
        };
        self.waiting.iter().map(length).sum()
    }

    /// Returns the size of the arrived replies without the largest single value, which its client
    /// would also hold if the values were read one by one.
    pub(super) fn bytes_fetched_ahead(&self) -> usize {
        let values = self.waiting.iter().filter_map(|waiting| match &waiting.state {
            ReplyState::Done(reply) if !waiting.spec.is_some_and(may_be_long) => Some(reply.len()),
            _ => None,
        });
        self.arrived().map(Bytes::len).sum::<usize>() - values.max().unwrap_or(0)
    }

    fn first_unfinished(&self) -> Option<usize> {
        self.waiting
            .iter()
            .position(|it| !matches!(it.state, ReplyState::Done(_) | ReplyState::Sent(_)))
    }

    /// Returns the deferred replies that can be sent before the end of an unfinished batch.
    pub(super) fn sendable(&self) -> Range<usize> {
        let start = self.waiting.partition_point(|it| matches!(it.state, ReplyState::Sent(_)));
        // An unwanted reply may exist only to delay the one before it.
        let end = |at: usize| at.saturating_sub(usize::from(!self.waiting[at].wanted));
        start..self.first_unfinished().map_or(0, end).max(start)
    }

    /// Removes the replies up to the last of [`Self::sendable`]. They must be reviewed, and all
    /// writes acknowledged.
    pub(super) fn take_sendable(&mut self) -> Self {
        debug_assert!(self.writes.is_empty(), "a write's reply may still be replaced");
        let range = self.sendable();
        let take = |it: &mut DeferredReply| {
            let length = if let ReplyState::Done(reply) = &it.state { reply.len() } else { 0 };
            let state = mem::replace(&mut it.state, ReplyState::Sent(length));
            DeferredReply { state, review: None, ..*it }
        };
        let waiting: Vec<_> = self.waiting[range].iter_mut().map(take).collect();
        let end = waiting.last().map_or(0, |it| it.at);
        self.waiting.iter_mut().for_each(|it| it.at = it.at.saturating_sub(end));
        Self { ready: self.ready.drain(..end).collect(), waiting, ..Self::default() }
    }

    /// Returns the deferred replies that are errors, each with its command and its author.
    pub(super) fn failures(
        &self,
    ) -> impl Iterator<Item = (Option<&'static CommandSpec>, ReplyAuthor, &Bytes)> {
        self.waiting.iter().filter_map(|waiting| match &waiting.state {
            ReplyState::Done(reply) if reply.starts_with(b"-") => {
                Some((waiting.spec, waiting.author, reply))
            }
            _ => None,
        })
    }

    /// Returns the size of the available replies in bytes.
    pub(super) fn len(&self) -> usize {
        self.ready.len() + self.arrived().chain(&self.lent).map(Bytes::len).sum::<usize>()
    }

    /// Moves the replies to the outbox, joined into one buffer unless some are large.
    pub(super) fn move_to(&mut self, outbox: &mut Outbox) {
        self.last_length = self.ready.len();
        if self.waiting.is_empty() {
            outbox.append(&mut self.ready);
        } else {
            self.move_deferred(outbox);
        }
        if let Some(value) = self.lent.take() {
            outbox.push_lent(value);
        }
        buffer_pool::release(&mut self.ready);
    }

    #[inline]
    fn move_deferred(&mut self, outbox: &mut Outbox) {
        self.stopwatches.clear();
        // Only an empty outbox takes a lone reply as it is, because that may pin a larger buffer.
        if let [DeferredReply { state: ReplyState::Done(reply), trailer, .. }] = &mut *self.waiting
            && !reply.is_empty()
            && self.ready.is_empty()
            && outbox.is_empty()
        {
            outbox.push_without(mem::take(reply), *trailer);
            return self.waiting.clear();
        }
        self.interleave(outbox);
    }

    /// Moves the immediate and the deferred replies to the outbox, in request order.
    #[inline(never)]
    fn interleave(&mut self, outbox: &mut Outbox) {
        // A client that lags gets copies, because a shared reply may pin a larger buffer.
        let keeps_up = outbox.is_empty();
        let has_long_parts = self.ready.len() > UNCOPIED_REPLY_MIN * self.waiting.len();
        let mut joined = outbox.buffer(self.len());
        let shared = (keeps_up && has_long_parts).then(|| Bytes::from(mem::take(&mut self.ready)));
        let ready = shared.as_deref().unwrap_or(&self.ready);
        let mut put = |bytes: &[u8], owner: Option<&Bytes>| match owner {
            Some(owner)
                if (keeps_up && bytes.len() >= UNCOPIED_REPLY_MIN)
                    || joined.len() + bytes.len() > limits::BUFFER_KEPT_MAX =>
            {
                outbox.append(&mut joined);
                outbox.push(owner.slice_ref(bytes));
            }
            _ => joined.extend_from_slice(bytes),
        };
        let mut from = 0;
        for waiting in self.waiting.drain(..) {
            if from < waiting.at {
                put(ready.get(from..waiting.at).unwrap_or_default(), shared.as_ref());
            }
            from = waiting.at;
            if let ReplyState::Done(reply) = &waiting.state {
                put(&reply[..reply.len() - waiting.trailer], Some(reply));
            }
        }
        put(ready.get(from..).unwrap_or_default(), shared.as_ref());
        self.ready.clear();
        outbox.append(&mut joined);
        buffer_pool::put(joined);
    }

    /// Discards all replies. Commands in flight are no longer awaited, but may still take effect.
    pub(super) fn clear(&mut self) {
        self.ready.clear();
        self.lent = None;
        self.waiting.clear();
        self.stopwatches.clear();

        self.writes.clear();
        self.write_ranges.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::sync::oneshot;

    use super::*;

    fn reply(from: oneshot::Receiver<&'static str>) -> BoxFuture<'static, Bytes> {
        Box::pin(async move { Bytes::from(from.await.unwrap_or("lost")) })
    }

    #[tokio::test]
    async fn replies_are_sent_in_request_order() {
        let mut replies = Replies::default();
        let (first, first_reply) = oneshot::channel();
        let (second, second_reply) = oneshot::channel();
        let (hidden, hidden_reply) = oneshot::channel();
        replies.ready.extend_from_slice(b"a");
        replies.push_pending(reply(first_reply), true);
        replies.ready.extend_from_slice(b"b");
        replies.push_pending(reply(hidden_reply), false);
        replies.push_pending(reply(second_reply), true);
        replies.ready.extend_from_slice(b"c");
        second.send("2").unwrap();
        let late = async {
            tokio::task::yield_now().await;
            hidden.send("x").unwrap();
            tokio::task::yield_now().await;
            first.send("1").unwrap();
        };
        let all = poll_fn(|context| {
            replies.poll_arrivals(context, 5, |_| {}, |_, _| Poll::Ready(()), |_, _| {})
        });
        let (within, ()) = tokio::join!(all, late);
        assert_eq!(within, Ok(()));
        let mut outbox = Outbox::default();
        let mut out = Vec::new();
        assert_eq!(replies.len(), 5);
        replies.move_to(&mut outbox);
        poll_fn(|context| outbox.poll_write(&mut out, context)).await.unwrap();
        assert_eq!(out, b"a1b2c");
        assert!(replies.are_all_immediate() && replies.ready.is_empty());
    }

    #[tokio::test]
    async fn long_replies_keep_their_order_and_lose_their_trailers() {
        let mut replies = Replies::default();
        let mut expected = Vec::new();
        for (byte, length) in (0..200_u8).zip([1, 3 * UNCOPIED_REPLY_MIN].into_iter().cycle()) {
            replies.ready.extend(vec![byte; length]);
            replies.defer(ReplyState::Done(vec![!byte; length + 1].into()), true);
            replies.review_last(Review::Script(Box::default()));
            expected.extend([vec![byte; length], vec![!byte; length]].concat());
        }
        replies.review_arrived(|_, reply| reply.len() - 1);
        let mut outbox = Outbox::default();
        replies.move_to(&mut outbox);
        assert_eq!(outbox.len(), expected.len());
        let mut out = Vec::<u8>::new();
        poll_fn(|context| outbox.poll_write(&mut out, context)).await.unwrap();
        assert!(outbox.is_empty() && out == expected);
    }

    #[tokio::test]
    async fn only_final_replies_are_sent_before_the_end_of_their_batch() {
        async fn text(replies: &mut Replies) -> Vec<u8> {
            let mut outbox = Outbox::default();
            let mut out = Vec::new();
            replies.move_to(&mut outbox);
            poll_fn(|context| outbox.poll_write(&mut out, context)).await.unwrap();
            out
        }
        let mut replies = Replies::default();
        for (immediate, deferred) in [(b'a', "1"), (b'b', "2")] {
            replies.ready.push(immediate);
            replies.defer(ReplyState::Done(deferred.into()), true);
        }
        let position = |index| BundlePosition { bundle: 0, index };
        replies.push_bundled(position(0), false);
        replies.ready.push(b'c');
        replies.push_bundled(position(1), true);
        assert_eq!(text(&mut replies.take_sendable()).await, b"a1");
        assert!(replies.sendable().is_empty());
        replies.fill(&mut 0, position(0), BundleReply::Reply("hidden".into()));
        assert_eq!(text(&mut replies.take_sendable()).await, b"b2");
        replies.fill(&mut 0, position(1), BundleReply::Reply("3".into()));
        assert_eq!(replies.deferred_bytes(), 3);
        assert_eq!(text(&mut replies).await, b"c3");
    }

    #[tokio::test]
    async fn replies_beyond_the_bound_are_not_waited_for() {
        let mut replies = Replies::default();
        let (large, large_reply) = oneshot::channel();
        let (_never, never_reply) = oneshot::channel();
        replies.push_pending(reply(large_reply), true);
        replies.push_pending(reply(never_reply), true);
        large.send("more than that").unwrap();
        let mut held = 0;
        let all = poll_fn(|context| {
            replies.poll_arrivals(
                context,
                5,
                |bytes| held = bytes,
                |_, _| Poll::Ready(()),
                |_, _| {},
            )
        });
        assert_eq!(all.await, Err(OutputLimitExceeded));
        assert_eq!(held, 14);
    }
}
