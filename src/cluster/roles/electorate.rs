//! Counts the members that answer this node. Does no I/O.
//!
//! The *voters* are the members that are meant to serve: those that are active or returning. A node
//! cannot tell a dead voter from one behind a split, so only a node with a majority stops counting
//! a silent one:
//!
//! - when that voter is off the ring, so that crashes do not add up over time;
//! - when the orderly stop of another voter would otherwise end the majority.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chickadee_base::config::MinorityPolicy;
use chickadee_base::types::{Generation, Instant, MemberState, NodeId, Phase, Quorum};
use chickadee_peer::membership::service::{MemberInfo, MemberTable};
use chickadee_peer::wire::split::Severity;

/// The age from which a majority prevails over every absent member. The parts of a cluster find
/// each other within this time after a split.
const MAJORITY_ESTABLISHED: Duration = Duration::from_secs(20);

/// The members' reactions to one round.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attendance {
    /// The members that answered, with the generations at which their processes started.
    pub(crate) present: BTreeMap<NodeId, Generation>,
    /// The members that answered no ping.
    pub(crate) silent: BTreeSet<NodeId>,
    /// The members that are dead or unknown here, but alive for a member that answered.
    pub(crate) alive_elsewhere: BTreeSet<NodeId>,
    /// Whether a member refused to report, because it has excluded this node.
    pub(crate) is_refused: bool,
    /// Whether all active members that answered are in a minority; `None` if there is none.
    pub(crate) peers_lack_majority: Option<bool>,
}

/// A count of the voters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) quorum: Quorum,
    pub(crate) voters: usize,
    pub(crate) silent: BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Voter {
    Counted,
    /// It was off the ring before this node joined, and counts only if the peers are a minority.
    Inherited,
    /// It is not counted until it answers again.
    Discounted,
}

/// The voters as one node knows them. Call `count` for each round, and `adopt` with a result that
/// takes effect.
#[derive(Debug, Default)]
pub(crate) struct Electorate {
    voters: BTreeMap<NodeId, Voter>,
    last: Tally,
    has_had_majority: bool,
    /// When this node last gained or lost the majority.
    since: Option<Instant>,
    /// The members that have answered since this node last had a ring without a majority. On such a
    /// ring, slots start empty although absent members have their data.
    acquainted: BTreeSet<NodeId>,
}

impl Electorate {
    pub(crate) const fn last(&self) -> &Tally {
        &self.last
    }

    /// Returns for how long this node has had its majority, or has lacked it.
    pub(crate) fn age(&self, now: Instant) -> Duration {
        now.saturating_since(self.since.unwrap_or(now))
    }

    /// Counts a round. Returns `None` if the result depends on voters that are merely late.
    pub(crate) fn count(
        &mut self,
        table: &MemberTable,
        attendance: &Attendance,
        policy: MinorityPolicy,
    ) -> Option<Tally> {
        let has_stopped = |member: &MemberInfo| {
            !votes(table, member) && self.voters.contains_key(&member.identity.node)
        };
        let one_has_stopped = table.members.iter().any(has_stopped);
        self.update_voters(table, attendance);
        if one_has_stopped
            && self.last.quorum == Quorum::Majority
            && self.last.silent.len() * 2 >= self.counted().count()
        {
            self.discount(|node| !attendance.present.contains_key(&node));
        }

        let is_gone = |node: &NodeId| table.get(*node).is_none_or(MemberInfo::is_gone);
        let is_present = |node: &NodeId| *node == table.me || attendance.present.contains_key(node);
        let is_silent = |node: &NodeId| {
            !is_present(node) && (is_gone(node) || attendance.silent.contains(node))
        };
        let silent: BTreeSet<NodeId> = self.counted().filter(is_silent).collect();
        let voters = self.counted().count();
        let present = self.counted().filter(is_present).count();
        let quorum = if present * 2 > voters || voters == 0 {
            Quorum::Majority
        } else if silent.len() * 2 < voters {
            return None;
        } else if policy == MinorityPolicy::Refuse {
            Quorum::Lost
        } else if silent.len() * 2 == voters {
            Quorum::Half
        } else if silent.iter().all(is_gone) {
            Quorum::Survivors
        } else {
            Quorum::Lost
        };
        let is_certain =
            matches!(quorum, Quorum::Majority | Quorum::Lost) || present + silent.len() == voters;
        is_certain.then_some(Tally { quorum, voters, silent })
    }

