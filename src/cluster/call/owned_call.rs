//! A client's command that outlives its request buffer, because it runs later or is retried.

use std::sync::Arc;

use crate::cluster::context::NodeContext;
use crate::command::OwnedCommand;
use crate::peer::wire::operation::OperationContext;
use crate::resp::Proto;

use super::CommandCall;
use super::ordering::CommandOrder;
use super::plan::Port;

/// An owned copy of a [`CommandCall`] and its context.
pub(in crate::cluster) struct OwnedCall {
    pub(in crate::cluster) command: OwnedCommand,
    pub(in crate::cluster) context: OperationContext,
    pub(in crate::cluster) proto: Proto,
    pub(in crate::cluster) port: Port,
    pub(in crate::cluster) reply_limit: usize,
    pub(in crate::cluster) order: Arc<CommandOrder>,
}

impl OwnedCall {
    pub(in crate::cluster) fn of(call: &CommandCall<'_>, context: &OperationContext) -> Self {
        Self {
            command: OwnedCommand::copy(call.row, call.db, call.args),
            context: context.clone(),
            proto: call.proto,
            port: call.port,
            reply_limit: call.reply_limit,
            order: Arc::clone(call.order),
        }
    }

    pub(in crate::cluster) fn call<'a>(
        &'a self,
        args: &'a [&'a [u8]],
        context: &NodeContext,
    ) -> CommandCall<'a> {
        let OwnedCommand { row, db, .. } = self.command;
        let Self { proto, port, reply_limit: room, .. } = *self;
        let alone = CommandCall::standalone(row, args, &self.order, context.clock.wall());
        CommandCall { db, proto, port, reply_limit: room, ..alone }
    }
}
