//! Clusters of real processes on loopback: forming, joining, serving through any node, crashing,
//! restarting and leaving.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test whose cluster answers something else has failed"
)]

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::Value;

use crate::support::pipeline::{Model, NO_SUCH_KEY, Step};
use crate::support::resp::{Client, NIL, Reply, bulk, ok};
use crate::support::{Cluster, Node, free_port, now, wait_for};

/// Waits until a node sees a dead member.
fn wait_for_a_death(node: &Node) {
    wait_for("the member is dead", || {
        let members = node.json("/v1/members")?;
        members.as_array()?.iter().any(|it| it["state"] == "dead").then_some(())
    });
}

/// Makes gossip take longer to declare a member dead than a test waits for any condition.
const SLOW_DETECTION: &str = "gossip.probe_interval=15s";

fn key(number: usize) -> String {
    format!("key:{number}")
}

#[test]
fn any_node_serves_any_key() {
    let cluster = Cluster::started(3, &[]);
    let mut clients: Vec<Client> = (0..3).map(|number| cluster.client(number)).collect();
    for number in 0..300 {
        let value = "v".repeat(number * 7 % 3000 + 1);
        assert_eq!(clients[number % 3].run(&["SET", &key(number), &value]), ok());
        for client in &mut clients {
            assert_eq!(client.run(&["GET", &key(number)]), bulk(&value));
        }
    }
    for client in &mut clients {
        assert_eq!(client.run(&["DBSIZE"]), Reply::Int(300));
        assert_eq!(scan_all(client).len(), 300);
    }
    assert_eq!(clients[0].run(&["DEL", &key(1), &key(2), &key(3), "absent"]), Reply::Int(3));
    assert_eq!(clients[1].run(&["EXISTS", &key(1), &key(4), &key(4)]), Reply::Int(2));
    let got = clients[2].run(&["MGET", &key(3), &key(4), "absent"]);
    assert_eq!(got, Reply::Array(Some(vec![NIL, bulk(&"v".repeat(29)), NIL])));
    assert_eq!(clients[1].run(&["FLUSHALL"]), ok());
    wait_for("the flush is seen everywhere", || {
        clients.iter_mut().all(|client| client.run(&["DBSIZE"]) == Reply::Int(0)).then_some(())
    });
}

/// A later command of a pipeline must not overtake a command on several slots.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn commands_of_one_connection_run_in_their_order() {
    for nodes in [1, 3] {
        let cluster = Cluster::started(nodes, &[]);
        let mut rng = StdRng::seed_from_u64(7);
        let mut clients: Vec<Client> = (0..nodes).map(|number| cluster.client(number)).collect();
        let mut model = Model::new("ordered".to_owned());
        for round in 0..600 {
            let client = &mut clients[round % nodes];
            let steps: Vec<Step> =
                (0..40).map(|step| Step::draw(&mut rng, 6, round * 40 + step, 40_000)).collect();
            let requests: Vec<_> = steps.iter().map(|step| model.request(step)).collect();
            client.send_raw(&requests.concat()).unwrap();
            for step in &steps {
                for _queued in 1..step.replies() {
                    assert!(!client.receive().unwrap().is_error(), "{step:?}");
                }
                let reply = client.receive().unwrap().into();
                let has_failed =
                    matches!(&reply, chickadee::Reply::Error(text) if text != NO_SUCH_KEY);
                assert!(!has_failed, "{reply:?} to {step:?}");
                let checked = model.check(step, Some(&reply));
                assert_eq!(checked, Ok(()), "of {nodes} nodes, round {round}: {steps:?}");
            }
        }
    }
}

/// All parts of an `MSET` over many slots must be sent before a later command runs.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_command_over_many_slots_is_not_overtaken() {
    let cluster = Cluster::started(3, &[]);
    let mut client = cluster.client(1);
    let names: Vec<String> = (0..3_000).map(key).collect();
    for round in 0..10 {
        let mut old = vec!["MSET"];
        old.extend(names.iter().flat_map(|name| [name.as_str(), "old"]));
        client.send(&old).unwrap();
        let mut new = vec!["MSET".to_owned()];
        let some = names.iter().skip(round).step_by(37);
        new.extend(some.clone().flat_map(|name| [name.clone(), format!("new{round}")]));
        client.send(&new).unwrap();
        assert_eq!([client.receive().unwrap(), client.receive().unwrap()], [ok(), ok()]);
        for name in some {
            assert_eq!(client.run(&["GET", name]), bulk(&format!("new{round}")));
        }
    }
}

/// Most libraries write a whole pipeline before they read. The node must keep reading while it
/// writes replies, or both sides deadlock once the socket buffers are full.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_pipeline_may_be_written_before_any_reply_is_read() {
    let cluster = Cluster::started(2, &[]);
    let mut client = cluster.client(0);
    let count = 40_000;
    let value = "v".repeat(1_000);
    let mut pipeline = Vec::new();
    for number in 0..count {
        let key = key(number % 100);
        let length = key.len();
        write!(pipeline, "*2\r\n$4\r\nECHO\r\n$1000\r\n{value}\r\n").unwrap();
        write!(pipeline, "*3\r\n$6\r\nGETSET\r\n${length}\r\n{key}\r\n$1000\r\n{value}\r\n")
            .unwrap();
    }
    client.send_raw(&pipeline).unwrap();
    for number in 0..count {
        assert_eq!(client.receive().unwrap(), bulk(&value));
        let before = if number < 100 { NIL } else { bulk(&value) };
        assert_eq!(client.receive().unwrap(), before);
    }
}

