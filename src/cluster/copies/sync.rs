//! Sync: how a slot's records reach a node that lacks them.
//!
//! 1. The target opens a bulk stream to the primary, which is the source. It names the slots and a
//!    session.
//! 2. For each slot the source notes the target as a follower, under the shard lock. From then on
//!    every write of the slot goes to the target too. Then the cursor starts.
//! 3. When the cursor ends the source sends `Synced` in the replication queue, behind those writes,
//!    and `CursorEnd` on the stream. With both the target is in sync, and the watermark is `as_of`.
//!
//! A source that is not the primary answers `Declined`. When a stream is cut off, the target keeps
//! what has arrived. The next round of the reconciler asks again.
//!
//! The target may have entries of a slot already. Then it tells their digest, and the clock up to
//! which it should have everything:
//!
//! - If the digests are equal the source sends nothing but the ends.
//! - Else the source sends what is younger than that clock, and says `Declined`. The target asks
//!   again, and now the digests should be equal.
//! - If they still differ after two tries the source sends the whole slot, and a repair follows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::cluster::breakage::Rule;
use crate::cluster::{Cache, Shared};
use crate::limits::{SYNC_MESSAGE_BYTES, WALK_STEP};
use crate::metrics::UnderWay;
use crate::peers::{BulkMessage, BulkStream, CallError, Caller};
use crate::store::SlotHeader;
use crate::tasks;
use crate::types::{Instant, NodeId, Slot, SlotSet, Term};
use crate::wire::message::Applied;
use crate::wire::replication::{self, Happened, Item, put_item};

use super::group::{Group, is_large};
use super::large::SentFor;
use super::link::{Link, Outgoing};
use super::watermarks;

/// The age of what was read first at which a message is closed, full or not. The target gives up a
/// stream whose messages seem to have lain somewhere.
const MESSAGE_AGE_MAX: Duration = Duration::from_millis(100);

/// Steps over entries between two turns for other tasks: together they take less than a
/// millisecond.
const STEPS_AT_ONCE: u32 = 32;

/// The first message of a sync's stream, from the target.
#[derive(Debug, Serialize, Deserialize)]
struct SyncRequest {
    session: u64,
    slots: SlotSet,
    /// Those of which the target has entries: it was the primary under a lower term, or came back.
    had: BTreeMap<Slot, Had>,
}

/// What a target has of a slot.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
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

impl Cache {
    /// Syncs `slots` from `source`. Returns when each slot is in sync, declined or given up.
    pub(in crate::cluster) async fn sync_from(&self, source: NodeId, slots: SlotSet) {
        let session = self.shared.syncs.begin(&slots);
        let count = slots.len();
        let metrics = &self.shared.metrics.cluster;
        let under_way = UnderWay::on(&metrics.sync_receiving);
        match self.receive(source, session, slots).await {
            Ok(()) => metrics.sync_received.increment(1),
            Err(error) => {
                metrics.sync_received_failed.increment(1);
                tracing::warn!(node = %self.shared.name(source), slots = count, %error, "sync was cut off");
            }
        }
        drop(under_way);
        self.shared.syncs.end(session);
        self.shared.kick();
    }

