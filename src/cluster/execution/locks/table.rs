//! The key locks and the wait queue of each slot, at its primary.
//!
//! A key is locked by the hash of its name, in all databases at once. So a command that names
//! another database, such as `MOVE`, needs no special case. A hash collision only causes a needless
//! wait.
//!
//! The *lease* of a transaction's locks expires 500 ms after the coordinator last renewed it. An
//! attempt that has lost a lock is retried. A node with locks in more than 64 slots adds a
//! millisecond to its leases for each further slot, up to five seconds. A transaction that fetches
//! large values gains a second for each 4 MiB, also up to five.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::thread::ThreadId;
use std::time::Duration;

use chickadee_base::types::{Instant, Slot, Term};
use chickadee_peer::wire::leg::ReservationId;
use chickadee_peer::wire::transaction::{LockMode, TransactionId};
use chickadee_store::{Shard, SlotHeader, Store};
use chickadee_system::runtime::tasks::lock;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::reservations::{Reserver, SlotReservations};
use super::waiter::Waiter;
use super::{KeyLocks, intent_table};
use crate::fault_injection::Rule;

/// How long locks stay without a message from their coordinator.
pub(crate) const LEASE: Duration = Duration::from_millis(500);

/// The time that a lease gains for each slot with locks at its node, and the most that it gains.
const LEASE_PER_SLOT: Duration = Duration::from_millis(1);
pub(super) const LEASE_GAIN_MAX: Duration = Duration::from_secs(5);
/// The number of slots with locks that add nothing to a lease.
const FEW_SLOTS: usize = 64;

/// Returns the lease at a node that has locks in this many slots. A step of a wide transaction
/// takes long, and renewals queue behind it.
pub(crate) fn lease_for(slots: usize) -> Duration {
    let slots = u32::try_from(slots.saturating_sub(FEW_SLOTS)).unwrap_or(u32::MAX);
    LEASE + (LEASE_PER_SLOT * slots).min(LEASE_GAIN_MAX)
}

/// The way in which a command outside a transaction accesses a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// The hashes of key names.
pub(crate) type KeyHashes = SmallVec<[u64; 2]>;

/// The locks of one transaction in one slot.
#[derive(Debug)]
struct Holder {
    id: TransactionId,
    mode: LockMode,
    /// Sorted.
    keys: KeyHashes,
    renewed_at: Instant,
}

/// The locks of one slot, and the requests that wait for them.
#[derive(Debug)]
pub(crate) struct SlotLocks<W> {
    /// The term under which the locks were granted.
    term: Term,
    holders: SmallVec<[Holder; 1]>,
    pub(crate) reservations: SlotReservations,
    queue: VecDeque<W>,
    /// The thread that is draining the queue by executing its first waiter. `must_queue` is false
    /// on that thread, so that the waiter does not queue again.
    drainer: Option<ThreadId>,
    /// Whether a lock may have ended while the first waiter was being executed.
    has_changed: bool,
}

/// The slots of one store shard that have locks or waiters.
type ShardLocks<W> = Mutex<HashTable<(Slot, SlotLocks<W>)>>;

/// The capacity up to which such a table keeps its memory when it is empty.
const KEPT_CAPACITY: usize = 32;

/// Spreads the slots of a shard, whose numbers have some bits in common.
fn slot_hash(slot: Slot) -> u64 {
    let product = u64::from(slot.get()).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product ^ (product >> 32)
}

/// The slots that have locks or waiters, by store shard.
#[derive(Debug)]
pub(crate) struct LockTable<W>(Box<[ShardLocks<W>]>);

impl<W> LockTable<W> {
    pub(super) fn new(shards: usize) -> Self {
        Self((0..shards).map(|_| Mutex::default()).collect())
    }

    /// Calls `visit` for each slot that has locks or waiters, in no particular order.
    pub(crate) fn each_slot(&self, mut visit: impl FnMut(Slot, &SlotLocks<W>)) {
        for slots in &self.0 {
            lock(slots).iter().for_each(|(slot, locks)| visit(*slot, locks));
        }
    }

    /// Returns the slots that have the locks of transactions, or waiters.
    pub(crate) fn slots(&self) -> Vec<Slot> {
        let mut all = Vec::new();
        self.each_slot(|slot, locks| {
            all.extend((locks.has_leases() || locks.has_waiters()).then_some(slot));
        });
        all
    }
}

impl<W> SlotLocks<W> {
    fn new(term: Term) -> Self {
        Self {
            term,
            holders: SmallVec::new(),
            reservations: SlotReservations::default(),
            queue: VecDeque::new(),
            drainer: None,
            has_changed: false,
        }
    }

