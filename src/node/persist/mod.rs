//! The files that a node keeps on disk.
//!
//! - `storage`: the trait for atomically replaced files in a folder that one process owns, with an
//!   implementation in memory for the simulator.
//! - `files`: asynchronous access to the storage from a running node.
//! - `node_file`: the node's identity and the state that must survive a restart.
//! - `snapshot_file`: the node's data, saved for a warm restart.
//! - `metered`: files that report their progress.
//! - `aside`: renaming of files that could not be used.
//! - `writers`: the tasks that keep the files of a running node up to date.

pub mod aside;
pub(crate) mod files;
mod metered;
pub mod node_file;
pub mod snapshot_file;
pub mod storage;
pub(crate) mod stored_ring;
pub(crate) mod writers;

pub(crate) use files::Files;
pub(crate) use node_file::Owner;
pub use node_file::{NodeFile, NodeFileError, Seed};
pub use snapshot_file::{SnapshotError, SnapshotHead, SnapshotReader, SnapshotWriter};
pub use storage::{DirectoryStorage, MemoryStorage, NewFile, Storage, StorageError, available_in};
pub(crate) use storage::{StorageGuard, read_in};
pub use writers::provisional_file;
