//! Extracts information from replies: hits and misses, and the commands that scripts have run.

use bytes::Bytes;

use crate::command::script_trace::{Lookups, ScriptTrace};
use crate::resp::elements;
use crate::server::Server;
use crate::server::lookups::Read;
use crate::server::session::Session;
use crate::server::session::tracking::ScriptKeys;

/// The kind of a reply that the connection examines before it is sent.
pub(super) enum Review {
    Read(Read),
    /// The reply to `EXEC`, with each read command of the transaction and its index in the reply.
    Transaction(Box<[(usize, Read)]>),
    /// The reply to a script that was asked for a trace of its commands. If the client uses
    /// tracking, this holds the script's declared keys.
    Script(Option<Box<ScriptKeys>>),
}

impl Review {
    /// Examines a reply that has arrived, and removes the trace of a script from it.
    pub(super) fn apply(
        self,
        reply: &mut Bytes,
        server: &Server,
        session: &Session,
        lookups: &mut Lookups,
    ) {
        match self {
            Self::Read(read) => read.count(reply, lookups),
            Self::Transaction(reads) => {
                let replies = elements(reply).unwrap_or_default();
                for (position, read) in reads {
                    read.count(replies.get(position).map_or(&[], |reply| reply), lookups);
                }
            }
            Self::Script(keys) => {
                let length = end_script(reply, keys.as_deref(), server, session);
                *reply = reply.slice(length..);
            }
        }
    }
}

/// Passes the trace of a script's commands to the statistics, the clients that run `MONITOR`, and
/// this client's `CLIENT TRACKING` state. Returns the size of the trace that precedes the reply.
pub(super) fn end_script(
    reply: &[u8],
    keys: Option<&ScriptKeys>,
    server: &Server,
    session: &Session,
) -> usize {
    let (trace, length) = ScriptTrace::decode(reply).unzip();
    if let Some((tracking, keys)) = session.tracking.as_ref().zip(keys) {
        tracking.end_script(keys, trace.as_ref());
    }
    if let Some(trace) = trace {
        server.stats.count_script(&trace);
        if server.monitors.any() {
            let now = server.clock.wall();
            trace.visit(|row, db, args| server.monitors.show(row, args, now, db, "lua"));
        }
    }
    length.unwrap_or(0)
}
