//! Strikes, dismissals, and the start of slots without a current copy.

use std::time::Duration;

use chickadee_base::types::Instant;
use chickadee_peer::wire::roster::Reset;

use super::Event::*;
use super::*;
use crate::failover::roster::holders::overtaken;
use crate::failover::roster::waits::Absences;

/// Returns the roster after the strike that a node asks for, while its writes wait for `owed`.
fn after_strike(scene: &Scene, owed: &[u128]) -> Roster {
    scene.roster.amended(scene.ask(|it| it.strike(&nodes(owed))).as_slice())
}

#[test]
fn a_holder_is_struck_only_if_a_claim_or_a_write_needs_that() {
    for (event, for_claim, for_write) in [
        (Late, false, false),
        (Silent, false, false),
        (Unreachable, true, true),
        (Dead, true, true),
        (Stopping, false, false),
        (Stopped, true, true),
        (Empty, false, false),
        (Sealed, false, true),
        (Loading, false, true),
    ] {
        let is_struck =
            |scene: &Scene, owed| !after_strike(scene, owed).holders.contains_key(&NodeId(2));
        let mut scene = Scene::of(3).after(&[(2, event)]);
        assert_eq!(is_struck(&scene, &[]), for_claim, "{event:?}");
        scene.report(0).primary = scene.held_by(&[0]);
        assert!(!is_struck(&scene, &[]), "{event:?} in an idle cluster");
        assert_eq!(is_struck(&scene, &[2]), for_write, "{event:?}");
    }
}

#[test]
fn a_claim_strikes_nobody_while_a_role_may_be_unknown() {
    let late = Scene::of(4).after(&[(1, Late), (2, Dead)]);
    let uninformed = Scene { misses_members: true, ..Scene::of(3).after(&[(2, Dead)]) };
    for scene in [late, uninformed] {
        assert_eq!(scene.ask(|it| it.strike(&nodes(&[]))), None);
    }
}

#[test]
fn a_holder_keeps_the_slots_of_which_no_other_copy_stays() {
    let mut outdated = Scene::of(3);
    outdated.status(1).id.number -= 2;
    let others = [Dead, Late, Stopping, Empty, Sealed].map(|it| Scene::of(3).after(&[(1, it)]));
    for (case, scene) in others.into_iter().chain([outdated]).enumerate() {
        let scene = scene.after(&[(2, Dead)]);
        let held = after_strike(&scene, &[2]).slots_of(NodeId(2)).into_owned();
        assert!(held == scene.held_by(&[1, 2]), "case {case}");
    }
}

#[test]
fn a_former_replica_is_dismissed_once_its_set_is_in_sync() {
    let mut settled = Scene::of(3);
    let surplus = settled.held_by(&[1, 2]);
    assert_eq!(settled.ask(|it| it.dismissal(NodeId(0))), None);
    settled.roster.holders.insert(NodeId(0), SlotSet::full());
    settled.report(0).in_sync = SlotSet::full();
    let unchanged: fn(&mut Scene) = |_| {};
    let cases = [
        (unchanged, true),
        (|it| it.apply(1, Late), false),
        (|it| it.report(1).in_sync = SlotSet::new(), false),
        (|it| it.report(1).placement ^= 1, false),
        (|it| it.status(1).id.number -= 2, false),
        (|it| it.report(0).primary = SlotSet::full(), false),
        // Its own copies are the remains of a sync.
        (|it| *it = it.clone().after(&[(0, Empty), (1, Empty)]), true),
    ];
    for (case, (change, is_dismissed)) in cases.into_iter().enumerate() {
        let mut scene = settled.clone();
        change(&mut scene);
        let dismissal = Amendment::Strike { nodes: nodes(&[0]), slots: surplus.clone() };
        let expected = is_dismissed.then_some(dismissal);
        assert!(scene.ask(|it| it.dismissal(NodeId(0))) == expected, "case {case}");
    }
}

/// Returns the node that resets each slot, with the rank of its source. No two may choose one slot.
fn resets(scene: &Scene, overdue: &[u128]) -> BTreeMap<Slot, (u128, Rank)> {
    let mut chosen = BTreeMap::new();
    for node in scene.present.keys() {
        for (rank, slots) in scene.clone().at(node.0).ask(|it| it.resets(&nodes(overdue))) {
            assert!(slots.iter().all(|slot| chosen.insert(slot, (node.0, rank)).is_none()));
        }
    }
    chosen
}

