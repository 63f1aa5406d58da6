//! The coordinator's side of blocking commands.
//!
//! A blocking command first runs like any other. If it finds no data, it joins a waiter set that
//! waits at the primary of its keys (`observers::waiter_sets`), and runs again when woken. A
//! wake-up itself takes no item from the collection; only the repeated command does. So no item is
//! taken for a client that has disconnected while waiting. If the primary moves or dies, the client
//! has to join again but keeps its position, which depends on the command's arrival time.
//!
//! On the client port the keys may be in several slots. The command then waits at all their slots.
//! A pop takes from the first key that exists (`coordinator::priority_pop`), and `XREAD` reads all
//! streams at one instant. If a primary refuses that, they run as transactions. `XREADGROUP` reads
//! one stream after the other, so that its consumers do not wait for each other. A stream read
//! merges all streams that fit in the reply.
//!
//! A stream's `$` is resolved to the last id before the wait.
//!
//! # Decision: a blocked client is woken, and runs its command again
//!
//! A change of primary then needs no special rule. The price: a second call, and a new client can
//! overtake the woken one.
//!
//! *Rejected:* running the command at the primary during the push, which loses elements to departed
//! clients.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::{Encoder, Proto, Reply, elements, is_null};
use chickadee_base::ring::slot_of;
use chickadee_base::types::{Instant, Key, Kind, Slot, put_block};
use chickadee_command::table::parse::{keys, streams};
use chickadee_command::{CommandSpec, Id, blocking};
use chickadee_peer::wire::message::Ticket;
use chickadee_peer::wire::operation::{OperationContext, OperationOutcome, outcome_of};
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{self, BoxFuture};

use super::Dispatcher;
use super::wait_request::{RETRY_PAUSE, UNAVAILABLE_PAUSE};
use crate::events::observers::waiter_sets::{Awaited, WaitList, Wakeup};
use crate::routing::call::outcome::finish;
use crate::routing::call::owned_call::OwnedCall;
use crate::routing::call::plan::Port;
use crate::routing::call::{CommandCall, StartResult, args_len, null_reply};
use crate::routing::coordinator::watch::are_equal;

/// Timeouts of at least this length end on a tick, so that a thread wakes once for many clients.
const COARSE_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The interval of those ticks. It divides a second.
const TICK_NANOS: u32 = 40_000_000;

/// The attempts of a pop over several keys before it runs as a transaction.
const POP_ATTEMPTS: u32 = 8;
/// The pause after such an attempt was refused, in which a push that waits can run.
const REFUSED_PAUSE: Duration = Duration::from_millis(1);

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
        let until = match blocking::timeout(call.spec, call.args) {
            Ok(timeout) => timeout.map(|timeout| deadline_of(self.context.clock.now(), timeout)),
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
        let is_about_last = !is_over && !blocking::last_ids(call.spec, call.args).is_empty();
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
        call.connection.reset_blocking();
        let ticket = self.next_ticket();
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
}

