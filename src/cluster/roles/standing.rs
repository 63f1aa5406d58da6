//! This node's standing in its cluster: its quorum, and the exclusions that it has learned of.
//!
//! Rounds supply the counts (`ownership::vote`). A node that loses its quorum, or learns that
//! others have continued without it, fences itself. If it has lost a split to a majority, it is
//! *defeated*: it shows its copies to nobody, and gives up those that the majority has when it
//! lifts the fence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use chickadee_base::config::{Acks, MinorityPolicy};
use chickadee_base::hlc;
use chickadee_base::log;
use chickadee_base::runtime::tasks::lock;
use chickadee_base::types::{
    Generation, Instant, MemberState, NodeId, Phase, Quorum, SlotSet, WallMillis,
};
use chickadee_peer::membership::service::MemberInfo;
use chickadee_peer::wire::split::{ExclusionNotice, Severity};

use crate::fault_injection::Rule;
use crate::roles::Roles;
use crate::roles::electorate::{Attendance, Electorate, Tally};
use crate::roles::fence::FenceReason;
use crate::view::View;

/// How long a node that has restarted alone expects its former members. Dead members are remembered
/// as long.
const FORMER_MEMBERS_REMEMBERED: Duration = Duration::from_hours(24);

#[derive(Debug, Default)]
pub(super) struct Standing {
    /// Shards are locked while it is held, so code under a shard lock reads the flags instead.
    state: Mutex<StandingState>,
    is_survivor: AtomicBool,
    is_defeated: AtomicBool,
    is_outvoted: AtomicBool,
    /// The slots that started empty here, and whose data was then found across a split.
    recovered_slots: AtomicUsize,
}

#[derive(Debug, Default)]
struct StandingState {
    refuses: bool,
    /// Whether an operator has declared the members of the earlier run gone for good.
    has_given_up_former: bool,
    electorate: Electorate,
    /// The start of the last round that found a majority. Earlier exclusions are obsolete.
    confirmed_at: Option<Instant>,
    /// The number of exclusion notices that took effect.
    notices: u64,
    /// Whether one did so since the last round with a quorum.
    is_notified: bool,
    /// The members that may have writes which this node's doubtful copies lack.
    bypassed_by: BTreeSet<NodeId>,
    /// The members on this node's side, in the last round without a majority.
    companions: BTreeSet<NodeId>,
    defeat: Option<Defeat>,
    /// The members of the last round with a majority.
    last_majority: BTreeMap<NodeId, Generation>,
    outage: Option<Outage>,
}

/// A split that this node has lost.
#[derive(Clone, Debug)]
pub(crate) struct Defeat {
    pub(crate) severity: Severity,
    /// The members that have lost it too.
    pub(crate) companions: BTreeSet<NodeId>,
}

/// A time without a majority. It lasts until the fate of the other members is known.
#[derive(Debug)]
struct Outage {
    members: BTreeMap<NodeId, Generation>,
    slots_lost_before: usize,
}

/// The start of a round. A later fence or exclusion notice voids the round's count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VoteStart {
    pub(crate) at: Instant,
    pub(crate) fences: u64,
    notices: u64,
}

impl Roles {
    pub(crate) fn set_minority_policy(&self, policy: MinorityPolicy) {
        lock(&self.standing.state).refuses = policy == MinorityPolicy::Refuse;
        self.request_round();
    }

    pub(crate) fn quorum(&self) -> Quorum {
        lock(&self.standing.state).electorate.last().quorum
    }

    /// Returns the last count, and for how long this node has had or lacked a majority.
    pub(crate) fn tally(&self) -> (Tally, Duration) {
        let electorate = &lock(&self.standing.state).electorate;
        (electorate.last().clone(), electorate.age(self.context.clock.now()))
    }

    /// Returns whether this node serves although most voters are dead.
    #[inline]
    pub(crate) fn is_survivor(&self) -> bool {
        self.standing.is_survivor.load(Ordering::Relaxed)
    }

    /// Returns the former members while this node has unconfirmed copies, or has had no majority.
    /// The node file must keep them, because the node has to expect them after another restart too.
    pub(crate) fn members_to_remember(&self) -> BTreeSet<NodeId> {
        let has_had_majority = lock(&self.standing.state).confirmed_at.is_some();
        if self.has_unproved_copies() || !has_had_majority {
            self.warm_restart.former_members().clone()
        } else {
            BTreeSet::new()
        }
    }

    pub(crate) fn is_defeated(&self) -> bool {
        self.standing.is_defeated.load(Ordering::SeqCst)
    }

    /// Returns whether a majority made the last exclusion, and has all acknowledged writes.
    pub(crate) fn is_outvoted(&self) -> bool {
        self.standing.is_outvoted.load(Ordering::Relaxed) && self.context.options.acks != Acks::One
    }

    pub(super) fn slots_recovered(&self) -> usize {
        self.standing.recovered_slots.load(Ordering::Relaxed)
    }

