//! Repair: the primary of a slot finds and resolves the differences between its copy and a
//! replica's.
//!
//! 1. The primary compares digests. If they are equal, the slot is done, and the replica's
//!    watermark advances to the clock of one second before the digests were requested.
//! 2. A `comparison` finds the entries that differ, apart from expired ones. Entries from the last
//!    second are skipped, because they may still be in a replication queue. In a *dirty* slot they
//!    count too, because their replication may have failed.
//! 3. Entries that are missing or older on the replica are sent through the replication queue.
//!    Entries that are older on the primary are fetched. An entry that the primary lacks is fetched
//!    if it is newer than both the replica's watermark and the eviction watermark. Otherwise the
//!    primary once had it and has since removed it, so the replica drops it too.
//!
//! A slot is *dirty* when a replica missed one of its writes. Dirty slots are repaired within a
//! second. All slots are repaired every `cluster.repair_interval`, and when a member is gone or has
//! restarted. Such a member may have taken slots over and informed only one of their replicas.
//! Without a repair, the primary that this member displaced would keep its old term, while the
//! informed replica follows the new term.
//!
//! Values are sent first, then removals, and the intent table last. An interrupted repair thus does
//! not delete the old key of a renamed value while the new one is still to be sent.
//!
//! An intent table of an earlier term is never fetched. It may have an unacknowledged commit
//! record, whose keys this primary has served since. The primary's own intent table replaces it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::hlc;
use chickadee_base::log;
use chickadee_base::types::{
    Db, Event, Generation, NodeId, Slot, SlotSet, Term, Version, intent_table_slot,
};
use chickadee_peer::CallError;
use chickadee_peer::wire::message::{ListedEntry, Request, Response};
use chickadee_peer::wire::replication::{Item, ReplicationOp};
use chickadee_peer::wire::snapshot::{Reader, put_record};
use chickadee_store::{INTENT_TABLE_HASH, MergeOutcome, Shard, Store};
use chickadee_system::metrics::{Metrics, level};
use chickadee_system::runtime::beat;
use chickadee_system::runtime::clock::SharedClock;
use chickadee_system::runtime::tasks::Stop;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Semaphore;

use super::CopyTransfer;
use super::chunked::TransferPurpose;
use super::comparison::{Comparison, batches, exceeds, listed_at};
use crate::copies::replication::compression::fetched_records;
use crate::copies::replication::receipts::note_discontinuity;
use crate::events::observers::event_log::Marker;
use crate::execution::locks::intent_table;
use crate::execution::locks::renames::preserve_sources;
use crate::failover::roles::watermarks;
use crate::limits::{SYNC_MESSAGE_BYTES, WALK_STEP};
use crate::peers::link::peer_health::Liveness;
use crate::peers::link::write_batch::{WriteBatch, is_large};
use crate::peers::link::{Link, OutgoingWriteBatch};
use crate::view::View;

/// The interval between checks for dirty slots.
const DIRTY_INTERVAL: Duration = Duration::from_secs(1);
/// The age in milliseconds from which an entry is assumed to have reached the replicas. Younger
/// entries are compared only in dirty slots.
const ARRIVED_MILLIS: u64 = 1_000;
/// The number of slots in one `Digests` call.
pub(crate) const DIGESTS_AT_ONCE: usize = 1_024;
/// The number of slots that are repaired concurrently. Each needs several sequential calls.
const REPAIRS_AT_ONCE: usize = 16;
/// The number of records in one `Fetch` call.
const FETCH_AT_ONCE: usize = 64;

/// The differences between a replica and the primary.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Difference {
    /// Hashes that are missing or older on the replica.
    send: Vec<u64>,
    /// Hashes that are older on the primary, or that it lacks and may never have had.
    pub(crate) fetch: Vec<u64>,
    /// Entries that the primary has removed. The replica drops them.
    pub(crate) absent: Vec<(u64, Version)>,
}

