//! Runs the rounds of three nodes against each other, without a network. The other nodes' real code
//! answers each request, and a seed determines the order of delivery. Each round finds the roster
//! confirmed.

use std::sync::Arc;

use chickadee_base::rng::Randomness;
use chickadee_base::types::{MemberState, Term};
use chickadee_peer::CallError;
use chickadee_peer::wire::message::{CopyDescription, SlotHandover, SlotReport};
use chickadee_store::SlotCopy;

use super::*;
use crate::events::observers::event_handover::FinalExpiries;
use crate::failover::ownership::attempt::ClaimAttempt;
use crate::failover::ownership::round_effects::{
    begin_round, compare_copies, differing_slots, run_effects,
};
use crate::state::ClusterState;
use crate::tests::{clock, hear_report, node_by, strike, table_of};

const NODES: u128 = 3;

/// A message in flight between two nodes.
enum Message {
    Question {
        of: NodeId,
        from: NodeId,
        about: Subject,
        request: Bytes,
    },
    Answer {
        to: NodeId,
        from: NodeId,
        about: Subject,
        answer: Answer,
    },
    AskHandover {
        of: NodeId,
        from: NodeId,
        slots: Arc<SlotSet>,
        attempt: ClaimAttempt,
    },
    HandedOver {
        to: NodeId,
        from: NodeId,
        slots: Arc<SlotSet>,
        attempt: ClaimAttempt,
        given: Vec<SlotHandover>,
    },
}

struct Simulation {
    nodes: BTreeMap<NodeId, (Arc<ClusterState>, Option<Round>)>,
    in_flight: Vec<Message>,
    rng: Randomness,
}

impl Simulation {
    /// Creates three nodes with two in-sync copies of each slot, and no primaries.
    fn new(seed: u64) -> Self {
        let clock = clock();
        let node = |node| {
            let table = table_of(NodeId(node), &[0, 1, 2].map(|node| (node, Phase::Active)));
            let state = node_by(Arc::clone(&clock), table.clone().into());
            state.publish(table.into());
            (NodeId(node), (state, None))
        };
        let sim = Self {
            nodes: (0..NODES).map(node).collect(),
            in_flight: Vec::new(),
            rng: Randomness::from_seed(seed),
        };
        for (node, (state, _)) in &sim.nodes {
            let view = state.view();
            let held = Slot::all().filter(|slot| view.placement.holds(*node, *slot));
            held.for_each(|slot| {
                state.context.store.lock(slot).header_mut(slot).copy = SlotCopy::IN_SYNC;
            });
            state.roles.reports().changed();
        }
        // After its start, a node assumes that it has granted all leases.
        clock.skip(crate::limits::QUORUM_LEASE);
        sim
    }

    fn of(&self, node: NodeId) -> &Arc<ClusterState> {
        &self.nodes[&node].0
    }

    /// Returns the nodes that consider themselves the primary of a slot.
    fn primaries(&self, slot: Slot) -> Vec<NodeId> {
        let is_primary =
            |state: &ClusterState| state.context.store.lock(slot).header(slot).copy.is_primary();
        self.nodes.iter().filter(|(_, (it, _))| is_primary(it)).map(|(node, _)| *node).collect()
    }

    /// Starts a round on a node, or performs the round's next action.
    fn advance(&mut self, node: NodeId) {
        let (state, round) = self.nodes.get_mut(&node).expect("the node is running");
        let act = match round {
            Some(running) if running.is_over() => return *round = None,
            Some(running) => running.poll(),
            None => return *round = Some(begin_round(&state.ownership, None)),
        };
        let from = node;
        match act {
            None
            | Some(
                Action::Send(_)
                | Action::Announce(_)
                | Action::CheckIsolation(_)
                | Action::Amend(_),
            ) => {}
            Some(Action::Consult(_)) => {
                let round = round.as_mut().expect("a round is in progress");
                round.handle_mandate(
                    Mandate { is_confirmed: true, ..Mandate::default() },
                    state.view(),
                );
                run_effects(&state.ownership, round);
            }
            Some(Action::Ask { node: of, about, request, .. }) => {
                self.in_flight.push(Message::Question { of, from, about, request });
            }
            Some(Action::Pull { slots, .. }) => {
                // The stores of this test hold no keys, so the pull completes at once.
                let state = Arc::clone(state);
                let slots = slots.into_iter().collect();
                let round = round.as_mut().expect("a round is in progress");
                round.handle_pulled(&slots);
                run_effects(&state.ownership, round);
            }
            Some(Action::Sync(_, slots)) => {
                for slot in slots.iter() {
                    state.context.store.lock(slot).header_mut(slot).copy.synced(1);
                }
                state.roles.reports().changed();
            }
            Some(Action::AskHandover { of, slots, .. }) => {
                let attempt = state.ownership.attempt();
                self.in_flight.push(Message::AskHandover { of, from, slots, attempt });
            }
        }
    }

