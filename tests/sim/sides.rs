//! Scenarios of ties between the sides of a split, and of the reports after it.

use std::time::Duration;

use chickadee_system::config::Config;

use super::splits::{check, defaults, holds, short_grace, short_wait};
use super::stage::Stage;
use super::world::name;

/// Puts the even nodes into one zone, and the odd ones into another.
pub(crate) fn two_zones(config: &mut Config) {
    let own = config.peer.advertise.expect("the stage sets it").ip();
    let is_even = (0..16).step_by(2).any(|node| turmoil::lookup(name(node)) == own);
    config.node.zone = if is_even { "east" } else { "west" }.parse().ok();
}

/// Splits four nodes by zone. Returns the half that continues, and then the other.
fn split_zones(stage: &mut Stage) -> [[usize; 2]; 2] {
    let mut halves = [[0, 2], [1, 3]];
    stage.cut_off(&halves[0]);
    stage.run_for(Duration::from_secs(3));
    halves.sort_by_key(|half| !stage.serves_all(half));
    assert!(stage.serves_all(&halves[0]), "no half continues");
    assert!(halves[1].iter().all(|node| stage.node(*node).primary_slots().is_empty()));
    halves
}

#[test]
fn a_short_split_of_zones_grants_no_lock_twice_and_loses_no_job() {
    check(|seed| {
        let mut stage = Stage::start(seed, 4, two_zones);
        stage.expect(0, "RPUSH jobs# before", "1");
        let [[winner, _], [loser, _]] = split_zones(&mut stage);
        stage.expect(winner, "SET lock# winner NX", "OK");
        stage.expect(winner, "RPUSH jobs# during", "2");
        stage.heal();
        assert!(stage.each(loser, "SET lock# loser NX").iter().all(|reply| reply != "OK"));
        stage.settle();
        stage.expect(loser, "GET lock#", "winner");
        stage.expect(loser, "LLEN jobs#", "2");
        stage.expect_verdict("All well");
    });
}

#[test]
fn the_other_zone_serves_provisionally_and_then_yields() {
    check(|seed| {
        let mut stage = Stage::start(seed, 4, two_zones);
        let [[winner, _], losers] = split_zones(&mut stage);
        stage.expect(winner, "SET lock# winner NX", "OK");
        stage.run_until("the other half serves", |stage| stage.serves_all(&losers));
        stage.run_for(Duration::from_secs(2));
        assert!(stage.verdicts()[losers[0]].contains("It serves provisionally."));
        stage.expect(losers[0], "SET lock# loser NX", "OK");
        stage.expect(losers[0], "SET own# loser", "OK");
        stage.heal();
        stage.settle();
        stage.expect(0, "GET lock#", "winner");
        stage.expect(0, "GET own#", "loser");
        stage.expect_verdict("writes were dropped");
    });
}

#[test]
fn a_crash_after_an_idle_split_loses_no_key() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, defaults);
        stage.expect(0, "SET idle# old", "OK");
        stage.cut_off(&[2]);
        stage.run_for(Duration::from_secs(22));
        stage.heal();
        stage.run_until("n2 has a majority", |stage| stage.node(2).minority().is_none());
        stage.wipe(1);
        stage.run_for(Duration::from_secs(8));
        stage.restart(1);
        stage.settle();
        stage.expect(0, "GET idle#", "old");
    });
}

#[test]
fn the_promotion_of_a_copy_that_missed_writes_is_reported() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, short_grace);
        stage.expect(0, "SET session# old", "OK");
        stage.cut_off(&[2]);
        stage.run_for(Duration::from_secs(2));
        stage.expect(0, "DEL session#", "1");
        stage.retire(1);
        stage.heal();
        stage.settle();
        stage.expect_verdict("were lost");
        // That node then loses a split, which brings back none of the writes.
        stage.add_node();
        stage.settle();
        stage.cut_off(&[2]);
        stage.run_until("it serves provisionally", |stage| stage.serves_all(&[2]));
        stage.heal();
        stage.settle();
        stage.expect_verdict("were lost");
    });
}

fn split_pair(seed: u64, writers: &[usize], verdict: &str) {
    let mut stage = Stage::start(seed, 2, defaults);
    stage.expect(0, "RPUSH jobs# before", "1");
    stage.cut_off(&[1]);
    stage.run_for(Duration::from_secs(3));
    for node in writers {
        stage.expect(*node, &format!("RPUSH jobs# n{node}"), "2");
    }
    stage.heal();
    stage.settle();
    stage.expect(0, "LLEN jobs#", "2");
    stage.expect_verdict(verdict);
}

#[test]
fn a_pair_with_writes_on_one_side_merges_without_a_report() {
    check(|seed| split_pair(seed, &[1], "All well"));
}

