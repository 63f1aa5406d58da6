//! Restarts that a second event follows, where `outages` cannot tell the best outcome from an
//! acceptable one, or has no client for it.

use std::time::Duration;

use chickadee_base::types::ByteSize;
use chickadee_cluster::fault_injection::Rule;

use super::disk::Trigger;
use super::in_parallel;
use super::inventory::Inventory;
use super::restarts::{BOOT_GAP, small_cache};
use super::splits::{check, defaults, holds, short_wait};
use super::stage::Stage;

const WEEKEND_MILLIS: i64 = 2 * 86_400_000;

fn pass_weekend(stage: &Stage) {
    stage.hosts().into_iter().for_each(|host| stage.set_skew(host, WEEKEND_MILLIS));
}

/// Crashes n0, stops the others in order, and lets n0 start all slots empty.
fn boot_crashed_seed(stage: &mut Stage) {
    stage.run_for(Duration::from_secs(2));
    stage.crash(0);
    stage.run_until("n1 and n2 serve", |stage| stage.serves_all(&[1, 2]));
    stage.stop_together(&[1, 2]);
    stage.restart(0);
    stage.await_roles(&[0]);
    stage.await_verdict("were lost");
}

fn crashed_seed_serves_reads(seed: u64) {
    let mut stage = Stage::start(seed, 3, |config| {
        small_cache(config);
        config.cluster.ring_grace = BOOT_GAP;
    });
    let mut inventory = Inventory::fill(&mut stage, 80);
    boot_crashed_seed(&mut stage);
    stage.expect(0, "GET overwritten:#:", "nil");
    stage.restart(1);
    stage.run_for(BOOT_GAP * 2);
    stage.restart(2);
    stage.settle();
    inventory.check(&mut stage, 0, "in the end");
    stage.expect_verdict("All well");
}

#[test]
fn a_full_cache_returns_after_a_crashed_seed_has_served_only_reads() {
    check(crashed_seed_serves_reads);
}

fn crashed_seed_serves_removals(seed: u64) {
    let mut stage = Stage::start(seed, 3, small_cache);
    stage.expect(0, "HSET user# token old", "1");
    boot_crashed_seed(&mut stage);
    stage.expect(0, "HDEL user# token", "0");
    (1..3).for_each(|node| stage.restart(node));
    stage.settle();
    stage.expect(0, "HGET user# token", "nil");
    stage.expect_verdict("set aside");
}

#[test]
fn a_removal_that_finds_no_key_makes_an_empty_start_final() {
    check(crashed_seed_serves_removals);
}

fn last_host_stays_away(seed: u64) {
    let mut stage = Stage::start(seed, 3, small_cache);
    stage.expect(0, "SET idle# old", "OK");
    stage.stop_together(&[0, 1]);
    stage.stop(2);
    pass_weekend(&stage);
    (0..2).for_each(|node| stage.restart(node));
    stage.await_verdict("waits for n2");
    stage.run_for(BOOT_GAP);
    stage.expect(0, "GET idle#", "-");
    stage.form(0);
    stage.await_roles(&[0, 1]);
    stage.expect(0, "GET idle#", "old");
    stage.await_verdict("may have been lost");
}

#[test]
fn a_majority_serves_every_key_after_a_weekend_without_the_host_that_stopped_last() {
    check(last_host_stays_away);
}

fn old_host_boots_alone(seed: u64) {
    let mut stage = Stage::start(seed, 3, small_cache);
    stage.expect(0, "SET session# old", "OK");
    stage.stop(0);
    stage.expect(1, "DEL session#", "1");
    stage.stop_together(&[1, 2]);
    pass_weekend(&stage);
    stage.restart(0);
    stage.await_roles(&[0]);
    stage.expect(0, "GET session#", "nil");
    stage.expect_verdict("set aside");
}

#[test]
fn a_lone_host_serves_no_outdated_snapshot_that_others_have_outlived() {
    check(old_host_boots_alone);
}

/// Stops nodes that all have every slot, and lets n1 and n2 run once more.
fn stage_after_run_of_majority(seed: u64) -> Stage {
    let mut stage = Stage::start(seed, 3, |config| config.cluster.replicas = 3);
    stage.expect(0, "SET session# old", "OK");
    stage.stop_together(&stage.hosts());
    (1..3).for_each(|node| stage.restart(node));
    stage.run_until("n1 and n2 serve", |stage| stage.serves_all(&[1, 2]));
    stage.expect(1, "DEL session#", "1");
    stage.stop_together(&[1, 2]);
    stage
}

#[test]
fn a_minority_with_all_slots_waits_for_the_majority_that_may_have_resumed() {
    check(|seed| {
        let mut stage = stage_after_run_of_majority(seed);
        stage.restart(0);
        stage.run_for(BOOT_GAP * 6);
        stage.expect_verdict("waits for n1 and n2");
        (1..3).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect(0, "GET session#", "nil");
        stage.expect_verdict("All well");
    });
}

