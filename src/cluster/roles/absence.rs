//! An *absence*: a period in which this node lacked a majority, and after which it has continued
//! with its own copies.
//!
//! A majority that keeps running ends it with an exclusion notice, and its copies win. One that has
//! stopped meanwhile sends none, and its hosts sync from this node when they return. So the node
//! reports its last absence, and stores it in the node file. A host whose snapshot dates from that
//! period sets the file aside.
//!
//! An absence lasts until a majority has copies in sync, because hosts that still load their
//! snapshots can go down again.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Mutex;

use chickadee_base::types::{Instant, NodeId, Phase, Quorum};
use chickadee_system::runtime::tasks::lock;

use crate::roles::Roles;

#[derive(Debug, Default)]
pub(super) struct AbsenceState {
    /// The start of the absence in progress.
    began: Option<Instant>,
    /// The hybrid clocks of the last one in which this node has regained a majority.
    last: Option<Range<u64>>,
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

    /// Returns the absence for the peers. A fenced node may still yield.
    pub(super) fn reported_absence(&self) -> Option<Range<u64>> {
        let began = self.absent_since().filter(|_| self.fenced().is_none());
        began.map(|began| self.clock_at(began)..u64::MAX).or_else(|| self.last_absence())
    }

    /// Returns the start of the absence in progress.
    fn absent_since(&self) -> Option<Instant> {
        let known = lock(&self.absence).began;
        let serves =
            || self.context.view().phase == Phase::Active && !self.own_report().in_sync.is_empty();
        let began = known.or_else(|| self.majority_lost_at().filter(|_| serves()))?;
        let is_overtaken = self.was_excluded_since(began) && self.holders().len() > 1;
        (!is_overtaken).then_some(began)
    }

    /// Returns this node, and the peers that have copies in sync.
    fn holders(&self) -> BTreeSet<NodeId> {
        let view = self.context.view();
        view.peers().filter(|node| self.reports.has_copies(*node)).chain([view.me]).collect()
    }

    /// Begins, extends or ends an absence. This node must not be fenced.
    pub(super) fn sample_absence(&self, now: Instant) {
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
