//! Frees memory across all shards, in the order that [`super::order`] determines.
//!
//! The caller holds no shard lock. A step locks one shard, passes over a few entries and unlocks. A
//! running command holds its shard's lock, so no step evicts from that shard meanwhile. The keys of
//! the command that needs the memory are *pinned* (exempt from this eviction) while it waits.
//! Eviction begins at the *soft limit*, somewhat below the memory budget.

use std::sync::TryLockError;

use super::evict::Step;
use super::exempt::Pins;
use super::nominations::NomineeBatch;
use super::order::{Scope, Skipped, Task};
use super::queue::Queue;
use super::removal::EvictionSink;
use super::{ShardGuard, Store};
use crate::limits::STORE_EVICT_STEPS;

/// A write performs one additional eviction step per this many bytes that it writes. A step frees
/// about this much or more.
const BYTES_PER_STEP: usize = 256;
/// A store drops entries of replica slots, without waiting for their primaries to evict them, when
/// it exceeds its soft limit by more than 1/N of the budget and has no entry of a primary slot to
/// evict.
const FAR_OVER_DIVISOR: u64 = 20;

/// A sequence of steps on behalf of one caller.
struct Pass<'a> {
    store: &'a Store,
    scope: Scope,
    pins: &'a Pins,
    sink: &'a mut dyn EvictionSink,
    skipped: Skipped,
}

impl<'a> Pass<'a> {
    const fn new(
        store: &'a Store,
        scope: Scope,
        pins: &'a Pins,
        sink: &'a mut dyn EvictionSink,
    ) -> Self {
        Self { store, scope, pins, sink, skipped: Skipped { ordered: 0, other: 0 } }
    }

    /// Takes steps until `is_done`. Returns `true` then, or `false` if the pass runs out of things
    /// to free while `is_done` is still false.
    fn run(mut self, mut is_done: impl FnMut() -> bool) -> bool {
        while !is_done() {
            let Some((shard, task)) = self.next() else { return false };
            self.step(shard, task);
        }
        true
    }

    /// Locks the shard for the next step. It prefers a shard with unfinished work, such as a
    /// half-emptied page. If other threads hold the locks of all such shards, it chooses new work
    /// instead of waiting: otherwise all threads would queue at the one shard whose page is being
    /// emptied.
    fn next(&self) -> Option<(ShardGuard<'a>, Task)> {
        let store = self.store;
        let order = self.store.budget.order();
        let started = order.started();
        let mut left = started;
        while left != 0 {
            if let Some(shard) = store.try_lock_shard(left.trailing_zeros() as usize) {
                return Some((shard, Task::Resume));
            }
            left &= left - 1;
        }
        let busy = (started != 0).then_some((started.trailing_zeros() as usize, Task::Resume));
        let nominations = &store.budget.nominations;
        let chosen = if store.evicts() {
            order.choose(self.scope, self.skipped, nominations)
        } else {
            order.choose_cleaning()
        };
        let (index, task) = chosen.or(busy)?;
        Some((store.lock_shard(index), task))
    }

    fn step(&mut self, mut shard: ShardGuard<'_>, task: Task) {
        let sink = &mut *self.sink;
        let mut step = Step::new(self.scope, self.pins);
        shard.step(task, &mut step, &mut |gone| sink.evicted(gone));
        sink.flush(&shard);
        self.skipped.ordered += step.tally.skipped.ordered;
        self.skipped.other += step.tally.skipped.other;
        if step.tally.evicted > 0 {
            self.skipped = Skipped::default();
        }
    }
}