    /// Delivers a message. A request to a dead node gets no answer.
    fn deliver(&mut self, message: Message) {
        match message {
            Message::Question { of, from, about, request } => {
                let answer = self.nodes.get(&of).map(|(state, _)| answer(state, &request));
                let answer = answer.ok_or(CallError::TimedOut);
                self.in_flight.push(Message::Answer { to: from, from: of, about, answer });
            }
            Message::Answer { to, from, about, answer } => {
                if let Some((state, Some(round))) = self.nodes.get_mut(&to) {
                    round.handle_answer(from, about, answer);
                    run_effects(&state.ownership, round);
                }
            }
            Message::AskHandover { of, from, slots, attempt } => {
                let Some((state, _)) = self.nodes.get(&of) else { return };
                // This test runs no repair, so clear the dirty slots by hand.
                let link = state.links.link(from).expect("the peer has a link");
                slots.iter().for_each(|slot| link.dirty_slots().clear(slot));
                let given = state.ownership.hand_over(
                    &state.view(),
                    from,
                    &slots,
                    &mut FinalExpiries::default(),
                );
                self.in_flight.push(Message::HandedOver {
                    to: from,
                    from: of,
                    slots,
                    attempt,
                    given,
                });
            }
            Message::HandedOver { to, from, slots, mut attempt, given } => {
                let Some((state, _)) = self.nodes.get(&to) else { return };
                if state.ownership.pending_handovers.contains(&slots) {
                    state.ownership.accept(from, &given, &mut attempt);
                }
                state.ownership.pending_handovers.end(&slots);
            }
        }
    }

    /// Advances a random node, or delivers a random message.
    fn step(&mut self) {
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        let drawn =
            usize::try_from(self.rng.below((nodes.len() + self.in_flight.len()) as u64)).unwrap();
        if let Some(node) = nodes.get(drawn) {
            self.advance(*node);
        } else {
            let message = self.in_flight.swap_remove(drawn - nodes.len());
            self.deliver(message);
        }
    }

    /// Removes a node, and marks it as dead on the others.
    fn kill(&mut self, dead: NodeId) {
        self.nodes.remove(&dead);
        for (node, (state, _)) in &self.nodes {
            let mut table = table_of(*node, &[0, 1, 2].map(|node| (node, Phase::Active)));
            let of_dead = table.members.iter_mut().find(|it| it.identity.node == dead);
            of_dead.expect("the dead node is a member").state = MemberState::Dead;
            state.publish(table.into());
        }
    }
}

/// Returns a node's answer to a request.
fn answer(state: &ClusterState, request: &[u8]) -> Bytes {
    match Request::decode(request).expect("a valid request") {
        Request::SlotReport { known, heard, .. } => {
            state.ownership.answer_report(NodeId(0), known, heard)
        }
        Request::Terms { slots, claims } => {
            Response::Terms(state.ownership.describe_copies(&slots, &claims))
        }
        other => panic!("nobody asks {other:?}"),
    }
    .encode()
}

/// Returns some slots with this replica set.
fn slots_of(sim: &Simulation, set: [u128; 2]) -> Vec<Slot> {
    let view = sim.of(NodeId(0)).view();
    let is_its = |slot: &Slot| view.placement.replica_set(*slot).eq(set.map(NodeId));
    Slot::all().filter(is_its).take(20).collect()
}

/// One copy gets in sync while another node is about to take the slot. If both became the primary,
/// an acknowledged write could be lost.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn one_node_at_most_takes_a_slot_that_has_no_primary() {
    for seed in 0..20 {
        let mut sim = Simulation::new(seed);
        let slots = slots_of(&sim, [0, 1]);
        let set = |sim: &Simulation, copy: SlotCopy| {
            let state = sim.of(NodeId(0));
            for slot in &slots {
                state.context.store.lock(*slot).header_mut(*slot).copy = copy.clone();
            }
            state.roles.reports().changed();
        };
        set(&sim, SlotCopy::default());
        for step in 0..600 {
            if step == 20 + 3 * seed {
                set(&sim, SlotCopy::IN_SYNC);
            }
            sim.step();
            let two = slots.iter().find(|slot| sim.primaries(**slot).len() > 1);
            assert_eq!(two, None, "seed {seed}, step {step}");
        }
        assert!(slots.iter().all(|slot| sim.primaries(*slot) == [NodeId(0)]), "seed {seed}");
    }
}

/// A copy from a snapshot knows no term, and a node without a copy would depose a primary of a
/// lower one.
#[test]
fn a_restored_copy_is_served_above_the_terms_that_nodes_remember() {
    let remembered = Term { counter: 7, node: 9 };
    for witness in [NodeId(1), NodeId(2)] {
        let mut sim = Simulation::new(0);
        let slots = slots_of(&sim, [0, 1]);
        for (node, (state, _)) in &sim.nodes {
            let term = if *node == witness { remembered } else { Term::default() };
            for slot in &slots {
                state.store().lock(*slot).header_mut(*slot).copy = SlotCopy::default().under(term);
                if *node == NodeId(0) {
                    state.store().lock(*slot).header_mut(*slot).copy.restore();
                }
            }
            state.roles.reports().changed();
        }
        for _ in 0..600 {
            sim.step();
        }
        for slot in slots {
            assert_eq!(sim.primaries(slot), [NodeId(0)]);
            let term = sim.of(NodeId(0)).store().lock(slot).header(slot).copy.term();
            assert!(term > remembered, "{term:?}, remembered by {witness}");
        }
    }
}

