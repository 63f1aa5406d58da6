//! The loop of one connection: read, run every complete request, write, and repeat. If the client
//! does not read its replies, the connection keeps reading and running requests until the unsent
//! replies reach a limit. At that limit the client is *backlogged*, and its requests pause.
//!
//! A *batch* is the buffered requests that run before the connection waits for their replies. Its
//! number of requests, its replies and its duration are limited. Its requests are parsed several at
//! a time, as a read-ahead, so that their store entries can be prefetched together. Requests start
//! in order, and usually while earlier replies are still in flight.
//!
//! All replies of the batch are then sent in one write, unless they are unexpectedly large.
//!
//! Once a batch waits for other nodes, each further read-ahead needs a share of the node's
//! *pipeline window*. Without one the batch ends, and the connection reads nothing until its
//! replies arrive. The first read-ahead needs no share, so no client waits for the window.
//!
//! In reading order:
//!
//! - `io` reads from the socket and writes to it, and `requests` parses the input.
//! - `wait` chooses what a request waits for, given the requests in flight that `barrier` records.

//! - `dispatch` runs one request with the state in `context`; `transaction` runs `MULTI`, `EXEC`
//!   and `WATCH`; `redirects` decides when to answer `MOVED`.
//! - `replies` puts the replies in order, and `outbox` holds them until they are written. `review`
//!   extracts hits, misses and script traces from them.
//! - `arrival` waits for the replies in flight, and `long_replies` for memory. `rights` rechecks
//!   the requests that wait.
//! - `timing` measures commands for the slow log.
//! - `signals` has the other events that wake a connection.
//! - `close_reason` and `linger` end it.

mod arrival;
mod barrier;
pub(super) mod close_reason;
mod context;
mod dispatch;

mod io;
pub(super) mod linger;
mod long_replies;
mod outbox;
mod redirects;
mod replies;
mod requests;
mod review;
mod rights;
mod signals;
mod timing;
mod transaction;
mod wait;

use std::future::poll_fn;
use std::mem;
use std::num::NonZeroU64;
use std::pin::pin;
use std::sync::Arc;

use chickadee_base::limits::READ_AHEAD_MAX;
use chickadee_base::log;
use chickadee_base::resp::{Args, Encoder, ProtocolError, errors, is_null};
use chickadee_base::types::Instant;
use chickadee_cluster::{OperationOutcome, Pipelining, outcome_of};

use chickadee_command::{CommandSpec, Flags, Runs};
use chickadee_peer::limits::BATCH_TIME;
use chickadee_pubsub::Mail;
use chickadee_system::metrics::GaugeGuard;
use chickadee_system::runtime::tasks;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::SemaphorePermit;

use crate::auth::permission::{
    Rejection, admit, admit_before_join, admit_in_minority, refresh_rights,
};
use crate::backend::RequestClass;
use crate::clients::Client;
use crate::commands::context::AfterCommand;
use crate::connection::barrier::Barrier;
use crate::connection::close_reason::CloseReason;
use crate::connection::context::{BlockedCommand, Readings, RequestContext};
use crate::connection::dispatch::ends_batch;

use crate::connection::io::ConnectionIo;
use crate::connection::long_replies::ReplyForecast;
use crate::connection::redirects::Redirects;
use crate::connection::replies::{OutputLimitExceeded, Replies};
use crate::connection::requests::{ParsedRequest, ReadAheadEnd, Requests, is_http, request_limits};
use crate::connection::signals::{messages_arrived, reloaded, unblock_requested, until_messages};
use crate::connection::wait::Wait;
use crate::limits;
use crate::lookups::Read;
use crate::session::Session;
use crate::stats::{BatchCounts, ReplyAuthor, Route};
use crate::{Backend, Bundles, ConnectionState, Port, Server};

/// The next step after a batch.
#[derive(Debug, PartialEq, Eq)]
enum NextStep {
    /// Read more input: all complete requests have run.
    Read,
    /// Run the next batch.
    Run,
    /// Write the replies so far, then run the next batch.
    Write,
    /// Wait for a blocking command.
    Wait,
    /// Write the replies, then close the connection.
    End(CloseReason),
}

/// The extent to which a read-ahead has run.
#[derive(Debug, PartialEq, Eq)]
enum ReadAheadProgress {
    /// All requests have run.
    All,
    /// The requests before this input offset have run.
    UpTo(usize),
    /// The requests before this input offset have run, and their replies must be written before the
    /// next one runs.
    WriteFirst(usize),
    /// The connection must close.
    End(CloseReason),
}

