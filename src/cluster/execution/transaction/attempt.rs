//! One attempt of a transaction at its coordinator: the locks that it holds, and the values of the
//! locked keys.
//!
//! Locks are exclusive, or shared if the transaction cannot write. A script that has read 32 keys
//! or more without writing also gets shared locks next time, and starts again if it then writes.
//!
//! Locks are requested from all slots at once, without waiting. If a slot is *busy* (it cannot
//! grant the locks yet, as when another transaction holds them), the attempt releases that slot and
//! all higher ones, waits for the busy slot, and requests the rest again. So a transaction never
//! waits for a slot while it holds locks in a higher one, which rules out deadlocks. It requests
//! the rest in growing *windows* of slots, so that another conflict costs only as much as the
//! progress before it. The first window has 64 slots, and each further one four times as many.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{Blocks, Instant, Key, NodeId, Slot, WallMillis};
use chickadee_peer::wire::transaction::{
    FetchRequest, KeyRequest, LockMode, LockRequest, SlotRequest, SlotResponse, TransactionId,
};
use chickadee_system::runtime::tasks::lock;

use super::Transactor;
use super::rounds::{Envelope, Messenger};
use crate::context::transfer_time;
use crate::execution::locks::table::{LEASE, lease_for};
use crate::execution::program::base::BaseValue;
use crate::execution::program::key_table::KeyTable;
use crate::execution::program::steps::WantedKeys;
use crate::fault_injection::Rule;
use crate::limits::{FETCH_ROUND_BYTES, LOCK_WINDOW_GROWTH, LOCK_WINDOW_SLOTS};
use crate::routing::transient_memory::{MEMORY_BUSY, MemoryPermit};

/// The base values of the locked keys: their stored values when the locks were granted.
pub(super) type LockedValues = KeyTable<(Slot, Arc<BaseValue>)>;

/// Keys that are not locked yet, by ascending slot.
type PendingKeys = Vec<(Slot, Vec<KeyRequest>)>;

