//! Scenarios in which hosts with old data meet hosts that were installed in their absence.

use std::time::Duration;

use chickadee_system::config::Config;

use super::scenario::{BOOT_GAP, check, defaults, short_grace, small_cache};
use super::stage::Stage;

fn one_grows_to_three(seed: u64, configure: fn(&mut Config), are_new_hosts_first: bool) {
    let mut stage = Stage::start(seed, 1, |config| config.cluster.join.clear());
    stage.expect(0, "SET idle# old", "OK");
    stage.stop(0);
    stage.reconfigure(configure);
    (0..2).for_each(|_| stage.add_node());
    if are_new_hosts_first {
        stage.await_roles(&[1, 2]);
    }
    stage.restart(0);
    stage.settle();
    stage.expect(1, "GET idle#", "old");
    stage.expect_verdict("All well");
    stage.expect_one_writable_cluster();
}

#[test]
fn a_single_node_keeps_its_keys_if_two_new_seeds_are_up_before_it() {
    check(|seed| one_grows_to_three(seed, defaults, true));
}

#[test]
fn a_single_node_keeps_its_keys_if_it_starts_with_two_new_seeds() {
    check(|seed| one_grows_to_three(seed, defaults, false));
}

#[test]
fn a_single_node_keeps_its_keys_as_the_last_of_three_seeds() {
    check(|seed| one_grows_to_three(seed, |config| config.cluster.join.reverse(), false));
}

/// Crashes all nodes, installs `rebuilt` again, and writes `restored#` there.
fn restore(stage: &mut Stage, rebuilt: &[usize], has_saved: bool) {
    stage.expect(0, "MSET restored{#} old unsaved{#} old", "OK");
    if has_saved {
        assert_eq!(stage.run(0, vec!["SAVE".into()]), ["OK"]);
    }
    stage.run_for(Duration::from_secs(2));
    stage.hosts().into_iter().for_each(|node| stage.crash(node));
    for node in rebuilt {
        stage.wipe(*node);
        stage.restart(*node);
    }
    stage.await_roles(rebuilt);
    stage.expect(rebuilt[0], "SET restored{#} new", "OK");
}

fn old_host_boots(mut stage: Stage, old: usize, has_saved: bool) {
    let rebuilt: Vec<_> = (0..3).filter(|node| *node != old).collect();
    restore(&mut stage, &rebuilt, has_saved);
    stage.restart(old);
    stage.settle();
    for node in 0..3 {
        stage.expect(node, "GET restored{#}", "new");
        stage.expect(node, "GET unsaved{#}", "nil");
    }
    if has_saved {
        stage.expect_set_aside(old, &["unsaved{"]);
    }
    stage.expect_one_writable_cluster();
}

#[test]
fn an_old_host_without_keys_joins_a_restored_cluster() {
    check(|seed| old_host_boots(Stage::start(seed, 3, small_cache), 2, false));
}

#[test]
fn an_old_first_seed_sets_its_snapshot_aside_and_joins_a_restored_cluster() {
    check(|seed| old_host_boots(Stage::start(seed, 3, defaults), 0, true));
}

#[test]
fn two_clusters_of_several_nodes_with_keys_stay_apart_and_say_so() {
    check(|seed| {
        let mut stage = Stage::start(seed, 4, small_cache);
        restore(&mut stage, &[1, 2], true);
        stage.cut_off(&[0, 3]);
        stage.restart(0);
        stage.restart(3);
        stage.await_roles(&[0, 3]);
        stage.expect(0, "SET restored{#} other", "OK");
        stage.heal();
        stage.await_verdict("another cluster");
        stage.run_for(BOOT_GAP);
        for (node, value) in ["other", "new", "new", "other"].into_iter().enumerate() {
            stage.expect(node, "GET restored{#}", value);
        }
    });
}

/// The simulator cannot suspend a host. So n0 and n1 are cut off and get no command. They
/// stay a quorum of the old voters, which is the harder case.
fn replaced_hosts_resume(seed: u64, are_forgotten: bool) {
    let mut stage = Stage::start(seed, 3, small_cache);
    stage.expect(2, "MSET page{#} old session{#} old", "OK");
    stage.run_for(Duration::from_secs(2));
    stage.cut_off(&[0, 1]);
    stage.run_for(BOOT_GAP * 2);
    if are_forgotten {
        (0..2).for_each(|node| stage.forget(2, node));
    } else {
        stage.form(2);
    }
    (0..2).for_each(|_| stage.add_node());
    stage.cut_off(&[0, 1]);
    stage.await_roles(&[2, 3, 4]);
    stage.expect(2, "MSET page{#} new cart{#} new", "OK");
    stage.expect(2, "INCR visits{#}", "1");
    assert!(stage.each(2, "DEL session{#}").iter().all(|reply| !reply.starts_with('-')));
    // The tombstones are retired meanwhile.
    stage.run_for(Duration::from_secs(12));
    stage.heal();
    stage.settle();
    for (key, value) in [("page", "new"), ("cart", "new"), ("visits", "1"), ("session", "nil")] {
        stage.expect(0, &format!("GET {key}{{#}}"), value);
    }
    stage.expect_one_writable_cluster();
}

#[test]
fn hosts_that_resume_after_their_replacement_undo_no_write() {
    check(|seed| replaced_hosts_resume(seed, false));
}

#[test]
fn forgotten_hosts_that_resume_undo_no_write() {
    check(|seed| replaced_hosts_resume(seed, true));
}

/// With one copy, every key that comes back is from the forgotten node.
fn forgotten_node_returns(seed: u64, restarts: bool) {
    let mut stage = Stage::start(seed, 3, |config| config.cluster.replicas = 1);
    stage.expect(0, "SET idle#: old", "OK");
    if restarts {
        assert_eq!(stage.run(0, vec!["SAVE".into()]), ["OK"]);
        stage.crash(2);
    }
    stage.cut_off(&[2]);
    stage.run_for(BOOT_GAP * 2);
    stage.forget(0, 2);
    stage.await_roles(&[0, 1]);
    stage.expect(0, "SET key# new", "OK");
    let before = stage.each(0, "GET idle#:");
    let missing = before.iter().position(|reply| reply == "nil").expect("n2 had keys");
    stage.heal();
    if restarts {
        stage.restart(2);
    }
    stage.settle();
    assert_eq!(stage.each(2, "GET idle#:"), before);
    stage.expect(2, "GET key#", "new");
    stage.expect_set_aside(2, &[&format!("idle{missing}:")]);
    stage.expect_one_writable_cluster();
}

#[test]
fn a_forgotten_node_restarts_empty() {
    check(|seed| forgotten_node_returns(seed, true));
}

#[test]
fn a_forgotten_node_reconnects_empty() {
    check(|seed| forgotten_node_returns(seed, false));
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
        stage.expect_set_aside(0, &["user0", "user59"]);
        stage.expect_one_writable_cluster();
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
