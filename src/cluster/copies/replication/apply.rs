//! Applies replicated operations on a replica. They arrive in write batches. Each item is a write,
//! or a notice such as the end of a sync.

use std::collections::BTreeMap;

use chickadee_base::limits::READ_AHEAD_MAX;
use chickadee_base::log;
use chickadee_base::types::{
    ChangeRef, NodeId, PartRef, RecordRef, RenameRef, Slot, Version, WallMillis, intent_table_slot,
};
use chickadee_peer::wire::message::{ApplyOutcome, Response};
use chickadee_peer::wire::replication::{Item, ItemBuffer, ReplicationOp, append_write_batch};
use chickadee_peer::wire::snapshot::Reader;
use chickadee_store::{
    Access, EvictionSink, MergeOutcome, Pins, Remains, RemovedEntry, Shard, SlotCopy, Store,
};
use chickadee_system::metrics::Metrics;
use smallvec::SmallVec;

use super::Replication;
use super::receipts::note_discontinuity;
use crate::execution::locks::renames::preserve_sources;
use crate::fault_injection::Rule;
use crate::peers::link::write_batch::is_large;

/// The items of one operation, and its number among the writes of their slot.
#[derive(Clone, Copy)]
pub(crate) struct WriteBatchRef<'g> {
    pub(crate) items: &'g [Item<'g>],
    pub(crate) number: Option<u32>,
}

/// The way by which a write batch has arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// In a request, whose response tells the primary each outcome.
    Request,
    /// In a piggybacked batch. The primary may have resent it meanwhile, and learns no outcomes. So
    /// only the slot's next write, or an eviction, is applied.
    Piggyback,
}

impl Delivery {
    fn admits(self, copy: &SlotCopy, first: &Item<'_>, number: Option<u32>) -> bool {
        self == Self::Request
            || match first.op {
                ReplicationOp::Evicted { .. } if number.is_none() => first.term == copy.term(),
                ReplicationOp::Record(_)
                | ReplicationOp::Changed(_)
                | ReplicationOp::Renamed(_)
                | ReplicationOp::Receipt(_)
                | ReplicationOp::Cancelled(_) => {
                    number.is_some_and(|number| copy.expects(first.term, number))
                }
                _ => false,
            }
    }
}