impl Difference {
    /// Splits off the removals. They follow the values, so that the replica has a renamed value
    /// under its new key before it drops the old one.
    fn take_removals(&mut self, ours: &[ListedEntry]) -> Self {
        let deleted: BTreeSet<u64> =
            ours.iter().filter_map(|(hash, _, tombstone)| tombstone.then_some(*hash)).collect();
        Self {
            send: self.send.extract_if(.., |hash| deleted.contains(hash)).collect(),
            fetch: Vec::new(),
            absent: std::mem::take(&mut self.absent),
        }
    }
}

/// The outcome of the repair of one slot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RepairOutcome {
    /// The copies differed only in expired values, or in writes that are in flight.
    Unneeded,
    Complete,
    /// The repair must be repeated, for example because this node is no longer the primary.
    Incomplete,
}

/// Runs repairs until the task group stops. Also sends the large collections that a replica needs
/// before it can acknowledge a waiting write.
pub(crate) async fn run(transfer: Arc<CopyTransfer>, stop: Stop) {
    tokio::select! {
            biased;
            () = run_rounds(&transfer, stop) => {}
            () = transfer.finish_writes() => {}
    () = transfer.finish_undelivered() => {}
        }
}

async fn run_rounds(transfer: &Arc<CopyTransfer>, mut stop: Stop) {
    let interval = transfer.context.options.repair_interval;
    let mut last_full = transfer.context.clock.now();
    let mut lives = generations_in(&transfer.context.view());
    while stop.sleep(beat::pause(DIRTY_INTERVAL)).await {
        let last_lives = std::mem::replace(&mut lives, generations_in(&transfer.context.view()));
        let has_ended = |(node, life): (&NodeId, &Generation)| lives.get(node) != Some(life);
        let is_due = transfer.context.clock.now().saturating_since(last_full) >= interval;
        if is_due || last_lives.iter().any(has_ended) {
            last_full = transfer.context.clock.now();
            record_round(
                &transfer.context.clock,
                &transfer.context.metrics,
                transfer.repair_round(true).await,
            );
        } else {
            transfer.repair_round(false).await;
        }
    }
}

/// Returns the generations of the other members that are not gone.
fn generations_in(view: &View) -> BTreeMap<NodeId, Generation> {
    view.others().map(|member| (member.identity.node, member.identity.generation)).collect()
}

impl CopyTransfer {
    /// Repairs the copies of every live peer: all slots if `full`, else only the dirty ones.
    /// Returns the number of copies that differed, or `None` if a peer's repair failed.
    async fn repair_round(&self, full: bool) -> Option<usize> {
        let view = self.context.view();
        let mut divergent = Some(0);
        for node in view.peers() {
            let Some(link) = self.links.link(node) else { continue };
            link.review_missed();
            if view.liveness(node) != Liveness::Alive || (!full && link.dirty_slots().is_empty()) {
                continue;
            }
            let slots = if full { SlotSet::full() } else { link.dirty_slots().dirty() };
            match self.repair_with(node, &slots).await {
                Ok(more) => divergent = divergent.map(|so_far| so_far + more),
                Err(error) => {
                    divergent = None;
                    log::debug!(%node, %error, "repair was cut off");
                }
            }
        }
        divergent
    }

    /// Repairs those of `slots` of which this node is the primary and which `node` last reported as
    /// in sync. Such a slot can still be dirty, because `node` may not know that it missed a write.
    /// Returns the number of slots that differed.
    pub(crate) async fn repair_with(
        &self,
        node: NodeId,
        slots: &SlotSet,
    ) -> Result<usize, CallError> {
        let Some(link) = self.links.link(node) else {
            return Ok(0);
        };
        let own = self.roles.own_report();
        let due: Vec<Slot> = slots
            .iter()
            .filter(|slot| {
                own.primary.contains(*slot) && self.roles.reports().is_in_sync(node, *slot)
            })
            .collect();
        let mut divergent = 0;
        for chunk in due.chunks(DIGESTS_AT_ONCE) {
            // `begin_repair` clears the dirty marks. Call it before the slots are read, so that the
            // mark of a write that is missed during the repair is not lost.
            let dirty = link.dirty_slots().begin_repair(chunk);
            let mut left = dirty.clone();
            let outcome = self.repair_chunk(&link, chunk, &mut left).await;
            link.dirty_slots().end_repair(&dirty, &left);
            divergent += outcome?;
        }
        Ok(divergent)
    }

