//! The coordinator's side of blocking commands.
//!
//! A blocking command first runs like any other. If it finds no data, it joins the wait queues at
//! the primary of its keys (`observers::wait_queues`), and runs again when it is woken. A wake-up
//! itself takes no item from the collection; only the repeated command does. So no item is taken
//! for a client that has disconnected while waiting. If the primary moves or dies, the client has
//! to join again but keeps its position, which depends on the command's arrival time.
//!
//! On the client port the keys may be in several slots. The command then tries one key after the
//! other, and waits at all their slots. A stream read does not stop at the first stream with
//! entries, but merges all that fit in the reply.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::cluster::call::outcome::finish;
use crate::cluster::call::owned_call::OwnedCall;
use crate::cluster::call::plan::Port;
use crate::cluster::call::{CommandCall, StartResult, null_reply};
use crate::cluster::coordinator::watch::are_equal;
use crate::cluster::observers::wait_queues::{WaitCondition, WaiterHandle, WakeReason};
use crate::command::table::parse::{keys, streams};
use crate::command::{CommandSpec, Id, blocking};
use crate::limits::{BLOCKED_MAX, BLOCKED_REMOTE_MAX};
use crate::peer::ServerAnswer;
use crate::peer::wire::legacy::outcome_of;
use crate::peer::wire::message::{Request, Response, Ticket, WaitRequest};
use crate::peer::wire::operation::{OperationContext, OperationOutcome};
use crate::peer::wire::raw::Args;
use crate::resp::{Encoder, Proto, Reply, elements, is_null};
use crate::ring::slot_of;
use crate::runtime::clock::within;
use crate::runtime::tasks::BoxFuture;
use crate::types::{BodyRef, Instant, Key, Kind, NodeId, Slot};

use super::Dispatcher;

/// How long a primary holds a peer's wait request before it answers that there is no data.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a wake-up that found no data, or after a redirect to another primary.
const RETRY_PAUSE: Duration = Duration::from_millis(2);
/// The pause after `TRYAGAIN`, or when the primary is unknown or unreachable.
const UNAVAILABLE_PAUSE: Duration = Duration::from_millis(50);
/// The pause before the next request to a primary that has too many waiters.
const QUEUE_FULL_PAUSE: Duration = Duration::from_secs(1);

/// The function that starts one attempt of a blocking command.
type AttemptFn =
    fn(&Arc<Dispatcher>, &CommandCall<'_>, &OperationContext, &mut Vec<u8>) -> StartResult;

/// A blocking command in progress.
struct BlockingCommand {
    dispatcher: Arc<Dispatcher>,
    owned: OwnedCall,
    /// Starts one attempt, which does not block.
    start: AttemptFn,
    kind: Kind,
    ticket: Ticket,
    deadline: Option<Instant>,
}

/// The result of trying to join the wait queues at this node.
enum JoinResult {
    Queued(WaiterHandle),
    /// There is no need to wait.
    Ready(WakeReason),
    /// Too many clients are waiting.
    Full,
}

/// A guard that cancels a wait at a remote primary if it is dropped before the answer.
struct RemoteWaitGuard<'b> {
    blocked: &'b BlockingCommand,
    node: NodeId,
    slot: Slot,
    has_answered: bool,
}

impl Dispatcher {
    /// Starts a command that waits for a value of type `kind`. `start` starts each attempt.
    pub(super) fn start_blocking(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        kind: Kind,
        start: AttemptFn,
        out: &mut Vec<u8>,
    ) -> StartResult {
        let until = match blocking::timeout(call.row, call.args) {
            Ok(timeout) => timeout.map(|timeout| self.context.clock.now() + timeout),
            Err(error) => {
                error.encode(&mut Encoder::new(out, call.proto));
                return StartResult::Done;
            }
        };
        let call = CommandCall { bundles: None, ..*call };
        let from = out.len();
        let mut first: Option<BoxFuture<'static, Bytes>> = None;
        let is_over = until.is_some_and(|until| until <= self.context.clock.now());
        // A stream's last id changes over time, so each `$` id must be replaced by the current id
        // before the first attempt.
        let is_about_last = !is_over && !blocking::last_ids(call.row, call.args).is_empty();
        if !is_split(&call) && !is_about_last {
            match start(self, &call, context, out) {
                StartResult::Waiting(reply) => first = Some(reply),
                StartResult::Done if !is_over && out.get(from..).is_some_and(is_null) => {
                    out.truncate(from);
                }
                // `XREADGROUP` creates its consumer even if there is nothing to read. So a null
                // reply can come with a write, whose acknowledgements are awaited before the
                // command blocks.
                started @ StartResult::Written(_) if out.get(from..).is_some_and(is_null) => {
                    let (dispatcher, reply, proto) =
                        (Arc::clone(self), out.split_off(from), call.proto);
                    first = Some(Box::pin(async move {
                        finish(&dispatcher.context, started, reply, proto).await
                    }));
                }
                started => return started,
            }
        }
        call.order.reset_blocking();
        let number = self.observers.waits.next_ticket_number();
        let ticket =
            Ticket { since: self.context.clock.wall(), node: self.context.options.me, number };
        let owned = OwnedCall::of(&call, context);
        let blocked = BlockingCommand {
            dispatcher: Arc::clone(self),
            owned,
            start,
            kind,
            ticket,
            deadline: until,
        };
        StartResult::Waiting(Box::pin(blocked.run(first)))
    }

