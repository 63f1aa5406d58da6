//! Sync: transfers a slot's records to a node that lacks them.
//!
//! 1. The target, which is listed as a holder by then, opens a bulk stream to the primary, the
//!    source, and names the slots.
//! 2. The source checks under each slot's lock that it knows the listing. So the target also gets
//!    every further write to the slot. The source then scans the slot.
//! 3. When the scan has ended and the target has answered the writes that were sent meanwhile, the
//!    source sends `Synced` on the stream, with the eviction watermark. The target is then in sync,
//!    and its watermark is the clock `as_of` in that message.
//!
//! A source that is not the primary, or has failed to deliver a write to the target, sends
//! `Declined`. If the stream breaks, the target keeps the records that have arrived, and asks again
//! in its next round. A target that knows higher terms sends them at the end, and the source then
//! gives up its role in those slots.
//!
//! If the target already has entries of a slot, it sends their digest, and the clock up to which it
//! should have every write:
//!
//! - If the digests are equal, the source sends no values, only floors, tombstones and `Synced`.
//! - Otherwise the source compares the copies, and sends what the target lacks: see `delta`.
//!
//! For a copy that `prune` could not prepare, the source instead sends the entries newer than that
//! clock, and `Declined`. The target asks again. If the digests still differ after two attempts,
//! the target drops its copy, and the source sends the whole slot.
//!
//! A copy that may contain deleted keys is checked before `Synced` takes effect: see `verify`.
//!
//! # Decision: a sync ends on its own stream
//!
//! That stream has flow control.
//!
//! *Rejected:* end markers in the replication queue, which thousands of slots would flood.

mod delta;
#[cfg(test)]
mod golden;
mod prune;
mod serve;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{Instant, NodeId, Slot, SlotSet, Term};
use chickadee_peer::wire::comparison::EntrySummary;
use chickadee_peer::wire::message::{ApplyOutcome, PrimaryHint};
use chickadee_peer::wire::replication::{self, Item, ReplicationOp, put_item};
use chickadee_peer::{BulkMessage, BulkStream, CallError};
use chickadee_store::SlotHeader;
use chickadee_system::metrics::GaugeGuard;
use chickadee_system::runtime::tasks::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use verify::Verifier;

use super::chunked::TransferPurpose;
use super::comparison::summarize;
use super::steps::SyncAttempt;
use super::{CopyTransfer, Recovery};
use crate::copies::replication::apply::{Delivery, WriteBatchRef};
use crate::copies::replication::compression::sync_items;
use crate::failover::roles::watermarks;
use crate::fault_injection::Rule;
use crate::limits::{SYNC_MESSAGE_BYTES, WALK_STEP};
use crate::peers::link::Link;
use crate::peers::link::peer_health::Liveness;
use crate::peers::link::write_batch::{WriteBatch, is_large};

/// The age of a message's oldest data at which the message is sent, even if it is not full. This
/// limit is needed because the target aborts the stream if it receives a message whose data was
/// read `limits::BULK_STALE` ago or earlier.
const MESSAGE_AGE_MAX: Duration = Duration::from_millis(100);

/// The number of scan steps between two yields. That many steps take less than a millisecond.
const STEPS_AT_ONCE: u32 = 32;

/// The first message of a sync's stream, from the target.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SyncRequest {
    slots: SlotSet,
    /// The slots of which the target already has entries, because it was their primary under a
    /// lower term, or has returned after a restart or an absence.
    existing: BTreeMap<Slot, ExistingCopy>,
}

/// The slots for which the target knows a higher term. The target sends them at the end of the
/// sync, if there are any.
type Refusals = BTreeMap<Slot, (Term, Option<PrimaryHint>)>;

/// The target's existing copy of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum ExistingCopy {
    /// A copy that may equal the source's, apart from recent writes.
    Nearly {
        /// The digest of the copy.
        digest: u64,
        /// The clock up to which the copy should have every write.
        as_of: u64,
    },
    /// A copy that could not be proved equal. The sync does not handle entries that only the target
    /// has. A later repair transfers them to the source, or removes them if they are not newer than
    /// `as_of`.
    Something {
        /// The clock up to which the target had every write. If the source lacks an entry that is
        /// not newer than this clock, the entry was deleted or evicted.
        as_of: u64,
    },
    /// A copy that the source may compare with its own.
    Comparable {
        /// The digest of the copy.
        digest: u64,
        /// The clock up to which the copy should have every write.
        as_of: u64,
        /// The clock up to which an entry that the source lacks was deleted or evicted.
        known_up_to: u64,
    },
}