#[test]
fn a_pair_with_writes_on_both_sides_reports_the_merge() {
    check(|seed| split_pair(seed, &[0, 1], "writes were dropped"));
}

#[test]
fn a_minority_that_new_nodes_make_a_majority_still_yields() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, short_grace);
        stage.expect(1, "SET idle# old", "OK");
        stage.cut_off(&[0]);
        stage.await_takeover(&[0]);
        stage.expect(1, "SET key# majority", "OK");
        stage.add_node();
        stage.add_node();
        stage.cut_off(&[1, 2]);
        stage.run_for(Duration::from_secs(12));
        stage.await_takeover(&[0, 3, 4]);
        stage.expect(0, "SET key# minority", "OK");
        stage.heal();
        stage.settle();
        stage.expect(0, "GET key#", "majority");
        stage.expect(0, "GET idle#", "old");
    });
}

/// n1 and n2 are the first majority, and new nodes make n0 a second one.
fn restart_of_two_majorities(seed: u64, early: &[usize], late: &[usize]) {
    let mut stage = Stage::start(seed, 3, short_grace);
    stage.cut_off(&[0]);
    stage.await_takeover(&[0]);
    stage.add_node();
    stage.add_node();
    stage.cut_off(&[1, 2]);
    stage.run_for(Duration::from_secs(12));
    stage.await_takeover(&[0, 3, 4]);
    stage.expect(early[0], "SET key# early", "OK");
    stage.expect(late[0], "SET key# late", "OK");
    stage.run_for(Duration::from_secs(5));
    stage.stop_together(early);
    stage.stop_together(late);
    stage.heal();
    (0..5).for_each(|node| stage.restart(node));
    stage.settle();
    let values = stage.each(0, "GET key#");
    assert!(values.iter().all(|value| *value == values[0]), "the sides are mixed: {values:?}");
    let (loser, value) = match values[0].as_str() {
        "early" => (late, "late"),
        "late" => (early, "early"),
        other => panic!("neither side has won: {other}"),
    };
    for node in loser {
        stage.expect_set_aside(*node, &[value]);
    }
}

#[test]
fn a_restart_of_two_majorities_sets_the_loser_aside() {
    check(|seed| restart_of_two_majorities(seed + 80, &[1, 2], &[0, 3, 4]));
    check(|seed| restart_of_two_majorities(seed, &[0, 3, 4], &[1, 2]));
}

#[test]
fn a_loser_that_finds_the_winners_in_a_handover_sets_its_snapshot_aside() {
    assert!(holds(|seed| restart_of_two_majorities(seed + 80, &[1, 2], &[0, 3, 4]), 16_880, None));
}

#[test]
fn a_majority_that_has_accepted_no_write_drops_none_of_the_minority() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, short_grace);
        stage.expect(0, "MSET idle# old page# old", "OK");
        stage.run_for(Duration::from_secs(2));
        stage.cut_off(&[2]);
        stage.await_takeover(&[2]);
        stage.expect(2, "HSET cart# item new", "1");
        assert!(stage.each(2, "DEL page#").iter().all(|reply| !reply.starts_with('-')));
        stage.heal();
        stage.settle();
        stage.expect(0, "HGET cart# item", "new");
        stage.expect(0, "GET idle#", "old");
        stage.expect(0, "GET page#", "nil");
    });
}

/// Cuts n2 off until each side has taken the other off the ring, and lets both write.
fn diverged_sides(seed: u64) -> Stage {
    let mut stage = Stage::start(seed, 3, short_grace);
    stage.expect(0, "MSET both# old session# old", "OK");
    stage.cut_off(&[2]);
    stage.await_takeover(&[2]);
    stage.await_takeover(&[0, 1]);
    stage.expect(2, "SET both# minority", "OK");
    stage.expect(0, "SET both# majority", "OK");
    stage.expect(0, "DEL session#", "1");
    stage
}

fn long_split(seed: u64, hours: u64) -> Stage {
    let mut stage = diverged_sides(seed);
    stage.skip(Duration::from_hours(hours));
    stage.run_for(Duration::from_secs(20));
    stage
}

/// Restarts n2, which is cut off, and waits until it serves again.
fn restart_apart(stage: &mut Stage) {
    stage.stop(2);
    stage.reconfigure(|config| {
        short_grace(config);
        short_wait(config);
    });
    stage.restart(2);
    stage.await_roles(&[2]);
}

fn reunite(stage: &mut Stage) {
    stage.heal();
    stage.run_within(Duration::from_mins(3), "the sides meet", |stage| {
        (0..3).all(|node| stage.node(node).view().placement.members().len() == 3)
    });
    stage.settle();
}

#[test]
fn the_majority_wins_a_split_of_any_length() {
    check(|seed| {
        for hours in [23, 25, 100] {
            let mut stage = long_split(seed, hours);
            assert!(stage.node(2).minority().is_some(), "n2 still counts the others");
            reunite(&mut stage);
            stage.expect(2, "GET both#", "majority");
            stage.expect(2, "GET session#", "nil");
            stage.expect_verdict("writes were dropped");
        }
    });
}

