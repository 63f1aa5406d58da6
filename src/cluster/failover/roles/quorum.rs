//! Drives this node's [`QuorumState`]: supplies its input, and carries out its effects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chickadee_base::hlc;
use chickadee_base::log;
use chickadee_base::types::{Instant, MemberState, NodeId, Phase, Quorum, WallMillis};
use chickadee_peer::membership::service::MemberInfo;
use chickadee_peer::wire::message::Response;
use chickadee_peer::wire::split::{ExclusionNotice, Rival, Severity, VoterReport};
use chickadee_system::config::{Acks, MinorityPolicy};
use chickadee_system::runtime::tasks::lock;

use crate::context::NodeContext;
use crate::failover::roles::Roles;
use crate::failover::roles::fence::FenceReason;
use crate::failover::roles::quorum_state::contest::OwnSide;
use crate::failover::roles::quorum_state::voters::{Attendance, Census, MemberStatus, Tally};
use crate::failover::roles::quorum_state::{
    Defeat, NoticeContext, QuorumEffect, QuorumState, ServiceState,
};
use crate::failover::roles::writes::EXCLUSION_DELAY;
use crate::view::View;

#[derive(Debug)]
pub(super) struct SharedQuorumState {
    /// Shards are locked while it is held, so code under a shard lock reads the flags instead.
    machine: Mutex<QuorumState>,
    is_yielding: AtomicBool,
    is_outvoted: AtomicBool,
    has_started_over: AtomicBool,
    policy: Mutex<MinorityPolicy>,
    /// The last tick at which this node had a majority, and was not fenced.
    majority_seen_at: Mutex<Instant>,
    /// Whether a fence has kept this node from writing at its last tick, or at any of its stop.
    was_fenced: AtomicBool,
    /// The clock from which an earlier process lacked a majority, until this one has had one.
    earlier_isolation: Mutex<Option<u64>>,
}

impl SharedQuorumState {
    pub(super) fn new(NodeContext { options, clock, .. }: &NodeContext) -> Self {
        Self {
            machine: Mutex::new(QuorumState::new(options.me, &options.former, 0)),
            is_yielding: AtomicBool::new(false),
            is_outvoted: AtomicBool::new(false),
            has_started_over: AtomicBool::new(false),
            policy: Mutex::new(MinorityPolicy::Serve),
            majority_seen_at: Mutex::new(clock.now()),
            was_fenced: AtomicBool::new(false),
            earlier_isolation: Mutex::new(None),
        }
    }
}

/// The start of a round. A later fence or exclusion notice voids the round's count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VoteStart {
    pub(crate) at: Instant,
    pub(crate) fences: u64,
    notices: u64,
}

/// Returns whether a member has neither appeared since the cluster's restart, nor been forgotten.
fn is_unseen(member: &MemberInfo) -> bool {
    member.identity.is_placeholder() && member.state != MemberState::Left
}

/// Queries.
impl Roles {
    pub(crate) fn quorum(&self) -> Quorum {
        lock(&self.quorum_state.machine).tally().quorum
    }

    /// Returns the last count, and for how long this node has had or lacked a majority.
    pub(crate) fn tally(&self) -> (Tally, Duration) {
        let quorum_state = lock(&self.quorum_state.machine);
        (quorum_state.tally().clone(), quorum_state.age(self.context.clock.now()))
    }

    /// Returns the clock from which this node has lacked a majority, if it does.
    pub(crate) fn isolated_since(&self) -> Option<u64> {
        let doubt_start = self.stops_in_doubt().then(|| *lock(&self.quorum_state.majority_seen_at));
        let own = self.isolation_start().or(doubt_start).map(|start| self.clock_at(start))?;
        Some(lock(&self.quorum_state.earlier_isolation).map_or(own, |earlier| earlier.min(own)))
    }

    /// Returns whether this node has been fenced during its stop. It regains a majority if the
    /// others stop too, but they may no longer bring the writes that it has missed.
    fn stops_in_doubt(&self) -> bool {
        self.quorum_state.was_fenced.load(Ordering::Relaxed)
            && self.context.view().phase == Phase::Paused
    }

    /// A stall counts from its start, because the others may have written and stopped during it.
    fn isolation_start(&self) -> Option<Instant> {
        let seen_at = *lock(&self.quorum_state.majority_seen_at);
        let age = self.context.clock.now().saturating_since(seen_at);
        let is_long_fenced = age >= self.context.options.op_timeout;
        (self.quorum() != Quorum::Majority || is_long_fenced).then_some(seen_at)
    }

