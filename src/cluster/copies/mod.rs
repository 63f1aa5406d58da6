//! The copies of a slot: how they get writes, and how they are made and repaired.
//!
//! The table in the crate's root has the purposes and the order of these layers.

pub(crate) mod recovery;
pub(crate) mod replication;
pub(crate) mod room;
pub(crate) mod snapshot_requests;
