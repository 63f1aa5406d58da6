//! How far this node is with its slots: for status, and for its phase. A joining or returning node
//! turns active once all its slots are in sync.

use crate::cluster::ClusterState;
use crate::cluster::view::View;
use crate::metrics::level;
use crate::runtime::tasks::lock;
use crate::types::{Phase, Slot, SlotSet};

/// What the last round found, for status.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// Slots that the ring assigns to this node.
    pub assigned: usize,
    /// How many of them are in sync.
    pub in_sync: usize,
    /// Slots of which this node is the primary and that have fewer copies in sync than configured,
    /// with all writes.
    pub under_replicated: usize,
    /// Deprecated alias of `in_sync`, which [`Shared::progress`] fills.
    #[deprecated(note = "use `in_sync`")]
    pub complete: usize,
}

impl Progress {
    /// Whether every assigned slot is in sync.
    pub(super) const fn is_in_sync(self) -> bool {
        self.in_sync == self.assigned
    }
}

impl ClusterState {
    /// Shows what a round found.
    pub(super) fn show_progress(&self, progress: Progress) {
        self.metrics.view.under_replicated.set(level(progress.under_replicated));
        *lock(&self.ownership.progress) = progress;
    }

    /// Shows which part of this node's slots is in sync. Rounds are too seldom for that.
    pub(in crate::cluster) fn show_sync_progress(&self, view: &View) {
        let assigned: SlotSet = Slot::all().filter(|it| view.target.holds(view.me, *it)).collect();
        let in_sync = assigned.intersection(&self.own_report().in_sync).len();
        let ratio = if assigned.is_empty() { 1.0 } else { level(in_sync) / level(assigned.len()) };
        self.metrics.cluster.sync_progress.set(ratio);
    }

    /// Notes that this node is sure of its copies, if it is. Tells whether it turns active.
    pub(super) fn follow_phase(&self, progress: Progress, view: &View) -> bool {
        let done = match view.phase {
            Phase::Joining => {
                progress.assigned > 0 && progress.is_in_sync() || is_first_joiner(view)
            }
            Phase::Returning => progress.is_in_sync(),
            Phase::Active | Phase::Paused | Phase::Leaving => false,
        };
        // A node that formed the cluster anew was active from the beginning.
        let is_sure = view.phase == Phase::Active && progress.is_in_sync();
        if done || is_sure && !self.recovery.kept().is_loading() {
            self.confirm_kept();
        }
        done
    }
}

/// Whether nobody is on the ring and this joining node is the first of those that want to join it.
/// Then there is no node to sync from.
fn is_first_joiner(view: &View) -> bool {
    view.placement.members().is_empty()
        && view
            .others()
            .all(|member| member.identity.phase != Phase::Joining || member.identity.node > view.me)
}
