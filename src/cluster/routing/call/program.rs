//! A program: a command, a script, or the commands of a `MULTI` with its watched keys.

use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_base::types::Slot;
use chickadee_command::transaction::Step;
use chickadee_command::{CommandSpec, OwnedCommand};
use chickadee_peer::wire::message::{Request, SlotOperation};
use chickadee_peer::wire::operation::{OperationContext, OperationReply};
use chickadee_peer::wire::raw::Args;

use super::{error_reply, proto_of};

/// A program that owns its arguments, so that it can outlive its request. They are encoded like
/// the arguments of a `SlotOperation`, and contain the full source of each of its scripts. Only a
/// later use of the same script in a `MULTI` may refer to it by its hash.
#[derive(Debug)]
pub(crate) struct Program {
    pub(crate) command: OwnedCommand,
    pub(crate) context: OperationContext,
    pub(crate) proto: Proto,
    /// The maximum size of the reply, in bytes.
    pub(crate) reply_limit: usize,
}

/// Returns the same error as the reply of each program.
pub(crate) fn errors_for(programs: &[Arc<Program>], error: &str) -> Vec<OperationReply> {
    programs.iter().map(|program| error_reply(program.proto, error).into()).collect()
}

impl Program {
    /// Copies the program of an operation.
    pub(crate) fn of(
        spec: &'static CommandSpec,
        slot_op: &SlotOperation<'_>,
        context: &OperationContext,
    ) -> Self {
        Self {
            command: OwnedCommand::copy(spec, slot_op.db, &slot_op.args),
            context: context.clone(),
            proto: proto_of(slot_op),
            reply_limit: usize::try_from(slot_op.reply_limit).unwrap_or(usize::MAX),
        }
    }

    /// Encodes the program as an operation for the primary of `slot`.
    pub(crate) fn to_request(&self, slot: Slot) -> Bytes {
        let args = self.command.borrowed_args();
        let slot_op = SlotOperation {
            command: self.command.spec.id.wire(),
            db: self.command.db,
            resp3: self.proto == Proto::Resp3,
            failover: false,
            term: 0,
            slot,
            reply_limit: self.reply_limit as u64,
            args: Args::Borrowed(&args),
        };
        Request::Execute { context: self.context.clone(), is_long: false, slot_op }.encode()
    }

    /// Calls `visit` with the whole program as a single `Step`, that is, as one command. For a
    /// `MULTI`, that command is `EXEC`, with the queued commands encoded in its arguments.
    pub(crate) fn with_step<T>(&self, visit: impl FnOnce(Step<'_, '_>) -> T) -> T {
        let args = self.command.borrowed_args();
        visit(Step { spec: self.command.spec, db: self.command.db, args: &args })
    }
}
