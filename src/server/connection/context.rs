//! The state of a connection that is needed to run one request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::Encoder;
use chickadee_base::types::{Instant, WallMillis};
use chickadee_command::lookups::is_counted;
use chickadee_command::script_trace::TRACED_BYTES_MAX;
use chickadee_command::visibility::lists_names;
use chickadee_command::{CommandSpec, Id, Runs};
use chickadee_system::runtime::tasks::BoxFuture;
use futures_util::FutureExt;

use crate::backend::{KeyPlace, OperationContext};
use crate::clients::Client;
use crate::commands::context::{AfterCommand, CommandContext};
use crate::commands::{
    cluster_wide, connection as connection_commands, node as node_commands, other_clients,
};

use crate::connection::replies::Replies;
use crate::connection::rights::BlockedRights;
use crate::connection::timing::Stopwatch;
use crate::session::Session;
use crate::session::tracking::Tracking;
use crate::{Backend, Bundles, ConnectionState, Port, Server};

/// A blocking command, such as `BLPOP`, that has no reply yet.
pub(super) struct BlockedCommand {
    pub(super) spec: &'static CommandSpec,
    pub(super) reply: BoxFuture<'static, Bytes>,
    pub(super) wanted: bool,
    /// Whether it waits if it finds no data. `XREAD` without `BLOCK` does not.
    pub(super) may_wait: bool,
    /// The size of its arguments in bytes.
    pub(super) bytes: usize,
    /// The keys that the command may write; empty unless the client uses `CLIENT TRACKING`. They
    /// are invalidated in this client's own cache when the reply arrives, unless it is null.
    pub(super) written: Vec<Bytes>,
    pub(super) stopwatch: Stopwatch,
    pub(super) rights: BlockedRights,
}

/// Clock values and settings, read once for all requests that run without an await between them.
#[derive(Default)]
pub(super) struct Readings {
    /// The time at which the first of these requests started.
    pub(super) now: WallMillis,
    /// The time at which the previous request ended and the next one starts. Ends are read with
    /// `Clock::roughly`, which is cheap but accurate only to a few milliseconds.
    pub(super) lap: Duration,
    /// The size limit of all of this connection's unsent replies together, in bytes.
    pub(super) reply_limit: usize,
}

impl Readings {
    pub(super) fn of(server: &Server, now: Instant) -> Self {
        Self {
            now: server.clock.wall_at(now),
            lap: now.since_origin(),
            reply_limit: server.reply_limit(0),
        }
    }

    /// Records the end of a request that was run, queued or refused, and returns its duration.
    pub(super) fn end_lap(&mut self, server: &Server) -> Duration {
        let began = std::mem::replace(&mut self.lap, server.clock.roughly());
        self.lap.saturating_sub(began)
    }
}

/// The parts of a connection that one request uses. They are borrowed separately because the
/// request's arguments borrow the input buffer.
pub(super) struct RequestContext<'p, B> {
    pub(super) server: &'p Server,
    pub(super) backend: &'p B,
    pub(super) client: &'p Arc<Client>,
    pub(super) port: Port,
    pub(super) session: &'p mut Session,
    pub(super) replies: &'p mut Replies,
    pub(super) shared: &'p Arc<ConnectionState>,
    pub(super) readings: &'p mut Readings,
    pub(super) key_position: Option<&'p KeyPlace>,
    pub(super) bundles: &'p Bundles,
    /// Whether this is the only request in the input buffer.
    pub(super) is_alone: bool,
    pub(super) blocked: &'p mut Option<BlockedCommand>,
}

