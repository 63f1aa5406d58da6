//! Runs a command that belongs to no connection's pipeline, and waits for its reply.

use std::sync::Arc;

use bytes::Bytes;

use crate::cluster::context::NodeContext;
use crate::command::CommandSpec;
use crate::types::Db;

use super::outcome::finish;
use super::{CommandCall, ReplyOptions, StartResult};

/// Starts a command with `start`, without ordering it relative to other commands, and waits for
/// its reply.
pub(in crate::cluster) async fn run_standalone(
    context: &NodeContext,
    row: &'static CommandSpec,
    db: Db,
    args: &[Bytes],
    ReplyOptions { proto, port, reply_limit: room }: ReplyOptions,
    start: impl FnOnce(&CommandCall<'_>, &mut Vec<u8>) -> StartResult,
) -> Bytes {
    let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
    let order = Arc::default();
    let mut out = Vec::new();
    let alone = CommandCall::standalone(row, &args, &order, context.clock.wall());
    let started = start(&CommandCall { db, proto, port, reply_limit: room, ..alone }, &mut out);
    finish(context, started, out, proto).await
}
