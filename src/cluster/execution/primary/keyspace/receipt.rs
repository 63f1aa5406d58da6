//! Adds the items that make a write run exactly once to an operation's write batch.

use chickadee_base::types::{BodyRef, CallId, Db, Receipt};
use chickadee_peer::wire::replication::ReplicationOp;

use super::SlotKeyspace;
use crate::limits::REPLICATION_BATCH_MAX;
use crate::peers::link::write_batch::WriteBatch;

impl SlotKeyspace<'_> {
    /// Like [`Self::end`]. If anything was written, stores the receipt and adds it to the write
    /// batch.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call copies the keyspace")]
    pub(crate) fn end_with(mut self, receipt: Option<Receipt<'_>>) -> Option<WriteBatch> {
        if let Some(receipt) = receipt {
            self.add_receipt(receipt);
        }
        self.end()
    }

    fn add_receipt(&mut self, receipt: Receipt<'_>) {
        let Some(view) = self.view.filter(|_| self.wrote) else { return };
        let receipt = self.primary.replication.issue_receipt(view, self.shard, self.slot, receipt);
        if receipt.reply.len() > REPLICATION_BATCH_MAX {
            let memory = &self.primary.context.transient_memory;
            memory.charge_more(&mut self.permit, receipt.reply.len());
        }
        self.record_write(ReplicationOp::Receipt(receipt), 0);
    }

    /// Tells the replicas that a call must not run any more.
    pub(crate) fn add_cancellation(&mut self, call: CallId) {
        self.record_write(ReplicationOp::Cancelled(call), 0);
    }

    /// Gives a key's value, or its absence, a version of this primary's term. A write that only a
    /// deposed primary has can then not return through a repair.
    pub(crate) fn overrule_earlier_terms(&mut self, stored_key: &[u8]) {
        let Some((db, name)) = stored_key.split_first() else { return };
        let Some(db) = Db::from_number(*db) else { return };
        self.db = db;
        if self.live(name).is_some() {
            self.renew_version(stored_key);
        } else if self.look(name).is_none_or(|entry| entry.version().term < self.term.counter) {
            self.write(name, BodyRef::Tombstone, None);
        }
    }
}
