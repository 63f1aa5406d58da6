//! Examples of the rules, as one node sees them.

mod fleet;
mod model;

use chickadee_base::golden::Golden;
use chickadee_base::types::{Generation, WallMillis};

use super::voters::MemberStatus;
use super::*;

const ACTIVE: MemberStatus =
    MemberStatus { phase: Phase::Active, state: MemberState::Alive, is_placed: true };

/// A side that has excluded nobody, and has accepted no write.
const UNAWARE: OwnSide =
    OwnSide { was_suspended: false, severity: None, duration: Duration::ZERO, has_written: false };

fn ids(nodes: &[u128]) -> BTreeSet<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

/// A node and its knowledge.
struct Subject {
    quorum_state: QuorumState,
    census: Census,
    /// The report of each peer; `None` for one that equals this node's.
    peers: Option<VoterReport>,
    /// The generation at which each peer has started.
    generation: Generation,
    now: Instant,
}

impl Subject {
    fn starting(me: u128, members: u128, stored: &[u128], policy: MinorityPolicy) -> Self {
        let now = Instant::default();
        let census = Census {
            members: (0..members).map(|node| (NodeId(node), ACTIVE)).collect(),
            policy,
            is_recovering: false,
            is_fenced: false,
            wall: WallMillis(0),
        };
        let quorum_state = QuorumState::new(NodeId(me), &ids(stored), 0);
        Self { quorum_state, census, peers: None, generation: Generation(1), now }
    }

    fn among(me: u128, members: u128, policy: MinorityPolicy) -> Self {
        let mut node = Self::starting(me, members, &[], policy);
        let others: Vec<u128> = (0..members).filter(|other| *other != me).collect();
        for _ in 0..2 {
            assert_eq!(node.round(&others, &[]), Some(Quorum::Majority));
        }
        node
    }

    fn report(&self) -> VoterReport {
        self.quorum_state.report(|node| !self.census.is_gone(node))
    }

    fn round(&mut self, present: &[u128], silent: &[u128]) -> Option<Quorum> {
        self.now = Instant::from_origin(self.now.since_origin() + Duration::from_secs(1));
        let report = self.peers.clone().unwrap_or_else(|| self.report());
        let attendance = Attendance {
            present: present.iter().map(|node| (NodeId(*node), self.generation)).collect(),
            reports: present.iter().map(|node| (NodeId(*node), report.clone())).collect(),
            silent: ids(silent),
            ..Attendance::default()
        };
        let tally = self.quorum_state.count(&self.census, &attendance, self.now)?;
        self.quorum_state.handle_tally(&self.census, &attendance, tally, self.now);
        Some(self.quorum_state.tally().quorum)
    }

    fn member(&mut self, node: u128) -> &mut MemberStatus {
        self.census.members.entry(NodeId(node)).or_insert(ACTIVE)
    }

    fn write_off(&mut self, nodes: &[u128]) {
        for node in nodes {
            self.member(*node).state = MemberState::Dead;
            self.member(*node).is_placed = false;
        }
    }

    /// Delivers an old notice that `by` have removed this node. Returns whether it yields.
    fn yields_to(&mut self, by: &[u128]) -> bool {
        self.yields_to_notice(by, Duration::ZERO)
    }

    /// Like `yields_to`, for a rebuttal.
    fn is_rebutted_by(&mut self, by: &[u128]) -> bool {
        self.yields_to_notice(by, ABSENCE_MAX)
    }

    fn yields_to_notice(&mut self, by: &[u128], extra_age: Duration) -> bool {
        let duration = Duration::from_millis(1_500);
        let age = duration + extra_age;
        let notice = ExclusionNotice { age, duration, severity: Severity::Removed, by: ids(by) };
        let context = NoticeContext {
            own_side: UNAWARE,
            sender: NodeId(by[0]),
            is_fenced: false,
            has_copies: true,
        };
        self.quorum_state.handle_exclusion(&notice, context, self.now);
        matches!(self.quorum_state.state(), ServiceState::Yielding(_))
    }
}

#[test]
fn the_digest_of_the_voters_stays() {
    let mut voters = Voters::new(NodeId(2), 300);
    voters.add_stored(&ids(&[1, 3]));
    let mut golden = Golden::open("voters");
    golden.check("digest", &voters.report(|_| true).digest.to_be_bytes());
    golden.finish();
}