impl Replication {
    /// Applies the write batches of a message from the primary `from`. An empty list of outcomes in
    /// the response means that all items were applied to in-sync copies. No part of a corrupt batch
    /// is acknowledged.
    pub(crate) fn apply_batch(&self, from: NodeId, batch: &[u8]) -> Response<'static> {
        self.apply_write_batches(from, batch, Delivery::Request)
    }

    /// Applies a piggybacked batch. Returns whether in-sync copies have applied all of it.
    pub(crate) fn apply_piggyback(&self, from: NodeId, batch: &[u8]) -> bool {
        let response = self.apply_write_batches(from, batch, Delivery::Piggyback);
        matches!(response, Response::Replicated(outcomes) if outcomes.is_empty())
    }

    fn apply_write_batches(
        &self,
        from: NodeId,
        batch: &[u8],
        delivery: Delivery,
    ) -> Response<'static> {
        let mut outcomes = Vec::new();
        let mut count = 0;
        let mut records = 0;
        let mut reader = Reader::new(batch);
        let wall = self.context.clock.wall();
        let view = self.context.view.load();
        let held = view.roster.slots_of(from);
        let mut decoded = ItemBuffer::new();
        let mut write_batches: SmallVec<[_; READ_AHEAD_MAX]> = SmallVec::new();
        while !reader.is_empty() {
            decoded.clear();
            write_batches.clear();
            while !reader.is_empty() && write_batches.len() < READ_AHEAD_MAX {
                let start = decoded.len();
                match append_write_batch(&mut reader, &mut decoded) {
                    Ok(number) => write_batches.push((start..decoded.len(), number)),
                    Err(error) => {
                        log::warn!(node = %from, %error, "replication batch is damaged");
                        return Response::Unsupported;
                    }
                }
            }
            // Two items are usually one record and its receipt.
            if decoded.len() > 2 {
                prefetch(&self.context.store, decoded.iter());
            }
            for (range, number) in &write_batches {
                let write_batch = WriteBatchRef { items: &decoded[range.clone()], number: *number };
                if delivery == Delivery::Piggyback && !outcomes.is_empty() {
                    break;
                }
                let mut items = write_batch.items.iter();
                let mut record = |outcome| {
                    let merged = matches!(
                        outcome,
                        ApplyOutcome::InSync | ApplyOutcome::Gap | ApplyOutcome::OutOfSync
                    );
                    let is_record = items.next().is_some_and(|item| has_record(&item.op));
                    records += u64::from(merged && is_record);
                    if outcome != ApplyOutcome::InSync || !outcomes.is_empty() {
                        outcomes.resize(count, ApplyOutcome::InSync);
                        outcomes.push(outcome);
                    }
                    count += 1;
                };
                let is_of_holder =
                    write_batch.items.first().is_none_or(|it| held.contains(it.slot));
                if is_of_holder || Rule::OnlyHoldersWrite.is_broken() {
                    self.apply(from, wall, write_batch, delivery, &mut record);
                } else {
                    write_batch.items.iter().for_each(|_| record(ApplyOutcome::Refused));
                }
            }
        }
        self.context.metrics.store.writes_replica.increment(records);
        Response::Replicated(outcomes)
    }

    /// Applies a write batch from the primary `from`, unless a higher term is known, and reports
    /// each item's outcome. The whole write batch is applied under one lock, so no reader sees half
    /// of an operation.
    pub(crate) fn apply(
        &self,
        from: NodeId,
        wall: WallMillis,
        write_batch: WriteBatchRef<'_>,
        delivery: Delivery,
        outcomes: &mut impl FnMut(ApplyOutcome),
    ) {
        let WriteBatchRef { items, number } = write_batch;
        let Some(item) = items.first() else { return };
        let mut all = |outcome: ApplyOutcome| items.iter().for_each(|_| outcomes(outcome));
        let slot = item.slot;
        self.shed_replicas(items);
        let mut shard = self.context.store.lock(slot);
        let header = shard.header_mut(slot);
        if !self.roles.gate.is_open() && !Rule::OnlyHoldersWrite.is_broken() {
            return all(ApplyOutcome::Refused);
        }
        if item.term < header.copy.lowest_accepted() {
            let term = header.copy.lowest_accepted();
            let primary = header.copy.is_primary();
            drop(shard);
            let others = || self.roles.hint(slot).filter(|hint| hint.node != from);
            let primary = if primary { Some(self.context.own_hint(term)) } else { others() };
            return all(ApplyOutcome::Deposed { term, primary });
        }
        if !header.copy.is_in_sync() && !self.roles.syncs().is_in_progress(slot)
            || !delivery.admits(&header.copy, item, number)
        {
            return all(ApplyOutcome::Unwanted);
        }
        // In a tie, two nodes took the primary role under the same term counter. The node tag in
        // the term breaks the tie, but only on a write. The notices `Primary` and `Equal`
        // must not break it, because a notice may arrive late, from a node that was cut
        // off and has fenced itself since.
        let is_tie =
            item.term.counter == header.copy.term().counter && item.term > header.copy.term();
        let is_write = !matches!(item.op, ReplicationOp::Primary | ReplicationOp::Equal);
        if is_tie && !is_write {
            let is_in_sync = header.copy.is_in_sync();
            return all(if is_in_sync { ApplyOutcome::InSync } else { ApplyOutcome::OutOfSync });
        }
        // `Synced`, `Primary` and `Equal` may end a sync or a repair, which has
        // supplied any missing writes. So they never report a gap.
        let is_repaired = !is_write || matches!(item.op, ReplicationOp::Synced { .. });
        // The primary numbers the writes of a slot. A write carries its own number, and a notice
        // carries the number of the last write.
        let before = number.map(|number| number.wrapping_sub(u32::from(!is_repaired)));
        let previous = header.copy.term();
        let lost = header.copy.follow(item.term, Some(from));
        debug_assert!(header.copy.term() >= previous, "terms only grow");
        let is_next = before.is_none_or(|before| header.copy.has_had(before));
        let has_gap = number.is_some_and(|number| header.copy.note_write(number)) && !is_repaired;

        let applied = match (header.copy.is_in_sync(), has_gap) {
            (true, false) => ApplyOutcome::InSync,
            (true, true) => ApplyOutcome::Gap,
            (false, _) => ApplyOutcome::OutOfSync,
        };
        let is_whole = self.apply_items(&mut shard, wall, write_batch, applied, outcomes);
        if !is_whole || !is_next {
            note_discontinuity(&self.context, &mut shard, slot);
            if !is_whole || has_gap {
                shard.header_mut(slot).copy.suspend_reads();
            }
        }
        drop(shard);
        self.roles.hints().set(slot, from, item.term.counter);
        if lost {
            self.roles.record_lost_role(slot);
        }
    }

    /// Applies the items of a write batch. `applied` is the outcome of each one that succeeds.
    /// Returns `false` if the copy's receipts and its data may now disagree.
    #[inline]
    fn apply_items(
        &self,
        shard: &mut Shard,
        wall: WallMillis,
        WriteBatchRef { items, number }: WriteBatchRef<'_>,
        applied: ApplyOutcome,
        outcomes: &mut impl FnMut(ApplyOutcome),
    ) -> bool {
        let Some(&Item { slot, op: first, .. }) = items.first() else { return true };
        let lacks_base = !Rule::Bases.is_broken() && is_base_missing(shard, slot, items);
        if shard.header(slot).has_intent_table()
            && (lacks_base || !items.iter().any(is_intent_table))
        {
            preserve_sources(shard, slot, items.iter().map(|item| item.op));
        }
        if lacks_base {
            // The primary will resend the write batch as full values, except for large collections.
            // For those it sends only the key and version, and later, if this copy lacks that
            // version, the value in parts.
            self.apply_large_changes(shard, wall, items);
            for _ in items {
                outcomes(ApplyOutcome::MissingBase);
            }
            return false;
        }
        // A write batch without a number is no new write. It may repair the copy.
        let may_repair = number.is_none() && !matches!(first, ReplicationOp::Evicted { .. });
        let digest = may_repair.then(|| shard.header(slot).digest());
        let is_late = number.is_some_and(|number| number != shard.header(slot).copy.writes());
        let mut is_whole = true;
        let mut lacks_parts = false;
        for item in items {
            let refused = if lacks_parts && Self::must_follow_parts(item, applied) {
                Some(ApplyOutcome::Partial)
            } else if is_late && may_revive(shard, slot, &item.op) {
                None
            } else {
                self.apply_op(shard, wall, slot, &item.op)
            };
            if let Some(refused) = refused {
                lacks_parts |= refused == ApplyOutcome::Partial;
                is_whole &= refused == ApplyOutcome::Superseded { same_origin: true };
            }
            outcomes(refused.unwrap_or(applied));
        }
        is_whole && digest.is_none_or(|digest| digest == shard.header(slot).digest())
    }

    /// Returns whether an item is an intent table that has to wait for the large values of its
    /// write batch. If this copy took over with only the intent table, it would apply a part of a
    /// transaction.
    #[cold]
    fn must_follow_parts(item: &Item<'_>, applied: ApplyOutcome) -> bool {
        is_intent_table(item)
            && applied != ApplyOutcome::OutOfSync
            && !Rule::IntentTableAfterParts.is_broken()
    }

    /// Applies only those items of a write batch that concern large values, which are transferred
    /// in parts. This is for a write batch that lacks a base version. If the whole write batch were
    /// skipped, a large value that has already arrived, fully or partly, would miss its change and
    /// need a new transfer. Two large values that always change together would then never both be
    /// complete.
    fn apply_large_changes(&self, shard: &mut Shard, wall: WallMillis, items: &[Item<'_>]) {
        for Item { slot, op, .. } in items {
            let is_of_large = match op {
                ReplicationOp::Record(record) => is_large(record.body),
                ReplicationOp::Changed(change) => {
                    shard.is_arriving(change)
                        || shard.find(*slot, change.key).is_some_and(|it| is_large(it.body()))
                }
                _ => false,
            };
            if is_of_large {
                self.apply_op(shard, wall, *slot, op);
            }
        }
    }

    /// Applies the write or notice of one item. Returns an outcome only if it was not fully
    /// applied: a newer version exists, or the base version or some parts are missing.
    fn apply_op(
        &self,
        shard: &mut Shard,
        wall: WallMillis,
        slot: Slot,
        op: &ReplicationOp<'_>,
    ) -> Option<ApplyOutcome> {
        let metrics = &self.context.metrics;
        match *op {
            ReplicationOp::Record(record @ RecordRef { key, version, .. }) => {
                shard.clock_mut().observe(wall, version.clock);
                if record.body.is_tombstone() {
                    shard.trim_tombstones();
                }
                let is_ignored = Rule::HigherVersion.is_broken() && shard.find(slot, key).is_some();
                if !is_ignored && shard.merge(slot, record) == MergeOutcome::Older {
                    return Some(superseded(metrics, shard, slot, key, version.origin));
                }
            }
            ReplicationOp::Changed(change) => {
                return apply_change(metrics, shard, wall, slot, change);
            }
            ReplicationOp::Renamed(rename) => {
                return apply_rename(metrics, shard, wall, slot, &rename);
            }
            ReplicationOp::Part(part) => {
                shard.clock_mut().observe(wall, part.record.version.clock);
                self.count_part(slot, &part);
                return (!shard.merge_part(slot, &part, wall)).then_some(ApplyOutcome::Partial);
            }
            ReplicationOp::Evicted { key, version } => {
                shard.header_mut(slot).forget(version.clock);
                if shard.remove(slot, key, version) {
                    metrics.store.evicted_notice.increment(1);
                }
            }
            ReplicationOp::Absent { hash, version } => drop_hash(shard, slot, hash, version),
            ReplicationOp::Floor { db, version } => {
                shard.clock_mut().observe(wall, version.clock);
                shard.set_floor(slot, db, version);
            }
            ReplicationOp::Synced { as_of, forgotten, .. }
                if self.roles.syncs().is_in_progress(slot)
                    && self.context.view.load().roster.holds(self.context.options.me, slot) =>
            {
                let header = shard.header_mut(slot);
                header.forget(forgotten);
                header.copy.synced(as_of);
                self.roles.count_synced_slot();
                self.roles.reports().changed();
            }
            // Nothing is left to apply for these notices: `apply` has already handled their term.
            ReplicationOp::Synced { .. } | ReplicationOp::Declined | ReplicationOp::Primary => {}
            ReplicationOp::Equal => {
                if shard.header_mut(slot).copy.confirm() {
                    self.roles.reports().changed();
                }
            }
            ReplicationOp::Receipt(_) if Rule::Receipts.is_broken() => {}
            ReplicationOp::Receipt(receipt) => self.store_receipt(shard, receipt),
            ReplicationOp::Cancelled(call) => {
                shard.receipts.cancel(call, self.context.clock.now());
            }
        }
        None
    }

    /// Counts a part of a large collection. A sync sends those outside its stream.
    #[cold]
    fn count_part(&self, slot: Slot, part: &PartRef<'_>) {
        let RecordRef { key, body, .. } = part.record;
        if self.roles.syncs().is_in_progress(slot) && !body.is_tombstone() {
            let metrics = &self.context.metrics;
            metrics.cluster.sync_bytes_received.increment((key.len() + body.len()) as u64);
            metrics.cluster.sync_keys_received.increment(part.is_last.into());
            metrics.store.writes_sync.increment(part.is_last.into());
        }
    }

    /// Drops entries of replica slots while the node is far over its budget, except those to which
    /// `items` apply a partial change or a rename. The caller must hold no shard lock.
    pub(crate) fn shed_replicas(&self, items: &[Item<'_>]) {
        if !self.context.store.evicts() || !self.context.store.is_far_over() {
            return;
        }
        let bases = items.iter().filter_map(|item| match item.op {
            ReplicationOp::Changed(change) => Some(self.context.store.key_hash(change.key)),
            ReplicationOp::Renamed(rename) => Some(self.context.store.key_hash(rename.from)),
            _ => None,
        });
        let pins = items.first().map_or_else(Pins::default, |item| Pins::new(item.slot, bases));
        self.context.store.shed_replicas(&pins, &mut ShedCounter(self));
    }
}

/// Returns whether an item replaces the intent table of its slot.
pub(super) fn is_intent_table(item: &Item<'_>) -> bool {
    matches!(item.op, ReplicationOp::Record(record) if intent_table_slot(record.key).is_some())
}

/// Prefetches the memory that these items will access, in one pass.
fn prefetch<'i, 'b: 'i>(store: &Store, items: impl Iterator<Item = &'i Item<'b>>) {
    let keys = items.filter_map(|item| match item.op {
        ReplicationOp::Record(record) => Some((item.slot, record.key)),
        ReplicationOp::Changed(change) => Some((item.slot, change.key)),
        _ => None,
    });
    store.warm(keys.map(|(slot, key)| (slot, store.key_hash(key))), Access::Write);
}

