//! Measures this node's *symptoms*: the harm that its clients notice, whatever the cause.
//!
//! A failover or a busy moment causes some errors and delays too. So a symptom is reported only
//! once it has lasted for some seconds, and ends soon after its cause. Dropped messages are the
//! exception, because no client gets an error for them.

use std::collections::BTreeMap;
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId, NodeStats, StatId};
use chickadee_cluster::WaitSample;

use chickadee_server::stats::BUCKETS;

/// How long a symptom lasts before it is reported.
const LASTING: Duration = Duration::from_secs(5);
/// The samples that must show a symptom, so that two separate incidents are no streak.
const HITS_MIN: u32 = 3;
/// The samples in a row without a symptom that end it.
const CALM_SAMPLES: u32 = 4;
/// The same for dropped messages.
const CALM_SAMPLES_AFTER_DROPS: u32 = 60;
/// The wait from which a nearby replica is slow, and the one from which any replica is.
const SLOW_WAIT: Duration = Duration::from_millis(40);
const SLOW_WAIT_MAX: Duration = Duration::from_millis(500);
/// The wait from which a nearby replica is slow if another is `OUTLIER_FACTOR` times faster.
const OUTLIER_WAIT: Duration = Duration::from_millis(10);
const OUTLIER_FACTOR: u32 = 10;
/// The round trip from which a peer is distant.
const DISTANT: Duration = Duration::from_millis(10);
/// The duration above which a command is slow, without and with distant peers. Both are bounds of
/// [`BUCKETS`].
const SLOW_COMMAND_MICROS: u64 = 50_000;
const SLOW_DISTANT_COMMAND_MICROS: u64 = 250_000;
/// The share of the time in stalls from which a process lacks CPU time.
const STALLED_PERCENT_MIN: u64 = 20;

/// The state of a node at one moment. Counts are totals since its start.
#[derive(Clone, Debug, Default)]
pub(crate) struct SymptomSample {
    pub(crate) at: Instant,
    pub(crate) failures: u64,
    pub(crate) refused_clients: u64,
    pub(crate) dropped_messages: u64,
    /// The time in which the process was due to run, but did not.
    pub(crate) stalled: Duration,
    /// The reads and writes in each bucket of durations.
    pub(crate) answered: [u64; BUCKETS.len() + 1],
    /// The waits for each replica since the previous sample.
    pub(crate) waits: BTreeMap<NodeId, WaitSample>,
    /// The first peer that the node reaches only through a relay.
    pub(crate) relayed_peer: Option<NodeId>,
}

/// A series of samples that show a symptom, with only short gaps.
#[derive(Clone, Copy, Debug, Default)]
struct Streak {
    began: Option<Instant>,
    length: Duration,
    hits: u32,
    calm: u32,
    /// The sum of the amounts, and the last one that was not 0.
    total: u64,
    last: u64,
}

impl Streak {
    /// Records the amount in one sample. `calm_max` amounts of 0 in a row end the streak.
    fn record(&mut self, amount: u64, now: Instant, calm_max: u32) {
        if amount > 0 {
            self.length = now.saturating_since(*self.began.get_or_insert(now));
            self.hits = self.hits.saturating_add(1);
            self.calm = 0;
            self.total = self.total.saturating_add(amount);
            self.last = amount;
        } else if self.calm + 1 < calm_max {
            self.calm += 1;
        } else {
            *self = Self::default();
        }
    }

    fn lasting(&self) -> Option<&Self> {
        (self.hits >= HITS_MIN && self.length >= LASTING).then_some(self)
    }
}

/// Turns one sample a second into the stats of the symptoms.
#[derive(Debug, Default)]
pub(crate) struct SymptomMeter {
    previous: SymptomSample,
    failures: Streak,
    refused_clients: Streak,
    dropped_messages: Streak,
    stalls: Streak,
    slow_commands: Streak,
    slow_peers: BTreeMap<NodeId, Streak>,
    relaying: Streak,
}

impl SymptomMeter {
    pub(crate) fn record(&mut self, sample: SymptomSample) {
        let previous = &self.previous;
        let now = sample.at;
        let growth = |of: fn(&SymptomSample) -> u64| of(&sample).saturating_sub(of(previous));
        self.failures.record(growth(|it| it.failures), now, CALM_SAMPLES);
        self.refused_clients.record(growth(|it| it.refused_clients), now, CALM_SAMPLES);
        let dropped = growth(|it| it.dropped_messages);
        self.dropped_messages.record(dropped, now, CALM_SAMPLES_AFTER_DROPS);
        let elapsed = millis(now.saturating_since(previous.at)).max(1);
        let percent = (growth(|it| millis(it.stalled)) * 100 / elapsed).min(99);
        let percent = if percent >= STALLED_PERCENT_MIN { percent } else { 0 };
        self.stalls.record(percent, now, CALM_SAMPLES);
        self.slow_commands.record(exceeded_millis(&sample, previous), now, CALM_SAMPLES);
        self.relaying.record(sample.relayed_peer.map_or(0, peer_stat), now, 1);
        self.slow_peers.retain(|node, _| sample.waits.contains_key(node));
        let fastest = sample.waits.values().map(|it| it.mean).filter(|it| !it.is_zero()).min();
        for (node, wait) in &sample.waits {
            let is_outlier = fastest.is_some_and(|fastest| wait.mean >= OUTLIER_FACTOR * fastest);
            let margin = if is_outlier { OUTLIER_WAIT } else { SLOW_WAIT };
            let is_slow = wait.mean >= (margin + 2 * wait.shortest).min(SLOW_WAIT_MAX);
            let amount = if is_slow { millis(wait.mean) } else { 0 };
            self.slow_peers.entry(*node).or_default().record(amount, now, CALM_SAMPLES);
        }
        self.previous = sample;
    }

