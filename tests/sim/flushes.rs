//! Scenarios in which the power fails just after a flush, and snapshots have the flushed keys.

use std::time::Duration;

use chickadee_system::config::Config;

use super::disk::Trigger;
use super::scenario::holds;
use super::stage::Stage;

const fn short_grace(config: &mut Config) {
    config.cluster.ring_grace = Duration::from_secs(5);
}

fn run(scenario: fn(u64)) {
    super::log::start();
    assert!(holds(scenario, 1, None));
}

impl Stage {
    /// Starts a cluster whose snapshots have keys in the databases 0 and 1.
    fn with_saved_keys(seed: u64, nodes: usize, configure: fn(&mut Config)) -> Self {
        let mut stage = Self::start(seed, nodes, configure);
        stage.expect(0, "SET price# wrong && SELECT 1 && SET job# kept", "OK");
        stage.acknowledge("SAVE");
        stage
    }

    #[track_caller]
    fn acknowledge(&mut self, command: &str) {
        assert_eq!(self.run(0, vec![command.to_owned()]), ["OK"], "{command}");
    }

    fn cut_power(&mut self) {
        for node in self.hosts() {
            self.crash(node);
            self.disk(node).repair();
            self.restart(node);
        }
        self.await_roles(&self.hosts());
    }

    #[track_caller]
    fn expect_only_jobs(&mut self) {
        self.expect(0, "GET price#", "nil");
        self.expect(0, "SELECT 1 && GET job#", "kept");
    }
}

#[test]
fn a_flush_of_one_database_survives_power_cuts_and_spares_the_others() {
    run(|seed| {
        let mut stage = Stage::with_saved_keys(seed, 3, short_grace);
        stage.acknowledge("FLUSHDB");
        for _ in 0..2 {
            stage.cut_power();
            stage.expect_only_jobs();
        }
        stage.expect(0, "SET price# new", "OK");
        stage.run_for(Duration::from_secs(11));
        stage.acknowledge("SAVE");
        stage.run_until("the log is removed", |it| !it.disk(0).files().contains_key("flushes"));
        stage.cut_power();
        stage.expect(0, "GET price#", "new");
    });
}

#[test]
fn the_newest_snapshot_of_a_node_that_missed_the_flush_brings_no_key_back() {
    run(|seed| {
        let mut stage = Stage::with_saved_keys(seed, 3, |_| {});
        stage.run_for(Duration::from_secs(3));
        stage.stop(2);
        stage.acknowledge("FLUSHDB");
        stage.cut_power();
        stage.expect_only_jobs();
    });
}

#[test]
fn slots_that_have_moved_since_the_snapshot_stay_flushed() {
    run(|seed| {
        let one_copy = |config: &mut Config| config.cluster.replicas = 1;
        let mut stage = Stage::with_saved_keys(seed, 3, one_copy);
        stage.add_node();
        stage.settle();
        stage.acknowledge("FLUSHDB");
        stage.cut_power();
        stage.expect_only_jobs();
    });
}

#[test]
fn a_flush_during_a_save_survives_one_stalled_disk() {
    run(|seed| {
        let mut stage = Stage::with_saved_keys(seed, 3, short_grace);
        stage.run_for(Duration::from_secs(3));
        stage.disk(0).set_stall(Duration::from_millis(100));
        stage.disk(2).stall_at(Trigger::Save, Duration::from_secs(5));
        stage.acknowledge("BGSAVE");
        stage.acknowledge("FLUSHALL");
        stage.cut_power();
        stage.expect(0, "GET price#", "nil");
        stage.expect(0, "SELECT 1 && GET job#", "nil");
    });
}

#[test]
fn a_flush_waits_for_a_slow_disk_and_fails_on_a_stalled_one() {
    run(|seed| {
        let mut stage = Stage::with_saved_keys(seed, 1, |config| config.cluster.join.clear());
        stage.disk(0).set_stall(Duration::from_secs(1));
        stage.acknowledge("FLUSHDB");
        stage.cut_power();
        stage.expect_only_jobs();
        stage.disk(0).stall_at(Trigger::AnyAccess, Duration::from_secs(30));
        let reply = stage.run(0, vec!["FLUSHALL".to_owned()]).remove(0);
        assert!(reply.contains("outcome unknown") && reply.contains("disk has stalled"), "{reply}");
    });
}