#[test]
fn a_minority_that_is_told_to_continue_reports_that_writes_may_be_missing() {
    check(|seed| {
        let mut stage = stage_after_run_of_majority(seed);
        stage.restart(0);
        stage.await_verdict("waits for n1 and n2");
        stage.form(0);
        stage.await_roles(&[0]);
        stage.expect(0, "GET session#", "old");
        stage.await_verdict("later writes may have been lost");
    });
}

#[test]
fn a_minority_that_has_served_after_its_wait_waits_again_at_its_next_start() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, |config| {
            short_wait(config);
            config.cluster.replicas = 3;
        });
        stage.expect(0, "SET session# old", "OK");
        stage.stop_together(&stage.hosts());
        stage.restart(0);
        stage.await_roles(&[0]);
        stage.stop(0);
        (1..3).for_each(|node| stage.restart(node));
        stage.run_until("n1 and n2 serve", |stage| stage.serves_all(&[1, 2]));
        stage.expect(1, "DEL session#", "1");
        stage.stop_together(&[1, 2]);
        stage.restart(0);
        stage.await_verdict("waits for n1 and n2");
        stage.run_for(Duration::from_secs(3));
        (1..3).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect(0, "GET session#", "nil");
        stage.expect_verdict("All well");
    });
}

#[test]
fn a_minority_that_has_stopped_last_with_all_slots_waits_briefly_and_reports_nothing() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, |config| config.cluster.replicas = 3);
        stage.expect(0, "SET idle# old", "OK");
        (0..3).rev().for_each(|node| stage.stop(node));
        stage.restart(0);
        stage.run_within(BOOT_GAP * 5, "n0 serves", |stage| stage.serves_all(&[0]));
        (1..3).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect(0, "GET idle#", "old");
        stage.expect_verdict("All well");
    });
}

#[test]
fn a_lone_survivor_serves_soon_after_its_restart() {
    check(|seed| {
        let mut stage = Stage::start(seed, 2, small_cache);
        stage.expect(0, "SET idle# old", "OK");
        stage.crash(0);
        stage.await_roles(&[1]);
        stage.stop(1);
        stage.restart(1);
        stage.run_within(BOOT_GAP, "n1 serves", |stage| stage.serves_all(&[1]));
        stage.expect(1, "GET idle#", "old");
        assert!(!stage.verdicts().concat().contains("lost at"), "{:?}", stage.verdicts());
    });
}

#[test]
fn an_old_host_brings_no_user_and_no_function_to_a_rebuilt_cluster() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, small_cache);
        let run =
            |stage: &mut Stage, node, command: &str| stage.run(node, vec![command.into()]).concat();
        let library =
            "#!lua\tname=retired\nredis.register_function('retired',function()return(1)end)";
        assert_eq!(run(&mut stage, 0, &format!("FUNCTION LOAD {library}")), "retired");
        assert_eq!(run(&mut stage, 0, "SET old 1 && ACL SETUSER revoked on >pw"), "OK");
        stage.stop(2);
        (0..2).for_each(|node| stage.wipe(node));
        (0..2).for_each(|node| stage.restart(node));
        stage.await_roles(&[0, 1]);
        assert_eq!(run(&mut stage, 0, "SET new 1 && ACL SETUSER app on >pw"), "OK");
        // The second start shows that the files are gone too.
        for _ in 0..2 {
            stage.restart(2);
            stage.settle();
            for node in 0..3 {
                assert!(run(&mut stage, node, "AUTH revoked pw").starts_with("-WRONGPASS"));
                assert!(run(&mut stage, node, "FCALL retired 0").contains("not found"));
                assert_eq!(run(&mut stage, node, "AUTH app pw"), "OK");
            }
            stage.crash(2);
        }
    });
}

#[test]
fn an_old_host_that_joins_a_rebuilt_cluster_in_its_restart_reports_only_its_file() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, defaults);
        stage.expect(0, "SET idle# old", "OK");
        stage.stop_together(&[0, 1, 2]);
        (0..2).for_each(|node| stage.wipe(node));
        (0..2).for_each(|node| stage.restart(node));
        stage.await_roles(&[0, 1]);
        stage.expect(0, "SET page# new", "OK");
        stage.expect(0, "DEL page#", "1");
        stage.stop_together(&[0, 1]);
        stage.restart(2);
        stage.run_for(BOOT_GAP);
        (0..2).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect(2, "GET idle#", "nil");
        stage.await_verdict("set aside");
        assert!(!stage.verdicts().concat().contains("were lost"), "{:?}", stage.verdicts());
    });
}

/// Stops both members while n2 joins, and lets it wait for longer than `cluster.ring_grace`.
fn stage_with_lone_joiner(seed: u64) -> Stage {
    let mut stage = Stage::start(seed, 2, |config| config.peer.sync_rate = ByteSize(16 << 10));
    stage.expect(0, &format!("SET page# old && SET ballast# {}", "x".repeat(8_000)), "OK");
    stage.add_node();
    stage.run_until("n2 has some keys", |stage| {
        let node = stage.running_node(2);
        node.is_some_and(|(node, _)| node.store().totals(node.wall()).keys > 20)
    });
    stage.run_for(Duration::from_secs(1));
    (0..2).for_each(|node| stage.stop(node));
    stage.run_for(BOOT_GAP * 6);
    stage
}

