//! Cluster membership: which nodes belong to the cluster, and which of them are alive.
//!
//! - `swim`: the SWIM protocol as a state machine without I/O.
//! - `service`: the task that drives it, joins or forms a cluster, and publishes the member table.
//! - `socket`: the UDP socket for gossip.

pub mod service;
pub mod socket;
pub mod swim;
