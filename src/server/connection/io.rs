//! The socket of one connection, with its buffers of unprocessed requests and unsent replies.
//!
//! Reading continues, up to a limit, while the client is not reading its replies: many clients
//! write a whole pipeline before they read. It also continues after a write has failed, so that all
//! requests of a client that sends and closes are run.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use chickadee_base::limits::{BUFFER_KEPT_MAX, IDLE_BUFFER_MAX};
use chickadee_base::log;
use chickadee_system::runtime::buffer_pool;
use chickadee_system::runtime::clock::{Alarm, timer_now, within};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use crate::Server;
use crate::buffers::{self, BufferCharge};
use crate::clients::Client;
use crate::clients::line::BufferSizes;
use crate::connection::close_reason::CloseReason;
use crate::connection::outbox::Outbox;
use crate::limits;

/// The missing bytes of a request from which it counts as having a long value.
const LONG_VALUE_MIN: usize = 16 * 1024;
/// The rest of a value is allocated at once if it is at most this multiple of the received bytes,
/// within the following bounds. So a declared length alone takes little memory.
const ADVANCE_FACTOR: usize = 16;
const ADVANCE_MIN: usize = 128 * 1024;
const ADVANCE_MAX: usize = 1024 * 1024;

/// A running timeout of a wait for the socket.
#[derive(Clone, Copy)]
struct SocketTimeout {
    deadline: tokio::time::Instant,
    /// The bytes that had been written at its start; `None` if no reply was unsent.
    sent: Option<u64>,
    /// Whether its end only means that the client has stopped reading.
    is_pause: bool,
}

/// A stream with its input and output buffers.
pub(super) struct ConnectionIo<'a, S> {
    server: &'a Server,
    client: Arc<Client>,
    stream: S,
    /// The received bytes that have not been processed.
    pub(super) input: Vec<u8>,
    /// The input length that is needed before parsing can make progress.
    pub(super) needed: usize,
    /// The unsent replies.
    pub(super) outbox: Outbox,
    read_size: usize,
    /// Whether the client has sent its last request.
    is_half_closed: bool,
    /// Whether a write has failed. All further replies are discarded.
    is_broken: bool,
    /// The bytes that had been written when the client last read nothing for `READER_PAUSE_MAX`.
    paused_at: Option<u64>,
    /// The idle timeout of the current wait; zero for none.
    idle_timeout: Duration,
    timeout: Option<SocketTimeout>,
    alarm: Alarm,
    /// This connection's share of the budget for client buffers.
    buffer_charge: BufferCharge<'a>,
    /// The bytes that the connection holds outside `input` and `outbox`, such as pending replies,
    /// the commands queued by `MULTI`, and push messages.
    other_bytes: usize,
}

impl<'a, S: AsyncRead + AsyncWrite + Unpin> ConnectionIo<'a, S> {
    pub(super) fn new(server: &'a Server, client: &Arc<Client>, stream: S) -> Self {
        Self {
            server,
            client: Arc::clone(client),
            stream,
            input: Vec::new(),
            needed: 1,
            outbox: Outbox::default(),
            read_size: limits::READ_SIZE_MIN,
            is_half_closed: false,
            is_broken: false,
            paused_at: None,
            idle_timeout: Duration::ZERO,
            timeout: None,
            alarm: Alarm::default(),
            buffer_charge: BufferCharge::new(server, Arc::clone(client)),
            other_bytes: 0,
        }
    }

    /// Returns whether so many replies are unsent that no more requests are run. Normally the
    /// threshold is `BATCH_REPLY_BYTES`. Once the unprocessed input has reached `INPUT_AHEAD`, the
    /// replies must also reach half the output buffer limit. With that much input, the socket is
    /// not read until more requests have run. So under the normal threshold, a client that starts
    /// reading only after it has sent everything would wait forever. A client that may be reading
    /// gets this exception only while half of the budget is free.
    pub(super) fn is_backlogged(&self) -> bool {
        let waiting = self.outbox.len();
        waiting >= limits::BATCH_REPLY_BYTES
            && (self.input.len() < limits::INPUT_AHEAD
                || waiting as u64 >= self.server.limits.output() / 2
                || self.may_be_reading()
                    && self.server.buffered() as u64 >= self.server.limits.buffers() / 2)
    }

