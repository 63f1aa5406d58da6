//! Scenarios of network splits that the stories of `outages` cannot express.

use std::time::Duration;

use chickadee_base::ring::slot_of;
use chickadee_cluster::fault_injection::Rule;

use super::scenario::{KEYS, check, defaults, holds, short_grace};
use super::stage::Stage;

#[test]
fn a_cut_off_node_grants_no_lock_and_fences_nobody() {
    check(|seed| {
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
    });
}

#[test]
fn no_write_is_acknowledged_because_an_unacknowledged_one_did_its_work() {
    check(|seed| {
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
    });
}

#[test]
fn a_quorum_of_copies_in_a_minority_acknowledges_nothing() {
    check(|seed| {
        let mut stage = Stage::start(seed, 5, |config| config.cluster.replicas = 3);
        stage.expect(0, "SET key# old", "OK");
        stage.cut_off(&[3, 4]);
        stage.expect(4, "SET key# new", "-");
        stage.expect(0, "GET key#", "old");
    });
}

#[test]
fn a_minority_takes_no_role_and_removes_no_member() {
    check(|seed| {
        let mut stage = Stage::start(seed, 5, short_grace);
        stage.expect(0, "SET key# old", "OK");
        stage.cut_off(&[3, 4]);
        stage.await_roles(&[0, 1, 2]);
        stage.expect(0, "SET key# new", "OK");
        stage.run_for(Duration::from_secs(15));
        assert!(stage.node(4).primary_slots().is_empty());
        assert_eq!(stage.node(4).view().placement.members().len(), 5);
        stage.heal();
        stage.settle();
        stage.expect(4, "GET key#", "new");
        assert!(stage.verdicts()[0].contains("were lost"), "some slots had both copies there");
    });
}

#[test]
fn the_quorum_wins_a_split_of_any_length() {
    check(|seed| {
        for hours in [23, 25, 100] {
            let mut stage = Stage::start(seed, 3, short_grace);
            stage.expect(0, "MSET page{#} old session{#} old", "OK");
            stage.cut_off(&[2]);
            stage.await_roles(&[0, 1]);
            stage.expect(0, "SET page{#} new && DEL session{#}", "1");
            stage.skip(Duration::from_hours(hours));
            stage.run_for(Duration::from_secs(20));
            stage.expect(2, "GET page{#}", "-CLUSTERDOWN");
            stage.heal();
            stage.run_within(Duration::from_mins(3), "the sides meet", |stage| {
                (0..3).all(|node| stage.node(node).view().placement.members().len() == 3)
            });
            stage.settle();
            stage.expect(2, "GET page{#}", "new");
            stage.expect(2, "GET session{#}", "nil");
        }
    });
}

#[test]
fn a_majority_drops_a_dead_member_a_day_later_without_a_further_change() {
    check(|seed| {
        let mut stage = Stage::start(seed, 3, short_grace);
        stage.crash(2);
        stage.await_roles(&[0, 1]);
        stage.skip(Duration::from_hours(24) - Duration::from_mins(2));
        stage.run_for(Duration::from_mins(1));
        let members = |stage: &Stage| stage.node(0).view().table.members.len();
        assert_eq!(members(&stage), 3);
        stage.run_within(Duration::from_mins(2), "n2 is dropped", |stage| members(stage) == 2);
    });
}

/// Starts three nodes with three copies, and cuts the link between n0 and n1. Returns an `INCR` for
/// each key of which n0 is the primary.
fn with_lagging_replica(seed: u64) -> (Stage, Vec<String>) {
    let stage = Stage::start(seed, 3, |config| config.cluster.replicas = 3);
    let slots = stage.node(0).primary_slots();
    let keys = (0..KEYS).map(|key| format!("key{key}"));
    let keys = keys.filter(|key| slots.contains(slot_of(key.as_bytes())));
    let commands = keys.map(|key| format!("INCR {key}")).collect();
    stage.cut_link(0, 1);
    (stage, commands)
}

#[test]
fn a_replica_behind_a_broken_link_takes_over_with_every_acknowledged_write() {
    check(|seed| {
        let (mut stage, increments) = with_lagging_replica(seed);
        assert!(stage.run(0, increments.clone()).iter().all(|reply| reply == "1"));
        stage.crash(0);
        let replies = stage.run(1, increments);
        // A replica that has to catch up cannot tell whether a write in flight has run.
        assert!(
            replies.iter().all(|it| it == "2" || it.contains("outcome unknown")),
            "{replies:?}"
        );
        assert!(replies.iter().any(|it| it == "2"), "{replies:?}");
    });
}

/// The primary crashes while its writes have reached only n2, where a client could read them.
fn failover_with_writes_in_flight(seed: u64) {
    let (mut stage, increments) = with_lagging_replica(seed);
    stage.send(0, &increments);
    stage.run_for(Duration::from_millis(40));
    stage.crash(0);
    stage.run_until("the others take over", |stage| stage.serves_all(&[1, 2]));
    let values = stage.run(1, increments.iter().map(|it| it.replace("INCR", "GET")).collect());
    assert!(values.iter().all(|value| value == "1"), "{values:?}");
}

#[test]
fn a_new_primary_has_the_writes_that_only_another_replica_got() {
    check(failover_with_writes_in_flight);
}

#[test]
#[ignore = "slow: the release gate runs it"]
fn a_broken_rule_is_found() {
    assert!(!holds(failover_with_writes_in_flight, 0, Some(Rule::HighestTerm)));
}
