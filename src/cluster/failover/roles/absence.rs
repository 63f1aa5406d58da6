//! An *absence*: a period in which this node lacked a majority, and after which it has continued
//! with its own copies.
//!
//! A member that keeps running ends it with an exclusion notice, and brings the missed writes. A
//! majority that has stopped meanwhile sends none, and its hosts sync from this node when they
//! return. So the node reports its last absence, and stores it in the node file. A host whose
//! snapshot dates from that period sets the file aside.
//!
//! An absence lasts until a majority has copies in sync, because hosts that still load their
//! snapshots can go down again.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Mutex;

use chickadee_base::hlc;
use chickadee_base::types::{Instant, NodeId, Phase, Quorum};
use chickadee_system::runtime::tasks::lock;

use crate::failover::roles::Roles;

#[derive(Debug, Default)]
pub(super) struct AbsenceState {
    /// The start of the absence in progress.
    began: Option<Instant>,
    /// The hybrid clocks of the last one in which this node has regained a majority.
    last: Option<Range<u64>>,
    /// The arrival of the last exclusion notice, of any severity, and the hybrid clock then.
    told_at: Option<(Instant, u64)>,
}

pub(super) type SharedAbsence = Mutex<AbsenceState>;

impl Roles {
    /// Returns the absence for the node file. A snapshot without a majority loses in any case.
    pub(crate) fn last_absence(&self) -> Option<Range<u64>> {
        lock(&self.absence).last.clone()
    }

    pub(crate) fn restore_absence(&self, last: Option<Range<u64>>) {
        lock(&self.absence).last = last;
    }

    pub(super) fn note_exclusion(&self, now: Instant) {
        lock(&self.absence).told_at = Some((now, hlc::reading_at(self.context.wall())));
    }

    /// Returns the clock at which the last exclusion notice has arrived; 0 if none has.
    pub(super) fn told_at(&self) -> u64 {
        lock(&self.absence).told_at.map_or(0, |(_, clock)| clock)
    }

    /// Returns the absence for the peers. A fenced node may still yield, and nobody syncs from one
    /// that has resigned.
    pub(super) fn reported_absence(&self) -> Option<Range<u64>> {
        let may_serve = self.fenced().is_none() && !self.fence.has_resigned();
        let began = self.absent_since().filter(|_| may_serve);
        began.map(|began| self.clock_at(began)..u64::MAX).or_else(|| self.last_absence())
    }

    /// Returns the start of the absence in progress.
    fn absent_since(&self) -> Option<Instant> {
        let AbsenceState { began: known, told_at, .. } = *lock(&self.absence);
        let serves =
            || self.context.view().phase == Phase::Active && !self.own_report().in_sync.is_empty();
        let began = known.or_else(|| self.majority_lost_at().filter(|_| serves()))?;
        let is_overtaken = told_at.is_some_and(|(at, _)| at >= began) && self.holders().len() > 1;
        (!is_overtaken).then_some(began)
    }

    /// Returns this node, and the peers that have copies in sync, even behind a fence.
    fn holders(&self) -> BTreeSet<NodeId> {
        let view = self.context.view();
        let has_copies = |node: &NodeId| !self.reports.last_in_sync(*node).is_empty();
        view.peers().filter(has_copies).chain([view.me]).collect()
    }

    /// Begins, extends or ends an absence. This node must not be fenced.
    pub(super) fn sample_absence(&self, now: Instant) {
        // A member that stops later cannot tell a stopped node from one that is cut off.
        if self.context.view().phase == Phase::Paused {
            return;
        }
        let began = self.absent_since();
        let regained = began.filter(|_| self.quorum() == Quorum::Majority);
        let is_over = regained.is_some() && self.is_majority(&self.holders());
        let mut state = lock(&self.absence);
        state.began = began.filter(|_| !is_over);
        if let Some(began) = regained {
            state.last = Some(self.clock_at(began)..self.clock_at(now));
        }
    }
}
