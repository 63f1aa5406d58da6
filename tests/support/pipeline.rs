//! Random pipelines over a few keys, and a model of the replies that in-order execution allows.
//!
//! Without failures, each command has exactly one correct reply. When nodes fail, a write may or
//! may not have run. A key then has several possible values, and a later read must return one of
//! them.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::resp::Reply;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// The reply to `RENAME` of a missing key. It is a result, and not a failure.
pub(crate) const NO_SUCH_KEY: &[u8] = b"ERR no such key";

/// A command of a pipeline. Keys are numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Get(usize),
    Set(usize, String),
    Append(usize, String),
    GetSet(usize, String),
    Del(Vec<usize>),
    Mset(Vec<(usize, String)>),
    Mget(Vec<usize>),
    /// `COPY` with `REPLACE`, from the first key to the second.
    Copy(usize, usize),
    Rename(usize, usize),
    /// A script that runs one command, and declares only this many of its keys.
    Script(Box<Self>, usize),
    /// `MULTI`, the steps, `EXEC`.
    Transaction(Vec<Self>),
}

/// The possible values of each key.
#[derive(Clone, Debug)]
pub(crate) struct Model {
    name: String,
    possible: BTreeMap<usize, BTreeSet<Option<String>>>,
    /// Keys for which any value is accepted.
    unsure: BTreeSet<usize>,
}

impl Step {
    /// Draws step `number` at random, over `keys` keys. Some values are padded by `long` bytes, so
    /// that they are too large for the lane (the ordered connection for small calls).
    pub(crate) fn draw(rng: &mut StdRng, keys: usize, number: usize, long: usize) -> Self {
        if !rng.random_ratio(1, 40) {
            return Self::draw_one(rng, keys, number, long);
        }
        let count = rng.random_range(0..5);
        let one = |_| Self::draw_one(rng, keys, number, long);
        Self::Transaction((0..count).map(one).collect())
    }

    /// Returns the number of replies to this step. Only the last one is to be checked.
    pub(crate) fn replies(&self) -> usize {
        match self {
            Self::Transaction(steps) => steps.len() + 2,
            _ => 1,
        }
    }

    fn draw_one(rng: &mut StdRng, keys: usize, number: usize, long: usize) -> Self {
        let command = Self::draw_command(rng, keys, number, long);
        if rng.random_ratio(1, 16) {
            return Self::Script(Box::new(command), rng.random_range(0..3));
        }
        command
    }

    fn draw_command(rng: &mut StdRng, keys: usize, number: usize, long: usize) -> Self {
        let filling = if rng.random_ratio(1, 12) { long } else { 0 };
        let value = format!("{number}.{}", "x".repeat(filling));
        let some = |rng: &mut StdRng| -> Vec<usize> {
            let all: Vec<usize> = (0..keys).collect();
            let count = rng.random_range(1..=keys.min(4));
            all.sample(rng, count).copied().collect()
        };
        let key = rng.random_range(0..keys);
        let other = (key + rng.random_range(1..keys)) % keys;
        match rng.random_range(0..10) {
            0 | 1 => Self::Get(key),
            2 | 3 => Self::Set(key, value),
            4 => Self::Append(key, format!("+{number}")),
            5 => Self::GetSet(key, value),
            6 => Self::Del(some(rng)),
            7 => Self::Mset(
                some(rng).into_iter().map(|key| (key, format!("{value}:{key}"))).collect(),
            ),
            8 => Self::Mget(some(rng)),
            _ if rng.random() => Self::Copy(key, other),
            _ => Self::Rename(key, other),
        }
    }

    /// Returns the keys of a command.
    fn keys(&self) -> Vec<usize> {
        match self {
            Self::Get(key) | Self::Set(key, _) | Self::Append(key, _) | Self::GetSet(key, _) => {
                vec![*key]
            }
            Self::Del(keys) | Self::Mget(keys) => keys.clone(),
            Self::Mset(pairs) => pairs.iter().map(|(key, _)| *key).collect(),
            Self::Copy(from, to) | Self::Rename(from, to) => vec![*from, *to],
            Self::Script(..) | Self::Transaction(_) => unreachable!("not a command"),
        }
    }
}

impl Model {
    /// Creates a model without values, whose key names start with `name`.
    pub(crate) fn new(name: String) -> Self {
        Self { name, possible: BTreeMap::new(), unsure: BTreeSet::new() }
    }

    /// Accepts any value for the keys written so far, until they are written again. The queried
    /// node may be partitioned from the nodes that hold the earlier writes.
    pub(crate) fn forget(&mut self) {
        self.unsure.extend(self.possible.keys());
    }

