//! The operations of the clients, and the check of their keys by `key_history`. A *log* is a string
//! that a client extends with `APPEND`.

use std::collections::BTreeMap;
use std::io;

use chickadee_base::resp::Reply;
use rand::RngExt;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::client::Client;
pub(crate) use super::key_history::CommandOutcome;
use super::key_history::{AllowedValues, Claim, Counter};

/// The number of hash tags. With so few slots, each is written to during every fault.
pub(crate) const TAGS: u64 = 24;
/// A TTL in seconds that outlasts any world (one run of the simulation).
const LONG_TTL: &str = "900";
/// The number of hash tags for logs. With so few, logs grow long enough to be replicated as
/// changes.
pub(crate) const LOG_TAGS: u64 = 4;
/// Bytes of each part of a log.
const LOG_PART: usize = 64;
/// The length of a value that is not sent back to the replica that has coordinated its write.
const LONG_VALUE: usize = 1_000;
/// The number of attempts to take each claim.
const TRIES: u64 = 8;

/// An operation of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// `SET key value`.
    Set(String, String),
    /// `SET key value EX seconds`, with a TTL that outlasts the world.
    SetWithTtl(String, String),
    /// `DEL key`.
    Delete(String),
    /// `INCR key`.
    Increment(String),
    /// `SET key client NX`.
    Claim(String, String),
    /// `APPEND key part`.
    Append(String, String),
    /// `EXPIRE key seconds`, with a TTL that outlasts the world.
    Renew(String),
    /// `MSET` of two keys of one slot to the same value.
    WritePair([String; 2], String),
    /// `MGET` of such a pair, which must never show half of a write.
    ReadPair([String; 2]),
}

/// The number of commands with each outcome.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Counts {
    /// Acknowledged.
    pub(crate) acknowledged: usize,
    /// Certainly not executed.
    pub(crate) not_executed: usize,
    /// Of unknown outcome.
    pub(crate) unknown: usize,
}

impl Counts {
    /// Adds another client's counts.
    pub(crate) fn add(&mut self, other: Self) {
        self.acknowledged += other.acknowledged;
        self.not_executed += other.not_executed;
        self.unknown += other.unknown;
    }
}

/// The parts of a log in order, each with whether it is certainly present.
#[derive(Debug, Default)]
struct Log(Vec<(String, bool)>);

/// The claims of all clients.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    tried: u64,
    granted: BTreeMap<String, Claim>,
}

impl Claims {
    /// Returns the next key to claim.
    pub(crate) fn next_key(&mut self) -> String {
        let number = self.tried / TRIES;
        self.tried += 1;
        format!("claim:{{{}}}:{number}", number % TAGS)
    }

    /// Records the outcome of a claim. Panics if two clients were granted the same key.
    pub(crate) fn record(&mut self, operation: &Operation, outcome: CommandOutcome) {
        let (Operation::Claim(key, by), CommandOutcome::Done(_)) = (operation, outcome) else {
            return;
        };
        let claim = self.granted.entry(key.clone()).or_default();
        assert!(claim.record(by, outcome), "{key} was granted twice: {claim:?}");
    }

    /// Returns the keys of all granted claims.
    pub(crate) fn keys(&self) -> Vec<String> {
        self.granted.keys().cloned().collect()
    }

    /// Panics if a claim does not have the value of the client to which it was granted.
    pub(crate) fn check(&self, key: &str, found: Option<&str>) {
        let Some(claim) = self.granted.get(key) else { return };
        assert!(claim.allows(found), "{key} is {found:?}, but {claim:?}");
    }
}

/// The history of one client.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The client's index.
    pub(crate) client: usize,
    /// Whether the client only writes pairs of keys.
    pub(crate) only_pairs: bool,
    /// Whether every second operation runs as a script, if it has a script form.
    has_scripts: bool,
    number: u64,
    values: BTreeMap<String, AllowedValues>,
    counters: BTreeMap<String, Counter>,
    logs: BTreeMap<String, Log>,
    /// A pair whose write had an unknown outcome. It is read next.
    doubtful: Option<[String; 2]>,
    /// The number of commands with each outcome.
    pub(crate) counts: Counts,
}

impl History {
    /// Creates an empty history.
    pub(crate) fn new(client: usize, only_pairs: bool, has_scripts: bool) -> Self {
        Self { client, only_pairs, has_scripts, ..Self::default() }
    }

