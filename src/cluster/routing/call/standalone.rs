//! Runs a command that belongs to no connection's pipeline, and waits for its reply.

use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::types::Db;
use chickadee_command::CommandSpec;

use super::outcome::finish;
use super::{CommandCall, ReplyOptions, StartResult};
use crate::context::NodeContext;

/// Starts a command with `start`, without ordering it relative to other commands, and waits for
/// its reply.
pub(crate) async fn run_standalone(
    context: &NodeContext,
    spec: &'static CommandSpec,
    db: Db,
    args: &[Bytes],
    ReplyOptions { proto, port, reply_limit: room }: ReplyOptions,
    start: impl FnOnce(&CommandCall<'_>, &mut Vec<u8>) -> StartResult,
) -> Bytes {
    let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
    let connection = Arc::default();
    let mut out = Vec::new();
    let alone = CommandCall::standalone(spec, &args, &connection, context.clock.wall());
    let started = start(&CommandCall { db, proto, port, reply_limit: room, ..alone }, &mut out);
    finish(context, started, out, proto).await
}