/// If the receiver of a handover dies, other nodes must still be able to claim those slots.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn slots_on_their_way_to_a_node_that_dies_are_taken_once_it_is_struck() {
    for seed in 0..10 {
        let mut sim = Simulation::new(seed);
        let slots = slots_of(&sim, [0, 1]);
        // The second member of the replica set is the primary, and the first member asks for the
        // role.
        for slot in &slots {
            sim.of(NodeId(1)).store().lock(*slot).header_mut(*slot).copy = SlotCopy::PRIMARY;
        }
        sim.of(NodeId(1)).roles.reports().changed();
        let is_given = |sim: &Simulation| {
            sim.in_flight.iter().any(
                |message| matches!(message, Message::HandedOver { given, .. } if !given.is_empty()),
            )
        };
        while !is_given(&sim) {
            sim.step();
        }
        assert!(slots.iter().all(|slot| sim.primaries(*slot).is_empty()), "no primary yet");
        sim.kill(NodeId(0));
        for _ in 0..200 {
            sim.step();
        }
        assert!(slots.iter().all(|slot| sim.primaries(*slot).is_empty()), "it is still a holder");
        sim.nodes.values().for_each(|(state, _)| state.ownership.amend(&[strike(NodeId(0))]));
        for _ in 0..200 {
            sim.step();
        }
        assert!(slots.iter().all(|slot| sim.primaries(*slot) == [NodeId(1)]), "seed {seed}");
    }
}

/// A ping may wait behind other calls on its lane. A live primary must not lose its slots because
/// of that delay.
#[test]
fn a_member_that_answers_anything_while_it_is_pinged_is_reachable() {
    for has_answered in [false, true] {
        let sim = Simulation::new(0);
        let other = NodeId(1);
        let state = sim.of(NodeId(0));
        let link = state.links.link(other).expect("the peer has a link");
        let mut round = begin_round(&state.ownership, None);
        round.answers.insert(other, link.health.answers());
        round.step = Step::Pings([(other, PingState::new(0, true))].into());
        if has_answered {
            link.health.record_answer();
        }
        round.handle_answer(other, Subject::Presence, Err(CallError::TimedOut));
        run_effects(&state.ownership, &mut round);
        assert_eq!(round.reachable().contains(&other), has_answered);
    }
}

/// A copy is *lone* if no other node's copy equals it. A *pull* merges another member's copy into
/// this node's before a takeover. Only if this node's copy is lone does the pull drop the entries
/// that the other member may have evicted. Otherwise an eviction on an isolated node would remove
/// writes that two other nodes acknowledged.
#[test]
fn a_copy_is_lone_only_if_no_other_equals_it() {
    let sim = Simulation::new(0);
    let state = sim.of(NodeId(0));
    let slots = slots_of(&sim, [0, 1]);
    let claimed: SlotSet = slots[..2].iter().copied().collect();
    state.ownership.amend(&[Amendment::List { node: NodeId(2), slots: claimed.clone() }]);
    let said = |digests: [u64; 2]| {
        let term = Term { counter: 2, node: 9 };
        Terms {
            held: digests.map(|digest| Some(CopyDescription { term, digest })).to_vec(),
            taken: SlotSet::new(),
            floors: Vec::new(),
            remembered: None,
            roster: Some(state.view().roster.id),
            reserved: Vec::new(),
        }
    };
    let mut claim = Claim::new(state.ownership.attempt(), claimed);
    let terms = [(NodeId(1), said([7, 7])), (NodeId(2), said([0, 7]))].into();
    let copies = claim.handle_terms(&state.view(), &terms);
    claim.handle_comparisons(&compare_copies(&state.ownership, &copies));
    let (node, digests) = claim.next_source().expect("copies differ");
    let differing = differing_slots(&state.ownership, &digests);
    assert_eq!(differing, slots[..2]);
    let Action::Pull { lone, .. } = claim.pull(node, differing) else { panic!("it is a pull") };
    assert!(!lone.contains(slots[0]) && lone.contains(slots[1]));
}

#[test]
fn a_new_node_asks_other_joiners_only_while_a_slot_has_no_primary() {
    let phase = |node| if node == 1 { Phase::Active } else { Phase::Joining };
    let members: Vec<_> = (0..12).map(|node| (node, phase(node))).collect();
    let table = Arc::new(table_of(NodeId(0), &members));
    let state = node_by(clock(), Arc::clone(&table));
    state.publish(table);
    let asked = || {
        let mut round = begin_round(&state.ownership, None);
        std::iter::from_fn(|| round.poll()).filter(|it| matches!(it, Action::Ask { .. })).count()
    };
    assert_eq!(asked(), 1);
    for (primary, count) in [(SlotSet::full(), 1), (SlotSet::onward(Slot::LAST), 11)] {
        let report = SlotReport { primary, ..SlotReport::default() };
        hear_report(&state, NodeId(1), report);
        assert_eq!(asked(), count);
    }
}
