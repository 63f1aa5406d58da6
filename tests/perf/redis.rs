//! Compares the cost of commands with Redis: `cargo bench --bench redis`.
//!
//! Each figure is a ratio of the CPU time of all server processes within one run, so the machine
//! and its other load matter little. Runs against the two sides alternate. The median of the rounds
//! is printed with their range. Needs `redis-server` and `redis-benchmark`.

#![expect(clippy::missing_docs_in_private_items, clippy::print_stdout, reason = "a benchmark")]

#[path = "../support/mod.rs"]
mod support;

use std::fs;
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use chickadee::ring::slot_of;
use tempfile::TempDir;

use support::resp::{Client, Reply};
use support::{Cluster, free_port, now, wait_for};

const ROUNDS: usize = 9;
/// The pipeline depths, each with the number of commands in one round.
const PIPELINES: [(u32, u32); 3] = [(1, 20_000), (16, 150_000), (64, 300_000)];
const KEYS: &str = "200000";
const CLIENTS: &str = "50";
const VALUE: &str = "100";
/// The time that servers get to finish the replication in flight.
const DRAIN_TIME: Duration = Duration::from_millis(50);

/// Commands on many collections of about ten items.
const SMALL: [&str; 7] = [
    "HSET h# f #",
    "HGET h# f",
    "LPUSH l# #",
    "RPOP l#",
    "SADD s# m#",
    "ZADD z# # f",
    "ZRANGE z# 0 9",
];
/// The same on one collection of each type.
const LARGE: [&str; 7] = [
    "HSET h f# #",
    "HGET h f#",
    "LPUSH l #",
    "RPOP l",
    "SADD s m#",
    "ZADD z # m#",
    "ZRANGE z 1000 1009",
];

/// A group of server processes, and the port that the benchmark connects to.
struct Servers {
    port: u16,
    pids: Vec<u32>,
}

/// The two sides of a comparison.
#[derive(Clone, Copy)]
struct Sides<'a> {
    measured: &'a Servers,
    baseline: &'a Servers,
}

/// A Redis server in a temporary folder. It is killed on drop.
struct Redis {
    process: Child,
    _folder: TempDir,
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _it_may_have_ended = self.process.kill();
        let _reaped = self.process.wait();
    }
}

fn redis(port: u16, more: &[&str]) -> Redis {
    let folder = tempfile::tempdir().expect("a temporary folder can be made");
    let mut command = Command::new("redis-server");
    command.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""]);
    command.args(more).current_dir(&folder).stdout(Stdio::null()).stderr(Stdio::null());
    let process = command.spawn().expect("redis-server is installed");
    let server = Redis { process, _folder: folder };
    wait_for("Redis listens", || TcpStream::connect(("127.0.0.1", port)).ok());
    server
}

impl Servers {
    fn of(cluster: &Cluster, at: usize) -> Self {
        let pids = cluster.nodes.iter().map(support::Node::pid).collect();
        Self { port: cluster.nodes[at].address("client").port(), pids }
    }

    /// Returns the total CPU time of all processes so far.
    fn cpu(&self) -> Duration {
        Duration::from_nanos(self.pids.iter().map(|pid| cpu_nanos(*pid)).sum())
    }

