//! Stores and replicates receipts, and records when a copy may have writes without their receipts.

use chickadee_base::config::AcksShortfall;
use chickadee_base::metrics::level;
use chickadee_base::types::{Receipt, Slot};
use chickadee_peer::wire::replication::{Item, ReplicationOp};
use chickadee_store::Shard;

use super::Replication;
use crate::context::NodeContext;
use crate::fault_injection::Rule;
use crate::limits::{
    RECEIPT_LOG_MAX, RECEIPT_REPLY_MAX, RECEIPTS_DIVISOR, REPLICATION_BATCH_MAX,
    REPLICATION_QUEUE_MAX,
};
use crate::link::ToDrive;
use crate::link::group::Group;
use crate::link::quorum::PendingWrite;
use crate::view::View;

/// The size up to which a reply is kept however long the replication queues are.
const SMALL_REPLY_MAX: usize = 256;

/// Records that a copy has just changed other than by the next write of its primary. It cannot tell
/// any more whether a write that was sent before now has run.
#[cold]
pub(crate) fn note_discontinuity(context: &NodeContext, shard: &mut Shard, slot: Slot) {
    if !Rule::ReceiptsAreComplete.is_broken() {
        shard.receipts.note_discontinuity(Some(slot), context.clock.now());
    }
}

impl Replication {
    /// Stores the receipt of an operation that this node has run, and returns the item for the
    /// replicas. The reply is left out if it is too large, or could overflow a queue.
    #[inline]
    pub(crate) fn issue_receipt<'r>(
        &self,
        view: &View,
        shard: &mut Shard,
        slot: Slot,
        mut receipt: Receipt<'r>,
    ) -> Receipt<'r> {
        let is_congested =
            || view.links(slot).any(|link| link.queued_bytes() > REPLICATION_QUEUE_MAX / 2);
        let length = receipt.reply.len();
        if length > SMALL_REPLY_MAX && (length > RECEIPT_REPLY_MAX || is_congested()) {
            receipt.reply = &[];
        }
        self.store_receipt(shard, receipt);
        receipt
    }

    /// Issues and replicates the receipt of an operation that wrote nothing. Returns the
    /// acknowledgements to wait for, which also cover the slot's earlier writes.
    #[cold]
    pub(crate) fn queue_receipt(
        &self,
        shard: &mut Shard,
        slot: Slot,
        mut receipt: Receipt<'_>,
        to_drive: &mut ToDrive,
    ) -> Option<PendingWrite> {
        if receipt.reply.len() > REPLICATION_BATCH_MAX {
            receipt.reply = &[];
        }
        let view = self.context.view.load();
        let op = ReplicationOp::Receipt(self.issue_receipt(&view, shard, slot, receipt));
        let copy = &mut shard.header_mut(slot).copy;
        let mut group = Group::of(&Item { slot, term: copy.term(), op });
        // The number shows a replica that it lacks a write on which the reply depends.
        group.end(copy.count_write());
        let awaited = self.queue_write(&view, shard, slot, &group, to_drive);
        // A read must not fail for lack of replicas.
        awaited.filter(|_| self.context.options.acks_shortfall == AcksShortfall::Accept)
    }

    #[inline]
    pub(super) fn store_receipt(&self, shard: &mut Shard, receipt: Receipt<'_>) {
        if shard.receipts.push(receipt) {
            shard.receipts.compact(self.context.clock.now(), RECEIPT_LOG_MAX);
        }
    }

    /// Frees the receipts that are no longer needed, and updates their gauge.
    pub(crate) fn expire_receipts(&self) {
        let store = &self.context.store;
        let compact = |bytes_max| -> usize {
            let of_shard = |index| {
                let mut shard = store.lock_shard(index);
                let now = self.context.clock.now();
                shard.receipts.compact(now, bytes_max);
                shard.receipts.shrink(now);
                shard.receipts.bytes()
            };
            (0..store.shards()).map(of_shard).sum()
        };
        let limit = usize::try_from(store.limit()).unwrap_or(usize::MAX);
        let total_max = (limit / RECEIPTS_DIVISOR).max(2 * RECEIPT_LOG_MAX);
        let mut bytes = compact(RECEIPT_LOG_MAX);
        if bytes > total_max {
            bytes = compact(total_max / store.shards());
        }
        self.context.metrics.cluster.receipt_bytes.set(level(bytes));
    }
}
