//! Keeps the files of a running node up to date. Unlike the rest of `persist`, these modules use
//! the other parts of the node.
//!
//! - `node_file_writer`: the node file.
//! - `snapshots`, `set_aside`: write the snapshot, and the data that the node gives up.
//! - `flush_file`: the flushes that the snapshot lacks.
//! - `disk`: the snapshot files that exist.
//! - `key_file`, `library_file`, `user_file`: gossip keys, function libraries and users.
//! - `roster_file`, `export_times`: the roster with this node's votes, and the times of the last
//!   exports.
//! - `provisional_file`: sets aside the provisional writes of an earlier release.
//! - `checked_file`: the layout of the small files.

mod checked_file;
pub(crate) mod disk;
mod export_times;
pub(crate) mod flush_file;
pub(crate) mod key_file;
pub(crate) mod library_file;
pub(crate) mod node_file_writer;
pub mod provisional_file;
pub(crate) mod roster_file;
mod set_aside;
pub(crate) mod snapshots;
pub(crate) mod user_file;