    /// Repairs the slots in `chunk`, which must be sorted, and removes the finished ones from
    /// `dirty`. Returns the number that differed.
    async fn repair_chunk(
        &self,
        link: &Arc<Link>,
        chunk: &[Slot],
        dirty: &mut SlotSet,
    ) -> Result<usize, CallError> {
        let fetching = &Semaphore::new(1);
        let mut divergent = 0;
        let as_of = arrived_clock(&self.context.clock);
        let was_dirty = dirty.clone();
        let request = Request::Digests { slots: chunk.iter().copied().collect() };
        let answer = self.ask(link.node, &request).await?;
        let Some(Response::Digests(theirs)) = Response::decode(&answer) else {
            return Err(CallError::not_understood());
        };
        let mut equal = |slot| {
            let mut shard = self.context.store.lock(slot);
            let header = shard.header_mut(slot);
            watermarks::raise(header, link.node, as_of);
            if dirty.remove(slot) && header.copy.is_primary() {
                let write_batch = WriteBatch::of_primary(slot, header, ReplicationOp::Equal);
                self.replicator
                    .replicate_to(link, OutgoingWriteBatch::unawaited(slot, &write_batch));
            }
        };
        let mut differing = SlotSet::new();
        for (slot, digest, term) in theirs {
            if chunk.binary_search(&slot).is_err() {
                continue;
            }
            // If the replica knows a higher term, give up the role now. Otherwise this node would
            // learn of the higher term only with the next write.
            self.roles.deposed(slot, term, None);
            let Some(own) = self.assert_term(link, slot, term) else { continue };
            if own == digest {
                equal(slot);
            } else {
                differing.insert(slot);
            }
        }
        for batch in batches(&self.context.store, &differing) {
            let mut comparisons = self.compare(link.node, &batch).await?.into_iter();
            let mut repairs = FuturesUnordered::new();
            let mut result = Ok(());
            loop {
                // After an error, the repairs in flight still run to completion.
                while result.is_ok()
                    && repairs.len() < REPAIRS_AT_ONCE
                    && let Some(found) = comparisons.next()
                {
                    let up_to = (!was_dirty.contains(found.slot)).then_some(as_of);
                    repairs.push(async move {
                        (found.slot, self.repair_slot(link, &found, up_to, fetching).await)
                    });
                }
                let Some((slot, outcome)) = repairs.next().await else { break };
                divergent += usize::from(outcome != Ok(RepairOutcome::Unneeded));
                match outcome {
                    Ok(RepairOutcome::Unneeded | RepairOutcome::Complete) => equal(slot),
                    Ok(RepairOutcome::Incomplete) => {}
                    Err(error) => result = Err(error),
                }
            }
            result?;
        }
        Ok(divergent)
    }

    /// Sends the current term to a replica that follows a lower one. Returns the slot's digest if
    /// this node is its primary.
    ///
    /// If the replica's term is lower but has the same counter, sending the current term is not
    /// enough: a replica adopts a term with the same counter only from a write, not from a notice
    /// of the term. So this node takes a term with the next counter and sends it to all replicas.
    /// The exception is a replica that reports itself as the primary too: it only gets the current
    /// term.
    fn assert_term(&self, link: &Arc<Link>, slot: Slot, theirs: Term) -> Option<u64> {
        let acts_too = self.roles.reports().last_primary(link.node).contains(slot);
        let mut shard = self.context.store.lock(slot);
        let header = shard.header_mut(slot);
        let own = header.copy.is_primary().then(|| header.copy.term())?;
        let is_tie = theirs.counter == own.counter && theirs.is_known();
        if theirs < own && is_tie && !acts_too {
            header.copy.go_above(own, self.context.options.me);
            let write_batch = WriteBatch::of_primary(slot, header, ReplicationOp::Primary);
            self.replicator.replicate_to_all(slot, &write_batch);
        } else if theirs < own {
            let write_batch = WriteBatch::of_primary(slot, header, ReplicationOp::Primary);
            self.replicator.replicate_to(link, OutgoingWriteBatch::unawaited(slot, &write_batch));
        }
        Some(shard.header(slot).digest())
    }