/// A client that requests many large values of another node at once must not be disconnected.
#[test]
fn many_large_values_of_another_node_arrive() {
    let cluster = Cluster::started(2, &["client.output_buffer_limit=64MiB"]);
    let mut clients = [cluster.client(0), cluster.client(1)];
    let value = "v".repeat(1_000_000);
    for client in &mut clients {
        // This small reply must not raise the number of replies in flight.
        assert_eq!(client.run(&["SET", "large", &value]), ok());
        client.send_raw(&b"*2\r\n$3\r\nGET\r\n$5\r\nlarge\r\n".repeat(300)).unwrap();
        assert!((0..300).all(|_| client.receive().unwrap() == bulk(&value)));
    }
}

/// Forty clients that do not read must not each hold a value of the largest size.
#[test]
fn total_client_buffer_memory_is_bounded() {
    let settings =
        ["memory.limit=64MiB", "client.max_value_size=4MiB", "client.buffers_limit=16MiB"];
    let cluster = Cluster::started(1, &settings);
    let node = &cluster.nodes[0];
    let mut client = cluster.client(0);
    let value = "v".repeat(4_000_000);
    assert_eq!(client.run(&["SET", "large", &value]), ok());
    let before = peak_memory(node);
    let held = || node.metric("chickadee_client_buffer_bytes", "");
    let closed = || node.metric("chickadee_client_rejections_total", "memory");
    // Replies that nobody reads.
    let mut spared = cluster.client(0);
    assert_eq!(spared.run(&["CLIENT", "NO-EVICT", "ON"]), ok());
    for _ in 0..3 {
        spared.send(&["GET", "large"]).unwrap();
    }
    let mut readers: Vec<Client> = (0..40).map(|_| cluster.client(0)).collect();
    // These go in one write, because the node may close a connection after its first request.
    let requests = "*2\r\n$3\r\nGET\r\n$5\r\nlarge\r\n".repeat(3);
    for reader in &mut readers {
        reader.send_raw(requests.as_bytes()).unwrap();
    }
    wait_for("those that hold most are closed", || (closed() > 20.0).then_some(()));
    let is_within = || (held() <= f64::from(16 << 20)).then_some(());
    wait_for("the others are within the limit", is_within);
    let taken = peak_memory(node) - before;
    assert!(taken < 64, "the peak memory grew by {taken} MiB");
    drop(readers);
    assert!((0..3).all(|_| spared.receive().unwrap() == bulk(&value)), "NO-EVICT spares it");
    wait_for("what they held is given back", || (held() < f64::from(1 << 20)).then_some(()));
    // Incomplete requests.
    let before = closed();
    let mut writers: Vec<Client> = (0..15).map(|_| cluster.client(0)).collect();
    for writer in &mut writers {
        let start = format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$4000000\r\n{}", &value[..3_900_000]);
        let _one_may_be_closed = writer.send_raw(start.as_bytes());
    }
    wait_for("some of them are closed too", || (closed() > before + 5.0).then_some(()));
    wait_for("the others are within it again", is_within);
    assert_eq!(client.run(&["STRLEN", "large"]), Reply::Int(4_000_000));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn values_of_any_size_and_byte_cross_nodes() {
    let cluster = Cluster::started(3, &[]);
    let mut one = cluster.client(0);
    let mut other = cluster.client(2);
    for size in [0, 1, 1_000, 31_000, 32_768, 33_000, 100_000, 1_048_576, 40_000_000] {
        let value: Vec<u8> =
            (0..=250).map(|byte: u8| byte.wrapping_mul(31)).cycle().take(size).collect();
        let key = format!("size:{size}");
        assert_eq!(one.run(&[b"SET", key.as_bytes(), &value]), ok(), "{size}");
        assert_eq!(other.run(&["GET", &key]), Reply::Bulk(Some(value)), "{size}");
    }
}

/// The large value needs the memory of thousands of small ones, across all shards.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_large_value_evicts_many_small_ones() {
    let cluster = Cluster::started(1, &["memory.limit=16MiB"]);
    let mut client = cluster.client(0);
    for batch in 0..600 {
        let mut pipeline = Vec::new();
        for number in 0..1_000 {
            let key = key(batch * 1_000 + number);
            write!(pipeline, "*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n$1\r\nv\r\n", key.len()).unwrap();
        }
        client.send_raw(&pipeline).unwrap();
        assert!((0..1_000).all(|_| client.receive().unwrap() == ok()));
    }
    assert!(cluster.nodes[0].metric("chickadee_evictions_total", "memory") > 0.0);
    // A `SET` that fails may still have evicted entries. The next attempt can use their memory, so
    // a few attempts suffice.
    for size in [300_000, 1_000_000] {
        let key = format!("large:{size}");
        let value = "x".repeat(size);
        let tries = (0..3).map(|_| client.run(&["SET", &key, &value]));
        assert!(tries.into_iter().any(|reply| reply == ok()), "{size}");
    }
}

