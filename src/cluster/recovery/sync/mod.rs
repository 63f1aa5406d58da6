//! Sync: transfers a slot's records to a node that lacks them.
//!
//! 1. The target opens a bulk stream to the primary, which is the source, and names the slots.
//! 2. For each slot the source registers the target as a follower, under the shard lock. From then
//!    on the target also gets every write to the slot. The source then scans the slot.
//! 3. When the scan has ended and the target has answered the writes that were sent meanwhile, the
//!    source sends `Synced` on the stream. The target is then in sync, and its watermark is the
//!    clock `as_of` in that message.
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
//! - Otherwise the source sends the entries newer than that clock, and `Declined`. The target asks
//!   again, and the digests should now be equal.
//! - If they still differ after two attempts, the source sends the whole slot, and a repair
//!   follows.
//!
//! A copy that may contain deleted keys is checked before `Synced` takes effect: see `verify`.

#[cfg(test)]
mod golden;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::metrics::{GaugeGuard, Metrics};
use chickadee_base::runtime::tasks::{self, BoxFuture};
use chickadee_base::types::{Instant, NodeId, Slot, SlotSet, Term};
use chickadee_peer::wire::message::{ApplyOutcome, PrimaryHint};
use chickadee_peer::wire::replication::{self, Item, ReplicationOp, put_item};
use chickadee_peer::{BulkMessage, BulkStream, CallError, Caller};
use chickadee_store::{SlotHeader, Store};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use verify::Verifier;