#[test]
fn a_joining_node_serves_nothing_and_waits_for_the_members_that_have_stopped() {
    check(|seed| {
        for restarts_too in [false, true] {
            let mut stage = stage_with_lone_joiner(seed);
            assert!(stage.node(2).primary_slots().is_empty());
            stage.expect_verdict("waits for n0 and n1");
            stage.reconfigure(defaults);
            if restarts_too {
                stage.stop(2);
                stage.restart(2);
            }
            (0..2).for_each(|node| stage.restart(node));
            stage.settle();
            stage.expect(0, "GET page#", "old");
            stage.expect_verdict("All well");
        }
    });
}

#[test]
fn a_joining_node_keeps_no_role_after_members_have_returned_and_stopped_again() {
    check(|seed| {
        for returning in [&[0][..], &[0, 1]] {
            let mut stage = stage_with_lone_joiner(seed);
            for node in returning {
                stage.restart(*node);
            }
            stage.run_for(Duration::from_secs(3));
            let has_roles = |stage: &Stage| !stage.node(2).primary_slots().is_empty();
            assert_eq!(has_roles(&stage), returning.len() == 2, "n0 alone waits for n1");
            stage.stop_together(returning);
            assert!(!has_roles(&stage), "after {returning:?}");
            stage.reconfigure(defaults);
            stage.crash(2);
            (0..3).for_each(|node| stage.restart(node));
            stage.settle();
            stage.expect(0, "GET page#", "old");
        }
    });
}

#[test]
fn with_one_copy_a_joining_node_waits_for_members_that_have_stopped_a_moment_apart() {
    check(|seed| {
        for gap in [300, 1_000].map(Duration::from_millis) {
            let mut stage = Stage::start(seed, 2, |config| {
                config.cluster.replicas = 1;
                config.peer.sync_rate = ByteSize(16 << 10);
            });
            stage.expect(0, &format!("SET page# old && SET ballast# {}", "x".repeat(8_000)), "OK");
            stage.add_node();
            stage.run_for(Duration::from_secs(3));
            stage.begin_stop(0);
            stage.run_for(gap);
            stage.stop(1);
            stage.await_stop(0);
            stage.run_for(BOOT_GAP * 6);
            assert!(stage.node(2).primary_slots().is_empty());
            stage.expect_verdict("waits for n0 and n1");
            stage.reconfigure(|config| config.cluster.replicas = 1);
            (0..2).for_each(|node| stage.restart(node));
            stage.settle();
            stage.expect(0, "GET page#", "old");
            stage.expect_verdict("All well");
        }
    });
}

fn load_stalls(seed: u64) {
    let mut stage = Stage::start(seed, 3, small_cache);
    stage.expect(0, "SET idle# old", "OK");
    stage.stop_together(&[0, 1, 2]);
    stage.disk(2).stall_at(Trigger::Load, Duration::from_mins(10));
    (0..3).for_each(|node| stage.restart(node));
    stage.await_verdict("waits for the snapshot of n2");
    stage.await_roles(&[0, 1, 2]);
    stage.expect(2, "GET idle#", "old");
}

#[test]
fn a_cluster_serves_every_key_although_one_load_stalls() {
    check(load_stalls);
}

fn resumed_host_crashes(seed: u64) {
    let mut stage = Stage::start(seed, 3, small_cache);
    stage.expect(0, "SET session# old", "OK");
    stage.stop_together(&[0, 1, 2]);
    (0..2).for_each(|node| stage.restart(node));
    stage.run_for(BOOT_GAP);
    stage.expect(0, "DEL session#", "1");
    stage.run_for(Duration::from_secs(1));
    stage.crash(1);
    (1..3).for_each(|node| stage.restart(node));
    stage.settle();
    stage.expect(2, "GET session#", "nil");
}

#[test]
fn a_late_host_revives_no_key_after_one_of_the_others_has_crashed() {
    check(resumed_host_crashes);
}

#[test]
fn a_late_host_that_is_stopped_in_its_sync_saves_only_the_synced_slots() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, |config| config.peer.sync_rate = ByteSize(64 << 10));
        stage.expect(0, "SET session{#} old", "OK");
        stage.stop_together(&[0, 1, 2]);
        (0..2).for_each(|node| stage.restart(node));
        stage.run_until("n0 and n1 serve", |stage| stage.serves_all(&[0, 1]));
        stage.expect(0, &format!("DEL session{{#}} && SET page{{#}} {}", "x".repeat(60_000)), "OK");
        stage.restart(2);
        stage.run_for(BOOT_GAP);
        assert!(stage.node(2).own_held() > 0 && stage.node(2).has_unproved_copies());
        stage.stop_together(&[0, 1, 2]);
        stage.wipe(0);
        (0..3).for_each(|node| stage.restart(node));
        stage.run_until("all slots are served", |stage| stage.serves_all(&[0, 1, 2]));
        stage.expect(1, "GET session{#}", "nil");
        assert!(!stage.verdicts().concat().contains("set aside"), "{:?}", stage.verdicts());
    });
}

