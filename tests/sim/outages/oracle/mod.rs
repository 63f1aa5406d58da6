//! Judges a story by the roster's promise. It sees only replies, statuses and the story's steps.
//!
//! Each `end` closes an *episode*. A report or an exemption covers only its own.
//!
//! 1. **Never old.** A read returns the last acknowledged value, a later one of unknown outcome, or
//!    nothing. The `limits` of the promise are exempt, and so are the reads in the first two
//!    seconds of a cut.
//! 2. **Mild episodes lose nothing**, report no loss, and need no `form`. `severity` defines them.
//! 3. **Losses are bounded.** If the ring stays, a slot keeps its keys while one of its replicas
//!    has run in a quorum throughout.
//! 4. **No silent loss.** If a key is missing or old, a loss was reported, unless the cluster is a
//!    new one.
//! 5. **It ends.** With a quorum, the cluster serves within the wait. Otherwise it names `form`,
//!    and serves after it. All nodes then return the same values. The runner checks this while it
//!    waits.
//!
//! Otherwise waiting, or starting empty with a report, is always legal.

mod limits;
mod severity;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::limits::Limits;
use self::severity::Severity;
use super::clients::{Answer, Exchange, KEYS, Value};
use super::hosts::{Host, Hosts};
use super::story::{Ending, Settings};

/// The time for which a node that is cut off may still answer reads.
const STALE_READS: Duration = Duration::from_secs(2);
/// Words of which each report of a loss has one, beside its time.
const LOSS_WORDS: [&str; 4] = ["were lost", "went back", "may have", "may be missing"];

/// The effect of a step.
#[derive(Clone, Copy)]
pub(super) enum Event {
    Booted(usize),
    Stopping(usize),
    Leaving(usize),
    Crashed(usize),
    Wiped(usize),
    /// A cut or a stall.
    Separated(Extent),
    Healed,
    DiskFault,
    Saved,
    /// `form` or `forget` has given up nodes, or may have.
    Formed,
    /// The episode cannot end without `form`.
    FormNeeded,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    OneHost,
    Group,
    WholeNetwork,
}

/// The values that a read of one key may return.
#[derive(Clone, Debug, Default)]
struct KeyHistory {
    acknowledged: Value,
    /// The later writes of unknown outcome.
    doubtful: Vec<Value>,
}

#[derive(Default)]
struct Episode {
    severity: Severity,
    /// The replica set of each key at the start.
    replicas: Vec<Vec<usize>>,
    /// The hosts that have run in a quorum throughout.
    steady: Vec<usize>,
    /// Whether a node has joined or left.
    has_ring_changed: bool,
    cuts: Vec<Duration>,
    /// The first read of each key that has returned an old value, and the first that has missed it.
    old: BTreeMap<usize, String>,
    missing: BTreeMap<usize, String>,
    report: Option<String>,
    has_needed_form: bool,
}

pub(super) struct Oracle {
    settings: Settings,
    keys: Vec<KeyHistory>,
    limits: Limits,
    episode: Episode,
    /// The times of all losses that were reported. A verdict repeats them for minutes.
    reported: BTreeSet<String>,
}