    fn is_unused(&self) -> bool {
        self.holders.is_empty() && self.reservations.is_empty() && !self.has_waiters()
    }

    /// Returns whether locking `key` in `mode` conflicts with a lock that is held by a transaction
    /// other than `id`, or with a reservation.
    pub(crate) fn conflicts(&self, id: Option<TransactionId>, mode: LockMode, key: u64) -> bool {
        let access = if mode == LockMode::Exclusive { Access::Write } else { Access::Read };
        self.is_locked(id, mode, key) || self.reservations.conflicts(None, access, key)
    }

    /// Reserves keys up to the first that is taken, and returns their number.
    pub(crate) fn reserve(
        &mut self,
        reserver: Reserver,
        keys: &[(u64, Access)],
        now: Instant,
    ) -> usize {
        let id = Some(reserver.id);
        if self.has_waiters() && !self.reservations.has(id) {
            return 0;
        }
        let is_free = |&&(key, access): &&(u64, Access)| {
            let mode = if access == Access::Write { LockMode::Exclusive } else { LockMode::Shared };
            !self.is_locked(None, mode, key) && !self.reservations.conflicts(id, access, key)
        };
        let count = keys.iter().take_while(is_free).count();
        self.reservations.add(reserver, &keys[..count], now);
        count
    }

    fn is_locked(&self, id: Option<TransactionId>, mode: LockMode, key: u64) -> bool {
        self.holders.iter().any(|holder| {
            Some(holder.id) != id
                && (holder.mode == LockMode::Exclusive || mode == LockMode::Exclusive)
                && holder.keys.binary_search(&key).is_ok()
        })
    }

    /// Returns the transaction that has the exclusive lock of a key.
    pub(crate) fn writer_of(&self, key: u64) -> Option<TransactionId> {
        let mut writers = self.holders.iter().filter(|holder| holder.mode == LockMode::Exclusive);
        writers.find(|holder| holder.keys.binary_search(&key).is_ok()).map(|holder| holder.id)
    }

    /// Adds keys to the locks of a transaction. The caller has checked for conflicts.
    pub(crate) fn grant(
        &mut self,
        id: TransactionId,
        mode: LockMode,
        mut keys: KeyHashes,
        now: Instant,
    ) {
        debug_assert!(keys.iter().all(|key| !self.conflicts(Some(id), mode, *key)));
        if let Some(holder) = self.holders.iter_mut().find(|holder| holder.id == id) {
            holder.renewed_at = now;
            holder.keys.extend(keys);
            holder.keys.sort_unstable();
        } else {
            keys.sort_unstable();
            self.holders.push(Holder { id, mode, keys, renewed_at: now });
        }
    }

    /// Extends the lease of a transaction. Returns `false` if it has none.
    pub(crate) fn renew(&mut self, id: TransactionId, now: Instant) -> bool {
        let holder = self.holders.iter_mut().find(|holder| holder.id == id);
        holder.map(|holder| holder.renewed_at = now).is_some() || Rule::StillHeld.is_broken()
    }

    /// Makes the leases of these transactions begin no earlier than the given times.
    pub(crate) fn postpone_leases(&mut self, starts: &BTreeMap<TransactionId, Instant>) {
        for holder in &mut self.holders {
            if let Some(start) = starts.get(&holder.id) {
                holder.renewed_at = holder.renewed_at.max(*start);
            }
        }
    }

    /// Returns whether a transaction has a lease.
    pub(crate) fn has_lease(&self, id: TransactionId) -> bool {
        self.holders.iter().any(|holder| holder.id == id)
    }

    /// Returns whether any transaction has a lease.
    pub(crate) fn has_leases(&self) -> bool {
        !self.holders.is_empty()
    }

    /// Releases the key locks of a transaction, but keeps it as a holder with no keys, so that it
    /// still has a lease. The home slot does this to keep its commit record until the coordinator
    /// removes it: `transaction/recovery` treats a commit record without a lease as abandoned.
    pub(crate) fn unlock(&mut self, id: TransactionId) {
        let own = self.holders.iter_mut().filter(|holder| holder.id == id);
        own.for_each(|holder| holder.keys.clear());
    }

    /// Releases the locks and the lease of a transaction. Returns `false` if it had no lease.
    pub(crate) fn release(&mut self, id: TransactionId) -> bool {
        let count = self.holders.len();
        self.holders.retain(|holder| holder.id != id);
        self.holders.len() < count || Rule::StillHeld.is_broken()
    }

    /// Releases the locks of all transactions.
    pub(super) fn release_all(&mut self) {
        self.holders.clear();
    }

