//! What the cluster port tells its clients while nodes change: slot maps, redirects and key events.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::net::SocketAddr;
use std::thread;

use chickadee_base::ring::slot_of;

use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::{Cluster, Node, wait_for};

fn connect(node: &Node) -> Client {
    Client::connect(node.address("cluster"))
}

fn items(reply: &Reply) -> &[Reply] {
    if let Reply::Array(Some(items)) = reply { items } else { &[] }
}

/// Returns those of 300 keys whose master is `master` in the slot map of `node`.
fn keys_of(master: &Node, node: &Node) -> Vec<String> {
    let port = Reply::Int(master.address("cluster").port().into());
    let map = connect(node).run(&["CLUSTER", "SLOTS"]);
    let runs: Vec<_> =
        items(&map).iter().map(items).filter(|it| items(&it[2])[1] == port).collect();
    let is_its = |key: &String| {
        let slot = Some(slot_of(key.as_bytes()).get().into());
        runs.iter().any(|run| (run[0].int()..=run[1].int()).contains(&slot))
    };
    (0..300).map(|number| format!("key{number}")).filter(is_its).collect()
}

fn moved(key: &str, to: SocketAddr) -> Reply {
    Reply::Error(format!("MOVED {} {to}", slot_of(key.as_bytes())))
}

/// Sends commands in one write, and returns their replies.
fn pipeline(client: &mut Client, lines: &str, key: &str) -> Vec<Reply> {
    client.send_raw((lines.replace('#', key).replace("; ", "\r\n") + "\r\n").as_bytes()).unwrap();
    lines.split(';').map(|_| client.receive().unwrap()).collect()
}

#[test]
fn any_request_of_a_client_with_an_outdated_map_is_redirected() {
    let mut cluster = Cluster::started(2, &[]);
    let before = keys_of(&cluster.nodes[0], &cluster.nodes[1]);
    let foreign = keys_of(&cluster.nodes[1], &cluster.nodes[1]).remove(0);
    assert_eq!(connect(&cluster.nodes[0]).run(&["SET", &foreign, "v"]), ok());
    cluster.add(&[]);
    cluster.wait_settled(3);
    let after = keys_of(&cluster.nodes[2], &cluster.nodes[1]);
    let key = before.iter().find(|key| after.contains(key)).unwrap();
    let moved = moved(key, cluster.nodes[2].address("cluster"));
    let ask = |lines| pipeline(&mut connect(&cluster.nodes[0]), lines, key);
    for lines in ["GET #", "INCR #; DEL #", "EVAL return 1 #", "WATCH #", "XREAD STREAMS # 0"] {
        let replies = ask(lines);
        assert!(replies.iter().all(|reply| *reply == moved), "{lines}: {replies:?}");
    }
    let replies = ask("MULTI; INCR #; EXEC");
    assert_eq!(replies[1], moved);
    assert!(replies[2].text().unwrap().starts_with("EXECABORT"), "{replies:?}");
    assert_eq!(connect(&cluster.nodes[0]).run(&["GET", &foreign]), bulk("v"));

    let mut silent = connect(&cluster.nodes[0]);
    silent.send_raw(format!("CLIENT REPLY SKIP\r\nINCR {key}\r\n").as_bytes()).unwrap();
    silent.run(&["PING"]);
    assert_eq!(connect(&cluster.nodes[2]).run(&["GET", key]), bulk("1"));

    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_settled(3);
    assert_eq!(connect(&cluster.nodes[0]).run(&["GET", key]), moved, "after a restart");
}

#[test]
fn a_node_that_stops_or_leaves_redirects_old_and_new_connections() {
    for leaves in [false, true] {
        let mut cluster = Cluster::started(2, &[]);
        let node = &cluster.nodes[0];
        let address = node.address("cluster");
        let key = keys_of(node, node).remove(0);
        let moved = moved(&key, cluster.nodes[1].address("cluster"));
        let mut client = Client::connect(address);
        thread::scope(|scope| {
            if leaves {
                scope.spawn(|| assert!(node.cli(&["leave"]).status.success()));
            } else {
                node.signal("TERM");
            }
            wait_for("a transaction is redirected", || {
                pipeline(&mut client, "MULTI; INCR #; EXEC", &key).contains(&moved).then_some(())
            });
            assert_eq!(Client::connect(address).run(&["GET", &key]), moved);
            wait_for("the node stops despite its client", || client.try_run(&["GET", &key]).err());
        });
        assert_eq!(cluster.nodes[0].wait_exit(), Some(0));
    }
}

#[test]
fn own_events_come_from_the_primary_alone() {
    let settings = ["client.cluster_events=own", "client.notify_keyspace_events=E$"];
    let cluster = Cluster::started(2, &settings);
    let [own, foreign] = [0, 1].map(|it| keys_of(&cluster.nodes[it], &cluster.nodes[0]).remove(0));
    let [mut filtered, mut plain] = [connect(&cluster.nodes[0]), cluster.client(0)];
    for listener in [&mut filtered, &mut plain] {
        listener.run(&["SUBSCRIBE", "__keyevent@0__:set"]);
    }
    let mut writer = cluster.client(1);
    wait_for("the client port gets the other node's events", || {
        assert_eq!(writer.run(&["SET", &foreign, "v"]), ok());
        items(&plain.run(&["PING"])).contains(&bulk(&foreign)).then_some(())
    });
    assert_eq!(writer.run(&["SET", &own, "v"]), ok());
    assert_eq!(items(&filtered.receive().unwrap())[2], bulk(&own));
}