    /// Runs `count` commands, and returns the CPU time per command in microseconds.
    fn cost(&self, pipeline: u32, count: u32, command: &[&str]) -> f64 {
        let before = self.cpu();
        let port = self.port.to_string();
        let pipeline = pipeline.to_string();
        let number = count.to_string();
        let mut load = Command::new("redis-benchmark");
        load.args(["-p", &port, "-c", CLIENTS, "-P", &pipeline, "-n", &number, "-r", KEYS, "-q"]);
        let output = load.args(["-d", VALUE]).args(command).output().expect("redis-benchmark runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let end = now() + DRAIN_TIME;
        while now() < end {
            support::pause();
        }
        self.cpu().saturating_sub(before).as_secs_f64() * 1e6 / f64::from(count)
    }
}

/// Returns the CPU time of all threads of a process. Clock ticks would be too coarse for a round.
fn cpu_nanos(pid: u32) -> u64 {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("the server runs").flatten();
    let stats = threads.filter_map(|it| fs::read_to_string(it.path().join("schedstat")).ok());
    stats.filter_map(|stat| stat.split(' ').next()?.parse::<u64>().ok()).sum()
}

/// Prints the ratio of the costs of two commands, for each pipeline depth. The first
/// command runs on the measured side, the second on the baseline.
fn compare(label: &str, sides: Sides<'_>, commands: [&[&str]; 2]) {
    compare_at(&PIPELINES, label, sides, commands);
}

fn compare_at(pipelines: &[(u32, u32)], label: &str, sides: Sides<'_>, commands: [&[&str]; 2]) {
    for (pipeline, count) in pipelines.iter().copied() {
        let ratio = |_| {
            let baseline = sides.baseline.cost(pipeline, count, commands[1]);
            sides.measured.cost(pipeline, count, commands[0]) / baseline
        };
        let mut ratios: Vec<f64> = (0..ROUNDS).map(ratio).collect();
        ratios.sort_by(f64::total_cmp);
        let min = ratios[0];
        let median = ratios[ROUNDS / 2];
        let max = ratios[ROUNDS - 1];
        println!("{label:<44} P{pipeline:<3} {median:.2} ({min:.2} to {max:.2})");
    }
}

/// Compares commands on collections, 16 in a pipeline. `#` stands for a random number.
fn compare_collections(label: &str, sides: Sides<'_>, commands: &[&str]) {
    for command in commands {
        let text = command.replace('#', "__rand_int__");
        let words: Vec<&str> = text.split(' ').collect();
        compare_at(
            &PIPELINES[1..2],
            &format!("{}, {label}, of Redis", words[0]),
            sides,
            [&words; 2],
        );
    }
}

/// Runs a command so often on both sides that nearly all of its keys exist.
fn fill(sides: Sides<'_>, command: &str) {
    let text = command.replace('#', "__rand_int__");
    for servers in [sides.measured, sides.baseline] {
        servers.cost(64, 800_000, &text.split(' ').collect::<Vec<_>>());
    }
}

/// Returns a hash tag whose slot has its primary at this node.
fn tag_at(cluster: &Cluster, node: usize) -> String {
    let slots = cluster.nodes[node].json("/v1/slots").expect("the node answers");
    let rows = slots["slots"].as_array().expect("a list");
    let is_primary = |slot: u64| {
        let row = rows.iter().find(|row| row["slot"].as_u64() == Some(slot));
        row.is_some_and(|row| row["role"] == "primary")
    };
    let tags = (0..).map(|number| format!("t{number}"));
    let mut here = tags.filter(|tag| is_primary(u64::from(slot_of(tag.as_bytes()).get())));
    here.next().expect("each node has slots")
}

fn main() {
    let port = free_port();
    let replica_port = free_port();
    let server = redis(port, &[]);
    let alone = Servers { port, pids: vec![server.process.id()] };
    let one = Cluster::started(1, &[]);
    let sides = Sides { measured: &Servers::of(&one, 0), baseline: &alone };
    fill(sides, "-t set");
    for test in [["-t", "set"], ["-t", "get"]] {
        let name = format!("{}, one node, of Redis", test[1].to_uppercase());
        compare(&name, sides, [&test; 2]);
    }
    compare("PING, of a GET at Redis", sides, [&["PING"], &["-t", "get"]]);
    fill(sides, "HSET h# a # b # c # d # e # f # g # h # i # j #");
    fill(sides, "ZADD z# # a # b # c # d # e # f # g # h # i # j");
    compare_collections("many small values", sides, &SMALL);
    compare_collections("one large value", sides, &LARGE);
    drop((server, one));

    let primary = redis(port, &[]);
    let of = port.to_string();
    let replica = redis(replica_port, &["--replicaof", "127.0.0.1", &of]);
    let pids = vec![primary.process.id(), replica.process.id()];
    let pair = Servers { port, pids };
    wait_for("the replica is in sync", || {
        let Reply::Bulk(Some(info)) =
            Client::connect(([127, 0, 0, 1], port).into()).run(&["INFO", "replication"])
        else {
            return None;
        };
        String::from_utf8_lossy(&info).contains("state=online").then_some(())
    });
    let two = Cluster::started(2, &["cluster.replicas=2"]);
    let both = Servers::of(&two, 0);
    let set = ["-t", "set"];
    let get = ["-t", "get"];
    let sides = Sides { measured: &both, baseline: &pair };
    fill(sides, "-t set");
    compare("SET, two copies, of Redis with a replica", sides, [&set; 2]);
    compare("GET at any of two nodes, of Redis", sides, [&get; 2]);

    let [here, there] = [0, 1].map(|node| format!("{{{}}}__rand_int__", tag_at(&two, node)));
    for key in [&here, &there] {
        both.cost(16, 400_000, &["SET", key, &"v".repeat(100)]);
    }
    let gets = [["GET", there.as_str()], ["GET", here.as_str()]];
    compare(
        "GET proxied, of a local one",
        Sides { measured: &both, baseline: &both },
        [&gets[0], &gets[1]],
    );
}
