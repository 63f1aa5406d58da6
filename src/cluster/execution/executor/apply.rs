//! Applies buffered writes at the primary of their slot.
//!
//! An intent applies only to the version that the write buffer read. If that version is from an
//! earlier term, storing the intent first gives the value a version of the current term. An
//! unacknowledged write of a deposed primary then cannot replace the value under the intent.

use std::collections::BTreeMap;

use chickadee_base::log;
use chickadee_base::resp::errors;
use chickadee_base::types::{
    BlocksMut, BlocksRef, Db, Key, Kind, Receipt, Slot, Splices, Version, WallMillis, WriterTag,
};
use chickadee_command::transaction::{Step, steps};
use chickadee_command::{CommandError, CommandSpec, Keyspace, OwnedCommand, WatchedState, table};
use chickadee_peer::wire::raw::Raw;
use chickadee_peer::wire::transaction::{
    Change, Effect, IntentRecord, Writes, WrittenKey, encode_indexed, intent_keys,
};
use chickadee_store::{EntryRef, Shard, Store};

use super::SlotExecutor;
use crate::copies::replication::abridge::Provenance;
use crate::copies::replication::queue::queue;
use crate::execution::locks::intent_table;
use crate::execution::locks::table::Access;
use crate::execution::primary::keyspace::SlotKeyspace;
use crate::execution::primary::watch::{self, state_of};
use crate::peers::link::ToDrive;
use crate::peers::link::quorum::PendingWrite;
use crate::routing::call::operation::{ExecutionResult, Operation};
use crate::view::View;

/// The most blocks that a collection gains at once. It gains that many when it outgrows a single
/// block. A splice is invalid if its block lies further than that beyond the collection's end.
const BLOCKS_AHEAD_MAX: usize = 8;
/// Bytes that an entry takes apart from its key and value, at most.
const ENTRY_OVERHEAD: usize = 160;

/// The item that follows the writes of a write batch.
#[derive(Clone, Copy)]
pub(super) enum WriteBatchEnd<'a> {
    /// The receipt, if one is requested.
    Receipt(Option<Receipt<'a>>),
    /// An encoded intent table; `None` if it has no intent or commit record left.
    IntentTable(Option<&'a [u8]>),
}

/// The writes of a write batch.
#[derive(Clone, Copy)]
pub(super) struct BatchWrites<'a> {
    pub(super) writes: &'a Writes<'a>,
    /// For each key, whether its effects are applied.
    pub(super) is_included: &'a [bool],
    /// The source of the values, if another node may have it.
    pub(super) provenance: Option<Provenance<'a>>,
}

/// Returns the bytes that writes add to the store, roughly.
pub(super) fn room_for(writes: &Writes<'_>) -> usize {
    let keys = writes.keys.iter().map(|written| written.key.0.len() + ENTRY_OVERHEAD);
    writes.effects.0.len() + keys.sum::<usize>()
}

/// Returns the zero bytes by which writes beyond the ends of strings extend them, at most. The
/// effects do not contain these bytes.
pub(super) fn padding_of(store: &Store, slot: Slot, writes: &Writes<'_>) -> usize {
    let mut offsets = BTreeMap::<u32, u32>::new();
    for Effect { key, change, .. } in writes.effects() {
        if let Change::Overwrite { at, .. } = change {
            offsets.entry(key).and_modify(|highest| *highest = at.max(*highest)).or_insert(at);
        }
    }
    let padding = offsets.into_iter().filter_map(|(key, at)| {
        let written = writes.keys.get(key as usize)?;
        let length = store.lock(slot).find(slot, written.key.0).map_or(0, EntryRef::value_len);
        (at as usize).checked_sub(length)
    });
    padding.sum()
}

/// Returns whether a transaction's changes (*effects*) to a key can be applied to its current
/// value. Effects that modify the value need exactly the version that the transaction read
/// (`base`). Effects that replace it only need the key to have no newer version.
pub(super) fn is_intact(shard: &Shard, slot: Slot, written: &WrittenKey<'_>) -> bool {
    if written.needs_base {
        intent_table::base_value(shard, slot, written).is_some()
    } else {
        shard.find(slot, written.key.0).is_none_or(|entry| entry.version() <= written.base)
    }
}

