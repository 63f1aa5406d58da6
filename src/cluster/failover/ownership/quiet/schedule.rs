//! Decides whether the next round is full or quiet, and which members it asks. Does no I/O and
//! reads no clock.
//!
//! A *full* round asks every member for its slot report, and makes a plan. A *quiet* round normally
//! asks two members, and decides nothing. A node that sees a change or a problem puts an *alarm*
//! into its requests, which returns their receivers to full rounds. Requests may also carry the
//! node's stats.

use std::time::Duration;

use chickadee_base::types::{Instant, NodeId};

use crate::limits::SMALL_CLUSTER;

/// The number of full rounds in a row that must find the cluster settled before quiet rounds begin.
/// A round during which an alarm arrives may count as the first of them. Requiring three ensures
/// that at least two began after the alarm.
const SETTLED_ROUNDS: u32 = 3;
/// The minimum time between two broadcasts of stats in a *large* cluster, one of more than
/// `SMALL_CLUSTER` members. It is shorter than a span (the five seconds of activity that stats
/// summarize), so that every span is sent.
const STATS_INTERVAL: Duration = Duration::from_secs(3);

/// Counters of which at least one changes whenever the input of a plan does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Revisions {
    /// The number of published views.
    pub(super) view: u64,
    /// The revision of this node's slot report.
    pub(super) own_report: u64,
    /// The number of changes in the peers' slot reports.
    pub(super) peer_reports: u64,
    /// The number of under-replicated slots in the last plan.
    pub(super) under_replicated: usize,
}

/// A node's state at the start of a round.
#[derive(Debug)]
pub(super) struct RoundStart<'a> {
    pub(super) now: Instant,
    pub(super) me: NodeId,
    /// The other members that are not gone, in ascending order.
    pub(super) peers: &'a [NodeId],
    /// `None` if the node has a problem that no counter shows, such as an unresponsive member.
    pub(super) revisions: Option<Revisions>,
    /// The number of changes in this node's stats.
    pub(super) stats: u64,
    /// Whether something requested this round.
    pub(super) is_requested: bool,
}

/// The kind of a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RoundKind {
    /// A full round whose requests carry an alarm.
    Alarm,
    /// A full round without an alarm: nothing seems to have changed since the last round.
    Full { sends_stats: bool },
    /// A round that only checks the reports of these members.
    Quiet { asked: Vec<NodeId>, sends_stats: bool },
}

/// The state from which the kind of each round follows.
#[derive(Debug, Default)]
pub(in crate::failover::ownership) struct RoundSchedule {
    /// The revisions at the start of the current round.
    current: Option<Revisions>,
    /// The revisions at the start of the last round, if that round found the cluster settled.
    settled: Option<Revisions>,
    /// The number of settled rounds since the last alarm, up to [`SETTLED_ROUNDS`].
    settled_rounds: u32,
    /// The number of quiet rounds so far. It selects the member whose turn it is.
    turn: usize,
    /// The value of `RoundStart::stats` when this node last sent its stats to all members.
    sent_stats: u64,
    /// The earliest time at which the stats are sent again in a large cluster.
    stats_due: Instant,
}

impl RoundSchedule {
    /// Returns whether the last rounds found the cluster settled, and no alarm has arrived since.
    pub(super) const fn is_quiet(&self) -> bool {
        self.settled_rounds >= SETTLED_ROUNDS
    }

    /// Records a peer's alarm. Returns whether it ends quiet rounds.
    pub(super) const fn handle_alarm(&mut self) -> bool {
        let was_quiet = self.is_quiet();
        self.settled_rounds = 0;
        was_quiet
    }

    /// Returns the kind of the round that begins.
    pub(super) fn begin(&mut self, start: &RoundStart<'_>) -> RoundKind {
        self.current = start.revisions;
        if self.current.is_none() || self.current != self.settled {
            self.settled_rounds = 0;
            return RoundKind::Alarm;
        }
        let is_due = start.peers.len() < SMALL_CLUSTER || start.now >= self.stats_due;
        let sends_stats = is_due && start.stats != self.sent_stats;
        if sends_stats {
            self.sent_stats = start.stats;
            self.stats_due = start.now + STATS_INTERVAL;
        }
        if start.is_requested || !self.is_quiet() {
            return RoundKind::Full { sends_stats };
        }
        let asked = if sends_stats { start.peers.to_vec() } else { self.sample(start) };
        RoundKind::Quiet { asked, sends_stats }
    }

    /// Records the end of a round. `is_settled` says whether all asked members answered, and the
    /// round found no work to do.
    pub(super) fn end(&mut self, is_settled: bool) {
        self.settled = self.current.filter(|_| is_settled);
        let rounds = if self.settled.is_some() { self.settled_rounds + 1 } else { 0 };
        self.settled_rounds = rounds.min(SETTLED_ROUNDS);
    }

