//! Commits the writes to several slots in one step, in a cluster of one node.
//!
//! Intents keep a transaction whole while its slots fail over, or are repaired, one by one. Without
//! another copy, the locks of the store shards are enough.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chickadee_base::config::AcksShortfall;
use chickadee_base::types::Slot;
use chickadee_peer::wire::transaction::{TransactionId, Writes};

use super::SlotExecutor;
use super::apply::{GroupEnd, is_intact, padding_of, room_for};
use crate::link::ToDrive;
use crate::locks::ledger;

/// The most bytes of a joint commit. This bounds the time for which it holds several shards, and
/// the excess over the memory limit, because each slot is admitted by itself.
const JOINT_MAX: usize = 64 * 1024;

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
        writes: &BTreeMap<Slot, Writes<'_>>,
    ) -> Result<bool, &'static str> {
        let store = &self.context.store;
        let needs = writes.iter().map(|(slot, it)| room_for(it) + padding_of(store, *slot, it));
        if needs.sum::<usize>() > JOINT_MAX {
            return Ok(false);
        }
        let mut to_drive = ToDrive::new();
        let admitted =
            writes.iter().try_for_each(|(slot, it)| self.admit(*slot, it, &mut to_drive));
        let woken = admitted.map(|()| self.apply_jointly(id, locked, writes, &mut to_drive));
        if !to_drive.is_empty() {
            self.replicator.drive(to_drive);
        }
        let Some(woken) = woken? else { return Ok(false) };
        for slot in woken {
            self.drain(slot);
        }
        Ok(true)
    }

    /// Returns the slots in which requests wait, or `None` if nothing was applied.
    fn apply_jointly(
        &self,
        id: TransactionId,
        locked: &[Slot],
        writes: &BTreeMap<Slot, Writes<'_>>,
        to_drive: &mut ToDrive,
    ) -> Option<Vec<Slot>> {
        let store = &self.context.store;
        // The ascending order of the shards prevents deadlocks.
        let indexes: BTreeSet<usize> = locked.iter().map(|slot| store.shard_index(*slot)).collect();
        let mut shards: BTreeMap<_, _> =
            indexes.into_iter().map(|index| (index, store.lock_shard(index))).collect();
        let now = self.context.clock.now();
        for &slot in locked {
            let shard = shards.get_mut(&store.shard_index(slot))?;
            let mut written = writes.get(&slot).into_iter().flat_map(|writes| &writes.keys);
            let is_ready = shard.header(slot).copy.is_primary()
                && shard.header(slot).followers.is_empty()
                && written.all(|written| is_intact(shard, slot, written))
                && self.key_locks.with_locks(shard, slot, |locks| locks.renew(id, now));
            is_ready.then_some(())?;
        }
        // A node that joins from here on can copy these slots only after the writes.
        self.is_alone().then_some(())?;
        let mut woken = Vec::new();
        for &slot in locked {
            let shard = shards.get_mut(&store.shard_index(slot)).expect("it was locked above");
            if let Some(writes) = writes.get(&slot) {
                // The ledger's new version tells a concurrent `MGET` to read again.
                let ledger = ledger::value(shard, slot).map(<[u8]>::to_vec);
                let all = vec![true; writes.keys.len()];
                let end = GroupEnd::Ledger(ledger.as_deref());
                let _no_replica =
                    self.write_group(shard, slot, end, Some((writes, &all)), to_drive);
            }
            self.key_locks.with_locks(shard, slot, |locks| {
                woken.extend(locks.has_waiters().then_some(slot));
                locks.release(id);
            });
        }
        Some(woken)
    }
}
