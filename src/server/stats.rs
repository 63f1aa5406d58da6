//! Counts, errors and durations of commands.
//!
//! A connection counts locally and adds its sums once per *batch* (the commands that it reads and
//! answers together), so that the shared counters are rarely touched.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chickadee_base::resp::errors;
use chickadee_cluster::{OperationOutcome, ReplyDetails, outcome_of};
use chickadee_command::lookups::Lookups;
use chickadee_command::script_trace::ScriptTrace;
use chickadee_command::{CommandSpec, Flags, table};
use chickadee_system::runtime::stripe::{Striped, StripedCounter};
use chickadee_system::runtime::tasks::lock;

/// The upper bounds of the duration buckets, in microseconds. One more bucket has no bound.
pub const BUCKETS: [u64; 12] =
    [50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 50_000, 250_000, 1_000_000, 2_500_000];

/// The reasons by which errors are counted: the first word of the error, or `other`.
pub(crate) const REASONS: [&str; 12] = [
    "ERR",
    "WRONGTYPE",
    "NOAUTH",
    "WRONGPASS",
    "NOPERM",
    "MOVED",
    "CROSSSLOT",
    "TRYAGAIN",
    "OOM",
    "NOREPLICAS",
    "CLUSTERDOWN",
    "other",
];

/// The maximum number of error codes outside `REASONS` that `INFO errorstats` counts separately, as
/// in Redis. `CODE_LEN_MAX` is the maximum length of such a code. Scripts can invent any number of
/// codes.
const OTHER_CODES_MAX: usize = 128;
const CODE_LEN_MAX: usize = 32;

/// The author of a reply's text.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum ReplyAuthor {
    #[default]
    Node,
    /// A script, which may use any error code for its own purposes.
    Script,
}

impl ReplyAuthor {
    /// Returns the author of a reply. Only a script that ran to its end leaves a trace.
    pub(super) const fn of(details: &ReplyDetails) -> Self {
        match (&details.trace, details.outcome) {
            (Some(_), OperationOutcome::Answered) => Self::Script,
            _ => Self::Node,
        }
    }
}

/// The class of a command in the duration metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandClass {
    /// Reads keys.
    Read,
    /// Writes keys.
    Write,
    /// Anything else.
    Other,
}

/// Whether a command was executed at once at this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// It was executed at once at this node. A write may still have waited for its replicas.
    Local,
    /// It was sent to another node, or had to wait before it could be executed.
    Proxied,
}

impl Route {
    /// Returns the label value for metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Proxied => "proxied",
        }
    }
}

/// Every class with every route, in the order of [`CommandStats::durations`].
pub(crate) const KINDS: [(CommandClass, Route); 6] = [
    (CommandClass::Read, Route::Local),
    (CommandClass::Read, Route::Proxied),
    (CommandClass::Write, Route::Local),
    (CommandClass::Write, Route::Proxied),
    (CommandClass::Other, Route::Local),
    (CommandClass::Other, Route::Proxied),
];

impl CommandClass {
    /// Returns the label value for metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Other => "other",
        }
    }

    /// Returns the class of a command.
    pub const fn of(spec: &CommandSpec) -> Self {
        if spec.flags.has(Flags::WRITE) {
            Self::Write
        } else if spec.flags.has(Flags::READONLY) {
            Self::Read
        } else {
            Self::Other
        }
    }
}

/// The command counters of one node.
#[derive(Debug)]
pub struct CommandStats {
    commands: Box<[CommandCounters]>,
    errors: [AtomicU64; REASONS.len()],
    /// The errors of the reason `other`, by their first word.
    other_codes: Mutex<BTreeMap<String, u64>>,
    batches: Striped<Mutex<BatchTotals>>,
    /// The number of commands that failed through no fault of the client.
    failures: AtomicU64,
    /// The bytes received from clients and sent to them.
    received: StripedCounter,
    sent: StripedCounter,
    /// The number of clients refused at the connection limit.
    rejected: AtomicU64,
    /// The values that the counters of the store and of the client list had at the last reset.
    baseline: Mutex<StatsBaseline>,
}

