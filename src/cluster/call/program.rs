//! A *program*: a command, a script, or the commands of a `MULTI` with its watched keys.

use std::sync::Arc;

use bytes::Bytes;

use crate::command::transaction::Step;
use crate::command::{CommandSpec, OwnedCommand};
use crate::peer::wire::message::{Request, SlotOperation};
use crate::peer::wire::operation::{OperationContext, OperationReply};
use crate::peer::wire::raw::Args;
use crate::resp::Proto;
use crate::types::Slot;

use super::{error_reply, proto_of};

/// A program that owns its arguments, so that it can outlive its request. They are encoded like
/// the arguments of a `SlotOperation`, and contain the full source of each of its scripts. Only a
/// later use of the same script in a `MULTI` may refer to it by its hash.
#[derive(Debug)]
pub(in crate::cluster) struct Program {
    pub(in crate::cluster) command: OwnedCommand,
    pub(in crate::cluster) context: OperationContext,
    pub(in crate::cluster) proto: Proto,
    /// The maximum size of the reply, in bytes.
    pub(in crate::cluster) reply_limit: usize,
}

/// Returns the same error as the reply of each program.
pub(in crate::cluster) fn errors_for(
    programs: &[Arc<Program>],
    error: &str,
) -> Vec<OperationReply> {
    programs.iter().map(|program| error_reply(program.proto, error).into()).collect()
}

impl Program {
    /// Copies the program of an operation.
    pub(in crate::cluster) fn of(
        row: &'static CommandSpec,
        run: &SlotOperation<'_>,
        context: &OperationContext,
    ) -> Self {
        Self {
            command: OwnedCommand::copy(row, run.db, &run.args),
            context: context.clone(),
            proto: proto_of(run),
            reply_limit: usize::try_from(run.reply_limit).unwrap_or(usize::MAX),
        }
    }

    /// Encodes the program as an operation for the primary of `slot`.
    pub(in crate::cluster) fn to_request(&self, slot: Slot) -> Bytes {
        let args = self.command.borrowed_args();
        let run = SlotOperation {
            command: self.command.row.id.wire(),
            db: self.command.db,
            resp3: self.proto == Proto::Resp3,
            failover: false,
            term: 0,
            slot,
            reply_limit: self.reply_limit as u64,
            args: Args::Borrowed(&args),
        };
        Request::Execute { context: self.context.clone(), is_long: false, run }.encode()
    }

    /// Calls `visit` with the whole program as a single `Step`, that is, as one command. For a
    /// `MULTI`, that command is `EXEC`, with the queued commands encoded in its arguments.
    pub(in crate::cluster) fn with_step<T>(&self, visit: impl FnOnce(Step<'_, '_>) -> T) -> T {
        let args = self.command.borrowed_args();
        visit(Step { row: self.command.row, db: self.command.db, args: &args })
    }
}
