//! Periodic maintenance of the store: removes expired entries and old tombstones, and updates the
//! gauges that are derived from slot headers.
//!
//! # Tombstones
//!
//! Each node retires its tombstones by itself, which raises the eviction watermark
//! (`store::tombstones`).
//!
//! | situation | a tombstone is retired |
//! |---|---|
//! | All replicas are present and have missed nothing. | after ten seconds |
//! | A replica is away or behind. | after `cluster.tombstone_grace` |
//! | Tombstones exceed 2 % of the memory budget. | by later deletions in its store shard, oldest first |
//!
//! The watermark is part of the snapshot, and keeps the key from returning. A late duplicate of the
//! write is ignored, as is a record of it that the primary fetches, and any other copy of the value
//! is dropped by the next sync or repair. The tombstone of an intent table stays for at least a
//! minute.
//!
//! An expired value leaves a tombstone if a replica may have an older value. To avoid that, the
//! primary waits up to 250 ms for its writes to arrive before it removes expired values. A hash
//! whose last field has expired is deleted like any key, but leaves no tombstone in a cluster of
//! one member.

mod field_expiry;

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::hlc;
use chickadee_base::types::WallMillis;
use chickadee_store::Remains;
use chickadee_system::runtime::beat;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::Stop;

use crate::context::NodeContext;
use crate::copies::replication::Replication;
use crate::events::observers::Observers;
use crate::execution::executor::SlotExecutor;
use crate::execution::primary::Evictor;
use crate::execution::transaction::Transactor;
use crate::failover::ownership::Ownership;
use crate::failover::roles::Roles;
use crate::limits::{TOMBSTONE_AGE_MIN, TOMBSTONE_SETTLED};
use crate::status::StatusReporter;
use crate::status::gauges::update_store_gauges;

/// The interval between two sweeps for expired entries.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// How long a sweep waits for earlier writes to reach the replicas.
const SWEEP_REPLICATION_TIMEOUT: Duration = Duration::from_millis(250);
/// The maximum number of entries that one sweep examines in one shard.
const SWEEP_STEP: usize = 512;
/// The number of entries that a sweep examines between two checks of whether the log of keyspace
/// events is full.
const SWEEP_STEP_WITH_EVENTS: usize = 32;
/// The number of sweeps between two runs of the less frequent tasks.
const SLOW_TASKS_EVERY: u32 = 10;
/// The number of sweeps between two checks of whether a shard's data has shrunk enough for a
/// compaction.
const SIZE_REVIEW_EVERY: u32 = 50;
/// The maximum number of steps that compact the sparse pages of one shard between two sweeps.
const TIDY_STEPS_MAX: usize = 32;
/// The maximum number of steps in which one call of `reap_tombstones` removes the old tombstones of
/// a shard.
const REAP_STEPS_MAX: usize = 8;

/// Runs the periodic work on the store.
pub(crate) struct Maintenance {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) observers: Arc<Observers>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) evictor: Arc<Evictor>,
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) executor: Arc<SlotExecutor>,
    pub(crate) transactor: Arc<Transactor>,
    pub(crate) status: Arc<StatusReporter>,
}

/// Runs the maintenance loop until the task group stops.
pub(crate) async fn run(maintenance: Arc<Maintenance>, mut stop: Stop) {
    let mut sweeps = 0u32;
    let mut shown = None;
    let mut walk = (0, 0);
    while stop.sleep(beat::pause(SWEEP_INTERVAL)).await {
        if maintenance.ownership.clocks.is_set() {
            maintenance.sweep().await;
        }
        maintenance.observers.events.stop_if_idle(maintenance.context.clock.now());
        maintenance.compact_store(sweeps.is_multiple_of(SIZE_REVIEW_EVERY)).await;
        maintenance.evictor.maintain().await;
        maintenance.context.store.release_memory();
        maintenance.status.update_slot_gauges(&mut shown);
        sweeps = sweeps.wrapping_add(1);
        maintenance.executor.review_reservations();
        maintenance.transactor.maintain_transactions(sweeps.is_multiple_of(SLOW_TASKS_EVERY));
        if sweeps.is_multiple_of(SLOW_TASKS_EVERY) {
            maintenance.reap_tombstones().await;
            maintenance.remove_expired_fields(&mut walk).await;
            maintenance.replication.expire_receipts();
            maintenance.replication.retained.expire();
            maintenance.observers.events.count_withheld_events(&maintenance.context.metrics);
            let view = maintenance.context.view();
            maintenance.roles.stats.prune(&view);
            update_store_gauges(
                &maintenance.context.store,
                &maintenance.context.clock,
                &maintenance.context.metrics,
                &maintenance.observers.channels,
            );
        }
    }
}

