//! Runs each *world* (one run of a simulated cluster, with its clients and faults) in a process of
//! its own.
//!
//! Process-wide state in libraries would make a world depend on those that run beside it. For
//! example, tokio seeds each runtime from the number of earlier runtimes, so a seed could fail
//! among others and pass alone. The tests therefore start this program again for each world.

use std::process::{Command, Stdio};
use std::thread;

use chickadee_cluster::fault_injection::{Rule, break_rule};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::faults::Script;
use super::world::{Outcome, World};
use super::{entropy, log};

/// The environment variable that passes a [`WorldSpec`] to the child process.
const SPEC_VARIABLE: &str = "CHICKADEE_WORLD";
/// The prefix of the outcome on standard output, which the test runner also writes to.
const OUTCOME_PREFIX: &str = "outcome: ";

/// The inputs of a world. To reproduce the world, pass them as JSON:
/// `CHICKADEE_WORLD='…' cargo test --all-features --test sim the_world -- --ignored --nocapture`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct WorldSpec {
    seed: u64,
    /// The faults and settings. If `None`, they are drawn from the seed.
    script: Option<Script>,
    /// The name of the protocol rule to disable.
    broken: Option<String>,
}

impl WorldSpec {
    /// Returns the specification of a world that is drawn entirely from `seed`.
    pub(crate) const fn from_seed(seed: u64) -> Self {
        Self { seed, script: None, broken: None }
    }

    /// Sets the script. Everything else is still drawn from the seed.
    pub(crate) fn with_script(mut self, script: Script) -> Self {
        self.script = Some(script);
        self
    }

    /// Disables a protocol rule.
    pub(crate) fn without(mut self, rule: Rule) -> Self {
        self.broken = Some(name_of(rule));
        self
    }

    /// Runs the world in a child process. Returns `None` if a check failed. The child's standard
    /// error, which has the reason, is shown if `show_stderr` is set.
    pub(crate) fn run(&self, show_stderr: bool) -> Option<Outcome> {
        run_child("subprocess::the_world_of_an_order", self, show_stderr)
    }

    fn run_here(self) -> Outcome {
        entropy::seed(self.seed);
        if let Some(name) = self.broken {
            break_rule(Some(rule_named(&name)));
        }
        match self.script {
            Some(script) => World::scripted(self.seed, script).run(),
            None => World::new(self.seed).run(),
        }
    }
}

/// Returns the name by which a child process finds a rule.
pub(crate) fn name_of(rule: Rule) -> String {
    let name = format!("{rule:?}");
    // A child that did not know the rule would fail, and so seem to have noticed it.
    assert_eq!(rule_named(&name), rule);
    name
}

pub(crate) fn rule_named(name: &str) -> Rule {
    let mut rules = Rule::ALL.into_iter().chain(Rule::OF_RECEIPTS).chain(Rule::OF_ROSTER);
    rules.find(|rule| format!("{rule:?}") == name).expect("a rule that can be broken")
}

/// Runs the ignored test `test`, which calls [`serve_parent`], in a child process. Returns `None`
/// if it fails.
pub(crate) fn run_child<O: DeserializeOwned>(
    test: &str,
    spec: &impl Serialize,
    show_stderr: bool,
) -> Option<O> {
    let program = std::env::current_exe().expect("the path of this program");
    let text = serde_json::to_string(spec).expect("the specification serializes");
    let output = Command::new(program)
        .args(["--exact", test, "--ignored", "--nocapture"])
        .env(SPEC_VARIABLE, &text)
        .stdin(Stdio::null())
        .stderr(if show_stderr { Stdio::inherit() } else { Stdio::null() })
        .output()
        .expect("this program can be started once more");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let outcome = stdout.split_once(OUTCOME_PREFIX).and_then(|(_, rest)| rest.lines().next());
    let outcome = outcome.and_then(|json| serde_json::from_str(json).ok());
    outcome.filter(|_| output.status.success())
}

/// Runs the specification of [`run_child`], and prints its outcome for the parent.
#[expect(clippy::print_stdout, reason = "the parent reads the outcome there")]
pub(crate) fn serve_parent<S, O>(seed_of: fn(&S) -> u64, run: fn(S) -> O)
where
    S: DeserializeOwned + Send + 'static,
    O: Serialize + Send + 'static,
{
    log::start();
    let spec = std::env::var(SPEC_VARIABLE).expect("CHICKADEE_WORLD is set");
    let spec: S = serde_json::from_str(&spec).expect("a valid specification");
    // Use a new thread: the test's thread already has random state, such as the keys of hash maps,
    // that does not come from the seed.
    let world = thread::Builder::new().name(format!("seed {}", seed_of(&spec)));
    let world = world.spawn(move || run(spec)).expect("a thread can be started");
    let outcome = world.join().expect("every invariant holds");
    println!(
        "{OUTCOME_PREFIX}{}",
        serde_json::to_string(&outcome).expect("the outcome serializes")
    );
}

#[test]
#[ignore = "the other tests run it, each time with the specification of one world"]
fn the_world_of_an_order() {
    serve_parent(|spec: &WorldSpec| spec.seed, WorldSpec::run_here);
}
