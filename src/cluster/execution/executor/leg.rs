//! Executes a *leg* at a primary: reserves keys, runs operations, and releases the keys.
//!
//! Nothing in a leg waits for a lock. What cannot be reserved or run is refused, and the
//! coordinator cuts its wave there (`routing::coordinator::wave`).
//!
//! A reservation is confirmed only once the earlier writes to its slot are acknowledged. A failover
//! can then lose no write that precedes the wave, which would be repeated after it.

use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::resp::errors;
use chickadee_base::types::{Instant, NodeId, Slot};
use chickadee_command::blocking::TOLERATES_ALL;
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::leg::{Leg, LegSummary, Refusal, ReservationId, ReserveMode, WantedKey};
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::raw::Raw;
use chickadee_store::Shard;
use smallvec::SmallVec;

use super::SlotExecutor;
use super::bundle::{BundleAnswer, LegProgress};
use super::pending_answer::PendingAnswer;
use crate::execution::locks::reservations::Reserver;
use crate::execution::locks::table::{Access, has_intent, lock_hash};
use crate::execution::primary::watch::state_of;
use crate::limits::REFERENCED_VALUE_MIN;
use crate::peers::link::ToDrive;

/// The reservation of the keys of one leg.
struct Reserving<'r> {
    executor: &'r SlotExecutor,
    reserver: Reserver,
    now: Instant,
    /// The number of keys that are reserved so far.
    count: u32,
    /// The keys to which the leg adds items, and for which clients are blocked.
    waking: SmallVec<[u64; 2]>,
}

impl SlotExecutor {
    /// Answers the leg of another node. `request` is its encoded form.
    ///
    /// A claim collects the keys of a leg only if that was sent before the claim. So a leg starts
    /// under a lease, which ends before a claim can succeed.
    pub(crate) fn serve_leg(
        self: &Arc<Self>,
        coordinator: NodeId,
        leg: &Leg<'_>,
        request: &[u8],
    ) -> PendingAnswer {
        if let Some(receipts) = &leg.receipts
            && request.len() >= REFERENCED_VALUE_MIN
        {
            self.replication.note_origin(coordinator, receipts.call.series);
        }
        if self.roles.has_lease() || leg.reserve.0.is_empty() && !leg.release.is_empty() {
            return PendingAnswer::Bundle(self.run_leg(coordinator, leg));
        }
        let executor = Arc::clone(self);
        let request = Bytes::copy_from_slice(request);
        PendingAnswer::Other(ServerAnswer::Later(Box::pin(async move {
            match (executor.roles.await_lease().await, Request::decode(&request)) {
                (true, Some(Request::Leg(leg))) => {
                    executor.run_leg(coordinator, &leg).into_answer(&executor).ready().await
                }
                _ => Response::NotPrimary(None).encode(),
            }
        })))
    }

    /// Executes a leg of any node.
    pub(crate) fn run_leg(self: &Arc<Self>, coordinator: NodeId, leg: &Leg<'_>) -> BundleAnswer {
        let is_local = coordinator == self.context.options.me;
        let mut answer = BundleAnswer::new(leg.receipts.is_some(), is_local);
        let reserver = leg.reservation.filter(|_| !leg.reserve.0.is_empty());
        let refusal = reserver
            .and_then(|id| self.reserve(Reserver { coordinator, id }, leg, &mut answer).err());
        let LegProgress { ages, refused, .. } = self.run_operations(leg, &mut answer);
        if let Some(id) = leg.reservation {
            let released = leg.release.iter().filter(|slot| !refused.contains(slot));
            released.for_each(|slot| self.release_reservation(id, *slot));
        }
        answer.put_summary(&LegSummary { refusal, ages: Raw(&ages) });
        answer
    }

    /// Ends the reservations of a wave in a slot, and resumes the requests that wait there.
    pub(crate) fn release_reservation(self: &Arc<Self>, id: ReservationId, slot: Slot) {
        let mut shard = self.context.store.lock(slot);
        let has_waiters = shard.header(slot).has_locks
            && self.key_locks.with_locks(&mut shard, slot, |locks| {
                locks.reservations.release(id);
                locks.has_waiters()
            });
        drop(shard);
        if has_waiters {
            self.drain(slot);
        }
    }