impl Maintenance {
    /// Compacts the pages that removals left sparse. Holds each shard lock only briefly.
    async fn compact_store(&self, reviews_sizes: bool) {
        for index in 0..self.context.store.shards() {
            if reviews_sizes {
                self.context.store.lock_shard(index).review_size();
            }
            for _ in 0..TIDY_STEPS_MAX {
                if !self.context.store.lock_shard(index).tidy() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
    }

    /// Removes expired entries. If a replica may still have an older value of the key, a tombstone
    /// is left, because a repair would otherwise bring that value back. A value can expire before
    /// it has been replicated, so the sweep first waits for the writes in flight, and leaves
    /// tombstones unless they all arrive.
    async fn sweep(&self) {
        let now = self.context.clock.wall();
        // The wait for writes in flight visits every member. It is skipped if no shard is due for a
        // sweep and nobody reads keyspace events. It is also skipped if a replica may already lack
        // writes. Without the wait, removals leave tombstones.
        let is_due = |index| self.context.store.lock_shard(index).is_sweep_due(now);
        let is_replicated = !self.replication.is_incomplete()
            && (self.observers.events.are_wanted() || (0..self.context.store.shards()).any(is_due))
            && within(SWEEP_REPLICATION_TIMEOUT, self.replication.has_all_arrived()).await
                == Some(true);
        let remains = if is_replicated { Remains::Nothing } else { Remains::Tombstone };
        // Start at a different shard each time. A sweep stops removing entries when the log of
        // keyspace events is full, and the shards that it then omits must not always be the same.
        let shards = self.context.store.shards();
        let rotation = u128::from(now.0) / SWEEP_INTERVAL.as_millis();
        let first = usize::try_from(rotation % shards as u128).unwrap_or(0);
        for index in (first..shards).chain(0..first) {
            // Free flushed entries in small steps, releasing the lock in between.
            while self.context.store.lock_shard(index).free_garbage() {
                tokio::task::yield_now().await;
            }
            let expired = self.sweep_shard(index, now, remains);
            if expired > 0 {
                self.context.metrics.store.expired.increment(expired);
                tokio::task::yield_now().await;
            }
        }
    }

    /// Removes a bounded number of expired entries from a shard, and returns their count.
    fn sweep_shard(&self, index: usize, now: WallMillis, remains: Remains) -> u64 {
        if self.observers.expiry_pauses.is_paused() {
            return 0;
        }
        let mut shard = self.context.store.lock_shard(index);
        self.observers.removals.add_expired(shard.take_replaced_expired());
        let mut expired = 0;
        let has_readers = self.observers.events.are_wanted();
        shard.sweep_promptly(has_readers);
        // While slow readers keep the event log full, removals are left to a later sweep. The
        // exception is memory pressure: keeping expired entries must not cause the eviction of live
        // ones.
        let waits =
            has_readers && (!self.context.store.evicts() || self.context.store.pressure() == 0);
        let step = if waits { SWEEP_STEP_WITH_EVENTS } else { SWEEP_STEP };
        let moment = self.context.clock.now();
        for _ in (0..SWEEP_STEP / step)
            .take_while(|_| !waits || self.observers.events.has_capacity(moment))
        {
            shard.sweep(now, step, &mut |gone| {
                expired += 1;
                if gone.header.copy.is_primary() {
                    self.observers.events.note_expired(
                        gone.slot,
                        gone.key,
                        gone.expires_at.unwrap_or(now),
                    );
                    self.observers.removals.add_expired(1);
                    self.observers.waits.key_removed(gone.key);
                }
                remains
            });
        }
        // The sweep may have left tombstones.
        (0..expired).take_while(|_| shard.trim_tombstones() > 0).for_each(drop);
        expired
    }

    /// Removes old tombstones: after `TOMBSTONE_SETTLED` if every replica is reachable, in sync and
    /// has missed no writes, and otherwise after `tombstone_grace`.
    ///
    /// A replica that was unreachable may then still have the deleted entry. Its sync or repair
    /// drops the entry, because this node's copy lacks it and the eviction watermark covers it.
    async fn reap_tombstones(&self) {
        let store = &self.context.store;
        let wall = self.context.clock.wall();
        let older_than = |age: Duration| {
            let age = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            hlc::reading_at(WallMillis(wall.0.saturating_sub(age)))
        };
        let is_incomplete = !self.replication.is_fully_replicated();
        self.replication.set_incomplete(is_incomplete);
        let grace = self.context.view.load().table.facts.tombstone_grace;
        let settled = older_than(if is_incomplete { grace } else { TOMBSTONE_SETTLED });
        let outdated = older_than(if is_incomplete { grace } else { TOMBSTONE_AGE_MIN });
        for index in 0..store.shards() {
            let reap = || {
                let mut shard = store.lock_shard(index);
                shard.trim_tombstones()
                    + shard.retire_tombstones(settled, SWEEP_STEP)
                    + shard.reap_tombstones(outdated, SWEEP_STEP, is_incomplete)
            };
            for _ in 0..REAP_STEPS_MAX {
                if reap() == 0 {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::{BodyRef, NodeId, Phase, RecordRef, Term, Version};
    use chickadee_peer::memory::MemoryNetwork;
    use chickadee_peer::wire::replication::{Item, ReplicationOp};
    use chickadee_store::SlotCopy;

    use super::*;
    use crate::peers::link::write_batch::WriteBatch;
    use crate::peers::link::{Link, OutgoingWriteBatch};
    use crate::tests::{handle_beside, node, table};

    /// Expires a value whose record is queued for the replica; `fate` decides the outcome of its
    /// delivery. Returns the numbers of values and tombstones that remain.
    async fn left_after(fate: impl Fn(&Link, usize)) -> (u32, u32) {
        let members = || table(&[(0, Phase::Active), (1, Phase::Active)]);
        let state = node(members());
        let slot = chickadee_base::ring::slot_of(b"k");
        state.publish(members());
        state.replication.set_incomplete(false);
        let version = Version { clock: 1, ..Version::ZERO };
        let body = BodyRef::String(b"v");
        let expires_at = Some(WallMillis(state.wall().0 - 1));
        let record = RecordRef { key: b"\0k", version, expires_at, body, is_plain: false };
        state.context.store.lock(slot).header_mut(slot).copy = SlotCopy::PRIMARY;
        state.context.store.lock(slot).merge(slot, record);
        state.roles.reports().changed();
        let item = Item { slot, term: Term::default(), op: ReplicationOp::Record(record) };
        let link = state.links.link(NodeId(1)).unwrap();
        let queue = link.push(OutgoingWriteBatch::unawaited(slot, &WriteBatch::of(&item))).unwrap();
        fate(&link, queue);
        handle_beside(Arc::clone(&state), &MemoryNetwork::new()).services.maintenance.sweep().await;
        let shard = state.context.store.lock(slot);
        (shard.header(slot).keys(), shard.header(slot).tombstones())
    }

    #[tokio::test(start_paused = true)]
    async fn a_settled_tombstone_stays_only_for_an_intent_table_or_while_a_node_is_away() {
        let members = [(0, Phase::Active), (1, Phase::Paused)];
        for (members, is_kept) in [(&members[..1], false), (&members[..], true)] {
            let state = node(table(members));
            let slot = chickadee_base::ring::slot_of(b"k");
            let keys = [&b"\0k"[..], &chickadee_base::types::intent_table_key(slot)];
            let clock = hlc::reading_at(WallMillis(state.wall().0 - 11_000));
            for key in keys {
                let version = Version { clock, ..Version::ZERO };
                let record = RecordRef {
                    key,
                    version,
                    expires_at: None,
                    body: BodyRef::Tombstone,
                    is_plain: false,
                };
                state.context.store.lock(slot).merge(slot, record);
            }
            let handle = handle_beside(Arc::clone(&state), &MemoryNetwork::new());
            handle.services.maintenance.reap_tombstones().await;
            let shard = state.context.store.lock(slot);
            assert_eq!(keys.map(|key| shard.find(slot, key).is_some()), [is_kept, true]);
            assert_eq!(shard.header(slot).forgotten, if is_kept { 0 } else { clock });
        }
    }

    /// Without the tombstone, a stalled replica that missed a short-lived value would still have
    /// the key's previous value, and a repair would bring that one back.
    #[tokio::test(start_paused = true)]
    async fn an_expired_value_leaves_a_tombstone_unless_it_was_replicated() {
        let ends = |outcomes| {
            move |link: &Link, queue| {
                link.end(&link.take(queue).unwrap(), outcomes);
            }
        };
        assert_eq!(left_after(ends(Some(&[]))).await, (0, 0), "it has arrived");
        assert_eq!(left_after(|_, _| {}).await, (0, 1), "it is on its way");
        assert_eq!(left_after(ends(None)).await, (0, 1), "it was given up");
    }
}