impl<B: Backend> RequestContext<'_, B> {
    #[inline]
    pub(super) fn show_to_monitors(&self, spec: &CommandSpec, args: &[&[u8]]) {
        if self.server.monitors.any() {
            self.send_to_monitors(spec, args);
        }
    }

    #[cold]
    #[inline(never)]
    fn send_to_monitors(&self, spec: &CommandSpec, args: &[&[u8]]) {
        let from = self.client.endpoints().monitored();
        self.server.monitors.show(spec, args, self.readings.now, self.session.db, &from);
    }

    /// Holds back the replies to the current batch of a tracking client, until this node receives
    /// the key events of all nodes.
    pub(super) fn hold_until_tracked(&mut self) {
        if self.session.tracking.is_some()
            && let Some(events) = self.backend.await_key_events()
        {
            self.replies.push_pending(Box::pin(events.map(|()| Bytes::new())), false);
        }
    }

    /// Returns the context of a write whose key events must carry this client's tag.
    #[inline]
    pub(super) fn writer_context(&self, spec: &CommandSpec) -> Option<OperationContext> {
        let writer = Some(self.session.tracking.as_ref()?.tag_for(spec)?);
        Some(OperationContext { writer, ..OperationContext::default() })
    }

    /// Returns the context of a command in a `MULTI`. All its writes share one tag, so if it has a
    /// script, that decides whether they are tagged.
    pub(super) fn queued_context(
        &self,
        spec: &CommandSpec,
        args: &[&[u8]],
        has_script: bool,
    ) -> Option<OperationContext> {
        let is_script = spec.runs == Runs::Script;
        let context = if is_script {
            Some(self.script_context())
        } else if lists_names(spec) {
            Some(self.rights_context())
        } else {
            self.writer_context(spec).filter(|_| !has_script)
        };
        if is_script || is_counted(spec, args) {
            return Some(OperationContext { wants_lookup: true, ..context.unwrap_or_default() });
        }
        context
    }

    /// Returns a context with the user's rights, if they are limited.
    pub(super) fn rights_context(&self) -> OperationContext {
        let rights = self.session.script_rights().map(|rights| Some(rights.into()));
        OperationContext { rights: rights.into_iter().collect(), ..OperationContext::default() }
    }

    /// Returns the context of a script: its user's rights if they are limited, the tag of its
    /// writes, and the request for a trace.
    pub(super) fn script_context(&self) -> OperationContext {
        let needs_commands = self.session.tracking.is_some() || self.server.monitors.any();
        OperationContext {
            writer: self.session.tracking.as_ref().and_then(Tracking::tag_for_script),
            trace: Some(if needs_commands { TRACED_BYTES_MAX } else { 0 }),
            ..self.rights_context()
        }
    }

    /// Runs a command about the connection or the node.
    pub(super) fn run_local(
        &mut self,
        spec: &CommandSpec,
        args: &[&[u8]],
        reply_limit: usize,
        out: &mut Vec<u8>,
    ) -> AfterCommand {
        self.show_own_state(spec);
        let mut context = self.command_context(reply_limit);
        if spec.runs == Runs::Connection {
            connection_commands::run(spec, args, &mut context, out)
        } else {
            node_commands::run(spec, args, &context, out)
        }
    }

    fn show_own_state(&mut self, spec: &CommandSpec) {
        if matches!(spec.id, Id::ClientInfo | Id::ClientList) {
            // These commands show the client's own state, which is otherwise copied from `session`
            // to `client` only at the end of the batch (the pipelined requests that run together).
            self.client.record_command(self.server.clock.now(), spec.id.wire());
            self.session.publish(self.client);
        }
    }

    /// Starts a command about other clients at all nodes, and returns the future of its reply.
    /// Returns `None` if it is another command, or if this node answers it alone.
    pub(super) fn start_on_all_clients(
        &mut self,
        spec: &CommandSpec,
        args: &[&[u8]],
    ) -> Option<(BoxFuture<'static, Bytes>, AfterCommand)> {
        self.show_own_state(spec);
        let limit = self.readings.reply_limit;
        other_clients::start_everywhere(spec, args, &mut self.command_context(limit))
    }

    /// Starts a command about the node that replies only after the other nodes have answered.
    pub(super) fn start_cluster_wide(&mut self, spec: &CommandSpec, args: &[&[u8]], wanted: bool) {
        let limit = self.readings.reply_limit;
        match cluster_wide::start(spec, args, &self.command_context(limit)) {
            Ok(reply) => self.replies.push_pending(reply, wanted),
            Err(error) => {
                error.encode(&mut Encoder::new(&mut self.replies.ready, self.session.proto));
            }
        }
    }

    fn command_context(&mut self, reply_limit: usize) -> CommandContext<'_> {
        CommandContext {
            server: self.server,
            backend: self.backend,
            client: self.client,
            session: self.session,
            port: self.port,
            reply_limit,
        }
    }
}
