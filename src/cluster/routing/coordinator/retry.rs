//! Sends a command to the believed primary of its slot, and retries until the command has a reply,
//! times out, or cannot safely be sent again.
//!
//! A peer that does not execute an operation answers `NotPrimary` with the primary that it knows,
//! or `MemoryBusy` if other commands hold the memory that it needs. The coordinator retries in both
//! cases. Each operation carries a size limit for its reply. The primary answers an error, and
//! changes nothing, if the reply would exceed it.
//!
//! If the primary does not answer, a read waits for the failover, as a write does. If any copy may
//! answer it, it turns to an in-sync replica instead, unless it was pipelined with a write, or
//! another replica alone may have acknowledged a write.
//!
//! While a primary pauses or leaves, coordinators try its successor first, so that no write is in
//! flight when it exits.

use std::mem;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::{Proto, errors};
use chickadee_base::types::{Instant, Key, NodeId, Slot, WriteId};
use chickadee_command::CommandSpec;
use chickadee_command::script_trace::ScriptTrace;
use chickadee_command::table::parse::{is_repeatable, may_write, written_keys};
use chickadee_command::transaction::steps;
use chickadee_peer::wire::envelope::{Envelope, decode_reply};
use chickadee_peer::wire::message::{PrimaryHint, Response};
use chickadee_peer::wire::operation::{
    OperationOutcome, OperationReply, ReceiptRequest, ReplyDetails, ReplyForm,
};
use chickadee_peer::{Answer, Call, CallError};
use chickadee_system::config::Acks;

use super::Coordinator;
use crate::context::transfer_time;
use crate::execution::primary::eviction::edited_len;
use crate::execution::primary::execute::Disposition;
use crate::execution::transaction::inquiry::WriteFate;
use crate::failover::roles::route::Target;
use crate::fault_injection::Rule;
use crate::limits::{FAILOVER_TIMEOUT, REFERENCED_VALUE_MIN};
use crate::peers::link::peer_health::Liveness;
use crate::routing::call::identity::OpenCall;
use crate::routing::call::operation::{ExecutionResult, Operation, ReplyTo};
use crate::routing::call::ordering::{CommandOutcome, Effect, OrderGuard, SendDecision};
use crate::routing::call::outcome::acknowledged;
use crate::routing::call::{args_len, error_reply, proto_of};
use crate::routing::transient_memory::{MEMORY_BUSY, MEMORY_WAIT_FACTOR, MemoryPermit};

/// The pause before the first retry. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
/// The longest pause between retries.
const BACKOFF_MAX: Duration = Duration::from_millis(100);

/// The error for a command that must not run after a later command of its connection.
const OVERTAKEN: &str =
    "the connection to the node was lost, and a later command may have run there";

/// A command that is in flight to another node, or is waiting for its slot to have a primary.
pub(crate) struct ProxiedCommand {
    coordinator: Arc<Coordinator>,
    spec: &'static CommandSpec,
    /// An unanswered write is not sent again if this is [`Effect::Changes`].
    effect: Effect,
    /// Whether a write was sent and not answered. It may then have been executed, regardless of the
    /// results of later attempts.
    perhaps_executed: bool,
    /// Whether a node, or the connection to it, had no capacity for the command.
    was_busy: bool,
    has_inquired: bool,
    /// The result of an inquiry that preceded the retries.
    fate: Option<WriteFate>,
    /// Whether the command is a script that outlasts the call timeout.
    is_long: bool,
    slot: Slot,
    proto: Proto,
    pub(crate) request: Bytes,
    /// The id of the attempt in flight, if the primary stores a receipt for it.
    pub(super) identity: Option<AttemptId>,
    /// The transient memory charged for the request. Other commands may have to wait until it is
    /// released.
    permit: Option<MemoryPermit>,
    /// The command's position in the command order of its client connection.
    turn: OrderGuard,
    /// The expected transfer time of the command's data, and the timeout of the whole command.
    pub(crate) transfer: Duration,
    timeout: Duration,
    deadline: Instant,
    pause: Duration,
}

/// A call, and the position of an operation in it.
type AttemptId = (Arc<OpenCall>, u16);

