//! A node that reaches only a minority of its cluster reports that, and refuses commands if it is
//! configured to.

use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::{Cluster, Node, wait_for};

const REFUSE: &str = "cluster.minority=refuse";

fn code(node: &Node, path: &str) -> Option<u16> {
    Some(node.http(path)?.0)
}

fn wait_code(node: &Node, path: &str, expected: u16) {
    let description = format!("{path} of {} is {expected}", node.name);
    wait_for(&description, || (code(node, path)? == expected).then_some(()));
}

fn error_code(client: &mut Client, command: &[&str]) -> String {
    match client.run(command) {
        Reply::Error(text) => text.split(' ').next().unwrap_or_default().to_owned(),
        other => format!("{other:?}"),
    }
}

#[test]
fn a_minority_is_reported_and_serves_or_refuses_until_the_majority_is_back() {
    let mut cluster = Cluster::new(&["cluster.replicas=4", "cluster.ring_grace=10m"]);
    for settings in [&[][..], &[REFUSE], &[], &[], &[]] {
        cluster.add(settings);
    }
    cluster.wait_settled(5);
    let (serving, refusing) = (&cluster.nodes[0], &cluster.nodes[1]);
    wait_code(refusing, "/readyz?majority", 200);
    assert_eq!(code(serving, "/readyz?majority=perhaps"), Some(400));
    let mut client = cluster.client(1);
    let mut transaction = cluster.client(1);
    assert_eq!(client.run(&["SET", "key", "old"]), ok());
    assert_eq!(transaction.run(&["MULTI"]), ok());
    assert!(!transaction.run(&["SET", "key", "new"]).is_error());

    cluster.nodes[2..].iter().for_each(|node| node.signal("STOP"));
    for node in [serving, refusing] {
        wait_for("the verdict names the missing majority", || {
            let said = node.status()?["verdict"]["said"].take();
            said.as_str()?.contains("a minority of its cluster: 2 of 5 nodes").then_some(())
        });
        let (status, reasons) = node.http("/readyz?majority").expect("the node answers");
        assert!(status == 503 && reasons.contains("but not n2, n3 and n4"), "{reasons}");
        assert!(node.metric("chickadee_minority", "") > 0.5);
    }
    wait_code(serving, "/readyz", 200);
    assert!(!cluster.client(0).run(&["PING"]).is_error());
    assert_eq!(code(refusing, "/readyz"), Some(503));
    for command in [&["PING"][..], &["GET", "key"], &["DBSIZE"], &["EVAL", "return 1", "0"]] {
        assert_eq!(error_code(&mut client, command), "CLUSTERDOWN", "{command:?}");
    }
    assert!(!client.run(&["INFO"]).is_error());
    assert_eq!(error_code(&mut transaction, &["EXEC"]), "CLUSTERDOWN");
    assert_eq!(error_code(&mut transaction, &["DISCARD"]), "ERR", "the transaction has ended");

    cluster.nodes[2..].iter().for_each(|node| node.signal("CONT"));
    wait_code(refusing, "/readyz?majority", 200);
    wait_for("it serves again", || (client.run(&["GET", "key"]) == bulk("old")).then_some(()));
}

#[test]
fn orderly_stops_end_no_majority_and_a_crashed_half_can_be_forgotten() {
    let mut cluster = Cluster::started(4, &[REFUSE, "cluster.ring_grace=2s"]);
    assert_eq!(cluster.nodes[3].terminate(), Some(0));
    assert_eq!(cluster.nodes[2].terminate(), Some(0));
    cluster.wait_agreed(&[0, 1], 2);
    wait_code(&cluster.nodes[0], "/readyz?majority", 200);

    cluster.nodes[1].kill();
    let last = &cluster.nodes[0];
    wait_for("only the crashed node counts against the majority", || {
        last.http("/readyz")?.1.contains("sees 1 of 2 nodes, but not n1").then_some(())
    });
    wait_for("`forget` succeeds", || last.cli(&["forget", "n1"]).status.success().then_some(()));
    wait_code(last, "/readyz?majority", 200);
    assert_eq!(cluster.client(0).run(&["SET", "key", "value"]), ok());
}

/// Suspends n2 while the others write and stop. It then stops at once, or once it serves again.
fn restart_after_suspension(is_late: bool) {
    let mut cluster = Cluster::started(3, &["cluster.replicas=3"]);
    assert_eq!(cluster.client(0).run(&["SET", "deleted", "old"]), ok());
    cluster.nodes[2].signal("STOP");
    wait_for("n2 is dead", || {
        let members = cluster.nodes[0].json("/v1/members")?;
        members.as_array()?.iter().any(|it| it["state"] == "dead").then_some(())
    });
    assert_eq!(cluster.client(0).run(&["DEL", "deleted"]), Reply::Int(1));
    assert_eq!(cluster.client(0).run(&["SET", "added", "new"]), ok());
    for node in &mut cluster.nodes[..2] {
        assert_eq!(node.terminate(), Some(0));
    }
    cluster.nodes[2].signal("CONT");
    cluster.nodes[2].wait_logged("fenced");
    if is_late {
        wait_code(&cluster.nodes[2], "/readyz", 200);
        assert_eq!(code(&cluster.nodes[2], "/readyz?majority"), Some(503));
    }
    assert_eq!(cluster.nodes[2].terminate(), Some(0));

    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_settled(3);
    assert_eq!(cluster.client(2).run(&["EXISTS", "deleted"]), Reply::Int(0));
    assert_eq!(cluster.client(2).run(&["GET", "added"]), bulk("new"));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_snapshot_of_a_node_that_stops_as_it_wakes_undoes_no_write() {
    restart_after_suspension(false);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_node_that_wakes_after_the_others_have_stopped_is_a_minority() {
    restart_after_suspension(true);
}