#[test]
fn a_cut_off_node_serves_only_once_the_others_are_dead() {
    for (policy, last) in
        [(MinorityPolicy::Serve, Quorum::Survivors), (MinorityPolicy::Refuse, Quorum::Lost)]
    {
        let mut node = Subject::among(0, 3, policy);
        assert_eq!(node.round(&[], &[1]), None, "the third node may be late");
        assert_eq!(node.round(&[], &[1, 2]), Some(Quorum::Lost));
        node.write_off(&[1]);
        assert_eq!(node.round(&[], &[2]), Some(Quorum::Lost));
        node.write_off(&[2]);
        assert_eq!([node.round(&[], &[]), node.round(&[], &[])], [Some(last); 2]);
        assert!(node.yields_to(&[1, 2]));
    }
}

#[test]
fn the_half_with_the_lowest_id_continues_unless_there_are_two_voters() {
    for policy in [MinorityPolicy::Serve, MinorityPolicy::Refuse] {
        assert_eq!(Subject::among(1, 4, policy).round(&[0], &[2, 3]), Some(Quorum::Majority));
        let mut node = Subject::among(2, 4, policy);
        assert_eq!(node.round(&[3], &[0, 1]), Some(Quorum::Lost));
        node.member(0).state = MemberState::Left;
        assert_eq!(node.round(&[3], &[1]), Some(Quorum::Majority), "one is forgotten");
    }
    for me in [0, 1] {
        let mut node = Subject::among(me, 2, MinorityPolicy::Serve);
        assert_eq!(node.round(&[], &[1 - me]), Some(Quorum::Half));
    }
}

#[test]
fn a_restarted_node_breaks_a_tie_only_once_it_has_been_in_a_majority() {
    let mut peer = Subject::among(0, 4, MinorityPolicy::Refuse);
    let mut restarted = Subject::starting(3, 4, &[0, 1, 2], MinorityPolicy::Refuse);
    restarted.peers = Some(peer.report());
    peer.generation = Generation(2);
    for (mut node, other) in [(peer, 3), (restarted, 0)] {
        assert_eq!(node.round(&[other], &[1, 2]), Some(Quorum::Lost));
        assert_eq!(node.round(&[other, 1], &[2]), Some(Quorum::Majority));
        assert_eq!(node.round(&[other], &[1, 2]), Some(Quorum::Majority));
    }
}

#[test]
fn crashes_that_a_majority_has_survived_do_not_add_up() {
    let mut node = Subject::among(0, 5, MinorityPolicy::Refuse);
    node.write_off(&[3, 4]);
    assert_eq!(node.round(&[1, 2], &[]), Some(Quorum::Majority));
    assert_eq!(node.round(&[1], &[2]), Some(Quorum::Majority));
    assert!(!node.yields_to(&[3, 4]));
}

#[test]
fn an_orderly_stop_neither_ends_a_majority_nor_makes_one() {
    for (nodes, silent, quorum) in
        [(2, &[][..], Quorum::Majority), (3, &[0], Quorum::Majority), (4, &[0, 1], Quorum::Lost)]
    {
        let mut node = Subject::among(nodes - 1, nodes, MinorityPolicy::Refuse);
        assert_eq!(node.round(&[nodes - 2], silent), Some(quorum));
        node.member(nodes - 2).phase = Phase::Paused;
        assert_eq!(node.round(&[], silent), Some(quorum));
    }
}

#[test]
fn a_new_node_counts_the_absent_voters_that_its_peers_count() {
    for (stored, quorum) in [(&[2, 3, 4][..], Quorum::Lost), (&[], Quorum::Majority)] {
        let mut node = Subject::starting(0, 2, &[], MinorityPolicy::Refuse);
        node.write_off(&[2, 3]);
        node.peers = Some(Subject::starting(1, 2, stored, MinorityPolicy::Refuse).report());
        assert_eq!(node.round(&[1], &[]), Some(quorum));
    }
}

