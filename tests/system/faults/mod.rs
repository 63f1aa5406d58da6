//! Real processes under load, while nodes are killed, stalled, restarted, added, removed or cut
//! off.
//!
//! Each scenario (`scenario`) has three nodes with two copies of each slot. Eight clients write
//! about 2,000 commands a second and two read, spread over all nodes (`load`, `connection`). Each
//! writer records the outcomes of its commands (`history`). In the end every key is read at every
//! node. No acknowledged write may be missing, no deleted key may be back, counters must have
//! possible values, and no two clients may succeed with `SET NX` on the same key (`findings`).
//! Every node's verdict must then be true.
//! Latencies are printed but not checked (`figures`). `proof` tests the checker itself.
//!
//! The scenarios take minutes, so they are ignored by default:
//! ```text
//! cargo test --release --features slow-tests --test system faults -- --ignored --nocapture
//! ```
//! - `CHICKADEE_ROUNDS`: how many times a node is killed, restarted or stalled.
//! - `CHICKADEE_SECONDS`: how long a node is stalled or loses datagrams.
//! - `CHICKADEE_LOGS`: a folder for the nodes' logs of a failed scenario.

mod connection;
mod figures;
mod findings;
mod history;
#[path = "../../support/key_history.rs"]
mod key_history;
mod load;
mod once;
mod proof;
mod scenario;

use std::time::Duration;

use load::sleep;
use scenario::{NODES, Scenario, env_number};

use crate::support::{namespace, now, wait_for};

/// How long a killed node is down. It is less than the ring's grace period.
const DOWN: Duration = Duration::from_secs(3);
/// The number of keys that are written before a rolling restart.
const LOADED: usize = 300_000;
/// All nodes of a cluster of three.
const ALL: [usize; NODES] = [0, 1, 2];

/// Returns the node to kill, restart or stall in each of `rounds` repetitions of a fault.
/// `CHICKADEE_ROUNDS` overrides `rounds`.
fn victims(rounds: usize) -> impl Iterator<Item = usize> {
    let rounds = env_number("CHICKADEE_ROUNDS", rounds as u64);
    ALL.into_iter().cycle().take(usize::try_from(rounds).expect("a small number"))
}

#[test]
#[ignore = "takes a minute or more"]
fn kills_lose_no_acknowledged_write_where_shortfall_is_accepted() {
    kill_in_turn("accept");
}

#[test]
#[ignore = "takes a minute or more"]
fn kills_lose_no_acknowledged_write_where_shortfall_is_an_error() {
    kill_in_turn("error");
}

#[test]
fn a_crash_of_two_nodes_is_a_loss_at_every_node() {
    let mut scenario = Scenario::new("kill -9 of two nodes at once", "accept");
    scenario.preload(100);
    scenario.wait_for_two_copies();
    for victim in [1, 2] {
        scenario.cluster.nodes[victim].kill();
    }
    for victim in [1, 2] {
        scenario.cluster.nodes[victim].start();
    }
    scenario.settle(&ALL);
    scenario.expect_verdict(&ALL, "of the keys were lost");
    for node in &scenario.cluster.nodes {
        wait_for("the metric has the loss", || {
            (node.metric("chickadee_slots_lost", "") > 0.0).then_some(())
        });
    }
}

#[test]
fn two_hosts_that_are_replaced_with_empty_disks_are_a_loss() {
    let mut scenario = Scenario::new("two hosts replaced at once", "accept");
    scenario.preload(100);
    scenario.wait_for_two_copies();
    for victim in [1, 2] {
        scenario.cluster.nodes[victim].kill();
    }
    let [first, second] = ["node.name=n1", "node.name=n2"].map(|it| scenario.cluster.add(&[it]));
    scenario.cluster.wait_agreed(&[0, first, second], 3);
    // The survivor had no quorum, so it cannot vouch for its own copies either.
    let reports = ["of the keys were lost", "of the keys may have been lost"];
    for node in [0, first, second] {
        wait_for("the verdict has both losses", || {
            let said = scenario.cluster.nodes[node].status()?["verdict"]["said"].to_string();
            reports.iter().all(|report| said.contains(report)).then_some(())
        });
    }
}

/// Kills each node in turn, and restarts it after a moment with the same node id but an empty
/// store.
fn kill_in_turn(shortfall: &str) {
    let mut scenario = Scenario::new("kill -9 of each node in turn", shortfall);
    scenario.start_load();
    for victim in victims(2 * NODES) {
        scenario.run_healthy(&ALL);
        scenario.fault();
        scenario.cluster.nodes[victim].kill();
        sleep(DOWN);
        scenario.cluster.nodes[victim].start();
        scenario.settle(&ALL);
    }
    scenario.run_healthy(&ALL);
    scenario.finish(&ALL);
}

#[test]
#[ignore = "takes a minute or more"]
fn restarts_in_turn_cost_nothing_where_shortfall_is_accepted() {
    restart_in_turn("accept");
}

#[test]
#[ignore = "takes a minute or more"]
fn restarts_in_turn_cost_nothing_where_shortfall_is_an_error() {
    restart_in_turn("error");
}

