//! Scenarios in which a node is absent, and its copies do not fit into the others.

use std::time::Duration;

use chickadee_base::types::ByteSize;
use chickadee_system::config::{Config, StopPolicy};

use super::ballast;
use super::scenario::{BOOT_GAP, holds, small_cache};
use super::stage::Stage;

const RING_GRACE: Duration = Duration::from_secs(2);
/// A grace that is long enough to tell whether something has waited for it.
const SLOW_GRACE: Duration = Duration::from_secs(20);
const RESTART_WAIT: Duration = Duration::from_secs(40);
const REASON: &str = "has no room";

/// Applies the settings of the Helm chart's default, for a small cache.
fn chart(config: &mut Config) {
    ballast::configure(config, ByteSize(8 << 20));
    config.cluster.on_stop = StopPolicy::Leave;
    config.cluster.ring_grace = RING_GRACE;
    config.cluster.restart_wait = RESTART_WAIT;
}

fn run(scenario: fn(u64)) {
    super::log::start();
    assert!(holds(scenario, 1, None));
}

/// A cluster, and the large keys that fill it.
struct FilledCluster {
    stage: Stage,
    keys: Vec<String>,
}

impl FilledCluster {
    fn start(seed: u64, nodes: usize, percent: u64, configure: fn(&mut Config)) -> Self {
        let mut stage = Stage::start(seed, nodes, configure);
        let keys = ballast::keys(&stage.node(0), percent);
        let writes: Vec<_> = keys.iter().map(|key| ballast::write_command(key)).collect();
        let replies = stage.send(0, &writes);
        stage.run_until("the cache is filled", |_| replies.borrow().is_some());
        stage.run_for(Duration::from_secs(2));
        Self { stage, keys }
    }

    fn count_missing(&mut self, node: usize) -> usize {
        let reply = self.stage.run(node, vec![format!("EXISTS {}", self.keys.join(" "))]);
        self.keys.len() - reply[0].parse::<usize>().expect("a count")
    }

    /// Checks that the absent node keeps its place on all rings beyond `ring_grace`.
    #[track_caller]
    fn expect_wait(&mut self, ring: usize) {
        self.stage.await_verdict(REASON);
        self.stage.run_for(RING_GRACE * 5);
        let rings = [0, 1].map(|node| self.stage.node(node).view().placement.clone());
        assert!(rings.iter().all(|it| it.members().len() == ring && it.id() == rings[0].id()));
        self.stage.expect(0, "SET during# wait", "OK");
    }

    /// Checks that the roles of `nodes` settle long before `restart_wait` has passed.
    #[track_caller]
    fn expect_no_wait(&mut self, nodes: &[usize]) {
        let began = self.stage.elapsed();
        self.stage.await_roles(nodes);
        assert!(self.stage.elapsed() < began + RESTART_WAIT / 2, "{:?}", self.stage.elapsed());
    }
}

#[test]
fn a_stopped_pod_keeps_its_place_until_the_restart_wait_has_passed() {
    run(|seed| {
        let mut cluster = FilledCluster::start(seed, 3, 80, chart);
        cluster.stage.stop(2);
        cluster.expect_wait(3);
        assert_eq!(cluster.count_missing(0), 0);
        cluster.stage.await_roles(&[0, 1]);
        assert!(cluster.count_missing(0) > 0, "the copies were to be too large");
        cluster.stage.await_verdict("All well");
    });
}

#[test]
fn replacing_all_pods_of_a_nearly_full_cluster_evicts_nothing() {
    run(|seed| {
        let mut cluster = FilledCluster::start(seed, 3, 80, chart);
        for pod in [2, 1, 0] {
            let stage = &mut cluster.stage;
            let began = stage.elapsed();
            stage.stop(pod);
            stage.wipe(pod);
            stage.restart(pod);
            stage.run_until("the pod is ready", |stage| {
                stage.running_node(pod).is_some_and(|(_, status)| status.ready)
            });
            assert!(stage.elapsed() < began + RESTART_WAIT / 2, "n{pod} has waited");
        }
        cluster.expect_no_wait(&[0, 1, 2]);
        assert_eq!(cluster.count_missing(0), 0);
    });
}

#[test]
fn a_node_with_another_name_ends_the_wait_of_a_full_cache() {
    run(|seed| {
        let mut cluster = FilledCluster::start(seed, 3, 100, chart);
        let missing = cluster.count_missing(0);
        cluster.stage.retire(2);
        cluster.expect_wait(3);
        cluster.stage.add_node();
        cluster.expect_no_wait(&[0, 1, 3]);
        // The new ring spreads the keys a little differently.
        assert!(cluster.count_missing(0) < missing + cluster.keys.len() / 8);
    });
}