#[test]
fn a_node_that_has_stopped_and_left_the_ring_is_missed_by_nobody() {
    let mut peer = Subject::among(1, 5, MinorityPolicy::Refuse);
    (2..5).for_each(|node| peer.member(node).phase = Phase::Paused);
    peer.write_off(&[2, 3, 4]);
    peer.round(&[0], &[]);
    let mut node = Subject::starting(0, 2, &[1, 2, 3, 4], MinorityPolicy::Refuse);
    node.peers = Some(peer.report());
    assert_eq!(node.round(&[1], &[]), Some(Quorum::Majority));
    assert!(node.quorum_state.voters().others().eq([NodeId(1)]));
}

#[test]
fn a_minority_that_has_grown_yields_unless_the_others_were_forgotten() {
    for forgets in [false, true] {
        let mut node = Subject::among(0, 3, MinorityPolicy::Serve);
        node.write_off(&[1, 2]);
        node.member(3);
        assert_eq!(node.round(&[3], &[]), Some(Quorum::Survivors), "a new half breaks no tie");
        node.member(4);
        if forgets {
            node.member(1).state = MemberState::Left;
        }
        assert_eq!(node.round(&[3, 4], &[]), Some(Quorum::Majority));
        // The challenger leaves the decision to the original majority.
        let severity = Some(if forgets { Severity::Forgotten } else { Severity::Removed });
        let own = OwnSide { severity, duration: Duration::from_secs(1), ..UNAWARE };
        assert_eq!(node.contests(&[1, 2], Severity::Removed, own), (None, false));
        assert_eq!(node.is_rebutted_by(&[1, 2]), !forgets);
        let mut effects = std::iter::from_fn(|| node.quorum_state.poll_effect());
        assert_eq!(effects.any(|it| matches!(it, QuorumEffect::ReportMerge(_))), forgets);
    }
}

#[test]
fn a_minority_knows_its_rivals_although_a_new_node_has_dropped_them_first() {
    for policy in [MinorityPolicy::Serve, MinorityPolicy::Refuse] {
        let mut node = Subject::among(0, 3, policy);
        node.write_off(&[1, 2]);
        assert_ne!(node.round(&[], &[]), Some(Quorum::Majority));
        node.member(3);
        node.member(4);
        node.peers = Some(VoterReport { revision: 1, ..VoterReport::default() });
        assert_eq!(node.round(&[3, 4], &[]), Some(Quorum::Majority));
        assert!(node.is_rebutted_by(&[1, 2]));
    }
}

impl Subject {
    /// Delivers the notice of a second majority that has been apart for a minute. Returns the
    /// defeat, and whether this node sends a rebuttal.
    fn contests(
        &mut self,
        by: &[u128],
        severity: Severity,
        own: OwnSide,
    ) -> (Option<DefeatKind>, bool) {
        let duration = Duration::from_mins(1);
        let notice = ExclusionNotice { age: duration, duration, severity, by: ids(by) };
        let context = NoticeContext {
            sender: NodeId(by[0]),
            is_fenced: false,
            has_copies: true,
            own_side: own,
        };
        self.quorum_state.handle_exclusion(&notice, context, self.now);
        let defeat = match self.quorum_state.state() {
            ServiceState::Yielding(defeat) => Some(defeat.kind),
            _ => None,
        };
        (defeat, self.quorum_state.rebuttal(&notice, context, self.now).is_some())
    }
}

#[test]
fn the_original_majority_prevails_only_if_it_has_served_all_along() {
    for (severity, seconds, has_written, defeat) in [
        (Severity::Removed, 70, true, None),
        (Severity::Removed, 70, false, Some(DefeatKind::Rival)),
        (Severity::Removed, 2, true, Some(DefeatKind::Rival)),
        // This node has restarted, and was not suspended.
        (Severity::Removed, 10, true, None),
        (Severity::Forgotten, 70, true, Some(DefeatKind::Forgotten)),
    ] {
        let mut node = Subject::among(0, 3, MinorityPolicy::Serve);
        assert_eq!(node.round(&[1], &[2]), Some(Quorum::Majority));
        let own = OwnSide {
            was_suspended: seconds == 2,
            severity: Some(Severity::Outvoted),
            duration: Duration::from_secs(seconds),
            has_written,
        };
        assert_eq!(node.contests(&[2, 3, 4], severity, own), (defeat, defeat.is_none()));
    }
}