/// The client of a connection, its port, and the node's stall count when it connected.
pub(super) struct Origin {
    pub(super) client: Arc<Client>,
    pub(super) port: Port,
    /// The number of times that the node had stalled before the connection was made.
    pub(super) stalls: u64,
}

/// A client connection and all of its state.
pub(super) struct Connection<'a, B, S> {
    server: &'a Server,
    backend: &'a B,
    client: Arc<Client>,
    port: Port,
    io: ConnectionIo<'a, S>,
    session: Session,
    requests: Requests,
    replies: Replies,
    /// The state that the connection shares with its commands in flight.
    shared: Arc<ConnectionState>,
    /// The start time of the current batch.
    batch_start: Instant,
    /// The number of the current batch.
    batch: NonZeroU64,
    /// Whether the current batch has waited for a reply or an acknowledgement.
    has_waited: bool,
    /// Whether any batch has waited since the lists of commands in flight were last shrunk.
    has_used_lists: bool,
    /// Commands for other nodes, which are sent when the connection awaits its replies.
    bundles: Bundles,
    barrier: Barrier,
    /// Whether the commands of the current batch take effect in their order, whatever their slots.
    is_ordered: bool,
    /// The same for the next batch.
    is_order_wanted: bool,
    /// The limit of replies in flight: at most as many as fit in `Server::awaited_bytes_max`, if
    /// they have the mean size of those that the last batch awaited.
    in_flight_max: usize,
    forecast: ReplyForecast,
    /// The number of times that the node had stalled before the connection was made.
    stalls: u64,
    /// The number of reloads that the rights and the request limits reflect.
    reloads: u64,
    readings: Readings,
    redirects: Redirects,
    counts: BatchCounts,
    blocked: Option<BlockedCommand>,
}

impl<'a, B: Backend, S: AsyncRead + AsyncWrite + Unpin> Connection<'a, B, S> {
    pub(super) fn new(
        server: &'a Server,
        backend: &'a B,
        Origin { client, port, stalls: stops }: Origin,
        stream: S,
    ) -> Self {
        let mut session = Session::new(&server.live());
        session.is_sentinel = client.entrance().sentinel;
        if session.authenticated {
            client.update_info(|shown| shown.user = Some(session.user.name().to_owned()));
        }
        Self {
            server,
            backend,
            port,
            io: ConnectionIo::new(server, &client, stream),
            requests: Requests::new(request_limits(server, &session)),
            session,
            replies: Replies::default(),
            bundles: server.timed_bundles(&client),
            client,
            shared: Arc::default(),
            batch_start: server.clock.now(),
            batch: NonZeroU64::MIN,
            has_waited: false,
            has_used_lists: false,
            barrier: Barrier::default(),
            is_ordered: false,
            is_order_wanted: false,
            in_flight_max: limits::IN_FLIGHT_INITIAL,
            forecast: ReplyForecast::default(),
            stalls: stops,
            reloads: 0,
            readings: Readings::default(),
            redirects: Redirects::default(),
            counts: BatchCounts::default(),
            blocked: None,
        }
    }

    pub(super) async fn run(mut self) -> CloseReason {
        self.refresh_write_order();
        let client = Arc::clone(&self.client);
        let ended = client.unless_aborted(pin!(self.serve())).await;
        client.close_mailbox();
        ended.unwrap_or(CloseReason::Memory)
    }

