//! Crashes of all nodes that serve: just after their restart, or while another node is away.

use std::time::Duration;

use chickadee_base::ring::slot_of;
use chickadee_base::types::ByteSize;
use chickadee_system::config::{Config, MinorityPolicy};

use super::restarts::BOOT_GAP;
use super::splits::{check, defaults, short_wait};
use super::stage::Stage;

const RING_GRACE: Duration = Duration::from_secs(10);
/// The durations of a cut after which the majority has the other node on its ring, and has not.
const CUTS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(25)];

const fn serving(config: &mut Config) {
    short_wait(config);
    config.cluster.ring_grace = RING_GRACE;
}

const fn refusing(config: &mut Config) {
    serving(config);
    config.cluster.minority = MinorityPolicy::Refuse;
}

/// Cuts n2 off, and lets the others crash and serve again. Returns the number of n2's
/// keys `idle#`.
fn crash_majority(stage: &mut Stage, cut: Duration) -> usize {
    stage.expect(0, "SET idle{#} lonely && SET page{#} old && SET session{#} old", "OK");
    stage.run_for(Duration::from_secs(2));
    let keys = stage.node(2).store().totals(stage.node(2).wall()).keys / 3;
    stage.cut_off(&[2]);
    stage.run_for(cut);
    (0..2).for_each(|node| stage.crash(node));
    (0..2).for_each(|node| stage.restart(node));
    stage.await_roles(&[0, 1]);
    keys.try_into().expect("few keys")
}

fn restart_minority(stage: &mut Stage) {
    stage.stop(2);
    stage.restart(2);
    stage.await_roles(&[2]);
}

/// Runs `end` after each kind of split in which the majority has crashed.
fn after_each_blackout(seed: u64, end: fn(&mut Stage, usize)) {
    for cut in CUTS {
        for configure in [serving, refusing] {
            let mut stage = Stage::start(seed, 3, configure);
            let keys = crash_majority(&mut stage, cut);
            end(&mut stage, keys);
        }
    }
    let mut stage = Stage::start(seed, 3, serving);
    let keys = crash_majority(&mut stage, CUTS[1]);
    restart_minority(&mut stage);
    end(&mut stage, keys);
}

fn heal_and_expect_file(stage: &mut Stage, keys: usize) {
    stage.heal();
    stage.settle();
    stage.expect_set_aside(2, &["lonely"]);
    let file = &stage.disk(2).files()["snapshot-unused-1"];
    assert_eq!(file.windows(6).filter(|bytes| bytes == b"lonely").count(), keys);
}

fn write_and_heal(stage: &mut Stage, keys: usize) {
    stage.expect(0, "DEL session{#} && SET page{#} new", "OK");
    heal_and_expect_file(stage, keys);
    stage.expect(2, "GET page{#}", "new");
    stage.expect(2, "GET session{#}", "nil");
}

#[test]
fn a_cut_off_node_keeps_a_file_and_undoes_no_write_of_a_majority_that_has_crashed() {
    check(|seed| after_each_blackout(seed, write_and_heal));
}

#[test]
fn a_cut_off_node_brings_keys_back_if_that_majority_has_not_written() {
    check(|seed| {
        after_each_blackout(seed, |stage, keys| {
            heal_and_expect_file(stage, keys);
            assert!(stage.each(0, "GET idle{#}").iter().any(|value| value == "lonely"));
        });
    });
}

#[test]
fn a_cut_off_node_keeps_a_file_if_the_majority_has_gone_back_to_snapshots() {
    check(|seed| {
        let [short, long] = CUTS;
        for (cut, configure) in [(short, serving as fn(&mut _)), (short, refusing), (long, serving)]
        {
            for end in [heal_and_expect_file, write_and_heal] {
                let mut stage = Stage::start(seed, 3, configure);
                stage.expect(0, "SET idle{#} saved", "OK");
                assert_eq!(stage.run(0, vec!["SAVE".into()]), ["OK"]);
                let keys = crash_majority(&mut stage, cut);
                end(&mut stage, keys);
            }
        }
    });
}

