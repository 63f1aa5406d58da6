//! The loop of one connection: read, run every complete request, write, and repeat. While the
//! client is not reading its replies, reading and running continue up to a limit.
//!
//! A batch is the input of one read, up to a limit. Its requests are parsed in groups, so that the
//! store entries of a group can be prefetched together. Requests start in order:
//!
//! - A reply in flight does not delay later requests.
//! - A command over the whole keyspace waits for all earlier commands, and later ones wait for it.
//! - Commands on a common slot are ordered by `cluster::CommandOrder`.
//!
//! All replies of the batch are then sent in one write.
//!
//! In reading order:
//!
//! - `io` reads from the socket and writes to it, and `requests` parses the input.
//! - `barrier` decides which requests wait for earlier replies.
//! - `dispatch` runs one request with the state in `context`; `transaction` runs `MULTI`, `EXEC`
//!   and `WATCH`; `redirects` decides when to answer `MOVED`.
//! - `replies` puts the replies in order, and `outbox` holds them until they are written.
//! - `signals` has the other events that wake a connection.
//! - `close_reason` and `linger` end it.

mod barrier;
pub(super) mod close_reason;
mod context;
mod dispatch;
mod io;
pub(super) mod linger;
mod outbox;
mod redirects;
mod replies;
mod requests;
mod signals;
mod transaction;

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::command::{Flags, Row, Runs};
use crate::limits;
use crate::metrics::UnderWay;
use crate::pubsub::Mail;
use crate::resp::{Args, Encoder, ProtocolError, errors, is_null};
use crate::runtime::tasks::{self, BoxFuture};
use crate::server::auth::permission::{admit, renew};
use crate::server::clients::Client;
use crate::server::commands::context::After;
use crate::server::connection::barrier::Barrier;
use crate::server::connection::close_reason::Ended;
use crate::server::connection::context::{Blocked, Parts, Readings};
use crate::server::connection::dispatch::is_long;
use crate::server::connection::io::Exchange;
use crate::server::connection::redirects::Redirects;
use crate::server::connection::replies::{OutputLimitExceeded, Replies};
use crate::server::connection::requests::{Ahead, Requests, Stop, is_attack, request_limits};
use crate::server::connection::signals::{has_mail, told};
use crate::server::session::Session;
use crate::server::stats::{BatchCounts, Route};
use crate::server::{Awaited, Backend, Bundles, Port, Server, Turns};
use crate::types::Instant;

/// The next step after a batch.
#[derive(Debug, PartialEq, Eq)]
// RENAME Next NextStep
enum Next {
    /// Read more input: all complete requests have run.
    Read,
    /// Run the next batch.
    Run,
    /// Write the replies so far, then run the next batch.
    Write,
    /// Wait for a blocking command.
    Wait,
    /// Write the replies, then close the connection.
    End(Ended),
}

/// The extent to which a group of requests has run.
#[derive(Debug, PartialEq, Eq)]
// RENAME Ran GroupProgress
enum Ran {
    /// All requests have run.
    All,
    /// The requests before this input offset have run.
    UpTo(usize),
    /// The requests before this input offset have run, and their replies must be written before the
    /// next one runs.
    // RENAME Until WriteFirst
    Until(usize),
    /// The connection must close.
    End(Ended),
}

/// The client of a connection, and the port and time of its arrival.
pub(super) struct Origin {
    pub(super) client: Arc<Client>,
    pub(super) port: Port,
    /// The node's stall count from before the connection was made.
    // RENAME stops stalls
    pub(super) stops: u64,
}