    /// Makes a count the current one.
    pub(crate) fn adopt(
        &mut self,
        table: &MemberTable,
        attendance: &Attendance,
        tally: Tally,
        now: Instant,
    ) {
        let has_majority = tally.quorum == Quorum::Majority;
        if self.since.is_none() || has_majority != (self.last.quorum == Quorum::Majority) {
            self.since = Some(now);
        }
        self.last = tally;
        self.has_had_majority |= has_majority;
        let is_off_ring = |node: NodeId| table.get(node).is_some_and(is_written_off);
        if has_majority {
            self.discount(|node| is_off_ring(node) && !attendance.alive_elsewhere.contains(&node));
        } else if self.last.quorum != Quorum::Lost
            && self.last.silent.iter().copied().any(is_off_ring)
        {
            self.acquainted.clear();
        }
        self.acquainted.retain(|node| table.get(*node).is_some());
        self.acquainted.extend(attendance.present.keys());
    }

    /// Returns the severity with which this node excludes a member under `quorum`.
    pub(crate) fn severity(&self, member: &MemberInfo, quorum: Quorum, now: Instant) -> Severity {
        let is_established =
            self.last.quorum == Quorum::Majority && self.age(now) >= MAJORITY_ESTABLISHED;
        if quorum != Quorum::Majority
            || !(is_established || self.acquainted.contains(&member.identity.node))
        {
            Severity::Bypassed
        } else if is_written_off(member) {
            Severity::Removed
        } else {
            Severity::Outvoted
        }
    }

    fn counted(&self) -> impl Iterator<Item = NodeId> {
        self.voters.iter().filter(|(_, voter)| **voter == Voter::Counted).map(|(node, _)| *node)
    }

    /// Stops counting the selected ones among the silent voters of the last count.
    fn discount(&mut self, is_selected: impl Fn(NodeId) -> bool) {
        for node in self.last.silent.extract_if(.., |node| is_selected(*node)) {
            self.voters.entry(node).and_modify(|voter| *voter = Voter::Discounted);
        }
    }

    fn update_voters(&mut self, table: &MemberTable, attendance: &Attendance) {
        let next = |member: &MemberInfo| match self.voters.get(&member.identity.node) {
            _ if attendance.present.contains_key(&member.identity.node) => Voter::Counted,
            None | Some(Voter::Inherited) if is_written_off(member) => {
                match attendance.peers_lack_majority {
                    None => Voter::Inherited,
                    Some(true) => Voter::Counted,
                    Some(false) => Voter::Discounted,
                }
            }
            Some(Voter::Discounted) => Voter::Discounted,
            // This node has joined a majority that had stopped counting the member.
            Some(Voter::Counted)
                if !self.has_had_majority
                    && is_written_off(member)
                    && attendance.peers_lack_majority == Some(false) =>
            {
                Voter::Discounted
            }
            None | Some(Voter::Counted | Voter::Inherited) => Voter::Counted,
        };
        let voters = table.members.iter().filter(|member| votes(table, member));
        self.voters = voters.map(|member| (member.identity.node, next(member))).collect();
    }
}

/// Returns whether a member is a voter. A stopping node counts itself, because it still has roles.
pub(crate) fn votes(table: &MemberTable, member: &MemberInfo) -> bool {
    match member.identity.phase {
        Phase::Active | Phase::Returning => member.state != MemberState::Left,
        Phase::Paused | Phase::Leaving => member.identity.node == table.me,
        Phase::Joining => false,
    }
}