    /// Serves the connection until it ends. Requests run unless the client is backlogged. Input is
    /// read even while replies are unsent, because many clients write a whole pipeline before they
    /// read.
    async fn serve(&mut self) -> CloseReason {
        let client = Arc::clone(&self.client);
        let mut next = NextStep::Read;
        loop {
            while next == NextStep::Run && !self.io.is_backlogged() {
                if self.send_messages().is_err() {
                    return CloseReason::Output;
                }
                if self.server.is_over_budget() {
                    self.in_flight_max = 1;
                    self.server.wait_for_buffer_capacity().await;
                }
                self.begin_batch();
                next = self.run_batch().await;
                self.end_batch(&next);
                if next == NextStep::Run {
                    // Let peers and other clients run on this thread.
                    tokio::task::yield_now().await;
                } else if next == NextStep::Read && self.holds_replies() {
                    tasks::requeue().await;
                }
                if next != NextStep::Run && client.is_closing() {
                    next = NextStep::End(CloseReason::ByNode);
                }
            }
            if let NextStep::End(ended) = next {
                return self.finish(ended).await;
            }
            if next == NextStep::Wait {
                if let Err(ended) = self.await_blocked_command().await {
                    return ended;
                }
                next = NextStep::Run;
                continue;
            }
            if self.send_messages().is_err() {
                return CloseReason::Output;
            }
            let mailbox = self.session.mailbox.as_deref();
            // While the client is backlogged, pause its requests and its pub/sub messages.
            let is_backlogged = mailbox.is_some() && self.io.is_backlogged();
            let waits = next != NextStep::Read || is_backlogged;
            let is_listener = self.session.is_subscribed || self.session.monitor.is_some();
            while !self.io.try_begin_wait(waits, is_listener) {
                tokio::task::yield_now().await;
            }
            let work = poll_fn(|context| self.io.poll_work(waits, context));
            let exchanged = if mailbox.is_none() {
                work.await
            } else {
                let reloaded = reloaded(self.server, self.reloads);
                until_messages(work, mailbox, is_backlogged, reloaded).await.unwrap_or(Ok(()))
            };
            if let Err(ended) = exchanged {
                return ended;
            }
            if next == NextStep::Write || self.io.input.len() >= self.io.needed {
                next = NextStep::Run;
            }
        }
    }

    /// Writes the remaining replies, unless the node closes the connection first.
    async fn finish(&mut self, ended: CloseReason) -> CloseReason {
        let written = self.io.finish(&ended);
        tokio::select! {
            biased;
            () = written => ended,
            () = self.client.closed() => CloseReason::ByNode,
        }
    }

    #[inline]
    fn begin_batch(&mut self) {
        self.replies.begin_batch(&mut self.io.outbox);
        self.is_ordered = self.is_order_wanted;
        self.batch = self.batch.saturating_add(1);
        self.client.set_batch(Some(self.batch));
    }

    /// Queues the replies of a batch. Frees its memory, unless another one follows at once.
    #[inline]
    fn end_batch(&mut self, next: &NextStep) {
        self.client.set_batch(None);
        self.replies.move_to(&mut self.io.outbox);
        self.has_used_lists |= self.has_waited;
        if self.has_used_lists && *next != NextStep::Run {
            self.has_used_lists = false;
            self.requests.shrink();
            self.replies.shrink();
            self.shared.shrink();
            self.bundles.shrink();
        }
        self.charge_buffers(0);
    }

    /// Returns whether the other ready connections run before the replies are written. All replies
    /// then leave back to back, and a client with many connections is woken only once. Connections
    /// that have waited for a peer resume together anyway.
    const fn holds_replies(&self) -> bool {
        !self.has_waited && self.io.outbox.len() <= limits::REPLIES_HELD_MAX
    }

    /// Waits for the reply of a blocking command. If its client has gone, the command may finish
    /// its first attempt, but the connection ends instead of waiting for data.
    async fn await_blocked_command(&mut self) -> Result<(), CloseReason> {
        let Some(mut blocked) = self.blocked.take() else { return Ok(()) };
        let BlockedCommand { may_wait, bytes, .. } = blocked;
        let client = Arc::clone(&self.client);
        // Set once the command has found no data and starts to wait.
        let mut unblocked = None;
        let mut ended = None;
        let mut has_gone = false;
        let reply = loop {
            if self.send_messages().is_err() {
                return Err(CloseReason::Output);
            }
            self.recheck_blocked(&mut blocked.rights);
            self.charge_buffers(bytes);
            let mailbox = self.session.mailbox.clone();
            let is_backlogged = self.io.is_backlogged();
            tokio::select! {
                biased;
                () = client.closed() => return Err(CloseReason::ByNode),
                // Check the rights before the reply, whose poll may start an attempt.
                () = reloaded(self.server, self.reloads) => {}
                () = self.shared.until_blocked(), if unblocked.is_none() => {
                    let counted = GaugeGuard::new(&self.server.metrics.clients_blocked);
                    unblocked = Some((client.block(), counted));
                }
                // Check for a disconnect before the reply, so that the command does not take later
                // data, such as a list element, for a client that has gone.
                ended = self.io.wait_for_disconnect(), if !has_gone => {
                    if unblocked.is_some() || may_wait && self.has_given_up() {
                        return Err(ended);
                    }
                    has_gone = true;
                    self.shared.unblock();
                }
                // Keep waiting for the reply after `CLIENT UNBLOCK`: if the command is about to get
                // data, the client must still receive that data.
                how = unblock_requested(&mut unblocked), if ended.is_none() => {
                    ended = Some(how);
                    self.shared.unblock();
                }
                reply = &mut blocked.reply => break reply,
                () = messages_arrived(mailbox.as_deref(), is_backlogged) => {}
            }
        };
        let BlockedCommand { spec, wanted, written, stopwatch, rights, .. } = blocked;
        stopwatch.stop(self.shared.take_resumed(), self.server, &client);
        if has_gone && may_wait && is_null(&reply) {
            return Err(CloseReason::ByClient);
        }
        let ended = ended.filter(|_| is_null(&reply));
        if let Some(tracking) = self.session.tracking.as_mut().filter(|_| !is_null(&reply)) {
            tracking.invalidate(&written.iter().map(|name| &**name).collect::<Vec<_>>());
            if outcome_of(&reply) == OperationOutcome::Unknown {
                tracking.renew_tag();
            }
        }
        let reply = self.permitted_reply(rights, reply);
        let reply = ended.map_or(reply, |how| how.reply(self.session.proto));
        self.count_if_error(spec, &reply);
        if wanted {
            self.io.outbox.push(reply);
        }
        Ok(())
    }

