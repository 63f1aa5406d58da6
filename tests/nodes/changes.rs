//! Changes to large strings in real clusters: only the change is replicated, unless the replica
//! lacks the value.

use crate::support::resp::{Reply, bulk, ok};
use crate::support::{Cluster, Node, wait_for};

fn key(number: usize) -> String {
    format!("key:{number}")
}

/// None of these commands may send the whole value to the replica.
#[test]
fn only_the_change_to_a_large_value_is_replicated() {
    let mut cluster = Cluster::with_senior_second(&[]);
    let mut client = cluster.client(0);
    // A node updates its traffic metric periodically, so the current value may lack recent traffic.
    // This waits for the next update.
    let next_sum = |node: &Node| {
        let sum = || node.metric("chickadee_quic_bytes_total", "sent");
        let last = sum();
        wait_for("the traffic is added up", || Some(sum()).filter(|sum| *sum > last))
    };
    let sent = || -> f64 { cluster.nodes.iter().map(next_sum).sum() };
    let keys: Vec<String> = (0..10).map(key).collect();
    let mut value = vec![b'v'; 1_000_000];
    for key in &keys {
        assert_eq!(client.run(&[b"SET", key.as_bytes(), &value]), ok());
    }
    let before = sent();
    assert!(before > 10_000_000.0, "the values themselves were sent: {before}");
    for key in &keys {
        for _ in 0..10 {
            assert_eq!(client.run(&["EXPIRE", key, "1000"]), Reply::Int(1));
        }
        assert_eq!(client.run(&["SETRANGE", key, "500000", "middle"]), Reply::Int(1_000_000));
        assert_eq!(client.run(&["APPEND", key, "end"]), Reply::Int(1_000_003));
    }
    // This includes the background traffic between nodes.
    let changes = sent() - before;
    assert!(changes < 500_000.0, "{changes}");
    // Each node is the replica of some of the keys.
    cluster.nodes[0].kill();
    value[500_000..500_006].copy_from_slice(b"middle");
    value.extend_from_slice(b"end");
    let mut client = cluster.client(1);
    for key in &keys {
        let found = wait_for("the other copy answers", || {
            let found = client.run(&["GET", key]);
            matches!(found, Reply::Bulk(_)).then_some(found)
        });
        assert!(found == Reply::Bulk(Some(value.clone())), "{key}");
        assert!(matches!(client.run(&["TTL", key]), Reply::Int(900..=1000)), "{key}");
    }
}

/// A restarted replica gets the changes to large collections before its sync has reached them.
#[test]
fn a_replica_without_the_base_value_gets_the_full_value() {
    let mut cluster = Cluster::started(2, &["peer.sync_rate=2MiB"]);
    cluster.add_voter();
    let mut client = cluster.client(0);
    let keys: Vec<String> = (0..60).map(key).collect();
    let mut items = Vec::new();
    let mut push = |item: &str| {
        items.push(bulk(item));
        for key in &keys {
            let reply = client.run(&["RPUSH", key, item]);
            assert!(matches!(reply, Reply::Int(_)), "{reply:?}");
        }
    };
    push(&"v".repeat(100_000));
    cluster.nodes[1].kill();
    cluster.nodes[1].start();
    wait_for("the replica lacks a base", || {
        push("end");
        (cluster.nodes[0].metric("chickadee_replication_ops_total", "lacking") > 0.0).then_some(())
    });
    cluster.wait_settled(3);
    cluster.nodes[0].kill();
    let expected = Reply::Array(Some(items));
    let mut other = cluster.client(1);
    for key in &keys {
        assert!(other.run(&["LRANGE", key, "0", "-1"]) == expected, "{key}");
    }
}

/// The coordinator must wait long enough for a command that has only a few bytes itself, but makes
/// the primary work on a value of many megabytes.
#[test]
fn a_large_value_is_changed_through_either_node() {
    let cluster = Cluster::started(2, &[]);
    let mut clients = [cluster.client(0), cluster.client(1)];
    let value = vec![7; 40_000_000];
    for name in ["a", "b", "c"] {
        assert_eq!(clients[0].run(&[b"SET", name.as_bytes(), &value]), ok());
        for client in &mut clients {
            assert_eq!(client.run(&["EXPIRE", name, "1000"]), Reply::Int(1));
            assert_eq!(client.run(&["PERSIST", name]), Reply::Int(1));
        }
        assert_eq!(clients[1].run(&["APPEND", name, "end"]), Reply::Int(40_000_003));
        assert_eq!(clients[0].run(&["GETRANGE", name, "-4", "-1"]), bulk("\u{7}end"));
    }
}
