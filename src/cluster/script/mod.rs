//! Scripts: `EVAL` and its variants, from the client to the primary of their keys.
//!
//! 1. The coordinator (`coordinator`) finds the source (`sources`) and the slot, and sends the
//!    script to the slot's primary like any operation. A script that declares no keys runs at the
//!    coordinator until it touches one.
//! 2. The primary (`primary`) runs the script on a draft, without locks. A slow script runs on the
//!    script thread (`long`).
//! 3. The writes are applied atomically if nothing that the script read has changed. After a
//!    conflict the script runs again under key locks, which block other writers.
//!
//! A script that needs keys of several slots, or the whole keyspace, runs at its coordinator as a
//! transaction (`cluster::transaction`). A script that is stopped writes nothing.

mod coordinator;
mod long;
mod primary;
mod sources;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::cluster::Shared;
use crate::command::number::parse_integer;
use crate::command::{Id, Row};
use crate::resp::errors;
use crate::runtime::tasks::Executor;
use crate::script::{Stop, Texts};
use crate::types::Instant;

/// The error for a script that timed out while it waited for other scripts.
// RENAME OTHERS_RUN SCRIPTS_BUSY
pub(super) const OTHERS_RUN: &str = "TRYAGAIN other scripts took all its time (script.time_limit)";
// RENAME ENDS NODE_STOPPING
pub(super) const ENDS: &str = "this node ends";
/// The error for a script that needs more than one slot. On the client port the coordinator
/// intercepts it, and runs the script again over several slots.
// RENAME IS_WIDE NEEDS_MANY_SLOTS
pub(super) const IS_WIDE: &str = "ERR Script attempted to access keys that do not hash to the same \
slot, or all keys: that is for the client port";
/// The concurrency limits at cluster level 1: for scripts over the whole keyspace, and for scripts
/// over several slots.
// RENAME WIDE_AT_ONCE MULTI_SLOT_CONCURRENCY
const WIDE_AT_ONCE: [usize; 2] = [2, 64];

/// An upper bound on the work that any machine does in a microsecond.
// RENAME MOST_A_MICROSECOND WORK_PER_MICROSECOND_MAX
const MOST_A_MICROSECOND: u128 = 1_000;

/// A node's state for running scripts.
#[derive(Debug)]
pub(super) struct Scripts {
    /// The thread for long scripts.
    pub(super) thread: Executor,
    /// The time limit of one script.
    pub(super) time_limit: Duration,
    texts: std::sync::Mutex<Texts>,
    /// The source of the seeds of `math.random`.
    seeds: AtomicU64,
    /// Admits one script at a time to the script thread.
    turn: Semaphore,
    /// Limits concurrent scripts over the whole keyspace, and those over several slots.
    pub(super) wide: [Semaphore; 2],
    /// The number of scripts that wait for the script thread or run on it.
    waiting: AtomicUsize,
    pub(super) running: AtomicUsize,
    /// Incremented to stop the running scripts.
    kills: AtomicU64,
}

impl Scripts {
    pub(super) fn new(thread: Executor, time_limit: Duration, seed: u64) -> Self {
        Self {
            thread,
            time_limit,
            texts: std::sync::Mutex::default(),
            seeds: AtomicU64::new(seed),
            turn: Semaphore::new(1),
            wide: WIDE_AT_ONCE.map(Semaphore::new),
            waiting: AtomicUsize::new(0),
            running: AtomicUsize::new(0),
            kills: AtomicU64::new(0),
        }
    }

    /// Runs `work` on the script thread. Returns `None` if the node is stopping.
    // RENAME run_aside offload
    pub(super) async fn run_aside<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        self.thread.run("gather", work).await
    }

    /// Returns the seed for the random numbers of one script.
    pub(super) fn next_seed(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.seeds.fetch_add(1, Ordering::Relaxed).to_le_bytes())
    }

    /// Returns whether long scripts have a thread of their own. In a simulation they do not.
    pub(super) const fn has_own_thread(&self) -> bool {
        !matches!(self.thread, Executor::Caller)
    }

    /// Waits until the script thread is free.
    pub(super) async fn wait_for_thread(&self) -> ThreadTurn<'_> {
        ThreadTurn { _permit: self.turn.acquire().await.ok() }
    }
}