impl ExistingCopy {
    const fn as_of(self) -> u64 {
        match self {
            Self::Nearly { as_of, .. }
            | Self::Something { as_of }
            | Self::Comparable { as_of, .. } => as_of,
        }
    }
}

/// The entries of a slot that a sync sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SyncScope {
    /// All entries.
    All,
    /// All entries, followed by a repair. If only the target has an entry, and the entry is not
    /// newer than this clock, the source has deleted or evicted it.
    AllThenRepair(u64),
    /// The entries written since this clock. The target then asks again.
    Since(u64),
    /// No entries: the target has them all.
    Nothing,
    /// The tombstones since this clock: the target has all values.
    Tombstones(u64),
}

impl SyncScope {
    /// Returns the scope for the target's copy, given the source's header.
    fn of(had: Option<&ExistingCopy>, header: &SlotHeader) -> Self {
        match had.copied() {
            None => Self::All,
            Some(
                ExistingCopy::Nearly { digest, as_of }
                | ExistingCopy::Comparable { digest, as_of, .. },
            ) if digest == header.digest() || Rule::RestoredIsVerified.is_broken() => {
                if header.tombstones() > 0 { Self::Tombstones(as_of) } else { Self::Nothing }
            }
            Some(ExistingCopy::Nearly { as_of, .. }) => Self::Since(as_of),
            Some(
                ExistingCopy::Something { as_of: known_up_to }
                | ExistingCopy::Comparable { known_up_to, .. },
            ) => Self::AllThenRepair(known_up_to),
        }
    }

    const fn includes(self, entry: &EntrySummary) -> bool {
        match self {
            Self::All | Self::AllThenRepair(_) => true,
            Self::Since(clock) => entry.version.clock >= clock,
            Self::Tombstones(clock) => entry.is_tombstone && entry.version.clock >= clock,
            Self::Nothing => false,
        }
    }
}

/// A slot for which the source knows that the target is a holder.
struct OpenSlot {
    slot: Slot,
    term: Term,
    part: SyncScope,
    link: Arc<Link>,
    /// The link's count of lost writes when the scan began.
    losses: u64,
}

/// A filter for the entries that a scan sends.
type EntryFilter<'a> = dyn FnMut(&EntrySummary) -> bool + Send + 'a;

impl CopyTransfer {
    /// Syncs `slots` from `source`. Returns when each slot is in sync, declined or given up.
    pub(crate) async fn sync_from(&self, source: NodeId, slots: SlotSet) {
        let mut left = self.roles.syncs().begin(&slots);
        let metrics = &self.context.metrics.cluster;
        let admission = &self.recovery.admission;
        let turn = admission.receive(source, &self.context.rng).await;
        let in_flight = GaugeGuard::new(&metrics.sync_receiving);
        let result = self.receive(source, &mut left).await;
        admission.record(source, result.is_ok());
        admission.keep_only(|node| self.context.view().liveness(node) != Liveness::Gone);
        match result {
            Ok(()) => metrics.sync_received.increment(1),
            Err(error) => {
                metrics.sync_received_failed.increment(1);
                log::warn!(node = %self.context.name(source), slots = left.len(), %error, "sync was interrupted");
            }
        }
        drop((turn, in_flight));
        left.iter().for_each(|slot| self.roles.syncs().end(slot, false));
        self.roles.request_round();
    }

    /// Receives a sync, and removes each slot from `left` when its sync has ended.
    async fn receive(&self, source: NodeId, left: &mut SlotSet) -> Result<(), CallError> {
        let mut refusals = Refusals::new();
        let mut stream =
            self.calls.peers.open_bulk(source, self.context.options.op_timeout).await?;
        let pruned = self.prune(source, left).await?;
        let existing = self.recovery.existing_copies(left, &pruned);
        let mut verifier = Verifier::new(self, source, &existing);
        self.send_to_source(&stream, &SyncRequest { slots: left.clone(), existing }).await?;
        while let Some(message) = stream.incoming.recv().await {
            let message = sync_items(source, message?)?;
            let had_slots = !left.is_empty();
            self.roles.guard_custody(message.len(), left);
            if had_slots && left.is_empty() {
                return Ok(());
            }
            self.context.metrics.cluster.sync_bytes_received.increment(message.len() as u64);
            let defers = |item: &Item<'_>| verifier.defers(item);
            self.recovery.receive_sync(source, &message, left, &mut refusals, defers)?;
            if verifier.is_due() {
                let ends = verifier.verify().await?;
                self.recovery.receive_sync(source, &ends, left, &mut refusals, |_| false)?;
            }
            if let Some(relieved) = self.evictor.evict_after_replication() {
                relieved.await;
            }
        }
        let ends = verifier.verify().await?;
        self.recovery.receive_sync(source, &ends, left, &mut refusals, |_| false)?;
        if !refusals.is_empty() {
            self.send_to_source(&stream, &refusals).await?;
        }
        if left.is_empty() { Ok(()) } else { Err(CallError::Lost) }
    }

