//! A client's command that outlives its request buffer, because it runs later or is retried.

use std::sync::Arc;

use bytes::Bytes;

use crate::cluster::{ClusterState, CommandCall, CommandOrder, Port};
use crate::command::CommandSpec;
use crate::resp::Proto;
use crate::types::Db;

/// An owned copy of a [`CommandCall`].
pub(in crate::cluster) struct OwnedCall {
    pub(in crate::cluster) row: &'static CommandSpec,
    pub(in crate::cluster) args: Vec<Bytes>,
    pub(in crate::cluster) db: Db,
    pub(in crate::cluster) proto: Proto,
    pub(in crate::cluster) port: Port,
    pub(in crate::cluster) reply_limit: usize,
    pub(in crate::cluster) order: Arc<CommandOrder>,
}

impl OwnedCall {
    pub(in crate::cluster) fn of(call: &CommandCall<'_>) -> Self {
        Self {
            row: call.row,
            args: call.args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect(),
            db: call.db,
            proto: call.proto,
            port: call.port,
            reply_limit: call.reply_limit,
            order: Arc::clone(call.order),
        }
    }

    pub(in crate::cluster) fn call<'a>(
        &'a self,
        args: &'a [&'a [u8]],
        shared: &ClusterState,
    ) -> CommandCall<'a> {
        let Self { db, proto, port, reply_limit: room, .. } = *self;
        let alone = CommandCall::standalone(self.row, args, &self.order, shared.clock.wall());
        CommandCall { db, proto, port, reply_limit: room, ..alone }
    }
}