#[test]
fn slots_that_only_the_minority_has_survive_a_crash_in_the_majority() {
    check(|seed| {
        let mut stage = Stage::start(seed, 5, defaults);
        stage.expect(0, "SET idle# old", "OK");
        let holds = |node: usize, key: &str| {
            let view = stage.node(node).view();
            view.placement.holds(view.me, slot_of(key.as_bytes()))
        };
        let keys = (0..60).map(|key| format!("idle{key}"));
        let of_minority = keys.filter(|key| holds(3, key) && holds(4, key));
        let reads: Vec<_> = of_minority.map(|key| format!("GET {key}")).collect();
        stage.cut_off(&[3, 4]);
        (0..2).for_each(|node| stage.crash(node));
        (0..2).for_each(|node| stage.restart(node));
        stage.run_for(Duration::from_secs(22));
        assert!(stage.verdicts()[0].contains("were lost"), "{:?}", stage.verdicts());
        stage.heal();
        stage.settle();
        let values = stage.run(0, reads);
        assert!(!values.is_empty() && values.iter().all(|value| value == "old"), "{values:?}");
    });
}

/// Sets `page#` at a node as soon as it serves, and crashes that node.
fn write_and_crash(stage: &mut Stage, node: usize) {
    stage.run_until("it serves", |stage| stage.serves_all(&[node]));
    stage.expect(node, "SET page# new", "OK");
    stage.crash(node);
}

#[test]
fn a_crash_after_the_first_writes_of_a_restart_is_reported() {
    check(|seed| {
        let mut stage = Stage::start(seed, 2, serving);
        stage.expect(0, "SET page# old", "OK");
        stage.stop(1);
        stage.stop(0);
        stage.disk(0).set_latency(Duration::from_millis(400));
        stage.restart(0);
        write_and_crash(&mut stage, 0);
        (0..2).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect_verdict("later writes may have been lost");
    });
}

#[test]
fn a_crash_after_the_first_writes_of_an_empty_start_is_reported() {
    check(|seed| {
        let mut stage = Stage::start(seed, 2, serving);
        stage.expect(0, "SET page# old", "OK");
        stage.run_for(Duration::from_secs(2));
        stage.crash(0);
        stage.await_roles(&[1]);
        stage.stop(1);
        stage.disk(0).set_latency(Duration::from_millis(400));
        stage.restart(0);
        write_and_crash(&mut stage, 0);
        (0..2).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect_verdict("later writes may have been lost");
    });
}

#[test]
fn a_late_snapshot_undoes_no_deletion_of_an_empty_start_that_has_crashed_at_once() {
    check(|seed| {
        for millis in [0, 170, 340] {
            let mut stage = Stage::start(seed, 2, serving);
            stage.expect(0, "SET session# old", "OK");
            stage.run_for(Duration::from_secs(2));
            stage.crash(0);
            stage.await_roles(&[1]);
            stage.stop(1);
            stage.restart(0);
            stage.await_roles(&[0]);
            stage.run_for(Duration::from_millis(1_000 + millis));
            stage.expect(0, "DEL session#", "0");
            stage.run_for(Duration::from_millis(20));
            stage.crash(0);
            (0..2).for_each(|node| stage.restart(node));
            stage.settle();
            stage.expect(0, "GET session#", "nil");
        }
    });
}

#[test]
fn a_crash_after_the_first_writes_without_a_cut_off_node_is_reported() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, |config| config.cluster.replicas = 3);
        stage.expect(0, "SET page# old", "OK");
        stage.run_for(BOOT_GAP);
        stage.cut_off(&[2]);
        stage.await_takeover(&[0, 1]);
        stage.await_takeover(&[2]);
        stage.stop(2);
        (0..2).for_each(|node| stage.disk(node).set_latency(Duration::from_secs(1)));
        stage.expect(0, "SET page# new", "OK");
        (0..2).for_each(|node| stage.crash(node));
        stage.heal();
        (0..3).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect_verdict("later writes may have been lost");
    });
}

/// The crash comes before n2 notices the cut, while it is fenced, and while it serves.
#[test]
fn a_majority_that_crashes_during_a_cut_reports_its_writes() {
    check(|seed| {
        for (seconds, heal_delay) in [(0, 0), (0, 10), (2, 0), (2, 10), (15, 0)] {
            let mut stage = Stage::start(seed, 3, |config| config.cluster.replicas = 3);
            stage.expect(0, "SET page# old", "OK");
            stage.run_for(BOOT_GAP);
            stage.cut_off(&[2]);
            stage.expect(0, "SET page# new", "OK");
            stage.run_for(Duration::from_secs(seconds));
            (0..2).for_each(|node| stage.crash(node));
            (0..2).for_each(|node| stage.restart(node));
            stage.run_for(Duration::from_secs(heal_delay));
            stage.heal();
            stage.settle();
            stage.expect(0, "GET page#", "old");
            stage.await_verdict("Any recent writes");
        }
    });
}

