//! Executes a bundle: several operations that another node sent in one call.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::cluster::Cache;
use crate::cluster::coordinator::bundle::{FIRST_ROOM, REPLY, RESPONSE};
use crate::cluster::coordinator::call::proto_of;
use crate::cluster::primary::execute::{Executed, Operation};
use crate::cluster::replication::quorum::{Awaited, acknowledgements};
use crate::cluster::transient_memory::Room;
use crate::command::table::{self, parse};
use crate::command::{Row, Runs};
use crate::limits::READ_AHEAD_MAX;
use crate::peer::Served;
use crate::peer::wire::bundle::{parts, put};
use crate::peer::wire::message::{HEAD_MAX, Response, Run};
use crate::resp::Proto;
use crate::store::{Access, KeyPlace};
use crate::types::{Slot, WallMillis};

/// The answer to a bundle, under construction.
#[derive(Default)]
// RENAME Answering BundleAnswer
struct Answering {
    /// The encoded answer, after space reserved for its header.
    out: Vec<u8>,
    /// The transient memory of long replies. Each has its own permit, because a single permit may
    /// be of any size while the others are small.
    // RENAME rooms permits
    rooms: Vec<Room>,
    /// Writes that await acknowledgements, and the numbers of their parts.
    written: Vec<Awaited>,
    numbers: Vec<(usize, Proto)>,
    /// Slots in which a command could not be parked for a lock. Later ones must not overtake it.
    refused: Vec<Slot>,
}

impl Cache {
    /// Executes the operations of a bundle.
    pub(in crate::cluster) fn execute_bundle(&self, bundle: &[u8]) -> Served {
        let store = &self.shared.store;
        let mut out = Vec::with_capacity(FIRST_ROOM.max(2 * bundle.len()));
        out.resize(HEAD_MAX, 0);
        let mut answering = Answering { out, ..Answering::default() };
        let mut runs = parts(bundle).peekable();
        let mut number = 0;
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
                self.execute_part(number, now, one.as_ref(), place.as_ref(), &mut answering);
                number += 1;
            }
        }
        answering.served(self)
    }

    fn execute_part(
        &self,
        number: usize,
        now: WallMillis,
        one: Option<&(&Row, Run<'_>)>,
        place: Option<&KeyPlace>,
        answering: &mut Answering,
    ) {
        let Answering { out, rooms, written, numbers, refused } = answering;
        // RENAME room permit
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
                self.execute_proxied(operation, out, &mut room)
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
    // RENAME served into_answer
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

    /// Replaces the replies of the parts with the given numbers.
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
