//! Applies the rules of the roster in a round, between the slot reports and the plan.
//!
//! 1. The node adopts any newer roster, and settles a meeting with another history.
//! 2. It counts the voters. Without a quorum it fences itself, and may begin a new history.
//! 3. It completes a change that may have been decided, which confirms its roster.
//! 4. Unless a restarted cluster still waits, it revokes the mark of its snapshot.
//! 5. It has the absent holders struck, and resets the slots that have no current copy.
//!
//! The round waits for these changes, but not for those that only its plan asks for.
//!
//! # Decision: after a restart, all slots resume together
//!
//! A part of the cache is of little use, and its first write would strike the nodes that still
//! boot. The price: a cluster that misses all copies of one slot serves nothing while it waits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{NodeId, Phase, SlotSet};
use chickadee_peer::membership::service::MemberInfo;
use chickadee_peer::wire::roster::{Amendment, Change, Load, Rank, RosterId, RosterRequest};
use chickadee_system::config::Acks;
use chickadee_system::runtime::clock::within;

use super::Reconciler;
use super::progress::Progress;
use crate::failover::roles::old_copies::slots_in;
use crate::failover::roles::standing::{FormRefusal, Formed, RestartWait, Tally};
use crate::failover::roster::attendance::{Attendance, Attendee};
use crate::failover::roster::histories::{Cause, Circumstances, Side};
use crate::failover::roster::voters::Count;
use crate::fault_injection::Rule;
use crate::limits::{JOIN_DELAY, VOTE_TIMEOUT};
use crate::view::View;

/// The longest time that a round waits for a strike or for the disk. The work continues without it.
const CHANGE_WAIT: Duration = Duration::from_secs(1);

/// The number of strikes that a round requests, if other changes keep overtaking them.
const STRIKE_TRIES: usize = 3;

/// The members that have failed the pings of a round.
#[derive(Clone, Debug, Default)]
pub(crate) struct Silence {
    /// The members that answered no ping.
    pub(crate) silent: BTreeSet<NodeId>,
    /// Those that a witness cannot reach either.
    pub(crate) unreachable: BTreeSet<NodeId>,
}

/// What the roster allows the rest of a round.
#[derive(Debug, Default)]
pub(crate) struct Mandate {
    /// Whether a quorum has confirmed the roster. Otherwise the round ends.
    pub(crate) is_confirmed: bool,
    /// Whether only the return of a member or the end of a wait will bring work.
    pub(crate) is_idle: bool,
    /// The slots that this node must not claim, sync or drop yet.
    pub(crate) withheld: SlotSet,
    /// The node that proposes changes.
    pub(crate) proposer: Option<NodeId>,
    /// The changes that are due, and that nothing waits for.
    pub(crate) change: Change,
    /// The roster of which this node has accepted a change. While that is its roster, it requests
    /// a change, even an empty one. Otherwise a much later attempt would inherit the accepted one,
    /// and might strike the last copy.
    pub(crate) undecided: Option<RosterId>,
}

