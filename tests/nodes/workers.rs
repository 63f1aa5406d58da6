//! Blocked clients at several nodes: their order, their cost, and the commands that find them.

use crate::support::resp::{Client, Reply, bulk};
use crate::support::{Cluster, wait_for};

/// Returns a client that is blocked in `command`, and its id.
fn blocked(cluster: &Cluster, node: usize, command: &str) -> (Client, String) {
    let mut client = cluster.client(node);
    let id = client.run(&["CLIENT", "ID"]).int().expect("an id is a number");
    assert!(id < 1 << 53);
    let id = id.to_string();
    client.send(&command.split(' ').collect::<Vec<_>>()).expect("the node reads");
    wait_for("the first node lists the client as blocked", || {
        let line = cluster.client(0).run(&["CLIENT", "LIST", "ID", &id]).text()?;
        line.contains("flags=b").then_some(())
    });
    (client, id)
}

fn popped(key: &str, item: &str) -> Reply {
    Reply::Array(Some(vec![bulk(key), bulk(item)]))
}

#[test]
fn an_id_finds_its_client_from_any_node() {
    let cluster = Cluster::started(3, &[]);
    let mut workers = [0, 1, 2].map(|node| blocked(&cluster, node, "BLPOP jobs 0"));
    let count = |client: &mut Client| {
        client.run(&["CLIENT", "LIST"]).text().unwrap().matches("flags=b").count()
    };
    let mut operator = cluster.client(0);
    assert_eq!(count(&mut operator), 3);
    assert_eq!(count(&mut Client::connect(cluster.nodes[0].address("cluster"))), 1);
    assert_eq!(operator.run(&["CLIENT", "UNBLOCK", &workers[1].1, "ERROR"]), Reply::Int(1));
    assert!(workers[1].0.receive().unwrap().is_error());
    for killed in [1, 0] {
        assert_eq!(operator.run(&["CLIENT", "KILL", "ID", &workers[2].1]), Reply::Int(killed));
    }
    assert_eq!(workers[2].0.rest(), "");
    assert_eq!(count(&mut operator), 1);
}

#[test]
fn a_client_does_not_inherit_the_position_of_one_that_left() {
    let cluster = Cluster::started(2, &[]);
    let [mut first, mut second] = [0, 1].map(|node| blocked(&cluster, node, "BLPOP jobs 0"));
    // This timeout separates the arrival times of the others.
    cluster.client(1).run(&["BLPOP", "jobs", "0.05"]);
    let mut third = blocked(&cluster, 0, "BLPOP jobs 0");
    let mut producer = cluster.client(0);
    producer.run(&["CLIENT", "UNBLOCK", &first.1]);
    first.0.receive().unwrap();
    for (worker, item) in [(&mut second.0, "a"), (&mut third.0, "b")] {
        producer.run(&["RPUSH", "jobs", item]);
        assert_eq!(worker.receive().unwrap(), popped("jobs", item));
    }
}

#[test]
fn further_workers_on_the_same_queues_run_no_operation() {
    let cluster = Cluster::started(2, &[]);
    // The placement is random, and one node may be the primary of all queues.
    let located = cluster.nodes[0].json("/v1/ring/locate?key=a").unwrap();
    let replica = usize::from(located["replicas"][0]["name"].as_str().unwrap() == "n0");
    let (mut first, _) = blocked(&cluster, replica, "BLPOP a b c d e f 0");
    let mut worker = cluster.client(replica);
    let mut poll = || worker.run(&["BLPOP", "f", "e", "d", "c", "b", "a", "0.01"]);
    let proxied = || cluster.nodes[replica].metric("chickadee_proxied_requests_total", "");
    wait_for("the first worker's request is counted", || (proxied() > 0.0).then_some(()));
    wait_for("a poll sends nothing", || {
        let before = proxied();
        assert_eq!(poll(), Reply::Array(None));
        (proxied() <= before).then_some(())
    });
    cluster.client(1 - replica).run(&["SET", "f", "no list"]);
    wait_for("the wrong type is noticed", || poll().is_error().then_some(()));
    cluster.client(1 - replica).run(&["RPUSH", "c", "1"]);
    assert_eq!(first.receive().unwrap(), popped("c", "1"));
}