    /// Draws the next operation: on a key that is written once, a key that is repeatedly written
    /// and deleted, a counter, a claim, a log or a pair.
    pub(crate) fn next_operation(&mut self, rng: &mut StdRng, claims: &mut Claims) -> Operation {
        if let Some(pair) = self.doubtful.take() {
            return Operation::ReadPair(pair);
        }
        let client = self.client;
        let number = self.number;
        self.number += 1;
        // Only keys that are overwritten get long values, which keeps the worlds small.
        let width = if number.is_multiple_of(5) { LONG_VALUE } else { 0 };
        let padded = || format!("value:{number:-<width$}");
        match rng.random_range(0..100) {
            _ if self.only_pairs => Operation::WritePair(self.pair(rng), padded()),
            0..25 => {
                let tag = number % TAGS;
                let key = format!("once:{{{tag}}}:{client}:{number}");
                let operation =
                    if number.is_multiple_of(2) { Operation::SetWithTtl } else { Operation::Set };
                operation(key, format!("value:{number}"))
            }
            25..45 => Operation::Set(self.hot_key(rng), padded()),
            45..53 => Operation::Delete(self.hot_key(rng)),
            53..61 => Operation::Claim(claims.next_key(), format!("c{client}")),
            61..73 => Operation::Append(self.log(rng), format!("{number:-<LOG_PART$}")),
            73..75 => Operation::Renew(self.log(rng)),
            75..80 => Operation::WritePair(self.pair(rng), padded()),
            80..85 => Operation::ReadPair(self.pair(rng)),
            _ => {
                let tag = rng.random_range(0..TAGS);
                Operation::Increment(format!("counter:{{{tag}}}:{client}"))
            }
        }
    }

    /// Sends an operation. Every third one runs as a transaction.
    pub(crate) async fn send(
        &self,
        operation: &Operation,
        client: &mut Client,
    ) -> io::Result<Reply> {
        if !self.number.is_multiple_of(3) {
            return client.run(&self.words(operation)).await;
        }
        let commands = match operation {
            Operation::ReadPair(keys) => {
                return client.transact(&keys.each_ref().map(|key| vec!["GET", key])).await;
            }
            Operation::WritePair(keys, value) => {
                keys.iter().map(|key| vec!["SET", key, value]).collect()
            }
            Operation::Claim(key, by) => {
                if !watch_missing(client, key).await? {
                    return Ok(Reply::Null);
                }
                vec![vec!["SET", key, by]]
            }
            _ => vec![self.words(operation)],
        };
        Ok(match client.transact(&commands).await? {
            Reply::Array(mut replies) => replies.pop().expect("each command has a reply"),
            other => other,
        })
    }

    /// Returns the arguments of the command, or of an equivalent script.
    fn words<'a>(&self, operation: &'a Operation) -> Vec<&'a str> {
        let is_script = self.has_scripts && self.number.is_multiple_of(2);
        let script = if is_script { operation.script() } else { None };
        script.unwrap_or_else(|| operation.args())
    }

    fn hot_key(&self, rng: &mut StdRng) -> String {
        let tag = rng.random_range(0..TAGS);
        format!("often:{{{tag}}}:{}:{}", self.client, rng.random_range(0..2))
    }

    fn log(&self, rng: &mut StdRng) -> String {
        format!("log:{{{}}}:{}", rng.random_range(0..LOG_TAGS), self.client)
    }

    fn pair(&self, rng: &mut StdRng) -> [String; 2] {
        let tag = rng.random_range(0..TAGS);
        ["a", "b"].map(|name| format!("pair:{{{tag}}}:{}:{name}", self.client))
    }

    /// Records the outcome of an operation. Panics if a counter's value or a log's length is
    /// impossible.
    pub(crate) fn record(&mut self, operation: &Operation, outcome: CommandOutcome) {
        match outcome {
            CommandOutcome::Done(_) | CommandOutcome::Refused => self.counts.acknowledged += 1,
            CommandOutcome::NotExecuted => self.counts.not_executed += 1,
            CommandOutcome::Unknown => self.counts.unknown += 1,
        }
        match operation {
            Operation::Set(key, value) | Operation::SetWithTtl(key, value) => {
                self.record_value(key, Some(value), outcome);
            }
            Operation::Delete(key) => self.record_value(key, None, outcome),
            Operation::Increment(key) => {
                let counter = self.counters.entry(key.clone()).or_default();
                assert!(counter.record(outcome), "{key} has become {counter:?}");
            }
            Operation::Append(key, part) => {
                let log = self.logs.entry(key.clone()).or_default();
                match outcome {
                    CommandOutcome::Done(length) => {
                        log.0.push((part.clone(), true));
                        log.check_length(key, length);
                    }
                    CommandOutcome::NotExecuted | CommandOutcome::Refused => {}
                    CommandOutcome::Unknown => log.0.push((part.clone(), false)),
                }
            }
            Operation::WritePair(keys, value) => {
                self.doubtful = (outcome == CommandOutcome::Unknown).then(|| keys.clone());
                for key in keys {
                    self.record_value(key, Some(value), outcome);
                }
            }
            Operation::Claim(..) | Operation::Renew(_) | Operation::ReadPair(_) => {}
        }
    }

    fn record_value(&mut self, key: &str, value: Option<&str>, outcome: CommandOutcome) {
        self.values.entry(key.to_owned()).or_default().record(value, outcome);
    }

    /// Returns every key that the client has written.
    pub(crate) fn keys(&self) -> Vec<String> {
        let values = self.values.keys().chain(self.counters.keys());
        values.chain(self.logs.keys()).cloned().collect()
    }

    /// Panics if the two keys of a pair differ.
    pub(crate) fn check_pairs(found: &[(String, Option<String>)]) {
        let found: BTreeMap<&str, &Option<String>> =
            found.iter().map(|(key, value)| (key.as_str(), value)).collect();
        for (key, value) in &found {
            if let Some(start) = key.strip_suffix(":a") {
                let other = found[&*format!("{start}:b")];
                assert!(*value == other, "{key} is {value:?}, its other half {other:?}");
            }
        }
    }

    /// Panics if the history does not allow `key` to hold `found`.
    pub(crate) fn check(&self, key: &str, found: Option<&str>) {
        if let Some(values) = self.values.get(key) {
            assert!(values.allows(found), "{key} is {found:?}, but {values:?}");
        }
        if let Some(counter) = self.counters.get(key) {
            assert!(counter.allows(found), "{key} is {found:?}, but {counter:?}");
        }
        if let Some(log) = self.logs.get(key) {
            log.check(key, found.unwrap_or_default());
        }
    }
}