    async fn send_to_source(
        &self,
        on: &BulkStream,
        payload: &impl Serialize,
    ) -> Result<(), CallError> {
        let bytes = postcard::to_stdvec(payload).map_err(|_| CallError::not_understood())?.into();
        let message = BulkMessage { read_at: self.context.clock.now(), bytes };
        on.outgoing.send(message).await.map_err(|_| CallError::Lost)
    }

    /// Begins the sync of a slot with its floors. Declines it instead if this node is not its
    /// primary, or does not know the target as a holder.
    fn open_slot(
        &self,
        slot: Slot,
        had: Option<&ExistingCopy>,
        sender: &mut SyncSender<'_>,
    ) -> Option<OpenSlot> {
        sender.mark_read_time();
        let mut shard = self.context.store.lock(slot);
        let header = shard.header_mut(slot);
        let term = header.copy.term();
        let is_source = self.recovery.is_source(header, slot, term, sender.target);
        let Some(link) = self.links.link(sender.target).filter(|_| is_source) else {
            sender.put(&declined(slot, term));
            return None;
        };
        let losses = link.losses();
        link.dirty_slots().clear(slot);
        for (db, version) in header.floors() {
            let op = ReplicationOp::Floor { db, version };
            put_item(&mut sender.buffer, &Item { slot, term, op });
        }
        Some(OpenSlot { slot, term, part: SyncScope::of(had, header), link, losses })
    }

    /// Sends all entries in a slot's scope.
    async fn send_slot(
        self: &Arc<Self>,
        open: OpenSlot,
        sender: &mut SyncSender<'_>,
    ) -> Result<(), CallError> {
        let part = open.part;
        let has_arrived = sender.walk(&open, &mut |entry| part.includes(entry)).await?;
        self.end_slot(open, has_arrived, sender);
        Ok(())
    }

    /// Queues the final item of a scanned slot.
    fn end_slot(self: &Arc<Self>, open: OpenSlot, has_arrived: bool, sender: &mut SyncSender<'_>) {
        let OpenSlot { slot, term, part, .. } = open;
        let asks_again = !has_arrived || matches!(part, SyncScope::Since(_));
        if !asks_again && let Some(end) = self.close_slot(open) {
            sender.ends.push(end);
        } else {
            sender.put(&declined(slot, term));
        }
    }

    /// Returns a future for the final item of a scanned slot (`Synced` or `Declined`). It is ready
    /// once the writes queued for the target during the scan have been answered or lost. Returns
    /// `None` if one of those writes was already lost, if this node is no longer the primary under
    /// `term`, or if it has stopped replicating the slot to the target.
    fn close_slot(self: &Arc<Self>, open: OpenSlot) -> Option<BoxFuture<'static, WriteBatch>> {
        let OpenSlot { slot, term, part, link, losses } = open;
        let target = link.node;
        let drops = link.drops();
        let wall = self.context.clock.wall();
        let mut shard = self.context.store.lock(slot);
        let as_of = shard.clock_mut().last(wall);
        let header = shard.header_mut(slot);
        if !self.recovery.is_source(header, slot, term, target) || link.losses() != losses {
            return None;
        }
        if let SyncScope::AllThenRepair(until) = part {
            link.set_dirty(slot);
            // `until` comes from the target, and the slot's new versions must exceed every
            // watermark. Cap `until` at this node's clock, so that a target whose clock was
            // wrong cannot push those versions into the future.
            watermarks::raise(header, target, until.min(as_of));
        } else {
            watermarks::raise(header, target, as_of);
        }
        let forgotten = header.forgotten;
        let writes = header.copy.writes();
        let op = ReplicationOp::Synced { as_of, forgotten, writes };
        let synced = WriteBatch::of(&Item { slot, term, op });
        let ends = link.ends_of([slot]);
        let transfer = Arc::clone(self);
        Some(Box::pin(async move {
            let is_synced = link.drain(&ends, drops).await
                && transfer.recovery.is_source(
                    transfer.context.store.lock(slot).header(slot),
                    slot,
                    term,
                    target,
                );
            if is_synced { synced } else { declined(slot, term) }
        }))
    }
}

