//! Measures how the cost of a node, a command, a join and a crash grows with the cluster:
//! `cargo bench --bench fleet [-- NODES…]`.
//!
//! Every node gets the same load at every size. One load for the whole cluster would be divided
//! among all pairs of nodes, and so measure ever smaller batches. Traffic is counted at the
//! loopback device, including packet headers. The nodes' metrics are not used, since reading them
//! would add work to an idle node.

mod harness;
#[path = "../support/mod.rs"]
mod support;

use std::process::ExitCode;
use std::sync::mpsc::{self, TryRecvError};
use std::time::Duration;
use std::{fs, thread};

use harness::deployment::Deployment;
use harness::load::{GET, Load, SET, fill, require_generator};
use harness::options::{self, Options};
use harness::table::Table;
use harness::{median, sleep};
use support::resp::ok;
use support::{Cluster, now};

/// Two cores cannot serve the load of more nodes in time.
const DEFAULT_SIZES: [u32; 3] = [3, 12, 24];
/// The short grace period lets the others replace a dead node's copies at once.
const SETTINGS: [&str; 2] = ["memory.limit=128MiB", "cluster.ring_grace=3s"];
/// The pipelined load of each node. Three nodes together get that of the other benchmarks.
const NODE_LOAD: Load = Load { commands: Load::PIPELINED.commands / 3, ..Load::PIPELINED };
/// The pause between the writes during a join or a crash.
const WRITE_INTERVAL: Duration = Duration::from_millis(2);

/// One figure of a cluster.
struct Figure {
    label: &'static str,
    value: f64,
}

/// The counters of the loopback device.
struct Loopback {
    bytes: f64,
    packets: f64,
}

impl Loopback {
    fn read() -> Self {
        let devices = fs::read_to_string("/proc/net/dev").expect("Linux lists its devices");
        let line = devices.lines().find_map(|line| line.trim_start().strip_prefix("lo:"));
        let mut counters = line.expect("there is a loopback device").split_whitespace();
        let mut next = || counters.next().and_then(|it| it.parse().ok()).expect("a counter");
        Self { bytes: next(), packets: next() }
    }
}

/// Measures an empty cluster without clients. Unless `options.is_short` is set, the measurement
/// lasts a whole `cluster.repair_interval`, so it includes the periodic repair.
fn measure_idle(cluster: &Deployment, nodes: u32, options: &Options) -> [Figure; 4] {
    // The work that follows the last join is not idle work.
    sleep(Duration::from_secs(if options.is_short { 8 } else { 30 }));
    let cpu_before = cluster.cpu_time();
    let before = Loopback::read();
    let start = now();
    sleep(Duration::from_secs(if options.is_short { 10 } else { 60 }));
    let node_seconds = now().duration_since(start).as_secs_f64() * f64::from(nodes);
    let after = Loopback::read();
    let cpu_millis = cluster.cpu_time().saturating_sub(cpu_before).as_secs_f64() * 1e3;
    let resident_mib = cluster.resident_kib() / 1024.0;
    [
        Figure { label: "idle CPU time of a node, ms/s", value: cpu_millis / node_seconds },
        Figure {
            label: "idle traffic of a node, B/s",
            value: (after.bytes - before.bytes) / node_seconds,
        },
        Figure {
            label: "idle datagrams of a node, per second",
            value: (after.packets - before.packets) / node_seconds,
        },
        Figure { label: "memory of an empty node, MiB", value: resident_mib / f64::from(nodes) },
    ]
}

fn measure_commands(cluster: &Deployment, options: &Options) -> [Figure; 3] {
    fill(std::slice::from_ref(cluster), SET);
    let cost = |template, load: Load| {
        let load = load.sized_for(options);
        median((0..options.rounds()).map(|_| load.cost_at_every_node(cluster, template)))
    };
    [
        Figure { label: "`SET`, µs in all nodes", value: cost(SET, NODE_LOAD) },
        Figure { label: "`GET`, µs in all nodes", value: cost(GET, NODE_LOAD) },
        Figure {
            label: "`PUBLISH` without subscribers, µs in all nodes",
            value: cost("PUBLISH channel message", Load::UNPIPELINED),
        },
    ]
}