fn is_written_off(member: &MemberInfo) -> bool {
    member.is_gone() && !member.is_placed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::table_of;

    /// Node 0 and its knowledge.
    struct Observer {
        electorate: Electorate,
        table: MemberTable,
        policy: MinorityPolicy,
        peers_lack_majority: Option<bool>,
    }

    impl Observer {
        fn among(nodes: u128, policy: MinorityPolicy) -> Self {
            let members: Vec<_> = (0..nodes).map(|node| (node, Phase::Active)).collect();
            let mut observer = Self {
                electorate: Electorate::default(),
                table: table_of(NodeId(0), &members),
                policy,
                peers_lack_majority: None,
            };
            assert_eq!(
                observer.round(&(1..nodes).collect::<Vec<_>>(), &[]),
                Some(Quorum::Majority)
            );
            observer
        }

        fn round(&mut self, present: &[u128], silent: &[u128]) -> Option<Quorum> {
            let attendance = Attendance {
                present: present.iter().map(|node| (NodeId(*node), Generation(1))).collect(),
                silent: silent.iter().copied().map(NodeId).collect(),
                peers_lack_majority: self.peers_lack_majority,
                ..Attendance::default()
            };
            let tally = self.electorate.count(&self.table, &attendance, self.policy)?;
            self.electorate.adopt(&self.table, &attendance, tally, Instant::default());
            Some(self.electorate.last().quorum)
        }

        fn write_off(&mut self, nodes: &[usize]) {
            for node in nodes {
                self.table.members[*node].state = MemberState::Dead;
                self.table.members[*node].removed = true;
            }
        }

        fn severity(&self, node: usize, after: Duration) -> Severity {
            self.electorate.severity(
                &self.table.members[node],
                self.electorate.last().quorum,
                Instant::default() + after,
            )
        }
    }

    #[test]
    fn a_cut_off_node_serves_only_once_the_others_are_dead() {
        for (policy, last) in
            [(MinorityPolicy::Serve, Quorum::Survivors), (MinorityPolicy::Refuse, Quorum::Lost)]
        {
            let mut node = Observer::among(3, policy);
            assert_eq!(node.round(&[], &[1]), None, "the third node may be late");
            assert_eq!(node.round(&[], &[1, 2]), Some(Quorum::Lost));
            node.write_off(&[1]);
            assert_eq!(node.round(&[], &[2]), Some(Quorum::Lost));
            node.write_off(&[2]);
            assert_eq!([node.round(&[], &[]), node.round(&[], &[])], [Some(last); 2]);
        }
    }

    #[test]
    fn half_is_no_majority_until_the_rest_is_forgotten() {
        assert_eq!(Observer::among(2, MinorityPolicy::Serve).round(&[], &[1]), Some(Quorum::Half));
        let mut node = Observer::among(4, MinorityPolicy::Refuse);
        node.write_off(&[2, 3]);
        assert_eq!(node.round(&[1], &[]), Some(Quorum::Lost));
        node.table.members[3].state = MemberState::Left;
        assert_eq!(node.round(&[1], &[]), Some(Quorum::Majority));
    }

    #[test]
    fn crashes_that_a_majority_has_survived_do_not_add_up() {
        let mut node = Observer::among(5, MinorityPolicy::Refuse);
        node.write_off(&[3, 4]);
        assert_eq!(node.round(&[1, 2], &[]), Some(Quorum::Majority));
        assert_eq!(node.round(&[1], &[2]), Some(Quorum::Majority));
        assert_eq!(node.severity(2, Duration::ZERO), Severity::Outvoted);
        assert_eq!(node.severity(3, Duration::ZERO), Severity::Removed);
    }

    #[test]
    fn an_orderly_stop_neither_ends_a_majority_nor_makes_one() {
        for (nodes, silent, quorum) in [
            (2, &[][..], Quorum::Majority),
            (3, &[2], Quorum::Majority),
            (4, &[2, 3], Quorum::Lost),
        ] {
            let mut node = Observer::among(nodes, MinorityPolicy::Refuse);
            assert_eq!(node.round(&[1], silent), Some(quorum));
            node.table.members[1].identity.phase = Phase::Paused;
            assert_eq!(node.round(&[], silent), Some(quorum));
        }
    }

    #[test]
    fn a_new_node_counts_earlier_deaths_only_if_its_peers_do() {
        for (peers_lack_majority, quorum) in [(true, Quorum::Lost), (false, Quorum::Majority)] {
            let mut node = Observer::among(5, MinorityPolicy::Refuse);
            node.electorate = Electorate::default();
            node.write_off(&[2, 3, 4]);
            node.peers_lack_majority = Some(peers_lack_majority);
            assert_eq!(node.round(&[1], &[]), Some(quorum));
        }
    }

    #[test]
    fn a_new_node_follows_a_majority_that_removes_a_member() {
        let mut node = Observer::among(3, MinorityPolicy::Refuse);
        node.electorate = Electorate::default();
        node.table.members[0].identity.phase = Phase::Joining;
        node.peers_lack_majority = Some(false);
        assert_eq!(node.round(&[1], &[2]), Some(Quorum::Lost));
        node.write_off(&[2]);
        assert_eq!(node.round(&[1], &[]), Some(Quorum::Majority));
    }

    #[test]
    fn survivors_that_unite_do_not_prevail_at_once() {
        let mut node = Observer::among(3, MinorityPolicy::Serve);
        node.write_off(&[1, 2]);
        assert_eq!(node.round(&[], &[]), Some(Quorum::Survivors));
        node.table.members[1].state = MemberState::Alive;
        assert_eq!(node.round(&[1], &[]), Some(Quorum::Majority));
        assert_eq!(node.severity(2, Duration::ZERO), Severity::Bypassed);
        assert_eq!(node.severity(2, MAJORITY_ESTABLISHED), Severity::Removed);
    }
}
