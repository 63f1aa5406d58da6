//! Recognizes the end of a split that no exclusion notice settles.
//!
//! Exclusions and rivals are kept in memory, and an exclusion only as long as its member is in the
//! table. So a side forgets the other when all its nodes restart, or after a day. A minority still
//! yields, because the revision of the voters is stored. Two majorities merge, and report that.

use std::collections::BTreeSet;
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId, Phase};
use chickadee_peer::wire::split::{ExclusionNotice, Severity};

use super::voters::{Attendance, Census};
use super::{QuorumState, ServiceState};
use crate::limits::ABSENCE_MAX;

impl QuorumState {
    /// Returns the notice that a restarted majority has not sent. Its members are active, and have
    /// reduced the voters while this node lacked a majority. A process that has never had one does
    /// not know when that began, so any later revision counts.
    pub(crate) fn implied_exclusion(
        &self,
        census: &Census,
        attendance: &Attendance,
        now: Instant,
    ) -> Option<ExclusionNotice> {
        let duration = self.age(now);
        let isolated_at = Duration::from_millis(census.wall.0).saturating_sub(duration);
        let has_served = |node: &NodeId, revision: u64| {
            revision > self.voters.revision()
                && (!self.has_had_majority() || Duration::from_millis(revision) > isolated_at)
                && !self.side.contains(node)
                && census.members.get(node).is_some_and(|member| member.phase == Phase::Active)
        };
        let reports = attendance.reports.iter();
        let winners = reports.filter(|(node, report)| has_served(node, report.revision));
        let by: BTreeSet<NodeId> = winners.map(|(node, _)| *node).collect();
        let has_lost = self.is_undefeated_minority() && !by.is_disjoint(&self.mandate);
        let severity = Severity::Removed;
        has_lost.then_some(ExclusionNotice { age: Duration::ZERO, duration, severity, by })
    }

    /// Handles an active member that was not in the member table. If this node has run for a day,
    /// a rival has been apart for at least that long. The split may be older than this process, so
    /// the report covers all writes.
    pub(crate) fn handle_unknown_member(&mut self, node: NodeId, uptime: Duration) {
        if self.is_rival(node) && uptime >= ABSENCE_MAX {
            self.begin_merge(Duration::MAX);
        }
    }

    /// Handles the rebuttal of a node that is no rival. Neither side then yields.
    pub(crate) fn handle_unexpected_rebuttal(&mut self, notice: &ExclusionNotice, is_fenced: bool) {
        let is_of_other_side = !notice.by.is_empty() && notice.by.is_disjoint(&self.side);
        if is_of_other_side && !is_fenced && self.state == ServiceState::Serving {
            self.begin_merge(notice.duration);
        }
    }
}