/// `APPEND` and `SETRANGE` create values that are longer than their arguments.
#[test]
fn growth_past_the_memory_limit_is_refused() {
    let refused = |reply: &Reply| matches!(reply, Reply::Error(text) if text.starts_with("OOM"));
    for policy in ["evict", "refuse"] {
        let policy = format!("memory.policy={policy}");
        let cluster = Cluster::started(1, &["memory.limit=16MiB", &policy]);
        let mut client = cluster.client(0);
        assert!(refused(&client.run(&["SETRANGE", "new", "20000000", "x"])));
        assert_eq!(client.run(&["EXISTS", "new"]), Reply::Int(0));
    }
    let cluster = Cluster::started(1, &["memory.limit=16MiB", "memory.policy=refuse"]);
    let mut client = cluster.client(0);
    let part = "v".repeat(1 << 20);
    let mut length = 0;
    let last = loop {
        match client.run(&["APPEND", "long", &part]) {
            Reply::Int(longer) if longer < 16 << 20 => length = longer,
            other => break other,
        }
    };
    assert!(refused(&last) && length >= 4 << 20, "{last:?} {length}");
    assert_eq!(client.run(&["STRLEN", "long"]), Reply::Int(length));
    let used = cluster.nodes[0].metric("chickadee_memory_used_bytes", "");
    assert!(used <= f64::from(16 << 20), "{used}");
}

/// Returns the peak resident memory of a node's process, in MiB.
pub(crate) fn peak_memory(node: &Node) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1024
}

/// A request of 7 kB can ask for a gigabyte of replies, and a pipeline of short requests for a
/// gigabyte of values. The limits must be checked before the memory is allocated.
#[test]
fn limits_are_checked_before_memory_is_allocated() {
    let settings = ["memory.limit=128MiB", "client.output_buffer_limit=64MiB"];
    let cluster = Cluster::started(2, &settings);
    let mut clients = [cluster.client(0), cluster.client(1)];
    let value = "v".repeat(1_000_000);
    let mut request = vec!["MGET"];
    for name in ["one", "two", "three"] {
        assert_eq!(clients[0].run(&["SET", name, &value]), ok());
    }
    request.extend(["one"; 999]);
    for client in &mut clients {
        assert!(client.run(&request).is_error(), "one slot");
        request.extend(["two", "three"]);
        assert!(client.run(&request).is_error(), "several slots");
        let few = [&["MGET"], &request[request.len() - 50..]].concat();
        let Reply::Array(Some(values)) = client.run(&few) else {
            panic!("an MGET of 50 MB is within the limits, and must succeed");
        };
        assert!(values.iter().all(|found| *found == bulk(&value)));
        for _ in 0..50 {
            client.send(&["SETRANGE", "long", "20000000", "x"]).unwrap();
        }
        for number in 0..50 {
            assert_eq!(client.receive().unwrap(), Reply::Int(20_000_001), "{number}");
        }
    }
    for node in &cluster.nodes {
        let peak = peak_memory(node);
        assert!(peak < 450, "{}: {peak} MiB", node.name);
    }
}

#[test]
fn copies_are_where_the_ring_says() {
    let cluster = Cluster::started(3, &[]);
    let mut client = cluster.client(1);
    for number in 0..60 {
        assert_eq!(client.run(&["SET", &key(number), "value"]), ok());
    }
    for number in 0..60 {
        // Former replicas drop a slot once its whole replica set has reported being in sync.
        wait_for("the copies are exactly where the ring says", || {
            let located = cluster.nodes[0].json(&format!("/v1/ring/locate?key={}", key(number)))?;
            let explained = cluster.nodes[2].json(&format!("/v1/explain?key={}", key(number)))?;
            let named = names(&located["replicas"], |_| true);
            let holding = names(&explained["copies"], |copy| copy["present"] == true);
            (named == holding && named.len() == 2).then_some(())
        });
    }
}