    fn count_if_error(&self, spec: &'static CommandSpec, reply: &[u8]) {
        if reply.starts_with(b"-") {
            self.server.stats.count_error(reply);
            self.server.stats.command_failed(Some(spec), false);
        }
    }

    /// Returns whether a client that has just disconnected was waiting for its last request.
    fn has_given_up(&self) -> bool {
        let waited = self.server.clock.now().saturating_since(self.batch_start);
        self.io.input.is_empty() && waited > limits::PROMPT_CLOSE_MAX
    }

    /// Counts this connection's buffers other than input and output, plus `more` bytes, against the
    /// node's limit for all client buffers.
    fn charge_buffers(&mut self, more: usize) {
        let mail = self.session.mailbox.as_ref();
        let mail = mail.map_or(0, |mailbox| mailbox.bytes() + self.client.subscriptions().bytes());
        let queued = self.session.queued_bytes();
        self.io.set_other_bytes(queued + mail + more);
    }

    /// Moves pub/sub messages to the outbox unless the client is backlogged. Fails if the mailbox
    /// has overflowed.
    #[inline]
    fn send_messages(&mut self) -> Result<(), OutputLimitExceeded> {
        if self.session.mailbox.is_some() { self.empty_mailbox() } else { Ok(()) }
    }

    #[inline(never)]
    fn empty_mailbox(&mut self) -> Result<(), OutputLimitExceeded> {
        let Some(mailbox) = &self.session.mailbox else { return Ok(()) };
        if mailbox.must_disconnect() {
            self.client.close();
        }
        let most = if self.io.is_backlogged() { 0 } else { limits::BATCH_REPLY_BYTES };
        let Mail::Messages(messages) = mailbox.take(most) else {
            self.server.metrics.rejected_output.increment(1);
            let from = self.client.endpoints().remote();
            log::warn!(%from, "client closed: it does not read the messages of its channels");
            return Err(OutputLimitExceeded);
        };
        // The rights are checked last, because a message may have followed their change.
        self.follow_reloads();
        if self.session.mailbox.is_some() {
            self.io.outbox.push_all(messages);
        }
        self.charge_buffers(0);
        Ok(())
    }

