//! Which node forms the cluster when there is none yet.
//!
//! A node that was given seeds asks them all, for ever, and joins the first member that answers.
//! Nodes that are still looking answer as *starters*. Exactly one of them may form the cluster:
//!
//! 1. a node without seeds, at once;
//! 2. the node whose own address is first in its list, after five seconds without a member; if
//!    lists differ and several such nodes hear each other, the one with the lowest id;
//! 3. else, where no first is heard, the lowest id among starters that reach more than half of the
//!    seeds, after five seconds;
//! 4. else a node that was told to (`serve --form` once all seeds were asked, `chickadee form` at
//!    once).
//!
//! No node forms a cluster beside one that it found, whatever the rules above say. A node that a
//! member refused waits until it is let in. It goes on waiting if the member does not answer any
//! more, but not if the member looks for a cluster itself. A node of an incompatible release counts
//! as such a member.
//!
//! Every other node waits, and says which nodes it waits for. Two clusters that form in spite of
//! this (a split during the first start) merge when they meet.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::limits::STARTERS_MAX;
use crate::types::{Instant, NodeId};

/// How long a node looks for a member before it may form a cluster, and how long it waits for one
/// who answered and did not say whether it is a member.
const PATIENCE: Duration = Duration::from_secs(5);

/// A starter that was not heard for this long counts no more: it asks its seeds twice a second.
const FRESH: Duration = Duration::from_secs(3);

/// What a seed answered last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SeedState {
    /// Not asked yet.
    Unasked,
    /// It is this node.
    Myself,
    /// It looks for a cluster as well.
    Starter,
    /// It did not let this node in, or did not answer, and why.
    Failed(String),
}

/// What it means that somebody answered and did not let this node in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sign {
    /// It is a member: there is a cluster until it says itself that it looks for one.
    Member,
    /// It may be a member: it is leaving, or had no time to say.
    Unclear,
    /// One of the two has another secret or cluster. If another starter trusts this node, the fault
    /// is the stranger's, which must not hold up all others.
    Stranger,
}

/// Whether this node forms the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Form it now.
    Form,
    /// Wait. The text says for which nodes, in words for people.
    Wait(String),
}

#[derive(Clone, Copy, Debug)]
struct Starter {
    first: bool,
    heard: Instant,
}

/// Somebody who answered and did not let this node in.
#[derive(Clone, Debug)]
struct Closed {
    /// Who it is, if that was proved.
    node: Option<NodeId>,
    sign: Sign,
    why: String,
    heard: Instant,
}

/// What a node that looks for a cluster knows.
#[derive(Debug)]
pub(super) struct Forming {
    me: NodeId,
    since: Instant,
    /// Told to form once every seed was asked and none was a member.
    form_when_asked: bool,
    seeds: Vec<(String, SeedState)>,
    starters: BTreeMap<NodeId, Starter>,
    /// By their addresses.
    closed: BTreeMap<SocketAddr, Closed>,
}

impl Forming {
    /// A node that begins to look.
    pub(super) fn new(me: NodeId, seeds: Vec<String>, form_when_asked: bool, now: Instant) -> Self {
        let seeds = seeds.into_iter().map(|seed| (seed, SeedState::Unasked)).collect();
        let (starters, closed) = (BTreeMap::new(), BTreeMap::new());
        Self { me, since: now, form_when_asked, seeds, starters, closed }
    }

    /// Notes what a seed answered.
    pub(super) fn note_seed(&mut self, index: usize, state: SeedState) {
        if let Some((_, known)) = self.seeds.get_mut(index) {
            *known = state;
        }
    }

    /// Notes that another node, reached at `at`, looks for a cluster, whether it was asked or asked
    /// this node.
    pub(super) fn note_starter(&mut self, now: Instant, at: SocketAddr, node: NodeId, first: bool) {
        if node == self.me {
            return;
        }
        self.closed.retain(|known, closed| *known != at && closed.node != Some(node));
        if self.starters.len() >= STARTERS_MAX && !self.starters.contains_key(&node) {
            return;
        }
        self.starters.insert(node, Starter { first, heard: now });
    }

    /// Notes that somebody at `at` answered and did not let this node in, and why.
    pub(super) fn note_closed(
        &mut self,
        now: Instant,
        at: SocketAddr,
        node: Option<NodeId>,
        (sign, why): (Sign, String),
    ) {
        if self.closed.len() < STARTERS_MAX || self.closed.contains_key(&at) {
            self.closed.insert(at, Closed { node, sign, why, heard: now });
        }
    }

