//! The way of a command from its connection to the node that runs it.
//!
//! The table in the crate's root has the purposes and the order of these layers.

pub(crate) mod call;
pub(crate) mod coordinator;
pub(crate) mod dispatch;
pub(crate) mod keyspace;
pub(crate) mod replica_reads;
pub(crate) mod transient_memory;
