//! The bytes of one connection: requests that were read and have not run, and replies that the
//! client has not taken. While it does not take them more is read, within bounds: many clients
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
use crate::server::connection::Ended;
use crate::server::connection::outbox::Outbox;

/// A stream with what was read of it, and what it is to take.
pub(in crate::server) struct Exchange<'a, S> {
    server: &'a Server,
    client: Arc<Client>,
    stream: S,
    /// What was read and has not run.
    pub(in crate::server) input: Vec<u8>,
    /// Bytes the input must hold before parsing makes sense.
    pub(in crate::server) needed: usize,
    /// Replies that the client has not taken yet.
    pub(in crate::server) outbox: Outbox,
    room: usize,
    /// Whether the client has sent its last request.
    is_half_closed: bool,
    /// Whether it may send nothing for any time.
    pub(in crate::server) is_patient: bool,
    /// What the others are told of the connection's buffers.
    held: Held<'a>,
    /// Bytes of buffers that are kept elsewhere.
    beside: usize,
}

impl<'a, S: AsyncRead + AsyncWrite + Unpin> Exchange<'a, S> {
    pub(in crate::server) fn new(server: &'a Server, client: &Arc<Client>, stream: S) -> Self {
        Self {
            server,
            client: Arc::clone(client),
            stream,
            input: Vec::new(),
            needed: 1,
            outbox: Outbox::default(),
            room: limits::READ_ROOM.0,
            is_half_closed: false,
            is_patient: false,
            held: Held::new(server, Arc::clone(client)),
            beside: 0,
        }
    }

    /// Whether the client has let so many replies pile up that none of its requests is run. One
    /// that goes on sending is run further, up to the limit: it may read only when it has sent
    /// everything.
    pub(in crate::server) fn is_blocked(&self) -> bool {
        let waiting = self.outbox.len();
        waiting >= limits::BATCH_REPLY_BYTES
            && (self.input.len() < limits::INPUT_AHEAD
                || waiting as u64 >= self.server.live().config.output_buffer_limit.0 / 2)
    }

    /// Notes how much the connection holds beside these buffers.
    pub(in crate::server) fn holds_beside(&mut self, bytes: usize) {
        self.beside = bytes;
        self.charge(0);
    }

    /// Tells the others what the connection holds, and will hold once it has `more`.
    fn charge(&mut self, more: usize) {
        self.held.set(self.input.capacity() + self.outbox.held() + self.beside + more);
    }

    /// Writes what the client takes, and reads more, until there is something to run: more input,
    /// or room for the replies of requests that are `waiting`.
    pub(in crate::server) async fn go_on(&mut self, waiting: bool) -> Result<(), Ended> {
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
            let (sent, writes) = (self.outbox.sent(), !self.outbox.is_empty());
            let patience = match idle {
                Duration::ZERO if !writes => None,
                Duration::ZERO => Some(limits::OUTPUT_STALL),
                idle if writes => Some(idle.min(limits::OUTPUT_STALL)),
                idle => Some(idle),
            };
            let exchanged = poll_fn(|context| self.poll_exchange(waiting, context));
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
            // Whoever has sent its last request may still read the replies.
            Ok(0) if waiting || !self.outbox.is_empty() => {
                self.is_half_closed = true;
                Poll::Pending
            }
            Ok(0) | Err(_) => Poll::Ready(Err(Ended::ByClient)),
            Ok(_) => Poll::Ready(Ok(())),
        }
    }

    /// Writes what the client takes; tells whether the connection is broken.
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

    /// Reads into the room that was made.
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<std::io::Result<usize>> {
        let room = self.input.capacity() - self.input.len();
        let read = pin!(self.stream.read_buf(&mut self.input));
        let length = ready!(read.poll(context))?;
        self.server.metrics.bytes_received.increment(length as u64);
        self.server.stats.carried(length as u64, 0);
        if length == room {
            self.room = (self.room * 2).min(limits::READ_ROOM.1);
        }
        Poll::Ready(Ok(length))
    }

    /// Writes what the client takes, and reads ahead within bounds, until the client is gone: one
    /// that has sent its last request counts as such.
    pub(in crate::server) async fn watch(&mut self) -> Ended {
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

    /// Makes room for the next read. A request whose length is known gets no more than that.
    fn make_room(&mut self) {
        let (length, capacity) = (self.input.len(), self.input.capacity());
        let missing = self.needed.saturating_sub(length);
        let room = self.room.max(missing.min(limits::READ_ROOM.1));
        if capacity - length >= room {
            return;
        }
        // Twice as much as before, so that a long request is not moved with every read.
        let more = room.max(length.min(missing));
        self.charge(length + more);
        self.input.reserve_exact(more);
        self.charge(0);
    }

    /// Writes the last replies, as long as the client takes them.
    pub(in crate::server) async fn finish(&mut self, ended: &Ended) {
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

    fn idle(&self) -> Ended {
        self.server.metrics.rejected_idle.increment(1);
        Ended::Idle
    }

    /// The client does not read its replies.
    fn unread(&self) -> Ended {
        self.server.metrics.rejected_output.increment(1);
        let waiting = self.outbox.len();
        tracing::warn!(from = %self.client.from(), waiting, "client closed: it does not read its replies");
        Ended::Output
    }

    /// Takes away what was read. What remains is the start of a request.
    pub(in crate::server) fn forget_input(&mut self, consumed: usize) {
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
