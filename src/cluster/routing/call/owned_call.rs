//! A client's command that outlives its request buffer, because it runs later or is retried.

use std::sync::Arc;

use chickadee_base::resp::Proto;
use chickadee_command::OwnedCommand;
use chickadee_peer::wire::operation::OperationContext;

use super::CommandCall;
use super::connection::ConnectionState;
use super::plan::Port;
use crate::context::NodeContext;

/// An owned copy of a [`CommandCall`] and its context.
pub(crate) struct OwnedCall {
    pub(crate) command: OwnedCommand,
    pub(crate) context: OperationContext,
    pub(crate) proto: Proto,
    pub(crate) port: Port,
    pub(crate) reply_limit: usize,
    pub(crate) connection: Arc<ConnectionState>,
}

impl OwnedCall {
    pub(crate) fn of(call: &CommandCall<'_>, context: &OperationContext) -> Self {
        Self {
            command: OwnedCommand::copy(call.spec, call.db, call.args),
            context: context.clone(),
            proto: call.proto,
            port: call.port,
            reply_limit: call.reply_limit,
            connection: Arc::clone(call.connection),
        }
    }

    pub(crate) fn call<'a>(
        &'a self,
        args: &'a [&'a [u8]],
        context: &NodeContext,
    ) -> CommandCall<'a> {
        let OwnedCommand { spec, db, .. } = self.command;
        let Self { proto, port, reply_limit: room, .. } = *self;
        let alone = CommandCall::standalone(spec, args, &self.connection, context.clock.wall());
        CommandCall { db, proto, port, reply_limit: room, ..alone }
    }
}
