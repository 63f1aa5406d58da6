//! What one operation did to a slot, as its replicas are told: they apply all of it or nothing.

use bytes::Bytes;

use crate::cluster::transient_memory::MemoryPermit;
use crate::limits::{REPLICATION_BATCH_MAX, UNCHUNKED_MAX};
use crate::peer::wire::message::{HEAD_MAX, Request};
use crate::peer::wire::replication::{self, Item, ReplicationOp, put_item};
use crate::store::SlotHeader;
use crate::types::{BodyRef, Slot};

/// Whether a copy that lacks this value gets it in parts, and not in one group.
pub(in crate::cluster) fn is_large(body: BodyRef<'_>) -> bool {
    body.kind().is_some() && body.len() > UNCHUNKED_MAX
}

/// Encoded items about one slot.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Group {
    /// Behind free bytes, for [`Request::replicate_in_place`].
    bytes: Vec<u8>,
    /// Where its last item begins in them.
    last: usize,
    pub(in crate::cluster) count: usize,
    /// Bytes of the values that it changes.
    lacking: usize,
    pub(in crate::cluster) alone: Option<Box<Batch>>,
}

impl Group {
    /// A group of one item.
    pub(in crate::cluster) fn of(item: &Item<'_>) -> Self {
        let mut group = Self::default();
        group.put(item);
        group
    }

    /// Something that is no write, by this node as the primary of a slot. Says which write was the
    /// last.
    pub(in crate::cluster) fn of_primary(
        slot: Slot,
        header: &SlotHeader,
        happened: ReplicationOp<'_>,
    ) -> Self {
        let mut group = Self::of(&Item { slot, term: header.copy.term(), op: happened });
        group.end(header.copy.writes());
        group
    }

    /// An empty group for items of about so many bytes.
    pub(in crate::cluster) fn with_room(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes), ..Self::default() }
    }

    /// Appends an item.
    pub(in crate::cluster) fn put(&mut self, item: &Item<'_>) {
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

    /// Ends it with its number among the writes of the slot.
    pub(in crate::cluster) fn end(&mut self, number: u32) {
        if self.count > 0 {
            replication::put_number(&mut self.bytes, self.last, number);
        }
    }

    /// Notes that it changes a value of so many bytes, all of which a replica may lack.
    pub(in crate::cluster) const fn changes(&mut self, value: usize) {
        self.lacking = self.lacking.saturating_add(value);
    }

    /// How many bytes a replica may be sent at most.
    pub(in crate::cluster) fn most_bytes(&self) -> usize {
        self.bytes().saturating_add(self.lacking)
    }

    /// How long it is, in bytes.
    pub(in crate::cluster) fn bytes(&self) -> usize {
        self.alone.as_ref().map_or_else(|| self.items().len(), |batch| batch.items.len())
    }

    /// Its items.
    pub(in crate::cluster) fn items(&self) -> &[u8] {
        self.bytes.get(HEAD_MAX..).unwrap_or_default()
    }

    /// Makes a large group a batch of its own. All peers are sent the same bytes, which keep their
    /// room until the last peer has them.
    pub(in crate::cluster) fn travel_alone(&mut self, room: Option<MemoryPermit>) {
        if let Some(room) = room.filter(|_| self.bytes() > REPLICATION_BATCH_MAX) {
            let mut bytes = std::mem::take(&mut self.bytes);
            let start = Request::replicate_in_place(&mut bytes);
            let bytes = room.hold(bytes);
            let (items, request) = (bytes.slice(HEAD_MAX..), bytes.slice(start..));
            self.alone = Some(Box::new(Batch { items, request }));
        }
    }

    /// Whether there is nothing to say.
    pub(in crate::cluster) const fn is_empty(&self) -> bool {
        self.count == 0
    }
}

/// A large group in a message of its own.
#[derive(Clone, Debug)]
pub(in crate::cluster) struct Batch {
    pub(in crate::cluster) items: Bytes,
    pub(in crate::cluster) request: Bytes,
}
