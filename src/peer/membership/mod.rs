//! Cluster membership: which nodes belong to the cluster, and which of them are alive.
//!
//! Nodes share a *member table*, from which each computes the placement. Changes spread by gossip.
//! Every 30 seconds, a node also compares its table with that of a random member: a *push-pull*.
//!
//! - `swim`: the SWIM protocol as a state machine without I/O.
//! - `service`: the task that drives it, joins or forms a cluster, and publishes the member table.
//! - `socket`: the UDP socket for gossip.

pub mod service;
pub mod socket;
pub mod swim;
