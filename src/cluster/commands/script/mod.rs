//! Scripts: `EVAL` and its like, from the client to the primary of their keys.
//!
//! 1. The coordinator finds the text and the slot, and sends both to the slot's primary as it sends
//!    any operation. A script that names no key runs here until it touches one.
//! 2. The primary runs the script on a [draft]: reads take what is stored, and nothing is
//!    written. A script that takes longer than a moment, or whose slot is taken by another one,
//!    waits; it may run on a thread of its own.
//! 3. What the script read must be there still when its commands run for good, in one transaction.
//!    Else it begins anew.
//!
//! So a script that is stopped leaves nothing, and no lock is held while one runs. Those that look
//! at keys of several slots, or at the whole keyspace, are another matter (`wide`).

mod begin;
mod draft;
mod primary;
mod shared_texts;
mod steps;
mod wide;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use draft::Message;
use tokio::sync::Semaphore;

use crate::cluster::Shared;
use crate::command::number::parse_integer;
use crate::command::{Id, Row};
use crate::resp::errors;
use crate::script::{Stop, Texts};
use crate::tasks::Executor;
use crate::types::{Instant, Slot, WallMillis};

pub(super) use wide::is_wide;

/// Why a script did not run.
const OTHERS_RUN: &str = "other scripts took all its time (script.time_limit)";
const OTHERS_WRITE: &str = "others kept changing what the script had read";
const ENDS: &str = "this node ends";
/// What stands in the place of a reply until a script over many slots runs as one.
const IS_WIDE: &str = "ERR Script attempted to access keys that do not hash to the same \
slot, or all keys: that is for the client port";
/// How often a script begins anew because others changed what it had read.
const TRIES_MAX: usize = 16;
/// Scripts of so many groups of slots may run beside each other.
const GROUPS: usize = 64;
/// Scripts over the whole keyspace that run at a time, and those over several slots.
const WIDE_AT_ONCE: [usize; 2] = [2, 64];
/// Bytes of a script's values that any thread takes; more belongs to the scripts' own.
const BRIEF_MEMORY: usize = 1024 * 1024;

/// The work that no machine does in a microsecond.
const MOST_A_MICROSECOND: u128 = 1_000;

/// What a node keeps for scripts.
#[derive(Debug)]
pub(in crate::cluster) struct Scripts {
    /// The thread of those that take long.
    thread: Executor,
    /// How long one may take.
    time_limit: Duration,
    texts: std::sync::Mutex<Texts>,
    /// One script at a time for each group of slots.
    groups: [Semaphore; GROUPS],
    /// Their own thread is given to one at a time.
    turn: Semaphore,
    /// Scripts over the whole keyspace that run at a time, and those over several slots.
    wide: [Semaphore; 2],
    /// Scripts that wait, or run on their own thread.
    waiting: AtomicUsize,
    running: AtomicUsize,
    /// Raised to stop what runs.
    kills: AtomicU64,
}

impl Scripts {
    pub(in crate::cluster) fn new(thread: Executor, time_limit: Duration) -> Self {
        Self {
            thread,
            time_limit,
            texts: std::sync::Mutex::default(),
            groups: std::array::from_fn(|_| Semaphore::new(1)),
            turn: Semaphore::new(1),
            wide: WIDE_AT_ONCE.map(Semaphore::new),
            waiting: AtomicUsize::new(0),
            running: AtomicUsize::new(0),
            kills: AtomicU64::new(0),
        }
    }

    /// Runs something on the thread of those that take long. `None` if the node ends.
    pub(in crate::cluster) async fn run_aside<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        self.thread.run("gather", work).await
    }

    fn group(&self, slot: Slot) -> &Semaphore {
        &self.groups[slot.index() % GROUPS]
    }
}

/// The arguments of `EVAL`.
struct Parts<'a> {
    keys: &'a [&'a [u8]],
    arguments: &'a [&'a [u8]],
}

impl<'a> Parts<'a> {
    fn of(args: &'a [&'a [u8]]) -> Result<Self, &'static str> {
        let [_, _, count, rest @ ..] = args else { return Err(errors::SYNTAX) };
        let count = parse_integer(count).map_err(|_| errors::NOT_AN_INTEGER)?;
        let count = usize::try_from(count).map_err(|_| "ERR Number of keys can't be negative")?;
        let (keys, arguments) = rest
            .split_at_checked(count)
            .ok_or("ERR Number of keys can't be greater than number of args")?;
        Ok(Self { keys, arguments })
    }
}

/// What a script came to.
struct Outcome {
    /// The moment that was all of its time.
    now: WallMillis,
    reply: Vec<u8>,
    /// The transaction that makes its writes last if all is as it was read.
    steps: Vec<Bytes>,
    /// What it published.
    messages: Vec<Message>,
}

/// How a script ended that ran on a draft.
enum Drafted {
    /// It has its reply. If it was stopped, or its reply is too long, an error is all it leaves.
    Done(Outcome),
    /// It touched a key of this slot first, and ran for no slot.
    Touched(Slot),
    /// Something has changed that it had looked at.
    Stale,
    /// This node is not the primary.
    Elsewhere,
    /// It takes longer than this thread may give it.
    Long,
}

/// How long a script may run.
#[derive(Clone, Copy, Debug)]
enum Pace {
    /// A moment.
    Brief,
    /// As long as scripts may take: on their own thread.
    Long(Limits),
}

/// What stops a script that may take long.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// How many scripts were stopped when it began.
    kills: u64,
    /// When its time is over.
    until: Instant,
}

const fn is_by_hash(row: &Row) -> bool {
    matches!(row.id, Id::EvalSha | Id::EvalShaRo | Id::EvalShaLimited | Id::EvalShaRoLimited)
}

const fn is_read_only(row: &Row) -> bool {
    matches!(row.id, Id::EvalRo | Id::EvalShaRo | Id::EvalRoLimited | Id::EvalShaRoLimited)
}

const fn why(stop: Stop) -> &'static str {
    match stop {
        Stop::Time => errors::SCRIPT_TOOK_TOO_LONG,
        Stop::Memory => errors::SCRIPT_TOO_LARGE,
        Stop::Killed => errors::SCRIPT_KILLED,
        Stop::Again => "ERR BUG: a script was to begin anew",
    }
}

/// Counts up while it lives.
struct Counted<'c>(&'c AtomicUsize);

impl<'c> Counted<'c> {
    fn on(counter: &'c AtomicUsize) -> Self {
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
    /// Whether a script may go on that has done so much work.
    fn may_go_on(&self, work: usize, Limits { kills, until }: Limits) -> Result<(), Stop> {
        if self.scripts.kills.load(Ordering::Relaxed) != kills {
            return Err(Stop::Killed);
        }
        // No machine does so much in that time; a simulated clock stands still.
        let most = self.scripts.time_limit.as_micros().saturating_mul(MOST_A_MICROSECOND);
        let is_over = self.clock.now() >= until || work as u128 > most;
        if is_over { Err(Stop::Time) } else { Ok(()) }
    }
}
