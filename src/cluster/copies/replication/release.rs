//! Makes a reply wait until what it shows can be neither lost nor outdated.
//!
//! | the operation | waits for |
//! |---|---|
//! | has written | its holders, and the nodes whose clients cache keys |
//! | has only read | the last write to its slot, and this node's lease from a quorum |
//!
//! A write in flight could be lost in a failover, and the next read would then go back.

use std::sync::{Arc, Mutex, OnceLock, Weak};

use chickadee_base::types::Slot;
use chickadee_system::runtime::tasks::lock;

use super::Replication;
use crate::fault_injection::Rule;
use crate::peers::link::quorum::{AckCounter, PendingWrite};

/// The counter of each slot's last write, once this node has replicated one.
#[derive(Default)]
pub(super) struct LastWrites(OnceLock<Box<[Mutex<Weak<AckCounter>>]>>);

impl LastWrites {
    /// Records a write. Called under the slot's shard lock.
    #[inline]
    pub(super) fn set(&self, slot: Slot, acks: &Arc<AckCounter>) {
        let all = self.0.get_or_init(|| Slot::all().map(|_| Mutex::default()).collect());
        *lock(&all[slot.index()]) = Arc::downgrade(acks);
    }

    /// Returns the counter of a slot's last write, unless that is known to be complete.
    #[inline]
    fn in_flight(&self, slot: Slot) -> Option<Arc<AckCounter>> {
        let mut last = lock(&self.0.get()?[slot.index()]);
        let acks = last.upgrade().filter(|acks| !acks.is_confirmed());
        if acks.is_none() {
            *last = Weak::new();
        }
        acks.filter(|_| !Rule::HeldReads.is_broken())
    }
}

impl Replication {
    /// Returns the wait before a reply or a message that shows a slot's data may be sent. `own` is
    /// the write that it reports, whose verdict includes the earlier writes.
    #[inline]
    pub(crate) fn release(&self, slot: Slot, own: Option<PendingWrite>) -> Option<PendingWrite> {
        if own.is_some() {
            return own;
        }
        let write = self.last_writes.in_flight(slot).and_then(|acks| self.observe(slot, &acks));
        if self.roles.has_lease() {
            return write;
        }
        let lease = self.roles.lease_wait();
        Some(match write {
            Some(write) => write.and(lease),
            None => lease,
        })
    }

    /// Returns whether a read of the slot may have to wait for a write.
    #[inline]
    pub(crate) fn has_write_in_flight(&self, slot: Slot) -> bool {
        self.last_writes.in_flight(slot).is_some()
    }

    /// Returns the wait for the verdict of another operation's write; `None` if it has one.
    #[cold]
    pub(crate) fn await_last_write(&self, slot: Slot) -> Option<PendingWrite> {
        self.observe(slot, &self.last_writes.in_flight(slot)?)
    }

    #[cold]
    fn observe(&self, slot: Slot, acks: &Arc<AckCounter>) -> Option<PendingWrite> {
        let clock = &self.context.clock;
        let observer = acks.observer(clock.timer(clock.now()))?;
        self.context.view.load().links(slot).for_each(|link| link.hurry(slot));
        let wait = PendingWrite::of_read(observer, self.context.busy_timeout());
        Some(wait.with_lease(self.is_leased(slot)))
    }

    /// Extends the wait of a write until caching clients have been sent its invalidation.
    #[inline]
    pub(super) fn behind_invalidations(&self, write: Option<PendingWrite>) -> Option<PendingWrite> {
        match self.observers.events.gate() {
            Some(gate) => Some(PendingWrite::behind(write, gate, self.context.busy_timeout())),
            None => write,
        }
    }
}
