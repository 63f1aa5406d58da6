//! The answer to a peer's request, before the replicas have acknowledged its writes.

use std::sync::Arc;

use chickadee_peer::ServerAnswer;

use super::SlotExecutor;
use super::bundle::BundleAnswer;
use super::participant::PendingRound;
use super::proxied::OperationAnswer;
use crate::peers::link::quorum::PendingWrite;

/// An answer that either travels in a piggybacked batch, or waits for the replicas.
pub(crate) enum PendingAnswer {
    Bundle(BundleAnswer),
    /// A single command, a script or a `MULTI`.
    Operation(OperationAnswer),
    /// A step of a transaction over several slots.
    Round(PendingRound),
    /// An answer that no piggybacked batch carries.
    Other(ServerAnswer),
}

impl PendingAnswer {
    /// Returns the writes whose acknowledgements make the provisional answer final.
    pub(super) fn awaited(&self) -> &[PendingWrite] {
        match self {
            Self::Bundle(bundle) => bundle.written(),
            Self::Operation(operation) => std::slice::from_ref(&operation.awaited),
            Self::Round(round) => round.awaited(),
            Self::Other(_) => &[],
        }
    }

    /// Returns the answer as it will be if all writes are acknowledged; `None` if it is not
    /// piggybacked.
    pub(super) fn provisional(&mut self, executor: &SlotExecutor) -> Option<&[u8]> {
        match self {
            Self::Bundle(bundle) => bundle.provisional(),
            Self::Operation(operation) => Some(&operation.reply),
            Self::Round(round) => round.provisional(executor),
            Self::Other(_) => None,
        }
    }

    /// Returns the final answer, which waits for the replicas.
    #[inline]
    pub(crate) fn into_answer(self, executor: &Arc<SlotExecutor>) -> ServerAnswer {
        match self {
            Self::Bundle(bundle) => bundle.into_answer(executor),
            Self::Operation(operation) => operation.into_answer(executor),
            Self::Round(round) => round.into_answer(executor),
            Self::Other(answer) => answer,
        }
    }
}
