//! The commands with which tools describe a server and its keys agree with the data.

use std::collections::BTreeSet;

use crate::support::resp::{Client, Reply, commands, ok};
use crate::support::{Cluster, wait_for};

/// Runs commands for each number below `count`, which takes the place of `#`.
fn repeat(client: &mut Client, text: &str, count: usize) -> Vec<Reply> {
    let all = (0..count).flat_map(|number| commands(&text.replace('#', &number.to_string())));
    client.pipeline(&all.collect::<Vec<_>>())
}

#[test]
fn redis_insight_finds_a_standalone_server() {
    let cluster = Cluster::started(1, &[]);
    let mut client = cluster.client(0);
    let probes = commands("SENTINEL|MASTERS;CLUSTER|INFO");
    assert!(!client.pipeline(&probes).iter().any(Reply::is_error));
    assert_eq!(client.run(&["CLIENT", "SETNAME", "redisinsight-browser-7"]), ok());
    assert!(client.pipeline(&probes).iter().all(Reply::is_error));
}

#[test]
fn the_counters_of_all_nodes_add_up_to_what_happened() {
    let cluster = Cluster::started(3, &[]);
    let mut client = cluster.client(0);
    let sum = |port, name: &str| -> u64 {
        let counts = cluster.nodes.iter().map(|node| {
            let info = Client::connect(node.address(port)).run(&["INFO", "stats"]).text().unwrap();
            info.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok()).unwrap()
        });
        counts.sum()
    };
    repeat(&mut client, "SET|k#|1;TTL|k#;GET|none#;LPOP|none#", 100);
    for port in ["client", "cluster"] {
        assert_eq!(["keyspace_hits:", "keyspace_misses:"].map(|it| sum(port, it)), [100, 100]);
    }
    repeat(&mut client, "SET|k#|1|PX|5", 100);
    for number in 0..50 {
        let set = ["SET", &format!("k{number}"), "1", "NX"];
        wait_for("the key has expired", || (client.run(&set) == ok()).then_some(()));
    }
    wait_for("all copies have dropped the other keys", || {
        let copies = cluster.nodes.iter().map(|it| it.status()?["store"]["keys"].as_u64());
        (copies.sum::<Option<u64>>()? == 100 && sum("client", "expired_keys:") >= 100).then_some(())
    });
    assert_eq!(sum("client", "expired_keys:"), 100);
}

#[test]
fn a_random_key_is_any_key_however_uneven_the_slots() {
    let cluster = Cluster::started(3, &[]);
    let mut client = cluster.client(0);
    repeat(&mut client, "SET|{tag}#|1;DEL|{tag}gone#", 900);
    repeat(&mut client, "SET|lone#|1", 100);
    let names = repeat(&mut client, "RANDOMKEY", 500).into_iter().map(|it| it.text().unwrap());
    let tagged: Vec<_> = names.filter(|name| name.starts_with("{tag}")).collect();
    assert!((400..495).contains(&tagged.len()), "{}", tagged.len());
    assert!(tagged.iter().all(|name| !name.contains("gone")));
    assert!(BTreeSet::from_iter(tagged).len() > 250);
}

#[test]
fn keys_have_an_idle_time_unless_the_reported_policy_is_lfu() {
    let cluster = Cluster::started(2, &["memory.policy=evict-volatile"]);
    let mut client = cluster.client(0);
    let idle = |client: &mut Client, key| client.run(&["OBJECT", "IDLETIME", key]).int();
    client.pipeline(&commands("SET|read|1;SET|lock|1;SET|unused|1"));
    wait_for("only the unused key is idle", || {
        client.pipeline(&commands("GET|read;SETNX|lock|1"));
        let [unused, read, lock] = ["unused", "read", "lock"].map(|it| idle(&mut client, it));
        (unused? > 0 && read? == 0 && lock? == 0).then_some(())
    });
    for (policy, is_timed) in [("allkeys-lfu", false), ("noeviction", true)] {
        assert_eq!(client.run(&["CONFIG", "SET", "maxmemory-policy", policy]), ok());
        wait_for(policy, || (idle(&mut client, "read").is_some() == is_timed).then_some(()));
    }
}

#[test]
fn a_consumer_that_finds_nothing_is_inactive_but_not_idle() {
    let cluster = Cluster::started(1, &[]);
    let mut client = cluster.client(0);
    let read = "XREADGROUP|GROUP|g|c|STREAMS|s|>";
    let script = "local c = redis.call('XINFO', 'CONSUMERS', 's', 'g')[1] return c[8] - c[6]";
    client.run(&["XGROUP", "CREATE", "s", "g", "0", "MKSTREAM"]);
    for attempt in [read, "XAUTOCLAIM|s|g|c|9999999|0"] {
        let mut lead_after = |text: &str| {
            client.pipeline(&commands(text));
            client.run(&["EVAL", script, "1", "s"]).int().unwrap()
        };
        assert_eq!(lead_after(&format!("XADD|s|*|f|v;{read}")), 0);
        wait_for(attempt, || (lead_after(attempt) > 0).then_some(()));
    }
}