/// Requests a receipt for an operation that is alone in `call`, or none if the call has no id.
pub(super) fn identify(
    envelope: &mut Envelope<'_>,
    call: Option<OpenCall>,
    is_chained: bool,
) -> Option<AttemptId> {
    let id = call.as_ref().map(|call| WriteId { call: call.id, index: 0 });
    envelope.request_receipt(id.map(|id| ReceiptRequest { id, is_chained }));
    call.map(|call| (Arc::new(call), 0))
}

/// The result of one attempt.
pub(crate) enum AttemptResult {
    Reply(OperationReply),
    /// Not executed: the node is not the primary. It may name the node that is.
    NotPrimary(Option<PrimaryHint>),
    /// Not executed: other commands hold the memory that it needs.
    MemoryBusy,
    /// Not executed yet: a script that outlasts the call timeout.
    Long,
    /// Waiting for a lock at the node. The coordinator must ask for the response in a further call,
    /// with this ticket number.
    Parked(u64),
    /// Not executed: an operation of a leg would have to wait for its keys.
    Locked,
    Failed(CallError),
}

impl AttemptResult {
    /// Returns whether the attempt leaves open if the operation has taken effect.
    pub(super) fn is_in_doubt(&self) -> bool {
        match self {
            Self::Reply(reply) => reply.details.outcome == OperationOutcome::Unknown,
            Self::Failed(error) => !error.is_not_executed(),
            _ => false,
        }
    }

    /// Classifies an attempt that brought no reply: another response, an unknown one, or an error.
    pub(super) fn without_reply(answer: Result<Option<Response<'_>>, CallError>) -> Self {
        match answer {
            Ok(Some(Response::NotPrimary(hint))) => Self::NotPrimary(hint),
            Ok(Some(Response::MemoryBusy)) => Self::MemoryBusy,
            Ok(Some(Response::Long)) => Self::Long,
            Ok(Some(Response::Locked)) => Self::Locked,
            Ok(Some(Response::Parked(ticket))) => Self::Parked(ticket),
            Ok(Some(Response::Unsupported)) => Self::Failed(CallError::not_understood()),
            // Any other answer leaves open whether the operation ran.
            Ok(_) => Self::Failed(CallError::Lost),
            Err(error) => Self::Failed(error),
        }
    }
}

impl Coordinator {
    /// Prepares an operation for sending and retrying. `take_turn` receives the size of the encoded
    /// request, and returns the command's position in the connection's command order.
    pub(super) fn proxied_command(
        self: &Arc<Self>,
        envelope: &Envelope<'_>,
        take_turn: impl FnOnce(usize) -> OrderGuard,
    ) -> ProxiedCommand {
        let Envelope { spec, slot_op, .. } = envelope;
        let slot = slot_op.slot;
        let proto = proto_of(slot_op);
        let repeatable = is_repeatable(spec, &slot_op.args) || Rule::RepeatOnlyHarmless.is_broken();
        let effect = match (may_write(spec, &slot_op.args), repeatable) {
            (false, _) => Effect::Reads,
            (true, true) => Effect::Overwrites,
            (true, false) => Effect::Changes,
        };
        let stored = if repeatable {
            0
        } else {
            edited_len(&self.context.store, &self.context.options, spec, slot_op)
        };
        let permit = self.context.transient_memory.charge(args_len(&slot_op.args));
        let request = envelope.encode();
        let bytes = request.len() + stored;
        let timeout = self.context.op_timeout_for(bytes);
        ProxiedCommand {
            coordinator: Arc::clone(self),
            spec,
            effect,
            perhaps_executed: false,
            was_busy: false,
            has_inquired: false,
            fate: None,
            is_long: false,
            slot,
            proto,
            turn: take_turn(request.len()),
            request,
            identity: None,
            permit,
            transfer: transfer_time(bytes),
            timeout,
            deadline: self.context.clock.now() + timeout,
            pause: BACKOFF_MIN,
        }
    }
}

impl Coordinator {
    /// Asks the next replica to take over a slot whose primary is unresponsive, and waits until it
    /// has decided.
    pub(super) async fn await_failover(&self, slot: Slot) {
        let target = self.roles.route_to_primary(&self.context.view(), slot);
        if let Some(node) = target.node.filter(|_| target.failover) {
            self.calls.request_failover(node, slot).await;
        }
    }
}