#[test]
fn a_stall_beside_an_orderly_restart_is_reported_as_no_loss() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, defaults);
        stage.expect(0, "SET idle# old", "OK");
        stage.begin_stop(0);
        stage.hold(&[2], Duration::from_secs(12));
        stage.await_stop(0);
        stage.restart(0);
        stage.settle();
        stage.expect(2, "GET idle#", "old");
        stage.expect_verdict("All well");
    });
}

/// Starts the three stopped nodes, and expects the deletion of `session#` and the write of `page#`.
fn restart_with_all_writes(stage: &mut Stage) {
    (0..3).for_each(|node| stage.restart(node));
    stage.settle();
    stage.expect(0, "GET session#", "nil");
    stage.expect(0, "GET page#", "new");
    stage.expect_verdict("All well");
}

/// The stop comes before, during and after the repair of the copies that have missed the writes.
#[test]
fn a_replica_that_has_missed_writes_undoes_none_if_the_cluster_stops_at_once() {
    check(|seed| {
        for millis in [0, 100, 300, 700] {
            let mut stage = Stage::start(seed, 3, defaults);
            stage.expect(0, "SET session# old", "OK");
            stage.cut_off(&[2]);
            stage.run_until("n0 and n1 serve", |stage| stage.serves_all(&[0, 1]));
            stage.expect(1, "DEL session# && SET page# new", "OK");
            stage.heal();
            stage.run_until("n2 has roles again", |stage| !stage.serves_all(&[0, 1]));
            stage.run_for(Duration::from_millis(millis));
            stage.stop_together(&[0, 1, 2]);
            restart_with_all_writes(&mut stage);
        }
    });
}

/// One link stays down, so n2 misses a repair. It regains a majority because the others stop.
#[test]
fn a_fenced_node_undoes_no_write_if_its_cut_ends_as_the_cluster_stops() {
    check(|seed| {
        for (unlinked, millis) in [(0, 300), (1, 300), (0, 600)] {
            let mut stage = Stage::start(seed, 3, defaults);
            stage.expect(0, "SET session# old", "OK");
            stage.cut_off(&[2]);
            stage.run_for(Duration::from_secs(3));
            stage.expect(1, "DEL session# && SET page# new", "OK");
            stage.heal();
            stage.cut_link(unlinked, 2);
            stage.run_for(Duration::from_millis(millis));
            stage.stop_together(&[0, 1, 2]);
            stage.heal();
            restart_with_all_writes(&mut stage);
        }
    });
}

/// Returns two nodes whose cut has ended `millis` ago. Each has run one of `commands` in it.
fn pair_after_cut(seed: u64, commands: [&str; 2], millis: u64) -> Stage {
    let mut stage = Stage::start(seed, 2, defaults);
    stage.expect(0, "SET session# old && SET page# old", "OK");
    stage.cut_off(&[1]);
    stage.run_until("both serve", |stage| stage.serves_all(&[0]) && stage.serves_all(&[1]));
    for (node, command) in commands.into_iter().enumerate() {
        stage.expect(node, command, "");
    }
    stage.heal();
    stage.run_for(Duration::from_millis(millis));
    stage
}

fn restart_pair(stage: &mut Stage) {
    stage.stop_together(&[0, 1]);
    (0..2).for_each(|node| stage.restart(node));
    stage.settle();
    stage.run_for(Duration::from_secs(2));
}

/// The stop comes before, during and after the merge.
#[test]
fn the_writes_of_two_equal_sides_survive_a_stop_at_the_end_of_their_cut() {
    check(|seed| {
        for millis in [0, 20, 100, 300, 600, 1_000] {
            let writes = "DEL session# && SET page# new";
            for commands in [[writes, "PING"], ["PING", writes]] {
                let mut stage = pair_after_cut(seed, commands, millis);
                restart_pair(&mut stage);
                stage.expect(0, "GET session#", "nil");
                stage.expect(0, "GET page#", "new");
                stage.expect_verdict("All well");
            }
        }
    });
}

#[test]
fn a_stop_during_a_merge_reports_the_writes_that_it_drops() {
    check(|seed| {
        for millis in [0, 20, 100, 300, 5_000] {
            let mut stage = pair_after_cut(seed, ["APPEND page# er", "APPEND session# er"], millis);
            restart_pair(&mut stage);
            let values = [stage.each(0, "GET page#"), stage.each(0, "GET session#")].concat();
            let is_whole = values.iter().all(|value| value == "older");
            let is_reported = stage.verdicts().iter().any(|it| it.contains("dropped"));
            assert!(is_whole || is_reported, "a silent loss after {millis} ms");
            assert!(millis < 5_000 || !is_reported, "a report after a complete merge");
        }
    });
}

