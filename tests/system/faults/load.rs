//! The load: writers and readers spread over all nodes, each with its own thread and connection.
//!
//! A client sends commands at a fixed rate. After a long wait it does not send a burst to catch up.
//! Like a client library, it retries a command that was certainly not executed, at the next node if
//! the connection broke. If the connection fails after a command was sent, the command may have
//! been executed, and is retried only if it is idempotent.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::connection::{Connection, ConnectionFailure};
use super::figures::{Counts, Sample};
use super::findings::{Findings, Violation};
use super::history::{COUNTERS, Claims, CommandOutcome, History, Operation, counter_key};
use crate::support::now;
use crate::support::resp::Reply;

/// Clients that write.
const WRITERS: usize = 8;
/// Clients that read.
const READERS: usize = 2;
/// The interval between a client's writes. Together the clients make 2,000 writes a second.
const WRITE_EVERY: Duration = Duration::from_millis(4);
/// The interval between a client's reads.
const READ_EVERY: Duration = Duration::from_millis(5);
/// How long a client keeps retrying a command.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between two attempts of a command.
const BACK_OFF: Duration = Duration::from_millis(3);

/// How far a client may fall behind its schedule and still catch up. Some delay is normal, because
/// sleeping threads wake up late. A client that is further behind restarts its schedule.
const LATE_MAX: Duration = Duration::from_millis(20);

/// Sleeps, to pace a client or to let a fault last.
#[expect(clippy::disallowed_methods, reason = "clients are paced, and faults have a length")]
pub(crate) fn sleep(time: Duration) {
    std::thread::sleep(time);
}

/// The state that all clients share.
#[derive(Debug)]
struct LoadState {
    addresses: Arc<[SocketAddr]>,
    stopped: AtomicBool,
    /// Incremented when the clients should spread over the nodes again.
    spread_generation: AtomicUsize,
    target_nodes: Mutex<Vec<usize>>,
    claims: Claims,
    /// The number of acknowledged increments of each counter.
    counters: Vec<AtomicI64>,
    /// The write-once keys whose writes were acknowledged, with their values.
    published: Mutex<Vec<(String, String)>>,
    findings: Arc<Findings>,
    began: Instant,
}

/// The running clients.
pub(crate) struct Load {
    shared: Arc<LoadState>,
    writers: Vec<JoinHandle<(History, Counts)>>,
    readers: Vec<JoinHandle<Counts>>,
}

/// The histories and statistics of a finished load.
pub(crate) struct LoadResult {
    /// One history for each writer.
    pub(crate) histories: Vec<History>,
    /// The attempts of all writers to take shared keys with `SET NX`.
    pub(crate) claims: Claims,
    /// The statistics of writes.
    pub(crate) writes: Counts,
    /// The statistics of reads.
    pub(crate) reads: Counts,
    /// The duration of the load.
    pub(crate) time: Duration,
}

impl Load {
    /// Starts the clients, spread over the first `nodes` addresses.
    pub(crate) fn start(
        addresses: Arc<[SocketAddr]>,
        nodes: usize,
        findings: Arc<Findings>,
    ) -> Self {
        let shared = Arc::new(LoadState {
            addresses,
            stopped: AtomicBool::new(false),
            spread_generation: AtomicUsize::new(0),
            target_nodes: Mutex::new((0..nodes).collect()),
            claims: Claims::default(),
            counters: (0..WRITERS * COUNTERS).map(|_| AtomicI64::new(0)).collect(),
            published: Mutex::default(),
            findings,
            began: now(),
        });
        let worker = |number: usize| Worker::new(number, Arc::clone(&shared));
        let writers = (0..WRITERS)
            .map(|number| (number, worker(number)))
            .map(|(number, worker)| std::thread::spawn(move || worker.write_all(number)))
            .collect();
        let readers = (0..READERS)
            .map(|number| worker(WRITERS + number))
            .map(|worker| std::thread::spawn(move || worker.read_all()))
            .collect();
        Self { shared, writers, readers }
    }

    /// Returns the start of the load.
    pub(crate) fn began(&self) -> Instant {
        self.shared.began
    }

    /// Spreads the clients over these nodes again.
    pub(crate) fn spread(&self, nodes: &[usize]) {
        *self.shared.target_nodes.lock().expect("the lock is not poisoned") = nodes.to_vec();
        self.shared.spread_generation.fetch_add(1, Ordering::Release);
    }

