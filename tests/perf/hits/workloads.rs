//! The requests of the benchmark: generated, or read from a trace file.
//!
//! | workload | 16 × C requests, where C values fill the limit |
//! |---|---|
//! | `stable` | 10 × C keys, by Zipf's law with the exponent 0.8 |
//! | `releases` | 4 × C such keys, all replaced three times |
//! | `sliding` | a window of 0.75 × C keys, which moves by one key in five requests |
//! | `latest` | a growing series of keys, of which the newest are the most popular |
//! | `scans` | 2 × C keys by Zipf's law, interrupted by two scans of 2 × C other keys |
//! | `results` | keys read four times; then others, read once 0.2 × C writes after their own |
//! | `loop` | 1.25 × C keys, in a cycle |

use std::fs;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The names of the generated workloads.
pub(crate) const NAMES: [&str; 7] =
    ["stable", "releases", "sliding", "latest", "scans", "results", "loop"];
/// The mean size of a value in bytes, unless a trace has sizes.
pub(crate) const VALUE_MEAN: u64 = 1_000;
/// The size to which larger values of a trace are cut.
pub(crate) const VALUE_MAX: usize = 512 * 1024;
/// The requests of a generated workload for each value that fits into the cache.
const LENGTH: u64 = 16;
/// The distance between the ranges of keys that must not overlap.
const RANGE: u64 = 1 << 32;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// `GET`, and `SET` after a miss.
    Load,
    Get,
    Set,
    Delete,
}

#[derive(Clone, Copy)]
pub(crate) struct Request {
    pub(crate) action: Action,
    pub(crate) key: u64,
    pub(crate) size: usize,
}

fn random(number: u64, seed: u64) -> u64 {
    xxh3_64_with_seed(&number.to_le_bytes(), seed)
}

/// Sizes vary, so that no allocator's size classes happen to fit them.
fn request(action: Action, key: u64) -> Request {
    let size = VALUE_MEAN / 2 + random(key, 0) % VALUE_MEAN;
    Request { action, key, size: usize::try_from(size).expect("a value is small") }
}

/// Returns a rank below `keys` by Zipf's law with the exponent 0.8. That is the distribution of the
/// fifth power of a uniform fraction.
fn zipf(number: u64, keys: u64) -> u64 {
    let fraction = random(number, 1) >> 40;
    (0..5).fold(keys << 8, |rank, _| (rank * fraction) >> 24) >> 8
}

/// Returns a request of a generated workload, for a cache of `capacity` values.
fn generate(name: &str, number: u64, capacity: u64) -> Option<Request> {
    let phase = number / capacity;
    let load = |key| request(Action::Load, key);
    Some(match name {
        "stable" => load(zipf(number, 10 * capacity)),
        "releases" => load(phase / 4 * RANGE + zipf(number, 4 * capacity)),
        "sliding" => load(number / 5 + random(number, 1) % (capacity * 3 / 4)),
        "latest" => load(RANGE + number / 4 - zipf(number, 4 * capacity)),
        "scans" if phase % 6 >= 4 => load(RANGE + number),
        "scans" => load(zipf(number, 2 * capacity)),
        "results" if phase < 6 => load(number / 4),
        "results" if number.is_multiple_of(2) => request(Action::Set, RANGE + number / 2),
        "results" => request(Action::Get, RANGE + number / 2 - capacity / 5),
        "loop" => load(number % (capacity * 5 / 4)),
        _ => return None,
    })
}

fn parse_line(columns: &[&str], line: &str) -> Option<Request> {
    let cells: Vec<&str> = line.split(',').collect();
    if cells.len() != columns.len() {
        return None;
    }
    let cell = |name| columns.iter().position(|it| *it == name).map(|at| cells[at]);
    let action = match cell("op") {
        None | Some("g") => Action::Load,
        Some("s") => Action::Set,
        Some("d") => Action::Delete,
        Some(_) => return None,
    };
    let mut request = request(action, xxh3_64(cell("key")?.as_bytes()));
    if let Some(size) = cell("size") {
        request.size = VALUE_MAX.min(size.parse().ok()?);
    }
    Some(request)
}

fn read_trace(path: &str) -> Result<Vec<Request>, String> {
    let text = fs::read_to_string(path).map_err(|error| {
        format!("`{path}` is neither a trace ({error}) nor one of: {}", NAMES.join(", "))
    })?;
    let header = text.lines().next().and_then(|line| line.strip_prefix('#')?.split_once("cols="));
    let columns: Vec<&str> = header.map_or("key", |(_, names)| names).split(',').collect();
    let lines = (1u64..).zip(text.lines()).filter(|(_, it)| !it.is_empty() && !it.starts_with('#'));
    let parse = |(number, line)| {
        parse_line(&columns, line)
            .ok_or_else(|| format!("{path}:{number}: expected {}", columns.join(",")))
    };
    let requests = lines.map(parse).collect::<Result<Vec<_>, _>>()?;
    let has_reads = requests.iter().any(|it| it.action == Action::Load);
    has_reads.then_some(requests).ok_or_else(|| format!("{path} has no reads"))
}

/// Returns the generated workload of this name, or else the trace at this path.
pub(crate) fn requests(name: &str, capacity: u64) -> Result<Vec<Request>, String> {
    let generated: Option<Vec<_>> =
        (0..LENGTH * capacity).map(|number| generate(name, number, capacity)).collect();
    generated.map_or_else(|| read_trace(name), Ok)
}
