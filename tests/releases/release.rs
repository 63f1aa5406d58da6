//! The programs and the fixtures of earlier releases.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::support::{Cluster, Node, program_at, wait_for};

/// Settings under which a slow write on a busy machine does not count as a failed one.
pub(crate) const LONG_TIMEOUTS: &[&str] = &["client.op_timeout=30s", "peer.call_timeout=10s"];

/// The level at which this release forms a cluster from the folders of a lower one.
pub(crate) const OLDEST_LEVEL: u64 = 8;

/// Returns the program of the previous release, which `tests/releases/build` has built.
pub(crate) fn released_program() -> PathBuf {
    std::env::var_os("RELEASE_PROGRAM").expect("tests/releases/run sets RELEASE_PROGRAM").into()
}

/// Returns the folder with the fixtures of a release.
pub(crate) fn fixtures(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases/fixtures").join(release)
}

/// Returns every release that has fixtures.
pub(crate) fn recorded_releases() -> Vec<String> {
    let name = |entry: fs::DirEntry| entry.file_name().into_string().unwrap();
    let releases: Vec<String> =
        fs::read_dir(fixtures("")).unwrap().map(|it| name(it.unwrap())).collect();
    assert!(releases.len() >= 2, "fixtures are missing: {releases:?}");
    releases
}

/// Returns the commit of the previous release.
pub(crate) fn previous_release() -> &'static str {
    let (_, commit) = include_str!("previous").split_once("previous_release=").unwrap();
    commit.trim()
}

/// Reads a JSON fixture.
pub(crate) fn fixture(release: &str, name: &str) -> Value {
    serde_json::from_slice(&fs::read(fixtures(release).join(name)).unwrap()).unwrap()
}

/// Starts `count` nodes of `program`, and waits until each slot has its primary and its copies.
pub(crate) fn cluster_of(program: &Path, count: usize) -> Cluster {
    let mut cluster = Cluster::new(LONG_TIMEOUTS);
    cluster.program = program.into();
    for _ in 0..count {
        cluster.add(&[]);
    }
    // Run `status` with the program that the nodes run, because another release may expect other
    // field names in their answers.
    let goal = if count == 1 { "ready" } else { "replicated" };
    for node in cluster.nodes.iter().rev() {
        ask(program, node, &format!("status --wait {goal}"));
        wait_for("the handovers have ended", || {
            let ring = node.status()?["ring"].take();
            (ring["slots_primary"] == ring["slots_preferred"]).then_some(())
        });
    }
    cluster
}

/// Returns the level of the node's cluster. Releases that report none support only level 1.
pub(crate) fn cluster_level(node: &Node) -> u64 {
    node.status().unwrap()["level"]["current"].as_u64().unwrap_or(1)
}

/// Returns whether `program` accepts these words: a verb, and any of its flags.
pub(crate) fn offers(program: &Path, words: &str) -> bool {
    program_at(program).args(words.split(' ')).arg("--help").output().unwrap().status.success()
}

/// Runs `program` with these arguments, which must succeed, and returns its output.
pub(crate) fn run(program: &Path, arguments: &[&str]) -> String {
    let output = program_at(program).args(arguments).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?} ended with {}: {errors}", output.status);
    String::from_utf8(output.stdout).unwrap()
}

/// Runs the command line of `program` against a node. `line` is split at spaces.
pub(crate) fn ask(program: &Path, node: &Node, line: &str) -> String {
    ask_at(program, &node.socket(), line)
}

/// Runs the command line of `program` against an admin socket. `line` is split at spaces.
pub(crate) fn ask_at(program: &Path, socket: &Path, line: &str) -> String {
    let arguments: Vec<&str> =
        line.split(' ').chain(["--socket", socket.to_str().unwrap()]).collect();
    run(program, &arguments)
}

/// Returns the report of `doctor`. Its exit code depends on the machine, and is not checked.
pub(crate) fn doctor(program: &Path, socket: &Path) -> Value {
    let output = program_at(program).args(["doctor", "--json", "--socket"]).arg(socket).output();
    let output = output.unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.stdout.is_empty(), "doctor made no report: {errors}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Adds a new gossip key to the node's cluster, and returns the answer of `keys add --json`.
pub(crate) fn add_key(program: &Path, node: &Node) -> Value {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("secret");
    let file = file.to_str().unwrap();
    let socket = node.socket();
    run(program, &["keygen", "--out", file]);
    let added =
        run(program, &["keys", "add", file, "--json", "--socket", socket.to_str().unwrap()]);
    serde_json::from_str(&added).unwrap()
}
