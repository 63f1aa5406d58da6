//! Cluster membership: the SWIM state machine, the service that drives it, and its UDP socket.

pub mod service;
pub(crate) mod socket;
pub mod swim;