/// A client connection and all of its state.
pub(super) struct Connection<'a, B, S> {
    server: &'a Server,
    backend: &'a B,
    client: Arc<Client>,
    port: Port,
    io: Exchange<'a, S>,
    session: Session,
    requests: Requests,
    replies: Replies,
    /// The order of the commands on keys that are in flight.
    // RENAME turns order
    turns: Arc<Turns>,
    /// The start time of the current batch.
    // RENAME began batch_start
    began: Instant,
    /// Commands for other nodes, which are sent when the connection awaits its replies.
    bundles: Bundles,
    barrier: Barrier,
    /// The limit of replies in flight: as many as fit the client's output buffer if they are as
    /// large as the last ones.
    // RENAME under_way_max in_flight_max
    under_way_max: usize,
    /// The node's stall count from before the connection was made.
    // RENAME stops stalls
    stops: u64,
    readings: Readings,
    redirects: Redirects,
    counts: BatchCounts,
    blocked: Option<Blocked>,
}

impl<'a, B: Backend, S: AsyncRead + AsyncWrite + Unpin> Connection<'a, B, S> {
    pub(super) fn new(
        server: &'a Server,
        backend: &'a B,
        Origin { client, port, stops }: Origin,
        stream: S,
    ) -> Self {
        let session = Session::new(&server.live());
        if session.authenticated {
            client.show(|shown| shown.user = Some(session.user.name().to_owned()));
        }
        Self {
            server,
            backend,
            port,
            io: Exchange::new(server, &client, stream),
            requests: Requests::new(request_limits(server, &session)),
            session,
            replies: Replies::default(),
            client,
            turns: Arc::default(),
            began: server.clock.now(),
            bundles: Bundles::default(),
            barrier: Barrier::default(),
            under_way_max: limits::UNDER_WAY_FIRST,
            stops,
            readings: Readings::default(),
            redirects: Redirects::default(),
            counts: BatchCounts::default(),
            blocked: None,
        }
    }

    pub(super) async fn run(self) -> Ended {
        let client = Arc::clone(&self.client);
        tokio::select! {
            biased;
            () = client.dropped() => Ended::Memory,
            ended = self.serve() => ended,
        }
    }

    /// Runs requests as long as the client reads their replies or the output buffer has capacity.
    /// Reading continues meanwhile, because many clients write a whole pipeline before they read.
    async fn serve(mut self) -> Ended {
        let client = Arc::clone(&self.client);
        // RENAME told closed
        let told = client.closed();
        tokio::pin!(told);
        let mut next = Next::Read;
        loop {
            while next == Next::Run && !self.io.is_blocked() {
                if self.send_mail().is_err() {
                    return Ended::Output;
                }
                self.server.buffers_have_room().await;
                next = self.batch().await;
                self.replies.leave(&mut self.io.outbox);
                self.note_held(0);
                if next == Next::Run {
                    // Let peers and other clients run on this thread.
                    tokio::task::yield_now().await;
                } else if next == Next::Read && self.io.outbox.len() <= limits::REPLIES_HELD_MAX {
                    // Let the other ready connections run first. Then their replies are written
                    // back to back, and a client with many connections is woken only once.
                    tasks::requeue().await;
                }
                if next != Next::Run && client.is_closing() {
                    next = Next::End(Ended::Told);
                }
            }
            if let Next::End(ended) = next {
                let written = self.io.finish(&ended);
                return tokio::select! {
                    biased;
                    () = written => ended,
                    () = &mut told => Ended::Told,
                };
            }
            if next == Next::Wait {
                if let Err(ended) = self.stay_blocked().await {
                    return ended;
                }
                next = Next::Run;
                continue;
            }
            if self.send_mail().is_err() {
                return Ended::Output;
            }
            let mailbox = self.session.mailbox.clone();
            // While the client is not reading, pause its requests and its pub/sub messages.
            // RENAME is_blocked is_backlogged
            let is_blocked = self.io.is_blocked();
            let waits = next != Next::Read || is_blocked && mailbox.is_some();
            self.io.is_patient = self.session.is_listening;
            let exchanged = tokio::select! {
                biased;
                exchanged = self.io.go_on(waits) => exchanged,
                () = &mut told => return Ended::Told,
                () = has_mail(mailbox.as_deref(), is_blocked) => Ok(()),
            };
            if let Err(ended) = exchanged {
                return ended;
            }
            if next == Next::Write || self.io.input.len() >= self.io.needed {
                next = Next::Run;
            }
        }
    }

