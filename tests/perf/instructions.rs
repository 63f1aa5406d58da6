//! Counts the instructions of `GET` and `SET` with callgrind, and compares them with the baseline
//! in `instructions.txt`: `cargo bench --bench instructions [-- record]`.
//!
//! One client sends a pipeline and waits for its replies, so the batches are the same in each run.
//! Only the busiest thread of each node counts. Periodic work can only add instructions, so each
//! figure is the lowest of several rounds. `slow_clock.c` keeps the nodes from taking valgrind's
//! pauses for stalls.

mod harness;
#[path = "../support/mod.rs"]
mod support;

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use harness::deployment::Deployment;
use harness::load::{GET, Request, SET, fill};
use harness::options::{self, Options};
use harness::pipelines::Routes;
use harness::table::Table;
use support::resp::Client;

const BASELINE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/perf/instructions.txt");
const SLOW_CLOCK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/perf/slow_clock.c");
/// Read leases are off, because the share of reads that they cover depends on timing.
const SETTINGS: [&str; 3] = ["node.threads=1", "memory.limit=1GiB", "client.reads=primary"];
const ROUNDS: usize = 3;
/// The limit of rounds, including those that do not count.
const ATTEMPTS: usize = 10;
const PIPELINES_PER_ROUND: u32 = 1_000;
/// The numbers of nodes, each with the growth that it tolerates. Two nodes vary more, because their
/// timers do.
const CLUSTERS: [(usize, f64); 2] = [(1, 1.03), (2, 1.05)];

/// Compiles the library with the slow clock into `folder`, which was just created.
fn build_slow_clock(folder: &Path) -> Result<(), String> {
    let created = fs::metadata(folder).map_err(|error| error.to_string())?.mtime();
    let mut cc = Command::new("cc");
    cc.args(["-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", SLOW_CLOCK]);
    cc.arg(format!("-DORIGIN={created}")).arg("-o").arg(folder.join("clock.so"));
    let status = cc.status().map_err(|error| format!("cc: {error}"))?;
    status.success().then_some(()).ok_or_else(|| format!("cc: {status}"))
}

/// Writes a program that runs nodes under callgrind, with the profiles in `folder`.
fn write_launcher(program: &Path, folder: &Path) -> std::io::Result<PathBuf> {
    std::os::unix::fs::symlink(program.canonicalize()?, folder.join("chickadee"))?;
    let launcher = folder.join("launcher");
    let script = "#!/bin/sh\nexport LD_PRELOAD=\"${0%/*}/clock.so\"\n\
        exec valgrind --quiet --tool=callgrind --instr-atstart=no \
        --fair-sched=yes --separate-threads=yes --callgrind-out-file=\"${0%/*}/%p\" \
        \"${0%/*}/chickadee\" \"$@\"\n";
    fs::write(&launcher, script)?;
    fs::set_permissions(&launcher, fs::Permissions::from_mode(0o700))?;
    Ok(launcher)
}

/// Sends a command to the callgrind of each node.
fn control(side: &Deployment, command: &[&str]) {
    for node in side.nodes() {
        let mut vgdb = Command::new("vgdb");
        vgdb.arg(format!("--pid={}", node.pid())).arg("--max-invoke-ms=0").args(command);
        let output = vgdb.output().expect("vgdb comes with valgrind");
        assert!(output.status.success(), "vgdb: {}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Removes the profiles of a process, and returns the instructions of its busiest thread.
fn take_profile(folder: &Path, pid: u32) -> u32 {
    let files = fs::read_dir(folder).expect("the folder exists").flatten();
    let own = files.filter(|it| it.file_name().to_string_lossy().starts_with(&format!("{pid}.")));
    let totals = own.filter_map(|file| {
        let profile = fs::read_to_string(file.path()).expect("a profile is text");
        fs::remove_file(file.path()).expect("a profile can be removed");
        profile.lines().find_map(|line| line.strip_prefix("totals: ")?.parse::<u64>().ok())
    });
    u32::try_from(totals.max().expect("a profile was written")).expect("the program is optimized")
}

/// Returns the instructions of all nodes for one command. A round counts only if it has proxied
/// the expected share: after a failover, commands would seem cheaper than they are.
fn count(side: &Deployment, folder: &Path, keys: &[u32], template: &str, pipeline: u32) -> u32 {
    let request = Request::new(template);
    let mut client = Client::connect(side.address);
    let commands = PIPELINES_PER_ROUND * pipeline;
    let local = commands / u32::try_from(side.nodes().len()).expect("there are few nodes");
    let proxied = || side.nodes()[0].metric("chickadee_proxied_requests_total", "");
    let round = |_| {
        let expected = proxied() + f64::from(commands - local);
        control(side, &["zero"]);
        for keys in keys[..commands as usize].chunks(pipeline as usize) {
            let requests: String = keys.iter().map(|key| request.encode(*key)).collect();
            client.send_raw(requests.as_bytes()).expect("the node reads");
            for _ in keys {
                let reply = client.receive().expect("the node answers");
                assert!(!reply.is_error(), "{template}: {reply:?}");
            }
        }
        control(side, &["dump"]);
        let total: u32 = side.nodes().iter().map(|node| take_profile(folder, node.pid())).sum();
        ((proxied() - expected).abs() < 1.0).then_some(total)
    };
    let rounds = (0..ATTEMPTS).filter_map(round).take(ROUNDS);
    rounds.min().expect("the slots keep their primaries in some round") / commands
}

fn compare(options: &Options) -> Result<(), String> {
    let records = !options.arguments.is_empty() && !options.parts(&["record"])?.is_empty();
    Command::new("valgrind").arg("--version").output().map_err(|it| format!("valgrind: {it}"))?;
    let baseline = fs::read_to_string(BASELINE).map_err(|it| format!("{BASELINE}: {it}"))?;
    let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
    build_slow_clock(folder.path())?;
    let launcher = write_launcher(&options.program, folder.path()).map_err(|it| it.to_string())?;

    let table = Table::begin(&["command", "instructions", "of the baseline"]);
    let mut lines = Vec::new();
    let mut grown = Vec::new();
    for (nodes, tolerance) in CLUSTERS {
        let sides = [Deployment::chickadee(&launcher, nodes, &SETTINGS)];
        fill(&sides, SET);
        // Node ids are random, so fixed keys would be proxied in a different share in each run.
        let keys = Routes::by_slot(&sides[0]).alternating_keys();
        control(&sides[0], &["instrumentation", "on"]);
        for (template, pipeline) in [(SET, 1), (SET, 16), (GET, 1), (GET, 16)] {
            let name = format!("{}, nodes {nodes}, pipeline {pipeline}", &template[..3]);
            let counted = count(&sides[0], folder.path(), &keys, template, pipeline);
            let known = baseline
                .lines()
                .find_map(|line| line.strip_prefix(&name)?.strip_prefix(": ")?.parse::<f64>().ok());
            let growth = f64::from(counted) / known.unwrap_or_default();
            table.row(&[name.clone(), counted.to_string(), format!("{growth:.3}")]);
            lines.push(format!("{name}: {counted}\n"));
            grown.extend((growth > tolerance).then_some(name));
        }
    }
    if records {
        fs::write(BASELINE, lines.concat()).map_err(|error| format!("{BASELINE}: {error}"))
    } else if grown.is_empty() {
        Ok(())
    } else {
        Err(format!("more instructions than the baseline allows: {}", grown.join("; ")))
    }
}

fn main() -> ExitCode {
    options::run("instructions [-- record]", compare)
}
