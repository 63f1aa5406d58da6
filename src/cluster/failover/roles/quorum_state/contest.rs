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
use chickadee_peer::wire::split::{ExclusionNotice, NoticeKind, Rival, Severity};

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
    /// Neither side yields, because this one has given the other up.
    Merge,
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
        if notice.severity == Severity::Bypassed {
            return None;
        }
        let own = context.own_side;
        let is_known = self
            .exclusions
            .accepted_at
            .is_some_and(|at| now.saturating_since(at) < notice.duration);
        let has_forgotten = own.severity == Some(Severity::Forgotten);
        let is_of_other_side = notice.kind() == NoticeKind::Exclusion
            && self.confirmed_at.is_some()
            && !matches!(self.state, ServiceState::Yielding(_))
            && notice.by.is_disjoint(&self.side);
        let is_forgotten = notice.severity == Severity::Forgotten;
        if is_of_other_side && is_forgotten && !has_forgotten && !is_known {
            return Some(Ruling::Yield(DefeatKind::Forgotten));
        }
        let is_contest = is_of_other_side && !is_forgotten;
        let Some(rival) = notice.by.iter().filter_map(|node| self.rivals.get(node)).max() else {
            // This is the original side. It has no exclusion of its own if it has just resumed, or
            // has prevailed and has readmitted the first author. It is not idle in either case.
            let has_excluded = own.severity.is_some();
            let was_member = has_excluded || !notice.by.is_disjoint(&self.mandate);
            let is_challenger =
                was_member && !is_known && !has_forgotten && !notice.by.is_subset(&self.mandate);
            let was_away =
                own.was_suspended && notice.duration > own.duration.saturating_add(NOTICED_WITHIN);
            let is_idle = has_excluded && notice.severity == Severity::Removed && !own.has_written;
            let yields = is_challenger && (was_away || is_idle);
            let ruling = if yields { Ruling::Yield(DefeatKind::Rival) } else { Ruling::Rebut };
            return (is_contest && is_obsolete).then_some(ruling);
        };
        let may_object = is_contest && !self.side.contains(&context.sender);
        let has_noticed_first = own.duration > notice.duration.saturating_add(NOTICED_WITHIN);
        Some(match rival {
            _ if may_object && has_forgotten => Ruling::Defer,
            // The rivals have been away for so long that they are no members any more.
            _ if may_object && own.severity.is_none() && is_obsolete => Ruling::Rebut,
            Rival::Outnumbered if may_object && own.severity >= Some(Severity::Removed) => {
                Ruling::Defer
            }
            _ if may_object && has_noticed_first => Ruling::Rebut,
            Rival::Outnumbered if self.age(now) < ABSENCE_MAX => Ruling::Yield(DefeatKind::Rival),
            _ => Ruling::Merge,
        })
    }
}
