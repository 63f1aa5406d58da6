//! Hosts whose clocks differ by less than a second. The nodes keep one time, and report the hosts.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::splits::{check, defaults};
use super::stage::Stage;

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
