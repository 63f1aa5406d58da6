//! A command or a lock request that waits in the queue of a slot.

use bytes::Bytes;
use chickadee_base::types::Instant;
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::transaction::{LockRequest, TransactionId};
use chickadee_system::metrics::GaugeGuard;
use tokio::sync::oneshot;

use crate::routing::transient_memory::MemoryPermit;

/// A request in the queue of a slot.
pub(crate) struct Waiter {
    pub(crate) work: Work,
    pub(crate) since: Instant,
    pub(crate) result: oneshot::Sender<ServerAnswer>,
    pub(crate) _room: MemoryPermit,
    pub(crate) _counted: GaugeGuard,
}

impl std::fmt::Debug for Waiter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waiter").field("since", &self.since).finish_non_exhaustive()
    }
}

pub(crate) enum Work {
    /// An encoded `Envelope`.
    Command(Bytes),
    Lock(TransactionId, LockRequest),
}
