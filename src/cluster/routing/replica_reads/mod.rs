//! Reads at a replica, under a lease from the slot's primary. `replication::leases` has the
//! primary's half of the rule.
//!
//! - `read`: chooses the copy, and runs a read on this node's.
//! - `held`: this node's leases, and the reads that their primaries do not know of yet.
//! - `renewal`: renews the leases and reports the reads, as long as there are any.

pub(crate) mod held;
mod read;
mod renewal;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use held::HeldLeases;

use crate::context::NodeContext;
use crate::copies::replication::Replication;
use crate::execution::primary::Primary;
use crate::failover::roles::Roles;
use crate::peers::links::Links;
use crate::peers::peer_calls::PeerCalls;
use crate::usage::Usage;

/// Serves reads from this node's replicas.
pub(crate) struct ReplicaReader {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) links: Arc<Links>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) usage: Arc<Usage>,
    pub(crate) primary: Arc<Primary>,
    pub(crate) leases: Arc<HeldLeases>,
}