/// Returns a cluster in which n2 has begun to carry its writes over. They take many round trips.
fn stage_during_carry_over(seed: u64, key: &str, value: &str) -> Stage {
    let mut stage = Stage::start(seed, 3, defaults);
    stage.expect(0, "SET session# old && SET page# old", "OK");
    stage.cut_off(&[2]);
    stage.run_until("both serve", |stage| stage.serves_all(&[0, 1]) && stage.serves_all(&[2]));
    stage.expect(0, "SET majority# new", "OK");
    stage.expect(2, &format!("DEL session# && SET {key} {value}"), "");
    stage.heal();
    stage.delay(2, Duration::from_millis(40));
    stage.run_until("n2 notices the others", |stage| !stage.serves_all(&[2]));
    stage.run_for(Duration::from_millis(600));
    stage
}

#[test]
fn the_writes_of_a_minority_survive_a_stop_while_they_are_carried_over() {
    check(|seed| {
        let page = "new".repeat(10_000);
        for stopped in [&[2][..], &[0, 1, 2]] {
            let mut stage = stage_during_carry_over(seed, "page#", &page);
            stage.stop_together(stopped);
            for node in stopped {
                stage.restart(*node);
            }
            stage.settle();
            stage.run_for(Duration::from_secs(10));
            stage.expect(0, "GET session#", "nil");
            stage.expect(0, "STRLEN page#", &page.len().to_string());
            stage.expect(0, "GET majority#", "new");
            assert!(!stage.verdicts().iter().any(|verdict| verdict.contains("dropped")));
        }
    });
}

#[test]
fn writes_that_were_not_carried_over_yet_survive_a_restart_in_a_second_split() {
    check(|seed| {
        let page = "new".repeat(10_000);
        let mut stage = stage_during_carry_over(seed, "page#", &page);
        stage.cut_off(&[2]);
        stage.stop(2);
        stage.reconfigure(short_wait);
        stage.restart(2);
        stage.await_roles(&[2]);
        stage.run_for(Duration::from_secs(2));
        stage.expect(0, "SET majority# newer", "OK");
        stage.heal();
        stage.settle();
        stage.run_for(Duration::from_secs(10));
        stage.expect(0, "GET session#", "nil");
        stage.expect(0, "STRLEN page#", &page.len().to_string());
        stage.expect(0, "GET majority#", "newer");
    });
}

#[test]
fn a_carried_write_does_not_undo_a_deletion_that_its_node_has_missed() {
    check(|seed| {
        for millis in [0, 500, 1_000] {
            let mut stage = stage_during_carry_over(seed, "draft#", &"new".repeat(20_000));
            stage.run_for(Duration::from_millis(millis));
            stage.cut_off(&[2]);
            stage.run_for(Duration::from_secs(2));
            stage.expect(0, "DEL draft# && EXISTS draft#", "0");
            stage.heal();
            stage.settle();
            stage.run_for(Duration::from_secs(10));
            stage.expect(0, "EXISTS draft#", "0");
            assert!(!stage.node(2).primary_slots().is_empty(), "n2 has taken its roles back");
        }
    });
}

/// Ends a second cut after n2 has started all slots, and so has received its own carried writes.
fn heal_after_ring_grace(stage: &mut Stage) {
    stage.run_for(Duration::from_secs(90));
    assert!(stage.serves_all(&[2]), "n2 has started all slots");
    stage.heal();
    stage.settle();
    stage.run_for(Duration::from_secs(10));
}

/// The deletion comes before n2 notices the second cut.
#[test]
fn a_carried_write_keeps_the_start_of_its_split_during_a_second_one() {
    check(|seed| {
        for millis in [500, 2_000] {
            let mut stage = stage_during_carry_over(seed, "draft#", &"new".repeat(20_000));
            stage.run_for(Duration::from_millis(millis));
            stage.cut_off(&[2]);
            stage.expect(0, "DEL draft# && EXISTS draft#", "0");
            heal_after_ring_grace(&mut stage);
            stage.expect(0, "EXISTS draft#", "0");
            stage.expect(0, "GET session#", "nil");
        }
    });
}

#[test]
fn writes_that_were_not_carried_over_yet_survive_a_long_second_split() {
    check(|seed| {
        let page = "new".repeat(10_000);
        let mut stage = stage_during_carry_over(seed, "page#", &page);
        stage.run_for(Duration::from_millis(500));
        stage.cut_off(&[2]);
        stage.expect(0, "SET majority# newer", "OK");
        heal_after_ring_grace(&mut stage);
        stage.expect(0, "GET session#", "nil");
        stage.expect(0, "STRLEN page#", &page.len().to_string());
        stage.expect(0, "GET majority#", "newer");
    });
}

