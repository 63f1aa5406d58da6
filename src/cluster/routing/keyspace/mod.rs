//! Commands that ask all primaries: `scan` lists and counts keys, `flush` deletes them,
//! `durable_flush` keeps them from returning, and `explain` describes the copies of one.

mod durable_flush;
pub(crate) mod explain;
mod flush;
pub(crate) mod scan;

use std::sync::Arc;

use crate::context::NodeContext;
use crate::copies::replication::{Replication, Replicator};
use crate::events::observers::Observers;
use crate::execution::locks::KeyLocks;
use crate::failover::roles::Roles;
use crate::peers::links::Links;
use crate::peers::peer_calls::PeerCalls;

/// Runs the commands that cover the whole keyspace.
pub(crate) struct KeyspaceCommands {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) links: Arc<Links>,
    pub(crate) observers: Arc<Observers>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) replicator: Arc<Replicator>,
    pub(crate) key_locks: Arc<KeyLocks>,
}
