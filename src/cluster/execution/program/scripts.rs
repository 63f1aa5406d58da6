//! The threads, limits and cached sources of scripts. Long scripts have two threads: the main one,
//! called "the script thread" below, and a spare one.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::{Proto, errors};
use chickadee_base::types::Instant;
use chickadee_command::number::parse_integer;
use chickadee_command::{CommandSpec, Flags, Id, Runs};
use chickadee_script::{Sha, Stop};
use chickadee_system::runtime::stripe::Striped;
use chickadee_system::runtime::tasks::Executor;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::Programs;
use super::running::{RunningFunctions, RunningGuard};
use super::shared_sources::SharedSources;
use crate::limits::INLINE_SOURCE_MAX;

/// The error for a script that timed out while it waited for other scripts.
pub(crate) const SCRIPTS_BUSY: &str =
    "TRYAGAIN the script timed out while waiting for other scripts (script.time_limit)";
/// The error of a primary that lacks the code for a hash. The coordinator then sends the code, so
/// this text is part of the peer protocol.
pub(crate) const NEEDS_SOURCE: &str = "NOSCRIPT the primary needs the source of this hash";

/// Returns whether an encoded reply is that error, for which the wire has no outcome of its own.
pub(crate) fn asks_for_source(reply: &[u8]) -> bool {
    let error = reply.strip_prefix(b"-").and_then(|line| line.strip_suffix(b"\r\n"));
    error == Some(NEEDS_SOURCE.as_bytes())
}
pub(crate) const NODE_STOPPING: &str = "this node is stopping";

/// An upper bound on the units of work, as the interpreter counts them, that any machine does in a
/// microsecond.
const WORK_PER_MICROSECOND_MAX: u128 = 1_000;

/// The memory limit of a script on the spare thread is the limit on the main script thread divided
/// by this number.
const SPARE_MEMORY_DIVISOR: usize = 4;

/// Returns whether a call names this source by its hash at first.
pub(crate) const fn travels_by_hash(text: &[u8]) -> bool {
    text.len() > INLINE_SOURCE_MAX
}

/// A node's state for running scripts.
#[derive(Debug)]
pub(crate) struct Scripts {
    /// The thread for long scripts.
    pub(crate) thread: Executor,
    /// The thread for long scripts while the main one is busy, so that a single endless script does
    /// not block all others. A script that exceeds the lower memory limit of this thread runs again
    /// on the main script thread.
    spare_thread: Executor,
    spare_turn: Semaphore,
    functions: RunningFunctions,
    /// The time limit of one script, in microseconds.
    time_limit: AtomicU64,
    pub(crate) texts: SharedSources,
    /// The start of the next thread's sequence of seeds for `math.random`.
    seeds: AtomicU64,
    thread_seeds: Striped<OnceLock<AtomicU64>>,
    /// Admits one script at a time to the script thread.
    turn: Semaphore,
    /// The number of scripts that wait for the script thread or run on it.
    pub(crate) waiting: AtomicUsize,
    pub(crate) running: AtomicUsize,
    /// Incremented to stop the running scripts.
    kills: AtomicU64,
}

impl Scripts {
    pub(crate) fn new(
        thread: Executor,
        spare_thread: Executor,
        time_limit: Duration,
        seed: u64,
    ) -> Self {
        Self {
            thread,
            spare_turn: Semaphore::new(usize::from(matches!(spare_thread, Executor::Thread(_)))),
            spare_thread,
            functions: RunningFunctions::default(),
            time_limit: AtomicU64::new(micros(time_limit)),
            texts: SharedSources::default(),
            seeds: AtomicU64::new(seed),
            thread_seeds: Striped::default(),
            turn: Semaphore::new(1),
            waiting: AtomicUsize::new(0),
            running: AtomicUsize::new(0),
            kills: AtomicU64::new(0),
        }
    }

    /// Returns the time limit of one script.
    pub(crate) fn time_limit(&self) -> Duration {
        Duration::from_micros(self.time_limit.load(Ordering::Relaxed))
    }

    pub(crate) fn set_time_limit(&self, limit: Duration) {
        self.time_limit.store(micros(limit), Ordering::Relaxed);
    }

