//! *Reservations*: the locks of pipelines and of commands on many keys.
//!
//! A reservation fetches and replicates nothing. Writes wait for any reservation of their key, and
//! reads for an exclusive one. It ends when its commands have run, or when its coordinator no
//! longer lists it (`executor::reservation_review`).
//!
//! Unlike a transaction's lock it outlives a primary, because the other commands of its wave may
//! have run. A handover passes it on, and a claim collects it from the [`OpenWaves`] of all nodes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use chickadee_base::types::{Instant, NodeId, Slot, SlotSet};
use chickadee_peer::wire::leg::{ReservationId, ReservedKey};
use chickadee_store::Shard;
use chickadee_system::runtime::tasks::lock;
use smallvec::SmallVec;

use super::KeyLocks;
use super::table::{Access, KeyHashes};
use crate::fault_injection::Rule;

/// A reservation, and the node that has asked for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reserver {
    pub(crate) coordinator: NodeId,
    pub(crate) id: ReservationId,
}

/// The keys that one wave has reserved in one slot, for one kind of access.
#[derive(Debug)]
struct Reservation {
    reserver: Reserver,
    access: Access,
    /// Sorted.
    keys: KeyHashes,
    /// The last time at which the coordinator is known to have needed it.
    confirmed_at: Instant,
}

/// The reservations of one slot.
#[derive(Debug, Default)]
pub(crate) struct SlotReservations(SmallVec<[Reservation; 1]>);

impl SlotReservations {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a wave has reserved any key.
    pub(crate) fn has(&self, id: Option<ReservationId>) -> bool {
        id.is_some() && self.0.iter().any(|it| Some(it.reserver.id) == id)
    }

    /// Returns whether an access to a key has to wait. A wave that has reserved the key never
    /// does: after a failover, several may have.
    pub(crate) fn conflicts(&self, id: Option<ReservationId>, access: Access, key: u64) -> bool {
        let mut conflicts = false;
        for held in self.0.iter().filter(|it| it.keys.binary_search(&key).is_ok()) {
            if Some(held.reserver.id) != id {
                conflicts |= held.access == Access::Write || access == Access::Write;
            } else if held.access == Access::Write || access == Access::Read {
                return false;
            }
        }
        conflicts && !Rule::Reservations.is_broken()
    }

    /// Reserves keys. The caller has checked for conflicts.
    pub(crate) fn add(&mut self, reserver: Reserver, keys: &[(u64, Access)], now: Instant) {
        for access in [Access::Read, Access::Write] {
            let keys = keys.iter().filter(|(_, it)| *it == access).map(|(key, _)| *key);
            let mut keys: KeyHashes = keys.collect();
            if keys.is_empty() {
                continue;
            }
            let is_own = |it: &&mut Reservation| it.reserver == reserver && it.access == access;
            if let Some(own) = self.0.iter_mut().find(is_own) {
                own.keys.extend(keys);
                own.keys.sort_unstable();
            } else {
                keys.sort_unstable();
                self.0.push(Reservation { reserver, access, keys, confirmed_at: now });
            }
        }
    }

    /// Ends the reservations of a wave.
    pub(crate) fn release(&mut self, id: ReservationId) {
        self.0.retain(|it| it.reserver.id != id);
    }

    /// Records that a wave still needs its reservations.
    pub(crate) fn confirm(&mut self, id: ReservationId, now: Instant) {
        self.0.iter_mut().filter(|it| it.reserver.id == id).for_each(|it| it.confirmed_at = now);
    }

    /// Iterates over the waves, each with the time at which it was last confirmed.
    pub(crate) fn reservers(&self) -> impl Iterator<Item = (Reserver, Instant)> {
        self.0.iter().map(|it| (it.reserver, it.confirmed_at))
    }
}

impl KeyLocks {
    /// Returns the reserved keys of a slot.
    pub(crate) fn reserved_keys(&self, shard: &mut Shard, slot: Slot) -> Vec<ReservedKey> {
        if !shard.header(slot).has_locks {
            return Vec::new();
        }
        self.with_locks(shard, slot, |locks| {
            let all = locks.reservations.0.iter().flat_map(|held| {
                let Reserver { coordinator, id } = held.reserver;
                let is_exclusive = held.access == Access::Write;
                let key = move |&hash| ReservedKey { coordinator, id, slot, hash, is_exclusive };
                held.keys.iter().map(key)
            });
            all.collect()
        })
    }

