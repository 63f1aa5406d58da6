//! This node's quorum state, as a state machine without I/O.
//!
//! ```text
//!              too few voters answer
//!   SERVING ───────────────────────────► WAITING
//!    ▲  ▲  ◄───────────────────────────   │
//!    │  │       a majority answers        │ the silent voters are dead, or there are only two
//!    │  │                                 ▼
//!    │  └────── a majority answers ── PROVISIONAL
//!    │                                    │ a majority has served without this node
//!    │                                    ▼
//!    └──── its copies are given up ─── YIELDING ◄── it was removed from the ring, in any state
//! ```
//!
//! With `cluster.minority = "refuse"`, a waiting node does not become provisional.
//!
//! `voters` holds the set that is counted, and `contest` decides between two majorities.
//! `unannounced` covers the sides that have forgotten each other. `roles::quorum` feeds the machine
//! and carries out its effects.

pub(crate) mod contest;
#[cfg(test)]
mod tests;
mod unannounced;
pub(crate) mod voters;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use chickadee_base::types::{Instant, MemberState, NodeId, Phase, Quorum};
use chickadee_peer::limits::REUNION_WAIT;
use chickadee_peer::wire::split::{ExclusionNotice, Rival, Severity, VoterReport};
use chickadee_system::config::MinorityPolicy;
use contest::{OwnSide, Ruling};
use voters::{Attendance, Census, Tally, Voters};

use crate::fault_injection::Rule;
use crate::limits::{ABSENCE_MAX, RIVALS_MAX};

/// What a node may do.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ServiceState {
    /// It has a majority.
    Serving,
    /// It has no quorum, and is fenced.
    Waiting,
    /// It serves without a majority, and lists its writes.
    Provisional,
    /// It has lost a split. It is fenced, and shows its copies to nobody.
    Yielding(Defeat),
}

/// A split that this node has lost.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Defeat {
    pub(crate) kind: DefeatKind,
    /// The members that have lost it too.
    pub(crate) companions: BTreeSet<NodeId>,
}

/// The reason why a node yields. A later kind replaces an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum DefeatKind {
    /// It has served provisionally, and a majority has served too.
    Outvoted,
    /// A majority has taken it off the ring.
    Removed,
    /// Its side is a majority too, and the other one has prevailed.
    Rival,
    /// A majority has forgotten or replaced it.
    Forgotten,
    /// It has abandoned its cluster for another.
    Ignorant,
}

/// A request to the driver.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum QuorumEffect {
    /// Drop all roles, because too few voters answer.
    FenceAlone,
    /// Drop all roles, because others have continued without this node.
    FenceExcluded,
    /// Begin to list writes. The majority has been lacking for this long.
    OpenJournal(Duration),
    /// Stop listing writes, which now stay.
    CloseJournal,
    /// Drop the queued writes, and pass the notice on to these members. The majority does not know
    /// the ones that have joined this side.
    Concede(BTreeSet<NodeId>),
    /// Report the writes of this last period as possibly lost, because two majorities merge.
    ReportMerge(Duration),
}

/// The circumstances in which an exclusion notice arrives.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NoticeContext {
    pub(crate) sender: NodeId,
    pub(crate) is_fenced: bool,
    /// Whether this node has a copy in sync. One that has just started has nothing to give up.
    pub(crate) has_copies: bool,
    pub(crate) own_side: OwnSide,
}

/// What this node has learned from exclusion notices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Exclusions {
    /// The number of notices that took effect.
    count: u64,
    /// Whether one did so since the last round with a quorum.
    is_pending: bool,
    /// Whether a majority made the last one, and so has all acknowledged writes.
    is_by_majority: bool,
    /// When the last notice of a majority was accepted.
    accepted_at: Option<Instant>,
}

/// The nodes without which no count takes effect for a few seconds, while a split ends.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Reunion {
    /// All voters. Otherwise the first sides to meet would defeat the remaining ones. Each further
    /// side restarts the wait, at most once for each voter.
    WithAll { meetings: usize },
    /// One of the winners. Otherwise this node would find no copy to yield to.
    WithOneOf(BTreeSet<NodeId>),
}