/// Returns whether a write that later ones have overtaken may bring back a key that they deleted.
fn may_revive(shard: &Shard, slot: Slot, op: &ReplicationOp<'_>) -> bool {
    match *op {
        ReplicationOp::Record(RecordRef { key, version, .. })
        | ReplicationOp::Renamed(RenameRef { key, version, .. }) => {
            shard.may_have_removed(slot, key, version)
        }
        _ => false,
    }
}

fn superseded(
    metrics: &Metrics,
    shard: &Shard,
    slot: Slot,
    key: &[u8],
    origin: u32,
) -> ApplyOutcome {
    metrics.store.superseded.increment(1);
    let newer = shard.find(slot, key).map(|entry| entry.version().origin);
    ApplyOutcome::Superseded { same_origin: newer == Some(origin) }
}

fn apply_change(
    metrics: &Metrics,
    shard: &mut Shard,
    wall: WallMillis,
    slot: Slot,
    mut change: ChangeRef<'_>,
) -> Option<ApplyOutcome> {
    if let Some(there) = shard.find(slot, change.key).filter(|_| Rule::Bases.is_broken()) {
        change.base = there.version();
    }
    shard.clock_mut().observe(wall, change.version.clock);
    match shard.merge_change(slot, &change) {
        MergeOutcome::Applied | MergeOutcome::Equal => None,
        MergeOutcome::Older => {
            Some(superseded(metrics, shard, slot, change.key, change.version.origin))
        }
        MergeOutcome::Lacks => {
            if Rule::PartsFollowChanges.is_broken() {
                change.part = &[];
            }
            Some(if shard.change_arrival(&change) {
                ApplyOutcome::Partial
            } else {
                ApplyOutcome::MissingBase
            })
        }
    }
}

