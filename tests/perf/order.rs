//! Measures what the order of pipelines and the atomicity of commands on many keys cost:
//! `cargo bench --bench order [-- PART…]`.
//!
//! | part | measures |
//! |---|---|
//! | `three`, `twelve` | the CPU time at that many nodes, beside `client.ordered_writes = false` and twemproxy |
//! | `one` | the same at one node, beside one Valkey |
//! | `shared` | the rate of one connection that many callers share, with hot counters |

mod harness;
#[path = "../support/mod.rs"]
mod support;

use std::process::ExitCode;
use std::time::Duration;

use harness::comparison::MeanComparison;
use harness::deployment::Deployment;
use harness::exchanges::{Connections, Exchange, bulk};
use harness::options::{self, Options};
use harness::table::Table;
use harness::{alternate, median, peers};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use support::resp::Client;

const SETTINGS: &[&str] = &["node.threads=1", "memory.limit=1GiB"];
const UNORDERED: &str = "client.ordered_writes=false";
const CLIENTS_PER_NODE: usize = 16;
const KEYS: u32 = 20_000;
/// The number of keys in the exchanges that are prepared for a row.
const PREPARED_KEYS: u32 = 16_384;
/// The commands that the callers of a shared connection have in flight.
const CALLERS: u32 = 100;
const ROUND_TRIP: Duration = Duration::from_millis(2);

#[derive(Clone, Copy)]
enum Operation {
    Get,
    Set,
    /// 90 % `GET`, and 10 % `SET`.
    Mixed,
    Mget(u32),
    Mset(u32),
    DeleteMissing(u32),
}

/// The name, the operation and the pipeline of each row.
const ROWS: [(&str, Operation, u32); 12] = [
    ("`GET`", Operation::Get, 1),
    ("`SET`", Operation::Set, 1),
    ("`GET`", Operation::Get, 16),
    ("`SET`", Operation::Set, 16),
    ("90 % `GET`, 10 % `SET`", Operation::Mixed, 16),
    ("`MGET` of 10 keys", Operation::Mget(10), 1),
    ("`MGET` of 100 keys", Operation::Mget(100), 1),
    ("`MSET` of 2 keys", Operation::Mset(2), 1),
    ("`MSET` of 10 keys", Operation::Mset(10), 1),
    ("`MSET` of 100 keys", Operation::Mset(100), 1),
    ("`DEL` of 10 missing keys", Operation::DeleteMissing(10), 1),
    ("`DEL` of 100 missing keys", Operation::DeleteMissing(100), 1),
];

fn value() -> String {
    "v".repeat(100)
}

fn key(number: u32) -> String {
    format!("key:{number:012}")
}

impl Operation {
    const fn keys(self) -> u32 {
        match self {
            Self::Get | Self::Set | Self::Mixed => 1,
            Self::Mget(keys) | Self::Mset(keys) | Self::DeleteMissing(keys) => keys,
        }
    }

    fn add_to(self, exchange: &mut Exchange, rng: &mut StdRng) {
        let is_write = match self {
            Self::Mixed => rng.random_ratio(1, 10),
            other => matches!(other, Self::Set | Self::Mset(_)),
        };
        let first = if matches!(self, Self::DeleteMissing(_)) { KEYS } else { 0 };
        let values = bulk(&value()).repeat(self.keys() as usize);
        let (name, reply) = match self {
            Self::DeleteMissing(_) => ("DEL", ":0\r\n".to_owned()),
            Self::Mget(keys) => ("MGET", format!("*{keys}\r\n{values}")),
            Self::Mset(_) => ("MSET", "+OK\r\n".to_owned()),
            _ if is_write => ("SET", "+OK\r\n".to_owned()),
            _ => ("GET", values),
        };
        let mut command = vec![name.to_owned()];
        for _ in 0..self.keys() {
            command.push(key(first + rng.random_range(0..KEYS)));
            command.extend(is_write.then(value));
        }
        exchange.push(&command, &reply);
    }
}

/// Returns pipelines of `length` operations, which `add` appends.
fn prepare(count: u32, length: u32, add: impl Fn(&mut Exchange, &mut StdRng)) -> Vec<Exchange> {
    let mut rng = StdRng::seed_from_u64(1);
    let exchange = |_| {
        let mut exchange = Exchange::default();
        (0..length).for_each(|_| add(&mut exchange, &mut rng));
        exchange
    };
    (0..count).map(exchange).collect()
}