    fn may_be_reading(&self) -> bool {
        self.paused_at != Some(self.outbox.sent())
    }

    /// Returns whether the connection is treated differently once its client stops reading.
    fn expects_reading(&self) -> bool {
        self.may_be_reading()
            && !self.outbox.is_empty()
            && (self.buffer_charge.is_spared() || self.input.len() >= limits::INPUT_AHEAD)
    }

    /// Spares the unsent replies, and `more` bytes that were fetched ahead, while the client reads.
    pub(super) fn spare(&mut self, more: usize) {
        if self.may_be_reading() {
            self.buffer_charge.spare(self.outbox.len() + more);
        }
    }

    /// Returns the bytes that the connection is charged.
    pub(super) const fn charged(&self) -> usize {
        self.buffer_charge.bytes()
    }

    /// Sets `other_bytes`, and updates the charge against the budget for client buffers.
    pub(super) fn set_other_bytes(&mut self, bytes: usize) {
        self.other_bytes = bytes;
        self.charge(0);
    }

    /// Charges the budget for all buffers of the connection, plus `more` bytes about to be
    /// allocated.
    fn charge(&mut self, more: usize) {
        self.client.socket().set_buffers(&self.input, self.outbox.len());
        // The size of a buffer from the pool is not the client's choice.
        let input = if self.input.capacity() > BUFFER_KEPT_MAX {
            self.input.capacity()
        } else {
            self.input.len()
        };
        self.buffer_charge.set(input + self.outbox.len() + self.other_bytes + more);
        if input + self.outbox.len() >= buffers::STEP {
            self.server.record_buffers(BufferSizes { input, output: self.outbox.len() });
        }
    }

    /// Prepares for [`Self::poll_work`]. `may_idle` exempts the client from the idle timeout.
    /// Returns `false` if the caller must yield and try again, because buffers are to be freed.
    #[inline]
    pub(super) fn try_begin_wait(&mut self, waiting: bool, may_idle: bool) -> bool {
        if (!waiting || self.input.len() < limits::INPUT_AHEAD) && self.server.are_buffers_full() {
            return false;
        }
        self.idle_timeout = if may_idle { Duration::ZERO } else { self.server.idle_timeout() };
        self.timeout = None;
        true
    }

    /// Writes and reads until there is work to do: more input has arrived or, if `waiting` is set,
    /// `is_backlogged` is false. `waiting` means that requests are ready to run or that push
    /// messages may be held back, for lack of room in the outbox.
    pub(super) fn poll_work(
        &mut self,
        waiting: bool,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), CloseReason>> {
        match self.poll_exchange(waiting, context) {
            Poll::Pending if self.client.is_closing() => Poll::Ready(Err(CloseReason::ByNode)),
            Poll::Pending if !self.outbox.is_empty() || !self.idle_timeout.is_zero() => {
                self.poll_deadline(context)
            }
            polled => polled,
        }
    }

    /// Fails once the client has been idle, or has read nothing, for too long. Is ready earlier if
    /// the client no longer counts as a reader.
    #[inline(never)]
    fn poll_deadline(&mut self, context: &Context<'_>) -> Poll<Result<(), CloseReason>> {
        let expects_reading = self.expects_reading();
        loop {
            let timeout = *self.timeout.get_or_insert_with(|| {
                let sent = (!self.outbox.is_empty()).then(|| self.outbox.sent());
                let span = match self.idle_timeout {
                    _ if expects_reading => limits::READER_PAUSE_MAX,
                    Duration::ZERO => limits::OUTPUT_STALL,
                    idle if sent.is_some() => idle.min(limits::OUTPUT_STALL),
                    idle => idle,
                };
                SocketTimeout { deadline: timer_now() + span, sent, is_pause: expects_reading }
            });
            ready!(self.alarm.poll_until(context, timeout.deadline));
            match timeout.sent {
                None => return Poll::Ready(Err(self.report_idle())),
                Some(sent) if sent != self.outbox.sent() => self.timeout = None,
                Some(sent) if timeout.is_pause => {
                    self.paused_at = Some(sent);
                    self.buffer_charge.spare(0);
                    return Poll::Ready(Ok(()));
                }
                Some(_) => return Poll::Ready(Err(self.report_unread())),
            }
        }
    }

