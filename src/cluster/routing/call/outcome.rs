//! Turns the acknowledgements of a write into the outcome that the client sees.

use bytes::Bytes;
use chickadee_base::resp::{Proto, errors};
use chickadee_peer::wire::operation::{OperationReply, ReplyDetails};
use chickadee_system::config::AcksShortfall;

use super::{StartResult, error_reply};
use crate::context::NodeContext;
use crate::limits::PROGRAM_REPLY_CAPACITY;
use crate::peers::link::quorum::{PendingWrite, Verdict, acknowledgements};

/// The error for a read whose value may be outdated, or may be lost.
const READ_UNCONFIRMED: &str = "this node may no longer be the primary of the key";

/// Waits for a write's acknowledgements. The error says why its outcome is unknown.
pub(crate) async fn verdict(
    context: &NodeContext,
    awaited: PendingWrite,
) -> Result<(), &'static str> {
    acknowledgements(std::slice::from_ref(&awaited)).await;
    outcome_of(context, &awaited)
}

/// Returns the outcome of a write after the wait for its acknowledgements. The error says why
/// the outcome is unknown.
pub(crate) fn outcome_of(
    context: &NodeContext,
    awaited: &PendingWrite,
) -> Result<(), &'static str> {
    match awaited.verdict() {
        Some(Verdict::Enough) => Ok(()),
        Some(Verdict::Short) => {
            context.metrics.cluster.shortfalls.increment(1);
            match context.options.acks_shortfall {
                AcksShortfall::Accept => Ok(()),
                AcksShortfall::Error => Err("too few copies acknowledged the write"),
            }
        }
        Some(Verdict::Deposed) => Err("another node took over while the write was in flight"),
        None => Err("the copies did not acknowledge the write in time"),
    }
}

/// Returns the error that replaces a write's reply if its outcome is unknown. Call this after
/// awaiting [`acknowledgements`].
pub(crate) fn unknown_outcome(
    context: &NodeContext,
    awaited: &PendingWrite,
    proto: Proto,
) -> Option<Bytes> {
    let why = outcome_of(context, awaited).err()?;
    if awaited.is_read() {
        return Some(error_reply(proto, &errors::try_again(READ_UNCONFIRMED)));
    }
    context.metrics.cluster.outcome_unknown.increment(1);
    Some(error_reply(proto, &errors::outcome_unknown(why)))
}

/// Waits for a started command to complete, and returns its reply. `out` is the buffer that it
/// was started with.
pub(crate) async fn finish(
    context: &NodeContext,
    started: StartResult,
    out: Vec<u8>,
    proto: Proto,
) -> Bytes {
    match started {
        StartResult::Done => out.into(),
        StartResult::Written(awaited) => {
            acknowledgements(std::slice::from_ref(&awaited)).await;
            unknown_outcome(context, &awaited, proto).unwrap_or_else(|| out.into())
        }
        StartResult::Waiting(reply) => reply.await,
        StartResult::Bundled(_) => not_sent(proto),
    }
}

/// Calls `start` with a buffer and a place for details, and waits for the reply.
pub(crate) async fn run_to_reply(
    context: &NodeContext,
    proto: Proto,
    start: impl FnOnce(&mut Vec<u8>, &mut ReplyDetails) -> StartResult<OperationReply>,
) -> OperationReply {
    let mut out = Vec::with_capacity(PROGRAM_REPLY_CAPACITY);
    let mut details = ReplyDetails::default();
    match start(&mut out, &mut details) {
        StartResult::Done => OperationReply { bytes: out.into(), details },
        StartResult::Written(awaited) => {
            acknowledged(context, awaited, OperationReply { bytes: out.into(), details }, proto)
                .await
        }
        StartResult::Waiting(reply) => reply.await,
        StartResult::Bundled(_) => not_sent(proto).into(),
    }
}

/// Waits for a write's acknowledgements. Returns `reply`, unless the outcome is unknown.
pub(crate) async fn acknowledged(
    context: &NodeContext,
    awaited: PendingWrite,
    reply: OperationReply,
    proto: Proto,
) -> OperationReply {
    acknowledgements(std::slice::from_ref(&awaited)).await;
    let error = unknown_outcome(context, &awaited, proto);
    error.map_or(reply, OperationReply::from)
}

/// Returns the error for a command that was bundled by mistake: the code that started it sends no
/// bundles, so the command was never sent.
pub(crate) fn not_sent(proto: Proto) -> Bytes {
    error_reply(proto, "ERR BUG: the command was not sent")
}
