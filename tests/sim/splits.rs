//! Scenarios of network splits, and of the disasters that look the same to a survivor.

use std::thread;
use std::time::Duration;

use chickadee_base::types::{ByteSize, Db, SLOTS};
use chickadee_cluster::fault_injection::{Rule, break_rule};
use chickadee_system::config::{Config, MemoryPolicy, MinorityPolicy};

use super::stage::Stage;
use super::{entropy, in_parallel, log, seeds};

/// The number of keys with each prefix, which is enough for every replica set of five nodes.
const KEYS: usize = 60;
/// The scenarios run with one in this many seeds.
const EVERY: usize = 40;

pub(crate) const fn defaults(_: &mut Config) {}

pub(crate) const fn short_grace(config: &mut Config) {
    config.cluster.ring_grace = Duration::from_secs(2);
    config.cluster.tombstone_grace = Duration::from_secs(1);
}

pub(crate) const fn short_wait(config: &mut Config) {
    config.cluster.restart_wait = Duration::from_secs(8);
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

    /// Checks that `read` returns `value` for each key whose write was acknowledged.
    #[track_caller]
    pub(crate) fn expect_kept(&mut self, writes: &[String], read: &str, value: &str) {
        assert!(writes.iter().any(|reply| reply == "OK"), "no write was acknowledged: {writes:?}");
        for (written, found) in writes.iter().zip(self.each(0, read)) {
            assert!(written != "OK" || found == value, "{read} is {found}, not {value}");
        }
    }

    #[track_caller]
    pub(crate) fn expect_verdict(&self, part: &str) {
        let verdicts = self.verdicts();
        assert!(verdicts.iter().all(|it| it.contains(part)), "{verdicts:?}");
    }

    pub(crate) fn await_takeover(&mut self, side: &[usize]) {
        self.run_until("a side has all slots", |stage| {
            side.iter().all(|node| stage.node(*node).view().placement.members().len() == side.len())
                && side.iter().map(|node| stage.node(*node).primary_slots().len()).sum::<usize>()
                    == usize::from(SLOTS)
        });
        // A replica may still know a term of a slot that has started empty.
        self.run_for(Duration::from_secs(2));
    }
}

fn short_outage(seed: u64) {
    let mut stage = Stage::start(seed, 3, defaults);
    stage.cut_off(&[2]);
    let locks = (0..KEYS)
        .flat_map(|key| ["lock", "free"].map(|name| format!("SET {name}{key} minority NX")));
    assert!(stage.run(2, locks.collect()).iter().all(|reply| reply.starts_with('-')));
    stage.expect(0, "SET lock# majority NX", "OK");
    stage.heal();
    stage.settle();
    stage.expect(2, "GET lock#", "majority");
    stage.expect(2, "GET free#", "nil");
    assert_eq!([0, 1].map(|node| stage.node(node).tallies().fences), [0, 0]);
}

fn writes_that_change_nothing(seed: u64) {
    for command in ["SADD set# member", "EVAL redis.call('setnx',KEYS[1],1) 1 lock#"] {
        let mut stage = Stage::start(seed, 3, defaults);
        let twice = |first: usize| {
            (first..first + 2 * KEYS)
                .map(|at| command.replace('#', &(at / 2).to_string()))
                .collect()
        };
        assert!(stage.run(2, twice(2 * KEYS)).iter().all(|reply| !reply.starts_with('-')));
        stage.cut_off(&[2]);
        let replies = stage.run(2, twice(0));
        assert!(replies.iter().all(|reply| reply.starts_with('-')), "{command}: {replies:?}");
    }
}

fn refusing_minority(seed: u64) {
    let mut stage = Stage::start(seed, 5, |config| {
        short_grace(config);
        config.cluster.minority = MinorityPolicy::Refuse;
    });
    stage.expect(0, "SET key# old", "OK");
    stage.cut_off(&[3, 4]);
    stage.await_takeover(&[0, 1, 2]);
    stage.expect(0, "SET key# new", "OK");
    stage.run_for(Duration::from_secs(15));
    assert!(stage.node(4).primary_slots().is_empty());
    assert_eq!(stage.node(4).view().placement.members().len(), 5);
    stage.heal();
    stage.settle();
    stage.expect(4, "GET key#", "new");
    assert!(
        stage.verdicts()[0].contains("were lost"),
        "some slots had both copies in the minority"
    );
}

