//! The cluster level between this release and the previous one.

use std::path::Path;

use serde_json::{Value, json};

use crate::release::{ask, cluster_level, cluster_of, released_program};
use crate::support::resp::{bulk, ok};
use crate::support::{Cluster, Node, PROGRAM, free_port, wait_for};

fn level(node: &Node) -> Option<Value> {
    Some(node.status()?["level"].take())
}

/// Restarts a node with this release.
fn upgrade(cluster: &mut Cluster, number: usize) {
    assert_eq!(cluster.nodes[number].terminate(), Some(0));
    cluster.nodes[number].program = PROGRAM.into();
    cluster.nodes[number].start();
    cluster.wait_settled(cluster.nodes.len());
}

fn verdict(node: &Node) -> Option<String> {
    Some(node.status()?["verdict"]["cost"].as_str()?.to_owned())
}

#[test]
#[ignore = "needs the previous release: tests/releases/run"]
fn the_level_waits_for_the_last_old_node_and_then_refuses_the_old_release() {
    let previous = released_program();
    let mut cluster = cluster_of(&previous, 2);
    assert_eq!(cluster.client(0).run(&["SET", "key", "value"]), ok());
    let old_level = cluster_level(&cluster.nodes[0]);
    upgrade(&mut cluster, 0);
    let newest = level(&cluster.nodes[0]).unwrap()["supported"].take();
    if newest == old_level {
        // This release adds no level, so there is nothing to wait for and nobody to refuse.
        let answer = ask(Path::new(PROGRAM), &cluster.nodes[0], "cluster upgrade");
        assert!(answer.contains(&format!("at level {old_level} already")), "{answer}");
        assert_eq!(level(&cluster.nodes[0]).unwrap()["pending"], false);
        return;
    }
    let early = cluster.nodes[0].cli(&["cluster", "upgrade"]);
    let stderr = String::from_utf8_lossy(&early.stderr);
    assert!(early.status.code() == Some(1) && stderr.contains("n1"), "{stderr}");
    assert_eq!(level(&cluster.nodes[0]).unwrap()["waiting_for"], json!(["n1"]));

    upgrade(&mut cluster, 1);
    wait_for("the grace period runs", || level(&cluster.nodes[0])?["raise_at"].as_str().map(drop));
    assert_eq!(level(&cluster.nodes[0]).unwrap()["current"], old_level);
    ask(Path::new(PROGRAM), &cluster.nodes[0], "cluster upgrade");
    wait_for("the other follows", || {
        (level(&cluster.nodes[1])?["current"] == newest).then_some(())
    });

    // The old program refuses the data folder, which the new one then opens.
    let node = &mut cluster.nodes[1];
    assert_eq!(node.terminate(), Some(0));
    node.program.clone_from(&previous);
    node.start();
    assert_eq!(node.wait_exit(), Some(2));
    assert!(node.log().contains("belongs to a cluster at level"));
    node.program = PROGRAM.into();
    node.start();
    cluster.wait_settled(2);
    assert_eq!(cluster.client(1).run(&["GET", "key"]), bulk("value"));

    // An old node with an empty folder would form a cluster if its seed did not refuse it.
    let seeds = [free_port(), cluster.nodes[0].address("peer").port()];
    let old = cluster.add_with_seeds(&seeds, 0);
    wait_for("both sides name the mismatch", || {
        let is_named = verdict(&cluster.nodes[old])?.contains("upgrade that node")
            && verdict(&cluster.nodes[0])?.contains("n2 runs version");
        is_named.then_some(())
    });
    assert_eq!(cluster.nodes[old].cli(&["form"]).status.code(), Some(1));
    assert_eq!(cluster.nodes[0].status().unwrap()["members"]["alive"], 2);
}

#[test]
#[ignore = "needs the previous release: tests/releases/run"]
fn acl_load_succeeds_at_each_node_during_an_upgrade() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users");
    std::fs::write(&file, "user default on nopass ~* &* +@all\n").unwrap();
    let setting = format!("client.acl_file={}", file.display());
    let mut cluster = cluster_of(&released_program(), 0);
    for count in 1..=2 {
        cluster.add(&[&setting]);
        cluster.wait_settled(count);
    }
    upgrade(&mut cluster, 0);
    for node in 0..2 {
        assert_eq!(cluster.client(node).run(&["ACL", "LOAD"]), ok());
    }
}

#[test]
#[ignore = "needs the previous release: tests/releases/run"]
fn a_high_database_can_be_selected_before_the_join() {
    let mut cluster = cluster_of(&released_program(), 1);
    let seed = cluster.nodes[0].address("peer").port();
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    cluster.program = PROGRAM.into();
    cluster.add_at(free_port(), &[seed], &["client.databases=21"]);
    let mut early = cluster.client(1);
    assert_eq!(early.run(&["SELECT", "20"]), ok());
    cluster.nodes[0].start();
    cluster.wait_settled(2);
    assert_eq!(early.run(&["SET", "key", "v"]), ok());
    assert_eq!([early.run(&["SELECT", "19"]), early.run(&["SET", "key", "w"])], [ok(), ok()]);
    assert_eq!([early.run(&["SELECT", "20"]), early.run(&["GET", "key"])], [ok(), bulk("v")]);
}