    /// Serves a peer's request to start or cancel the wait of one of its clients.
    pub(in crate::cluster) fn serve_waiting(
        self: &Arc<Self>,
        request: &Request<'_>,
    ) -> ServerAnswer {
        let unsupported = ServerAnswer::Now(Response::Unsupported.encode());
        let wait_request = match request {
            Request::Await(wait_request) => wait_request,
            Request::Leave(slot, ticket) => {
                self.observers.waits.leave(*slot, *ticket);
                return ServerAnswer::Now(Response::Present(true).encode());
            }
            _ => return unsupported,
        };
        let Some(kind) = Kind::numbered(wait_request.kind) else { return unsupported };
        let keys: Vec<_> =
            wait_request.keys.iter().copied().zip(wait_request.marks.iter().copied()).collect();
        // Join before returning: the next request may cancel the wait.
        let joined = self.join(wait_request.ticket, wait_request.slot, kind, &keys);
        let dispatcher = Arc::clone(self);
        let slot = wait_request.slot;
        ServerAnswer::Later(Box::pin(async move {
            dispatcher.wait(slot, joined, Some(LONG_POLL_TIMEOUT)).await
        }))
    }

    /// Waits until there is data or this node is no longer the primary, and returns the response.
    /// After `timeout` it answers that there is no data yet.
    async fn wait(&self, slot: Slot, joined: JoinResult, timeout: Option<Duration>) -> Bytes {
        let called = match joined {
            JoinResult::Queued(mut waiting) => match timeout {
                Some(time) => within(time, waiting.woken()).await,
                None => Some(waiting.woken().await),
            },
            JoinResult::Ready(called) => Some(called),
            JoinResult::Full => return Response::MemoryBusy.encode(),
        };
        let response = match called {
            Some(WakeReason::DataReady) => Response::Present(true),
            Some(WakeReason::NotPrimary) => Response::NotPrimary(self.roles.hint(slot)),
            None => Response::Present(false),
        };
        response.encode()
    }

    /// Queues a waiter, unless one of the keys already has data that satisfies its *mark*, the
    /// condition that the command waits for on that key.
    fn join(&self, ticket: Ticket, slot: Slot, kind: Kind, keys: &[(&[u8], &[u8])]) -> JoinResult {
        let limit =
            if ticket.node == self.context.options.me { BLOCKED_MAX } else { BLOCKED_REMOTE_MAX };
        let now = self.context.clock.wall();
        let shard = self.context.store.lock(slot);
        if !shard.header(slot).copy.is_primary() {
            return JoinResult::Ready(WakeReason::NotPrimary);
        }
        let value_of = |key: &[u8]| {
            let entry = shard.find(slot, key).filter(|entry| entry.is_live(now))?;
            let BodyRef::Collection(kind, blocks) = entry.body() else { return None };
            Some((kind, blocks))
        };
        if keys.iter().any(|(key, mark)| blocking::is_ready(kind, value_of(key), mark)) {
            return JoinResult::Ready(WakeReason::DataReady);
        }
        let wanted = WaitCondition::new(slot, kind, keys.iter().copied());
        // The shard is still locked, so no write can come between the check and the join.
        self.observers
            .waits
            .join(ticket, wanted, limit)
            .map_or(JoinResult::Full, JoinResult::Queued)
    }
}

