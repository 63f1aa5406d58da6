//! Measures throughput against offered load, for two nodes and for a Redis or Valkey primary with
//! its asynchronous replica: `cargo bench --bench overload`.
//!
//! The offered load is the number of `INCR` commands that the clients keep in flight. An error
//! reply ends the benchmark.

mod harness;
#[path = "../support/mod.rs"]
mod support;

use std::process::ExitCode;

use harness::deployment::Deployment;
use harness::load::{Load, require_generator};
use harness::table::Table;
use harness::{alternate, median, options, peers};

/// The number of clients and their load, at each point of the curve.
const CURVE: [(u32, Load); 5] = [
    (30, Load { pipeline: 1, commands: 60_000 }),
    (30, Load { pipeline: 10, commands: 300_000 }),
    (30, Load { pipeline: 100, commands: 600_000 }),
    (300, Load { pipeline: 100, commands: 600_000 }),
    (300, Load { pipeline: 1_000, commands: 1_200_000 }),
];

fn main() -> ExitCode {
    options::run("overload", |options| {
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
    })
}
