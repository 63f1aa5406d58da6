//! Failover as clients see it, in a cluster of real processes.

use crate::support::Cluster;
use crate::support::resp::Reply;

/// A node dies and restarts right after it has received slots by handover. These slots must fail
/// over at once. The other nodes must not wait, as they do while a handover may still be under way.
#[test]
fn a_node_that_dies_with_new_roles_is_replaced_at_once() {
    // With `acks=one` no write waits for the killed replica. Such a wait could end with the error
    // *outcome unknown*.
    let mut cluster = Cluster::started(3, &["cluster.acks=one"]);
    cluster.nodes[2].kill();
    cluster.nodes[2].start();
    let mut client = cluster.client(0);
    let ok = Reply::Simple("OK".to_owned());
    for number in 0..200 {
        assert_eq!(client.run(&["SET", &format!("key:{number}"), "value"]), ok, "{number}");
    }
}
