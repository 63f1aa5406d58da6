//! The history of a client's commands and replies, and the final values that it allows.
//!
//! A client has its own keys and runs one command at a time, so its history is totally ordered. A
//! key holds the last acknowledged value, or that of a later write of unknown outcome. Values are
//! unique, so each identifies the command that wrote it. A *claim* here is a key that all clients
//! try to set with `SET NX`: it may be granted only once.

use std::collections::BTreeMap;
use std::sync::Mutex;

use rand::RngExt;
use rand::rngs::StdRng;

use super::findings::{Findings, Violation};

/// The number of keys that one client repeatedly writes and deletes.
const HOT_KEYS: u64 = 40;
/// The number of counters of one client.
pub(crate) const COUNTERS: usize = 16;
/// The number of attempts to take each claim.
const TRIES: usize = 8;

/// A command that changes a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// `SET key value` of a key that is written only once.
    Once(String, String),
    /// `SET key value` of a key that is written repeatedly.
    Set(String, String),
    /// `DEL key`.
    Delete(String),
    /// `INCR` of the client's counter with this index.
    Increment(usize, String),
    /// `SET key value NX` of the claim with this index.
    Claim(usize, String, String),
}

/// The outcome of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandOutcome {
    /// Executed. Holds the integer reply, or 0 if there is none.
    Done(i64),
    /// Executed without effect: another client has the claim.
    Refused,
    /// Certainly not executed.
    NotExecuted,
    /// Perhaps executed.
    Unknown,
}

impl Operation {
    /// Returns the arguments of the command.
    pub(crate) fn args(&self) -> Vec<&str> {
        match self {
            Self::Once(key, value) | Self::Set(key, value) => vec!["SET", key, value],
            Self::Delete(key) => vec!["DEL", key],
            Self::Increment(_, key) => vec!["INCR", key],
            Self::Claim(_, key, value) => vec!["SET", key, value, "NX"],
        }
    }

    /// Returns whether the command is safe to retry after an unknown outcome.
    pub(crate) const fn is_idempotent(&self) -> bool {
        matches!(self, Self::Once(..) | Self::Set(..) | Self::Delete(_))
    }
}

/// Returns the key of a client's counter.
pub(crate) fn counter_key(client: usize, number: usize) -> String {
    format!("counter:{client}:{number}")
}

fn claim_key(number: usize) -> String {
    format!("claim:{number}")
}

/// The values that a key may hold. `None` stands for a missing key.
#[derive(Debug, Default)]
struct AllowedValues {
    acknowledged: Option<String>,
    since: Vec<Option<String>>,
}

impl AllowedValues {
    fn check(&self, key: &str, found: Option<&str>, findings: &Findings) {
        let mut allowed = std::iter::once(&self.acknowledged).chain(&self.since);
        if allowed.any(|value| value.as_deref() == found) {
            return;
        }
        let deleted = self.acknowledged.is_none() && self.since.iter().all(Option::is_none);
        let kind = if deleted { Violation::Resurrected } else { Violation::Missing };
        findings.record(kind, format!("{key} is {found:?}, but {self:?}"));
    }
}

/// The number of increments of a counter.
#[derive(Debug, Default)]
struct Counter {
    acknowledged: i64,
    unknown: i64,
    last: i64,
}

impl Counter {
    fn check(&self, key: &str, number: i64, findings: &Findings) {
        let possible = self.acknowledged..=self.acknowledged + self.unknown;
        if !possible.contains(&number) {
            findings.record(Violation::Counter, format!("{key} is {number}, but {self:?}"));
        }
    }

    fn raised(&mut self, key: &str, number: i64, findings: &Findings) {
        self.acknowledged += 1;
        self.check(key, number, findings);
        if number <= self.last {
            findings
                .record(Violation::Counter, format!("{key} was raised to {number} after {self:?}"));
        }
        self.last = number;
    }
}

/// A key that clients compete for.
#[derive(Debug, Default)]
struct Claim {
    granted: Vec<String>,
    unknown: Vec<String>,
}

/// The claims of all clients.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    tried: std::sync::atomic::AtomicUsize,
    claims: Mutex<BTreeMap<usize, Claim>>,
}

impl Claims {
    fn next(&self) -> usize {
        self.tried.fetch_add(1, std::sync::atomic::Ordering::Relaxed) / TRIES
    }

    fn record(&self, number: usize, value: &str, outcome: CommandOutcome, findings: &Findings) {
        let mut claims = self.claims.lock().expect("the lock is not poisoned");
        let claim = claims.entry(number).or_default();
        match outcome {
            CommandOutcome::Done(_) => claim.granted.push(value.to_owned()),
            CommandOutcome::Unknown => claim.unknown.push(value.to_owned()),
            CommandOutcome::Refused | CommandOutcome::NotExecuted => return,
        }
        if claim.granted.len() > 1 && outcome != CommandOutcome::Unknown {
            findings.record(Violation::Claim, format!("{}: {claim:?}", claim_key(number)));
        }
    }

