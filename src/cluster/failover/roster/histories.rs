//! Begins a new history, and decides between two that meet.
//!
//! A cluster's first roster is made by one node, once all stored members are present. Nodes without
//! a quorum can go on only under a new history, which gives up the absent nodes. They do so:
//!
//! - on `chickadee form`, and on `forget` once the remaining voters suffice;
//! - if every absent voter is replaced by an empty node under its name;
//! - with `cluster.minority = "serve"`, once the others are dead. Unless the present nodes have a
//!   copy of every slot, they also wait for them.
//!
//! The nodes of the losing history set their keys aside. No key is merged.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use chickadee_base::types::{NodeId, Phase, SlotSet};
use chickadee_peer::wire::roster::{Roster, RosterStatus, is_quorum_without};

use super::attendance::Attendance;

/// The reason for a new history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The cluster has no roster yet, and all its stored members are present.
    FirstRoster,
    /// An operator has given up the absent nodes.
    Operator,
    /// The absent voters have lost their data folders.
    Replacement,
    /// The absent nodes were awaited for as long as the settings ask.
    Timeout,
}

/// The input of [`Attendance::cause_to_form`] that no report has.
#[derive(Debug)]
pub(crate) struct Circumstances<'a> {
    /// The voters. Without a roster, these are this node and its stored members.
    pub(crate) voters: &'a [NodeId],
    pub(crate) overdue: &'a BTreeSet<NodeId>,
    /// Whether `cluster.minority` is `serve`.
    pub(crate) serves_minority: bool,
    /// Whether an operator has forgotten a member at this node, while it lacked a quorum.
    pub(crate) has_forgotten: bool,
}

impl Attendance<'_> {
    /// Returns why this node, which has no quorum or no roster, must begin a history now.
    pub(crate) fn cause_to_form(&self, given: &Circumstances<'_>) -> Option<Cause> {
        let absent = || given.voters.iter().copied().filter(|node| !self.is_present(*node));
        if self.misses_members
            || self.own().status.is_stopping
            || !self.view.peers().all(|node| self.is_present(node))
        {
            return None;
        }
        let voters = given.voters.iter().copied();
        let roster = self.roster();
        if given.has_forgotten
            && roster.id.exists()
            && is_quorum_without(voters, |it| self.has_left(it), |it| self.is_present(it))
        {
            return Some(Cause::Operator);
        }
        if self.founder() != Some(self.view.me) {
            return None;
        }
        let has_waited = absent().all(|node| given.overdue.contains(&node));
        if !roster.id.exists() {
            let has_majority = absent().count() * 2 < given.voters.len();
            return if self.has_loading_node() {
                None
            } else if absent().all(|node| self.has_left(node)) {
                Some(Cause::FirstRoster)
            } else {
                (has_waited && (has_majority || given.serves_minority)).then_some(Cause::Timeout)
            };
        }
        let mut voters = roster.voters.iter();
        if voters.all(|it| self.is_present(it.node) || self.successor_of(it).is_some()) {
            return Some(Cause::Replacement);
        }
        let has_all_slots = self.orphans().is_empty() && !self.is_restart();
        (given.serves_minority && (has_waited || has_all_slots)).then_some(Cause::Timeout)
    }

    /// Returns the one node that begins a history for all present ones.
    fn founder(&self) -> Option<NodeId> {
        let running = self.present.iter().filter(|(_, it)| !it.status.is_stopping);
        let is_joining = |node| self.view.phase_of(node) == Some(Phase::Joining);
        let nodes = running.map(|(node, _)| *node);
        nodes.min_by_key(|node| (!self.roster().is_voter(*node), is_joining(*node), *node))
    }

    /// Returns the slots whose present copies are current, or may prove so once they are loaded.
    pub(crate) fn continuing_slots(&self) -> SlotSet {
        let mut slots = SlotSet::new();
        for (node, it) in &self.present {
            slots.union_with(&it.report.in_sync);
            if self.hides_copies(*node) {
                slots.union_with(&self.roster().slots_of(*node));
            }
        }
        slots
    }

    /// Returns the first roster of a history of the present nodes. `stored` has the stored members
    /// of a cluster without a roster.
    pub(crate) fn formed_roster(&self, history: u64, cause: Cause, stored: &[NodeId]) -> Roster {
        let old = self.roster();
        let votes = |node: &NodeId| {
            let is_working = |status: RosterStatus| status.can_vote && !status.is_stopping;
            *node == self.view.me || self.present.get(node).is_some_and(|it| is_working(it.status))
        };
        let candidates = old.voter_ids().chain([self.view.me]).chain(stored.iter().copied());
        let mut seen = BTreeSet::new();
        let nodes = candidates.filter(votes).filter(|node| seen.insert(*node));
        let voters = nodes.filter_map(|node| self.as_voter(node)).collect();
        let mut roster = old.forked(history, self.present.keys().copied().collect(), voters);
        roster.origin.operator_forms += u32::from(cause == Cause::Operator);
        if cause != Cause::Replacement {
            roster.salvage = self.orphans();
        }
        let is_whole = cause == Cause::FirstRoster
            && stored.iter().all(|node| self.is_present(*node))
            && !self.any(|status| status.has_crashed);
        if is_whole {
            roster.unstarted = SlotSet::full();
        }
        roster
    }
}

/// One of two histories that have met.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Side<'a> {
    pub(crate) roster: &'a Roster,
    /// Whether one of its nodes is a primary.
    pub(crate) is_serving: bool,
    pub(crate) has_keys: bool,
}

impl Side<'_> {
    /// Returns whether this history wins. The first difference decides:
    ///
    /// 1. It has keys, if the two have no common past.
    /// 2. It is serving.
    /// 3. An operator has formed it more often.
    /// 4. It continues the other, which has not changed since.
    /// 5. It has more voters.
    /// 6. It has the lower id.
    pub(crate) fn prevails_over(self, other: Self) -> bool {
        let is_related = self.past().any(|one| other.past().any(|other| one == other));
        let rank = |side: Self, other: Self| {
            let Roster { id, origin, voters, .. } = side.roster;
            let continues = origin.ancestors.iter().any(|ancestor| {
                ancestor.history == other.roster.id.history
                    && ancestor.number >= other.roster.id.number
            });
            (
                side.has_keys && !is_related,
                side.is_serving,
                origin.operator_forms,
                continues,
                voters.len(),
                Reverse(id.history),
            )
        };
        rank(self, other) > rank(other, self)
    }

    /// Iterates over the ids of this history and its ancestors.
    fn past(self) -> impl Iterator<Item = u64> {
        self.roster.origin.ancestors.iter().chain([&self.roster.id]).map(|id| id.history)
    }
}
