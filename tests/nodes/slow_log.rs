//! The slow log of a client's node, and that of the cluster.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use serde_json::Value;

use crate::support::resp::{Client, Reply, commands, ok};
use crate::support::{Cluster, now, wait_for};

/// Returns the microseconds of each entry of a named client whose command begins with `prefix`.
fn durations(client: &mut Client, prefix: &str) -> Vec<i64> {
    let Reply::Array(Some(entries)) = client.run(&["SLOWLOG", "GET", "-1"]) else {
        return Vec::new();
    };
    let duration = |entry: &Reply| {
        let Reply::Array(Some(fields)) = entry else { return None };
        let [_, _, Reply::Int(micros), Reply::Array(Some(args)), _, name] = &fields[..] else {
            return None;
        };
        let words: Vec<_> = args.iter().filter_map(Reply::text).collect();
        (words.join(" ").starts_with(prefix) && name.text()? == "app").then_some(*micros)
    };
    entries.iter().filter_map(duration).collect()
}

fn named_client(cluster: &Cluster, node: usize, threshold: &str) -> Client {
    let mut client = cluster.client(node);
    assert_eq!(client.run(&["CLIENT", "SETNAME", "app"]), ok());
    assert_eq!(client.run(&["CONFIG", "SET", "slowlog-log-slower-than", threshold]), ok());
    client
}

fn merged(cluster: &Cluster) -> Value {
    let output = cluster.nodes[0].cli(&["slowlog", "--count", "100", "--json"]);
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn slow_commands_are_listed_at_their_clients_node_and_merged() {
    let mut cluster = Cluster::started(2, &["memory.limit=512MiB"]);
    let mut writer = cluster.client(0);
    for first in (0..100_000).step_by(5_000) {
        let mut command = vec!["RPUSH".to_owned(), "list".to_owned()];
        command.extend((first..first + 5_000).map(|number| (number * 7_919 % 100_003).to_string()));
        assert_eq!(writer.run(&command), Reply::Int(first + 5_000));
    }
    for node in 0..2 {
        let mut client = named_client(&cluster, node, "1000");
        for (pipeline, shown) in [
            ("LLEN list; SORT list ALPHA LIMIT 50000 1; LLEN list", "SORT list ALPHA LIMIT"),
            ("SORT list ALPHA STORE other", "SORT list ALPHA STORE other"),
            ("MULTI; LLEN list; SORT list DESC ALPHA LIMIT 50000 1; EXEC", "SORT list DESC"),
            ("EVAL return#redis.call('SORT',KEYS[1],'ALPHA') 1 list", "EVAL"),
        ] {
            let pipeline = commands(&pipeline.replace("; ", ";").replace(' ', "|"));
            wait_for(shown, || {
                let replies = client.pipeline(&pipeline);
                assert!(!replies.iter().any(Reply::is_error), "{replies:?}");
                durations(&mut client, shown).pop()
            });
        }
    }
    let all = merged(&cluster);
    let entries = all["entries"].as_array().unwrap();
    for node in ["n0", "n1"] {
        assert!(entries.iter().any(|it| it["node"] == node && it["command"][0] == "EVAL"), "{all}");
    }
    assert!(entries.iter().all(|it| it["client"] != "peer"), "{all}");
    assert!(entries.iter().rev().map(|it| it["at"].as_str()).is_sorted(), "{all}");
    cluster.nodes[1].kill();
    assert_eq!(merged(&cluster)["missing_nodes"][0], "n1");
}

#[test]
fn the_wait_of_a_blocking_command_does_not_count() {
    let cluster = Cluster::started(2, &[]);
    for node in 0..2 {
        let mut client = named_client(&cluster, node, "0");
        wait_for("most of the time is left out", || {
            assert_eq!(client.run(&["SLOWLOG", "RESET"]), ok());
            let began = now();
            assert_eq!(client.run(&["BLPOP", "none", "0.2"]), Reply::Array(None));
            let elapsed = i64::try_from(now().duration_since(began).as_micros()).unwrap();
            let logged = durations(&mut client, "BLPOP");
            assert_eq!(logged.len(), 1);
            (logged[0] < elapsed / 2).then_some(())
        });
    }
}

#[test]
fn no_password_is_listed() {
    let cluster = Cluster::started(1, &[]);
    let mut client = named_client(&cluster, 0, "0");
    client.pipeline(&commands(
        "CONFIG|SET|requirepass|hidden;CONFIG|SET|MASTERAUTH|hidden;\
         SENTINEL|SET|name|auth-pass|hidden;MULTI;ACL|SETUSER|app|>hidden;EXEC;ECHO|shown",
    ));
    let all = merged(&cluster).to_string();
    assert!(all.contains("shown") && !all.contains("hidden"), "{all}");
}