    /// Encodes a step as RESP.
    pub(crate) fn request(&self, step: &Step) -> Vec<u8> {
        if let Step::Transaction(steps) = step {
            let steps: Vec<_> = steps.iter().flat_map(|step| self.request(step)).collect();
            return [b"MULTI\r\n", &*steps, b"EXEC\r\n"].concat();
        }
        let args = self.args(step);
        let bulks: Vec<String> =
            args.iter().map(|arg| format!("${}\r\n{arg}\r\n", arg.len())).collect();
        format!("*{}\r\n{}", args.len(), bulks.concat()).into_bytes()
    }

    fn args(&self, step: &Step) -> Vec<String> {
        let name = |key: &usize| format!("{}:{key}", self.name);
        let with = |command: &str, rest: Vec<String>| [vec![command.to_owned()], rest].concat();
        match step {
            Step::Transaction(_) => unreachable!("a transaction is several requests"),
            Step::Script(command, declared) => {
                let keys: Vec<_> = command.keys().iter().take(*declared).map(name).collect();
                let head = vec!["return redis.pcall(unpack(ARGV))".into(), keys.len().to_string()];
                with("EVAL", [head, keys, self.args(command)].concat())
            }
            Step::Copy(from, to) => with("COPY", vec![name(from), name(to), "REPLACE".into()]),
            Step::Rename(from, to) => with("RENAME", vec![name(from), name(to)]),
            Step::Get(key) => with("GET", vec![name(key)]),
            Step::Set(key, value) => with("SET", vec![name(key), value.clone()]),
            Step::Append(key, value) => with("APPEND", vec![name(key), value.clone()]),
            Step::GetSet(key, value) => with("GETSET", vec![name(key), value.clone()]),
            Step::Del(keys) => with("DEL", keys.iter().map(name).collect()),
            Step::Mget(keys) => with("MGET", keys.iter().map(name).collect()),
            Step::Mset(pairs) => with(
                "MSET",
                pairs.iter().flat_map(|(key, value)| [name(key), value.clone()]).collect(),
            ),
        }
    }

    /// Checks the reply to the next step and updates the model. `reply` is `None` if the connection
    /// closed first. The error describes the mismatch.
    pub(crate) fn check(&mut self, step: &Step, reply: Option<&Reply>) -> Result<(), String> {
        let failure = match reply {
            None => Some(true),
            Some(Reply::Error(text)) if text != NO_SUCH_KEY => Some(!certainly_not_run(text)),
            Some(_) => None,
        };
        if let Some(perhaps) = failure {
            self.fail(step, perhaps);
            return Ok(());
        }
        let wrong =
            |it: &Self| Err(format!("{reply:?} to {step:?}; possible were {:?}", it.possible));
        let reply = reply.expect("a missing reply was handled above");
        let before = self.clone();
        let right = match step {
            Step::Transaction(steps) => match reply {
                Reply::Array(replies) if replies.len() == steps.len() => {
                    let mut pairs = steps.iter().zip(replies);
                    return pairs.try_for_each(|(step, reply)| self.check(step, Some(reply)));
                }
                _ => false,
            },
            Step::Script(command, _) => return self.check(command, Some(reply)),
            Step::Copy(from, to) => self.check_copy(*from, *to, reply),
            Step::Rename(from, to) => self.check_rename(*from, *to, reply),
            Step::Get(key) => self.read(*key, reply),
            Step::Set(key, value) => {
                self.set(*key, Some(value));
                is_ok(reply)
            }
            Step::GetSet(key, value) => {
                let right = self.read(*key, reply);
                self.set(*key, Some(value));
                right
            }
            Step::Append(key, more) => {
                let Reply::Integer(length) = *reply else { return wrong(&before) };
                self.unsure.contains(key) || self.append(*key, more, length)
            }
            Step::Del(keys) => self.check_del(keys, reply),
            Step::Mset(pairs) => {
                for (key, value) in pairs {
                    self.set(*key, Some(value));
                }
                is_ok(reply)
            }
            Step::Mget(keys) => {
                let Reply::Array(found) = reply else { return wrong(&before) };
                found.len() == keys.len()
                    && keys.iter().zip(found).all(|(key, value)| self.read(*key, value))
            }
        };
        if right { Ok(()) } else { wrong(&before) }
    }

    /// Applies an `APPEND` and returns whether `length` is a possible reply.
    fn append(&mut self, key: usize, more: &str, length: i64) -> bool {
        let values = self.of(key);
        let longer = values.iter().map(|value| appended(value.as_ref(), more));
        let fits: BTreeSet<_> =
            longer.filter(|value| i64::try_from(value.len()) == Ok(length)).map(Some).collect();
        let right = !fits.is_empty();
        self.possible.insert(key, fits);
        right
    }