    #[inline]
    fn poll_exchange(
        &mut self,
        waiting: bool,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), CloseReason>> {
        self.write_replies(context);
        if waiting && !self.is_backlogged() {
            return Poll::Ready(Ok(()));
        }
        if self.is_half_closed && !waiting && self.outbox.is_empty() {
            return Poll::Ready(Err(CloseReason::ByClient));
        }
        if self.is_half_closed || (waiting && self.input.len() >= limits::INPUT_AHEAD) {
            return Poll::Pending;
        }
        match ready!(self.poll_read(context)) {
            // A client that has closed its sending side may still read the replies. With TLS,
            // that end of the input may be an error.
            Ok(0) | Err(_) if waiting || !self.outbox.is_empty() => {
                self.is_half_closed = true;
                Poll::Pending
            }
            Ok(0) | Err(_) => Poll::Ready(Err(CloseReason::ByClient)),
            Ok(_) => Poll::Ready(Ok(())),
        }
    }

    /// Writes as much as the socket accepts, or discards the replies if the connection is broken.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the usual case is shorter than a call")]
    fn write_replies(&mut self, context: &mut Context<'_>) {
        if self.outbox.is_empty() {
            return;
        }
        let sent = self.outbox.sent();
        if self.is_broken
            || matches!(self.outbox.poll_write(&mut self.stream, context), Poll::Ready(Err(_)))
        {
            self.is_broken = true;
            self.outbox.discard();
        }
        let sent = self.outbox.sent() - sent;
        self.server.metrics.bytes_sent.increment(sent);
        self.server.stats.count_bytes(0, sent);
        if self.outbox.is_empty() {
            self.charge(0);
        }
    }

    /// Reads into the input buffer. Keeps no large, empty buffer while it waits.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "every request is polled for twice")]
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<std::io::Result<usize>> {
        self.reserve_input();
        let capacity = self.input.capacity() - self.input.len();
        let polled = pin!(self.stream.read_buf(&mut self.input)).poll(context);
        if polled.is_pending() && buffer_pool::is_large(&self.input) {
            buffer_pool::release(&mut self.input);
            self.charge(0);
        }
        let length = ready!(polled)?;
        self.server.metrics.bytes_received.increment(length as u64);
        self.server.stats.count_bytes(length as u64, 0);
        if length == capacity {
            self.read_size = (self.read_size * 2).min(limits::READ_SIZE_MAX);
        } else if self.read_size > limits::READ_SIZE_MIN && length < limits::READ_SIZE_MIN / 2 {
            // After some thirty short requests, the connection no longer borrows from the pool.
            self.read_size = (self.read_size - self.read_size / 8).max(limits::READ_SIZE_MIN);
        }
        Poll::Ready(Ok(length))
    }

    /// Writes, and reads ahead up to a limit, until the client disconnects. A half-closed
    /// connection counts as disconnected.
    pub(super) async fn wait_for_disconnect(&mut self) -> CloseReason {
        loop {
            let reads = self.input.len() < limits::INPUT_AHEAD;
            if reads {
                self.server.wait_for_buffer_capacity().await;
            }
            let read = poll_fn(|context| {
                self.write_replies(context);
                if self.is_broken || self.is_half_closed {
                    return Poll::Ready(Ok(0));
                }
                if reads { self.poll_read(context) } else { Poll::Pending }
            });
            if !matches!(read.await, Ok(1..)) {
                return CloseReason::ByClient;
            }
        }
    }

    /// Writes the unsent replies, and reads nothing, until `end` is ready.
    pub(super) async fn write_until(&mut self, end: impl Future<Output = ()>) {
        let mut end = pin!(end);
        poll_fn(|context| {
            self.write_replies(context);
            end.as_mut().poll(context)
        })
        .await;
    }

    /// Reserves capacity for the next read. For a request of known length, the buffer does not grow
    /// much beyond that length.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the usual case is shorter than a call")]
    fn reserve_input(&mut self) {
        let length = self.input.len();
        // The start of a request that the last read has cut off does not make the buffer grow.
        if self.input.capacity() < self.needed.max(length + self.read_size / 2 + 1) {
            self.grow_input();
        }
    }

