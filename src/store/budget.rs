//! The byte budget: one count of used bytes for the whole store, which all shards update without a
//! common lock.
//!
//! ```text
//!   0 ─────────── used ─────────── soft ──── limit
//!                                     reserve
//! ```
//!
//! Eviction begins at the *soft limit*, or lower if `Budget::margin` is set. From there on, every
//! write performs a few eviction steps. Meanwhile writes use the *reserve*, the space between the
//! soft limit and the limit. Only a write that does not fit below the limit waits for memory to be
//! freed. No shard has a share of its own: one hash tag or one value may take the whole budget.
//!
//! Memory is reserved before it is used, so that concurrent shards cannot exceed the limit
//! together. Far from the limit, a small write reserves only what it turns out to allocate.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::nominations::Nominations;
use super::order::Order;
use super::slabs::SlabPool;
use crate::limits::{STORE_PAGE_MAX, STORE_PAGE_MIN, STORE_SHARD_PAGES, TOMBSTONES_DIVISOR};

/// The reserve per shard, in quarters of a page. When eviction empties a page, it moves the
/// surviving entries to another page, which may have to be allocated before the old page is freed.
const RESERVE_QUARTERS: u64 = 5;
/// The reserve is at most 1/N of the limit.
const RESERVE_DIVISOR: u64 = 16;
/// The overdraft is 1/N of the limit.
const OVERDRAFT_DIVISOR: u64 = 8;

/// A store that may be unable to evict is far from its limit while 1/N of that is free.
const AMPLE_DIVISOR: u64 = 10;

/// The budget, shared by all shards.
#[derive(Debug)]
pub(super) struct Budget {
    limit: AtomicU64,
    soft: AtomicU64,
    /// The largest distance between `soft` and `limit`.
    reserve: u64,
    pool: Arc<SlabPool>,
    /// The *margin*: bytes by which eviction begins below `soft`. A primary's evictions also free
    /// memory at its replicas, so without a margin the fullest node would do all the evicting, and
    /// only its primary slots would lose keys. See [`super::balance`].
    margin: AtomicU64,
    order: Arc<Order>,
    pub(super) nominations: Arc<Nominations>,
    /// Bytes in use, plus bytes reserved for writes that are about to use them.
    used: AtomicU64,
    /// Bytes that writes need and are currently evicting for. They count as pressure, so that other
    /// writes evict for their own needs instead of using up the freed memory.
    claimed: AtomicU64,
    /// Bytes of tombstones.
    tombstones: AtomicU64,
    /// The lowest usage at which a write has asked for the overdraft since the store became full;
    /// `u64::MAX` if none has.
    overdrawn_from: AtomicU64,
}

fn soft_limit(limit: u64, reserve: u64) -> u64 {
    limit - reserve.min(limit / RESERVE_DIVISOR)
}

impl Budget {
    pub(super) fn new(limit: u64, shards: usize) -> Self {
        let share = limit / shards.max(1) as u64;
        let page_size = usize::try_from(share / STORE_SHARD_PAGES).unwrap_or(STORE_PAGE_MAX);
        let page_size = page_size.clamp(STORE_PAGE_MIN, STORE_PAGE_MAX).next_multiple_of(1024);
        let reserve = (shards * page_size) as u64 * RESERVE_QUARTERS / 4;
        Self {
            limit: AtomicU64::new(limit),
            soft: AtomicU64::new(soft_limit(limit, reserve)),
            reserve,
            margin: AtomicU64::new(0),
            pool: SlabPool::new(page_size).into(),
            order: Order::new(limit, shards, page_size).into(),
            nominations: Arc::default(),
            used: AtomicU64::new(0),
            claimed: AtomicU64::new(0),
            tombstones: AtomicU64::new(0),
            overdrawn_from: AtomicU64::new(u64::MAX),
        }
    }

    /// Returns the allocator that all shards share.
    pub(super) fn pool(&self) -> Arc<SlabPool> {
        Arc::clone(&self.pool)
    }

    pub(super) const fn order(&self) -> &Arc<Order> {
        &self.order
    }

    /// Returns the page size, which is the same in all shards.
    pub(super) fn page_size(&self) -> usize {
        self.pool.page_size()
    }

    pub(super) fn limit(&self) -> u64 {
        self.limit.load(Ordering::Relaxed)
    }

    /// Changes the limit. The page size stays the one that suited the first limit.
    pub(super) fn set_limit(&self, limit: u64) {
        self.enforce(limit);
        self.soft.store(soft_limit(limit, self.reserve), Ordering::Relaxed);
    }

    /// Sets the limit to one reserve above the usage, but within `limits`, and lets eviction free
    /// up to `step` bytes.
    pub(super) fn follow_usage(&self, step: u64, limits: RangeInclusive<u64>) {
        let (lowest, highest) = limits.into_inner();
        let used = self.used();
        let limit = (used + self.reserve).min(highest).max(lowest);
        let soft = used.min(limit).saturating_sub(step).max(soft_limit(lowest, self.reserve));
        self.enforce(limit);
        self.soft.store(soft, Ordering::Relaxed);
    }

    fn enforce(&self, limit: u64) {
        if self.limit.swap(limit, Ordering::Relaxed) != limit {
            self.end_overdraft();
            self.order.set_limit(limit);
            // The margin of a higher limit could exceed this one.
            self.set_margin(0);
        }
    }

