//! Deterministic simulation: clusters of real nodes on a simulated network and clock.
//!
//! Each seed gives a *world* of three to six nodes (gossip, QUIC with mutual TLS, RESP over TCP).
//! Most worlds have two copies of each slot. Some have one or three, and with three, a write may be
//! acknowledged once two copies have it. Six clients write to a few slots and record the replies.
//! The seed also draws episodes of faults (`faults`):
//!
//! - crashes and graceful restarts;
//! - partitions in one or both directions, stalls, lag and clock skew;
//! - dropped and duplicated datagrams;
//! - nodes that join or leave.
//!
//! In half of the worlds, the hosts' clocks also differ all the time (`clocks`). Keys expire during
//! the faults of every world (`expiry`). In some worlds the caches are 80 % full (`ballast`).
//!
//! Other worlds have up to seven nodes, whose graceful stops overlap (`stops`), or a fixed
//! *script*, which is a predefined sequence of faults (`stories`). Each world runs in its own
//! process (`subprocess`), with seeded entropy (`entropy`). `scale` counts the traffic of larger
//! clusters.
//!
//! The invariants:
//!
//! - no acknowledged write is lost, no two clients succeed with `SET NX` on the same key, and no
//!   write that was reported as not executed is visible (`history`);
//! - no deleted key returns, even if its tombstone is retired at once (`deletions`);
//! - databases stay apart, also when one of them is flushed (`databases`);
//! - no deleted user returns, and no other user is lost (`users`);
//! - a read from the nearest copy misses no acknowledged write, and no value goes back (`reads`);
//! - pipelined commands run in order (`pipeline`), and those of all clients fit one order, in which
//!   commands on many keys are atomic (`order`);
//! - a client with a local cache receives every invalidation (`tracking`);
//! - blocked workers pop each element of a queue once, in order (`workers`);
//! - transactions over untagged keys are applied atomically and once (`bank`);
//! - a client that was blocked through all faults is woken promptly (`sleepers`);
//! - a large set keeps its members while it is transferred in chunks (`members`);
//! - copies with the same version have the same content;
//! - within [`SETTLING_MAX`] after each episode, all nodes agree on one placement, every slot has
//!   one primary, and all its copies are in sync and equal (`world`);
//! - in the end, every verdict is true (`verdicts`);
//! - while all running nodes are connected, no slot has two primaries.
//!
//! With `acks_shortfall = "error"`, every acknowledgement stands for two copies. With `accept`, one
//! copy is enough once a quorum has struck the other.
//!
//! The remaining tests direct a cluster step by step (`stage`), on disks that can fail (`disk`).
//! `outages` checks the roster's promise in random stories and in the ordinary cases. Each
//! `scenario` guards one thing: `splits` covers what the stories cannot express about cuts,
//! `clusters` hosts of different clusters, `room` a full cache, and `flushes` power cuts after a
//! flush.
//!
//! A failing run prints its seed, which is enough to reproduce it:
//! ```text
//! CHICKADEE_SEED=17 cargo test --all-features --test sim
//! ```
//! `CHICKADEE_SEEDS=5000` or `=200..400` runs other seeds. `CHICKADEE_LOG=debug` shows the nodes'
//! logs, with simulated timestamps.

#![expect(clippy::panic, reason = "a violated invariant fails the test")]

mod ballast;
mod bank;
mod client;
mod clocks;
mod clusters;
mod databases;
mod deletions;
mod disk;
mod entropy;
mod expiry;
mod faults;
mod flushes;
mod history;
#[path = "../support/key_history.rs"]
mod key_history;
mod log;
mod members;
mod order;
mod outages;
#[path = "../support/pipeline.rs"]
mod pipeline;
mod pollers;
mod precedence;
mod reads;
mod room;
mod scale;
mod scenario;
mod sleepers;
mod splits;
mod stage;
mod stops;
mod stories;
mod subprocess;
mod tracking;
mod users;
mod verdicts;
mod workers;
mod world;

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use chickadee_cluster::fault_injection::Rule;
use faults::Kind;
use subprocess::WorldSpec;
use world::{Outcome, SETTLING_MAX};

