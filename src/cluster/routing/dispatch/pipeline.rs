//! Runs the requests of a connection's backlog: one by one, or as a group commit if that is faster.
//!
//! A group commit runs its programs in order on one write buffer. So a connection sees its own
//! writes, whatever keys its scripts turn out to use.

use std::future::poll_fn;
use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::resp::{Proto, errors};

use chickadee_command::pubsub::is_message;
use chickadee_command::table::parse::keys;
use chickadee_command::{OwnedCommand, Property, Runs};
use chickadee_peer::wire::operation::{OperationContext, OperationReply, ReplyDetails};
use chickadee_system::runtime::tasks;

use super::Dispatcher;
use super::start::slot_of_only_key;
use crate::execution::program::group_commit::{GROUP_PROGRAMS_MAX, fits_group_commit};
use crate::execution::script::coordinator::{SourceLookup, spec_with_text};
use crate::execution::transaction::group_commit::STALLED;
use crate::routing::call::backlog::Offer;
use crate::routing::call::class::RequestClass;
use crate::routing::call::connection::{ConnectionState, Pipelining};
use crate::routing::call::operation::ReplyTo;
use crate::routing::call::outcome::{acknowledged, run_to_reply};
use crate::routing::call::owned_call::OwnedCall;
use crate::routing::call::plan::{KeySpan, Port};
use crate::routing::call::program::Program;
use crate::routing::call::{CommandCall, StartResult, error_reply};

/// A request's position in its connection's backlog. Dropping it passes the turn on.
pub(super) struct BacklogGuard {
    connection: Arc<ConnectionState>,
    number: usize,
    /// Whether the request has opened the backlog.
    is_first: bool,
    /// The number of this node's stalls before the request.
    stalls: u64,
}

impl Drop for BacklogGuard {
    fn drop(&mut self) {
        self.connection.backlog.end(self.number);
    }
}

#[inline]
fn class_of(call: &CommandCall<'_>) -> RequestClass {
    RequestClass::of(call.spec, call.port, || call.args.iter().copied())
}

fn span_of(call: &CommandCall<'_>) -> KeySpan {
    KeySpan::Unbound.with_keys(keys(call.spec, call.args))
}

impl Dispatcher {
    /// Like [`Self::start`], after the requests in the connection's backlog. A `GET` may
    /// borrow its value: see [`ReplyTo::lent`].
    #[inline]
    pub(crate) fn start_in_order(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
        lent: Option<&mut Option<Bytes>>,
    ) -> StartResult {
        // `GET` and `SET` need no plan, and usually no admission.
        if let [_, name, ..] = call.args
            && call.spec.id.has(Property::Plain)
            && !call.connection.has_backlog()
            && !self.is_busy()
        {
            let slot = slot_of_only_key(call, name);
            let reply = ReplyTo { lent, ..out.into() };
            return self.coordinator.route_operation(call, context, slot, reply);
        }
        // A command under key locks opens the backlog before it starts, so it can lead a group
        // commit.
        let is_locked = call.spec.runs == Runs::Slot && class_of(call) == RequestClass::Program;
        if call.connection.has_backlog() || is_locked && self.uses_group_commit() {
            return self.defer(call, context).convert();
        }
        match self.start(call, context, out) {
            StartResult::Waiting(reply) if is_locked || is_message(call.spec) => {
                self.open_backlog(call, reply)
            }
            started => started,
        }
    }

    /// Like [`Self::start_script`], after the requests in the connection's backlog.
    pub(crate) fn start_script_in_order(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
        details: &mut ReplyDetails,
    ) -> StartResult<OperationReply> {
        if call.connection.has_backlog()
            || self.uses_group_commit() && span_of(call) == KeySpan::ManySlots
        {
            return self.defer(call, context);
        }
        let from = out.len();
        match self.start_script(call, context, out, details) {
            StartResult::Waiting(reply) => self.open_backlog(call, reply),
            // The connection does not wait for a local write, but its next message has to.
            StartResult::Written(awaited) if self.has_messages_in_flight(call) => {
                let reply = OperationReply {
                    bytes: out.split_off(from).into(),
                    details: std::mem::take(details),
                };
                let node = Arc::clone(&self.context);
                let proto = call.proto;
                self.open_backlog(
                    call,
                    async move { acknowledged(&node, awaited, reply, proto).await },
                )
            }
            started => started,
        }
    }

    /// Returns whether a group commit of pipelined requests can save round trips.
    pub(super) fn uses_group_commit(&self) -> bool {
        self.context.view.load().peers().next().is_some()
    }

    fn has_messages_in_flight(&self, call: &CommandCall<'_>) -> bool {
        let may_be_own = |slot| !matches!(span_of(call), KeySpan::OneSlot(own) if own != slot);
        self.publisher.delivery(may_be_own).is_some()
    }

