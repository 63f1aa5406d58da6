//! Runs a command that belongs to no connection's pipeline, and waits for its reply.

use std::sync::Arc;

use bytes::Bytes;

use crate::cluster::coordinator::call::ReplyOptions;
use crate::cluster::{Cache, CommandCall, Started};
use crate::command::Row;
use crate::types::Db;

impl Cache {
    /// Starts a command with `start`, outside any command order, and waits for its reply.
    // RENAME run_alone run_standalone
    pub(in crate::cluster) async fn run_alone(
        &self,
        row: &'static Row,
        db: Db,
        args: &[Bytes],
        ReplyOptions { proto, port, room }: ReplyOptions,
        start: impl FnOnce(&Self, &CommandCall<'_>, &mut Vec<u8>) -> Started,
    ) -> Bytes {
        let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
        let turns = Arc::default();
        let mut out = Vec::new();
        let alone = CommandCall::alone(row, &args, &turns, self.shared.clock.wall());
        let started = start(self, &CommandCall { db, proto, port, room, ..alone }, &mut out);
        self.finish(started, out, proto).await
    }
}
