//! The values that a key may hold after a client's commands, for simulated and for real nodes.
//!
//! A client has its own keys and runs one command at a time, so their history is totally ordered. A
//! key holds the last acknowledged value, or that of a later write of unknown outcome. A *claim* is
//! a key that all clients try to set with `SET NX`: it may be granted only once.
//!
//! `tests/system/faults/proof.rs` shows that each kind of violation is found.

use std::collections::BTreeSet;

/// The outcome of a command, as its coordinator reported it.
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

/// The values that a key may hold. `None` stands for a missing key.
#[derive(Debug)]
pub(crate) struct AllowedValues(pub(crate) Vec<Option<String>>);

impl Default for AllowedValues {
    fn default() -> Self {
        Self(vec![None])
    }
}

impl AllowedValues {
    pub(crate) fn record(&mut self, value: Option<&str>, outcome: CommandOutcome) {
        let value = value.map(str::to_owned);
        match outcome {
            CommandOutcome::Done(_) => self.0 = vec![value],
            CommandOutcome::Unknown => self.0.push(value),
            CommandOutcome::NotExecuted | CommandOutcome::Refused => {}
        }
    }

    pub(crate) fn allows(&self, found: Option<&str>) -> bool {
        self.0.iter().any(|value| value.as_deref() == found)
    }
}

/// The increments of a counter.
#[derive(Debug, Default)]
pub(crate) struct Counter {
    acknowledged: i64,
    unknown: i64,
    last_reply: i64,
}

impl Counter {
    /// Records an increment. Returns whether its reply is possible.
    pub(crate) fn record(&mut self, outcome: CommandOutcome) -> bool {
        match outcome {
            CommandOutcome::Done(number) => {
                self.acknowledged += 1;
                let has_grown = number > std::mem::replace(&mut self.last_reply, number);
                return has_grown && self.is_in_range(number);
            }
            CommandOutcome::Unknown => self.unknown += 1,
            CommandOutcome::NotExecuted | CommandOutcome::Refused => {}
        }
        true
    }

    pub(crate) fn allows(&self, found: Option<&str>) -> bool {
        found.map_or(Ok(0), str::parse).is_ok_and(|number| self.is_in_range(number))
    }

    fn is_in_range(&self, number: i64) -> bool {
        (self.acknowledged..=self.acknowledged + self.unknown).contains(&number)
    }
}

/// The values with which clients have taken a claim, or may have.
#[derive(Debug, Default)]
pub(crate) struct Claim {
    granted: BTreeSet<String>,
    unknown: BTreeSet<String>,
}

impl Claim {
    /// Records an attempt. Returns `false` if it was granted to a second client.
    pub(crate) fn record(&mut self, value: &str, outcome: CommandOutcome) -> bool {
        match outcome {
            CommandOutcome::Done(_) => {
                self.granted.insert(value.to_owned());
                return self.granted.len() == 1;
            }
            CommandOutcome::Unknown => {
                self.unknown.insert(value.to_owned());
            }
            CommandOutcome::NotExecuted | CommandOutcome::Refused => {}
        }
        true
    }

    pub(crate) fn allows(&self, found: Option<&str>) -> bool {
        let allowed = if self.granted.is_empty() { &self.unknown } else { &self.granted };
        found.map_or(self.granted.is_empty(), |value| allowed.contains(value))
    }
}
