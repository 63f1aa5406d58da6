//! Sync: how a slot's records reach a node that lacks them.
//!
//! 1. The target opens a bulk stream to the primary, which is the source, and names the slots.
//! 2. For each slot the source notes the target as a follower, under the shard lock. From then on
//!    every write of the slot goes to the target too. Then the cursor starts.
//! 3. When the cursor has ended and the target has answered those writes, the source sends `Synced`
//!    on the stream. The target is in sync then, and the watermark is `as_of`.
//!
//! A source that is not the primary, or has dropped a write, sends `Declined`. When a stream is cut
//! off, the target keeps what has arrived. The next round of the reconciler asks again. A target
//! that knows higher terms tells them at the end, and they depose the source.
//!
//! The target may have entries of a slot already. Then it tells their digest, and the clock up to
//! which it should have everything:
//!
//! - If the digests are equal the source sends no values, only floors, tombstones and `Synced`.
//! - Else the source sends what is younger than that clock, and says `Declined`. The target asks
//!   again, and now the digests should be equal.
//! - If they still differ after two tries the source sends the whole slot, and a repair follows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::cluster::fault_injection::Rule;
use crate::cluster::replication::group::{Group, is_large};
use crate::cluster::replication::link::Link;
use crate::cluster::{ClusterHandle, ClusterState};
use crate::limits::{SYNC_MESSAGE_BYTES, WALK_STEP};
use crate::metrics::GaugeGuard;
use crate::peer::wire::message::{ApplyOutcome, PrimaryHint};
use crate::peer::wire::replication::{self, Item, ReplicationOp, put_item};
use crate::peer::{BulkMessage, BulkStream, CallError, Caller};
use crate::runtime::tasks::{self, BoxFuture};
use crate::store::SlotHeader;
use crate::types::{Instant, NodeId, Slot, SlotSet, Term};

use super::chunked::SentFor;
use super::watermarks;

/// The age of what was read first at which a message is closed, full or not. The target gives up a
/// stream whose messages seem to have lain somewhere.
const MESSAGE_AGE_MAX: Duration = Duration::from_millis(100);

/// Steps over entries between two turns for other tasks: together they take less than a
/// millisecond.
const STEPS_AT_ONCE: u32 = 32;

/// The first message of a sync's stream, from the target.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SyncRequest {
    slots: SlotSet,
    /// Those of which the target has entries: it was the primary under a lower term, or came back.
    had: BTreeMap<Slot, Had>,
}

/// The slots for which the target knows a higher term. It sends them at the end, if there are any.
type Refusals = BTreeMap<Slot, (Term, Option<PrimaryHint>)>;

/// What a target has of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Had {
    /// About the same as the source.
    Nearly {
        /// The digest of what it has.
        digest: u64,
        /// The clock up to which it should have everything.
        as_of: u64,
    },
    /// Something else. A sync does not bring the source what only the target has: a repair does.
    Something {
        /// The clock up to which the target had everything. What the source lacks of that was
        /// deleted or evicted.
        as_of: u64,
    },
}

/// What is to be sent of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    /// Everything.
    All,
    /// Everything, and a repair follows. What the target had up to that clock and the source lacks
    /// was deleted or evicted meanwhile.
    Repaired(u64),
    /// What was written after that clock; then the target asks again.
    Since(u64),
    /// Nothing: the target has it.
    Nothing,
    /// The tombstones since that clock: the target has all values.
    Tombstones(u64),
}

impl ClusterHandle {
    /// Syncs `slots` from `source`. Returns when each slot is in sync, declined or given up.
    pub(in crate::cluster) async fn sync_from(&self, source: NodeId, slots: SlotSet) {
        let mut left = self.shared.recovery.syncs.begin(&slots);
        let metrics = &self.shared.metrics.cluster;
        let under_way = GaugeGuard::new(&metrics.sync_receiving);
        match self.receive(source, &mut left).await {
            Ok(()) => metrics.sync_received.increment(1),
            Err(error) => {
                metrics.sync_received_failed.increment(1);
                tracing::warn!(node = %self.shared.name(source), slots = left.len(), %error, "sync was cut off");
            }
        }
        drop(under_way);
        left.iter().for_each(|slot| self.shared.recovery.syncs.end(slot, false));
        self.shared.ownership.request_round();
    }