#[test]
fn a_flush_that_was_not_carried_over_yet_survives_a_long_second_split() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, defaults);
        stage.expect(0, "SET page# old", "OK");
        stage.cut_off(&[2]);
        stage.run_for(Duration::from_secs(90));
        stage.expect(0, "SET majority# new", "OK");
        assert_eq!(stage.run(2, vec!["FLUSHALL".into()]), ["OK"]);
        stage.heal();
        stage.delay(2, Duration::from_millis(40));
        stage.run_until("n2 notices the others", |stage| !stage.serves_all(&[2]));
        stage.run_for(Duration::from_secs(3));
        stage.cut_off(&[2]);
        stage.delay(2, Duration::ZERO);
        stage.expect(0, "SET later# new", "OK");
        heal_after_ring_grace(&mut stage);
        stage.expect(0, "GET page#", "nil");
        stage.expect(0, "GET majority#", "new");
        stage.expect(0, "GET later#", "new");
    });
}

#[test]
fn a_crash_reports_the_writes_that_were_not_carried_over_yet() {
    check(|seed| {
        let mut stage = stage_during_carry_over(seed, "page#", &"new".repeat(10_000));
        // The stored number of writes is updated once a second.
        stage.run_for(Duration::from_millis(1_500));
        stage.crash(2);
        stage.restart(2);
        stage.await_verdict("dropped");
    });
}

/// The cuts leave the node fenced, serving provisionally, and alone on its ring.
#[test]
fn the_snapshot_of_a_node_that_was_cut_off_undoes_no_write() {
    check(|seed| {
        for (seconds, stops_last) in [(1, true), (15, true), (50, true), (50, false)] {
            let mut stage = Stage::start(seed, 3, defaults);
            stage.expect(0, "SET session# old && SET page# old", "OK");
            stage.cut_off(&[0]);
            stage.await_takeover(&[1, 2]);
            stage.run_for(Duration::from_secs(seconds));
            stage.expect(1, "DEL session# && SET page# new", "OK");
            let sides: [&[usize]; 2] = if stops_last { [&[1, 2], &[0]] } else { [&[0], &[1, 2]] };
            for side in sides {
                stage.stop_together(side);
            }
            stage.heal();
            restart_with_all_writes(&mut stage);
        }
    });
}

#[test]
fn a_node_that_was_cut_off_waits_for_the_majority_if_it_boots_first() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, defaults);
        stage.expect(0, "SET session# old && SET page# old", "OK");
        stage.cut_off(&[0]);
        stage.await_takeover(&[1, 2]);
        stage.await_takeover(&[0]);
        stage.expect(1, "DEL session# && SET page# new", "OK");
        stage.stop_together(&[0, 1, 2]);
        stage.heal();
        stage.restart(0);
        stage.await_verdict("waits for n1 and n2");
        stage.run_for(BOOT_GAP * 2);
        (1..3).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect(0, "GET session#", "nil");
        stage.expect(0, "GET page#", "new");
        stage.expect_verdict("All well");
    });
}

#[test]
fn the_snapshot_of_a_minority_does_not_stand_in_for_an_absent_host_of_the_majority() {
    check(|seed| {
        for [first, last] in [[&[2][..], &[0, 1]], [&[0, 1], &[2]]] {
            let mut stage = Stage::start(seed, 3, defaults);
            stage.expect(0, "SET session# old && SET page# old", "OK");
            stage.cut_off(&[2]);
            stage.await_takeover(&[0, 1]);
            stage.await_takeover(&[2]);
            stage.expect(1, "DEL session# && SET page# new", "OK");
            stage.stop_together(first);
            stage.stop_together(last);
            stage.heal();
            stage.restart(0);
            stage.restart(2);
            stage.run_for(BOOT_GAP * 2);
            stage.restart(1);
            stage.settle();
            stage.expect(0, "GET session#", "nil");
            stage.expect(0, "GET page#", "new");
        }
    });
}

/// Stops n0 and then n1, which have written for `seconds` while n2 was cut off, and ends the cut.
fn stage_with_stopped_majority(seed: u64, seconds: u64) -> Stage {
    let mut stage = Stage::start(seed, 3, |config| config.cluster.replicas = 3);
    stage.expect(0, "SET page# old", "OK");
    stage.run_for(BOOT_GAP);
    stage.cut_off(&[2]);
    stage.await_takeover(&[0, 1]);
    stage.await_takeover(&[2]);
    stage.run_for(Duration::from_secs(seconds));
    stage.expect(1, "SET page# undone", "OK");
    stage.stop(0);
    stage.stop(1);
    stage.heal();
    stage
}

#[test]
fn a_majority_that_boots_beside_a_serving_minority_keeps_its_file_and_reports_it() {
    check(|seed| {
        for (seconds, has_new_disk) in [(0, false), (50, false), (0, true)] {
            let mut stage = stage_with_stopped_majority(seed, seconds);
            if has_new_disk {
                stage.wipe(1);
            }
            (0..2).for_each(|node| stage.restart(node));
            stage.settle();
            stage.expect_set_aside(0, &["undone"]);
        }
    });
}