impl ProxiedCommand {
    /// Waits for the answer to the first attempt, which ends most commands. `answers` is as for
    /// `read_answer`. The retry loop is boxed separately, because its future is much larger.
    pub(crate) async fn run<R: ReplyForm>(mut self, target: Target, answers: u64, call: Call) -> R {
        let answer = call.await;
        match self.read_answer(target, answers, answer) {
            AttemptResult::Reply(reply) if reply.details.outcome != OperationOutcome::Unknown => {
                self.served(reply).into()
            }
            tried => Box::pin(self.retry(Some((target, tried)))).await.into(),
        }
    }

    /// Makes attempts until the command ends. `last` is the target and result of an earlier
    /// attempt.
    pub(crate) async fn retry(
        mut self,
        mut last: Option<(Target, AttemptResult)>,
    ) -> OperationReply {
        let mut has_turn = false;
        let mut needs_primary = false;
        let stalls = self.coordinator.roles.stalls();
        loop {
            if let Some((addressee, AttemptResult::Parked(ticket))) = last {
                last = Some((addressee, self.collect(addressee, ticket).await));
            }
            let mut restarts_timeout = last.is_none();
            if let Some(id) = self.identity.take()
                && last.as_ref().is_some_and(|(_, tried)| tried.is_in_doubt())
            {
                let is_queued = self.turn.hold_followers();
                match Box::pin(self.fate_of(id)).await {
                    WriteFate::Executed(reply) if !reply.is_empty() => return self.replay(reply),
                    WriteFate::NotExecuted => {
                        restarts_timeout = is_queued && !self.has_timed_out();
                        last = None;
                    }
                    WriteFate::Executed(_) | WriteFate::Unknown => {}
                }
            }
            let was_sent = last.is_some();
            let failed = last.as_ref().filter(|(_, it)| matches!(it, AttemptResult::Failed(_)));
            let failed_at = failed.and_then(|(addressee, _)| addressee.node);
            let next = match last.map(|(addressee, tried)| self.handle_attempt(addressee, tried)) {
                Some(ControlFlow::Break(reply)) => return reply,
                Some(ControlFlow::Continue(elsewhere)) => elsewhere,
                None => None,
            };
            if !has_turn {
                match self.turn.wait_for_turn(self.effect, self.perhaps_executed).await {
                    SendDecision::Go { served_before: true } if restarts_timeout => {
                        self.deadline = self.coordinator.context.clock.now() + self.timeout;
                    }
                    SendDecision::Go { .. } => {}
                    SendDecision::Overtaken => return self.fail(OVERTAKEN),
                }
                (has_turn, needs_primary) = (true, self.needs_primary());
            }
            if let Some(node) = failed_at
                && !self.spec.is_write()
                && !needs_primary
                && let Some(reply) = self.try_replicas(node).await
            {
                return self.served(reply);
            }
            let has_waited = self.wait_for_earlier_replies(stalls).await;
            self.coordinator.context.metrics.cluster.proxied_retried.increment(was_sent.into());
            if was_sent && next.is_none() && !has_waited {
                self.back_off().await;
            }
            if self.has_timed_out() {
                return self.give_up();
            }
            last = Some(self.try_next(next, needs_primary).await);
        }
    }

    /// Returns the fate of the write, and inquires unless it is known.
    async fn fate_of(&mut self, id: AttemptId) -> WriteFate {
        match self.fate.take() {
            Some(fate) => fate,
            None => self.inquire(id).await,
        }
    }

    /// Makes an attempt at `next`, or else where the slot is routed now.
    async fn try_next(
        &mut self,
        next: Option<Target>,
        needs_primary: bool,
    ) -> (Target, AttemptResult) {
        let mut addressee = next.unwrap_or_else(|| self.coordinator.roles.route(self.slot));
        if addressee.failover && needs_primary {
            Box::pin(self.coordinator.await_failover(self.slot)).await;
            addressee.failover = false;
        }
        (addressee, self.try_at(addressee).await)
    }

    /// Waits until the client can take another reply. Returns whether earlier replies have made
    /// progress meanwhile. That restarts the timeout, unless the count of `stalls` has grown.
    async fn wait_for_earlier_replies(&mut self, stalls: u64) -> bool {
        if self.perhaps_executed {
            return false;
        }
        let mut has_progressed = self.was_busy && self.turn.wait_for_earlier_refused().await;
        has_progressed |= self.turn.connection().wait_while_throttled().await;
        if has_progressed && !self.coordinator.transactor.has_stalled_since(stalls) {
            self.deadline = self.memory_deadline();
        }
        has_progressed
    }

