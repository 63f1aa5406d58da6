//! Observes the cluster every second, and collects this node's stats. Each observation is
//! recorded in the overview's history and journal of events, and updates whether this node has a
//! quorum. The overview itself is built only if someone reads it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::types::{Instant, NodeStats, Span, StatId};
use chickadee_overview::{HealthInput, Observer, Quorum, SecretStatus, SnapshotState, Verdict};
use chickadee_system::config::{MinorityPolicy, compared};
use chickadee_system::metrics::LogMessages;
use chickadee_system::runtime::beat;
use chickadee_system::runtime::tasks::{Executor, lock};
use tokio::sync::watch;

use super::load::{LoadMeter, LoadSample};
use super::symptoms::{SymptomMeter, SymptomSample};
use crate::NodeState;
use crate::admin::OverviewSnapshot;
use crate::backend::served_databases;
use chickadee_server::stats::{BUCKETS, CommandClass, p99_micros};

/// How often the cluster is observed. While the overview has readers, it is rebuilt each time.
const REBUILD_INTERVAL: Duration = Duration::from_secs(1);
/// How long evictions of keys without an expiry are reported after the last one.
const EVICTIONS_REPORTED: Duration = Duration::from_mins(10);

/// A node's observations of its cluster.
#[derive(Default)]
pub(crate) struct OverviewState {
    /// The state and history from which the overview and its verdict are computed.
    observer: Mutex<Observer>,
    /// The latest overview.
    latest: watch::Sender<Arc<OverviewSnapshot>>,
}

/// The current series of evictions of keys without an expiry. A series ends when there has been no
/// such eviction for `EVICTIONS_REPORTED`.
#[derive(Debug, Default)]
struct EvictionRun {
    /// The store's count of such evictions before the series began.
    before: u64,
    /// The store's count at the last observation.
    total: u64,
    /// When the count last grew.
    grew_at: Option<Instant>,
}

impl EvictionRun {
    /// Records the store's count. Returns the evictions of the series, or 0 if it has ended.
    fn observe(&mut self, total: u64, now: Instant) -> u64 {
        if total > self.total {
            (self.total, self.grew_at) = (total, Some(now));
        } else if self.grew_at.is_some_and(|at| now.saturating_since(at) >= EVICTIONS_REPORTED) {
            (self.before, self.grew_at) = (total, None);
        }
        total - self.before
    }
}

/// The node's counters at the start of a *span*: an interval of `SPAN_SECONDS`, which has the same
/// number on all nodes.
#[derive(Debug, Default)]
struct CounterSample {
    /// The number of the span.
    number: u64,
    commands: u64,
    hits: u64,
    misses: u64,
    failures: u64,
    evicted: u64,
    answered: [u64; BUCKETS.len() + 1],
}

impl CounterSample {
    /// Returns the activity between these counters and `now`, which starts the next span. A counter
    /// that was reset in between yields 0.
    fn finish_span(&mut self, now: Self) -> Span {
        let mut answered = now.answered;
        answered.iter_mut().zip(self.answered).for_each(|(all, before)| {
            *all = all.saturating_sub(before);
        });
        let span = Span {
            number: self.number,
            commands: now.commands.saturating_sub(self.commands),
            hits: now.hits.saturating_sub(self.hits),
            misses: now.misses.saturating_sub(self.misses),
            failures: now.failures.saturating_sub(self.failures),
            evicted: now.evicted.saturating_sub(self.evicted),
            p99_micros: p99_micros(&answered),
        };
        *self = now;
        span
    }
}

impl NodeState {
    /// Starts a task on `executor` that observes the cluster every second until the node stops.
    pub(crate) fn spawn_overview(self: &Arc<Self>, executor: &Executor) {
        let stored = self.cluster_state.roster_store().losses();
        lock(&self.overview.observer).restore_losses(self.me, stored);
        let inner = Arc::clone(self);
        self.tasks.spawn_on(executor, "overview", async move {
            let mut stop = inner.tasks.stop_signal();

            let mut last = Span::default();
            let mut evictions = EvictionRun::default();
            let mut load = LoadMeter::default();
            let mut symptoms = SymptomMeter::default();
            let (mut sample, _) = inner.count(last, &mut evictions);
            loop {
                let (now, mut stats) = inner.count(last, &mut evictions);
                if now.number != sample.number {
                    last = sample.finish_span(now);
                    stats.last = last;
                }
                load.record(LoadSample {
                    at: inner.clock.now(),
                    cpu_time: inner.clock.cpu_time(),
                    proxied: inner.cluster_state.operations_for_peers(),
                });
                load.report(&mut stats);
                for (id, digest) in compared::digests(inner.effective_config()) {
                    stats.set(id, digest);
                }
                symptoms.record(inner.sample_symptoms());
                symptoms.report(inner.me, &mut stats);
                lock(&inner.overview.observer).report_losses(&mut stats);
                inner.report_secrets(&mut stats);
                inner.report_exports(&mut stats);
                inner.update_symptom_gauges(&stats);
                inner.cluster_state.tell(stats);
                inner.observe_cluster();
                tokio::select! {
                    biased;
                    () = stop.stopped() => return,
                    () = tokio::time::sleep(beat::pause(REBUILD_INTERVAL)) => {}
                }
            }
        });
    }

