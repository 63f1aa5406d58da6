//! A command or a lock request that waits in the queue of a slot.

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::cluster::transient_memory::MemoryPermit;
use crate::metrics::GaugeGuard;
use crate::peer::ServerAnswer;
use crate::peer::wire::transaction::{LockRequest, TransactionId};
use crate::types::Instant;

/// A request in the queue of a slot.
pub(in crate::cluster) struct Waiter {
    pub(in crate::cluster) work: Work,
    pub(in crate::cluster) since: Instant,
    pub(in crate::cluster) result: oneshot::Sender<ServerAnswer>,
    pub(in crate::cluster) _room: MemoryPermit,
    pub(in crate::cluster) _counted: GaugeGuard,
}

impl std::fmt::Debug for Waiter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waiter").field("since", &self.since).finish_non_exhaustive()
    }
}

pub(in crate::cluster) enum Work {
    /// An encoded `Envelope`.
    Command(Bytes),
    Lock(TransactionId, LockRequest),
}
