//! Tests of plans for tricky situations, on synthetic clusters.

use std::sync::Arc;

use chickadee_base::types::{Generation, MemberState, NodeId};
use chickadee_peer::membership::service::MemberTable;
use chickadee_peer::wire::roster::RosterStatus;

use super::*;
use crate::tests::{table_of, view_of};

const GENERATION: Generation = Generation(1);

/// A cluster of up to five nodes as node `me` sees it, with two copies of each slot.
struct Fixture {
    table: MemberTable,
    words: BTreeMap<NodeId, PeerReport>,
    own: SlotReport,
    unreachable: BTreeSet<NodeId>,
    asking: SlotSet,
    syncing: SlotSet,
    stored: SlotSet,
    lagging: SlotSet,
}

fn empty_report() -> SlotReport {
    SlotReport { generation: GENERATION, revision: 1, ..SlotReport::default() }
}

impl Fixture {
    fn new(me: u128, phases: &[Phase]) -> Self {
        let members: Vec<(u128, Phase)> = (0..).zip(phases.iter().copied()).collect();
        let table = table_of(NodeId(me), &members);
        let mut fixture = Self {
            table,
            words: BTreeMap::new(),
            own: empty_report(),
            unreachable: BTreeSet::new(),
            asking: SlotSet::new(),
            syncing: SlotSet::new(),
            stored: SlotSet::new(),
            lagging: SlotSet::new(),
        };
        let status = RosterStatus { accepts_writes: true, ..RosterStatus::default() };
        for number in (0..phases.len() as u128).filter(|number| *number != me) {
            fixture.words.insert(
                NodeId(number),
                PeerReport { report: empty_report(), status, fresh: true, ..PeerReport::default() },
            );
        }
        fixture
    }

    fn state(mut self, number: usize, state: MemberState) -> Self {
        self.table.members[number].state = state;
        self
    }

    fn word(&mut self, number: u128) -> &mut SlotReport {
        if NodeId(number) == self.table.me {
            return &mut self.own;
        }
        &mut self.words.get_mut(&NodeId(number)).expect("a node of the fixture").report
    }

    fn view(&self) -> View {
        view_of(Arc::new(self.table.clone()))
    }

    /// Puts every slot in sync on its replica set, with the first node of that set as the primary.
    fn settled(mut self) -> Self {
        let placement = Arc::clone(&self.view().placement);
        for slot in Slot::all() {
            for (place, node) in placement.replica_set(slot).enumerate() {
                self.word(node.0).in_sync.insert(slot);
                if place == 0 {
                    self.word(node.0).primary.insert(slot);
                }
            }
        }
        self
    }

    fn plan(&self) -> Plan {
        plan(&PlanInput {
            view: &self.view(),
            own: &self.own,
            peers: &self.words,
            unreachable: &self.unreachable,
            asking: &self.asking,
            syncing: &self.syncing,
            stored: &self.stored,
            lagging: &self.lagging,
        })
    }
}

const ACTIVE: [Phase; 3] = [Phase::Active; 3];

#[test]
fn nothing_moves_in_a_settled_cluster() {
    let plan = Fixture::new(0, &ACTIVE).settled().plan();
    assert!(plan.is_idle() && plan.progress.is_in_sync());
    assert_eq!(plan.progress.under_replicated, 0);
}

#[test]
fn a_lagging_slot_is_under_replicated() {
    let mut fixture = Fixture::new(0, &ACTIVE).settled();
    fixture.lagging = fixture.own.primary.iter().take(3).collect();
    let plan = fixture.plan();
    assert!(
        plan.is_idle() && plan.progress.under_replicated == 3,
        "this needs a repair, not a plan"
    );
}

