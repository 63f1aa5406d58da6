//! Sends the contents of the replication queues to the replicas.
//!
//! The writes that a thread executes before its sending task runs are sent together, regardless of
//! their slots: normally one message to each replica, and one answer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{ChangeRef, NodeId, PartRef, Phase, RecordRef, Slot};
use chickadee_peer::wire::message::{ApplyOutcome, Response};
use chickadee_peer::wire::replication::{self, Item, ReplicationOp};
use chickadee_peer::{CallClass, CallError};
use chickadee_store::{EntryRef, Shard};
use chickadee_system::runtime::tasks::{self, lock};

use super::queue::queue_for;
use super::{Replication, Replicator};
use crate::copies::replication::queue::queue;
use crate::limits::REPLICATION_TIMEOUT;
use crate::peers::link::handle::LinkHandle;
use crate::peers::link::quorum::UnappliedWriteBatch;
use crate::peers::link::write_batch::{WriteBatch, is_large};
use crate::peers::link::{Link, Message, OutgoingWriteBatch, ToDrive};

/// The maximum delay before a message is resent.
const RETRY_DELAY_MAX: Duration = Duration::from_millis(100);

impl Replicator {
    /// Sends a write batch to one replica. Called under the slot's shard lock.
    pub(crate) fn replicate_to(
        self: &Arc<Self>,
        link: &Arc<Link>,
        outgoing: OutgoingWriteBatch<'_>,
    ) {
        let mut to_drive = ToDrive::new();
        queue_for(link, outgoing, &mut to_drive);
        self.drive(to_drive);
    }

    /// Sends a write batch to all other holders of a slot. Called under the slot's shard lock.
    pub(crate) fn replicate_to_all(self: &Arc<Self>, slot: Slot, write_batch: &WriteBatch) {
        let mut to_drive = ToDrive::new();
        queue(&self.context.view(), slot, write_batch, &mut to_drive);
        self.drive(to_drive);
    }

    /// Starts a task for each of these queues. Its first message includes the writes that this
    /// thread executes before the task runs.
    pub(crate) fn drive(self: &Arc<Self>, queues: ToDrive) {
        for (link, queue) in queues {
            if let Some((_, held)) = lock(&self.held).as_mut().filter(|it| it.0 == link.node) {
                held.push((link, queue));
                continue;
            }
            self.send(link, queue, None);
        }
    }

    /// Collects the queues to `peer` instead of sending them. [`Self::release_queues`] must follow
    /// before the thread runs another task.
    pub(crate) fn hold_queues(self: &Arc<Self>, peer: NodeId) {
        self.replication.links.links().get(&peer).inspect(|link| link.begin_message());
        let previous = lock(&self.held).replace((peer, ToDrive::new()));
        // Turns overlap only on a runtime with several threads.
        if let Some((_, queues)) = previous {
            self.drive(queues);
        }
    }

    /// Returns whether any queue has been collected since [`Self::hold_queues`].
    pub(crate) fn holds_queues(&self) -> bool {
        lock(&self.held).as_ref().is_some_and(|(_, queues)| !queues.is_empty())
    }

    /// Returns the held queues, which the caller must send.
    pub(crate) fn release_queues(&self, peer: NodeId) -> ToDrive {
        lock(&self.held).take_if(|it| it.0 == peer).map(|(_, queues)| queues).unwrap_or_default()
    }

    /// Sends a message that was taken from its queue, and then the rest of that queue.
    pub(crate) fn resume(self: &Arc<Self>, link: LinkHandle, message: Message) {
        self.send(link, message.queue, Some(message));
    }

    /// Ends a piggybacked message that an in-sync replica has applied.
    pub(crate) fn confirm(self: &Arc<Self>, link: LinkHandle, message: &Message) {
        link.health.record_answer();
        link.waits.record_piggyback();
        let (items, _) = link.end(message, Some(&[]));
        self.context.metrics.cluster.replicated_applied.increment(items as u64);
        if let Some(next) = link.take(message.queue) {
            self.resume(link, next);
        }
    }

    /// Starts a task that sends the contents of a queue until it is empty.
    fn send(self: &Arc<Self>, link: LinkHandle, queue: usize, mut first: Option<Message>) {
        let replicator = Arc::clone(self);
        tasks::spawn("replicate", async move {
            while let Some(message) = first.take().or_else(|| link.take(queue)) {
                replicator.deliver(&link, &message).await;
            }
        });
    }

