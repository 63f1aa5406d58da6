//! Failover as clients see it, in a cluster of real processes.

use crate::support::Cluster;
use crate::support::resp::Reply;

/// A node dies and restarts right after a handover to it. Its slots must fail over at once, without
/// waiting out the handover.
#[test]
fn a_node_that_dies_with_new_roles_is_replaced_at_once() {
    // With `acks=one` no command waits for the dying replica, which would make its outcome unknown.
    let mut cluster = Cluster::started(3, &["cluster.acks=one"]);
    cluster.nodes[2].kill();
    cluster.nodes[2].start();
    let mut client = cluster.client(0);
    let ok = Reply::Simple("OK".to_owned());
    for number in 0..200 {
        assert_eq!(client.run(&["SET", &format!("key:{number}"), "value"]), ok, "{number}");
    }
}