impl BlockingCommand {
    /// Blocks until the command has a result, and returns the reply.
    async fn run(mut self, mut first: Option<BoxFuture<'static, Bytes>>) -> Bytes {
        let mut has_waited = false;
        if let Some(error) = self.resolve_last_ids().await {
            return error;
        }
        let awaited = self.awaited();
        let mut wakeup = None;
        let is_unblocked = || self.owned.connection.is_unblock_requested();
        loop {
            let reply = match first.take() {
                Some(reply) => reply.await,
                None if self.owned.connection.is_withdrawn() => {
                    return null_reply(self.owned.proto);
                }
                None => self.attempt(has_waited, &awaited, wakeup.as_ref()).await,
            };
            wakeup = None;
            let is_over = self.time_left().is_some_and(|left| left.is_zero()) || is_unblocked();
            if is_null(&reply) {
                if is_over {
                    return null_reply(self.owned.proto);
                }
                if has_waited {
                    // Another client was faster, or the wake-up was spurious.
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                self.owned.connection.set_blocked();
                wakeup = self.wait_for_data(&awaited).await;
                self.owned.connection.note_resumed(self.dispatcher.context.clock.roughly());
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
    async fn reply_to(&self, spec: &'static CommandSpec, args: &[&[u8]], room: usize) -> Bytes {
        let mut out = Vec::new();
        let call = CommandCall {
            spec,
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
        for (at, key) in blocking::last_ids(self.owned.command.spec, &args) {
            let args: [&[u8]; 6] = [b"xrevrange", key, b"+", b"-", b"COUNT", b"1"];
            let reply = self.reply_to(Id::XRevRange.spec(), &args, self.owned.reply_limit).await;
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
    async fn attempt(&self, has_waited: bool, list: &WaitList, wakeup: Option<&Wakeup>) -> Bytes {
        let awaited = &list.slots;
        let blocked = &self.dispatcher.observers.blocked;
        // A stream exists even without new entries.
        let may_skip = awaited.len() > 1 && self.kind != Kind::Stream;
        let required = [wakeup.map(|wakeup| wakeup.slot), self.checked_slot()];
        let can_skip = |keys: &Awaited| {
            may_skip && !required.contains(&Some(keys.slot)) && blocked.is_absent(keys)
        };
        if may_skip && required == [None; 2] && blocked.are_absent(list) {
            return null_reply(self.owned.proto);
        }
        let of_key = |key: &[u8]| {
            awaited.get(awaited.binary_search_by_key(&slot_of(key), |it| it.slot).ok()?)
        };
        let args = self.owned.command.borrowed_args();
        let spec = self.owned.command.spec;
        let is_split = has_waited || is_split(&self.owned.call(&args, &self.dispatcher.context));
        let mut parts: Vec<Vec<&[u8]>> = if is_split && blocking::may_split(spec) {
            blocking::split_by_key(spec, &args)
        } else {
            vec![args.clone()]
        };
        if self.kind == Kind::Stream {
            return self.read_streams(&parts, has_waited).await;
        }
        let is_absent =
            |args: &Vec<_>| keys(spec, args).any(|key| of_key(key).is_some_and(can_skip));
        while parts.pop_if(|args| is_absent(args)).is_some() {}
        // Idle workers must not all reserve their keys just because one was not empty a moment ago.
        let is_idle = wakeup.is_none() && parts.iter().any(is_absent);
        while is_idle
            && let [_, .., last] = &*parts
            && self.is_missing(last).await
        {
            parts.pop();
            while parts.pop_if(|args| is_absent(args)).is_some() {}
        }
        let is_first_absent = parts.first().is_some_and(is_absent);
        // Transactions on all keys would queue behind each other, and behind the pushes. So a new
        // client that is refused blocks instead, and is woken in its turn.
        let is_urgent = self.time_left().is_some_and(|left| left < COARSE_TIMEOUT_MIN / 2);
        let may_lock = wakeup.is_some() || !has_waited && is_urgent;
        self.pop(parts, is_first_absent, has_waited, may_lock).await
    }

    /// Asks whether the key of a part is missing, without reserving it.
    async fn is_missing(&self, part: &[&[u8]]) -> bool {
        let Some(key) = keys(self.owned.command.spec, part).next() else { return false };
        let reply = self.reply_to(Id::Type.spec(), &[b"type", key], self.owned.reply_limit).await;
        reply.starts_with(b"+none")
    }

    /// Returns whether a reply makes the command go on to its other keys, or keep waiting.
    fn is_skipped(&self, reply: &[u8], has_waited: bool) -> bool {
        has_waited
            && reply.starts_with(b"-WRONGTYPE")
            && blocking::waits_despite_wrong_type(self.owned.command.spec)
    }

    /// Runs the first of `parts` that finds an item. Each is the command for one of its keys.
    /// If the primaries keep refusing, it runs as a transaction with `may_lock`, and else finds
    /// none.
    async fn pop(
        &self,
        mut parts: Vec<Vec<&[u8]>>,
        mut is_first_absent: bool,
        has_waited: bool,
        may_lock: bool,
    ) -> Bytes {
        let OwnedCall { command, connection, context, proto, reply_limit, .. } = &self.owned;
        let mut attempts = 0;
        while !parts.is_empty() && !connection.is_withdrawn() {
            let popped = if !is_first_absent || parts.len() == 1 {
                is_first_absent = true;
                Some((0, self.reply_to(command.spec, &parts[0], *reply_limit).await))
            } else if attempts < POP_ATTEMPTS {
                attempts += 1;
                let call = self.owned.call(&parts[0], &self.dispatcher.context);
                Box::pin(self.dispatcher.coordinator.pop_first(&call, context, &parts)).await
            } else if !may_lock {
                break;
            } else {
                let reply =
                    self.reply_to(command.spec, &command.borrowed_args(), *reply_limit).await;
                return if self.is_skipped(&reply, has_waited) {
                    null_reply(*proto)
                } else {
                    reply
                };
            };
            match popped {
                Some((position, reply)) if self.is_skipped(&reply, has_waited) => {
                    parts.remove(position);
                    attempts = 0;
                }
                // Another client has emptied the key meanwhile, or the first one was missing.
                Some((position, reply)) if is_null(&reply) && position + 1 < parts.len() => {}
                Some((_, reply)) => return reply,
                None => tokio::time::sleep(REFUSED_PAUSE).await,
            }
        }
        null_reply(*proto)
    }

    /// Runs `parts`, each of which reads one stream or is the whole command, and merges the
    /// replies.
    async fn read_streams(&self, parts: &[Vec<&[u8]>], has_waited: bool) -> Bytes {
        let OwnedCall { command, connection, context, proto, port, .. } = &self.owned;
        let spec = command.spec;
        let mut room = self.owned.reply_limit;
        let mut known = Vec::new().into_iter();
        if parts.len() > 1 && !spec.is_write() && *port == Port::Client {
            let call = self.owned.call(&parts[0], &self.dispatcher.context);
            let read = self.dispatcher.coordinator.read_together(&call, context, parts);
            let Some(replies) = Box::pin(read).await else {
                let reply = self.reply_to(spec, &command.borrowed_args(), room).await;
                return if self.is_skipped(&reply, has_waited) {
                    null_reply(*proto)
                } else {
                    reply
                };
            };
            known = replies.into_iter();
        }
        let mut of_streams = Vec::new();
        for args in parts.iter().take_while(|_| !connection.is_withdrawn()) {
            let reply = match known.next() {
                Some(reply) if reply.len() > room && !of_streams.is_empty() => break,
                Some(reply) => reply,
                None => self.reply_to(spec, args, room).await,
            };
            if is_null(&reply) || self.is_skipped(&reply, has_waited) {
                continue;
            }
            let is_stream = !reply.starts_with(b"-");
            // An error is the whole reply only if no earlier stream had entries, or if `XREAD`
            // finds a wrong type. Entries that were already delivered to a group must reach the
            // consumer.
            let ends_all = reply.starts_with(b"-WRONGTYPE") && !spec.is_write();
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
            null_reply(*proto)
        } else {
            merge_stream_replies(of_streams, *proto)
        }
    }

    /// Returns what the command waits for. The order of its keys makes no difference.
    fn awaited(&self) -> Arc<WaitList> {
        let args = self.owned.command.borrowed_args();
        let spec = self.owned.command.spec;
        let args = blocking::without_repeated_options(spec, &args);
        let sources = if blocking::may_split(spec) { usize::MAX } else { 1 };
        let ids = streams(spec, &args).map_or(&[][..], |(_, ids)| ids);
        let names = keys(spec, &args).take(sources).enumerate();
        let mut names: Vec<_> = names.map(|(at, key)| (slot_of(key), key, ids.get(at))).collect();
        names.sort_unstable();
        // Each marker holds a copy of the group's name, which may be long.
        names.dedup();
        let marker = ids.first().map_or_else(Vec::new, |id| blocking::wait_marker(spec, &args, id));
        let mut identity = Vec::with_capacity(args_len(&args) + 4 * args.len());
        identity.extend([self.kind.number(), self.owned.command.db.get()]);
        put_block(&mut identity, &marker);
        for (_, key, id) in &names {
            put_block(&mut identity, key);
            if let Some(id) = id {
                put_block(&mut identity, id);
            }
        }
        let of_slots = names.chunk_by(|one, other| one.0 == other.0).map(|names| {
            let keys = names.iter().map(|(_, key, id)| {
                let mark = id.map_or_else(Vec::new, |id| blocking::wait_marker(spec, &args, id));
                (Key::new(self.owned.command.db, key), mark)
            });
            Awaited { slot: names[0].0, kind: self.kind, keys: keys.collect() }
        });
        self.dispatcher.observers.blocked.list(identity, || of_slots.collect())
    }

    /// Returns the slot of the first key of `BLMPOP` or `BZMPOP`, which checks their options.
    fn checked_slot(&self) -> Option<Slot> {
        let command = &self.owned.command;
        let first = command.args.get(3).filter(|_| blocking::has_timeout_first(command.spec));
        first.map(|key| slot_of(key))
    }

    /// Waits until there may be data, the deadline passes, or the client is unblocked.
    async fn wait_for_data(&self, awaited: &Arc<WaitList>) -> Option<Wakeup> {
        let (mut membership, created) =
            self.dispatcher.observers.blocked.join(self.ticket, awaited);
        for set in created {
            tasks::spawn("wait for keys", Arc::clone(&self.dispatcher).represent(set));
        }
        let woken = async {
            tokio::select! {
                biased;
                () = self.owned.connection.until_unblock_requested() => None,
                wakeup = &mut membership.wakeup => wakeup.ok(),
            }
        };
        match self.time_left() {
            Some(left) => within(left, woken).await.flatten(),
            None => woken.await,
        }
    }
}

/// Returns the end of a timeout that begins at `now`.
fn deadline_of(now: Instant, timeout: Duration) -> Instant {
    let exact = now + timeout;
    if timeout < COARSE_TIMEOUT_MIN {
        return exact;
    }
    let nanos = exact.since_origin().subsec_nanos();
    exact + Duration::from_nanos((nanos.next_multiple_of(TICK_NANOS) - nanos).into())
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

/// Returns whether the keys are in several slots, and the command can be split by key.
fn is_split(call: &CommandCall<'_>) -> bool {
    let slots = keys(call.spec, call.args).map(slot_of);
    call.port == Port::Client && blocking::may_split(call.spec) && !are_equal(slots)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_timeouts_end_together_and_never_early() {
        let at = |millis| Instant::from_origin(Duration::from_millis(millis));
        for (now, timeout, end) in [(1, 2_000, 2_040), (40, 2_000, 2_040), (1, 100, 101)] {
            assert_eq!(deadline_of(at(now), Duration::from_millis(timeout)), at(end));
        }
    }
}
