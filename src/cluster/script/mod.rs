//! Scripts: `EVAL` and its like, from the client to the primary of their keys.
//!
//! 1. The coordinator finds the text and the slot, and sends both to the slot's primary as it sends
//!    any operation. A script that names no key runs here until it touches one.
//! 2. The primary runs the script on a draft, without locks. A script that takes longer than a
//!    moment runs on a thread of its own.
//! 3. The writes are applied in one step if nothing has changed that the script has read. After a
//!    conflict the script runs again under key locks, which hold off other writers.
//!
//! A script that needs keys of several slots, or the whole keyspace, runs at its coordinator as a
//! transaction (`cluster::transaction`). A script that is stopped leaves nothing.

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

/// Why a script did not run.
pub(super) const OTHERS_RUN: &str = "TRYAGAIN other scripts took all its time (script.time_limit)";
pub(super) const ENDS: &str = "this node ends";
/// What stands in the place of a reply until a script over many slots runs as one.
pub(super) const IS_WIDE: &str = "ERR Script attempted to access keys that do not hash to the same \
slot, or all keys: that is for the client port";
/// Scripts over the whole keyspace that run at a time, and those over several slots, at
/// cluster level 1.
const WIDE_AT_ONCE: [usize; 2] = [2, 64];

/// The work that no machine does in a microsecond.
const MOST_A_MICROSECOND: u128 = 1_000;

/// What a node keeps for scripts.
#[derive(Debug)]
pub(super) struct Scripts {
    /// The thread of those that take long.
    pub(super) thread: Executor,
    /// How long one may take.
    pub(super) time_limit: Duration,
    texts: std::sync::Mutex<Texts>,
    /// The source of the seeds of `math.random`.
    seeds: AtomicU64,
    /// Their own thread is given to one at a time.
    turn: Semaphore,
    /// Scripts over the whole keyspace that run at a time, and those over several slots.
    pub(super) wide: [Semaphore; 2],
    /// Scripts that wait, or run on their own thread.
    waiting: AtomicUsize,
    pub(super) running: AtomicUsize,
    /// Raised to stop what runs.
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

    /// Runs something on the thread of those that take long. `None` if the node ends.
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

    /// Returns whether long scripts have a thread of their own. In a simulation they have not.
    pub(super) const fn has_own_thread(&self) -> bool {
        !matches!(self.thread, Executor::Caller)
    }

    /// Waits until the thread of scripts is free.
    pub(super) async fn wait_for_thread(&self) -> ThreadTurn<'_> {
        ThreadTurn { _permit: self.turn.acquire().await.ok() }
    }
}

/// The right to use the thread of scripts for one run.
pub(super) struct ThreadTurn<'s> {
    _permit: Option<SemaphorePermit<'s>>,
}

impl ThreadTurn<'_> {
    /// Runs a script on that thread. Returns `None` if the node ends.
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
pub(super) fn is_wide(reply: &[u8]) -> bool {
    let text = reply.strip_prefix(b"-").and_then(|text| text.strip_suffix(b"\r\n"));
    text == Some(IS_WIDE.as_bytes())
}

/// The arguments of `EVAL`.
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

/// What stops a script that may take long.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// How many scripts were stopped when it began.
    kills: u64,
    /// When its time is over.
    pub(super) until: Instant,
}

pub(super) const fn is_by_hash(row: &Row) -> bool {
    matches!(row.id, Id::EvalSha | Id::EvalShaRo | Id::EvalShaLimited | Id::EvalShaRoLimited)
}

pub(super) const fn is_read_only(row: &Row) -> bool {
    matches!(row.id, Id::EvalRo | Id::EvalShaRo | Id::EvalRoLimited | Id::EvalShaRoLimited)
}

pub(super) const fn why(stop: Stop) -> &'static str {
    match stop {
        Stop::Time => errors::SCRIPT_TOOK_TOO_LONG,
        Stop::Memory => errors::SCRIPT_TOO_LARGE,
        Stop::Killed => errors::SCRIPT_KILLED,
        Stop::Again => "ERR BUG: a script was to begin anew",
    }
}

/// Counts up while it lives.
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

    /// Whether a script may go on that has done so much work.
    pub(super) fn may_go_on(
        &self,
        work: usize,
        Limits { kills, until }: Limits,
    ) -> Result<(), Stop> {
        if self.scripts.kills.load(Ordering::Relaxed) != kills {
            return Err(Stop::Killed);
        }
        // No machine does so much in that time; a simulated clock stands still.
        let most = self.scripts.time_limit.as_micros().saturating_mul(MOST_A_MICROSECOND);
        let is_over = self.clock.now() >= until || work as u128 > most;
        if is_over { Err(Stop::Time) } else { Ok(()) }
    }
}