/// The reason why an attempt has ended without a commit.
#[derive(Debug)]
pub(super) enum Interruption {
    /// Nothing was written, and another attempt may succeed. The text is the client's error if no
    /// attempt succeeds.
    Retry(&'static str),
    /// Nothing was written. A slot waits for another transaction, or for the repair of a replica.
    Busy,
    /// Nothing was written. The transaction has waited too long for its locks.
    Timeout,
    /// Nothing was written. The text is the client's error.
    Refused(String),
    /// A program that is confined to one slot needs others. Nothing was written.
    OutOfScope,
    /// Nothing was written. The program must first take the keyspace lock.
    NeedsKeyspace,
    /// The transaction may have committed.
    Unknown(&'static str),
}

/// The error if the primaries keep changing, or do not answer.
pub(super) const NO_PRIMARY: &str = "a slot of the transaction has no primary at the moment";

/// The number of slots after which a wide step lets renewals and other clients run.
const SLOTS_PER_YIELD: usize = 512;
/// The age up to which a lock may count as confirmed.
const FRESH_LOCK: Duration = Duration::from_millis(2);

/// The slots in which an attempt may hold locks, with their primaries.
#[derive(Default)]
pub(super) struct Leases(Mutex<BTreeMap<Slot, NodeId>>);

/// One attempt.
pub(super) struct Attempt<'a, 'c> {
    pub(super) transactor: &'c Arc<Transactor>,
    pub(super) messenger: &'a mut Messenger<'c>,
    pub(super) id: TransactionId,
    leases: &'a Leases,
    mode: LockMode,
    /// The slots whose locks are shared whatever the mode. The attempt must not write to them.
    read_only: BTreeSet<Slot>,
    /// The slot that has granted the last locks, if that is known, and the time of its answer.
    newest_lock: Option<(Slot, Instant)>,
    /// Whether only this node may be asked. Such an attempt sends no messages.
    pub(super) is_local: bool,
    values: Arc<LockedValues>,
    /// The memory of the fetched blocks.
    permit: MemoryPermit,
    /// The time spent waiting for the locks of busy slots.
    pub(super) waited: Duration,
}

impl Leases {
    fn add(&self, slots: impl Iterator<Item = (Slot, NodeId)>) {
        let mut held = lock(&self.0);
        if held.is_empty() {
            // This builds the tree in one pass.
            *held = slots.collect();
        } else {
            held.extend(slots);
        }
    }

    pub(super) fn snapshot(&self) -> BTreeMap<Slot, NodeId> {
        lock(&self.0).clone()
    }

    /// Returns a copy of `request` for each of these slots, addressed to its primary.
    pub(super) fn envelopes(&self, request: &SlotRequest) -> Vec<Envelope> {
        let envelope = |(slot, node): (&Slot, &NodeId)| Envelope {
            slot: *slot,
            node: *node,
            request: request.clone(),
        };
        lock(&self.0).iter().map(envelope).collect()
    }

    /// Renews the leases for as long as it is polled. A lost lease is detected at the attempt's
    /// next step.
    pub(super) async fn keep(&self, transactor: &Arc<Transactor>, id: TransactionId) -> Infallible {
        let clock = &transactor.context.clock;
        let began = clock.now();
        let mut renewed_at = BTreeMap::<NodeId, Instant>::new();
        loop {
            tokio::time::sleep(LEASE / 4).await;
            let mut slots = BTreeMap::<NodeId, usize>::new();
            for node in lock(&self.0).values() {
                *slots.entry(*node).or_default() += 1;
            }
            let now = clock.now();
            let age = |node: &NodeId| now.saturating_since(*renewed_at.get(node).unwrap_or(&began));
            slots.retain(|node, count| age(node) + LEASE / 4 > lease_for(*count) / 4);
            if !slots.is_empty() {
                renewed_at.extend(slots.keys().map(|node| (*node, now)));
                let mut envelopes = self.envelopes(&SlotRequest::Renew);
                envelopes.retain(|envelope| slots.contains_key(&envelope.node));
                drop(transactor.send_round(id, envelopes, Duration::ZERO));
            }
        }
    }
}

impl From<SlotResponse> for Interruption {
    fn from(response: SlotResponse) -> Self {
        match response {
            SlotResponse::Refused(error) => Self::Refused(error),
            SlotResponse::Busy | SlotResponse::Contended => Self::Busy,
            _ => Self::Retry(NO_PRIMARY),
        }
    }
}

/// Returns whether a request for locks may have been granted.
const fn may_hold(response: &SlotResponse) -> bool {
    matches!(response, SlotResponse::Granted(_) | SlotResponse::Unconfirmed)
}

/// Sends rounds of fetches one after the other, until one fails. Returns the responses in order.
async fn fetch_rounds(
    transactor: &Arc<Transactor>,
    id: TransactionId,
    rounds: BTreeMap<usize, Vec<Envelope>>,
    extra_time: Duration,
) -> Vec<SlotResponse> {
    let mut all = Vec::new();
    for envelopes in rounds.into_values() {
        let responses = transactor.send_round(id, envelopes, extra_time).responses().await;
        let has_failed = responses.iter().any(|it| !matches!(it, SlotResponse::Blocks(_)));
        all.extend(responses);
        if has_failed {
            break;
        }
    }
    all
}

impl<'a, 'c> Attempt<'a, 'c> {
    pub(super) fn new(
        messenger: &'a mut Messenger<'c>,
        leases: &'a Leases,
        mode: LockMode,
        read_only: BTreeSet<Slot>,
        is_local: bool,
    ) -> Self {
        let transactor = messenger.transactor;
        Self {
            transactor,
            messenger,
            id: transactor.transactions.next_id(),
            leases,
            mode,
            read_only,
            newest_lock: None,
            is_local,
            values: Arc::new(KeyTable::new(transactor.context.store.hash_seed())),
            permit: transactor.context.transient_memory.empty_permit(),
            waited: Duration::ZERO,
        }
    }

    /// Returns whether a slot has just granted the attempt's last locks. Its values were then read
    /// while all other locks were held, which is all that a confirmation would show.
    pub(super) fn was_locked_last(&self, slot: Slot) -> bool {
        let clock = &self.transactor.context.clock;
        self.newest_lock
            .is_some_and(|(it, at)| it == slot && clock.now().saturating_since(at) < FRESH_LOCK)
    }

    pub(super) const fn leases(&self) -> &'a Leases {
        self.leases
    }

    pub(super) const fn values(&self) -> &Arc<LockedValues> {
        &self.values
    }

    /// Locks all wanted keys that are not locked yet.
    pub(super) async fn acquire(&mut self, wanted: &WantedKeys) -> Result<(), Interruption> {
        let contention = &self.transactor.transactions.contention;
        // All wanted keys in lower slots are locked.
        let mut start = Slot::FIRST;
        let mut window = usize::MAX;
        loop {
            let mut pending = self.pending(wanted, start, window);
            let Some(&(end, _)) = pending.last() else { return Ok(()) };
            let is_all = pending.len() < window;
            let now = self.transactor.context.clock.wall();
            let highest = lock(&self.leases.0).last_key_value().map(|(slot, _)| *slot);
            // Choose a slot whose locks to wait for in its queue, without first trying to get them
            // at once. If only one slot is left to lock, that costs no extra round trip. Otherwise
            // it does cost one, because the higher slots can only be requested after the wait. The
            // extra round trip is worthwhile for a slot that is probably busy, as long as the
            // attempt holds no locks yet.
            let is_worth_waiting = |slot: &Slot| {
                pending.len() == 1 || highest.is_none() && contention.is_busy(*slot, now)
            };
            let mut queue = pending
                .iter()
                .map(|(slot, _)| *slot)
                .filter(|slot| Some(*slot) > highest)
                .find(is_worth_waiting);
            if let Some(slot) = queue {
                pending.retain(|(lower, _)| *lower < slot);
            }
            if let Some(busy) = self.try_lock(pending).await? {
                contention.note_busy(busy, now);
                self.release_from(busy).await?;
                queue = Some(busy);
                window = LOCK_WINDOW_SLOTS;
            }
            start = queue.unwrap_or(end);
            match queue {
                Some(slot) => self.wait_for_lock(slot, wanted).await?,
                None if is_all => return Ok(()),
                None => window = window.saturating_mul(LOCK_WINDOW_GROWTH),
            }
        }
    }

    /// Returns the requests for the locks of a program that reads nothing. They are sent with its
    /// writes, which saves a round.
    pub(super) async fn blind_locks(&mut self, wanted: &WantedKeys) -> BTreeMap<Slot, LockRequest> {
        let pending = self.pending(wanted, Slot::FIRST, usize::MAX);
        let slots: Vec<Slot> = pending.iter().map(|(slot, _)| *slot).collect();
        let nodes = self.locate(&slots).await;
        self.leases.add(slots.into_iter().zip(nodes));
        let request = |keys| LockRequest { mode: self.mode, extends: false, has_copy: true, keys };
        pending.into_iter().map(|(slot, keys)| (slot, request(keys))).collect()
    }

    /// Locks one more key if it is free, and returns its value.
    pub(super) async fn extend(&mut self, key: Key, wants_value: bool) -> Option<Arc<BaseValue>> {
        let wanted = WantedKeys::from_iter([(key.clone(), wants_value)]);
        self.try_lock(self.pending(&wanted, Slot::FIRST, 1)).await.ok()?;
        self.values.get(key.db(), key.name()).map(|(_, base)| Arc::clone(base))
    }

    /// Returns the keys that are not locked yet, in up to `count` slots from `start` on.
    fn pending(&self, wanted: &WantedKeys, start: Slot, count: usize) -> PendingKeys {
        let unlocked = wanted.len().saturating_sub(self.values.len());
        let mut pending = PendingKeys::with_capacity(unlocked.min(count));
        for (slot, key, wants_value) in wanted.starting_at(start) {
            if self.values.get(key.db(), key.name()).is_some() {
                continue;
            }
            let request = KeyRequest { key: key.clone(), wants_value };
            if let Some((_, keys)) = pending.last_mut().filter(|(last, _)| *last == slot) {
                keys.push(request);
            } else if pending.len() < count {
                pending.push((slot, vec![request]));
            } else {
                break;
            }
        }
        pending
    }

    /// Returns the node to ask for each slot: the one that has granted its locks, if any has.
    async fn locate(&mut self, slots: &[Slot]) -> Vec<NodeId> {
        if self.is_local {
            return vec![self.transactor.context.options.me; slots.len()];
        }
        let mut nodes = self.messenger.locate(slots).await;
        let leases = lock(&self.leases.0);
        for (slot, node) in slots.iter().zip(&mut nodes) {
            *node = leases.get(slot).copied().unwrap_or(*node);
        }
        nodes
    }

    /// Returns a function that builds lock requests. It keeps the leases locked.
    fn lock_requests(&self) -> impl Fn(Slot, Vec<KeyRequest>) -> LockRequest {
        let view = self.transactor.context.view.load();
        let leases = lock(&self.leases.0);
        move |slot, keys| {
            let has_copy = self.is_local || view.placement.holds(view.me, slot);
            let mode = if self.read_only.contains(&slot) { LockMode::Shared } else { self.mode };
            LockRequest { mode, extends: leases.contains_key(&slot), has_copy, keys }
        }
    }

    /// Requests locks without waiting. Returns the lowest slot that is busy.
    async fn try_lock(&mut self, pending: PendingKeys) -> Result<Option<Slot>, Interruption> {
        if pending.is_empty() {
            return Ok(None);
        }
        let (slots, counts): (Vec<Slot>, Vec<usize>) =
            pending.iter().map(|(slot, keys)| (*slot, keys.len())).unzip();
        let nodes = self.locate(&slots).await;
        let targets = || slots.iter().copied().zip(nodes.iter().copied());
        let mut requested = Vec::with_capacity(counts.iter().sum());
        let envelopes = {
            let request = self.lock_requests();
            let envelopes = pending.into_iter().zip(&nodes).map(|((slot, keys), node)| {
                requested.extend_from_slice(&keys);
                Envelope { slot, node: *node, request: SlotRequest::Lock(request(slot, keys)) }
            });
            envelopes.collect()
        };
        let round = self.transactor.send_round(self.id, envelopes, Duration::ZERO);
        let is_wide = slots.len() > SLOTS_PER_YIELD;
        if is_wide {
            // Renew the first locks while the answers for the others are outstanding. The caller
            // releases the slots that turn out to be busy.
            self.leases.add(targets());
        }
        let last = round.last;
        let responses = round.responses().await;
        let answered_at = self.transactor.context.clock.now();
        if !is_wide {
            let held = targets().zip(&responses).filter(|(_, response)| may_hold(response));
            self.leases.add(held.map(|(target, _)| target));
        }
        Arc::make_mut(&mut self.values).reserve(requested.len());
        let mut busy = None;
        let mut failure = None;
        let mut rest = requested.as_slice();
        for (position, response) in responses.into_iter().enumerate() {
            if (position + 1).is_multiple_of(SLOTS_PER_YIELD) {
                tokio::task::yield_now().await;
            }
            let slot = slots[position];
            let keys = rest.split_off(..counts[position]).unwrap_or_default();
            match self.note_lock(slot, nodes[position], keys, response) {
                Ok(()) => {}
                Err(SlotResponse::Busy | SlotResponse::Contended) => busy = busy.or(Some(slot)),
                Err(response) => failure = Some(response),
            }
        }
        self.newest_lock =
            last.filter(|_| busy.is_none() && failure.is_none()).map(|slot| (slot, answered_at));
        failure.map_or(Ok(busy), |response| Err(response.into()))
    }

    /// Waits for the locks of a slot in which the attempt lacks some.
    async fn wait_for_lock(&mut self, slot: Slot, wanted: &WantedKeys) -> Result<(), Interruption> {
        let Some((slot, keys)) = self.pending(wanted, slot, 1).pop() else { return Ok(()) };
        let clock = &self.transactor.context.clock;
        let node = self.locate(&[slot]).await[0];
        let request = self.lock_requests()(slot, keys.clone());
        let since = clock.now();
        let response = self.transactor.wait_for_lock(self.id, slot, node, request).await;
        self.waited += clock.now().saturating_since(since);
        self.newest_lock = Some((slot, clock.now()));
        if may_hold(&response) {
            lock(&self.leases.0).insert(slot, node);
        }
        self.note_lock(slot, node, &keys, response).map_err(|response| match response {
            SlotResponse::Busy => Interruption::Timeout,
            other => other.into(),
        })
    }

    /// Keeps the values in the response to a request for locks. Returns the response if the locks
    /// were not granted.
    fn note_lock(
        &mut self,
        slot: Slot,
        node: NodeId,
        keys: &[KeyRequest],
        response: SlotResponse,
    ) -> Result<(), SlotResponse> {
        self.messenger.note(slot, node, &response);
        let stored = match response {
            SlotResponse::Granted(stored) if stored.len() == keys.len() => stored,
            other => return Err(other),
        };
        let store = &self.transactor.context.store;
        let values = Arc::make_mut(&mut self.values);
        for (KeyRequest { key, .. }, stored) in keys.iter().zip(stored) {
            values.insert(key.clone(), (slot, Arc::new(BaseValue::new(store, slot, key, stored))));
        }
        Ok(())
    }

    /// Releases the locks of a slot and of all higher ones.
    async fn release_from(&mut self, lowest: Slot) -> Result<(), Interruption> {
        let highest = if Rule::WaitUpward.is_broken() { lowest } else { Slot::LAST };
        let envelopes: Vec<Envelope> = lock(&self.leases.0)
            .range(lowest..=highest)
            .map(|(&slot, &node)| Envelope { slot, node, request: SlotRequest::Release })
            .collect();
        if envelopes.is_empty() {
            return Ok(());
        }
        let responses =
            self.transactor.send_round(self.id, envelopes, Duration::ZERO).responses().await;
        // A release whose outcome is unknown may still arrive, and would then end the locks that
        // this attempt is granted next. So give up the attempt.
        if responses.contains(&SlotResponse::Unconfirmed) {
            return Err(Interruption::Retry(NO_PRIMARY));
        }
        let is_kept = |slot: &Slot| !(lowest..=highest).contains(slot);
        lock(&self.leases.0).retain(|slot, _| is_kept(slot));
        Arc::make_mut(&mut self.values).retain(|(slot, _)| is_kept(slot));
        Ok(())
    }

    /// Fetches blocks of locked values that the program needed but this node does not have.
    /// `missing` lists each such key with the encoded commands that needed a block. The primary
    /// also returns all other blocks that those commands read. Locks the free `keys` meanwhile.
    pub(super) async fn fetch(
        &mut self,
        missing: Vec<(Key, Vec<Bytes>)>,
        keys: &WantedKeys,
        now: WallMillis,
    ) -> Result<(), Interruption> {
        let mut rounds = BTreeMap::<usize, Vec<Envelope>>::new();
        let mut bases = Vec::new();
        let mut bytes = 0;
        for (key, commands) in missing {
            let slot = slot_of(key.name());
            let node = lock(&self.leases.0).get(&slot).copied();
            // The slot may have been released since the program ran.
            let (Some((_, base)), Some(node)) = (self.values.get(key.db(), key.name()), node)
            else {
                continue;
            };
            let wanted = base.take_wanted();
            let envelopes = rounds.entry(bytes / FETCH_ROUND_BYTES).or_default();
            bytes += base.bytes_of(&wanted);
            let known = base.loaded_blocks().map(|(number, _)| number).collect();
            let version = base.seen().version;
            let request = Box::new(FetchRequest { key, version, now, wanted, known, commands });
            envelopes.push(Envelope { slot, node, request: SlotRequest::Fetch(request) });
            bases.push(Arc::clone(base));
        }
        if rounds.is_empty() {
            return Ok(());
        }
        if !self.permit.grow(bytes) {
            return Err(Interruption::Retry(MEMORY_BUSY));
        }
        // A command that needed a missing block may read the whole value, so the timeout must allow
        // for transferring all of it.
        let max_bytes = bases.iter().map(|base| base.bytes()).sum();
        let transactor = self.transactor;
        transactor.key_locks.fetches.note(self.id, bytes, transactor.context.clock.now());
        let fetched = fetch_rounds(transactor, self.id, rounds, transfer_time(max_bytes));
        // `acquire` deals with busy slots and with wide rounds. It may release the fetched slots.
        let pending = self.pending(keys, Slot::FIRST, SLOTS_PER_YIELD + 1);
        let pending = Some(pending).filter(|it| it.len() <= SLOTS_PER_YIELD);
        let (responses, locked) =
            tokio::join!(biased; fetched, self.try_lock(pending.unwrap_or_default()));
        locked?;
        for (base, response) in bases.into_iter().zip(responses) {
            let SlotResponse::Blocks(blocks) = response else { return Err(response.into()) };
            // The commands may have read much more than the wanted blocks.
            let received: usize = blocks.iter().map(|(_, block)| block.len()).sum();
            if received > bytes && !self.permit.grow(received - bytes) {
                return Err(Interruption::Retry(MEMORY_BUSY));
            }
            bytes = bytes.saturating_sub(received);
            for (number, block) in blocks {
                base.insert(number, block);
            }
        }
        Ok(())
    }

    /// Discards the intents and releases the locks, without waiting for the answers.
    pub(super) fn abort(&self) {
        let envelopes = self.leases.envelopes(&SlotRequest::Abort);
        drop(self.transactor.send_round(self.id, envelopes, Duration::ZERO));
    }
}
