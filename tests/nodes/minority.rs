//! Nodes without a quorum refuse commands, until it is back or they give the absent voters up.

use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::{Cluster, Node, wait_for};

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

fn wait_refusing(node: &Node) {
    let client = &mut Client::connect(node.address("client"));
    wait_for("it refuses", || (error_code(client, &["PING"]) == "CLUSTERDOWN").then_some(()));
}

fn wait_value(node: &Node, key: &str, value: &str) {
    let client = &mut Client::connect(node.address("client"));
    wait_for("it serves", || (client.run(&["GET", key]) == bulk(value)).then_some(()));
}

#[test]
fn a_minority_is_reported_and_refuses_until_the_quorum_is_back() {
    let cluster = Cluster::started(5, &["cluster.replicas=4", "cluster.ring_grace=10m"]);
    let refusing = &cluster.nodes[1];
    wait_code(refusing, "/readyz?majority", 200);
    assert_eq!(code(refusing, "/readyz?majority=perhaps"), Some(400));
    let mut client = cluster.client(1);
    let mut transaction = cluster.client(1);
    assert_eq!(client.run(&["SET", "key", "old"]), ok());
    assert_eq!(transaction.run(&["MULTI"]), ok());
    assert!(!transaction.run(&["SET", "key", "new"]).is_error());

    cluster.nodes[2..].iter().for_each(|node| node.signal("STOP"));
    for node in &cluster.nodes[..2] {
        wait_for("the verdict names the missing quorum", || {
            let said = node.status()?["verdict"]["said"].take();
            said.as_str()?.contains("has no quorum: it reaches 2 of 5 voters").then_some(())
        });
        let (status, reasons) = node.http("/readyz").expect("the node answers");
        assert!(status == 503 && reasons.contains("n2, n3 and n4"), "{reasons}");
        assert!(node.metric("chickadee_minority", "") > 0.5);
    }
    for command in [&["PING"][..], &["GET", "key"], &["DBSIZE"], &["EVAL", "return 1", "0"]] {
        assert_eq!(error_code(&mut client, command), "CLUSTERDOWN", "{command:?}");
    }
    assert!(!client.run(&["INFO"]).is_error());
    assert_eq!(error_code(&mut transaction, &["EXEC"]), "CLUSTERDOWN");
    assert_eq!(error_code(&mut transaction, &["DISCARD"]), "ERR", "the transaction has ended");

    cluster.nodes[2..].iter().for_each(|node| node.signal("CONT"));
    wait_code(refusing, "/readyz?majority", 200);
    wait_value(refusing, "key", "old");
}

#[test]
fn orderly_stops_end_no_quorum_and_a_crashed_voter_can_be_forgotten() {
    let mut cluster = Cluster::started(4, &["cluster.ring_grace=2s"]);
    assert_eq!(cluster.nodes[3].terminate(), Some(0));
    assert_eq!(cluster.nodes[2].terminate(), Some(0));
    cluster.wait_agreed(&[0, 1], 2);
    wait_code(&cluster.nodes[0], "/readyz?majority", 200);

    // Three voters remain, one of which has stopped.
    cluster.nodes[1].kill();
    let last = &cluster.nodes[0];
    wait_refusing(last);
    wait_for("`forget` succeeds", || last.cli(&["forget", "n1"]).status.success().then_some(()));
    wait_code(last, "/readyz?majority", 200);
    assert_eq!(cluster.client(0).run(&["SET", "key", "value"]), ok());
}

/// Starts two nodes with a key, and kills the senior one.
fn pair_without_its_senior(settings: &[&str]) -> Cluster {
    let mut cluster = Cluster::started(2, settings);
    assert_eq!(cluster.client(0).run(&["SET", "key", "value"]), ok());
    assert_eq!(cluster.nodes[1].status().expect("it runs")["quorum"]["senior"], "n0");
    cluster.nodes[0].kill();
    cluster
}

#[test]
fn the_junior_of_two_serves_after_form_and_the_senior_follows_it() {
    let mut cluster = pair_without_its_senior(&[]);
    let junior = &cluster.nodes[1];
    wait_refusing(junior);
    let formed = junior.cli(&["form"]);
    assert!(String::from_utf8_lossy(&formed.stdout).contains("gave up n0"), "{formed:?}");
    wait_value(junior, "key", "value");
    assert!(junior.metric("chickadee_roster_changes_total", "") > 0.5);
    assert_eq!(cluster.client(1).run(&["SET", "key", "new"]), ok());

    cluster.nodes[0].start();
    cluster.wait_settled(2);
    assert_eq!(cluster.client(0).run(&["GET", "key"]), bulk("new"));
}

#[test]
fn the_junior_of_two_goes_on_by_itself_with_serve() {
    let cluster = pair_without_its_senior(&["cluster.minority=serve"]);
    wait_value(&cluster.nodes[1], "key", "value");
}

#[test]
fn a_voter_of_weight_0_holds_no_key_and_lets_the_junior_of_two_continue() {
    let mut cluster = Cluster::started(2, &[]);
    let voter = cluster.add_voter();
    let keys: Vec<_> = (0..50).map(|number| format!("key:{number}")).collect();
    let mut client = cluster.client(voter);
    assert!(keys.iter().all(|key| client.run(&["SET", key, "value"]) == ok()));
    cluster.nodes[0].kill();
    for key in &keys {
        assert_eq!(client.run(&["APPEND", key, "s"]), Reply::Int(6), "{key}");
    }
    assert_eq!(cluster.nodes[voter].status().expect("it runs")["store"]["keys"], 0);
}

/// Suspends n2 while the others write and stop. It then stops at once, or once it refuses.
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
        // At first it closes the connections that may have waited during its stall.
        wait_for("the verdict names the missing quorum", || {
            let said = cluster.nodes[2].status()?["verdict"]["said"].take();
            said.as_str()?.contains("has no quorum").then_some(())
        });
        wait_refusing(&cluster.nodes[2]);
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