    /// Returns the deadline of a wait for memory that begins now.
    fn memory_deadline(&self) -> Instant {
        self.coordinator.context.clock.now() + self.timeout * MEMORY_WAIT_FACTOR
    }

    /// Asks whether an unanswered attempt has run. The command counts as in flight meanwhile, so
    /// that no earlier command on its slot is resent before the answer is known.
    async fn inquire(&mut self, (call, index): AttemptId) -> WriteFate {
        // The first wait for a primary that was busy, and then failed, does not count as a timeout.
        if !mem::replace(&mut self.has_inquired, true)
            && !self.coordinator.calls.has_stalled_since(&call)
        {
            self.deadline += self.coordinator.context.clock.now().saturating_since(call.sent_at);
        }
        let mut written = Vec::new();
        if let Some(Envelope { spec, slot_op, .. }) = Envelope::decode(&self.request) {
            for step in steps(spec, slot_op.db, &slot_op.args)
                .filter(|step| may_write(step.spec, step.args))
            {
                let names = written_keys(step.spec, step.args);
                written.extend(names.into_iter().map(|name| Key::new(step.db, name)));
            }
        }
        self.coordinator.transactor.inquire(self.slot, &call, index, written).await
    }

    /// Finds out whether an attempt that has `failed` may have taken effect. Call this before
    /// [`Self::retry`].
    pub(super) async fn may_have_run(&mut self, failed: &AttemptResult) -> bool {
        let Some(id) = self.identity.clone().filter(|_| failed.is_in_doubt()) else {
            return failed.is_in_doubt() && self.spec.is_write();
        };
        let fate = self.inquire(id).await;
        !matches!(self.fate.insert(fate), WriteFate::NotExecuted)
    }

    /// Ends the command with the reply from its receipt.
    fn replay(&mut self, reply: Bytes) -> OperationReply {
        let mut reply = OperationReply::new(OperationOutcome::Answered, reply);
        // A receipt lacks the intent table's age, so a read over several slots must assume the
        // worst.
        reply.details.intent_age = Some(0);
        // It also lacks a script's trace, which names the keys that a caching client has read.
        if Envelope::decode(&self.request)
            .is_some_and(|it| it.context.trace.is_some_and(|bytes| bytes > 0))
        {
            reply.details.trace = Some(Box::new(ScriptTrace::lost()));
        }
        self.served(reply)
    }

    /// Waits for the response of a command that waits for a lock at another node.
    async fn collect(&mut self, addressee: Target, ticket: u64) -> AttemptResult {
        let Some(node) = addressee.node else { return AttemptResult::NotPrimary(None) };
        let since = self.coordinator.context.clock.now();
        let answers = self.coordinator.links.answers_of(node);
        let answer = self.coordinator.calls.collect(node, ticket).await;
        self.note_lock_wait(since);
        self.read_answer(addressee, answers, answer)
    }

    /// Records a wait for a lock, which does not count against the command's timeout.
    fn note_lock_wait(&mut self, since: Instant) {
        let waited = self.coordinator.context.clock.now().saturating_since(since);
        self.deadline += waited;
        if let Some(Envelope { slot_op, .. }) = Envelope::decode(&self.request) {
            self.turn.connection().note_lock_wait(waited, self.spec, &slot_op.args);
        }
    }