fn two_of_three_copies_in_the_minority(seed: u64) {
    let mut stage = Stage::start(seed, 5, |config| config.cluster.replicas = 3);
    stage.expect(0, "SET key# old", "OK");
    stage.cut_off(&[3, 4]);
    stage.expect(4, "SET key# new", "-");
    stage.expect(0, "GET key#", "old");
}

fn outages_in_a_row(seed: u64) {
    let mut stage = Stage::start(seed, 3, defaults);
    stage.expect(0, "SET key# old", "OK");
    stage.cut_off(&[2]);
    stage.expect(0, "SET key# new", "OK");
    stage.heal();
    stage.cut_off(&[1]);
    stage.run_for(Duration::from_secs(2));
    assert!(stage.each(0, "GET key#").iter().all(|reply| reply != "old"));
    stage.heal();
    stage.settle();
    stage.expect(2, "GET key#", "new");
}

fn serving_minority(seed: u64) {
    let mut stage = Stage::start(seed, 3, short_grace);
    for key in ["session", "price", "page", "stock", "lock", "idle"] {
        stage.expect(0, &format!("SET {key}# old"), "OK");
    }
    stage.cut_off(&[2]);
    stage.run_until("n2 notices the split", |stage| stage.node(2).primary_slots().is_empty());
    stage.expect(0, "SET price# majority", "OK");
    stage.await_takeover(&[2]);
    for command in [
        "EXPIRE session# 900",
        "SET session# minority XX",
        "SET price# minority",
        "DEL page#",
        "SET stock# minority",
        "EVAL redis.call('set',KEYS[1],1,'nx') 1 lock#",
        "APPEND idle# !",
    ] {
        assert!(stage.each(2, command).iter().all(|reply| !reply.starts_with('-')), "{command}");
    }
    stage.expect(0, "DEL session#", "1");
    stage.run_for(Duration::from_secs(15));
    stage.heal();
    stage.settle();
    for (key, value) in [
        ("session", "nil"),
        ("price", "majority"),
        ("page", "nil"),
        ("stock", "minority"),
        ("lock", "old"),
    ] {
        stage.expect(2, &format!("GET {key}#"), value);
    }
    stage.expect(2, "STRLEN idle#", "3");
    stage.expect_verdict("writes were dropped");
    assert_eq!([0, 1].map(|node| stage.node(node).tallies().fences), [0, 0]);
}

fn serving_minority_of_two(seed: u64) {
    let mut stage = Stage::start(seed, 5, defaults);
    stage.expect(0, "SET idle# old", "OK");
    stage.cut_off(&[3, 4]);
    stage.run_for(Duration::from_secs(22));
    let of_minority = stage.each(4, "SET own# minority");
    stage.each(4, "SET shared# minority");
    let of_majority = stage.each(0, "SET shared# majority");
    stage.heal();
    stage.settle();
    stage.expect(4, "GET idle#", "old");
    stage.expect_kept(&of_minority, "GET own#", "minority");
    stage.expect_kept(&of_majority, "GET shared#", "majority");
}

fn minority_that_restarts_or_grows(seed: u64) {
    for restarts in [true, false] {
        let mut stage = Stage::start(seed, 3, short_grace);
        stage.expect(1, "SET idle# old", "OK");
        let side: &[usize] = if restarts { &[0] } else { &[0, 3] };
        stage.cut_off(&[0]);
        stage.await_takeover(&[0]);
        stage.expect(1, "SET key# majority", "OK");
        if restarts {
            stage.crash(0);
            stage.restart(0);
        } else {
            stage.add_node();
            stage.heal();
            stage.cut_off(side);
        }
        stage.run_for(Duration::from_secs(12));
        stage.await_takeover(side);

        stage.expect(0, "SET key# minority", "OK");
        stage.heal();
        stage.settle();
        stage.expect(0, "GET key#", "majority");
        stage.expect(0, "GET idle#", "old");
        assert!(stage.verdicts().iter().all(|it| !it.contains("lost")), "{:?}", stage.verdicts());
    }
}

