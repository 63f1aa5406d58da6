//! Cleans up the locks, intents and commit records that a coordinator has left behind.
//!
//! An intent or a commit record is an *orphan* when its transaction holds no lease on locks in that
//! slot: the coordinator stopped renewing the lease, or this node has just become the slot's
//! primary and has the intent table but not the leases. The primary then asks the transaction's
//! home for the outcome, and applies or discards the intent. The home of a committed transaction
//! makes all participants (the other written slots) apply their intents before it deletes the
//! commit record.
//!
//! Before the home answers, it drops the attempt's locks, so a missing commit record is final.
//!
//! While the home has no primary, commands on keys with its intents fail with `TRYAGAIN`. After ten
//! seconds, `chickadee doctor` reports the intent. `chickadee_transaction_orphan_age_seconds` shows
//! its age.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::hlc;
use chickadee_base::types::{Instant, Slot, SlotSet};
use chickadee_peer::wire::transaction::{SlotRequest, SlotResponse, TransactionId};
use chickadee_system::metrics::level;
use chickadee_system::runtime::tasks::{self, lock};

use super::rounds::Messenger;
use super::{Transactions, Transactor};
use crate::execution::locks::intent_table;
use crate::execution::locks::table::lease_for;
use crate::fault_injection::Rule;

/// The age from which an orphan is reported. This age exceeds the duration of a failover of the
/// orphan's home slot.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// The number of slots with locks above which a survey is costly, and waits for a search of all.
const SURVEYED_SLOTS_MAX: usize = 1_024;

/// The state of recovery at one node.
#[derive(Debug, Default)]
pub(super) struct IntentRecovery(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Slots that had orphans in the last *survey*, the pass over the slots with locks or intent
    /// tables.
    watched: SlotSet,
    /// The revision of this node's slot report at the last survey. If it has changed, this node may
    /// have become the primary of more slots, so the next survey searches all slots for intent
    /// tables.
    revision: u64,
    /// Transactions that a task is resolving.
    resolving: BTreeSet<TransactionId>,
    oldest: Option<StalledIntent>,
    /// The longest recent lease, and the last time at which the number of locks called for it.
    lease: Duration,
    lease_needed_at: Instant,
}

impl State {
    /// Returns the current lease. It shrinks late, because coordinators rely on its length.
    fn lease(&mut self, locked_slots: usize, now: Instant) -> Duration {
        let needed = lease_for(locked_slots);
        if needed >= self.lease || now >= self.lease_needed_at + self.lease {
            self.lease = needed;
            self.lease_needed_at = now;
        }
        self.lease
    }
}

/// An intent or commit record that could not be resolved so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StalledIntent {
    /// The slot whose intent table has the record.
    pub slot: Slot,
    /// The slot that knows the outcome.
    pub home: Slot,
    /// The time since the record was written.
    pub age: Duration,
}

/// The orphans of one transaction at this node.
struct Orphans {
    home: Slot,
    /// The slots of this node with an intent.
    intents: Vec<Slot>,
    /// The written slots other than the home, if this node has the commit record.
    participants: Vec<Slot>,
}

/// The result of one pass over the slots with locks or intent tables.
#[derive(Default)]
struct Survey {
    orphans: BTreeMap<TransactionId, Orphans>,
    watched: SlotSet,
    oldest: Option<StalledIntent>,
    locked_keys: usize,
    intents: usize,
}

impl Transactions {
    /// Returns the oldest orphan in the slots of which this node is the primary, if its age is at
    /// least `STALLED_AFTER`.
    pub(crate) fn stalled_intent(&self) -> Option<StalledIntent> {
        lock(&self.intent_recovery.0).oldest.filter(|oldest| oldest.age >= STALLED_AFTER)
    }