    async fn deliver(self: &Arc<Self>, link: &Arc<Link>, message: &Message) {
        let timeout = self.context.options.call_timeout;
        // A paused peer without a connection has exited. Use a shorter timeout for a paused peer,
        // to detect its exit while the coordinators of these writes are still waiting.
        let is_paused = || self.context.view.load().phase_of(link.node) == Some(Phase::Paused);
        let mut attempt_timeout = if is_paused() { timeout / 4 } else { timeout };
        let started = self.context.clock.now();
        let mut pause = Duration::from_millis(5);
        let mut short = self.replication.shorten(link, message);
        loop {
            let request = short.as_ref().map_or(&message.batch.request, |it| &it.bytes);
            let peers = &self.calls.peers;
            let answer = peers
                .call_as(CallClass::Replication, link.node, request.clone(), attempt_timeout)
                .await;
            if answer.is_ok() {
                link.health.record_answer();
            } else {
                self.roles.note_answer(link.node, &answer);
            }
            match answer.as_deref().map(Response::decode) {
                Ok(Some(Response::Replicated(outcomes))) => {
                    let took = self.context.clock.now().saturating_since(started);
                    link.waits.record(took, message.batch.request.len());
                    return self.end_message(link, message, &outcomes);
                }
                // The replica lacks a value, and has applied nothing.
                Ok(_) if short.as_ref().is_some_and(|it| it.is_abridged) => {
                    link.clear_references(message);
                    short = self.replication.shorten(link, message);
                    continue;
                }
                Ok(_) => {
                    log::warn!(node = %link.node, "peer did not understand a replication batch");
                    break;
                }
                Err(CallError::Lost | CallError::Unreachable(_)) if is_paused() => break,
                Err(_) => {}
            }
            let left = (started + REPLICATION_TIMEOUT).saturating_since(self.context.clock.now());
            if link.health.is_gone() || left.is_zero() {
                break;
            }
            // Double the timeout. On a slow network each attempt queues behind the earlier ones, so
            // with a fixed timeout no attempt would finish in time.
            attempt_timeout = (attempt_timeout * 2).min(left).max(timeout);
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_DELAY_MAX);
        }
        let (items, _) = link.end(message, None);
        self.context.metrics.cluster.replicated_missed.increment(items as u64);
        self.roles.request_round();
    }

    /// Ends a message that the replica has answered with `outcomes`.
    #[inline]
    fn end_message(
        self: &Arc<Self>,
        link: &Arc<Link>,
        message: &Message,
        outcomes: &[ApplyOutcome],
    ) {
        let items = message.batch.items();
        if !outcomes.is_empty() {
            self.replication.note_outcomes(link, message.dirty_changes, items, outcomes);
            if outcomes.contains(&ApplyOutcome::Refused) {
                self.roles.request_round();
            }
        }
        let (count, lacking) = link.end(message, Some(outcomes));
        if outcomes.is_empty() {
            self.context.metrics.cluster.replicated_applied.increment(count as u64);
        } else {
            self.resend_full_values(link, items, lacking);
        }
    }

    /// Resends full values to a replica that lacks the base version of a change. A write that
    /// waited for the change now waits for the full value.
    fn resend_full_values(
        self: &Arc<Self>,
        link: &Arc<Link>,
        items: &[u8],
        lacking: Vec<UnappliedWriteBatch>,
    ) {
        if lacking.is_empty() {
            return;
        }
        let items: Vec<Item<'_>> = replication::items(items).flatten().collect();
        let mut sent = BTreeSet::new();
        for UnappliedWriteBatch { items: range, is_partial, acks } in lacking {
            let changed = items.get(range).unwrap_or_default();
            if is_partial {
                if let Some(acks) = acks {
                    self.replication.await_parts(link, changed, acks);
                }
                continue;
            }
            let Some(&Item { slot, .. }) = changed.first() else { continue };
            let acks = acks.as_ref();
            let shard = self.context.store.lock(slot);
            if !shard.header(slot).copy.is_primary() {
                acks.inspect(|acks| acks.disown());
                continue;
            }
            let mut write_batch = full_values(&shard, slot, changed, &mut sent);
            let Ok(room) = self.context.transient_memory.reserve_if_large(write_batch.bytes())
            else {
                // A repair will send the value.
                link.set_dirty(slot);
                acks.inspect(|acks| link.note_undelivered(Arc::clone(acks)));
                continue;
            };
            write_batch.make_standalone(room);
            self.replicate_to(link, OutgoingWriteBatch { slot, write_batch: &write_batch, acks });
        }
    }
}

