//! Scenarios in which most nodes or the seeds restart, late or with empty disks.

use std::time::Duration;

use super::splits::{check, short_grace};
use super::stage::Stage;

/// Stops all nodes, and lets the first `early` ones serve before the others boot.
fn slow_boot(seed: u64, nodes: usize, early: usize, is_outlived: bool) {
    let mut stage = Stage::start(seed, nodes, |it| it.cluster.ring_grace = Duration::from_secs(10));
    stage.expect(0, "MSET idle{#} old page{#} old price{#} old late{#} old", "OK");
    let hosts = stage.hosts();
    if is_outlived {
        stage.stop(0);
    }
    stage.expect(1, "SET late{#} new", "OK");
    stage.stop_together(&hosts[usize::from(is_outlived)..]);
    (0..early).for_each(|node| stage.restart(node));
    stage.run_for(Duration::from_secs(15));
    stage.run_until("the early nodes serve", |stage| stage.serves_all(&hosts[..early]));
    stage.run_for(Duration::from_secs(2));
    assert!(stage.each(0, "DEL page{#}").iter().all(|reply| !reply.starts_with('-')));
    stage.expect(0, "SET price{#} new", "OK");
    (early..nodes).for_each(|node| stage.restart(node));
    stage.settle();
    stage.expect(1, "GET idle{#}", "old");
    stage.expect(1, "GET late{#}", "new");
    stage.expect(1, "GET page{#}", "nil");
    stage.expect(1, "GET price{#}", "new");
    stage.expect_verdict("All well");
}

#[test]
fn no_key_is_lost_if_one_of_three_boots_first() {
    check(|seed| slow_boot(seed, 3, 1, false));
}

#[test]
fn no_key_is_lost_if_two_of_three_boot_first() {
    check(|seed| slow_boot(seed, 3, 2, false));
}

#[test]
fn no_key_is_lost_if_one_of_five_boots_first() {
    check(|seed| slow_boot(seed, 5, 1, false));
}

#[test]
fn no_key_is_lost_if_three_of_five_boot_first() {
    check(|seed| slow_boot(seed, 5, 3, false));
}

#[test]
fn no_key_is_lost_if_the_oldest_snapshot_boots_first() {
    check(|seed| slow_boot(seed, 3, 1, true));
}

#[test]
fn a_stopped_cluster_survives_the_loss_of_its_first_seeds_disk() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, |it| it.cluster.ring_grace = Duration::from_secs(2));
        stage.expect(0, "SET idle# old", "OK");
        stage.stop_together(&[0, 1, 2]);
        stage.wipe(0);
        (0..3).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect(0, "GET idle#", "old");
        stage.expect_one_writable_cluster();
    });
}

#[test]
fn seeds_that_return_empty_join_the_other_members() {
    check(|seed| {
        let mut stage = Stage::start(seed, 5, |config| {
            short_grace(config);
            config.cluster.replicas = 3;
            config.cluster.join.truncate(2);
        });
        stage.expect(4, "SET idle# old", "OK");
        for node in 0..2 {
            stage.wipe(node);
            stage.restart(node);
        }
        stage.settle();
        stage.expect(0, "GET idle#", "old");
        stage.expect_one_writable_cluster();
    });
}

#[test]
fn a_first_seed_that_formed_in_ignorance_undoes_no_write() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, short_grace);
        stage.expect(1, "HSET user# name old", "1");
        stage.wipe(0);
        stage.cut_off(&[0]);
        stage.restart(0);
        stage.run_until("n0 forms a cluster", |stage| stage.serves_all(&[0]));
        stage.run_for(Duration::from_secs(78));
        stage.expect(0, "HSET user# name ignorant", "1");
        stage.heal();
        stage.settle();
        stage.expect(0, "HGET user# name", "old");
        stage.expect_verdict("writes were dropped");
        stage.expect_one_writable_cluster();
    });
}

#[test]
fn nodes_that_were_scaled_in_are_not_missed_after_a_restart() {
    check(|seed| {
        let mut stage = Stage::start(seed, 5, short_grace);
        stage.expect(0, "SET idle# old", "OK");
        for node in [4, 3] {
            stage.stop(node);
            stage.retire(node);
        }
        stage.settle();
        stage.stop_together(&[0, 1, 2]);
        (0..3).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect(0, "GET idle#", "old");
        stage.expect_verdict("All well");
        stage.expect_one_writable_cluster();
    });
}

/// The late snapshots are outdated by the time at which they arrive.
#[test]
fn late_keys_return_although_the_first_node_has_restarted_again() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, |it| {
            it.cluster.ring_grace = Duration::from_secs(2);
            it.cluster.tombstone_grace = Duration::from_secs(20);
        });
        stage.expect(0, "MSET idle{#} old key{#} old", "OK");
        stage.stop_together(&[0, 1, 2]);
        stage.restart(0);
        stage.run_for(Duration::from_secs(10));
        stage.expect(0, "SET key{#} new", "OK");
        stage.stop(0);
        stage.restart(0);
        stage.run_for(Duration::from_secs(12));
        (1..3).for_each(|node| stage.restart(node));
        stage.settle();
        stage.expect(1, "GET idle{#}", "old");
        stage.expect(1, "GET key{#}", "new");
    });
}