    fn sample_symptoms(&self) -> SymptomSample {
        let command_stats = self.server.stats();
        let mut answered = [0; BUCKETS.len() + 1];
        for kind in command_stats.durations().filter(|kind| kind.class != CommandClass::Other) {
            answered.iter_mut().zip(kind.buckets).for_each(|(all, count)| *all += count);
        }
        SymptomSample {
            at: self.clock.now(),
            failures: command_stats.failures(),
            refused_clients: self.striped_metrics.refused_clients(),
            dropped_messages: self.striped_metrics.dropped_messages(),
            stalled: self.shard_watch.stalled_time(),
            answered,
            waits: self.cluster_state.sample_waits(),
            relayed_peer: self.transport.relayed_peers().first().copied(),
        }
    }

    fn update_symptom_gauges(&self, stats: &NodeStats) {
        let gauges = &self.metrics.view;
        for (gauge, id) in [
            (&gauges.failing_commands, StatId::FAILING_COMMANDS),
            (&gauges.refused_clients, StatId::REFUSED_CLIENTS),
            (&gauges.dropped_messages, StatId::DROPPED_MESSAGES),
            (&gauges.slow_writes, StatId::SLOW_PEER),
            (&gauges.slow_commands, StatId::SLOW_COMMANDS_MILLIS),
            (&gauges.stalls, StatId::STALLED_PERCENT),
        ] {
            gauge.set(u8::from(stats.get(id).is_some()));
        }
    }

    /// Records the current health input. Builds an overview from it only if the overview has a
    /// subscriber.
    pub(crate) fn observe_cluster(&self) {
        let mut observer = lock(&self.overview.observer);
        let mut minority = self.cluster_state.minority();
        if let Some(minority) = &mut minority {
            self.name_former_members(&mut minority.silent);
        }
        self.minority.record(minority);
        let input = self.health_input();
        self.metrics.view.in_one_zone.set(input.exposed_zones.iter().map(|it| it.1).sum::<u32>());
        self.update_secret_gauge(&input);
        self.adopt_exports(&input);
        if self.overview.latest.receiver_count() == 0 {
            observer.record(input);
        } else {
            self.overview
                .latest
                .send_replace(Arc::new(OverviewSnapshot::new(observer.observe(input))));
        }
        self.cluster_state.roster_store().set_losses(observer.recent_losses());
        self.metrics.view.slots_lost.set(observer.lost_slots());
        self.metrics.view.slots_rolled_back.set(observer.rolled_back_slots());
    }

    /// Returns the input of the overview: the cluster layer's view, the state of this node's
    /// snapshot files, and whether this node was in a minority at the last observation.
    pub(crate) fn health_input(&self) -> HealthInput {
        let snapshots = SnapshotState {
            unused: self.snapshots.disk.unused(),
            is_blocked: self.snapshots.disk.is_blocked(),
        };
        let mut input = self.cluster_state.health_input();
        // After a stall, the uptime of the last observation would suggest a step of the clock.
        let own = input.members.iter_mut().find(|member| member.is_self);
        if let Some(stats) = own.and_then(|member| member.figures.as_mut()) {
            stats.set(StatId::UPTIME_SECONDS, self.uptime().as_secs());
        }
        self.name_former_members(&mut input.awaited);
        HealthInput {
            snapshots,
            serves_minority: self.minority.policy() == MinorityPolicy::Serve,
            minority: self.minority.minority(),
            not_ready: self.reasons(),
            room_shortage: lock(&self.room_shortage).clone(),
            ..input
        }
    }

    /// Replaces ids by the stored names. The member table lacks the members that were unknown to
    /// the node that has formed the cluster.
    fn name_former_members(&self, nodes: &mut [String]) {
        for node in nodes {
            let stored = self.node_file.former_members();
            if let Some(meta) = stored.iter().find(|meta| meta.node.to_string() == *node) {
                *node = meta.name.to_string();
            }
        }
    }

