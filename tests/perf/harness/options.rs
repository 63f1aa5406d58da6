//! The arguments and environment variables of a benchmark.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "help and errors")]

use std::env;
use std::path::PathBuf;
use std::process::ExitCode;

use super::network;
use crate::support::{PROGRAM, program_at};

const VARIABLES: &str = "\
BENCH_PROGRAM=PATH  measures this program instead of the one that Cargo built
BENCH_BASELINE=PATH compares with this Chickadee program too
                    (redis, copies, sharded, order, pages, cluster_clients, latency)
BENCH_CHART=PATH    writes a chart as SVG (copies, part peers)
BENCH_MEMORY=SIZE   gives each node this memory limit instead of 4GiB (restarts)
BENCH_SHORT=1       runs fewer and shorter rounds
BENCH_ROUNDS=N      runs this odd number of rounds
BENCH_REDIS7=PATH, BENCH_REDIS8=PATH, BENCH_VALKEY9=PATH
                    name the servers to compare with, if they are not in PATH";

/// The options of a run.
pub(crate) struct Options {
    /// The Chickadee program to measure.
    pub(crate) program: PathBuf,
    /// Another Chickadee program to compare it with, such as the last release.
    pub(crate) baseline: Option<PathBuf>,
    /// The file for the chart.
    pub(crate) chart: Option<PathBuf>,
    rounds: usize,
    /// Whether to trade precision for time.
    pub(crate) is_short: bool,
    /// The arguments, without the one that Cargo adds.
    pub(crate) arguments: Vec<String>,
}

/// Returns the path if it is that of a Chickadee program.
fn checked(program: PathBuf) -> Result<PathBuf, String> {
    let version = program_at(&program).arg("version").output();
    let version = version.map_err(|error| format!("{}: {error}", program.display()))?;
    if !version.stdout.starts_with(b"chickadee") {
        return Err(format!("{} is not a Chickadee program", program.display()));
    }
    Ok(program)
}

impl Options {
    fn read(arguments: Vec<String>) -> Result<Self, String> {
        let path = |variable| env::var_os(variable).map(PathBuf::from);
        let program = checked(path("BENCH_PROGRAM").unwrap_or_else(|| PROGRAM.into()))?;
        let baseline = path("BENCH_BASELINE").map(checked).transpose()?;
        let is_short = match env::var_os("BENCH_SHORT") {
            Some(value) if value == "1" => true,
            Some(value) if value != "0" => return Err("BENCH_SHORT must be 0 or 1".to_owned()),
            _ => false,
        };
        let rounds = match env::var_os("BENCH_ROUNDS") {
            Some(text) => {
                let rounds = text.to_string_lossy().parse::<usize>().ok();
                rounds.filter(|it| it % 2 == 1).ok_or("BENCH_ROUNDS must be an odd number")?
            }
            None if is_short => 3,
            None => 9,
        };
        Ok(Self { program, baseline, chart: path("BENCH_CHART"), rounds, is_short, arguments })
    }

    /// Returns the number of rounds of a measurement.
    pub(crate) const fn rounds(&self) -> usize {
        self.rounds
    }

    /// Returns the arguments as positive numbers, or `default` if there are none.
    pub(crate) fn numbers(&self, default: &[u32]) -> Result<Vec<u32>, String> {
        if self.arguments.is_empty() {
            return Ok(default.to_vec());
        }
        let parse = |text: &String| {
            let number = text.parse().ok().filter(|number| *number > 0);
            number.ok_or_else(|| format!("`{text}` is not a positive number"))
        };
        self.arguments.iter().map(parse).collect()
    }

    /// Returns the parts of the benchmark that the arguments select, or all `parts` if there are no
    /// arguments.
    pub(crate) fn parts<'a>(&self, parts: &[&'a str]) -> Result<Vec<&'a str>, String> {
        if self.arguments.is_empty() {
            return Ok(parts.to_vec());
        }
        let find = |text: &String| {
            let part = parts.iter().copied().find(|part| part == text);
            part.ok_or_else(|| format!("`{text}` is not one of: {}", parts.join(", ")))
        };
        self.arguments.iter().map(find).collect()
    }
}

/// Runs a benchmark at Ethernet's MTU with the options of this process, or prints `usage` for
/// `--help`.
pub(crate) fn run(usage: &str, benchmark: impl FnOnce(&Options) -> Result<(), String>) -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).filter(|it| it != "--bench").collect();
    if arguments.iter().any(|it| it == "--help" || it == "-h") {
        println!("Usage: cargo bench --bench {usage}\n\n{VARIABLES}");
        return ExitCode::SUCCESS;
    }
    let options = network::enter().and_then(|()| Options::read(arguments));
    match options.and_then(|options| benchmark(&options)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("error: {message}");
            ExitCode::FAILURE
        }
    }
}