    /// Returns what a comparison leaves to repair, and this node's entries in its ranges.
    async fn find_difference(
        &self,
        replica: NodeId,
        comparison: &Comparison,
        up_to: Option<u64>,
    ) -> (Difference, Vec<ListedEntry>) {
        let slot = comparison.slot;
        let ours = comparison.reread(&self.context).await;
        let (watermark, term) = {
            let shard = self.context.store.lock(slot);
            let header = shard.header(slot);
            (watermarks::dropped_up_to(header, replica), header.copy.term())
        };
        // A value that has expired by either clock may be gone from one copy. In a dirty slot, the
        // replica may instead have missed its deletion, so its values must have expired by both.
        let now = self.context.clock.wall();
        let later = now.max(comparison.their_time);
        let at_replica = if up_to.is_some() { later } else { now.min(comparison.their_time) };
        let ours = listed_at(&ours, later);
        let theirs = listed_at(&comparison.theirs.entries, at_replica);
        let up_to = up_to.unwrap_or(u64::MAX);
        let mut difference = differ(&ours, &theirs, watermark, up_to);
        // This node's recent writes arrive by themselves, or make the slot dirty.
        let is_in_flight = |version: Version| {
            version.clock > up_to && version.term == term.counter && version.origin == term.node
        };
        difference.send.retain(|hash| {
            let found = ours.binary_search_by_key(hash, |entry| entry.0);
            !found.is_ok_and(|at| is_in_flight(ours[at].1))
        });
        (difference, ours)
    }

    /// Makes the two copies of a slot equal, up to the clock `up_to`. That is `None` for a dirty
    /// slot.
    ///
    /// The slot counts as dirty meanwhile, so it is not handed over to the peer. Records are
    /// fetched for one slot at a time, because they may be large.
    async fn repair_slot(
        &self,
        link: &Arc<Link>,
        comparison: &Comparison,
        up_to: Option<u64>,
        fetching: &Semaphore,
    ) -> Result<RepairOutcome, CallError> {
        let slot = comparison.slot;
        self.merge_floors(slot, &comparison.theirs.floors);
        let (mut difference, ours) = self.find_difference(link.node, comparison, up_to).await;
        let lacks_floor = exceeds(&floors(&self.context.store, slot), &comparison.theirs.floors);
        if !lacks_floor && difference == Difference::default() {
            return Ok(RepairOutcome::Unneeded);
        }
        let begun = link.dirty_slots().begin_slot_repair(slot);
        self.keep_own_intent_table(link.node, comparison, &mut difference);
        let result = async {
            if !difference.fetch.is_empty() {
                let _one_at_a_time = fetching.acquire().await;
                self.fetch_from(link.node, slot, &difference.fetch).await?;
            }
            let has_floors = self.context.store.lock(slot).header(slot).floors().next().is_some();
            let has_sent =
                has_floors || !(difference.send.is_empty() && difference.absent.is_empty());
            // Send the intent table last: before a replica gets an intent table from which an
            // applied intent was removed, it must have that intent's writes.
            let intent_table =
                difference.send.extract_if(.., |hash| *hash == INTENT_TABLE_HASH).collect();
            let intent_table = Difference { send: intent_table, ..Difference::default() };
            let removals = difference.take_removals(&ours);
            let later =
                [removals, intent_table].into_iter().filter(|it| *it != Difference::default());
            for stage in std::iter::once(difference).chain(later) {
                let mut large = vec![];
                if !self.send_to(link, slot, &stage, &mut large)
                    || !self.send_large(link, slot, large, TransferPurpose::Repair).await
                {
                    return Ok((has_sent, false));
                }
            }
            Ok((has_sent, true))
        };
        let result = result.await;
        let mut missed = link.dirty_slots();
        if !matches!(result, Ok((_, true))) {
            missed.set(slot);
        }
        missed.end_slot_repair(slot, begun, matches!(result, Ok((true, _))));
        result.map(
            |(_, whole)| if whole { RepairOutcome::Complete } else { RepairOutcome::Incomplete },
        )
    }