    /// Ends the expired leases of a slot, and adds its orphans to the survey.
    fn survey(
        &self,
        slot: Slot,
        lease: Duration,
        fetch_ends: &BTreeMap<TransactionId, Instant>,
        survey: &mut Survey,
    ) {
        let now = self.context.clock.now();
        let wall = self.context.clock.wall();
        let mut shard = self.context.store.lock(slot);
        let ids: Vec<TransactionId> = intent_table::records(intent_table::value(&shard, slot))
            .iter()
            .map(|record| record.id)
            .collect();
        let leased: Vec<bool> = self.key_locks.with_locks(&mut shard, slot, |locks| {
            locks.postpone_leases(fetch_ends);
            let expired = locks.release_expired(now, lease);
            self.context.metrics.transactions.leases_expired.increment(expired as u64);
            survey.locked_keys += locks.locked_keys();
            ids.iter().map(|id| locks.has_lease(*id)).collect()
        });
        if !shard.header(slot).copy.is_primary() {
            return;
        }
        let records = intent_table::records(intent_table::value(&shard, slot));
        survey.intents += records.iter().filter(|record| record.intent.is_some()).count();
        for (record, _) in records.into_iter().zip(leased).filter(|(_, is_leased)| !is_leased) {
            let home = record.home;
            let age = Duration::from_millis(wall.saturating_since(hlc::wall_of(record.clock)));
            if survey.oldest.is_none_or(|oldest| oldest.age < age) {
                survey.oldest = Some(StalledIntent { slot, home, age });
            }
            survey.watched.insert(slot);
            let empty = Orphans { home, intents: Vec::new(), participants: Vec::new() };
            let orphans = survey.orphans.entry(record.id).or_insert(empty);
            if record.is_commit() {
                orphans.participants = record.participants;
            } else {
                orphans.intents.push(slot);
            }
        }
    }
}

impl Transactor {
    /// Ends expired leases, fails requests that have waited too long for a lock, and drops expired
    /// tickets (under which responses are kept until another node collects them). Then starts to
    /// resolve orphans. The intent tables of slots whose primary this node has just become are
    /// always found. With `searches_all`, intent tables that arrived through a repair are found
    /// too.
    pub(crate) fn maintain_transactions(self: &Arc<Self>, searches_all: bool) {
        let recovery = &self.transactions.intent_recovery.0;
        let revision = self.roles.reports().revision();
        let (mut slots, has_new_roles) = {
            let state = &mut *lock(recovery);
            (state.watched.clone(), std::mem::replace(&mut state.revision, revision) != revision)
        };
        let locked = self.key_locks.table.slots();
        let lease = lock(recovery).lease(locked.len(), self.context.clock.now());
        if searches_all || has_new_roles {
            slots.union_with(&self.context.store.served_intent_tables());
        } else if locked.len() > SURVEYED_SLOTS_MAX {
            return;
        }
        for slot in locked {
            slots.insert(slot);
        }
        self.key_locks.tickets.expire(self.context.clock.now(), self.context.options.call_timeout);
        let fetch_ends = self.key_locks.fetches.take_ends(self.context.clock.now());
        let mut survey = Survey::default();
        for slot in slots.iter() {
            self.transactions.survey(slot, lease, &fetch_ends, &mut survey);
            self.executor.drain(slot);
            self.executor.expire_waiters(slot);
        }
        let metrics = &self.context.metrics.transactions;
        metrics.locked_keys.set(level(survey.locked_keys));
        metrics.intents.set(level(survey.intents));
        metrics.orphan_age.set(survey.oldest.map_or(0.0, |oldest| oldest.age.as_secs_f64()));
        self.key_locks.unacknowledged.remove_repaired(&self.context.view.load());
        let mut state = lock(recovery);
        (state.watched, state.oldest) = (survey.watched, survey.oldest);
        for (id, orphans) in survey.orphans {
            if !Rule::Recovery.is_broken() && state.resolving.insert(id) {
                let transactor = Arc::clone(self);
                tasks::spawn("recovery", async move {
                    transactor.resolve_orphans(id, orphans).await;
                    lock(&transactor.transactions.intent_recovery.0).resolving.remove(&id);
                });
            }
        }
    }

    /// Makes one attempt to end a transaction. The next survey finds any records that remain.
    async fn resolve_orphans(self: &Arc<Self>, id: TransactionId, orphans: Orphans) {
        let Orphans { home, mut intents, participants } = orphans;
        let mut messenger = Messenger::new(self);
        let is_home = !participants.is_empty();
        // Even the home sends itself a `Resolve`, which replicates the commit record. Until then,
        // this node may have the only copy of that record.
        let outcome = if is_home && Rule::RecordIsAcknowledged.is_broken() {
            Some(true)
        } else {
            messenger.resolve(id, home).await
        };
        let metrics = &self.context.metrics.transactions;
        match outcome {
            None => {}
            Some(false) => {
                metrics.recovered_aborts.increment(1);
                messenger.broadcast(id, &intents, &SlotRequest::Abort).await;
            }
            Some(true) => {
                metrics.recovered_commits.increment(1);
                if is_home {
                    intents = participants;
                    intents.push(home);
                }
                let responses = messenger.broadcast(id, &intents, &SlotRequest::Finish).await;
                if is_home && responses.iter().all(|response| *response == SlotResponse::Done) {
                    messenger.broadcast(id, &[home], &SlotRequest::Forget).await;
                }
            }
        }
    }
}
