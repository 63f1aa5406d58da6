//! Checks the health of all members, using a fresh slot report from each.
//!
//! The requests use the peer connections, which verify the id of the node that answers. A member's
//! other addresses are not used, because they may reach the wrong node: a loopback address, for
//! example, refers to the host that runs the check.

use std::collections::BTreeMap;

use chickadee_base::types::{NodeId, Phase, Slot, SlotSet};
use chickadee_peer::wire::message::{Request, Response, SlotReport};
use chickadee_peer::wire::roster::{RosterId, RosterStatus};

use super::Reconciler;
use crate::limits::REPORT_TIMEOUT;
use crate::peers::link::peer_health::Liveness;
use crate::view::View;

/// A health problem of a member. Members that are dead or have left are not checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberProblem {
    /// The member does not answer, or is suspect.
    Unreachable,
    /// The member is not active: it is joining, returning, paused or leaving.
    Phase(Phase),
    /// The member is fenced.
    Fenced,
    /// The member's placement differs from this node's.
    OtherPlacement,
    /// The member is in the replica set of this many slots without having an in-sync copy of them.
    OutOfSync(usize),
}

/// The summary of all members' slot reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Agreement {
    /// The members that have a problem.
    pub problems: Vec<(NodeId, MemberProblem)>,
    /// The number of slots with fewer in-sync copies than configured, or with a copy that missed
    /// writes.
    pub under_replicated: usize,
    /// Whether a change of the roster is under way. It may strike a copy that is in sync now.
    pub is_roster_changing: bool,
}

impl Reconciler {
    /// Asks every peer that is not gone for its slot report, and summarizes those reports together
    /// with this node's own.
    pub(crate) async fn agreement(&self) -> Agreement {
        let view = self.context.view();
        let heard = view.live_fingerprint();
        let request =
            Request::SlotReport { known: None, heard, notice: None, roster: view.roster.id };
        let timeout = REPORT_TIMEOUT * self.ownership.timeout_stretch();
        let calls = self.calls.call_each(view.peers(), &request.encode(), timeout);
        let mut reports = BTreeMap::from([(view.me, Some(self.roles.own_report()))]);
        let mut lagging = self.replication.lagging(&view);
        let mut is_roster_changing = !is_at_rest(&self.roles.roster_status(), view.roster.id);
        for (node, call) in calls {
            let report = call.await.ok().and_then(|answer| match Response::decode(&answer) {
                Some(Response::SlotReport(report, aside)) => {
                    lagging.union_with(&aside.lagging);
                    is_roster_changing |= !is_at_rest(&aside.roster, view.roster.id);
                    Some(report)
                }
                _ => None,
            });
            reports.insert(node, report);
        }
        Agreement { is_roster_changing, ..summarize(&view, &reports, &lagging) }
    }
}

/// Returns whether a member has this roster, and knows of no change to it.
fn is_at_rest(status: &RosterStatus, roster: RosterId) -> bool {
    status.id == roster && !status.has_accepted && !status.may_change
}

/// Summarizes the slot reports. `None` stands for a member that did not answer, and `lagging` has
/// the slots with a copy that missed writes.
fn summarize(
    view: &View,
    reports: &BTreeMap<NodeId, Option<SlotReport>>,
    lagging: &SlotSet,
) -> Agreement {
    let mut out_of_sync: BTreeMap<NodeId, usize> = BTreeMap::new();
    let mut agreement = Agreement::default();
    for slot in Slot::all() {
        let mut copies = 0;
        for placed in view.replica_set(slot) {
            match reports.get(&placed.node) {
                Some(Some(report)) if report.in_sync.contains(slot) && placed.holds(slot) => {
                    copies += 1;
                }
                Some(_) => *out_of_sync.entry(placed.node).or_default() += 1,
                None => {}
            }
        }
        let is_short = copies < usize::from(view.table.facts.replicas) || lagging.contains(slot);
        agreement.under_replicated += usize::from(is_short);
    }
    for (node, report) in reports {
        let missing = out_of_sync.get(node).copied().unwrap_or(0);
        let lack = problem_of(view, *node, report.as_ref(), missing);
        agreement.problems.extend(lack.map(|lack| (*node, lack)));
    }
    agreement
}

fn problem_of(
    view: &View,
    node: NodeId,
    report: Option<&SlotReport>,
    missing: usize,
) -> Option<MemberProblem> {
    let Some(report) = report.filter(|_| view.liveness(node) == Liveness::Alive) else {
        return Some(MemberProblem::Unreachable);
    };
    let phase = view.phase_of(node).unwrap_or(Phase::Joining);
    if phase != Phase::Active || report.is_recovering {
        Some(MemberProblem::Phase(if phase == Phase::Active { Phase::Returning } else { phase }))
    } else if report.fenced {
        Some(MemberProblem::Fenced)
    } else if report.placement != view.placement.id().get() {
        Some(MemberProblem::OtherPlacement)
    } else {
        (missing > 0).then_some(MemberProblem::OutOfSync(missing))
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::MemberState;

    use super::*;
    use crate::tests::{table_of, view_of};

    /// Returns the reports of three healthy members.
    fn healthy_reports(view: &View) -> BTreeMap<NodeId, Option<SlotReport>> {
        let placement = view.placement.id().get();
        let in_sync = |node| Slot::all().filter(|slot| view.placement.holds(node, *slot)).collect();
        (0..3)
            .map(NodeId)
            .map(|node| {
                let in_sync = in_sync(node);
                (node, Some(SlotReport { in_sync, placement, ..SlotReport::default() }))
            })
            .collect()
    }

    #[test]
    fn each_member_is_judged_by_its_own_report() {
        let table = table_of(NodeId(0), &[0, 1, 2].map(|node| (node, Phase::Active)));
        let view = view_of(table.clone().into());
        let reports = healthy_reports(&view);
        let none = SlotSet::new();
        assert_eq!(summarize(&view, &reports, &none), Agreement::default());
        let one = Slot::all().take(1).collect();
        assert_eq!(summarize(&view, &reports, &one).under_replicated, 1);

        let change = |change: &dyn Fn(&mut SlotReport)| {
            let mut reports = reports.clone();
            change(reports.get_mut(&NodeId(2)).unwrap().as_mut().unwrap());
            summarize(&view, &reports, &none)
        };
        let lack = |lack| vec![(NodeId(2), lack)];
        assert_eq!(change(&|report| report.fenced = true).problems, lack(MemberProblem::Fenced));
        assert_eq!(
            change(&|report| report.placement += 1).problems,
            lack(MemberProblem::OtherPlacement)
        );
        let emptied = change(&|report| report.in_sync = SlotSet::new());
        let missing = emptied.under_replicated;
        assert!(
            missing > 0 && emptied.problems == lack(MemberProblem::OutOfSync(missing)),
            "{emptied:?}"
        );

        let mut unreachable = reports.clone();
        unreachable.insert(NodeId(2), None);
        assert_eq!(
            summarize(&view, &unreachable, &none).problems,
            lack(MemberProblem::Unreachable)
        );

        // A dead member stays on the ring for a while. The others are healthy, but copies are
        // missing.
        let mut table = table;
        table.members[2].state = MemberState::Dead;
        let view = view_of(table.into());
        let mut left = reports;
        left.remove(&NodeId(2));
        let agreement = summarize(&view, &left, &none);
        assert!(agreement.problems.is_empty() && agreement.under_replicated == missing);
    }
}