    /// Makes a repair send this primary's intent table instead of fetching one of an earlier term.
    fn keep_own_intent_table(
        &self,
        node: NodeId,
        comparison: &Comparison,
        difference: &mut Difference,
    ) {
        let theirs = comparison.their_entry(INTENT_TABLE_HASH);
        let Some(theirs) = theirs.filter(|_| difference.fetch.contains(&INTENT_TABLE_HASH)) else {
            return;
        };
        let slot = comparison.slot;
        let view = self.context.view();
        let mut shard = self.context.store.lock(slot);
        let copy = &shard.header(slot).copy;
        if !copy.is_primary() || theirs.version.term >= copy.term().counter {
            return;
        }
        intent_table::raise_version(&mut shard, slot, self.context.clock.wall());
        // Other replicas may lack writes that must precede the intent table, so they get it by a
        // repair.
        view.links(slot).filter(|link| link.node != node).for_each(|link| link.set_dirty(slot));
        difference.fetch.retain(|hash| *hash != INTENT_TABLE_HASH);
        difference.send.push(INTENT_TABLE_HASH);
    }

    /// Merges another member's floors, which record flushes. If this node is the slot's primary, it
    /// forwards the new floors to all replicas.
    pub(super) fn merge_floors(&self, slot: Slot, floors: &[(Option<Db>, Version)]) {
        for (db, version) in floors.iter().copied() {
            let mut shard = self.context.store.lock(slot);
            shard.clock_mut().observe(self.context.clock.wall(), version.clock);
            preserve_sources(&mut shard, slot, [ReplicationOp::Floor { db, version }]);
            if shard.set_floor(slot, db, version) && shard.header(slot).copy.is_primary() {
                self.observers.events.mark(Marker::SlotFlushed);
                self.forward_to_replicas(&shard, slot, ReplicationOp::Floor { db, version });
            }
        }
    }

    /// Sends all replicas a record or a floor that this primary learned from one of them.
    pub(super) fn forward_to_replicas(&self, shard: &Shard, slot: Slot, op: ReplicationOp<'_>) {
        let term = shard.header(slot).copy.term();
        self.replicator.replicate_to_all(slot, &WriteBatch::of(&Item { slot, term, op }));
    }

    /// Fetches records from `node` and merges them. If this node is the slot's primary, it forwards
    /// the new records to all replicas.
    pub(super) async fn fetch_from(
        &self,
        node: NodeId,
        slot: Slot,
        hashes: &[u64],
    ) -> Result<(), CallError> {
        let mut left = hashes;
        while !left.is_empty() {
            let chunk = &left[..left.len().min(FETCH_AT_ONCE)];
            let answer = self.ask(node, &Request::Fetch { slot, hashes: chunk.to_vec() }).await?;
            let last = self.merge_fetched(slot, &fetched_records(node, &answer)?)?;
            // An answer ends early if its values are large. If it is empty, none of the hashes
            // exists any more.
            let last_index = last.and_then(|last| chunk.iter().position(|hash| *hash == last));
            left = &left[last_index.map_or(chunk.len(), |last| last + 1)..];
        }
        Ok(())
    }

