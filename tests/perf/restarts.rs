//! Times the planned changes of three large nodes, and checks that none loses a key:
//! `cargo bench --bench restarts [-- VALUE_BYTES]`.
//!
//! The nodes are 80 % full and have the default timeouts. After each change, the number of keys
//! must be the same, and a sample must have its values. The CPU time of saving is that of the whole
//! stop, including the handover and the exit. The run needs 3.5 times `BENCH_MEMORY` of memory, and
//! 3 times as much in the temporary folder.

mod harness;
#[path = "../support/mod.rs"]
mod support;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use chickadee::types::ByteSize;
use harness::options::{self, Options};
use harness::table::Table;
use support::resp::{bulk, encode};
use support::{Cluster, Node, WAIT_TIMEOUT, now, wait_for, wait_within};

const NODES: usize = 3;
const FULL_PERCENT: u64 = 80;
/// The keys of one pipeline.
const BATCH_KEYS: u32 = 500;
/// The largest value, with which a pipeline still takes only a few megabytes.
const VALUE_MAX: u32 = 10_000;
/// Only a node that hangs takes this long to exit.
const EXIT_TIMEOUT: Duration = Duration::from_hours(1);
/// The unit of the CPU times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// The keys in the cluster.
struct Dataset {
    value_bytes: usize,
    batches: AtomicU32,
}

impl Dataset {
    fn key(batch: u32, index: u32) -> String {
        format!("{batch:010}:{index:05}")
    }

    fn value(&self, index: u32) -> String {
        format!("{index:.<width$}", width = self.value_bytes)
    }

    fn keys(&self) -> i64 {
        i64::from(self.batches.load(Ordering::Relaxed)) * i64::from(BATCH_KEYS)
    }

    /// Writes through all nodes until they are full enough on average.
    fn fill(&self, cluster: &Cluster) {
        loop {
            let stores = cluster.nodes.iter().map(|node| wait_for("a status", || node.status()));
            let stores: Vec<_> = stores.map(|mut status| status["store"].take()).collect();
            let sum = |field: &str| stores.iter().filter_map(|it| it[field].as_u64()).sum::<u64>();
            let wanted = sum("limit_bytes") / 100 * FULL_PERCENT;
            let Some(missing) = wanted.checked_sub(sum("used_bytes")) else { return };
            // Two copies of a key take less than this, so the rounds approach the goal from below.
            let key_bytes = 3 * (self.value_bytes as u64 + 64);
            let batches = missing / key_bytes / u64::from(BATCH_KEYS) / NODES as u64 + 1;
            thread::scope(|scope| {
                for node in &cluster.nodes {
                    scope.spawn(move || self.write(node.address("client"), batches));
                }
            });
        }
    }

    /// Writes new batches. Only their numbers are encoded each time, so that the nodes get the CPU.
    fn write(&self, address: SocketAddr, batches: u64) {
        let mut request = Vec::new();
        let mut key_starts = Vec::new();
        for index in 0..BATCH_KEYS {
            key_starts.push(request.len() + b"*3\r\n$3\r\nSET\r\n$16\r\n".len());
            request.extend(encode(&["SET", &Self::key(0, index), &self.value(index)]));
        }
        let expected = b"+OK\r\n".repeat(key_starts.len());
        let mut replies = expected.clone();
        let connect = || {
            let stream = TcpStream::connect(address).expect("the node accepts clients");
            stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("the timeout is valid");
            stream
        };
        let mut stream = connect();
        for _ in 0..batches {
            let number = format!("{:010}", self.batches.fetch_add(1, Ordering::Relaxed));
            for start in &key_starts {
                request[*start..start + number.len()].copy_from_slice(number.as_bytes());
            }
            wait_for("a batch is written without an error", || {
                stream.write_all(&request).expect("the node takes requests");
                stream.read_exact(&mut replies).expect("the node replies");
                if replies != expected {
                    stream = connect();
                }
                (replies == expected).then_some(())
            });
        }
    }

    /// Returns the number of missing keys. If that is 0, also reads one key of each batch.
    fn count_lost(&self, cluster: &Cluster) -> i64 {
        let mut client = cluster.client(0);
        let lost = self.keys() - wait_for("the keys are counted", || client.run(&["DBSIZE"]).int());
        if lost != 0 {
            return lost;
        }
        let batches: Vec<u32> = (0..self.batches.load(Ordering::Relaxed)).collect();
        for sample in batches.chunks(200) {
            let get = |batch: &u32| vec!["GET".to_owned(), Self::key(*batch, batch % BATCH_KEYS)];
            let replies = client.pipeline(&sample.iter().map(get).collect::<Vec<_>>());
            for (batch, reply) in sample.iter().zip(replies) {
                assert_eq!(reply, bulk(&self.value(batch % BATCH_KEYS)), "batch {batch}");
            }
        }
        0
    }
}

/// The state of a process that has not been reaped.
struct ProcessState {
    has_exited: bool,
    cpu_seconds: f64,
}

