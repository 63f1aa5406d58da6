//! Dispatches one request to its handler: the connection, this node, or the cluster.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::is_null;
use chickadee_cluster::{NO_CONTEXT, ReplyPlace};
use chickadee_command::lookups::is_counted;
use chickadee_command::pubsub::subscribes;
use chickadee_command::table::parse::written_keys;
use chickadee_command::visibility::lists_names;
use chickadee_command::{CommandSpec, Flags, Id, OwnedCommand, Runs, blocking};

use crate::backend::{OperationContext, ReadScope};
use crate::commands::context::AfterCommand;
use crate::connection::context::{BlockedCommand, RequestContext};
use crate::connection::replies::Replies;
use crate::connection::review::{Review, ScriptReview};
use crate::connection::rights::BlockedRights;
use crate::connection::timing::{ShownRequest, Stopwatch};
use crate::monitor::has_secrets;
use crate::slow_log::ShownArgs;
use crate::stats::{ReplyAuthor, Route};
use crate::{Backend, CommandCall, Port, StartResult};

const BLOCKING_WRITE: Flags = Flags::BLOCKING.with(Flags::WRITE);
/// The context of most reads.
static READ_CONTEXT: OperationContext = OperationContext::plain(true);

/// The destination of a command's reply.
#[derive(Clone, Copy)]
struct ReplyTarget {
    /// Whether the reply is sent to the client (see `CLIENT REPLY`).
    wanted: bool,
    /// The offset in the reply buffer at which it starts.
    offset: usize,
    /// Its size limit in bytes.
    limit: usize,
}