/// Applies the effects on the keys for which `is_included` is set.
fn apply(keyspace: &mut SlotKeyspace<'_>, writes: &Writes<'_>, is_included: &[bool]) {
    for Effect { key, command, change } in writes.effects() {
        let written = writes.keys.get(key as usize).zip(is_included.get(key as usize));
        let applies =
            |(_, is_included): &(_, &bool)| **is_included || matches!(change, Change::Writer(_));
        let Some((written, _)) = written.filter(applies) else { continue };
        let key =
            written.key.0.split_first().and_then(|(db, name)| Some((Db::from_number(*db)?, name)));
        let (Some((db, name)), Some(spec)) = (key, table::by_number(command)) else { continue };
        keyspace.select(db);
        keyspace.begins(spec.id);
        if let Err(error) = apply_change(keyspace, name, change) {
            log::error!(%error, "a write of a transaction was not applied");
        }
    }
}

fn apply_change(
    keyspace: &mut SlotKeyspace<'_>,
    name: &[u8],
    change: Change<'_>,
) -> Result<(), CommandError> {
    const DAMAGED: CommandError = CommandError::Refused("ERR the write is damaged");
    match change {
        Change::Set { value: Raw(value), expires_at } => keyspace.set(name, value, expires_at),
        Change::Put { kind, blocks: Raw(blocks), expires_at } => {
            let value = Kind::numbered(kind).zip(BlocksRef::encoded(blocks)).ok_or(DAMAGED)?;
            keyspace.put(name, value, expires_at)?;
        }
        Change::Splice { kind, splices: Raw(splices) } => {
            let kind = Kind::numbered(kind).ok_or(DAMAGED)?;
            let mut is_whole = true;
            keyspace.change(name, kind, &mut |blocks| is_whole = splice(blocks, splices))?;
            is_whole.then_some(()).ok_or(DAMAGED)?;
        }
        Change::Overwrite { at, part: Raw(part), expires_at } => {
            let fits = (at as usize).saturating_add(part.len()) <= keyspace.max_value_size();
            fits.then_some(()).ok_or(DAMAGED)?;
            keyspace.overwrite(name, (at as usize, part), expires_at)?;
        }
        Change::Expire(expires_at) => drop(keyspace.expire(name, expires_at)?),
        Change::FieldExpiry(at) => keyspace.ends_in_part(name, at),
        Change::Announce => keyspace.announce(name),
        Change::FieldsExpired => keyspace.note_fields_expired(name),
        Change::Writer(tag) => keyspace.tag_events(tag.map(WriterTag)),
        Change::Remove => drop(keyspace.remove(name)?),
        Change::Rename { from: Raw(from) } => {
            let db = keyspace.db();
            let (old_db, old) = from.split_first().ok_or(DAMAGED)?;
            let old_db =
                Db::from_number(*old_db).filter(|it| (*it, old) != (db, name)).ok_or(DAMAGED)?;
            keyspace.select(old_db);
            keyspace.rename(old, db, name).then_some(()).ok_or(DAMAGED)?;
        }
    }
    Ok(())
}

/// Applies encoded splices to a stored collection. Returns `false` if they do not fit it.
fn splice(blocks: &mut dyn BlocksMut, splices: &[u8]) -> bool {
    // No stored collection has an empty first block, so an empty one means that the collection to
    // be changed does not exist.
    !blocks.view().block(0).is_empty()
        && Splices(splices).iter().all(|splice| {
            let view = blocks.view();
            let splice = splice.ok().filter(|splice| {
                splice.block <= view.count() + BLOCKS_AHEAD_MAX
                    && splice.at <= view.block(splice.block).len() + 1
            });
            splice.map(|splice| blocks.splice(splice)).is_some()
        })
}

/// Replaces the slot's intent table. A replica stores it only when it has the values that its
/// intents modify. `keys` are the keys that they write.
fn write_intent_table<'k>(
    keyspace: &mut SlotKeyspace<'_>,
    encoded: Option<&[u8]>,
    keys: impl Iterator<Item = WrittenKey<'k>>,
) {
    for written in keys.filter(|it| it.needs_base) {
        keyspace.require_at_replicas(written.key.0);
    }
    keyspace.write_intent_table(encoded);
}

