//! Measures the state of a node, and connects the admin API to it.
//!
//! - `overview`: observes the cluster every second.
//! - `load`, `symptoms`, `disk_health`: measure the load, the harm to clients, and the disk.
//! - `liveness`, `vitals`: detect parts and threads that hang.
//! - `minority`: the policy of a node that has no quorum.
//! - `progress`: the progress of long work.
//! - `admin_source`, `actions`: the status and the admin actions.
//! - `usage`, `slow_commands`: the usage by prefix, hot keys and slow commands of the cluster.

mod actions;
pub(crate) mod admin_source;
pub(crate) mod disk_health;
pub(crate) mod liveness;
mod load;
pub(crate) mod minority;
pub(crate) mod overview;
pub(crate) mod progress;
mod slow_commands;
mod symptoms;
mod usage;
pub(crate) mod vitals;
