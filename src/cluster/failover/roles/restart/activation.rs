//! The *activation* of a restarted or joining node: before it starts a slot, it stores that it may
//! serve.
//!
//! A crash just after the first writes would otherwise leave a data folder that shows none, and the
//! next start would use old values without a report.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use chickadee_base::hlc;
use tokio::sync::Notify;

use crate::failover::roles::Roles;

#[derive(Debug, Default)]
pub(crate) struct Activation {
    /// The clock at which it was requested.
    clock: OnceLock<u64>,
    requested: Notify,
    is_finished: AtomicBool,
}

impl Activation {
    pub(crate) async fn requested(&self) {
        self.requested.notified().await;
    }

    pub(crate) fn finish(&self) {
        self.is_finished.store(true, Ordering::SeqCst);
    }
}

impl Roles {
    /// Requests that the activation be stored. Returns whether copies may be promoted now.
    pub(crate) fn activate(&self, is_joining: bool) -> bool {
        let is_unexpected = is_joining || self.warm_restart.is_recovering();
        if !is_unexpected || !self.restart_options().has_snapshots {
            return true;
        }
        if self.activation.clock.set(hlc::reading_at(self.context.wall())).is_ok() {
            self.activation.requested.notify_one();
        }
        self.activation.is_finished.load(Ordering::SeqCst)
    }

    /// Returns the clock of the last activation that no orderly stop has followed; 0 if there is
    /// none. The files of such a stop show all writes.
    pub(crate) fn activated_at(&self) -> u64 {
        let own = self.activation.clock.get().filter(|_| !self.fence.has_resigned());
        own.copied().unwrap_or_else(|| self.restart_options().activated_at)
    }
}