/// The quorum state of one node.
///
/// For each round, call `count`, and then `handle_tally` unless `notices` has changed since the
/// round began. Pass exclusion notices to `handle_exclusion`. Before lifting a fence, check
/// `may_lift_fence`, give up the copies of a defeat, and call `end_defeat`. After any input, drain
/// `poll_effect`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct QuorumState {
    state: ServiceState,
    voters: Voters,
    /// The count in effect, and the time at which this node last gained or lost the majority.
    tally: Tally,
    since: Option<Instant>,
    /// The start of the last round that found a majority. Earlier exclusions are obsolete.
    confirmed_at: Option<Instant>,
    /// The voters that counted in that round.
    mandate: BTreeSet<NodeId>,
    /// The members on this node's side.
    side: BTreeSet<NodeId>,
    /// The absent voters without which this side has become a majority, although they may be one.
    rivals: BTreeMap<NodeId, Rival>,
    has_journal: bool,
    exclusions: Exclusions,
    /// The reunion in progress, and its start.
    reunion: Option<(Reunion, Instant)>,
    effects: VecDeque<QuorumEffect>,
}

impl QuorumState {
    /// Creates the quorum state of a node with the voters and the revision of its node file.
    pub(crate) fn new(me: NodeId, stored: &BTreeSet<NodeId>, revision: u64) -> Self {
        let mut quorum_state = Self {
            state: ServiceState::Serving,
            voters: Voters::new(me, revision),
            tally: Tally::default(),
            since: None,
            confirmed_at: None,
            mandate: BTreeSet::new(),
            side: BTreeSet::new(),
            rivals: BTreeMap::new(),
            has_journal: false,
            exclusions: Exclusions::default(),
            reunion: None,
            effects: VecDeque::new(),
        };
        quorum_state.expect_voters(stored);
        quorum_state
    }

    pub(crate) const fn state(&self) -> &ServiceState {
        &self.state
    }

    pub(crate) const fn voters(&self) -> &Voters {
        &self.voters
    }

    pub(crate) const fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Returns the other members on this node's side.
    pub(crate) const fn side(&self) -> &BTreeSet<NodeId> {
        &self.side
    }

    /// Returns the number of exclusion notices that took effect. Each voids a round in progress.
    pub(crate) const fn notices(&self) -> u64 {
        self.exclusions.count
    }

    /// Returns whether a majority made the last exclusion.
    pub(crate) const fn is_outvoted(&self) -> bool {
        self.exclusions.is_by_majority
    }

    pub(crate) const fn has_had_majority(&self) -> bool {
        self.confirmed_at.is_some()
    }

    /// Returns for how long this node has had its majority, or has lacked it.
    pub(crate) fn age(&self, now: Instant) -> Duration {
        now.saturating_since(self.since.unwrap_or(now))
    }

    /// Returns whether a count has work to do even if no member changes.
    pub(crate) fn needs_count(&self, now: Instant) -> bool {
        match self.state {
            ServiceState::Serving => self.voters.lacks_agreement(),
            ServiceState::Provisional => self.age(now) >= ABSENCE_MAX,
            ServiceState::Waiting | ServiceState::Yielding(_) => false,
        }
    }

    /// Describes the voters to a peer. `is_evident` selects the live members on the ring.
    pub(crate) fn report(&self, is_evident: impl Fn(NodeId) -> bool) -> VoterReport {
        VoterReport { rivals: self.rivals.clone(), ..self.voters.report(is_evident) }
    }

    pub(crate) fn poll_effect(&mut self) -> Option<QuorumEffect> {
        self.effects.pop_front()
    }

    /// Adds the voters of an earlier run of the cluster.
    pub(crate) fn expect_voters(&mut self, voters: &BTreeSet<NodeId>) {
        self.voters.add_stored(voters);
        self.mandate = self.voters.counted().collect();
    }

