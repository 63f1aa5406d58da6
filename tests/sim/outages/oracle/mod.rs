//! Judges a story from its events and observations, without the product's rules for snapshots.
//!
//! | module | question |
//! |---|---|
//! | `hosts` | Which hosts run, and what can each of them know? |
//! | `keys` | Which hosts owe each key, and when is its loss excused? |
//! | `copies` | Does a node give up a file or a copy that is still needed? |
//! | `reports` | Is every loss reported, and nothing else? |
//! | `service` | Do waits and stops end in time, and does the verdict explain them? |

mod copies;
mod hosts;
mod keys;
mod reports;
mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::hosts::Hosts;
pub(super) use self::hosts::Power;
use self::keys::KeyRecord;
use self::reports::ReportChecker;
use self::service::ServiceChecker;
use super::StoryOutcome;
use super::observation::{Files, Observation};
use super::story::Settings;
use super::workload::{KEYS, Write, WriteId};
use crate::stage::Exit;

/// The kinds of violations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Check {
    /// A key is missing in the end, although a host with a current copy was in time.
    Lost,
    /// A read has found an old value, although such a host was in time, or could still be.
    Old,
    /// A read has missed a key under the same condition.
    EarlyMiss,
    /// A read has found a value from before a resumption that a running node took part in.
    Revived,
    /// A file with the last copy of a write was removed, replaced or called superseded.
    FileDropped,
    /// The last snapshot with a key was set aside, although its host was in time.
    SetAside,
    /// A node has dropped a copy that no running node has taken over, while all members ran.
    CopyDropped,
    /// No verdict has reported a loss.
    Unreported,
    /// A verdict has reported a loss or a file after orderly restarts within the wait.
    FalseReport,
    /// A verdict has called a loss certain that has not happened, and that no crash suggests.
    FalseCertainty,
    /// Slots were not served although there was no host to wait for.
    SlowService,
    /// A verdict has named no cause or no remedy while its node did not serve.
    Unexplained,
    /// An orderly stop has taken too long on a healthy disk.
    SlowStop,
    /// The hosts have not ended as one cluster that answers all reads.
    Unsettled,
    /// A node has kept a wrong time after all system clocks were corrected.
    WrongTime,
    /// The process of the story has failed.
    Panic,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteResult {
    Acknowledged,
    Refused,
    Unknown,
}