#[test]
fn sides_merge_once_a_minority_has_given_up_the_absent_voters() {
    let mut node = Subject::starting(0, 1, &[1, 2], MinorityPolicy::Serve);
    assert_eq!(node.round(&[], &[]), Some(Quorum::Survivors));
    node.now = Instant::from_origin(node.now.since_origin() + ABSENCE_MAX);
    assert_eq!(node.round(&[], &[]), Some(Quorum::Majority));
    assert!(!node.is_rebutted_by(&[1, 2]));
    let mut effects = std::iter::from_fn(|| node.quorum_state.poll_effect());
    assert!(effects.any(|it| matches!(it, QuorumEffect::ReportMerge(_))));
}

#[test]
fn a_merge_after_a_day_reports_the_writes_of_an_earlier_process_too() {
    let mut node = Subject::starting(0, 1, &[1, 2], MinorityPolicy::Serve);
    assert_eq!(node.round(&[], &[]), Some(Quorum::Survivors));
    node.now = Instant::from_origin(node.now.since_origin() + ABSENCE_MAX);
    assert_eq!(node.round(&[], &[]), Some(Quorum::Majority));
    let uptime = node.now.since_origin();
    node.quorum_state.handle_unknown_member(NodeId(1), uptime);
    let mut effects = std::iter::from_fn(|| node.quorum_state.poll_effect());
    assert!(effects.any(|it| matches!(it, QuorumEffect::ReportMerge(period) if period > uptime)));
}

#[test]
fn a_node_that_is_cut_off_yields_only_for_a_day() {
    let hour = Duration::from_hours(1);
    for (absence, yields) in [(23 * hour, true), (25 * hour, false)] {
        let mut node = Subject::among(0, 3, MinorityPolicy::Serve);
        node.write_off(&[1, 2]);
        assert_eq!(node.round(&[], &[]), Some(Quorum::Survivors));
        node.census.members.retain(|member, _| *member == NodeId(0));
        node.now = Instant::from_origin(node.now.since_origin() + absence);
        let quorum = if yields { Quorum::Survivors } else { Quorum::Majority };
        assert_eq!(node.round(&[], &[]), Some(quorum));
        assert_eq!(node.yields_to(&[1, 2]), yields);
    }
}

#[test]
fn the_winner_rebuts_the_rest_of_a_side_after_readmitting_its_first_node() {
    let mut node = Subject::among(0, 3, MinorityPolicy::Serve);
    assert_eq!(node.round(&[1], &[2]), Some(Quorum::Majority));
    assert_eq!(node.contests(&[2, 3, 4], Severity::Removed, UNAWARE), (None, true));
}

#[test]
fn a_suspended_majority_yields_before_it_has_excluded_anybody() {
    let mut node = Subject::among(0, 3, MinorityPolicy::Serve);
    assert_eq!(node.round(&[1, 2], &[]), Some(Quorum::Majority));
    // The first round after the suspension finds only its companion.
    assert_eq!(node.round(&[1], &[2]), Some(Quorum::Majority));
    let own = OwnSide { was_suspended: true, ..UNAWARE };
    assert_eq!(node.contests(&[2, 3, 4], Severity::Removed, own), (Some(DefeatKind::Rival), false));
}

#[test]
fn an_idle_cluster_rebuts_nodes_that_it_has_long_forgotten() {
    let mut node = Subject::among(0, 3, MinorityPolicy::Serve);
    assert_eq!(node.contests(&[7, 8], Severity::Removed, UNAWARE), (None, true));
}

#[test]
fn hosts_that_boot_together_do_not_rebut_the_node_that_has_served() {
    let mut node = Subject::among(0, 3, MinorityPolicy::Serve);
    assert_eq!(node.round(&[1], &[2]), Some(Quorum::Majority));
    let duration = Duration::from_mins(1);
    let notice =
        ExclusionNotice { age: duration, duration, severity: Severity::Outvoted, by: ids(&[2]) };
    for has_copies in [false, true] {
        let context =
            NoticeContext { sender: NodeId(2), is_fenced: false, has_copies, own_side: UNAWARE };
        assert_eq!(node.quorum_state.rebuttal(&notice, context, node.now).is_some(), has_copies);
    }
}
