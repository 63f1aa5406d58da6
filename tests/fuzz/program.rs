//! One program for all fuzz targets. The environment variable `TARGET` names the target to run, and
//! `SEEDS` a folder to write that target's initial inputs to.
//!
//! A target accepts any bytes, and panics if an invariant is violated.

#![no_main]

mod calls;
mod clients;
mod files;
mod gossip;
mod peers;
mod rdb;
mod scripts;
mod settings;

use std::path::PathBuf;
use std::sync::OnceLock;
use std::{env, fs};

use libfuzzer_sys::fuzz_target;
use peak_alloc::PeakAlloc;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// A fuzz target: code that handles untrusted bytes.
struct Target {
    name: &'static str,
    run: fn(&[u8]),
    /// The initial inputs, built with Chickadee's own encoders.
    seeds: fn() -> Vec<Vec<u8>>,
}

const TARGETS: &[Target] = &[
    Target { name: "requests", run: clients::requests, seeds: clients::request_seeds },
    Target { name: "replies", run: clients::replies, seeds: clients::reply_seeds },
    Target { name: "patterns", run: clients::patterns, seeds: clients::pattern_seeds },
    Target { name: "gossip", run: gossip::packets, seeds: gossip::seeds },
    Target { name: "frames", run: peers::frames, seeds: peers::frame_seeds },
    Target { name: "messages", run: peers::messages, seeds: peers::message_seeds },
    Target { name: "calls", run: calls::calls, seeds: calls::seeds },
    Target { name: "scripts", run: scripts::scripts, seeds: scripts::seeds },
    Target { name: "files", run: files::files, seeds: files::seeds },
    Target { name: "settings", run: settings::settings, seeds: settings::seeds },
    Target { name: "rdb", run: rdb::rdb, seeds: rdb::seeds },
];

fn chosen() -> &'static Target {
    static CHOSEN: OnceLock<&Target> = OnceLock::new();
    CHOSEN.get_or_init(|| {
        let name = env::var("TARGET").unwrap_or_default();
        let known: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
        let found = TARGETS.iter().find(|target| target.name == name);
        found.unwrap_or_else(|| panic!("TARGET={name:?}: set it to one of {known:?}"))
    })
}

fn write_seeds() {
    let Some(folder) = env::var_os("SEEDS").map(PathBuf::from) else { return };
    for (number, seed) in (chosen().seeds)().iter().enumerate() {
        let path = folder.join(format!("seed-{number}"));
        fs::write(&path, seed).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}

/// Runs `work`, and panics if its peak allocation exceeds `bytes`. A small input must not cost much
/// memory.
fn within<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    let before = MEMORY.current_usage();
    MEMORY.reset_peak_usage();
    let done = work();
    let taken = MEMORY.peak_usage().saturating_sub(before);
    assert!(taken <= bytes, "{taken} bytes of memory, {bytes} are allowed");
    done
}

const KIB: usize = 1024;

/// An allowance for the memory that serde preallocates for the announced length of a list, and for
/// the response if the input is a request.
const LISTS: usize = 2048 * KIB;

fuzz_target!(init: write_seeds(), |input: &[u8]| (chosen().run)(input));
