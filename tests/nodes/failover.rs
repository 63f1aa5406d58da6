//! What clients notice when a node of a cluster of real processes dies.

use crate::support::Cluster;
use crate::support::resp::Reply;

/// For three seconds after a handover nobody else took the slots. Where the node that had got them
/// died meanwhile, and was started again at once, clients got errors until then.
#[test]
fn a_node_that_dies_with_new_roles_is_replaced_at_once() {
    // No command has to wait for the copy that dies: then its outcome would not be known.
    let mut cluster = Cluster::started(3, &["cluster.acks=one"]);
    cluster.nodes[2].kill();
    cluster.nodes[2].start();
    let mut client = cluster.client(0);
    let ok = Reply::Simple("OK".to_owned());
    for number in 0..200 {
        assert_eq!(client.run(&["SET", &format!("key:{number}"), "value"]), ok, "{number}");
    }
}