    /// Stops each client after its current command.
    pub(crate) fn stop(mut self) -> LoadResult {
        self.shared.stopped.store(true, Ordering::Relaxed);
        let mut histories = Vec::new();
        let mut writes = Counts::default();
        let mut reads = Counts::default();
        for writer in self.writers.drain(..) {
            let (history, counts) = writer.join().expect("a writer does not panic");
            histories.push(history);
            writes.add(counts);
        }
        for reader in self.readers.drain(..) {
            reads.add(reader.join().expect("a reader does not panic"));
        }
        let shared = Arc::clone(&self.shared);
        drop(self);
        let shared = Arc::into_inner(shared).expect("all clients have ended");
        let time = now().saturating_duration_since(shared.began);
        LoadResult { histories, claims: shared.claims, writes, reads, time }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::Relaxed);
        for writer in self.writers.drain(..) {
            let _test_already_failed = writer.join();
        }
        for reader in self.readers.drain(..) {
            let _test_already_failed = reader.join();
        }
    }
}

/// One client.
struct Worker {
    number: usize,
    shared: Arc<LoadState>,
    rng: StdRng,
    connection: Connection,
    spread_generation: usize,
    counts: Counts,
}

impl Worker {
    fn new(number: usize, shared: Arc<LoadState>) -> Self {
        let connection = Connection::new(Arc::clone(&shared.addresses), number % 3);
        let rng = StdRng::seed_from_u64(number as u64);
        Self { number, shared, rng, connection, spread_generation: 0, counts: Counts::default() }
    }

    /// Calls `once` at regular intervals until the clients are stopped.
    fn paced(&mut self, every: Duration, mut once: impl FnMut(&mut Self)) {
        let mut due = now();
        while !self.shared.stopped.load(Ordering::Relaxed) {
            let spread_generation = self.shared.spread_generation.load(Ordering::Acquire);
            if spread_generation != self.spread_generation {
                self.spread_generation = spread_generation;
                let target_nodes =
                    self.shared.target_nodes.lock().expect("the lock is not poisoned");
                self.connection.switch_to(target_nodes[self.number % target_nodes.len()]);
            }
            once(self);
            due += every;
            let ahead = due.saturating_duration_since(now());
            if ahead.is_zero() && due.elapsed() > LATE_MAX {
                due = now();
            }
            sleep(ahead);
        }
    }

    fn write_all(mut self, client: usize) -> (History, Counts) {
        let shared = Arc::clone(&self.shared);
        let mut history = History::new(client);
        self.paced(WRITE_EVERY, |worker| {
            let operation = history.next_operation(&mut worker.rng, &shared.claims);
            let outcome = worker.write(&operation);
            history.record(&operation, outcome, &shared.claims, &shared.findings);
            match (&operation, outcome) {
                (Operation::Once(key, value), CommandOutcome::Done(_)) => {
                    let mut published = shared.published.lock().expect("the lock is not poisoned");
                    published.push((key.clone(), value.clone()));
                }
                (Operation::Increment(number, _), CommandOutcome::Done(_)) => {
                    shared.counters[client * COUNTERS + number].fetch_add(1, Ordering::Release);
                }
                _ => {}
            }
        });
        (history, self.counts)
    }

    fn read_all(mut self) -> Counts {
        let shared = Arc::clone(&self.shared);
        let mut seen = BTreeMap::new();
        self.paced(READ_EVERY, |worker| {
            if worker.rng.random_ratio(1, 2) {
                worker.read_counter(&shared, &mut seen);
            } else {
                worker.read_published(&shared);
            }
        });
        self.counts
    }

    /// Reads a counter, which must not be below its acknowledged increments. A value below this
    /// client's previous read is not in itself a violation: it is only counted in the statistics.
    fn read_counter(&mut self, shared: &LoadState, seen: &mut BTreeMap<usize, i64>) {
        let counter = self.rng.random_range(0..shared.counters.len());
        let acknowledged = shared.counters[counter].load(Ordering::Acquire);
        let key = counter_key(counter / COUNTERS, counter % COUNTERS);
        let Some(reply) = self.read(&key) else { return };
        let found = match reply {
            Reply::Bulk(None) => 0,
            other => match other.text().and_then(|text| text.parse().ok()) {
                Some(number) => number,
                None => {
                    return shared
                        .findings
                        .record(Violation::Reply, format!("GET {key}: {other:?}"));
                }
            },
        };
        let at = shared.began.elapsed();
        if found < acknowledged {
            let case = format!("{key} was read as {found} after {acknowledged}, at {at:?}");
            shared.findings.record(Violation::Stale, case);
        }
        let before = seen.insert(counter, found).unwrap_or(0);
        if found < before {
            self.counts.decreased += 1;
        }
    }