/// Only n0 has the writes to the slots that it shares with n3, and boots with the others or later.
#[test]
fn a_crash_of_the_only_node_with_the_writes_of_a_short_cut_is_reported() {
    check(|seed| {
        for is_late in [false, true] {
            let mut stage = Stage::start(seed, 4, serving);
            stage.expect(0, "SET page# old", "OK");
            stage.cut_off(&[3]);
            stage.expect(0, "SET page# new", "OK");
            stage.stop(3);
            stage.crash(0);
            stage.stop_together(&[1, 2]);
            stage.heal();
            (1..4).for_each(|node| stage.restart(node));
            if is_late {
                stage.run_until("n1 to n3 serve", |stage| stage.serves_all(&[1, 2, 3]));
            }
            stage.restart(0);
            stage.settle();
            assert!(stage.each(0, "GET page#").iter().any(|value| value == "old"));
            stage.await_verdict(" lost");
        }
    });
}

/// The restarted n0 excludes n2 again, and tells it so before n1 does.
#[test]
fn a_node_that_crashes_and_returns_during_a_cut_loses_no_write_without_a_report() {
    check(|seed| {
        for seconds in [2, 4, 8] {
            let mut stage = Stage::start(seed, 3, defaults);
            stage.expect(0, "SET page# old", "OK");
            stage.cut_off(&[2]);
            stage.expect(0, "SET page# new", "OK");
            stage.crash(0);
            stage.run_for(Duration::from_secs(3));
            stage.restart(0);
            stage.run_for(Duration::from_secs(seconds));
            stage.heal();
            stage.cut_link(1, 2);
            stage.run_for(Duration::from_secs(1));
            stage.heal();
            stage.settle();
            assert!(stage.each(0, "GET page#").iter().any(|value| value == "old"));
            stage.await_verdict("Any recent writes");
        }
    });
}

#[test]
fn a_majority_that_crashes_after_the_end_of_a_cut_reports_nothing() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, |config| config.cluster.replicas = 3);
        stage.cut_off(&[2]);
        stage.expect(0, "SET page# new", "OK");
        stage.crash(0);
        stage.heal();
        stage.await_roles(&[1, 2]);
        stage.run_for(BOOT_GAP);
        stage.crash(1);
        (0..2).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect(0, "GET page#", "new");
        stage.expect_verdict("All well");
    });
}

#[test]
fn orderly_restarts_of_a_pair_without_snapshots_report_nothing() {
    check(|seed| {
        let mut stage = Stage::start(seed, 2, |config| config.snapshot.enabled = false);
        for node in [0, 1, 0, 1] {
            stage.hold(&[1 - node], Duration::from_secs(8));
            stage.settle();
            stage.expect(node, "SET page# new", "OK");
            stage.disk(node).set_latency(Duration::from_millis(600));
            stage.stop(node);
            stage.restart(node);
            stage.settle();
            stage.expect(node, "GET page#", "new");
            stage.expect_verdict("All well");
        }
    });
}

#[test]
fn hosts_that_have_resumed_and_crashed_report_that_to_the_one_that_had_stopped_last() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, |config| config.cluster.replicas = 3);
        stage.expect(0, "SET page# old", "OK");
        (0..3).rev().for_each(|node| stage.stop(node));
        (1..3).for_each(|node| stage.restart(node));
        stage.await_verdict("waits for n0");
        stage.form(1);
        stage.await_roles(&[1, 2]);
        stage.expect(1, "SET page# new", "OK");
        stage.run_for(Duration::from_secs(2));
        (1..3).for_each(|node| stage.crash(node));
        stage.restart(0);
        stage.run_until("n0 serves", |stage| stage.serves_all(&[0]));
        (1..3).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect(0, "GET page#", "old");
        stage.expect_verdict("Any recent writes");
    });
}

#[test]
fn an_empty_start_without_writes_leaves_no_report_after_an_orderly_stop() {
    check(|seed| {
        let mut stage = Stage::start(seed, 2, serving);
        stage.expect(0, "SET page# old", "OK");
        stage.run_for(Duration::from_secs(2));
        stage.crash(0);
        stage.await_roles(&[1]);
        stage.stop(1);
        stage.restart(0);
        stage.await_roles(&[0]);
        stage.stop(0);
        (0..2).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect(0, "GET page#", "old");
        stage.expect_verdict("All well");
    });
}

