//! Compares the CPU time of a cluster with that of twemproxy in front of sharded, replicated
//! Valkey: `cargo bench --bench sharded [-- NODES…]`.
//!
//! For each node, that side has a proxy, a primary and a replica. Another side is a single primary
//! with its replica. Each side has the same number of clients, spread over its nodes or proxies.

mod harness;
#[path = "../support/mod.rs"]
mod support;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::ExitCode;

use chickadee_base::ring::slot_of;
use harness::comparison::MeanComparison;
use harness::deployment::Deployment;
use harness::exchanges::{Connections, Exchange, bulk, random_text};
use harness::options::{self, Options};
use harness::peers;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use support::resp::Client;

/// A node has one thread, like a proxy, and evicts nothing.
const SETTINGS: &[&str] = &["node.threads=1", "memory.limit=1GiB"];
const CLIENTS_PER_NODE: usize = 16;
/// The number of operations that are prepared for a row.
const PREPARED: u32 = 4_096;

/// A key and its value.
type Entry = (String, String);

/// The contents of each side. Only counters change, so every other reply is known exactly.
struct Data {
    small: Vec<Entry>,
    large: Vec<Entry>,
    /// Each hash has its value in ten fields.
    hashes: Vec<Entry>,
    counters: Vec<Entry>,
}

impl Data {
    fn new() -> Self {
        let mut rng = StdRng::seed_from_u64(1);
        let mut entries = |prefix: &str, count: u32, bytes: usize| -> Vec<Entry> {
            let mut text = || random_text(&mut rng, bytes);
            (0..count).map(|number| (format!("{prefix}:{number:010}"), text())).collect()
        };
        // A counter keeps its ten digits, so that its replies have a known length.
        let counter = |number| (format!("counter:{number:010}"), "1000000000".to_owned());
        Self {
            small: entries("small", 20_000, 100),
            large: entries("large", 4_000, 10_000),
            hashes: entries("hash", 4_000, 20),
            counters: (0..4_000).map(counter).collect(),
        }
    }

    fn fill(&self, side: &Deployment) {
        let strings = self.small.iter().chain(&self.large).chain(&self.counters);
        let mut commands: Vec<_> = strings.map(|(key, value)| vec!["SET", key, value]).collect();
        let fields: Vec<String> = (0..10).map(|number| format!("field{number}")).collect();
        for (key, value) in &self.hashes {
            let pairs = fields.iter().flat_map(|field| [field.as_str(), value]);
            commands.push(["HSET", key].into_iter().chain(pairs).collect());
        }
        write(side.address, &commands);
    }
}

fn write(address: SocketAddr, commands: &[Vec<&str>]) {
    let mut client = Client::connect(address);
    for reply in commands.chunks(500).flat_map(|chunk| client.pipeline(chunk)) {
        assert!(!reply.is_error(), "{reply:?}");
    }
}

/// Writes each slot through each node, as in a cluster that has long been in service. The first
/// write costs more: a node may have to find the primary, which still sends to former replicas.
fn write_every_slot(side: &Deployment) {
    let mut keys = BTreeMap::new();
    for key in (0..u32::MAX).map(|number| format!("slot:{number}")) {
        keys.insert(slot_of(key.as_bytes()).get(), key);
        if keys.len() == 16_384 {
            break;
        }
    }
    let commands: Vec<_> = keys.values().map(|key| vec!["SET", key, "1"]).collect();
    for address in side.client_addresses() {
        write(address, &commands);
    }
}

/// Builds exchanges of commands on random keys.
struct Generator {
    rng: StdRng,
    exchange: Exchange,
}

