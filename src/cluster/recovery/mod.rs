//! Recovery of copies that lack records: sync, repair and warm restart.

pub(super) mod active_syncs;
pub(super) mod chunk_waiters;
pub(super) mod chunked;
pub(super) mod outdated;
pub(super) mod pull;
pub(super) mod repair;
pub(super) mod sync;
pub(super) mod warm_restart;
pub(super) mod watermarks;
