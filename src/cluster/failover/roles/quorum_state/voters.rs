//! The *voters*: the nodes that make up the cluster. The node file stores them.
//!
//! A member becomes a voter when it enters the ring. It ceases to be one when it leaves, or is off
//! the ring after an orderly stop. No node can tell a dead voter from one behind a split, so only a
//! majority drops a silent one, once that is off the ring.
//!
//! The member table shows the voters on the ring. For the others, a node follows the peer whose set
//! has the highest *revision*, which is the time at which a majority last reduced it.
//!
//! Each report describes its node's voters, and a half breaks a tie only with a set that a majority
//! has agreed on, and only with processes that have been in a majority. Of two voters, both
//! continue.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::types::{Generation, MemberState, NodeId, Phase, Quorum, WallMillis};
use chickadee_peer::wire::split::{Voter, VoterReport};
use chickadee_system::config::MinorityPolicy;
use xxhash_rust::xxh3::Xxh3Default;

/// The part of a member's record that decides on its vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct MemberStatus {
    pub(crate) phase: Phase,
    pub(crate) state: MemberState,
    pub(crate) is_placed: bool,
}

impl MemberStatus {
    pub(super) const fn is_gone(self) -> bool {
        matches!(self.state, MemberState::Dead | MemberState::Left)
    }
}

/// The state of the node and of its member table in one round.
#[derive(Clone, Debug)]
pub(crate) struct Census {
    /// All members, this node included.
    pub(crate) members: BTreeMap<NodeId, MemberStatus>,
    pub(crate) policy: MinorityPolicy,
    /// Whether a slot lacks its primary, or this node has not confirmed its snapshot or its empty
    /// start. An absent voter may then have the only current copy.
    pub(crate) is_recovering: bool,
    pub(crate) is_fenced: bool,
    pub(crate) wall: WallMillis,
}

impl Census {
    pub(super) fn is_gone(&self, node: NodeId) -> bool {
        self.members.get(&node).is_none_or(|it| it.is_gone())
    }

    /// Returns whether a node is gone and off the ring, or is not in the member table.
    fn is_written_off(&self, node: NodeId) -> bool {
        self.members.get(&node).is_none_or(|it| it.is_gone() && !it.is_placed)
    }
}

/// The members' reactions to one round.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attendance {
    /// The members that answered, with the generations at which their processes started.
    pub(crate) present: BTreeMap<NodeId, Generation>,
    /// The voters as those members know them.
    pub(crate) reports: BTreeMap<NodeId, VoterReport>,
    /// The members that answered no ping.
    pub(crate) silent: BTreeSet<NodeId>,
    /// The members that are dead or unknown here, but alive for a member that answered.
    pub(crate) alive_elsewhere: BTreeSet<NodeId>,
    /// Whether a member refused to report, because it has excluded this node.
    pub(crate) is_refused: bool,
}

/// A count of the voters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Tally {
    /// The result. The half with the tie-breaker counts as a majority.
    pub(crate) quorum: Quorum,
    pub(crate) voters: usize,
    pub(crate) silent: BTreeSet<NodeId>,
}

/// The voters as one node knows them. In each round, call `update` and `count`, and then `confirm`
/// if the node has a majority.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Voters {
    me: NodeId,
    nodes: BTreeMap<NodeId, Voter>,
    revision: u64,
    /// Whether the set has shrunk since it got its revision.
    has_shrunk: bool,
    /// The digest of the set, if all voters of a majority are known to have it. A half that has
    /// changed its set may not break a tie, because the other may be a majority of the old one.
    agreed: Option<u64>,
    /// The process of each voter that has last been in a majority with this one. A later process
    /// may not break a tie: after its orderly stop, the other half is a majority of the rest.
    processes: BTreeMap<NodeId, Generation>,
}

impl Voters {
    pub(super) const fn new(me: NodeId, revision: u64) -> Self {
        Self {
            me,
            nodes: BTreeMap::new(),
            revision,
            has_shrunk: false,
            agreed: None,
            processes: BTreeMap::new(),
        }
    }

