//! What a node keeps on disk, and the storage it keeps it in.
//!
//! `storage` is the port: files written whole, in a folder that one process owns; the simulator has
//! it in memory. `files` is how a running node reaches it. `node_file` has the node's identity and
//! what it must not forget. `snapshot_file` has the data that it had when it paused. `aside` keeps
//! files that could not be used. `machine` is what the settings' defaults ask of the host.

pub(crate) mod aside;
pub(crate) mod files;
pub(crate) mod machine;
pub mod node_file;
pub mod snapshot_file;
pub mod storage;

pub(crate) use files::Files;
pub use node_file::{NodeFile, NodeFileError, Seed};
pub use snapshot_file::{SnapshotError, SnapshotHead, SnapshotReader, SnapshotWriter};
pub(crate) use storage::available_in;
pub use storage::{DirectoryStorage, MemoryStorage, NewFile, Storage, StorageError};
