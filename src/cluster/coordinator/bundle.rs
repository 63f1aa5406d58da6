//! Commands of one connection that go to the same node in one call.
//!
//! A connection starts the commands of a batch before it waits for any. Those that another node
//! runs are gathered here, and leave when the connection waits, or when something is about to be
//! sent that must not arrive before them. One future gives all their replies.
//!
//! A command that was not executed goes on by itself, as if it had been sent alone.

use std::mem;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::cluster::primary::execute::{Executed, Operation};
use crate::cluster::replication::quorum::{Awaited, acknowledgements};
use crate::cluster::transient_memory::Room;
use crate::cluster::{Cache, CommandCall};
use crate::command::table::{self, parse};
use crate::command::{Row, Runs};
use crate::limits::{BUNDLE_MAX, BUNDLE_PART_MAX, LANE_PAYLOAD_MAX, READ_AHEAD_MAX};
use crate::peer::wire::bundle::{parts, put};
use crate::peer::wire::message::{HEAD_MAX, Request, Response, Run};
use crate::peer::wire::raw::Raw;
use crate::peer::{Answer, Served};
use crate::resp::Proto;
use crate::runtime::tasks::{BoxFuture, lock};
use crate::store::{Access, KeyPlace};
use crate::types::{NodeId, Slot, WallMillis};

use super::call::proto_of;
use super::ordering::{End, Route, Turn};
use super::outcome::not_sent;
use super::retry::Tried;
use super::route::Target;

/// The first byte of an answer's part: a reply follows, or a response.
const REPLY: u8 = 0;
const RESPONSE: u8 = 1;

// A longer bundle would travel beside the lane, and later commands would overtake it.
const _: () = assert!(BUNDLE_MAX + BUNDLE_PART_MAX <= LANE_PAYLOAD_MAX);

/// Bytes for which a request or an answer has room at first: enough for a usual pipeline.
const FIRST_ROOM: usize = 2048;

/// What a connection has gathered.
#[derive(Default)]
pub struct Bundles(Mutex<Gathered>);

#[derive(Default)]
struct Gathered {
    /// One for each node at most.
    open: Vec<Bundle>,
    sent: Vec<Sent>,
    /// The number of the next one.
    next: u32,
}

struct Bundle {
    number: u32,
    to: NodeId,
    /// The request, behind bytes that are free for its head.
    request: Vec<u8>,
    members: Vec<Member>,
}

/// A command of a bundle.
struct Member {
    row: &'static Row,
    turn: Turn,
}

/// A bundle under way.
pub struct Sent {
    /// Its number, by which commands name it.
    pub number: u32,
    /// What became of its commands.
    pub replies: BoxFuture<'static, Vec<Came>>,
}

/// What became of a command of a bundle.
pub enum Came {
    /// The encoded reply.
    Reply(Bytes),
    /// It was not executed, and goes on by itself.
    GoesOn(BoxFuture<'static, Bytes>),
}

/// The place of a command's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InBundle {
    /// The number of the bundle.
    pub bundle: u32,
    /// Its place there.
    pub at: usize,
}

impl Cache {
    /// Has an operation leave together with others for its primary, if it is of the size for that.
    pub(in crate::cluster) fn add_to_bundle(
        &self,
        call: &CommandCall<'_>,
        run: &Run<'_>,
        route: Option<Route>,
    ) -> Option<InBundle> {
        let (bundles, route) = (call.bundles?, route?);
        if call.row.runs != Runs::Slot || call.row.lengthens() || run.part_len() > BUNDLE_PART_MAX {
            return None;
        }
        let member = Member { row: call.row, turn: call.turns.join(run.slot, Some(route)) };
        let mut gathered = lock(&bundles.0);
        let Gathered { open, sent, next } = &mut *gathered;
        let index = open.iter().position(|bundle| bundle.to == route.node).unwrap_or_else(|| {
            let number = *next;
            *next = next.wrapping_add(1);
            let mut request = Vec::with_capacity(FIRST_ROOM);
            request.extend_from_slice(&[0; HEAD_MAX]);
            let members = Vec::with_capacity(READ_AHEAD_MAX);
            open.push(Bundle { number, to: route.node, request, members });
            open.len() - 1
        });
        let bundle = open.get_mut(index)?;
        put(&mut bundle.request, |out| run.put(out));
        bundle.members.push(member);
        let place = InBundle { bundle: bundle.number, at: bundle.members.len() - 1 };
        if bundle.request.len() >= BUNDLE_MAX {
            sent.push(self.send_bundle(open.remove(index)));
        }
        Some(place)
    }