    /// Handles the result of an attempt. Breaks with the client's reply, or continues, possibly
    /// with the next target.
    fn handle_attempt(
        &mut self,
        addressee: Target,
        tried: AttemptResult,
    ) -> ControlFlow<OperationReply, Option<Target>> {
        match tried {
            AttemptResult::Reply(reply) => return ControlFlow::Break(self.served(reply)),
            AttemptResult::NotPrimary(hint) => {
                return ControlFlow::Continue(self.follow(addressee, hint));
            }
            AttemptResult::Long => {
                self.is_long = true;
                return ControlFlow::Continue(Some(addressee));
            }
            AttemptResult::MemoryBusy => {
                if !mem::replace(&mut self.was_busy, true) {
                    self.turn.note_refused();
                    self.deadline = self.memory_deadline();
                }
            }
            AttemptResult::Failed(error) if self.spec.is_write() => {
                let may_have_written = self.effect != Effect::Reads && !error.is_not_executed();
                self.perhaps_executed |= may_have_written;
                let is_harmless = !may_have_written || self.effect == Effect::Overwrites;
                if !is_harmless || error == CallError::TooLarge {
                    return ControlFlow::Break(self.fail(&error.to_string()));
                }
            }
            AttemptResult::Locked => return ControlFlow::Continue(Some(addressee)),
            AttemptResult::Failed(_) | AttemptResult::Parked(_) => {}
        }
        ControlFlow::Continue(None)
    }

    /// Returns whether the command is a read that only the primary may answer. That is the default,
    /// because a replica knows no reservations. And if the
    /// read follows an answered write on its slot and `acks` is `quorum`, a replica may lack that
    /// write.
    fn needs_primary(&self) -> bool {
        let is_quorum = self.coordinator.context.options.acks == Acks::Quorum;
        !self.spec.is_write()
            && (!self.turn.connection().accepts_replicas()
                || is_quorum && self.turn.follows_write())
    }

    /// Updates the routing hints after a refusal. Returns the hinted primary to try immediately,
    /// unless the hint repeats the node and the term of `addressee`.
    fn follow(&self, addressee: Target, hint: Option<PrimaryHint>) -> Option<Target> {
        let hints = self.coordinator.roles.hints();
        if let Some(PrimaryHint { node, term, .. }) = hint
            && (Some(node), term) != (addressee.node, addressee.term)
        {
            hints.set(self.slot, node, term);
            return Some(Target { node: Some(node), term, failover: false });
        }
        if let Some(node) = addressee.node {
            hints.clear_if(self.slot, node);
        }
        None
    }

    fn served(&mut self, reply: OperationReply) -> OperationReply {
        if self.perhaps_executed && reply.bytes.starts_with(b"-") {
            return self.fail("it was repeated, and then refused");
        }
        self.turn.set_outcome(if self.spec.is_write() {
            CommandOutcome::Served
        } else {
            CommandOutcome::Read
        });
        self.coordinator.context.metrics.cluster.proxied_ok.increment(1);
        reply
    }

    /// Ends the command without its reply. The error says whether it may have been executed.
    fn fail(&mut self, why: &str) -> OperationReply {
        let metrics = &self.coordinator.context.metrics.cluster;
        let reply =
            |outcome, text: &str| OperationReply::new(outcome, error_reply(self.proto, text));
        if !self.perhaps_executed {
            metrics.proxied_failed.increment(1);
            return reply(OperationOutcome::NotExecuted, &errors::try_again(why));
        }
        self.turn.set_outcome(CommandOutcome::Unknown);
        if Rule::UnknownIsReported.is_broken() {
            return reply(OperationOutcome::NotExecuted, &errors::try_again(why));
        }
        metrics.proxied_failed.increment(1);
        metrics.outcome_unknown.increment(1);
        reply(OperationOutcome::Unknown, &errors::outcome_unknown(why))
    }

    /// Tries a read on the members of the replica set, except `addressee` and those that are gone.
    async fn try_replicas(&mut self, addressee: NodeId) -> Option<OperationReply> {
        let view = self.coordinator.context.view();
        let others = view.replica_set(self.slot).filter(|it| it.liveness != Liveness::Gone);
        let others: Vec<NodeId> = others.map(|it| it.node).filter(|it| *it != addressee).collect();
        for node in others {
            let target = Target { node: Some(node), term: 0, failover: true };
            if let AttemptResult::Reply(reply) = self.try_at(target).await {
                return Some(reply);
            }
        }
        None
    }

