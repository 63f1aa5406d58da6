//! A client's command that outlives its request buffer, because it runs later or is retried.

use std::sync::Arc;

use bytes::Bytes;

use crate::cluster::{CommandCall, Port, Shared, Turns};
use crate::command::Row;
use crate::resp::Proto;
use crate::types::Db;

/// An owned copy of a [`CommandCall`].
// RENAME Owned OwnedCall
pub(in crate::cluster) struct Owned {
    pub(in crate::cluster) row: &'static Row,
    pub(in crate::cluster) args: Vec<Bytes>,
    pub(in crate::cluster) db: Db,
    pub(in crate::cluster) proto: Proto,
    pub(in crate::cluster) port: Port,
    // RENAME room reply_limit
    pub(in crate::cluster) room: usize,
    // RENAME turns order
    pub(in crate::cluster) turns: Arc<Turns>,
}

impl Owned {
    pub(in crate::cluster) fn of(call: &CommandCall<'_>) -> Self {
        Self {
            row: call.row,
            args: call.args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect(),
            db: call.db,
            proto: call.proto,
            port: call.port,
            room: call.room,
            turns: Arc::clone(call.turns),
        }
    }

    pub(in crate::cluster) fn call<'a>(
        &'a self,
        args: &'a [&'a [u8]],
        shared: &Shared,
    ) -> CommandCall<'a> {
        let Self { db, proto, port, room, .. } = *self;
        let alone = CommandCall::alone(self.row, args, &self.turns, shared.clock.wall());
        CommandCall { db, proto, port, room, ..alone }
    }
}
