//! Commands that wait until there is something for them to take, as their coordinator sees them.
//!
//! Such a command runs like any other, and takes what is there. If there is nothing it takes a
//! place among those who wait at the primary of its keys (`waits`), and runs again when it is
//! called. So only a client that is there takes anything. A primary that moves or dies costs a
//! client its call, and never its place: that goes by the time at which the command came.
//!
//! On the client port the keys may lie in several slots. Then the command runs for one after the
//! other, and waits at all. Of streams it gives what all of them have.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::cluster::coordinator::call::null_reply;
use crate::cluster::coordinator::owned_call::Owned;
use crate::cluster::transaction::watch::are_equal;
use crate::cluster::{Cache, CommandCall, Port, Shared, Started};
use crate::command::table::parse::{keys, streams};
use crate::command::{Id, Row, blocking};
use crate::limits::{WAITING_AFAR_MAX, WAITING_MAX};
use crate::peer::Served;
use crate::peer::wire::message::{AwaitedKeys, Request, Response, Ticket};
use crate::peer::wire::raw::Args;
use crate::resp::{Encoder, Proto, Reply, elements, is_null};
use crate::ring::slot_of;
use crate::runtime::clock::within;
use crate::runtime::tasks::BoxFuture;
use crate::types::{BodyRef, Instant, Key, Kind, NodeId, Slot};

use super::queues::{Called, Waiting, Wanted};

/// How long a primary lets another node wait before it answers that there is nothing.
const AWAITED: Duration = Duration::from_secs(2);
/// The pause before another try, before a primary is looked for again that was not found, and
/// before one is asked again at which too many wait.
const PAUSES: [Duration; 3] =
    [Duration::from_millis(2), Duration::from_millis(50), Duration::from_secs(1)];

/// A command that waits.
struct Blocked {
    cache: Cache,
    command: Owned,
    kind: Kind,
    ticket: Ticket,
    until: Option<Instant>,
}

/// What became of somebody who wants to wait at this node.
enum Joined {
    Waits(Waiting),
    /// There is nothing to wait for.
    Called(Called),
    /// Too many wait.
    Crowded,
}

/// Tells a primary that somebody does not wait there any more.
struct Afar<'b> {
    blocked: &'b Blocked,
    node: NodeId,
    slot: Slot,
    has_answered: bool,
}

impl Cache {
    /// Starts a command that waits for a value of this type.
    pub(in crate::cluster) fn start_waiting(
        &self,
        call: &CommandCall<'_>,
        kind: Kind,
        out: &mut Vec<u8>,
    ) -> Started {
        let shared = &self.shared;
        let until = match blocking::patience(call.row, call.args) {
            Ok(patience) => patience.map(|patience| shared.clock.now() + patience),
            Err(error) => {
                error.encode(&mut Encoder::new(out, call.proto));
                return Started::Done;
            }
        };
        let (call, from, mut first) = (CommandCall { bundles: None, ..*call }, out.len(), None);
        let is_over = until.is_some_and(|until| until <= shared.clock.now());
        // What is the last id now is not the last one later.
        let is_about_last = !is_over && !blocking::last_ids(call.row, call.args).is_empty();
        if !is_split(&call) && !is_about_last {
            match self.resolve_slot(&call, out) {
                Started::Waiting(reply) => first = Some(reply),
                Started::Done if !is_over && out.get(from..).is_some_and(is_null) => {
                    out.truncate(from);
                }
                started => return started,
            }
        }
        call.turns.may_wait();
        let number = shared.waits.next_ticket_number();
        let ticket = Ticket { since: shared.clock.wall(), node: shared.options.me, number };
        let command = Owned::of(&call);
        let blocked = Blocked { cache: self.clone(), command, kind, ticket, until };
        Started::Waiting(Box::pin(blocked.run(first)))
    }

