//! One connection: read, run every whole request, write, and again. While the client does not take
//! what is written, more is read and run, within bounds.
//!
//! A batch is what one read brought, within bounds. Its requests are read ahead in groups, so that
//! the memory which a group will need is fetched together. They are started in their order:
//!
//! - A reply that is under way holds up none behind it.
//! - Commands over the whole keyspace wait for all before them, and those behind wait for them.
//! - Commands on a common slot keep their order by themselves (`cluster::Turns`).
//!
//! Then all replies leave in one write.

pub(super) mod barrier;
pub(super) mod context;
pub(super) mod dispatch;
pub(super) mod io;
pub(super) mod linger;
pub(super) mod outbox;
pub(super) mod redirects;
pub(super) mod replies;
pub(super) mod requests;
pub(super) mod signals;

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
use crate::server::commands::connection::After;
use crate::server::connection::barrier::Barrier;
use crate::server::connection::context::{Blocked, Parts, Readings};
use crate::server::connection::dispatch::is_long;
use crate::server::connection::io::Exchange;
use crate::server::connection::redirects::Redirects;
use crate::server::connection::replies::Replies;
use crate::server::connection::requests::{Ahead, Requests, Stop, is_attack, request_limits};
use crate::server::connection::signals::{has_mail, told};
use crate::server::session::Session;
use crate::server::stats::{BatchCounts, Route};
use crate::server::{Awaited, Backend, Bundles, Port, Server, Turns};
use crate::types::Instant;

/// Why a connection ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Ended {
    /// The client closed it, or it broke.
    ByClient,
    /// `QUIT`, or what Redis takes for an attack.
    Quit,
    /// `CLIENT KILL`, or the node is stopping.
    Told,
    /// Nothing came for `client.idle_timeout`.
    Idle,
    /// The bytes were no requests.
    Protocol,
    /// Replies beyond `client.output_buffer_limit`.
    Output,
    /// Connections of clients held too much, and this one most.
    Memory,
    /// The node stood still since the connection was made.
    StoodStill,
}

/// What follows a batch.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    /// All requests that were there have run.
    Read,
    /// There are more.
    Run,
    /// There are more, and the replies so far leave first.
    Write,
    /// A command waits until there is something for it to take.
    Wait,
    /// The connection ends once the replies are written.
    End(Ended),
}

/// How far a group of requests has run.
#[derive(Debug, PartialEq, Eq)]
enum Ran {
    /// To its end.
    All,
    /// To this place in the input, for now.
    UpTo(usize),
    /// To this place, and no further before the replies so far have left.
    Until(usize),
    /// To the connection's end.
    End(Ended),
}

/// Whose connection it is, and where it came from.
pub(super) struct Origin {
    pub(super) client: Arc<Client>,
    pub(super) port: Port,
    /// How often this node had stood still when the connection had not yet been made.
    pub(super) stops: u64,
}

