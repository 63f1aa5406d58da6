//! Extracts information from replies: hits and misses, and the commands that scripts have run.

use bytes::Bytes;

use crate::command::lookups::Lookups;
use crate::resp::elements;
use crate::server::Server;
use crate::server::backend::ReplyDetails;
use crate::server::lookups::Read;
use crate::server::session::Session;
use crate::server::session::tracking::ScriptKeys;

/// The kind of a reply that the connection examines before it is sent.
pub(super) enum Review {
    Read(Read),
    /// The reply to `EXEC`, with the position of each read whose hits have to be estimated.
    Transaction(Box<[(usize, Read)]>),
    Script(Box<ScriptReview>),
}

impl Review {
    /// Examines a reply that has arrived.
    pub(super) fn apply(
        self,
        reply: &mut Bytes,
        server: &Server,
        session: &Session,
        lookups: &mut Lookups,
    ) {
        match self {
            Self::Read(read) => {
                let length = read.count(reply, lookups);
                reply.truncate(length);
            }
            Self::Transaction(reads) if reads.is_empty() => {
                reply.truncate(lookups.add_trailer(reply));
            }
            Self::Transaction(reads) => {
                let replies = elements(reply).unwrap_or_default();
                for (position, read) in reads {
                    read.estimate(replies.get(position).map_or(&[], |reply| reply), lookups);
                }
            }
            Self::Script(script) => script.apply(server, session),
        }
    }
}

/// The data about a script that the connection examines.
#[derive(Default)]
pub(super) struct ScriptReview {
    /// The declared keys, if the client uses tracking and the script was asked for a trace.
    pub(super) keys: Option<ScriptKeys>,
    pub(super) details: ReplyDetails,
}

impl ScriptReview {
    /// Passes the trace of the script's commands to the statistics, the clients that run `MONITOR`,
    /// and this client's `CLIENT TRACKING` state.
    pub(super) fn apply(&self, server: &Server, session: &Session) {
        let trace = self.details.trace.as_deref();
        if let Some((tracking, keys)) = session.tracking.as_ref().zip(self.keys.as_ref()) {
            tracking.end_script(keys, trace);
        }
        if let Some(trace) = trace {
            server.stats.count_script(trace, self.details.lookups);
            if server.monitors.any() {
                let now = server.clock.wall();
                trace.visit(|row, db, args| server.monitors.show(row, args, now, db, "lua"));
            }
        }
    }
}
