//! Function libraries in clusters of real processes.

use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::{Cluster, Node, wait_for};

const BANK: &str = "#!lua name=bank
    local function balance(key) return tonumber(redis.call('get', key) or 0) end
    redis.register_function('transfer', function(keys, args)
        redis.call('set', keys[1], balance(keys[1]) - args[1])
        redis.call('set', keys[2], balance(keys[2]) + args[1])
        return 1
    end)
    redis.register_function{function_name = 'total', flags = {'no-writes'}, callback = function(keys)
        return balance(keys[1]) + balance(keys[2])
    end}
    redis.register_function('endless', function(keys)
        redis.call('set', keys[1], 'x') while true do end
    end)";

/// Returns a library with one function of the same name, which returns `result`.
fn constant(name: &str, result: i64) -> String {
    format!("#!lua name={name}\nredis.register_function('{name}', function() return {result} end)")
}

fn is_error(reply: &Reply, part: &str) -> bool {
    reply.is_error() && format!("{reply:?}").contains(part)
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn libraries_reach_all_nodes_and_survive_flushes_absences_and_crashes() {
    let mut cluster = Cluster::started(3, &[]);
    let mut client = cluster.client(0);
    for name in ["kept", "deleted"] {
        assert_eq!(client.run(&["function", "load", &constant(name, 1)]), bulk(name));
        assert_eq!(cluster.client(2).run(&["fcall", name, "0"]), Reply::Int(1));
    }
    wait_for("the keys are flushed", || (client.run(&["flushall"]) == ok()).then_some(()));
    assert_eq!(client.run(&["fcall", "kept", "0"]), Reply::Int(1));
    cluster.nodes[2].terminate();
    assert_eq!(client.run(&["function", "load", "replace", &constant("kept", 2)]), bulk("kept"));
    assert_eq!(client.run(&["function", "delete", "deleted"]), ok());

    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().rev().for_each(Node::start);
    cluster.wait_settled(3);
    let late = cluster.add(&[]);
    cluster.wait_settled(4);
    for node in 0..=late {
        let mut client = cluster.client(node);
        assert_eq!(client.run(&["fcall", "kept", "1", "key"]), Reply::Int(2), "node {node}");
        assert!(is_error(&client.run(&["fcall", "deleted", "0"]), "not found"), "node {node}");
    }
}

#[test]
fn a_function_is_atomic_over_keys_of_any_slots() {
    let cluster = Cluster::started(2, &["client.op_timeout=20s", "script.time_limit=1m"]);
    let mut client = cluster.client(0);
    assert_eq!(client.run(&["function", "load", BANK]), bulk("bank"));
    std::thread::scope(|scope| {
        for (node, from, to) in [(0, "a", "b"), (1, "b", "a"), (1, "a", "b")] {
            let mut client = cluster.client(node);
            scope.spawn(move || {
                for _ in 0..30 {
                    assert_eq!(
                        client.run(&["fcall", "transfer", "2", from, to, "1"]),
                        Reply::Int(1)
                    );
                    assert_eq!(client.run(&["fcall_ro", "total", "2", "a", "b"]), Reply::Int(0));
                }
            });
        }
    });
    assert_eq!(client.run(&["get", "b"]), bulk("30"));
    client.run(&["multi"]);
    client.run(&["fcall", "transfer", "2", "b", "c", "5"]);
    client.run(&["fcall_ro", "total", "2", "a", "b"]);
    let replies = [1, -5].map(Reply::Int).into();
    assert_eq!(client.run(&["exec"]), Reply::Array(Some(replies)));

    let mut caller = cluster.client(0);
    caller.send(&["fcall", "endless", "1", "a"]).expect("the request is sent");
    for node in [0, 1] {
        let mut observer = cluster.client(node);
        wait_for("the function is shown", || {
            let Reply::Array(Some(stats)) = observer.run(&["function", "stats"]) else {
                return None;
            };
            matches!(&stats[1], Reply::Array(Some(it)) if it[1] == bulk("endless")).then_some(())
        });
        // This script must not wait for the endless function. If it did, the function would reach
        // its time limit instead of being killed.
        let long = "for i = 1, 1e6 do end return 1";
        assert_eq!(observer.run(&["eval", long, "1", "{a}other"]), Reply::Int(1));
    }
    assert_eq!(client.run(&["function", "kill"]), ok());
    assert!(is_error(&caller.receive().expect("a reply comes"), "killed by user"));
    assert_eq!(client.run(&["get", "a"]), bulk("-30"));
}

#[test]
fn a_cluster_client_may_send_each_change_to_every_node() {
    let cluster = Cluster::started(2, &[]);
    let mut clients = [0, 1].map(|node| Client::connect(cluster.nodes[node].address("cluster")));
    let mut at_all = |args: &[&str]| clients.each_mut().map(|client| client.run(args));
    assert_eq!(at_all(&["function", "load", &constant("a", 1)]), [bulk("a"), bulk("a")]);
    let other = at_all(&["function", "load", &constant("a", 2)]);
    assert!(other.iter().all(|reply| is_error(reply, "already exists")), "{other:?}");
    assert_eq!(at_all(&["function", "delete", "a"]), [ok(), ok()]);
}

#[test]
fn a_function_has_the_rights_of_its_user() {
    let folder = tempfile::tempdir().expect("a temporary folder can be made");
    let file = folder.path().join("users.acl");
    let users = "user default on nopass ~* &* +@all\nuser app on >secret ~a ~b +@all -set\n";
    std::fs::write(&file, users).expect("the file can be written");
    let cluster = Cluster::started(2, &[&format!("client.acl_file={}", file.display())]);
    let mut client = cluster.client(0);
    assert_eq!(client.run(&["function", "load", BANK]), bulk("bank"));
    assert_eq!(client.run(&["auth", "app", "secret"]), ok());
    assert_eq!(client.run(&["fcall_ro", "total", "2", "a", "b"]), Reply::Int(0));
    assert!(is_error(&client.run(&["fcall_ro", "total", "2", "a", "c"]), "NOPERM"));
    assert!(is_error(&client.run(&["fcall", "transfer", "2", "a", "b", "1"]), "can't run"));
}

#[test]
fn a_library_reads_the_constants_of_valkey() {
    let cluster = Cluster::started(1, &[]);
    let mut client = cluster.client(0);
    let code = "#!lua name=l
        local about = server.SERVER_NAME .. server.VALKEY_VERSION .. '/' .. server.VALKEY_VERSION_NUM
        server.register_function('about', function() return about end)";
    assert_eq!(client.run(&["FUNCTION", "LOAD", code]), bulk("l"));
    assert_eq!(client.run(&["FCALL", "about", "0"]), bulk("redis7.4.0/459776"));
}

#[test]
fn of_concurrent_changes_at_different_nodes_each_sees_the_other() {
    let cluster = Cluster::started(2, &[]);
    let mut clients = [0, 1].map(|node| cluster.client(node));
    let mut successes = |requests: [[&str; 3]; 2]| {
        for (client, request) in clients.iter_mut().zip(requests) {
            client.send(&request).expect("the request is sent");
        }
        clients.each_mut().map(|client| !client.receive().expect("a reply comes").is_error())
    };
    for round in 0..5 {
        let name = format!("l{round}");
        let [first, second] = [0, 1].map(|result| constant(&name, result));
        let loaded = successes([["function", "load", &first], ["function", "load", &second]]);
        assert_ne!(loaded[0], loaded[1]);
        assert_eq!(cluster.client(0).run(&["fcall", &name, "0"]), Reply::Int(loaded[1].into()));
        let deleted = successes([["function", "delete", &name]; 2]);
        assert_ne!(deleted[0], deleted[1]);
    }
}
