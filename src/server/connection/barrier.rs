//! Records the requests that a connection has in flight, and tells `wait` whether another one
//! conflicts with them.
//!
//! The cluster layer orders consecutive commands on keys by itself, in a batch or by slot. The
//! barrier separates them from the other classes of requests.

use chickadee_command::pubsub::is_message;
use chickadee_command::{CommandSpec, Id, Runs};

use crate::backend::RequestClass;
use crate::session::Session;

/// The most consecutive commands on keys that join a backlog. Further ones are cheaper in a batch.
const BACKLOG_COMMANDS_MAX: usize = 16;

/// The strictest order among the requests in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum InFlight {
    /// Only commands, or nothing.
    #[default]
    Commands,
    /// A backlog, with this many commands since its last program or message.
    Backlog(usize),
    /// A request for which all later ones on keys wait.
    Global,
}

/// The requests that have started since the connection last awaited all replies.
#[derive(Debug, Default)]
pub(super) struct Barrier {
    in_flight: InFlight,
    /// Whether a read is in flight that no later write may join: it may run again, and must not see
    /// that write then.
    has_loose_read: bool,
    /// Whether a local write to a leased slot has started. Readers at its replica may miss it, so
    /// whatever could tell them of it waits.
    has_leased_write: bool,
}

impl Barrier {
    /// Starts over, because the connection awaits all replies.
    #[inline]
    pub(super) fn forget_requests(&mut self) {
        *self = Self::default();
    }

    /// Records that a request has started. Later writes wait for a *loose* read. `is_leased` says
    /// that readers at a replica may miss the last write until it is acknowledged.
    #[inline]
    pub(super) const fn record(
        &mut self,
        class: RequestClass,
        is_loose_read: bool,
        is_leased: bool,
    ) {
        self.has_loose_read |= is_loose_read;
        self.has_leased_write |= is_leased;
        self.in_flight = match (class, self.in_flight) {
            (RequestClass::Global | RequestClass::Subscription, _) | (_, InFlight::Global) => {
                InFlight::Global
            }
            (RequestClass::Program | RequestClass::Message, _) => InFlight::Backlog(0),
            (RequestClass::Command | RequestClass::Immediate, InFlight::Backlog(count)) => {
                InFlight::Backlog(count + 1)
            }
            (RequestClass::Command | RequestClass::Immediate, InFlight::Commands) => {
                InFlight::Commands
            }
        };
    }

    /// Makes later requests wait for an `EXEC` that loads or removes scripts. In a backlog
    /// they would look up their scripts too early.
    #[inline]
    pub(super) fn record_queued(&mut self, spec: &CommandSpec, session: &Session) {
        let mut queued = session.queue.iter().flat_map(|queue| &queue.commands);
        if spec.id == Id::Exec
            && queued.any(|(spec, _)| spec.runs == Runs::Nodes && !is_message(spec))
        {
            self.in_flight = InFlight::Global;
        }
    }

    /// Returns whether a request must not run before the earlier ones have finished.
    /// `awaits_replies` says whether any reply is deferred.
    #[inline]
    pub(super) fn conflicts_with(
        &self,
        spec: &CommandSpec,
        class: RequestClass,
        awaits_replies: bool,
    ) -> bool {
        match class {
            RequestClass::Command => self.has_loose_read && spec.is_write(),
            _ if awaits_replies => class == RequestClass::Global,
            _ => self.has_leased_write,
        }
    }

    /// Returns whether no program, message or global request is in flight.
    pub(super) fn has_only_commands(&self) -> bool {
        self.in_flight == InFlight::Commands
    }

    /// Returns whether a backlog is in flight, and a request of this class may join it.
    pub(super) fn admits_to_backlog(&self, class: RequestClass) -> bool {
        let InFlight::Backlog(commands) = self.in_flight else { return false };
        !self.has_leased_write
            && (class != RequestClass::Command || commands < BACKLOG_COMMANDS_MAX)
    }
}