/// Writes all keys through each address, so that each node knows their primaries.
fn fill(side: &Deployment) {
    let set = |number| vec!["SET".to_owned(), key(number), value()];
    let commands: Vec<_> = (0..2 * KEYS).map(set).collect();
    let deletions: Vec<_> = (KEYS..2 * KEYS).map(|it| vec!["DEL".to_owned(), key(it)]).collect();
    for address in side.client_addresses() {
        let mut client = Client::connect(address);
        for chunk in commands.chunks(500).chain(deletions.chunks(500)) {
            assert!(client.pipeline(chunk).iter().all(|reply| !reply.is_error()));
        }
    }
}

fn compare_cpu_time(nodes: usize, options: &Options) -> Result<(), String> {
    let valkey = peers::valkey()?;
    let mut sides = vec![Deployment::chickadee(&options.program, nodes, SETTINGS)];
    if nodes == 1 {
        sides.push(Deployment::peer(&valkey, 1));
    } else {
        let settings = [SETTINGS, &[UNORDERED]].concat();
        sides.push(Deployment::chickadee(&options.program, nodes, &settings).named("unordered"));
        sides.push(Deployment::behind_proxies(&peers::twemproxy()?, &valkey, nodes));
    }
    sides.extend(Deployment::baseline(options, nodes, SETTINGS));
    sides.iter().for_each(fill);
    let mut comparison = MeanComparison::begin(&sides, options);
    for (name, operation, pipeline) in ROWS {
        let count = PREPARED_KEYS / pipeline / operation.keys();
        let exchanges = [prepare(count, pipeline, |it, rng| operation.add_to(it, rng))];
        comparison.measure(name, pipeline, |index| {
            let side = &sides[index];
            Connections::open(&side.client_addresses(), nodes * CLIENTS_PER_NODE)
                .cost(side, &exchanges, options)
        });
    }
    comparison.finish();
    Ok(())
}

/// Returns the names of counters whose primaries are different nodes.
fn counters_at_other_nodes(side: &Deployment) -> Vec<String> {
    let mut client = Client::connect(side.address);
    let mut primaries = Vec::new();
    let is_at_another_node = |name: &String| {
        // A counter keeps its ten digits, so that its replies have a known length.
        assert!(!client.run(&["SET", name, "1000000000"]).is_error());
        let located = side.nodes()[0].json(&format!("/v1/ring/locate?key={name}"));
        let primary = located.expect("the node answers")["replicas"][0]["name"].clone();
        let is_new = !primaries.contains(&primary);
        primaries.push(primary);
        is_new
    };
    (0..1_000)
        .map(|number| format!("counter:{number}"))
        .filter(is_at_another_node)
        .take(2)
        .collect()
}

/// Returns the commands a second of one connection at each node. A tenth of them raise counters.
fn shared_rate(side: &Deployment, counters: usize, options: &Options) -> f64 {
    let names = &counters_at_other_nodes(side)[..counters];
    let exchanges = prepare(PREPARED_KEYS / CALLERS, CALLERS, |exchange, rng| {
        if counters > 0 && rng.random_ratio(1, 10) {
            exchange.push(&["INCR", &names[rng.random_range(0..counters)]], ":1?????????\r\n");
        } else {
            Operation::Mixed.add_to(exchange, rng);
        }
    });
    let addresses = side.client_addresses();
    Connections::open(&addresses, addresses.len()).rate(&[exchanges], options) * f64::from(CALLERS)
}

fn compare_shared_connections(options: &Options) {
    let table = Table::begin(&["round trip", "hot counters", "commands/s", "of unordered"]);
    for round_trip in [Duration::ZERO, ROUND_TRIP] {
        let sides = [&[][..], &[UNORDERED]].map(|settings| match round_trip {
            Duration::ZERO => Deployment::chickadee(&options.program, 3, settings),
            _ => Deployment::apart(&options.program, 3, round_trip, settings),
        });
        sides.iter().for_each(fill);
        for counters in 0..3 {
            let rates = alternate(&sides, 3, |side| shared_rate(side, counters, options));
            let [ordered, unordered] = [0, 1].map(|side| median(rates[side].iter().copied()));
            table.row(&[
                format!("{round_trip:?}"),
                counters.to_string(),
                format!("{ordered:.0}"),
                format!("{:.2}", ordered / unordered),
            ]);
        }
    }
}

fn main() -> ExitCode {
    options::run("order [-- one|three|twelve|shared…]", |options| {
        for part in options.parts(&["one", "three", "twelve", "shared"])? {
            match part {
                "one" => compare_cpu_time(1, options)?,
                "three" => compare_cpu_time(3, options)?,
                "twelve" => compare_cpu_time(12, options)?,
                _ => compare_shared_connections(options),
            }
        }
        Ok(())
    })
}
