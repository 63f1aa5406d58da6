//! Random pipelines over a few keys, and a model of the replies that in-order execution allows.
//!
//! Without failures, each command has exactly one correct reply. When nodes fail, a write may or
//! may not have run. A key then has several possible values, and a later read must return one of
//! them.

use std::collections::{BTreeMap, BTreeSet};

use chickadee::resp::Reply;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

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
        let filling = if rng.random_ratio(1, 12) { long } else { 0 };
        let value = format!("{number}.{}", "x".repeat(filling));
        let some = |rng: &mut StdRng| -> Vec<usize> {
            let all: Vec<usize> = (0..keys).collect();
            let count = rng.random_range(1..=keys.min(4));
            all.sample(rng, count).copied().collect()
        };
        let key = rng.random_range(0..keys);
        match rng.random_range(0..9) {
            0 | 1 => Self::Get(key),
            2 | 3 => Self::Set(key, value),
            4 => Self::Append(key, format!("+{number}")),
            5 => Self::GetSet(key, value),
            6 => Self::Del(some(rng)),
            7 => Self::Mset(
                some(rng).into_iter().map(|key| (key, format!("{value}:{key}"))).collect(),
            ),
            _ => Self::Mget(some(rng)),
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
        let name = |key: &usize| format!("{}:{key}", self.name);
        let with = |command: &str, rest: Vec<String>| [vec![command.to_owned()], rest].concat();
        let args = match step {
            Step::Transaction(steps) => {
                let steps: Vec<_> = steps.iter().flat_map(|step| self.request(step)).collect();
                return [b"MULTI\r\n", &*steps, b"EXEC\r\n"].concat();
            }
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
        };
        let bulks: Vec<String> =
            args.iter().map(|arg| format!("${}\r\n{arg}\r\n", arg.len())).collect();
        format!("*{}\r\n{}", args.len(), bulks.concat()).into_bytes()
    }

    /// Checks the reply to the next step and updates the model. `reply` is `None` if the connection
    /// closed first. The error describes the mismatch.
    pub(crate) fn check(&mut self, step: &Step, reply: Option<&Reply>) -> Result<(), String> {
        let failure = match reply {
            None => Some(true),
            Some(Reply::Error(text)) => Some(!certainly_not_run(text)),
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
            Step::Del(keys) => {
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

    /// Records a failed step. If `perhaps` is set, it may have run anyway. A step on several keys
    /// may have run in part in either case.
    fn fail(&mut self, step: &Step, perhaps: bool) {
        let news: Vec<(usize, Option<String>)> = match step {
            Step::Transaction(steps) => {
                return steps.iter().for_each(|step| self.fail(step, perhaps));
            }
            Step::Get(_) | Step::Mget(_) => Vec::new(),
            Step::Append(..) | Step::Set(..) | Step::GetSet(..) if !perhaps => Vec::new(),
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
