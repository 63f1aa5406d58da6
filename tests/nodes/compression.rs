//! Compression between real processes.

use crate::support::Cluster;
use crate::support::resp::{bulk, ok};

const KEYS: usize = 100;

fn document(number: usize) -> String {
    format!(r#"{{"id":{number},"state":"delivered"}},"#).repeat(200)
}

fn saved_bytes(cluster: &Cluster, number: usize) -> f64 {
    cluster.nodes[number].metric("chickadee_compression_saved_bytes_total", "")
}

#[test]
fn syncs_and_writes_are_compressed_between_zones() {
    let mut cluster = Cluster::new(&[]);
    cluster.add(&["node.zone=east"]);
    cluster.wait_settled(1);
    let write = |cluster: &Cluster, prefix: &str| {
        let mut client = cluster.client(0);
        for number in 0..KEYS {
            assert_eq!(client.run(&["SET", &format!("{prefix}{number}"), &document(number)]), ok());
        }
    };
    write(&cluster, "synced");
    cluster.add(&["node.zone=west", "peer.compression=off"]);
    cluster.wait_settled(2);
    let after_sync = saved_bytes(&cluster, 0);
    assert!(after_sync > 400_000.0, "{after_sync} bytes saved by the sync");
    write(&cluster, "replicated");
    let after_writes = saved_bytes(&cluster, 0) - after_sync;
    assert!(after_writes > 100_000.0, "{after_writes} bytes saved by the writes");
    assert!(saved_bytes(&cluster, 1) < 1.0, "with compression off, a node must not compress");

    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    let mut client = cluster.client(1);
    for number in 0..KEYS {
        for prefix in ["synced", "replicated"] {
            assert_eq!(client.run(&["GET", &format!("{prefix}{number}")]), bulk(&document(number)));
        }
    }
}