    /// The member that refused this node a moment ago, and why: then not even an operator's word
    /// makes it form a cluster.
    pub(super) fn refused_by(&self, now: Instant) -> Option<String> {
        let mut members = self.closed.iter().filter(|(_, closed)| closed.sign == Sign::Member);
        let just_now = |closed: &Closed| now.saturating_since(closed.heard) < PATIENCE;
        members.find(|(_, closed)| just_now(closed)).map(told)
    }

    /// How long this node has been looking.
    pub(super) fn waited(&self, now: Instant) -> Duration {
        now.saturating_since(self.since)
    }

    /// Whether this node's own address stands first in its list of seeds.
    pub(super) fn is_first(&self) -> bool {
        matches!(self.seeds.first(), Some((_, SeedState::Myself)))
    }

    /// Whether to form the cluster, by what is known now.
    pub(super) fn decide(&mut self, now: Instant) -> Decision {
        if self.seeds.is_empty() {
            return Decision::Form;
        }
        self.starters.retain(|_, starter| now.saturating_since(starter.heard) < FRESH);
        self.closed.retain(|_, closed| {
            closed.sign == Sign::Member || now.saturating_since(closed.heard) < PATIENCE
        });
        let trusted = !self.starters.is_empty();
        let closed = self.closed.iter().filter(|(_, it)| it.sign != Sign::Stranger || !trusted);
        let closed: Vec<String> = closed.map(told).collect();
        if !closed.is_empty() {
            return Decision::Wait(format!("not let in by {}", closed.join(", ")));
        }
        let asked = self.seeds.iter().all(|(_, state)| *state != SeedState::Unasked);
        if self.form_when_asked && asked {
            return Decision::Form;
        }
        if self.waited(now) < PATIENCE {
            return Decision::Wait(format!("looking for members: {}", self.summary()));
        }
        let other_first = self.starters.iter().find(|(_, starter)| starter.first);
        if self.is_first() {
            return match other_first {
                Some((node, _)) if *node < self.me => Decision::Wait(format!(
                    "node {node}, first in its list of seeds, will form the cluster"
                )),
                Some(_) | None => Decision::Form,
            };
        }
        if let Some((node, _)) = other_first {
            return Decision::Wait(format!("first seed, node {node}, will form the cluster"));
        }
        let reached = self
            .seeds
            .iter()
            .filter(|(_, state)| matches!(state, SeedState::Myself | SeedState::Starter))
            .count();
        if reached.saturating_mul(2) <= self.seeds.len() {
            return Decision::Wait(format!(
                "{reached} of {} seeds reached, more than half are needed: {}",
                self.seeds.len(),
                self.summary()
            ));
        }
        match self.starters.keys().next().filter(|lowest| **lowest < self.me) {
            Some(lowest) => Decision::Wait(format!("node {lowest} will form the cluster")),
            None => Decision::Form,
        }
    }

    fn summary(&self) -> String {
        let seed = |(seed, state): &(String, SeedState)| match state {
            SeedState::Unasked => format!("{seed} (not asked yet)"),
            SeedState::Myself => format!("{seed} (this node)"),
            SeedState::Starter => format!("{seed} (looking as well)"),
            SeedState::Failed(why) => format!("{seed} ({why})"),
        };
        self.seeds.iter().map(seed).collect::<Vec<_>>().join(", ")
    }
}

