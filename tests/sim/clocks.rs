//! Hosts whose clocks differ a little, or are wrong at the boot. The nodes keep one time.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::scenario::{check, defaults, small_cache};
use super::stage::Stage;
use super::world::EPOCH;

const HOUR: i64 = 3_600_000;
/// The time within which the nodes notice a step of a system clock.
const REACTION: Duration = Duration::from_secs(5);

/// The start of the verdict on such hosts.
pub(crate) const VERDICT: &str = "The system clock differs";
/// A script that takes a lock of five seconds on two keys.
const LOCK: &str = "EVAL redis.call('PSETEX',KEYS[1],5000,1);redis.call('PSETEX',KEYS[2],5000,1) \
    2 from to";
const TIME_LEFT: &str = "EVAL return(redis.call('PTTL',KEYS[1])) \
    2 from to";

/// Returns the milliseconds by which the clock of each host is always ahead in the world of a seed.
/// They are all 0 in half of the worlds.
pub(crate) fn host_offsets(seed: u64, hosts: usize) -> Vec<u64> {
    let mut rng = StdRng::seed_from_u64(!seed);
    let most = [0, 0, 40, 800][rng.random_range(0..4)];
    (0..hosts).map(|_| rng.random_range(0..=most)).collect()
}

impl Stage {
    /// Boots hosts with these clock offsets, and corrects their clocks after `delay`.
    fn boot_with_clocks(&mut self, skews: &[i64], delay: Duration) {
        for (host, skew) in skews.iter().enumerate() {
            self.set_skew(host, *skew);
            self.restart(host);
        }
        self.run_for(delay);
        (0..skews.len()).for_each(|host| self.set_skew(host, 0));
        self.run_for(REACTION);
    }

    #[track_caller]
    fn expect_true_time(&self, nodes: usize) {
        let now = Duration::from_millis(EPOCH.0) + self.elapsed();
        for node in 0..nodes {
            let error = Duration::from_millis(self.node(node).wall().0).abs_diff(now);
            assert!(error < Duration::from_secs(2), "the clock of n{node} is {error:?} off");
        }
    }

    fn expect_one_time(&mut self, nodes: usize) {
        for writer in 0..nodes {
            for reader in 0..nodes {
                assert_eq!(self.run(writer, vec![LOCK.to_owned()]), ["nil"]);
                let left = self.run(reader, vec![TIME_LEFT.to_owned()]).concat();
                let is_right = left.parse().is_ok_and(|it: u64| (4_700..=5_000).contains(&it));
                assert!(is_right, "n{reader} sees {left} ms of the lock of n{writer}");
            }
        }
    }
}

#[test]
fn a_lock_lasts_its_time_at_every_node_and_the_verdict_names_the_wrong_clock() {
    check(|seed| {
        for (nodes, skew) in [(2, -600), (3, 600)] {
            let mut stage = Stage::start(seed, nodes, defaults);
            stage.set_skew(1, skew);
            stage.run_for(Duration::from_secs(5));
            stage.expect_one_time(nodes);
            stage.expect_verdict(&format!("{VERDICT} from the cluster's time on n1."));
            stage.stop(1);
            stage.restart(1);
            stage.settle();
            stage.expect_one_time(nodes);
            stage.set_skew(1, 0);
            stage.run_until("all is well", |stage| {
                stage.verdicts().iter().all(|it| it.contains("All well"))
            });
        }
    });
}

#[test]
fn a_host_that_boots_with_a_wrong_date_returns_and_expires_nothing() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, defaults);
        stage.expect(0, "SET session# v EX 1800", "OK");
        for days in [-3, 3, -20_000, 5_000] {
            stage.stop(0);
            stage.boot_with_clocks(&[days * 24 * HOUR], REACTION);
            stage.settle();
            stage.expect_true_time(3);
            stage.expect(0, "GET session#", "v");
        }
    });
}

#[test]
fn a_cluster_that_boots_with_wrong_clocks_follows_their_correction() {
    check(|seed| {
        for hours in [&[2, 2, 2][..], &[-2, -2, -2], &[2, 2, 0], &[-72, 72], &[2]] {
            let skews: Vec<_> = hours.iter().map(|it| it * HOUR).collect();
            let mut stage = Stage::start(seed, skews.len(), small_cache);
            stage.expect(0, "SET kept# old", "OK");
            stage.stop_together(&stage.hosts());
            stage.boot_with_clocks(&skews, REACTION * 2);
            stage.expect_true_time(skews.len());
            stage.settle();
            stage.expect(0, "SET kept# new EX 1800 GET", "old");
            // The files of the next restart still have traces of the wrong time.
            stage.stop_together(&stage.hosts());
            stage.boot_with_clocks(&vec![0; skews.len()], Duration::ZERO);
            stage.settle();
            stage.expect(0, "GET kept#", "new");
        }
    });
}

#[test]
fn one_wrong_clock_of_two_expires_nothing_in_a_restart() {
    check(|seed| {
        let mut stage = Stage::start(seed, 2, defaults);
        stage.expect(0, "SET session# v EX 1800", "OK");
        for skews in [[2 * HOUR, 0], [0, 2 * HOUR], [-2 * HOUR, 0], [0, -2 * HOUR]] {
            stage.run_for(REACTION);
            stage.stop_together(&[0, 1]);
            for (host, skew) in skews.into_iter().enumerate() {
                stage.set_skew(host, skew);
                stage.restart(host);
            }
            stage.settle();
            stage.expect_true_time(2);
            stage.expect(0, "GET session#", "v");
            (0..2).for_each(|host| stage.set_skew(host, 0));
        }
    });
}

#[test]
fn a_host_that_stays_down_does_not_delay_the_correction() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, small_cache);
        stage.expect(0, "SET kept# old", "OK");
        stage.stop_together(&[0, 1, 2]);
        stage.boot_with_clocks(&[2 * HOUR; 2], REACTION * 4);
        stage.expect_true_time(2);
    });
}

#[test]
fn a_crash_before_the_correction_does_not_delay_it() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, small_cache);
        stage.stop_together(&[0, 1, 2]);
        for host in 0..3 {
            stage.set_skew(host, 2 * HOUR);
            stage.restart(host);
        }
        stage.settle();
        stage.crash(2);
        (0..3).for_each(|host| stage.set_skew(host, 0));
        stage.run_for(Duration::from_secs(2));
        stage.expect_true_time(2);
        stage.await_roles(&[0, 1]);
        stage.expect(0, "SET session# new EX 1800", "OK");
        stage.restart(2);
        stage.settle();
        stage.expect_true_time(3);
        stage.expect(2, "GET session#", "new");
    });
}

#[test]
fn a_young_cluster_ignores_the_step_of_one_host_even_if_that_is_cut_off() {
    check(|seed| {
        let mut stage = Stage::start(seed, 2, defaults);
        stage.set_skew(0, 2 * HOUR);
        stage.run_for(REACTION);
        stage.expect_true_time(2);
        stage.cut_off(&[0]);
        stage.await_roles(&[0]);
        stage.expect_true_time(2);
    });
}

#[test]
fn one_restart_does_not_make_a_cluster_young() {
    check(|seed| {
        let mut stage = Stage::start(seed, 2, defaults);
        stage.run_for(Duration::from_mins(5));
        stage.stop(0);
        stage.restart(0);
        stage.settle();
        (0..2).for_each(|host| stage.set_skew(host, 2 * HOUR));
        stage.run_for(REACTION);
        stage.expect_true_time(2);
    });
}