/// Returns the names of the rows that match `wanted`.
fn names(rows: &Value, wanted: impl Fn(&Value) -> bool) -> BTreeSet<String> {
    let rows = rows.as_array().into_iter().flatten().filter(|row| wanted(row));
    rows.filter_map(|row| row["name"].as_str()).map(str::to_owned).collect()
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_joining_node_syncs_while_clients_write() {
    let mut cluster = Cluster::started(3, &["peer.sync_rate=256KiB"]);
    let mut client = cluster.client(0);
    for first in (0..20_000).step_by(100) {
        let pairs = (first..first + 100).flat_map(|number| [key(number), "x".repeat(100)]);
        let words: Vec<String> = std::iter::once("MSET".to_owned()).chain(pairs).collect();
        assert_eq!(client.run(&words), ok());
    }
    let before = placement(&cluster.nodes[0]);
    let writing = Writer::start(&cluster, 0, 20_000);
    let joiner = cluster.add(&[]);
    let mut progress = BTreeSet::new();
    wait_for("the joining node is ready", || {
        let node = &cluster.nodes[joiner];
        let status = node.status()?;
        let ratio = node.metric("chickadee_sync_progress_ratio", "");
        if ratio > 0.0 && ratio < 1.0 {
            progress.insert(format!("{ratio:.3}"));
        }
        (status["ready"] == true).then_some(())
    });
    cluster.wait_settled(4);
    let written = writing.stop();
    assert!(progress.len() >= 3, "progress between 0 and 1 was seen {} times", progress.len());
    assert_ne!(placement(&cluster.nodes[0]), before);
    let mut there = cluster.client(joiner);
    let numbers: Vec<_> = (0..20_000).chain(written).collect();
    for some in numbers.chunks(100) {
        let names = some.iter().map(|number| key(*number));
        let words: Vec<String> = std::iter::once("MGET".to_owned()).chain(names).collect();
        let Reply::Array(Some(values)) = there.run(&words) else { panic!("MGET failed") };
        assert_eq!(values.len(), some.len());
        let lost = values.iter().position(|value| *value == Reply::Bulk(None));
        assert_eq!(lost.map(|at| some[at]), None, "an acknowledged key is missing");
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_last_node_answers_everything_after_the_others_left() {
    let mut cluster = Cluster::started(3, &[]);
    let mut client = cluster.client(0);
    for number in 0..2_000 {
        assert_eq!(client.run(&["SET", &key(number), "value"]), ok());
    }
    for (number, remaining) in [(0, vec![1, 2]), (1, vec![2])] {
        let left = cluster.nodes[number].cli(&["leave"]);
        assert!(left.status.success(), "{}", String::from_utf8_lossy(&left.stderr));
        assert_eq!(cluster.nodes[number].wait_exit(), Some(0));
        cluster.wait_agreed(&remaining, remaining.len() as u64);
    }
    let mut last = cluster.client(2);
    for number in 0..2_000 {
        assert_eq!(last.run(&["GET", &key(number)]), bulk("value"), "{number}");
    }
}

#[test]
fn a_killed_node_costs_no_acknowledged_key_and_syncs_when_it_returns() {
    let mut cluster = Cluster::started(3, &["cluster.acks=all", "cluster.ring_grace=3s"]);
    let writing = Writer::start(&cluster, 0, 0);
    wait_for("some keys are written", || (writing.count() > 500).then_some(()));
    cluster.nodes[2].kill();
    let written_before = writing.count();
    wait_for("writes go on", || (writing.count() > written_before + 500).then_some(()));
    cluster.wait_agreed(&[0, 1], 2);
    let written = writing.stop();
    let mut client = cluster.client(1);
    for number in &written {
        assert!(matches!(client.run(&["GET", &key(*number)]), Reply::Bulk(Some(_))), "{number}");
    }
    cluster.nodes[2].start();
    cluster.wait_settled(3);
    let mut back = cluster.client(2);
    for number in &written {
        assert!(matches!(back.run(&["GET", &key(*number)]), Reply::Bulk(Some(_))), "{number}");
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_restart_of_each_node_in_turn_loses_nothing_and_moves_little() {
    let mut cluster = Cluster::started(3, &[]);
    let mut client = cluster.client(0);
    let value = "v".repeat(4096);
    for number in 0..3_000 {
        assert_eq!(client.run(&["SET", &key(number), &value]), ok());
    }
    let held = f64::from(2 * 3_000 * 4096) / 3.0;
    for number in 0..3 {
        let witness = (number + 1) % 3;
        let changes = |cluster: &Cluster| {
            cluster.nodes[witness].metric("chickadee_ring_changes_total", "").to_string()
        };
        let before = changes(&cluster);
        assert_eq!(cluster.nodes[number].terminate(), Some(0));
        cluster.nodes[number].start();
        cluster.wait_settled(3);
        assert_eq!(changes(&cluster), before, "node {number} did not come back to its place");
        let received = "direction=\"received\"";
        let moved = cluster.nodes[number].metric("chickadee_sync_bytes_total", received);
        assert!(moved < held / 20.0, "{moved} bytes were sent to a node that had {held}");
    }
    let mut client = cluster.client(1);
    for number in 0..3_000 {
        assert_eq!(client.run(&["GET", &key(number)]), bulk(&value), "{number}");
    }
}

#[test]
fn a_cluster_that_was_stopped_as_a_whole_comes_back_with_its_data() {
    let mut cluster = Cluster::started(3, &[]);
    let mut client = cluster.client(0);
    for number in 0..1_000 {
        assert_eq!(client.run(&["SET", &key(number), "first"]), ok());
    }
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    // The first node misses these writes.
    let mut client = cluster.client(1);
    for number in 0..500 {
        assert_eq!(client.run(&["SET", &key(number), "second"]), ok());
    }
    for number in 500..600 {
        assert_eq!(client.run(&["DEL", &key(number)]), Reply::Int(1));
    }
    drop(client);
    for number in [1, 2] {
        assert_eq!(cluster.nodes[number].terminate(), Some(0));
    }
    for node in &mut cluster.nodes {
        node.start();
    }
    cluster.wait_settled(3);
    let mut client = cluster.client(0);
    for number in 0..1_000 {
        let expected = match number {
            0..500 => bulk("second"),
            500..600 => NIL,
            _ => bulk("first"),
        };
        assert_eq!(client.run(&["GET", &key(number)]), expected, "{number}");
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn nodes_with_one_and_the_same_seed_list_form_one_cluster() {
    let mut cluster = Cluster::new(&[]);
    let ports: Vec<u16> = (0..3).map(|_| free_port()).collect();
    cluster.add_with_seeds(&ports, 2);
    cluster.add_with_seeds(&ports, 1);
    cluster.add_with_seeds(&ports, 0);
    cluster.wait_settled(3);
}

#[test]
fn metrics_count_the_operations() {
    let cluster = Cluster::started(2, &[]);
    let mut client = cluster.client(0);
    let sum = |name: &str, label: &str| {
        cluster.nodes.iter().map(|node| node.metric(name, label)).sum::<f64>()
    };
    let hits = "result=\"hit\"";
    let misses = "result=\"miss\"";
    let before = (sum("chickadee_reads_total", hits), sum("chickadee_reads_total", misses));
    for number in 0..100 {
        client.run(&["SET", &key(number), "value"]);
        client.run(&["GET", &key(number)]);
        client.run(&["GET", &format!("absent:{number}")]);
    }
    let after = (sum("chickadee_reads_total", hits), sum("chickadee_reads_total", misses));
    assert_eq!((after.0 - before.0, after.1 - before.1), (100.0, 100.0));
    assert!(sum("chickadee_proxied_requests_total", "result=\"ok\"") > 50.0);
    assert!(sum("chickadee_replication_ops_total", "result=\"applied\"") >= 100.0);
}

fn placement(node: &Node) -> String {
    node.status().unwrap()["ring"]["placement_id"].to_string()
}

fn scan_all(client: &mut Client) -> BTreeSet<String> {
    let mut cursor = "0".to_owned();
    let mut found = BTreeSet::new();
    loop {
        let Reply::Array(Some(page)) = client.run(&["SCAN", &cursor, "COUNT", "50"]) else {
            panic!("SCAN answers an array");
        };
        cursor = page[0].text().unwrap();
        let Reply::Array(Some(keys)) = &page[1] else { panic!("SCAN answers keys") };
        found.extend(keys.iter().filter_map(Reply::text));
        if cursor == "0" {
            return found;
        }
    }
}

/// A thread that writes keys until it is stopped, and records the acknowledged ones.
struct Writer {
    stop: Arc<AtomicBool>,
    count: Arc<std::sync::atomic::AtomicUsize>,
    thread: std::thread::JoinHandle<Vec<usize>>,
}

impl Writer {
    fn start(cluster: &Cluster, node: usize, first: usize) -> Self {
        let address = cluster.nodes[node].address("client");
        let stop = Arc::new(AtomicBool::new(false));
        let count = Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let stopped = Arc::clone(&stop);
        let counted = Arc::clone(&count);
        let thread = std::thread::spawn(move || {
            let mut client = Client::connect(address);
            let mut number = first;
            let mut written = Vec::new();
            let deadline = now() + Duration::from_mins(2);
            while !stopped.load(Ordering::Relaxed) && now() < deadline {
                if client.run(&["SET", &key(number), "written"]) == ok() {
                    written.push(number);
                    counted.fetch_add(1, Ordering::Relaxed);
                }
                number += 1;
            }
            written
        });
        Self { stop, count, thread }
    }

    fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    fn stop(self) -> Vec<usize> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the writer ends")
    }
}

#[test]
fn a_node_with_another_secret_is_refused_and_both_sides_log_why() {
    let cluster = Cluster::started(1, &[]);
    let mut stranger = Cluster::new(&[]);
    let seed = cluster.nodes[0].address("peer").port();
    stranger.add_with_seeds(&[free_port(), seed], 0);
    let why = "another cluster secret or cluster name";
    for node in [&stranger.nodes[0], &cluster.nodes[0]] {
        wait_for("the log names the cause", || node.log().contains(why).then_some(()));
    }
    let (code, reasons) = stranger.nodes[0].http("/readyz").unwrap();
    assert!(code == 503 && reasons.contains(why), "{code} {reasons}");
    let mut refused = stranger.client(0);
    let answer = refused.run(&["GET", "key"]);
    assert!(matches!(&answer, Reply::Error(text) if text.starts_with("LOADING ")), "{answer:?}");
    assert_eq!(cluster.nodes[0].status().unwrap()["members"]["alive"], 1);
}

/// Redisson repeats its handshake on the same connection after `LOADING`.
#[test]
fn a_client_can_wait_for_the_join_with_ping() {
    let mut cluster = Cluster::new(&[]);
    let seed = free_port();
    cluster.add_at(free_port(), &[seed], &[]);
    let is_loading = |reply| matches!(reply, Reply::Error(text) if text.starts_with("LOADING "));
    let mut waiting = cluster.client(0);
    for _ in 0..2 {
        assert_eq!(waiting.run(&["SELECT", "1"]), ok());
        assert!(is_loading(waiting.run(&["PING"])));
    }
    for request in [&["GET", "key"][..], &["SUBSCRIBE", "news"], &["MULTI"]] {
        let mut client = cluster.client(0);
        assert!(is_loading(client.run(request)), "{request:?}");
        assert!(client.try_run(&["PING"]).is_err(), "{request:?} closes the connection");
    }

    cluster.add_at(seed, &[], &[]);
    cluster.wait_settled(2);
    assert_eq!(waiting.run(&["SET", "key", "v"]), ok());
    let mut other = cluster.client(1);
    assert_eq!(other.run(&["SELECT", "1"]), ok());
    assert_eq!(other.run(&["GET", "key"]), bulk("v"));
}

/// The node returns with a new id, while the others still list its old id as alive under the same
/// name. It must be admitted without the help of failure detection, and must not form a cluster of
/// its own, which would acknowledge writes.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_first_seed_that_lost_its_folder_comes_back_into_its_cluster() {
    let mut cluster = Cluster::new(&[SLOW_DETECTION]);
    let seeds = [free_port(), free_port(), free_port()];
    for own in 0..3 {
        cluster.add_with_seeds(&seeds, own);
    }
    cluster.wait_settled(3);
    let mut client = cluster.client(1);
    for number in 0..200 {
        assert_eq!(client.run(&["SET", &key(number), "v"]), ok());
    }
    let formed = |node: &Node| node.log().matches("formed the cluster").count();
    let before = formed(&cluster.nodes[0]);
    cluster.nodes[0].kill();
    fs::remove_dir_all(cluster.nodes[0].data()).unwrap();
    cluster.nodes[0].start();
    wait_for("the node is let in", || {
        cluster.nodes[0].log().contains("joined the cluster").then_some(())
    });
    cluster.wait_settled(3);
    assert_eq!(formed(&cluster.nodes[0]), before, "it must not form a second cluster");
    for number in 0..200 {
        assert_eq!(cluster.client(0).run(&["GET", &key(number)]), bulk("v"), "{number}");
    }
}

/// The nodes share one id. None may mistake the others for itself and form a cluster alone.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn nodes_that_were_started_from_one_folder_say_so_and_form_no_clusters() {
    let mut cluster = Cluster::new(&[]);
    let seeds = [free_port(), free_port(), free_port()];
    for own in 0..3 {
        cluster.add_with_seeds(&seeds, own);
    }
    cluster.wait_settled(3);
    cluster.nodes.iter_mut().for_each(Node::kill);
    let file = |node: &Node| node.data().join("node");
    for copy in [1, 2] {
        fs::remove_dir_all(cluster.nodes[copy].data()).unwrap();
        fs::create_dir(cluster.nodes[copy].data()).unwrap();
        fs::copy(file(&cluster.nodes[0]), file(&cluster.nodes[copy])).unwrap();
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    for node in &cluster.nodes {
        // A node may form a cluster after it has searched for five seconds.
        wait_for("the node had time to form a cluster", || {
            (node.status()?["uptime_seconds"].as_f64()? > 7.0).then_some(())
        });
        let (code, reasons) = node.http("/readyz").unwrap();
        assert!(code == 503 && reasons.contains("runs on a copy of its data folder"), "{reasons}");
    }
    for copy in [1, 2] {
        cluster.nodes[copy].kill();
        fs::remove_dir_all(cluster.nodes[copy].data()).unwrap();
        cluster.nodes[copy].start();
    }
    wait_for("with folders of their own they are one cluster", || {
        let alive = |node: &Node| Some(node.status()?["members"]["alive"] == 3);
        cluster.nodes.iter().all(|node| alive(node) == Some(true)).then_some(())
    });
}

/// `status --wait converged` must check every member, even if none advertises a reachable admin
/// address. An operator may rely on it between the steps of a rolling upgrade.
#[test]
fn a_wait_for_all_members_asks_each_of_them_though_none_serves_http() {
    let settings = ["admin.listen=", "peer.sync_rate=64KiB"];
    let mut cluster = Cluster::started(2, &settings);
    let mut client = cluster.client(0);
    let value = "v".repeat(10_000);
    for number in 0..500 {
        assert_eq!(client.run(&["SET", &key(number), &value]), ok());
    }
    let wait = ["status", "--wait", "converged", "--timeout", "1s"];
    assert_eq!(cluster.nodes[0].cli(&wait).status.code(), Some(0));
    let third = cluster.add(&[]);
    wait_for("the third is known and fetches its slots", || {
        cluster.nodes[0].http("/v1/members")?.1.contains("\"joining\"").then_some(())
    });
    let waited = cluster.nodes[0].cli(&wait);
    let words = String::from_utf8_lossy(&waited.stderr).into_owned();
    assert!(waited.status.code() == Some(4) && words.contains("n2 is joining"), "{words}");
    let sd = cluster.nodes[third].json("/v1/sd").unwrap();
    assert_eq!(sd.as_array().map(Vec::len), Some(0));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_changed_fact_reaches_all_nodes_and_survives_a_restart() {
    let mut cluster = Cluster::started(3, &[]);
    let shown = |node: &Node, fact: &str| node.json("/v1/cluster").map(|facts| facts[fact].clone());
    let mut client = cluster.client(0);
    for number in 0..100 {
        assert_eq!(client.run(&["SET", &key(number), "v"]), ok());
    }
    for (fact, value, why) in [
        ("replicas", "9", "out of range"),
        ("replicas", "", "takes 1 to 8"),
        ("name", "other", "facts are replicas, virtual_nodes"),
        ("tombstone_grace", "10s", "out of range"),
        ("ring_grace", "2h", "longer than ring_grace"),
    ] {
        let refused = cluster.nodes[1].cli(&["cluster", "set", fact, value]);
        let words = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(refused.status.code() == Some(1) && words.contains(why), "{fact}: {words}");
    }
    assert_eq!(shown(&cluster.nodes[0], "revision"), Some(1.into()), "nothing was changed");
    assert!(cluster.nodes[1].cli(&["cluster", "set", "replicas", "3"]).status.success());
    for node in &cluster.nodes {
        wait_for("the fact is known", || (shown(node, "replicas")? == 3).then_some(()));
    }
    cluster.wait_settled(3);
    for node in &cluster.nodes {
        wait_for("every node has a copy of every key", || {
            (node.status()?["store"]["keys"] == 100).then_some(())
        });
    }
    cluster.nodes[2].terminate();
    cluster.nodes[2].start();
    cluster.wait_settled(3);
    assert_eq!(shown(&cluster.nodes[2], "replicas"), Some(3.into()), "must keep the changed fact");
}

/// The ring grace is longer than the test, so that no timeout removes the member from the ring.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_lost_host_is_replaced_under_its_name_or_forgotten() {
    let mut cluster =
        Cluster::started(3, &["cluster.ring_grace=20m", "cluster.tombstone_grace=1h"]);
    let mut client = cluster.client(0);
    for number in 0..100 {
        assert_eq!(client.run(&["SET", &key(number), "v"]), ok());
    }
    cluster.nodes[2].kill();
    let refused = cluster.nodes[0].cli(&["forget", "n1"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("n1 is alive"), "{refused:?}");
    assert_eq!(cluster.nodes[0].cli(&["forget", "n9"]).status.code(), Some(1));
    // A new host: a different id, an empty disk and the old name.
    let new = cluster.add(&["node.name=n2"]);
    cluster.wait_agreed(&[0, 1, new], 3);
    let called = |node: &Node, name: &str| {
        let members = node.json("/v1/members")?;
        let living = |row: &&Value| row["name"] == name && row["state"] == "alive";
        Some(members.as_array()?.iter().filter(living).count())
    };
    assert_eq!(called(&cluster.nodes[0], "n2"), Some(1));

    cluster.nodes[new].kill();
    wait_for("the member is dead and forgotten", || {
        cluster.nodes[0].cli(&["forget", "n2"]).status.success().then_some(())
    });
    cluster.wait_agreed(&[0, 1], 2);
    for number in 0..100 {
        assert_eq!(client.run(&["GET", &key(number)]), bulk("v"), "{number}");
    }
}

/// A failed probe or a rejected packet would show that a key was used before every node had it.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_gossip_key_is_rotated_online_and_survives_restarts() {
    let mut cluster = Cluster::started(3, &[]);
    let folder = tempfile::tempdir().unwrap();
    let secret = folder.path().join("next");
    let file = secret.to_str().unwrap();
    assert!(cluster.nodes[0].cli(&["keygen", "--out", file]).status.success());
    let probes = |nodes: &[Node]| -> f64 {
        nodes.iter().map(|node| node.metric("chickadee_swim_probes_total", "result=\"ack\"")).sum()
    };
    let lost = |nodes: &[Node]| -> f64 {
        let of = |node: &Node| {
            node.metric("chickadee_swim_probes_total", "result=\"fail\"")
                + node.metric("chickadee_gossip_packets_rejected_total", "")
        };
        nodes.iter().map(of).sum()
    };
    let before = lost(&cluster.nodes);
    let keys = |number: usize, arguments: &[&str]| {
        let seen = probes(&cluster.nodes);
        let done = cluster.nodes[number].cli(&[&["keys"], arguments].concat());
        assert!(done.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&done.stderr));
        wait_for("probes go on", || (probes(&cluster.nodes) > seen + 6.0).then_some(()));
        String::from_utf8_lossy(&done.stdout).into_owned()
    };
    let counted = |count: f64| {
        let has = |node: &Node| (node.metric("chickadee_gossip_keys", "") - count).abs() < 0.5;
        wait_for("every node counts its keys", || cluster.nodes.iter().all(has).then_some(()));
    };
    counted(1.0);
    assert_eq!(keys(0, &["add", file]), "key 1 added\n");
    counted(2.0);
    assert_eq!(keys(1, &["use", "1"]), "key 1 in use\n");
    assert_eq!(keys(2, &["remove", "0"]), "key 0 removed\n");
    counted(1.0);
    let listed = keys(0, &["list", "--format", "plain"]);
    assert!(listed.starts_with("1\tyes\t") && listed.lines().count() == 1, "{listed}");
    assert_eq!(keys(1, &["list", "--format", "plain"]), listed);
    assert!(lost(&cluster.nodes) <= before, "a probe failed, or a packet was rejected");

    // Restart one node, then all at once, so that no running node can supply the key.
    cluster.nodes[0].terminate();
    cluster.nodes[0].start();
    cluster.wait_settled(3);
    for node in &mut cluster.nodes {
        node.kill();
    }
    for node in &mut cluster.nodes {
        node.start();
    }
    cluster.wait_settled(3);
    let after = cluster.nodes[2].cli(&["keys", "list", "--format", "plain"]);
    assert_eq!(String::from_utf8_lossy(&after.stdout), listed);
    // A node that joins later gets the key from the others.
    cluster.add(&[]);
    cluster.wait_settled(4);
    let new = cluster.nodes[3].cli(&["keys", "list", "--format", "plain"]);
    assert_eq!(String::from_utf8_lossy(&new.stdout), listed);
}

/// A query of a node. The error describes a wrong reply.
type Query = fn(&mut Client) -> Result<(), String>;

/// A thread that repeats a query and collects the wrong replies.
struct QueryLoop {
    stop: Arc<AtomicBool>,
    thread: std::thread::JoinHandle<Vec<(Duration, String)>>,
}

impl QueryLoop {
    /// Starts the thread, which records each wrong reply with its latency.
    fn start(cluster: &Cluster, node: usize, look: Query) -> Self {
        let mut client = cluster.client(node);
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut wrong = Vec::new();
            while !stopped.load(Ordering::Relaxed) {
                let before = now();
                if let Err(answer) = look(&mut client) {
                    wrong.push((now() - before, answer));
                }
            }
            wrong
        });
        Self { stop, thread }
    }

    fn stop(self) -> Vec<(Duration, String)> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the query thread does not panic")
    }
}

/// Returns whether the slot map of `node` names the member with that cluster port.
fn is_in_slot_map(node: &Node, port: u16) -> bool {
    let map = Client::connect(node.address("cluster")).run(&["CLUSTER", "SLOTS"]);
    format!("{map:?}").contains(&format!("Int({port})"))
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_node_leaves_the_map_without_waiting_for_failure_detection() {
    for signal in ["TERM", "KILL"] {
        let cluster = Cluster::started(3, &[SLOW_DETECTION]);
        let port = cluster.nodes[2].address("cluster").port();
        assert!(cluster.nodes[..2].iter().all(|node| is_in_slot_map(node, port)));
        cluster.nodes[2].signal(signal);
        for node in &cluster.nodes[..2] {
            wait_for("the map drops the node", || (!is_in_slot_map(node, port)).then_some(()));
        }
    }
}

/// `DBSIZE`, `KEYS` and `SCAN` must not fail during failure detection, and clients must
/// not be sent to the missing node.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_node_that_stops_or_dies_leaves_the_map_and_no_gap_in_the_keys() {
    let mut cluster = Cluster::started(3, &[]);
    let mut client = cluster.client(0);
    for number in 0..1_000 {
        assert_eq!(client.run(&["SET", &key(number), "v"]), ok());
    }
    let looks: [Query; 3] = [
        |client| match client.run(&["DBSIZE"]) {
            Reply::Int(1_000) => Ok(()),
            other => Err(format!("{other:?}")),
        },
        |client| match client.run(&["KEYS", "*"]) {
            Reply::Array(Some(keys)) if keys.len() == 1_000 => Ok(()),
            Reply::Array(Some(keys)) => Err(format!("{} keys", keys.len())),
            other => Err(format!("{other:?}")),
        },
        |client| match scan_all(client).len() {
            1_000 => Ok(()),
            other => Err(format!("{other} keys scanned")),
        },
    ];
    for dies in [false, true] {
        let port = cluster.nodes[2].address("cluster").port();
        let is_named = |node: &Node| is_in_slot_map(node, port);
        assert!(is_named(&cluster.nodes[0]) && is_named(&cluster.nodes[1]));
        let watches: Vec<QueryLoop> =
            looks.iter().map(|look| QueryLoop::start(&cluster, 1, *look)).collect();
        if dies {
            cluster.nodes[2].kill();
        } else {
            let mut connected = Client::connect(cluster.nodes[2].address("cluster"));
            cluster.nodes[2].signal("TERM");
            // The stopping node must answer `MOVED` before it closes the connection, so that the
            // client does not wait for a node that is gone.
            let sent_on = std::iter::from_fn(|| connected.try_run(&["GET", "key:1"]).ok())
                .any(|reply| matches!(reply, Reply::Error(text) if text.starts_with("MOVED ")));
            assert!(sent_on);
            assert_eq!(cluster.nodes[2].wait_exit(), Some(0));
        }
        for node in &cluster.nodes[..2] {
            wait_for("the map names who is there", || (!is_named(node)).then_some(()));
        }
        // Keep querying until the node is declared dead.
        wait_for_a_death(&cluster.nodes[0]);
        let wrong: Vec<_> = watches.into_iter().flat_map(QueryLoop::stop).collect();
        assert!(wrong.is_empty(), "{wrong:?}");
        cluster.nodes[2].start();
        cluster.wait_settled(3);
    }
}

/// `status --wait replicated` must not succeed while replicas still lack writes.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn waiting_for_replication_makes_a_node_safe_to_stop() {
    let settings = ["cluster.replicas=2", "cluster.acks_shortfall=accept"];
    let cluster = Cluster::started(3, &settings);
    let words = |command: &str, with: &str| -> Vec<String> {
        (0..40)
            .map(|part| {
                let keys = (part * 500..).take(500).map(|number| format!("k{number}{with}"));
                format!("{command} {}", keys.collect::<Vec<_>>().join(" "))
            })
            .collect()
    };
    cluster.nodes[0].signal("STOP");
    wait_for_a_death(&cluster.nodes[1]);
    let ask = |node: usize, words: &str| {
        let words: Vec<&str> = words.split(' ').collect();
        let mut client = cluster.client(node);
        wait_for("an answer", || Some(client.run(&words)).filter(|reply| !reply.is_error()))
    };
    assert!(words("MSET", " v").iter().all(|words| ask(1, words) == ok()));
    cluster.nodes[0].signal("CONT");
    assert!(cluster.nodes[1].cli(&["status", "--wait", "replicated"]).status.success());
    cluster.nodes[1].signal("STOP");
    for words in words("MGET", "") {
        let Reply::Array(Some(found)) = ask(2, &words) else { panic!("MGET gives an array") };
        assert!(found.iter().all(|value| *value == bulk("v")), "a value is missing");
    }
}
