//! The quorum, the effect of each amendment, and the requests that may share a change.

use chickadee_peer::wire::roster::{Reset, Voter, is_quorum, is_quorum_without};

use super::*;
use crate::failover::roster::agreement::combine;

fn list(node: u128, numbers: &[u16]) -> Amendment {
    Amendment::List { node: NodeId(node), slots: slots(numbers) }
}

fn strike_from(node: u128, numbers: &[u16]) -> Amendment {
    Amendment::Strike { nodes: nodes(&[node]), slots: slots(numbers) }
}

fn reset(node: u128, source: Rank, numbers: &[u16]) -> Amendment {
    Amendment::Reset { node: NodeId(node), source, slots: slots(numbers) }
}

/// Returns roster 1 of three voters, in which nodes 0 and 1 hold the slots 1 and 2.
fn roster() -> Roster {
    let voters = [0, 1, 2].map(|node| Amendment::Admit(voter(NodeId(node))));
    Roster::default().amended(&[&voters[..], &[list(0, &[1, 2]), list(1, &[1, 2])]].concat())
}

#[test]
fn a_quorum_is_more_than_half_or_half_with_the_senior() {
    for voters in 0..=7_u32 {
        for selected in 0..1_u32 << voters {
            let counts = |node: NodeId| selected >> node.0 & 1 == 1;
            let doubled = 2 * selected.count_ones();
            let expected = doubled > voters || doubled == voters && counts(NodeId(0));
            let actual = is_quorum((0..voters.into()).map(NodeId), counts);
            assert_eq!(actual, expected, "{selected:b} of {voters}");
        }
    }
}

#[test]
fn no_voter_inherits_the_rank_of_a_forgotten_senior() {
    for (voters, forgotten, present, expected) in [
        (2, &[0][..], &[1][..], true),
        (3, &[0], &[1], false),
        (3, &[0], &[0, 1], false),
        (3, &[2], &[0], true),
        (3, &[2], &[1], false),
        (4, &[0], &[2, 3], true),
    ] {
        let is_in = |set: &[u128], node: NodeId| set.contains(&node.0);
        let all = (0..voters).map(NodeId);
        let actual = is_quorum_without(all, |it| is_in(forgotten, it), |it| is_in(present, it));
        assert_eq!(actual, expected, "{present:?} of {voters} without {forgotten:?}");
    }
}

#[test]
fn amendments_keep_the_voters_in_order_of_seniority() {
    let named = |node, name| Amendment::Admit(Voter { node: NodeId(node), ..voter(NodeId(name)) });
    for (amendment, expected) in [
        (named(3, 3), &[0, 1, 2, 3][..]),
        (named(1, 1), &[0, 1, 2]),
        (named(0, 9), &[0, 1, 2]),
        (named(10, 0), &[1, 2, 10]),
        (Amendment::Remove(nodes(&[0, 2, 9])), &[1]),
        (Amendment::Remove(nodes(&[0, 1, 2])), &[0, 1, 2]),
        (Amendment::Demote(NodeId(0)), &[1, 2, 0]),
    ] {
        let next = roster().amended(std::slice::from_ref(&amendment));
        assert_eq!(voter_ids(&next), expected, "{amendment:?}");
        assert!(next.id.follows(roster().id) && next.holders == roster().holders);
    }
}

#[test]
fn amendments_change_only_the_holders_of_their_slots() {
    for (amendment, expected) in [
        (list(2, &[2, 3]), [&[1, 2][..], &[1, 2], &[2, 3]]),
        (strike_from(1, &[2, 3]), [&[1, 2], &[1], &[]]),
        (strike(NodeId(0)), [&[], &[1, 2], &[]]),
        (reset(2, Rank::VOID, &[1]), [&[2], &[2], &[1]]),
        (Amendment::Salvage(slots(&[1])), [&[1, 2], &[1, 2], &[]]),
    ] {
        let next = roster().amended(std::slice::from_ref(&amendment));
        let holders = (0..).map(NodeId).zip(expected.map(slots));
        let expected = holders.filter(|(_, held)| !held.is_empty()).collect();
        assert_eq!(next.holders, expected, "{amendment:?}");
    }
}

#[test]
fn a_roster_has_the_last_reset_of_each_slot() {
    let first = roster().amended(&[reset(0, Rank::VOID, &[1]), reset(1, Rank::VOID, &[2])]);
    let second = first.amended(&[reset(0, rank(2, 9), &[2])]);
    let expected = [
        Reset { number: 2, source: Rank::VOID, slots: slots(&[1]) },
        Reset { number: 3, source: rank(2, 9), slots: slots(&[2]) },
    ];
    assert_eq!(second.resets, expected);
}

/// A merged reset may set a file aside needlessly, but must not let an overtaken copy pass.
#[test]
fn the_oldest_resets_are_merged_to_a_later_number_and_a_lower_rank() {
    let step =
        |roster: Roster, slot| roster.amended(&[reset(0, rank(1, u64::from(slot)), &[slot])]);
    let last = (0..100).fold(roster(), step);
    assert!(last.resets.len() < 100);
    for slot in Slot::all().take(100) {
        let reset = last.resets.iter().find(|it| it.slots.contains(slot)).unwrap();
        let own = u64::from(slot.get());
        assert!(reset.number >= own + 2 && reset.source <= rank(1, own), "{slot:?}");
    }
}

#[test]
fn only_the_copies_of_founders_continue_in_a_new_history() {
    let parent = roster();
    let child = parent.forked(8, nodes(&[1]), vec![voter(NodeId(1))]);
    let grandchild = child.forked(9, nodes(&[1]), vec![voter(NodeId(1))]);
    assert_eq!(child.nodes(), nodes(&[1]));
    assert_eq!(grandchild.origin.ancestors, [child.id, parent.id]);
    for (new, own, node, continues) in [
        (&parent, RosterId::default(), 0, true),
        (&parent.amended(&[]), parent.id, 0, true),
        (&parent, parent.id, 0, false),
        (&child, parent.id, 1, true),
        (&child, parent.id, 0, false),
        // The founder has returned to the parent, which has gone on.
        (&child, parent.amended(&[]).id, 1, false),
        (&parent, child.id, 1, false),
        (&grandchild, parent.id, 1, false),
    ] {
        assert_eq!(new.continues(own, NodeId(node)), continues, "{:?} {own:?} {node}", new.id);
    }
}

#[test]
fn a_request_is_omitted_if_it_relies_on_what_an_earlier_one_takes_away() {
    let remove = |node| Amendment::Remove(nodes(&[node]));
    for (first, second, is_kept) in [
        (strike_from(0, &[1]), strike_from(1, &[1]), false),
        (strike_from(0, &[1]), strike_from(1, &[2]), true),
        (strike_from(0, &[1]), strike_from(0, &[1, 2]), true),
        (strike_from(0, &[1]), list(2, &[1]), true),
        (strike_from(0, &[1]), reset(1, Rank::VOID, &[1]), false),
        (reset(0, Rank::VOID, &[1]), reset(1, Rank::VOID, &[1]), false),
        (reset(0, Rank::VOID, &[1]), reset(1, Rank::VOID, &[2]), true),
        (remove(0), remove(1), false),
    ] {
        let request = vec![second, list(3, &[3])];
        let mut expected = vec![first.clone()];
        expected.extend(request.iter().filter(|_| is_kept).cloned());
        assert_eq!(combine([vec![first.clone()], vec![first], request]), expected);
    }
}