    /// Adds the voters of an earlier run, and this node with them.
    pub(super) fn add_stored(&mut self, others: &BTreeSet<NodeId>) {
        for node in others.iter().chain(others.first().map(|_| &self.me)) {
            self.nodes.entry(*node).or_insert(Voter::Counted);
        }
    }

    pub(crate) const fn revision(&self) -> u64 {
        self.revision
    }

    /// Iterates over the voters other than this node.
    pub(crate) fn others(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied().filter(|node| *node != self.me)
    }

    pub(crate) fn counted(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().filter(|(_, voter)| **voter == Voter::Counted).map(|(node, _)| *node)
    }

    /// Returns whether a tie is possible, and this node could not break it yet.
    pub(super) fn lacks_agreement(&self) -> bool {
        let voters = self.counted().count();
        voters > 2 && voters.is_multiple_of(2) && self.agreed.is_none()
    }

    fn digest(&self) -> u64 {
        let mut digest = Xxh3Default::new();
        digest.update(&self.revision.to_le_bytes());
        self.counted().for_each(|node| digest.update(&node.0.to_le_bytes()));
        digest.digest()
    }

    /// Describes the set to a peer. `is_evident` selects the live members on the ring.
    pub(super) fn report(&self, is_evident: impl Fn(NodeId) -> bool) -> VoterReport {
        let digest = self.digest();
        let absent = self.nodes.iter().filter(|(node, _)| !is_evident(**node));
        VoterReport {
            revision: self.revision,
            digest,
            is_agreed: self.agreed == Some(digest),
            absent: absent.map(|(node, voter)| (*node, *voter)).collect(),
            rivals: BTreeMap::new(),
        }
    }

    /// Applies the reports and the member table. `last` is the count in effect.
    pub(super) fn update(&mut self, census: &Census, attendance: &Attendance, last: &Tally) {
        let before: Vec<NodeId> = self.counted().collect();
        let newest = attendance.reports.values().map(|report| report.revision).max();
        for report in attendance.reports.values().filter(|it| Some(it.revision) == newest) {
            self.follow(report, census, attendance);
        }
        for (node, member) in &census.members {
            match self.next_state(*node, *member, attendance) {
                Some(voter) => self.nodes.extend([(*node, voter)]),
                None => self.has_shrunk |= self.nodes.remove(node).is_some(),
            }
        }
        // An orderly stop must not end a majority.
        let is_counted = |node: &NodeId| self.nodes.get(node) == Some(&Voter::Counted);
        let has_stopped = |node: &NodeId| !is_counted(node) && !last.silent.contains(node);
        let silent = last.silent.iter().filter(|node| is_counted(node)).count();
        if last.quorum == Quorum::Majority
            && before.iter().any(has_stopped)
            && silent * 2 >= self.counted().count()
        {
            self.discount(|it| last.silent.contains(&it) && !attendance.present.contains_key(&it));
        }
        let digest = self.digest();
        let is_agreed = self.agreed == Some(digest)
            || attendance.reports.values().any(|it| it.is_agreed && it.digest == digest);
        self.agreed = is_agreed.then_some(digest);
    }

    fn follow(&mut self, report: &VoterReport, census: &Census, attendance: &Attendance) {
        if report.revision < self.revision {
            return;
        }
        if report.revision > self.revision {
            self.revision = report.revision;
            self.nodes.retain(|node, _| {
                !census.is_written_off(*node)
                    || report.absent.contains_key(node)
                    || attendance.alive_elsewhere.contains(node)
            });
        }
        for (node, theirs) in report.absent.iter().filter(|(node, _)| census.is_gone(**node)) {
            let own = self.nodes.entry(*node).or_insert(*theirs);
            if *theirs == Voter::Discounted {
                *own = Voter::Discounted;
            }
        }
    }

