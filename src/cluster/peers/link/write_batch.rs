//! Write batches: the changes that one operation made to a slot. A replica applies a write batch
//! atomically.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use chickadee_base::types::{BodyRef, Slot};
use chickadee_peer::wire::message::{HEAD_MAX, Request};
use chickadee_peer::wire::replication::{self, Item, ReplicationOp, put_item};
use chickadee_store::SlotHeader;
use chickadee_system::runtime::buffer_pool::PooledBuffer;

use super::references::WriteBatchReferences;
use crate::limits::{REPLICATION_BATCH_MAX, UNCHUNKED_MAX};
use crate::routing::transient_memory::MemoryPermit;

/// Returns whether a value is sent in parts, rather than in one write batch, to a copy that lacks
/// it.
pub(crate) fn is_large(body: BodyRef<'_>) -> bool {
    body.kind().is_some() && body.len() > UNCHUNKED_MAX
}

/// The encoded items of one operation on one slot. An *item* here is one `ReplicationOp` with its
/// slot and term, not an element of a collection.
#[derive(Debug, Default)]
pub(crate) struct WriteBatch {
    /// The items, after space for the header that [`Request::replicate_in_place`] writes.
    bytes: PooledBuffer,
    /// The offset of the last item in `bytes`.
    last: usize,
    pub(crate) count: usize,
    /// The total size of the values of which the write batch carries only a change. A replica that
    /// lacks the previous version must be sent such a value in full.
    changed_bytes: usize,
    pub(crate) alone: Option<Box<Batch>>,
    pub(crate) references: Option<Arc<WriteBatchReferences>>,
}

impl WriteBatch {
    /// Creates a write batch of one item.
    pub(crate) fn of(item: &Item<'_>) -> Self {
        let mut write_batch = Self::default();
        write_batch.put(item);
        write_batch
    }

    /// Creates a write batch in which the slot's primary sends something other than a new write.
    /// The write batch repeats the sequence number of the slot's last write.
    pub(crate) fn of_primary(slot: Slot, header: &SlotHeader, op: ReplicationOp<'_>) -> Self {
        let mut write_batch = Self::of(&Item { slot, term: header.copy.term(), op });
        write_batch.end(header.copy.writes());
        write_batch
    }

    /// Creates an empty write batch with capacity for `bytes` bytes.
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Self { bytes: PooledBuffer::with_capacity(bytes), ..Self::default() }
    }

    /// Appends an item.
    pub(crate) fn put(&mut self, item: &Item<'_>) {
        if self.bytes.is_empty() {
            self.bytes.extend_from_slice(&[0; HEAD_MAX]);
        }
        let start = self.bytes.len();
        put_item(&mut self.bytes, item);
        if self.count > 0 {
            replication::join(&mut self.bytes, self.last);
        }
        self.last = start;
        self.count += 1;
    }

    /// Finishes the write batch with its number in the slot's sequence of writes.
    pub(crate) fn end(&mut self, number: u32) {
        if self.count > 0 {
            replication::put_number(&mut self.bytes, self.last, number);
        }
    }

    /// Records that the write batch changes a value of `value` bytes, which a replica may need in
    /// full.
    pub(crate) const fn add_changed_bytes(&mut self, value: usize) {
        self.changed_bytes = self.changed_bytes.saturating_add(value);
    }

    /// Returns the maximum number of bytes that a replica may be sent for this write batch.
    pub(crate) fn max_bytes(&self) -> usize {
        self.bytes().saturating_add(self.changed_bytes)
    }

    /// Returns the encoded size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.alone.as_ref().map_or_else(|| self.items().len(), |batch| batch.items().len())
    }

    /// Returns the encoded items.
    pub(crate) fn items(&self) -> &[u8] {
        self.bytes.get(HEAD_MAX..).unwrap_or_default()
    }

    /// Turns the write batch into a message of its own, if it is larger than
    /// `REPLICATION_BATCH_MAX` and `permit` is given. One buffer is then sent to all peers, and
    /// keeps the permit until the last peer has received it.
    pub(crate) fn make_standalone(&mut self, permit: Option<MemoryPermit>) {
        if let Some(room) = permit.filter(|_| self.bytes() > REPLICATION_BATCH_MAX) {
            let mut bytes = std::mem::take(&mut *self.bytes);
            let start = Request::replicate_in_place(&mut bytes);
            self.alone = Some(Box::new(Batch::new(room.hold(bytes), start)));
        }
    }

    /// Returns whether the write batch has no items.
    pub(crate) const fn is_empty(&self) -> bool {
        self.count == 0
    }
}

/// The write batches of one message.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    /// The request that carries the items.
    pub(crate) request: Bytes,
    /// The offset of the items in `request`.
    head: usize,
}

impl Batch {
    /// Wraps a buffer for which [`Request::replicate_in_place`] has returned `start`.
    pub(super) fn new(mut request: Bytes, start: usize) -> Self {
        request.advance(start);
        Self { request, head: HEAD_MAX - start }
    }

    pub(crate) fn items(&self) -> &[u8] {
        &self.request[self.head..]
    }
}