/// Returns a cluster whose only running node is about to serve, and waits for its disk.
fn stage_with_stalled_activation(seed: u64, stall: Duration) -> Stage {
    let mut stage = Stage::start(seed, 2, defaults);
    stage.expect(0, "SET page# old", "OK");
    stage.stop(1);
    stage.stop(0);
    stage.restart(0);
    stage.run_until("n0 has loaded its snapshot", |stage| {
        let node = stage.running_node(0);
        node.is_some_and(|(node, _)| node.store().totals(node.wall()).keys > 0)
    });
    stage.disk(0).set_stall(stall);
    stage.run_until("n0 is about to serve", |stage| stage.node(0).activated_at() != 0);
    stage
}

#[test]
fn a_loaded_snapshot_is_served_despite_a_stalled_disk_with_a_warning() {
    check(|seed| {
        let mut stage = stage_with_stalled_activation(seed, BOOT_GAP * 3);
        stage.run_within(BOOT_GAP, "n0 serves", |stage| stage.serves_all(&[0]));
        stage.expect(0, "GET page#", "old");
        stage.restart(1);
        stage.await_verdict("The disk of n0 is full or failing");
        stage.disk(0).repair();
        stage.await_verdict("All well");
    });
}

#[test]
fn a_stop_just_before_the_first_promotion_leaves_no_report() {
    check(|seed| {
        let mut stage = stage_with_stalled_activation(seed, Duration::from_secs(1));
        assert!(stage.node(0).primary_slots().is_empty());
        stage.stop(0);
        (0..2).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect(0, "GET page#", "old");
        stage.expect_verdict("All well");
    });
}

/// n0 serves the slots of the absent n2, and needs long to sync the others from n1.
#[test]
fn a_crash_during_the_syncs_of_a_restart_revives_no_key() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, |config| {
            short_wait(config);
            config.peer.sync_rate = ByteSize(64 << 10);
        });
        stage.expect(0, "SET session# old", "OK");
        stage.stop(0);
        stage.expect(1, &format!("SET page# {}", "x".repeat(60_000)), "OK");
        stage.stop_together(&[1, 2]);
        (0..2).for_each(|node| stage.restart(node));
        stage.run_until("all slots are served", |stage| stage.serves_all(&[0, 1]));
        stage.expect(1, "DEL session#", "1");
        stage.run_for(Duration::from_secs(2));
        assert!(stage.node(0).has_served() && stage.node(0).has_unproved_copies());
        (0..2).for_each(|node| stage.crash(node));
        (0..2).for_each(|node| stage.restart(node));
        stage.run_until("all slots are served again", |stage| stage.serves_all(&[0, 1]));
        stage.expect(1, "GET session#", "nil");
    });
}

#[test]
fn a_crash_of_the_last_host_before_its_replicas_have_synced_loses_no_key() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, defaults);
        stage.expect(0, "SET page# old && SET session# old", "OK");
        stage.stop_together(&[0, 1]);
        stage.expect(2, &format!("DEL session# && SET page# {}", "x".repeat(8_000)), "OK");
        stage.stop(2);
        stage.reconfigure(|config| config.peer.sync_rate = ByteSize(16 << 10));
        (0..3).for_each(|node| stage.restart(node));
        stage.run_until("n2 serves", |stage| stage.serves_all(&[2]));
        stage.run_for(Duration::from_secs(2));
        assert!(stage.node(2).progress().under_replicated > 0);
        stage.crash(2);
        stage.reconfigure(defaults);
        stage.restart(2);
        stage.settle();
        stage.expect(0, "STRLEN page#", "8000");
        stage.expect(0, "GET session#", "nil");
        stage.run_until("no file is left", |stage| {
            (0..3).all(|node| !stage.disk(node).files().contains_key("snapshot"))
        });
    });
}

#[test]
fn a_crash_before_a_host_with_a_new_disk_has_synced_loses_no_key() {
    check(|seed| {
        for nodes in [2, 3] {
            let mut stage = Stage::start(seed, nodes, defaults);
            stage.expect(0, &format!("SET page# {}", "x".repeat(8_000)), "OK");
            stage.stop_together(&stage.hosts());
            stage.wipe(1);
            stage.reconfigure(|config| config.peer.sync_rate = ByteSize(16 << 10));
            (0..nodes).for_each(|node| stage.restart(node));
            stage.run_until("all slots are served", |stage| stage.serves_all(&stage.hosts()));
            stage.run_for(Duration::from_secs(1));
            stage.crash(0);
            stage.reconfigure(defaults);
            stage.restart(0);
            stage.settle();
            stage.expect(0, "STRLEN page#", "8000");
        }
    });
}