    /// Takes each slot out of `left` when its sync has ended.
    async fn receive(&self, source: NodeId, left: &mut SlotSet) -> Result<(), CallError> {
        let (shared, mut refusals) = (&self.shared, Refusals::new());
        let mut stream = self.peers.open_bulk(source, shared.options.op_timeout).await?;
        self.tell_source(&stream, &SyncRequest { slots: left.clone(), had: shared.had(left) })
            .await?;
        while let Some(message) = stream.incoming.recv().await {
            let (message, had_slots) = (message?, !left.is_empty());
            shared.guard_custody(message.len(), left);
            if had_slots && left.is_empty() {
                return Ok(());
            }
            shared.receive_sync(source, &message, left, &mut refusals)?;
            self.evict_after_replication();
        }
        if !refusals.is_empty() {
            self.tell_source(&stream, &refusals).await?;
        }
        if left.is_empty() { Ok(()) } else { Err(CallError::Lost) }
    }

    async fn tell_source(&self, on: &BulkStream, what: &impl Serialize) -> Result<(), CallError> {
        let bytes = postcard::to_stdvec(what).map_err(|_| CallError::not_understood())?.into();
        let message = BulkMessage { read_at: self.shared.clock.now(), bytes };
        on.outgoing.send(message).await.map_err(|_| CallError::Lost)
    }

    /// Serves a sync that a peer asked for.
    pub(in crate::cluster) fn serve_sync(&self, from: Caller, stream: BulkStream) {
        let cache = self.clone();
        tasks::spawn("sync source", async move {
            let metrics = &cache.shared.metrics.cluster;
            let _under_way = GaugeGuard::new(&metrics.sync_sending);
            match cache.send_slots(from.node, stream).await {
                Ok(()) => metrics.sync_sent.increment(1),
                Err(error) => {
                    metrics.sync_sent_failed.increment(1);
                    tracing::warn!(node = %cache.shared.name(from.node), %error, "sync of a peer was cut off");
                }
            }
        });
    }

    async fn send_slots(&self, target: NodeId, stream: BulkStream) -> Result<(), CallError> {
        let BulkStream { outgoing, mut incoming } = stream;
        let Some(first) = incoming.recv().await else { return Ok(()) };
        let request: SyncRequest = decode(&first?)?;
        let mut sender = Sender::new(self, outgoing);
        for slot in request.slots.iter() {
            self.send_slot(target, slot, request.had.get(&slot), &mut sender).await?;
            sender.end_step().await?;
        }
        sender.send_all_ends().await?;
        drop(sender);
        let Some(last) = incoming.recv().await else { return Ok(()) };
        for (slot, (term, primary)) in decode::<Refusals>(&last?)? {
            self.shared.deposed(slot, term, primary);
        }
        Ok(())
    }

    /// Sends one slot: notes the target as a follower, and walks the slot.
    async fn send_slot(
        &self,
        target: NodeId,
        slot: Slot,
        had: Option<&Had>,
        sender: &mut Sender<'_>,
    ) -> Result<(), CallError> {
        let shared = &self.shared;
        sender.is_about_to_read();
        let (part, term, losses, link) = {
            let mut shard = shared.store.lock(slot);
            let header = shard.header_mut(slot);
            let term = header.copy.term();
            let link = shared.replication.link(target).filter(|_| header.copy.is_primary());
            let Some(link) = link else {
                sender.put(&declined(slot, term));
                return Ok(());
            };
            header.add_follower(target);
            let losses = link.losses();
            link.missed().clear(slot);
            for (db, version) in header.floors() {
                let happened = ReplicationOp::Floor { db, version };
                put_item(&mut sender.buffer, &Item { slot, term, op: happened });
            }
            let part = match had {
                None => Part::All,
                Some(Had::Something { as_of }) => Part::Repaired(*as_of),
                Some(Had::Nearly { digest, as_of })
                    if *digest == header.digest() || Rule::RestoredIsVerified.is_broken() =>
                {
                    let has_tombstones = header.tombstones() > 0;
                    if has_tombstones { Part::Tombstones(*as_of) } else { Part::Nothing }
                }
                Some(Had::Nearly { as_of, .. }) => Part::Since(*as_of),
            };
            (part, term, losses, link)
        };
        let has_arrived = sender.walk(&link, slot, part, term).await?;
        let asks_again = !has_arrived || matches!(part, Part::Since(_));
        if !asks_again && let Some(end) = self.close_slot(link, slot, part, term, losses) {
            sender.ends.push(end);
        } else {
            sender.put(&declined(slot, term));
        }
        Ok(())
    }