#[test]
fn the_file_of_that_majority_is_kept_although_all_stop_as_the_minority_regains_it() {
    check(|seed| {
        for crashes in [false, true] {
            let mut stage = Stage::start(seed, 3, |config| config.cluster.replicas = 3);
            stage.cut_off(&[2]);
            stage.run_until("both sides serve", |it| it.serves_all(&[0, 1]) && it.serves_all(&[2]));
            stage.expect(1, "SET page# undone", "OK");
            stage.expect(2, "SET cart# provisional", "OK");
            stage.stop_together(&[0, 1]);
            stage.heal();
            for node in 0..2 {
                stage.disk(node).stall_at(Trigger::Load, Duration::from_secs(4));
                stage.restart(node);
            }
            stage.run_until("n2 has a majority", |it| !it.node(2).has_provisional_data());
            if crashes {
                stage.crash(1);
            }
            stage.stop_together(&[0, 1, 2]);
            (0..3).for_each(|node| stage.restart(node));
            stage.settle();
            stage.expect(0, "GET cart#", "provisional");
            stage.expect_set_aside(0, &["undone"]);
        }
    });
}

#[test]
fn the_file_of_that_majority_is_kept_although_nodes_restart_during_its_load() {
    check(|seed| {
        for crashes in [false, true] {
            let mut stage = stage_with_stopped_majority(seed, 0);
            stage.wipe(1);
            stage.disk(0).set_stall(Duration::from_secs(1));
            (0..2).for_each(|node| stage.restart(node));
            stage.run_until("n0 loads its snapshot", |stage| {
                stage.running_node(0).is_some_and(|(it, _)| it.snapshot_under_review().is_some())
            });
            stage.run_for(Duration::from_secs(4));
            if crashes {
                stage.crash(0);
            }
            stage.stop(2);
            stage.restart(2);
            stage.disk(0).set_stall(Duration::ZERO);
            if crashes {
                stage.restart(0);
            }
            stage.settle();
            stage.expect_set_aside(0, &["undone"]);
        }
    });
}

#[test]
fn the_file_of_that_majority_is_kept_although_the_minority_has_restarted_before_its_return() {
    check(|seed| {
        for restarted in [&[2][..], &[1, 2]] {
            let mut stage = stage_with_stopped_majority(seed, 0);
            stage.wipe(1);
            stage.restart(1);
            stage.await_roles(&[1, 2]);
            stage.stop_together(restarted);
            for node in restarted {
                stage.restart(*node);
            }
            stage.await_roles(&[1, 2]);
            stage.restart(0);
            stage.settle();
            stage.expect_set_aside(0, &["undone"]);
        }
    });
}

#[test]
fn a_node_that_has_stopped_during_a_split_sets_nothing_aside_after_its_end() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, defaults);
        stage.run_for(BOOT_GAP);
        stage.cut_off(&[2]);
        stage.await_takeover(&[0, 1]);
        stage.expect(1, "SET page# new", "OK");
        stage.stop(0);
        stage.heal();
        stage.await_roles(&[1, 2]);
        stage.stop(1);
        (0..2).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect(0, "GET page#", "new");
        let verdicts = stage.verdicts().concat();
        assert!(!verdicts.contains("set aside"), "{verdicts}");
    });
}

/// The newest snapshot has no entry in these slots, and so no trace of their terms.
#[test]
fn the_first_writes_after_a_restart_beat_the_entries_of_older_snapshots() {
    check(|seed| {
        let mut stage = Stage::start(seed, 2, defaults);
        for node in 0..2 {
            stage.stop(node);
            stage.restart(node);
            stage.settle();
        }
        stage.expect(0, "SET page# old && SET session# old && DEL session#", "1");
        stage.stop(1);
        stage.expect(0, "SET page# brief PX 100 && SET session# brief PX 100", "OK");
        stage.stop(0);
        stage.delay(1, Duration::from_millis(50));
        (0..2).for_each(|node| stage.restart(node));
        stage.run_until("n0 serves", |stage| stage.serves_all(&[0]));
        stage.expect(0, "SET page# new && SET session# new", "OK");
        stage.settle();
        stage.stop(0);
        stage.expect(1, "GET page#", "new");
        stage.expect(1, "GET session#", "new");
    });
}

/// The slots of n0 pass through n1 to n2, which sends its writes to neither.
#[test]
fn with_one_copy_the_last_primary_beats_a_node_that_saves_later() {
    check(|seed| {
        for stall in [3, 12].map(Duration::from_secs) {
            let mut stage = Stage::start(seed, 3, |config| config.cluster.replicas = 1);
            stage.expect(0, "SET page# old", "OK");
            stage.disk(0).stall_at(Trigger::AnyAccess, stall);
            stage.begin_stop(0);
            stage.run_until("n1 and n2 serve", |stage| stage.serves_all(&[1, 2]));
            stage.stop(1);
            stage.expect(2, "SET page# new", "OK");
            stage.stop(2);
            stage.await_stop(0);
            (0..3).for_each(|node| stage.restart(node));
            stage.settle();
            stage.expect(0, "GET page#", "new");
            stage.expect_verdict("All well");
        }
    });
}