    fn soft(&self) -> u64 {
        self.soft.load(Ordering::Relaxed)
    }

    // No other memory access is synchronized through these counters, so relaxed operations are
    // enough.

    pub(super) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns the used bytes without those of nominated entries.
    pub(super) fn staying(&self) -> u64 {
        self.used().saturating_sub(self.nominations.credit())
    }

    pub(super) fn add(&self, bytes: usize) {
        self.used.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn subtract(&self, bytes: usize) {
        self.used.fetch_sub(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn tombstones(&self) -> u64 {
        self.tombstones.load(Ordering::Relaxed)
    }

    /// Returns the tombstones' share of the budget, in bytes.
    pub(super) fn tombstones_max(&self) -> u64 {
        self.limit() / TOMBSTONES_DIVISOR
    }

    /// Records that the size of a shard's tombstones changed from `before` to `after` bytes.
    pub(super) fn note_tombstones(&self, before: usize, after: usize) {
        if after > before {
            self.tombstones.fetch_add((after - before) as u64, Ordering::Relaxed);
        } else if after < before {
            self.tombstones.fetch_sub((before - after) as u64, Ordering::Relaxed);
        }
    }

    /// Reserves `bytes` if they fit below the limit.
    pub(super) fn reserve(&self, bytes: usize) -> bool {
        let limit = self.limit().saturating_add(self.nominations.credit());
        let fits = |used: u64| used.checked_add(bytes as u64).filter(|sum| *sum <= limit);
        self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_ok()
    }

    /// Returns the usage in bytes above which entries of primary slots are evicted: the soft limit
    /// minus the margin.
    fn threshold(&self) -> u64 {
        self.soft().saturating_sub(self.margin.load(Ordering::Relaxed))
    }

    pub(super) fn set_margin(&self, bytes: u64) {
        self.margin.store(bytes, Ordering::Relaxed);
    }

    /// Returns whether `bytes` more fit below the limit.
    pub(super) fn fits(&self, bytes: usize) -> bool {
        self.staying().saturating_add(bytes as u64) <= self.limit()
    }

    /// Returns whether a small write of `bytes` leaves ample room for those of other threads.
    pub(super) fn fits_amply(&self, bytes: usize, can_evict: bool) -> bool {
        let limit = self.limit();
        let end =
            if can_evict { limit.midpoint(self.soft()) } else { limit - limit / AMPLE_DIVISOR };
        self.is_small(bytes) && self.used() + bytes as u64 <= end
    }

    /// Returns whether `bytes` more fit into the overdraft. A store that replicated writes or a
    /// lowered limit have left above its limit gets the overdraft on top of that usage.
    pub(super) fn fits_overdraft(&self, bytes: usize) -> bool {
        let used = self.staying();
        let lowest = self.overdrawn_from.fetch_min(used, Ordering::Relaxed).min(used);
        let base = lowest.max(self.limit());
        used.saturating_add(bytes as u64).saturating_sub(base) <= self.limit() / OVERDRAFT_DIVISOR
    }

    pub(super) fn end_overdraft(&self) {
        self.overdrawn_from.store(u64::MAX, Ordering::Relaxed);
    }

    /// Returns whether `bytes` more fit without eviction.
    pub(super) fn fits_soft(&self, bytes: usize) -> bool {
        self.staying().saturating_add(bytes as u64) <= self.threshold()
    }

    /// Returns whether `bytes` is at most two pages. That covers an ordinary write, even one that
    /// has to allocate a new page.
    pub(super) fn is_small(&self, bytes: usize) -> bool {
        bytes <= 2 * self.page_size()
    }

    /// Adds `bytes` to the amount by which the store must shrink, until the returned guard is
    /// dropped. Such bytes are *claimed*.
    pub(super) fn claim(&self, bytes: usize) -> Claim<'_> {
        self.claimed.fetch_add(bytes as u64, Ordering::Relaxed);
        Claim { budget: self, bytes: bytes as u64 }
    }

    /// Returns the bytes by which the store must shrink, including claimed bytes.
    pub(super) fn pressure(&self) -> u64 {
        (self.staying() + self.claimed.load(Ordering::Relaxed)).saturating_sub(self.threshold())
    }

    /// Returns the used bytes above the soft limit, ignoring claimed bytes and the margin.
    pub(super) fn excess(&self) -> u64 {
        self.staying().saturating_sub(self.soft())
    }
}

/// A guard that keeps a write's bytes in `Budget::claimed` while the write evicts to make room.
pub(super) struct Claim<'a> {
    budget: &'a Budget,
    bytes: u64,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.budget.claimed.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_writes_far_from_the_limit_need_no_reservation() {
        let budget = Budget::new(64 << 20, 16);
        let page = budget.page_size();
        let fits = |bytes| [true, false].map(|can_evict| budget.fits_amply(bytes, can_evict));
        assert_eq!([fits(page), fits(3 * page)], [[true; 2], [false; 2]]);
        budget.add(usize::try_from(budget.soft()).unwrap());
        assert_eq!(fits(page), [true, false], "a full cache stays at its soft limit");
        budget.add(10 * page);
        assert_eq!(fits(page), [false; 2]);
    }
}
