//! Counts the voters, and chooses their changes.
//!
//! | a node | its vote |
//! |---|---|
//! | is about to enter the ring, or takes the name of a voter | begins |
//! | has left, or is forgotten | ends |
//! | is gone and off the ring | ends if three voters remain; otherwise it becomes the most junior |
//! | stops, and the running nodes would lack a quorum | ends, with that of all stopped and dead nodes |
//!
//! So any two of three hosts suffice, and overlapping stops of all nodes change nothing.

use std::collections::BTreeSet;

use chickadee_base::types::{NodeId, Phase};
use chickadee_peer::wire::roster::{Amendment, Change, Voter, is_quorum};

use super::attendance::Attendance;
use crate::fault_injection::Rule;

/// The number of voters below which an absence removes none.
const VOTERS_FLOOR: usize = 3;

/// The result of a count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Count {
    /// A quorum is present, and has accepted no change. So no newer roster was decided before the
    /// round.
    Confirmed,
    /// A quorum is present, but a change may have been decided. It must be completed.
    Pending,
    /// The result depends on voters that are merely late.
    Undecided,
    /// Too many voters are silent.
    Lost,
}

impl Attendance<'_> {
    /// Counts the voters of an existing roster.
    pub(crate) fn count(&self) -> Count {
        let roster = self.roster();
        let status = |node| self.present.get(&node).map(|it| it.status).filter(|it| it.id.exists());
        let confirms = |node| {
            status(node).is_some_and(|it| {
                roster.id.follows(it.id)
                    || it.id == roster.id && (!it.has_accepted || Rule::Confirmation.is_broken())
            })
        };
        if roster.is_quorum(confirms) {
            Count::Confirmed
        } else if roster.is_quorum(|node| status(node).is_some()) {
            Count::Pending
        } else if roster.is_quorum(|node| !self.is_silent(node)) {
            Count::Undecided
        } else if Rule::QuorumIsNeeded.is_broken() {
            Count::Confirmed
        } else {
            Count::Lost
        }
    }

    /// Returns whether the present voters can store a change.
    pub(crate) fn can_decide(&self) -> bool {
        self.roster().is_quorum(|node| self.present.get(&node).is_some_and(|it| it.status.can_vote))
    }

    /// Returns the node that proposes all changes: the senior voter that is present.
    pub(crate) fn proposer(&self) -> NodeId {
        self.roster().voter_ids().find(|node| self.is_present(*node)).unwrap_or(self.view.me)
    }

    /// Returns a member as a voter; `None` if its name is not known yet.
    pub(super) fn as_voter(&self, node: NodeId) -> Option<Voter> {
        Some(Voter { node, name: self.view.table.get(node)?.meta.as_ref()?.name.clone() })
    }

    /// Returns the request for this node's own vote. `has_synced` says whether a joining node is
    /// ready for the ring.
    pub(crate) fn admission(&self, has_synced: bool) -> Option<Amendment> {
        let own = self.as_voter(self.view.me)?;
        let voters = &self.roster().voters;
        let is_due = match self.view.phase {
            Phase::Active | Phase::Returning => true,
            Phase::Joining => has_synced || voters.iter().any(|voter| voter.name == own.name),
            Phase::Paused | Phase::Leaving => false,
        };
        let displaces_a_member =
            voters.iter().any(|it| it.name == own.name && !self.is_gone(it.node));
        (is_due && !voters.contains(&own) && !displaces_a_member).then_some(Amendment::Admit(own))
    }

    /// Returns the end or the demotion of the voters that are gone. One that is not in the member
    /// table must also be `overdue`, because gossip may be late.
    pub(crate) fn retirements(&self, overdue: &BTreeSet<NodeId>) -> Change {
        let mut voters = self.roster().voters.clone();
        let has_left = |it: &mut Voter| self.has_left(it.node) && self.successor_of(it).is_none();
        let mut removed: BTreeSet<_> = voters.extract_if(.., has_left).map(|it| it.node).collect();
        let is_off_ring = |node: NodeId| match self.view.table.get(node) {
            Some(member) => self.is_gone(node) && !member.is_placed() && !self.has_left(node),
            None => overdue.contains(&node),
        };
        while voters.len() > VOTERS_FLOOR
            && let Some(index) = voters.iter().rposition(|it| is_off_ring(it.node))
        {
            removed.insert(voters.remove(index).node);
        }
        let outranking = voters.windows(2).find_map(|pair| {
            (is_off_ring(pair[0].node) && !is_off_ring(pair[1].node)).then_some(pair[0].node)
        });
        let removal = (!removed.is_empty()).then_some(Amendment::Remove(removed));
        removal.into_iter().chain(outranking.map(Amendment::Demote)).collect()
    }

    /// Returns the change without which this node must not exit.
    pub(crate) fn departure(&self) -> Option<Amendment> {
        let roster = self.roster();
        let keeps_running = |node| self.present.get(&node).is_some_and(|it| !it.status.is_stopping);
        if !roster.voter_ids().any(keeps_running) || Rule::StopKeepsQuorum.is_broken() {
            return None;
        }
        let has_stopped = |node: &NodeId| match self.present.get(node) {
            Some(attendee) => attendee.status.is_stopping,
            None => self.is_gone(*node) || self.view.phase_of(*node) == Some(Phase::Paused),
        };
        let me = self.view.me;
        let leaves = self.view.phase == Phase::Leaving;
        let remaining = roster.voter_ids().filter(|node| !leaves || *node != me);
        let removed: BTreeSet<_> = if is_quorum(remaining, keeps_running) {
            roster.voter_ids().filter(|node| leaves && *node == me).collect()
        } else {
            roster.voter_ids().filter(has_stopped).collect()
        };
        // Voters that store no vote could not even admit this node again.
        let remaining = roster.voter_ids().filter(|node| !removed.contains(node));
        let may_vote = |node| self.present.get(&node).is_none_or(|it| it.status.can_vote);
        let is_stuck = !is_quorum(remaining, may_vote);
        (!removed.is_empty() && !is_stuck).then_some(Amendment::Remove(removed))
    }
}
