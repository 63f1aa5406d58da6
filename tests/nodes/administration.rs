//! Commands for operators that Redis 7.0 lacks, or has only in cluster mode.

use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::{Cluster, wait_for};

fn run(client: &mut Client, line: &str) -> Reply {
    client.run(&line.split(' ').collect::<Vec<_>>())
}

fn array<const N: usize>(elements: [Reply; N]) -> Reply {
    Reply::Array(Some(elements.into()))
}

#[test]
fn every_node_counts_and_lists_the_keys_of_a_slot() {
    let cluster = Cluster::started(2, &["cluster.replicas=1"]);
    let mut writer = cluster.client(0);
    assert_eq!(run(&mut writer, "MSET {t}a 1 {t}b 2 {t}c 3 other 4"), ok());
    let slot = run(&mut writer, "CLUSTER KEYSLOT t").int().unwrap();
    let count = format!("CLUSTER COUNTKEYSINSLOT {slot}");
    for (node, port) in cluster.nodes.iter().flat_map(|it| [(it, "client"), (it, "cluster")]) {
        let mut client = Client::connect(node.address(port));
        assert_eq!(run(&mut client, &count), Reply::Int(3));
        let mut names = |most: u32| {
            let reply = run(&mut client, &format!("CLUSTER GETKEYSINSLOT {slot} {most}"));
            let Reply::Array(Some(names)) = reply else { unreachable!("{reply:?}") };
            let mut names: Vec<String> = names.iter().filter_map(Reply::text).collect();
            names.sort();
            names
        };
        assert_eq!(names(10), ["{t}a", "{t}b", "{t}c"]);
        assert_eq!([names(0).len(), names(2).len()], [0, 2]);
    }
    for line in ["MULTI", "DEL {t}a", &count] {
        assert!(!run(&mut writer, line).is_error());
    }
    assert_eq!(run(&mut writer, "EXEC"), array([Reply::Int(1), Reply::Int(2)]));
    let script = format!("return redis.call('cluster', 'countkeysinslot', {slot})");
    assert_eq!(writer.run(&["EVAL", &script, "0"]), Reply::Int(2));
    for (line, error) in [
        ("CLUSTER COUNTKEYSINSLOT 16384", "ERR Invalid slot"),
        ("CLUSTER COUNTKEYSINSLOT x", "ERR value is not an integer or out of range"),
        ("CLUSTER GETKEYSINSLOT 0 -1", "ERR Invalid slot or number of keys"),
    ] {
        assert_eq!(run(&mut writer, line), Reply::Error(error.to_owned()));
    }
}

#[test]
fn a_node_answers_waitaof_lolwut_and_swapdb_and_kills_clients_by_age() {
    let cluster = Cluster::started(1, &[]);
    let mut old = cluster.client(0);
    assert_eq!(run(&mut old, "ECHO here"), bulk("here"));
    let mut client = cluster.client(0);
    assert_eq!(run(&mut client, "WAITAOF 0 1 0"), array([Reply::Int(0), Reply::Int(0)]));
    assert!(run(&mut client, "LOLWUT VERSION 5").text().unwrap().contains("Redis ver. 7.4.0"));
    for (line, error) in [
        ("WAITAOF 1 0 0", "appendonly is disabled"),
        ("WAITAOF 2 0 0", "between 0 and 1"),
        ("WAITAOF 0 -1 0", "must be positive"),
        ("WAITAOF 0 0 -1", "timeout is negative"),
        ("LOLWUT VERSION x", "not an integer"),
        ("SWAPDB 0 1", "SWAPDB is not supported"),
        ("CLIENT KILL MAXAGE 0", "maxage should be greater than 0"),
        ("CLIENT KILL MAXAGE x", "maxage is not an integer"),
    ] {
        let reply = run(&mut client, line);
        assert!(reply.is_error() && reply.text().unwrap().contains(error), "{line}: {reply:?}");
    }
    assert_eq!(run(&mut client, "CLIENT KILL MAXAGE 3600"), Reply::Int(0));
    wait_for("the other client is a second old", || {
        (run(&mut client, "CLIENT KILL MAXAGE 1") == Reply::Int(1)).then_some(())
    });
    assert_eq!(old.rest(), "");
}