    async fn try_at(&mut self, target: Target) -> AttemptResult {
        let Some(node) = target.node else {
            return AttemptResult::NotPrimary(None);
        };
        let fails_over = target.failover && self.spec.is_write();
        if node == self.coordinator.context.options.me {
            // Release the permit, or the command would compete with itself for memory.
            self.permit = None;
            if fails_over {
                self.coordinator.roles.failover(self.slot, FAILOVER_TIMEOUT).await;
                if self.has_timed_out() {
                    return AttemptResult::NotPrimary(None);
                }
            }
            return self.try_locally(target.failover).await;
        }
        if fails_over && (!self.coordinator.calls.answers_ping(node).await || self.has_timed_out())
        {
            return AttemptResult::NotPrimary(None);
        }
        let request = self.request_for(node, target);
        let answers = self.coordinator.links.answers_of(node);
        let longer = if self.is_long {
            self.coordinator.transactions.transaction_timeout()
        } else {
            Duration::ZERO
        };
        let answer =
            self.coordinator.calls.call(node, &request, fails_over, self.transfer + longer).await;
        self.read_answer(target, answers, answer)
    }

    /// Returns the request, encoded for the given target. A write gets a new id.
    fn request_for(&mut self, node: NodeId, Target { term, failover, .. }: Target) -> Bytes {
        let call = if self.spec.is_write() { self.coordinator.calls.open_call(node) } else { None };
        let request = self.request.clone();
        if let Some(mut envelope) = Envelope::decode(&request)
            && (call.is_some()
                || envelope.context.receipt.is_some()
                || self.is_long
                || (envelope.slot_op.failover, envelope.slot_op.term) != (failover, term))
        {
            envelope.is_long = self.is_long;
            envelope.slot_op.failover = failover;
            envelope.slot_op.term = term;
            self.identity = identify(&mut envelope, call, false);
            self.request = envelope.encode();
            self.retain_arguments();
        }
        self.request.clone()
    }

    /// Keeps the long arguments of an attempt that has just got its id.
    #[inline]
    pub(super) fn retain_arguments(&mut self) {
        if self.request.len() >= REFERENCED_VALUE_MIN
            && let Some(open) = self.identity.as_mut().and_then(|(call, _)| Arc::get_mut(call))
        {
            let operation = Envelope::decode(&self.request).into_iter();
            self.coordinator.calls.retain_arguments(open, &self.request, operation);
        }
    }

    /// Decodes a node's answer. `answers` is the number of calls that the node had answered when
    /// this call was made. If the number has grown, the node is alive even if this call failed.
    fn read_answer(&self, target: Target, answers: u64, answer: Answer) -> AttemptResult {
        let Some(node) = target.node else { return AttemptResult::NotPrimary(None) };
        self.coordinator.calls.note_call(node, answers, &answer);
        let bytes = match answer {
            Ok(bytes) => bytes,
            Err(error) => return AttemptResult::without_reply(Err(error)),
        };
        let Some((reply, term)) = decode_reply(&bytes) else {
            return AttemptResult::without_reply(Ok(Response::decode(&bytes)));
        };
        if term != 0 {
            self.coordinator.roles.hints().set(self.slot, node, term);
        }
        AttemptResult::Reply(reply)
    }

    async fn try_locally(&mut self, failover: bool) -> AttemptResult {
        let coordinator = Arc::clone(&self.coordinator);
        let request = self.request.clone();
        let Some(mut envelope) = Envelope::decode(&request) else {
            return AttemptResult::NotPrimary(None);
        };
        envelope.slot_op.failover = failover;
        envelope.slot_op.term = 0;
        envelope.request_receipt(None);
        let mut out = Vec::new();
        let mut details = ReplyDetails::default();
        let mut executed = ExecutionResult::Long;
        if !self.is_long {
            let Envelope { spec, slot_op, context, .. } = &envelope;
            let operation =
                Operation { spec, slot_op, context, now: coordinator.context.wall(), place: None };
            executed = coordinator
                .executor
                .execute_locally(operation, ReplyTo::detailed(&mut out, &mut details));
        }
        let mut reply = OperationReply { bytes: out.into(), details };
        if matches!(executed, ExecutionResult::Long) {
            (executed, reply) = Box::pin(coordinator.transactor.run_long_script(&envelope)).await;
        }
        let tried = match executed.into() {
            Disposition::Reply(None) => AttemptResult::Reply(reply),
            Disposition::Reply(Some(awaited)) => AttemptResult::Reply(
                acknowledged(&coordinator.context, awaited, reply, self.proto).await,
            ),
            Disposition::Refuse(response) => AttemptResult::without_reply(Ok(Some(*response))),
            Disposition::Park => {
                let since = coordinator.context.clock.now();
                let response = coordinator.executor.park_command(&envelope).await;
                self.note_lock_wait(since);
                match decode_reply(&response) {
                    Some((reply, _)) => AttemptResult::Reply(reply),
                    None => AttemptResult::without_reply(Ok(Response::decode(&response))),
                }
            }
        };
        match tried {
            AttemptResult::NotPrimary(Some(hint))
                if hint.node == coordinator.context.options.me =>
            {
                AttemptResult::NotPrimary(None)
            }
            other => other,
        }
    }

