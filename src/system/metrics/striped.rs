//! Counters of the command path, which each thread counts for itself until the next scrape.
//! Unlike a registered counter, such a counter can also be read by the node.

use std::sync::Arc;

use metrics::{Counter, CounterFn};

use super::Metrics;
use crate::runtime::stripe::StripedCounter;

/// The striped counters of a node.
pub struct StripedMetrics {
    /// Each counter with the registered one that it feeds.
    feeds: Vec<(Arc<StripedCounter>, Counter)>,
    dropped_messages: [Arc<StripedCounter>; 2],
    refused_clients: Arc<StripedCounter>,
}

impl StripedMetrics {
    /// Replaces the handles that every command or batch increments, and those of symptoms.
    pub fn install(metrics: &mut Metrics) -> Self {
        let handles = [
            &mut metrics.server.bytes_received,
            &mut metrics.server.bytes_sent,
            &mut metrics.server.library_on_caller,
            &mut metrics.server.library_on_node,
            &mut metrics.store.writes_client,
            &mut metrics.store.writes_replica,
            &mut metrics.store.evicted_memory,
            &mut metrics.library.typed_hits,
            &mut metrics.cluster.abridged_restored,
            &mut metrics.cluster.proxied_ok,
            &mut metrics.cluster.replica_reads,
            &mut metrics.cluster.replicated_applied,
            &mut metrics.cluster.piggybacks_confirmed,
            &mut metrics.cluster.shortfalls,
        ];
        let mut feeds = Vec::new();
        let mut replace = |handle: &mut Counter| {
            let striped = Arc::<StripedCounter>::default();
            let registered = std::mem::replace(handle, Counter::from_arc(Arc::clone(&striped)));
            feeds.push((Arc::clone(&striped), registered));
            striped
        };
        for handle in handles {
            replace(handle);
        }
        let dropped_messages = [
            replace(&mut metrics.cluster.channels_unanswered),
            replace(&mut metrics.cluster.events_dropped),
        ];
        let refused_clients = replace(&mut metrics.server.rejected_limit);
        Self { feeds, dropped_messages, refused_clients }
    }

    /// Returns the number of dropped pub/sub messages and key events.
    pub fn dropped_messages(&self) -> u64 {
        self.dropped_messages.iter().map(|counter| counter.total()).sum()
    }

    /// Returns the number of clients that were refused at the connection limit.
    pub fn refused_clients(&self) -> u64 {
        self.refused_clients.total()
    }

    /// Updates the registered counters.
    pub fn publish(&self) {
        for (striped, registered) in &self.feeds {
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