impl Log {
    fn check_length(&self, key: &str, length: i64) {
        let certain = self.0.iter().filter(|(_, is_certain)| *is_certain).count();
        let parts = usize::try_from(length).unwrap_or_default() / LOG_PART;
        assert!((certain..=self.0.len()).contains(&parts), "{key} has {length} bytes: {self:?}");
    }

    fn check(&self, key: &str, found: &str) {
        let mut rest = found;
        for (part, is_certain) in &self.0 {
            match rest.strip_prefix(part.as_str()) {
                Some(behind) => rest = behind,
                None => assert!(!is_certain, "{key} lacks {part}: {found}"),
            }
        }
        assert!(rest.is_empty(), "{key} ends with {rest}, which nobody wrote there: {self:?}");
    }
}

impl Operation {
    /// Panics if `reply` shows half of a write to a pair.
    pub(crate) fn check(&self, reply: &io::Result<Reply>) {
        if let (Self::ReadPair(keys), Ok(Reply::Array(values))) = (self, reply) {
            assert!(values.windows(2).all(|pair| pair[0] == pair[1]), "{keys:?} are {values:?}");
        }
    }

    /// Returns an equivalent `EVAL` command, if there is one.
    fn script(&self) -> Option<Vec<&str>> {
        Some(match self {
            Self::Increment(key) => vec!["EVAL", "return redis.call('incr', KEYS[1])", "1", key],
            Self::Claim(key, by) => vec![
                "EVAL",
                "if redis.call('exists', KEYS[1]) == 1 then return false end \
                 return redis.call('set', KEYS[1], ARGV[1])",
                "1",
                key,
                by,
            ],
            Self::WritePair([one, other], value) => vec![
                "EVAL",
                "redis.call('set', KEYS[1], ARGV[1]) return redis.call('set', KEYS[2], ARGV[1])",
                "2",
                one,
                other,
                value,
            ],
            Self::ReadPair([one, other]) => vec![
                "EVAL",
                "return {redis.call('get', KEYS[1]), redis.call('get', KEYS[2])}",
                "2",
                one,
                other,
            ],
            _ => return None,
        })
    }

    /// Returns the arguments of the plain command.
    fn args(&self) -> Vec<&str> {
        match self {
            Self::Set(key, value) => vec!["SET", key, value],
            Self::SetWithTtl(key, value) => vec!["SET", key, value, "EX", LONG_TTL],
            Self::Delete(key) => vec!["DEL", key],
            Self::Increment(key) => vec!["INCR", key],
            Self::Claim(key, by) => vec!["SET", key, by, "NX"],
            Self::Append(key, part) => vec!["APPEND", key, part],
            Self::Renew(key) => vec!["EXPIRE", key, LONG_TTL],
            Self::WritePair([one, other], value) => vec!["MSET", one, value, other, value],
            Self::ReadPair([one, other]) => vec!["MGET", one, other],
        }
    }
}

/// Watches `key` if it is missing. Returns whether it is.
async fn watch_missing(client: &mut Client, key: &str) -> io::Result<bool> {
    let is_missing = client.run(&["WATCH", key]).await?.as_error().is_none()
        && client.run(&["GET", key]).await? == Reply::Null;
    if !is_missing {
        client.run(&["UNWATCH"]).await?;
    }
    Ok(is_missing)
}

impl CommandOutcome {
    /// Classifies a reply. Panics on one that a healthy node does not send.
    pub(crate) fn from_reply(reply: &io::Result<Reply>) -> Self {
        match reply {
            Ok(Reply::Integer(number)) => Self::Done(*number),
            Ok(Reply::Simple(_) | Reply::Array(_)) => Self::Done(0),
            Ok(Reply::Null | Reply::NullArray) => Self::Refused,
            Ok(other) => {
                let text = other.as_error().unwrap_or_default();
                let prefix = text.split(' ').next().unwrap_or_default();
                match prefix {
                    "TRYAGAIN" | "NOREPLICAS" | "CLUSTERDOWN" | "LOADING" => Self::NotExecuted,
                    _ if text.starts_with("ERR outcome unknown") => Self::Unknown,
                    _ => panic!("unexpected reply {other:?}"),
                }
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Self::NotExecuted,
            Err(_) => Self::Unknown,
        }
    }
}
