//! Finds the entries of the main queue that eviction has not examined for too long.
//!
//! The main queue advances only while it exceeds its share. If nothing enters it, keys that were
//! popular once would stay for ever. So its clock is recorded at regular *checkpoints*, and the
//! entries from before an old checkpoint are *overdue*. Time is measured in *turnovers*: in one, as
//! many bytes are evicted as the cache holds.
//!
//! A key that is no longer used thus goes after four to nine times the cache's size in new keys.

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, PoisonError};

use chickadee_base::types::queue_share::TURNOVERS_MAX;

const CHECKPOINTS_PER_TURNOVER: u64 = 8;

/// The checkpoints of a store's main queue.
#[derive(Debug, Default)]
pub(super) struct Aging {
    /// The bytes evicted since the last checkpoint.
    evicted: AtomicU64,
    checkpoints: Mutex<VecDeque<u64>>,
    overdue_below: AtomicU64,
}

impl Aging {
    pub(super) fn note_eviction(&self, bytes: u64) {
        self.evicted.fetch_add(bytes, Relaxed);
    }

    /// Records a checkpoint if one is due in a cache of `size` bytes. `next_ticket` must return a
    /// ticket above those of all present entries, and not above those of later ones.
    pub(super) fn advance(&self, size: u64, next_ticket: impl FnOnce() -> u64) {
        let restart = |evicted| (evicted > size / CHECKPOINTS_PER_TURNOVER).then_some(0);
        if self.evicted.fetch_update(Relaxed, Relaxed, restart).is_err() {
            return;
        }
        let mut checkpoints = self.checkpoints.lock().unwrap_or_else(PoisonError::into_inner);
        checkpoints.push_back(next_ticket());
        if checkpoints.len() as u64 > TURNOVERS_MAX * CHECKPOINTS_PER_TURNOVER
            && let Some(oldest) = checkpoints.pop_front()
        {
            self.overdue_below.store(oldest, Relaxed);
        }
    }

    pub(super) fn is_overdue(&self, ticket: u64) -> bool {
        ticket < self.overdue_below.load(Relaxed)
    }
}
