//! The primary's half of read leases. `replica_reads` has the replica's half.
//!
//! A lease is recorded first, and granted only when all earlier writes have reached the replica.
//! So a write can be missed only under the leases that were recorded before it. Its reply is *held*
//! until every copy has answered it, or those leases have ended. No lease is ever revoked.
//!
//! The primary grants a lease for the slots of which it is the preferred primary, that are not
//! dirty, and whose whole replica set is active and answers. It records the lease with a margin of
//! 25 ms.
//!
//! Whatever else shows a held write is delayed too: key events here, and the rest by `release`.
//!
//! | event | result |
//! |---|---|
//! | The replica is silent. | Writes wait for at most 325 ms, while its failure is being detected. |
//! | A handover is due. | The primary grants no further lease, and hands over when the last one has ended. |
//! | The replica receives a claim, finds a gap, lacks a base, or drops an entry for lack of memory. | It stops reading the slot, and its next request asks for a repair. |
//! | The replica is fenced, or follows another primary. | The lease does not apply. |
//!
//! # Decision: a read lease ends, and is never revoked
//!
//! A replica that misses a write usually cannot be told so. So the write outwaits the lease, which
//! is shorter than the detection of the failure. The price: ten calls a second between two nodes
//! while reads flow.
//!
//! *Rejected:* reads without a lease, which are too weak for a default. A version in every reply,
//! which each connection would have to keep for each slot.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId, Phase, Slot, SlotSet};
use chickadee_system::runtime::clock::{sleep_until, within};
use chickadee_system::runtime::tasks::lock;
use futures_util::future::join_all;

use super::Replication;

use crate::limits::{READ_LEASE, READ_LEASE_MARGIN};
use crate::peers::link::Link;
use crate::peers::link::quorum::AckCounter;
use crate::view::View;

/// The leases that this node has granted.
#[derive(Default)]
pub(super) struct GrantedLeases {
    /// The end of each slot's leases in microseconds of the monotonic clock, or 0 once it is known
    /// to have passed. Allocated with the first lease.
    slots: OnceLock<Box<[AtomicU64]>>,
    /// The end of each holder's last lease.
    holders: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Replication {
    /// Grants a read lease to the peer of `link`, and returns its slots.
    pub(crate) async fn grant_lease(&self, link: &Link) -> SlotSet {
        let view = self.context.view();
        let drops = link.drops();
        let mut slots = self.leasable_slots(&view, link);
        if slots.is_empty() {
            return slots;
        }
        self.record_lease(link.node, &slots);
        // A write that did not see the lease is queued by the time that it releases its lock.
        self.context.store.pass_locks();
        let is_drained = self.drains_within(link, drops, READ_LEASE).await;
        // Under another view, a handover may have begun before the lease was recorded.
        if !is_drained || !Arc::ptr_eq(&view, &self.context.view()) {
            return SlotSet::new();
        }
        slots.intersect_with(&self.roles.own_report().primary);
        slots.subtract(&link.dirty_slots().all());
        slots
    }

    /// Returns the slots that a replica may read. It omits those in which a lease would delay a
    /// handover, or make writes wait for a copy that they otherwise do not wait for.
    fn leasable_slots(&self, view: &View, link: &Link) -> SlotSet {
        let copies = view.table.facts.replicas;
        if self.context.options.acks.needed(copies) < copies
            || view.phase != Phase::Active
            || view.has_surplus_holders()
        {
            return SlotSet::new();
        }
        let mut slots = self.roles.own_report().primary;
        slots.intersect_with(view.placement.slots_of(link.node));
        slots.intersect_with(&self.roles.reports().last_in_sync(link.node));
        slots.subtract(&link.dirty_slots().all());
        for member in view.placement.members() {
            if !self.roles.is_serving(view, member.node) {
                slots.subtract(view.placement.slots_of(member.node));
            }
        }
        let me = view.placement.index_of(view.me);
        slots.iter().filter(|slot| view.placement.replicas(*slot).first() == me.as_ref()).collect()
    }

    fn record_lease(&self, holder: NodeId, slots: &SlotSet) {
        let mut holders = lock(&self.leases.holders);
        let now = self.context.clock.now();
        let end = now + READ_LEASE + READ_LEASE_MARGIN;
        holders.retain(|_, end| now < *end);
        holders.insert(holder, end);
        drop(holders);
        let end = u64::try_from(end.since_origin().as_micros()).unwrap_or(u64::MAX);
        let all =
            self.leases.slots.get_or_init(|| Slot::all().map(|_| AtomicU64::new(0)).collect());
        for slot in slots.iter() {
            all[slot.index()].fetch_max(end, Ordering::SeqCst);
        }
    }

    /// Returns the end of a lease, unless it has passed.
    #[inline]
    fn pending_end(&self, cell: &AtomicU64) -> Option<Instant> {
        let micros = Some(cell.load(Ordering::SeqCst)).filter(|micros| *micros != 0)?;
        let end = Instant::from_origin(Duration::from_micros(micros));
        if self.context.clock.now() < end {
            return Some(end);
        }
        // Later calls then need no clock.
        let _renewed = cell.compare_exchange(micros, 0, Ordering::SeqCst, Ordering::SeqCst);
        None
    }

    #[inline]
    fn lease_end(&self, slot: Slot) -> Option<Instant> {
        self.pending_end(self.leases.slots.get()?.get(slot.index())?)
    }

    /// Returns whether a replica may read a slot under a lease from this node.
    pub(crate) fn is_leased(&self, slot: Slot) -> bool {
        self.lease_end(slot).is_some()
    }

    /// Holds the reply to a write if its slot is leased, and returns whether it is. Called under
    /// the slot's shard lock.
    #[inline]
    pub(super) fn hold_for_leases(&self, view: &View, slot: Slot, acks: &Arc<AckCounter>) -> bool {
        let Some(end) = self.lease_end(slot) else { return false };
        let is_struck = view.replica_set(slot).any(|placed| !placed.holds(slot));
        acks.hold_until(self.context.clock.timer(end), is_struck);
        true
    }

    /// Waits until no replica can read a value that this node has replaced so far.
    pub(crate) async fn await_lease_holders(&self) {
        let clock = &*self.context.clock;
        let mut holders = lock(&self.leases.holders).clone();
        holders.retain(|_, end| clock.now() < *end);
        if holders.is_empty() {
            return;
        }
        self.context.store.pass_locks();
        let waits = holders.into_iter().map(|(node, end)| async move {
            if let Some(link) = self.links.link(node)
                && self.drains_within(&link, link.drops(), end.saturating_since(clock.now())).await
                && !self.has_leased_dirty_slot(&link)
            {
                return;
            }
            sleep_until(clock, end).await;
        });
        join_all(waits).await;
    }

    fn has_leased_dirty_slot(&self, link: &Link) -> bool {
        let view = self.context.view.load();
        let mut dirty = SlotSet::full();
        dirty.subtract(&view.roster.slots_of(link.node));
        dirty.union_with(&link.dirty_slots().lacking());
        dirty.intersect_with(view.placement.slots_of(link.node));
        dirty.iter().any(|slot| self.is_leased(slot))
    }

    /// Returns whether a peer answers all writes so far in time. `drops` is as for [`Link::drain`].
    async fn drains_within(&self, link: &Link, drops: u64, timeout: Duration) -> bool {
        within(timeout, link.drain(&link.ends(), drops)).await == Some(true)
    }
}
