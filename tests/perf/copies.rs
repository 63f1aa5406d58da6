//! Compares the CPU time of two nodes with that of a Redis or Valkey primary and its asynchronous
//! replica: `cargo bench --bench copies [-- PART...]`.
//!
//! | part | comparison |
//! |---|---|
//! | `peers` | All clients use one node, so half of their writes are proxied. |
//! | `three` | The same with three nodes, so a third of the reads are proxied too. |
//! | `wait` | Like `peers`, and the other servers wait for their replica after each pipeline. |
//! | `large` | Values have 10 KB. |
//! | `threads` | Chickadee with two shard threads, against one. |
//! | `proxy` | A proxied read, against a local one. |

mod harness;
#[path = "../support/mod.rs"]
mod support;

use std::process::ExitCode;

use chickadee_base::ring::slot_of;
use harness::comparison::{Comparison, ratio};
use harness::deployment::Deployment;
use harness::load::{GET, KEYS, Load, Request, SET, fill, require_generator};
use harness::options::{self, Options};
use harness::pipelines::{Pipelines, Routes};
use harness::table::Table;
use harness::{alternate, chart, peers};
use support::Node;

fn compare_with_peers(options: &Options) -> Result<(), String> {
    let sides = Deployment::with_baseline(options, &peers::find()?, 2);
    fill(&sides, SET);
    let comparison = Comparison::begin("two copies", &sides, options);
    let panels =
        [SET, GET].map(|template| Load::ALL.map(|load| comparison.measure(template, load)));
    let Some(path) = &options.chart else { return Ok(()) };
    let names: Vec<&str> = sides.iter().map(|side| side.name.as_str()).collect();
    let title = "CPU time of a command with two copies, in µs (less is better)";
    std::fs::write(path, chart::draw(title, &names, panels.as_flattened()))
        .map_err(|error| format!("{}: {error}", path.display()))
}

fn compare_three_nodes(options: &Options) -> Result<(), String> {
    let mut sides = vec![Deployment::chickadee(&options.program, 3, &[])];
    sides.extend(peers::find()?.iter().map(|peer| Deployment::peer(peer, 2)));
    sides.extend(Deployment::baseline(options, 3, &[]));
    fill(&sides, SET);
    let comparison = Comparison::begin("three nodes", &sides, options);
    for template in [SET, GET] {
        for load in [Load::UNPIPELINED, Load::PIPELINED] {
            comparison.measure(template, load);
        }
    }
    Ok(())
}

fn compare_with_waiting_peers(options: &Options) -> Result<(), String> {
    let sides = Deployment::with_baseline(options, &peers::find()?, 2);
    fill(&sides, SET);
    let comparison = Comparison::begin("others with `WAIT 1`", &sides, options);
    for load in [Load::UNPIPELINED, Load::PIPELINED] {
        comparison.measure_with(SET, load, |side, load| {
            let routes = &Routes::single(&sides[side]);
            let waits = sides[side].nodes().is_empty();
            let pipelines = Pipelines { routes, request: &Request::new(SET), keys: KEYS, waits };
            load.cost_of(&sides[side], || pipelines.send(load))
        });
    }
    Ok(())
}

fn compare_large_values(options: &Options) -> Result<(), String> {
    let sides = Deployment::with_baseline(options, &peers::find()?, 2);
    let comparison = Comparison::begin("values of 10 KB", &sides, options);
    let set = format!("SET key:# {}", "v".repeat(10_000));
    let keys = 10_000;
    let routes: Vec<Routes> = sides.iter().map(Routes::single).collect();
    for template in [&set, GET] {
        let request = &Request::new(template);
        let pipelines =
            |side: usize| Pipelines { routes: &routes[side], request, keys, waits: false };
        (0..sides.len()).for_each(|side| pipelines(side).fill());
        for load in [Load::UNPIPELINED, Load { commands: 16_000, ..Load::PIPELINED }] {
            comparison.measure_with(template, load, |side, load| {
                load.cost_of(&sides[side], || pipelines(side).send(load))
            });
        }
    }
    Ok(())
}

fn compare_threads(options: &Options) {
    let mut sides = ["node.threads=2", "node.threads=1"]
        .map(|it| Deployment::chickadee(&options.program, 2, &[it]));
    "one thread".clone_into(&mut sides[1].name);
    fill(&sides, SET);
    let comparison = Comparison::begin("two shard threads", &sides, options);
    for load in Load::ALL {
        comparison.measure(SET, load);
    }
}

/// Returns a hash tag whose slot has its primary at this node.
fn tag_at(node: &Node) -> String {
    let slots = node.json("/v1/slots").expect("the node answers");
    let rows = slots["slots"].as_array().expect("a list");
    let is_primary = |slot: u64| {
        let row = rows.iter().find(|row| row["slot"].as_u64() == Some(slot));
        row.is_some_and(|row| row["role"] == "primary")
    };
    let tags = (0..).map(|number| format!("t{number}"));
    let mut here = tags.filter(|tag| is_primary(u64::from(slot_of(tag.as_bytes()).get())));
    here.next().expect("each node has slots")
}

fn compare_proxied_with_local(options: &Options) {
    let sides = [Deployment::chickadee(&options.program, 2, &["client.reads=primary"])];
    let [pair] = &sides;
    let tags: Vec<String> = pair.nodes().iter().map(tag_at).collect();
    for tag in &tags {
        fill(&sides, &format!("SET {{{tag}}}# VALUE"));
    }
    let table = Table::begin(&["pipeline", "a proxied `GET`, of a local one"]);
    for load in Load::ALL {
        let get = |tag: &String| load.sized_for(options).cost(pair, &format!("GET {{{tag}}}#"));
        let costs = alternate(&tags, options.rounds(), get);
        table.row(&[load.pipeline.to_string(), ratio(&costs[1], &costs[0])]);
    }
}

fn main() -> ExitCode {
    options::run("copies [-- peers|three|wait|large|threads|proxy]", |options| {
        let parts = options.parts(&["peers", "three", "wait", "large", "threads", "proxy"])?;
        require_generator()?;
        for part in parts {
            match part {
                "peers" => compare_with_peers(options)?,
                "three" => compare_three_nodes(options)?,
                "wait" => compare_with_waiting_peers(options)?,
                "large" => compare_large_values(options)?,
                "threads" => compare_threads(options),
                _ => compare_proxied_with_local(options),
            }
        }
        Ok(())
    })
}