#[test]
fn a_crash_while_an_idle_cluster_waits_for_a_host_loses_no_key() {
    check(|seed| {
        let three_copies: fn(&mut Config) = |config| config.cluster.replicas = 3;
        for (present, configure) in
            [(&[0, 1][..], three_copies), (&[0, 1], defaults), (&[0], defaults)]
        {
            let mut stage = Stage::start(seed, present.len() + 1, configure);
            stage.expect(0, "SET idle# old", "OK");
            stage.stop_together(&stage.hosts());
            for node in present {
                stage.restart(*node);
            }
            stage.run_until("they serve", |stage| stage.serves_all(present));
            stage.run_for(Duration::from_secs(3));
            for node in present {
                stage.crash(*node);
            }
            stage.hosts().into_iter().for_each(|node| stage.restart(node));
            stage.settle();
            stage.expect(0, "GET idle#", "old");
        }
    });
}

/// Stops n2, and lets the others take it off the ring, crash, and serve again.
fn stage_with_forgotten_snapshot(seed: u64, has_saved: bool) -> Stage {
    let mut stage = Stage::start(seed, 3, serving);
    if has_saved {
        assert_eq!(stage.run(0, vec!["SAVE".into()]), ["OK"]);
    }
    stage.expect(0, "SET idle# lonely && SET page# old && SET session# old", "OK");
    stage.run_for(Duration::from_secs(2));
    stage.stop(2);
    stage.await_roles(&[0, 1]);
    (0..2).for_each(|node| stage.crash(node));
    (0..2).for_each(|node| stage.restart(node));
    stage.await_roles(&[0, 1]);
    stage
}

#[test]
fn a_host_that_was_off_the_ring_keeps_its_file_if_the_others_have_crashed() {
    check(|seed| {
        for (has_saved, restarts) in [(false, false), (true, false), (false, true), (true, true)] {
            let mut stage = stage_with_forgotten_snapshot(seed, has_saved);
            stage.expect(0, "DEL session# && SET page# new", "OK");
            if restarts {
                stage.stop_together(&[0, 1]);
                (0..2).for_each(|node| stage.restart(node));
            }
            stage.restart(2);
            stage.settle();
            stage.expect(2, "GET session#", "nil");
            stage.expect(2, "GET page#", "new");
            stage.expect_set_aside(2, &["lonely"]);
        }
    });
}

#[test]
fn a_cut_off_node_keeps_its_file_if_all_restart_after_the_crash_of_the_majority() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, serving);
        let keys = crash_majority(&mut stage, CUTS[1]);
        stage.expect(0, "SET page{#} new", "OK");
        stage.stop_together(&[0, 1, 2]);
        (0..3).for_each(|node| stage.restart(node));
        heal_and_expect_file(&mut stage, keys);
        stage.expect(2, "GET page{#}", "new");
    });
}

#[test]
fn a_host_that_has_served_after_a_power_cut_sets_no_snapshot_aside_later() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, serving);
        stage.expect(0, "SET idle# saved", "OK");
        assert_eq!(stage.run(0, vec!["SAVE".into()]), ["OK"]);
        for crashed in [&[0, 1, 2][..], &[0], &[1], &[2], &[0, 1, 2]] {
            for node in crashed {
                stage.crash(*node);
                stage.restart(*node);
            }
            stage.settle();
            stage.expect(0, "GET idle#", "saved");
            assert!(!stage.verdicts().concat().contains("set aside"), "{:?}", stage.verdicts());
        }
    });
}

/// The stop comes before, while and after n2 sets its copies aside.
#[test]
fn a_cut_off_node_undoes_no_write_of_that_majority_if_all_stop_as_the_cut_ends() {
    check(|seed| {
        for (millis, configure) in [0, 700, 1_400].into_iter().zip([refusing, serving, refusing]) {
            let mut stage = Stage::start(seed, 3, configure);
            crash_majority(&mut stage, CUTS[0]);
            stage.expect(0, "DEL session{#} && SET page{#} new", "OK");
            stage.disk(2).set_latency(Duration::from_millis(150));
            stage.heal();
            stage.run_until("n2 has met the others", |stage| {
                stage.node(0).view().others().count() > 1
            });
            stage.run_for(Duration::from_millis(millis));
            stage.stop_together(&[0, 1, 2]);
            (0..3).for_each(|node| stage.restart(node));
            stage.settle();
            stage.expect(2, "GET page{#}", "new");
            stage.expect(2, "GET session{#}", "nil");
            stage.expect_set_aside(2, &["lonely"]);
        }
    });
}