/// With any one protocol rule disabled, at least one of this many seeds must fail.
const BROKEN_RULE_SEEDS: u64 = 50;

/// The seeds that are tried first for a disabled rule, where seed 0 does not notice it. An outdated
/// entry costs only time. `a_broken_rule_is_found` prints the current seeds.
const LAST_KNOWN_SEEDS: &[(Rule, u64)] = &[
    (Rule::Acks, 1),
    (Rule::DirtyBits, 7),
    (Rule::FailoverPings, 7),
    (Rule::Fence, 1),
    (Rule::FormerReplicaKeeps, 17),
    (Rule::Groups, 3),
    (Rule::HeldReads, 5),
    (Rule::InvalidateAfterGap, 13),
    (Rule::PartsFollowChanges, 1),
    (Rule::PrimaryRole, 2),
    (Rule::Receipts, 5),
    (Rule::RedirectBlocked, 1),
    (Rule::RepeatOnlyHarmless, 7),
    (Rule::StaleCommands, 1),
    (Rule::UnknownIsReported, 4),
    (Rule::WakeBlocked, 1),
];

/// The default number of seeds. The release gate, `.ci/release`, uses 200.
const SEEDS: u64 = 40;

/// Returns the seeds that the environment selects: one seed, a count, or a range.
fn seeds() -> Vec<u64> {
    seeds_or(SEEDS)
}

/// Returns the seeds that the environment selects, or else the first `count`.
fn seeds_or(count: u64) -> Vec<u64> {
    let variable = |name: &str| std::env::var(name).ok();
    let number = |text: &str| text.parse::<u64>().expect("seeds are numbers");
    if let Some(seed) = variable("CHICKADEE_SEED") {
        return vec![number(&seed)];
    }
    let many = variable("CHICKADEE_SEEDS").unwrap_or_else(|| count.to_string());
    let (first, end) = many.split_once("..").unwrap_or(("0", &many));
    (number(first)..number(end)).collect()
}

/// Runs all seeds in parallel, and reports the failures only at the end.
#[expect(clippy::print_stdout, reason = "outcomes are shown with --nocapture")]
fn run_all(seeds: &[u64]) -> Vec<Outcome> {
    let mut outcomes = in_parallel(seeds, |seed| {
        let outcome = WorldSpec::from_seed(*seed).run(true);
        if let Some(outcome) = &outcome {
            println!("{outcome}");
        }
        (*seed, outcome)
    });
    outcomes.sort_by_key(|(seed, _)| *seed);
    let failed: Vec<u64> =
        outcomes.iter().filter(|(_, outcome)| outcome.is_none()).map(|(seed, _)| *seed).collect();
    assert!(failed.is_empty(), "seeds {failed:?} failed: CHICKADEE_SEED repeats one");
    outcomes.into_iter().filter_map(|(_, outcome)| outcome).collect()
}

/// Applies `work` to each item, on one thread per processor. The results are in no particular
/// order.
fn in_parallel<T: Sync, R: Send>(all: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(Vec::new());
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                while let Some(one) = all.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = work(one);
                    results.lock().expect("no worker panics").push(result);
                }
            });
        }
    });
    results.into_inner().expect("no worker panics")
}

