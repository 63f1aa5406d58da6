//! Finishes the writes that a holder has missed, for example because its queue was full.
//!
//! A holder that does not answer, or refuses writes, is struck by the next round. Any other is
//! repaired first. It then gets a notice in place of each write, and its answer to that counts.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::SlotSet;
use chickadee_peer::wire::replication::ReplicationOp;
use futures_util::future::join_all;

use super::CopyTransfer;
use crate::peers::link::write_batch::WriteBatch;
use crate::peers::link::{Link, OutgoingWriteBatch};

/// The pause between two attempts, which also lets the writes of one outage gather.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

impl CopyTransfer {
    /// Never returns.
    pub(super) async fn finish_undelivered(&self) {
        loop {
            let mut links: Vec<_> = self.links.links().values().cloned().collect();
            links.retain(|link| !link.undelivered_slots().is_empty());
            if links.is_empty() {
                self.links.undelivered.notified().await;
                continue;
            }
            join_all(links.iter().map(|link| self.resume_writes(link))).await;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn resume_writes(&self, link: &Arc<Link>) {
        let view = self.context.view();
        let waiting = link.undelivered_slots();
        // A strike can pass a write on its way from a queue to this list.
        let mut struck = waiting.clone();
        struck.subtract(&view.roster.slots_of(link.node));
        self.notify_holder(link, &struck);
        if !self.links.is_answering(&view, link.node)
            || self.roles.reports().refuses_writes(link.node)
        {
            return self.roles.request_round();
        }
        let mut unsynced = waiting.clone();
        unsynced.subtract(&self.roles.reports().last_in_sync(link.node));
        self.notify_holder(link, &unsynced);
        let dirty = link.dirty_slots().dirty().intersection(&waiting);
        if let Err(error) = self.repair_with(link.node, &dirty).await {
            log::debug!(node = %link.node, %error, "repair for waiting writes was cut off");
        }
        let mut ready = waiting;
        let unrepaired = link.dirty_slots().all();
        ready.subtract(&unrepaired.intersection(&self.roles.own_report().primary));
        self.notify_holder(link, &ready);
    }

    /// Sends a notice for each waiting write in `slots`.
    fn notify_holder(&self, link: &Arc<Link>, slots: &SlotSet) {
        for (slot, acks) in link.take_undelivered(slots) {
            let shard = self.context.store.lock(slot);
            let header = shard.header(slot);
            if !header.copy.is_primary() {
                acks.disown();
            } else if self.context.view.load().roster.holds(link.node, slot) {
                acks.await_repair();
                let notice = WriteBatch::of_primary(slot, header, ReplicationOp::Primary);
                let outgoing = OutgoingWriteBatch { slot, write_batch: &notice, acks: Some(&acks) };
                self.replicator.replicate_to(link, outgoing);
            } else {
                acks.give_up_one();
            }
        }
    }
}
