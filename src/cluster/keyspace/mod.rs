//! Commands that ask all primaries: `scan` lists and counts keys, `flush` deletes them,
//! `durable_flush` keeps them from returning, and `explain` describes the copies of one.

mod durable_flush;
pub(super) mod explain;
mod flush;
pub(super) mod scan;

use std::sync::Arc;

use crate::context::NodeContext;
use crate::links::Links;
use crate::locks::KeyLocks;
use crate::observers::Observers;
use crate::peer_calls::PeerCalls;
use crate::replication::{Replication, Replicator};
use crate::roles::Roles;

/// Runs the commands that cover the whole keyspace.
pub(super) struct KeyspaceCommands {
    pub(super) context: Arc<NodeContext>,
    pub(super) links: Arc<Links>,
    pub(super) observers: Arc<Observers>,
    pub(super) roles: Arc<Roles>,
    pub(super) calls: Arc<PeerCalls>,
    pub(super) replication: Arc<Replication>,
    pub(super) replicator: Arc<Replicator>,
    pub(super) key_locks: Arc<KeyLocks>,
}