    /// Reserves the keys of a leg. The error has the position of the first that is refused.
    fn reserve(
        &self,
        reserver: Reserver,
        leg: &Leg<'_>,
        answer: &mut BundleAnswer,
    ) -> Result<(), (u32, Refusal)> {
        if !self.admit_bytes(usize::try_from(leg.bytes).unwrap_or(usize::MAX)) {
            return Err((0, Refusal::Error(errors::OOM.to_owned())));
        }
        let now = self.context.clock.now();
        let mut reserving =
            Reserving { executor: self, reserver, now, count: 0, waking: SmallVec::new() };
        let mut keys = WantedKey::all(leg.reserve.0).peekable();
        while let Some(&WantedKey { slot, .. }) = keys.peek() {
            let count = reserving.count;
            let result = reserving.reserve_in(slot, &mut keys);
            if reserving.count > count
                && self.replication.has_write_in_flight(slot)
                && let Some(write) = self.replication.await_last_write(slot)
            {
                answer.wait_for(write);
            }
            result.map_err(|refusal| (reserving.count, refusal))?;
        }
        Ok(())
    }

    /// Makes space for the parts of a command, which are not refused once one of them has run.
    pub(super) fn admit_bytes(&self, bytes: usize) -> bool {
        if bytes == 0 {
            return true;
        }
        let mut to_drive = ToDrive::new();
        let has_room = self.primary.free_memory_anywhere(bytes, &mut to_drive);
        if !to_drive.is_empty() {
            self.replicator.drive(to_drive);
        }
        has_room
    }
}

impl Reserving<'_> {
    /// Reserves the next keys, as long as they are in `slot`.
    fn reserve_in<'k>(
        &mut self,
        slot: Slot,
        keys: &mut Peekable<impl Iterator<Item = WantedKey<'k>>>,
    ) -> Result<(), Refusal> {
        let SlotExecutor { context, key_locks, roles, .. } = self.executor;
        let mut shard = context.store.lock(slot);
        if !shard.header(slot).copy.is_primary() {
            return Err(Refusal::NotPrimary(roles.hint(slot)));
        }
        let mut wanted = SmallVec::<[(u64, Access); 2]>::new();
        let mut result = Ok(());
        while result.is_ok()
            && let Some(key) = keys.next_if(|key| key.slot == slot)
        {
            result = self.check(&shard, key).map(|checked| wanted.push(checked));
        }
        let free = key_locks
            .with_locks(&mut shard, slot, |locks| locks.reserve(self.reserver, &wanted, self.now));
        self.count += u32::try_from(free).unwrap_or(u32::MAX);
        if free < wanted.len() { Err(Refusal::Taken) } else { result }
    }

    /// Checks all that can refuse a key, apart from the slot's locks.
    #[inline]
    fn check(&mut self, shard: &Shard, key: WantedKey<'_>) -> Result<(u64, Access), Refusal> {
        let SlotExecutor { context, observers, replication, key_locks, .. } = self.executor;
        let hash = lock_hash(&context.store, key.name());
        let is_write = key.mode == ReserveMode::Exclusive;
        let access = if is_write { Access::Write } else { Access::Read };
        if let Some(error) = is_write.then(|| replication.refusal(key.slot)).flatten() {
            return Err(Refusal::Error(error.to_owned()));
        }
        if has_intent(&context.store, shard, key.slot, std::iter::once(hash))
            || key_locks.keyspace.covers(key.name(), access)
        {
            return Err(Refusal::Taken);
        }
        if key.mode == ReserveMode::IfMissing
            && state_of(shard.find(key.slot, key.key), context.wall()).is_live
        {
            return Err(Refusal::Exists);
        }
        if observers.waits.may_be_awaited(key.key) {
            // The client that an earlier command wakes could not run before this one.
            let follows_wakeup = key.tolerance < TOLERATES_ALL && self.waking.contains(&hash);
            if follows_wakeup || observers.waits.has_turn(key.key, is_write, key.tolerance) {
                return Err(Refusal::Turn);
            }
            self.waking.extend(is_write.then_some(hash));
        }
        Ok((hash, access))
    }
}
