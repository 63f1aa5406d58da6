//! Monitoring of hosts that are replaced or restarted.

use std::collections::BTreeSet;

use crate::support::{Cluster, free_port, wait_for};

#[test]
fn a_replaced_host_is_exposed_and_discovered_once() {
    let mut cluster = Cluster::started(1, &["cluster.ring_grace=1s"]);
    let seed = cluster.nodes[0].address("peer").port();
    let peer = free_port();
    let admin = format!("admin.listen=127.0.0.1:{}", free_port());
    for name in ["twin", "twin", "other"] {
        let number = cluster.add_at(peer, &[seed], &[&admin, &format!("node.name={name}")]);
        cluster.wait_agreed(&[0, number], 2);
        let first = &cluster.nodes[0];
        let metrics = wait_for("the new member is alive in the metrics", || {
            let alive = format!("chickadee_peer_state{{peer=\"{name}\",state=\"alive\"}} 1");
            Some(first.http("/metrics")?.1).filter(|metrics| metrics.contains(&alive))
        });
        let mut seen = BTreeSet::new();
        for (series, _) in metrics.lines().filter_map(|line| line.rsplit_once(' ')) {
            assert!(series.starts_with('#') || seen.insert(series), "{series} is exposed twice");
        }
        let targets = first.json("/v1/sd").expect("the node answers");
        let targets = targets.as_array().expect("targets are a list");
        let names: Vec<_> = targets.iter().map(|target| &target["labels"]["node"]).collect();
        assert_eq!(names, ["n0", name]);
        cluster.nodes[number].kill();
    }
}

#[test]
fn the_hosts_for_which_a_restarted_node_waits_stay_targets() {
    let mut cluster = Cluster::started(3, &[]);
    assert!(!cluster.client(0).run(&["SET", "key", "value"]).is_error());
    let before = cluster.nodes[1].json("/v1/sd").expect("the node answers");
    for number in [1, 0, 2] {
        assert_eq!(cluster.nodes[number].terminate(), Some(0));
    }
    cluster.nodes[1].start();
    let after = wait_for("the node answers", || cluster.nodes[1].json("/v1/sd"));
    let after = after.as_array().expect("targets are a list");
    assert!(
        after.len() == 3 && after.contains(&before[0]) && after.contains(&before[2]),
        "{after:?}"
    );
}

#[test]
fn a_good_verdict_counts_the_nodes_that_have_just_joined() {
    let mut cluster = Cluster::started(1, &[]);
    cluster.add(&[]);
    wait_for("the first node has met the second", || {
        (cluster.nodes[0].status()?["members"]["alive"] == 2).then_some(())
    });
    let verdict = cluster.nodes[0].status().expect("the node runs")["verdict"].to_string();
    assert!(!verdict.contains("All well: 1 node"), "{verdict}");
}

#[test]
fn the_verdict_after_a_wait_is_current() {
    let mut cluster = Cluster::started(2, &[]);
    assert_eq!(cluster.nodes[1].terminate(), Some(0));
    cluster.nodes[1].start();
    let waited = cluster.nodes[1].cli(&["status", "--wait", "replicated"]);
    let printed = String::from_utf8_lossy(&waited.stdout);
    assert!(waited.status.success() && printed.contains("ready"), "{waited:?}");
    assert!(!printed.contains("chickadee form"), "{printed}");
}
