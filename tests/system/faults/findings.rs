//! The violated guarantees of a run, counted by kind, with descriptions of the first cases.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;

/// The largest number of cases of one kind that are printed.
const PRINTED_MAX: usize = 12;

/// The kind of a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Violation {
    /// An acknowledged value is missing, or the key has another value.
    Missing,
    /// A deleted key has reappeared.
    Resurrected,
    /// A counter has an impossible value, or has decreased.
    Counter,
    /// A key that clients compete for with `SET NX` was granted twice, or is held by a client that
    /// was not granted it.
    Claim,
    /// A read under load missed a write that was acknowledged before the read began.
    Stale,
    /// A reply that no healthy node sends.
    Reply,
}

impl Violation {
    const ALL: [Self; 6] =
        [Self::Missing, Self::Resurrected, Self::Counter, Self::Claim, Self::Stale, Self::Reply];

    const fn name(self) -> &'static str {
        match self {
            Self::Missing => "missing or wrong",
            Self::Resurrected => "deleted and back",
            Self::Counter => "wrong counters",
            Self::Claim => "granted twice",
            Self::Stale => "stale reads",
            Self::Reply => "odd replies",
        }
    }
}

/// The violations that all clients have found.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    cases: Mutex<BTreeMap<Violation, Vec<String>>>,
}

impl Findings {
    /// Records one violation.
    pub(crate) fn record(&self, kind: Violation, case: String) {
        self.cases.lock().expect("the lock is not poisoned").entry(kind).or_default().push(case);
    }

    /// Returns the kind of each violation.
    pub(crate) fn kinds(&self) -> Vec<Violation> {
        let cases = self.cases.lock().expect("the lock is not poisoned");
        cases.iter().flat_map(|(kind, cases)| vec![*kind; cases.len()]).collect()
    }

    /// Panics with the first cases of each kind, if there is any violation.
    pub(crate) fn assert_none(&self) {
        let cases = self.cases.lock().expect("the lock is not poisoned");
        let printed: Vec<String> = cases
            .iter()
            .flat_map(|(kind, cases)| {
                cases.iter().take(PRINTED_MAX).map(|case| format!("{}: {case}", kind.name()))
            })
            .collect();
        assert!(printed.is_empty(), "guarantees were violated:\n{}", printed.join("\n"));
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cases = self.cases.lock().expect("the lock is not poisoned");
        let counted = Violation::ALL
            .map(|kind| format!("{} {}", kind.name(), cases.get(&kind).map_or(0, Vec::len)));
        f.write_str(&counted.join(", "))
    }
}
