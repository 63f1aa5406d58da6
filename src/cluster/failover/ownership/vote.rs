//! The vote of a round: the proof that this node may continue without the members that are silent.
//!
//! The slot reports show whether a quorum answers. Only then does the node ask these *witnesses* to
//! exclude the silent members, so that a minority excludes nobody. Once a quorum has recorded that,
//! writes stop waiting for those members, and their slots may be claimed.
//!
//! The node sends `Exclude` again only for a new exclusion or a new witness. Survivors without a
//! majority exclude nobody, unless they are one of two.
//!
//! An excluded member learns of it by `Readmit`. It ignores an exclusion that is older than its
//! last round with a majority. While it has that majority, it also ignores one that a member
//! outside of it reports for a mere half.
//!
//! A suspicion only causes a ping. A node without a majority gossips deaths as suspicions, so that
//! healthy members refute them when it returns.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::types::{Generation, MemberState, NodeId, Phase, Quorum};
use chickadee_peer::membership::service::MemberInfo;
use chickadee_peer::wire::split::Severity;
use chickadee_system::runtime::tasks::lock;

use crate::failover::ownership::Ownership;
use crate::failover::roles::quorum::VoteStart;
use crate::failover::roles::quorum_state::voters::Attendance;
use crate::fault_injection::Rule;
use crate::view::View;

/// The state of one round's vote.
#[derive(Debug)]
pub(super) struct Ballot {
    pub(super) start: VoteStart,
    pub(super) attendance: Attendance,
    /// The silent members that a witness cannot reach either.
    pub(super) unreachable: BTreeSet<NodeId>,
    /// The members to exclude; `None` unless the reports have shown a quorum.
    pub(super) exclusions: Option<BTreeMap<NodeId, Severity>>,
}

/// The exclusions of the last successful vote, and the processes that have recorded them.
#[derive(Debug, Default)]
pub(super) struct WitnessedExclusions {
    exclusions: BTreeMap<NodeId, Severity>,
    witnesses: BTreeMap<NodeId, Generation>,
}

impl Ballot {
    pub(super) fn new(start: VoteStart) -> Self {
        Self {
            start,
            attendance: Attendance::default(),
            unreachable: BTreeSet::new(),
            exclusions: None,
        }
    }

    fn absent<'v>(&self, view: &'v View) -> impl Iterator<Item = &'v MemberInfo> {
        view.table.members.iter().filter(|member| {
            let node = &member.identity.node;
            self.unreachable.contains(node)
                || member.is_gone() && !self.attendance.alive_elsewhere.contains(node)
        })
    }
}

impl Ownership {
    /// Fences this node if the pings alone show that it has no quorum.
    pub(super) fn check_isolation(&self, view: &View, Ballot { attendance, start, .. }: &Ballot) {
        if self.roles.quorum() != Quorum::Lost
            && let Some(tally) = self.roles.count_votes(view, attendance, *start)
            && tally.quorum == Quorum::Lost
        {
            self.roles.adopt_tally(view, attendance, tally, *start);
        }
    }

    /// Decides on the exclusions after the reports. Returns the witnesses that do not know them
    /// yet.
    pub(super) fn open_vote(&self, view: &View, ballot: &mut Ballot) -> Vec<NodeId> {
        let Some(tally) = self.roles.count_votes(view, &ballot.attendance, ballot.start) else {
            return Vec::new();
        };
        let may_exclude = matches!(tally.quorum, Quorum::Majority | Quorum::Half)
            && !Rule::Exclusions.is_broken();
        let exclusions: BTreeMap<_, _> = ballot
            .absent(view)
            .filter(|_| may_exclude)
            .filter_map(|member| {
                Some((member.identity.node, self.severity_for(member, tally.quorum)?))
            })
            .collect();

        let mut known = lock(&self.witnessed);
        let is_known = |(node, severity)| {
            known.exclusions.get(node) == Some(severity) && self.links.is_excluded(*node)
        };
        if !exclusions.iter().all(is_known) || self.roles.fenced().is_some() {
            *known = WitnessedExclusions::default();
            self.roles.exclude(&exclusions, view.me);
        }
        let uninformed = ballot.attendance.present.iter().filter(|(node, start)| {
            !exclusions.is_empty() && known.witnesses.get(node) != Some(start)
        });
        let witnesses = uninformed.map(|(node, _)| *node).collect();
        ballot.exclusions = Some(exclusions);
        witnesses
    }

    /// Returns how to exclude an absent member; `None` for one that has just stopped in order.
    fn severity_for(&self, member: &MemberInfo, quorum: Quorum) -> Option<Severity> {
        let link = self.links.link(member.identity.node)?;
        let recorded =
            link.health.exclusion.notice(self.context.clock.now()).map(|notice| notice.severity);
        let has_stopped = member.state == MemberState::Left
            && !self.roles.is_rival(member.identity.node)
            || member.identity.phase == Phase::Paused && !member.is_gone();
        (recorded.is_some() || !has_stopped)
            .then(|| self.roles.severity(member, quorum))
            .max(recorded)
    }

    /// Counts the witnesses' answers. With a quorum, stops waiting for the absent members. Returns
    /// `None` if the vote has decided nothing.
    pub(super) fn close_vote(&self, view: &View, ballot: &mut Ballot) -> Option<Quorum> {
        let exclusions = ballot.exclusions.take()?;
        let tally = self.roles.count_votes(view, &ballot.attendance, ballot.start)?;
        let quorum = tally.quorum;
        if !self.roles.adopt_tally(view, &ballot.attendance, tally, ballot.start) {
            return (quorum == Quorum::Lost).then_some(quorum);
        }
        let witnesses = ballot.attendance.present.clone();
        for link in witnesses.keys().filter_map(|node| self.links.link(*node)) {
            link.release_undelivered();
        }
        for link in ballot.absent(view).filter_map(|member| self.links.link(member.identity.node)) {
            link.set_unreachable();
        }
        self.pending_handovers.give_up(&ballot.unreachable);
        *lock(&self.witnessed) = WitnessedExclusions { exclusions, witnesses };
        Some(quorum)
    }
}