    /// Returns the start of the isolation, if this process has had a majority before it.
    pub(super) fn majority_lost_at(&self) -> Option<Instant> {
        self.isolation_start().filter(|_| lock(&self.quorum_state.machine).has_had_majority())
    }

    /// Returns the other voters, and the revision of the set.
    pub(crate) fn voters(&self) -> (BTreeSet<NodeId>, u64) {
        let quorum_state = lock(&self.quorum_state.machine);
        (quorum_state.voters().others().collect(), quorum_state.voters().revision())
    }

    pub(super) fn counted_voters(&self) -> BTreeSet<NodeId> {
        lock(&self.quorum_state.machine).voters().counted().collect()
    }

    /// Returns whether these nodes are a majority of the voters, or the half that has won a tie.
    pub(crate) fn is_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let view = self.context.view();
        let mut voters = self.counted_voters();
        if voters.is_empty() {
            voters.extend(view.live_members());
        }
        // The last round may precede an orderly stop.
        let has_stopped = |it: &MemberInfo| {
            !is_unseen(it) && matches!(it.identity.phase, Phase::Paused | Phase::Leaving)
        };
        voters.retain(|node| *node == view.me || !view.table.get(*node).is_some_and(has_stopped));
        let missing = &voters - nodes;
        let (tally, _) = self.tally();
        missing.len() * 2 < voters.len()
            || missing.len() * 2 == voters.len()
                && tally.quorum == Quorum::Majority
                && missing == tally.silent
    }

    /// Returns the voters that have not appeared since the cluster's restart.
    pub(crate) fn unseen_voters(&self, view: &View) -> BTreeSet<NodeId> {
        let quorum_state = lock(&self.quorum_state.machine);
        quorum_state
            .voters()
            .others()
            .filter(|node| view.table.get(*node).is_none_or(is_unseen))
            .collect()
    }

    /// Returns whether a node may be in another majority.
    pub(crate) fn is_rival(&self, node: NodeId) -> bool {
        lock(&self.quorum_state.machine).is_rival(node)
    }

    /// Returns whether the voters must be counted even if no member changes.
    pub(crate) fn needs_count(&self) -> bool {
        lock(&self.quorum_state.machine).needs_count(self.context.clock.now())
    }

    pub(crate) fn is_defeated(&self) -> bool {
        self.quorum_state.is_yielding.load(Ordering::SeqCst)
    }

    /// Returns whether a majority made the last exclusion, and has all acknowledged writes.
    pub(crate) fn is_outvoted(&self) -> bool {
        self.quorum_state.is_outvoted.load(Ordering::Relaxed)
            && self.context.options.acks != Acks::One
    }

    /// Returns whether copies that count as in sync may have writes that no repair must fetch.
    /// Lifting the fence gives those copies up, or marks them as stale.
    pub(crate) fn defers_repair(&self) -> bool {
        self.is_defeated() || self.is_outvoted() && self.fenced().is_some()
    }

    /// Returns whether a caller may still be in a cluster that this node has abandoned.
    pub(crate) fn is_left_behind(&self, node: NodeId) -> bool {
        self.has_started_over() && self.links.link(node).is_none()
    }

    /// Returns whether this node has abandoned a cluster since its start.
    pub(super) fn has_started_over(&self) -> bool {
        self.quorum_state.has_started_over.load(Ordering::Relaxed)
    }

    pub(crate) fn voter_report(&self, view: &View) -> VoterReport {
        let is_evident = |it: &MemberInfo| it.is_placed() && !it.is_gone();
        lock(&self.quorum_state.machine).report(|node| view.table.get(node).is_some_and(is_evident))
    }

    fn census(&self, view: &View) -> Census {
        let status = |it: &MemberInfo| {
            let phase = it.identity.phase;
            (it.identity.node, MemberStatus { phase, state: it.state, is_placed: it.is_placed() })
        };
        Census {
            members: view.table.members.iter().filter(|it| !is_unseen(it)).map(status).collect(),
            policy: *lock(&self.quorum_state.policy),
            is_recovering: true,
            is_fenced: self.fenced().is_some(),
            wall: self.context.wall(),
        }
    }

    pub(super) fn clock_at(&self, time: Instant) -> u64 {
        self.clock_before(self.context.clock.now().saturating_since(time))
    }

    fn clock_before(&self, age: Duration) -> u64 {
        let age = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        hlc::reading_at(WallMillis(self.context.wall().0.saturating_sub(age)))
    }
}