    /// Appends a request to a backlog.
    pub(super) fn join_backlog(
        &self,
        connection: &Arc<ConnectionState>,
        class: RequestClass,
    ) -> BacklogGuard {
        let is_first = !connection.has_backlog();
        BacklogGuard {
            connection: Arc::clone(connection),
            is_first,
            number: connection.backlog.push(class),
            stalls: self.roles.stalls(),
        }
    }

    /// Queues later requests behind one that is in flight.
    fn open_backlog<R>(
        &self,
        call: &CommandCall<'_>,
        reply: impl Future<Output = R> + Send + 'static,
    ) -> StartResult<R> {
        let guard = self.join_backlog(call.connection, class_of(call));
        call.connection.backlog.note_started(guard.number);
        StartResult::Waiting(Box::pin(async move {
            let _guard = guard;
            reply.await
        }))
    }

    /// Runs a request in its turn.
    #[inline(never)]
    fn defer(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
    ) -> StartResult<OperationReply> {
        let guard = self.join_backlog(call.connection, class_of(call));
        if call.connection.pipelining() == Pipelining::Ordered && !is_message(call.spec) {
            call.connection.backlog.keep_order(guard.number);
        }
        let span = span_of(call);
        let owned = OwnedCall::of(call, context);
        let dispatcher = Arc::clone(self);
        StartResult::Waiting(Box::pin(async move {
            dispatcher.offer(&guard, owned.port, span, || dispatcher.program_of(&owned));
            if let Some(reply) = dispatcher.await_turn(&guard, owned.proto).await {
                return reply;
            }
            let reply = run_to_reply(&dispatcher.context, owned.proto, |out, details| {
                // A command that has to wait keeps a copy, so this one is freed at once.
                let owned = owned;
                let args = owned.command.borrowed_args();
                let call = owned.call(&args, &dispatcher.context);
                let started = if call.spec.runs == Runs::Script {
                    dispatcher.start_script(&call, &owned.context, out, details)
                } else {
                    dispatcher.start(&call, &owned.context, out).convert()
                };
                owned.connection.backlog.note_started(guard.number);
                started
            });
            reply.await
        }))
    }

    /// Returns the program of a request; `None` for a script whose source this node lacks.
    fn program_of(&self, owned: &OwnedCall) -> Option<Program> {
        let OwnedCommand { mut spec, db, ref args } = owned.command;
        spec.check_level(|| self.context.level()).ok()?;
        let mut args: Vec<Bytes> = args.clone();
        if spec.runs == Runs::Script {
            let borrowed = owned.command.borrowed_args();
            match self.catalog.known_source(&owned.call(&borrowed, &self.context)).ok()? {
                SourceLookup::Inline(_) => {}
                SourceLookup::Cached(text) => *args.get_mut(1)? = text,
                SourceLookup::Missing => return None,
            }
            spec = spec_with_text(spec);
        }
        let OwnedCall { proto, reply_limit, .. } = *owned;
        let command = OwnedCommand { spec, db, args };
        Some(Program { command, context: owned.context.clone(), proto, reply_limit })
    }

    /// Lets a request run in a group commit. On the cluster port a script is confined to its slot.
    pub(super) fn offer(
        &self,
        guard: &BacklogGuard,
        port: Port,
        span: KeySpan,
        program: impl FnOnce() -> Option<Program>,
    ) {
        let backlog = &guard.connection.backlog;
        // Building the program also caches the source of an `EVAL`, which a later `EXEC` may need.
        if backlog.has_several()
            && let Some(program) = program()
            && port == Port::Client
            && self.uses_group_commit()
            && program.with_step(fits_group_commit)
        {
            backlog.offer(guard.number, Offer { program: Arc::new(program), span });
        }
    }

    /// Waits until a request may start. Returns its reply instead, if it has ended meanwhile.
    pub(super) async fn await_turn(
        &self,
        guard: &BacklogGuard,
        proto: Proto,
    ) -> Option<OperationReply> {
        let backlog = &guard.connection.backlog;
        let transactor = &self.coordinator.transactor;
        if guard.is_first && !backlog.has_several() {
            return None;
        }
        // Let the later requests make their offers.
        tasks::requeue().await;
        if let Some(reply) = poll_fn(|task| backlog.poll_turn(guard.number, task.waker())).await {
            return Some(reply);
        }
        guard.connection.wait_for_reply_room().await;
        guard.connection.note_resumed(self.context.clock.roughly());
        if transactor.has_stalled_since(guard.stalls) {
            return Some(error_reply(proto, &errors::try_again(STALLED)).into());
        }
        let programs = backlog.group(guard.number, GROUP_PROGRAMS_MAX)?;
        backlog.end_group(transactor.run_together(programs).await)
    }
}
