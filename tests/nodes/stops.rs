//! Orderly stops and leaves of real processes lose no data.

use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::{Cluster, wait_for};

const KEYS: usize = 600;

fn write(client: &mut Client, value: &str) {
    for number in 0..KEYS {
        assert_eq!(client.run(&["SET", &format!("key:{number}"), value]), ok());
    }
}

fn check(client: &mut Client, value: &str) {
    for number in 0..KEYS {
        assert_eq!(client.run(&["GET", &format!("key:{number}")]), bulk(value), "key:{number}");
    }
}

#[test]
fn a_cluster_is_scaled_down_to_one_node_by_sigterm() {
    let mut cluster = Cluster::started(4, &["cluster.ring_grace=3s"]);
    let mut client = cluster.client(0);
    write(&mut client, "kept");
    for number in [3, 2, 1] {
        assert_eq!(cluster.nodes[number].terminate(), Some(0));
        check(&mut client, "kept");
    }
    cluster.wait_agreed(&[0], 1);
    check(&mut client, "kept");
}

/// Two of three nodes stop, one after the other. The remaining node is too full to take the slots
/// of the second, so their newest copies exist only in that node's snapshot.
#[test]
fn a_full_node_evicts_nothing_for_a_stopping_one_and_the_newest_snapshot_wins() {
    let mut cluster = Cluster::started(3, &["memory.limit=32MiB"]);
    let old = "o".repeat(64_000);
    let new = "n".repeat(64_000);
    let mut client = cluster.client(1);
    write(&mut client, &old);
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    write(&mut client, &new);
    assert_eq!(cluster.nodes[2].terminate(), Some(0));
    assert!(cluster.nodes[2].log().contains("slots could not be handed over"));
    wait_for("the verdict names the stopped nodes", || {
        let status = cluster.nodes[1].status()?;
        status["verdict"]["cost"].as_str()?.contains("could not hand over").then_some(())
    });
    assert!(cluster.nodes[1].metric("chickadee_evictions_total", "") < 0.5);
    for number in [0, 2] {
        cluster.nodes[number].start();
        wait_for("the node has joined", || {
            let status = cluster.nodes[number].status()?;
            (status["ring"]["nodes"] == 3).then_some(())
        });
    }
    cluster.wait_settled(3);
    check(&mut client, &new);
}

#[test]
fn a_node_that_cannot_leave_in_time_stays_unless_it_is_forced() {
    let mut cluster = Cluster::started(2, &["cluster.replicas=1"]);
    let mut client = cluster.client(0);
    write(&mut client, "kept");
    let refused = cluster.nodes[0].cli(&["leave", "--timeout", "1ms"]);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(1) && said.contains("the node stays"), "{said}");
    cluster.wait_settled(2);
    check(&mut client, "kept");

    assert!(cluster.nodes[1].cli(&["leave"]).status.success());
    assert_eq!(cluster.nodes[1].wait_exit(), Some(0));
    cluster.wait_agreed(&[0], 1);
    let last = cluster.nodes[0].cli(&["leave"]);
    assert!(String::from_utf8_lossy(&last.stderr).contains("no other node can take its slots"));
    check(&mut client, "kept");
    assert_eq!(cluster.nodes[0].cli(&["leave", "--force"]).status.code(), Some(1));
    assert_eq!(cluster.nodes[0].wait_exit(), Some(0));
}

#[test]
fn nodes_that_leave_on_a_signal_are_not_missed_and_the_last_one_keeps_the_data() {
    let mut cluster = Cluster::started(3, &["cluster.on_stop=leave", "cluster.ring_grace=20m"]);
    write(&mut cluster.client(0), "kept");
    cluster.nodes[1].signal("INT");
    assert_eq!(cluster.nodes[2].terminate(), Some(0));
    assert_eq!(cluster.nodes[1].wait_exit(), Some(0));
    cluster.wait_settled(1);
    wait_for("Prometheus has one target", || {
        (cluster.nodes[0].json("/v1/sd")?.as_array()?.len() == 1).then_some(())
    });
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    cluster.nodes[0].start();
    wait_for("the node has formed the cluster again", || {
        let is_ready = cluster.nodes[0].status()?["ready"] == true;
        is_ready.then_some(())
    });
    check(&mut cluster.client(0), "kept");
}