    /// Backs off before the next attempt, unless the deadline has passed. Ends the wait if no copy
    /// of the slot is left to answer.
    async fn back_off(&mut self) {
        if self.coordinator.roles.has_no_live_copy(self.slot) {
            self.deadline = Instant::ORIGIN;
        } else if !self.has_timed_out() {
            tokio::time::sleep(self.pause).await;
            self.pause = (self.pause * 2).min(BACKOFF_MAX);
        }
    }

    /// Returns whether the deadline has passed. Checked just before each attempt, so that a node
    /// that has stalled does not send a command long after its timeout.
    fn has_timed_out(&self) -> bool {
        self.coordinator.context.clock.now() >= self.deadline
    }

    fn give_up(&mut self) -> OperationReply {
        if self.was_busy {
            return self.fail(MEMORY_BUSY);
        }
        self.fail(&format!("slot {} has no primary at the moment", self.slot))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chickadee_base::ring::slot_of;
    use chickadee_base::types::Phase;
    use chickadee_command::table::parse::resolve;
    use chickadee_peer::memory::MemoryNetwork;
    use chickadee_peer::wire::message::Request;
    use chickadee_peer::wire::raw::Raw;
    use chickadee_peer::wire::transaction::SlotResponse;
    use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
    use chickadee_store::SlotCopy;

    use super::*;
    use crate::routing::call::CommandCall;
    use crate::routing::call::connection::ReadScope;
    use crate::tests::{handle_beside, node, table};

    #[test]
    fn only_a_refusal_proves_that_an_operation_did_not_run() {
        let is_not_executed = |response| match AttemptResult::without_reply(Ok(response)) {
            AttemptResult::Failed(error) => error.is_not_executed(),
            _ => panic!("the attempt did not fail"),
        };
        assert!(is_not_executed(Some(Response::Unsupported)));
        assert!(!is_not_executed(Some(Response::Present(true))));
        assert!(!is_not_executed(None));
    }

    /// A peer that always returns this reply, or never answers. It has no receipts.
    struct FixedReplyPeer(Option<&'static [u8]>);

    impl Serve for FixedReplyPeer {
        fn serve(&self, _from: Caller, request: &[u8], _timeout: Duration) -> ServerAnswer {
            match self.0 {
                Some(_) if matches!(Request::decode(request), Some(Request::Round(..))) => {
                    ServerAnswer::Now(Response::Round(vec![SlotResponse::Lost], None).encode())
                }
                Some(reply) => ServerAnswer::Now(Response::Reply(Raw(reply)).encode()),
                None => ServerAnswer::Later(Box::pin(std::future::pending())),
            }
        }

        fn serve_bulk(&self, _from: Caller, _stream: BulkStream) {}
    }

    /// A replica knows no reservations, and may lack the version that `WATCH` has recorded.
    #[tokio::test(start_paused = true)]
    async fn a_read_turns_to_a_replica_only_if_any_copy_may_answer() {
        let network = MemoryNetwork::new();
        let primary = NodeId(1);
        let slot = slot_of(b"k");
        let members = table(&[0, 1].map(|node| (node, Phase::Active)));
        let handle = handle_beside(node(Arc::clone(&members)), &network);
        handle.state.publish(members);
        handle.state.context.store.lock(slot).header_mut(slot).copy = SlotCopy::IN_SYNC;
        network.join(primary, Arc::new(FixedReplyPeer(None)));
        // From the second iteration on, the primary is known to be unresponsive.
        let only_primary = (ReadScope::Primary, "-TRYAGAIN");
        for (scope, expected) in [only_primary, only_primary, (ReadScope::Single, "$-1")] {
            handle.state.roles.hints().set(slot, primary, 1);
            let args = [&b"get"[..], b"k"];
            let connection = Arc::default();
            let mut out = Vec::new();
            let call = CommandCall::standalone(
                resolve(&args).unwrap(),
                &args,
                &connection,
                handle.state.wall(),
            );
            connection.set_read_scope(scope);
            let started = handle.start_standalone(&call, &mut out);
            let reply = handle.finish(started, out, Proto::Resp2).await;
            assert!(reply.starts_with(expected.as_bytes()), "{reply:?}");
        }
    }

    /// `SORT` is a write command because of its `STORE` option. Without it, nothing changes.
    #[tokio::test(start_paused = true)]
    async fn an_unanswered_write_command_is_retried_if_it_only_reads() {
        for (line, expected) in [
            ("sort _ limit 0 2", ":1\r\n"),
            ("georadius _ 0 0 1 km", ":1\r\n"),
            ("georadiusbymember _ store 1 km", ":1\r\n"),
            ("bitfield _ get u8 0", ":1\r\n"),
            ("getex _", ":1\r\n"),
            ("sort _ store _", "-ERR outcome unknown"),
            ("georadius _ 0 0 1 km storedist _", "-ERR outcome unknown"),
            ("bitfield _ get u8 0 incrby u8 0 1", "-ERR outcome unknown"),
            ("getex _ persist", "-ERR outcome unknown"),
        ] {
            let (network, [dead, replica]) = (MemoryNetwork::new(), [1, 2].map(NodeId));
            let members = table(&[0, 1, 2].map(|node| (node, Phase::Active)));
            let handle = handle_beside(node(Arc::clone(&members)), &network);
            handle.state.publish(members);
            network.join(dead, Arc::new(FixedReplyPeer(None)));
            network.join(replica, Arc::new(FixedReplyPeer(Some(b":1\r\n"))));
            let view = handle.view();
            let is_theirs =
                |key: &[u8; 1]| view.placement.replica_set(slot_of(key)).eq([dead, replica]);
            let key = (0..u8::MAX).map(|byte| [byte]).find(is_theirs).unwrap();
            handle.state.roles.hints().set(slot_of(&key), dead, 1);

            let words = line.split(' ');
            let args: Vec<&[u8]> =
                words.map(|word| if word == "_" { &key } else { word.as_bytes() }).collect();
            let connection = Arc::default();
            let spec = resolve(&args).unwrap();
            let call = CommandCall::standalone(spec, &args, &connection, handle.state.wall());
            let started = handle.start_standalone(&call, &mut Vec::new());
            let reply = handle.finish(started, Vec::new(), Proto::Resp2).await;
            assert!(reply.starts_with(expected.as_bytes()), "{line}: {reply:?}");
        }
    }

    /// A primary that waits for its dead replica seems dead itself. Asking that replica for a
    /// failover would take a second, and leave the write's outcome unknown.
    #[tokio::test(start_paused = true)]
    async fn a_failover_is_asked_only_of_a_node_that_answers() {
        let (network, [primary, dead]) = (MemoryNetwork::new(), [1, 2].map(NodeId));
        let members = table(&[0, 1, 2].map(|node| (node, Phase::Active)));
        let handle = handle_beside(node(Arc::clone(&members)), &network);
        handle.state.publish(members);
        network.join(primary, Arc::new(FixedReplyPeer(Some(b":1\r\n"))));
        network.join(dead, Arc::new(FixedReplyPeer(None)));
        handle.state.links.link(primary).unwrap().health.set_unresponsive();
        let view = handle.view();
        let is_theirs =
            |key: &[u8; 1]| view.placement.replica_set(slot_of(key)).eq([primary, dead]);
        let key = (0..u8::MAX).map(|byte| [byte]).find(is_theirs).unwrap();

        let args = [&b"incr"[..], &key];
        let connection = Arc::default();
        let began = handle.state.context.clock.now();
        let call = CommandCall::standalone(
            resolve(&args).unwrap(),
            &args,
            &connection,
            handle.state.wall(),
        );
        let started = handle.start_standalone(&call, &mut Vec::new());
        assert_eq!(handle.finish(started, Vec::new(), Proto::Resp2).await, ":1\r\n");
        assert!(handle.state.context.clock.now() < began + FAILOVER_TIMEOUT / 2);
    }
}