    pub(crate) fn begin_vote(&self) -> VoteStart {
        let notices = lock(&self.standing.state).notices;
        VoteStart { at: self.context.clock.now(), fences: self.fence.count(), notices }
    }

    fn is_void(&self, state: &StandingState, start: VoteStart) -> bool {
        state.notices != start.notices || self.fence.count() != start.fences
    }

    /// Counts a round. Returns `None` if it decides nothing.
    pub(crate) fn count_votes(
        &self,
        view: &View,
        attendance: &Attendance,
        start: VoteStart,
    ) -> Option<Tally> {
        let mut state = lock(&self.standing.state);
        let policy = if state.refuses { MinorityPolicy::Refuse } else { MinorityPolicy::Serve };
        let mut tally = state.electorate.count(&view.table, attendance, policy)?;
        if tally.quorum == Quorum::Lost && Rule::MinorityWaits.is_broken() {
            tally.quorum = Quorum::Half;
        }
        // A member that only others see may be the one that has excluded this node.
        let is_premature = tally.quorum != Quorum::Lost
            && (state.electorate.last().quorum != tally.quorum || state.is_notified)
            && !attendance.alive_elsewhere.is_empty();
        (!is_premature && !self.is_void(&state, start)).then_some(tally)
    }

    /// Returns the severity with which this node excludes a member under `quorum`.
    pub(crate) fn severity(&self, member: &MemberInfo, quorum: Quorum) -> Severity {
        lock(&self.standing.state).electorate.severity(member, quorum, self.context.clock.now())
    }

    /// Puts a count into effect. Returns whether this node has a quorum.
    pub(crate) fn adopt_tally(
        &self,
        view: &View,
        attendance: &Attendance,
        tally: Tally,
        start: VoteStart,
    ) -> bool {
        let state = &mut *lock(&self.standing.state);
        if self.is_void(state, start) {
            return false;
        }
        let now = self.context.clock.now();
        let quorum = tally.quorum;
        if quorum != state.electorate.last().quorum {
            log::info!(
                ?quorum,
                voters = tally.voters,
                silent = tally.silent.len(),
                "quorum changed"
            );
        }
        state.electorate.adopt(&view.table, attendance, tally, now);
        self.standing.is_survivor.store(quorum == Quorum::Survivors, Ordering::Relaxed);
        if quorum == Quorum::Majority && !self.has_restarted_apart(view, state) {
            self.confirm_majority(state, attendance, start);
        } else {
            if !state.is_notified && attendance.alive_elsewhere.is_empty() {
                state.companions = attendance.present.keys().copied().collect();
            }
            if quorum == Quorum::Lost {
                if self.fenced().is_none() {
                    self.fence_off(FenceReason::Alone);
                }
                return false;
            }
            self.serve_provisionally(view, state, now);
        }
        state.is_notified = false;
        true
    }

    /// Returns whether this node has not met most members of its earlier run, which may be serving.
    /// They are no voters, because they may as well have been stopped for good.
    fn has_restarted_apart(&self, view: &View, state: &StandingState) -> bool {
        let former = self.warm_restart.former_members();
        state.confirmed_at.is_none()
            && !state.has_given_up_former
            && !self.warm_restart.has_run_for(FORMER_MEMBERS_REMEMBERED, self.context.clock.now())
            && former.iter().filter(|node| view.table.get(**node).is_none()).count()
                > view.table.members.len()
    }

    /// Stops expecting the members of the earlier run. Returns whether this node did expect them.
    pub(crate) fn give_up_former_members(&self) -> bool {
        let mut state = lock(&self.standing.state);
        let was_apart = self.has_restarted_apart(&self.context.view(), &state);
        state.has_given_up_former = true;
        self.request_round();
        was_apart
    }

    fn confirm_majority(
        &self,
        state: &mut StandingState,
        attendance: &Attendance,
        start: VoteStart,
    ) {
        state.confirmed_at = Some(start.at);
        state.companions.clear();
        state.last_majority.clone_from(&attendance.present);
        if state.defeat.is_none() {
            self.provisional.close(&self.context);
        }
        let is_over = |outage: &mut Outage| {
            outage.members.keys().all(|node| attendance.present.contains_key(node))
        };
        // Members that have kept running still have the data of the slots that started empty here.
        if let Some(outage) = state.outage.take_if(is_over)
            && !outage.members.is_empty()
            && outage
                .members
                .iter()
                .all(|(node, start)| attendance.present.get(node) == Some(start))
        {
            self.retract_losses(&outage);
        }
    }

