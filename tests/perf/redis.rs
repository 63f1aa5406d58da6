//! Compares the CPU time of commands on one node with Redis and Valkey:
//! `cargo bench --bench redis [-- strings|collections]`.

mod harness;
#[path = "../support/mod.rs"]
mod support;

use std::process::ExitCode;

use harness::comparison::Comparison;
use harness::deployment::Deployment;
use harness::load::{GET, Load, SET, fill, require_generator};
use harness::options::{self, Options};
use harness::peers;

/// Commands on collections of one size. In a command, `#` stands for a number below 200,000.
struct Collections {
    title: &'static str,
    /// The commands that create the values.
    fills: &'static [&'static str],
    commands: [&'static str; 7],
}

/// Many collections of up to about ten items.
const SMALL: Collections = Collections {
    title: "200,000 small values",
    fills: &[
        "HSET h# a # b # c # d # e # f # g # h # i # j #",
        "ZADD z# # a # b # c # d # e # f # g # h # i # j",
    ],
    commands: [
        "HSET h# f #",
        "HGET h# f",
        "LPUSH l# #",
        "RPOP l#",
        "SADD s# m#",
        "ZADD z# # f",
        "ZRANGE z# 0 9",
    ],
};

/// One collection of each type, with at least 200,000 items.
const LARGE: Collections = Collections {
    title: "one large value",
    fills: &["HSET h f# #", "LPUSH l #", "SADD s m#", "ZADD z # m#"],
    commands: [
        "HSET h f# #",
        "HGET h f#",
        "LPUSH l #",
        "RPOP l",
        "SADD s m#",
        "ZADD z # m#",
        "ZRANGE z 1000 1009",
    ],
};

fn compare_strings(sides: &[Deployment], options: &Options) {
    fill(sides, SET);
    let comparison = Comparison::begin("one node", sides, options);
    for template in [GET, SET] {
        for load in Load::ALL {
            comparison.measure(template, load);
        }
    }
    comparison.measure("PING", Load::PIPELINED);
}

fn compare_collections(sides: &[Deployment], options: &Options, collections: &Collections) {
    for template in collections.fills {
        fill(sides, template);
    }
    let comparison = Comparison::begin(collections.title, sides, options);
    for template in collections.commands {
        comparison.measure(template, Load::PIPELINED);
    }
}

fn main() -> ExitCode {
    options::run("redis [-- strings|collections]", |options| {
        let parts = options.parts(&["strings", "collections"])?;
        require_generator()?;
        let peers = peers::find()?;
        for part in parts {
            let sides = Deployment::with_baseline(options, &peers, 1);
            if part == "strings" {
                compare_strings(&sides, options);
            } else {
                compare_collections(&sides, options, &SMALL);
                compare_collections(&sides, options, &LARGE);
            }
        }
        Ok(())
    })
}