#[test]
fn the_writes_of_a_run_with_clocks_behind_outrank_an_earlier_snapshot() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, defaults);
        stage.expect(0, "SET session# old && SET page# old", "OK");
        stage.stop(0);
        stage.stop_together(&[1, 2]);
        for node in 1..3 {
            stage.set_skew(node, -WEEKEND_MILLIS);
            stage.restart(node);
        }
        stage.run_until("n1 and n2 serve", |stage| stage.serves_all(&[1, 2]));
        stage.run_for(BOOT_GAP);
        stage.expect(1, "DEL session# && SET page# new", "OK");
        stage.stop_together(&[1, 2]);
        for node in 0..3 {
            stage.set_skew(node, 0);
            stage.restart(node);
        }
        stage.settle();
        stage.expect(0, "GET session#", "nil");
        stage.expect(0, "GET page#", "new");
    });
}

#[test]
fn snapshots_with_clocks_behind_are_not_outdated_by_an_earlier_crash() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, defaults);
        stage.expect(0, "SET page# old", "OK");
        let boot_all = |stage: &mut Stage, skew| {
            for node in 0..3 {
                stage.set_skew(node, skew);
                stage.restart(node);
            }
            stage.settle();
        };
        stage.stop_together(&[0, 1, 2]);
        boot_all(&mut stage, -WEEKEND_MILLIS);
        stage.crash(1);
        stage.await_takeover(&[0, 2]);
        stage.expect(0, "SET page# new", "OK");
        stage.stop_together(&[0, 2]);
        boot_all(&mut stage, 0);
        stage.expect(0, "GET page#", "new");
    });
}

/// Crashes n1 and n2, and stops n0, which then has the only snapshot.
fn stage_with_one_snapshot(seed: u64) -> Stage {
    let mut stage = Stage::start(seed, 3, |config| {
        config.cluster.replicas = 3;
        config.cluster.ring_grace = BOOT_GAP;
    });
    stage.expect(0, "SET idle# old", "OK");
    stage.run_for(Duration::from_secs(2));
    (1..3).for_each(|node| stage.crash(node));
    stage.stop(0);
    stage
}

fn expect_wait_for_snapshot(stage: &mut Stage) {
    stage.run_for(BOOT_GAP * 4);
    stage.expect(1, "DEL idle#", "-");
    stage.restart(0);
    stage.settle();
    stage.expect(1, "GET idle#", "old");
}

#[test]
fn the_host_with_the_only_snapshot_is_awaited_if_it_crashes_before_the_cluster_forms() {
    check(|seed| {
        let mut stage = stage_with_one_snapshot(seed);
        (0..2).for_each(|node| stage.restart(node));
        stage.run_for(Duration::from_secs(3));
        stage.crash(0);
        stage.restart(2);
        expect_wait_for_snapshot(&mut stage);
    });
}

#[test]
fn the_wait_for_a_snapshot_outlasts_the_crash_of_all_who_know_of_it() {
    check(|seed| {
        let mut stage = stage_with_one_snapshot(seed);
        stage.disk(0).stall_at(Trigger::Load, BOOT_GAP * 2);
        (0..2).for_each(|node| stage.restart(node));
        stage.run_for(BOOT_GAP);
        (0..2).for_each(|node| stage.crash(node));
        (1..3).for_each(|node| stage.restart(node));
        expect_wait_for_snapshot(&mut stage);
    });
}

#[test]
fn the_wait_names_a_host_that_the_first_node_has_never_met() {
    check(|seed| {
        let mut stage = Stage::start(seed, 2, defaults);
        stage.expect(0, "SET idle# old", "OK");
        stage.stop(0);
        stage.add_node();
        stage.run_for(BOOT_GAP);
        stage.stop(1);
        stage.stop(2);
        (0..2).for_each(|node| stage.restart(node));
        stage.run_until("n1 names n2", |stage| stage.verdicts().concat().contains("waits for n2"));
    });
}

#[test]
#[ignore = "slow: the release gate runs it"]
fn a_broken_rule_is_found() {
    let missed = in_parallel(&Rule::OF_RESTARTS, |rule| {
        let scenario = match rule {
            Rule::EmptyStartYields => crashed_seed_serves_reads,
            Rule::LateStaysOut => crashed_seed_serves_removals,
            Rule::StalledLoadEnds => load_stalls,
            Rule::BypassedStaysOut => resumed_host_crashes,
            Rule::OutdatedStaysOut => old_host_boots_alone,
            _ => last_host_stays_away,
        };
        holds(scenario, 0, Some(*rule)).then_some(*rule)
    });
    assert!(missed.iter().all(Option::is_none), "not noticed: {missed:?}");
}
