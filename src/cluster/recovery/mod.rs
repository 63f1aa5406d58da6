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
pub(super) mod repair;
pub(super) mod snapshot;
pub(super) mod steps;
mod sync;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use admission::SyncAdmission;
use chickadee_base::types::{ByteSize, NodeId};
use chickadee_peer::CallError;
use chickadee_peer::wire::message::Request;
use steps::{AttemptCounter, ProgressSteps};

use crate::context::NodeContext;
use crate::links::Links;
use crate::observers::Observers;
use crate::peer_calls::PeerCalls;
use crate::primary::Evictor;
use crate::replication::{Replication, Replicator};
use crate::roles::Roles;

/// The limits of this node's syncs, and the local side of syncs and snapshots.
pub(super) struct Recovery {
    context: Arc<NodeContext>,
    roles: Arc<Roles>,
    replication: Arc<Replication>,

    /// Bytes per second that syncs may send; 0 for unlimited.
    sync_rate: AtomicU64,
    admission: SyncAdmission,
    pub(super) steps: ProgressSteps,
    scan_attempts: AttemptCounter,
    comparison_attempts: AttemptCounter,
}

impl Recovery {
    pub(super) fn new(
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
    pub(super) fn set_sync_rate(&self, rate: ByteSize) {
        self.sync_rate.store(rate.0, Ordering::Relaxed);
    }
}

/// Runs syncs and repairs with other nodes.
pub(super) struct CopyTransfer {
    pub(super) context: Arc<NodeContext>,
    pub(super) links: Arc<Links>,
    pub(super) observers: Arc<Observers>,
    pub(super) roles: Arc<Roles>,
    pub(super) calls: Arc<PeerCalls>,
    pub(super) replication: Arc<Replication>,
    pub(super) replicator: Arc<Replicator>,
    pub(super) evictor: Arc<Evictor>,
    pub(super) recovery: Arc<Recovery>,
}

impl CopyTransfer {
    async fn ask(&self, node: NodeId, request: &Request<'_>) -> Result<bytes::Bytes, CallError> {
        self.calls.peers.call(node, request.encode(), self.context.options.op_timeout).await
    }
}
