//! The parts of [`Recovery`] that the rest of the cluster layer uses.

use std::sync::atomic::Ordering;

use crate::types::ByteSize;

use super::Recovery;
use super::active_syncs::ActiveSyncs;
use super::warm_restart::WarmRestart;

impl Recovery {
    /// Returns the slots that are being synced to this node.
    pub(in crate::cluster) const fn syncs(&self) -> &ActiveSyncs {
        &self.syncs
    }

    /// Returns the state of the copies that this node kept over a restart.
    pub(in crate::cluster) const fn warm_restart(&self) -> &WarmRestart {
        &self.warm_restart
    }

    /// Sets the bytes per second that syncs may send; 0 for unlimited.
    pub(in crate::cluster) fn set_sync_rate(&self, rate: ByteSize) {
        self.sync_rate.store(rate.0, Ordering::Relaxed);
    }

    /// Counts a slot whose sync to this node has completed.
    pub(in crate::cluster) fn count_synced_slot(&self) {
        self.synced.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns how many syncs of a slot to this node have completed since the node started.
    pub(in crate::cluster) fn slots_synced(&self) -> usize {
        self.synced.load(Ordering::Relaxed)
    }
}
