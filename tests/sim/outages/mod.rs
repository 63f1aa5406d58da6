//! Random stories of two to four outages in a row, on two to five nodes with one to three copies.
//!
//! `generator` draws a `story` from the seed, and `runner` plays it on a `stage`. Clients write the
//! unique values of `workload`, so an `observation` shows which memories and files have each write.
//! The `oracle` judges the observations, and knows the verdicts only through `wording`.
//!
//! Each story runs in its own process, and gives one line. The lines of two builds are comparable:
//! ```text
//! export CHICKADEE_SEEDS=0..500 SIM_OUTCOMES=outcomes.txt
//! cargo test --all-features --test sim stories_of_outages
//! ```
//! With `CHICKADEE_SEED`, the run also prints each step, verdict, file and violation.

mod generator;
mod observation;
mod oracle;
mod runner;
mod story;
mod wording;
mod workload;

use std::collections::BTreeSet;
use std::fmt;

use chickadee_cluster::fault_injection::{Rule, break_rule};
use serde::{Deserialize, Serialize};

use self::oracle::Check;
use super::subprocess::{name_of, rule_named, run_child, serve_parent};
use super::{entropy, in_parallel, seeds_or};

/// The default number of seeds.
const SAMPLE: u64 = 16;
const SAMPLE_WITH_WRONG_CLOCKS: u64 = 8;

/// The state of the hosts' system clocks when they boot.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum BootClocks {
    Right,
    Wrong,
}

/// The inputs of a child process.
#[derive(Serialize, Deserialize)]
struct StorySpec {
    seed: u64,
    clocks: BootClocks,
    /// The name of the protocol rule to disable.
    broken: Option<String>,
    is_traced: bool,
}

/// The result of a story.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoryOutcome {
    seed: u64,
    /// The keys that are missing in the end, whether or not that was avoidable.
    lost: usize,
    /// The keys that have an overwritten or deleted value in the end.
    old: usize,
    /// The time for which a node ran while some slot had no primary.
    unserved_seconds: u64,
    violated: BTreeSet<Check>,
}

impl StoryOutcome {
    pub(crate) fn holds(&self) -> bool {
        self.violated.is_empty()
    }
}

impl fmt::Display for StoryOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, lost, old, unserved_seconds, violated } = self;
        let checks: Vec<_> = violated.iter().map(|check| format!("{check:?}")).collect();
        let checks = if checks.is_empty() { "ok".to_owned() } else { checks.join(",") };
        write!(f, "seed {seed:4} lost {lost:2} old {old:2} unserved {unserved_seconds:3} {checks}")
    }
}

/// Runs the story of a seed, with the rule `broken` disabled.
fn outcome_of(seed: u64, clocks: BootClocks, broken: Option<Rule>) -> StoryOutcome {
    let is_traced = std::env::var_os("CHICKADEE_SEED").is_some();
    let spec = StorySpec { seed, clocks, broken: broken.map(name_of), is_traced };
    run_child("outages::one_story_for_a_parent", &spec, broken.is_none() || is_traced)
        .unwrap_or_else(|| StoryOutcome {
            seed,
            violated: [Check::Panic].into(),
            ..StoryOutcome::default()
        })
}

#[test]
fn stories_of_outages_keep_the_invariants() {
    check_stories(&seeds_or(SAMPLE), BootClocks::Right);
}

#[test]
fn stories_with_wrong_clocks_keep_the_invariants() {
    check_stories(&seeds_or(SAMPLE_WITH_WRONG_CLOCKS), BootClocks::Wrong);
}

#[expect(clippy::print_stdout, reason = "outcomes are shown with --nocapture")]
fn check_stories(seeds: &[u64], clocks: BootClocks) {
    let broken = std::env::var("SIM_BROKEN_RULE").ok().map(|name| rule_named(&name));
    let mut outcomes = in_parallel(seeds, |seed| {
        let outcome = outcome_of(*seed, clocks, broken);
        println!("{outcome}");
        outcome
    });
    outcomes.sort_by_key(|outcome| outcome.seed);
    if let Some(path) = std::env::var_os("SIM_OUTCOMES") {
        let lines: Vec<_> = outcomes.iter().map(ToString::to_string).collect();
        std::fs::write(path, lines.join("\n") + "\n").expect("SIM_OUTCOMES can be written");
    }
    let failed: Vec<_> = outcomes.iter().filter(|it| !it.holds()).map(|it| it.seed).collect();
    assert!(failed.is_empty(), "seeds {failed:?} failed: CHICKADEE_SEED shows one in detail");
}