fn declined(slot: Slot, term: Term) -> WriteBatch {
    WriteBatch::of(&Item { slot, term, op: ReplicationOp::Declined })
}

/// Collects items into messages and sends them at the configured pace.
struct SyncSender<'a> {
    transfer: &'a Arc<CopyTransfer>,
    target: NodeId,
    outgoing: mpsc::Sender<BulkMessage>,
    /// The time at which the oldest data in the buffer was read.
    read_at: Instant,
    buffer: Vec<u8>,
    /// The number of steps since the last yield.
    steps: u32,
    /// The attempt at the slot that was scanned last.
    attempt: SyncAttempt,
    /// The unsent final items of the scanned slots.
    ends: FuturesUnordered<BoxFuture<'static, WriteBatch>>,
}

impl<'a> SyncSender<'a> {
    fn new(
        transfer: &'a Arc<CopyTransfer>,
        target: NodeId,
        outgoing: mpsc::Sender<BulkMessage>,
    ) -> Self {
        let read_at = transfer.context.clock.now();
        Self {
            transfer,
            target,
            outgoing,
            read_at,
            buffer: Vec::new(),
            steps: 0,
            attempt: SyncAttempt::Uncounted,
            ends: FuturesUnordered::new(),
        }
    }

    fn put(&mut self, end: &WriteBatch) {
        self.mark_read_time();
        self.buffer.extend_from_slice(end.items());
    }

    fn put_ready_ends(&mut self) {
        while self.buffer.len() < SYNC_MESSAGE_BYTES
            && let Some(end) = self.ends.next().now_or_never().flatten()
        {
            self.put(&end);
        }
    }

    /// Sends the buffer, and each scanned slot's final item as soon as it is ready.
    async fn send_all_ends(&mut self) -> Result<(), CallError> {
        loop {
            self.put_ready_ends();
            self.flush().await?;
            let Some(end) = self.ends.next().await else { return Ok(()) };
            self.put(&end);
        }
    }

    /// Sends the selected entries of a slot. Returns `false` if a large value did not arrive.
    async fn walk(
        &mut self,
        open: &OpenSlot,
        selects: &mut EntryFilter<'_>,
    ) -> Result<bool, CallError> {
        let Recovery { context, steps, scan_attempts, .. } = &*self.transfer.recovery;
        self.attempt = scan_attempts.begin(&context.view(), self.target, open.slot);
        let mut from = (open.part != SyncScope::Nothing).then_some(0);
        let mut large = Vec::new();
        while let Some(hash) = from {
            self.mark_read_time();
            from = self.walk_step(open, hash, selects, &mut large);
            steps.record(self.attempt);
            self.end_step().await?;
        }
        if !large.is_empty() {
            self.send_all_ends().await?;
        }
        let purpose = TransferPurpose::Sync(self.attempt);
        let has_arrived = self.transfer.send_large(&open.link, open.slot, large, purpose).await;
        self.mark_read_time();
        Ok(has_arrived)
    }

    /// Encodes the next entries of a slot under one acquisition of its lock, and returns the next
    /// hash. The keys of large values are added to `large` instead.
    fn walk_step(
        &mut self,
        &OpenSlot { slot, term, .. }: &OpenSlot,
        from: u64,
        selects: &mut EntryFilter<'_>,
        large: &mut Vec<Vec<u8>>,
    ) -> Option<u64> {
        let context = &self.transfer.context;
        let buffer = &mut self.buffer;
        let mut keys = 0;
        let shard = context.store.lock(slot);
        let next = shard.scan_while(slot, from, WALK_STEP, &mut |hash, entry| {
            if !selects(&summarize(&shard, slot, hash, entry)) {
                return true;
            }
            if is_large(entry.body()) {
                large.push(entry.record().key.to_vec());
            } else {
                put_item(buffer, &Item { slot, term, op: ReplicationOp::Record(entry.record()) });
            }
            keys += 1;
            buffer.len() < SYNC_MESSAGE_BYTES
        });
        context.metrics.cluster.sync_keys_sent.increment(keys);
        next
    }