#[inline(never)]
fn apply_rename(
    metrics: &Metrics,
    shard: &mut Shard,
    wall: WallMillis,
    slot: Slot,
    rename: &RenameRef<'_>,
) -> Option<ApplyOutcome> {
    shard.clock_mut().observe(wall, rename.version.clock);
    match shard.merge_rename(slot, rename) {
        MergeOutcome::Applied | MergeOutcome::Equal => None,
        MergeOutcome::Older => {
            Some(superseded(metrics, shard, slot, rename.key, rename.version.origin))
        }
        MergeOutcome::Lacks => Some(ApplyOutcome::MissingBase),
    }
}

/// Returns whether a rename will find its value, or is obsolete. `written` is the version that
/// earlier items of the write batch give the old key. Such an item may lose to a newer version, or
/// only change a value that is still arriving.
fn can_rename(shard: &Shard, slot: Slot, rename: &RenameRef<'_>, written: Option<Version>) -> bool {
    let will_be_stored = |written| {
        written == rename.base
            && !shard.has_arrival(rename.from)
            && shard.find(slot, rename.from).is_none_or(|it| it.version() < written)
    };
    shard.has_result(slot, rename)
        || shard.has_source(slot, rename)
        || written.is_some_and(will_be_stored)
}

/// Returns whether a write batch has a change or a rename whose base version is neither stored nor
/// produced earlier in the write batch.
fn is_base_missing(shard: &Shard, slot: Slot, write_batch: &[Item<'_>]) -> bool {
    let needs_base =
        |item: &Item<'_>| matches!(item.op, ReplicationOp::Changed(_) | ReplicationOp::Renamed(_));
    let Some(last) = write_batch.iter().rposition(needs_base) else { return false };
    let mut left: BTreeMap<&[u8], Version> = BTreeMap::new();
    write_batch.iter().zip(0..=last).any(|(item, position)| {
        let (key, version) = match item.op {
            ReplicationOp::Record(record) => (record.key, record.version),
            ReplicationOp::Changed(change) => {
                let is_here = left.get(change.key).is_some_and(|left| *left == change.base);
                if !is_here && !shard.has_base(slot, &change) {
                    return true;
                }
                (change.key, change.version)
            }
            ReplicationOp::Renamed(rename) => {
                if !can_rename(shard, slot, &rename, left.get(rename.from).copied()) {
                    return true;
                }
                (rename.key, rename.version)
            }
            _ => return false,
        };
        if position < last {
            left.insert(key, version);
        }
        false
    })
}

/// Removes the entry with this key hash, unless it is newer than `version`. No tombstone remains,
/// so the eviction watermark must keep a third copy from bringing the entry back.
pub(crate) fn drop_hash(shard: &mut Shard, slot: Slot, hash: u64, version: Version) {
    let mut found = None;
    shard.each_of_hash(slot, hash, |entry| found = Some(entry.record().key.to_vec()));
    let Some(key) = &found else { return };
    preserve_sources(shard, slot, [ReplicationOp::Evicted { key, version }]);
    if shard.remove(slot, key, version) {
        shard.header_mut(slot).forget(version.clock);
    }
}

/// Counts dropped replica entries, which cause no notifications.
struct ShedCounter<'a>(&'a Replication);

impl EvictionSink for ShedCounter<'_> {
    fn evicted(&mut self, _: &RemovedEntry<'_>) -> Remains {
        self.0.context.metrics.store.evicted_memory.increment(1);
        Remains::Nothing
    }
}

const fn has_record(op: &ReplicationOp<'_>) -> bool {
    matches!(op, ReplicationOp::Record(_) | ReplicationOp::Changed(_) | ReplicationOp::Renamed(_))
}