/// The right to use the script thread for one run.
// RENAME ThreadTurn ThreadPermit
pub(super) struct ThreadTurn<'s> {
    _permit: Option<SemaphorePermit<'s>>,
}

impl ThreadTurn<'_> {
    /// Runs a script on the script thread. Returns `None` if the node is stopping.
    pub(super) async fn run<T: Send + 'static>(
        self,
        shared: &Arc<Shared>,
        script: impl FnOnce(&Shared) -> T + Send + 'static,
    ) -> Option<T> {
        let there = Arc::clone(shared);
        let run = async move {
            let _runs = Counted::on(&there.scripts.running);
            script(&there)
        };
        shared.scripts.thread.run("script", run).await
    }
}

/// Returns whether a reply is that of a script which needs more than one slot.
// RENAME is_wide needs_many_slots
pub(super) fn is_wide(reply: &[u8]) -> bool {
    let text = reply.strip_prefix(b"-").and_then(|text| text.strip_suffix(b"\r\n"));
    text == Some(IS_WIDE.as_bytes())
}

/// The arguments of `EVAL`.
// RENAME Parts EvalArgs
pub(super) struct Parts<'a> {
    pub(super) keys: &'a [&'a [u8]],
    pub(super) arguments: &'a [&'a [u8]],
}

impl<'a> Parts<'a> {
    pub(super) fn of(args: &'a [&'a [u8]]) -> Result<Self, &'static str> {
        let [_, _, count, rest @ ..] = args else { return Err(errors::SYNTAX) };
        let count = parse_integer(count).map_err(|_| errors::NOT_AN_INTEGER)?;
        let count = usize::try_from(count).map_err(|_| "ERR Number of keys can't be negative")?;
        let (keys, arguments) = rest
            .split_at_checked(count)
            .ok_or("ERR Number of keys can't be greater than number of args")?;
        Ok(Self { keys, arguments })
    }
}

/// The conditions that stop a long script.
#[derive(Clone, Copy, Debug)]
// RENAME Limits ScriptLimits
pub(super) struct Limits {
    /// The value of the kill counter when the script began.
    kills: u64,
    /// The script's deadline.
    // RENAME until deadline
    pub(super) until: Instant,
}

pub(super) const fn is_by_hash(row: &Row) -> bool {
    matches!(row.id, Id::EvalSha | Id::EvalShaRo | Id::EvalShaLimited | Id::EvalShaRoLimited)
}

pub(super) const fn is_read_only(row: &Row) -> bool {
    matches!(row.id, Id::EvalRo | Id::EvalShaRo | Id::EvalRoLimited | Id::EvalShaRoLimited)
}

// RENAME why stop_error
pub(super) const fn why(stop: Stop) -> &'static str {
    match stop {
        Stop::Time => errors::SCRIPT_TOOK_TOO_LONG,
        Stop::Memory => errors::SCRIPT_TOO_LARGE,
        Stop::Killed => errors::SCRIPT_KILLED,
        Stop::Again => "ERR BUG: a script was to begin anew",
    }
}

/// A guard that increments a counter for as long as it lives.
// RENAME Counted CounterGuard
pub(super) struct Counted<'c>(&'c AtomicUsize);

impl<'c> Counted<'c> {
    pub(super) fn on(counter: &'c AtomicUsize) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        Self(counter)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Shared {
    /// Returns the limits of a script that starts now.
    pub(super) fn script_limits(&self) -> Limits {
        let kills = self.scripts.kills.load(Ordering::Relaxed);
        Limits { kills, until: self.clock.now() + self.scripts.time_limit }
    }

    /// Checks whether a script that has done `work` may continue.
    // RENAME may_go_on check_script_limits
    pub(super) fn may_go_on(
        &self,
        work: usize,
        Limits { kills, until }: Limits,
    ) -> Result<(), Stop> {
        if self.scripts.kills.load(Ordering::Relaxed) != kills {
            return Err(Stop::Killed);
        }
        // Bound the work as well as the time, because a simulated clock does not advance.
        let most = self.scripts.time_limit.as_micros().saturating_mul(MOST_A_MICROSECOND);
        let is_over = self.clock.now() >= until || work as u128 > most;
        if is_over { Err(Stop::Time) } else { Ok(()) }
    }
}