    /// Gives up the voters that are not in the member table. Returns whether any did count.
    pub(crate) fn give_up_unseen(&mut self, census: &Census, rival: Rival) -> bool {
        let unseen = self.voters.discount(|node| !census.members.contains_key(&node));
        self.rivals.extend(unseen.iter().map(|node| (*node, rival)));
        !unseen.is_empty()
    }

    /// Forgets the voters and yields, because this node has abandoned its cluster.
    pub(crate) fn start_over(&mut self, me: NodeId) {
        let defeat = Defeat { kind: DefeatKind::Ignorant, companions: BTreeSet::new() };
        let count = self.exclusions.count + 1;
        *self = Self {
            state: ServiceState::Yielding(defeat),
            has_journal: self.has_journal,
            exclusions: Exclusions {
                count,
                is_pending: true,
                is_by_majority: true,
                accepted_at: None,
            },
            effects: [QuorumEffect::FenceExcluded, QuorumEffect::Concede(BTreeSet::new())].into(),
            ..Self::new(me, &BTreeSet::new(), 0)
        };
    }

    /// Counts a round. Returns `None` if it decides nothing.
    pub(crate) fn count(
        &mut self,
        census: &Census,
        attendance: &Attendance,
        now: Instant,
    ) -> Option<Tally> {
        let revision = self.voters.revision();
        self.voters.update(census, attendance, &self.tally);
        // A new node may be the first to see a minority become a majority, and drop its rivals.
        if self.voters.revision() != revision && !self.is_undefeated_minority() {
            self.mandate = self.voters.counted().collect();
        }
        if self.tally.quorum != Quorum::Majority
            && census.policy == MinorityPolicy::Serve
            && self.age(now) >= ABSENCE_MAX
        {
            self.give_up_unseen(census, Rival::GivenUp);
        }
        let mut tally = self.voters.count(census, attendance)?;
        if tally.quorum == Quorum::Lost && Rule::MinorityWaits.is_broken() {
            tally.quorum = Quorum::Half;
        }
        // A member that only others see may be the one that has excluded this node.
        let is_premature = tally.quorum != Quorum::Lost
            && (self.tally.quorum != tally.quorum || self.exclusions.is_pending)
            && !attendance.alive_elsewhere.is_empty();
        let awaits_reunion = self.awaits_reunion(census, attendance, &tally, now);
        (!is_premature && !awaits_reunion).then_some(tally)
    }

    /// Returns whether this process has served and lacks a majority, but has met no other side.
    fn is_undefeated_minority(&self) -> bool {
        matches!(self.state, ServiceState::Waiting | ServiceState::Provisional)
            && (self.confirmed_at.is_some() || self.has_journal)
            && !self.exclusions.is_pending
    }

    /// Records that this node, which serves without a majority, has met another side.
    pub(crate) fn begin_reunion(&mut self, now: Instant) {
        let meetings = match self.reunion {
            Some((Reunion::WithAll { meetings }, _)) => meetings + 1,
            _ => 1,
        };
        if meetings <= self.tally.voters && !matches!(self.state, ServiceState::Yielding(_)) {
            self.reunion = Some((Reunion::WithAll { meetings }, now));
        }
    }

    fn awaits_reunion(
        &mut self,
        census: &Census,
        attendance: &Attendance,
        tally: &Tally,
        now: Instant,
    ) -> bool {
        let is_off_ring = |node| census.members.get(node).is_some_and(|it| !it.is_placed);
        self.reunion.take_if(|(reunion, since)| {
            now.saturating_since(*since) >= REUNION_WAIT
                || match reunion {
                    Reunion::WithAll { .. } => !tally.silent.iter().any(is_off_ring),
                    Reunion::WithOneOf(winners) => {
                        winners.iter().any(|node| attendance.present.contains_key(node))
                    }
                }
        });
        self.reunion.is_some() && tally.quorum != Quorum::Lost
    }