#[test]
fn a_joining_node_syncs_its_future_slots_from_their_primaries() {
    let mut fixture =
        Fixture::new(3, &[Phase::Active, Phase::Active, Phase::Active, Phase::Joining]);
    fixture = fixture.settled();
    let first = fixture.plan();
    assert_eq!(first.syncs.values().map(SlotSet::len).sum::<usize>(), first.progress.assigned);
    assert!(first.progress.assigned > 0 && first.handovers.is_empty() && first.takes.is_empty());
    fixture.syncing = first.syncs.into_values().next().expect("a source");
    let rest = fixture.plan();
    assert!(rest.syncs.values().all(|slots| slots.iter().all(|s| !fixture.syncing.contains(s))));
}

/// Its listing would hold up the primary's writes until the next strike, again and again.
#[test]
fn a_node_does_not_sync_from_a_primary_that_cannot_reach_it() {
    let mut fixture = Fixture::new(0, &ACTIVE).settled();
    let own = std::mem::replace(&mut fixture.own, empty_report());
    for node in [1, 2] {
        let word = fixture.word(node);
        word.primary.union_with(&own.primary.intersection(&word.in_sync));
    }
    assert!(fixture.plan().syncs.into_keys().eq([1, 2].map(NodeId)));
    fixture.words.get_mut(&NodeId(1)).expect("a peer").finds_unreachable = true;
    assert!(fixture.plan().syncs.into_keys().eq([NodeId(2)]));
}

#[test]
fn a_dead_primarys_slots_are_taken_by_the_next_in_sync_member_once_all_were_heard() {
    let fixture = Fixture::new(1, &ACTIVE).settled().state(0, MemberState::Dead);
    let view = fixture.view();
    let second = |slot: &Slot| view.placement.replica_set(*slot).eq([NodeId(0), NodeId(1)]);
    let expected: SlotSet = Slot::all().filter(second).collect();
    assert!(!expected.is_empty());
    assert_eq!(fixture.plan().takes, expected);

    let mut unheard = Fixture::new(1, &ACTIVE).settled().state(0, MemberState::Dead);
    unheard.words.get_mut(&NodeId(2)).expect("a peer").fresh = false;
    assert!(unheard.plan().takes.is_empty(), "a member did not report");
}

/// An isolated node may declare a member dead that the others still see alive.
#[test]
fn a_dead_member_keeps_its_slots_while_another_member_hears_it() {
    let mut fixture = Fixture::new(1, &ACTIVE).settled().state(0, MemberState::Dead);
    assert!(!fixture.plan().takes.is_empty());
    let view = fixture.view();
    let word = fixture.words.get_mut(&NodeId(2)).expect("a node of the fixture");
    word.sees_more_members = view.missing_among(&[NodeId(0)]).next().is_some();
    assert!(fixture.plan().takes.is_empty());
}

/// A member that this node does not know may have joined while this node was isolated, and may now
/// be the primary of a slot. Taking that slot would lose the writes that the member acknowledged.
#[test]
fn a_slot_is_free_only_where_every_member_is_known() {
    let mut fixture = Fixture::new(1, &ACTIVE).settled().state(0, MemberState::Dead);
    assert!(!fixture.plan().takes.is_empty());
    let view = fixture.view();
    let word = fixture.words.get_mut(&NodeId(2)).expect("a node of the fixture");
    word.sees_more_members = view.missing_among(&[NodeId(9)]).next().is_some();
    assert!(fixture.plan().takes.is_empty());
}

#[test]
fn a_suspect_member_is_heard_and_a_dead_one_is_not() {
    let states = [MemberState::Suspect, MemberState::Dead, MemberState::Left];
    let fixture =
        (0..).zip(states).fold(Fixture::new(3, &[Phase::Active; 4]), |fixture, (node, state)| {
            fixture.state(node, state)
        });
    let view = fixture.view();
    assert_eq!(view.live_members(), [NodeId(0), NodeId(3)]);
    let lacks = |node| view.missing_among(&[NodeId(0), NodeId(node), NodeId(3)]).next().is_some();
    assert!(!lacks(0) && !lacks(2), "a suspect or left member is not lacking");
    assert!(lacks(1) && lacks(9), "one is dead, and one is not known");
}

