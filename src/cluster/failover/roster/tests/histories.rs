//! The beginning of a history, and the meeting of two.

use super::Event::*;
use super::*;
use crate::failover::roster::histories::{Cause, Circumstances, Side};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Policy {
    Refuse,
    Serve,
    /// `refuse`, after an operator has forgotten a member at the last present node.
    Forget,
}

/// Returns the cause for which a node begins a history. No two nodes may do so.
fn cause(scene: &Scene, policy: Policy, overdue: &[u128]) -> Option<Cause> {
    let voters: Vec<_> = scene.settled.roster.voter_ids().collect();
    let causes = scene.present.keys().filter_map(|node| {
        let given = Circumstances {
            voters: &voters,
            overdue: &nodes(overdue),
            serves_minority: policy == Policy::Serve,
            has_forgotten: policy == Policy::Forget && scene.present.keys().last() == Some(node),
        };
        scene.clone().at(node.0).ask(|it| it.cause_to_form(&given))
    });
    let causes: Vec<_> = causes.collect();
    assert!(causes.len() <= 1, "{causes:?}");
    causes.first().copied()
}

#[test]
fn nodes_without_a_quorum_go_on_only_for_a_listed_cause() {
    use Policy::{Forget, Refuse, Serve};
    for (size, events, policy, overdue, expected) in [
        (2, &[(0, Dead)][..], Refuse, &[0][..], None),
        (2, &[(0, Dead)], Serve, &[], Some(Cause::Timeout)),
        (2, &[(0, Unreachable)], Serve, &[], None),
        (2, &[(0, Dead), (1, Stopping)], Serve, &[0], None),
        (2, &[(0, Dead), (1, Sealed)], Serve, &[], None),
        (2, &[(0, Dead), (1, Sealed)], Serve, &[0], Some(Cause::Timeout)),
        (4, &[(0, Dead), (1, Dead)], Serve, &[0], None),
        (4, &[(0, Dead), (1, Dead)], Serve, &[0, 1], Some(Cause::Timeout)),
        (2, &[(0, Replaced)], Refuse, &[], Some(Cause::Replacement)),
        (3, &[(0, Replaced), (1, Replaced)], Refuse, &[], Some(Cause::Replacement)),
        (3, &[(0, Replaced), (1, Dead)], Refuse, &[0, 1], None),
        (3, &[(0, Left), (1, Left)], Refuse, &[0, 1], None),
        (3, &[(0, Left), (1, Left)], Forget, &[], Some(Cause::Operator)),
        (3, &[(0, Left), (1, Dead)], Forget, &[], None),
        (3, &[(0, Left), (2, Dead)], Forget, &[], None),
        (4, &[(0, Left), (1, Dead)], Forget, &[], Some(Cause::Operator)),
    ] {
        let scene = Scene::of(size).after(events);
        assert_eq!(cause(&scene, policy, overdue), expected, "{size}: {events:?}, {policy:?}");
        assert_eq!(cause(&Scene { misses_members: true, ..scene }, policy, overdue), None);
    }
}

#[test]
fn the_first_roster_waits_for_the_stored_members() {
    use Policy::{Refuse, Serve};
    for (events, policy, overdue, expected) in [
        (&[][..], Refuse, &[][..], Some(Cause::FirstRoster)),
        (&[(2, Left)], Refuse, &[], Some(Cause::FirstRoster)),
        (&[(2, Loading)], Refuse, &[], None),
        (&[(2, Dead)], Refuse, &[], None),
        (&[(2, Dead)], Refuse, &[2], Some(Cause::Timeout)),
        (&[(1, Dead), (2, Dead)], Refuse, &[1, 2], None),
        (&[(1, Dead), (2, Dead)], Serve, &[1, 2], Some(Cause::Timeout)),
    ] {
        let scene = Scene { roster: Roster::default(), ..Scene::of(3) }.after(events);
        assert_eq!(cause(&scene, policy, overdue), expected, "{events:?}, {policy:?}");
    }
}

