//! Keyspace events: the `log` at each primary, and the `reader` that collects them from all nodes.

pub(super) mod log;
pub(super) mod reader;
