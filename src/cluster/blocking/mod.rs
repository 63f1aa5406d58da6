//! Blocking commands: the waiting client at its coordinator, and the wait queues at the primary.

pub(super) mod client;
pub(super) mod queues;
