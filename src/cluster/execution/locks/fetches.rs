//! The large fetches of transactions, from or to this node. Renewals are delayed behind their data,
//! so the leases of such a transaction begin only when the slowest transfer would have ended.

use std::collections::BTreeMap;
use std::sync::Mutex;

use chickadee_base::types::Instant;
use chickadee_peer::wire::transaction::TransactionId;
use chickadee_system::runtime::tasks::lock;

use super::table::LEASE_GAIN_MAX;
use crate::context::transfer_time;

/// The time by which the fetches of each transaction should have ended.
#[derive(Debug, Default)]
pub(crate) struct LargeFetches(Mutex<BTreeMap<TransactionId, Instant>>);

impl LargeFetches {
    /// Records a fetch of `bytes` bytes, unless it is small.
    pub(crate) fn note(&self, id: TransactionId, bytes: usize, now: Instant) {
        let time = transfer_time(bytes);
        if !time.is_zero() {
            let ends = &mut *lock(&self.0);
            let end = ends.entry(id).or_insert(now);
            *end = (now.max(*end) + time).min(now + LEASE_GAIN_MAX);
        }
    }

    /// Returns all ends, and forgets those that have passed.
    pub(crate) fn take_ends(&self, now: Instant) -> BTreeMap<TransactionId, Instant> {
        let ends = &mut *lock(&self.0);
        let all = ends.clone();
        ends.retain(|_, end| *end > now);
        all
    }
}
