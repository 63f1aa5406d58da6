//! Compares the CPU time of two nodes with that of a Redis or Valkey primary and its asynchronous
//! replica: `cargo bench --bench copies [-- peers|proxy]`.
//!
//! All clients connect to one node, so half of their commands are proxied. The argument `peers`
//! selects the comparison with Redis and Valkey, and `proxy` measures what proxying costs.

mod harness;
#[path = "../support/mod.rs"]
mod support;

use std::process::ExitCode;

use chickadee::ring::slot_of;

use harness::comparison::{Comparison, ratio};
use harness::deployment::Deployment;
use harness::load::{GET, Load, SET, fill, require_generator};
use harness::options::{self, Options};
use harness::table::Table;
use harness::{alternate, peers};
use support::Node;

fn compare_with_peers(options: &Options) -> Result<(), String> {
    let sides = Deployment::side_by_side(&options.program, &peers::find()?, 2);
    fill(&sides, SET);
    let comparison = Comparison::begin("two copies", &sides, options);
    for template in [SET, GET] {
        for load in Load::ALL {
            comparison.measure(template, load);
        }
    }
    Ok(())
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
    options::run("copies [-- peers|proxy]", |options| {
        let parts = options.parts(&["peers", "proxy"])?;
        require_generator()?;
        for part in parts {
            if part == "peers" {
                compare_with_peers(options)?;
            } else {
                compare_proxied_with_local(options);
            }
        }
        Ok(())
    })
}