/// Input.
impl Roles {
    pub(crate) fn set_minority_policy(&self, policy: MinorityPolicy) {
        *lock(&self.quorum_state.policy) = policy;
        self.request_round();
    }

    pub(super) fn sample_majority(&self, now: Instant) {
        let is_fenced = self.fenced().is_some() || self.stops_in_doubt();
        // Provisional writes exist nowhere else.
        let has_only_missed_writes = is_fenced && !self.provisional.is_open();
        self.quorum_state.was_fenced.store(has_only_missed_writes, Ordering::Relaxed);
        if is_fenced {
            return;
        }
        self.sample_absence(now);
        if self.quorum() == Quorum::Majority {
            *lock(&self.quorum_state.majority_seen_at) = now;
        }
    }

    /// Sets the revision of the stored voters. Must be called before the first round.
    pub(crate) fn restore_voters(&self, revision: u64) {
        let options = &self.context.options;
        *lock(&self.quorum_state.machine) = QuorumState::new(options.me, &options.former, revision);
    }

    /// Sets the clock from which the previous process lacked a majority until its stop.
    pub(crate) fn restore_isolation(&self, since: Option<u64>) {
        *lock(&self.quorum_state.earlier_isolation) = since;
    }

    pub(crate) fn expect_voters(&self, voters: &BTreeSet<NodeId>) {
        lock(&self.quorum_state.machine).expect_voters(voters);
    }

    /// Stops counting the unseen voters. Returns whether there were any.
    pub(crate) fn give_up_unseen_voters(&self) -> bool {
        let census = self.census(&self.context.view());
        let had_any = lock(&self.quorum_state.machine).give_up_unseen(&census, Rival::Outnumbered);
        self.request_round();
        had_any
    }

    /// Gives up all copies, because this node has abandoned its cluster.
    pub(crate) fn start_over(&self) {
        self.quorum_state.has_started_over.store(true, Ordering::Relaxed);
        let quorum_state = &mut *lock(&self.quorum_state.machine);
        quorum_state.start_over(self.context.options.me);
        self.forget_late_members();
        self.run_quorum_effects(quorum_state, None);
        self.provisional.discard();
    }

    pub(crate) fn begin_reunion(&self) {
        lock(&self.quorum_state.machine).begin_reunion(self.context.clock.now());
    }

    /// Handles an active member that was not in the member table.
    pub(crate) fn handle_unknown_member(&self, node: NodeId) {
        let quorum_state = &mut *lock(&self.quorum_state.machine);
        quorum_state.handle_unknown_member(node, self.context.clock.now().since_origin());
        self.run_quorum_effects(quorum_state, None);
    }

    pub(crate) fn begin_vote(&self) -> VoteStart {
        let notices = lock(&self.quorum_state.machine).notices();
        VoteStart { at: self.context.clock.now(), fences: self.fence.count(), notices }
    }

    fn is_void(&self, quorum_state: &QuorumState, start: VoteStart) -> bool {
        quorum_state.notices() != start.notices || self.fence.count() != start.fences
    }

    /// Counts a round. Returns `None` if it decides nothing.
    pub(crate) fn count_votes(
        &self,
        view: &View,
        attendance: &Attendance,
        start: VoteStart,
    ) -> Option<Tally> {
        let census = self.census(view);
        let implied =
            lock(&self.quorum_state.machine).implied_exclusion(&census, attendance, start.at);
        if let Some(notice) = implied
            && let Some(sender) = notice.by.first()
        {
            self.handle_exclusion(*sender, &notice);
        }
        let quorum_state = &mut *lock(&self.quorum_state.machine);
        if self.is_void(quorum_state, start) {
            return None;
        }
        quorum_state.count(&census, attendance, start.at)
    }

