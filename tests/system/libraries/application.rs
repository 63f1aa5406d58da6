//! Drives one application, and checks what it sees.
//!
//! An application caches some prices, and has a worker that blocks on a queue of jobs. It reads
//! `MODE`, `NODES` and `QUEUE` from its environment. It answers each line of its input with `ok`
//! and some numbers, or with an error:
//!
//! | request | action | numbers |
//! |---|---|---|
//! | `update N` | changes all prices to N, and updates or clears the cache | |
//! | `read 0` | reads the prices through the cache | the prices |
//! | `push N` | adds job N to the queue | |
//! | `taken 0` | | the jobs that the worker has taken since the last such request |

#![expect(clippy::print_stderr, reason = "a failing test shows the application's errors")]

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;
use std::{env, thread};

use crate::support::{WAIT_TIMEOUT, now, wait_for};

/// The pause before each request.
const PACE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Standalone,
    Sentinel,
    Cluster,
}

/// The promise about acknowledged jobs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Jobs {
    /// The worker gets each one.
    Kept,
    /// The worker's own node has stopped, perhaps with a job in a reply.
    AtRisk,
}

pub(super) struct Application {
    name: String,
    process: Child,
    answers: Receiver<String>,
    /// The last number that was used for a price or a job.
    number: u64,
    /// The acknowledged jobs that the worker has not taken.
    pending: BTreeSet<u64>,
}

impl Application {
    pub(super) fn start(library: &str, mode: Mode, nodes: &[String], tag: &str) -> Self {
        let built = env::var("APPLICATIONS").expect("tests/system/libraries/run starts this test");
        let mode = format!("{mode:?}").to_lowercase();
        let mut process = Command::new(format!("{built}/start-{library}"))
            .env("MODE", &mode)
            .env("NODES", nodes.join(","))
            .env("QUEUE", format!("{tag}{mode}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let (sender, answers) = sync_channel(1);
        thread::spawn(move || output.lines().try_for_each(|line| sender.send(line.unwrap())));
        let name = format!("{library} in {mode} mode");
        Self { name, process, answers, number: 0, pending: BTreeSet::new() }
    }

    /// Returns the numbers of the answer, or `None` after an error.
    fn ask(&self, verb: &str, number: u64) -> Option<BTreeSet<u64>> {
        assert_eq!(self.answers.recv_timeout(PACE).ok(), None, "{} spoke unasked", self.name);
        writeln!(self.process.stdin.as_ref().unwrap(), "{verb} {number}").unwrap();
        let answer = self.answers.recv_timeout(WAIT_TIMEOUT).expect(&self.name);
        let Some(numbers) = answer.strip_prefix("ok") else {
            eprintln!("{}: {verb}: {answer}", self.name);
            return None;
        };
        let numbers = numbers.split(['[', ']', ',', ' ']).filter(|word| !word.is_empty());
        Some(numbers.map(|word| word.parse().unwrap()).collect())
    }

    /// Pushes a job, fills the cache and changes the prices. Returns whether all succeeded.
    pub(super) fn work(&mut self) -> bool {
        self.number += 1;
        let pushed = self.ask("push", self.number).map(|_| self.number);
        self.pending.extend(pushed);
        let is_cached = self.ask("read", 0).is_some();
        self.ask("update", self.number).is_some() && is_cached && pushed.is_some()
    }

    /// Checks that the application works, has its jobs, and keeps no stale price.
    pub(super) fn check(&mut self, event: &str, jobs: Jobs) {
        let began = now();
        let subject = format!("after {event}, {}", self.name);
        let last = self.number;
        wait_for(&format!("{subject} works, and takes a new job"), || {
            let works = self.work();
            (self.collect_jobs().is_some_and(|job| job > last) && works).then_some(())
        });
        if jobs == Jobs::AtRisk {
            self.pending.clear();
        }
        // Until a cluster client has reloaded its map, it does not clear the cache at a new master.
        wait_for(&format!("{subject} sees an update"), || {
            (self.work() && self.ask("read", 0)? == [self.number].into()).then_some(())
        });
        wait_for(&format!("{subject} changes cached prices"), || self.work().then_some(()));
        wait_for(&format!("{subject} has no stale price"), || {
            (self.ask("read", 0)? == [self.number].into()).then_some(())
        });
        wait_for(&format!("{subject} has taken the jobs {:?}", self.pending), || {
            self.collect_jobs();
            self.pending.is_empty().then_some(())
        });
        eprintln!("{subject} passed its check in {:.1?}", now() - began);
    }

    /// Records the jobs that the worker has taken, and returns the newest.
    fn collect_jobs(&mut self) -> Option<u64> {
        let taken = self.ask("taken", 0)?;
        self.pending.retain(|job| !taken.contains(job));
        taken.last().copied()
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}
