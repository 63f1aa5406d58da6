//! Copies of the reloadable settings that every batch reads. Loading the settings themselves takes
//! two atomic writes.

use std::sync::atomic::{AtomicU64, Ordering};

use chickadee_system::config::ClientConfig;

#[derive(Default)]
pub(super) struct LiveLimits {
    output: AtomicU64,
    buffers: AtomicU64,
    reloads: AtomicU64,
}

impl LiveLimits {
    pub(super) fn set(&self, config: &ClientConfig) {
        self.output.store(config.output_buffer_limit.0, Ordering::Relaxed);
        self.buffers.store(config.buffers_limit.0, Ordering::Relaxed);
        self.count_reload();
    }

    /// Tells the connections that the settings or the users have been replaced.
    pub(super) fn count_reload(&self) {
        self.reloads.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn reloads(&self) -> u64 {
        self.reloads.load(Ordering::SeqCst)
    }

    /// Returns `client.output_buffer_limit`.
    pub(super) fn output(&self) -> u64 {
        self.output.load(Ordering::Relaxed)
    }

    /// Returns `client.buffers_limit`.
    pub(super) fn buffers(&self) -> u64 {
        self.buffers.load(Ordering::Relaxed)
    }
}
