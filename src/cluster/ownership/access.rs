//! The parts of [`Ownership`] that the rest of the cluster layer reads, and the signals to and from
//! the reconciler, the task that runs the rounds.

use std::sync::MutexGuard;
use std::sync::atomic::Ordering;

use tokio::sync::futures::Notified;
use tokio::sync::watch;

use crate::runtime::tasks::lock;

use super::Ownership;
use super::hints::Hints;
use super::progress::Progress;
use super::reports::SlotReports;

impl Ownership {
    /// Returns the table of the last known primary of each slot.
    pub(in crate::cluster) const fn hints(&self) -> &Hints {
        &self.hints
    }

    /// Returns the slot reports of this node and of its peers.
    pub(in crate::cluster) const fn reports(&self) -> &SlotReports {
        &self.reports
    }

    /// Asks the reconciler for a round soon.
    pub(in crate::cluster) fn request_round(&self) {
        self.round_request.notify_one();
    }

    /// Waits until a round is requested.
    pub(in crate::cluster) fn round_requested(&self) -> Notified<'_> {
        self.round_request.notified()
    }

    /// Returns a receiver that is notified whenever a round ends.
    pub(in crate::cluster) fn completed_rounds(&self) -> watch::Receiver<u64> {
        self.rounds.subscribe()
    }

    /// Returns a receiver that is notified whenever a view is published.
    pub(in crate::cluster) fn view_changes(&self) -> watch::Receiver<u64> {
        self.views.subscribe()
    }

    /// Prevents other threads from publishing a view while the guard lives.
    pub(in crate::cluster) fn lock_view(&self) -> MutexGuard<'_, ()> {
        lock(&self.publishing)
    }

    /// Returns the factor by which overload stretches the timeouts of rounds and pings.
    pub(in crate::cluster) fn timeout_stretch(&self) -> u32 {
        lock(&self.pacing).stretch()
    }

    /// Returns the slot counts of the last round, such as how many assigned slots are in sync.
    pub(in crate::cluster) fn progress(&self) -> Progress {
        *lock(&self.progress)
    }

    /// Returns the number of slots that this node took over while they had no primary.
    pub(in crate::cluster) fn slots_taken_over(&self) -> usize {
        self.taken_over.load(Ordering::Relaxed)
    }

    /// Returns the number of slots that started empty on this node because no copy was left.
    pub(in crate::cluster) fn slots_lost(&self) -> usize {
        self.lost.load(Ordering::Relaxed)
    }

    /// Returns whether a request for a handover is unanswered.
    pub(in crate::cluster) fn has_pending_handovers(&self) -> bool {
        !self.pending_handovers.is_empty()
    }
}
