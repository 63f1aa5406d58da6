//! Determines whether a node sees a majority of its cluster.
//!
//! The *voters* are the members that are meant to serve: those that are active or returning. A node
//! has a majority while more than half of them answer it, itself included. Nothing is elected by
//! this count. It only tells a node that it may be on the smaller side of a network split.
//!
//! A node cannot tell a dead member from one behind a split, so a silent voter counts against its
//! majority. Only a node that has a majority stops counting a silent voter:
//!
//! - when that voter is dead and off the ring, so that crashes do not add up over time;
//! - when another voter shuts down gracefully and thus stops being a voter, if the node would
//!   otherwise lose its majority.
//!
//! A node in a minority therefore stays in it until members answer again, or an operator tells the
//! cluster to forget the silent members.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::{FigureId, MemberState, NodeId, Phase, WallMillis};

use super::scene::{Member, Minority, Scene};

/// How long a voter may be silent and still count as seen. One lost call must not end a majority.
const SILENCE_MILLIS: u64 = 3_000;
/// How long a voter must be silent before it may stop being counted. By then, every other voter
/// behind the same split has been found silent too. Without this wait, a node on the smaller side
/// could stop counting those voters one by one, and never notice that it is in a minority.
const DISCOUNT_MILLIS: u64 = 10_000;

/// A node's knowledge of one voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Voter {
    /// It answered in the last *scene*: this node's picture of the cluster at one moment.
    Answering,
    /// It has not answered since this time.
    Silent(WallMillis),
    /// It was dead and off the ring before this node joined. It is not counted until other members
    /// have reported their figures. It then becomes `Silent` if all of them are in a minority, and
    /// `Discounted` otherwise.
    Inherited,
    /// It is not counted until it answers again.
    Discounted,
}

/// The state from which each new scene is judged to show a majority or a minority.
#[derive(Debug, Default)]
pub(crate) struct MajorityTracker {
    voters: BTreeMap<NodeId, Voter>,
    /// The voters that counted against the majority in the last scene; `None` if this node had no
    /// majority in that scene.
    outvoted: Option<BTreeSet<NodeId>>,
}

impl MajorityTracker {
    /// Records a scene. Returns `None` if the node has a majority, or is in no cluster yet.
    pub(crate) fn observe(&mut self, scene: &Scene) -> Option<Minority> {
        if scene.waiting_for.is_some() {
            return None;
        }
        let has_stopped =
            |member: &Member| !votes(member) && self.voters.contains_key(&member.node);
        let one_has_stopped = scene.members.iter().any(has_stopped);
        self.update_voters(scene);
        let outvoted = self.outvoted.take();
        if one_has_stopped && self.minority(scene).is_some() {
            for node in outvoted.into_iter().flatten() {
                self.discount(node, |_| true);
            }
        }
        let minority = self.minority(scene);
        if minority.is_none() {
            let is_settled = |since: WallMillis| elapsed(since, scene) >= DISCOUNT_MILLIS;
            for member in scene.members.iter().filter(|member| is_written_off(member)) {
                self.discount(member.node, is_settled);
            }
            self.outvoted = Some(self.silent(scene).map(|member| member.node).collect());
        }
        minority
    }

    fn update_voters(&mut self, scene: &Scene) {
        let peers_lack_majority = peers_lack_majority(scene);
        let next = |member: &Member| match self.voters.get(&member.node) {
            _ if member.is_self || member.is_well() => Voter::Answering,
            None | Some(Voter::Inherited) if is_written_off(member) => match peers_lack_majority {
                None => Voter::Inherited,
                Some(true) => Voter::Silent(scene.now),
                Some(false) => Voter::Discounted,
            },
            None | Some(Voter::Answering | Voter::Inherited) => Voter::Silent(scene.now),
            Some(known @ (Voter::Silent(_) | Voter::Discounted)) => *known,
        };
        let voters = scene.members.iter().filter(|member| votes(member));
        self.voters = voters.map(|member| (member.node, next(member))).collect();
    }

    /// Stops counting a silent voter, if `is_due` accepts the start of its silence.
    fn discount(&mut self, node: NodeId, is_due: impl Fn(WallMillis) -> bool) {
        if let Some(voter) = self.voters.get_mut(&node)
            && matches!(*voter, Voter::Silent(since) if is_due(since))
        {
            *voter = Voter::Discounted;
        }
    }

    /// Iterates over the voters that count against the majority.
    fn silent<'s>(&self, scene: &'s Scene) -> impl Iterator<Item = &'s Member> {
        scene.members.iter().filter(move |member| match self.voters.get(&member.node) {
            Some(Voter::Silent(since)) => {
                member.is_dead() || elapsed(*since, scene) >= SILENCE_MILLIS
            }
            None | Some(Voter::Answering | Voter::Inherited | Voter::Discounted) => false,
        })
    }

    fn minority(&self, scene: &Scene) -> Option<Minority> {
        let counts = |voter: &&Voter| matches!(voter, Voter::Answering | Voter::Silent(_));
        let silent: Vec<String> = self.silent(scene).map(|member| member.name.clone()).collect();
        let seen = self.voters.values().filter(counts).count() - silent.len();
        let is_minority = !silent.is_empty() && seen <= silent.len();
        is_minority.then_some(Minority { seen, silent, is_refusing: false })
    }
}

fn votes(member: &Member) -> bool {
    matches!(member.phase, Phase::Active | Phase::Returning) && member.state != MemberState::Left
}

fn is_written_off(member: &Member) -> bool {
    member.is_dead() && !member.is_placed
}