    /// Waits for the reply of a blocking command, as long as the client stays connected.
    // RENAME stay_blocked await_blocked_command
    async fn stay_blocked(&mut self) -> Result<(), Ended> {
        let Some(Blocked { mut reply, wanted, bytes }) = self.blocked.take() else { return Ok(()) };
        let client = Arc::clone(&self.client);
        // Set once the command has found no data and starts to wait.
        let mut unblocked = None;
        let mut ended = None;
        let proto = self.session.proto;
        let reply = loop {
            if self.send_mail().is_err() {
                return Err(Ended::Output);
            }
            self.note_held(bytes);
            let mailbox = self.session.mailbox.clone();
            // RENAME is_blocked is_backlogged
            let is_blocked = self.io.is_blocked();
            tokio::select! {
                biased;
                () = client.closed() => return Err(Ended::Told),
                // Check for a disconnect first, so that the command consumes no data in vain.
                ended = self.io.watch() => return Err(ended),
                // Despite `CLIENT UNBLOCK`, a command that is about to get data returns it.
                how = told(&mut unblocked), if ended.is_none() => {
                    ended = Some(how);
                    self.turns.end_wait();
                }
                () = self.turns.wait_begun(), if unblocked.is_none() => {
                    let counted = UnderWay::on(&self.server.metrics.clients_blocked);
                    unblocked = Some((client.block(), counted));
                }
                reply = &mut reply => break reply,
                () = has_mail(mailbox.as_deref(), is_blocked) => {}
            }
        };
        let ended = ended.filter(|_| is_null(&reply));
        let reply = ended.map_or(reply, |how| how.reply(proto));
        if reply.starts_with(b"-") {
            self.server.stats.failed(&reply);
        }
        if wanted {
            self.io.outbox.push(reply);
        }
        Ok(())
    }

    /// Charges the budget for the buffers other than input and output, plus `more` bytes.
    // RENAME note_held charge_buffers
    fn note_held(&mut self, more: usize) {
        let mail = self.session.mailbox.as_ref();
        let mail = mail.map_or(0, |mailbox| mailbox.bytes() + self.client.listening().bytes());
        let queued = self.session.queued_bytes();
        self.io.holds_beside(self.replies.ready.capacity() + queued + mail + more);
    }

    /// Moves pub/sub messages to the outbox unless the client is backlogged. Fails if the mailbox
    /// has overflowed.
    // RENAME send_mail send_messages
    fn send_mail(&mut self) -> Result<(), OutputLimitExceeded> {
        let Some(mailbox) = &self.session.mailbox else { return Ok(()) };
        let most = if self.io.is_blocked() { 0 } else { limits::BATCH_REPLY_BYTES };
        let Mail::Messages(messages) = mailbox.take(most) else {
            self.server.metrics.rejected_output.increment(1);
            let from = self.client.from();
            tracing::warn!(%from, "client closed: it does not read the messages of its channels");
            return Err(OutputLimitExceeded);
        };
        self.io.outbox.push_all(messages);
        self.note_held(0);
        Ok(())
    }

