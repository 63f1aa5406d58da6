//! A cluster whose network lowers its MTU while it runs.

use std::process::Command;

use crate::support::resp::ok;
use crate::support::{Cluster, namespace};

#[test]
#[ignore = "needs root"]
fn nodes_notice_a_drop_of_the_mtu_and_writes_go_on() {
    if !namespace::is_inside() {
        return namespace::run_inside();
    }
    namespace::make_ready();
    let cluster = Cluster::started(2, &["peer.max_mtu=1500"]);
    let mut client = cluster.client(0);
    let mut write = || {
        for key in 0..100 {
            assert_eq!(client.run(&["SET", &key.to_string(), &"v".repeat(3_000)]), ok());
        }
    };
    write();
    let lowered = Command::new("ip").args(["link", "set", "lo", "mtu", "1400"]).status();
    assert!(lowered.unwrap().success());
    write();
    cluster.nodes[0].wait_logged("MTU has dropped");
}