impl<B: Backend> RequestContext<'_, B> {
    /// Starts a command, and adds its reply to `replies`, either complete or pending. Also reports
    /// the command to monitors, and measures it for the slow log unless its arguments can contain
    /// a password.
    pub(super) fn run(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        wanted: bool,
    ) -> (Route, AfterCommand) {
        if spec.id != Id::Exec {
            self.show_to_monitors(spec, args);
        }
        let index = self.replies.deferred_count();
        let done = self.dispatch(spec, args, wanted);
        self.replies.name_last(spec);
        if self.session.is_subscribed {
            self.hold_confirmation(spec);
        }
        // As in Redis, `EXEC` is shown after the commands of its transaction.
        if spec.id == Id::Exec {
            self.show_to_monitors(spec, args);
        }
        if self.replies.has_future(index) {
            self.start_stopwatch(index, spec, args);
            return done;
        }
        // A command that is bundled has not run yet, and is measured when it does.
        let has_run = self.replies.deferred_count() == index;
        let took = if has_run { self.readings.end_lap(self.server) } else { Duration::ZERO };
        if self.server.slow.is_slow(took) && !has_secrets(spec, args) && self.blocked.is_none() {
            self.server.log_slow(&ShownArgs::of(args), took, self.client);
        }
        done
    }

    /// Continues to measure a command until the deferred reply at `index` arrives.
    #[inline(never)]
    fn start_stopwatch(&mut self, index: usize, spec: &CommandSpec, args: &[&[u8]]) {
        let began = self.readings.lap;
        self.readings.end_lap(self.server);
        if !has_secrets(spec, args) {
            let stopwatch = || Stopwatch::new(ShownRequest::Command(ShownArgs::of(args)), began);
            self.replies.time(index, stopwatch);
        }
    }

    /// After a command that may have subscribed, holds back the replies to the current batch of
    /// requests until all nodes know of the subscription. So a message that is published at any
    /// node after the confirmation is sent to this node.
    fn hold_confirmation(&mut self, spec: &CommandSpec) {
        if (subscribes(spec) || spec.id == Id::Exec)
            && !self.session.is_sentinel
            && let Some(publishers) = self.backend.await_publishers()
        {
            let empty_reply = async move {
                publishers.await;
                Bytes::new()
            };
            self.replies.push_pending(Box::pin(empty_reply), false);
        }
    }

    #[inline(always)]
    #[expect(clippy::inline_always, reason = "it has one caller")]
    fn dispatch(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        wanted: bool,
    ) -> (Route, AfterCommand) {
        let from = self.replies.ready.len();
        let limit = self.readings.reply_limit.saturating_sub(from);
        match spec.runs {
            Runs::Transaction => self.execute_queued(spec, args, wanted),
            Runs::Node if spec.waits_for_nodes() => {
                self.start_cluster_wide(spec, args, wanted);
                (Route::Local, AfterCommand::Continue)
            }
            Runs::Connection | Runs::Node => {
                if spec.waits_for_nodes()
                    && let Some((reply, after)) = self.start_on_all_clients(spec, args)
                {
                    self.replies.push_pending(reply, wanted);
                    return (Route::Local, after);
                }
                let mut out = mem::take(&mut self.replies.ready);
                let after = self.run_local(spec, args, limit, &mut out);
                if after == AfterCommand::CloseSlowly {
                    let answer = self.server.delay_reply(self.client, out.split_off(from));
                    self.replies.ready = out;
                    self.replies.push_pending(answer, wanted);
                    return (Route::Local, AfterCommand::Close);
                }
                self.replies.ready = out;
                if after == AfterCommand::HangUp {
                    self.replies.ready.truncate(from);
                    return (Route::Local, AfterCommand::Close);
                }
                if spec.id == Id::ClientTracking {
                    self.hold_until_tracked();
                }
                (Route::Local, after)
            }
            Runs::Slot | Runs::FanOut(_) | Runs::Keyspace | Runs::Nodes | Runs::Script => {
                self.run_in_cluster(spec, args, ReplyTarget { wanted, offset: from, limit })
            }
        }
    }

    /// Starts a command that the cluster layer runs, such as a command on keys or a script.
    fn run_in_cluster(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        target: ReplyTarget,
    ) -> (Route, AfterCommand) {
        let ReplyTarget { offset, limit, .. } = target;

        self.shared.set_read_scope(self.read_scope());
        let call = CommandCall {
            spec,
            args,
            db: self.session.db,
            proto: self.session.proto,
            port: self.port,
            reply_limit: limit,
            now: self.readings.now,
            connection: self.shared,
            place: self.key_position,
            bundles: Some(self.bundles),
        };
        if spec.runs == Runs::Script {
            return (self.run_script(&call, target), AfterCommand::Continue);
        }
        // Keys are tracked and invalidated before the command runs, so that no later change is
        // missed. A blocking write, such as `BLPOP`, invalidates its keys once it has a result.
        if let Some(tracking) = &self.session.tracking
            && !spec.flags.has(BLOCKING_WRITE)
        {
            tracking.record(spec, args);
        }
        let wants_lookup = is_counted(spec, args);
        let started = match self.writer_context(spec) {
            Some(context) => {
                let context = OperationContext { wants_lookup, ..context };
                self.backend.start(&call, &context, (&mut self.replies.ready).into())
            }
            None if wants_lookup && spec.id == Id::Get && target.wanted => {
                let Replies { ready, lent, .. } = self.replies;
                let reply = ReplyPlace { lent: Some(lent), ..ready.into() };
                self.backend.start(&call, &READ_CONTEXT, reply)
            }
            None if wants_lookup => {
                self.backend.start(&call, &READ_CONTEXT, (&mut self.replies.ready).into())
            }
            None if lists_names(spec) => {
                self.backend.start(&call, &self.rights_context(), (&mut self.replies.ready).into())
            }
            None => self.backend.start(&call, &NO_CONTEXT, (&mut self.replies.ready).into()),
        };
        if let Some(tracking) = &self.session.tracking
            && spec.flags.has(BLOCKING_WRITE)
            && matches!(started, StartResult::Done | StartResult::Written(_))
            && !self.replies.ready.get(offset..).is_some_and(is_null)
        {
            tracking.record(spec, args);
        }
        let route = self.add_reply(started, spec, args, target);
        (route, AfterCommand::Continue)
    }

    /// Returns the copies that may answer this connection's next read. A cluster client reads at a
    /// replica only on request, because otherwise its slot map is outdated and needs a redirect.
    fn read_scope(&self) -> ReadScope {
        if self.session.watched_bytes > 0
            || self.session.tracking.is_some()
            || !self.session.reads_replicas
                && (self.port == Port::Cluster || !self.server.reads_nearest)
        {
            ReadScope::Primary
        } else if self.is_alone {
            ReadScope::Single
        } else {
            ReadScope::Pipelined
        }
    }

    /// Starts a script, and arranges for the review of its trace.
    #[inline(never)]
    fn run_script(&mut self, call: &CommandCall<'_>, target: ReplyTarget) -> Route {
        let CommandCall { spec, args, .. } = *call;
        let context = self.script_context();
        let keys = self.session.tracking.as_ref().map(|tracking| tracking.begin_script(spec, args));
        let mut review = ScriptReview { keys, ..ScriptReview::default() };
        let details = Some(&mut review.details);
        let reply = ReplyPlace { out: &mut self.replies.ready, lent: None, details };
        match self.backend.start(call, &context, reply) {
            StartResult::Done => {}
            StartResult::Written(awaited) => self.replies.require_acks(awaited, target.offset),
            StartResult::Waiting(reply) => {
                self.replies.push_detailed(reply, Review::Script(Box::new(review)), target.wanted);
                return Route::Proxied;
            }
            StartResult::Bundled(place) => {
                self.replies.push_bundled(place, target.wanted);
                return Route::Proxied;
            }
        }
        self.replies.script_author = ReplyAuthor::of(&review.details);
        review.apply(self.server, self.session);
        Route::Local
    }

    /// Adds the reply of a started command to `replies`, or makes the connection block on it.
    #[inline]
    fn add_reply(
        &mut self,
        started: StartResult,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        ReplyTarget { wanted, offset, .. }: ReplyTarget,
    ) -> Route {
        match started {
            StartResult::Done => Route::Local,
            StartResult::Written(awaited) => {
                self.replies.require_acks(awaited, offset);
                Route::Local
            }
            StartResult::Bundled(place) => {
                self.replies.push_bundled(place, wanted);
                Route::Proxied
            }
            StartResult::Waiting(reply) if spec.flags.has(Flags::BLOCKING) => {
                let bytes = args.iter().map(|arg| arg.len()).sum();
                let written = self.session.tracking.iter().flat_map(|_| written_keys(spec, args));
                let written = written.map(Bytes::copy_from_slice).collect();
                let shown = ShownRequest::Command(ShownArgs::of(args));
                let stopwatch = Stopwatch::new(shown, self.readings.lap);
                let may_wait = !matches!(blocking::timeout(spec, args), Ok(Some(Duration::ZERO)));
                *self.blocked = Some(BlockedCommand {
                    spec,
                    reply,
                    wanted,
                    may_wait,
                    bytes,
                    written,
                    stopwatch,
                    rights: BlockedRights::of(OwnedCommand::copy(spec, self.session.db, args)),
                });
                Route::Proxied
            }
            StartResult::Waiting(reply) => {
                self.replies.push_pending(reply, wanted);
                Route::Proxied
            }
        }
    }
}

/// Returns whether the connection ends its current batch of pipelined requests after this command.
/// That applies to all commands about the node: they may be slow, because their reply may be built
/// from the state of the whole node. Reads after `CLIENT TRACKING` must wait for its reply.
pub(super) fn ends_batch(spec: &CommandSpec) -> bool {
    spec.runs == Runs::Node || spec.id == Id::ClientTracking
}
