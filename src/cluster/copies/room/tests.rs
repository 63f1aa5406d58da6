//! Tests of the forecast and of the wait, on surveys of made-up clusters.

use std::collections::BTreeSet;
use std::sync::Arc;

use chickadee_base::types::{Instant, MemberState, NodeId, Phase, SLOTS, Slot};
use chickadee_peer::membership::service::MemberTable;
use chickadee_peer::wire::sizes::{CopySize, CopySizes};

use super::forecast::{Forecast, Survey};
use super::wait::RoomWait;
use crate::tests::{meta, table_of, view_of};

const SLOT_SIZE: CopySize = CopySize { bytes: 1_000, keys: 10 };
/// The bytes of all slots.
const DATA: u64 = SLOT_SIZE.bytes * SLOTS as u64;
/// The limit that each of three nodes fills to about four fifths.
const TIGHT: u64 = DATA * 5 / 6;

fn table(nodes: u128, dead: &[usize]) -> MemberTable {
    let members: Vec<_> = (0..nodes).map(|node| (node, Phase::Active)).collect();
    let mut table = table_of(NodeId(0), &members);
    for (number, member) in table.members.iter_mut().enumerate() {
        member.meta = Some(Arc::new(meta(NodeId(number as u128))));
        if dead.contains(&number) {
            member.state = MemberState::Dead;
        }
    }
    table
}

/// Returns the survey of a cluster in which each running node has the slots of its place.
fn survey(table: &MemberTable, limit: u64) -> Survey {
    let view = Arc::new(view_of(table.clone().into()));
    let sizes = |node| {
        let in_sync = view.placement.slots_of(node).clone();
        let copies = in_sync.iter().map(|slot| (slot, SLOT_SIZE)).collect();
        (node, CopySizes { limit, in_sync, copies })
    };
    Survey {
        nodes: view.live_members().into_iter().map(sizes).collect(),
        last_limits: table.members.iter().map(|it| (it.identity.node, limit)).collect(),
        copies_needed: 1,
        has_quorum: true,
        view,
    }
}

fn nodes<const N: usize>(numbers: [u128; N]) -> BTreeSet<NodeId> {
    numbers.map(NodeId).into()
}

fn dispensable(first: &MemberTable, survey: &Survey) -> BTreeSet<NodeId> {
    RoomWait::begin(first).review(survey, Instant::ORIGIN).dispensable
}

#[test]
fn the_forecast_names_the_nodes_and_keys_that_do_not_fit() {
    let table = table(3, &[]);
    assert_eq!(survey(&table, 2 * DATA).forecast(&nodes([2])), Forecast::default());
    let forecast = survey(&table, TIGHT).forecast(&nodes([2]));
    assert_eq!(forecast.short, nodes([0, 1]));
    assert_eq!(forecast.missing_bytes * 100 / DATA, 50, "a quarter of the data at each");
    assert_eq!(forecast.evicted_keys * 10 / u64::from(SLOTS), 25);
}

#[test]
fn each_receiver_is_judged_by_its_own_memory() {
    let mut survey = survey(&table(3, &[]), 9 * DATA);
    survey.nodes.get_mut(&NodeId(1)).unwrap().limit = TIGHT;
    assert_eq!(survey.forecast(&nodes([2])).short, nodes([1]));
    assert_eq!(survey.forecast(&nodes([1])), Forecast::default());
}

#[test]
fn one_large_slot_counts_at_the_node_that_would_receive_it() {
    let mut survey = survey(&table(3, &[2]), 2 * DATA);
    let slot = Slot::all().find(|slot| !survey.view.placement.holds(NodeId(0), *slot)).unwrap();
    let holder = survey.nodes.get_mut(&NodeId(1)).unwrap();
    holder.limit = 9 * DATA;
    holder.copies.push((slot, CopySize { bytes: DATA, keys: 1 }));
    assert_eq!(survey.forecast(&nodes([2])).short, nodes([0]));
}

#[test]
fn a_full_node_that_receives_nothing_awaits_nobody() {
    let table = table(2, &[1]);
    assert_eq!(dispensable(&table, &survey(&table, DATA)), nodes([1]));
}

#[test]
fn a_member_is_awaited_only_if_its_copies_do_not_fit() {
    let table = table(3, &[2]);
    assert_eq!(dispensable(&table, &survey(&table, 2 * DATA)), nodes([2]));
    assert_eq!(dispensable(&table, &survey(&table, TIGHT)), nodes([]));
    let strict = Survey { copies_needed: 2, ..survey(&table, TIGHT) };
    assert_eq!(dispensable(&table, &strict), nodes([2]), "the wait would refuse writes");
    let mut partial = survey(&table, 2 * DATA);
    partial.nodes.remove(&NodeId(1));
    assert_eq!(dispensable(&table, &partial), nodes([]), "n1 may be full");
}

#[test]
fn slots_without_a_copy_end_the_wait_after_the_ring_grace() {
    let table = table(4, &[2, 3]);
    let survey = survey(&table, DATA * 6 / 10);
    let mut wait = RoomWait::begin(&table);
    assert_eq!(wait.review(&survey, Instant::ORIGIN).dispensable, nodes([]));
    let later = Instant::ORIGIN + table.facts.ring_grace;
    assert_eq!(wait.review(&survey, later).dispensable, nodes([2, 3]));
}

#[test]
fn a_new_node_ends_the_wait_of_a_full_cache_by_its_memory_or_its_name() {
    let first = table(3, &[2]);
    let mut grown = table(4, &[2]);
    let full = |table: &MemberTable, new_limit| {
        let mut survey = survey(table, DATA * 2 / 3);
        survey.nodes.get_mut(&NodeId(3)).unwrap().limit = new_limit;
        survey
    };
    assert_eq!(dispensable(&first, &full(&grown, DATA * 2 / 3)), nodes([2]));
    assert_eq!(dispensable(&first, &full(&grown, DATA / 2)), nodes([]));

    grown.members[3].meta = grown.members[2].meta.clone();
    let mut renamed = full(&grown, DATA / 2);
    assert_eq!(dispensable(&first, &renamed), nodes([2]));

    let is_moved = |slot: &Slot| renamed.view.placement.replica_set(*slot).all(|it| it.0 % 2 == 1);
    let moved = Slot::all().find(is_moved).unwrap();
    renamed.nodes.get_mut(&NodeId(0)).unwrap().copies.push((moved, SLOT_SIZE));
    assert_eq!(dispensable(&first, &renamed), nodes([]), "n0 has yet to drop a copy");

    grown.members[3].identity.phase = Phase::Joining;
    assert_eq!(dispensable(&first, &full(&grown, DATA)), nodes([]), "the successor still syncs");
}

#[test]
fn a_leave_ends_the_wait_unless_it_is_that_of_a_joiner() {
    let first = table(4, &[3]);
    for (leaver, expected) in [(2, nodes([3])), (4, nodes([]))] {
        let mut later = table(5, &[3]);
        later.members[4].identity.phase = Phase::Joining;
        later.members[leaver].identity.phase = Phase::Leaving;
        let mut survey = survey(&later, DATA * 6 / 10);
        survey.nodes.entry(NodeId(4)).and_modify(|joiner| joiner.limit = 1);
        assert_eq!(dispensable(&first, &survey), expected, "{leaver}");
    }
}