#[test]
fn no_acknowledged_write_is_lost_and_copies_become_equal() {
    let seeds = seeds();
    let outcomes = run_all(&seeds);
    assert_eq!(outcomes.len(), seeds.len(), "every seed ran to its end");
    for outcome in &outcomes {
        assert!(outcome.counts.acknowledged > 200, "{outcome}: hardly anything was written");
    }
    if outcomes.len() < 10 {
        return;
    }
    let had = |wanted: fn(Kind) -> bool| {
        outcomes.iter().flat_map(|outcome| &outcome.faults).any(|fault| wanted(fault.kind))
    };
    assert!(had(|kind| kind == Kind::Crash), "nodes crashed");
    assert!(had(|kind| kind == Kind::Restart), "nodes were started again");
    assert!(had(|kind| matches!(kind, Kind::Cut | Kind::OneWay { .. })), "nodes were cut off");
    assert!(had(|kind| kind == Kind::Join), "nodes joined");
    assert!(had(|kind| matches!(kind, Kind::Stall | Kind::Lag)), "nodes stalled");
    assert!(outcomes.iter().any(|outcome| outcome.fences > 0), "nodes were fenced");
    assert!(outcomes.iter().any(|outcome| outcome.taken_over > 0), "there were failovers");
    assert!(outcomes.iter().any(|outcome| outcome.synced > 0), "slots were synced");
    assert!(outcomes.iter().any(|it| it.paths.has_forwarded), "transactions were forwarded");
    assert!(outcomes.iter().any(|it| it.paths.has_abridged), "batches were abridged");
    assert!(outcomes.iter().all(|outcome| outcome.slowest < SETTLING_MAX));
}

/// Tests the simulation itself: each protocol rule is disabled in turn, and some seed must fail. A
/// rule that few random worlds depend on gets a fixed script that depends on it.
#[test]
#[ignore = "slow: the release gate runs it"]
fn a_broken_rule_is_found() {
    // The rules of transactions have scenarios of their own, in `cluster::transaction::tests`.
    // `splits` has that of `HighestTerm`, and `outages::rules` those of the roster.
    let mut rules = [&Rule::ALL[..], &[Rule::Receipts]].concat();
    rules.retain(|rule| *rule != Rule::HighestTerm);
    let results = in_parallel(&rules, |rule| {
        let spec = |seed| {
            let spec = WorldSpec::from_seed(seed).without(*rule);
            match rule {
                Rule::Fence | Rule::InvalidateAfterGap => spec.with_script(stories::cuts()),
                Rule::StaleCommands => spec.with_script(stories::stalls()),
                Rule::Acks => spec.with_script(stories::isolated_crashes()),
                Rule::FormerReplicaKeeps => spec.with_script(stories::leave_and_crash()),
                Rule::Groups => spec.with_script(stories::crashes_with_pairs()),
                Rule::Receipts => spec.with_script(stories::crashes_of_others()),
                Rule::SyncIsVerified => spec.with_script(stories::stops_with_deletions()),
                Rule::ReadLeases => spec.with_script(stories::crashes_with_readers()),
                Rule::HeldReads => spec.with_script(stories::moves_with_readers()),
                Rule::QuorumLease => spec.with_script(stories::cuts_with_pipelines()),
                Rule::Reservations | Rule::ReservationsSurvive | Rule::YoungReads => {
                    spec.with_script(stories::crashes_with_pipelines())
                }
                Rule::NodeClock => spec.with_script(stories::wrong_clocks()),
                Rule::PartsFollowChanges | Rule::RedirectBlocked => {
                    spec.with_script(stories::crashes_and_join())
                }
                Rule::Custody => spec.with_script(stops::scale_down()),
                _ => spec,
            }
        };
        let mut seeds: Vec<u64> = (0..BROKEN_RULE_SEEDS).collect();
        seeds.sort_by_key(|seed| !LAST_KNOWN_SEEDS.contains(&(*rule, *seed)));
        (*rule, seeds.into_iter().find(|seed| spec(*seed).run(false).is_none()))
    });
    println!("the seed that noticed each broken rule: {results:?}");
    let missed: Vec<Rule> =
        results.iter().filter(|(_, seed)| seed.is_none()).map(|(rule, _)| *rule).collect();
    assert!(missed.is_empty(), "no seed noticed that {missed:?} were broken; others: {results:?}");
}

#[test]
fn a_seed_repeats_itself() {
    let outcomes = run_all(&[1, 1, 2]);
    let [once, again, other] = &outcomes[..] else { panic!("three runs") };
    assert_eq!(once.history, again.history, "the same seed gives the same history");
    assert_ne!(once.history, other.history, "another seed gives another history");
}
