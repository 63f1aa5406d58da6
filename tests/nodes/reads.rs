//! Reads at replicas, between real processes.

use crate::support::resp::{Reply, bulk, ok};
use crate::support::{Cluster, wait_for};

#[test]
fn replicas_serve_current_values_to_their_zone() {
    let mut cluster = Cluster::new(&["node.threads=2", "client.reads=nearest"]);
    for zone in ["node.zone=east", "node.zone=west", "node.zone=west"] {
        cluster.add(&[zone]);
    }
    cluster.wait_settled(3);
    let mut writer = cluster.client(0);
    let mut reader = cluster.client(1);
    assert!(reader.run(&["INFO", "server"]).text().unwrap().contains("availability_zone:west\r\n"));
    let Reply::Array(Some(hello)) = reader.run(&["HELLO"]) else {
        panic!("HELLO returns an array")
    };
    assert!(hello.chunks(2).any(|it| it == [bulk("availability_zone"), bulk("west")]));

    let served = |node: usize| cluster.nodes[node].metric("chickadee_replica_reads_total", "");
    let mut values = (0..u64::MAX).map(|it| it.to_string());
    wait_for("both replicas in the zone serve reads", || {
        for (key, value) in (0..200).map(|it| format!("key:{it}")).zip(&mut values) {
            assert_eq!(writer.run(&["SET", &key, &value]), ok());
            assert_eq!(reader.run(&["GET", &key]), bulk(&value));
        }
        (served(1) > 100.0 && served(2) > 100.0).then_some(())
    });
    assert!(served(0) < 1.0, "no read leaves the zone for a replica");

    for key in (0..50).map(|it| format!("key:{it}")) {
        // Only a connection with many unrelated reads pipelines them to a replica on another node.
        assert_eq!(reader.run(&["SET", &key, "1"]), ok());
        let others: Vec<_> = (0..400).map(|it| format!("other:{it}")).collect();
        for other in &others {
            reader.send(&["GET", other]).unwrap();
        }
        reader.send_raw(format!("GET {key}\r\nINCR {key}\r\nGET {key}\r\n").as_bytes()).unwrap();
        let replies: Vec<_> = (0..others.len() + 3).map(|_| reader.receive().unwrap()).collect();
        let [.., before, sum, after] = &replies[..] else { panic!("three replies") };
        assert_eq!((before, sum.int(), after), (&bulk("1"), Some(2), &bulk("2")));
    }
}

/// The stall ends as soon as the others have failed over, and the read is already in the socket.
#[test]
fn a_primary_serves_no_old_value_after_the_shortest_stall_with_a_failover() {
    let cluster = Cluster::started(3, &[]);
    for (number, stalled) in cluster.nodes.iter().enumerate() {
        let mut keys = (0..u32::MAX).map(|it| format!("key{it}"));
        let key = wait_for("the node is the primary of a key", || {
            let key = keys.next()?;
            let located = stalled.json(&format!("/v1/ring/locate?key={key}"))?;
            (located["replicas"][0]["name"] == stalled.name).then_some(key)
        });
        let mut reader = cluster.client(number);
        let mut writer = cluster.client((number + 1) % 3);
        assert_eq!(writer.run(&["SET", &key, "old"]), ok());
        assert_eq!(reader.run(&["GET", &key]), bulk("old"));

        stalled.signal("STOP");
        assert_eq!(writer.run(&["SET", &key, "new"]), ok());
        reader.send(&["GET", &key]).unwrap();
        stalled.signal("CONT");
        assert_eq!(reader.receive().unwrap(), bulk("new"));
        cluster.wait_settled(3);
    }
}