fn elapsed(since: WallMillis, scene: &Scene) -> u64 {
    scene.now.0.saturating_sub(since.0)
}

/// Returns whether all other active members that answer report being in a minority; `None` if none
/// has reported yet.
fn peers_lack_majority(scene: &Scene) -> Option<bool> {
    let has_reported = |member: &&Member| {
        !member.is_self
            && member.is_well()
            && member.phase == Phase::Active
            && member.figures.is_some()
    };
    let reports = scene.members.iter().filter(has_reported);
    reports.map(|member| member.figure(FigureId::MINORITY) > 0).reduce(|all, one| all && one)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overview::tests::{MINUTE, scene};

    struct Watched {
        tracker: MajorityTracker,
        scene: Scene,
    }

    impl Watched {
        fn healthy(nodes: u128) -> Self {
            let mut watched = Self { tracker: MajorityTracker::default(), scene: scene(nodes) };
            assert_eq!(watched.after(0), None);
            watched
        }

        /// Returns the number of voters that are seen and the number of all voters, if there is no
        /// majority.
        fn after(&mut self, millis: u64) -> Option<[usize; 2]> {
            self.scene.now.0 += millis;
            self.tracker.observe(&self.scene).map(|minority| [minority.seen, minority.voters()])
        }

        fn write_off(&mut self, index: usize) {
            let member = &mut self.scene.members[index];
            member.state = MemberState::Dead;
            member.is_placed = false;
        }
    }

    #[test]
    fn a_cut_off_node_stays_a_minority_until_members_answer() {
        let mut watched = Watched::healthy(3);
        watched.scene.members[1].answers = false;
        watched.scene.members[2].answers = false;
        assert_eq!(watched.after(1_000), None, "a call may be lost");
        assert_eq!(watched.after(SILENCE_MILLIS), Some([1, 3]));
        watched.write_off(1);
        watched.write_off(2);
        assert_eq!(watched.after(60 * MINUTE), Some([1, 3]));
        watched.scene.members[1] = scene(3).members[1].clone();
        assert_eq!(watched.after(1_000), None);
    }

    #[test]
    fn half_is_no_majority_until_the_rest_is_forgotten() {
        let mut watched = Watched::healthy(2);
        watched.write_off(1);
        assert_eq!(watched.after(MINUTE), Some([1, 2]));
        watched.scene.members[1].state = MemberState::Left;
        assert_eq!(watched.after(1_000), None);
    }

    #[test]
    fn crashes_that_a_majority_has_survived_do_not_add_up() {
        let mut watched = Watched::healthy(5);
        for index in [4, 3, 2] {
            watched.write_off(index);
            assert_eq!(watched.after(1_000), None);
            assert_eq!(watched.after(DISCOUNT_MILLIS), None);
        }
        watched.write_off(1);
        assert_eq!(watched.after(1_000), Some([1, 2]));
    }

    /// With a short `ring_grace`, the members behind a split leave the ring one by one.
    #[test]
    fn the_small_side_of_a_split_discounts_nobody() {
        let mut watched = Watched::healthy(5);
        watched.write_off(4);
        watched.after(1_000);
        watched.write_off(3);
        watched.scene.members[2].answers = false;
        assert_eq!(watched.after(1_000), None);
        assert_eq!(watched.after(SILENCE_MILLIS), Some([2, 5]));
        assert_eq!(watched.after(MINUTE), Some([2, 5]));
    }

    #[test]
    fn orderly_stops_joins_and_returns_end_no_majority() {
        for phase in [Phase::Paused, Phase::Leaving, Phase::Joining] {
            let mut watched = Watched::healthy(3);
            for member in &mut watched.scene.members[1..] {
                member.phase = phase;
                member.state = MemberState::Dead;
            }
            assert_eq!(watched.after(1_000), None);
            assert_eq!(watched.after(MINUTE), None);
            let returning = &mut watched.scene.members[1];
            returning.phase = Phase::Returning;
            returning.state = MemberState::Alive;
            returning.answers = false;
            assert_eq!(watched.after(1_000), None, "it has not been asked yet");
        }
    }

    #[test]
    fn an_orderly_stop_after_a_crash_leaves_the_majority_with_the_rest() {
        let mut watched = Watched::healthy(3);
        watched.scene.members[2].state = MemberState::Dead;
        assert_eq!(watched.after(1_000), None);
        watched.scene.members[1].phase = Phase::Paused;
        assert_eq!(watched.after(1_000), None);
        assert_eq!(watched.after(MINUTE), None);
    }

    #[test]
    fn an_orderly_stop_gives_a_minority_no_majority() {
        let mut watched = Watched::healthy(5);
        (2..5).for_each(|index| watched.write_off(index));
        assert_eq!(watched.after(1_000), Some([2, 5]));
        watched.scene.members[1].phase = Phase::Paused;
        assert_eq!(watched.after(1_000), Some([1, 4]));
    }

    #[test]
    fn a_new_node_counts_earlier_deaths_only_if_its_peers_do() {
        for (reported, expected) in [(0, None), (1, Some([2, 5]))] {
            let mut watched = Watched { tracker: MajorityTracker::default(), scene: scene(5) };
            (2..5).for_each(|index| watched.write_off(index));
            let mut figures = watched.scene.members[1].figures.take().unwrap();
            assert_eq!(watched.after(0), None);
            figures.set(FigureId::MINORITY, reported);
            watched.scene.members[1].figures = Some(figures);
            assert_eq!(watched.after(1_000), expected);
        }
    }
}