fn flush_of_a_minority(seed: u64, restarts: bool) {
    let mut stage = Stage::start(seed, 3, short_grace);
    stage.expect(1, "MSET idle{#} old key{#} old", "OK");
    stage.cut_off(&[0]);
    if restarts {
        stage.crash(0);
        stage.restart(0);
    }
    stage.run_for(Duration::from_secs(15));
    stage.await_takeover(&[0]);
    stage.expect(1, "SET key{#} majority", "OK");
    assert_eq!(stage.run(0, vec!["FLUSHALL".into()]), ["OK"]);
    stage.expect(0, "SET own{#} minority", "OK");
    stage.heal();
    stage.settle();
    stage.run_for(Duration::from_secs(10));
    stage.expect(1, "GET idle{#}", "nil");
    stage.expect(1, "GET key{#}", "majority");
    stage.expect(1, "GET own{#}", "minority");
}

/// Starts three nodes, and lets n0 serve alone: it deletes `page#`, and sets `stock#` and `price#`.
fn with_provisional_writes(seed: u64) -> Stage {
    let mut stage = Stage::start(seed, 3, |config| {
        config.cluster.ring_grace = Duration::from_secs(2);
        config.cluster.restart_wait = Duration::from_secs(5);
    });
    stage.expect(2, "MSET page{#} old stock{#} old price{#} old", "OK");
    stage.cut_off(&[0]);
    stage.await_takeover(&[0]);
    assert!(stage.each(0, "DEL page{#}").iter().all(|reply| !reply.starts_with('-')));
    stage.expect(0, "MSET stock{#} minority price{#} minority", "OK");
    stage.expect(2, "SET price{#} majority", "OK");
    stage
}

fn minority_that_stops_in_order(seed: u64) {
    for restarts_apart in 0..3 {
        let mut stage = with_provisional_writes(seed);
        stage.stop(0);
        for _ in 0..restarts_apart {
            stage.restart(0);
            stage.run_for(Duration::from_secs(8));
            stage.await_takeover(&[0]);
            stage.stop(0);
        }
        stage.restart(0);
        if restarts_apart == 2 {
            stage.run_for(Duration::from_secs(8));
            stage.await_takeover(&[0]);
        }
        stage.heal();
        stage.settle();
        stage.expect(2, "GET page{#}", "nil");
        stage.expect(2, "GET stock{#}", "minority");
        stage.expect(2, "GET price{#}", "majority");
    }
}

fn minority_that_crashes(seed: u64) {
    let mut stage = with_provisional_writes(seed);
    stage.run_for(Duration::from_secs(2));
    stage.crash(0);
    stage.heal();
    stage.restart(0);
    stage.settle();
    stage.expect(0, "GET price{#}", "majority");
    stage.expect_verdict("180 writes were dropped");
}

fn saved_snapshot_of_a_minority(seed: u64) {
    let mut stage = with_provisional_writes(seed);
    assert_eq!(stage.run(0, vec!["SAVE".into()]), ["OK"]);
    stage.heal();
    stage.settle();
    stage.crash(0);
    stage.restart(0);
    stage.settle();
    stage.expect(0, "GET price{#}", "majority");
}

const fn small_list(config: &mut Config) {
    short_grace(config);
    config.memory.limit = ByteSize(64 << 20);
}

impl Stage {
    /// Deletes more keys than a `small_list` holds.
    fn overfill_list(&mut self, node: usize) {
        let long_key = "k".repeat(40_000);
        for batch in 0..2 {
            assert_eq!(self.each(node, &format!("DEL {long_key}{batch}#")), ["0"; KEYS]);
        }
    }
}