/// Stops each node gracefully in turn and restarts it, with a large data set.
fn restart_in_turn(shortfall: &str) {
    let mut scenario = Scenario::new("restart of each node in turn", shortfall);
    let bytes = scenario.preload(LOADED);
    let of_a_node = bytes * 2 / NODES;
    scenario.start_load();
    for number in victims(NODES) {
        scenario.run_healthy(&ALL);
        let before: Vec<f64> = ALL.iter().map(|node| scenario.received(*node)).collect();
        scenario.fault();
        let code = scenario.cluster.nodes[number].terminate();
        assert_eq!(code, Some(0), "node {number} stops gracefully");
        let stopped = scenario.since_fault();
        scenario.cluster.nodes[number].start();
        scenario.settle(&ALL);
        // The restarted node's counters started again from zero.
        let after = ALL.iter().map(|node| scenario.received(*node));
        let moved: f64 = after
            .zip(before)
            .enumerate()
            .map(|(node, (after, before))| if node == number { after } else { after - before })
            .sum();
        #[expect(clippy::cast_precision_loss, reason = "the share is only printed")]
        let share = moved / of_a_node as f64 * 100.0;
        scenario.add_note(&format!(
            "restart of node {number}: stopped after {} ms, {moved} bytes moved, {share:.3} % of the \
             {of_a_node} bytes of its data",
            figures::ms(stopped)
        ));
    }
    scenario.run_healthy(&ALL);
    scenario.finish(&ALL);
}

#[test]
#[ignore = "takes a minute or more"]
fn joining_and_leaving_cost_nothing_where_shortfall_is_accepted() {
    join_and_leave("accept");
}

#[test]
#[ignore = "takes a minute or more"]
fn joining_and_leaving_cost_nothing_where_shortfall_is_an_error() {
    join_and_leave("error");
}

/// Lets a fourth node join. Then one of the first three leaves, and then the fourth.
fn join_and_leave(shortfall: &str) {
    let mut scenario = Scenario::new("a fourth node joins, two leave", shortfall);
    scenario.start_load();
    scenario.run_healthy(&ALL);
    scenario.fault();
    let joiner = scenario.add();
    scenario.settle(&[0, 1, 2, joiner]);
    scenario.run_healthy(&[0, 1, 2, joiner]);
    for (leaver, rest) in [(1, &[0, 2, joiner][..]), (joiner, &[0, 2])] {
        scenario.fault();
        let node = &mut scenario.cluster.nodes[leaver];
        let left = node.cli(&["leave"]);
        assert!(left.status.success(), "{}", String::from_utf8_lossy(&left.stderr));
        assert_eq!(node.wait_exit(), Some(0), "a leaving node exits successfully");
        scenario.settle(rest);
        scenario.run_healthy(rest);
    }
    scenario.finish(&[0, 2]);
}

#[test]
#[ignore = "takes a minute or more"]
fn a_resumed_node_runs_no_old_command_where_shortfall_is_accepted() {
    stop_and_continue("accept");
}

#[test]
#[ignore = "takes a minute or more"]
fn a_resumed_node_runs_no_old_command_where_shortfall_is_an_error() {
    stop_and_continue("error");
}

/// Suspends and resumes each node in turn. Clients reconnect to it while it is suspended.
fn stop_and_continue(shortfall: &str) {
    let mut scenario = Scenario::new("each node in turn is stalled", shortfall);
    scenario.start_load();
    let part = Duration::from_secs(env_number("CHICKADEE_SECONDS", 12)) / 3;
    for stopped in victims(NODES) {
        scenario.run_healthy(&ALL);
        scenario.fault();
        scenario.cluster.nodes[stopped].signal("STOP");
        sleep(part);
        // The commands of reconnected clients now wait in the suspended node's sockets until it
        // resumes.
        for _ in 0..2 {
            scenario.spread(&ALL);
            sleep(part);
        }
        scenario.fault();
        scenario.spread(&ALL);
        scenario.cluster.nodes[stopped].signal("CONT");
        scenario.settle(&ALL);
    }
    scenario.run_healthy(&ALL);
    scenario.finish(&ALL);
}

#[test]
#[ignore = "takes a minute or more, and root"]
fn brief_packet_loss_keeps_counters_exact_where_shortfall_is_accepted() {
    drop_datagrams("accept");
}

#[test]
#[ignore = "takes a minute or more, and root"]
fn brief_packet_loss_keeps_counters_exact_where_shortfall_is_an_error() {
    drop_datagrams("error");
}

/// Drops all datagrams from and to one node for a quarter of each second.
fn drop_datagrams(shortfall: &str) {
    if !namespace::is_inside() {
        let _exclusive = scenario::exclusive();
        return namespace::run_inside();
    }
    namespace::make_ready();
    let mut scenario = Scenario::new("datagrams of a node lost for 250 ms a second", shortfall);
    scenario.start_load();
    scenario.run_healthy(&ALL);
    let node = &scenario.cluster.nodes[1];
    let ports = namespace::ports_of(node.pid());
    for which in ["gossip", "peer"] {
        assert!(ports.contains(&node.address(which).port()), "{ports:?} are the node's");
    }
    assert!(ports.len() > 2, "{ports:?}: outgoing connections have their own ports");
    let mut next = now();
    for _ in 0..env_number("CHICKADEE_SECONDS", 30) {
        scenario.fault();
        namespace::drop_datagrams(&ports);
        sleep(Duration::from_millis(250));
        namespace::drop_nothing();
        next += Duration::from_secs(1);
        sleep(next.saturating_duration_since(now()));
    }
    let dropped = namespace::dropped();
    assert!(dropped > 0, "the rules dropped something");
    scenario.add_note(&format!("{dropped} datagrams dropped"));
    scenario.settle(&ALL);
    scenario.run_healthy(&ALL);
    scenario.finish(&ALL);
}