    /// Lets a client of another node wait, or go.
    pub(in crate::cluster) fn serve_waiting(&self, request: &Request<'_>) -> Served {
        let unsupported = Served::Now(Response::Unsupported.encode());
        let asked = match request {
            Request::Await(asked) => asked,
            Request::Leave(slot, ticket) => {
                self.shared.waits.leave(*slot, *ticket);
                return Served::Now(Response::Present(true).encode());
            }
            _ => return unsupported,
        };
        let Some(kind) = Kind::numbered(asked.kind) else { return unsupported };
        let keys: Vec<_> = asked.keys.iter().copied().zip(asked.marks.iter().copied()).collect();
        // At once: it may leave with the next request.
        let joined = self.shared.join(asked.ticket, asked.slot, kind, &keys);
        let (shared, slot) = (Arc::clone(&self.shared), asked.slot);
        Served::Later(Box::pin(async move { shared.wait(slot, joined, Some(AWAITED)).await }))
    }
}

impl Shared {
    /// Answers when there is something to take, or this node is not the primary. If it is to answer
    /// within a time it may say that there is nothing yet.
    async fn wait(&self, slot: Slot, joined: Joined, within_time: Option<Duration>) -> Bytes {
        let called = match joined {
            Joined::Waits(mut waiting) => match within_time {
                Some(time) => within(time, waiting.called()).await,
                None => Some(waiting.called().await),
            },
            Joined::Called(called) => Some(called),
            Joined::Crowded => return Response::Crowded.encode(),
        };
        let response = match called {
            Some(Called::ToTake) => Response::Present(true),
            Some(Called::Away) => Response::NotPrimary(self.hint(slot)),
            None => Response::Present(false),
        };
        response.encode()
    }

    /// Gives somebody a place among those who wait, if there is nothing to take under these keys
    /// with their marks.
    fn join(&self, ticket: Ticket, slot: Slot, kind: Kind, keys: &[(&[u8], &[u8])]) -> Joined {
        let most = if ticket.node == self.options.me { WAITING_MAX } else { WAITING_AFAR_MAX };
        let now = self.clock.wall();
        let shard = self.store.lock(slot);
        if !shard.header(slot).copy.is_primary() {
            return Joined::Called(Called::Away);
        }
        let value_of = |key: &[u8]| {
            let entry = shard.find(slot, key).filter(|entry| entry.is_live(now))?;
            let BodyRef::Collection(kind, blocks) = entry.body() else { return None };
            Some((kind, blocks))
        };
        if keys.iter().any(|(key, mark)| blocking::is_there(kind, value_of(key), mark)) {
            return Joined::Called(Called::ToTake);
        }
        let wanted = Wanted::new(slot, kind, keys.iter().copied());
        // Under the lock of the shard: nothing is written between the look and this.
        self.waits.join(ticket, wanted, most).map_or(Joined::Crowded, Joined::Waits)
    }
}

impl Blocked {
    /// Waits, and gives the reply.
    async fn run(mut self, mut first: Option<BoxFuture<'static, Bytes>>) -> Bytes {
        let mut has_waited = false;
        if let Some(error) = self.fix_last_ids().await {
            return error;
        }
        let is_told = || self.command.turns.are_waits_over();
        loop {
            let reply = match first.take() {
                Some(reply) => reply.await,
                None => self.take(has_waited).await,
            };
            let is_over = self.left().is_some_and(|left| left.is_zero()) || is_told();
            if is_null(&reply) {
                if is_over {
                    return null_reply(self.command.proto);
                }
                if has_waited {
                    // Somebody else was faster, or a node is wrong about what it has.
                    tokio::time::sleep(PAUSES[0]).await;
                }
                self.command.turns.begin_wait();
                self.called().await;
                has_waited = true;
            } else if reply.starts_with(b"-TRYAGAIN") && !is_over {
                tokio::time::sleep(PAUSES[1]).await;
            } else {
                return reply;
            }
        }
    }

    /// How long it may still wait.
    fn left(&self) -> Option<Duration> {
        self.until.map(|until| until.saturating_since(self.cache.shared.clock.now()))
    }

