//! The parts of [`Roles`] that higher layers read or count, and the signals to and from the
//! reconciler, the task that runs the rounds.

use std::sync::MutexGuard;
use std::sync::atomic::Ordering;

use chickadee_system::runtime::tasks::lock;
use tokio::sync::futures::Notified;
use tokio::sync::watch;

use super::Roles;
use super::active_syncs::ActiveSyncs;
use super::fence::Fence;
use super::hints::Hints;
use super::reports::SlotReports;

impl Roles {
    /// Returns the table of the last known primary of each slot.
    pub(crate) const fn hints(&self) -> &Hints {
        &self.hints
    }

    /// Returns the slot reports of this node and of its peers.
    pub(crate) const fn reports(&self) -> &SlotReports {
        &self.reports
    }

    /// Asks the reconciler for a round soon.
    pub(crate) fn request_round(&self) {
        self.round_request.notify_one();
    }

    /// Waits until a round is requested.
    pub(crate) fn round_requested(&self) -> Notified<'_> {
        self.round_request.notified()
    }

    /// Returns a receiver that is notified whenever a round ends.
    pub(crate) fn completed_rounds(&self) -> watch::Receiver<u64> {
        self.rounds.subscribe()
    }

    /// Returns a receiver that is notified whenever a view is published.
    pub(crate) fn view_changes(&self) -> watch::Receiver<u64> {
        self.views.subscribe()
    }

    /// Prevents other threads from publishing a view while the guard lives.
    pub(crate) fn lock_view(&self) -> MutexGuard<'_, ()> {
        lock(&self.publishing)
    }

    /// Returns the number of slots that this node took over while they had no primary.
    pub(crate) fn slots_taken_over(&self) -> usize {
        self.taken_over.load(Ordering::Relaxed)
    }

    /// Returns the number of slots that started empty on this node because no copy was left.
    pub(super) fn slots_lost(&self) -> usize {
        self.lost.load(Ordering::Relaxed)
    }

    /// Counts slots that started empty because no copy was left.
    pub(crate) fn count_lost(&self, slots: usize) {
        self.lost.fetch_add(slots, Ordering::Relaxed);
        self.stats.note_own_change();
    }

    /// Counts slots that continue with a copy that may have missed writes.
    pub(crate) fn count_stale(&self, slots: usize) {
        self.stale.fetch_add(slots, Ordering::Relaxed);
        self.stats.note_own_change();
    }

    /// Counts slots that went back to a snapshot.
    pub(crate) fn count_rolled_back(&self, slots: usize) {
        self.rolled_back.fetch_add(slots, Ordering::Relaxed);
        self.stats.note_own_change();
    }

    /// Counts slots that this node took over while they had no primary.
    pub(crate) fn count_taken_over(&self, slots: usize) {
        self.taken_over.fetch_add(slots, Ordering::Relaxed);
    }

    /// Returns the number of roles lost to higher terms since the last call.
    pub(crate) fn take_lost_roles(&self) -> usize {
        self.deposed.swap(0, Ordering::Relaxed)
    }

    /// Notifies the receivers of [`Self::completed_rounds`].
    pub(crate) fn count_round(&self) {
        self.rounds.send_modify(|count| *count += 1);
    }

    /// Notifies the receivers of [`Self::view_changes`].
    pub(crate) fn count_view(&self) {
        self.views.send_modify(|count| *count += 1);
    }

    /// Returns the number of views that were published.
    pub(crate) fn published_views(&self) -> u64 {
        *self.views.borrow()
    }

    pub(crate) const fn fence(&self) -> &Fence {
        &self.fence
    }

    /// Returns the slots that are being synced to this node.
    pub(crate) const fn syncs(&self) -> &ActiveSyncs {
        &self.syncs
    }

    /// Counts a slot whose sync to this node has completed.
    pub(crate) fn count_synced_slot(&self) {
        self.synced.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns how many syncs of a slot to this node have completed since the node started.
    pub(crate) fn slots_synced(&self) -> usize {
        self.synced.load(Ordering::Relaxed)
    }
}