    /// Returns the node's current counters, and the stats that it reports to its peers.
    fn count(&self, last: Span, evictions: &mut EvictionRun) -> (CounterSample, NodeStats) {
        let wall = self.clock.wall();
        let command_stats = self.server.stats();
        let totals = self.cluster_state.store().totals(wall);
        let sample = CounterSample {
            number: Span::number_at(wall),
            commands: command_stats.total_calls(),
            hits: totals.reads.hits,
            misses: totals.reads.misses,
            failures: command_stats.failures(),
            evicted: self.cluster_state.counts().evicted,
            answered: command_stats.answered(),
        };
        let served = served_databases(self.cluster_state.store());
        let databases = served.iter().map(|it| (it.db, it.keys, it.expires)).collect();
        let mut stats = NodeStats {
            used_bytes: totals.used_bytes,
            limit_bytes: totals.limit_bytes,
            refuses: !self.cluster_state.store().has_victims(),
            keys: totals.keys,
            clients: u32::try_from(self.server.clients().count()).unwrap_or(u32::MAX),
            taken_over: 0,
            lost: 0,
            databases,
            last,
            more: BTreeMap::new(),
        };
        stats.set(StatId::UPTIME_SECONDS, self.uptime().as_secs());
        stats.set(StatId::WEIGHT, self.config.node.weight.get().into());
        stats.set(StatId::PROGRESS_STEPS, self.cluster_state.steps().count());
        self.cluster_state.add_load(&mut stats);
        let faults = self.disk_faults(&totals);
        let evicted = evictions.observe(totals.eviction.persistent, self.clock.now());
        let warnings = [
            (StatId::PERSISTENT_EVICTIONS, evicted),
            (StatId::QUARANTINED_COMMANDS, self.shard_watch.quarantined_commands() as u64),
            (StatId::OVERLOADED, u64::from(self.shard_watch.is_overloaded())),
            (StatId::FOREIGN_CLUSTER, self.members.ids().foreign.first().map_or(0, |id| id.0)),
            (StatId::UNUSED_SNAPSHOTS, self.snapshots.disk.unused() as u64),
            (StatId::FAILED_SNAPSHOTS, faults.failed_snapshots),
            (StatId::FAILED_NODE_FILES, faults.failed_node_files),
            (StatId::ROSTER_FILE_FAILING, faults.roster_file_failing),
            (StatId::UNUSED_WRITES, u64::from(self.snapshots.disk.health.has_unused_writes())),
            (StatId::USERS_DIGEST, self.users_digest.current(&self.server)),
            (StatId::DISK_SHORTFALL, faults.shortfall),
            (StatId::MINORITY, u64::from(self.minority.minority().is_some())),
        ];
        for (id, value) in
            warnings.into_iter().chain(self.host_stats()).filter(|(_, value)| *value > 0)
        {
            stats.set(id, value);
        }
        (sample, stats)
    }

    /// Returns the stats on this node's certificates and log.
    fn host_stats(&self) -> [(StatId, u64); 4] {
        let now = self.clock.wall();
        let client_end = self.server.certificate_end();
        let peer_end = self.transport.certificate_end();
        [
            (StatId::CLIENT_CERTIFICATE_EXPIRED, client_end.is_some_and(|end| end <= now)),
            (StatId::PEER_CERTIFICATE_EXPIRED, peer_end.is_some_and(|end| end <= now)),
            (StatId::RENEWAL_FAILING, self.reloader.is_renewal_failing()),
            (StatId::LOG_BLOCKED, LogMessages::if_started().is_some_and(|it| it.is_blocked(now))),
        ]
        .map(|(id, is_set)| (id, u64::from(is_set)))
    }

    /// Returns the verdict, the secrets and the voters in the current health input, to match the
    /// rest of a status.
    pub(crate) fn verdict(&self) -> (Verdict, Option<SecretStatus>, Option<Quorum>) {
        let mut observer = lock(&self.overview.observer);
        let input = self.health_input();
        let secret = SecretStatus::of(&input);
        let quorum = Quorum::of(&input);
        (observer.judge(input), secret, quorum)
    }

    /// Subscribes to the overview. Builds a new one first if the last is at least
    /// `REBUILD_INTERVAL` old.
    pub(crate) fn overviews(&self) -> watch::Receiver<Arc<OverviewSnapshot>> {
        let mut observer = lock(&self.overview.observer);
        let built = self.overview.latest.borrow().overview.present.now;
        if Duration::from_millis(self.clock.wall().0.abs_diff(built)) >= REBUILD_INTERVAL {
            let overview = observer.observe(self.health_input());
            self.overview.latest.send_replace(Arc::new(OverviewSnapshot::new(overview)));
        }
        self.overview.latest.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evictions_are_reported_until_none_came_for_ten_minutes() {
        let at = |seconds| Instant::default() + Duration::from_secs(seconds);
        let mut run = EvictionRun::default();
        assert_eq!(run.observe(0, at(0)), 0);
        assert_eq!(run.observe(5, at(1)), 5);
        assert_eq!(run.observe(7, at(500)), 7);
        assert_eq!(run.observe(7, at(1_099)), 7);
        assert_eq!(run.observe(7, at(1_100)), 0);
        assert_eq!(run.observe(9, at(1_101)), 2);
    }
}
