//! Runs *scenarios*, which are functions of a seed that direct a `stage`, and has the checks and
//! settings that they share.

use std::thread;
use std::time::Duration;

use chickadee_base::types::ByteSize;
use chickadee_cluster::fault_injection::{Rule, break_rule};
use chickadee_system::config::Config;

use super::faults::INITIAL_NODES;
use super::stage::Stage;
use super::world::{PEER_PORT, name};
use super::{ballast, entropy, log, seeds};

/// The number of keys with each prefix, which is enough for every replica set of five nodes.
pub(crate) const KEYS: usize = 60;
/// The scenarios run with one in this many seeds.
const EVERY: usize = 40;
/// The value of `cluster.restart_wait` in a [`small_cache`].
pub(crate) const WAIT: Duration = Duration::from_secs(40);
/// The time between two boots. It is enough to form a cluster, and for `cluster.ring_grace` then.
pub(crate) const BOOT_GAP: Duration = Duration::from_secs(10);

pub(crate) const fn defaults(_: &mut Config) {}

pub(crate) const fn short_grace(config: &mut Config) {
    config.cluster.ring_grace = Duration::from_secs(2);
    config.cluster.tombstone_grace = Duration::from_secs(1);
}

/// Applies the settings of a small cache whose seeds stay the same when hosts are gone.
pub(crate) fn small_cache(config: &mut Config) {
    ballast::configure(config, ByteSize(4 << 20));
    config.cluster.join =
        (0..INITIAL_NODES).map(|host| format!("{}:{PEER_PORT}", name(host))).collect();
    config.cluster.ring_grace = Duration::from_secs(2);
    config.cluster.restart_wait = WAIT;
}

impl Stage {
    /// Runs a command once for each key number, which replaces `#`.
    pub(crate) fn each(&mut self, node: usize, command: &str) -> Vec<String> {
        self.run(node, (0..KEYS).map(|key| command.replace('#', &key.to_string())).collect())
    }

    #[track_caller]
    pub(crate) fn expect(&mut self, node: usize, command: &str, start: &str) {
        let replies = self.each(node, command);
        assert!(
            replies.iter().all(|reply| reply.starts_with(start)),
            "{command} at n{node} is not {start}: {replies:?}"
        );
    }

    /// Checks that all hosts take writes to the same keys, and flushes them.
    #[track_caller]
    pub(crate) fn expect_one_writable_cluster(&mut self) {
        for (before, node) in self.hosts().into_iter().enumerate() {
            self.expect(node, "INCR probe#", &(before + 1).to_string());
        }
        assert_eq!(self.run(self.hosts()[0], vec!["FLUSHALL".into()]), ["OK"]);
    }

    #[track_caller]
    pub(crate) fn expect_verdict(&self, part: &str) {
        let verdicts = self.verdicts();
        assert!(verdicts.iter().all(|it| it.contains(part)), "{verdicts:?}");
    }
}

/// Runs a scenario on a new thread with seeded entropy, and returns whether it passes.
pub(crate) fn holds(scenario: fn(u64), seed: u64, broken: Option<Rule>) -> bool {
    let thread = thread::Builder::new().name(format!("seed {seed}")).spawn(move || {
        entropy::seed(seed);
        break_rule(broken);
        scenario(seed);
    });
    thread.expect("a thread starts").join().is_ok()
}

/// Returns one in [`EVERY`] of the selected seeds.
pub(crate) fn some_seeds() -> Vec<u64> {
    seeds().into_iter().step_by(EVERY).collect()
}

pub(crate) fn check(scenario: fn(u64)) {
    log::start();
    let mut failed = some_seeds();
    failed.retain(|seed| !holds(scenario, *seed, None));
    assert!(failed.is_empty(), "seeds {failed:?} failed");
}
