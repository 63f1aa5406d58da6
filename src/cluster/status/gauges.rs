//! Updates the gauges that are derived from the store and the slot headers.

use std::sync::Arc;
use std::time::Duration;

use chickadee_pubsub::Channels;
use chickadee_store::Store;
use chickadee_system::metrics::{Metrics, level};
use chickadee_system::runtime::clock::SharedClock;

use super::StatusReporter;
use crate::view::View;

impl StatusReporter {
    /// Updates the metrics about this node's slots. This visits every slot, so it is skipped if
    /// neither the slot report nor the view has changed since the last update. `shown` holds the
    /// report's revision and the view of that update.
    pub(crate) fn update_slot_gauges(&self, shown: &mut Option<(u64, Arc<View>)>) {
        let revision = self.roles.reports().revision();
        let view = self.context.view();
        if let Some((last, of)) = shown
            && *last == revision
            && Arc::ptr_eq(of, &view)
        {
            return;
        }
        self.ownership.publish_sync_progress(&view);
        let counts = self.slot_counts();
        let gauges = &self.context.metrics.view;
        gauges.primary.set(level(counts.primary));
        gauges.preferred.set(level(counts.preferred));
        gauges.replica.set(level(counts.replica));
        gauges.out_of_sync.set(level(counts.out_of_sync));
        gauges.sharing_zone.set(level(view.placement.sharing_zone()));
        gauges.ring_nodes.set(level(view.ring_size()));
        *shown = Some((revision, view));
    }

    /// Updates the metrics that are derived from the store and its slot headers.
    pub(crate) fn show_gauges(&self) {
        update_store_gauges(
            &self.context.store,
            &self.context.clock,
            &self.context.metrics,
            &self.observers.channels,
        );
        self.update_slot_gauges(&mut None);
    }
}

pub(crate) fn update_store_gauges(
    store: &Store,
    clock: &SharedClock,
    metrics: &Metrics,
    channels: &Channels,
) {
    let wall = clock.wall();
    let totals = store.totals(wall);
    metrics.cluster.tracked_keys.set(level(channels.tracked().1));
    let gauges = &metrics.store;
    gauges.hits.absolute(totals.reads.hits);
    gauges.misses.absolute(totals.reads.misses);
    let set = |gauge: &metrics::Gauge, count| {
        gauge.set(level(usize::try_from(count).unwrap_or(usize::MAX)));
    };
    set(&gauges.keys, totals.keys);
    set(&gauges.keys_with_ttl, totals.expiring);
    set(&gauges.tombstones, totals.tombstones);
    set(&gauges.used_bytes, totals.used_bytes);
    set(&gauges.limit_bytes, totals.limit_bytes);
    set(&gauges.largest_value, totals.largest);
    set(&gauges.memory_entries, totals.memory.entries);
    set(&gauges.memory_tombstones, totals.memory.tombstones);
    set(&gauges.memory_holes, totals.memory.holes);
    set(&gauges.memory_tables, totals.memory.tables);
    set(&gauges.memory_ghost, totals.memory.ghost);
    set(&gauges.memory_garbage, totals.memory.garbage);
    gauges.evicted_bytes.absolute(totals.eviction.evicted_bytes);
    gauges.moved_bytes.absolute(totals.eviction.moved_bytes);
    gauges.evicted_persistent.absolute(totals.eviction.persistent);
    gauges.forced.absolute(totals.eviction.forced);
    gauges.cleaned.absolute(totals.eviction.cleaned);
    gauges.ghost_hits.absolute(totals.eviction.ghost_hits);
    gauges.reaped.absolute(totals.reaped);
    let lag = Duration::from_millis(totals.expiry_lag);
    gauges.expiry_lag.set(lag.as_secs_f64());
    let ahead = |index| store.lock_shard(index).clock_mut().ahead_millis(wall);
    let ahead = (0..store.shards()).map(ahead).max().unwrap_or(0);
    gauges.clock_drift.set(Duration::from_millis(ahead).as_secs_f64());
}
