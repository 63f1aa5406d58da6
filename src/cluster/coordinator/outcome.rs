//! Turns the acknowledgements of a write into the outcome that the client sees.

use bytes::Bytes;

use crate::cluster::replication::quorum::{PendingWrite, Verdict, acknowledgements};
use crate::cluster::{ClusterHandle, StartResult};
use crate::config::AcksShortfall;
use crate::peer::wire::operation::{OperationOutcome, OperationReply, ReplyDetails};
use crate::resp::{Proto, errors};

use super::call::error_reply;

impl ClusterHandle {
    /// Waits for a write's acknowledgements. The error says why its outcome is unknown.
    pub(in crate::cluster) async fn verdict(
        &self,
        awaited: PendingWrite,
    ) -> Result<(), &'static str> {
        acknowledgements(std::slice::from_ref(&awaited)).await;
        self.outcome_of(&awaited)
    }

    /// Returns the outcome of a write after the wait for its acknowledgements. The error says why
    /// the outcome is unknown.
    pub(in crate::cluster) fn outcome_of(
        &self,
        awaited: &PendingWrite,
    ) -> Result<(), &'static str> {
        match awaited.verdict() {
            Some(Verdict::Enough) => Ok(()),
            Some(Verdict::Short) => {
                self.shared.metrics.cluster.shortfalls.increment(1);
                match self.shared.options.acks_shortfall {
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
    pub fn unknown_outcome(&self, awaited: &PendingWrite, proto: Proto) -> Option<Bytes> {
        let why = self.outcome_of(awaited).err()?;
        self.shared.metrics.cluster.outcome_unknown.increment(1);
        Some(error_reply(proto, &errors::outcome_unknown(why)))
    }

    /// Waits for a started command to complete, and returns its reply. `out` is the buffer that it
    /// was started with.
    pub async fn finish(&self, started: StartResult, out: Vec<u8>, proto: Proto) -> Bytes {
        match started {
            StartResult::Done => out.into(),
            StartResult::Written(awaited) => {
                acknowledgements(std::slice::from_ref(&awaited)).await;
                self.unknown_outcome(&awaited, proto).unwrap_or_else(|| out.into())
            }
            StartResult::Waiting(reply) => reply.await,
            StartResult::Bundled(_) => not_sent(proto),
        }
    }

    /// Calls `start` with a buffer and a place for details, and waits for the reply.
    pub(in crate::cluster) async fn run_to_reply(
        &self,
        proto: Proto,
        start: impl FnOnce(&mut Vec<u8>, &mut ReplyDetails) -> StartResult<OperationReply>,
    ) -> OperationReply {
        let mut out = Vec::new();
        let mut details = ReplyDetails::default();
        match start(&mut out, &mut details) {
            StartResult::Done => OperationReply { bytes: out.into(), details },
            StartResult::Written(awaited) => {
                self.acknowledged(awaited, OperationReply { bytes: out.into(), details }, proto)
                    .await
            }
            StartResult::Waiting(reply) => reply.await,
            StartResult::Bundled(_) => not_sent(proto).into(),
        }
    }

    /// Waits for a write's acknowledgements. Returns `reply`, unless the outcome is unknown.
    pub(in crate::cluster) async fn acknowledged(
        &self,
        awaited: PendingWrite,
        reply: OperationReply,
        proto: Proto,
    ) -> OperationReply {
        acknowledgements(std::slice::from_ref(&awaited)).await;
        let error = self.unknown_outcome(&awaited, proto);
        error.map_or(reply, |error| OperationReply::new(OperationOutcome::Unknown, error))
    }
}

/// Returns the error for a command that was bundled by mistake: the code that started it sends no
/// bundles, so the command was never sent.
pub(in crate::cluster) fn not_sent(proto: Proto) -> Bytes {
    error_reply(proto, "ERR BUG: the command was not sent")
}
