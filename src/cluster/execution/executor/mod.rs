//! Executes all that reaches this node as a primary, and sends the resulting replication.
//!
//! - `local`: the entry point of an operation; `proxied` and `bundle` take those of other nodes.
//! - `leg`, `reservation_review`: the share of a pipeline, with its reservations.
//! - `joint_keys`: a command on many keys that are all at this node.
//! - `pending_answer`, `piggyback`: the answers to those nodes, and the records that they carry.
//! - `script`, `apply`: run a script on a write buffer, and apply its writes.
//! - `estimate`: tells whether a `MULTI` needs a write buffer too.
//! - `participant`, `grant`: the primary's half of a transaction.
//! - `joint_run`, `joint_commit`: programs without key locks or intents, in a cluster of one node.
//! - `inquiry`: tells whether an unanswered write has run.
//! - `queue`: the requests that wait for key locks.

mod apply;
pub(crate) mod bundle;
mod estimate;
mod grant;
mod inquiry;
mod joint_commit;
pub(crate) mod joint_keys;
mod joint_run;
mod leg;
mod local;
pub(crate) mod participant;
pub(crate) mod pending_answer;
pub(crate) mod piggyback;
pub(crate) mod proxied;
pub(crate) mod queue;
mod reservation_review;
mod script;

use std::sync::Arc;

use crate::context::NodeContext;
use crate::copies::replication::{Replication, Replicator};
use crate::events::observers::Observers;
use crate::events::publisher::Publisher;
use crate::execution::locks::KeyLocks;
use crate::execution::primary::Primary;
use crate::execution::program::Programs;
use crate::failover::roles::Roles;
use crate::routing::replica_reads::ReplicaReader;
use crate::usage::Usage;

/// Executes the operations and transaction requests that reach this node as a primary.
pub(crate) struct SlotExecutor {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) observers: Arc<Observers>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) replicator: Arc<Replicator>,
    pub(crate) usage: Arc<Usage>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) key_locks: Arc<KeyLocks>,
    pub(crate) primary: Arc<Primary>,
    pub(crate) replica_reader: Arc<ReplicaReader>,
    pub(crate) programs: Arc<Programs>,
}
