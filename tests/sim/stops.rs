//! Worlds of graceful stops. They overlap, in any number and order, among up to seven nodes.
//!
//! No acknowledged write may be lost as long as one node keeps running, or all nodes restart before
//! they are removed from the ring. Writes are accepted with one copy, so a stopping node often has
//! the only one.

use chickadee_cluster::fault_injection::Rule;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::faults::{Episode, Fault, INITIAL_NODES, Kind, Script};
use super::subprocess::WorldSpec;
use super::{in_parallel, seeds};

/// The largest number of nodes in a world.
const NODES_MAX: usize = 7;
/// Only seeds that are multiples of this get a world of overlapping stops. A seed that is selected
/// alone always gets one.
const EVERY: u64 = 8;

const fn stop(node: usize, after: u64, lasts: u64) -> Fault {
    Fault { kind: Kind::Stop, node, after, lasts }
}

fn world(nodes: usize, faults: Vec<Fault>) -> Script {
    Script {
        nodes,
        copies: 2,
        strict: false,
        quorum: false,
        short_grace: false,
        forgetful: false,
        many_deletions: false,
        nearly_full: false,
        lopsided: false,
        saving: false,
        slow_disks: false,
        readers: false,
        only_pipelines: false,
        only_pairs: false,
        one_coordinator: false,
        troubles: vec![Episode { quiet: 2_000, faults }],
    }
}

fn draw(seed: u64) -> Script {
    let mut rng = StdRng::seed_from_u64(!seed);
    let nodes = rng.random_range(INITIAL_NODES..=NODES_MAX);
    let mut stopping: Vec<usize> = (0..nodes).collect();
    stopping.shuffle(&mut rng);
    stopping.truncate(rng.random_range(2..=nodes));
    // The nodes stop either all at once, as a shell script would stop them, or one after the other.
    let spread = if rng.random_bool(0.3) { 200 } else { 5_000 };
    let stays_on_ring = rng.random_bool(0.25);
    // With a short grace period, stopped nodes are removed from the ring before they return. A slot
    // whose whole replica set stops then survives only at a custodian, so one node must stay.
    let short_grace = !stays_on_ring && stopping.len() < nodes && rng.random_bool(0.5);
    let mut fault = |node| stop(node, rng.random_range(0..spread), rng.random_range(2_000..9_000));
    let faults = stopping.into_iter().map(&mut fault).collect();
    let copies = if rng.random_bool(0.2) { 3 } else { 2 };
    Script { copies, short_grace, ..world(nodes, faults) }
}

/// Stops two nodes, which stay away until they are removed from the ring.
pub(crate) fn scale_down() -> Script {
    let faults = vec![stop(1, 0, 14_000), stop(2, 1_000, 13_000)];
    Script { short_grace: true, ..world(3, faults) }
}

/// Crashes a node, which returns without copies before a stopped one is declared dead.
fn crash_and_stop() -> Script {
    let crash = Fault { kind: Kind::Crash, node: 0, after: 0, lasts: 8_000 };
    world(3, vec![crash, stop(2, 6_000, 8_000)])
}

fn run(worlds: &[(u64, Script)]) {
    let passed = in_parallel(worlds, |(seed, script)| {
        (*seed, WorldSpec::from_seed(*seed).with_script(script.clone()).run(true).is_some())
    });
    let failed: Vec<u64> = passed.iter().filter(|(_, passed)| !passed).map(|it| it.0).collect();
    assert!(failed.is_empty(), "seeds {failed:?} failed: CHICKADEE_SEED repeats one");
}

#[test]
fn overlapping_stops_lose_nothing() {
    let seeds = seeds();
    let chosen = seeds.iter().filter(|seed| seeds.len() == 1 || seed.is_multiple_of(EVERY));
    run(&chosen.map(|seed| (*seed, draw(*seed))).collect::<Vec<_>>());
}

#[test]
fn the_last_copy_outlives_its_node_and_an_older_one_waits_for_it() {
    // The first node returns with its older copies before the second is declared dead.
    let older_copy = world(3, vec![stop(0, 0, 2_600), stop(2, 2_000, 5_000)]);
    let no_copy = crash_and_stop();
    run(&[(0, scale_down()), (1, older_copy.clone()), (2, no_copy.clone())]);
    // Without a custodian, the newest copy is only in the snapshot of a paused node.
    for script in [older_copy, no_copy] {
        let spec = WorldSpec::from_seed(1).with_script(script);
        assert!(spec.without(Rule::Custody).run(true).is_some());
    }
}
