//! The operations of the clients, and the check of their keys by `key_history`. Values are unique,
//! so each identifies the command that wrote it.

use std::collections::BTreeMap;
use std::sync::Mutex;

use rand::RngExt;
use rand::rngs::StdRng;

use super::findings::{Findings, Violation};
pub(crate) use super::key_history::CommandOutcome;
use super::key_history::{AllowedValues, Claim, Counter};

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
        if !claim.record(value, outcome) {
            findings.record(Violation::Claim, format!("{}: {claim:?}", claim_key(number)));
        }
    }

    fn check(&self, number: usize, found: Option<&str>, findings: &Findings) {
        let claims = self.claims.lock().expect("the lock is not poisoned");
        let Some(claim) = claims.get(&number) else { return };
        if !claim.allows(found) {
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
                self.values.entry(key.clone()).or_default().record(Some(value), outcome);
            }
            Operation::Delete(key) => {
                self.values.entry(key.clone()).or_default().record(None, outcome);
            }
            Operation::Increment(number, key) => {
                let counter = &mut self.counters[*number];
                if !counter.record(outcome) {
                    findings.record(Violation::Counter, format!("{key} has become {counter:?}"));
                }
            }
            Operation::Claim(number, _, value) => claims.record(*number, value, outcome, findings),
        }
    }

    fn check(&self, key: &str, found: Option<&str>, findings: &Findings) {
        if let Some(values) = self.values.get(key).filter(|values| !values.allows(found)) {
            let is_deleted = values.0.iter().all(Option::is_none);
            let kind = if is_deleted { Violation::Resurrected } else { Violation::Missing };
            findings.record(kind, format!("{key} is {found:?}, but {values:?}"));
        }
    }

    fn check_counter(&self, number: usize, found: Option<&str>, findings: &Findings) {
        let counter = &self.counters[number];
        if !counter.allows(found) {
            let key = counter_key(self.client, number);
            findings.record(Violation::Counter, format!("{key} is {found:?}, but {counter:?}"));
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