impl Oracle {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            keys: vec![KeyHistory::default(); KEYS],
            limits: Limits::new(settings),
            episode: Episode::default(),
            reported: BTreeSet::new(),
        }
    }

    /// Begins an episode, in which the keys have these replica sets.
    pub(super) fn begin(&mut self, hosts: &Hosts, replicas: Vec<Vec<usize>>) {
        let steady = hosts.with(Host::is_on);
        self.limits.begin(hosts);
        let severity = Severity::new(&steady);
        self.episode = Episode { severity, replicas, steady, ..Episode::default() };
    }

    pub(super) fn note(&mut self, event: Event, now: Duration) {
        let episode = &mut self.episode;
        match event {
            Event::Booted(host) => episode.has_ring_changed |= !episode.severity.began_with(host),
            Event::Leaving(_) => episode.has_ring_changed = true,
            Event::Separated(_) => episode.cuts.push(now),
            Event::FormNeeded => episode.has_needed_form = true,
            _ => {}
        }
        episode.severity.note(event, now);
        self.limits.note(event);
    }

    pub(super) fn observe(&mut self, hosts: &Hosts, now: Duration) {
        self.episode.steady.retain(|host| hosts.has_quorum(*host));
        self.episode.severity.observe(hosts, self.settings, now);
        self.limits.observe(hosts);
        for (_, node) in hosts.nodes() {
            for sentence in node.status.verdict.said.split(". ") {
                if time_of_loss(sentence).is_some_and(|time| self.reported.insert(time.to_owned()))
                {
                    self.episode.report = Some(sentence.to_owned());
                }
            }
        }
    }

    pub(super) fn record(&mut self, exchange: Exchange) {
        let Exchange { key, host, began, answer } = exchange;
        match answer {
            Answer::Written(value) => {
                self.keys[key] = KeyHistory { acknowledged: value, doubtful: Vec::new() };
            }
            Answer::Doubtful(value) => self.keys[key].doubtful.push(value),
            Answer::Read(value) if !self.is_current(key, value) && !self.follows_cut(began) => {
                let Episode { old, missing, .. } = &mut self.episode;
                let reads = if value.is_some() { old } else { missing };
                let history = &self.keys[key];
                reads.entry(key).or_insert_with(|| {
                    format!("at {began:?}, n{host} read {value:?} for key {key} with {history:?}")
                });
            }
            Answer::Read(_) | Answer::Failed => {}
        }
    }

    fn follows_cut(&self, time: Duration) -> bool {
        self.episode.cuts.iter().any(|cut| (*cut..*cut + STALE_READS).contains(&time))
    }

    /// Returns whether this is the last acknowledged value of a key, or a later one.
    pub(super) fn is_current(&self, key: usize, value: Value) -> bool {
        self.keys[key].acknowledged == value || self.keys[key].doubtful.contains(&value)
    }

    /// Returns whether a key that holds `value` must be written again, so that the next episode
    /// begins without a doubt or a loss.
    pub(super) fn needs_rewrite(&self, key: usize, value: Value) -> bool {
        self.keys[key].acknowledged != value || !self.keys[key].doubtful.is_empty()
    }

    pub(super) const fn has_second_cluster(&self) -> bool {
        self.limits.has_second_cluster()
    }

    pub(super) const fn has_report(&self) -> bool {
        self.episode.report.is_some()
    }

    /// Returns whether a loss has yet to be reported.
    pub(super) fn awaits_report(&self, ending: Ending) -> bool {
        let Episode { old, missing, report, .. } = &self.episode;
        let has_loss = !(old.is_empty() && missing.is_empty() || self.has_second_cluster());
        report.is_none() && (has_loss || ending == Ending::Reported)
    }

    /// Ends the episode, with these replica sets. Panics if it has broken one of the rules 1 to 4.
    pub(super) fn judge(&self, ending: Ending, replicas: &[Vec<usize>]) {
        let episode = &self.episode;
        let loss = episode.old.values().chain(episode.missing.values()).next();
        let is_exempt = self.limits.is_exempt();
        if let Some(read) = episode.old.values().next() {
            assert!(is_exempt, "rule 1: {} keys are old; {read}", episode.old.len());
        }
        if ending == Ending::Whole || episode.severity.is_mild(self.settings) {
            assert!(loss.is_none(), "rule 2: a mild episode has lost keys; {loss:?}");
            assert!(episode.report.is_none(), "rule 2: a mild episode says {:?}", episode.report);
            assert!(!episode.has_needed_form, "rule 2: a mild episode has needed `form`");
        }
        let may_move = episode.has_ring_changed || self.limits.may_have_split();
        for (key, read) in episode.missing.iter().filter(|_| !may_move) {
            let stays =
                |host: &&usize| replicas[*key].contains(host) && episode.steady.contains(host);
            if let Some(host) = episode.replicas[*key].iter().find(stays) {
                panic!("rule 3: n{host} has run in a quorum throughout, but {read}");
            }
        }
        assert!(!self.awaits_report(ending), "rule 4: no loss is reported; {loss:?}");
    }
}

/// Returns the time in a sentence of a verdict, if that reports a loss.
fn time_of_loss(sentence: &str) -> Option<&str> {
    let mut words = sentence.split(' ').map(|word| word.trim_end_matches(['.', ':', ',', ';']));
    let time = words.find(|word| word.starts_with("20") && word.ends_with('Z'));
    time.filter(|_| LOSS_WORDS.iter().any(|words| sentence.contains(words)))
}