/// The sums of one thread's batches.
#[derive(Debug, Default)]
struct BatchTotals {
    /// The durations by command; empty until the first batch.
    commands: Vec<Durations>,
    /// The calls of scripts by command; empty until the first script.
    in_scripts: Vec<u64>,
    kinds: [Durations; KINDS.len()],
    /// The reads of this node's clients that found their key, and those that did not.
    lookups: Lookups,
}

impl BatchTotals {
    const fn add_lookups(&mut self, Lookups { hits, misses }: Lookups) {
        self.lookups.hits += hits;
        self.lookups.misses += misses;
    }
}

/// The values that counters of the store and of the client list had at the last reset. `INFO`
/// subtracts them, because those counters cannot be reset themselves.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StatsBaseline {
    pub(super) expired: u64,
    pub(super) evicted: u64,
    pub(super) accepted: u64,
}

/// The counters of one command.
#[derive(Debug, Default)]
struct CommandCounters {
    failed: AtomicU64,
    rejected: AtomicU64,
}

/// The call counts and durations of one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandCounts {
    /// Its name.
    pub name: &'static str,
    /// The number of calls that ran.
    pub calls: u64,
    /// The number of calls made by the scripts of this node's clients. `calls` does not include
    /// them.
    pub(crate) in_scripts: u64,
    /// The total duration of `calls`. Each call counts with an equal share of the time from reading
    /// its batch to answering it.
    pub total: Duration,
    /// The number of calls in each of [`BUCKETS`] (not cumulative), and above the last bound.
    pub buckets: [u64; BUCKETS.len() + 1],
    /// Calls that ended with an error.
    pub failed: u64,
    /// Calls that were refused before they started.
    pub rejected: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Durations {
    buckets: [u64; BUCKETS.len() + 1],
    micros: u64,
}

impl Durations {
    const fn add(&mut self, bucket: usize, count: u64, micros: u64) {
        self.buckets[bucket] += count;
        self.micros = self.micros.wrapping_add(micros);
    }
}

impl Default for CommandStats {
    fn default() -> Self {
        let zero = |_| AtomicU64::new(0);
        Self {
            commands: (0..table::COUNT).map(|_| CommandCounters::default()).collect(),
            errors: std::array::from_fn(zero),
            other_codes: Mutex::default(),
            batches: Striped::default(),
            failures: AtomicU64::new(0),
            received: StripedCounter::default(),
            sent: StripedCounter::default(),
            rejected: AtomicU64::new(0),
            baseline: Mutex::default(),
        }
    }
}

/// The durations of the commands of one class and route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DurationCounts {
    /// The class of the commands.
    pub class: CommandClass,
    /// The route of the commands.
    pub route: Route,
    /// The number of commands in each of [`BUCKETS`], and above the last bound.
    pub buckets: [u64; BUCKETS.len() + 1],
    /// Their total duration.
    pub total: Duration,
}

impl CommandStats {
    /// Returns the number of calls of each command, including commands that were never called.
    pub fn calls(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.commands().map(|command| (command.name, command.calls))
    }

    /// Returns the counts of each command, including commands that were never called.
    pub fn commands(&self) -> impl Iterator<Item = CommandCounts> {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let sums = self.sums(table::COUNT, |totals| &totals.commands);
        let mut in_scripts = vec![0_u64; table::COUNT];
        for totals in self.batches.iter() {
            in_scripts.iter_mut().zip(&lock(totals).in_scripts).for_each(|(sum, it)| *sum += it);
        }
        let sums = sums.into_iter().zip(in_scripts);
        table::ROWS.iter().zip(&self.commands).zip(sums).map(
            move |((spec, of), (sum, in_scripts))| {
                let Durations { buckets, micros } = sum;
                CommandCounts {
                    name: spec.name,
                    calls: buckets.iter().sum(),
                    total: Duration::from_micros(micros),
                    buckets,
                    in_scripts,
                    failed: load(&of.failed),
                    rejected: load(&of.rejected),
                }
            },
        )
    }