/// Returns the current values of the items' keys as one write batch. `sent` has the keys whose
/// values were already resent. For such a key, the write batch has only an empty change that is
/// based on the current version. So a replica that did not get the value reports a missing base
/// again.
///
/// A renamed collection is sent whole, however large. Until its last part, the replica would
/// otherwise have the value under neither key.
fn full_values<'i>(
    shard: &Shard,
    slot: Slot,
    items: &[Item<'i>],
    sent: &mut BTreeSet<(Slot, &'i [u8])>,
) -> WriteBatch {
    let renamed = items.iter().filter_map(|item| match item.op {
        ReplicationOp::Renamed(rename) => Some(rename.key),
        _ => None,
    });
    let renamed: BTreeSet<_> = renamed.collect();
    let mut write_batch = WriteBatch::default();
    for item in items {
        let (key, version) = match item.op {
            ReplicationOp::Record(record) | ReplicationOp::Part(PartRef { record, .. }) => {
                (record.key, record.version)
            }
            ReplicationOp::Changed(change) => (change.key, change.version),
            ReplicationOp::Renamed(rename) => (rename.key, rename.version),
            _ => continue,
        };
        let is_new = sent.insert((slot, key));
        let op = match shard.find(slot, key).map(EntryRef::record) {
            // The key has been evicted in the meantime.
            None => ReplicationOp::Evicted { key, version },
            // Only name the version. If the replica lacks it, the value is sent later, in parts.
            Some(record) if is_large(record.body) && !renamed.contains(key) => {
                ReplicationOp::Part(PartRef::naming(record))
            }
            Some(RecordRef { version, expires_at, body, .. })
                if !is_new && !body.is_tombstone() =>
            {
                let base = version;
                let at = 0;
                let part = &[][..];
                ReplicationOp::Changed(ChangeRef { key, base, version, expires_at, at, part })
            }
            Some(record) => ReplicationOp::Record(record),
        };
        write_batch.put(&Item { slot, term: shard.header(slot).copy.term(), op });
    }
    write_batch
}

impl Replication {
    /// Handles a replica's outcome for each item.
    ///
    /// `missed` is the link's count of missed writes and repairs (`DirtySlots::changes`) when the
    /// message was first sent.
    fn note_outcomes(&self, link: &Link, missed: u64, items: &[u8], outcomes: &[ApplyOutcome]) {
        let metrics = &self.context.metrics.cluster;
        let node = link.node;
        // A repair ends with an `Equal` item. That item may be later in the same message as the
        // write that the replica answered with `Gap`.
        let is_repaired = |slot: Slot, behind: usize| {
            let mut rest = replication::items(items).flatten().skip(behind);
            rest.any(|item| item.slot == slot && item.op == ReplicationOp::Equal)
        };
        let decoded = replication::items(items).flatten();
        for (at, (outcome, item)) in outcomes.iter().zip(decoded).enumerate() {
            match outcome {
                ApplyOutcome::Deposed { term, primary } => {
                    metrics.replicated_deposed.increment(1);
                    self.roles.deposed(item.slot, *term, *primary);
                }
                ApplyOutcome::Partial => link.set_dirty(item.slot),
                ApplyOutcome::Unwanted => {}
                ApplyOutcome::Refused => metrics.replicated_missed.increment(1),
                ApplyOutcome::MissingBase => metrics.replicated_lacking.increment(1),
                ApplyOutcome::Gap if !link.dirty_slots().contains(item.slot) => {
                    // The gap is expected if this node has recorded a missed write or a repair
                    // since it first sent the message, or if a repair ends in this message.
                    if link.dirty_slots().changes() == missed && !is_repaired(item.slot, at) {
                        log::warn!(%node, slot = %item.slot, "a replica missed a write");
                        metrics.replicated_gaps.increment(1);
                        self.gaps.fetch_add(1, Ordering::Relaxed);
                    }
                    link.set_dirty(item.slot);
                }
                ApplyOutcome::InSync
                | ApplyOutcome::Gap
                | ApplyOutcome::OutOfSync
                | ApplyOutcome::Superseded { .. } => {
                    metrics.replicated_applied.increment(1);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::{BodyRef, NodeId, Phase, Term, Version};
    use chickadee_peer::memory::MemoryNetwork;
    use chickadee_peer::wire::replication::{join, put_item, put_number};
    use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
    use chickadee_store::SlotCopy;

    use super::*;
    use crate::state::ClusterState;
    use crate::tests::{handle_beside, node, table};

    const TERM: Term = Term { counter: 1, node: 1 };

    fn version(clock: u64) -> Version {
        Version { term: 1, clock, origin: 1 }
    }

    fn record(key: &'static [u8], clock: u64, value: &'static [u8]) -> ReplicationOp<'static> {
        let body = BodyRef::String(value);
        ReplicationOp::Record(RecordRef {
            key,
            version: version(clock),
            expires_at: None,
            body,
            is_plain: false,
        })
    }

    fn append(key: &'static [u8], clock: u64, at: usize) -> ReplicationOp<'static> {
        let base = version(clock - 1);
        let version = version(clock);
        ReplicationOp::Changed(ChangeRef { key, base, version, expires_at: None, at, part: b"+" })
    }

    fn write_batch(slot: Slot, op: &[ReplicationOp<'_>]) -> Vec<u8> {
        let mut batch = Vec::new();
        let mut last = None;
        for op in op {
            if let Some(last) = last {
                join(&mut batch, last);
            }
            last = Some(batch.len());
            put_item(&mut batch, &Item { slot, term: TERM, op: *op });
        }
        batch
    }

    #[test]
    fn a_replica_without_the_base_is_sent_full_values() {
        let [replica, primary] = [0, 1].map(|_| {
            let state = node(table(&[(0, Phase::Active), (1, Phase::Active)]));
            let slot = Slot::from_hash(0);
            let mut shard = state.context.store.lock(slot);
            shard.header_mut(slot).copy = SlotCopy::IN_SYNC;
            drop(shard);
            state
        });
        let slot = Slot::from_hash(0);
        let hear = |op: &[ReplicationOp<'_>]| {
            let response = replica.replication.apply_batch(NodeId(1), &write_batch(slot, op));
            let Response::Replicated(outcomes) = response else { panic!("{response:?}") };
            outcomes
        };
        let value = |state: &ClusterState, key: &[u8]| {
            state
                .context
                .store
                .lock(slot)
                .find(slot, key)
                .and_then(EntryRef::value)
                .map(<[u8]>::to_vec)
        };
        assert_eq!(hear(&[record(b"\0a", 5, b"a")]), []);
        // The second change is based on the result of the first.
        assert_eq!(hear(&[append(b"\0a", 6, 1), append(b"\0a", 7, 2)]), []);
        assert_eq!(value(&replica, b"\0a").as_deref(), Some(&b"a++"[..]));

        let half = [record(b"\0c", 8, b"c"), append(b"\0b", 9, 1), append(b"\0b", 10, 2)];
        assert_eq!(hear(&half), [ApplyOutcome::MissingBase; 3]);
        assert_eq!(value(&replica, b"\0c"), None, "a write batch is applied atomically");

        let items: Vec<Item<'_>> =
            half.iter().map(|it| Item { slot, term: TERM, op: *it }).collect();
        let mut shard = primary.context.store.lock(slot);
        let header = shard.header_mut(slot);
        header.copy = SlotCopy::PRIMARY.under(TERM);
        let ReplicationOp::Record(now) = record(b"\0b", 10, b"b++") else { unreachable!() };
        shard.merge(slot, now);
        let mut done = BTreeSet::new();
        let sent = full_values(&shard, slot, &items[..2], &mut done);
        let again = full_values(&shard, slot, &items[1..], &mut done);
        let evicted = ReplicationOp::Evicted { key: b"\0c", version: version(8) };
        assert_eq!(sent.items(), write_batch(slot, &[evicted, record(b"\0b", 10, b"b++")]));
        drop(shard);
        // The value was lost in transit, so the write batch after it must not be acknowledged.
        let ask = || replica.replication.apply_batch(NodeId(1), again.items());
        assert_eq!(ask(), Response::Replicated(vec![ApplyOutcome::MissingBase; 2]));
        let response = replica.replication.apply_batch(NodeId(1), sent.items());
        assert_eq!(response, Response::Replicated(Vec::new()));
        assert_eq!(value(&replica, b"\0b").as_deref(), Some(&b"b++"[..]));
        assert_eq!(ask(), Response::Replicated(Vec::new()));
    }

    #[test]
    fn a_late_duplicate_revives_no_key_whose_tombstone_is_gone() {
        let replica = node(table(&[(0, Phase::Active), (1, Phase::Active)]));
        let slot = chickadee_base::ring::slot_of(b"a");
        let store = &replica.context.store;
        store.lock(slot).header_mut(slot).copy = SlotCopy::IN_SYNC;
        let has_key_after = |body, number: u32| {
            let version = version(number.into());
            let record =
                RecordRef { key: b"\0a", version, expires_at: None, body, is_plain: false };
            let mut batch = write_batch(slot, &[ReplicationOp::Record(record)]);
            put_number(&mut batch, 0, number);
            replica.replication.apply_batch(NodeId(1), &batch);
            store.lock(slot).header(slot).keys() == 1
        };
        let value = BodyRef::String(b"v");
        assert!(has_key_after(value, 1) && !has_key_after(BodyRef::Tombstone, 2));
        assert_eq!(store.lock(slot).retire_tombstones(3, 1), 1);
        assert!(!has_key_after(value, 1) && has_key_after(value, 3));
    }

    #[test]
    fn a_replica_detects_a_missed_write() {
        let members = table(&[(0, Phase::Active), (1, Phase::Active)]);
        let [replica, primary] = [0, 1].map(|_| node(Arc::clone(&members)));
        let slot = Slot::from_hash(0);
        replica.context.store.lock(slot).header_mut(slot).copy = SlotCopy::IN_SYNC;
        let hear = |op, number| {
            let mut batch = write_batch(slot, &[op]);
            put_number(&mut batch, 0, number);
            match replica.replication.apply_batch(NodeId(1), &batch) {
                Response::Replicated(outcomes) => outcomes,
                other => panic!("{other:?}"),
            }
        };
        let write = |clock| record(b"\0a", clock, b"a");
        assert_eq!(hear(write(5), 7), [], "the first write of a term may have any number");
        assert_eq!(hear(write(6), 8), []);
        assert_eq!(hear(write(8), 10), [ApplyOutcome::Gap]);
        assert_eq!(hear(write(8), 10), [], "the same message once more");
        assert!(!hear(write(6), 8).contains(&ApplyOutcome::Gap), "a message that comes late");
        assert_eq!(hear(ReplicationOp::Equal, u32::MAX), [], "it was repaired");
        assert_eq!(hear(write(9), 0), []);

        primary.publish(members);
        let link = primary.links.link(NodeId(1)).expect("a member has a link");
        let items = write_batch(slot, &[write(8)]);
        let note =
            |missed| primary.replication.note_outcomes(&link, missed, &items, &[ApplyOutcome::Gap]);
        let changes = || link.dirty_slots().changes();
        note(changes());
        assert!(link.dirty_slots().contains(slot), "it is to be repaired");
        note(changes());
        link.dirty_slots().clear(slot);
        note(0);
        assert_eq!(primary.gaps(), 1, "a gap that the primary knew of is not counted");
        let repaired = [items, write_batch(slot, &[ReplicationOp::Equal])].concat();
        let outcomes = [ApplyOutcome::Gap, ApplyOutcome::InSync];
        link.dirty_slots().clear(slot);
        primary.replication.note_outcomes(&link, changes(), &repaired, &outcomes);
        assert_eq!(primary.gaps(), 1, "a gap that the same message repairs is not counted");
    }

    /// A replica that reports a gap before every write.
    struct LaggingReplica;

    impl Serve for LaggingReplica {
        fn serve(&self, _from: Caller, _request: &[u8], _timeout: Duration) -> ServerAnswer {
            ServerAnswer::Now(Response::Replicated(vec![ApplyOutcome::Gap]).encode())
        }

        fn serve_bulk(&self, _from: Caller, _stream: BulkStream) {}
    }

    #[tokio::test(start_paused = true)]
    async fn a_declined_piggyback_counts_a_gap_unless_a_repair_follows_it() {
        for (is_repaired, gaps) in [(true, 0), (false, 1)] {
            let members = table(&[(0, Phase::Active), (1, Phase::Active)]);
            let primary = node(Arc::clone(&members));
            primary.publish(members);
            let network = MemoryNetwork::new();
            let _replica = network.join(NodeId(1), Arc::new(LaggingReplica));
            let handle = handle_beside(Arc::clone(&primary), &network);
            let link = primary.links.link(NodeId(1)).unwrap();
            let slot = Slot::from_hash(0);
            link.dirty_slots().clear(slot);
            let write = WriteBatch::of(&Item { slot, term: TERM, op: record(b"\0a", 5, b"a") });
            let queue = link.push(OutgoingWriteBatch::unawaited(slot, &write)).unwrap();
            let piggybacked = link.take(queue).unwrap();
            let begun = link.dirty_slots().begin_slot_repair(slot);
            link.dirty_slots().end_slot_repair(slot, begun, is_repaired);
            handle.services.replicator.deliver(&link, &piggybacked).await;
            assert_eq!(primary.gaps(), gaps);
        }
    }
}