#[test]
fn a_slot_starts_empty_only_when_no_holder_can_bring_a_current_copy() {
    for (events, overdue, starts) in [
        (&[(1, Empty), (2, Empty)][..], &[][..], true),
        (&[(1, Empty), (2, Sealed)], &[], false),
        (&[(1, Empty), (2, Dead)], &[], false),
        (&[(1, Empty), (2, Dead)], &[2], true),
        (&[(1, Empty), (2, Unreachable)], &[], false),
        (&[(1, Empty), (2, Stalled)], &[], false),
        (&[(1, Empty), (2, Stalled)], &[2], true),
        (&[(1, Dead), (2, Dead)], &[2], false),
        (&[(1, Dead), (2, Dead)], &[1, 2], true),
        (&[(1, Empty), (2, Empty), (3, Late)], &[], false),
        (&[(1, Empty), (2, Empty), (3, Loading)], &[], false),
    ] {
        let scene = Scene::of(5).after(events);
        let chosen = resets(&scene, overdue);
        let expected = if starts { scene.held_by(&[1, 2]) } else { SlotSet::new() };
        assert!(chosen.keys().copied().eq(expected.iter()), "{events:?}, overdue: {overdue:?}");
        assert!(chosen.values().all(|(_, source)| *source == Rank::VOID));
    }
}

/// A second reset would strike the node that is about to serve the slot.
#[test]
fn a_slot_is_not_reset_again_before_its_node_has_reported_the_first_reset() {
    let mut scene = Scene::of(3).after(&[(1, Empty), (2, Empty)]);
    let slots = scene.held_by(&[1, 2]);
    let reset = Amendment::Reset { node: NodeId(1), source: Rank::VOID, slots: slots.clone() };
    scene.roster = scene.roster.amended(&[reset]);
    assert!(resets(&scene, &[]).is_empty());
    scene.status(1).started = scene.roster.id.number;
    assert!(resets(&scene, &[]).into_keys().eq(slots.iter()), "it has lost them again");
}

#[test]
fn a_slot_starts_from_the_best_old_copy_only_on_request() {
    let mut scene = Scene::of(4).after(&[(1, Empty), (2, Empty)]);
    let slot = scene.held_by(&[1, 2]).iter().next().unwrap();
    for (node, rank) in [(0, rank(3, 90)), (1, rank(4, 10)), (3, rank(4, 20))] {
        scene.report(node).old_copies = vec![(rank, SlotSet::from_iter([slot]))];
    }
    assert_eq!(resets(&scene, &[])[&slot].1, Rank::VOID);
    let mut formed = scene.clone();
    formed.roster.salvage.insert(slot);
    scene.status(2).accepts_old_copies = true;
    for scene in [scene, formed] {
        assert_eq!(resets(&scene, &[])[&slot], (3, rank(4, 20)));
        assert_eq!(resets(&scene.after(&[(3, Stopping)]), &[])[&slot], (1, rank(4, 10)));
    }
}

#[test]
fn an_old_copy_is_set_aside_if_its_slot_has_since_started_from_less() {
    for (copy, source, expected) in [
        (rank(5, 10), Rank::VOID, (false, false)),
        (rank(4, 10), Rank::VOID, (true, true)),
        (rank(4, 10), rank(4, 9), (true, true)),
        (rank(4, 10), rank(4, 10), (true, false)),
        (rank(3, 99), rank(4, 10), (true, false)),
        (rank(0, 10), rank(0, 11), (true, false)),
        (rank(0, 10), rank(4, 11), (true, true)),
        (Rank::VOID, rank(4, 11), (true, true)),
    ] {
        let resets = vec![Reset { number: 5, source, slots: slots(&[1]) }];
        let roster = Roster { resets, ..Roster::default() };
        let found = overtaken(&roster, &vec![(copy, slots(&[1, 2]))]);
        let state = |number| {
            let slot = Slot::new(number).unwrap();
            (found.all.contains(slot), found.better.contains(slot))
        };
        assert_eq!(state(1), expected, "{copy:?} {source:?}");
        assert_eq!(state(2), (copy == Rank::VOID, copy == Rank::VOID), "it was not reset");
    }
}

#[test]
fn a_wait_restarts_when_its_node_or_the_quorum_returns() {
    let mut absences = Absences::default();
    for (second, absent, has_quorum, overdue) in [
        (0, &[1][..], false, &[][..]),
        (10, &[1], false, &[1]),
        (11, &[1, 2], true, &[]),
        (20, &[1], true, &[]),
        (21, &[1, 2], true, &[1]),
    ] {
        let now = Instant::from_origin(Duration::from_secs(second));
        absences.observe(&nodes(absent), has_quorum, now);
        assert_eq!(absences.overdue(Duration::from_secs(10), now), nodes(overdue), "{second}");
    }
}