/// A connection with everything it needs.
pub(super) struct Connection<'a, B, S> {
    server: &'a Server,
    backend: &'a B,
    client: Arc<Client>,
    port: Port,
    io: Exchange<'a, S>,
    session: Session,
    requests: Requests,
    replies: Replies,
    /// Commands on keys that are under way.
    turns: Arc<Turns>,
    /// When the batch began that is being run.
    began: Instant,
    /// Commands that leave for other nodes when the connection waits.
    bundles: Bundles,
    barrier: Barrier,
    /// Replies that may be under way: so many as fit the client's buffer if they are as large as
    /// the last.
    under_way_max: usize,
    /// How often the node had stood still when the connection had not yet been made.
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

    /// Runs requests as long as the client reads their replies, or may still let some pile up;
    /// meanwhile it goes on reading, because many clients write a whole pipeline before they read.
    async fn serve(mut self) -> Ended {
        let client = Arc::clone(&self.client);
        let told = client.closed();
        tokio::pin!(told);
        let mut next = Next::Read;
        loop {
            while next == Next::Run && !self.io.is_blocked() {
                if !self.send_mail() {
                    return Ended::Output;
                }
                self.server.buffers_have_room().await;
                next = self.batch().await;
                self.replies.leave(&mut self.io.outbox);
                self.note_held(0);
                if next == Next::Run {
                    // Peers and other clients have their turn on this thread.
                    tokio::task::yield_now().await;
                } else if next == Next::Read && self.io.outbox.len() <= limits::REPLIES_HELD_MAX {
                    // The other connections that are ready run first. Then all replies leave one
                    // behind the other, and a client with many connections is woken once.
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
            if !self.send_mail() {
                return Ended::Output;
            }
            let mailbox = self.session.mailbox.clone();
            // What the client does not take holds up its messages, as it does its requests.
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

    /// Waits until there is something for a command to take, as long as the client is there.
    async fn stay_blocked(&mut self) -> Result<(), Ended> {
        let Some(Blocked { mut reply, wanted, bytes }) = self.blocked.take() else { return Ok(()) };
        let client = Arc::clone(&self.client);
        // Once it has found nothing.
        let (mut unblocked, mut ended, proto) = (None, None, self.session.proto);
        let reply = loop {
            if !self.send_mail() {
                return Err(Ended::Output);
            }
            self.note_held(bytes);
            let mailbox = self.session.mailbox.clone();
            let is_blocked = self.io.is_blocked();
            tokio::select! {
                biased;
                () = client.closed() => return Err(Ended::Told),
                // Before it takes anything.
                ended = self.io.watch() => return Err(ended),
                // What it is about to take it gets all the same.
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

    /// Tells the others what the connection holds beside its input and output.
    fn note_held(&mut self, more: usize) {
        let mail = self.session.mailbox.as_ref();
        let mail = mail.map_or(0, |mailbox| mailbox.bytes() + self.client.listening().bytes());
        let queued = self.session.queued_bytes();
        self.io.holds_beside(self.replies.ready.capacity() + queued + mail + more);
    }

    /// Sends messages, as far as the client takes them; `false` if some were lost because it does
    /// not.
    fn send_mail(&mut self) -> bool {
        let Some(mailbox) = &self.session.mailbox else { return true };
        let most = if self.io.is_blocked() { 0 } else { limits::BATCH_REPLY_BYTES };
        let Mail::Messages(messages) = mailbox.take(most) else {
            self.server.metrics.rejected_output.increment(1);
            let from = self.client.from();
            tracing::warn!(%from, "client closed: it does not read the messages of its channels");
            return false;
        };
        self.io.outbox.push_all(messages);
        self.note_held(0);
        true
    }

    /// Runs the requests that are there, up to the bounds of a batch, and waits for their replies.
    async fn batch(&mut self) -> Next {
        let began = self.server.clock.now();
        self.began = began;
        let mut consumed = 0;
        let mut last = None;
        let mut next = Next::Run;
        for _group in 0..limits::BATCH_REQUESTS_MAX / limits::READ_AHEAD_MAX {
            let (db, input) = (self.session.db, &self.io.input);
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
        if !self.await_replies().await {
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

    /// Whether the replies so far are enough for one batch.
    fn is_full(&self) -> bool {
        self.replies.ready.len() >= limits::BATCH_REPLY_BYTES
            || self.replies.under_way() >= self.under_way_max
            || self.turns.len() >= limits::BATCH_PARTS_MAX
    }

    /// Whether the batch has had the thread for long.
    fn is_overdue(&self) -> bool {
        self.server.clock.now().saturating_since(self.began) >= limits::BATCH_TIME
    }

    /// Notes how large replies are that had to be waited for: it is not known before they come.
    fn measure_replies(&mut self) {
        let Some(largest) = self.replies.late().map(Bytes::len).max() else { return };
        let limit = self.server.live().config.output_buffer_limit.0 / 4;
        let fit = usize::try_from(limit).unwrap_or(usize::MAX) / largest.max(1);
        self.under_way_max = (self.under_way_max * 4).min(fit).clamp(1, limits::BATCH_REQUESTS_MAX);
    }

    /// Runs what was read ahead.
    async fn run_ahead(&mut self, last: &mut Option<&'static Row>) -> Ran {
        self.readings = Readings::of(self.server);
        self.renew();
        let mut stood_still = self.has_stood_still();
        let mut ahead = mem::take(&mut self.requests.ahead);
        let authenticated = self.session.authenticated;
        let mut ran = Ran::All;
        for (at, one) in ahead.iter().enumerate() {
            if ran != Ran::All {
                break;
            }
            let (room, pauses) = (self.has_to_wait(one), self.has_to_pause(one));
            let is_first = self.replies.ready.is_empty() && self.replies.all_at_once();
            if (room.is_some() || pauses || self.may_block(one)) && !is_first {
                // Those before it may have the room that it needs. And a client does not wait for
                // their replies as long as for something to take.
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
                if !self.await_replies().await {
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
            // Those who have authenticated may send larger requests: the rest is read anew.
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

    /// Takes the rights and the limits that the connection has now.
    fn renew(&mut self) {
        renew(&mut self.session, self.server, &self.client);
        self.requests.set_limits(request_limits(self.server, &self.session));
    }

    /// Whether the node has stood still since the connection was made: what comes over it may be
    /// from before, in the socket or on its way, and given up by its client.
    fn has_stood_still(&self) -> bool {
        self.backend.wake(self.server.clock.now()) != self.stops
    }

    /// What comes after a group, all of which has run.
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

    /// Waits for all replies; `false` if they are more than a client may let pile up, and then none
    /// is sent any more.
    async fn await_replies(&mut self) -> bool {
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
        // Each poll may bring large ones.
        let within = self.server.as_buffers_allow(all).await;
        if within {
            let (backend, stats, proto) = (self.backend, &self.server.stats, self.session.proto);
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
        within
    }

    fn refuse(&mut self, error: ProtocolError) -> Next {
        self.server.metrics.rejected_protocol.increment(1);
        let from = self.replies.ready.len();
        Encoder::new(&mut self.replies.ready, self.session.proto).error(error.to_string());
        self.server.stats.failed(self.replies.ready.get(from..).unwrap_or_default());
        Next::End(Ended::Protocol)
    }

    /// Whether the request could see that one before it is still under way.
    fn must_wait(&self, one: &Ahead) -> bool {
        let is_held = |row| !self.session.is_queueing(row) && self.barrier.holds(row);
        !self.replies.all_at_once() && one.row.is_some_and(is_held)
    }

    /// What to wait for before a request is started that takes more memory on its way than there
    /// is.
    fn has_to_wait(&self, one: &Ahead) -> Option<BoxFuture<'static, ()>> {
        one.row.filter(|row| self.backend.is_busy() && !self.session.is_queueing(row))?;
        self.backend.has_to_wait(&one.args(&self.io.input).collect::<Args<'_>>())
    }

    /// Whether the request waits if there is nothing for it to take.
    fn may_block(&self, one: &Ahead) -> bool {
        let waits = |row: &&Row| row.flags.has(Flags::BLOCKING);
        one.row.filter(waits).is_some_and(|row| !self.session.is_queueing(row))
    }

    /// Whether the request has to wait because the node's clients pause.
    fn has_to_pause(&self, one: &Ahead) -> bool {
        let held = |row: &&Row| self.server.pause.holds(row, &*self.server.clock);
        one.row.filter(held).is_some_and(|row| !self.session.is_queueing(row))
    }

    /// Waits until the request may run; `false` if the connection is to end before.
    async fn pause(&mut self, one: &Ahead) -> bool {
        let Some(row) = one.row else { return true };
        tokio::select! {
            biased;
            () = self.client.closed() => false,
            () = self.server.pause.over(row, &*self.server.clock) => true,
        }
    }

    /// Starts the request at this place of the group; its reply is in `replies`, or will be.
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
                self.barrier.note(row, args.len(), route);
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
        // What is said of channels are messages, and comes always.
        let is_message = admitted.as_ref().is_ok_and(|row| row.flags.has(Flags::MESSAGES));
        if !wanted && !is_message || after == After::Silent {
            self.replies.hide(from);
        }
        (admitted.ok(), after)
    }
}