#[test]
fn a_new_history_has_only_the_present_nodes() {
    let scene = Scene::of(4).at(3).after(&[(0, Dead), (1, Dead)]);
    for (cause, operator_forms, takes_old_copies) in
        [(Cause::Operator, 1, true), (Cause::Timeout, 0, true), (Cause::Replacement, 0, false)]
    {
        let formed = scene.ask(|it| it.formed_roster(8, cause, &[]));
        assert_eq!((voter_ids(&formed), formed.nodes()), (vec![2, 3], nodes(&[2, 3])));
        assert!(formed.id.is_rival_of(scene.roster.id) && formed.unstarted.is_empty());
        assert_eq!(formed.origin.operator_forms, operator_forms);
        let salvage = if takes_old_copies { scene.held_by(&[0, 1]) } else { SlotSet::new() };
        assert!(formed.salvage == salvage, "{cause:?}");
    }
}

/// The absent nodes may have gone on without these copies, which a new history must report.
#[test]
fn the_copies_of_a_node_that_still_loads_may_continue() {
    for (event, continues) in [(Sealed, true), (Loading, true), (Stalled, true), (Empty, false)] {
        let scene = Scene::of(3).after(&[(0, event), (1, Dead), (2, Dead)]);
        let expected = if continues { scene.held_by(&[0]) } else { SlotSet::new() };
        assert!(scene.ask(|it| it.continuing_slots()) == expected, "{event:?}");
    }
}

#[test]
fn the_first_start_of_the_slots_is_a_loss_only_after_a_crash() {
    for has_crashed in [false, true] {
        let mut scene = Scene { roster: Roster::default(), ..Scene::of(2) };
        scene.status(1).has_crashed = has_crashed;
        let formed = scene.ask(|it| it.formed_roster(8, Cause::FirstRoster, &[0, 1].map(NodeId)));
        assert_eq!(formed.unstarted.is_empty(), has_crashed);
    }
}

/// Rosters of different histories.
struct Rivals {
    /// Has three voters.
    parent: Roster,
    /// The parent, after it has changed.
    changed: Roster,
    /// Three forks of the parent: with one voter, with two, and by an operator.
    child: Roster,
    larger_child: Roster,
    formed_child: Roster,
    /// Has one voter, and no common past with the others.
    stranger: Roster,
}

impl Rivals {
    fn new() -> Self {
        let fork = |roster: &Roster, history, ids: &[u128]| {
            roster.forked(history, nodes(ids), nodes(ids).into_iter().map(voter).collect())
        };
        let parent = fork(&Roster::default(), 1, &[0, 1, 2]);
        let mut formed_child = fork(&parent, 4, &[2]);
        formed_child.origin.operator_forms = 1;
        Self {
            changed: parent.amended(&[]),
            child: fork(&parent, 2, &[0]),
            larger_child: fork(&parent, 3, &[1, 2]),
            formed_child,
            stranger: fork(&Roster::default(), 5, &[9]),
            parent,
        }
    }
}

const fn idle(roster: &Roster) -> Side<'_> {
    Side { roster, is_serving: false, has_keys: false }
}

#[test]
fn the_first_difference_between_two_histories_decides() {
    let Rivals { parent, changed, child, larger_child, formed_child, stranger } = &Rivals::new();
    let serving = |roster| Side { is_serving: true, ..idle(roster) };
    let with_keys = |roster| Side { has_keys: true, ..idle(roster) };
    for (reason, winner, loser) in [
        ("keys", with_keys(stranger), serving(formed_child)),
        ("serving", serving(child), with_keys(formed_child)),
        ("an operator", serving(formed_child), serving(changed)),
        ("continuation", idle(child), idle(parent)),
        ("voters", idle(changed), idle(child)),
        ("voters", idle(larger_child), idle(child)),
        ("the lower id", idle(child), idle(stranger)),
    ] {
        assert!(winner.prevails_over(loser), "{reason}");
    }
}

/// Otherwise both sides would set their keys aside, or both would go on serving.
#[test]
fn exactly_one_of_two_histories_prevails() {
    let Rivals { parent, changed, child, larger_child, formed_child, stranger } = &Rivals::new();
    let states = [(false, false), (false, true), (true, false), (true, true)];
    let sides = [parent, changed, child, larger_child, formed_child, stranger]
        .map(|roster| states.map(|(is_serving, has_keys)| Side { roster, is_serving, has_keys }));
    for one in sides.as_flattened() {
        for other in
            sides.as_flattened().iter().filter(|it| it.roster.id.is_rival_of(one.roster.id))
        {
            assert_ne!(one.prevails_over(*other), other.prevails_over(*one), "{one:?} {other:?}");
        }
    }
}