    /// The last item of a walked slot, ready when the writes that were queued meanwhile have ended.
    /// `None` if one was lost already, or if this node has lost the primary role or taken it anew.
    fn close_slot(
        &self,
        link: Arc<Link>,
        slot: Slot,
        part: Part,
        term: Term,
        losses: u64,
    ) -> Option<BoxFuture<'static, Group>> {
        let (shared, target, drops) = (&self.shared, link.node, link.drops());
        let wall = shared.clock.wall();
        let mut shard = shared.store.lock(slot);
        let as_of = shard.clock_mut().last(wall);
        let header = shard.header_mut(slot);
        if !shared.is_source(header, slot, term, target) || link.losses() != losses {
            return None;
        }
        if let Part::Repaired(until) = part {
            link.set_dirty(slot);
            if !term.is_hollow() {
                // A target whose clock was wrong must not pull the stamps of the slot with it.
                watermarks::raise(header, target, until.min(as_of));
            }
        } else {
            watermarks::raise(header, target, as_of);
        }
        let (forgotten, writes) = (header.forgotten, header.copy.writes());
        let happened = ReplicationOp::Synced { as_of, forgotten, writes };
        let synced = Group::of(&Item { slot, term, op: happened });
        let ends = link.ends(&[shared.store.shard_index(slot)]);
        let shared = Arc::clone(shared);
        Some(Box::pin(async move {
            let is_synced = link.drain(&ends, drops).await
                && shared.is_source(shared.store.lock(slot).header(slot), slot, term, target);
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
struct Sender<'a> {
    cache: &'a ClusterHandle,
    outgoing: mpsc::Sender<BulkMessage>,
    /// When the first of what is in the buffer was read.
    read_at: Instant,
    buffer: Vec<u8>,
    /// Steps since other tasks had their turn.
    steps: u32,
    /// The last items of the slots that are walked, as far as they are not sent.
    ends: FuturesUnordered<BoxFuture<'static, Group>>,
}

impl<'a> Sender<'a> {
    fn new(cache: &'a ClusterHandle, outgoing: mpsc::Sender<BulkMessage>) -> Self {
        let read_at = cache.shared.clock.now();
        Self {
            cache,
            outgoing,
            read_at,
            buffer: Vec::new(),
            steps: 0,
            ends: FuturesUnordered::new(),
        }
    }

    fn put(&mut self, end: &Group) {
        self.is_about_to_read();
        self.buffer.extend_from_slice(end.items());
    }

    fn put_ready_ends(&mut self) {
        while self.buffer.len() < SYNC_MESSAGE_BYTES
            && let Some(end) = self.ends.next().now_or_never().flatten()
        {
            self.put(&end);
        }
    }

    /// Sends the buffer, and the end of each walked slot as soon as it is ready.
    async fn send_all_ends(&mut self) -> Result<(), CallError> {
        loop {
            self.put_ready_ends();
            self.flush().await?;
            let Some(end) = self.ends.next().await else { return Ok(()) };
            self.put(&end);
        }
    }

    /// Sends the entries of a slot. Gives `false` if a large one has not arrived.
    async fn walk(
        &mut self,
        link: &Arc<Link>,
        slot: Slot,
        part: Part,
        term: Term,
    ) -> Result<bool, CallError> {
        let (mut from, mut large) = ((part != Part::Nothing).then_some(0), Vec::new());
        while let Some(hash) = from {
            self.is_about_to_read();
            from = self.cache.shared.walk_step(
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
        let has_arrived = self.cache.send_large(link, slot, large, SentFor::Sync).await;
        self.is_about_to_read();
        Ok(has_arrived)
    }

    fn is_about_to_read(&mut self) {
        if self.buffer.is_empty() {
            self.read_at = self.cache.shared.clock.now();
        }
    }

    /// Sends the buffer if it is full or old. Else it yields after some steps, so that other tasks
    /// have their turn.
    async fn end_step(&mut self) -> Result<(), CallError> {
        self.put_ready_ends();
        let age = self.cache.shared.clock.now().saturating_since(self.read_at);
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
        let message = Bytes::from(std::mem::take(&mut self.buffer));
        let message = BulkMessage { read_at: self.read_at, bytes: message };
        let bytes = message.bytes.len();
        self.outgoing.send(message).await.map_err(|_| CallError::Lost)?;
        self.cache.pace(bytes).await;
        Ok(())
    }
}

/// The place at which the walk over a slot continues.
#[derive(Clone, Copy)]
struct WalkPosition {
    slot: Slot,
    /// The first key hash to visit.
    from: u64,
    part: Part,
}

impl ClusterState {
    /// Whether this node still sends `target` the slot's writes, under that term. The target may
    /// have said meanwhile, of an older copy, that it has none. Then it was sent nothing since.
    fn is_source(&self, header: &SlotHeader, slot: Slot, term: Term, target: NodeId) -> bool {
        let follows =
            header.followers.contains(&target) || self.view.load().placement.holds(target, slot);
        follows && header.copy.is_primary() && header.copy.term() == term
    }

    /// What this node has already of the slots that it asks for.
    fn had(&self, slots: &SlotSet) -> BTreeMap<Slot, Had> {
        let synced = self.store.slots_where(SlotHeader::has_entries).intersection(slots);
        let had = synced.iter().filter_map(|slot| {
            let may_try = self.recovery.syncs.may_try(slot);
            let mut shard = self.store.lock(slot);
            let header = shard.header(slot);
            let (digest, as_of) = (header.digest(), header.copy.as_of());
            if may_try {
                return Some((slot, Had::Nearly { digest, as_of }));
            }
            if header.copy.is_stale() {
                return Some((slot, Had::Something { as_of }));
            }
            // Until the repair an outdated copy would be in sync with keys that were deleted.
            if self.recovery.kept.is_outdated() && !header.copy.is_in_sync() {
                self.ownership.drop_copy(&mut shard, slot);
                return None;
            }
            // Only a stale copy has news. One from before a restart had it all from a primary.
            Some((slot, Had::Something { as_of: u64::MAX }))
        });
        had.collect()
    }

    /// Encodes the next entries of a slot under one hold of its lock. Of `large` ones it notes
    /// the keys.
    fn walk_step(
        &self,
        WalkPosition { slot, from, part }: WalkPosition,
        term: Term,
        buffer: &mut Vec<u8>,
        large: &mut Vec<Vec<u8>>,
    ) -> Option<u64> {
        let since = match part {
            Part::Since(clock) | Part::Tombstones(clock) => clock,
            Part::All | Part::Repaired(_) | Part::Nothing => 0,
        };
        let only_tombstones = matches!(part, Part::Tombstones(_));
        let mut keys = 0;
        let next = self.store.lock(slot).scan_while(slot, from, WALK_STEP, &mut |_, entry| {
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
        self.metrics.cluster.sync_keys_sent.increment(keys);
        next
    }

    /// Applies one message of a sync to the slots that are `left`.
    fn receive_sync(
        &self,
        source: NodeId,
        message: &[u8],
        left: &mut SlotSet,
        refusals: &mut Refusals,
    ) -> Result<(), CallError> {
        let mut keys = 0;
        for group in replication::groups(message) {
            let group = group.map_err(|_| CallError::not_understood())?;
            let Some(&Item { slot, op: happened, .. }) = group.items.first() else { continue };
            if !left.contains(slot) {
                continue;
            }
            keys += u64::from(matches!(happened, ReplicationOp::Record(_)));
            let mut outcome = ApplyOutcome::InSync;
            self.apply(source, self.clock.wall(), &group, &mut |applied| outcome = applied);
            let is_synced = match (happened, outcome) {
                (ReplicationOp::Declined, _) => false,
                (_, ApplyOutcome::Deposed { term, primary }) => {
                    refusals.insert(slot, (term, primary));
                    false
                }
                (ReplicationOp::Synced { .. }, _) => true,
                _ => continue,
            };
            left.remove(slot);
            self.recovery.syncs.end(slot, is_synced);
        }
        self.metrics.cluster.sync_bytes_received.increment(message.len() as u64);
        self.metrics.cluster.sync_keys_received.increment(keys);
        self.metrics.store.writes_sync.increment(keys);
        Ok(())
    }
}

#[cfg(test)]
mod golden;
#[cfg(test)]
mod tests;
