//! Counters of the command path, which each thread counts for itself until the next scrape.

use std::sync::Arc;

use metrics::{Counter, CounterFn};

use crate::runtime::stripe::StripedCounter;

use super::Metrics;

/// The striped counters of a node, each with the registered counter that it feeds.
pub(crate) struct StripedMetrics(Vec<(Arc<StripedCounter>, Counter)>);

impl StripedMetrics {
    /// Replaces the handles that every command or batch increments.
    pub(crate) fn install(metrics: &mut Metrics) -> Self {
        let handles = [
            &mut metrics.server.bytes_received,
            &mut metrics.server.bytes_sent,
            &mut metrics.store.writes_client,
            &mut metrics.store.writes_replica,
            &mut metrics.cluster.proxied_ok,
            &mut metrics.cluster.replicated_applied,
            &mut metrics.cluster.shipments_confirmed,
            &mut metrics.cluster.shortfalls,
        ];
        let replace = |handle: &mut Counter| {
            let striped = Arc::<StripedCounter>::default();
            let registered = std::mem::replace(handle, Counter::from_arc(Arc::clone(&striped)));
            (striped, registered)
        };
        Self(handles.map(replace).into())
    }

    /// Updates the registered counters.
    pub(crate) fn publish(&self) {
        for (striped, registered) in &self.0 {
            registered.absolute(striped.total());
        }
    }
}

impl CounterFn for StripedCounter {
    fn increment(&self, count: u64) {
        self.add(count);
    }

    fn absolute(&self, total: u64) {
        self.add(total.saturating_sub(self.total()));
    }
}