    /// Returns the seed for the random numbers of one script.
    pub(crate) fn next_seed(&self) -> u64 {
        let first = || AtomicU64::new(self.seeds.fetch_add(1 << 48, Ordering::Relaxed));
        let seeds = self.thread_seeds.own().get_or_init(first);
        xxhash_rust::xxh3::xxh3_64(&seeds.fetch_add(1, Ordering::Relaxed).to_le_bytes())
    }

    /// Returns whether long scripts have a thread of their own. In a simulation they do not.
    pub(crate) const fn has_own_thread(&self) -> bool {
        !matches!(self.thread, Executor::Caller)
    }

    /// Lists a function as running, given the arguments of its call.
    pub(super) fn enter_function<'w>(
        &self,
        words: impl Iterator<Item = &'w [u8]>,
        now: Instant,
    ) -> RunningGuard<'_> {
        self.functions.enter(words, now)
    }

    /// Encodes the description of a running function, for `FUNCTION STATS`.
    pub(crate) fn describe_function(&self, proto: Proto, now: Instant) -> Option<Vec<u8>> {
        self.functions.describe(proto, now)
    }

    /// Waits until a script thread is free. The spare thread counts only if `may_use_spare` is set.
    pub(crate) async fn wait_for_turn(&self, may_use_spare: bool) -> ThreadPermit<'_> {
        if may_use_spare { self.wait_for_any_thread().await } else { self.wait_for_thread().await }
    }

    /// Waits until either script thread is free.
    pub(crate) async fn wait_for_any_thread(&self) -> ThreadPermit<'_> {
        tokio::select! {
            biased;
            main = self.wait_for_thread() => main,
            spare = self.spare_turn.acquire() => ThreadPermit { _permit: spare.ok(), is_spare: true },
        }
    }

    /// Waits until the main script thread is free.
    pub(crate) async fn wait_for_thread(&self) -> ThreadPermit<'_> {
        ThreadPermit { _permit: self.turn.acquire().await.ok(), is_spare: false }
    }
}

impl Scripts {
    /// Caches a source at this node.
    pub(crate) fn keep_text(&self, text: &[u8]) {
        self.texts.keep_source(text);
    }

    /// Keeps a source until `SCRIPT FLUSH`. Returns `None` at the limit for such sources.
    pub(crate) fn pin_text(&self, text: &[u8]) -> Option<Sha> {
        let sha = Sha::of(text);
        self.texts.pin_source(sha, text).then_some(sha)
    }

    /// Returns a source from this node's cache.
    pub(crate) fn known_text(&self, sha: Sha) -> Option<Bytes> {
        self.texts.source(sha)
    }

    /// Stops the running *long* scripts: those that run on the script threads. Returns whether
    /// there were any.
    pub(crate) fn kill(&self) -> bool {
        let runs = self.running.load(Ordering::Acquire) > 0;
        if runs {
            self.kills.fetch_add(1, Ordering::Relaxed);
        }
        runs
    }
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

/// The right to use the main or the spare script thread for one run.
pub(crate) struct ThreadPermit<'s> {
    _permit: Option<SemaphorePermit<'s>>,
    is_spare: bool,
}

impl ThreadPermit<'_> {
    /// Runs a script on the thread of this permit. Returns `None` if the node is stopping.
    pub(crate) async fn run<T: Send + 'static>(
        self,
        programs: &Arc<Programs>,
        script: impl FnOnce(&Programs) -> T + Send + 'static,
    ) -> Option<T> {
        let counted = move |programs: &Programs| {
            let _runs = CounterGuard::on(&programs.scripts.running);
            script(programs)
        };
        self.run_unlisted(programs, counted).await
    }

    /// Like [`Self::run`], for work that `SCRIPT KILL` does not stop.
    pub(crate) async fn run_unlisted<T: Send + 'static>(
        self,
        programs: &Arc<Programs>,
        work: impl FnOnce(&Programs) -> T + Send + 'static,
    ) -> Option<T> {
        let scripts = &programs.scripts;
        let thread = if self.is_spare { &scripts.spare_thread } else { &scripts.thread };
        let there = Arc::clone(programs);
        thread.run("script", async move { work(&there) }).await
    }

    pub(crate) const fn is_spare(&self) -> bool {
        self.is_spare
    }
}

/// The arguments of `EVAL`.
pub(crate) struct EvalArgs<'a> {
    pub(crate) keys: &'a [&'a [u8]],
    pub(crate) arguments: &'a [&'a [u8]],
}