    /// Runs the buffered requests, up to the limits of a batch, and waits for their replies.
    // RENAME batch run_batch
    async fn batch(&mut self) -> Next {
        let began = self.server.clock.now();
        self.began = began;
        let mut consumed = 0;
        let mut last = None;
        let mut next = Next::Run;
        for _group in 0..limits::BATCH_REQUESTS_MAX / limits::READ_AHEAD_MAX {
            let db = self.session.db;
            let input = &self.io.input;
            let (end, stop) = self.requests.read(consumed, input, db, self.backend);
            match self.run_ahead(&mut last).await {
                Ran::All => {
                    consumed = end;
                    next = self.follow(stop);
                }
                Ran::UpTo(reached) => {
                    consumed = reached;
                    self.requests.start_over();
                }
                Ran::Until(reached) => {
                    consumed = reached;
                    self.requests.start_over();
                    next = Next::Write;
                }
                Ran::End(Ended::Output) => return Next::End(Ended::Output),
                Ran::End(ended) => next = Next::End(ended),
            }
            if self.blocked.is_some() {
                next = Next::Wait;
            }
            if next != Next::Run || self.is_full() || last.is_some_and(is_long) || self.is_overdue()
            {
                break;
            }
        }
        self.io.forget_input(consumed);
        if self.await_replies().await.is_err() {
            return Next::End(Ended::Output);
        }
        self.measure_replies();
        if self.replies.late().next().is_some() {
            self.server.log_lock_waits(&self.turns, &self.client);
        }
        for failure in self.replies.late().filter(|reply| reply.first() == Some(&b'-')) {
            self.server.stats.failed(failure);
        }
        if let Some(row) = last {
            let span = self.server.clock.now().saturating_since(began);
            self.server.stats.add(&mut self.counts, span);
            self.client.note(began, row.id.wire());
        }
        next
    }

    /// Returns whether the batch has reached its limit of replies.
    fn is_full(&self) -> bool {
        self.replies.ready.len() >= limits::BATCH_REPLY_BYTES
            || self.replies.under_way() >= self.under_way_max
            || self.turns.len() >= limits::BATCH_PARTS_MAX
    }

    /// Returns whether the batch has occupied the thread for too long.
    fn is_overdue(&self) -> bool {
        self.server.clock.now().saturating_since(self.began) >= limits::BATCH_TIME
    }

    /// Adapts the limit of replies in flight to the size of the awaited replies, which is not known
    /// before they arrive.
    // RENAME measure_replies adapt_in_flight_max
    fn measure_replies(&mut self) {
        let Some(largest) = self.replies.late().map(Bytes::len).max() else { return };
        let limit = self.server.live().config.output_buffer_limit.0 / 4;
        let fit = usize::try_from(limit).unwrap_or(usize::MAX) / largest.max(1);
        self.under_way_max = (self.under_way_max * 4).min(fit).clamp(1, limits::BATCH_REQUESTS_MAX);
    }

    /// Runs the parsed group of requests, and stores the last command that ran in `last`.
    // RENAME run_ahead run_group
    async fn run_ahead(&mut self, last: &mut Option<&'static Row>) -> Ran {
        self.readings = Readings::of(self.server);
        self.renew();
        // RENAME stood_still has_stalled
        let mut stood_still = self.has_stood_still();
        let mut ahead = mem::take(&mut self.requests.ahead);
        let authenticated = self.session.authenticated;
        let mut ran = Ran::All;
        // RENAME one request
        for (at, one) in ahead.iter().enumerate() {
            if ran != Ran::All {
                break;
            }
            let (room, pauses) = (self.has_to_wait(one), self.has_to_pause(one));
            let is_first = self.replies.ready.is_empty() && self.replies.all_at_once();
            if (room.is_some() || pauses || self.may_block(one)) && !is_first {
                // Earlier requests may hold the memory that this one needs. And their replies must
                // not be delayed for as long as this one blocks.
                ran = Ran::Until(one.range.start);
                break;
            }
            if room.is_some() || pauses || self.must_wait(one) {
                if pauses && !self.pause(one).await {
                    return Ran::End(Ended::Told);
                }
                if let Some(room) = room {
                    room.await;
                }
                if self.await_replies().await.is_err() {
                    return Ran::End(Ended::Output);
                }
                self.readings = Readings::of(self.server);
                stood_still = self.has_stood_still();
            }
            if stood_still {
                Encoder::new(&mut self.replies.ready, self.session.proto)
                    .error(errors::STOOD_STILL);
                return Ran::End(Ended::StoodStill);
            }
            let (row, after) = self.start(at, one);
            *last = row.or(*last);
            if row.is_some_and(|row| matches!(row.runs, Runs::Connection | Runs::Node)) {
                // It may have been AUTH, or ACL LOAD.
                self.renew();
            }
            // An authenticated client may send larger requests, so the rest is parsed again.
            let other_limits = self.session.authenticated != authenticated;
            if after == After::Close {
                ran = Ran::End(Ended::Quit);
            } else if other_limits
                || self.blocked.is_some()
                || self.is_full()
                || row.is_some_and(|row| is_long(row) || row.lengthens() && self.is_overdue())
            {
                ran = Ran::UpTo(one.range.end);
            }
        }
        ahead.clear();
        self.requests.ahead = ahead;
        ran
    }