    /// Runs the buffered requests, up to the limits of a batch, and waits for their replies.
    async fn run_batch(&mut self) -> NextStep {
        self.batch_start = self.server.clock.now();
        self.has_waited = false;
        let mut consumed = 0;
        let mut last = None;
        let mut next = NextStep::Run;
        let mut shares = None;
        for pass in 0..limits::BATCH_REQUESTS_MAX / READ_AHEAD_MAX {
            let db = self.session.db;
            let (end, stop) = self.requests.read(consumed, &self.io.input, db, self.backend);
            if pass == 0 && self.plan_long_reply() {
                Box::pin(self.wait_for_reply_memory()).await;
                self.batch_start = self.server.clock.now();
            }
            let now = if pass == 0 { self.batch_start } else { self.server.clock.now() };
            match self.run_read_ahead(now, &mut last).await {
                ReadAheadProgress::All => {
                    consumed = end;
                    next = self.next_step(stop);
                }
                ReadAheadProgress::UpTo(reached) => {
                    consumed = reached;
                    self.requests.start_over();
                }
                ReadAheadProgress::WriteFirst(reached) => {
                    consumed = reached;
                    self.requests.start_over();
                    next = NextStep::Write;
                }
                ReadAheadProgress::End(CloseReason::Output) => {
                    return NextStep::End(CloseReason::Output);
                }
                ReadAheadProgress::End(ended) => next = NextStep::End(ended),
            }
            if self.blocked.is_some() {
                next = NextStep::Wait;
            }
            if next != NextStep::Run
                || self.is_full()
                || last.is_some_and(|spec| ends_batch(spec) || self.awaits_first_values(spec))
                || self.is_overdue()
                || self.replies.awaits_peers() && !self.take_window_share(&mut shares)
            {
                break;
            }
        }
        self.io.consume_input(consumed);
        if self.io.input.is_empty() {
            self.redirects.end_pipeline();
        }
        if !self.try_settle() && self.await_replies().await.is_err() {
            return NextStep::End(CloseReason::Output);
        }
        self.note_arrived();
        if let Some(spec) = last {
            self.record_batch(spec);
        }
        // Requests may have been read during a wait for the client.
        let has_request = self.has_waited && self.io.input.len() >= self.io.needed;
        if has_request && next == NextStep::Read { NextStep::Run } else { next }
    }

    /// Updates the statistics after a batch that has ended with the command `last`.
    #[inline]
    fn record_batch(&mut self, last: &CommandSpec) {
        self.note_reply_length(last);
        let span = self.server.clock.now().saturating_since(self.batch_start);
        self.server.stats.add(&mut self.counts, span);
        self.client.record_command(self.batch_start, last.id.wire());
        self.session.publish(&self.client);
    }

    /// Adds a share of the pipeline window to `shares`. Returns `false` if the window is full.
    fn take_window_share(&self, shares: &mut Option<SemaphorePermit<'a>>) -> bool {
        let Ok(share) = self.server.pipeline_window.try_acquire() else { return false };
        match shares {
            Some(shares) => shares.merge(share),
            None => *shares = Some(share),
        }
        true
    }

    /// Returns whether the batch has reached its limit of replies.
    fn is_full(&self) -> bool {
        self.replies.ready.len() + self.shared.partial_bytes() >= limits::BATCH_REPLY_BYTES
            || self.replies.lent.is_some()
            || self.replies.deferred_count() >= self.in_flight_max
            || self.shared.len() >= limits::BATCH_PARTS_MAX
    }

    /// Returns whether the batch has occupied the thread for too long.
    fn is_overdue(&self) -> bool {
        self.server.clock.now().saturating_since(self.batch_start) >= BATCH_TIME
    }

    /// Returns whether no more requests may start after one with this spec.
    #[inline]
    fn ends_read_ahead(&self, spec: Option<&CommandSpec>) -> bool {
        self.blocked.is_some()
            || self.is_full()
            || spec.is_some_and(|spec| {
                ends_batch(spec)
                    || self.awaits_first_values(spec)
                    || spec.lengthens() && self.is_overdue()
            })
    }

