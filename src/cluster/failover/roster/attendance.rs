//! The input of the roster's rules: what one round has found out about the other nodes.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::types::{MemberState, NodeId, Phase, SlotSet};
use chickadee_peer::membership::service::MemberInfo;
use chickadee_peer::wire::message::SlotReport;
use chickadee_peer::wire::roster::{Load, Roster, RosterStatus, Voter};

use crate::view::View;

/// The answer of a node that is present. Its roles and copies are limited to the slots that it
/// holds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attendee {
    pub(crate) report: SlotReport,
    pub(crate) status: RosterStatus,
}

impl Attendee {
    /// Returns whether its roster, if it has one, is no older than the one before `roster`. It
    /// cannot have been struck and listed again since its report.
    pub(super) const fn is_recent(&self, roster: &Roster) -> bool {
        self.status.id.number.saturating_add(1) >= roster.id.number
    }
}

/// The members' reactions to one round.
#[derive(Debug)]
pub(crate) struct Attendance<'a> {
    /// The members, the placement and the roster.
    pub(crate) view: &'a View,
    /// This node, and the members that have reported and follow no other history.
    pub(crate) present: BTreeMap<NodeId, Attendee>,
    /// The members that answered no ping, or follow another history.
    pub(crate) silent: BTreeSet<NodeId>,
    /// The silent members that no witness reaches either.
    pub(crate) unreachable: BTreeSet<NodeId>,
    /// Whether a present member sees a live one that is dead or unknown here.
    pub(crate) misses_members: bool,
}

impl Attendance<'_> {
    pub(crate) fn roster(&self) -> &Roster {
        &self.view.roster
    }

    pub(crate) fn own(&self) -> &Attendee {
        &self.present[&self.view.me]
    }

    pub(crate) fn is_present(&self, node: NodeId) -> bool {
        self.present.contains_key(&node)
    }

    /// Returns whether a node is dead, has left, or is not in the member table.
    pub(crate) fn is_gone(&self, node: NodeId) -> bool {
        !self.is_present(node) && self.view.table.get(node).is_none_or(MemberInfo::is_gone)
    }

    /// Returns whether a node has left, was forgotten, or was replaced under its name.
    pub(crate) fn has_left(&self, node: NodeId) -> bool {
        !self.is_present(node)
            && self.view.table.get(node).is_some_and(|it| it.state == MemberState::Left)
    }

    /// Returns whether a node is gone or silent, rather than present or merely late.
    pub(crate) fn is_silent(&self, node: NodeId) -> bool {
        !self.is_present(node) && (self.is_gone(node) || self.silent.contains(&node))
    }

    /// Returns whether the others may continue without a node. A paused one that does not report
    /// has exited.
    pub(crate) fn is_absent(&self, node: NodeId) -> bool {
        let has_exited = self.view.phase_of(node) == Some(Phase::Paused);
        !self.is_present(node)
            && (self.is_gone(node) || self.unreachable.contains(&node) || has_exited)
    }

    /// Returns whether every member is present or absent, so that no role or copy is unknown.
    pub(crate) fn is_complete(&self) -> bool {
        !self.misses_members
            && self.view.peers().all(|node| self.is_present(node) || self.is_absent(node))
    }

    /// Returns the present node that has taken the name of a voter.
    pub(super) fn successor_of(&self, voter: &Voter) -> Option<NodeId> {
        let has_name = |it: &&MemberInfo| it.meta.as_ref().is_some_and(|it| it.name == voter.name);
        let namesakes = self.view.table.members.iter().filter(has_name);
        let mut nodes = namesakes.map(|member| member.identity.node);
        nodes.find(|node| *node != voter.node && self.is_present(*node))
    }

    /// Returns whether the status of any present node satisfies `test`.
    pub(crate) fn any(&self, test: impl Fn(&RosterStatus) -> bool) -> bool {
        self.present.values().any(|it| test(&it.status))
    }

    /// Returns whether a present node is loading its snapshot, and makes progress.
    pub(crate) fn has_loading_node(&self) -> bool {
        self.any(|status| status.load == Load::Running)
    }

    /// Returns the slots of which no present node has a current copy.
    pub(crate) fn orphans(&self) -> SlotSet {
        let mut orphans = SlotSet::full();
        self.present.values().for_each(|it| orphans.subtract(&it.report.in_sync));
        orphans
    }

    /// Returns whether the cluster restarts: no present node has copies with which it has run.
    pub(crate) fn is_restart(&self) -> bool {
        self.present.values().all(|it| it.status.is_sealed || it.report.in_sync.is_empty())
    }

    /// Returns whether the cluster restarts, and a present node has the snapshot of its stop.
    pub(crate) fn is_restart_with_snapshots(&self) -> bool {
        let predates_roster = !self.roster().id.exists();
        let has_snapshot = |it: &Attendee| {
            it.status.is_sealed
                || predates_roster
                    && (it.status.load != Load::Done || !it.report.old_copies.is_empty())
        };
        self.is_restart() && self.present.values().any(has_snapshot)
    }
}
