//! The verdict is true: once a cluster has settled, every node reports a loss if slots have lost
//! their data, and none otherwise. It blames no node and no link.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chickadee_cluster::ClusterState;
use chickadee_overview::Verdict;

use super::faults::Script;
use super::scenario::{check, defaults, short_grace};
use super::stage::Stage;

/// Returns whether a verdict is true of a world that has settled, whose nodes have these clock
/// offsets. No script destroys all copies of a slot.
pub(crate) fn is_true(verdict: &Verdict, script: &Script, offsets: &[u64]) -> bool {
    let nodes = offsets.len();
    let differ_by = |millis| offsets.iter().any(|a| offsets.iter().any(|b| *a > b + millis));
    verdict.said.split(". ").all(|sentence| {
        sentence.starts_with(&format!("All well: {nodes} node")) && !differ_by(300)
            || sentence.starts_with(super::clocks::VERDICT) && differ_by(20)
            || sentence.starts_with("The loss of zone")
                && script.lopsided
                && (!differ_by(300) || verdict.said.contains(super::clocks::VERDICT))
            || sentence.starts_with("Messages were dropped") && script.faults().next().is_some()
            || sentence.contains(" set aside ") && script.forgetful
    })
}

/// Describes each node's verdict with its input.
pub(crate) fn describe(
    verdicts: &BTreeMap<usize, Verdict>,
    running: &BTreeMap<usize, Arc<ClusterState>>,
) -> String {
    let mut lines = Vec::new();
    for (node, shared) in running {
        let input = shared.health_input();
        lines.push(format!("n{node}: {:?}\n  {:?}", verdicts.get(node), input.slots));
        for it in input.members {
            let (lost, more) = it.figures.map(|it| (it.lost, Some(it.more))).unwrap_or_default();
            lines.push(format!(
                "  {}: {:?}, {:?}, answers {}, fenced {}, lost slots {lost}, {more:?}",
                it.name, it.state, it.phase, it.answers, it.is_fenced
            ));
        }
    }
    lines.join("\n")
}

impl Stage {
    /// Crashes nodes together, and restarts them after `down`. Then checks that the verdicts agree
    /// with the keys, and returns whether any are missing.
    fn loses_keys(&mut self, victims: &[usize], down: Duration) -> bool {
        for node in victims {
            self.crash(*node);
        }
        self.run_for(down);
        for node in victims {
            self.restart(*node);
        }
        self.settle();
        let is_lost = self.each(0, "GET key#").iter().any(|reply| reply == "nil");
        self.expect_verdict(if is_lost { "keys were lost" } else { "All well" });
        assert!(self.verdicts().iter().all(|it| !it.contains(". ")), "{:?}", self.verdicts());
        is_lost
    }
}

#[test]
fn a_loss_is_reported_by_every_node_through_further_restarts() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, defaults);
        stage.expect(0, "SET key# value", "OK");
        assert!(!stage.loses_keys(&[1], Duration::ZERO));
        for victims in [&[1, 2][..], &[0], &[1], &[2]] {
            assert!(stage.loses_keys(victims, Duration::ZERO));
        }
    });
}

#[test]
fn a_loss_is_reported_after_an_outage_of_any_length_or_size() {
    check(|seed| {
        for (victims, seconds) in [(&[0, 1, 2][..], 0), (&[0, 2], seed % 13), (&[1, 2], 20)] {
            let mut stage = Stage::start(seed, 3, short_grace);
            stage.expect(0, "SET key# value", "OK");
            assert!(stage.loses_keys(victims, Duration::from_secs(seconds)));
        }
    });
}

#[test]
fn a_return_to_periodic_snapshots_is_reported() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, |it| it.snapshot.interval = Duration::from_secs(6));
        stage.expect(0, "SET key# value", "OK");
        assert!(!stage.loses_keys(&[0], Duration::ZERO));
        for node in [1, 2] {
            stage.crash(node);
            stage.restart(node);
        }
        stage.settle();
        stage.expect_verdict("went back to a snapshot");
    });
}

#[test]
fn the_snapshot_of_a_stop_stays_out_if_the_other_copy_went_on() {
    check(|seed| {
        for crashes in [true, false] {
            let mut stage = Stage::start(seed, 2, defaults);
            stage.expect(0, "SET key# old", "OK");
            stage.stop(1);
            stage.expect(0, "SET key# new", "OK");
            if crashes {
                stage.crash(0);
            } else {
                stage.stop(0);
            }
            (0..2).for_each(|node| stage.restart(node));
            stage.settle();
            stage.expect(0, "GET key#", if crashes { "nil" } else { "new" });
            stage.expect_verdict(if crashes { "keys were lost" } else { "All well" });
        }
    });
}

#[test]
fn a_slow_node_is_named_until_it_recovers() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, defaults);
        stage.expect(0, "SET key# value", "OK");
        stage.delay(2, Duration::from_millis(50));
        for _ in 0..12 {
            stage.expect(0, "SET key# value", "OK");
            stage.expect(1, "SET key# value", "OK");
            stage.run_for(Duration::from_millis(300));
        }
        stage.expect_verdict("Writes are slow: they wait for n2.");
        stage.delay(2, Duration::from_millis(1));
        stage.settle();
        stage.expect_verdict("All well");
    });
}
