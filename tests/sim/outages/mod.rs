//! Stories of outages: stops, crashes, cuts, stalls and disk faults, on two to six nodes.
//!
//! A `story` is a short text. `generator` draws one from a seed, `ordinary` has those of everyday
//! operation, and `rules` has one for each rule of the roster. `runner` plays a story on a `stage`,
//! while `clients` read and write. The `oracle` judges it by the roster's promise.
//!
//! Each story runs in its own process. A failure prints the seed and the story. With
//! `CHICKADEE_SEED`, a run also prints each step and verdict. `SIM_STORY` replaces the drawn story,
//! and `SIM_BROKEN_RULE` breaks a rule:
//! ```text
//! export CHICKADEE_SEED=7 SIM_STORY='nodes=3; crash 1; serves 0; end'
//! cargo test --all-features --test sim random_stories -- --nocapture
//! ```

mod clients;
mod generator;
mod hosts;
mod oracle;
mod ordinary;
mod rules;
mod runner;
mod story;

use chickadee_cluster::fault_injection::{Rule, break_rule};
use serde::{Deserialize, Serialize};

use super::subprocess::{name_of, rule_named, run_child, serve_parent};
use super::{entropy, in_parallel, seeds_or};

/// The default number of seeds.
const SAMPLE: u64 = 24;

/// The inputs of a child process.
#[derive(Serialize, Deserialize)]
struct StorySpec {
    seed: u64,
    story: String,
    /// The name of the protocol rule to disable.
    broken: Option<String>,
    is_traced: bool,
}

/// Plays a story with the rule `broken` disabled, and returns whether it holds.
fn holds(story: &str, seed: u64, broken: Option<Rule>) -> bool {
    let is_traced = std::env::var_os("CHICKADEE_SEED").is_some();
    let spec = StorySpec { seed, story: story.to_owned(), broken: broken.map(name_of), is_traced };
    let shows_stderr = broken.is_none() || is_traced;
    run_child::<()>("outages::one_story_for_a_parent", &spec, shows_stderr).is_some()
}

/// Plays the story of each seed, and reports the failures only at the end.
#[track_caller]
fn check_seeds(seeds: &[u64], story_of: impl Fn(u64) -> String + Sync) {
    let broken = std::env::var("SIM_BROKEN_RULE").ok().map(|name| rule_named(&name));
    let mut failures = in_parallel(seeds, |seed| {
        let story = story_of(*seed);
        (!holds(&story, *seed, broken)).then_some((*seed, story))
    });
    failures.sort();
    let lines = failures.iter().flatten().map(|(seed, it)| format!("CHICKADEE_SEED={seed}: {it}"));
    let lines: Vec<_> = lines.collect();
    assert!(lines.is_empty(), "{} stories failed:\n{}", lines.len(), lines.join("\n"));
}

#[test]
fn random_stories_keep_the_promise() {
    let given = std::env::var("SIM_STORY").ok();
    check_seeds(&seeds_or(SAMPLE), |seed| given.clone().unwrap_or_else(|| generator::draw(seed)));
}

#[test]
#[ignore = "`holds` runs it, each time with the specification of one story"]
fn one_story_for_a_parent() {
    let run = |spec: StorySpec| {
        entropy::seed(spec.seed);
        break_rule(spec.broken.as_deref().map(rule_named));
        runner::run(&spec.story, spec.seed, spec.is_traced);
    };
    serve_parent(|spec: &StorySpec| spec.seed, run);
}
