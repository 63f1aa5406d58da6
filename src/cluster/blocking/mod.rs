//! Blocking commands: the waiting client at its coordinator (`client`), and the wait queues at the
//! primary (`queues`).

pub(super) mod client;
pub(super) mod queues;
