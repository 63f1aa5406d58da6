//! Chooses the form in which a batch travels, so that no replica is sent a long value that it has.
//!
//! A replica has a value if it has coordinated the write (`call::retained`), or if it stores the
//! intent that the write applies. The primary marks such values in the write batch
//! (`link::references`), and sends references in their place. The replica restores the batch, and
//! applies it like any other. If it lacks a value, it applies nothing, and the primary sends the
//! whole batch.
//!
//! # Decision: references exist only on the wire
//!
//! Queues keep complete items, so order, acknowledgements and repairs do not depend on what a
//! replica retains. The price: the primary compares each value once, and the replica copies it.
//!
//! *Rejected:* references only in piggybacked batches, which carry neither large requests nor a
//! write behind an unanswered one. Naming a value by its hash, because clients choose the values.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::types::{NodeId, Slot, WriteId};
use chickadee_peer::limits::COMPRESSED_PAYLOAD_MIN;
use chickadee_peer::wire::abridged::{SourceValues, ValueSource, abridge, payloads, restore};
use chickadee_peer::wire::message::Request;
use chickadee_peer::wire::raw::Raw;
use chickadee_peer::wire::transaction::{TransactionId, Writes};

use super::Replication;
use super::compression::decompress_from;
use crate::execution::locks::intent_table;
use crate::limits::REFERENCED_VALUE_MIN;
use crate::peers::link::references::{WriteBatchReferences, locate, long_values};
use crate::peers::link::write_batch::WriteBatch;
use crate::peers::link::{Link, Message};
use crate::view::View;

/// The data from which the values of a write batch were taken.
#[derive(Clone, Copy)]
pub(crate) enum Provenance<'a> {
    /// The arguments of an operation, which its coordinator has.
    Arguments(WriteId, &'a [&'a [u8]]),
    /// The writes in a transaction's request, which its coordinator has.
    Request(TransactionId, &'a Writes<'a>),
    /// The writes in a transaction's intent, which all replicas have.
    Intent(TransactionId, &'a Writes<'a>),
}

impl Provenance<'_> {
    /// Marks the values of a finished write batch that a replica of `slot` has.
    #[inline]
    pub(crate) fn mark(self, view: &View, slot: Slot, write_batch: &mut WriteBatch) {
        if write_batch.bytes() >= REFERENCED_VALUE_MIN {
            let items = write_batch
                .alone
                .as_ref()
                .map_or_else(|| write_batch.items(), |batch| batch.items());
            write_batch.references = self.references(view, slot, items);
        }
    }

    #[inline(never)]
    fn references(
        self,
        view: &View,
        slot: Slot,
        items: &[u8],
    ) -> Option<Arc<WriteBatchReferences>> {
        let coordinator = |origin| view.links(slot).find(|link| link.origins.contains(origin));
        let holder = match self {
            Self::Arguments(id, _) => Some(coordinator(id.call.series)?.node),
            Self::Request(id, _) => Some(coordinator(id.origin)?.node),
            Self::Intent(..) => None,
        };
        let list = match self {
            Self::Arguments(id, args) => {
                locate(items, ValueSource::of_operation(id), args.iter().copied())
            }
            Self::Request(id, writes) | Self::Intent(id, writes) => {
                locate(items, ValueSource::of_writes(id, slot, writes), payloads(writes))
            }
        };
        (!list.is_empty()).then(|| Arc::new(WriteBatchReferences { holder, list }))
    }
}

/// A request that is shorter than the plain one of its batch.
pub(crate) struct ShortRequest {
    pub(crate) bytes: Bytes,
    pub(super) is_abridged: bool,
}

impl Replication {
    /// Records that requests with this origin come from `peer`. Call this before executing one that
    /// has long values.
    #[inline(never)]
    pub(crate) fn note_origin(&self, peer: NodeId, origin: u64) {
        if let Some(link) = self.links.links().get(&peer) {
            link.origins.insert(origin);
        }
    }

    /// Returns the abridged or compressed request for a message in flight, if it has one.
    #[inline]
    pub(crate) fn shorten(&self, link: &Link, message: &Message) -> Option<ShortRequest> {
        if message.batch.request.len() < REFERENCED_VALUE_MIN.min(COMPRESSED_PAYLOAD_MIN) {
            return None;
        }
        let abridged = self.abridged_batch(link, message);
        let is_abridged = abridged.is_some();
        let bytes = abridged.or_else(|| self.compressed_batch(link.node, message.batch.items()))?;
        Some(ShortRequest { bytes, is_abridged })
    }

    fn abridged_batch(&self, link: &Link, message: &Message) -> Option<Bytes> {
        let references = link.references(message);
        if references.is_empty() {
            return None;
        }
        let batch = abridge(message.batch.items(), &references)?;
        let compressed = self.compress_for(link.node, &batch.rest);
        let request = Request::ReplicateAbridged {
            references: Raw(&batch.references),
            rest: Raw(compressed.as_ref().unwrap_or(&batch.rest)),
            is_compressed: compressed.is_some(),
        };
        Some(request.encode())
    }

