//! The sync progress of this node's slots, which determines its status and its phase. A joining or
//! returning node becomes active once all its slots are in sync.

use chickadee_base::types::Phase;
use chickadee_system::metrics::level;
use chickadee_system::runtime::tasks::lock;

use super::Ownership;
use super::mass_join::awaits_other_joiners;
use crate::view::View;

/// The slot counts of the last round.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// Slots that the ring assigns to this node.
    pub assigned: usize,
    /// Assigned slots that are in sync.
    pub in_sync: usize,
    /// Slots of which this node is the primary, and that have fewer in-sync copies than configured
    /// or a copy that missed writes.
    pub under_replicated: usize,
}

impl Progress {
    /// Returns whether every assigned slot is in sync.
    pub(super) const fn is_in_sync(self) -> bool {
        self.in_sync == self.assigned
    }

    /// Returns whether a joining node has all the slots that it will hold.
    pub(super) fn is_ready_for_ring(self, view: &View) -> bool {
        let only_votes = view.table.get(view.me).is_some_and(|it| it.identity.weight.get() == 0);
        self.assigned > 0 && self.is_in_sync() || only_votes || is_first_joiner(view)
    }
}

impl Ownership {
    /// Updates the metric for the fraction of this node's slots that is in sync. Rounds are too
    /// infrequent to keep the metric current.
    pub(crate) fn publish_sync_progress(&self, view: &View) {
        let assigned = view.target.slots_of(view.me);
        let in_sync = assigned.intersection(&self.roles.own_report().in_sync).len();
        let ratio = if assigned.is_empty() { 1.0 } else { level(in_sync) / level(assigned.len()) };
        self.context.metrics.cluster.sync_progress.set(ratio);
    }

    /// Returns the phase that this node should now announce. It becomes active only as a voter. A
    /// joining node that is in sync may still have to sync more slots
    /// (`widen_target`), or wait for other joining nodes.
    pub(super) fn follow_phase(&self, progress: Progress, view: &View) -> Option<Phase> {
        if self.widen_target(view) {
            return None;
        }
        let done = match view.phase {
            Phase::Joining => progress.is_ready_for_ring(view),
            Phase::Returning => progress.is_in_sync(),
            Phase::Active | Phase::Paused | Phase::Leaving => false,
        };
        let done = done && view.roster.is_voter(view.me) && self.roles.gate.is_open();
        (done && !awaits_other_joiners(view, self.context.clock.wall())).then_some(Phase::Active)
    }

    /// Publishes the result of a round, for status and metrics.
    pub(super) fn publish_progress(&self, progress: Progress) {
        self.context.metrics.view.under_replicated.set(level(progress.under_replicated));
        *lock(&self.progress) = progress;
    }
}

/// Returns whether the ring is empty and this node has the lowest id among the joining nodes. This
/// node then has no node to sync from. With one copy, the placement omits paused members too.
fn is_first_joiner(view: &View) -> bool {
    view.placement.members().is_empty()
        && !view.has_paused_member()
        && view
            .others()
            .filter(|member| member.identity.weight.get() > 0)
            .all(|member| member.identity.phase != Phase::Joining || member.identity.node > view.me)
}
