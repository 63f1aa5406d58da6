//! Tells a coordinator whether its unanswered write has run, and makes that answer final.

use bytes::Bytes;
use chickadee_base::types::{Key, Slot};
use chickadee_peer::wire::transaction::{Inquiry, SlotResponse};
use chickadee_store::Shard;
use chickadee_system::config::AcksShortfall;

use super::SlotExecutor;
use crate::execution::locks::table::{has_intent, lock_hash};
use crate::fault_injection::Rule;
use crate::peers::link::ToDrive;
use crate::peers::link::quorum::PendingWrite;

impl SlotExecutor {
    /// Answers an inquiry at the slot's primary. The response is valid once the replicas have
    /// acknowledged the returned write, which shows that they have the slot's earlier writes, and
    /// that this node still has its role.
    pub(super) fn answer_inquiry(
        &self,
        shard: &mut Shard,
        slot: Slot,
        Inquiry { id, age, keys }: &Inquiry,
        to_drive: &mut ToDrive,
    ) -> Result<(SlotResponse, Option<PendingWrite>), SlotResponse> {
        let now = self.context.clock.now();
        let is_cancelled = Rule::LateCalls.is_broken() || shard.receipts.cancel(id.call, now);
        let reply = shard.receipts.find(*id).map(Bytes::copy_from_slice);
        let mut since = shard.receipts.continuous_since(slot);
        if reply.is_none() {
            since = since.max(shard.receipts.complete_since());
        }
        let horizon = now.saturating_since(since);
        if horizon <= *age || !is_cancelled {
            return Err(SlotResponse::Lost);
        }
        let view = self.context.view.load();
        let may_lack_copies = self.context.options.acks_shortfall == AcksShortfall::Error
            && view.links(slot).any(|link| link.dirty_slots().contains(slot));
        if reply.is_some() && may_lack_copies {
            return Err(SlotResponse::Busy);
        }

        // An intent names the version of its key, which must therefore stay.
        let is_free = |key: &&Key| {
            let hash = std::iter::once(lock_hash(&self.context.store, key.name()));
            !has_intent(&self.context.store, shard, slot, hash)
        };
        let overrules = reply.is_none() && !Rule::LostWritesStayLost.is_broken();
        let keys: Vec<&Key> = keys.iter().filter(|_| overrules).filter(is_free).collect();
        let mut keyspace =
            self.keyspace_for_write_batch(&view, shard, slot, self.context.wall(), 0);
        for key in keys {
            keyspace.overrule_earlier_terms(key.stored());
        }
        keyspace.add_cancellation(id.call);
        let write_batch = keyspace.end();
        let awaited =
            write_batch.and_then(|it| self.replication.queue_write(&view, slot, &it, to_drive));
        Ok((SlotResponse::Receipt { reply, horizon }, awaited))
    }
}
