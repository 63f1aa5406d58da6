//! Measures throughput against offered load, for two nodes and for a Redis or Valkey primary with
//! its asynchronous replica: `cargo bench --bench overload`.
//!
//! The offered load is the number of `INCR` commands that the clients keep in flight. An error
//! reply ends the benchmark.
//!
//! The part `messages` overloads the nodes with publishers instead. It fails unless a subscriber at
//! each node gets every message, in the order of its publisher.

mod harness;
#[path = "../support/mod.rs"]
mod support;

use std::process::ExitCode;
use std::time::Duration;

use harness::deployment::Deployment;
use harness::load::{Load, require_generator};
use harness::options::Options;
use harness::table::Table;
use harness::{alternate, median, options, peers};
use support::messages::Burst;

/// The number of clients and their load, at each point of the curve.
const CURVE: [(u32, Load); 5] = [
    (30, Load { pipeline: 1, commands: 60_000 }),
    (30, Load { pipeline: 10, commands: 300_000 }),
    (30, Load { pipeline: 100, commands: 600_000 }),
    (300, Load { pipeline: 100, commands: 600_000 }),
    (300, Load { pipeline: 1_000, commands: 1_200_000 }),
];

const BURSTS: [Burst; 6] = [
    Burst { bytes: 10, each: 5_000 },
    Burst { bytes: 1_000, each: 1_000 },
    Burst { bytes: 10_000, each: 200 },
    Burst { bytes: 40_000, each: 50 },
    Burst { bytes: 200_000, each: 10 },
    Burst { bytes: 1_000_000, each: 3 },
];

fn main() -> ExitCode {
    options::run("overload [-- commands|messages]", |options| {
        for part in options.parts(&["commands", "messages"])? {
            if part == "commands" { commands(options) } else { messages(options) }?;
        }
        Ok(())
    })
}

fn commands(options: &Options) -> Result<(), String> {
    require_generator()?;
    let sides = Deployment::side_by_side(&options.program, &peers::find()?, 2);
    let mut columns = vec!["commands in flight".to_owned()];
    columns.extend(sides.iter().map(|side| format!("{}, 1,000/s", side.name)));
    let table = Table::begin(&columns);
    for (clients, load) in CURVE {
        let load = load.sized_for(options);
        let rate = |side: &Deployment| {
            let began = support::now();
            load.send(side, clients, "INCR count:#");
            f64::from(load.commands) / (support::now() - began).as_secs_f64() / 1e3
        };
        let rates = alternate(&sides, options.rounds(), rate);
        let mut cells = vec![(clients * load.pipeline).to_string()];
        cells.extend(rates.into_iter().map(|rounds| format!("{:.0}", median(rounds))));
        table.row(&cells);
    }
    Ok(())
}

fn messages(options: &Options) -> Result<(), String> {
    let program = &options.program;
    let sides = [
        ("one thread", Deployment::chickadee(program, 2, &["node.threads=1"])),
        ("two threads", Deployment::chickadee(program, 2, &["node.threads=2"])),
        ("2 ms apart", Deployment::apart(program, 2, Duration::from_millis(2), &[])),
    ];
    let table = Table::begin(&[
        "nodes",
        "bytes",
        "published",
        "received, same node",
        "received, other node",
        "messages/s",
    ]);
    for (name, side) in &sides {
        let nodes: Vec<_> = side.nodes().iter().map(|node| node.address("client")).collect();
        for mut burst in BURSTS {
            if options.is_short {
                burst.each = burst.each.div_ceil(10);
            }
            let began = support::now();
            let received = burst.run(&nodes);
            let rate = f64::from(burst.total()) / (support::now() - began).as_secs_f64();
            let mut cells =
                vec![(*name).to_owned(), burst.bytes.to_string(), burst.total().to_string()];
            cells.extend(received.iter().map(u32::to_string));
            cells.push(format!("{rate:.0}"));
            table.row(&cells);
            if received.iter().any(|count| *count != burst.total()) {
                return Err("messages were lost or reordered".to_owned());
            }
        }
    }
    Ok(())
}