    fn mark_read_time(&mut self) {
        if self.buffer.is_empty() {
            self.read_at = self.transfer.context.clock.now();
        }
    }

    /// Sends the buffer if it is full or old. Otherwise yields to other tasks every few steps.
    async fn end_step(&mut self) -> Result<(), CallError> {
        self.put_ready_ends();
        let age = self.transfer.context.clock.now().saturating_since(self.read_at);
        let is_old = !self.buffer.is_empty() && age >= MESSAGE_AGE_MAX;
        if is_old || self.buffer.len() >= SYNC_MESSAGE_BYTES {
            self.steps = 0;
            return self.flush().await;
        }
        self.steps += 1;
        if self.steps >= STEPS_AT_ONCE {
            self.steps = 0;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), CallError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let bytes = self.buffer.len();
        let message =
            self.transfer.replication.sync_message(self.target, std::mem::take(&mut self.buffer));
        let message = BulkMessage { read_at: self.read_at, bytes: message };
        self.outgoing.send(message).await.map_err(|_| CallError::Lost)?;
        self.transfer.recovery.steps.record_delay(self.attempt, self.transfer.pace(bytes)).await;
        Ok(())
    }
}

impl Recovery {
    /// Returns whether this node replicates the slot to `target` under `term`.
    fn is_source(&self, header: &SlotHeader, slot: Slot, term: Term, target: NodeId) -> bool {
        header.copy.is_primary()
            && header.copy.term() == term
            && self.context.view.load().roster.holds(target, slot)
    }

    /// Describes this node's existing copies of the slots that it requests.
    fn existing_copies(&self, slots: &SlotSet, pruned: &SlotSet) -> BTreeMap<Slot, ExistingCopy> {
        let synced = self.context.store.slots_where(SlotHeader::has_entries).intersection(slots);
        let had = synced.iter().filter_map(|slot| {
            let may_try = self.roles.syncs().may_try(slot);
            let mut shard = self.context.store.lock(slot);
            let header = shard.header(slot);
            let digest = header.digest();
            let as_of = header.copy.as_of();
            // `u64::MAX` tells the source that every entry that only this copy has was deleted or
            // evicted.
            if pruned.contains(slot) || !header.copy.is_old() {
                Some((slot, ExistingCopy::Comparable { digest, as_of, known_up_to: u64::MAX }))
            } else if may_try {
                Some((slot, ExistingCopy::Nearly { digest, as_of }))
            } else {
                self.roles.drop_copy(&mut shard, slot);
                None
            }
        });
        had.collect()
    }

    /// Applies one message of a sync to the slots in `left`, and removes those whose sync it ends.
    /// Skips the items for which `defers` returns `true`.
    fn receive_sync(
        &self,
        source: NodeId,
        message: &[u8],
        left: &mut SlotSet,
        refusals: &mut Refusals,
        mut defers: impl FnMut(&Item<'_>) -> bool,
    ) -> Result<(), CallError> {
        if left.count_outside(&self.context.view.load().roster.slots_of(source)) > 0 {
            return Err(CallError::Lost);
        }
        let mut keys = 0;
        for write_batch in replication::write_batches(message) {
            let write_batch = write_batch.map_err(|_| CallError::not_understood())?;
            let Some(item @ &Item { slot, op, .. }) = write_batch.items.first() else { continue };
            if !left.contains(slot) || defers(item) {
                continue;
            }
            keys += u64::from(matches!(op, ReplicationOp::Record(_)));
            let mut outcome = ApplyOutcome::InSync;
            self.replication.apply(
                source,
                self.context.clock.wall(),
                WriteBatchRef { items: &write_batch.items, number: write_batch.number },
                Delivery::Request,
                &mut |applied| outcome = applied,
            );
            let is_synced = match (op, outcome) {
                (ReplicationOp::Declined, _) | (_, ApplyOutcome::Refused) => false,
                (_, ApplyOutcome::Deposed { term, primary }) => {
                    refusals.insert(slot, (term, primary));
                    false
                }
                (ReplicationOp::Synced { .. }, _) => true,
                _ => continue,
            };
            left.remove(slot);
            self.roles.syncs().end(slot, is_synced);
        }
        self.context.metrics.cluster.sync_keys_received.increment(keys);
        self.context.metrics.store.writes_sync.increment(keys);
        Ok(())
    }
}