    /// Puts the count of the round that began at `began` into effect.
    pub(crate) fn handle_tally(
        &mut self,
        census: &Census,
        attendance: &Attendance,
        tally: Tally,
        began: Instant,
    ) {
        let quorum = tally.quorum;
        let has_majority = quorum == Quorum::Majority;
        let had_majority = self.tally.quorum == Quorum::Majority;
        if self.since.is_none() || has_majority != had_majority {
            self.since = Some(began);
        }
        self.tally = tally;
        self.update_rivals(census, attendance, has_majority);
        if has_majority || !self.exclusions.is_pending && attendance.alive_elsewhere.is_empty() {
            self.side = attendance.present.keys().copied().collect();
        }
        if quorum == Quorum::Lost {
            self.effects.extend((!census.is_fenced).then_some(QuorumEffect::FenceAlone));
        } else if has_majority {
            self.voters.confirm(census, attendance);
            self.confirmed_at = Some(began);
            self.mandate = self.voters.counted().collect();
            // Lifting a fence compares the listed writes with the copies of the other side.
            if !census.is_fenced && std::mem::take(&mut self.has_journal) {
                self.effects.push_back(QuorumEffect::CloseJournal);
            }
        } else {
            self.exclusions.is_by_majority = false;
            if !std::mem::replace(&mut self.has_journal, true) {
                self.effects.push_back(QuorumEffect::OpenJournal(self.age(began)));
            }
        }
        self.exclusions.is_pending &= quorum == Quorum::Lost;
        if !matches!(self.state, ServiceState::Yielding(_)) {
            self.follow_tally();
        }
    }

    fn follow_tally(&mut self) {
        self.state = match self.tally.quorum {
            Quorum::Majority => ServiceState::Serving,
            Quorum::Lost => ServiceState::Waiting,
            _ => ServiceState::Provisional,
        };
        debug_assert!(
            self.has_journal || self.state != ServiceState::Provisional,
            "provisional writes are listed"
        );
    }

    fn update_rivals(&mut self, census: &Census, attendance: &Attendance, has_majority: bool) {
        let is_silent = |node: NodeId| census.is_gone(node) || attendance.silent.contains(&node);
        let is_absent = |node: &&NodeId| {
            is_silent(**node) && census.members.get(node).is_none_or(|it| it.phase != Phase::Paused)
        };
        let absent: Vec<NodeId> = self.mandate.iter().filter(is_absent).copied().collect();
        let has_tie_breaker = absent.first() == self.mandate.first();
        let may_serve = absent.len() * 2 + usize::from(has_tie_breaker) > self.mandate.len();
        // After a restart, even a single unseen voter may have outlived the others.
        let is_unseen = |node: &NodeId| !census.members.contains_key(node);
        let own = absent.iter().filter(|node| has_majority && (may_serve || is_unseen(node)));
        let reported = attendance.reports.values().flat_map(|report| &report.rivals);
        for (node, rival) in own.map(|node| (node, &Rival::Outnumbered)).chain(reported) {
            if self.rivals.len() < RIVALS_MAX && is_silent(*node) {
                let known = self.rivals.entry(*node).or_insert(*rival);
                *known = (*known).max(*rival);
            }
        }
        self.rivals.retain(|node, rival| {
            if census.members.get(node).is_some_and(|it| it.state == MemberState::Left) {
                *rival = Rival::GivenUp;
            }
            !attendance.present.contains_key(node)
        });
    }