    /// Merges fetched records, and returns the hash of the last one.
    fn merge_fetched(&self, slot: Slot, records: &[u8]) -> Result<Option<u64>, CallError> {
        let mut reader = Reader::new(records);
        let wall = self.context.clock.wall();
        let mut last = None;
        while !reader.is_empty() {
            let record = reader.record().map_err(|_| CallError::not_understood())?;
            last = Some(self.context.store.key_hash(record.key));
            let mut shard = self.context.store.lock(slot);
            shard.clock_mut().observe(wall, record.version.clock);
            // The key may have been deleted while the answer was in flight.
            let is_removed = shard.header(slot).copy.is_primary()
                && shard.may_have_removed(slot, record.key, record.version);
            preserve_sources(&mut shard, slot, [ReplicationOp::Record(record)]);
            if !is_removed && shard.merge(slot, record) == MergeOutcome::Applied {
                note_discontinuity(&self.context, &mut shard, slot);
                if shard.header(slot).copy.is_primary() {
                    if intent_table_slot(record.key).is_none() {
                        self.observers.events.note(Event::Set, record.key);
                    }
                    self.forward_to_replicas(&shard, slot, ReplicationOp::Record(record));
                }
                self.context.metrics.cluster.repaired_pulled.increment(1);
                self.context.metrics.store.writes_repair.increment(1);
            }
        }
        Ok(last)
    }

    /// Sends a replica the differences, through its replication queue. The floors go first, because
    /// the replica may have missed a flush. Collections that must be sent in parts are skipped:
    /// their keys are added to `large`.
    ///
    /// Returns `false` if the repair must be repeated, for one of two reasons:
    ///
    /// - this node handed the slot over meanwhile, and the replica would refuse the old term;
    /// - there is not enough transient memory for a record above `LANE_PAYLOAD_MAX`.
    fn send_to(
        &self,
        link: &Arc<Link>,
        slot: Slot,
        difference: &Difference,
        large: &mut Vec<Vec<u8>>,
    ) -> bool {
        let send = |build: &mut dyn FnMut(&Shard, Term) -> WriteBatch| {
            let shard = self.context.store.lock(slot);
            let copy = &shard.header(slot).copy;
            if !copy.is_primary() {
                return false;
            }
            let mut write_batch = build(&shard, copy.term());
            // If transient memory is short, the slot stays dirty, and its repair is tried again in
            // a second.
            let Ok(permit) = self.context.transient_memory.reserve_if_large(write_batch.bytes())
            else {
                return false;
            };
            write_batch.make_standalone(permit);
            if !write_batch.is_empty() {
                self.replicator
                    .replicate_to(link, OutgoingWriteBatch::unawaited(slot, &write_batch));
            }
            true
        };
        let send_item = |op| send(&mut |_, term| WriteBatch::of(&Item { slot, term, op }));
        let send_records = |hash: &u64| {
            self.context.metrics.cluster.repaired_pushed.increment(1);
            send(&mut |shard, term| {
                let mut write_batch = WriteBatch::default();
                shard.each_of_hash(slot, *hash, |entry| {
                    if is_large(entry.body()) {
                        large.push(entry.record().key.to_vec());
                    } else {
                        let op = ReplicationOp::Record(entry.record());
                        write_batch.put(&Item { slot, term, op });
                    }
                });
                write_batch
            })
        };
        let floors = floors(&self.context.store, slot);
        let absent = &difference.absent;
        floors.into_iter().all(|(db, version)| send_item(ReplicationOp::Floor { db, version }))
            && difference.send.iter().all(send_records)
            && absent
                .iter()
                .all(|&(hash, version)| send_item(ReplicationOp::Absent { hash, version }))
    }
}

/// Compares the primary's list with a replica's. A hash is skipped if the replica's entry is newer
/// than `up_to`, or if only the primary has an entry and that is newer than `up_to`.
pub(crate) fn differ(
    ours: &[ListedEntry],
    theirs: &[ListedEntry],
    watermark: u64,
    up_to: u64,
) -> Difference {
    let mut difference = Difference::default();
    let mine: BTreeMap<_, _> = ours.iter().map(|(hash, version, _)| (*hash, *version)).collect();
    let known: BTreeSet<u64> = theirs.iter().map(|(hash, ..)| *hash).collect();
    for (hash, version, tombstone) in theirs.iter().filter(|(_, v, _)| v.clock <= up_to) {
        match mine.get(hash) {
            Some(own) if own > version => difference.send.push(*hash),
            Some(own) if own < version => difference.fetch.push(*hash),
            Some(_) => {}
            None if *tombstone => {}
            None if version.clock <= watermark => difference.absent.push((*hash, *version)),
            None => difference.fetch.push(*hash),
        }
    }
    for (hash, version, tombstone) in ours {
        if !tombstone && version.clock <= up_to && !known.contains(hash) {
            difference.send.push(*hash);
        }
    }
    difference
}

