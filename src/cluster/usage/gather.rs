//! Builds the usage reports of this node, and collects those of all members.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::types::{NodeId, NodeStats, StatId};
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::usage::{MissCurve, PrefixCounts, PrefixReport, UsageQuery, UsageReport};
use chickadee_store::CensusEntry;
use chickadee_usage::{DEPTH_MAX, LargestValues, PrefixTally, hot_keys};
use futures_util::future::{join, join_all};

use super::{Usage, UsageCollector};

/// How long a member may take to report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the keys and bytes that a sampled value stands for.
fn counts_of(entry: &CensusEntry<'_>) -> PrefixCounts {
    PrefixCounts {
        keys: entry.weight,
        bytes: entry.weight.saturating_mul(entry.bytes),
        keys_without_expiry: if entry.expires { 0 } else { entry.weight },
        ..PrefixCounts::default()
    }
}

impl Usage {
    /// Adds this node's operations per second as a primary, in total and in its busiest slot, to
    /// the stats that it sends to its peers. Adds nothing if that total is zero.
    pub(crate) fn add_load(&self, stats: &mut NodeStats) {
        let load = self.recorder.load(self.context.clock.wall());
        if load.operations > 0 {
            stats.set(StatId::KEY_OPERATIONS, load.operations);
            stats.set(StatId::BUSIEST_SLOT_OPERATIONS, load.busiest_slot);
        }
    }

    /// Returns this node's counts for the prefixes that have metrics. Reads and evictions are
    /// totals since the start. If there are such prefixes, it samples the store to estimate their
    /// keys and bytes.
    pub(crate) fn listed_prefixes(&self) -> Vec<(String, PrefixCounts)> {
        let mut listed = self.recorder.listed();
        if !listed.is_empty() {
            self.context.store.census(self.context.clock.wall(), &mut |entry| {
                for (prefix, counts) in &mut listed {
                    if entry.name.starts_with(prefix.as_bytes()) {
                        counts.add(&counts_of(entry));
                    }
                }
                u64::MAX
            });
        }
        listed
    }

    /// Updates the metric that the model of the cache supplies.
    pub(crate) fn update_metrics(&self) {
        self.context.metrics.store.avoidable_misses.absolute(self.recorder.avoidable_misses());
    }

    fn prefix_report(&self, depth: u8) -> PrefixReport {
        let now = self.context.clock.wall();
        let mut tally = PrefixTally::new(depth.clamp(1, DEPTH_MAX));
        let operations = self.recorder.operations(now);
        let window_millis = operations.millis();
        tally.add_window(&operations);
        drop(operations);
        tally.add_window(&self.recorder.evictions(now));
        self.context.store.census(now, &mut |entry| {
            tally.add(entry.name, &counts_of(entry));
            u64::MAX
        });
        PrefixReport {
            window_millis,
            limit_bytes: self.context.store.limit(),
            table: tally.into_reported(),
            curve: if self.context.store.evicts() {
                self.recorder.curve(now)
            } else {
                MissCurve::default()
            },
        }
    }

    fn usage_report(&self, query: UsageQuery) -> UsageReport {
        match query {
            UsageQuery::Prefixes { depth } => {
                UsageReport::Prefixes(self.prefix_report(depth).into())
            }
            UsageQuery::HotKeys { count } => {
                let now = self.context.clock.wall();
                let window = self.recorder.operations(now);
                let mut largest = LargestValues::new(count.into());
                self.context.store.census(now, &mut |it| largest.offer(it.db, it.name, it.bytes));
                UsageReport::HotKeys(hot_keys(&window, largest, count.into()).into())
            }
        }
    }
}

impl UsageCollector {
    /// Builds this node's report; `None` if the node is stopping.
    async fn own_usage(self: Arc<Self>, query: UsageQuery) -> Option<UsageReport> {
        let usage = Arc::clone(&self.usage);
        let executor = usage.recorder.executor();
        executor.run("usage", async move { usage.usage_report(query) }).await
    }

    /// Collects the reports of all live members, including this node. A peer's report is `None` if
    /// the peer sent none in time.
    pub(crate) async fn gather_usage(
        self: Arc<Self>,
        query: UsageQuery,
    ) -> Vec<(NodeId, Option<UsageReport>)> {
        let view = self.context.view();
        let request = Request::Usage(query).encode();
        let ask = |node| {
            let call = self.calls.peers.call(node, request.clone(), REPORT_TIMEOUT);
            async move {
                match call.await.as_deref().map(Response::decode) {
                    Ok(Some(Response::Usage(report))) => (node, Some(report)),
                    _ => (node, None),
                }
            }
        };
        let calls: Vec<_> = view.peers().map(ask).collect();
        let (mut reports, own) = join(join_all(calls), Arc::clone(&self).own_usage(query)).await;
        reports.push((view.me, own));
        reports
    }

    /// Answers a peer's request for this node's report.
    pub(crate) fn serve_usage(self: &Arc<Self>, query: UsageQuery) -> ServerAnswer {
        let report = Arc::clone(self).own_usage(query);
        ServerAnswer::Later(Box::pin(async move {
            report.await.map_or(Response::Unsupported, Response::Usage).encode()
        }))
    }
}