fn full_list_after_a_restart(seed: u64) {
    let mut stage = Stage::start(seed, 3, small_list);
    stage.cut_off(&[0]);
    stage.crash(0);
    stage.restart(0);
    stage.run_for(Duration::from_secs(15));
    stage.await_takeover(&[0]);
    stage.overfill_list(0);
    stage.expect(1, "SET key# majority", "OK");
    stage.heal();
    stage.settle();
    stage.expect_verdict("writes were dropped");
}

fn full_list_in_a_half(seed: u64) {
    let mut stage = Stage::start(seed, 2, small_list);
    stage.expect(0, "MSET page{#} old key{#} old idle{#} old", "OK");
    stage.cut_off(&[1]);
    stage.await_takeover(&[1]);
    stage.expect(1, "DEL page{#}", "1");
    stage.overfill_list(1);
    stage.add_node();
    stage.cut_off(&[1]);
    stage.run_for(Duration::from_secs(30));
    stage.expect(0, "SET key{#} majority", "OK");
    stage.heal();
    stage.settle();
    stage.run_for(Duration::from_secs(10));
    stage.expect(0, "GET page{#}", "nil");
    stage.expect(0, "GET idle{#}", "old");
    stage.expect(0, "GET key{#}", "majority");
    stage.expect_verdict("writes were dropped");
}

fn full_list_in_a_half_that_evicts_nothing(seed: u64) {
    let mut stage = Stage::start(seed, 2, |config| {
        small_list(config);
        config.memory.policy = MemoryPolicy::Refuse;
    });
    stage.crash(0);
    stage.await_takeover(&[1]);
    stage.overfill_list(1);
    stage.expect(1, "SET key# new", "OK");
}

/// With three copies, the replica that takes over may lack a write that the other one has
/// acknowledged.
fn failover_to_a_lagging_replica(seed: u64) {
    let mut stage = Stage::start(seed, 3, |config| config.cluster.replicas = 3);
    let primary = stage.node(0);
    let slots = primary.primary_slots();
    let slot_of = |key: &String| primary.store().place(Db::default(), key.as_bytes()).slot();
    let keys = (0..KEYS).map(|key| format!("key{key}")).filter(|key| slots.contains(slot_of(key)));
    let increments: Vec<String> = keys.map(|key| format!("INCR {key}")).collect();
    stage.cut_link(0, 1);
    assert!(stage.run(0, increments.clone()).iter().all(|reply| reply == "1"));
    stage.crash(0);
    let replies = stage.run(1, increments);
    // A replica that has to catch up cannot tell whether a write in flight has run.
    assert!(replies.iter().all(|it| it == "2" || it.contains("outcome unknown")), "{replies:?}");
    assert!(replies.iter().any(|it| it == "2"), "{replies:?}");
}

fn outage_of_the_whole_network(seed: u64) {
    let mut stage = Stage::start(seed, 5, short_grace);
    stage.expect(0, "MSET idle# old key# old", "OK");
    (0..5).for_each(|node| stage.cut_off(&[node]));
    (0..5).for_each(|node| stage.await_takeover(&[node]));
    stage.expect(4, "SET key# new", "OK");
    stage.heal();
    stage.settle();
    stage.expect(0, "GET idle#", "old");
    stage.expect(0, "GET key#", "new");
    stage.expect_verdict("All well");
}

fn disaster(seed: u64) {
    let mut stage = Stage::start(seed, 3, small_list);
    (0..2).for_each(|node| stage.crash(node));
    stage.await_takeover(&[2]);
    stage.expect(2, "INCR counter#", "1");
    let long_key = "k".repeat(40_000);
    let replies = [0, 1].map(|batch| stage.each(2, &format!("SET {long_key}{batch}# value")));
    assert!(replies.iter().flatten().all(|reply| reply == "OK"), "{replies:?}");
    (0..2).for_each(|node| stage.restart(node));
    stage.settle();
    stage.expect(0, "INCR counter#", "2");
    stage.expect_kept(&replies[1], &format!("GET {long_key}1#"), "value");
}