    /// Handles the news that others have continued without this node. Returns `false` if it is
    /// obsolete.
    pub(crate) fn handle_exclusion(
        &mut self,
        notice: &ExclusionNotice,
        context: NoticeContext,
        now: Instant,
    ) -> bool {
        let is_obsolete = self.is_obsolete(notice, context, now);
        let defeat = match self.rule_on(notice, context, is_obsolete, now) {
            Some(Ruling::Rebut | Ruling::Defer) => return false,
            Some(Ruling::Yield(kind)) => Some(kind),
            Some(Ruling::Merge) => {
                self.begin_merge(notice.duration);
                None
            }
            None => None,
        };
        if defeat.is_none() && is_obsolete {
            return false;
        }
        if notice.severity > Severity::Bypassed {
            self.exclusions.accepted_at = Some(now);
        }
        if !context.has_copies {
            return true;
        }
        if self.state == ServiceState::Serving {
            // The majority has been interrupted, although no round has shown that.
            self.since = Some(now);
        }
        self.exclusions.count += 1;
        self.exclusions.is_by_majority = notice.severity > Severity::Bypassed;
        if !std::mem::replace(&mut self.exclusions.is_pending, true) {
            self.effects.push_back(QuorumEffect::FenceExcluded);
        }
        let kind = match notice.severity {
            Severity::Forgotten => Some(DefeatKind::Forgotten),
            _ if defeat.is_some() => defeat,
            Severity::Bypassed => None,
            Severity::Outvoted => self.has_journal.then_some(DefeatKind::Outvoted),
            Severity::Removed => Some(DefeatKind::Removed),
        };
        if let Some(kind) = kind.filter(|_| !Rule::MajorityWins.is_broken()) {
            if !matches!(self.state, ServiceState::Yielding(_)) {
                let awaits_winner = kind > DefeatKind::Outvoted;
                self.reunion = awaits_winner.then(|| (Reunion::WithOneOf(notice.by.clone()), now));
            }
            self.concede(kind, &notice.by, defeat.is_some());
        }
        true
    }

    /// Returns the answer to an obsolete notice, if this node has had a majority all along. It
    /// makes a rival yield, even one that this node has never seen.
    pub(crate) fn rebuttal(
        &self,
        notice: &ExclusionNotice,
        context: NoticeContext,
        now: Instant,
    ) -> Option<ExclusionNotice> {
        let has_served = match self.rule_on(notice, context, true, now) {
            // Hosts that boot together count each other as a majority, but have served nothing.
            Some(ruling) => ruling == Ruling::Rebut && context.has_copies,
            None => self.state == ServiceState::Serving && self.age(now) > notice.duration,
        };
        (has_served && notice.severity > Severity::Bypassed)
            .then(|| ExclusionNotice::rebuttal(notice.duration, &self.mandate - &notice.by))
    }

    /// Returns whether a node may be in another majority.
    pub(crate) fn is_rival(&self, node: NodeId) -> bool {
        self.rivals.contains_key(&node)
    }

    fn begin_merge(&mut self, time_apart: Duration) {
        self.rivals.clear();
        self.effects.push_back(QuorumEffect::ReportMerge(time_apart));
    }

    fn is_obsolete(&self, notice: &ExclusionNotice, context: NoticeContext, now: Instant) -> bool {
        let Some(confirmed_at) = self.confirmed_at else { return false };
        let is_of_other_voters = !context.is_fenced
            && notice.by.is_disjoint(&self.side)
            && !notice.by.is_subset(&self.mandate);
        // A side that counts would share a witness with this node's majority.
        let is_from_outside = self.state == ServiceState::Serving
            && !self.side.is_empty()
            && !self.side.contains(&context.sender)
            && (notice.severity == Severity::Bypassed || is_of_other_voters);
        is_from_outside || now.saturating_since(confirmed_at) < notice.age
    }

    fn concede(&mut self, kind: DefeatKind, winners: &BTreeSet<NodeId>, is_majority: bool) {
        if let ServiceState::Yielding(defeat) = &mut self.state {
            defeat.kind = defeat.kind.max(kind);
            return;
        }
        // A node that was merely stalled has not been on any side.
        let had_side = self.state != ServiceState::Serving || is_majority;
        let companions: BTreeSet<NodeId> =
            self.side.difference(winners).copied().filter(|_| had_side).collect();
        self.effects.push_back(QuorumEffect::Concede(companions.clone()));
        self.state = ServiceState::Yielding(Defeat { kind, companions });
    }

    /// Returns whether no exclusion has arrived since the last round with a quorum.
    pub(crate) const fn may_lift_fence(&self) -> bool {
        !self.exclusions.is_pending
    }

    /// Records that the copies of a defeat are given up.
    pub(crate) fn end_defeat(&mut self) {
        debug_assert!(self.may_lift_fence(), "a defeat ends only with a quorum");
        self.rivals.clear();
        self.follow_tally();
    }
}
