//! The count of the voters, and their changes.

use super::Event::*;
use super::*;
use crate::failover::roster::voters::Count;

#[test]
fn the_quorum_is_lost_only_when_too_many_voters_are_silent() {
    for (size, me, events, expected) in [
        (2, 0, &[(1, Dead)][..], Count::Confirmed),
        (2, 1, &[(0, Dead)], Count::Lost),
        (2, 1, &[(0, Late)], Count::Undecided),
        (3, 1, &[(0, Silent)], Count::Confirmed),
        (3, 0, &[(1, Silent), (2, Unknown)], Count::Lost),
        (3, 0, &[(1, Silent), (2, Late)], Count::Undecided),
        (3, 0, &[(1, Replaced), (2, Replaced)], Count::Lost),
        (4, 1, &[(2, Dead), (3, Dead)], Count::Confirmed),
        (4, 2, &[(0, Dead), (1, Dead)], Count::Lost),
    ] {
        let count = Scene::of(size).at(me).after(events).ask(|it| it.count());
        assert_eq!(count, expected, "node {me} of {size}: {events:?}");
    }
}

#[test]
fn a_voter_confirms_the_roster_unless_it_may_know_a_newer_one() {
    for (number, has_accepted, expected) in [
        (5, false, Count::Confirmed),
        (4, true, Count::Confirmed),
        (5, true, Count::Pending),
        (6, false, Count::Pending),
        (0, false, Count::Undecided),
    ] {
        let mut scene = Scene::of(3).after(&[(2, Dead)]);
        scene.status(1).id.number = number;
        scene.status(1).has_accepted = has_accepted;
        assert_eq!(scene.ask(|it| it.count()), expected, "{number} {has_accepted}");
    }
}

#[test]
fn a_voter_whose_disk_has_failed_confirms_but_does_not_decide() {
    let mut scene = Scene::of(3).at(2).after(&[(0, Dead)]);
    assert_eq!(scene.ask(|it| (it.can_decide(), it.proposer())), (true, NodeId(1)));
    scene.status(1).can_vote = false;
    assert_eq!(scene.ask(|it| (it.can_decide(), it.count())), (false, Count::Confirmed));
}

#[test]
fn a_node_asks_for_its_vote_when_it_is_ready_or_replaces_a_voter() {
    for (phase, has_synced, asks) in [
        (Phase::Joining, false, false),
        (Phase::Joining, true, true),
        (Phase::Returning, false, true),
        (Phase::Paused, true, false),
    ] {
        let mut scene = Scene::of(3).at(2);
        scene.member(2).identity.phase = phase;
        assert_eq!(scene.ask(|it| it.admission(has_synced)), None, "it is a voter");
        scene.roster.voters.pop();
        assert_eq!(scene.ask(|it| it.admission(has_synced)).is_some(), asks, "{phase}");
    }
    let scene = Scene::of(3).after(&[(1, Replaced)]).at(11);
    let admission = scene.ask(|it| it.admission(false));
    assert_eq!(voter_ids(&scene.roster.amended(admission.as_slice())), [0, 2, 11]);
}

#[test]
fn an_absent_voter_retires_only_while_three_remain() {
    for (size, events, overdue, expected) in [
        (4, &[(0, Dead)][..], &[0][..], &[0, 1, 2, 3][..]),
        (4, &[(0, OffRing)], &[], &[1, 2, 3]),
        (3, &[(0, OffRing)], &[], &[1, 2, 0]),
        (3, &[(2, OffRing)], &[], &[0, 1, 2]),
        (2, &[(0, OffRing)], &[], &[1, 0]),
        (4, &[(0, OffRing), (3, OffRing)], &[], &[1, 2, 0]),
        (3, &[(0, Left)], &[], &[1, 2]),
        (3, &[(0, Replaced)], &[], &[0, 1, 2]),
        (4, &[(0, Unknown)], &[], &[0, 1, 2, 3]),
        (4, &[(0, Unknown)], &[0], &[1, 2, 3]),
    ] {
        let scene = Scene::of(size).at(1).after(events);
        let change = scene.ask(|it| it.retirements(&nodes(overdue)));
        assert_eq!(voter_ids(&scene.roster.amended(&change)), expected, "{size}: {events:?}");
    }
}

#[test]
fn a_node_that_stops_leaves_the_running_ones_a_quorum() {
    for (size, me, events, removed) in [
        (3, 0, &[(0, Stopping)][..], &[][..]),
        (2, 1, &[(1, Stopping)], &[]),
        (2, 0, &[(0, Stopping)], &[0]),
        (3, 1, &[(1, Stopping), (2, Stopped)], &[1, 2]),
        (3, 1, &[(1, Stopping), (2, Stopping)], &[1, 2]),
        (3, 1, &[(1, Stopping), (2, Dead)], &[1, 2]),
        (3, 1, &[(1, Stopping), (2, Silent)], &[1]),
        (4, 1, &[(1, Stopping), (2, Stopped)], &[]),
        (3, 0, &[(0, Stopping), (1, Stopping), (2, Stopped)], &[]),
        (3, 0, &[(0, Leaving)], &[0]),
        (3, 2, &[(2, Leaving), (0, Dead)], &[0, 2]),
    ] {
        let expected = (!removed.is_empty()).then(|| Amendment::Remove(nodes(removed)));
        let departure = Scene::of(size).at(me).after(events).ask(|it| it.departure());
        assert_eq!(departure, expected, "node {me} of {size}: {events:?}");
    }
}