use super::chunked::TransferPurpose;
use super::{CopyTransfer, Recovery};
use crate::fault_injection::Rule;
use crate::limits::{SYNC_MESSAGE_BYTES, WALK_STEP};
use crate::link::Link;
use crate::link::group::{Group, is_large};
use crate::link::peer_health::Liveness;
use crate::replication::apply::Delivery;
use crate::replication::compression::sync_items;
use crate::roles::watermarks;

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
        admission.keep_only(|node| self.context.view().standing(node) != Liveness::Gone);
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
        let existing = self.recovery.existing_copies(left);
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

    /// Serves a sync that a peer asked for.
    pub(crate) fn serve_sync(self: &Arc<Self>, from: Caller, stream: BulkStream) {
        let transfer = Arc::clone(self);
        tasks::spawn("sync source", async move {
            let metrics = &transfer.context.metrics.cluster;
            let _in_flight = GaugeGuard::new(&metrics.sync_sending);
            match transfer.send_slots(from.node, stream).await {
                Ok(()) => metrics.sync_sent.increment(1),
                Err(error) => {
                    metrics.sync_sent_failed.increment(1);
                    log::warn!(node = %transfer.context.name(from.node), %error, "sync to a peer was interrupted");
                }
            }
        });
    }

    async fn send_slots(
        self: &Arc<Self>,
        target: NodeId,
        stream: BulkStream,
    ) -> Result<(), CallError> {
        let BulkStream { outgoing, mut incoming } = stream;
        let Some(first) = incoming.recv().await else { return Ok(()) };
        let request: SyncRequest = decode(&first?)?;
        let turn = self.recovery.admission.send().await;
        let mut sender = SyncSender::new(self, target, outgoing);
        for slot in request.slots.iter() {
            self.send_slot(target, slot, request.existing.get(&slot), &mut sender).await?;
            sender.end_step().await?;
        }
        sender.send_all_ends().await?;
        drop((turn, sender));
        let Some(last) = incoming.recv().await else { return Ok(()) };
        for (slot, (term, primary)) in decode::<Refusals>(&last?)? {
            self.roles.deposed(slot, term, primary);
        }
        Ok(())
    }

    /// Sends one slot: registers the target as a follower, and scans the slot.
    async fn send_slot(
        self: &Arc<Self>,
        target: NodeId,
        slot: Slot,
        had: Option<&ExistingCopy>,
        sender: &mut SyncSender<'_>,
    ) -> Result<(), CallError> {
        sender.mark_read_time();
        let (part, term, losses, link) = {
            let mut shard = self.context.store.lock(slot);
            let header = shard.header_mut(slot);
            let term = header.copy.term();
            let link = self.links.link(target).filter(|_| header.copy.is_primary());
            let Some(link) = link else {
                sender.put(&declined(slot, term));
                return Ok(());
            };
            header.add_follower(target);
            let losses = link.losses();
            link.dirty_slots().clear(slot);
            for (db, version) in header.floors() {
                let op = ReplicationOp::Floor { db, version };
                put_item(&mut sender.buffer, &Item { slot, term, op });
            }
            let part = match had {
                None => SyncScope::All,
                Some(ExistingCopy::Something { as_of }) => SyncScope::AllThenRepair(*as_of),
                Some(ExistingCopy::Nearly { digest, as_of })
                    if *digest == header.digest() || Rule::RestoredIsVerified.is_broken() =>
                {
                    let has_tombstones = header.tombstones() > 0;
                    if has_tombstones { SyncScope::Tombstones(*as_of) } else { SyncScope::Nothing }
                }
                Some(ExistingCopy::Nearly { as_of, .. }) => SyncScope::Since(*as_of),
            };
            (part, term, losses, link)
        };
        let has_arrived = sender.walk(&link, slot, part, term).await?;
        let asks_again = !has_arrived || matches!(part, SyncScope::Since(_));
        if !asks_again && let Some(end) = self.close_slot(link, slot, part, term, losses) {
            sender.ends.push(end);
        } else {
            sender.put(&declined(slot, term));
        }
        Ok(())
    }

    /// Returns a future for the final item of a scanned slot (`Synced` or `Declined`). It is ready
    /// once the writes queued for the target during the scan have been answered or lost. Returns
    /// `None` if one of those writes was already lost, if this node is no longer the primary under
    /// `term`, or if it has stopped replicating the slot to the target.
    fn close_slot(
        self: &Arc<Self>,
        link: Arc<Link>,
        slot: Slot,
        part: SyncScope,
        term: Term,
        losses: u64,
    ) -> Option<BoxFuture<'static, Group>> {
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
            if !term.is_hollow() {
                // `until` comes from the target, and the slot's new versions must exceed every
                // watermark. Cap `until` at this node's clock, so that a target whose clock was
                // wrong cannot push those versions into the future.
                watermarks::raise(header, target, until.min(as_of));
            }
        } else {
            watermarks::raise(header, target, as_of);
        }
        let forgotten = header.forgotten;
        let writes = header.copy.writes();
        let op = ReplicationOp::Synced { as_of, forgotten, writes };
        let synced = Group::of(&Item { slot, term, op });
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

fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<T, CallError> {
    postcard::from_bytes(message).map_err(|_| CallError::not_understood())
}

fn declined(slot: Slot, term: Term) -> Group {
    Group::of(&Item { slot, term, op: ReplicationOp::Declined })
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
    /// The unsent final items of the scanned slots.
    ends: FuturesUnordered<BoxFuture<'static, Group>>,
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
            ends: FuturesUnordered::new(),
        }
    }

    fn put(&mut self, end: &Group) {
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

    /// Sends the entries of a slot. Returns `false` if a large value did not arrive.
    async fn walk(
        &mut self,
        link: &Arc<Link>,
        slot: Slot,
        part: SyncScope,
        term: Term,
    ) -> Result<bool, CallError> {
        let mut from = (part != SyncScope::Nothing).then_some(0);
        let mut large = Vec::new();
        while let Some(hash) = from {
            self.mark_read_time();
            from = walk_step(
                &self.transfer.context.store,
                &self.transfer.context.metrics,
                WalkPosition { slot, from: hash, part },
                term,
                &mut self.buffer,
                &mut large,
            );
            self.end_step().await?;
        }
        if !large.is_empty() {
            self.send_all_ends().await?;
        }
        let has_arrived = self.transfer.send_large(link, slot, large, TransferPurpose::Sync).await;
        self.mark_read_time();
        Ok(has_arrived)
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
        self.transfer.pace(bytes).await;
        Ok(())
    }
}

