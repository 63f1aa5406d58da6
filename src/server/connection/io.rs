//! The socket of one connection, with its buffers of unprocessed requests and unsent replies.
//!
//! Reading continues, up to a limit, while the client is not reading its replies: many clients
//! write a whole pipeline before they read.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use crate::limits;
use crate::runtime::clock::within;
use crate::server::Server;
use crate::server::buffers::Held;
use crate::server::clients::Client;
use crate::server::connection::close_reason::Ended;
use crate::server::connection::outbox::Outbox;

/// A stream with its input and output buffers.
// RENAME Exchange ConnectionIo
pub(super) struct Exchange<'a, S> {
    server: &'a Server,
    client: Arc<Client>,
    stream: S,
    /// The received bytes that have not been processed.
    pub(super) input: Vec<u8>,
    /// The input length that is needed before parsing can make progress.
    pub(super) needed: usize,
    /// The unsent replies.
    pub(super) outbox: Outbox,
    // RENAME room read_size
    room: usize,
    /// Whether the client has sent its last request.
    is_half_closed: bool,
    /// Whether the idle timeout is disabled.
    // RENAME is_patient may_idle
    pub(super) is_patient: bool,
    /// This connection's share of the budget for client buffers.
    // RENAME held buffer_charge
    held: Held<'a>,
    /// The size of the connection's other buffers, in bytes.
    // RENAME beside other_bytes
    beside: usize,
}

impl<'a, S: AsyncRead + AsyncWrite + Unpin> Exchange<'a, S> {
    pub(super) fn new(server: &'a Server, client: &Arc<Client>, stream: S) -> Self {
        Self {
            server,
            client: Arc::clone(client),
            stream,
            input: Vec::new(),
            needed: 1,
            outbox: Outbox::default(),
            room: limits::READ_SIZE_MIN,
            is_half_closed: false,
            is_patient: false,
            held: Held::new(server, Arc::clone(client)),
            beside: 0,
        }
    }

    /// Returns whether so many replies are unsent that no more requests are run. If the client
    /// keeps sending, its requests keep running up to half the output buffer limit: it may read
    /// only after it has sent everything.
    // RENAME is_blocked is_backlogged
    pub(super) fn is_blocked(&self) -> bool {
        let waiting = self.outbox.len();
        waiting >= limits::BATCH_REPLY_BYTES
            && (self.input.len() < limits::INPUT_AHEAD
                || waiting as u64 >= self.server.live().config.output_buffer_limit.0 / 2)
    }

    /// Sets the size of the connection's other buffers, and updates the budget.
    // RENAME holds_beside set_other_bytes
    pub(super) fn holds_beside(&mut self, bytes: usize) {
        self.beside = bytes;
        self.charge(0);
    }

    /// Charges the budget for all buffers of the connection, plus `more` bytes about to be
    /// allocated.
    fn charge(&mut self, more: usize) {
        self.held.set(self.input.capacity() + self.outbox.held() + self.beside + more);
    }

    /// Writes and reads until there is work to do: more input or, if requests are `waiting`,
    /// capacity for their replies.
    // RENAME go_on wait_for_work
    pub(super) async fn go_on(&mut self, waiting: bool) -> Result<(), Ended> {
        if !waiting || self.input.len() < limits::INPUT_AHEAD {
            self.server.buffers_have_room().await;
            self.make_room();
        }
        let at_once = poll_fn(|context| Poll::Ready(self.poll_exchange(waiting, context))).await;
        if let Poll::Ready(done) = at_once {
            return done;
        }
        let idle = self.server.live().config.idle_timeout;
        let idle = if self.is_patient { Duration::ZERO } else { idle };
        loop {
            let sent = self.outbox.sent();
            let writes = !self.outbox.is_empty();
            // RENAME patience timeout
            let patience = match idle {
                Duration::ZERO if !writes => None,
                Duration::ZERO => Some(limits::OUTPUT_STALL),
                idle if writes => Some(idle.min(limits::OUTPUT_STALL)),
                idle => Some(idle),
            };
            let exchanged = poll_fn(|context| self.poll_exchange(waiting, context));
            // RENAME patience timeout
            let Some(patience) = patience else { return exchanged.await };
            if let Some(done) = within(patience, exchanged).await {
                return done;
            }
            if writes && self.outbox.sent() != sent {
                continue;
            }
            return Err(if writes { self.unread() } else { self.idle() });
        }
    }