fn told((at, closed): (&SocketAddr, &Closed)) -> String {
    format!("{at} ({})", closed.why)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_origin(Duration::from_secs(seconds))
    }

    fn forming(me: u128, states: &[SeedState]) -> Forming {
        let seeds = (0..states.len()).map(|seed| format!("s{seed}:7401")).collect();
        let mut forming = Forming::new(NodeId(me), seeds, false, at(0));
        for (index, state) in states.iter().enumerate() {
            forming.note_seed(index, state.clone());
        }
        forming
    }

    fn failed() -> SeedState {
        SeedState::Failed("no route".to_owned())
    }

    fn peer(port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], port))
    }

    fn refused(forming: &mut Forming, seconds: u64, sign: Sign) {
        let why = "the name is taken".to_owned();
        forming.note_closed(at(seconds), peer(1), Some(NodeId(7)), (sign, why));
    }

    #[test]
    fn a_node_without_seeds_forms_at_once() {
        assert_eq!(forming(1, &[]).decide(at(0)), Decision::Form);
    }

    #[test]
    fn the_first_of_the_list_forms_after_five_seconds() {
        let mut first = forming(9, &[SeedState::Myself, SeedState::Starter, SeedState::Starter]);
        first.note_starter(at(4), peer(2), NodeId(1), false);
        assert!(matches!(first.decide(at(4)), Decision::Wait(_)));
        assert_eq!(first.decide(at(5)), Decision::Form);
    }

    #[test]
    fn others_wait_for_the_first_while_they_hear_it() {
        let mut other = forming(1, &[SeedState::Starter, SeedState::Myself, SeedState::Starter]);
        other.note_starter(at(5), peer(2), NodeId(9), true);
        assert!(matches!(other.decide(at(6)), Decision::Wait(_)));
        assert_eq!(other.decide(at(8)), Decision::Form, "the first fell silent");
    }

    #[test]
    fn of_several_firsts_the_lowest_id_forms() {
        for (me, other, forms) in [(1, 2, true), (2, 1, false)] {
            let mut first = forming(me, &[SeedState::Myself, SeedState::Starter]);
            first.note_starter(at(5), peer(2), NodeId(other), true);
            assert_eq!(first.decide(at(5)) == Decision::Form, forms);
        }
    }

    #[test]
    fn without_the_first_the_lowest_of_a_majority_forms() {
        for (me, other, forms) in [(1, 2, true), (2, 1, false)] {
            let mut one = forming(me, &[failed(), SeedState::Myself, SeedState::Starter]);
            one.note_starter(at(5), peer(2), NodeId(other), false);
            assert_eq!(one.decide(at(5)) == Decision::Form, forms);
        }
    }

    #[test]
    fn half_of_the_seeds_is_not_enough() {
        let mut one = forming(1, &[failed(), SeedState::Myself]);
        let Decision::Wait(why) = one.decide(at(100)) else { panic!("formed alone") };
        assert!(
            why.contains("1 of 2 seeds reached") && why.contains("s0:7401 (no route)"),
            "{why}"
        );
    }

    #[test]
    fn a_node_told_to_form_asks_every_seed_before() {
        let seeds = vec!["a:1".to_owned(), "b:1".to_owned()];
        let mut told = Forming::new(NodeId(1), seeds, true, at(0));
        told.note_seed(0, failed());
        assert!(matches!(told.decide(at(9)), Decision::Wait(_)));
        told.note_seed(1, failed());
        assert_eq!(told.decide(at(9)), Decision::Form);
    }

    /// The first seed, back with an empty folder, was refused and formed a second cluster, which
    /// acknowledged writes.
    #[test]
    fn a_node_refused_by_a_member_forms_no_cluster() {
        for told in [false, true] {
            let seeds = vec!["me:1".to_owned(), "b:1".to_owned()];
            let mut first = Forming::new(NodeId(1), seeds, told, at(0));
            first.note_seed(0, SeedState::Myself);
            first.note_seed(1, failed());
            refused(&mut first, 1, Sign::Member);
            let Decision::Wait(why) = first.decide(at(9999)) else { panic!("formed") };
            assert_eq!(why, "not let in by 10.0.0.1:1 (the name is taken)");
            assert!(first.refused_by(at(2)).is_some(), "it answers");
            assert!(first.refused_by(at(9999)).is_none(), "an operator knows that it is gone");
            // It comes back and has no cluster either.
            first.note_starter(at(9999), peer(9), NodeId(7), false);
            assert_eq!(first.decide(at(9999)), Decision::Form);
        }
    }

    #[test]
    fn a_node_that_may_be_a_member_is_waited_for_a_while() {
        let mut first = forming(1, &[SeedState::Myself, failed()]);
        refused(&mut first, 8, Sign::Unclear);
        first.note_starter(at(8), peer(2), NodeId(9), false);
        assert!(matches!(first.decide(at(12)), Decision::Wait(_)));
        assert_eq!(first.decide(at(13)), Decision::Form);
    }

    #[test]
    fn a_stranger_holds_up_only_those_whom_nobody_trusts() {
        let mut first = forming(1, &[SeedState::Myself, failed(), SeedState::Starter]);
        refused(&mut first, 8, Sign::Stranger);
        assert!(matches!(first.decide(at(8)), Decision::Wait(_)), "it may be the stranger itself");
        first.note_starter(at(8), peer(2), NodeId(9), false);
        assert_eq!(first.decide(at(8)), Decision::Form);
    }
}