    async fn receive(&self, source: NodeId, session: u64, slots: SlotSet) -> Result<(), CallError> {
        let shared = &self.shared;
        let mut stream = self.peers.open_bulk(source, shared.options.op_timeout).await?;
        let had = shared.had(&slots);
        let request = postcard::to_stdvec(&SyncRequest { session, slots, had })
            .map_err(|error| CallError::Refused(error.to_string()))?;
        let request = BulkMessage { read_at: shared.clock.now(), bytes: request.into() };
        stream.outgoing.send(request).await.map_err(|_| CallError::Lost)?;
        while let Some(message) = stream.incoming.recv().await {
            let message = message?;
            shared.metrics.cluster.sync_bytes_received.increment(message.len() as u64);
            shared.receive_sync(source, session, &message);
        }
        // The stream ends before the last `Synced` has come through the replication queues.
        let patience = crate::clock::within(Duration::from_secs(5), async {
            while shared.syncs.remaining(session) > 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
        patience.await.ok_or(CallError::TimedOut)
    }

    /// Serves a sync that a peer asked for.
    pub(in crate::cluster) fn serve_sync(&self, from: Caller, stream: BulkStream) {
        let cache = self.clone();
        tasks::spawn("sync source", async move {
            let metrics = &cache.shared.metrics.cluster;
            let _under_way = UnderWay::on(&metrics.sync_sending);
            match cache.send_slots(from.node, stream).await {
                Ok(()) => metrics.sync_sent.increment(1),
                Err(error) => {
                    metrics.sync_sent_failed.increment(1);
                    tracing::warn!(node = %cache.shared.name(from.node), %error, "sync of a peer was cut off");
                }
            }
        });
    }

    async fn send_slots(&self, target: NodeId, mut stream: BulkStream) -> Result<(), CallError> {
        let Some(first) = stream.incoming.recv().await else { return Ok(()) };
        let request: SyncRequest =
            postcard::from_bytes(&first?).map_err(|error| CallError::Refused(error.to_string()))?;
        let read_at = self.shared.clock.now();
        let buffer = Vec::new();
        let mut sender = Sender { cache: self, stream: &stream, read_at, buffer, steps: 0 };
        for slot in request.slots.iter() {
            self.send_slot(target, slot, &request, &mut sender).await?;
            sender.end_step().await?;
        }
        sender.flush().await
    }

    /// Sends one slot: notes the target as a follower, walks the slot, closes with both ends.
    async fn send_slot(
        &self,
        target: NodeId,
        slot: Slot,
        request: &SyncRequest,
        sender: &mut Sender<'_>,
    ) -> Result<(), CallError> {
        let shared = &self.shared;
        sender.is_about_to_read();
        let (part, term, drops, link) = {
            let mut shard = shared.store.lock(slot);
            let header = shard.header_mut(slot);
            let term = header.copy.term();
            let link = shared.link(target).filter(|_| header.copy.is_primary());
            let Some(link) = link else {
                put_item(&mut sender.buffer, &Item { slot, term, happened: Happened::Declined });
                return Ok(());
            };
            header.add_follower(target);
            let drops = link.losses();
            link.missed().clear(slot);
            for (db, version) in header.floors() {
                let happened = Happened::Floor { db, version };
                put_item(&mut sender.buffer, &Item { slot, term, happened });
            }
            let part = match request.had.get(&slot) {
                None => Part::All,
                Some(Had::Something { as_of }) => Part::Repaired(*as_of),
                Some(Had::Nearly { digest, as_of })
                    if *digest == header.digest() || Rule::KeptIsProved.is_broken() =>
                {
                    let has_tombstones = header.tombstones() > 0;
                    if has_tombstones { Part::Tombstones(*as_of) } else { Part::Nothing }
                }
                Some(Had::Nearly { as_of, .. }) => Part::Since(*as_of),
            };
            (part, term, drops, link)
        };
        let has_arrived = sender.walk(&link, (slot, part), term).await?;
        let asks_again = !has_arrived || matches!(part, Part::Since(_));
        let session = request.session;
        let is_closed =
            !asks_again && self.close_slot(target, slot, (session, part), (term, drops));
        let happened = if is_closed { Happened::CursorEnd { session } } else { Happened::Declined };
        put_item(&mut sender.buffer, &Item { slot, term, happened });
        Ok(())
    }

    /// Queues `Synced` behind the writes that went to the target meanwhile. Gives `false` if one of
    /// them was dropped, or if this node has lost the primary role or taken it anew.
    fn close_slot(
        &self,
        target: NodeId,
        slot: Slot,
        (session, part): (u64, Part),
        (term, drops): (Term, u64),
    ) -> bool {
        let shared = &self.shared;
        let Some(link) = shared.link(target) else { return false };
        let wall = shared.clock.wall();
        let mut shard = shared.store.lock(slot);
        let as_of = shard.clock_mut().last(wall);
        let header = shard.header_mut(slot);
        // The target may have said meanwhile, of an older copy, that it has none. Then it was
        // sent nothing since.
        let follows =
            header.followers.contains(&target) || shared.view.load().placement.holds(target, slot);
        if !header.copy.is_primary()
            || !follows
            || header.copy.term() != term
            || link.losses() != drops
        {
            return false;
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
        let happened = Happened::Synced { session, as_of, forgotten: header.forgotten };
        let group = Group::of_primary(slot, header, happened);
        self.tell_one(&link, Outgoing::untallied(slot, &group));
        true
    }
}

/// Collects items into messages and sends them at the configured pace.
struct Sender<'a> {
    cache: &'a Cache,
    stream: &'a BulkStream,
    /// When the first of what is in the buffer was read.
    read_at: Instant,
    buffer: Vec<u8>,
    /// Steps since other tasks had their turn.
    steps: u32,
}

impl Sender<'_> {
    /// Sends the entries of a slot. Gives `false` if a large one has not arrived.
    async fn walk(
        &mut self,
        link: &Arc<Link>,
        (slot, part): (Slot, Part),
        term: Term,
    ) -> Result<bool, CallError> {
        let (mut from, mut large) = ((part != Part::Nothing).then_some(0), Vec::new());
        while let Some(hash) = from {
            self.is_about_to_read();
            from =
                self.cache.shared.walk_step((slot, hash, part), term, &mut self.buffer, &mut large);
            self.end_step().await?;
        }
        if !large.is_empty() {
            self.flush().await?;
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
        self.stream.outgoing.send(message).await.map_err(|_| CallError::Lost)?;
        self.cache.pace(bytes).await;
        Ok(())
    }
}

impl Shared {
    /// What this node has already of the slots that it asks for.
    fn had(&self, slots: &SlotSet) -> BTreeMap<Slot, Had> {
        let synced = self.store.slots_where(SlotHeader::has_entries).intersection(slots);
        let had = synced.iter().map(|slot| {
            let may_try = self.syncs.may_try(slot);
            let shard = self.store.lock(slot);
            let header = shard.header(slot);
            let (digest, as_of) = (header.digest(), header.copy.as_of());
            if may_try {
                return (slot, Had::Nearly { digest, as_of });
            }
            // Only a stale copy has news. One from before a restart had it all from a primary.
            (slot, Had::Something { as_of: if header.copy.is_stale() { as_of } else { u64::MAX } })
        });
        had.collect()
    }

    /// Encodes the next entries of a slot under one hold of its lock. Of `large` ones it notes
    /// the keys.
    fn walk_step(
        &self,
        (slot, from, part): (Slot, u64, Part),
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
                put_item(buffer, &Item { slot, term, happened: Happened::Record(entry.record()) });
            }
            keys += 1;
            buffer.len() < SYNC_MESSAGE_BYTES
        });
        self.metrics.cluster.sync_keys_sent.increment(keys);
        next
    }

    /// Applies one message of a sync.
    fn receive_sync(&self, source: NodeId, session: u64, message: &[u8]) {
        let mut keys = 0;
        for item in replication::items(message) {
            let item = item.inspect_err(|error| {
                tracing::warn!(node = %source, %error, "message of a sync is damaged");
            });
            let Ok(item) = item else { break };
            keys += u64::from(matches!(item.happened, Happened::Record(_)));
            let group = replication::Group { items: SmallVec::from([item]), number: None };
            self.apply((source, self.clock.wall()), &group, &mut |outcome| {
                if matches!(outcome, Applied::Deposed { .. }) {
                    self.syncs.cut_off(session, item.slot);
                }
            });
        }
        self.metrics.cluster.sync_keys_received.increment(keys);
        self.metrics.store.writes_sync.increment(keys);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use std::sync::Arc;

    use super::*;
    use crate::cluster::copies::syncing::TRIES_MAX;
    use crate::cluster::tests::{cache_beside, clock, node, node_by, put, table};
    use crate::peers::memory::MemoryNetwork;
    use crate::store::SlotCopy;
    use crate::types::{Phase, Version};

    /// A value had expired everywhere. The one before it came back with a node that was started
    /// again from an older snapshot.
    #[test]
    fn a_copy_from_before_a_restart_brings_no_news() {
        let shared = node(table(&[(0, Phase::Active)]));
        let slots: Vec<Slot> = Slot::all().take(2).collect();
        for slot in &slots {
            put(&shared, *slot, b"\0key", Version { term: 1, clock: 9, origin: 1 });
        }
        let (kept, stale) = (slots[0], slots[1]);
        shared.store.lock(kept).header_mut(kept).copy.keep_from_before(5);
        let mut copy = SlotCopy::PRIMARY;
        copy.synced(5);
        copy.follow(Term { counter: 2, node: 2 }, None, None);
        shared.store.lock(stale).header_mut(stale).copy = copy;
        let slots = slots.into_iter().collect();
        let tries: Vec<_> = (0..=TRIES_MAX).map(|_| shared.had(&slots)).collect();
        let had = tries.last().expect("there are some");
        assert!(matches!(had[&kept], Had::Something { as_of: u64::MAX }));
        assert!(matches!(had[&stale], Had::Something { as_of: 5 }), "what it had up to then");
    }

    /// Where a source was slow a message filled up for seconds, and the target gave the sync up.
    #[tokio::test(start_paused = true)]
    async fn a_message_leaves_before_its_target_takes_it_for_old() {
        let clock = clock();
        let shared = node_by(Arc::clone(&clock), table(&[(0, Phase::Active)]));
        let cache = cache_beside(shared, &MemoryNetwork::new());
        let ((outgoing, mut sent), (_, incoming)) = (mpsc::channel(1), mpsc::channel(1));
        let stream = BulkStream { outgoing, incoming };
        let read_at = cache.shared.clock.now();
        let mut sender =
            Sender { cache: &cache, stream: &stream, read_at, buffer: Vec::new(), steps: 0 };
        clock.skip(MESSAGE_AGE_MAX);
        sender.end_step().await.unwrap();
        assert!(sent.try_recv().is_err(), "there is nothing to send");
        sender.is_about_to_read();
        sender.buffer.push(0);
        sender.end_step().await.unwrap();
        assert!(sent.try_recv().is_err(), "it is young");
        clock.skip(MESSAGE_AGE_MAX);
        sender.end_step().await.unwrap();
        assert_eq!(sent.try_recv().unwrap().bytes.len(), 1);
    }
}