    /// Releases the locks whose lease is over. Returns the number of their transactions.
    pub(crate) fn release_expired(&mut self, now: Instant, lease: Duration) -> usize {
        let count = self.holders.len();
        self.holders.retain(|holder| now.saturating_since(holder.renewed_at) < lease);
        count - self.holders.len()
    }

    /// Returns the number of locked keys.
    pub(crate) fn locked_keys(&self) -> usize {
        self.holders.iter().map(|holder| holder.keys.len()).sum()
    }

    /// Returns whether any request waits, or is being taken from the queue.
    pub(crate) fn has_waiters(&self) -> bool {
        !self.queue.is_empty() || self.drainer.is_some()
    }

    /// Returns whether a request on the current thread has to queue behind others.
    pub(crate) fn must_queue(&self) -> bool {
        self.has_waiters() && self.drainer != Some(std::thread::current().id())
    }

    pub(crate) const fn queue_mut(&mut self) -> &mut VecDeque<W> {
        &mut self.queue
    }

    /// Starts to drain the queue on the current thread, and returns the first waiter. Returns
    /// `None` if there is none, or if another caller is draining. In the latter case, that caller
    /// will retry its current waiter if the waiter turns out to be blocked.
    pub(crate) fn begin_drain(&mut self) -> Option<W> {
        if self.drainer.is_some() {
            self.has_changed = true;
            return None;
        }
        self.continue_drain(None)
    }

    /// Ends the drain although waiters may be left, and returns `None`. The caller must start
    /// another drain.
    pub(crate) const fn end_drain(&mut self) -> Option<W> {
        self.drainer = None;
        None
    }

    /// Returns the next waiter to execute, or ends the drain. `blocked` is the previous waiter if
    /// it has to wait longer.
    pub(crate) fn continue_drain(&mut self, blocked: Option<W>) -> Option<W> {
        debug_assert!(
            self.drainer.is_none_or(|thread| thread == std::thread::current().id()),
            "one thread drains a queue at a time"
        );
        let has_changed = std::mem::take(&mut self.has_changed);
        let next = match blocked {
            Some(waiter) if !has_changed => {
                self.queue.push_front(waiter);
                None
            }
            Some(waiter) => Some(waiter),
            None => self.queue.pop_front(),
        };
        self.drainer = next.as_ref().map(|_| std::thread::current().id());
        next
    }
}

impl KeyLocks {
    /// Calls `access` with the locks of a slot. First releases all of them if they were granted
    /// under another term, or if this node is no longer the primary.
    pub(crate) fn with_locks<T>(
        &self,
        shard: &mut Shard,
        slot: Slot,
        access: impl FnOnce(&mut SlotLocks<Waiter>) -> T,
    ) -> T {
        let header = shard.header_mut(slot);
        let mut slots = lock(&self.table.0[self.context.store.shard_index(slot)]);
        let term = header.copy.term();
        let mut entry = match slots.entry(slot_hash(slot), |it| it.0 == slot, |it| slot_hash(it.0))
        {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => entry.insert((slot, SlotLocks::new(term))),
        };
        let locks = &mut entry.get_mut().1;
        if locks.term != term || !header.copy.is_primary() {
            locks.term = term;
            locks.release_all();
        }
        let result = access(locks);
        debug_assert!(
            header.copy.is_primary() || !locks.has_leases(),
            "only a primary grants locks"
        );
        header.has_locks = !locks.is_unused();
        if !header.has_locks {
            entry.remove();
            if slots.is_empty() && slots.capacity() > KEPT_CAPACITY {
                *slots = HashTable::new();
            }
        }
        result
    }

    /// Returns whether [`Self::is_blocked`] may hold for any key of a slot.
    #[inline]
    pub(crate) fn may_block(&self, header: &SlotHeader) -> bool {
        header.is_guarded() || self.keyspace.is_held()
    }

