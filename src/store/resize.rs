//! Changes the byte budget of a running store.
//!
//! A write that does not fit waits for eviction, so a much lower limit would make one write evict
//! the whole excess. Instead, the enforced limit follows the usage down to the *target*: it stays
//! one reserve above the usage, and the soft limit one step below. Eviction thus sets the pace, and
//! writes check the same two numbers as at any other time.

use std::sync::{MutexGuard, PoisonError};

use chickadee_base::types::ByteSize;

use super::Store;

/// A step is 1/N of the usage. A store that is a twentieth over its soft limit would drop copies.
const STEP_DIVISOR: u64 = 64;
/// The smallest step, in bytes. One write can evict this much without a noticeable delay.
const STEP_MIN: u64 = 256 << 10;
/// The largest step, in bytes. The replicas must be told of every evicted key.
const STEP_MAX: u64 = 8 << 20;

impl Store {
    /// Changes the byte budget at once. An excess is evicted by the next write, or by
    /// [`Store::relieve`].
    pub fn set_limit(&self, limit: ByteSize) {
        let mut target = self.lock_target();
        *target = limit.0;
        self.budget.set_limit(limit.0);
    }

    /// Changes the byte budget, gradually if that needs much eviction. Call it also after a change
    /// of the exemptions, which can make an old excess evictable.
    pub fn resize(&self, limit: ByteSize) {
        let mut target = self.lock_target();
        *target = limit.0;
        self.step_towards(limit.0, u64::MAX);
    }

    /// Takes the next step of [`Store::resize`], if any. Call it after each run of eviction.
    pub fn continue_resize(&self) {
        let target = self.lock_target();
        if self.limit() != *target {
            self.step_towards(*target, self.limit());
        }
    }

    /// Returns the byte budget that was last set. [`Store::limit`] may still be above it.
    pub fn target_limit(&self) -> u64 {
        *self.lock_target()
    }

    fn lock_target(&self) -> MutexGuard<'_, u64> {
        self.target_limit.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn step_towards(&self, target: u64, ceiling: u64) {
        let excess = self.budget.staying().saturating_sub(target);
        if excess.min(self.evictable_bytes()) <= STEP_MIN {
            self.budget.set_limit(target);
        } else {
            let step = (self.used() / STEP_DIVISOR).clamp(STEP_MIN, STEP_MAX);
            self.budget.follow_usage(step, target..=ceiling);
        }
        for index in 0..self.shards() {
            let mut shard = self.lock_shard(index);
            shard.cap_list_charge();
            shard.charge();
        }
    }
}
