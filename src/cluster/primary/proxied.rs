//! Executes one operation on behalf of another node, and builds the response.

use bytes::Bytes;

use crate::cluster::Cache;
use crate::cluster::coordinator::call::proto_of;
use crate::cluster::transient_memory::Room;
use crate::command::{Id, Row};
use crate::limits::LANE_PAYLOAD_MAX;
use crate::peer::Served;
use crate::peer::wire::message::{HEAD_MAX, Response, Run};
use crate::peer::wire::raw::Raw;

use super::execute::{Executed, Operation, ReplyTo};

/// The initial capacity of a reply buffer. Most replies are shorter.
const REPLY_LEN: usize = 256;

impl Cache {
    /// Executes a peer's operation. A long reply holds transient memory until it is sent.
    pub(in crate::cluster) fn execute_for_peer(
        &self,
        row: &Row,
        run: &Run<'_>,
    ) -> (Executed, Bytes) {
        // RENAME room permit
        let (mut out, mut room) = (Vec::with_capacity(REPLY_LEN), None);
        out.resize(HEAD_MAX, 0);
        let operation = Operation { row, run, now: self.shared.clock.wall(), place: None };
        let executed = self.execute_proxied(operation, &mut out, &mut room);
        if matches!(executed, Executed::Crowded) {
            return (executed, Bytes::new());
        }
        let term = if run.term == 0 { self.shared.own_term(run.slot) } else { 0 };
        let start = Response::reply_in_place(term, &mut out);
        let reply = match room {
            Some(room) => room.hold(out),
            None => out.into(),
        };
        (executed, reply.slice(start..))
    }

    /// Executes a peer's operation and appends the reply. A long reply takes transient memory,
    /// which is stored in `permit`.
    pub(in crate::cluster) fn execute_proxied(
        &self,
        operation: Operation<'_, '_>,
        out: &mut Vec<u8>,
        // RENAME room permit
        room: &mut Option<Room>,
    ) -> Executed {
        // RENAME is_crowded is_busy
        let (is_exec, mut is_crowded) = (operation.row.id == Id::Exec, false);
        let mut grows = |more| {
            if is_exec {
                // Some of its commands have already run, so only the client's reply limit bounds
                // the reply.
                *room =
                    room.take().or_else(|| self.shared.workspace.charge(more + LANE_PAYLOAD_MAX));
            } else if let Some(room) = room {
                is_crowded = !room.grow(more);
            } else {
                // Include the bytes that the reply already has.
                *room = self.shared.workspace.take(more + LANE_PAYLOAD_MAX);
                is_crowded = room.is_none();
            }
            !is_crowded
        };
        let executed = self.execute_locally(operation, ReplyTo { out, grows: Some(&mut grows) });
        if is_crowded { Executed::Crowded } else { executed }
    }

    /// Returns the response to a peer's operation, which may wait for acknowledgements. Returns
    /// `None` if the operation has to wait for a lock.
    pub(in crate::cluster) fn try_respond(
        &self,
        executed: Executed,
        reply: Bytes,
        run: &Run<'_>,
    ) -> Option<Served> {
        let response = match executed {
            Executed::Done => return Some(Served::Now(reply)),
            Executed::NotPrimary(hint) => Response::NotPrimary(hint),
            Executed::Crowded => Response::Crowded,
            Executed::Long => Response::Long,
            Executed::Locked => return None,
            Executed::Waiting(awaited) => {
                let cache = self.clone();
                let proto = proto_of(run);
                let deadline = cache.shared.clock.now() + awaited.patience();
                return Some(Served::Later(Box::pin(async move {
                    awaited.decided(|| cache.shared.clock.now() >= deadline).await;
                    match cache.unknown_outcome(&awaited, proto) {
                        Some(text) => Response::Reply(Raw(&text)).encode(),
                        None => reply,
                    }
                })));
            }
        };
        Some(Served::Now(response.encode()))
    }
}