impl ProcessState {
    fn of(node: &Node) -> Self {
        let stat = fs::read_to_string(format!("/proc/{}/stat", node.pid())).expect("a process");
        let fields: Vec<&str> = stat.rsplit_once(") ").expect("a name").1.split(' ').collect();
        let ticks: f64 = fields[11..13].iter().filter_map(|it| it.parse::<f64>().ok()).sum();
        let threads = fields[17];
        Self {
            has_exited: fields[0] == "Z" && threads == "1",
            cpu_seconds: ticks / TICKS_PER_SECOND,
        }
    }
}

/// Waits for a successful exit, and returns the CPU seconds of the whole process.
fn wait_exit(node: &mut Node) -> f64 {
    let exited = || Some(ProcessState::of(node)).filter(|state| state.has_exited);
    let state = wait_within(EXIT_TIMEOUT, "the node exits", exited);
    assert_eq!(node.wait_exit(), Some(0), "the exit code of {}", node.name);
    state.cpu_seconds
}

fn run_verb(node: &Node, args: &[&str]) {
    let output = node.cli(args);
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// The cluster under test, and its results.
struct Trial {
    cluster: Cluster,
    dataset: Dataset,
    table: Table,
    has_lost_keys: bool,
}

fn seconds_since(start: Instant) -> String {
    format!("{:.1}", now().duration_since(start).as_secs_f64())
}

impl Trial {
    /// Stops nodes together, and starts them again.
    fn restart(&mut self, label: &str, numbers: Range<usize>) {
        let nodes = &mut self.cluster.nodes[numbers];
        let start = now();
        let before: f64 = nodes.iter().map(|node| ProcessState::of(node).cpu_seconds).sum();
        for node in &*nodes {
            node.signal("TERM");
        }
        let cpu_seconds = nodes.iter_mut().map(wait_exit).sum::<f64>() - before;
        let file = |node: &Node| fs::metadata(node.data().join("snapshot")).expect("a snapshot");
        let bytes: u64 = nodes.iter().map(|node| file(node).len()).sum();
        let gigabytes = f64::from(u32::try_from(bytes / 1_000).expect("below 4 TB")) / 1e6;
        self.table.row(&[
            format!("stop {label}, saving {gigabytes:.2} GB"),
            seconds_since(start),
            format!("{:.1}", cpu_seconds / gigabytes),
            String::new(),
        ]);
        let start = now();
        nodes.iter_mut().for_each(Node::start);
        self.finish(&format!("start {label}"), NODES, start);
    }

    /// Waits until the first `count` nodes have all copies, checks the keys, and prints a row.
    fn finish(&mut self, label: &str, count: usize, start: Instant) {
        for node in &self.cluster.nodes[..count] {
            run_verb(node, &["status", "--wait", "ready"]);
        }
        run_verb(&self.cluster.nodes[0], &["status", "--wait", "replicated"]);
        self.cluster.wait_settled(count);
        let seconds = seconds_since(start);
        let lost = self.dataset.count_lost(&self.cluster);
        self.has_lost_keys |= lost != 0;
        self.table.row(&[label, &seconds, "", &lost.to_string()]);
    }
}

fn measure(options: &Options) -> Result<(), String> {
    let [value_bytes @ ..=VALUE_MAX] = options.numbers(&[200])?[..] else {
        return Err(format!("give one size of values, up to {VALUE_MAX} bytes"));
    };
    let memory = env::var("BENCH_MEMORY").unwrap_or_else(|_| "4GiB".to_owned());
    let memory: ByteSize = memory.parse().map_err(|error| format!("BENCH_MEMORY: {error}"))?;
    if memory.0 < 64 << 20 {
        return Err("BENCH_MEMORY must be at least 64MiB".to_owned());
    }
    let limit = format!("memory.limit={}B", memory.0);
    let mut trial = Trial {
        cluster: Cluster::started_from(&options.program, NODES, &[&limit]),
        dataset: Dataset { value_bytes: value_bytes as usize, batches: AtomicU32::new(0) },
        table: Table::begin(&["step", "seconds", "CPU seconds per GB saved", "keys lost so far"]),
        has_lost_keys: false,
    };
    let start = now();
    trial.dataset.fill(&trial.cluster);
    trial.finish(&format!("write {} keys", trial.dataset.keys()), NODES, start);
    for number in 0..NODES {
        trial.restart(&format!("node {}", number + 1), number..number + 1);
    }
    trial.restart("all", 0..NODES);

    let start = now();
    let fourth = trial.cluster.add(&[]);
    trial.finish("a fourth node joins", NODES + 1, start);
    let start = now();
    run_verb(&trial.cluster.nodes[fourth], &["leave"]);
    wait_exit(&mut trial.cluster.nodes[fourth]);
    trial.finish("it leaves", NODES, start);
    if trial.has_lost_keys { Err("keys were lost".to_owned()) } else { Ok(()) }
}

fn main() -> ExitCode {
    options::run("restarts [-- VALUE_BYTES]", measure)
}