    fn serve_provisionally(&self, view: &View, state: &mut StandingState, now: Instant) {
        self.standing.is_outvoted.store(false, Ordering::Relaxed);
        // A node that has restarted apart has had no majority yet, and knows none of its members.
        let is_first = state.confirmed_at.is_none() && state.outage.is_none();
        if is_first || !state.last_majority.is_empty() {
            let members = std::mem::take(&mut state.last_majority);
            state.outage = Some(Outage { members, slots_lost_before: self.slots_lost() });
        }
        // A stopped member may return on the other side, and give that a majority.
        let is_stopped =
            |it: &MemberInfo| it.identity.phase == Phase::Paused && it.state != MemberState::Left;
        let is_exact_half = state.electorate.last().quorum == Quorum::Half
            && !view.table.members.iter().any(is_stopped);
        let noticed_clock = self.clock_before(state.electorate.age(now));
        self.provisional.open(&self.context.store, noticed_clock, is_exact_half);
    }

    fn clock_before(&self, age: Duration) -> u64 {
        let age = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        hlc::reading_at(WallMillis(self.context.wall().0.saturating_sub(age)))
    }

    fn retract_losses(&self, outage: &Outage) {
        self.standing
            .recovered_slots
            .fetch_add(self.slots_lost() - outage.slots_lost_before, Ordering::Relaxed);
    }

    /// Handles the news that others have continued without this node. Returns `false` if it is
    /// obsolete.
    pub(crate) fn handle_exclusion(&self, sender: NodeId, notice: &ExclusionNotice) -> bool {
        let now = self.context.clock.now();
        let state = &mut *lock(&self.standing.state);
        if state.confirmed_at.is_some_and(|at| now.saturating_since(at) < notice.age) {
            return false;
        }
        // A half that counts would share a witness with this node's majority.
        if notice.severity == Severity::Bypassed
            && state.electorate.last().quorum == Quorum::Majority
            && !state.last_majority.is_empty()
            && !state.last_majority.contains_key(&sender)
        {
            return false;
        }
        // A node that has just started has nothing to give up.
        if self.own_report().in_sync.is_empty() {
            return true;
        }
        state.notices += 1;
        self.standing.is_outvoted.store(notice.severity > Severity::Bypassed, Ordering::Relaxed);
        state.bypassed_by.extend(&notice.by);
        if !std::mem::replace(&mut state.is_notified, true) {
            self.fence_off(FenceReason::Suspected);
        }
        let is_defeat = match notice.severity {
            Severity::Bypassed => false,
            Severity::Outvoted => self.provisional.is_open(),
            Severity::Removed => true,
        };
        if is_defeat && !Rule::MajorityWins.is_broken() {
            self.concede(state, notice, now);
        }
        true
    }

    fn concede(&self, state: &mut StandingState, notice: &ExclusionNotice, now: Instant) {
        self.provisional.note_excluded_at(self.clock_before(notice.duration));
        if let Some(defeat) = &mut state.defeat {
            defeat.severity = defeat.severity.max(notice.severity);
            return;
        }
        self.standing.is_defeated.store(true, Ordering::SeqCst);
        let companions: BTreeSet<NodeId> =
            state.companions.difference(&notice.by).copied().collect();
        for link in self.links.links().values() {
            link.drop_queues();
            // The majority does not know the members that have joined this side.
            if companions.contains(&link.node) {
                link.health.exclusion.merge(notice.clone(), now);
            }
        }
        state.defeat = Some(Defeat { severity: notice.severity, companions });
        if state.confirmed_at.is_none() {
            self.warm_restart.retract_rollback();
        }
        if let Some(outage) = state.outage.take() {
            self.retract_losses(&outage);
        }
    }

    /// Ends a defeat, if there is one, by giving up the copies that `select` returns. Returns
    /// `false` and does nothing if another exclusion has arrived since the last round with a
    /// quorum.
    pub(crate) fn end_defeat(&self, select: impl FnOnce(&Defeat) -> SlotSet) -> bool {
        let mut state = lock(&self.standing.state);
        if state.is_notified {
            return false;
        }
        let Some(defeat) = state.defeat.take() else { return true };
        let slots = select(&defeat);
        self.provisional.forfeit(&self.context, &slots);
        for slot in slots.iter() {
            let mut shard = self.context.store.lock(slot);
            self.drop_copy(&mut shard, slot);
            let header = shard.header_mut(slot);
            header.copy.forfeit();
            header.watermarks.clear();
        }
        self.standing.is_defeated.store(false, Ordering::SeqCst);
        log::warn!("copies dropped: a majority has served without this node");
        true
    }

    /// Returns the members that may have writes which this node's doubtful copies lack.
    pub(crate) fn bypassed_by(&self) -> BTreeSet<NodeId> {
        let mut state = lock(&self.standing.state);
        if !state.bypassed_by.is_empty() && self.own_report().doubtful.is_empty() {
            state.bypassed_by.clear();
        }
        state.bypassed_by.clone()
    }

    /// Records that the member `by`, which may be this node, continues without others.
    pub(crate) fn exclude(&self, absent: &BTreeMap<NodeId, Severity>, by: NodeId) {
        for (node, severity) in absent {
            let Some(link) = self.links.link(*node) else { continue };
            if !link.health.exclusion.is_set() && by != self.context.options.me {
                self.request_round();
            }
            link.health.exclusion.declare(*severity, by, self.context.clock.now());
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