#[test]
fn slots_without_a_copy_do_not_wait_for_room() {
    run(|seed| {
        let mut cluster = FilledCluster::start(seed, 5, 80, chart);
        (3..5).for_each(|node| cluster.stage.crash(node));
        let stage = &mut cluster.stage;
        stage.run_within(RESTART_WAIT / 2, "all slots are served", |it| it.serves_all(&[0, 1, 2]));
        stage.run_for(Duration::from_secs(2));
        stage.expect(0, "SET key# new", "OK");
    });
}

#[test]
fn pods_that_stop_together_lose_no_slot_of_a_full_cache() {
    run(|seed| {
        let mut cluster = FilledCluster::start(seed, 4, 100, chart);
        cluster.stage.expect(0, "SET job# kept", "OK");
        cluster.stage.stop_together(&[2, 3]);
        cluster.stage.expect(0, "GET job#", "kept");
    });
}

#[test]
fn neither_a_cluster_with_room_nor_a_service_waits() {
    run(|seed| {
        let service: fn(&mut Config) = |config| {
            chart(config);
            config.is_service = true;
        };
        for (percent, configure) in [(80, service), (30, chart)] {
            let mut cluster = FilledCluster::start(seed, 4, percent, configure);
            cluster.stage.stop(3);
            assert_eq!(cluster.stage.node(0).view().placement.members().len(), 3, "it has left");
            cluster.stage.crash(2);
            cluster.expect_no_wait(&[0, 1]);
        }
    });
}

#[test]
fn a_second_node_restarts_during_the_wait_and_serves_its_last_copies_at_once() {
    run(|seed| {
        for crashes in [true, false] {
            let mut cluster = FilledCluster::start(seed, 3, 80, |config| {
                chart(config);
                config.cluster.on_stop = StopPolicy::Pause;
                config.cluster.ring_grace = SLOW_GRACE;
                config.cluster.restart_wait = SLOW_GRACE * 10;
            });
            let keys: Vec<_> = (0..30).map(|number| format!("job{number}")).collect();
            let write = |value| keys.iter().map(move |key| format!("SET {key} {value}")).collect();
            let stage = &mut cluster.stage;
            stage.run(0, write("old"));
            if crashes {
                stage.crash(2);
            } else {
                stage.stop(2);
            }
            stage.await_verdict(REASON);
            stage.run(0, write("new"));
            stage.stop(1);
            stage.restart(1);
            stage.run_within(SLOW_GRACE / 2, "all slots are served", |it| it.serves_all(&[0, 1]));
            stage.run_for(SLOW_GRACE * 2);
            assert_eq!(stage.node(0).view().placement.members().len(), 3);
            stage.restart(2);
            stage.await_roles(&[0, 1, 2]);
            let values = stage.run(2, keys.iter().map(|key| format!("GET {key}")).collect());
            assert!(values.iter().all(|value| value == "new"), "{values:?}");
            assert_eq!(cluster.count_missing(0), 0);
        }
    });
}

#[test]
fn a_leave_does_not_wait_for_a_pod_that_has_only_kept_its_place() {
    run(|seed| {
        let mut cluster = FilledCluster::start(seed, 4, 85, |config| {
            chart(config);
            config.cluster.ring_grace = SLOW_GRACE;
        });
        let stage = &mut cluster.stage;
        stage.stop(3);
        stage.await_verdict(REASON);
        stage.begin_leave(2);
        stage.run_within(SLOW_GRACE / 2, "two pods remain", |stage| {
            stage.node(0).view().placement.members().len() == 2 && stage.serves_all(&[0, 1])
        });
    });
}

#[test]
fn a_nearly_full_cluster_restarts_slowly_without_evictions() {
    run(|seed| {
        let mut cluster = FilledCluster::start(seed, 3, 80, small_cache);
        cluster.stage.stop_together(&[0, 1, 2]);
        for node in 0..3 {
            cluster.stage.restart(node);
            cluster.stage.run_for(BOOT_GAP);
        }
        cluster.stage.settle();
        assert_eq!(cluster.count_missing(0), 0);
        cluster.stage.expect_verdict("All well");
    });
}

#[test]
fn an_empty_node_replaces_a_member_of_a_nearly_full_cluster_without_evictions() {
    run(|seed| {
        let mut cluster = FilledCluster::start(seed, 3, 80, small_cache);
        cluster.stage.wipe(2);
        cluster.stage.restart(2);
        cluster.stage.settle();
        assert_eq!(cluster.count_missing(2), 0);
    });
}
