//! Quiet rounds, which make the work of an idle node independent of the cluster's size.
//!
//! A *full* round asks every member for its slot report and makes a plan. Only a full round moves a
//! role or a copy, or lifts a fence. Once three full rounds without a change have found the cluster
//! *settled*, with no work left for any node, the node runs *quiet* rounds, which ask two members
//! and decide nothing. One is the next member by node id, and the others take turns. So even in a
//! split, a silent member is soon found.
//!
//! In a settled cluster, all members are active and have reported, and all system clocks are within
//! 250 ms of this node's clock.
//!
//! A node that sees a change or a problem runs a full round, and puts an *alarm* into its requests.
//! It runs such rounds until a round finds the cluster settled, which needs the answer of every
//! member. A node that receives an alarm returns to full rounds, but raises its own only for what
//! it sees itself. So when a node's slot report changes, its alarm makes the other members fetch
//! the new report no later than they would if all rounds were full. The exception is a member that
//! the node cannot reach.
//!
//! A node sends changed statistics to all members in its next round; above eight members, at most
//! every three seconds.
//!
//! `schedule` chooses the kind of each round.
//!
//! # Cost
//!
//! An idle node sends two gossip packets and requests two slot reports a second, at any size. Each
//! repair round adds 16 bytes a slot.
//!
//! Failovers, joins and lasting problems cause full rounds, whose cost grows with the cluster.
//! Beyond 100 nodes they become rarer instead, so joins take longer. The statistics of a busy
//! cluster cost up to a third as much. In a failover, one node receives far more than the average.
//!
//! # Decision: an idle node asks two members, and an alarm wakes all
//!
//! Idle work then does not grow with the cluster, yet claims and fences still use fresh reports.
//! Lanes stay open without keep-alives, because a failover must not begin with a handshake to every
//! member. The price: one node with a lasting problem, such as a wrong clock, keeps all nodes in
//! full rounds.
//!
//! *Rejected:* comparing a digest of all reports with a few peers, which needs several rounds to
//! spread a change. Plans from cached reports, because every rule would need a proof for old input.

#[cfg(test)]
mod cluster_tests;
pub(crate) mod schedule;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use chickadee_base::types::{MemberState, NodeId, Phase, SLOTS, SlotSet};
use chickadee_peer::wire::message::{Request, RoundNotice, SlotReport};
use chickadee_peer::wire::roster::RosterId;
use chickadee_system::runtime::tasks::lock;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use schedule::{Revisions, RoundKind, RoundStart};

use super::{Ownership, Reconciler};
use crate::failover::roles::reports::PeerReport;
use crate::limits::REPORT_TIMEOUT;
use crate::view::View;

/// The requests of a round.
pub(super) struct RoundScope {
    /// The members that a quiet round asks; `None` for a full round.
    pub(super) sample: Option<Vec<NodeId>>,
    /// The notice that each request carries: an alarm, or this node's stats.
    pub(super) notice: Option<RoundNotice>,
}

impl Ownership {
    /// Returns whether this node runs quiet rounds: no role or copy is moving in the cluster.
    pub(crate) fn is_quiet(&self) -> bool {
        lock(&self.schedule).is_quiet()
    }

    /// Handles the notice and the roster in a peer's request for this node's slot report.
    pub(crate) fn handle_notice(
        &self,
        from: NodeId,
        notice: Option<RoundNotice>,
        roster: RosterId,
    ) {
        let own = self.context.view.load().roster.id;
        if roster.follows(own) || roster.is_rival_of(own) {
            self.roles.request_round();
        }
        match notice {
            Some(RoundNotice::Alarm) => {
                // An alarm starts a round at once only if this node was running quiet rounds. If
                // every alarm did, nodes that all raise alarms would run rounds without a pause.
                let was_quiet = lock(&self.schedule).handle_alarm();
                if was_quiet {
                    self.roles.request_round();
                }
            }
            Some(RoundNotice::Stats(stats)) => {
                self.roles.stats.record(from, *stats, self.context.clock.now());
            }
            None => {}
        }
    }

