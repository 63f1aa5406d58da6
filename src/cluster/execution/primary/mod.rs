//! The primary of a slot: executes operations under the shard lock, and evicts to make space.
//!
//! # The path of a plain `SET`
//!
//! An operation comes from this node's `coordinator`, or from a peer: alone (`executor::proxied`)
//! or in a `executor::bundle`. From there on all take the same path.
//!
//! | step | file | task |
//! |---|---|---|
//! | `execute_locally` | `executor::local` | passes scripts to `executor::script` |
//! | `read_or_write` | `execute` | tells writes from reads |
//! | `execute_write` | `execute` | frees memory (`eviction`), locks the shard, checks the role |
//! | `SlotKeyspace::run` | `keyspace` | runs the command, and stores a new version |
//! | `queue_write` | `replication::queue` | queues the record for the replicas, under the lock |
//! | `drive` | `replication::deliver` | sends the queues, after the lock is released |
//!
//! The reply is sent once enough replicas have acknowledged the write (`link::quorum`).

pub(crate) mod eviction;
pub(crate) mod execute;
pub(crate) mod keyspace;
pub(crate) mod lease_key;
mod nomination;
mod peer_operations;
pub(crate) mod watch;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use peer_operations::PeerOperations;

use crate::context::NodeContext;
use crate::copies::replication::{Replication, Replicator};
use crate::events::observers::Observers;
use crate::execution::locks::KeyLocks;
use crate::failover::roles::Roles;
use crate::peers::links::Links;
use crate::peers::peer_calls::PeerCalls;
use crate::usage::Usage;

/// Executes reads and writes on the slots of which this node is the primary.
pub(crate) struct Primary {
    context: Arc<NodeContext>,
    observers: Arc<Observers>,
    roles: Arc<Roles>,
    replication: Arc<Replication>,
    usage: Arc<Usage>,
    key_locks: Arc<KeyLocks>,
    /// The count of random numbers drawn, which makes those of one millisecond differ.
    draws: AtomicU64,

    /// The count of operations received from other nodes.
    pub(crate) peer_operations: PeerOperations,
}

impl Primary {
    pub(crate) fn new(
        context: &Arc<NodeContext>,
        observers: &Arc<Observers>,
        roles: &Arc<Roles>,
        replication: &Arc<Replication>,
        usage: &Arc<Usage>,
        key_locks: &Arc<KeyLocks>,
    ) -> Arc<Self> {
        lease_key::prepare_tags();
        Arc::new(Self {
            context: Arc::clone(context),
            observers: Arc::clone(observers),
            roles: Arc::clone(roles),
            replication: Arc::clone(replication),
            usage: Arc::clone(usage),
            key_locks: Arc::clone(key_locks),
            draws: AtomicU64::new(0),
            peer_operations: PeerOperations::default(),
        })
    }
}

/// Evicts entries outside any write, and tells the replicas.
pub(crate) struct Evictor {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) links: Arc<Links>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) replicator: Arc<Replicator>,
    pub(crate) primary: Arc<Primary>,
}