impl SlotExecutor {
    /// Fails with the error for the client if too few copies or too little memory are available for
    /// the writes. Evicts entries to make space for the writes, so the caller must hold no shard
    /// lock.
    pub(super) fn admit(
        &self,
        slot: Slot,
        writes: &Writes<'_>,
        to_drive: &mut ToDrive,
    ) -> Result<(), &'static str> {
        if let Some(refusal) = self.replication.refusal(slot) {
            return Err(refusal);
        }
        let adds =
            |it: Effect<'_>| table::by_number(it.command).is_some_and(CommandSpec::needs_memory);
        if !writes.needs_memory && !writes.effects().any(adds) {
            return Ok(());
        }
        let keys = writes.keys.iter().map(|written| written.key.0);
        let need = room_for(writes) + padding_of(&self.context.store, slot, writes);
        let fits = self.primary.free_memory_for_keys(slot, keys, need, to_drive)
            || !writes.needs_memory && self.context.store.fits_overdraft(need);
        if !fits {
            self.context.metrics.store.refused.increment(1);
            return Err(errors::OOM);
        }
        Ok(())
    }

    /// Updates the intent table and applies writes, as one write batch, which each replica applies
    /// atomically. This function never refuses a write for lack of memory. Returns the
    /// acknowledgements to wait for.
    pub(super) fn commit_write_batch(
        &self,
        shard: &mut Shard,
        slot: Slot,
        end: WriteBatchEnd<'_>,
        writes: Option<BatchWrites<'_>>,
        to_drive: &mut ToDrive,
    ) -> Option<PendingWrite> {
        let mut bytes = writes.map_or(0, |it| room_for(it.writes));
        if let WriteBatchEnd::IntentTable(intent_table) = end {
            bytes += intent_table.map_or(0, <[u8]>::len) + ENTRY_OVERHEAD;
        }
        let now = writes.map_or_else(|| self.context.clock.wall(), |it| it.writes.now);
        let view = self.context.view.load();
        let mut keyspace = self.keyspace_for_write_batch(&view, shard, slot, now, bytes);
        if let Some(BatchWrites { writes, is_included, .. }) = writes {
            apply(&mut keyspace, writes, is_included);
        }
        let mut write_batch = match end {
            WriteBatchEnd::Receipt(receipt) => keyspace.end_with(receipt)?,
            WriteBatchEnd::IntentTable(intent_table) => {
                write_intent_table(
                    &mut keyspace,
                    intent_table,
                    intent_keys(&intent_table::records(intent_table)),
                );
                keyspace.end()?
            }
        };
        if let Some(provenance) = writes.and_then(|it| it.provenance) {
            provenance.mark(&view, slot, &mut write_batch);
        }
        self.context.metrics.store.writes_client.increment(u64::from(writes.is_some()));
        self.replication.queue_write(&view, slot, &write_batch, to_drive)
    }

    /// Stores an intent table from which a record was removed. Nothing waits for the replicas.
    pub(super) fn shrink_intent_table(
        &self,
        shard: &mut Shard,
        slot: Slot,
        intent_table: Option<&[u8]>,
        to_drive: &mut ToDrive,
    ) {
        let bytes = intent_table.map_or(0, <[u8]>::len) + ENTRY_OVERHEAD;
        let view = self.context.view.load();
        let mut keyspace =
            self.keyspace_for_write_batch(&view, shard, slot, self.context.clock.wall(), bytes);
        write_intent_table(
            &mut keyspace,
            intent_table,
            intent_keys(&intent_table::records(intent_table)),
        );
        let Some(write_batch) = keyspace.end() else { return };
        queue(&view, slot, &write_batch, to_drive);
    }

    /// Stores `record` in the intent table. `writes` is its decoded intent, whose keys must be
    /// [intact](is_intact). Returns the acknowledgements to wait for.
    ///
    /// An intent that modifies a value applies only to the version that it names. But a deposed
    /// primary may hold a later, unacknowledged version, which a repair or a failover would put in
    /// its place. So the same write batch gives each such value a version of the current term,
    /// which no write of an earlier primary can replace. Where the intent replaces a value, it
    /// names a version above all such writes.
    pub(super) fn write_intent(
        &self,
        shard: &mut Shard,
        slot: Slot,
        (record, receipt): (IntentRecord<'_>, Option<Receipt<'_>>),
        mut writes: Writes<'_>,
        to_drive: &mut ToDrive,
    ) -> Option<PendingWrite> {
        let term = shard.header(slot).copy.term().counter;
        let stored = intent_table::value(shard, slot).map(<[u8]>::to_vec);
        let bytes = stored.as_ref().map_or(0, Vec::len) + room_for(&writes) + ENTRY_OVERHEAD;
        let view = self.context.view.load();
        let mut keyspace =
            self.keyspace_for_write_batch(&view, shard, slot, self.context.clock.wall(), bytes);
        let mut is_rebased = false;
        for written in &mut writes.keys {
            let base = written.base;
            if !written.needs_base {
                written.base = base.max(Version { term, clock: record.clock, origin: 0 });
            } else if base.term < term {
                written.base = keyspace.renew_version(written.key.0).unwrap_or(base);
            }
            is_rebased |= written.base != base;
        }
        let rebased = is_rebased.then(|| writes.encode());
        let intent = rebased.as_deref().map(Raw).or(record.intent);
        let mut records = intent_table::records(stored.as_deref());
        records.retain(|other| other.id != record.id);
        let others: Vec<_> = intent_keys(&records).collect();
        let keys = || others.iter().chain(&writes.keys).copied();
        records.push(IntentRecord { intent, ..record });
        write_intent_table(&mut keyspace, Some(&encode_indexed(&records, keys())), keys());
        let mut write_batch = keyspace.end_with(receipt)?;
        Provenance::Request(record.id, &writes).mark(&view, slot, &mut write_batch);
        self.replication.queue_write(&view, slot, &write_batch, to_drive)
    }

    /// Returns a keyspace for about `bytes` of writes that are replicated and cannot be refused.
    pub(super) fn keyspace_for_write_batch<'k>(
        &'k self,
        view: &'k View,
        shard: &'k mut Shard,
        slot: Slot,
        now: WallMillis,
        bytes: usize,
    ) -> SlotKeyspace<'k> {
        let mut keyspace = SlotKeyspace::for_transaction(&self.primary, shard, slot, now);
        keyspace.enable_replication(view, bytes);
        keyspace.permit = self.context.transient_memory.charge(bytes);
        keyspace
    }

    /// Returns whether a program's watched keys are unchanged. Their states alone would not show a
    /// key that was created and has vanished while the program ran.
    fn watches_hold(shard: &Shard, slot: Slot, whole: Step<'_, '_>, now: WallMillis) -> bool {
        steps(whole.spec, whole.db, whole.args).all(|step| {
            let Some((name, watched)) = step.compared() else { return true };
            let place = shard.place(slot, step.db, name);
            WatchedState::from_bytes(watched)
                .is_some_and(|it| watch::is_unchanged(shard, &place, it, now))
        })
    }

    /// Commits a single-slot write buffer that was built without key locks. Returns `None` if
    /// anything that it read has changed, and the error for the client if the writes
    /// are refused. If this node may not run the operation, or its keys are locked, nothing is
    /// written and the `ExecutionResult` says why.
    pub(super) fn commit_unlocked(
        &self,
        Operation { spec, slot_op, now, .. }: Operation<'_, '_>,
        reads: &[(Key, WatchedState)],
        writes: Option<&Writes<'_>>,
        receipt: Option<Receipt<'_>>,
        messages: Vec<OwnedCommand>,
    ) -> Option<Result<ExecutionResult, &'static str>> {
        if !messages.is_empty() && self.publisher.is_outbox_full() {
            return Some(Ok(ExecutionResult::MemoryBusy));
        }
        let mut to_drive = ToDrive::new();
        let commit = || {
            let slot = slot_op.slot;
            if let Some(Err(error)) = writes.map(|it| self.admit(slot, it, &mut to_drive)) {
                return Some(Err(error));
            }
            let mut shard = self.context.store.lock(slot);
            if receipt.is_some_and(|it| shard.receipts.is_cancelled(it.id.call)) {
                return Some(Ok(ExecutionResult::NotPrimary(None)));
            }
            let written = writes.iter().flat_map(|writes| &writes.keys);
            let written = written.map(|it| (it.key.0.get(1..).unwrap_or_default(), Access::Write));
            let keys = reads.iter().map(|(key, _)| (key.name(), Access::Read)).chain(written);
            if let Some(obstacle) =
                self.primary.obstacle_for(&mut shard, spec, slot_op, None, || keys)
            {
                return Some(Ok(obstacle));
            }
            let is_unchanged = |(key, seen): &(Key, WatchedState)| {
                state_of(shard.find(slot, key.stored()), now) == *seen
            };
            let whole = Step { spec, db: slot_op.db, args: &slot_op.args };
            let has_effects = writes.is_some() || !messages.is_empty();
            if !reads.iter().all(is_unchanged)
                || has_effects && !Self::watches_hold(&shard, slot, whole, now)
            {
                return None;
            }
            let awaited = if let Some(writes) = writes {
                let all = smallvec::SmallVec::<[bool; 16]>::from_elem(true, writes.keys.len());
                let provenance = receipt.map(|it| Provenance::Arguments(it.id, &slot_op.args));
                let writes = Some(BatchWrites { writes, is_included: &all, provenance });
                let end = WriteBatchEnd::Receipt(receipt);
                self.commit_write_batch(&mut shard, slot, end, writes, &mut to_drive)
            } else {
                receipt.and_then(|it| {
                    self.replication.queue_receipt(&mut shard, slot, it, &mut to_drive)
                })
            };
            if !messages.is_empty() {
                self.publisher.enqueue(slot, messages, self.replication.release(slot, None));
            }
            Some(Ok(awaited.into()))
        };
        let executed = commit();
        if !to_drive.is_empty() {
            self.replicator.drive(to_drive);
        }
        executed
    }
}