    /// Runs a command on one slot, as if the client had sent it.
    async fn reply_to(&self, row: &'static Row, args: &[&[u8]], room: usize) -> Bytes {
        let mut out = Vec::new();
        let call = CommandCall { row, room, ..self.command.call(args, &self.cache.shared) };
        let started = self.cache.resolve_slot(&call, &mut out);
        self.cache.finish(started, out, self.command.proto).await
    }

    /// Has the command name the ids that are the last ones of their streams now. Gives the error if
    /// one cannot be told.
    async fn fix_last_ids(&mut self) -> Option<Bytes> {
        let args: Vec<&[u8]> = self.command.args.iter().map(|arg| &**arg).collect();
        let mut ids = Vec::new();
        for (at, key) in blocking::last_ids(self.command.row, &args) {
            let args: [&[u8]; 6] = [b"xrevrange", key, b"+", b"-", b"COUNT", b"1"];
            let reply = self.reply_to(Id::XRevRange.row(), &args, self.command.room).await;
            if reply.starts_with(b"-") {
                return Some(reply);
            }
            // The entry, of that its id.
            let first = |reply: &Bytes| elements(reply)?.into_iter().next();
            let id = first(&reply).as_ref().and_then(first);
            let id = match id.as_deref().map(Reply::decode) {
                Some(Ok(Some((Reply::Bulk(id), _)))) => Bytes::copy_from_slice(&id),
                _ => Bytes::from_static(b"0-0"),
            };
            ids.push((at, id));
        }
        for (at, id) in ids {
            if let Some(arg) = self.command.args.get_mut(at) {
                *arg = id;
            }
        }
        None
    }

    /// Runs the command. One that `has_waited` passes by what has another type by now.
    async fn take(&self, has_waited: bool) -> Bytes {
        let args: Vec<&[u8]> = self.command.args.iter().map(|arg| &**arg).collect();
        let (row, proto) = (self.command.row, self.command.proto);
        let is_split = has_waited || is_split(&self.command.call(&args, &self.cache.shared));
        let parts: Vec<Vec<&[u8]>> = if is_split && blocking::may_split(row) {
            blocking::of_keys(row, &args)
        } else {
            vec![args]
        };
        let (mut of_streams, mut room) = (Vec::new(), self.command.room);
        for args in parts {
            let reply = self.reply_to(row, &args, room).await;
            // A consumer hears that its stream is gone, and a move that its target is no list.
            let is_passed_by = has_waited
                && blocking::may_split(row)
                && row.id != Id::XReadGroup
                && reply.starts_with(b"-WRONGTYPE");
            if is_null(&reply) || is_passed_by {
                continue;
            }
            let is_stream = self.kind == Kind::Stream && !reply.starts_with(b"-");
            // What a group was given of earlier streams must reach its consumer.
            let ends_all = row.id == Id::XRead && reply.starts_with(b"-WRONGTYPE");
            if !is_stream && (of_streams.is_empty() || ends_all) {
                return reply;
            }
            // What has no room any more the client asks for next.
            let left = room.checked_sub(reply.len());
            of_streams.extend(Some(reply).filter(|_| is_stream));
            let Some(left) = left.filter(|_| is_stream) else { break };
            room = left;
        }
        if of_streams.is_empty() { null_reply(proto) } else { together(of_streams, proto) }
    }

