//! The exchange of slot reports: in a full round a node requests those of all other members. (A
//! settled cluster runs quiet rounds instead, which ask only two members.)

use std::sync::Arc;

use chickadee_base::log;
use chickadee_base::types::{Generation, NodeId, SlotSet, WallMillis};
use chickadee_peer::Answer;
use chickadee_peer::wire::message::{ReportExtras, Response};

use super::Ownership;
use crate::failover::roles::reports::Remarks;
use crate::view::View;

impl Ownership {
    /// Stores a peer's answer to the request sent at `asked_at`. If the peer did not answer, its
    /// previous report is kept.
    pub(super) fn store_report(
        &self,
        view: &View,
        node: NodeId,
        answer: &Answer,
        asked_at: WallMillis,
    ) {
        self.roles.note_answer(node, answer);
        let Ok(answer) = answer else { return };
        let (report, extras) = match Response::decode(answer) {
            Some(Response::SlotReport(report, extras)) => (Some(report), extras),
            Some(Response::Unchanged(extras)) => (None, extras),
            _ => {
                log::warn!(%node, "peer did not understand a request for its slot report");
                return;
            }
        };
        self.clocks.record_sample(
            node,
            extras.wall,
            extras.lead,
            asked_at,
            self.context.clock.wall(),
        );
        self.roles.stats.record(node, extras.stats, self.context.clock.now());
        let remarks = Remarks {
            status: extras.roster,
            sees_more_members: view.missing_among(&extras.heard).next().is_some(),
            finds_unreachable: extras.finds_unreachable,
        };
        let roster = || Arc::clone(&self.context.view.load().roster);
        self.roles.reports().record(node, report, remarks, roster);
    }

    /// Answers a peer's request for this node's slot report, and adds `ReportExtras`, such as this
    /// node's clock and stats. The report itself is omitted if `known`, the generation and
    /// revision of the report that the peer has, is current. `heard` is the fingerprint of the
    /// peer's list of live members. If this node's list differs, the answer includes it.
    pub(crate) fn answer_report(
        &self,
        requester: NodeId,
        known: Option<(Generation, u64)>,
        heard: u64,
    ) -> Response<'static> {
        let view = self.context.view.load();
        let is_same = view.live_fingerprint() == heard;
        let heard = if is_same { Vec::new() } else { view.live_members() };
        let wall = self.context.clock.wall();
        let lead = self.clocks.lead();
        let lagging =
            if known.is_none() { self.replication.lagging(&view) } else { SlotSet::new() };
        let was_unreachable = self.roles.standing().unreachable.contains(&requester);
        let extras = ReportExtras {
            wall,
            lead,
            heard,
            lagging,
            stats: self.roles.stats.own_stats(&self.roles),
            roster: self.roles.roster_status(),
            finds_unreachable: was_unreachable && !self.links.is_answering(&view, requester),
        };
        if self.roles.reports().is_current(known) {
            return Response::Unchanged(extras);
        }
        Response::SlotReport(self.roles.own_report(), extras)
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::Phase::Active;

    use super::*;
    use crate::tests::{node, table};

    /// A slot's primary tells a leaving node to drop its copy only if that node's report shows the
    /// same placement as the primary's. If the report were not resent, that would never happen.
    #[test]
    fn a_report_is_resent_when_only_the_placement_has_changed() {
        let state = node(table(&[(0, Active), (1, Active)]));
        let before = state.roles.own_report();
        let known = Some((before.generation, before.revision));
        assert!(matches!(
            state.ownership.answer_report(NodeId(1), known, 0),
            Response::Unchanged(_)
        ));
        state.publish(table(&[(0, Active), (1, Active), (2, Active)]));
        let Response::SlotReport(now, _) = state.ownership.answer_report(NodeId(1), known, 0)
        else {
            panic!("the peer keeps the old placement")
        };
        assert_ne!(now.placement, before.placement);
    }
}
