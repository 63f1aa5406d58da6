//! The primary of a slot: executes operations under the shard lock, and evicts to make space.

mod bundle;
pub(super) mod eviction;
pub(super) mod execute;
pub(super) mod keyspace;
pub(super) mod local;
mod proxied;
pub(super) mod removals;