#[derive(Clone, Copy)]
pub(super) enum Event<'a> {
    /// The new cluster has settled, and has all keys.
    StoryBegins,
    Booted(usize),
    StopBegins(&'a [usize]),
    LeaveBegins(usize),
    LeaveCancelled(usize),
    Ended(usize, Exit),
    Crashed(&'a [usize]),
    Wiped(usize),
    Retired(usize),
    TwoDays,
    SaveBegins,
    Saved,
    WritesSent(&'a [Write]),
    WritesEnded(&'a [(Write, WriteResult)]),
    /// The values that reads of suspect keys have found.
    Read(&'a [(usize, Option<WriteId>)]),
    NeverSettled,
    WrongTime,
    /// For each key, the values that the nodes have returned in the end.
    FinalRead(&'a [Vec<Option<WriteId>>]),
}

/// The violations, and the remarks for the trace.
#[derive(Default)]
struct Findings {
    violated: BTreeSet<Check>,
    /// The remarks since the last observation, with the keys that each concerns.
    remarks: BTreeMap<String, Vec<usize>>,
}

impl Findings {
    /// Records a violation. The trace shows only the first of each kind.
    fn violate(&mut self, check: Check, detail: &str) {
        if self.violated.insert(check) {
            self.remarks.entry(format!("VIOLATION {check:?}: {detail}")).or_default();
        }
    }

    fn violate_for(&mut self, key: usize, check: Check, detail: &str) {
        self.violated.insert(check);
        self.remark_on(key, format!("VIOLATION {check:?}: {detail}"));
    }

    fn remark_on(&mut self, key: usize, remark: String) {
        self.remarks.entry(remark).or_default().push(key);
    }
}

pub(super) struct Oracle {
    hosts: Hosts,
    keys: Vec<KeyRecord>,
    reports: ReportChecker,
    service: ServiceChecker,
    findings: Findings,
    pub(super) has_begun: bool,
    lost: usize,
    old: usize,
}

impl Oracle {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            hosts: Hosts::new(settings),
            keys: (0..KEYS).map(KeyRecord::new).collect(),
            reports: ReportChecker::default(),
            service: ServiceChecker::default(),
            findings: Findings::default(),
            has_begun: false,
            lost: 0,
            old: 0,
        }
    }

    pub(super) fn power(&self, host: usize) -> Power {
        self.hosts.all[host].power
    }

    pub(super) fn is_settled(&self) -> bool {
        self.hosts.is_settled()
    }

    /// Returns whether a key is wrong, and a verdict has yet to say so.
    pub(super) fn awaits_report(&self) -> bool {
        self.reports.unreported(&self.keys, &self.hosts).next().is_some()
    }

    /// Records an event. The last observation shows the state just before it.
    pub(super) fn note(&mut self, event: Event<'_>) {
        self.service.note(event, &self.hosts);
        self.reports.note(event, &self.hosts);
        for key in &mut self.keys {
            key.note(event, &self.hosts, &mut self.findings);
        }
        self.hosts.note(event);
        match event {
            Event::StoryBegins => self.has_begun = true,
            Event::NeverSettled => self.findings.violate(Check::Unsettled, "all hosts run"),
            Event::WrongTime => self.findings.violate(Check::WrongTime, "in the end"),
            Event::FinalRead(values) => self.count_final(values),
            _ => {}
        }
    }

    /// Records the end of a node that has left `files`. It may have saved since the last
    /// observation, with which the next one is still compared.
    pub(super) fn note_end(&mut self, host: usize, exit: Exit, files: Files) {
        let observed = std::mem::replace(&mut self.hosts.seen.hosts[host].files, files);
        self.note(Event::Ended(host, exit));
        self.hosts.seen.hosts[host].files = observed;
    }

    pub(super) fn observe(&mut self, seen: Observation) {
        let last = self.hosts.observe(seen, &self.keys);
        for key in &mut self.keys {
            key.observe(&self.hosts, &mut self.findings);
        }
        self.hosts.is_forked |= self.keys.iter().any(|key| key.is_left_behind(&self.hosts));
        if self.has_begun {
            copies::check(&last, &self.hosts, &self.keys, &mut self.findings);
            self.reports.observe(&self.keys, &self.hosts, &mut self.findings);
            self.service.observe(&self.hosts, &mut self.findings);
        }
    }

    /// Returns a primary that seems to serve wrong values, and the keys to read from it.
    pub(super) fn take_suspects(&mut self) -> Option<(usize, Vec<usize>)> {
        let host = self.keys.iter().find_map(|key| key.suspect(&self.hosts))?;
        let keys = self.keys.iter_mut().filter(|key| key.suspect(&self.hosts) == Some(host));
        Some((host, keys.map(|key| key.begin_probe(&self.hosts)).collect()))
    }

    pub(super) fn take_remarks(&mut self) -> Vec<String> {
        let describe = |(remark, keys): (String, Vec<usize>)| match keys.len() {
            0 => remark,
            count => format!("{remark}: {count} keys, such as {:?}", &keys[..count.min(5)]),
        };
        std::mem::take(&mut self.findings.remarks).into_iter().map(describe).collect()
    }

    pub(super) fn outcome(self, seed: u64) -> StoryOutcome {
        let Self { lost, old, .. } = self;
        let unserved_seconds = (self.service.unserved + Duration::from_millis(500)).as_secs();
        StoryOutcome { seed, lost, old, unserved_seconds, violated: self.findings.violated }
    }

    fn count_final(&mut self, values: &[Vec<Option<WriteId>>]) {
        for (key, values) in self.keys.iter().zip(values) {
            if values.is_empty() {
                self.lost += 1;
                self.findings.violate_for(key.index, Check::Unsettled, "no node answers a read");
            } else if let Some(wrong) = values.iter().find(|value| !key.accepts(**value)) {
                let (count, check) = match wrong {
                    Some(_) => (&mut self.old, Check::Old),
                    None => (&mut self.lost, Check::Lost),
                };
                *count += 1;
                if key.is_owed() {
                    self.findings.violate_for(key.index, check, &key.describe_debt());
                }
            }
        }
        for key in self.reports.unreported(&self.keys, &self.hosts) {
            self.findings.violate_for(key, Check::Unreported, "wrong in the end");
        }
    }
}
