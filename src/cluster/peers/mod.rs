//! The connections to other members, and the calls in both directions.
//!
//! The table in the crate's root has the purposes and the order of these layers.

pub(crate) mod link;
pub(crate) mod links;
pub(crate) mod peer_calls;
pub(crate) mod remote_clients;
pub(crate) mod serve;