    /// Returns the state of a member after this round; `None` if it is no voter.
    fn next_state(
        &self,
        node: NodeId,
        member: MemberStatus,
        attendance: &Attendance,
    ) -> Option<Voter> {
        let known = self.nodes.get(&node).copied();
        match member.phase {
            // A stopping node counts itself, because it still has roles.
            Phase::Paused | Phase::Leaving if node == self.me => Some(Voter::Counted),
            _ if member.state == MemberState::Left => None,
            Phase::Leaving => None,
            Phase::Paused => member.is_placed.then_some(Voter::Stopped),
            Phase::Joining if known.is_none() => None,
            _ if node == self.me || attendance.present.contains_key(&node) => Some(Voter::Counted),
            _ if known == Some(Voter::Discounted) => known,
            _ => (known.is_some() || member.is_placed).then_some(Voter::Counted),
        }
    }

    /// Returns whether a majority has confirmed this set, and the processes that have answered.
    fn is_unchanged(&self, attendance: &Attendance) -> bool {
        let is_confirmed = |node| {
            attendance.present.get(&node).is_none_or(|it| self.processes.get(&node) == Some(it))
        };
        self.agreed.is_some() && self.counted().all(is_confirmed)
    }

    /// Counts a round. Returns `None` if the result depends on voters that are merely late.
    pub(super) fn count(&self, census: &Census, attendance: &Attendance) -> Option<Tally> {
        let is_present = |node: &NodeId| *node == self.me || attendance.present.contains_key(node);
        let is_silent = |node: &NodeId| {
            !is_present(node) && (census.is_gone(*node) || attendance.silent.contains(node))
        };
        let silent: BTreeSet<NodeId> = self.counted().filter(is_silent).collect();
        let voters = self.counted().count();
        let present = self.counted().filter(is_present).count();
        if present * 2 > voters || voters == 0 {
            return Some(Tally { quorum: Quorum::Majority, voters, silent });
        }
        let is_tie = silent.len() * 2 == voters;
        let breaks_ties = voters > 2;
        // The others no longer count a stopping node, so for them there is no tie.
        let own = census.members.get(&self.me).map(|own| own.phase);
        let has_tie_breaker = !matches!(own, Some(Phase::Paused | Phase::Leaving))
            && self.counted().next().is_some_and(|first| !silent.contains(&first));
        let quorum = if silent.len() * 2 < voters {
            return None;
        } else if is_tie && breaks_ties && has_tie_breaker && self.is_unchanged(attendance) {
            Quorum::Majority
        } else if census.policy == MinorityPolicy::Refuse {
            Quorum::Lost
        } else if is_tie && !breaks_ties {
            Quorum::Half
        } else if silent.iter().all(|node| census.is_gone(*node)) {
            Quorum::Survivors
        } else {
            Quorum::Lost
        };
        let is_certain = quorum == Quorum::Lost || present + silent.len() == voters;
        is_certain.then_some(Tally { quorum, voters, silent })
    }

    /// Acts for a majority: drops the voters that are off the ring, so that crashes do not add up
    /// over time, and notes whether the others have the same set.
    pub(super) fn confirm(&mut self, census: &Census, attendance: &Attendance) {
        let before = self.nodes.len();
        self.nodes.retain(|node, _| {
            census.is_recovering
                || !census.is_written_off(*node)
                || attendance.alive_elsewhere.contains(node)
        });
        if std::mem::take(&mut self.has_shrunk) || self.nodes.len() < before {
            self.revision = self.revision.saturating_add(1).max(census.wall.0);
        }
        self.processes.extend(&attendance.present);
        self.processes.retain(|node, _| self.nodes.contains_key(node));
        let digest = self.digest();
        let mut reports = self.counted().filter_map(|node| attendance.reports.get(&node));
        let is_agreed = self.agreed == Some(digest) || reports.all(|it| it.digest == digest);
        drop(reports);
        self.agreed = is_agreed.then_some(digest);
    }

    /// Stops counting the selected voters until they answer again. Returns those that did count.
    pub(super) fn discount(&mut self, is_selected: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let selected: Vec<NodeId> = self.counted().filter(|node| is_selected(*node)).collect();
        self.nodes.extend(selected.iter().map(|node| (*node, Voter::Discounted)));
        self.has_shrunk |= !selected.is_empty();
        selected
    }
}