#[test]
fn the_report_of_a_node_that_was_taken_for_dead_and_came_back_counts() {
    let mut fixture = Fixture::new(1, &ACTIVE).settled().state(0, MemberState::Dead);
    let free = fixture.plan().takes;
    fixture.table.members[2].identity.generation = Generation(2);
    assert_eq!(fixture.plan().takes, free, "without a restart, the old generation is reported");
}

#[test]
fn a_suspect_primary_keeps_its_slots() {
    let fixture = Fixture::new(1, &ACTIVE).settled().state(0, MemberState::Suspect);
    assert!(fixture.plan().is_idle());
}

#[test]
fn the_next_in_sync_member_takes_over_from_an_unreachable_primary() {
    let mut fixture = Fixture::new(1, &ACTIVE).settled().state(0, MemberState::Suspect);
    let its_slots = fixture.words[&NodeId(0)].report.primary.clone();
    fixture.words.get_mut(&NodeId(0)).expect("a peer").fresh = false;
    assert!(fixture.plan().takes.is_empty(), "a suspect primary may be healthy");
    fixture.unreachable.insert(NodeId(0));
    let taken = fixture.plan().takes;
    assert!(!taken.is_empty() && taken.iter().all(|slot| its_slots.contains(slot)));
    let other = fixture.words[&NodeId(2)].report.in_sync.clone();
    assert!(its_slots.iter().all(|slot| taken.contains(slot) != other.contains(slot)));
    fixture.asking = taken.iter().take(10).collect();
    assert_eq!(fixture.plan().takes.len() + 10, taken.len(), "their handover is in flight");
}

#[test]
fn a_returning_preferred_primary_asks_for_its_slots_only_when_it_is_active_again() {
    let mut fixture = Fixture::new(0, &[Phase::Returning, Phase::Active, Phase::Active]).settled();
    let own = std::mem::take(&mut fixture.own.primary);
    let placement = Arc::clone(&fixture.view().placement);
    for slot in own.iter() {
        let second = placement.replica_set(slot).nth(1).expect("a set of two");
        fixture.word(second.0).primary.insert(slot);
    }
    assert!(fixture.plan().is_idle());
    fixture.table.members[0].identity.phase = Phase::Active;
    let handovers = fixture.plan().handovers;
    assert_eq!(handovers.values().map(SlotSet::len).sum::<usize>(), own.len());
}

#[test]
fn a_joining_node_takes_a_slot_only_if_no_member_has_it_in_sync() {
    let mut fixture = Fixture::new(1, &[Phase::Active, Phase::Joining]);
    fixture.word(1).in_sync.insert(Slot::LAST);
    assert!(fixture.plan().takes.contains(Slot::LAST));
    fixture.word(0).in_sync.insert(Slot::LAST);
    assert!(fixture.plan().takes.is_empty());
}

#[test]
fn a_node_that_is_not_active_takes_the_slots_that_a_returning_one_needs() {
    for phase in [Phase::Paused, Phase::Returning] {
        let mut fixture = Fixture::new(1, &[Phase::Returning, phase]);
        fixture.word(1).in_sync.insert(Slot::LAST);
        assert!(fixture.plan().takes.contains(Slot::LAST), "{phase}");
        let takes = fixture.state(0, MemberState::Dead).plan().takes;
        assert_eq!(takes.is_empty(), phase == Phase::Paused, "a stop needs a successor");
    }
}

#[test]
fn the_last_report_of_a_stopped_member_keeps_no_slot_from_being_taken() {
    let mut fixture = Fixture::new(1, &[Phase::Paused, Phase::Returning]);
    for node in 0..2 {
        fixture.word(node).in_sync.insert(Slot::LAST);
    }
    fixture.word(0).primary.insert(Slot::LAST);
    assert!(fixture.plan().takes.is_empty());
    fixture.words.get_mut(&NodeId(0)).unwrap().fresh = false;
    assert!(fixture.plan().takes.contains(Slot::LAST));
}