impl<'a> EvalArgs<'a> {
    pub(crate) fn of(args: &'a [&'a [u8]]) -> Result<Self, &'static str> {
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
pub(crate) struct ScriptLimits {
    /// The value of `Scripts::kills` when the script began. The script stops if that counter
    /// changes.
    pub(crate) kills: u64,
    /// The script's deadline, on the node's running clock.
    pub(crate) deadline: Instant,
    /// Whether the script runs on the spare thread.
    pub(crate) is_on_spare: bool,
}

impl ScriptLimits {
    /// Returns the script's memory limit, given the limit on the main script thread.
    pub(super) const fn memory(self, on_main: usize) -> usize {
        if self.is_on_spare { on_main / SPARE_MEMORY_DIVISOR } else { on_main }
    }
}

pub(crate) const fn is_by_hash(spec: &CommandSpec) -> bool {
    matches!(spec.id, Id::EvalSha | Id::EvalShaRo)
}

pub(crate) const fn is_read_only(spec: &CommandSpec) -> bool {
    matches!(spec.runs, Runs::Script) && spec.flags.has(Flags::READONLY)
}

pub(crate) const fn stop_error(stop: Stop) -> &'static str {
    match stop {
        Stop::Time => errors::SCRIPT_TOOK_TOO_LONG,
        Stop::Memory => errors::SCRIPT_TOO_LARGE,
        Stop::Killed => errors::SCRIPT_KILLED,
        Stop::Restart => "ERR BUG: a script asked for a restart",
    }
}

/// A guard that increments a counter for as long as it lives.
pub(crate) struct CounterGuard<'c>(&'c AtomicUsize);

impl<'c> CounterGuard<'c> {
    pub(crate) fn on(counter: &'c AtomicUsize) -> Self {
        counter.fetch_add(1, Ordering::Release);
        Self(counter)
    }
}

impl Drop for CounterGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Programs {
    /// Returns the limits of a script that starts now. Call it before the script counts as running,
    /// or a `SCRIPT KILL` in between would succeed without stopping it.
    pub(crate) fn script_limits(&self) -> ScriptLimits {
        let kills = self.scripts.kills.load(Ordering::Relaxed);
        ScriptLimits {
            kills,
            deadline: self.context.running_clock.now() + self.scripts.time_limit(),
            is_on_spare: false,
        }
    }

    /// Checks whether a script may continue. `work` is the number of units of work that the
    /// interpreter has counted for it.
    pub(crate) fn check_script_limits(
        &self,
        work: usize,
        ScriptLimits { kills, deadline: until, .. }: ScriptLimits,
    ) -> Result<(), Stop> {
        if self.scripts.kills.load(Ordering::Relaxed) != kills {
            return Err(Stop::Killed);
        }
        // Bound the work as well as the time, because a simulated clock does not advance while a
        // script runs.
        let most = self.scripts.time_limit().as_micros().saturating_mul(WORK_PER_MICROSECOND_MAX);
        let is_over = self.context.running_clock.now() >= until || work as u128 > most;
        if is_over { Err(Stop::Time) } else { Ok(()) }
    }

    /// Returns the source with this hash: a cached script, or the library of a function.
    pub(super) fn source_of(&self, function: Option<&[u8]>, hash: &[u8]) -> Option<Bytes> {
        let sha = Sha::parse(hash)?;
        let Some(name) = function else { return self.scripts.known_text(sha) };
        let libraries = self.registry.borrow_libraries();
        let (_, library) = libraries.find(name)?;
        (library.sha() == sha).then(|| library.code.clone())
    }

    /// Caches the source that a coordinator has sent in place of its hash. The operation then has
    /// the spec of `EVAL`, but still the name that the client gave.
    pub(crate) fn keep_resent_source(&self, spec: &CommandSpec, args: &[&[u8]]) {
        if let (Id::Eval | Id::EvalRo, [name, text, ..]) = (spec.id, args)
            && !name.eq_ignore_ascii_case(spec.name.as_bytes())
            && travels_by_hash(text)
        {
            self.scripts.keep_text(text);
        }
    }

    /// Returns the number of script sources that this node caches, and their size in bytes.
    pub(crate) fn cached_scripts(&self) -> (usize, usize) {
        self.scripts.texts.size()
    }
}
