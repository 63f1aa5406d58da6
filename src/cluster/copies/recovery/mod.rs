//! Recovery of copies that lack records: sync, repair and snapshots.
//!
//! In reading order:
//!
//! - `comparison`: finds the entries in which two copies differ.
//! - `sync`, `admission`: bring a slot in sync on a node.
//! - `steps`: measures the progress of syncs, for those who wait for them.
//! - `repair`: compares in-sync copies, and resolves their differences.
//! - `pull`: merges the other copies of a slot into this node's copy, before this node becomes the
//!   primary.
//! - `chunked`: transfers large collections in parts.
//! - `snapshot`: writes and loads snapshots.

mod admission;
mod chunked;
mod comparison;
mod pull;
pub(crate) mod repair;
pub(crate) mod snapshot;
pub(crate) mod steps;
mod sync;
#[cfg(test)]
mod tests;
mod undelivered;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use admission::SyncAdmission;
use chickadee_base::types::{ByteSize, NodeId};
use chickadee_peer::CallError;
use chickadee_peer::wire::message::Request;
use steps::{AttemptCounter, ProgressSteps};

use crate::context::NodeContext;
use crate::copies::replication::{Replication, Replicator};
use crate::events::observers::Observers;
use crate::execution::primary::Evictor;
use crate::failover::roles::Roles;
use crate::peers::links::Links;
use crate::peers::peer_calls::PeerCalls;

/// The limits of this node's syncs, and the local side of syncs and snapshots.
pub(crate) struct Recovery {
    context: Arc<NodeContext>,
    roles: Arc<Roles>,
    replication: Arc<Replication>,

    /// Bytes per second that syncs may send; 0 for unlimited.
    sync_rate: AtomicU64,
    admission: SyncAdmission,
    pub(crate) steps: ProgressSteps,
    scan_attempts: AttemptCounter,
    comparison_attempts: AttemptCounter,
}

impl Recovery {
    pub(crate) fn new(
        context: &Arc<NodeContext>,
        roles: &Arc<Roles>,
        replication: &Arc<Replication>,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            roles: Arc::clone(roles),
            replication: Arc::clone(replication),
            sync_rate: AtomicU64::new(context.options.sync_rate.0),
            admission: SyncAdmission::default(),
            steps: ProgressSteps::default(),
            scan_attempts: AttemptCounter::default(),
            comparison_attempts: AttemptCounter::default(),
        })
    }

    /// Sets the bytes per second that syncs may send; 0 for unlimited.
    pub(crate) fn set_sync_rate(&self, rate: ByteSize) {
        self.sync_rate.store(rate.0, Ordering::Relaxed);
    }
}

/// Runs syncs and repairs with other nodes.
pub(crate) struct CopyTransfer {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) links: Arc<Links>,
    pub(crate) observers: Arc<Observers>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) replicator: Arc<Replicator>,
    pub(crate) evictor: Arc<Evictor>,
    pub(crate) recovery: Arc<Recovery>,
}

impl CopyTransfer {
    async fn ask(&self, node: NodeId, request: &Request<'_>) -> Result<bytes::Bytes, CallError> {
        self.calls.peers.call(node, request.encode(), self.context.options.op_timeout).await
    }
}