    /// Chooses the scope of the round that begins.
    pub(super) fn choose_scope(&self, is_requested: bool) -> RoundScope {
        let revisions = self.revisions();
        let view = self.context.view();
        let mut peers: Vec<NodeId> = view.peers().collect();
        peers.sort_unstable();
        let start = RoundStart {
            now: self.context.clock.now(),
            me: view.me,
            peers: &peers,
            revisions: self.has_no_problem(&view).then_some(revisions),
            stats: self.roles.stats.own_changes(),
            is_requested,
        };
        let kind = lock(&self.schedule).begin(&start);
        let stats = || RoundNotice::Stats(Box::new(self.roles.stats.own_stats(&self.roles)));
        match kind {
            // No member runs quiet rounds while slots lack a primary, so none needs this alarm.
            RoundKind::Alarm if self.has_new_loss.swap(false, Ordering::Relaxed) => {
                RoundScope { sample: None, notice: Some(stats()) }
            }
            RoundKind::Alarm => RoundScope { sample: None, notice: Some(RoundNotice::Alarm) },
            RoundKind::Full { sends_stats } => {
                RoundScope { sample: None, notice: sends_stats.then(stats) }
            }
            RoundKind::Quiet { asked, sends_stats } => {
                RoundScope { sample: Some(asked), notice: sends_stats.then(stats) }
            }
        }
    }

    /// Records the end of a full round. `is_idle` says whether its plan was empty.
    pub(super) fn end_full_round(&self, is_idle: bool) {
        if is_idle {
            self.roles.correct_hints();
        }
        let is_settled = is_idle
            && !self.has_pending_handovers()
            && self.roles.syncs().in_progress().is_empty()
            && !self.roles.is_recovering()
            && is_settled(
                &self.context.view(),
                &self.roles.own_report(),
                &self.roles.reports().peers(),
            );
        lock(&self.schedule).end(is_settled);
    }

    fn revisions(&self) -> Revisions {
        let view = self.roles.published_views();
        Revisions {
            view,
            own_report: self.roles.reports().revision(),
            peer_reports: self.roles.reports().peer_changes(),
            under_replicated: self.progress().under_replicated,
        }
    }

    /// Checks those conditions for quiet rounds that the change counters in [`Revisions`] do not
    /// cover.
    fn has_no_problem(&self, view: &View) -> bool {
        self.clocks.agree()
            && self.links.unresponsive(view).is_empty()
            && !self.roles.lacks_quorum()
            && !self.roles.roster_store.read(|it| it.votes.has_accepted())
            && self.replication.lagging(view).is_empty()
    }
}

impl Reconciler {
    /// Runs a quiet round, and requests a full one if a member did not answer, its report has
    /// changed, or the clocks disagree. Returns the number of members that did not answer.
    pub(super) async fn quiet_round(&self, asked: &[NodeId], notice: Option<RoundNotice>) -> usize {
        let reports = self.roles.reports();
        let view = self.context.view();
        let changes = reports.peer_changes();
        let timeout = REPORT_TIMEOUT * self.ownership.timeout_stretch();
        let asked_at = self.context.clock.wall();
        let ask = |&node: &NodeId| {
            let request = Request::SlotReport {
                known: reports.known(node),
                heard: view.live_fingerprint(),
                notice: notice.clone(),
                roster: view.roster.id,
            };
            let call = self.calls.peers.call(node, request.encode(), timeout);
            async move { (node, call.await) }
        };
        let mut calls: FuturesUnordered<_> = asked.iter().map(ask).collect();
        let mut late = 0;
        while let Some((node, answer)) = calls.next().await {
            late += usize::from(answer.is_err());
            self.ownership.store_report(&view, node, &answer, asked_at);
        }
        let is_confirmed =
            late == 0 && reports.peer_changes() == changes && self.ownership.clocks.agree();
        lock(&self.ownership.schedule).end(is_confirmed);
        if is_confirmed {
            self.ownership.set_clock(&view);
        } else {
            self.roles.request_round();
        }
        late
    }
}

