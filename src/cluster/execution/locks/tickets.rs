//! The pending responses to requests that wait for a lock. The requesting node gets a *ticket*
//! number, with which it collects the response in a later call.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::Instant;
use chickadee_system::runtime::tasks::{BoxFuture, lock};

use crate::limits::TICKETS_MAX;

/// How long a ticket is kept after the last call that asked for it, in addition to the timeout of
/// that call.
const TICKET_GRACE: Duration = Duration::from_millis(750);

/// The responses that other nodes have yet to collect, by ticket number.
pub(crate) struct Tickets {
    next: AtomicU64,
    results: Mutex<BTreeMap<u64, Ticket>>,
}

struct Ticket {
    response: BoxFuture<'static, Bytes>,
    collected_at: Instant,
}

impl Tickets {
    /// Creates an empty set whose ticket numbers begin at `first`. The caller must choose `first`
    /// so that the numbers differ from those that the node issued before its last restart.
    pub(super) const fn starting_at(first: u64) -> Self {
        Self { next: AtomicU64::new(first), results: Mutex::new(BTreeMap::new()) }
    }

    /// Returns an unused ticket number, or `None` if too many tickets are outstanding.
    pub(crate) fn next_number(&self) -> Option<u64> {
        let is_full = lock(&self.results).len() >= TICKETS_MAX;
        (!is_full).then(|| self.next.fetch_add(1, Ordering::Relaxed))
    }

    /// Stores a pending response under a ticket number.
    pub(crate) fn insert(&self, number: u64, response: BoxFuture<'static, Bytes>, now: Instant) {
        lock(&self.results).insert(number, Ticket { response, collected_at: now });
    }

    /// Removes and returns the pending response of a ticket.
    pub(crate) fn remove(&self, number: u64) -> Option<BoxFuture<'static, Bytes>> {
        lock(&self.results).remove(&number).map(|ticket| ticket.response)
    }

    /// Drops the tickets that nobody collects. A request that still waits for its lock then stops
    /// waiting, and is not executed.
    pub(crate) fn expire(&self, now: Instant, call_timeout: Duration) {
        let grace = call_timeout + TICKET_GRACE;
        lock(&self.results).retain(|_, ticket| now.saturating_since(ticket.collected_at) < grace);
    }
}

impl std::fmt::Debug for Tickets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tickets").finish_non_exhaustive()
    }
}