    /// Runs the requests of the read-ahead, and stores the last command that ran in `last`.
    async fn run_read_ahead(
        &mut self,
        now: Instant,
        last: &mut Option<&'static CommandSpec>,
    ) -> ReadAheadProgress {
        self.readings = Readings::of(self.server, now);
        self.follow_reloads();
        let mut has_stalled = self.has_stalled(now);
        let mut ahead = mem::take(&mut self.requests.read_ahead);
        let authenticated = self.session.authenticated;
        let mut ran = ReadAheadProgress::All;
        for (at, request) in ahead.iter().enumerate() {
            if ran != ReadAheadProgress::All {
                break;
            }
            let prerequisite = self.prerequisite(request);
            let pauses = self.is_paused(request);
            let class = self.class_of(request);
            match self.choose_wait(request, class, pauses || prerequisite.is_some()) {
                Wait::Slot | Wait::Backlog => {}
                Wait::Replies => {
                    if let Err(ended) = self.wait_to_start(request, pauses, prerequisite).await {
                        return ReadAheadProgress::End(ended);
                    }
                    has_stalled = self.has_stalled(self.server.clock.now());
                }
                Wait::Output => {
                    ran = ReadAheadProgress::WriteFirst(request.range.start);
                    break;
                }
            }
            if has_stalled {
                Encoder::new(&mut self.replies.ready, self.session.proto)
                    .error(errors::NODE_STALLED);
                return ReadAheadProgress::End(CloseReason::Stalled);
            }
            let (spec, after) = self.start_request(at, request, class);
            *last = spec.or(*last);
            if spec.is_some_and(|spec| matches!(spec.runs, Runs::Connection | Runs::Node)) {
                // The command may have been `AUTH` or `ACL LOAD`, which change the connection's
                // rights.
                self.refresh_rights();
            }
            let has_other_limits = self.session.authenticated != authenticated;
            if after == AfterCommand::Close {
                ran = ReadAheadProgress::End(CloseReason::Quit);
            } else if has_other_limits || pauses || self.ends_read_ahead(spec) {
                // An authenticated client may send larger requests, and more input may have been
                // read during a pause. So the rest is parsed again.
                ran = ReadAheadProgress::UpTo(request.range.end);
            }
        }
        ahead.clear();
        self.requests.read_ahead = ahead;
        ran
    }

    /// Updates the connection's rights, request limits and write order to the current settings.
    fn refresh_rights(&mut self) {
        self.reloads = self.server.limits.reloads();
        refresh_rights(&mut self.session, self.server, &self.client);
        self.requests.set_limits(request_limits(self.server, &self.session));
        self.refresh_write_order();
    }

    fn refresh_write_order(&mut self) {
        self.is_order_wanted =
            self.port == Port::Client && self.server.live().config.ordered_writes;
    }

    /// Returns whether the node has stalled since the connection was made. If so, the connection's
    /// requests may have waited in the socket or the network during the stall, and the client may
    /// have given up on them.
    fn has_stalled(&self, now: Instant) -> bool {
        self.backend.stall_count(now) != self.stalls
    }

    /// Returns the next step after a read-ahead has run completely.
    fn next_step(&mut self, stop: ReadAheadEnd) -> NextStep {
        match stop {
            ReadAheadEnd::Full => NextStep::Run,
            ReadAheadEnd::Incomplete(needed) => {
                self.io.needed = needed;
                NextStep::Read
            }
            ReadAheadEnd::Broken(error) => self.refuse(error),
        }
    }

    fn refuse(&mut self, error: ProtocolError) -> NextStep {
        self.server.metrics.rejected_protocol.increment(1);
        let from = self.replies.ready.len();
        Encoder::new(&mut self.replies.ready, self.session.proto).error(error.to_string());
        self.server.stats.count_error(self.replies.ready.get(from..).unwrap_or_default());
        NextStep::End(CloseReason::Protocol)
    }