    /// Sends what a connection has gathered.
    pub(in crate::cluster) fn send_open(&self, bundles: &Bundles) {
        let Gathered { open, sent, .. } = &mut *lock(&bundles.0);
        sent.extend(open.drain(..).map(|bundle| self.send_bundle(bundle)));
    }

    /// Sends what a connection has gathered, and gives all that is under way.
    pub fn send_bundles(&self, bundles: &Bundles) -> Vec<Sent> {
        self.send_open(bundles);
        mem::take(&mut lock(&bundles.0).sent)
    }

    fn send_bundle(&self, bundle: Bundle) -> Sent {
        let Bundle { number, to, mut request, members } = bundle;
        let start = Request::run_all_in_place(&mut request);
        let request = Bytes::from(request).slice(start..);
        let answers = self.answers_of(to);
        let call = self.call(to, &request, false, Duration::ZERO);
        let cache = self.clone();
        let replies = Box::pin(async move {
            let answer = call.await;
            cache.note_call(to, answers, &answer);
            cache.sort_out(to, &request, members, &answer)
        });
        Sent { number, replies }
    }

    /// Takes the answer apart. Each command that was not executed goes on by itself.
    fn sort_out(
        &self,
        to: NodeId,
        request: &[u8],
        members: Vec<Member>,
        answer: &Answer,
    ) -> Vec<Came> {
        let mut replies = Vec::with_capacity(members.len());
        let response = answer.as_ref().ok().and_then(|bytes| match Response::decode(bytes) {
            Some(Response::All(Raw(answers))) => Some(answers),
            _ => None,
        });
        let mut answers = parts(response.unwrap_or_default());
        let request = match Request::decode(request) {
            Some(Request::RunAll(Raw(runs))) => runs,
            _ => &[],
        };
        let mut served = 0;
        for (mut member, run) in members.into_iter().zip(parts(request)) {
            let instead = match (answer, answers.next().and_then(<[u8]>::split_first)) {
                (Ok(bytes), Some((&REPLY, reply))) => {
                    served += 1;
                    member.turn.ends(if member.row.is_write() { End::Served } else { End::Read });
                    replies.push(Came::Reply(bytes.slice_ref(reply)));
                    continue;
                }
                (Ok(_), Some((&RESPONSE, response))) => Ok(Response::decode(response)),
                (Ok(_), _) => Ok(None),
                (Err(error), _) => Err(error.clone()),
            };
            let tried = Tried::without_reply(instead);
            let Some(run) = Run::read(run) else {
                replies.push(Came::Reply(not_sent(Proto::Resp2)));
                continue;
            };
            let asked = Target { node: Some(to), term: run.term, failover: false };
            let pursuit = self.pursuit(member.row, run, |_| member.turn);
            replies.push(Came::GoesOn(Box::pin(pursuit.go_on(Some((asked, tried))))));
        }
        self.shared.metrics.cluster.proxied_ok.increment(served);
        replies
    }
}

/// The answer to a bundle, in the making.
#[derive(Default)]
struct Answering {
    /// Behind bytes that are free for its head.
    out: Vec<u8>,
    /// The memory that long replies take, each by itself: one may be of any length while others
    /// have little.
    rooms: Vec<Room>,
    /// Writes that count once copies have acknowledged them, with the numbers of their parts.
    written: Vec<Awaited>,
    numbers: Vec<(usize, Proto)>,
    /// Slots in which a command could not wait for a lock. Later ones must not overtake it.
    refused: Vec<Slot>,
}

