//! Extracts information from replies: hits and misses, and the commands that scripts have run.

use chickadee_command::lookups::Lookups;
use chickadee_command::script_trace::ScriptTrace;

use crate::Server;
use crate::backend::ReplyDetails;
use crate::lookups::Read;
use crate::session::Session;
use crate::session::tracking::ScriptKeys;

/// The kind of a reply that the connection examines before it is sent.
pub(super) enum Review {
    Read(Read),
    Transaction(Box<TransactionReview>),
    Script(Box<ScriptReview>),
}

impl Review {
    /// Keeps the details that have arrived with the reply.
    pub(super) fn set_details(&mut self, details: ReplyDetails) {
        match self {
            Self::Read(_) => {}
            Self::Transaction(review) => review.trace = details.trace,
            Self::Script(review) => review.details = details,
        }
    }

    /// Examines a reply that has arrived. Returns its length without the trailer.
    #[inline]
    pub(super) fn apply(
        self,
        reply: &[u8],
        server: &Server,
        session: &Session,
        lookups: &mut Lookups,
    ) -> usize {
        match self {
            Self::Read(read) => read.count(reply, lookups),
            Self::Transaction(transaction) => {
                transaction.report_scripts(server, session);
                lookups.add_trailer(reply)
            }
            Self::Script(script) => {
                script.apply(server, session);
                reply.len()
            }
        }
    }
}

/// The data about an `EXEC` that the connection examines.
pub(super) struct TransactionReview {
    /// Whether the client caches what the transaction reads.
    pub(super) is_cached: bool,
    /// The commands of all its scripts.
    pub(super) trace: Option<Box<ScriptTrace>>,
}

impl TransactionReview {
    fn report_scripts(&self, server: &Server, session: &Session) {
        let Some(trace) = &self.trace else { return };
        if let Some(tracking) = session.tracking.as_ref().filter(|_| self.is_cached) {
            tracking.invalidate_untracked_reads(trace);
        }
        // The reply's trailer includes the lookups of the scripts.
        report_trace(server, trace, Lookups::default());
    }
}

/// The data about a script that the connection examines.
#[derive(Default)]
pub(super) struct ScriptReview {
    /// The declared keys, if the client uses tracking.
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
            report_trace(server, trace, self.details.lookups);
        }
    }
}

/// Passes the commands of scripts to the statistics, and to the clients that run `MONITOR`.
fn report_trace(server: &Server, trace: &ScriptTrace, lookups: Lookups) {
    server.stats.count_script(trace, lookups);
    if server.monitors.any() {
        let now = server.clock.wall();
        trace.visit(|spec, db, args| server.monitors.show(spec, args, now, db, "lua"));
    }
}