    fn check(&self, number: usize, found: Option<&str>, findings: &Findings) {
        let claims = self.claims.lock().expect("the lock is not poisoned");
        let Some(claim) = claims.get(&number) else { return };
        let allowed = if claim.granted.is_empty() { &claim.unknown } else { &claim.granted };
        let fine = match found {
            Some(value) => allowed.iter().any(|allowed| allowed == value),
            None => claim.granted.is_empty(),
        };
        if !fine {
            let kind = if found.is_none() { Violation::Missing } else { Violation::Claim };
            findings.record(kind, format!("{} is {found:?}, but {claim:?}", claim_key(number)));
        }
    }
}

/// The history of one client.
#[derive(Debug)]
pub(crate) struct History {
    client: usize,
    number: u64,
    values: BTreeMap<String, AllowedValues>,
    counters: Vec<Counter>,
}

impl History {
    /// Creates an empty history.
    pub(crate) fn new(client: usize) -> Self {
        let counters = (0..COUNTERS).map(|_| Counter::default()).collect();
        Self { client, number: 0, values: BTreeMap::new(), counters }
    }

    /// Draws the next operation.
    pub(crate) fn next_operation(&mut self, rng: &mut StdRng, claims: &Claims) -> Operation {
        let client = self.client;
        let number = self.number;
        self.number += 1;
        let value = format!("value:{client}:{number}");
        match rng.random_range(0..100) {
            0..30 => Operation::Once(format!("once:{client}:{number}"), value),
            30..55 => Operation::Set(self.hot_key(rng), value),
            55..70 => Operation::Delete(self.hot_key(rng)),
            70..80 => {
                let claim = claims.next();
                Operation::Claim(claim, claim_key(claim), value)
            }
            _ => {
                let counter = rng.random_range(0..COUNTERS);
                Operation::Increment(counter, counter_key(client, counter))
            }
        }
    }

    fn hot_key(&self, rng: &mut StdRng) -> String {
        format!("often:{}:{}", self.client, rng.random_range(0..HOT_KEYS))
    }

    /// Records the outcome of an operation.
    pub(crate) fn record(
        &mut self,
        operation: &Operation,
        outcome: CommandOutcome,
        claims: &Claims,
        findings: &Findings,
    ) {
        match operation {
            Operation::Once(key, value) | Operation::Set(key, value) => {
                self.record_value(key, Some(value.clone()), outcome);
            }
            Operation::Delete(key) => self.record_value(key, None, outcome),
            Operation::Increment(number, key) => match outcome {
                CommandOutcome::Done(raised) => {
                    self.counters[*number].raised(key, raised, findings);
                }
                CommandOutcome::Unknown => self.counters[*number].unknown += 1,
                CommandOutcome::NotExecuted | CommandOutcome::Refused => {}
            },
            Operation::Claim(number, _, value) => claims.record(*number, value, outcome, findings),
        }
    }

    fn record_value(&mut self, key: &str, value: Option<String>, outcome: CommandOutcome) {
        let known = self.values.entry(key.to_owned()).or_default();
        match outcome {
            CommandOutcome::Done(_) => {
                *known = AllowedValues { acknowledged: value, since: Vec::new() }
            }
            CommandOutcome::NotExecuted | CommandOutcome::Refused => {}
            CommandOutcome::Unknown => known.since.push(value),
        }
    }

    fn check(&self, key: &str, found: Option<&str>, findings: &Findings) {
        if let Some(value) = self.values.get(key) {
            value.check(key, found, findings);
        }
    }

    fn check_counter(&self, number: usize, found: Option<&str>, findings: &Findings) {
        let key = counter_key(self.client, number);
        match found.map_or(Ok(0), str::parse) {
            Ok(value) => self.counters[number].check(&key, value, findings),
            Err(_) => findings.record(Violation::Counter, format!("{key} is {found:?}")),
        }
    }
}

/// The final histories of all clients.
#[derive(Debug)]
pub(crate) struct Histories<'a> {
    /// One for each writer, in order.
    pub(crate) histories: &'a [History],
    /// The claims of all writers.
    pub(crate) claims: &'a Claims,
}

impl Histories<'_> {
    /// Returns every key that was ever written.
    pub(crate) fn keys(&self) -> Vec<String> {
        let counters = |history: &History| {
            let client = history.client;
            (0..COUNTERS).map(move |number| counter_key(client, number))
        };
        let mut keys: Vec<String> =
            self.histories.iter().flat_map(|history| history.values.keys().cloned()).collect();
        keys.extend(self.histories.iter().flat_map(counters));
        let claims = self.claims.claims.lock().expect("the lock is not poisoned");
        keys.extend(claims.keys().map(|number| claim_key(*number)));
        keys
    }

    /// Records a violation if the histories do not allow `key` to hold `found`.
    pub(crate) fn check(&self, key: &str, found: Option<&str>, findings: &Findings) {
        let mut words = key.split(':');
        let family = words.next().unwrap_or_default();
        let first = words.next();
        let number = |word: Option<&str>| word.and_then(|word| word.parse::<usize>().ok());
        let first = number(first).expect("keys are named by numbers");
        match family {
            "claim" => self.claims.check(first, found, findings),
            "counter" => {
                let counter = number(words.next()).expect("a counter has a number");
                self.histories[first].check_counter(counter, found, findings);
            }
            _ => self.histories[first].check(key, found, findings),
        }
    }
}