    /// Adds up the `count` histograms that `select` finds in the totals of each thread.
    fn sums(&self, count: usize, select: fn(&BatchTotals) -> &[Durations]) -> Vec<Durations> {
        let mut sums = vec![Durations::default(); count];
        for totals in self.batches.iter() {
            let totals = lock(totals);
            for (sum, part) in sums.iter_mut().zip(select(&totals)) {
                sum.buckets.iter_mut().zip(part.buckets).for_each(|(sum, count)| *sum += count);
                sum.micros = sum.micros.wrapping_add(part.micros);
            }
        }
        sums
    }

    /// Counts bytes received from a client and sent to it.
    pub(super) fn count_bytes(&self, received: u64, sent: u64) {
        self.received.add(received);
        self.sent.add(sent);
    }

    /// Returns the bytes received from clients and the bytes sent to them.
    pub(super) fn bytes(&self) -> (u64, u64) {
        (self.received.total(), self.sent.total())
    }

    /// Counts a client refused at the connection limit.
    pub(super) fn reject(&self) {
        self.rejected.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of clients refused at the connection limit.
    pub(super) fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
    }

    /// Resets all counters, for `CONFIG RESETSTAT`. `before` becomes the new baseline.
    pub(super) fn reset(&self, before: StatsBaseline) {
        *lock(&self.baseline) = before;
        lock(&self.other_codes).clear();
        self.batches.iter().for_each(|totals| *lock(totals) = BatchTotals::default());
        self.received.reset();
        self.sent.reset();
        let of_commands = self.commands.iter().flat_map(|of| [&of.failed, &of.rejected]);
        for count in of_commands.chain(&self.errors).chain([&self.failures, &self.rejected]) {
            count.store(0, Ordering::Relaxed);
        }
    }

    /// Returns the values that the counters of the store and of the client list had at the last
    /// reset.
    pub(super) fn baseline(&self) -> StatsBaseline {
        *lock(&self.baseline)
    }

    fn of(&self, spec: &'static CommandSpec) -> Option<&CommandCounters> {
        self.commands.get(table::spec_index(spec)?)
    }

