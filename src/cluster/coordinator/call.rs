//! A command of a client as the cluster layer gets it, and the shapes of what becomes of it.

use std::sync::Arc;

use bytes::Bytes;

use crate::cluster::Cache;
use crate::cluster::replication::quorum::Awaited;
use crate::command::Row;
use crate::peer::wire::message::Run;
use crate::peer::wire::raw::Args;
use crate::resp::{Encoder, Proto};
use crate::runtime::tasks::BoxFuture;
use crate::store::KeyPlace;
use crate::types::{Db, Slot, WallMillis};

use super::bundle::{Bundles, InBundle};
use super::ordering::Turns;

/// Which of a node's ports a command came in by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Commands are about the whole cluster.
    Client,
    /// Commands about the keyspace are about this node: cluster clients ask every node.
    Cluster,
}

/// A command of a client.
#[derive(Clone, Copy)]
pub struct CommandCall<'a> {
    /// Its row of the command table.
    pub row: &'static Row,
    /// Its name and arguments.
    pub args: &'a [&'a [u8]],
    /// The database of the connection.
    pub db: Db,
    /// The protocol of the connection.
    pub proto: Proto,
    /// The port of the connection.
    pub port: Port,
    /// Bytes that the reply may have: what the client may still be sent. A longer one is not made.
    pub room: usize,
    /// The time at which it runs, if it runs at once. One reading does for many commands.
    pub now: WallMillis,
    /// The commands of the connection that are under way.
    pub turns: &'a Arc<Turns>,
    /// Where its first key has its entry, if somebody has looked.
    pub place: Option<&'a KeyPlace>,
    /// What the connection has gathered for other nodes, if it sends that when it waits.
    pub bundles: Option<&'a Bundles>,
    /// Whether a cluster client may be told to go to another node.
    pub may_redirect: bool,
}

impl<'a> CommandCall<'a> {
    /// A command that no connection sends: it is answered in RESP2, at any length.
    pub fn alone(
        row: &'static Row,
        args: &'a [&'a [u8]],
        turns: &'a Arc<Turns>,
        now: WallMillis,
    ) -> Self {
        let (db, proto, port, room) = (Db::default(), Proto::Resp2, Port::Client, usize::MAX);
        let (place, bundles, may_redirect) = (None, None, false);
        Self { row, args, db, proto, port, room, now, turns, place, bundles, may_redirect }
    }

    /// Ends it with an error.
    pub(in crate::cluster) fn refuse(&self, text: &str, out: &mut Vec<u8>) -> Started {
        Encoder::new(out, self.proto).error(text);
        Started::Done
    }
}

/// The settings of a connection that a command without a pipeline needs for its reply.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct ReplyOptions {
    pub(in crate::cluster) proto: Proto,
    pub(in crate::cluster) port: Port,
    /// The greatest length of the reply, in bytes.
    pub(in crate::cluster) room: usize,
}

/// How a command is started: scripts over many slots run any command, and are given the way.
pub(in crate::cluster) type Start = fn(&Cache, &CommandCall<'_>, &mut Vec<u8>) -> Started;

/// A command on its way.
pub enum Started {
    /// Done: the reply was appended.
    Done,
    /// Done: the reply was appended, and counts once copies have acknowledged the write.
    Written(Awaited),
    /// Under way: the future gives the encoded reply.
    Waiting(BoxFuture<'static, Bytes>),
    /// To be sent with others of the connection: [`Cache::send_bundles`] gives their replies.
    Gathered(InBundle),
}

/// The operation of a command whose keys are all in `slot`.
#[inline]
pub(in crate::cluster) fn run_of<'a>(call: &CommandCall<'a>, slot: Slot) -> Run<'a> {
    Run {
        command: call.row.id.wire(),
        db: call.db,
        resp3: call.proto == Proto::Resp3,
        failover: false,
        term: 0,
        slot,
        room: call.room as u64,
        args: Args::Borrowed(call.args),
    }
}

pub(in crate::cluster) const fn proto_of(run: &Run<'_>) -> Proto {
    if run.resp3 { Proto::Resp3 } else { Proto::Resp2 }
}

/// What a command answers that found nothing.
pub(in crate::cluster) fn null_reply(proto: Proto) -> Bytes {
    let mut out = Vec::new();
    Encoder::new(&mut out, proto).null_array();
    out.into()
}

pub(in crate::cluster) fn error_reply(proto: Proto, text: &str) -> Bytes {
    let mut out = Vec::new();
    Encoder::new(&mut out, proto).error(text);
    out.into()
}