    #[inline(never)]
    fn grow_input(&mut self) {
        let length = self.input.len();
        let missing = self.needed.saturating_sub(length);
        if self.input.capacity() - length >= limits::READ_SIZE_MAX {
            return;
        }
        let pooled = self.needed.max(self.read_size).max(length + self.read_size / 2 + 1);
        if pooled <= IDLE_BUFFER_MAX {
            return self.input.reserve_exact(IDLE_BUFFER_MAX - length);
        }
        if pooled <= BUFFER_KEPT_MAX {
            let mut larger = buffer_pool::take(pooled.next_power_of_two());
            larger.extend_from_slice(&self.input);
            return buffer_pool::put(std::mem::replace(&mut self.input, larger));
        }
        let has_long_value = self.needed > BUFFER_KEPT_MAX && missing >= LONG_VALUE_MIN;
        if has_long_value && self.input.capacity() <= BUFFER_KEPT_MAX {
            // The next request is probably long too, and what its first read gets must be copied.
            self.read_size = limits::READ_SIZE_MIN;
        }
        let more = input_growth(length, missing, self.read_size);
        self.charge(length + more);
        self.input.reserve_exact(more);
        self.charge(0);
    }

    /// Writes the remaining replies, as long as the client keeps reading. Writes nothing if the
    /// connection ended with `CloseReason::Output`.
    pub(super) async fn finish(&mut self, ended: &CloseReason) {
        // Close the mailbox (the queue of the client's push messages) before the client sees the
        // connection end. The application may react at once on another connection. If that one
        // redirects its `CLIENT TRACKING` invalidations here, it must find the redirect broken.
        self.client.close_mailbox();
        while *ended != CloseReason::Output && !self.is_broken && !self.outbox.is_empty() {
            let sent = self.outbox.sent();
            let written = poll_fn(|context| self.outbox.poll_write(&mut self.stream, context));
            let done = within(limits::OUTPUT_STALL, written).await;
            let count = self.outbox.sent() - sent;
            self.server.metrics.bytes_sent.increment(count);
            self.server.stats.count_bytes(0, count);
            if done.is_some() || count == 0 {
                return;
            }
        }
    }

    fn report_idle(&self) -> CloseReason {
        self.server.metrics.rejected_idle.increment(1);
        CloseReason::Idle
    }

    /// Counts and logs a client that does not read its replies.
    fn report_unread(&self) -> CloseReason {
        self.server.metrics.rejected_output.increment(1);
        let waiting = self.outbox.len();
        log::warn!(from = %self.client.endpoints().remote(), waiting, "client closed: it does not read its replies");
        CloseReason::Output
    }

    /// Removes the first `consumed` bytes of the input. The rest begins with a request.
    pub(super) fn consume_input(&mut self, consumed: usize) {
        if consumed == self.input.len() {
            self.input.clear();
            self.needed = 1;
        } else {
            self.input.drain(..consumed);
        }
        buffer_pool::release(&mut self.input);
        if self.input.capacity() > BUFFER_KEPT_MAX && self.input.len() < self.read_size {
            self.input.shrink_to(self.read_size);
        }
    }
}

/// Returns the space to add after `length` bytes of input whose last value lacks `missing` bytes.
fn input_growth(length: usize, missing: usize, read_size: usize) -> usize {
    let advance = length.saturating_mul(ADVANCE_FACTOR).clamp(ADVANCE_MIN, ADVANCE_MAX);
    if missing <= advance.max(length) {
        // Arguments after the value, such as an expiry, must not make the buffer grow again.
        missing + read_size
    } else {
        length.max(limits::READ_SIZE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the bytes that growing copies for a value of `size` bytes and an argument after it.
    fn copied(size: usize) -> usize {
        let grow = |length: &usize| {
            Some(length + input_growth(*length, size.saturating_sub(*length), 1024))
        };
        std::iter::successors(Some(1024), grow).take_while(|length| *length < size + 20).sum()
    }

    #[test]
    fn little_of_a_page_is_copied_while_it_arrives() {
        assert_eq!(copied(100_000), 1024);
        assert!(copied(1_000_000) < 70_000);
        assert!(copied(100_000_000) < 200_000_000);
    }

    #[test]
    fn a_declared_length_alone_takes_little_memory() {
        for missing in [100_000, 1_000_000, 500_000_000] {
            assert!(input_growth(30, missing, 1024) <= ADVANCE_MIN);
        }
    }
}
