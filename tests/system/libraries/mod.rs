//! Runs Java and Go applications in each client mode while nodes die, restart and join, and
//! ioredis in a database above 15.
//!
//! The script `run` builds the applications and starts these tests. `application` describes what
//! each of them does.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

mod application;

use std::path::PathBuf;
use std::process::Command;
use std::{env, thread};

use application::{Application, Jobs, Mode};

use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::{Cluster, PROGRAM, free_port, manual_page, wait_for};

/// Adds a node that keeps its ports when it restarts.
fn add_node(cluster: &mut Cluster) {
    let client = format!("client.listen=127.0.0.1:{}", free_port());
    cluster.add(&[&client, &format!("client.cluster_listen=127.0.0.1:{}", free_port())]);
    cluster.wait_settled(cluster.nodes.len());
}

fn start_node(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node].start();
    cluster.wait_settled(cluster.nodes.len());
}

/// Returns the master of this host's Sentinel clients, and a hash tag whose primary is that node.
fn home_and_tag(cluster: &Cluster) -> (usize, String) {
    let last = |reply| match reply {
        Reply::Array(Some(mut items)) => items.pop()?.text(),
        _ => None,
    };
    let mut client = cluster.client(0);
    let master = last(client.run(&["SENTINEL", "get-master-addr-by-name", "mymaster"])).unwrap();
    let mut ports = cluster.nodes.iter().map(|node| node.address("client").port().to_string());
    let home = ports.position(|port| port == master).unwrap();
    for number in 0..100 {
        client.run(&["SET", &format!("{{tag{number}}}"), ""]);
    }
    let keys = Client::connect(cluster.nodes[home].address("cluster")).run(&["KEYS", "*"]);
    (home, last(keys).unwrap())
}

/// Counts the subscriptions of Redisson's local caches in cluster mode. Other libraries have none.
fn local_cache_subscriptions(cluster: &Cluster) -> Option<i64> {
    let items = |reply| if let Reply::Array(items) = reply { items } else { None };
    let mut total = 0;
    for node in &cluster.nodes {
        let mut client = Client::connect(node.address("cluster"));
        for channel in items(client.run(&["PUBSUB", "CHANNELS", "{cluster:prices:*"]))? {
            let count = items(client.run(&["PUBSUB", "NUMSUB", &channel.text()?]))?.pop()?;
            let Reply::Int(count) = count else { return None };
            total += count;
        }
    }
    Some(total)
}

/// Keeps the applications working during `change`, and then checks them.
fn survive(apps: &mut [Application], event: &str, jobs: Jobs, change: impl FnOnce() + Send) {
    thread::scope(|scope| {
        let change = scope.spawn(change);
        thread::scope(|scope| {
            for app in apps {
                scope.spawn(|| {
                    while !change.is_finished() {
                        app.work();
                    }
                    app.check(event, jobs);
                });
            }
        });
    });
}

fn tested_program() -> PathBuf {
    env::var_os("TESTED_PROGRAM").map_or_else(|| PROGRAM.into(), PathBuf::from)
}

fn stays_right_while_nodes_change(library: &str) {
    let mut cluster = Cluster::new(&["sentinel.name=mymaster", "cluster.ring_grace=10m"]);
    cluster.program = tested_program();
    (0..3).for_each(|_| add_node(&mut cluster));
    // All applications begin with their queue and its connections at the node `home`.
    let (home, tag) = home_and_tag(&cluster);
    let apps = &mut [Mode::Standalone, Mode::Sentinel, Mode::Cluster].map(|mode| {
        let which = if mode == Mode::Cluster { "cluster" } else { "client" };
        let count = if mode == Mode::Standalone { 1 } else { 3 };
        let nodes = (0..count).map(|it| cluster.nodes[(home + it) % 3].address(which).to_string());
        Application::start(library, mode, &nodes.collect::<Vec<_>>(), &tag)
    });
    let other = (home + 1) % 3;
    survive(apps, "the start", Jobs::Kept, || {});
    let subscriptions = local_cache_subscriptions(&cluster).unwrap();
    assert_eq!(subscriptions > 0, library == "redisson");
    survive(apps, "the death of another node", Jobs::Kept, || cluster.nodes[other].kill());
    survive(apps, "its return", Jobs::Kept, || start_node(&mut cluster, other));
    // The standalone application has no other node to go to.
    survive(&mut apps[1..], "the death of its node", Jobs::AtRisk, || cluster.nodes[home].kill());
    survive(apps, "the return of its node", Jobs::AtRisk, || start_node(&mut cluster, home));
    survive(apps, "a rolling restart", Jobs::AtRisk, || {
        for node in 0..3 {
            assert_eq!(cluster.nodes[node].terminate(), Some(0));
            start_node(&mut cluster, node);
            // Redisson drops a subscription whose slot moves while its connection is closed.
            wait_for("Redisson has subscribed again", || {
                (local_cache_subscriptions(&cluster)? >= subscriptions).then_some(())
            });
        }
    });
    survive(apps, "a join", Jobs::Kept, || add_node(&mut cluster));
}

#[test]
#[ignore = "tests/system/libraries/run builds the application"]
fn spring_stays_right_while_nodes_change() {
    stays_right_while_nodes_change("spring");
}

#[test]
#[ignore = "tests/system/libraries/run builds the application"]
fn redisson_stays_right_while_nodes_change() {
    stays_right_while_nodes_change("redisson");
}

#[test]
#[ignore = "tests/system/libraries/run builds the application"]
fn go_redis_stays_right_while_nodes_change() {
    stays_right_while_nodes_change("go-redis");
}

#[test]
#[ignore = "tests/system/libraries/run builds the application"]
fn rueidis_stays_right_while_nodes_change() {
    stays_right_while_nodes_change("rueidis");
}

#[test]
#[ignore = "tests/system/libraries/run builds the application"]
fn ioredis_works_in_database_20() {
    let cluster = Cluster::started_from(&tested_program(), 3, &["client.databases=32"]);
    let starter = PathBuf::from(env::var_os("APPLICATIONS").unwrap()).join("start-ioredis");
    let address = cluster.nodes[0].address("client").to_string();
    let output = Command::new(starter).env("ADDRESS", address).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut client = cluster.client(1);
    assert_eq!(client.run(&["SELECT", "20"]), ok());
    assert_eq!(client.run(&["GET", "title"]), bulk("20"));
}

#[test]
fn the_snippets_of_the_manual_are_parts_of_the_applications() {
    let page = manual_page("using/clients.md");
    let java = [include_str!("spring/SpringShop.java"), include_str!("redisson/RedissonShop.java")];
    let compact = |text: &str| text.split_whitespace().collect::<String>();
    for (label, source) in [
        ("properties", include_str!("spring/application.properties").to_owned()),
        ("java", java.concat()),
        ("go", [include_str!("go/goredis.go"), include_str!("go/rueidis.go")].concat()),
    ] {
        let start = format!("```{label}\n");
        assert!(page.contains(&start), "{label}");
        for rest in page.split(&start).skip(1) {
            let (snippet, _) = rest.split_once("```").unwrap();
            assert!(compact(&source).contains(&compact(snippet)), "{snippet}");
        }
    }
}
