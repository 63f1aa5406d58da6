//! The entries of replica slots that this node asks their primaries to evict.
//!
//! A replica must not drop an entry that its primary keeps, and does not know which entries are in
//! use. So eviction *nominates* the oldest ones, and moves them to the end of their queue. Until
//! the primaries have answered, the nominees' bytes are *credit*: they count as free, so that no
//! write waits for an answer, and nothing else is evicted in their place.

use std::mem;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, PoisonError};

use chickadee_base::types::eviction::Nominee;

/// The credit is at most 1/N of the budget, or `CREDIT_MAX_FLOOR` if that is more.
const CREDIT_DIVISOR: u64 = 8;
/// The bytes that a few primaries may have in flight to a replica, however small its budget.
const CREDIT_MAX_FLOOR: u64 = 8 << 20;
/// The maximum number of nominees that wait to be sent.
const PENDING_MAX: usize = 64 * 1024;
/// The denominator of `Nominations::primary_share`.
pub(super) const SHARE_UNIT: u64 = 1024;

/// The nominations of a store.
#[derive(Debug, Default)]
pub(super) struct Nominations {
    credit: AtomicU64,
    /// The bound of `credit`; 0 until nominations are enabled.
    credit_max: AtomicU64,
    /// The bytes of primary slots for each `SHARE_UNIT` bytes of replica slots, below which
    /// eviction nominates instead of evicting from primary slots.
    primary_share: AtomicU64,
    has_pending: AtomicBool,
    pending: Mutex<PendingNominees>,
}

#[derive(Debug, Default)]
struct PendingNominees {
    nominees: Vec<Nominee>,
    credit: u64,
}

/// Nominees on their way to the primaries. Dropping the batch ends their credit.
#[derive(Debug)]
pub struct NomineeBatch {
    /// The entries to evict.
    pub nominees: Vec<Nominee>,
    credit: u64,
    nominations: Arc<Nominations>,
}

impl Drop for NomineeBatch {
    fn drop(&mut self) {
        self.nominations.credit.fetch_sub(self.credit, Relaxed);
    }
}

impl Nominations {
    /// Enables nominations for a budget of `limit` bytes.
    pub(super) fn enable(&self, limit: u64) {
        let bound = (limit / CREDIT_DIVISOR).max(CREDIT_MAX_FLOOR);
        self.credit_max.store(bound, Relaxed);
    }

    pub(super) fn set_primary_share(&self, share: u64) {
        self.primary_share.store(share, Relaxed);
    }

    pub(super) fn credit(&self) -> u64 {
        self.credit.load(Relaxed)
    }

    /// Returns whether more entries may be nominated from a replica queue of this weight. The
    /// credit stays below half of it, so that no entry is nominated again before it was judged.
    pub(super) fn have_capacity(&self, replica_weight: u64) -> bool {
        self.credit() < self.credit_max.load(Relaxed).min(replica_weight / 2)
    }

    /// Returns whether the primary slots have given up more than their part of the memory.
    pub(super) fn are_due(&self, primary_weight: u64, replica_weight: u64) -> bool {
        let staying = replica_weight.saturating_sub(self.credit());
        primary_weight < (staying / SHARE_UNIT).saturating_mul(self.primary_share.load(Relaxed))
    }

    /// Adds a nominee that still takes `bytes` bytes.
    pub(super) fn add(&self, nominee: Nominee, bytes: usize) {
        if self.credit_max.load(Relaxed) == 0 {
            return;
        }
        let credit = bytes as u64;
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        // A nominee that is not sent has the effect of one that the primary keeps.
        if pending.nominees.len() < PENDING_MAX {
            pending.nominees.push(nominee);
        }
        pending.credit += credit;
        self.credit.fetch_add(credit, Relaxed);
        self.has_pending.store(true, Relaxed);
    }

    pub(super) fn take(self: &Arc<Self>) -> Option<NomineeBatch> {
        if !self.has_pending.load(Relaxed) {
            return None;
        }
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        self.has_pending.store(false, Relaxed);
        let PendingNominees { nominees, credit } = mem::take(&mut *pending);
        Some(NomineeBatch { nominees, credit, nominations: Arc::clone(self) })
    }
}