impl Store {
    /// Locks a shard, unless another thread holds it.
    pub fn try_lock_shard(&self, index: usize) -> Option<ShardGuard<'_>> {
        match self.shards[index].try_lock() {
            Ok(shard) => Some(ShardGuard(shard)),
            Err(TryLockError::Poisoned(poisoned)) => Some(ShardGuard(poisoned.into_inner())),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Performs one write's share of the eviction steps that bring the store back to the soft
    /// limit, so that no single write pays for all of them. Call it before a write of `bytes` while
    /// there is [`Store::pressure`].
    pub fn evict_ahead(&self, bytes: usize, pins: &Pins, sink: &mut dyn EvictionSink) {
        let pages = self.pressure() / self.budget.page_size() as u64;
        let behind = usize::try_from(pages).unwrap_or(usize::MAX).clamp(1, STORE_EVICT_STEPS);
        self.relieve(behind + bytes / BYTES_PER_STEP, pins, sink);
    }

    /// Takes up to `steps` steps while there is [`Store::pressure`]. Returns whether more steps
    /// would help.
    pub fn relieve(&self, mut steps: usize, pins: &Pins, sink: &mut dyn EvictionSink) -> bool {
        let has_more = Pass::new(self, Scope::Primary, pins, sink).run(|| {
            let is_done = steps == 0 || self.pressure() == 0;
            steps = steps.saturating_sub(1);
            is_done
        });
        has_more && self.pressure() > 0
    }

    /// Frees memory until `need` bytes can be reserved for the operation whose keys are `pins`.
    /// Entries of replica slots are dropped only if the write would be refused otherwise.
    ///
    /// Returns `false` if the bytes cannot be freed. If that is known in advance, nothing is
    /// evicted.
    pub fn make_room(&self, need: usize, pins: &Pins, sink: &mut dyn EvictionSink) -> bool {
        let is_shard_full = pins.slot().is_some_and(|slot| self.lock(slot).is_full());
        if is_shard_full || !self.could_fit_beside(need, pins) {
            return false;
        }
        // Claiming the bytes in the budget makes other writers evict for themselves instead of
        // taking these bytes.
        let _claim = self.budget.claim(need);
        Pass::new(self, Scope::Primary, pins, sink).run(|| self.budget.fits_soft(need))
            || [Scope::Replicas, Scope::LastResort]
                .into_iter()
                .any(|scope| Pass::new(self, scope, pins, sink).run(|| self.budget.fits(need)))
    }

    /// Returns whether `need` bytes fit into the *overdraft*: memory beyond the limit, for the
    /// writes by which clients drain a full store.
    pub fn fits_overdraft(&self, need: usize) -> bool {
        self.budget.fits_overdraft(need)
    }

    /// Evicts entries of primary slots while the store is over its limit. Records from other nodes
    /// can push it over the limit.
    pub fn return_to_limit(&self, sink: &mut dyn EvictionSink) {
        Pass::new(self, Scope::Primary, &Pins::default(), sink).run(|| !self.is_over_limit());
    }

    /// Drops entries of replica slots while the store is far over its soft limit, unless it can
    /// nominate them, or evict entries of primary slots instead.
    pub fn shed_replicas(&self, pins: &Pins, sink: &mut dyn EvictionSink) {
        let survey = self.budget.order().survey();
        let can_nominate = self.budget.nominations.have_capacity(survey.weight(Queue::Replica));
        if !can_nominate && !survey.has_primary_victims() {
            Pass::new(self, Scope::Replicas, pins, sink).run(|| !self.is_far_over());
        }
    }

    /// Lets eviction nominate entries of replica slots. Call it again after the limit has changed.
    pub fn enable_nominations(&self) {
        self.budget.nominations.enable(self.limit());
    }

    /// Returns the entries that were nominated since the last call.
    pub fn take_nominees(&self) -> Option<NomineeBatch> {
        self.budget.nominations.take()
    }

    /// Returns whether so many nominees await their answers that incoming records should wait.
    pub fn awaits_primaries(&self) -> bool {
        self.budget.nominations.credit() > self.limit() / FAR_OVER_DIVISOR
    }

    /// Returns whether the used bytes exceed the budget.
    pub fn is_over_limit(&self) -> bool {
        !self.budget.fits(0)
    }

    /// Returns whether the store is so far over its soft limit that it drops entries of replica
    /// slots.
    pub fn is_far_over(&self) -> bool {
        self.excess() > self.limit() / FAR_OVER_DIVISOR
    }

    /// Returns whether at least one entry is evictable. It takes no lock.
    pub fn has_victims(&self) -> bool {
        self.evictable_bytes() > 0
    }

    pub(super) fn evictable_bytes(&self) -> u64 {
        if self.evicts() { self.budget.order().survey().evictable() } else { 0 }
    }

    /// Estimates whether `need` more bytes would fit in the budget after all possible evictions. A
    /// small write is always assumed to fit. It takes no lock.
    pub fn could_fit(&self, need: usize) -> bool {
        self.budget.is_small(need) || self.would_fit(need as u64)
    }

    fn could_fit_beside(&self, need: usize, pins: &Pins) -> bool {
        self.budget.is_small(need) || self.would_fit(need as u64 + self.pinned_bytes(pins))
    }

    fn would_fit(&self, bytes: u64) -> bool {
        let survey = self.budget.order().survey();
        let kept = if self.evicts() { 0 } else { survey.evictable() };
        let reclaimable = survey.reclaimable.saturating_sub(kept);
        self.budget.used().saturating_sub(reclaimable).saturating_add(bytes) <= self.limit()
    }

    /// Returns the bytes of the pinned entries that are in evictable queues. The estimate of
    /// reclaimable bytes includes them, although they will not be evicted.
    fn pinned_bytes(&self, pins: &Pins) -> u64 {
        let Some(slot) = pins.slot().filter(|_| self.evicts()) else { return 0 };
        let shard = self.lock(slot);
        let mut bytes = 0;
        for hash in pins.hashes() {
            shard.each_of_hash(slot, *hash, |entry| {
                let handle = shard.table(slot).find(&shard.log, *hash, entry.key());
                if handle.is_some_and(|it| Queue::EVICTABLE.contains(&shard.log.queue_of(it))) {
                    bytes += entry.charged() as u64;
                }
            });
        }
        bytes
    }
}