impl BlockingCommand {
    /// Blocks until the command has a result, and returns the reply.
    async fn run(mut self, mut first: Option<BoxFuture<'static, Bytes>>) -> Bytes {
        let mut has_waited = false;
        if let Some(error) = self.resolve_last_ids().await {
            return error;
        }
        let is_unblocked = || self.owned.order.is_unblock_requested();
        loop {
            let reply = match first.take() {
                Some(reply) => reply.await,
                None => self.attempt(has_waited).await,
            };
            let is_over = self.time_left().is_some_and(|left| left.is_zero()) || is_unblocked();
            if is_null(&reply) {
                if is_over {
                    return null_reply(self.owned.proto);
                }
                if has_waited {
                    // Another client was faster, or the wake-up was spurious.
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                self.owned.order.set_blocked();
                self.wait_for_data().await;
                has_waited = true;
            } else if outcome_of(&reply) == OperationOutcome::NotExecuted && !is_over {
                tokio::time::sleep(UNAVAILABLE_PAUSE).await;
            } else {
                return reply;
            }
        }
    }

    /// Returns the time until the deadline, if there is one.
    fn time_left(&self) -> Option<Duration> {
        self.deadline.map(|until| until.saturating_since(self.dispatcher.context.clock.now()))
    }

    /// Runs a command on one slot, as if the client had sent it.
    async fn reply_to(&self, row: &'static CommandSpec, args: &[&[u8]], room: usize) -> Bytes {
        let mut out = Vec::new();
        let call = CommandCall {
            row,
            reply_limit: room,
            ..self.owned.call(args, &self.dispatcher.context)
        };
        let started = (self.start)(&self.dispatcher, &call, &self.owned.context, &mut out);
        finish(&self.dispatcher.context, started, out, self.owned.proto).await
    }

    /// Replaces each reference to a stream's last id by the current id. Returns the error reply if
    /// one cannot be read.
    async fn resolve_last_ids(&mut self) -> Option<Bytes> {
        let args = self.owned.command.borrowed_args();
        let mut ids = Vec::new();
        for (at, key) in blocking::last_ids(self.owned.command.row, &args) {
            let args: [&[u8]; 6] = [b"xrevrange", key, b"+", b"-", b"COUNT", b"1"];
            let reply = self.reply_to(Id::XRevRange.row(), &args, self.owned.reply_limit).await;
            if reply.starts_with(b"-") {
                return Some(reply);
            }
            // The id is the first element of the first entry.
            let first = |reply: &Bytes| elements(reply)?.into_iter().next();
            let id = first(&reply).as_ref().and_then(first);
            let id = match id.as_deref().map(Reply::decode) {
                Some(Ok(Some((Reply::Bulk(id), _)))) => Bytes::copy_from_slice(&id),
                _ => Bytes::from_static(b"0-0"),
            };
            ids.push((at, id));
        }
        for (at, id) in ids {
            if let Some(arg) = self.owned.command.args.get_mut(at) {
                *arg = id;
            }
        }
        None
    }

    /// Runs the command once. If it `has_waited`, it skips keys that now have another type, unless
    /// it is `XREADGROUP` or a list move.
    async fn attempt(&self, has_waited: bool) -> Bytes {
        let args = self.owned.command.borrowed_args();
        let row = self.owned.command.row;
        let proto = self.owned.proto;
        let is_split = has_waited || is_split(&self.owned.call(&args, &self.dispatcher.context));
        let parts: Vec<Vec<&[u8]>> = if is_split && blocking::may_split(row) {
            blocking::split_by_key(row, &args)
        } else {
            vec![args]
        };
        let mut of_streams = Vec::new();
        let mut room = self.owned.reply_limit;
        for args in parts {
            let reply = self.reply_to(row, &args, room).await;
            // These errors are not skipped: a group consumer must learn that its stream is gone,
            // and a list move must learn that its destination is not a list.
            let is_skipped = has_waited
                && blocking::may_split(row)
                && row.id != Id::XReadGroup
                && reply.starts_with(b"-WRONGTYPE");
            if is_null(&reply) || is_skipped {
                continue;
            }
            let is_stream = self.kind == Kind::Stream && !reply.starts_with(b"-");
            // An error is the whole reply only if no earlier stream had entries, or if `XREAD`
            // finds a wrong type. Entries that were already delivered to a group must reach the
            // consumer.
            let ends_all = row.id == Id::XRead && reply.starts_with(b"-WRONGTYPE");
            if !is_stream && (of_streams.is_empty() || ends_all) {
                return reply;
            }
            // Streams that no longer fit in the reply are left for the client's next read.
            let left = room.checked_sub(reply.len());
            of_streams.extend(Some(reply).filter(|_| is_stream));
            let Some(left) = left.filter(|_| is_stream) else { break };
            room = left;
        }
        if of_streams.is_empty() {
            null_reply(proto)
        } else {
            merge_stream_replies(of_streams, proto)
        }
    }

    /// Waits until there may be data, the deadline passes, or the client is unblocked.
    async fn wait_for_data(&self) {
        let args = self.owned.command.borrowed_args();
        let row = self.owned.command.row;
        let args = blocking::without_repeated_options(row, &args);
        let sources = if blocking::may_split(row) { usize::MAX } else { 1 };
        let mut of_slots: BTreeMap<Slot, Vec<(Key, Vec<u8>)>> = BTreeMap::new();
        let ids = streams(row, &args).map_or(&[][..], |(_, ids)| ids);
        let mut seen = BTreeSet::new();
        for (at, key) in keys(row, &args).take(sources).enumerate() {
            // Each marker holds a copy of the group's name, which may be long.
            if ids.get(at).is_some_and(|id| !seen.insert((key, *id))) {
                continue;
            }
            let mark =
                ids.get(at).map_or_else(Vec::new, |id| blocking::wait_marker(row, &args, id));
            let key_at = (Key::new(self.owned.command.db, key), mark);
            of_slots.entry(slot_of(key)).or_default().push(key_at);
        }
        let mut places: FuturesUnordered<_> =
            of_slots.into_iter().map(|(slot, keys)| self.wait_at_primary(slot, keys)).collect();
        let called = async {
            tokio::select! {
                biased;
                () = self.owned.order.until_unblock_requested() => {}
                _ = places.next() => {}
            }
        };
        match self.time_left() {
            Some(left) => {
                let _its_time_may_be_over = within(left, called).await;
            }
            None => called.await,
        }
    }

    /// Waits at the primary of a slot until one of the keys has data.
    async fn wait_at_primary(&self, slot: Slot, keys: Vec<(Key, Vec<u8>)>) {
        let keys: Vec<(&[u8], &[u8])> =
            keys.iter().map(|(key, mark)| (key.stored(), &mark[..])).collect();
        loop {
            let Some(node) =
                self.dispatcher.roles.route_to_primary(&self.dispatcher.context.view(), slot).node
            else {
                tokio::time::sleep(UNAVAILABLE_PAUSE).await;
                continue;
            };
            let answer = if node == self.dispatcher.context.options.me {
                self.dispatcher
                    .wait(slot, self.dispatcher.join(self.ticket, slot, self.kind, &keys), None)
                    .await
            } else {
                self.wait_remotely(node, slot, &keys).await
            };
            let pause = match Response::decode(&answer) {
                Some(Response::Present(true)) => return,
                Some(Response::Present(false)) => continue,
                Some(Response::NotPrimary(Some(hint))) if hint.node != node => {
                    self.dispatcher.roles.hints().set(slot, hint.node, hint.term);
                    RETRY_PAUSE
                }
                Some(Response::MemoryBusy) => QUEUE_FULL_PAUSE,
                _ => {
                    self.dispatcher.roles.hints().clear_if(slot, node);
                    UNAVAILABLE_PAUSE
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Asks another node to answer when there is data. Returns no bytes if the call fails, or if
    /// after a change of the view this node routes the slot to a node other than `node`.
    async fn wait_remotely(&self, node: NodeId, slot: Slot, keys: &[(&[u8], &[u8])]) -> Bytes {
        let dispatcher = &self.dispatcher;
        let options = &self.dispatcher.context.options;
        let mut views = dispatcher.roles.view_changes();
        let (keys, marks) = keys.iter().copied().unzip();
        let ticket = self.ticket;
        let kind = self.kind.number();
        let keys = Args::Own(keys);
        let marks = Args::Own(marks);
        let request = Request::Await(WaitRequest { ticket, slot, kind, keys, marks }).encode();
        let answers = dispatcher.links.answers_of(node);
        let mut afar = RemoteWaitGuard { blocked: self, node, slot, has_answered: false };
        let mut call =
            dispatcher.calls.peers.call(node, request, LONG_POLL_TIMEOUT + options.call_timeout);
        loop {
            tokio::select! {
                biased;
                answer = &mut call => {
                    afar.has_answered = true;
                    dispatcher.calls.note_call(node, answers, &answer);
                    return answer.unwrap_or_default();
                }
                _ = views.changed() => {
                    if dispatcher.roles.route_to_primary(&dispatcher.context.view(), slot).node != Some(node) {
                        return Bytes::new();
                    }
                }
            }
        }
    }
}

impl Drop for RemoteWaitGuard<'_> {
    fn drop(&mut self) {
        if !self.has_answered {
            let BlockingCommand { dispatcher, ticket, .. } = self.blocked;
            let request = Request::Leave(self.slot, *ticket).encode();
            // Starting the call sends the request. The answer is not needed.
            drop(dispatcher.calls.peers.call(
                self.node,
                request,
                dispatcher.context.options.call_timeout,
            ));
        }
    }
}

/// Merges replies for one stream each into a single reply.
fn merge_stream_replies(replies: Vec<Bytes>, proto: Proto) -> Bytes {
    let mut out = Vec::with_capacity(replies.iter().map(Bytes::len).sum());
    let mut reply = Encoder::new(&mut out, proto);
    match proto {
        Proto::Resp2 => reply.array(replies.len()),
        Proto::Resp3 => reply.map(replies.len()),
    }
    for one in replies {
        let head = one.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        reply.encoded(one.get(head..).unwrap_or_default());
    }
    out.into()
}

/// Returns whether the keys are in several slots and must be tried one after the other.
fn is_split(call: &CommandCall<'_>) -> bool {
    let slots = keys(call.row, call.args).map(slot_of);
    call.port == Port::Client && blocking::may_split(call.row) && !are_equal(slots)
}