/// Runs a scenario on a new thread with seeded entropy. Returns the message of its panic, if any.
pub(crate) fn failure_of(name: String, seed: u64, run: impl FnOnce() + Send) -> Option<String> {
    let panic = thread::scope(|scope| {
        let thread = thread::Builder::new().name(name).spawn_scoped(scope, || {
            entropy::seed(seed);
            run();
        });
        thread.expect("a thread starts").join().err()
    })?;
    let literal = panic.downcast_ref::<&str>().copied().unwrap_or("a panic without a message");
    Some(panic.downcast_ref::<String>().map_or(literal, String::as_str).to_owned())
}

pub(crate) fn holds(scenario: fn(u64), seed: u64, broken: Option<Rule>) -> bool {
    let run = || {
        break_rule(broken);
        scenario(seed);
    };
    failure_of(format!("seed {seed}"), seed, run).is_none()
}

pub(crate) fn check(scenario: fn(u64)) {
    log::start();
    let failed: Vec<u64> =
        seeds().into_iter().step_by(EVERY).filter(|seed| !holds(scenario, *seed, None)).collect();
    assert!(failed.is_empty(), "seeds {failed:?} failed");
}

#[test]
fn a_cut_off_node_grants_no_lock_and_fences_nobody() {
    check(short_outage);
}

#[test]
fn no_write_is_acknowledged_because_an_unacknowledged_one_did_its_work() {
    check(writes_that_change_nothing);
}

#[test]
fn a_refusing_minority_takes_no_role_and_removes_no_member() {
    check(refusing_minority);
}

#[test]
fn a_quorum_of_copies_in_a_minority_acknowledges_nothing() {
    check(two_of_three_copies_in_the_minority);
}

#[test]
fn a_copy_that_has_missed_writes_is_not_served() {
    check(outages_in_a_row);
}

#[test]
fn the_majority_wins_and_gets_the_unconditional_writes() {
    check(serving_minority);
}

#[test]
fn slots_that_only_the_minority_has_survive_its_defeat() {
    check(serving_minority_of_two);
}

#[test]
fn a_minority_loses_after_a_restart_or_a_join_too() {
    check(minority_that_restarts_or_grows);
}

#[test]
fn a_flush_of_the_loser_removes_only_the_keys_from_before_the_split() {
    check(|seed| flush_of_a_minority(seed, false));
    check(|seed| flush_of_a_minority(seed, true));
}

#[test]
fn provisional_writes_are_carried_over_after_orderly_restarts() {
    check(minority_that_stops_in_order);
}

#[test]
fn provisional_writes_that_a_crash_has_lost_are_reported() {
    check(minority_that_crashes);
}

#[test]
fn a_snapshot_with_provisional_writes_undoes_nothing_later() {
    check(saved_snapshot_of_a_minority);
}

#[test]
fn a_write_beyond_the_full_list_is_accepted_and_reported_if_its_side_loses() {
    check(full_list_after_a_restart);
    check(full_list_in_a_half);
    check(full_list_in_a_half_that_evicts_nothing);
}

#[test]
fn a_new_primary_has_the_writes_that_only_another_replica_got() {
    check(failover_to_a_lagging_replica);
}

#[test]
fn a_split_without_a_majority_loses_no_slot() {
    check(outage_of_the_whole_network);
}

#[test]
fn the_work_of_a_survivor_stays_when_the_others_restart() {
    check(disaster);
}

#[test]
#[ignore = "slow: the release gate runs it"]
fn a_broken_rule_is_found() {
    let missed = in_parallel(&[&Rule::OF_SPLITS[..], &[Rule::HighestTerm]].concat(), |rule| {
        let scenario = match rule {
            Rule::WitnessedAcks => short_outage,
            Rule::HighestTerm => failover_to_a_lagging_replica,
            Rule::MinorityWaits => refusing_minority,
            Rule::MinorityOfCopies => two_of_three_copies_in_the_minority,
            Rule::MissedWritesAreAwaited | Rule::Exclusions => outages_in_a_row,
            _ => serving_minority,
        };
        (0..4).all(|seed| holds(scenario, seed, Some(*rule))).then_some(*rule)
    });
    assert!(missed.iter().all(Option::is_none), "not noticed: {missed:?}");
}
