//! `CONFIG SET`, `SAVE` and `BGSAVE` in clusters of real processes.

use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::{Cluster, wait_for};

const NOTICES: &str = "notify-keyspace-events";

fn parameter(client: &mut Client, name: &str) -> String {
    let reply = client.run(&["config", "get", name]);
    let Reply::Array(Some(pair)) = reply else { unreachable!("{reply:?}") };
    pair[1].text().expect("a value is a string")
}

fn is_error(reply: &Reply, part: &str) -> bool {
    reply.is_error() && format!("{reply:?}").contains(part)
}

#[test]
fn a_parameter_holds_at_all_nodes_also_at_those_that_join_or_return() {
    let mut cluster = Cluster::started(3, &["client.notify_keyspace_events=Ex"]);
    let notices = |cluster: &Cluster, node| parameter(&mut cluster.client(node), NOTICES);
    cluster.nodes[2].terminate();
    assert_eq!(cluster.client(0).run(&["config", "set", NOTICES, "E$", "timeout", "900"]), ok());
    assert_eq!(notices(&cluster, 1), "$E");
    cluster.nodes[2].start();
    let late = cluster.add(&[]);
    cluster.wait_settled(4);
    for node in 0..=late {
        let mut listener = cluster.client(node);
        assert_eq!(parameter(&mut listener, "timeout"), "900");
        listener.run(&["subscribe", "__keyevent@0__:set"]);
        let mut writer = cluster.client(0);
        wait_for("the subscriber hears of a write", || {
            writer.run(&["set", "key", "value"]);
            (listener.run(&["ping"]) != Reply::Array(Some(vec![bulk("pong"), bulk("")])))
                .then_some(())
        });
    }

    let mut one_node = Client::connect(cluster.nodes[1].address("cluster"));
    assert_eq!(one_node.run(&["config", "set", NOTICES, "Kg", "timeout", "800"]), ok());
    assert_eq!([0, 1].map(|node| notices(&cluster, node)), ["gK"; 2]);
    assert_eq!([0, 1].map(|node| parameter(&mut cluster.client(node), "timeout")), ["900", "800"]);
    assert_eq!(cluster.client(late).run(&["config", "set", NOTICES, "default"]), ok());
    assert_eq!([0, 1, 2, late].map(|node| notices(&cluster, node)), ["xE"; 4]);

    let refused = cluster.client(0).run(&["config", "set", NOTICES, "KA", "timeout", "soon"]);
    assert!(is_error(&refused, "'timeout'"), "{refused:?}");
    assert_eq!(notices(&cluster, 0), "xE");
}

#[test]
fn the_memory_and_script_limits_take_effect_at_once() {
    let settings = ["memory.limit=64MiB", "memory.policy=refuse", "script.time_limit=1m"];
    let cluster = Cluster::started(2, &settings);
    let [mut client, mut other] = [0, 1].map(|node| cluster.client(node));
    assert_eq!(client.run(&["config", "set", "lua-time-limit", "20"]), ok());
    assert!(is_error(&other.run(&["eval", "while true do end", "0"]), "time_limit"));

    let value = "v".repeat(20_000);
    assert!(is_error(&client.run(&["config", "set", "maxmemory", "1gb"]), "memory.limit"));
    assert_eq!(client.run(&["config", "set", "maxmemory", "12mb"]), ok());
    let mut write = |number: usize| other.run(&["set", &format!("key:{number}"), &value]);
    let full = (0..1_000).find(|number| is_error(&write(*number), "OOM")).expect("memory is full");
    assert_eq!(client.run(&["config", "set", "maxmemory-policy", "allkeys-lru"]), ok());
    for number in full..2 * full {
        assert_eq!(write(number), ok(), "the keys that the old policy kept are evicted");
    }
    assert_eq!(client.run(&["config", "set", "maxmemory", "0"]), ok());
    assert_eq!(parameter(&mut other, "maxmemory"), (64 << 20).to_string());
}

#[test]
fn saved_keys_survive_a_crash_of_all_nodes() {
    let mut cluster = Cluster::started(2, &[]);
    let mut client = cluster.client(0);
    assert_eq!(client.run(&["bgsave"]).text().as_deref(), Some("Background saving started"));
    wait_for("all nodes have a snapshot", || {
        cluster.nodes.iter().all(|node| node.data().join("snapshot").exists()).then_some(())
    });
    assert_eq!(client.run(&["mset", "a", "1", "b", "2", "c", "3"]), ok());
    assert_eq!(client.run(&["save"]), ok());
    cluster.nodes.iter_mut().for_each(crate::support::Node::kill);
    cluster.nodes.iter_mut().for_each(crate::support::Node::start);
    cluster.wait_settled(2);
    assert_eq!(cluster.client(1).run(&["dbsize"]), Reply::Int(3));

    cluster.add(&["snapshot.enabled=false"]);
    cluster.wait_settled(3);
    let refused = cluster.client(0).run(&["save"]);
    assert!(is_error(&refused, "n2 wrote no snapshot: snapshot.enabled"), "{refused:?}");
}

#[test]
fn the_idle_timeout_spares_clients_that_listen_or_wait() {
    let cluster = Cluster::started(1, &["client.idle_timeout=2s"]);
    let spared = ["MONITOR", "SUBSCRIBE a", "PSUBSCRIBE a", "SSUBSCRIBE a", "BLPOP a 0"];
    let _clients = spared.map(|request| {
        let mut client = cluster.client(0);
        client.send_raw(format!("CLIENT SETNAME spared\r\n{request}\r\n").as_bytes()).unwrap();
        client
    });
    // These send nothing, because each line for a monitor would restart its timeout.
    for _timeout in 0..2 {
        assert_eq!(cluster.client(0).rest(), "");
    }
    let list = cluster.client(0).run(&["CLIENT", "LIST"]).text().unwrap();
    assert_eq!(list.matches("name=spared").count(), spared.len(), "{list}");
}

#[test]
fn info_reports_the_largest_recent_buffers() {
    let cluster = Cluster::started(1, &[]);
    let mut client = cluster.client(0);
    let value = "v".repeat(500_000);
    for name in ["client_recent_max_input_buffer:", "client_recent_max_output_buffer:"] {
        wait_for(name, || {
            assert!(!client.run(&["ECHO", &value]).is_error());
            let info = client.run(&["INFO", "clients"]).text().unwrap();
            let bytes = info.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            (bytes.parse::<usize>().unwrap() >= 400_000).then_some(())
        });
    }
}
