//! Stores and replicates receipts, and records when a copy may have writes without their receipts.
//!
//! A receipt is the id and the reply of a write. `transaction::inquiry` describes its use. The
//! reply is not stored if it exceeds 1 MiB, or if replication is congested.
//!
//! Sync and repair carry no receipts. Instead, each copy records when it last changed other than by
//! the next write of its primary: by a sync, repair, claim, gap, missing base or new term of
//! another node. The answer has the time since then, the *horizon*. If the write is older, its
//! outcome is unknown. Both spans come from monotonic clocks.
//!
//! An operation that writes nothing needs no receipt, unless it is *chained*: pipelined before a
//! write on its slot, or behind one in an earlier call. If a bundle leaves before its batch ends,
//! all its writes are chained. So are its reads, if the connection has recently sent a write behind
//! such a read. These receipts keep replies of up to 30 KiB.
//!
//! Each id names the oldest open call from its thread to its receiver, which frees the receipts of
//! earlier calls. Others expire after a minute. A store shard keeps about 4 MiB at most. Once a
//! second, a node cuts the total to a sixteenth of its memory limit, or 4 MiB if that is more.
//! Dropping a needed receipt shortens the horizon. Receipts are not part of `memory.limit`.

use chickadee_base::types::{Receipt, Slot};
use chickadee_peer::wire::replication::{Item, ReplicationOp};
use chickadee_store::Shard;
use chickadee_system::config::AcksShortfall;
use chickadee_system::metrics::level;

use super::Replication;
use crate::context::NodeContext;
use crate::fault_injection::Rule;
use crate::limits::{
    RECEIPT_LOG_MAX, RECEIPT_REPLY_MAX, RECEIPTS_DIVISOR, REPLICATION_BATCH_MAX,
    REPLICATION_QUEUE_MAX,
};
use crate::peers::link::ToDrive;
use crate::peers::link::quorum::PendingWrite;
use crate::peers::link::write_batch::WriteBatch;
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
        let mut write_batch = WriteBatch::of(&Item { slot, term: copy.term(), op });
        // The number shows a replica that it lacks a write on which the reply depends.
        write_batch.end(copy.count_write());
        let awaited = self.queue_write(&view, slot, &write_batch, to_drive);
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