/// The position at which the scan of a slot continues.
#[derive(Clone, Copy)]
struct WalkPosition {
    slot: Slot,
    /// The first key hash to visit.
    from: u64,
    part: SyncScope,
}

impl Recovery {
    /// Returns whether this node still replicates the slot to `target` under `term`. Replication
    /// can end during a sync even if the term stays the same: if the target answers an earlier
    /// write by saying that it does not hold the slot, this node stops sending it writes.
    fn is_source(&self, header: &SlotHeader, slot: Slot, term: Term, target: NodeId) -> bool {
        let follows = header.followers.contains(&target)
            || self.context.view.load().placement.holds(target, slot);
        follows && header.copy.is_primary() && header.copy.term() == term
    }

    /// Describes this node's existing copies of the slots that it requests.
    fn existing_copies(&self, slots: &SlotSet) -> BTreeMap<Slot, ExistingCopy> {
        self.roles.drop_provisional_copies(slots);
        let synced = self.context.store.slots_where(SlotHeader::has_entries).intersection(slots);
        let had = synced.iter().filter_map(|slot| {
            let may_try = self.roles.syncs().may_try(slot);
            let mut shard = self.context.store.lock(slot);
            let header = shard.header(slot);
            let digest = header.digest();
            let as_of = header.copy.as_of();
            if may_try {
                return Some((slot, ExistingCopy::Nearly { digest, as_of }));
            }
            if header.copy.is_stale() {
                // The writes that only this copy has were never acknowledged.
                if self.roles.is_outvoted() {
                    self.roles.drop_copy(&mut shard, slot);
                    return None;
                }
                return Some((slot, ExistingCopy::Something { as_of }));
            }
            // Drop a copy from an outdated snapshot. Otherwise it would count as in sync after the
            // sync, and contain deleted keys until the repair.
            if self.roles.warm_restart().is_outdated() && !header.copy.is_in_sync() {
                self.roles.drop_copy(&mut shard, slot);
                return None;
            }
            // Only a stale copy can have writes that the source never saw. A copy from before a
            // restart got all its writes from a primary. `u64::MAX` therefore tells the source that
            // every entry that only this copy has was deleted or evicted.
            Some((slot, ExistingCopy::Something { as_of: u64::MAX }))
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
        let mut keys = 0;
        for group in replication::groups(message) {
            let group = group.map_err(|_| CallError::not_understood())?;
            let Some(item @ &Item { slot, op, .. }) = group.items.first() else { continue };
            if !left.contains(slot) || defers(item) {
                continue;
            }
            keys += u64::from(matches!(op, ReplicationOp::Record(_)));
            let mut outcome = ApplyOutcome::InSync;
            self.replication.apply(
                source,
                self.context.clock.wall(),
                &group,
                Delivery::Request,
                &mut |applied| outcome = applied,
            );
            let is_synced = match (op, outcome) {
                (ReplicationOp::Declined, _) => false,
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

/// Encodes the next entries of a slot under one acquisition of its lock, and returns the next
/// hash. The keys of large values are added to `large` instead.
fn walk_step(
    store: &Store,
    metrics: &Metrics,
    WalkPosition { slot, from, part }: WalkPosition,
    term: Term,
    buffer: &mut Vec<u8>,
    large: &mut Vec<Vec<u8>>,
) -> Option<u64> {
    let since = match part {
        SyncScope::Since(clock) | SyncScope::Tombstones(clock) => clock,
        SyncScope::All | SyncScope::AllThenRepair(_) | SyncScope::Nothing => 0,
    };
    let only_tombstones = matches!(part, SyncScope::Tombstones(_));
    let mut keys = 0;
    let next = store.lock(slot).scan_while(slot, from, WALK_STEP, &mut |_, entry| {
        if entry.record().version.clock < since || only_tombstones && !entry.is_tombstone() {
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
    metrics.cluster.sync_keys_sent.increment(keys);
    next
}