#[test]
fn nodes_that_all_try_to_leave_at_once_keep_the_data() {
    let mut cluster = Cluster::started(3, &["cluster.on_stop=leave"]);
    write(&mut cluster.client(0), "kept");
    for node in &cluster.nodes {
        node.signal("TERM");
    }
    for node in &mut cluster.nodes {
        assert_eq!(node.wait_exit(), Some(0));
    }
    for node in &mut cluster.nodes {
        node.start();
    }
    cluster.wait_settled(3);
    check(&mut cluster.client(0), "kept");
}

/// The sync rate keeps the leave from finishing, and the remaining nodes from getting ready.
#[test]
fn the_remaining_nodes_serve_while_they_sync_the_slots_of_a_leaving_one() {
    let cluster = Cluster::started(3, &["cluster.on_stop=leave", "peer.sync_rate=1MiB"]);
    write(&mut cluster.client(0), &"v".repeat(64_000));
    cluster.nodes[2].signal("TERM");
    let code = |number: usize, path| Some(cluster.nodes[number].http(path)?.0);
    wait_for("a node serves without being ready", || {
        let codes = [code(0, "/readyz")?, code(0, "/readyz?serving")?, code(0, "/readyz")?];
        (codes == [503, 200, 503]).then_some(())
    });
    assert_ne!(code(2, "/readyz?serving"), Some(200));
    assert_eq!(code(0, "/readyz?serving=maybe"), Some(400));
}

#[test]
fn an_empty_node_takes_the_name_of_a_paused_one_without_being_refused() {
    let mut cluster = Cluster::started(3, &["cluster.ring_grace=20m"]);
    write(&mut cluster.client(0), "kept");
    assert_eq!(cluster.nodes[2].terminate(), Some(0));
    let new = cluster.add(&["node.name=n2"]);
    cluster.wait_agreed(&[0, 1, new], 3);
    assert!(!cluster.nodes[new].log().contains("seed refused this node"));
    check(&mut cluster.client(new), "kept");
}

/// The leave times out before the crash is detected, so the last report of the crashed node still
/// lists its roles.
#[test]
fn a_node_does_not_leave_with_the_last_copies_of_a_crashed_primary() {
    let mut cluster = Cluster::started(4, &["cluster.on_stop=leave", "cluster.leave_timeout=3s"]);
    write(&mut cluster.client(0), "kept");
    cluster.nodes[3].kill();
    cluster.nodes[2].terminate();
    if !cluster.nodes[2].log().contains("pausing") {
        check(&mut cluster.client(0), "kept");
    }
}

#[test]
fn leave_says_beforehand_what_it_would_evict() {
    let cluster = Cluster::started(3, &["memory.limit=16MiB"]);
    let forecast = || {
        let output = cluster.nodes[2].cli(&["leave", "--dry-run", "--json"]);
        let forecast: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        forecast["evicted_keys"].as_u64().unwrap()
    };
    assert_eq!(forecast(), 0);
    let mut client = cluster.client(0);
    for number in 0..1_200 {
        let key = format!("key:{number}");
        assert_eq!(client.run(&["SETRANGE", &key, "15999", "x"]), Reply::Int(16_000));
    }
    let predicted = forecast();
    assert!((100..600).contains(&predicted), "{predicted}");
    let left = cluster.nodes[2].cli(&["leave"]);
    let notes = String::from_utf8_lossy(&left.stderr);
    assert!(left.status.success() && notes.contains("more memory at n0, n1: up to"), "{notes}");
}

#[test]
fn the_log_of_a_healthy_start_and_stop_names_the_node_and_has_no_warning() {
    for count in [1, 2] {
        let mut cluster = Cluster::new(&[]);
        let ports: Vec<_> = (0..count).map(|_| crate::support::free_port()).collect();
        for own in 0..count {
            cluster.add_with_seeds(&ports, own);
        }
        cluster.wait_agreed(&[0, 1][..count], count as u64);
        for node in &cluster.nodes {
            node.wait_logged("node is ready");
            let version = env!("CARGO_PKG_VERSION");
            node.wait_logged(&format!("admin={} version={version}", node.address("admin")));
        }
        for node in &mut cluster.nodes {
            assert_eq!(node.terminate(), Some(0));
            // Other parts may warn of the machine, such as of its small buffers.
            let log = node.log();
            let parts = ["node::stop", "membership::service::joining", "audit"];
            assert!(
                !parts.iter().any(|it| log.contains(&format!("WARN chickadee::{it}"))),
                "{log}"
            );
        }
    }
}
