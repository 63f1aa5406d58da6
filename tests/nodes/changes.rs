//! Changes of large strings in clusters of real processes: only the change travels, unless the
//! replica lacks the value.

use crate::support::resp::{Reply, bulk, ok};
use crate::support::{Cluster, Node, wait_for};

fn key(number: usize) -> String {
    format!("key:{number}")
}

/// Each of these commands sent the whole value to the replica.
#[test]
fn only_what_changes_of_a_large_value_is_sent() {
    let mut cluster = Cluster::started(2, &[]);
    cluster.wait_settled(2);
    let mut client = cluster.client(0);
    // A node adds up its traffic now and then: only the next sum has everything up to now.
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
    // With what nodes tell each other all the time.
    let changes = sent() - before;
    assert!(changes < 500_000.0, "{changes}");
    // Either node was the replica of some of them.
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

/// A replica with less memory drops some of its copies, and has nothing that could be changed then.
#[test]
fn who_has_not_what_changes_is_sent_all_of_it() {
    let mut cluster = Cluster::new(&["memory.limit=256MiB"]);
    cluster.add(&[]);
    cluster.add(&["memory.limit=16MiB"]);
    cluster.wait_settled(2);
    let mut client = cluster.client(0);
    let keys: Vec<String> = (0..60).map(key).collect();
    let mut value = vec![b'v'; 1_000_000];
    let lacking = || cluster.nodes[0].metric("chickadee_replication_ops_total", "lacking");
    for key in &keys {
        assert_eq!(client.run(&[b"SET", key.as_bytes(), &value]), ok());
    }
    for key in &keys {
        // Where the smaller node is the primary the key may be gone.
        let length = client.run(&["APPEND", key, "end"]);
        assert!(matches!(length, Reply::Int(1_000_003 | 3)), "{length:?}");
    }
    assert!(lacking() > 0.0);
    value.extend_from_slice(b"end");
    let mut other = cluster.client(1);
    for key in &keys {
        for client in [&mut client, &mut other] {
            let Reply::Bulk(found) = client.run(&["GET", key]) else { panic!("no value") };
            assert!(found.is_none_or(|it| it == b"end" || it == value), "{key}");
        }
    }
}

/// The command is short, but what it changes may be megabytes, which the coordinator waits for.
#[test]
fn a_large_value_is_changed_through_either_node() {
    let cluster = Cluster::started(2, &[]);
    let (mut clients, value) = ([cluster.client(0), cluster.client(1)], vec![7; 40_000_000]);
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