    /// Reads one of the keys that are written once.
    fn read_published(&mut self, shared: &LoadState) {
        let some = {
            let published = shared.published.lock().expect("the lock is not poisoned");
            let length = published.len();
            (length > 0).then(|| published[self.rng.random_range(0..length)].clone())
        };
        let Some((key, value)) = some else { return };
        let Some(reply) = self.read(&key) else { return };
        if reply.text().as_ref() != Some(&value) {
            let at = shared.began.elapsed();
            shared
                .findings
                .record(Violation::Stale, format!("{key} was read as {reply:?}, at {at:?}"));
        }
    }

    fn read(&mut self, key: &str) -> Option<Reply> {
        let (outcome, reply) = self.perform(&["GET", key], true);
        reply.filter(|_| {
            outcome != CommandOutcome::NotExecuted && outcome != CommandOutcome::Unknown
        })
    }

    fn write(&mut self, operation: &Operation) -> CommandOutcome {
        self.perform(&operation.args(), operation.is_idempotent()).0
    }

    /// Runs a command, with retries, and returns its outcome and its last reply.
    fn perform(&mut self, args: &[&str], idempotent: bool) -> (CommandOutcome, Option<Reply>) {
        let began = now();
        let mut may_have_run = false;
        let (mut outcome, reply) = loop {
            let tried = self.connection.run(args);
            let late = began.elapsed() > RETRY_TIMEOUT;
            match tried {
                Ok(reply) => {
                    let outcome = self.classify(args, &reply, late);
                    if let Some(outcome) = outcome {
                        break (outcome, Some(reply));
                    }
                }
                Err(ConnectionFailure::Unsent) => {
                    self.counts.unsent += 1;
                    self.connection.switch_to_next();
                    if late {
                        self.counts.failed("no node");
                        break (CommandOutcome::NotExecuted, None);
                    }
                }
                Err(ConnectionFailure::Sent) => {
                    self.counts.lost += 1;
                    self.connection.switch_to_next();
                    may_have_run = true;
                    if !idempotent || late {
                        self.counts.unknown_by_connection += 1;
                        break (CommandOutcome::Unknown, None);
                    }
                    continue;
                }
            }
            sleep(BACK_OFF);
        };
        if may_have_run && outcome == CommandOutcome::NotExecuted {
            outcome = CommandOutcome::Unknown;
        }
        let began = began - self.shared.began;
        let ended = self.shared.began.elapsed();
        let done = !matches!(outcome, CommandOutcome::NotExecuted | CommandOutcome::Unknown);
        self.counts.samples.push(Sample { began, ended, done });
        (outcome, reply)
    }

    /// Classifies a reply. Returns `None` if the command should be retried.
    fn classify(&mut self, args: &[&str], reply: &Reply, late: bool) -> Option<CommandOutcome> {
        let text = match reply {
            Reply::Int(number) => return Some(CommandOutcome::Done(*number)),
            Reply::Bulk(None) if args[0] == "SET" => return Some(CommandOutcome::Refused),
            Reply::Simple(_) | Reply::Bulk(_) => return Some(CommandOutcome::Done(0)),
            Reply::Error(text) => text.as_str(),
            Reply::Array(_) => "an array",
        };
        let prefix = text.split(' ').next().unwrap_or_default();
        match prefix {
            "TRYAGAIN" | "CLUSTERDOWN" | "LOADING" if !late => {
                self.counts.repeated(prefix);
                if prefix != "TRYAGAIN" {
                    self.connection.switch_to_next();
                }
                None
            }
            "TRYAGAIN" | "CLUSTERDOWN" | "LOADING" | "NOREPLICAS" => {
                self.counts.failed(prefix);
                Some(CommandOutcome::NotExecuted)
            }
            _ if text.starts_with("ERR outcome unknown") => {
                self.counts.unknown(text.trim_start_matches("ERR outcome unknown: "));
                Some(CommandOutcome::Unknown)
            }
            _ => {
                self.shared.findings.record(Violation::Reply, format!("{args:?}: {text}"));
                Some(CommandOutcome::Unknown)
            }
        }
    }
}
