//! Failover from the perspective of a write, which waits until its slot has a primary again. The
//! module `ownership::plan` decides which node becomes the primary.
//!
//! 1. The coordinator suspects the primary, or gets no answer from it. If the write was certainly
//!    not executed, or is harmless to repeat, it goes to the next member of the replica set, with a
//!    request for a failover. Any other write first needs a `transaction::inquiry`.
//! 2. That replica marks the primary as unresponsive, so the replica's next round pings the
//!    primary.
//! 3. The replica waits for the result. Either the replica becomes the primary, or the existing
//!    primary is healthy and the coordinator is told to use that node. The wait also ends if the
//!    replica is out of sync, or after a timeout.
//!
//! If the primary answers that it is too busy for the write, the coordinator requests no failover.

use std::time::Duration;

use chickadee_base::types::{NodeId, Slot};
use chickadee_system::runtime::clock::within;

use super::Roles;
use crate::limits::FAILOVER_TIMEOUT;

impl Roles {
    /// Waits until this node is the slot's primary or clearly will not be, for at most `timeout`.
    pub(crate) async fn failover(&self, slot: Slot, timeout: Duration) {
        let mut rounds = self.completed_rounds();
        let Some(primary) = self.primary_of(slot).filter(|node| *node != self.context.options.me)
        else {
            return;
        };
        if let Some(link) = self.links.link(primary) {
            self.note_unresponsive(&link);
        }
        let decided = async {
            while !self.is_failover_decided(slot, primary) && rounds.changed().await.is_ok() {}
        };
        // The caller reads the result from the slot's header.
        let _decided_or_late = within(timeout.min(FAILOVER_TIMEOUT), decided).await;
    }

    /// Returns whether the wait is over: this node is the primary, is out of sync or is fenced, or
    /// `primary` answers again.
    fn is_failover_decided(&self, slot: Slot, primary: NodeId) -> bool {
        let is_fenced = self.fenced().is_some();
        let shard = self.context.store.lock(slot);
        let copy = &shard.header(slot).copy;
        copy.is_primary()
            || !copy.is_in_sync()
            || is_fenced
            || self.links.link(primary).is_none_or(|link| !link.health.is_unresponsive())
    }
}