    /// Returns whether a command outside a transaction has to wait before it accesses these keys. A
    /// write waits for locks and reservations on its keys, and a read only for exclusive
    /// reservations. Both wait for intents that write their keys. Unless the slot has their
    /// `reservation`, both also wait for the keyspace lock, and behind the slot's queued requests
    /// if `passes_queue` is not set.
    pub(crate) fn is_blocked<'k>(
        &self,
        shard: &mut Shard,
        slot: Slot,
        keys: impl Iterator<Item = (&'k [u8], Access)>,
        passes_queue: bool,
        reservation: Option<ReservationId>,
    ) -> bool {
        let waits = |(_, access): &(&[u8], Access)| match access {
            Access::Read => !Rule::ReadsWait.is_broken(),
            Access::Write => !Rule::WritesWait.is_broken(),
        };
        let mut is_covered = false;
        let keys = keys.filter(waits).map(|(name, access)| {
            is_covered |= self.keyspace.covers(name, access);
            (lock_hash(&self.context.store, name), access)
        });
        let keys: SmallVec<[(u64, Access); 4]> = keys.collect();
        let is_locked = |locks: &mut SlotLocks<Waiter>| {
            let is_taken = |&(key, access): &(u64, Access)| {
                access == Access::Write && locks.is_locked(None, LockMode::Exclusive, key)
                    || locks.reservations.conflicts(reservation, access, key)
            };
            (is_covered || locks.must_queue() && !passes_queue)
                && !locks.reservations.has(reservation)
                || keys.iter().any(is_taken)
        };
        self.with_locks(shard, slot, is_locked)
            || has_intent(&self.context.store, shard, slot, keys.iter().map(|(key, _)| *key))
    }
}

/// Returns the hash by which a key is locked.
pub(crate) fn lock_hash(store: &Store, name: &[u8]) -> u64 {
    xxh3_64_with_seed(name, store.hash_seed())
}

/// Returns whether an intent writes any of these keys.
pub(crate) fn has_intent(
    store: &Store,
    shard: &Shard,
    slot: Slot,
    mut keys: impl Iterator<Item = u64>,
) -> bool {
    if !shard.header(slot).has_intent_table() {
        return false;
    }
    let mut written = KeyHashes::new();
    intent_table::each_intent_key(shard, slot, |name| written.push(lock_hash(store, name)));
    written.sort_unstable();
    !written.is_empty() && keys.any(|key| written.binary_search(&key).is_ok())
}

#[cfg(test)]
mod tests {
    use chickadee_system::runtime::clock::{Clock as _, SystemClock};

    use super::*;

    const fn id(number: u64) -> TransactionId {
        TransactionId { origin: 1, number }
    }

    #[test]
    fn a_large_fetch_extends_only_its_own_lease_and_not_for_ever() {
        let mut locks = SlotLocks::<()>::new(Term::default());
        let fetches = crate::execution::locks::fetches::LargeFetches::default();
        let start = SystemClock::new().now();
        for (number, bytes) in [(1, 100), (2, 100_000_000)] {
            locks.grant(id(number), LockMode::Shared, [7, 3].into(), start);
            fetches.note(id(number), bytes, start);
        }
        for (number, now) in [(1, start + LEASE), (2, start + LEASE + LEASE_GAIN_MAX)] {
            locks.postpone_leases(&fetches.take_ends(now));
            assert_eq!(locks.release_expired(now, LEASE), 1);
            assert!(!locks.has_lease(id(number)));
        }
        assert!(fetches.take_ends(start).is_empty());
    }

    #[test]
    fn only_shared_locks_coexist_and_a_lease_ends_by_itself() {
        let mut locks = SlotLocks::<()>::new(Term::default());
        let start = SystemClock::new().now();
        locks.grant(id(1), LockMode::Shared, [7, 3].into(), start);
        locks.grant(id(2), LockMode::Exclusive, [5, 9].into(), start);
        assert!(!locks.conflicts(Some(id(3)), LockMode::Shared, 3));
        assert!(locks.conflicts(Some(id(3)), LockMode::Exclusive, 3));
        assert!(locks.conflicts(Some(id(3)), LockMode::Shared, 9));
        assert!(!locks.conflicts(Some(id(2)), LockMode::Exclusive, 9), "it is its own lock");

        assert!(locks.renew(id(1), start + LEASE / 2));
        assert_eq!(locks.release_expired(start + LEASE, LEASE), 1);
        assert!(!locks.renew(id(2), start + LEASE));
        assert!(locks.release(id(1)) && locks.is_unused());
    }

    #[test]
    fn a_release_during_a_drain_makes_the_drainer_try_again() {
        let mut locks = SlotLocks::new(Term::default());
        locks.queue_mut().extend(["first", "second"]);
        assert!(locks.must_queue());
        assert_eq!(locks.begin_drain(), Some("first"));
        assert!(!locks.must_queue(), "the draining thread bypasses the queue");
        assert_eq!(locks.begin_drain(), None);
        assert_eq!(locks.continue_drain(Some("first")), Some("first"));
        assert_eq!(locks.continue_drain(Some("first")), None);
        assert!(locks.must_queue());
        assert_eq!(locks.begin_drain(), Some("first"));
        assert_eq!(locks.continue_drain(None), Some("second"));
        assert_eq!(locks.continue_drain(None), None);
        assert!(locks.is_unused());
    }
}