    /// Updates the connection's rights and request limits to the current settings.
    // RENAME renew refresh_rights
    fn renew(&mut self) {
        renew(&mut self.session, self.server, &self.client);
        self.requests.set_limits(request_limits(self.server, &self.session));
    }

    /// Returns whether the node has stalled since the connection was made. If so, its requests may
    /// have waited in the socket or the network during the stall, and the client may have given up
    /// on them.
    // RENAME has_stood_still has_stalled
    fn has_stood_still(&self) -> bool {
        self.backend.wake(self.server.clock.now()) != self.stops
    }

    /// Returns the next step after a group has run completely.
    // RENAME follow next_step
    fn follow(&mut self, stop: Stop) -> Next {
        match stop {
            Stop::Full => Next::Run,
            Stop::Incomplete(needed) => {
                self.io.needed = needed;
                Next::Read
            }
            Stop::Broken(error) => self.refuse(error),
        }
    }

    /// Waits for all replies. If they exceed the output buffer limit, discards them all and fails.
    async fn await_replies(&mut self) -> Result<(), OutputLimitExceeded> {
        self.barrier = Barrier::default();
        if !self.replies.all_at_once() {
            for sent in self.backend.send(&self.bundles) {
                self.replies.wait_for_all(sent);
            }
        }
        let limit = self.server.live().config.output_buffer_limit.0;
        let Self { replies, io, session, .. } = self;
        let queued = session.queued_bytes();
        let all = replies.await_all(limit, |bytes| io.holds_beside(bytes + queued));
        // Each poll may receive large replies, so poll only while the budget has capacity.
        let result = self.server.as_buffers_allow(all).await;
        if result.is_ok() {
            let backend = self.backend;
            let stats = &self.server.stats;
            let proto = self.session.proto;
            let unknown = |awaited: &Awaited| {
                backend.unknown_outcome(awaited, proto).inspect(|text| stats.failed(text))
            };
            self.replies.count(unknown).await;
            self.session.end_transaction(&self.client);
        } else {
            self.server.metrics.rejected_output.increment(1);
            tracing::warn!(from = %self.client.from(), "replies exceed the output buffer's limit");
            self.replies.clear();
        }
        result
    }

    fn refuse(&mut self, error: ProtocolError) -> Next {
        self.server.metrics.rejected_protocol.increment(1);
        let from = self.replies.ready.len();
        Encoder::new(&mut self.replies.ready, self.session.proto).error(error.to_string());
        self.server.stats.failed(self.replies.ready.get(from..).unwrap_or_default());
        Next::End(Ended::Protocol)
    }

    /// Returns whether the request must wait for the replies in flight, because it could otherwise
    /// observe that an earlier request has not finished.
    // RENAME must_wait needs_earlier_replies
    // RENAME one request
    fn must_wait(&self, one: &Ahead) -> bool {
        let is_held = |row| {
            !self.session.is_queueing(row)
                && (self.barrier.holds(row)
                    || self.barrier.is_reference(row, one.args(&self.io.input)))
        };
        !self.replies.all_at_once() && one.row.is_some_and(is_held)
    }

