//! The primary of a slot: executes operations under the shard lock, and evicts to make space.
//!
//! # The path of a plain `SET`
//!
//! An operation comes from this node's `coordinator`, or from a peer: alone (`proxied`) or in a
//! `bundle`. From there on all take the same path.
//!
//! | step | file | task |
//! |---|---|---|
//! | `execute_locally` | `local` | passes scripts to `cluster::script` |
//! | `read_or_write` | `execute` | tells writes from reads |
//! | `execute_write` | `execute` | frees memory (`eviction`), locks the shard, checks the role |
//! | `SlotKeyspace::run` | `keyspace` | runs the command, and stores a new version |
//! | `queue_write` | `replication::queue` | queues the record for the replicas, under the lock |
//! | `drive` | `replication::deliver` | sends the queues, after the lock is released |
//!
//! The reply is sent once enough replicas have acknowledged the write (`replication::quorum`).

mod bundle;
pub(super) mod eviction;
pub(super) mod execute;
pub(super) mod keyspace;
pub(super) mod local;
pub(super) mod missed_deletions;
pub(super) mod peer_operations;
mod proxied;
pub(super) mod removals;