    fn poll_exchange(
        &mut self,
        waiting: bool,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Ended>> {
        if self.is_broken(context) {
            return Poll::Ready(Err(Ended::ByClient));
        }
        if waiting && !self.is_blocked() {
            return Poll::Ready(Ok(()));
        }
        if self.is_half_closed && !waiting && self.outbox.is_empty() {
            return Poll::Ready(Err(Ended::ByClient));
        }
        if self.is_half_closed || (waiting && self.input.len() >= limits::INPUT_AHEAD) {
            return Poll::Pending;
        }
        match ready!(self.poll_read(context)) {
            // A client that has closed its sending side may still read the replies.
            Ok(0) if waiting || !self.outbox.is_empty() => {
                self.is_half_closed = true;
                Poll::Pending
            }
            Ok(0) | Err(_) => Poll::Ready(Err(Ended::ByClient)),
            Ok(_) => Poll::Ready(Ok(())),
        }
    }

    /// Writes as much as the socket accepts. Returns `true` if the connection is broken.
    // RENAME is_broken write_fails
    fn is_broken(&mut self, context: &mut Context<'_>) -> bool {
        if self.outbox.is_empty() {
            return false;
        }
        let sent = self.outbox.sent();
        let written = self.outbox.poll_write(&mut self.stream, context);
        let sent = self.outbox.sent() - sent;
        self.server.metrics.bytes_sent.increment(sent);
        self.server.stats.carried(0, sent);
        if self.outbox.is_empty() {
            self.charge(0);
        }
        matches!(written, Poll::Ready(Err(_)))
    }

    /// Reads into the reserved capacity of the input buffer.
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<std::io::Result<usize>> {
        // RENAME room capacity
        let room = self.input.capacity() - self.input.len();
        let read = pin!(self.stream.read_buf(&mut self.input));
        let length = ready!(read.poll(context))?;
        self.server.metrics.bytes_received.increment(length as u64);
        self.server.stats.carried(length as u64, 0);
        if length == room {
            self.room = (self.room * 2).min(limits::READ_SIZE_MAX);
        }
        Poll::Ready(Ok(length))
    }

    /// Writes, and reads ahead up to a limit, until the client disconnects. A half-closed
    /// connection counts as disconnected.
    // RENAME watch wait_for_disconnect
    pub(super) async fn watch(&mut self) -> Ended {
        loop {
            let reads = self.input.len() < limits::INPUT_AHEAD;
            if reads {
                self.server.buffers_have_room().await;
                self.make_room();
            }
            let read = poll_fn(|context| {
                if self.is_broken(context) || self.is_half_closed {
                    return Poll::Ready(Ok(0));
                }
                if reads { self.poll_read(context) } else { Poll::Pending }
            });
            if !matches!(read.await, Ok(1..)) {
                return Ended::ByClient;
            }
        }
    }

    /// Reserves capacity for the next read. For a request of known length, the buffer does not grow
    /// much beyond that length.
    // RENAME make_room reserve_input
    fn make_room(&mut self) {
        let length = self.input.len();
        let capacity = self.input.capacity();
        let missing = self.needed.saturating_sub(length);
        // RENAME room read_size
        let room = self.room.max(missing.min(limits::READ_SIZE_MAX));
        if capacity - length >= room {
            return;
        }
        // Double the buffer, so that a long request is not copied on every read.
        let more = room.max(length.min(missing));
        self.charge(length + more);
        self.input.reserve_exact(more);
        self.charge(0);
    }

    /// Writes the remaining replies, as long as the client keeps reading.
    pub(super) async fn finish(&mut self, ended: &Ended) {
        while *ended != Ended::Output && !self.outbox.is_empty() {
            let sent = self.outbox.sent();
            let written = poll_fn(|context| self.outbox.poll_write(&mut self.stream, context));
            let done = within(limits::OUTPUT_STALL, written).await;
            let count = self.outbox.sent() - sent;
            self.server.metrics.bytes_sent.increment(count);
            self.server.stats.carried(0, count);
            if done.is_some() || count == 0 {
                return;
            }
        }
    }

    // RENAME idle report_idle
    fn idle(&self) -> Ended {
        self.server.metrics.rejected_idle.increment(1);
        Ended::Idle
    }

    /// Counts and logs a client that does not read its replies.
    // RENAME unread report_unread
    fn unread(&self) -> Ended {
        self.server.metrics.rejected_output.increment(1);
        let waiting = self.outbox.len();
        tracing::warn!(from = %self.client.from(), waiting, "client closed: it does not read its replies");
        Ended::Output
    }

    /// Removes the first `consumed` bytes of the input. The rest begins with a request.
    // RENAME forget_input consume_input
    pub(super) fn forget_input(&mut self, consumed: usize) {
        if consumed == self.input.len() {
            self.input.clear();
            self.needed = 1;
        } else {
            self.input.drain(..consumed);
        }
        if self.input.capacity() > limits::BUFFER_KEPT_MAX && self.input.len() < self.room {
            self.input.shrink_to(self.room);
        }
    }
}