/// Runs `event` while one client writes. Returns the event's duration and the slowest write in
/// seconds, and the number of writes that failed.
fn write_during(cluster: &mut Cluster, event: impl FnOnce(&mut Cluster)) -> [f64; 3] {
    let mut client = cluster.client(0);
    let (running, ended) = mpsc::channel::<()>();
    let writer = thread::spawn(move || {
        let (mut slowest, mut failed) = (Duration::ZERO, 0.0);
        for key in (0..).take_while(|_| ended.try_recv() == Err(TryRecvError::Empty)) {
            let began = now();
            if client.run(&["SET", &format!("churn:{}", key % 10_000), "v"]) != ok() {
                failed += 1.0;
            }
            slowest = slowest.max(now() - began);
            sleep(WRITE_INTERVAL);
        }
        (slowest, failed)
    });
    let began = now();
    event(cluster);
    let duration = now() - began;
    drop(running);
    let (slowest, failed) = writer.join().expect("the writer gets every reply");
    [duration.as_secs_f64(), slowest.as_secs_f64(), failed]
}

/// Adds a node, and then kills it. Each event lasts until all copies are in place again.
fn measure_churn(cluster: &mut Cluster) -> [Figure; 5] {
    let count = cluster.nodes.len();
    let [join, slowest_in_join, failed_in_join] = write_during(cluster, |cluster| {
        cluster.add(&[]);
        cluster.wait_settled(count + 1);
    });
    let [crash, slowest_in_crash, failed_in_crash] = write_during(cluster, |cluster| {
        cluster.nodes[count].kill();
        cluster.wait_settled(count);
    });
    [
        Figure { label: "a join, s", value: join },
        Figure { label: "its slowest write, s", value: slowest_in_join },
        Figure { label: "a crash, until the copies are restored, s", value: crash },
        Figure { label: "its slowest write, s", value: slowest_in_crash },
        Figure { label: "failed writes in both", value: failed_in_join + failed_in_crash },
    ]
}

#[expect(clippy::print_stderr, reason = "the table is complete only after the last size")]
fn measure(nodes: u32, options: &Options) -> Vec<Figure> {
    let start = now();
    let count = usize::try_from(nodes).expect("a small number");
    let mut cluster = Deployment::chickadee(&options.program, count, &SETTINGS);
    let settling = now().duration_since(start).as_secs_f64();
    let mut figures = vec![Figure { label: "time to form the cluster, s", value: settling }];
    figures.extend(measure_idle(&cluster, nodes, options));
    figures.extend(measure_commands(&cluster, options));
    figures.extend(cluster.cluster_mut().into_iter().flat_map(measure_churn));
    let values: Vec<String> = figures.iter().map(|figure| rounded(figure.value)).collect();
    eprintln!("{nodes} nodes: {}", values.join(", "));
    figures
}

/// Formats a figure with about three significant digits.
fn rounded(value: f64) -> String {
    let decimals = [100.0, 10.0].into_iter().filter(|limit| value.abs() < *limit).count();
    format!("{value:.decimals$}")
}

/// Prints a column for each size. Two more compare the largest cluster with the smallest.
fn print(sizes: &[u32], clusters: &[Vec<Figure>]) {
    let last = sizes.len() - 1;
    let mut columns = vec!["nodes".to_owned()];
    columns.extend(sizes.iter().map(u32::to_string));
    if last > 0 {
        columns.push(format!("{} of {}", sizes[last], sizes[0]));
        columns.push("per added node".to_owned());
    }
    let table = Table::begin(&columns);
    for (row, smallest) in clusters[0].iter().enumerate() {
        let mut cells = vec![smallest.label.to_owned()];
        cells.extend(clusters.iter().map(|figures| rounded(figures[row].value)));
        if last > 0 {
            let largest = clusters[last][row].value;
            let growth = Some(largest / smallest.value).filter(|growth| growth.is_finite());
            cells.push(growth.map_or_else(String::new, |growth| format!("{growth:.1} ×")));
            cells.push(rounded((largest - smallest.value) / f64::from(sizes[last] - sizes[0])));
        }
        table.row(&cells);
    }
}

fn main() -> ExitCode {
    options::run("fleet [-- NODES…]", |options| {
        let mut sizes = options.numbers(&DEFAULT_SIZES)?;
        sizes.sort_unstable();
        sizes.dedup();
        require_generator()?;
        let clusters: Vec<_> = sizes.iter().map(|nodes| measure(*nodes, options)).collect();
        print(&sizes, &clusters);
        Ok(())
    })
}