impl Cache {
    /// Executes the operations of a bundle.
    pub(in crate::cluster) fn run_all(&self, bundle: &[u8]) -> Served {
        let store = &self.shared.store;
        let mut out = Vec::with_capacity(FIRST_ROOM.max(2 * bundle.len()));
        out.resize(HEAD_MAX, 0);
        let mut answering = Answering { out, ..Answering::default() };
        let (mut runs, mut number) = (parts(bundle).peekable(), 0);
        let mut next: SmallVec<[Option<(&Row, Run<'_>)>; READ_AHEAD_MAX]> = SmallVec::new();
        let mut places: SmallVec<[Option<KeyPlace>; READ_AHEAD_MAX]> = SmallVec::new();
        let read = |part| Run::read(part).and_then(|run| Some((table::by_wire(run.command)?, run)));
        let place = |one: &Option<(&Row, Run<'_>)>| {
            let (row, run) = one.as_ref()?;
            Some(store.place_in(run.slot, run.db, parse::first_key(row, &run.args)?))
        };
        while runs.peek().is_some() {
            next.clear();
            next.extend(runs.by_ref().take(READ_AHEAD_MAX).map(read));
            places.clear();
            places.extend(next.iter().map(place));
            let writes = next.iter().flatten().filter(|(row, _)| row.is_write()).count();
            answering.written.reserve(writes);
            answering.numbers.reserve(writes);
            store.warm(places.iter().flatten().map(KeyPlace::spot), Access::of(writes > 0));
            let now = self.shared.clock.wall();
            for (one, place) in next.iter().zip(&places) {
                self.run_one((number, now), one.as_ref(), place.as_ref(), &mut answering);
                number += 1;
            }
        }
        answering.served(self)
    }

    fn run_one(
        &self,
        (number, now): (usize, WallMillis),
        one: Option<&(&Row, Run<'_>)>,
        place: Option<&KeyPlace>,
        answering: &mut Answering,
    ) {
        let Answering { out, rooms, written, numbers, refused } = answering;
        let mut room = None;
        put(out, |out| {
            let Some((row, run)) =
                one.filter(|(row, _)| row.runs == Runs::Slot && !row.lengthens())
            else {
                out.push(RESPONSE);
                return out.extend_from_slice(&Response::Unsupported.encode());
            };
            let start = out.len();
            out.push(REPLY);
            let operation = Operation { row, run, now, place };
            let executed = if refused.contains(&run.slot) {
                Executed::Crowded
            } else {
                self.run_behind(operation, out, &mut room)
            };
            let response = match executed {
                Executed::Done => return,
                Executed::Waiting(awaited) => {
                    written.push(awaited);
                    return numbers.push((number, proto_of(run)));
                }
                Executed::NotPrimary(hint) => Response::NotPrimary(hint),
                Executed::Crowded => Response::Crowded,
                Executed::Long => Response::Long,
                Executed::Locked => {
                    let ticket = self.issue_ticket(|| self.park_command(run));
                    refused.extend(ticket.is_none().then_some(run.slot));
                    ticket.map_or(Response::Crowded, Response::Parked)
                }
            };
            out.truncate(start);
            out.push(RESPONSE);
            out.extend_from_slice(&response.encode());
        });
        rooms.extend(room);
    }
}

impl Answering {
    fn served(mut self, cache: &Cache) -> Served {
        if self.written.is_empty() {
            return Served::Now(self.finish(cache));
        }
        let cache = cache.clone();
        Served::Later(Box::pin(async move {
            acknowledgements(&self.written).await;
            let unknown = |(awaited, (number, proto)): (&Awaited, &(usize, _))| {
                Some((*number, cache.unknown_outcome(awaited, *proto)?))
            };
            let unknown: Vec<_> =
                self.written.iter().zip(&self.numbers).filter_map(unknown).collect();
            if !unknown.is_empty() {
                self.replace(&unknown);
            }
            self.finish(&cache)
        }))
    }

    /// Puts other replies in the place of some, by their numbers.
    fn replace(&mut self, by: &[(usize, Bytes)]) {
        let mut out = vec![0; HEAD_MAX];
        for (number, part) in parts(self.out.get(HEAD_MAX..).unwrap_or_default()).enumerate() {
            let other = by.iter().find(|(other, _)| *other == number);
            put(&mut out, |out| match other {
                Some((_, text)) => {
                    out.push(REPLY);
                    out.extend_from_slice(text);
                }
                None => out.extend_from_slice(part),
            });
        }
        self.out = out;
    }

    fn finish(self, cache: &Cache) -> Bytes {
        let Self { mut out, rooms, .. } = self;
        let start = Response::all_in_place(&mut out);
        let rooms = rooms.into_iter().reduce(Room::join);
        let room = rooms.or_else(|| cache.shared.workspace.charge(out.len()));
        let bytes = match room {
            Some(room) => room.hold(out),
            None => out.into(),
        };
        bytes.slice(start..)
    }
}
