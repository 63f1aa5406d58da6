//! What is told to clients without a request: messages and the events of keys.
//!
//! The table in the crate's root has the purposes and the order of these layers.

pub(crate) mod key_events;
pub(crate) mod observers;
pub(crate) mod publisher;