/// Updates the metrics after a repair of all slots.
fn record_round(clock: &SharedClock, metrics: &Metrics, divergent: Option<usize>) {
    let metrics = &metrics.cluster;
    let Some(divergent) = divergent else { return metrics.rounds_failed.increment(1) };
    metrics.rounds.increment(1);
    metrics.divergent.set(level(divergent));
    metrics.full_pass.set(Duration::from_millis(clock.wall().0).as_secs_f64());
}

/// Returns the highest clock whose writes should have left the replication queues by now.
fn arrived_clock(clock: &SharedClock) -> u64 {
    let wall = clock.wall();
    hlc::reading_at(chickadee_base::types::WallMillis(wall.0.saturating_sub(ARRIVED_MILLIS)))
}

/// Returns the digests and terms of those of `slots` that are in sync here.
pub(crate) fn digests(store: &Store, slots: &SlotSet) -> Vec<(Slot, u64, Term)> {
    let digest = |slot| {
        let mut shard = store.lock(slot);
        let header = shard.header_mut(slot);
        header.copy.begin_comparison();
        header.copy.is_in_sync().then(|| (slot, header.digest(), header.copy.term()))
    };
    slots.iter().filter_map(digest).collect()
}

/// Returns a slot's floors: the versions at or below which no entry exists.
pub(crate) fn floors(store: &Store, slot: Slot) -> Vec<(Option<Db>, Version)> {
    store.lock(slot).header(slot).floors().collect()
}

/// Encodes the records with these hashes, until they fill a sync message.
pub(crate) fn fetch_records(store: &Store, slot: Slot, hashes: &[u64]) -> Vec<u8> {
    let mut out = Vec::new();
    for hash in hashes.iter().take(WALK_STEP) {
        if out.len() >= SYNC_MESSAGE_BYTES {
            break;
        }
        let shard = store.lock(slot);
        shard.each_of_hash(slot, *hash, |entry| put_record(&mut out, entry.record()));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(clock: u64) -> Version {
        Version { term: 1, clock, origin: 1 }
    }

    #[test]
    fn above_the_watermark_both_sides_merge() {
        let ours = [(1, at(10), false), (2, at(20), false), (3, at(30), false)];
        let theirs = [(1, at(10), false), (2, at(25), false), (4, at(40), false)];
        let found = differ(&ours, &theirs, 5, 100);
        assert_eq!(found, Difference { send: vec![3], fetch: vec![2, 4], absent: vec![] });
    }

    #[test]
    fn below_the_watermark_entries_missing_on_the_primary_are_dropped() {
        let theirs = [(4, at(40), false), (5, at(60), false), (6, at(30), true)];
        let found = differ(&[], &theirs, 50, 100);
        assert_eq!(found, Difference { send: vec![], fetch: vec![5], absent: vec![(4, at(40))] });
    }

    #[test]
    fn the_old_key_of_a_renamed_value_is_removed_after_the_new_one_is_sent() {
        let ours = [(1, at(21), true), (2, at(20), false)];
        let mut values = differ(&ours, &[(1, at(10), false), (3, at(4), false)], 5, 100);
        let removals = values.take_removals(&ours);
        assert_eq!(values, Difference { send: vec![2], ..Difference::default() });
        assert_eq!(removals, Difference { send: vec![1], fetch: vec![], absent: vec![(3, at(4))] });
    }

    #[test]
    fn entries_that_may_be_in_flight_are_skipped() {
        let found = differ(&[(1, at(200), false)], &[(2, at(200), false)], 0, 100);
        assert_eq!(found, Difference::default());
    }
}