    /// Puts a count into effect. Returns whether this node has a quorum.
    pub(crate) fn adopt_tally(
        &self,
        view: &View,
        attendance: &Attendance,
        tally: Tally,
        start: VoteStart,
    ) -> bool {
        let is_recovering = self.has_unproved_copies()
            || self.is_blank()
            || !self.reports.cover_all(&self.own_report().primary);
        let census = Census { is_recovering, ..self.census(view) };
        let mut machine = lock(&self.quorum_state.machine);
        let quorum_state = &mut *machine;
        if self.is_void(quorum_state, start) {
            return false;
        }
        let Tally { quorum, voters, .. } = tally;
        let has_changed = quorum != quorum_state.tally().quorum;
        if has_changed {
            log::info!(?quorum, voters, silent = tally.silent.len(), "quorum changed");
            self.request_round();
        }
        if quorum == Quorum::Majority {
            self.restore_isolation(None);
        }
        quorum_state.handle_tally(&census, attendance, tally, start.at);
        self.run_quorum_effects(quorum_state, None);
        drop(machine);
        // A stop can begin before the next tick.
        if has_changed && quorum == Quorum::Majority {
            self.sample_majority(self.context.clock.now());
        }
        quorum != Quorum::Lost
    }

    /// Handles the news that others have continued without this node. Returns `false` if it is
    /// obsolete.
    pub(crate) fn handle_exclusion(&self, sender: NodeId, notice: &ExclusionNotice) -> bool {
        let now = self.context.clock.now();
        self.note_exclusion(now);
        let quorum_state = &mut *lock(&self.quorum_state.machine);
        let context = self.notice_context(quorum_state, sender, notice);
        let is_current = quorum_state.handle_exclusion(notice, context, now);
        self.run_quorum_effects(quorum_state, Some(notice));
        if is_current && context.has_copies {
            let excluded_at = self.clock_before(notice.duration);
            self.note_bypassed(&notice.by, hlc::wall_of(excluded_at));
            if self.is_defeated() {
                let first_write =
                    self.clock_before(notice.duration.saturating_add(EXCLUSION_DELAY));
                self.provisional.note_winners_began(first_write);
                self.provisional.note_excluded_at(excluded_at);
            }
        }
        is_current
    }

    fn notice_context(
        &self,
        quorum_state: &QuorumState,
        sender: NodeId,
        notice: &ExclusionNotice,
    ) -> NoticeContext {
        let now = self.context.clock.now();
        let links = notice.by.iter().filter_map(|node| self.links.link(*node));
        let own: Vec<_> =
            links.flat_map(|link| link.health.exclusion.since_last_report(now)).collect();
        let duration = own.iter().map(|it| it.duration).max().unwrap_or_default();
        let split =
            self.clock_before(duration.max(notice.duration).saturating_add(EXCLUSION_DELAY));
        let own_side = OwnSide {
            was_suspended: self.fence.has_stalled_within(notice.duration, now),
            severity: own.iter().map(|it| it.severity).max(),
            duration,
            has_written: self.newest_write() > split
                || quorum_state.side().iter().any(|node| self.has_written_since(*node, split)),
        };
        NoticeContext {
            sender,
            is_fenced: self.fenced().is_some(),
            has_copies: !self.own_report().in_sync.is_empty(),
            own_side,
        }
    }