impl Generator {
    fn pick<'a>(&mut self, entries: &'a [Entry]) -> &'a Entry {
        &entries[self.rng.random_range(0..entries.len())]
    }

    fn get(&mut self, entries: &[Entry]) {
        let (key, value) = self.pick(entries);
        self.exchange.push(&["GET", key], &bulk(value));
    }

    fn set(&mut self, entries: &[Entry]) {
        let (key, value) = self.pick(entries);
        self.exchange.push(&["SET", key, value], "+OK\r\n");
    }

    fn mostly_get(&mut self, data: &Data) {
        if self.rng.random_ratio(9, 10) {
            self.get(&data.small);
        } else {
            self.set(&data.small);
        }
    }

    fn mget(&mut self, data: &Data) {
        let mut command = vec!["MGET"];
        let mut reply = "*20\r\n".to_owned();
        for _ in 0..20 {
            let (key, value) = self.pick(&data.small);
            command.push(key);
            reply += &bulk(value);
        }
        self.exchange.push(&command, &reply);
    }

    fn hgetall(&mut self, data: &Data) {
        let (key, value) = self.pick(&data.hashes);
        let fields = (bulk("field?") + &bulk(value)).repeat(10);
        self.exchange.push(&["HGETALL", key], &format!("*20\r\n{fields}"));
    }

    fn increment(&mut self, data: &Data) {
        let (key, _) = self.pick(&data.counters);
        self.exchange.push(&["INCR", key], ":1?????????\r\n");
        self.exchange.push(&["EXPIRE", key, "86400"], ":1\r\n");
    }
}

/// Adds the commands of one operation to the generator's exchange.
type Operation = fn(&mut Generator, &Data);

const OPERATIONS: [(&str, Operation); 8] = [
    ("`GET`", |generator, data| generator.get(&data.small)),
    ("`SET`", |generator, data| generator.set(&data.small)),
    ("90 % `GET`, 10 % `SET`", Generator::mostly_get),
    ("`MGET` of 20 keys", Generator::mget),
    ("`HGETALL` of 10 fields", Generator::hgetall),
    ("`INCR` and `EXPIRE`", Generator::increment),
    ("`GET` of 10 KB", |generator, data| generator.get(&data.large)),
    ("`SET` of 10 KB", |generator, data| generator.set(&data.large)),
];

fn prepare(operation: Operation, data: &Data, pipeline: u32) -> Vec<Exchange> {
    let exchange = |seed: u32| {
        let rng = StdRng::seed_from_u64(seed.into());
        let mut generator = Generator { rng, exchange: Exchange::default() };
        for _ in 0..pipeline {
            operation(&mut generator, data);
        }
        generator.exchange
    };
    (0..PREPARED / pipeline).map(exchange).collect()
}

/// Prints the table for one size. The first side is Chickadee.
fn compare(sides: &[Deployment], data: &Data, options: &Options) {
    let clients = sides[0].nodes().len() * CLIENTS_PER_NODE;
    let mut comparison = MeanComparison::begin(sides, options);
    for pipeline in [1, 16] {
        for (name, operation) in OPERATIONS {
            let exchanges = [prepare(operation, data, pipeline)];
            comparison.measure(name, pipeline, |index| {
                let side = &sides[index];
                Connections::open(&side.client_addresses(), clients).cost(side, &exchanges, options)
            });
        }
    }
    comparison.finish();
}

fn main() -> ExitCode {
    options::run("sharded [-- NODES…]", |options| {
        let sizes = options.numbers(&[3, 12])?;
        if sizes.contains(&1) {
            return Err("two copies need at least two nodes".to_owned());
        }
        let valkey = peers::valkey()?;
        let twemproxy = peers::twemproxy()?;
        let data = Data::new();
        for nodes in sizes.into_iter().map(|nodes| nodes as usize) {
            let mut sides = vec![
                Deployment::chickadee(&options.program, nodes, SETTINGS),
                Deployment::behind_proxies(&twemproxy, &valkey, nodes),
                Deployment::peer(&valkey, 2),
            ];
            sides.extend(Deployment::baseline(options, nodes, SETTINGS));
            for side in &sides {
                write_every_slot(side);
                data.fill(side);
            }
            compare(&sides, &data, options);
        }
        Ok(())
    })
}
