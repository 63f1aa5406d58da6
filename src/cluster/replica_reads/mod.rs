//! Reads at a replica, under a lease from the slot's primary. `replication::leases` has the
//! primary's half of the rule.
//!
//! - `read`: chooses the copy, and runs a read on this node's.
//! - `held`: this node's leases, and the reads that their primaries do not know of yet.
//! - `renewal`: renews the leases and reports the reads, as long as there are any.

pub(super) mod held;
mod read;
mod renewal;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use held::HeldLeases;

use crate::context::NodeContext;
use crate::links::Links;
use crate::peer_calls::PeerCalls;
use crate::primary::Primary;
use crate::replication::Replication;
use crate::roles::Roles;
use crate::usage::Usage;

/// Serves reads from this node's replicas.
pub(super) struct ReplicaReader {
    pub(super) context: Arc<NodeContext>,
    pub(super) links: Arc<Links>,
    pub(super) roles: Arc<Roles>,
    pub(super) calls: Arc<PeerCalls>,
    pub(super) replication: Arc<Replication>,
    pub(super) usage: Arc<Usage>,
    pub(super) primary: Arc<Primary>,
    pub(super) leases: Arc<HeldLeases>,
}