/// The seeds of stories that need a rule which few seeds reach.
const RARE_OVERLAPS: &[(u64, &str)] = &[
    (47, "a snapshot arrives between the end of a wait and the empty start"),
    (161, "a new node has synced the slots of an empty start"),
    (172, "all stop while only some slots have resumed"),
    (176, "a late member has returned while the node that recorded it was down"),
    (198, "a stopping node has the only copies that the returning ones need"),
    (203, "one of two has resumed alone, and stops again"),
    (222, "a node stops before it has promoted all its copies"),
    (225, "the last host boots between two promotions"),
    (282, "a new node sees the others stop"),
    (293, "a leave is cancelled"),
    (294, "a second outage interrupts the syncs after a weekend"),
    (332, "a node crashes just after it has resumed from a kept file"),
    (427, "the node that has formed the cluster crashes in the wait"),
    (443, "a node is stopped as it is admitted"),
    (626, "the node that forms the cluster has missed the end of a join"),
    (641, "SAVE reaches an empty node during the wait"),
    (782, "nodes without roles stop within a round trip"),
    (801, "the nodes of an empty start restart before the snapshot arrives"),
    (1022, "a node that is alone on its ring forms the cluster beside a starter"),
    (1224, "all stop between two promotions of a node"),
    (1239, "a node returns with the record of an earlier resumption"),
    (1244, "a node is stopped as it forms the cluster"),
    (1268, "two joining nodes stop after their source has crashed"),
    (1562, "the only node that knows of the snapshots restarts in the wait"),
    (4028, "a joining node stops with the others, and both holders of a slot crash"),
    (4096, "all stop just after a joining node with the last copies has crashed"),
    (4143, "an empty node meets a member that is stopping, and then forms the cluster"),
    (4210, "all stop just after the host that makes a majority has booted"),
    (4240, "the newest copy yields after the last primary has resumed its own slots"),
    (4339, "a node restarts beside one whose stop has outlasted the wait"),
    (4486, "an empty node waits for the cluster that it has seen stop"),
    (16_956, "the node of an empty start crashes just before a sync from it"),
    (16_957, "a joining node finishes its sync during its stop"),
    (30_224, "a host crashes in the wait, before a booting node has its report"),
    (40_146, "a host that had stopped first returns, and its only witness crashes"),
    (40_290, "a crashed host joins a cluster that empty nodes have formed"),
    (40_310, "a node returns beside one whose save has stalled, and another is dead"),
    (41_076, "the node of an empty start crashes before the first write"),
    (41_230, "a late member syncs before a node that had only waited"),
    (41_277, "the only snapshot left is from a minority, and omits its empty slots"),
    (41_471, "the node of an empty start crashes as a snapshot has been loaded"),
    (43_035, "a joining node is stopped just after its source has crashed"),
    (43_130, "nodes that have abandoned an empty cluster join an old snapshot"),
    (43_202, "an older snapshot lists the empty slots of a minority's"),
    (44_107, "a node crashes as it activates, before another has promoted its only copies"),
    (45_334, "crashed nodes with kept snapshots see the survivor stop"),
    (45_350, "the ring changes while a save has stalled"),
    (52_120, "the only snapshot is still being loaded beside an empty start when all stop"),
    (54_011, "only the snapshot of a minority is left, and it lacks slots"),
    (61_074, "a late member is stopped just after its sync"),
    (61_180, "a node that was never active is admitted twice"),
    (62_309, "a node crashes just after the first writes of its resumption"),
    (62_321, "a stopping node has the only copies that a stopped one has left"),
    (62_331, "a node that has resumed without a write meets another that has resumed"),
    (63_043, "that other node has written, and has stopped"),
    (63_176, "a node that was stopped in its join returns before the last member"),
    (70_242, "the slots that start empty after the wait have no watched key"),
    (70_287, "all stop while a node has served only the slots that it has synced"),
    (71_104, "a late member's sync ends while it saves, and its source gets a new disk"),
    (71_213, "a node with a record of a late member is stopped before its own sync"),
    (71_423, "one of two late members takes all roles before the other has synced"),
    (71_424, "a host off the ring has the oldest snapshot, and the resumed node crashes"),
    (72_244, "a joining node is stopped after its source was killed in its save"),
    (72_423, "an empty node leaves the forming to one that waits for a seed"),
    (73_448, "a node serves its synced slots after the source of the others was killed"),
    (73_494, "a joining node outlives the last member, writes, and gets a new disk"),
    (74_292, "a former member is stopped while it joins again, and its source gets a new disk"),
    (75_202, "a single new node accepts writes, and the crashed hosts of the old cluster boot"),
    (75_209, "a node that was excluded as dead adopts the record of a resumption"),
    (75_351, "a resumed node crashes, and its replica is stopped in its other syncs"),
    (75_469, "a joining node loses its only peer as it closes its connections"),
    (80_164, "all stop during a join, while timestamps are ahead after a restart"),
    (80_270, "the only resumed host with writes gets a new disk, and the other restarts"),
    (81_020, "a node has served its synced slots, and is stopped beside the crashed source"),
    (81_112, "a single new node accepts writes as the host of the old cluster boots"),
    (81_158, "a node has served its synced slots, and is stopped before its own promotion"),
    (81_304, "the same, while the member with the newest file is absent"),
];

#[test]
fn stories_with_rare_overlaps_keep_the_invariants() {
    let failures = in_parallel(RARE_OVERLAPS, |(seed, overlap)| {
        let outcome = outcome_of(*seed, BootClocks::Right, None);
        (!outcome.holds()).then(|| format!("{overlap}: {outcome}"))
    });
    assert_eq!(failures.into_iter().flatten().collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn a_survivor_that_booted_with_its_clock_behind_keeps_its_later_writes() {
    let outcome = outcome_of(16_905, BootClocks::Wrong, None);
    assert!(outcome.holds(), "{outcome}");
}

#[test]
fn a_host_that_regains_its_place_from_an_empty_start_brings_no_old_value() {
    let outcome = outcome_of(44_147, BootClocks::Right, None);
    assert!(outcome.holds() && outcome.old == 0, "{outcome}");
}

#[test]
#[ignore = "`outcome_of` runs it, each time with the specification of one story"]
fn one_story_for_a_parent() {
    let run = |spec: StorySpec| {
        entropy::seed(spec.seed);
        break_rule(spec.broken.as_deref().map(rule_named));
        let story = match spec.clocks {
            BootClocks::Right => generator::draw(spec.seed),
            BootClocks::Wrong => generator::with_wrong_clocks(generator::draw(spec.seed)),
        };
        runner::run(&story, spec.is_traced)
    };
    serve_parent(|spec: &StorySpec| spec.seed, run);
}