    /// Returns the request's spec if this connection may run the request now.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call copies the result")]
    fn admit(
        &self,
        request: &ParsedRequest,
        args: &[&[u8]],
    ) -> Result<&'static CommandSpec, Rejection> {
        if !self.backend.has_joined() {
            admit_before_join(request.spec)
                .inspect_err(|_| self.server.metrics.rejected_early.increment(1))?;
        }
        let spec = admit(request.spec, args, &self.session, || self.backend.level())?;
        if self.backend.is_refusing() { admit_in_minority(spec) } else { Ok(spec) }
    }

    /// Adds a refused request to the ACL log, if the user's rights were the reason. Returns whether
    /// the connection continues or closes.
    fn note_rejection(&self, refused: &Rejection, args: &[&[u8]]) -> AfterCommand {
        if let Some(denial) = self.session.denial(refused, args) {
            self.server.log_denial(denial, &self.client);
        }
        let closes = matches!(refused, Rejection::Loading { closes: true })
            || matches!(refused, Rejection::Minority(_))
                && self.server.sentinel.closes_after_refusal(self.port);
        if closes { AfterCommand::Close } else { AfterCommand::Continue }
    }

    /// Counts a request as failed if its reply, at the offset `from`, is an error.
    #[inline]
    fn count_failure(&self, request: &ParsedRequest, from: usize, was_rejected: bool) {
        let reply = self.replies.ready.get(from..).unwrap_or_default();
        if reply.first() == Some(&b'-') {
            let is_script = !was_rejected && request.spec.is_some_and(|it| it.runs == Runs::Script);
            let author = if is_script { self.replies.script_author } else { ReplyAuthor::Node };
            self.server.stats.count_error_from(author, reply);
            self.server.stats.command_failed(request.spec, was_rejected);
        }
    }

    /// Returns whether a proxied command is a read that a later write could overtake.
    #[inline]
    fn is_loose_read(&self, spec: &CommandSpec, args: usize) -> bool {
        let is_spread = matches!(spec.runs, Runs::FanOut(_)) && args > 2;
        !spec.is_write() && !self.shared.has_batch() && (self.is_ordered || is_spread)
    }

    #[inline]
    fn pipelining_of(&self, class: RequestClass, is_alone: bool) -> Pipelining {
        match (is_alone || class == RequestClass::Global, self.is_ordered) {
            (true, _) => Pipelining::None,
            (false, true) => Pipelining::Ordered,
            (false, false) => Pipelining::BySlot,
        }
    }

    /// Starts the request at index `at` of the read-ahead, and adds its reply to `replies`, either
    /// complete or pending.
    fn start_request(
        &mut self,
        at: usize,
        request: &ParsedRequest,
        class: RequestClass,
    ) -> (Option<&'static CommandSpec>, AfterCommand) {
        let answers = self.session.reply_mode;
        let mut wanted = self.session.sends_next_reply();
        let from = self.replies.ready.len();
        let mut args = Args::new();
        request.args(&self.io.input).for_each(|arg| args.push(arg));
        if is_http(&args) {
            self.server.refuse_browser(&self.client);
            return (None, AfterCommand::Close);
        }
        let mut after = AfterCommand::Continue;
        let mut admitted = self.admit(request, &args);
        // A client that has turned its replies off would not learn that the request did not run.
        if let (Port::Cluster, true, Ok(spec)) = (self.port, wanted, &admitted) {
            admitted = self.redirects.admit(spec, &args, self.backend, self.client.is_tls());
        }
        match admitted {
            Ok(spec) if self.session.try_queue(spec, &args, &mut self.replies.ready) => {
                self.counts.count(spec, Route::Local);
                self.readings.end_lap(self.server);
            }
            Ok(spec) => {
                self.barrier.record_queued(spec, &self.session);
                let is_alone = request.range == (0..self.io.input.len());
                self.shared.set_pipelining(self.pipelining_of(class, is_alone));
                let mut parts = RequestContext {
                    server: self.server,
                    backend: self.backend,
                    client: &self.client,
                    port: self.port,
                    session: &mut self.session,
                    replies: &mut self.replies,
                    shared: &self.shared,
                    readings: &mut self.readings,
                    key_position: self.requests.key_position(at),
                    bundles: &self.bundles,
                    is_alone,
                    blocked: &mut self.blocked,
                };
                let (route, followed) = parts.run(spec, &args, wanted);
                after = followed;
                if !is_alone {
                    let is_proxied = route == Route::Proxied && class == RequestClass::Command;
                    let is_loose = is_proxied && self.is_loose_read(spec, args.len());
                    self.barrier.record(class, is_loose, self.replies.is_last_write_leased());
                }
                self.counts.count(spec, route);
                if let Some(read) = Read::of(spec, &args) {
                    self.replies.count_read(read, route, from, &mut self.counts.lookups);
                }
                wanted |= self.session.resumes_replies(answers, spec, &args);
            }
            Err(ref refused) => {
                self.readings.end_lap(self.server);
                after = self.note_rejection(refused, &args);
                self.session.refuse(refused, &mut self.replies.ready);
            }
        }
        drop(args);
        self.end_request(request, admitted.as_ref().ok().copied(), from, wanted, after);
        (admitted.ok(), after)
    }

    /// Counts a request whose immediate reply begins at `from`, and hides that reply if it must not
    /// be sent. `admitted` is `None` if the request was refused.
    #[inline]
    fn end_request(
        &mut self,
        request: &ParsedRequest,
        admitted: Option<&'static CommandSpec>,
        from: usize,
        wanted: bool,
        after: AfterCommand,
    ) {
        self.session.end_request(admitted);
        self.count_failure(request, from, admitted.is_none());
        // Subscription confirmations count as messages, so `CLIENT REPLY` does not suppress them.
        let is_message = admitted.is_some_and(|spec| spec.flags.has(Flags::MESSAGES));
        if !wanted && !is_message || after == AfterCommand::Silent {
            self.replies.hide(from);
        }
    }
}
