//! Executes one operation on behalf of another node, and builds the response.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use chickadee_base::limits::LANE_PAYLOAD_MAX;
use chickadee_base::resp::Proto;
use chickadee_command::Id;
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::envelope::{Envelope, RESPONSE_HEAD};
use chickadee_peer::wire::message::Response;
use chickadee_peer::wire::operation::{OperationOutcome, OperationReply, ReplyDetails};

use super::SlotExecutor;
use crate::execution::primary::execute::Disposition;
use crate::peers::link::quorum::{PendingWrite, polled_acknowledgements};
use crate::routing::call::operation::{ExecutionResult, Operation, ReplyTo};
use crate::routing::call::outcome::unknown_outcome;
use crate::routing::call::proto_of;
use crate::routing::transient_memory::MemoryPermit;

/// The initial capacity of a reply buffer. Most replies are shorter.
const REPLY_LEN: usize = 256;

impl SlotExecutor {
    /// Executes a peer's operation. A long reply holds transient memory until it is sent.
    pub(crate) fn execute_for_peer(&self, envelope: &Envelope<'_>) -> (ExecutionResult, Bytes) {
        let mut out = Vec::with_capacity(REPLY_LEN);
        let mut permit = None;
        let mut details = ReplyDetails::default();
        out.resize(RESPONSE_HEAD, 0);
        let Envelope { spec, slot_op, context, .. } = envelope;
        self.programs.keep_resent_source(spec, &slot_op.args);
        let operation =
            Operation { spec, slot_op, context, now: self.context.clock.wall(), place: None };
        let began = self.context.clock.roughly();
        let executed = self.execute_proxied(operation, &mut out, Some(&mut details), &mut permit);
        self.log_if_slow(envelope, began);
        if matches!(executed, ExecutionResult::MemoryBusy) {
            return (executed, Bytes::new());
        }
        let term = if slot_op.term == 0 { self.context.own_term(slot_op.slot) } else { 0 };
        let start = envelope.response_in_place(term, &details, &mut out);
        let mut reply = match permit {
            Some(room) => room.hold(out),
            None => out.into(),
        };
        reply.advance(start);
        (executed, reply)
    }

    /// Executes a peer's operation and appends the reply. A long reply takes transient memory,
    /// which is stored in `permit`.
    pub(super) fn execute_proxied(
        &self,
        operation: Operation<'_, '_>,
        out: &mut Vec<u8>,
        details: Option<&mut ReplyDetails>,
        permit: &mut Option<MemoryPermit>,
    ) -> ExecutionResult {
        let is_exec = operation.spec.id == Id::Exec;
        let mut is_busy = false;
        let mut grows = |more| {
            if is_exec {
                // Some commands of the `EXEC` have already run, so it must not be refused for lack
                // of transient memory. Only the client's reply limit bounds the reply.
                let uncounted = if permit.is_none() { LANE_PAYLOAD_MAX } else { 0 };
                self.context.transient_memory.charge_more(permit, more + uncounted);
            } else if let Some(room) = permit {
                is_busy = !room.grow(more);
            } else {
                // The encoder writes up to `LANE_PAYLOAD_MAX` bytes before it first calls this
                // closure, so the first reservation must cover those bytes too.
                *permit = self.context.transient_memory.try_reserve(more + LANE_PAYLOAD_MAX);
                is_busy = permit.is_none();
            }
            !is_busy
        };

        let mut reply = ReplyTo { out, grows: Some(&mut grows), details, lent: None };
        let executed = if operation.context.accepts_replica
            && self.replica_reader.try_read(operation, reply.reborrow())
        {
            ExecutionResult::Done
        } else {
            self.execute_locally(operation, reply)
        };
        if is_busy { ExecutionResult::MemoryBusy } else { executed }
    }

    /// Offers a peer's operation to the slow log, and returns the time of its end.
    #[inline]
    pub(super) fn log_if_slow(&self, envelope: &Envelope<'_>, began: Duration) -> Duration {
        let ended = self.context.clock.roughly();
        if ended != began
            && let Some(log) = self.observers.slow_log.get()
        {
            log(&envelope.slot_op.args, ended.saturating_sub(began));
        }
        ended
    }

    /// Returns the response to a peer's operation. The response is deferred if a write still needs
    /// acknowledgements from replicas. Returns `None` if the operation has to wait for a key lock.
    pub(super) fn try_respond(
        self: &Arc<Self>,
        executed: ExecutionResult,
        reply: Bytes,
        envelope: &Envelope<'_>,
    ) -> Option<ServerAnswer> {
        match executed.into() {
            Disposition::Reply(None) => Some(ServerAnswer::Now(reply)),
            Disposition::Refuse(response) => Some(ServerAnswer::Now(response.encode())),
            Disposition::Park => None,
            Disposition::Reply(Some(awaited)) => {
                Some(OperationAnswer::new(awaited, reply, envelope).into_answer(self))
            }
        }
    }
}

/// The response to an operation whose write awaits acknowledgements.
pub(crate) struct OperationAnswer {
    pub(super) awaited: PendingWrite,
    pub(super) reply: Bytes,
    proto: Proto,
    encode_error: fn(OperationReply) -> Bytes,
}

impl OperationAnswer {
    pub(crate) fn new(awaited: PendingWrite, reply: Bytes, envelope: &Envelope<'_>) -> Self {
        Self {
            awaited,
            reply,
            proto: proto_of(&envelope.slot_op),
            encode_error: envelope.error_encoder(),
        }
    }

    pub(super) fn into_answer(self, executor: &Arc<SlotExecutor>) -> ServerAnswer {
        let Self { awaited, reply, proto, encode_error } = self;
        let executor = Arc::clone(executor);
        ServerAnswer::Later(Box::pin(async move {
            polled_acknowledgements(std::slice::from_ref(&awaited), &*executor.context.clock).await;
            match unknown_outcome(&executor.context, &awaited, proto) {
                None => reply,
                Some(_) if awaited.is_read() => Response::NotPrimary(None).encode(),
                Some(error) => encode_error(OperationReply::new(OperationOutcome::Unknown, error)),
            }
        }))
    }
}