    /// Returns a future to await first if the request needs more transient memory than is
    /// available.
    // RENAME has_to_wait wait_for_memory
    // RENAME one request
    fn has_to_wait(&self, one: &Ahead) -> Option<BoxFuture<'static, ()>> {
        one.row.filter(|row| self.backend.is_busy() && !self.session.is_queueing(row))?;
        self.backend.has_to_wait(&one.args(&self.io.input).collect::<Args<'_>>())
    }

    /// Returns whether the request is a blocking command that runs now, rather than being queued.
    // RENAME one request
    fn may_block(&self, one: &Ahead) -> bool {
        let waits = |row: &&Row| row.flags.has(Flags::BLOCKING);
        one.row.filter(waits).is_some_and(|row| !self.session.is_queueing(row))
    }

    /// Returns whether `CLIENT PAUSE` applies to the request.
    // RENAME has_to_pause is_paused
    // RENAME one request
    fn has_to_pause(&self, one: &Ahead) -> bool {
        let held = |row: &&Row| self.server.pause.holds(row, &*self.server.clock);
        one.row.filter(held).is_some_and(|row| !self.session.is_queueing(row))
    }

    /// Waits until `CLIENT PAUSE` lets the request run. Returns `false` if the connection is closed
    /// first.
    // RENAME pause wait_while_paused
    // RENAME one request
    async fn pause(&mut self, one: &Ahead) -> bool {
        let Some(row) = one.row else { return true };
        tokio::select! {
            biased;
            () = self.client.closed() => false,
            () = self.server.pause.over(row, &*self.server.clock) => true,
        }
    }

    /// Starts the request at index `at` of the group, and adds its reply to `replies`, either
    /// complete or pending.
    // RENAME start start_request
    // RENAME one request
    fn start(&mut self, at: usize, one: &Ahead) -> (Option<&'static Row>, After) {
        let answers = self.session.answers;
        let mut wanted = self.session.answers_next();
        let from = self.replies.ready.len();
        let mut args = Args::new();
        one.args(&self.io.input).for_each(|arg| args.push(arg));
        if is_attack(&args) {
            self.server.refuse_browser(&self.client);
            return (None, After::Close);
        }
        let mut after = After::Continue;
        let admitted = admit(one.row, &args, &self.session, || self.backend.level());
        match admitted {
            Ok(row) if self.session.keeps(row, &args, &mut self.replies.ready) => {
                self.counts.count(row, Route::Local);
                self.readings.end_lap(self.server);
            }
            Ok(row) => {
                let mut parts = Parts {
                    server: self.server,
                    backend: self.backend,
                    client: &self.client,
                    port: self.port,
                    session: &mut self.session,
                    replies: &mut self.replies,
                    turns: &self.turns,
                    readings: &mut self.readings,
                    place: self.requests.place(at),
                    bundles: &self.bundles,
                    redirects: &mut self.redirects,
                    is_alone: one.range == (0..self.io.input.len()),
                    blocked: &mut self.blocked,
                };
                let (route, followed) = parts.run(row, &args, wanted);
                after = followed;
                self.barrier.note(row, &args, route);
                self.counts.count(row, route);
                wanted |= self.session.resumes_answers(answers, row, &args);
            }
            Err(ref refused) => {
                self.readings.end_lap(self.server);
                self.session.refuse(refused, &mut self.replies.ready);
            }
        }
        if let (Some(tracking), None) = (&mut self.session.tracking, &self.session.queue) {
            tracking.end_exception(admitted.as_ref().ok().copied());
        }
        let reply = self.replies.ready.get(from..).unwrap_or_default();
        if reply.first() == Some(&b'-') {
            self.server.stats.failed(reply);
            self.server.stats.command_failed(one.row, admitted.is_err());
        }
        // Subscription confirmations count as messages, so `CLIENT REPLY` does not suppress them.
        let is_message = admitted.as_ref().is_ok_and(|row| row.flags.has(Flags::MESSAGES));
        if !wanted && !is_message || after == After::Silent {
            self.replies.hide(from);
        }
        (admitted.ok(), after)
    }
}
