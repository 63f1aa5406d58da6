//! Starts a node, keeps it in its cluster, and stops it.
//!
//! - `start`: the startup sequence.
//! - `bootstrap`, `file_check`: the inputs of a start, and their check without one.
//! - `shards`, `ports`, `descriptors`: threads, ports and file descriptors.
//! - `host_address`: chooses the address to advertise, and notices when it changes.
//! - `warm_start`: loads the snapshot.
//! - `room_wait`: keeps absent members on the ring while the others lack room for their copies.
//! - `member_tables`: passes changes of membership on to the other parts.
//! - `stop`, `shutdown_state`: pausing and leaving, and their progress.
//! - `work_timeout`: the end of a wait for long work.

pub(crate) mod bootstrap;
pub(crate) mod descriptors;
pub(crate) mod file_check;
pub(crate) mod host_address;
mod member_tables;
pub(crate) mod ports;
mod room_wait;
pub(crate) mod shards;
pub(crate) mod shutdown_state;
pub(crate) mod start;
pub(crate) mod stop;
mod warm_start;
pub(crate) mod work_timeout;