    /// Answers a ping that carries an exclusion notice.
    pub(crate) fn answer_readmission(
        &self,
        sender: NodeId,
        notice: &ExclusionNotice,
    ) -> Response<'static> {
        let is_current = self.handle_exclusion(sender, notice);
        let quorum_state = lock(&self.quorum_state.machine);
        let context = self.notice_context(&quorum_state, sender, notice);
        let rebuttal = quorum_state.rebuttal(notice, context, self.context.clock.now());
        rebuttal.filter(|_| !is_current).map_or(Response::Present(is_current), Response::Excluded)
    }

    /// Handles a member's answer that it has had a majority while this node excluded it.
    pub(crate) fn handle_rebuttal(&self, sender: NodeId, notice: &ExclusionNotice) {
        if self.is_rival(sender) {
            self.handle_exclusion(sender, notice);
        } else {
            let quorum_state = &mut *lock(&self.quorum_state.machine);
            quorum_state.handle_unexpected_rebuttal(notice, self.fenced().is_some());
            self.run_quorum_effects(quorum_state, None);
        }
    }

    /// Prepares the end of a fence. If the node yields, `give_up` must give up its copies. Returns
    /// `false` if that cannot yet, or an exclusion has arrived since the last round with a quorum.
    pub(crate) fn end_defeat(&self, give_up: impl FnOnce(&Defeat) -> bool) -> bool {
        let quorum_state = &mut *lock(&self.quorum_state.machine);
        if !quorum_state.may_lift_fence() {
            return false;
        }
        if let ServiceState::Yielding(defeat) = quorum_state.state() {
            if !give_up(defeat) {
                return false;
            }
            quorum_state.end_defeat();
            self.run_quorum_effects(quorum_state, None);
        }
        true
    }

    /// Carries out the pending effects. `notice` is the exclusion that has caused them, if any.
    fn run_quorum_effects(&self, quorum_state: &mut QuorumState, notice: Option<&ExclusionNotice>) {
        let is_yielding = matches!(quorum_state.state(), ServiceState::Yielding(_));
        self.quorum_state.is_yielding.store(is_yielding, Ordering::SeqCst);
        self.quorum_state.is_outvoted.store(quorum_state.is_outvoted(), Ordering::Relaxed);
        let NodeContext { store, clock, .. } = &*self.context;
        while let Some(effect) = quorum_state.poll_effect() {
            match effect {
                QuorumEffect::FenceAlone => self.fence_off(FenceReason::Alone),
                QuorumEffect::FenceExcluded => self.fence_off(FenceReason::Suspected),
                QuorumEffect::OpenJournal(age) => {
                    self.settle_loss(self.last_loss());
                    self.provisional.open(store, self.clock_before(age));
                    let earlier = *lock(&self.quorum_state.earlier_isolation);
                    if let Some(clock) = earlier {
                        self.provisional.note_excluded_at(clock);
                    }
                    self.begin_split_losses();
                }
                QuorumEffect::CloseJournal => {
                    self.provisional.close(&self.context);
                    self.confirm_split_losses();
                }
                QuorumEffect::Concede(companions) => {
                    for link in self.links.links().values() {
                        link.drop_queues();
                        if let Some(notice) = notice.filter(|_| companions.contains(&link.node)) {
                            let mut notice = notice.clone();
                            // The rest of a minority yields anyway, and may not have been
                            // forgotten.
                            if self.provisional.is_open() {
                                notice.severity = notice.severity.min(Severity::Removed);
                            }
                            link.health.exclusion.merge(notice, clock.now());
                        } else if notice.is_some_and(|it| {
                            it.severity > Severity::Outvoted && it.by.contains(&link.node)
                        }) {
                            link.health.exclusion.withdraw();
                        }
                    }
                }
                QuorumEffect::ReportMerge(duration) => {
                    let split = self.clock_before(duration);
                    let written =
                        store.slots_where(|it| it.copy.is_primary() && it.newest_clock() > split);
                    self.provisional.count_dropped(&self.context, written.len() as u64);
                }
            }
        }
    }
}

/// The exclusion of other members.
impl Roles {
    /// Returns the severity with which this node excludes a member under `quorum`.
    pub(crate) fn severity(&self, member: &MemberInfo, quorum: Quorum) -> Severity {
        let must_yield = if member.identity.is_placeholder() {
            // The terms of slots that have lost data in the restart may be below the member's.
            self.slots_lost() > 0 || self.warm_restart.rolled_back() > 0
        } else {
            !member.is_placed()
        };
        if quorum != Quorum::Majority {
            Severity::Bypassed
        } else if member.state == MemberState::Left {
            Severity::Forgotten
        } else if member.is_gone() && must_yield {
            Severity::Removed
        } else {
            Severity::Outvoted
        }
    }

    /// Records that the member `by`, which may be this node, continues without others.
    pub(crate) fn exclude(&self, absent: &BTreeMap<NodeId, Severity>, by: NodeId) {
        for (node, severity) in absent {
            let Some(link) = self.links.link(*node) else { continue };
            let is_new = !link.health.exclusion.is_set();
            if is_new && by != self.context.options.me {
                self.request_round();
            }
            link.health.exclusion.declare(*severity, by, self.context.clock.now());
            if is_new {
                self.leave_out(*node);
            }
        }
    }

    /// Returns the notice for a member that is excluded, and requests a round to readmit it.
    pub(crate) fn refuse_excluded(&self, node: NodeId) -> Option<ExclusionNotice> {
        if !self.links.is_excluded(node) {
            return None;
        }
        self.request_round();
        self.links.link(node)?.health.exclusion.notice(self.context.clock.now())
    }
}