    /// Reserves the keys that were reserved under an earlier primary.
    pub(crate) fn adopt_reservations(&self, keys: impl Iterator<Item = ReservedKey>) {
        let mut grouped = BTreeMap::<(Slot, Reserver), Vec<_>>::new();
        for key in keys.filter(|_| !Rule::ReservationsSurvive.is_broken()) {
            let ReservedKey { coordinator, id, slot, hash, is_exclusive } = key;
            let access = if is_exclusive { Access::Write } else { Access::Read };
            grouped.entry((slot, Reserver { coordinator, id })).or_default().push((hash, access));
        }
        for ((slot, reserver), keys) in grouped {
            let now = self.context.clock.now();
            self.with_locks(&mut self.context.store.lock(slot), slot, |locks| {
                locks.reservations.add(reserver, &keys, now);
            });
        }
    }
}

/// A key that a wave uses: its slot, the hash by which it is locked, and the kind of access.
pub(crate) type WaveKey = (Slot, u64, Access);

/// The waves that this node coordinates, and that may have taken effect in part.
#[derive(Debug)]
pub(crate) struct OpenWaves {
    me: NodeId,
    next: AtomicU64,
    keys: Mutex<BTreeMap<ReservationId, Vec<WaveKey>>>,
}

/// Lists a wave as open until it is dropped.
pub(crate) struct OpenWave {
    waves: Arc<OpenWaves>,
    pub(crate) id: ReservationId,
}

impl OpenWaves {
    /// `first` must keep the ids apart from those of other nodes, and of earlier runs.
    pub(super) fn new(me: NodeId, first: u64) -> Arc<Self> {
        Arc::new(Self { me, next: AtomicU64::new(first), keys: Mutex::default() })
    }

    /// Opens a wave. Call this before anything of it is sent.
    pub(crate) fn open(self: &Arc<Self>, keys: Vec<WaveKey>) -> OpenWave {
        let id = ReservationId(self.next.fetch_add(1, Ordering::Relaxed));
        lock(&self.keys).insert(id, keys);
        OpenWave { waves: Arc::clone(self), id }
    }

    /// Returns those of `ids` that are open.
    pub(crate) fn open_among(&self, mut ids: Vec<ReservationId>) -> Vec<ReservationId> {
        let keys = lock(&self.keys);
        ids.retain(|id| keys.contains_key(id));
        ids
    }

    /// Returns the keys of all open waves in these slots.
    pub(crate) fn keys_in(&self, slots: &SlotSet) -> Vec<ReservedKey> {
        let mut found = Vec::new();
        for (&id, keys) in lock(&self.keys).iter() {
            for &(slot, hash, access) in keys.iter().filter(|(slot, ..)| slots.contains(*slot)) {
                let is_exclusive = access == Access::Write;
                found.push(ReservedKey { coordinator: self.me, id, slot, hash, is_exclusive });
            }
        }
        found
    }
}

impl Drop for OpenWave {
    fn drop(&mut self) {
        let keys = lock(&self.waves.keys).remove(&self.id);
        drop(keys);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: u64 = 7;

    fn reserver(id: u64) -> Reserver {
        Reserver { coordinator: NodeId(1), id: ReservationId(id) }
    }

    fn waits(held: &SlotReservations, id: Option<u64>) -> [bool; 2] {
        [Access::Read, Access::Write].map(|it| held.conflicts(id.map(ReservationId), it, KEY))
    }

    #[test]
    fn writes_wait_for_any_reservation_and_reads_for_an_exclusive_one() {
        let mut held = SlotReservations::default();
        held.add(reserver(1), &[(KEY, Access::Read), (KEY + 1, Access::Write)], Instant::ORIGIN);
        assert_eq!(waits(&held, None), [false, true]);
        assert_eq!(waits(&held, Some(1)), [false, false]);
        held.add(reserver(1), &[(KEY, Access::Write)], Instant::ORIGIN);
        assert_eq!(waits(&held, Some(2)), [true, true]);
        held.release(ReservationId(1));
        assert!(held.is_empty());
    }

    #[test]
    fn two_waves_that_a_claim_has_collected_do_not_wait_for_each_other() {
        let mut held = SlotReservations::default();
        held.add(reserver(1), &[(KEY, Access::Write)], Instant::ORIGIN);
        held.add(reserver(2), &[(KEY, Access::Read)], Instant::ORIGIN);
        assert_eq!(waits(&held, Some(1)), [false, false]);
        assert_eq!(waits(&held, Some(2)), [false, true]);
    }
}