    fn check_del(&mut self, keys: &[usize], reply: &Reply) -> bool {
        let mut least = 0;
        let mut most = 0;
        for key in keys {
            let values = self.of(*key);
            let unsure = self.unsure.contains(key);
            least += i64::from(!unsure && !values.contains(&None));
            most += i64::from(unsure || values.iter().any(Option::is_some));
            self.set(*key, None);
        }
        matches!(reply, Reply::Integer(count) if (least..=most).contains(count))
    }

    fn check_copy(&mut self, from: usize, to: usize, reply: &Reply) -> bool {
        match reply {
            Reply::Integer(0) => self.read(from, &Reply::Null),
            _ => *reply == Reply::Integer(1) && self.copy(from, to),
        }
    }

    fn check_rename(&mut self, from: usize, to: usize, reply: &Reply) -> bool {
        if matches!(reply, Reply::Error(_)) {
            return self.read(from, &Reply::Null);
        }
        let right = self.copy(from, to);
        self.set(from, None);
        right && is_ok(reply)
    }

    /// Gives `to` the value of `from`, and returns whether `from` may have one.
    fn copy(&mut self, from: usize, to: usize) -> bool {
        let values: BTreeSet<_> = self.of(from).into_iter().flatten().map(Some).collect();
        let right = self.unsure.contains(&from) || !values.is_empty();
        self.unsure.remove(&to);
        self.unsure.extend(self.unsure.contains(&from).then_some(to));
        self.possible.insert(to, values);
        right
    }

    fn of(&self, key: usize) -> BTreeSet<Option<String>> {
        self.possible.get(&key).cloned().unwrap_or_else(|| BTreeSet::from([None]))
    }

    fn set(&mut self, key: usize, value: Option<&String>) {
        self.unsure.remove(&key);
        self.possible.insert(key, BTreeSet::from([value.cloned()]));
    }

    /// Returns whether `reply` is a possible value of `key`. The other values stay possible,
    /// because a write with an unknown outcome may still be lost with its node.
    fn read(&mut self, key: usize, reply: &Reply) -> bool {
        let value = match reply {
            Reply::Null => None,
            Reply::Bulk(value) => Some(String::from_utf8_lossy(value).into_owned()),
            _ => return false,
        };
        self.unsure.contains(&key) || self.of(key).contains(&value)
    }

    /// Records a failed step. If `perhaps` is set, it may have run anyway. `DEL` and `MSET` may
    /// have run in part in either case.
    fn fail(&mut self, step: &Step, perhaps: bool) {
        let news: Vec<(usize, Option<String>)> = match step {
            Step::Transaction(steps) => {
                return steps.iter().for_each(|step| self.fail(step, perhaps));
            }
            Step::Script(command, _) => return self.fail(command, perhaps),
            Step::Get(_) | Step::Mget(_) => Vec::new(),
            Step::Append(..)
            | Step::Set(..)
            | Step::GetSet(..)
            | Step::Copy(..)
            | Step::Rename(..)
                if !perhaps =>
            {
                Vec::new()
            }
            Step::Copy(from, to) | Step::Rename(from, to) => {
                self.unsure.extend(self.unsure.contains(from).then_some(*to));
                let copies = self.of(*from).into_iter().flatten().map(|value| (*to, Some(value)));
                copies.chain(matches!(step, Step::Rename(..)).then_some((*from, None))).collect()
            }
            Step::Set(key, value) | Step::GetSet(key, value) => vec![(*key, Some(value.clone()))],
            Step::Append(key, more) => {
                let longer = |value: Option<String>| (*key, Some(appended(value.as_ref(), more)));
                self.of(*key).into_iter().map(longer).collect()
            }
            Step::Del(keys) => keys.iter().map(|key| (*key, None)).collect(),
            Step::Mset(pairs) => {
                pairs.iter().map(|(key, value)| (*key, Some(value.clone()))).collect()
            }
        };
        for (key, value) in news {
            let mut values = self.of(key);
            values.insert(value);
            self.possible.insert(key, values);
        }
    }
}

fn is_ok(reply: &Reply) -> bool {
    *reply == Reply::Simple(b"OK".to_vec())
}

fn appended(value: Option<&String>, more: &str) -> String {
    value.cloned().unwrap_or_default() + more
}

/// Returns whether an error guarantees that the command did not run.
fn certainly_not_run(text: &[u8]) -> bool {
    !text.starts_with(b"ERR outcome unknown")
}