    /// Returns the items of a batch in any form; `None` if the request is no batch, is damaged, or
    /// refers to a value that this node lacks.
    #[inline]
    pub(crate) fn items_of<'r>(&self, from: NodeId, batch: &Request<'r>) -> Option<Cow<'r, [u8]>> {
        let decompress = |bytes| decompress_from(from, bytes).ok().map(|it| Cow::Owned(it.into()));
        match *batch {
            Request::Replicate(Raw(items)) => Some(Cow::Borrowed(items)),
            Request::ReplicateCompressed(Raw(items)) => decompress(items),
            Request::ReplicateAbridged { references, rest: Raw(rest), is_compressed } => {
                let rest = if is_compressed { decompress(rest)? } else { Cow::Borrowed(rest) };
                self.restore_items(references, &rest).map(Cow::Owned)
            }
            _ => None,
        }
    }

    #[inline(never)]
    fn restore_items(&self, references: Raw<'_>, rest: &[u8]) -> Option<Vec<u8>> {
        let look_up = |source| self.retained.resolve(source).or_else(|| self.intent_values(source));
        let items = restore(references, rest, look_up);
        let metrics = &self.context.metrics.cluster;
        let counter =
            if items.is_some() { &metrics.abridged_restored } else { &metrics.abridged_refused };
        counter.increment(1);
        items
    }

    /// Returns the long values of an intent that this node stores.
    fn intent_values(&self, source: ValueSource) -> Option<SourceValues> {
        let ValueSource::Transaction { id, slot, .. } = source else { return None };
        let shard = self.context.store.lock(slot);
        let records = intent_table::records(intent_table::value(&shard, slot));
        let writes = Writes::decode(records.iter().find(|record| record.id == id)?.intent?.0)?;
        let values = long_values(payloads(&writes));
        (ValueSource::of_writes(id, slot, &writes) == source)
            .then(|| values.map(|(at, value)| (at, Bytes::copy_from_slice(value))).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::time::Duration;

    use chickadee_base::types::{BodyRef, CallId, Phase, RecordRef, Term, Version};
    use chickadee_peer::memory::MemoryNetwork;
    use chickadee_peer::wire::replication::{Item, ReplicationOp};
    use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
    use chickadee_store::{EntryRef, SlotCopy};

    use super::*;
    use crate::PeerService;
    use crate::peers::link::ToDrive;
    use crate::peers::link::quorum::{Verdict, acknowledgements};
    use crate::tests::{FixedMembers, handle_beside, node, table_of};

    const REPLICA: NodeId = NodeId(1);
    const ID: WriteId = WriteId { call: CallId { series: 5, number: 6, lag: 0 }, index: 0 };
    const VALUE: &[u8] = &[7; 5000];

    /// A replica that records whether each request is long enough to contain the value.
    struct RecordingReplica(PeerService, Mutex<Vec<bool>>);

    impl Serve for RecordingReplica {
        fn serve(&self, from: Caller, request: &[u8], timeout: Duration) -> ServerAnswer {
            self.1.lock().unwrap().push(request.len() > VALUE.len());
            self.0.serve(from, request, timeout)
        }

        fn serve_bulk(&self, _from: Caller, _stream: BulkStream) {}
    }

    /// Replicates a write to its coordinator. Returns whether each message contained the value.
    async fn replicate(is_retained: bool) -> Vec<bool> {
        let [primary, replica] = [NodeId(0), REPLICA].map(|me| {
            let members = Arc::new(table_of(me, &[(0, Phase::Active), (1, Phase::Active)]));
            let state = node(Arc::clone(&members));
            state.publish(members);
            state
        });
        let slot = chickadee_base::ring::slot_of(b"a");
        replica.context.store.lock(slot).header_mut(slot).copy = SlotCopy::IN_SYNC;
        let sent = (ValueSource::of_operation(ID), SourceValues::from_buf([(0, VALUE.into())]));
        let sent = is_retained.then_some(sent).into_iter();
        let _call = replica.replication.retained.insert(sent, None);
        let handle = handle_beside(Arc::clone(&replica), &MemoryNetwork::new());
        let service = PeerService::new(handle, Arc::new(FixedMembers));
        let recorder = Arc::new(RecordingReplica(service, Mutex::default()));
        let network = MemoryNetwork::new();
        let _peers = network.join(REPLICA, Arc::<RecordingReplica>::clone(&recorder));

        let version = Version { term: 1, clock: 5, origin: 0 };
        let body = BodyRef::String(VALUE);
        let op = ReplicationOp::Record(RecordRef {
            key: b"\0a",
            version,
            expires_at: None,
            body,
            is_plain: false,
        });
        let mut write_batch =
            WriteBatch::of(&Item { slot, term: Term { counter: 1, node: 0 }, op });
        let view = primary.view();
        primary.replication.note_origin(REPLICA, ID.call.series);
        Provenance::Arguments(ID, &[VALUE]).mark(&view, slot, &mut write_batch);
        let mut to_drive = ToDrive::new();
        let awaited = primary.replication.queue_write(&view, slot, &write_batch, &mut to_drive);
        handle_beside(primary, &network).services.replicator.drive(to_drive);
        acknowledgements(awaited.as_slice()).await;
        assert_eq!(awaited.unwrap().verdict(), Some(Verdict::Enough));
        let shard = replica.context.store.lock(slot);
        assert_eq!(shard.find(slot, b"\0a").and_then(EntryRef::value), Some(VALUE));
        recorder.1.lock().unwrap().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn a_coordinator_is_sent_its_value_only_if_it_has_dropped_it() {
        assert_eq!(replicate(true).await, [false]);
        assert_eq!(replicate(false).await, [false, true]);
    }
}
