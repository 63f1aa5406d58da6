//! Decides between two sides that both have a majority, and have excluded each other.
//!
//! One of them is the *challenger*: it has become a majority through new nodes, a restart or an
//! operator, and knows the other's nodes as its rivals. The other, original side prevails, unless
//!
//! - it was forgotten,
//! - it has accepted no write since the split, or
//! - it has noticed the split long after the challenger, because it was suspended.
//!
//! Only the original side knows all that. So it either yields or sends a rebuttal, and a challenger
//! that has taken it off the ring waits for that answer.

use std::time::Duration;

use chickadee_base::types::Instant;
use chickadee_peer::wire::split::{ExclusionNotice, Rival, Severity};

use super::{DefeatKind, NoticeContext, QuorumState, ServiceState};
use crate::limits::ABSENCE_MAX;

/// The time within which both sides notice a split, if they run.
const NOTICED_WITHIN: Duration = Duration::from_secs(5);

/// This node's side of the split that a notice describes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnSide {
    /// How it has excluded the authors of the notice, if at all, and for how long.
    pub(crate) severity: Option<Severity>,
    pub(crate) duration: Duration,
    /// Whether it has accepted a write since then.
    pub(crate) has_written: bool,
    /// Whether this node has resumed from a long stall during the split.
    pub(crate) was_suspended: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Ruling {
    Yield(DefeatKind),
    Rebut,
    /// The other side decides.
    Defer,
}

impl QuorumState {
    /// Rules on a notice; `None` if it is not that of a second majority.
    pub(super) fn rule_on(
        &self,
        notice: &ExclusionNotice,
        context: NoticeContext,
        is_obsolete: bool,
        now: Instant,
    ) -> Option<Ruling> {
        let own = context.own_side;
        let is_rebuttal = notice.age >= notice.duration.saturating_add(ABSENCE_MAX);
        let is_known = self
            .exclusions
            .accepted_at
            .is_some_and(|at| now.saturating_since(at) < notice.duration);
        if is_rebuttal
            || self.confirmed_at.is_none()
            || notice.severity == Severity::Bypassed
            || matches!(self.state, ServiceState::Yielding(_))
            || !notice.by.is_disjoint(&self.side)
        {
            return None;
        }
        let has_forgotten = own.severity == Some(Severity::Forgotten);
        if notice.severity == Severity::Forgotten {
            return (!has_forgotten && !is_known).then_some(Ruling::Yield(DefeatKind::Forgotten));
        }
        let rival = notice.by.iter().filter_map(|node| self.rivals.get(node)).max();
        match rival {
            Some(_) if self.side.contains(&context.sender) => None,
            Some(_) if has_forgotten => Some(Ruling::Defer),
            // The rivals have been away for so long that they are no members any more.
            Some(_) if own.severity.is_none() && is_obsolete => Some(Ruling::Rebut),
            Some(Rival::Outnumbered) if own.severity >= Some(Severity::Removed) => {
                Some(Ruling::Defer)
            }
            Some(_) => (own.duration > notice.duration.saturating_add(NOTICED_WITHIN))
                .then_some(Ruling::Rebut),
            None if !is_obsolete => None,
            None => {
                let was_member = own.severity.is_some() || !notice.by.is_disjoint(&self.mandate);
                let is_challenger = was_member
                    && !is_known
                    && !has_forgotten
                    && !notice.by.is_subset(&self.mandate);
                let was_away = own.was_suspended
                    && notice.duration > own.duration.saturating_add(NOTICED_WITHIN);
                let is_idle = notice.severity == Severity::Removed && !own.has_written;
                Some(if is_challenger && (was_away || is_idle) {
                    Ruling::Yield(DefeatKind::Rival)
                } else {
                    Ruling::Rebut
                })
            }
        }
    }
}