    /// Adds the current symptoms to the stats of this node, `me`.
    pub(crate) fn report(&self, me: NodeId, stats: &mut NodeStats) {
        let slow = self.slow_peers.iter().filter(|(_, streak)| streak.lasting().is_some());
        let slow_peer = slow.clone().map(|(node, _)| *node).reduce(|_, _| me);
        // Stalls are reported sooner than their effects, which would be blamed on the network.
        let stalls = &self.stalls;
        let stalled = (stalls.hits >= HITS_MIN).then(|| stalls.total / u64::from(stalls.hits));
        let symptoms = [
            (StatId::FAILING_COMMANDS, self.failures.lasting().map(|it| it.total)),
            (StatId::REFUSED_CLIENTS, self.refused_clients.lasting().map(|it| it.total)),
            (StatId::DROPPED_MESSAGES, Some(self.dropped_messages.total)),
            (StatId::STALLED_PERCENT, stalled),
            (StatId::SLOW_COMMANDS_MILLIS, self.slow_commands.lasting().map(|it| it.last)),
            (StatId::SLOW_PEER, slow_peer.map(peer_stat)),
            (StatId::SLOW_PEER_MILLIS, slow.map(|(_, streak)| streak.last).max()),
            (StatId::RELAYED_PEER, self.relaying.lasting().map(|it| it.last)),
        ];
        for (id, value) in symptoms {
            if let Some(value @ 1..) = value {
                stats.set(id, value);
            }
        }
    }
}

/// Returns the bound of a slow command if at least a tenth of the new commands exceeded it, else 0.
fn exceeded_millis(sample: &SymptomSample, previous: &SymptomSample) -> u64 {
    let is_distant = sample.waits.values().any(|wait| wait.shortest >= DISTANT);
    let bound = if is_distant { SLOW_DISTANT_COMMAND_MICROS } else { SLOW_COMMAND_MICROS };
    let counts = sample.answered.iter().zip(previous.answered);
    let counts = counts.map(|(now, before)| now.saturating_sub(before));
    let slow: u64 = counts.clone().skip(BUCKETS.partition_point(|it| *it <= bound)).sum();
    if slow > 0 && slow * 10 >= counts.sum::<u64>() { bound / 1_000 } else { 0 }
}

fn peer_stat(node: NodeId) -> u64 {
    u64::from(node.tag()) + 1
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds of the first hundred in which a stat is reported. `change` updates the
    /// sample of each second.
    fn reported(id: StatId, change: impl Fn(&mut SymptomSample, u64)) -> Vec<u64> {
        let mut meter = SymptomMeter::default();
        let mut sample = SymptomSample::default();
        let is_reported = |second: &u64| {
            sample.at += Duration::from_secs(1);
            change(&mut sample, *second);
            meter.record(sample.clone());
            let mut stats = NodeStats::default();
            meter.report(NodeId(0), &mut stats);
            stats.get(id).is_some()
        };
        (0..100).filter(is_reported).collect()
    }

    #[test]
    fn failures_count_only_while_they_last() {
        let until =
            |end| reported(StatId::FAILING_COMMANDS, |it, at| it.failures += u64::from(at < end));
        assert_eq!(until(3), [0; 0], "a failover");
        assert_eq!(until(7), [5, 6, 7, 8, 9]);
    }

    #[test]
    fn one_dropped_message_is_reported_for_a_minute() {
        let seconds = reported(StatId::DROPPED_MESSAGES, |it, _| it.dropped_messages = 1);
        assert_eq!(seconds, (0..60).collect::<Vec<_>>());
    }

    #[test]
    fn a_distant_replica_is_not_slow() {
        let is_slow = |mean, shortest| {
            let [mean, shortest] = [mean, shortest].map(Duration::from_millis);
            let waits = BTreeMap::from([(NodeId(1), WaitSample { mean, shortest })]);
            !reported(StatId::SLOW_PEER, |it, _| it.waits.clone_from(&waits)).is_empty()
        };
        assert!(is_slow(80, 1) && is_slow(900, 800));
        assert!(!is_slow(80, 70) && !is_slow(20, 1));
    }

    #[test]
    fn a_replica_that_has_become_much_slower_than_another_is_slow() {
        let is_slow = |shortest, other| {
            let [mean, shortest, other] = [20_000, shortest, other].map(Duration::from_micros);
            let waits = BTreeMap::from([
                (NodeId(1), WaitSample { mean, shortest }),
                (NodeId(2), WaitSample { mean: other, shortest: other }),
            ]);
            !reported(StatId::SLOW_PEER, |it, _| it.waits.clone_from(&waits)).is_empty()
        };
        assert!(is_slow(200, 200));
        assert!(!is_slow(18_000, 200), "another zone");
        assert!(!is_slow(200, 15_000), "load on all nodes");
    }

    #[test]
    fn a_few_slow_commands_are_no_symptom() {
        let is_slow = |slow: u64| {
            let seconds = reported(StatId::SLOW_COMMANDS_MILLIS, |it, _| {
                it.answered[8] += 100 - slow;
                it.answered[9] += slow;
            });
            !seconds.is_empty()
        };
        assert!(is_slow(10) && !is_slow(9));
    }

    #[test]
    fn only_repeated_stalls_are_a_lack_of_cpu_time() {
        let stall = Duration::from_millis(600);
        assert_eq!(reported(StatId::STALLED_PERCENT, |it, _| it.stalled = stall), [0; 0]);
        assert_eq!(reported(StatId::STALLED_PERCENT, |it, _| it.stalled += stall)[0], 2);
    }
}
