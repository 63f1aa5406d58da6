//! Repeats provisional writes at the primary, on the keys that have not changed since the split.
//!
//! At a primary without a majority they become provisional again, with the start of their split.

use chickadee_base::ring::slot_of;
use chickadee_base::types::{BodyRef, Key, Slot, Version};
use chickadee_command::{Id, Keyspace};
use chickadee_peer::wire::split::{CarriedFlush, CarriedKey, CarriedWrite, CarryOutcome};
use chickadee_store::Shard;

use crate::events::observers::event_log::Marker;
use crate::execution::executor::SlotExecutor;
use crate::execution::locks::intent_table::has_intents;
use crate::execution::locks::table::Access;
use crate::peers::link::ToDrive;
use crate::peers::link::quorum::PendingWrite;
use crate::routing::call::outcome::verdict;

impl SlotExecutor {
    /// Executes carried writes, and returns their outcomes once the replicas have them.
    pub(crate) async fn carry_over(&self, writes: &[CarriedWrite]) -> Vec<CarryOutcome> {
        let mut to_drive = ToDrive::new();
        let started: Vec<_> = writes
            .iter()
            .map(|write| match write {
                CarriedWrite::Key(key) => self.repeat(key, &mut to_drive),
                CarriedWrite::Flush(flush) => self.repeat_flush(*flush, &mut to_drive),
            })
            .collect();
        self.replicator.drive(to_drive);
        let mut outcomes = Vec::with_capacity(started.len());
        for (mut outcome, awaited) in started {
            if let Some(awaited) = awaited
                && verdict(&self.context, awaited).await.is_err()
            {
                outcome = CarryOutcome::Retry;
            }
            outcomes.push(outcome);
        }
        outcomes
    }

    fn repeat_flush(
        &self,
        CarriedFlush { slot, db, split_clock }: CarriedFlush,
        to_drive: &mut ToDrive,
    ) -> (CarryOutcome, Option<PendingWrite>) {
        let mut shard = self.context.store.lock(slot);
        if !shard.header(slot).copy.is_primary()
            || self.replication.refusal(slot).is_some()
            || has_intents(&shard, slot)
        {
            return (CarryOutcome::Retry, None);
        }
        let provisional = &self.roles.provisional;
        if provisional.is_open() {
            provisional.list_flush(slot, db);
            provisional.note_earlier_split(slot, split_clock);
        }
        let Some(floor) = floor_before(&shard, slot, split_clock) else {
            return (CarryOutcome::Applied, None);
        };
        let mut write_batch = self.key_locks.flush_slot(&mut shard, slot, db, floor);
        self.observers.events.mark(Marker::SlotFlushed);
        self.observers.waits.keys_flushed();
        write_batch.end(shard.header_mut(slot).copy.count_write());
        let view = self.context.view.load();
        (
            CarryOutcome::Applied,
            self.replication.queue_write(&view, &shard, slot, &write_batch, to_drive),
        )
    }

    fn repeat(
        &self,
        write: &CarriedKey,
        to_drive: &mut ToDrive,
    ) -> (CarryOutcome, Option<PendingWrite>) {
        let slot = slot_of(&write.name);
        let key = Key::new(write.db, &write.name);
        let bytes = write.name.len() + write.value.as_ref().map_or(0, bytes::Bytes::len);
        let fits = write.value.is_none()
            || self.primary.free_memory_for_keys(slot, [key.stored()].into_iter(), bytes, to_drive);
        let mut shard = self.context.store.lock(slot);
        let header = shard.header(slot);
        if !header.copy.is_primary()
            || self.replication.refusal(slot).is_some()
            || header.is_guarded()
                && self.key_locks.is_blocked(
                    &mut shard,
                    slot,
                    [(key.name(), Access::Write)].into_iter(),
                    true,
                )
        {
            return (CarryOutcome::Retry, None);
        }
        let provisional = &self.roles.provisional;
        let outcome = outcome_without_write(&shard, slot, &key, write);
        let is_listed = provisional.is_open() && outcome != Some(CarryOutcome::Dropped);
        if is_listed {
            provisional.note_earlier_split(slot, write.split_clock);
        }
        if let Some(outcome) = outcome {
            if is_listed {
                provisional.list(&self.context.store, slot, write.db, &write.name);
            }
            return (outcome, None);
        }
        let view = self.context.view.load();
        let mut keyspace =
            self.keyspace_for_write_batch(&view, &mut shard, slot, self.context.wall(), bytes);
        keyspace.select(write.db);
        if let Some(value) = write.value.as_ref().filter(|_| fits) {
            keyspace.begins(Id::Set);
            keyspace.set(key.name(), value, write.expires_at);
        } else {
            keyspace.begins(Id::Del);
            if keyspace.remove(key.name()).is_err() {
                return (CarryOutcome::Retry, None);
            }
        }
        let write_batch = keyspace.end();
        let awaited = write_batch
            .and_then(|it| self.replication.queue_write(&view, &shard, slot, &it, to_drive));
        (if fits { CarryOutcome::Applied } else { CarryOutcome::Dropped }, awaited)
    }
}

/// Returns the highest version in a slot that is below all versions from after `split_clock`.
fn floor_before(shard: &Shard, slot: Slot, split_clock: u64) -> Option<Version> {
    let mut first_later: Option<Version> = None;
    shard.scan(slot, 0, usize::MAX, &mut |_, entry| {
        let version = entry.version();
        if version.clock > split_clock && first_later.is_none_or(|first| version < first) {
            first_later = Some(version);
        }
    });
    let mut floor = None;
    shard.scan(slot, 0, usize::MAX, &mut |_, entry| {
        if first_later.is_none_or(|first| entry.version() < first) {
            floor = floor.max(Some(entry.version()));
        }
    });
    floor
}

/// Returns the outcome if the key is missing as it should be, or may have changed since the split.
fn outcome_without_write(
    shard: &Shard,
    slot: Slot,
    key: &Key,
    write: &CarriedKey,
) -> Option<CarryOutcome> {
    let header = shard.header(slot);
    let (body, changed_at) = match shard.find(slot, key.stored()) {
        Some(entry) => (entry.body(), entry.version().clock),
        None => (BodyRef::Tombstone, header.forgotten.max(header.floor(write.db).clock)),
    };
    let is_changed = changed_at > write.split_clock;
    if body == write.value.as_deref().map_or(BodyRef::Tombstone, BodyRef::String) {
        (is_changed || body.is_tombstone()).then_some(CarryOutcome::Applied)
    } else {
        is_changed.then_some(CarryOutcome::Dropped)
    }
}
