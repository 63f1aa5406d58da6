//! Grants key locks to a transaction, and returns the locked values.

use bytes::Bytes;
use chickadee_base::types::Slot;
use chickadee_peer::wire::transaction::{LockRequest, SlotResponse, TransactionId};

use super::SlotExecutor;
use crate::execution::locks::table::{KeyHashes, has_intent, lock_hash};
use crate::execution::program::base::{self, Prefetch};
use crate::peers::link::quorum::PendingWrite;

/// The size limit, in bytes, of the values in one answer to `Lock`. Once it is reached, the
/// remaining values are described, but their contents are left out.
const PREFETCH_MAX: usize = 4 * 1024 * 1024;

impl SlotExecutor {
    /// Like [`Self::try_lock`], but reports contention between coordinators.
    pub(super) fn answer_lock(
        &self,
        id: TransactionId,
        slot: Slot,
        request: &LockRequest,
    ) -> (SlotResponse, Option<PendingWrite>) {
        let (response, held) = self.try_lock(id, slot, request);
        let store = &self.context.store;
        let mut hashes = request.keys.iter().map(|it| lock_hash(store, it.key.name()));
        let is_contended = matches!(response, SlotResponse::Busy)
            && self.key_locks.with_locks(&mut store.lock(slot), slot, |locks| {
                hashes.any(|key| locks.writer_of(key).is_some_and(|it| it.origin != id.origin))
            });
        (if is_contended { SlotResponse::Contended } else { response }, held)
    }

    /// Grants all requested locks or none, without waiting. The answer is `Busy` if a key has a
    /// conflicting lock or a pending intent, or if the request must queue behind others. A grant
    /// shows the values, so it may be used only after the returned write.
    pub(crate) fn try_lock(
        &self,
        id: TransactionId,
        slot: Slot,
        request: &LockRequest,
    ) -> (SlotResponse, Option<PendingWrite>) {
        let mut shard = self.context.store.lock(slot);
        if !shard.header(slot).copy.is_primary() {
            return (SlotResponse::NotPrimary(self.roles.hint(slot)), None);
        }
        let LockRequest { mode, extends, has_copy, keys } = request;
        let hashes: KeyHashes =
            keys.iter().map(|it| lock_hash(&self.context.store, it.key.name())).collect();
        let has_intent = has_intent(&self.context.store, &shard, slot, hashes.iter().copied());
        let now = self.context.clock.now();
        let refusal = self.key_locks.with_locks(&mut shard, slot, |locks| {
            if *extends && !locks.renew(id, now) {
                return Some(SlotResponse::Lost);
            }
            // A transaction that already holds locks bypasses the queue, because the queued
            // requests may be waiting for this very transaction. Under a keyspace lock, only its
            // holder asks.
            let is_busy = has_intent
                || !extends && locks.must_queue() && !self.key_locks.keyspace.is_held()
                || hashes.iter().any(|key| locks.conflicts(Some(id), *mode, *key));
            if !is_busy {
                locks.grant(id, *mode, hashes, now);
            }
            is_busy.then_some(SlotResponse::Busy)
        });
        if let Some(refusal) = refusal {
            return (refusal, None);
        }
        let wall = self.context.clock.wall();
        let mut bytes = 0;
        let values = keys.iter().map(|wanted| {
            let prefetch = match (wanted.wants_value && bytes < PREFETCH_MAX, has_copy) {
                (false, _) if wanted.wants_value => Prefetch::Later,
                (false, _) => Prefetch::Nothing,
                (true, true) => Prefetch::Small,
                (true, false) => Prefetch::Prefix,
            };
            self.usage.observe_load(&mut shard, slot, &wanted.key, wanted.wants_value, wall);
            let locked = base::read(&mut shard, slot, &wanted.key, prefetch, wall);
            let blocks = locked.stored.value.iter().flat_map(|it| &it.first);
            bytes += blocks.map(Bytes::len).sum::<usize>();
            locked
        });
        let response = SlotResponse::Granted(values.collect());
        drop(shard);
        (response, self.replication.release(slot, None))
    }
}
