//! A node of this release meets a running cluster below level 8. It changes no file, forms no
//! cluster, and names the remedy.

use std::fs;

use crate::release::{OLDEST_LEVEL, ask, cluster_level, released_program};
use crate::stopped::{assert_keys, assert_whole, files, filled_cluster};
use crate::support::{Cluster, Node, PROGRAM, free_port, wait_for};

/// Starts three nodes of the released program. The first one has no seeds.
fn older_cluster() -> Cluster {
    filled_cluster(&released_program())
}

/// Starts a stopped node with this release, and asserts that it waits and says why.
fn start_and_assert_waiting(node: &mut Node) {
    node.program = PROGRAM.into();
    node.start();
    // A node may form a cluster after it has searched for five seconds.
    let status = wait_for("the node had time to form a cluster", || {
        node.status().filter(|status| status["uptime_seconds"].as_f64() > Some(7.0))
    });
    assert_eq!(status["ready"], false);
    let remedy = "stop all nodes once";
    assert!(status["verdict"]["advice"].as_str().unwrap().contains(remedy), "{status}");
    node.wait_logged(remedy);
    assert_eq!(node.cli(&["form"]).status.code(), Some(1));
}

/// Runs this release on the folder of a stopped node, and then the released program again.
fn assert_attempt_is_harmless(cluster: &mut Cluster, number: usize, arguments: &[&str]) {
    let level = cluster_level(&cluster.nodes[2]);
    let node = &mut cluster.nodes[number];
    let before = files(&node.data());
    let usual = node.args.clone();
    node.args.extend(arguments.iter().map(|it| (*it).to_owned()));
    start_and_assert_waiting(node);
    assert_eq!(node.terminate(), Some(0));
    assert_eq!(files(&node.data()), before);

    node.args = usual;
    node.program = released_program();
    node.start();
    ask(&node.program, node, "status --wait replicated");
    for node in &cluster.nodes {
        assert_eq!(cluster_level(node), level);
        assert_keys(node, &node.name);
    }
}

#[test]
#[ignore = "needs an earlier release: tests/releases/run"]
fn a_node_that_knows_only_former_members_leaves_its_folder_to_the_old_program() {
    let mut cluster = older_cluster();
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    assert_attempt_is_harmless(&mut cluster, 0, &["--set", "snapshot.enabled=false"]);
}

#[test]
#[ignore = "needs an earlier release: tests/releases/run"]
fn a_first_seed_that_has_crashed_leaves_its_folder_to_the_old_program() {
    let mut cluster = older_cluster();
    let own = cluster.nodes[0].address("peer").to_string();
    // The members still send their gossip to this address.
    let gossip = format!("gossip.listen={}", cluster.nodes[0].address("gossip"));
    cluster.nodes[0].kill();
    assert_attempt_is_harmless(&mut cluster, 0, &["--join", &own, "--set", &gossip]);
}

#[test]
#[ignore = "needs an earlier release: tests/releases/run"]
fn a_first_seed_with_an_empty_folder_leaves_it_empty() {
    let mut cluster = older_cluster();
    let seeds = [free_port(), cluster.nodes[0].peer_port];
    let number = cluster.add_stopped(seeds[0], &seeds, &[]);
    fs::create_dir(cluster.nodes[number].data()).unwrap();
    assert_attempt_is_harmless(&mut cluster, number, &["--form"]);
}

#[test]
#[ignore = "needs an earlier release: tests/releases/run"]
fn a_waiting_node_goes_on_once_the_others_have_stopped_and_run_this_release() {
    let mut cluster = older_cluster();
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    start_and_assert_waiting(&mut cluster.nodes[0]);
    for node in &mut cluster.nodes[1..] {
        assert_eq!(node.terminate(), Some(0));
        node.program = PROGRAM.into();
    }
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.wait_settled(3);
    assert_whole(&cluster, OLDEST_LEVEL, "after the stop");
}

#[test]
#[ignore = "needs an earlier release: tests/releases/run"]
fn a_waiting_first_seed_forms_a_cluster_once_the_old_nodes_are_gone() {
    let mut cluster = older_cluster();
    let seeds = [free_port(), cluster.nodes[0].peer_port];
    let number = cluster.add_stopped(seeds[0], &seeds, &[]);
    start_and_assert_waiting(&mut cluster.nodes[number]);
    cluster.nodes[..number].iter_mut().for_each(Node::kill);
    cluster.wait_agreed(&[number], 1);
}
