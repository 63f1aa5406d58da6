//! Ends the reservations that their coordinators no longer need.
//!
//! Almost all are released with their commands, within a few round trips. About any other, the
//! primary asks the coordinator. That covers a lost release, the keys that a claim has collected,
//! and a coordinator that has failed.
//!
//! # Decision: the primary asks, and the coordinator renews nothing
//!
//! A busy coordinator keeps the call open, so overload ends no reservation. A coordinator also
//! need not know which node has one after a failover. The price: a stale reservation delays its
//! keys for up to 200 ms.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId, Slot};
use chickadee_peer::wire::leg::ReservationId;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_system::runtime::tasks::{self, lock};

use super::SlotExecutor;
use crate::execution::locks::table::LEASE;

/// The age from which a primary asks about a reservation.
const REVIEW_AGE: Duration = Duration::from_millis(50);

/// A reservation in one slot, and the time at which it was last confirmed.
type Reviewed = (ReservationId, Slot, Instant);

impl SlotExecutor {
    /// Asks the coordinators about their old reservations. Called ten times a second.
    pub(crate) fn review_reservations(self: &Arc<Self>) {
        let now = self.context.clock.now();
        let mut old = BTreeMap::<NodeId, Vec<Reviewed>>::new();
        self.key_locks.table.each_slot(|slot, locks| {
            for (reserver, confirmed_at) in locks.reservations.reservers() {
                if now.saturating_since(confirmed_at) >= REVIEW_AGE {
                    let reviewed = (reserver.id, slot, confirmed_at);
                    old.entry(reserver.coordinator).or_default().push(reviewed);
                }
            }
        });
        for (coordinator, mut reviewed) in old {
            if lock(&self.key_locks.reviews).insert(coordinator) {
                reviewed.sort_unstable();
                let executor = Arc::clone(self);
                tasks::spawn("review reservations", async move {
                    executor.review(coordinator, &reviewed).await;
                    lock(&executor.key_locks.reviews).remove(&coordinator);
                });
            }
        }
    }

    async fn review(self: &Arc<Self>, coordinator: NodeId, reviewed: &[Reviewed]) {
        let mut ids: Vec<_> = reviewed.iter().map(|(id, ..)| *id).collect();
        ids.dedup();
        let open = self.open_at(coordinator, ids).await;
        let now = self.context.clock.now();
        for &(id, slot, confirmed_at) in reviewed {
            match &open {
                Some(open) if open.binary_search(&id).is_ok() => {
                    self.key_locks.with_locks(&mut self.context.store.lock(slot), slot, |locks| {
                        locks.reservations.confirm(id, now);
                    });
                }
                Some(_) => self.release_reservation(id, slot),
                None if now.saturating_since(confirmed_at) >= LEASE => {
                    self.context.metrics.transactions.leases_expired.increment(1);
                    self.release_reservation(id, slot);
                }
                None => {}
            }
        }
    }

    /// Returns those of the reservations that a node still needs; `None` if it does not answer.
    pub(crate) async fn open_at(
        &self,
        node: NodeId,
        ids: Vec<ReservationId>,
    ) -> Option<Vec<ReservationId>> {
        if node == self.context.options.me {
            return Some(self.key_locks.waves.open_among(ids));
        }
        let request = Request::Reservations(ids).encode();
        let answer = self.replica_reader.calls.call(node, &request, false, Duration::ZERO).await;
        match Response::decode(&answer.ok()?)? {
            Response::Reservations(open) => Some(open),
            _ => None,
        }
    }
}