    /// Counts a command that returned an error, or was refused before it started.
    pub(super) fn command_failed(&self, spec: Option<&'static CommandSpec>, was_refused: bool) {
        if let Some(of) = spec.and_then(|spec| self.of(spec)) {
            let count = if was_refused { &of.rejected } else { &of.failed };
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the total number of calls.
    pub fn total_calls(&self) -> u64 {
        self.calls().map(|(_, calls)| calls).sum()
    }

    /// Returns the number of error replies by reason.
    pub fn errors(&self) -> impl Iterator<Item = (&'static str, u64)> {
        REASONS
            .iter()
            .zip(&self.errors)
            .map(|(reason, count)| (*reason, count.load(Ordering::Relaxed)))
    }

    /// Returns the number of error replies by their first word. Codes that are not counted
    /// separately are summed under `other`.
    pub(super) fn errors_by_code(&self) -> BTreeMap<String, u64> {
        let mut codes = lock(&self.other_codes).clone();
        let told_apart: u64 = codes.values().sum();
        for (reason, count) in self.errors() {
            let count = if reason == "other" { count.saturating_sub(told_apart) } else { count };
            if count > 0 {
                codes.insert(reason.to_owned(), count);
            }
        }
        codes
    }

    /// Returns the hits and misses of this node's clients.
    pub(super) fn lookups(&self) -> Lookups {
        let mut sum = BatchTotals::default();
        self.batches.iter().for_each(|totals| sum.add_lookups(lock(totals).lookups));
        sum.lookups
    }

    /// Counts the commands and the lookups of a script.
    pub(super) fn count_script(&self, trace: &ScriptTrace, lookups: Lookups) {
        let totals = &mut *lock(self.batches.own());
        totals.add_lookups(lookups);
        totals.in_scripts.resize(table::COUNT, 0);
        for (spec, calls) in trace.calls() {
            if let Some(sum) = table::spec_index(spec).and_then(|at| totals.in_scripts.get_mut(at))
            {
                *sum = sum.wrapping_add(calls);
            }
        }
    }

    /// Returns the number of commands that failed through no fault of the client: the node could
    /// not run them, or their outcome is unknown.
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    /// Returns the number of commands of all kinds in each of [`BUCKETS`], and above the last
    /// bound.
    pub fn answered(&self) -> [u64; BUCKETS.len() + 1] {
        let mut all = [0; BUCKETS.len() + 1];
        for kind in self.durations() {
            all.iter_mut().zip(kind.buckets).for_each(|(all, count)| *all += count);
        }
        all
    }

    /// Returns the durations of commands from being read to being answered. Each command counts
    /// with the duration of its whole batch.
    pub fn durations(&self) -> impl Iterator<Item = DurationCounts> {
        KINDS.iter().zip(self.sums(KINDS.len(), |totals| &totals.kinds)).map(
            |((class, route), durations)| DurationCounts {
                class: *class,
                route: *route,
                buckets: durations.buckets,
                total: Duration::from_micros(durations.micros),
            },
        )
    }

    /// Counts an error reply of the node.
    pub(super) fn count_error(&self, reply: &[u8]) {
        self.count_error_from(ReplyAuthor::Node, reply);
    }

    /// Counts an error reply by its first word.
    pub(super) fn count_error_from(&self, author: ReplyAuthor, reply: &[u8]) {
        let text = reply.get(1..).unwrap_or_default();
        let code = text.split(u8::is_ascii_whitespace).next().unwrap_or_default();
        let at = REASONS.iter().position(|reason| code == reason.as_bytes());
        if let Some(count) = self.errors.get(at.unwrap_or(REASONS.len() - 1)) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        let is_printable = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-.".contains(byte);
        if at.is_none() && (1..=CODE_LEN_MAX).contains(&code.len()) && code.iter().all(is_printable)
        {
            let code = String::from_utf8_lossy(code);
            let mut codes = lock(&self.other_codes);
            if codes.len() < OTHER_CODES_MAX || codes.contains_key(&*code) {
                *codes.entry(code.into_owned()).or_default() += 1;
            }
        }
        let is_failure = match author {
            ReplyAuthor::Node => {
                matches!(code, b"TRYAGAIN" | b"OOM" | b"NOREPLICAS" | b"CLUSTERDOWN")
                    || outcome_of(reply) == OperationOutcome::Unknown
            }
            // A script passes on this error of a command. The other failures end it.
            ReplyAuthor::Script => text.starts_with(errors::OOM.as_bytes()),
        };
        if is_failure {
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Adds the counts of one batch to the totals, and clears `batch`. `span` is the batch's
    /// duration.
    pub(super) fn add(&self, batch: &mut BatchCounts, span: Duration) {
        let micros = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        let bucket = BUCKETS.partition_point(|bound| *bound < micros);
        let totals = &mut *lock(self.batches.own());
        if totals.commands.is_empty() {
            totals.commands.resize(table::COUNT, Durations::default());
        }
        totals.add_lookups(std::mem::take(&mut batch.lookups));
        // All commands of a batch are answered at the same time, and share its duration.
        let all = batch.kinds.iter().sum::<u64>().max(1);
        for (spec, times) in batch.runs.drain(..) {
            if let Some(durations) =
                table::spec_index(spec).and_then(|at| totals.commands.get_mut(at))
            {
                durations.add(bucket, times, micros.saturating_mul(times) / all);
            }
        }
        for (durations, count) in totals.kinds.iter_mut().zip(std::mem::take(&mut batch.kinds)) {
            if count > 0 {
                durations.add(bucket, count, micros.saturating_mul(count));
            }
        }
    }
}

/// The counts of a connection that have not been added to [`CommandStats`] yet.
#[derive(Debug, Default)]
pub(super) struct BatchCounts {
    /// The commands that ran, each with its number of consecutive calls.
    runs: Vec<(&'static CommandSpec, u64)>,
    kinds: [u64; KINDS.len()],
    pub(super) lookups: Lookups,
}

impl BatchCounts {
    /// Counts one command.
    pub(super) fn count(&mut self, spec: &'static CommandSpec, route: Route) {
        match self.runs.last_mut() {
            Some((last, times)) if std::ptr::eq(*last, spec) => *times += 1,
            _ => self.runs.push((spec, 1)),
        }
        let kind = (CommandClass::of(spec), route);
        if let Some(count) =
            KINDS.iter().position(|known| *known == kind).and_then(|at| self.kinds.get_mut(at))
        {
            *count += 1;
        }
    }
}

/// Returns the 99th percentile of a histogram in microseconds, or 0 if it is empty.
pub fn p99_micros(answered: &[u64; BUCKETS.len() + 1]) -> u64 {
    quantile_micros(answered, 990)
}

/// Returns the quantile `of_thousand / 1000` of a histogram in microseconds, interpolated linearly
/// within a bucket.
pub(super) fn quantile_micros(answered: &[u64; BUCKETS.len() + 1], of_thousand: u64) -> u64 {
    let all: u64 = answered.iter().sum();
    let rank = (all * of_thousand).div_ceil(1_000);
    let mut before = 0;
    for (bucket, count) in answered.iter().enumerate() {
        if *count > 0 && before + count >= rank {
            let lower = bucket.checked_sub(1).and_then(|at| BUCKETS.get(at)).copied().unwrap_or(0);
            // The last bucket has no upper bound, so use its lower bound.
            let upper = BUCKETS.get(bucket).copied().unwrap_or(lower);
            return lower + (upper - lower) * (rank - before) / count;
        }
        before += count;
    }
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_commands_were_answered_within_the_p99() {
        let mut answered = [0; BUCKETS.len() + 1];
        assert_eq!(p99_micros(&answered), 0);
        answered[0] = 1_000;
        assert_eq!(p99_micros(&answered), 49);
        answered[4] = 20;
        assert_eq!(p99_micros(&answered), 750, "the tenth of twenty between 500 and 1,000");
        answered[BUCKETS.len()] = 1_000;
        assert_eq!(p99_micros(&answered), 2_500_000);
    }

    #[test]
    fn a_bounded_number_of_error_codes_is_told_apart() {
        let stats = CommandStats::default();
        for reply in ["-ERR x", "-ERRAND x", "-NOGROUP x", "-NOGROUP\r\n", "-a:b,c x"] {
            stats.count_error(reply.as_bytes());
        }
        let expected = [("ERR", 1), ("ERRAND", 1), ("NOGROUP", 2), ("other", 1)];
        assert_eq!(stats.errors_by_code(), expected.map(|(code, n)| (code.to_owned(), n)).into());
        for number in 0..OTHER_CODES_MAX {
            stats.count_error(format!("-E{number} x").as_bytes());
        }
        assert_eq!(stats.errors_by_code()["other"], 3);
    }

    #[test]
    fn a_clients_own_fault_is_no_failure() {
        let stats = CommandStats::default();
        for reply in ["-ERR syntax error", "-WRONGTYPE x", "-MOVED 1 a:1"] {
            stats.count_error(reply.as_bytes());
        }
        assert_eq!(stats.failures(), 0);
        for reply in ["-TRYAGAIN x", "-ERR outcome unknown: x", "-OOM x"] {
            stats.count_error(reply.as_bytes());
        }
        assert_eq!(stats.failures(), 3);
        for error in ["TRYAGAIN x", "OOM x", errors::OOM] {
            stats.count_error_from(ReplyAuthor::Script, format!("-{error} script: 1").as_bytes());
        }
        assert_eq!(stats.failures(), 4);
    }
}