    /// Returns this node's successor by id, and one of the other members in turn.
    fn sample(&mut self, start: &RoundStart<'_>) -> Vec<NodeId> {
        let RoundStart { me, peers, .. } = *start;
        if peers.len() <= 2 {
            return peers.to_vec();
        }
        let successor = peers.partition_point(|node| *node < me);
        self.turn = self.turn.wrapping_add(1);
        let other = successor + 1 + self.turn % (peers.len() - 1);
        [successor, other].map(|index| peers[index % peers.len()]).to_vec()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const FULL: RoundKind = RoundKind::Full { sends_stats: false };

    /// Returns the peers of node 5 in a cluster of this size.
    fn peers(nodes: u128) -> Vec<NodeId> {
        (0..nodes).filter(|node| *node != 5).map(NodeId).collect()
    }

    fn start(peers: &[NodeId]) -> RoundStart<'_> {
        RoundStart {
            now: Instant::default(),
            me: NodeId(5),
            peers,
            revisions: Some(Revisions::default()),
            stats: 0,
            is_requested: false,
        }
    }

    fn settled_round(schedule: &mut RoundSchedule, start: &RoundStart<'_>) -> RoundKind {
        let kind = schedule.begin(start);
        schedule.end(true);
        kind
    }

    fn quiet_schedule(start: &RoundStart<'_>) -> RoundSchedule {
        let mut schedule = RoundSchedule::default();
        for expected in [RoundKind::Alarm, FULL, FULL] {
            assert!(!schedule.is_quiet());
            assert_eq!(settled_round(&mut schedule, start), expected);
        }
        assert!(schedule.is_quiet());
        schedule
    }

    #[test]
    fn a_quiet_round_asks_the_successor_and_each_other_member_in_turn() {
        for (nodes, successor) in [(6, 0), (24, 6), (1_000, 6)] {
            let peers = peers(nodes);
            let mut schedule = quiet_schedule(&start(&peers));
            let mut reached = BTreeSet::new();
            for _ in 1..peers.len() {
                let kind = settled_round(&mut schedule, &start(&peers));
                let RoundKind::Quiet { asked, .. } = kind else { panic!("{kind:?}") };
                assert_eq!((asked.len(), asked[0]), (2, NodeId(successor)));
                reached.extend(asked);
            }
            assert_eq!(reached.len(), peers.len());
        }
    }

    #[test]
    fn a_change_or_a_problem_raises_the_alarm() {
        let peers = peers(24);
        let changed = Some(Revisions { own_report: 1, ..Revisions::default() });
        for revisions in [changed, None] {
            let mut schedule = quiet_schedule(&start(&peers));
            let start = RoundStart { revisions, ..start(&peers) };
            assert_eq!(settled_round(&mut schedule, &start), RoundKind::Alarm);
            let next = if revisions.is_some() { FULL } else { RoundKind::Alarm };
            assert_eq!(settled_round(&mut schedule, &start), next);
        }
    }

    #[test]
    fn the_alarm_is_repeated_until_a_round_is_settled() {
        let peers = peers(24);
        let mut schedule = quiet_schedule(&start(&peers));
        schedule.begin(&start(&peers));
        for _ in 0..5 {
            schedule.end(false);
            assert_eq!(schedule.begin(&start(&peers)), RoundKind::Alarm);
        }
    }

    /// If an alarm were passed on, two nodes could keep each other from becoming quiet.
    #[test]
    fn an_alarm_during_a_round_is_followed_by_full_rounds_and_not_passed_on() {
        let peers = peers(24);
        let mut schedule = quiet_schedule(&start(&peers));
        schedule.begin(&start(&peers));
        assert!(schedule.handle_alarm() && !schedule.handle_alarm());
        schedule.end(true);
        for _ in 1..SETTLED_ROUNDS {
            assert_eq!(settled_round(&mut schedule, &start(&peers)), FULL);
        }
        assert!(schedule.is_quiet());
    }

    #[test]
    fn a_requested_round_is_full() {
        let peers = peers(24);
        let mut schedule = quiet_schedule(&start(&peers));
        let requested = RoundStart { is_requested: true, ..start(&peers) };
        assert_eq!(settled_round(&mut schedule, &requested), FULL);
        assert!(schedule.is_quiet());
    }

    #[test]
    fn changing_stats_go_to_all_members_at_a_limited_rate() {
        for (nodes, expected) in [(6, 9), (24, 3)] {
            let peers = peers(nodes);
            let mut schedule = quiet_schedule(&start(&peers));
            let to_all = RoundKind::Quiet { asked: peers.clone(), sends_stats: true };
            let sends = |second: &u64| {
                let now = Instant::from_origin(Duration::from_secs(*second));
                let start = RoundStart { now, stats: *second, ..start(&peers) };
                settled_round(&mut schedule, &start) == to_all
            };
            assert_eq!((1..10).filter(sends).count(), expected);
        }
    }
}
