//! Usage by prefix, hot keys, and the secrecy of their names.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;

use crate::support::resp::{Client, ok};
use crate::support::{Cluster, Node, wait_for};

/// Sends inline commands in pipelines. A pipeline with an error is repeated, because a stalled node
/// refuses commands for a moment.
fn send(client: &mut Client, commands: impl Iterator<Item = String>) {
    for batch in commands.collect::<Vec<_>>().chunks(200) {
        wait_for("a pipeline succeeds", || {
            client.send_raw((batch.join("\r\n") + "\r\n").as_bytes()).unwrap();
            let errors = batch.iter().filter(|_| client.receive().unwrap().is_error()).count();
            (errors == 0).then_some(())
        });
    }
}

fn stdout(node: &Node, args: &[&str]) -> String {
    let output = node.cli(args);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Sends `GET path` over TCP, and returns the whole response.
fn public_response(node: &Node, path: &str) -> String {
    let mut stream = TcpStream::connect(node.address("admin")).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn hot_keys(node: &Node) -> Value {
    serde_json::from_str(&stdout(node, &["hotkeys", "--json"])).unwrap()
}

fn row<'v>(usage: &'v Value, prefix: &str) -> &'v Value {
    let rows = usage["prefixes"].as_array().unwrap();
    rows.iter().find(|row| row["prefix"] == prefix).unwrap_or(&Value::Null)
}

#[test]
fn usage_counts_each_key_once_and_hides_rare_names() {
    let mut cluster = Cluster::started(3, &["admin.metric_prefixes=page:,user:"]);
    let mut client = cluster.client(0);
    let page = "p".repeat(10_000);
    send(&mut client, (0..100).map(|n| format!("SET page:{n} {page} EX 1000")));
    send(&mut client, (0..600).map(|n| format!("HSET user:{n}:cart item 1")));
    send(
        &mut client,
        ["topsecret", "rare:one"].iter().map(|name| format!("SET {name} {page}{page}")),
    );
    let usage = wait_for("the usage report includes the reads", || {
        send(&mut client, (0..50).map(|n| format!("MGET page:{n} absent:{n}")));
        let usage = cluster.nodes[1].json("/v1/usage")?;
        (row(&usage, "absent:")["hit_ratio"] == 0.0 && row(&usage, "page:")["hit_ratio"] == 1.0)
            .then_some(usage)
    });
    assert_eq!(usage["nodes"].as_array().unwrap().len(), 3, "{usage}");
    assert_eq!(usage["prefixes"][0]["prefix"], "page:");
    for (prefix, keys, lasting) in [("page:", 100, 0), ("user:", 600, 600), ("other", 1, 1)] {
        assert_eq!(row(&usage, prefix)["keys"], keys, "{usage}");
        assert_eq!(row(&usage, prefix)["keys_without_expiry"], lasting, "{usage}");
    }
    assert!((1_000_000..1_100_000).contains(&row(&usage, "page:")["bytes"].as_u64().unwrap()));

    let node = &cluster.nodes[2];
    let deeper = node.json("/v1/usage?depth=2").unwrap();
    assert_eq!(row(&deeper, "user:*:cart")["keys"], 600, "{deeper}");
    for path in ["/v1/usage?depth=4", "/v1/hotkeys", "/v1/overview", "/metrics"] {
        let text = public_response(node, path);
        assert!(!text.contains("topsecret") && !text.contains("rare:"), "{path}: {text}");
    }
    assert!(public_response(node, "/v1/usage").contains(r#""prefix":"other","keys":2,"#));
    assert!(public_response(node, "/v1/hotkeys").starts_with("HTTP/1.1 403"));
    assert!(public_response(node, "/v1/slowlog").starts_with("HTTP/1.1 403"));
    assert_eq!(node.http("/v1/usage?depth=0").unwrap().0, 400);
    assert!(stdout(node, &["usage", "--format", "plain"]).contains("rare:\t1\t"));

    let sum = |name, label| cluster.nodes.iter().map(|it| it.metric(name, label)).sum::<f64>();
    wait_for("the listed prefixes have metrics", || {
        let has_keys = (sum("chickadee_prefix_keys", "user:") - 600.0).abs() < 0.5;
        (has_keys && sum("chickadee_prefix_reads_total", "page:\",result=\"hit") > 0.0)
            .then_some(())
    });
    cluster.nodes[2].kill();
    let usage = cluster.nodes[0].json("/v1/usage").unwrap();
    assert_eq!(usage["nodes"].as_array().unwrap().len(), 2, "{usage}");
}

#[test]
fn a_hot_key_is_named_on_the_socket_and_ranked_by_object_freq() {
    let cluster = Cluster::started(2, &[]);
    let mut client = cluster.client(0);
    assert_eq!(client.run(&["SET", "large\x1b[2J", &"v".repeat(50_000)]), ok());
    send(&mut client, ["{t}hot", "warm"].iter().map(|name| format!("SET {name} v")));
    let mut load = || {
        let name = |n: u32| if n.is_multiple_of(50) { "warm" } else { "{t}hot" };
        send(&mut client, (0..5_000).map(|n| format!("GET {}", name(n))));
    };
    let hot = wait_for("the key is listed", || {
        load();
        Some(hot_keys(&cluster.nodes[1])).filter(|hot| hot["keys"][0]["key"] == "{t}hot")
    });
    // Until the figures of its peer have arrived, a node may take itself for the hot spot.
    let names_node = format!("makes {} much busier", hot["keys"][0]["node"].as_str().unwrap());
    let verdict = wait_for("the verdict mentions the hot spot", || {
        load();
        let verdict = cluster.nodes[1].status()?["verdict"].to_string();
        verdict.contains(&names_node).then_some(verdict)
    });
    assert!(!verdict.contains("{t}hot"), "{verdict}");
    wait_for("one node is a hot spot", || {
        load();
        let spots: f64 = cluster.nodes.iter().map(|it| it.metric("chickadee_hot_spot", "")).sum();
        (spots > 0.5 && spots < 1.5).then_some(())
    });
    assert_eq!(hot["hash_tags"][0]["tag"], "t");
    assert_eq!(hot["largest"][0]["key"], "large\\u{1b}[2J");
    let table = stdout(&cluster.nodes[0], &["hotkeys"]);
    assert!(table.contains("large\\u{1b}[2J") && !table.contains('\x1b'), "{table}");
    let [hot, warm] = ["{t}hot", "warm"].map(|name| client.run(&["OBJECT", "FREQ", name]).int());
    assert!(hot > warm && warm > Some(3), "{hot:?} {warm:?}");
}

#[test]
fn a_full_cache_shows_its_evictions_and_what_more_memory_would_buy() {
    let cluster = Cluster::started(1, &["memory.limit=8MiB"]);
    let mut client = cluster.client(0);
    let value = "v".repeat(1_000);
    // The keys need one and a half times the memory. With `NX`, a key is written only if it is
    // missing, as by an application that fills its cache after a miss.
    let usage = wait_for("twice the memory would help", || {
        let pair = |n| [format!("GET item:{n}"), format!("SET item:{n} {value} NX")];
        send(&mut client, (0..11_000).flat_map(pair));
        let usage = cluster.nodes[0].json("/v1/usage")?;
        let ratio = |point: usize| usage["hit_ratio_curve"]["points"][point]["hit_ratio"].as_f64();
        (ratio(3)? > ratio(2)? + 0.1).then_some(usage)
    });
    assert!(row(&usage, "item:")["evictions_per_second"].as_f64().unwrap() > 0.0, "{usage}");
    assert!(stdout(&cluster.nodes[0], &["usage"]).contains("with twice the memory."));
}