/// Returns whether the reports of a full round leave nothing to do for any node:
///
/// - Every member that is on the ring or not gone is an alive and active voter, and has reported in
///   this round.
/// - Each has this node's placement, and exactly its assigned slots in sync, none of them doubtful.
/// - None is fenced, has copies from before a restart, or sees a live member that is dead or
///   unknown here.
/// - Every slot has exactly one primary.
fn is_settled(view: &View, own: &SlotReport, peers: &BTreeMap<NodeId, PeerReport>) -> bool {
    let mut served = SlotSet::new();
    let mut roles = 0;
    for member in view.table.members.iter().filter(|it| it.is_placed() || !it.is_gone()) {
        let node = member.identity.node;
        let peer = peers.get(&node).filter(|peer| peer.fresh && !peer.sees_more_members);
        let report = if node == view.me { Some(own) } else { peer.map(|peer| &peer.report) };
        let Some(report) = report else { return false };
        let is_at_rest = member.state == MemberState::Alive
            && member.identity.phase == Phase::Active
            && report.placement == view.placement.id().get()
            && report.in_sync == *view.placement.slots_of(node)
            && report.doubtful.is_empty()
            && !report.fenced
            && !report.is_recovering
            && &*view.roster.slots_of(node) == view.placement.slots_of(node)
            && view.roster.is_voter(node);
        if !is_at_rest {
            return false;
        }
        served.union_with(&report.primary);
        roles += report.primary.len();
    }
    roles == usize::from(SLOTS) && served.len() == roles
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::Slot;
    use chickadee_peer::wire::roster::Amendment;

    use super::*;
    use crate::tests::{table_of, view_of};

    #[test]
    fn any_irregularity_in_one_report_unsettles_the_cluster() {
        let mut table = table_of(NodeId(0), &[0, 1, 2].map(|node| (node, Phase::Active)));
        let view = view_of(table.clone().into());
        let first = |slot: &Slot| view.placement.replica_set(*slot).next();
        let report = |node| SlotReport {
            primary: Slot::all().filter(|slot| first(slot) == Some(node)).collect(),
            in_sync: view.placement.slots_of(node).clone(),
            placement: view.placement.id().get(),
            ..SlotReport::default()
        };
        let peer = |node| PeerReport { report: report(node), fresh: true, ..PeerReport::default() };
        let own = report(NodeId(0));
        let peers = BTreeMap::from([1, 2].map(NodeId).map(|node| (node, peer(node))));
        assert!(is_settled(&view, &own, &peers));

        let changes: [fn(&mut PeerReport); 10] = [
            |peer| peer.fresh = false,
            |peer| peer.sees_more_members = true,
            |peer| peer.report.fenced = true,
            |peer| peer.report.is_recovering = true,
            |peer| peer.report.placement ^= 1,
            |peer| peer.report.doubtful = peer.report.in_sync.clone(),
            |peer| peer.report.in_sync = peer.report.primary.clone(),
            |peer| peer.report.in_sync = SlotSet::full(),
            |peer| peer.report.primary = SlotSet::new(),
            |peer| peer.report.primary = peer.report.in_sync.clone(),
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let mut peers = peers.clone();
            change(peers.get_mut(&NodeId(2)).unwrap());
            assert!(!is_settled(&view, &own, &peers), "change {number}");
        }
        let node = NodeId(2);
        let surplus = Amendment::List { node, slots: SlotSet::full() };
        for change in [Amendment::Remove([node].into()), surplus] {
            let roster = view.roster.amended(std::slice::from_ref(&change)).into();
            let view = View::build(table.clone().into(), roster, &BTreeMap::new(), Some(&view));
            assert!(!is_settled(&view, &own, &peers), "{change:?}");
        }
        for state in [MemberState::Suspect, MemberState::Dead] {
            table.members[2].state = state;
            let view = view_of(table.clone().into());
            assert!(!is_settled(&view, &own, &peers), "{state:?}");
        }
    }
}