impl Reconciler {
    /// Returns the attendance of the current round, under the roster of `view`.
    pub(super) fn attendance<'v>(&self, view: &'v View, silence: &Silence) -> Attendance<'v> {
        let Silence { mut silent, unreachable } = silence.clone();
        let own = Attendee { report: self.roles.own_report(), status: self.roles.roster_status() };
        let mut present = BTreeMap::from([(view.me, own)]);
        let mut misses_members = false;
        for (node, peer) in self.roles.reports().peers().into_iter().filter(|(_, it)| it.fresh) {
            if peer.status.id.is_rival_of(view.roster.id)
                && !view.roster.continues(peer.status.id, node)
            {
                silent.insert(node);
            } else {
                misses_members |= peer.sees_more_members;
                present.insert(node, Attendee { report: peer.report, status: peer.status });
            }
        }
        Attendance { view, present, silent, unreachable, misses_members }
    }

    /// Runs the steps in the module's comment.
    pub(super) async fn consult(self: &Arc<Self>, silence: &Silence) -> Mandate {
        if !self.catch_up().await {
            return Mandate::default();
        }
        let view = self.context.view();
        let attendance = self.attendance(&view, silence);
        let voters = self.roles.voters(&view);
        let count = if view.roster.id.exists() { attendance.count() } else { Count::Lost };
        if count == Count::Undecided {
            return Mandate::default();
        }
        self.record_count(&attendance, &voters, count);
        let overdue = self.review_waits(&attendance, &voters, count != Count::Lost);
        if self.form_if_due(&attendance, &voters, count, &overdue).await {
            return Mandate::default();
        }
        if count == Count::Lost {
            self.roles.standing().departure = None;
            let is_idle = view.peers().all(|node| attendance.is_present(node));
            return Mandate { is_idle: is_idle && view.roster.id.exists(), ..Mandate::default() };
        }
        if count == Count::Pending {
            self.change_soon(&attendance, Change::new()).await;
            return Mandate::default();
        }
        self.roles.gate.confirm();
        self.depart_if_due(&attendance).await;
        let proposer = Some(attendance.proposer());
        let own = attendance.own().status;
        let undecided = own.has_accepted.then_some(own.id);
        let awaited = attendance.awaited_slots(&overdue);
        let is_held = self.is_restart_held(&attendance, &awaited);
        let mut accounted = awaited.clone();
        attendance.present.values().for_each(|it| accounted.union_with(&it.report.primary));
        self.roles.set_blocked(if is_held { SlotSet::full() } else { awaited });
        let is_loading = own.load != Load::Done;
        if is_held || is_loading || !self.roles.unseal(CHANGE_WAIT).await {
            let change = attendance.admission(false).into_iter().collect();
            let (withheld, is_idle) = (SlotSet::full(), !attendance.has_loading_node());
            return Mandate { is_confirmed: true, is_idle, withheld, proposer, change, undecided };
        }
        let mut is_idle = !self.strike_absent(silence).await;
        let withheld = self.reset_orphans(silence, &overdue).await;
        // Another node is about to claim or reset the remaining slots.
        is_idle &= withheld.is_empty() && accounted == SlotSet::full();
        let change = routine_change(&self.attendance(&self.context.view(), silence), &overdue);
        Mandate { is_confirmed: true, is_idle, withheld, proposer, change, undecided }
    }

    /// Adopts the newest roster that a peer reports, or that of a history which prevails. Returns
    /// `false` if that has failed, or has replaced this node's history.
    async fn catch_up(&self) -> bool {
        let mut peers = self.roles.reports().peers();
        peers.retain(|_, peer| peer.fresh);
        let newest = peers.iter().map(|(node, peer)| (peer.status.id, *node));
        let mut newest: Vec<_> = newest.filter(|(id, _)| id.exists()).collect();
        newest.sort_by_key(|(id, _)| (id.history, std::cmp::Reverse(id.number)));
        newest.dedup_by_key(|(id, _)| id.history);
        let own = || Arc::clone(&self.context.view().roster);
        for (id, node) in &newest {
            if id.follows(own().id) {
                self.catch_up_with(*node).await;
                if id.follows(own().id) {
                    return false;
                }
            }
        }
        for (_, node) in newest.into_iter().filter(|(id, _)| id.is_rival_of(own().id)) {
            let Some(theirs) = self.fetch_roster(node).await else { return false };
            let ours = own();
            if theirs.continues(ours.id, self.context.options.me) {
                self.ownership.handle_roster_request(RosterRequest::Install(theirs));
                continue;
            }
            let side = |roster| {
                let mut side = Side { roster, is_serving: false, has_keys: false };
                let of_side =
                    peers.iter().filter(|(_, it)| it.status.id.history == roster.id.history);
                for (node, peer) in of_side {
                    side.is_serving |= peer.is_serving();
                    side.has_keys |= self.roles.stats.keys(*node) > 0;
                }
                side
            };
            let mut own_side = side(&ours);
            own_side.is_serving |= !self.roles.own_report().primary.is_empty();
            own_side.has_keys |= !self.context.store.slots_where(|it| it.keys() > 0).is_empty();
            if theirs.id.is_rival_of(ours.id)
                && !ours.continues(theirs.id, node)
                && side(&theirs).prevails_over(own_side)
            {
                let node = self.context.name(node);
                log::warn!(%node, "another history of the cluster prevails: keys are set aside");
                self.ownership.change_history(theirs);
                return false;
            }
        }
        true
    }

    /// Records the result of the pings, and fences this node if they show that it has no quorum.
    pub(super) fn check_isolation(&self, silence: &Silence) {
        self.roles.standing().unreachable.clone_from(&silence.unreachable);
        let view = self.context.view();
        if view.roster.id.exists() && !silence.silent.is_empty() && !self.roles.lacks_quorum() {
            let attendance = self.attendance(&view, silence);
            if attendance.count() == Count::Lost {
                self.record_count(&attendance, &self.roles.voters(&view), Count::Lost);
            }
        }
    }

    fn record_count(&self, attendance: &Attendance<'_>, voters: &[NodeId], count: Count) {
        let nodes = || voters.iter().copied();
        let silent: BTreeSet<_> = nodes().filter(|node| attendance.is_silent(*node)).collect();
        // A node that is about to get its first roster has lost nothing.
        let is_lost = count == Count::Lost
            && (attendance.roster().id.exists() || silent.len() * 2 >= voters.len());
        self.roles.set_tally(Tally { is_lost, voters: voters.to_vec(), silent });
    }

    /// Measures the absences, and publishes the wait of a restart. Returns the nodes that are no
    /// longer awaited.
    fn review_waits(
        &self,
        attendance: &Attendance<'_>,
        voters: &[NodeId],
        has_quorum: bool,
    ) -> BTreeSet<NodeId> {
        let view = attendance.view;
        let now = self.context.clock.now();
        let has_snapshots = attendance.is_restart_with_snapshots();
        let is_stalled = |node: &NodeId| {
            attendance.present.get(node).is_some_and(|it| it.status.load == Load::Stalled)
        };
        let dead_on_ring = || view.table.members.iter().filter(|it| it.is_gone() && it.is_placed());
        let mut absent = view.roster.nodes();
        absent.extend(voters.iter().copied().chain(dead_on_ring().map(|it| it.identity.node)));
        absent.retain(|node| attendance.is_gone(*node) || is_stalled(node));

        let mut standing = self.roles.standing();
        standing.absences.observe(&absent, has_quorum, now);
        let wait = |has_snapshots| {
            if has_snapshots {
                self.context.options.restart_wait
            } else {
                view.table.facts.ring_grace
            }
        };
        let mut overdue = standing.absences.overdue(wait(has_snapshots), now);
        overdue.extend(absent.iter().filter(|node| attendance.has_left(**node)));

        let earlier = standing.restart_wait.take().map(|it| it.missing).unwrap_or_default();
        let is_missing = |it: &&MemberInfo| {
            has_snapshots || it.identity.is_placeholder() || earlier.contains(&it.identity.node)
        };
        let mut missing: BTreeSet<_> =
            dead_on_ring().filter(is_missing).map(|it| it.identity.node).collect();
        if has_snapshots && !attendance.awaited_slots(&overdue).is_empty() {
            missing.extend(
                absent.difference(&overdue).filter(|it| view.roster.holders.contains_key(it)),
            );
        }
        standing.awaits_snapshots =
            !missing.is_empty() && (has_snapshots || attendance.any(|it| it.awaits_snapshots));
        let waited = missing.iter().map(|node| standing.absences.duration(*node, now)).min();
        let limit = wait(standing.awaits_snapshots);
        // Without a quorum, only `serve` ends the wait.
        let is_running = has_quorum || standing.serves_minority;
        let left =
            waited.map(|waited| if is_running { limit.saturating_sub(waited) } else { limit });
        standing.restart_wait = left.map(|left| RestartWait { missing, left });
        overdue
    }

    /// Returns whether a restarted cluster must still wait before any slot resumes.
    fn is_restart_held(&self, attendance: &Attendance<'_>, awaited: &SlotSet) -> bool {
        let mut holders = attendance.roster().holders.keys();
        // Hosts that boot together appear within moments of each other.
        let is_gathering =
            self.roles.tally().1 < JOIN_DELAY && holders.any(|it| !attendance.is_present(*it));
        attendance.is_restart_with_snapshots()
            && (attendance.has_loading_node() || is_gathering || !awaited.is_empty())
    }

    /// Requests a change, and waits for it briefly.
    async fn change_soon(self: &Arc<Self>, attendance: &Attendance<'_>, change: Change) {
        let base = &attendance.view.roster;
        within(CHANGE_WAIT, self.request_change(attendance.proposer(), base, change)).await;
    }

    /// Has the holders struck that keep a write or a claim waiting. Returns whether any did.
    async fn strike_absent(self: &Arc<Self>, silence: &Silence) -> bool {
        for tries in 0..STRIKE_TRIES {
            let view = self.context.view();
            let attendance = self.attendance(&view, silence);
            let Some(strike) = attendance.strike(&self.owed_holders(&attendance)) else {
                return tries > 0;
            };
            self.change_soon(&attendance, vec![strike]).await;
            if self.context.view().roster.id == view.roster.id {
                break;
            }
        }
        true
    }

    /// Returns the holders for which writes wait. With `acks = "one"`, those that have missed any.
    fn owed_holders(&self, attendance: &Attendance<'_>) -> BTreeSet<NodeId> {
        let view = attendance.view;
        let awaits_none = self.context.options.acks == Acks::One;
        let links = self.links.links();
        let owed = links.values().filter(|link| {
            let held =
                view.roster.slots_of(link.node).intersection(&attendance.own().report.primary);
            let has_missed = || !link.dirty_slots().all().intersection(&held).is_empty();
            link.is_awaited() || awaits_none && has_missed()
        });
        owed.map(|link| link.node).collect()
    }

    /// Starts the slots again that have no current copy and are this node's to start. Returns the
    /// slots whose old copies are still being set aside.
    async fn reset_orphans(
        self: &Arc<Self>,
        silence: &Silence,
        overdue: &BTreeSet<NodeId>,
    ) -> SlotSet {
        self.ownership.start_reset_slots();
        let view = self.context.view();
        let attendance = self.attendance(&view, silence);
        let mut resets = attendance.resets(overdue);
        let syncing = self.roles.syncs().in_progress();
        for (_, slots) in &mut resets {
            slots.subtract(&syncing);
        }
        resets.retain(|(_, slots)| !slots.is_empty());
        let empty = resets.iter().find(|(rank, _)| *rank == Rank::VOID).map(|(_, slots)| slots);
        let empty = empty.cloned().unwrap_or_default();
        let mut withheld = self.roles.retire_old_copies(&view, &attendance.orphans(), &empty);
        if resets.is_empty() || !withheld.is_empty() {
            return withheld;
        }
        let amend = |(source, slots): &(Rank, SlotSet)| Amendment::Reset {
            node: view.me,
            source: *source,
            slots: slots.clone(),
        };
        let change = resets.iter().map(amend).collect();
        withheld = slots_in(&resets);
        self.ownership.expect_resets(&view.roster, resets);
        self.change_soon(&attendance, change).await;
        self.ownership.start_reset_slots();
        withheld.subtract(&self.roles.own_report().in_sync);
        withheld
    }

    /// Lets a stopping node exit, once the others keep their quorum without it.
    async fn depart_if_due(self: &Arc<Self>, attendance: &Attendance<'_>) {
        if self.roles.standing().departure.is_none() {
            return;
        }
        match attendance.departure().filter(|_| attendance.can_decide()) {
            Some(removal) => self.change_soon(attendance, vec![removal]).await,
            None => self.roles.standing().departure = None,
        }
    }

    /// Gives up the absent nodes, if an operator or a rule asks for that. Returns whether the
    /// roster may have changed.
    async fn form_if_due(
        self: &Arc<Self>,
        attendance: &Attendance<'_>,
        voters: &[NodeId],
        count: Count,
        overdue: &BTreeSet<NodeId>,
    ) -> bool {
        let view = attendance.view;
        let is_heard = view.peers().all(|it| attendance.is_present(it) || attendance.is_silent(it));
        let (requests, serves_minority, has_forgotten) = {
            let mut standing = self.roles.standing();
            standing.form_requests.retain(|request| !request.is_closed());
            let is_due = is_heard && !attendance.misses_members;
            let requests = standing.form_requests.extract_if(.., |_| is_due).collect::<Vec<_>>();
            (requests, standing.serves_minority, standing.has_forgotten)
        };
        let given = Circumstances { voters, overdue, serves_minority, has_forgotten };
        let cause = (count == Count::Lost).then(|| attendance.cause_to_form(&given)).flatten();
        if cause.is_none() && requests.is_empty() {
            return false;
        }
        let mut absent = view.roster.nodes();
        absent.extend(voters);
        absent.retain(|node| !attendance.is_present(*node));
        let is_new_history = count == Count::Lost || !attendance.can_decide();
        let result = if !attendance.own().status.can_vote && is_new_history {
            Err(FormRefusal::Disk)
        } else if is_new_history {
            let cause = cause.filter(|it| requests.is_empty() || *it == Cause::FirstRoster);
            self.begin_history(attendance, voters, cause.unwrap_or(Cause::Operator), &absent).await
        } else {
            self.give_up(attendance, &absent).await
        };
        let given_up: Vec<_> = absent.iter().map(|node| view.name_of(*node)).collect();
        if result.is_ok() {
            if !absent.is_empty() {
                log::warn!(nodes = given_up.join(" "), is_new_history, "absent nodes given up");
            }
            self.roles.standing().given_up.extend(&absent);
        }
        for request in requests {
            let formed = result.map(|()| Formed { given_up: given_up.clone(), is_new_history });
            let _caller_may_have_gone = request.send(formed);
        }
        true
    }

    async fn begin_history(
        &self,
        attendance: &Attendance<'_>,
        voters: &[NodeId],
        cause: Cause,
        absent: &BTreeSet<NodeId>,
    ) -> Result<(), FormRefusal> {
        let old = attendance.roster();
        let roster = Arc::new(attendance.formed_roster(self.context.rng.next_u64(), cause, voters));
        self.ownership.handle_roster_request(RosterRequest::Install(Arc::clone(&roster)));
        // The absent nodes may have continued without the present copies.
        let mut doubtful = SlotSet::new();
        for node in absent {
            doubtful.union_with(&old.slots_of(*node));
        }
        doubtful.intersect_with(&attendance.continuing_slots());
        if !Rule::LossIsReported.is_broken() {
            self.ownership.report_stale(doubtful.len());
        }
        if !self.roles.roster_store.stored(VOTE_TIMEOUT).await {
            return Err(FormRefusal::Disk);
        }
        self.announce(&roster, RosterRequest::Install(Arc::clone(&roster))).await;
        Ok(())
    }

    /// Ends the waits of a cluster that has a quorum.
    async fn give_up(
        &self,
        attendance: &Attendance<'_>,
        absent: &BTreeSet<NodeId>,
    ) -> Result<(), FormRefusal> {
        let orphans = attendance.orphans();
        if orphans.is_empty() && self.roles.standing().restart_wait.is_none() {
            return Err(FormRefusal::NothingAwaited);
        }
        let mut nodes = absent.clone();
        let stalled = attendance.present.iter().filter(|(_, it)| it.status.load == Load::Stalled);
        nodes.extend(stalled.map(|(node, _)| *node));
        let strike = Amendment::Strike { nodes: nodes.clone(), slots: SlotSet::full() };
        let change = vec![strike, Amendment::Salvage(orphans)];
        self.request_change(attendance.proposer(), &attendance.view.roster, change).await;
        let roster = Arc::clone(&self.context.view().roster);
        let is_decided = nodes.iter().all(|node| !roster.holders.contains_key(node));
        if is_decided { Ok(()) } else { Err(FormRefusal::Undecided) }
    }
}

/// Returns the changes of the voters, and the dismissals.
fn routine_change(attendance: &Attendance<'_>, overdue: &BTreeSet<NodeId>) -> Change {
    let view = attendance.view;
    let assigned = view.target.slots_of(view.me);
    let in_sync = assigned.intersection(&attendance.own().report.in_sync).len();
    let progress = Progress { assigned: assigned.len(), in_sync, under_replicated: 0 };
    let has_synced = view.phase == Phase::Joining && progress.is_ready_for_ring(view);
    let mut change: Change = attendance.admission(has_synced).into_iter().collect();
    change.extend(attendance.dismissal(view.me));
    if attendance.proposer() == view.me && !attendance.own().status.is_stopping {
        change.extend(attendance.retirements(overdue));
        let gone = view.roster.holders.keys().filter(|node| attendance.is_gone(**node));
        change.extend(gone.filter_map(|node| attendance.dismissal(*node)));
    }
    change
}
