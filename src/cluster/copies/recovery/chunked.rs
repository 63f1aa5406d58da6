//! Sends a large collection to a copy that lacks it, in parts.
//!
//! Each part is read under a short lock, and enters the replication queue in order with the
//! collection's changes, so clients can keep writing. The next part is sent once the replica has
//! accepted the previous one.
//!
//! Sync and repair do this for a collection above 256 KiB. The replica builds it beside the old
//! one, and switches with the last part. If the replica is in sync, writes to the collection wait
//! for that part.
//!
//! The transfer is abandoned if a part does not fit or none arrives for ten seconds, and the next
//! sync or repair restarts it. An in-sync replica stores an intent table only after the values that
//! its intents modify. A collection travels whole in a claim, in a snapshot file, and when a
//! command such as `COPY` writes all of it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chickadee_base::types::{BlocksRef, BodyRef, PartRef, RecordRef, Slot, put_block};
use chickadee_peer::wire::replication::{Item, ReplicationOp};
use chickadee_store::KeyPlace;

use super::CopyTransfer;
use super::steps::SyncAttempt;
use crate::copies::replication::chunk_waiters::WaitingWrite;
use crate::limits::CHUNK_BYTES;
use crate::peers::link::quorum::{AckCounter, PendingWrite, Verdict, acknowledgements};
use crate::peers::link::write_batch::{WriteBatch, is_large};
use crate::peers::link::{Link, OutgoingWriteBatch};

/// The purpose of a transfer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransferPurpose {
    /// A sync, which is limited to `peer.sync_rate`.
    Sync(SyncAttempt),
    /// A repair, which is not rate-limited because writes may wait for it.
    Repair,
}

/// The next step of a transfer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TransferStep {
    /// Send only the key and the version. If the replica already has that version, no parts follow.
    Version,
    /// Send the part that starts at block `first`. The value had `length` bytes when the previous
    /// part was read.
    Part {
        first: usize,
        length: usize,
    },
    Done,
}

/// A step in the replication queue.
struct QueuedPart {
    awaited: PendingWrite,
    bytes: usize,
    /// The step that follows.
    behind: TransferStep,
}

impl CopyTransfer {
    /// Sends the values of these stored keys. Returns `false` if one did not arrive.
    pub(super) async fn send_large(
        &self,
        link: &Arc<Link>,
        slot: Slot,
        keys: Vec<Vec<u8>>,
        purpose: TransferPurpose,
    ) -> bool {
        let mut have_arrived = true;
        for key in keys {
            // Repairs on one link transfer one value at a time. A second transfer of the same value
            // thus finds that the replica already has it, and sends only the version.
            let _one_at_a_time = match purpose {
                TransferPurpose::Repair => link.transfers.acquire().await.ok(),
                TransferPurpose::Sync(_) => None,
            };
            have_arrived &= self.context.view.load().roster.holds(link.node, slot)
                && self.transfer(link, slot, &key, purpose).await;
        }
        have_arrived
    }

    /// Sends the large collections that a replica must receive before it can acknowledge a waiting
    /// write. Never returns.
    pub(crate) async fn finish_writes(&self) {
        loop {
            let WaitingWrite { link, slot, term, keys, has_intent_table, acks } =
                self.replication.chunk_waiters.next_write().await;
            let have_arrived = self.send_large(&link, slot, keys, TransferPurpose::Repair).await;
            let shard = self.context.store.lock(slot);
            let copy = &shard.header(slot).copy;
            if !copy.is_primary() || copy.term() != term {
                acks.disown();
            } else if have_arrived {
                // Send an item without data. The replica's answer shows whether the replica is in
                // sync, and so whether that answer counts as an acknowledgement of the write.
                let mut write_batch =
                    WriteBatch::of(&Item { slot, term, op: ReplicationOp::Primary });
                // The replica has refused the write's intent table while it lacked the values.
                if has_intent_table
                    && let Some(intent_table) = shard.look(&KeyPlace::of_intent_table(slot))
                {
                    write_batch.put(&Item {
                        slot,
                        term,
                        op: ReplicationOp::Record(intent_table.record()),
                    });
                }
                self.replicator.replicate_to(
                    &link,
                    OutgoingWriteBatch { slot, write_batch: &write_batch, acks: Some(&acks) },
                );
            } else {
                link.note_undelivered(acks);
            }
        }
    }