fn merge_a_day_after_a_restart(seed: u64) {
    let mut stage = diverged_sides(seed);
    restart_apart(&mut stage);
    stage.skip(Duration::from_hours(25));
    stage.run_until("n2 has a majority", |stage| stage.node(2).minority().is_none());
    let members = |stage: &Stage, node| stage.node(node).view().table.members.len();
    stage.run_until("each side has dropped the other", |stage| {
        (members(stage, 0), members(stage, 2)) == (2, 1)
    });
    reunite(&mut stage);
    stage.expect_verdict("writes were dropped");
}

#[test]
fn the_merge_with_a_node_that_has_restarted_alone_a_day_ago_is_reported() {
    check(merge_a_day_after_a_restart);
}

#[test]
fn a_loss_in_the_first_second_after_a_stall_stays_in_the_verdict() {
    assert!(holds(merge_a_day_after_a_restart, 16_880, None));
}

#[test]
fn a_majority_drops_a_dead_member_a_day_later_without_a_further_change() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, short_grace);
        stage.crash(2);
        stage.await_takeover(&[0, 1]);
        stage.skip(Duration::from_hours(24) - Duration::from_mins(2));
        stage.run_for(Duration::from_mins(1));
        let members = |stage: &Stage| stage.node(0).view().table.members.len();
        assert_eq!(members(&stage), 3);
        stage.run_within(Duration::from_mins(2), "n2 is dropped", |stage| members(stage) == 2);
    });
}

#[test]
fn hosts_that_return_to_a_survivor_after_a_day_cause_no_merge() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, short_grace);
        stage.crash(0);
        stage.crash(1);
        stage.await_takeover(&[2]);
        stage.expect(2, "SET key# survivor", "OK");
        stage.skip(Duration::from_hours(25));
        stage.run_for(Duration::from_secs(20));
        stage.restart(0);
        stage.restart(1);
        stage.settle();
        stage.expect(0, "GET key#", "survivor");
        assert!(stage.verdicts().iter().all(|verdict| !verdict.contains("dropped")));
    });
}

#[test]
fn a_majority_that_restarts_during_the_split_still_wins() {
    check(|seed| {
        let mut stage = diverged_sides(seed);
        stage.expect(2, "SET own# minority", "OK");
        stage.stop_together(&[0, 1]);
        stage.restart(0);
        stage.restart(1);
        stage.await_roles(&[0, 1]);
        reunite(&mut stage);
        stage.expect(2, "GET both#", "majority");
        stage.expect(2, "GET session#", "nil");
        stage.expect(0, "GET own#", "minority");
    });
}

#[test]
fn the_majority_wins_when_both_sides_restart_during_the_split() {
    check(|seed| {
        for restarts in 1..=2 {
            let mut stage = diverged_sides(seed);
            stage.expect(2, "SET own# minority && INCR count#", "1");
            stage.expect(0, "SET count# 7", "OK");
            stage.stop_together(&[0, 1]);
            stage.restart(0);
            stage.restart(1);
            stage.await_roles(&[0, 1]);
            (0..restarts).for_each(|_| restart_apart(&mut stage));
            reunite(&mut stage);
            stage.expect(2, "GET both#", "majority");
            stage.expect(2, "GET session#", "nil");
            stage.expect(2, "GET count#", "7");
            stage.expect(0, "GET own#", "minority");
        }
    });
}

#[test]
fn a_minority_that_restarts_with_its_clock_ahead_undoes_no_write() {
    check(|seed| {
        for restarts in 1..=2 {
            let mut stage = diverged_sides(seed);
            stage.stop(2);
            stage.set_skew(2, 15 * 60_000);
            stage.restart(2);
            (0..restarts).for_each(|_| restart_apart(&mut stage));
            stage.expect(2, "SET later# minority && SET own# minority", "OK");
            stage.expect(0, "SET later# majority", "OK");
            reunite(&mut stage);
            stage.expect(0, "GET later#", "majority");
            stage.expect(0, "GET own#", "minority");
        }
    });
}

#[test]
fn the_merge_with_a_second_majority_that_has_restarted_is_reported() {
    check(|seed| {
        let mut stage = diverged_sides(seed);
        stage.stop(2);
        stage.restart(2);
        stage.run_for(Duration::from_secs(7));
        stage.form(2);
        stage.await_roles(&[2]);
        stage.expect(2, "SET both# minority", "OK");
        stage.run_for(Duration::from_secs(5));
        stage.stop(2);
        stage.restart(2);
        stage.await_roles(&[2]);
        reunite(&mut stage);
        stage.await_verdict("writes were dropped");
    });
}
