//! Commits the writes to several slots in one step, in a cluster of one node.
//!
//! Intents keep a transaction whole while its slots fail over, or are repaired, one by one. Without
//! another copy, the locks of the store shards are enough.
//!
//! This covers the writes to up to 2,048 slots, unless they publish or `cluster.acks_shortfall` is
//! `error`. They may take 1/128 of `memory.limit`, but 64 KiB to 1 MiB.

use std::collections::BTreeMap;
use std::sync::Arc;

use chickadee_base::types::{Slot, WallMillis};
use chickadee_peer::wire::transaction::{TransactionId, Writes};
use chickadee_store::limits::STORE_SHARDS_MAX;
use chickadee_store::{Shard, ShardGuard, Store};
use chickadee_system::config::AcksShortfall;
use smallvec::SmallVec;

use super::SlotExecutor;
use super::apply::{BatchWrites, WriteBatchEnd, is_intact, padding_of, room_for};
use crate::execution::locks::intent_table;
use crate::execution::program::write_buffer::SlotWrites;
use crate::limits::{JOINT_BYTES_MAX, JOINT_BYTES_MIN, JOINT_MEMORY_DIVISOR};
use crate::peers::link::ToDrive;

const _: () = assert!(STORE_SHARDS_MAX <= u64::BITS as usize);

/// The locked store shards of some slots.
pub(super) struct LockedShards<'s> {
    store: &'s Store,
    /// One bit for each index of a locked shard.
    indexes: u64,
    guards: SmallVec<[ShardGuard<'s>; 4]>,
}

impl<'s> LockedShards<'s> {
    pub(super) fn of(store: &'s Store, slots: impl Iterator<Item = Slot>) -> Self {
        let indexes = slots.fold(0_u64, |bits, slot| bits | (1 << store.shard_index(slot)));
        let mut guards = SmallVec::with_capacity(indexes.count_ones() as usize);
        // The ascending order of the shards prevents deadlocks.
        let mut rest = indexes;
        while rest != 0 {
            guards.push(store.lock_shard(rest.trailing_zeros() as usize));
            rest &= rest - 1;
        }
        Self { store, indexes, guards }
    }

    /// Returns the shard of one of the slots.
    pub(super) fn shard(&mut self, slot: Slot) -> &mut Shard {
        let bit = 1_u64 << self.store.shard_index(slot);
        assert_ne!(self.indexes & bit, 0, "BUG: the shard of a joint commit is not locked");
        &mut self.guards[(self.indexes & (bit - 1)).count_ones() as usize]
    }
}

impl SlotExecutor {
    /// Returns whether writes need no other node, and no verdict about missing copies.
    pub(crate) fn is_alone(&self) -> bool {
        self.context.view.load().table.members.len() == 1
            && self.context.options.acks_shortfall == AcksShortfall::Accept
    }

    /// Applies the writes of a transaction, and releases its locks in the slots `locked`. Returns
    /// `Ok(false)` if the transaction needs the two-phase commit, or the error for the client.
    /// Nothing is written then.
    pub(crate) fn commit_jointly(
        self: &Arc<Self>,
        id: TransactionId,
        locked: &[Slot],
        writes: &BTreeMap<Slot, SlotWrites>,
        now: WallMillis,
    ) -> Result<bool, &'static str> {
        let renewed_at = self.context.clock.now();
        let is_written =
            self.write_jointly(locked.iter().copied(), writes, now, |shards, writes| {
                let is_held = |slot: &Slot| {
                    self.key_locks
                        .with_locks(shards.shard(*slot), *slot, |it| it.renew(id, renewed_at))
                };
                locked.iter().all(is_held)
                    && writes.iter().all(|(slot, writes)| {
                        writes
                            .keys
                            .iter()
                            .all(|written| is_intact(shards.shard(*slot), *slot, written))
                    })
            })?;
        if !is_written {
            return Ok(false);
        }
        let mut woken = Vec::new();
        for &slot in locked {
            self.key_locks.with_locks(&mut self.context.store.lock(slot), slot, |locks| {
                woken.extend(locks.has_waiters().then_some(slot));
                locks.release(id);
            });
        }
        for slot in woken {
            self.drain(slot);
        }
        Ok(true)
    }

    /// Locks the shards of `slots`, which include the written ones, and applies the writes if
    /// `is_valid` then holds. Returns whether it has, or the error for the client.
    pub(super) fn write_jointly(
        &self,
        mut slots: impl Iterator<Item = Slot> + Clone,
        writes: &BTreeMap<Slot, SlotWrites>,
        now: WallMillis,
        is_valid: impl FnOnce(&mut LockedShards<'_>, &[(Slot, Writes<'_>)]) -> bool,
    ) -> Result<bool, &'static str> {
        let writes: Vec<_> = writes.iter().map(|(slot, it)| (*slot, it.view(now))).collect();
        let mut to_drive = ToDrive::new();
        let mut result = self.admit_jointly(&writes, &mut to_drive);
        if result == Ok(true) {
            let mut shards = LockedShards::of(&self.context.store, slots.clone());
            let is_only_copy = |slot| {
                let header = shards.shard(slot).header(slot);
                header.copy.is_primary() && self.context.view.load().links(slot).next().is_none()
            };
            // A node that joins from here on can copy these slots only after the writes.
            if slots.all(is_only_copy) && self.is_alone() && is_valid(&mut shards, &writes) {
                self.apply_jointly(&mut shards, &writes, &mut to_drive);
            } else {
                result = Ok(false);
            }
        }
        if !to_drive.is_empty() {
            self.replicator.drive(to_drive);
        }
        result
    }

    /// Makes space for the writes. Returns `Ok(false)` if they are too large for one step.
    fn admit_jointly(
        &self,
        writes: &[(Slot, Writes<'_>)],
        to_drive: &mut ToDrive,
    ) -> Result<bool, &'static str> {
        let store = &self.context.store;
        let need: usize =
            writes.iter().map(|(slot, it)| room_for(it) + padding_of(store, *slot, it)).sum();
        let share = usize::try_from(store.limit() / JOINT_MEMORY_DIVISOR).unwrap_or(usize::MAX);
        if writes.len() > 1 && need > share.clamp(JOINT_BYTES_MIN, JOINT_BYTES_MAX) {
            return Ok(false);
        }
        if store.pressure() > 0 || !store.has_free(need as u64) {
            writes.iter().try_for_each(|(slot, it)| self.admit(*slot, it, to_drive))?;
        }
        Ok(true)
    }

    fn apply_jointly(
        &self,
        shards: &mut LockedShards<'_>,
        writes: &[(Slot, Writes<'_>)],
        to_drive: &mut ToDrive,
    ) {
        for (slot, own) in writes {
            let shard = shards.shard(*slot);
            let intent_table = intent_table::value(shard, *slot).map(<[u8]>::to_vec);
            // The intent table's new version tells a concurrent `MGET` to read again.
            let end = if writes.len() > 1 {
                WriteBatchEnd::IntentTable(intent_table.as_deref())
            } else {
                WriteBatchEnd::Receipt(None)
            };
            let all = SmallVec::<[bool; 16]>::from_elem(true, own.keys.len());
            let own = BatchWrites { writes: own, is_included: &all, provenance: None };
            let _no_replica = self.commit_write_batch(shard, *slot, end, Some(own), to_drive);
        }
    }
}