    async fn transfer(
        &self,
        link: &Arc<Link>,
        slot: Slot,
        key: &[u8],
        purpose: TransferPurpose,
    ) -> bool {
        let mut next = TransferStep::Version;
        while next != TransferStep::Done {
            let Some(QueuedPart { awaited, bytes, behind }) =
                self.queue_part(link, slot, key, next)
            else {
                return false;
            };
            acknowledgements(std::slice::from_ref(&awaited)).await;
            if let TransferPurpose::Sync(attempt) = purpose {
                self.recovery.steps.record_delay(attempt, self.pace(bytes)).await;
            }
            next = match awaited.verdict() {
                Some(Verdict::Enough) => behind,
                Some(Verdict::Short) if next == TransferStep::Version => {
                    TransferStep::Part { first: 0, length: usize::MAX }
                }
                _ => return false,
            };
        }
        true
    }

    /// Queues the step `next`, and returns its pending write and the following step. Returns `None`
    /// if this node is not the primary, or no longer has an entry for the key, for example after an
    /// eviction.
    fn queue_part(
        &self,
        link: &Arc<Link>,
        slot: Slot,
        key: &[u8],
        next: TransferStep,
    ) -> Option<QueuedPart> {
        let shard = self.context.store.lock(slot);
        let copy = &shard.header(slot).copy;
        let mut bytes = Vec::new();
        let record = shard.find(slot, key).filter(|_| copy.is_primary())?.record();
        let (op, behind) = match (record.body, next) {
            (body, _) if !is_large(body) => (ReplicationOp::Record(record), TransferStep::Done),
            (BodyRef::Collection(kind, blocks), TransferStep::Part { first, length }) => {
                // Enlarge the part by twice the value's growth since the previous part, so that the
                // transfer ends even if the value keeps growing.
                let max_bytes = CHUNK_BYTES + 2 * blocks.bytes().saturating_sub(length);
                let mut end = first;
                while end < blocks.count() && bytes.len() < max_bytes {
                    put_block(&mut bytes, blocks.block(end));
                    end += 1;
                }
                let body = BodyRef::Collection(kind, BlocksRef::Encoded(&bytes));
                let first = u32::try_from(first).ok()?;
                let is_last = end >= blocks.count();
                let part = PartRef { record: RecordRef { body, ..record }, first, is_last };
                let behind = TransferStep::Part { first: end, length: blocks.bytes() };
                (ReplicationOp::Part(part), if is_last { TransferStep::Done } else { behind })
            }
            _ => (ReplicationOp::Part(PartRef::naming(record)), TransferStep::Done),
        };
        let mut write_batch = WriteBatch::of(&Item { slot, term: copy.term(), op });
        write_batch.make_standalone(self.context.transient_memory.charge(write_batch.bytes()));
        let acks = AckCounter::for_any_copy();
        self.replicator.replicate_to(
            link,
            OutgoingWriteBatch { slot, write_batch: &write_batch, acks: Some(&acks) },
        );
        let bytes = write_batch.bytes();
        Some(QueuedPart {
            awaited: PendingWrite::new(acks, self.context.op_timeout_for(bytes)),
            bytes,
            behind,
        })
    }

    /// Counts sent bytes, and sleeps for the time that they take at `peer.sync_rate`.
    pub(crate) async fn pace(&self, bytes: usize) {
        let bytes = bytes as u64;
        let rate = self.recovery.sync_rate.load(Ordering::Relaxed);
        self.context.metrics.cluster.sync_bytes_sent.increment(bytes);
        match bytes.saturating_mul(1_000_000).checked_div(rate) {
            Some(micros) => tokio::time::sleep(Duration::from_micros(micros)).await,
            None => tokio::task::yield_now().await,
        }
    }
}