    /// Waits until there may be something to take, or its time is over.
    async fn called(&self) {
        let args: Vec<&[u8]> = self.command.args.iter().map(|arg| &**arg).collect();
        let row = self.command.row;
        let sources = if blocking::may_split(row) { usize::MAX } else { 1 };
        let mut of_slots: BTreeMap<Slot, Vec<(Key, Vec<u8>)>> = BTreeMap::new();
        let ids = streams(row, &args).map_or(&[][..], |(_, ids)| ids);
        for (at, key) in keys(row, &args).take(sources).enumerate() {
            let mark = ids.get(at).map_or_else(Vec::new, |id| blocking::mark(row, &args, id));
            let key_at = (Key::new(self.command.db, key), mark);
            of_slots.entry(slot_of(key)).or_default().push(key_at);
        }
        let mut places: FuturesUnordered<_> =
            of_slots.into_iter().map(|(slot, keys)| self.called_at(slot, keys)).collect();
        let called = async {
            tokio::select! {
                biased;
                () = self.command.turns.waits_over() => {}
                _ = places.next() => {}
            }
        };
        match self.left() {
            Some(left) => {
                let _its_time_may_be_over = within(left, called).await;
            }
            None => called.await,
        }
    }

    /// Waits at the primary of a slot until there is something.
    async fn called_at(&self, slot: Slot, keys: Vec<(Key, Vec<u8>)>) {
        let shared = &self.cache.shared;
        let keys: Vec<(&[u8], &[u8])> =
            keys.iter().map(|(key, mark)| (key.stored(), &mark[..])).collect();
        loop {
            let Some(node) = self.cache.route_to_primary(&shared.view(), slot).node else {
                tokio::time::sleep(PAUSES[1]).await;
                continue;
            };
            let answer = if node == shared.options.me {
                shared.wait(slot, shared.join(self.ticket, slot, self.kind, &keys), None).await
            } else {
                self.ask(node, slot, &keys).await
            };
            let pause = match Response::decode(&answer) {
                Some(Response::Present(true)) => return,
                Some(Response::Present(false)) => continue,
                Some(Response::NotPrimary(Some(hint))) if hint.node != node => {
                    shared.ownership.hints().set(slot, hint.node, hint.term);
                    PAUSES[0]
                }
                Some(Response::Crowded) => PAUSES[2],
                _ => {
                    shared.ownership.hints().clear_if(slot, node);
                    PAUSES[1]
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Asks another node to say when there is something. Nothing if it does not answer, or is not
    /// believed to be the primary any more.
    async fn ask(&self, node: NodeId, slot: Slot, keys: &[(&[u8], &[u8])]) -> Bytes {
        let (cache, options) = (&self.cache, &self.cache.shared.options);
        let mut views = cache.shared.view_changes();
        let (keys, marks) = keys.iter().copied().unzip();
        let (ticket, kind, keys, marks) =
            (self.ticket, self.kind.number(), Args::Own(keys), Args::Own(marks));
        let request = Request::Await(AwaitedKeys { ticket, slot, kind, keys, marks }).encode();
        let answers = cache.shared.replication.answers_of(node);
        let mut afar = Afar { blocked: self, node, slot, has_answered: false };
        let mut call = cache.peers.call(node, request, AWAITED + options.call_timeout);
        loop {
            tokio::select! {
                biased;
                answer = &mut call => {
                    afar.has_answered = true;
                    cache.note_call(node, answers, &answer);
                    return answer.unwrap_or_default();
                }
                _ = views.changed() => {
                    if cache.route_to_primary(&cache.view(), slot).node != Some(node) {
                        return Bytes::new();
                    }
                }
            }
        }
    }
}

impl Drop for Afar<'_> {
    fn drop(&mut self) {
        if !self.has_answered {
            let Blocked { cache, ticket, .. } = self.blocked;
            let request = Request::Leave(self.slot, *ticket).encode();
            // It is under way once it has begun; nobody waits for the answer.
            drop(cache.peers.call(self.node, request, cache.shared.options.call_timeout));
        }
    }
}

/// What several streams have, as one reply: each of these is about one of them.
fn together(replies: Vec<Bytes>, proto: Proto) -> Bytes {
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

/// Whether the keys lie in several slots, of which one after the other is tried.
fn is_split(call: &CommandCall<'_>) -> bool {
    let slots = keys(call.row, call.args).map(slot_of);
    call.port == Port::Client && blocking::may_split(call.row) && !are_equal(slots)
}
