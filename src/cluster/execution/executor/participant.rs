//! Executes the requests of a transaction at the primary of a slot. A *round* here is one message
//! from the coordinator, with requests for one or more slots.
//!
//! `Lock` starts the transaction's lease on the slot. `Fetch`, `Renew`, `Release`, `Prepare` and
//! `Commit` fail if that lease has ended. `Finish`, `Abort`, `Resolve` and `Forget` need no lease,
//! because they are also sent after the lease has expired, by *recovery*: in this file, the task
//! that concludes transactions whose coordinator has abandoned them.
//!
//! Before the primary gives an answer that decides an outcome, it writes the intent table, even if
//! unchanged, and waits for the replicas to acknowledge that write. A replica's acknowledgement
//! shows that this node is still the primary, and that the next primary would give the same answer.

use std::collections::BTreeSet;
use std::sync::Arc;

use chickadee_base::log;
use chickadee_base::resp::errors;
use chickadee_base::types::{Db, Receipt, Slot};
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::raw::Raw;
use chickadee_peer::wire::transaction::{
    FetchRequest, Inquiry, IntentRecord, Round, SlotRequest, SlotResponse, TransactionId, Writes,
    WrittenKey, encode_intent_table,
};
use chickadee_store::{EntryRef, Shard};
use chickadee_system::runtime::tasks::BoxFuture;

use super::SlotExecutor;
use super::apply::{BatchWrites, WriteBatchEnd, is_intact};
use crate::copies::replication::abridge::Provenance;
use crate::execution::locks::{intent_table, renames};
use crate::execution::program::base::BaseValue;
use crate::fault_injection::Rule;
use crate::peers::link::ToDrive;
use crate::peers::link::quorum::{PendingWrite, Verdict, acknowledgements};
use crate::routing::call::outcome::outcome_of;

/// The responses to a round. Some are valid only once the replicas have acknowledged their writes.
#[derive(Default)]
pub(crate) struct PendingRound {
    responses: Vec<SlotResponse>,
    awaited: Vec<PendingWrite>,
    /// For each write in `awaited`: the position of its response, and its slot.
    positions: Vec<(usize, Slot)>,
    /// The delivery of the slots' earlier messages, which the transaction's must not overtake.
    delivery: Option<BoxFuture<'static, ()>>,
    /// The encoded responses, once a piggybacked batch has asked for them.
    encoded: Option<bytes::Bytes>,
}

/// One request that is being executed.
struct Participant<'p> {
    executor: &'p SlotExecutor,
    id: TransactionId,
    slot: Slot,
    to_drive: &'p mut ToDrive,
    awaited: Option<PendingWrite>,
    /// Whether locks or intents were released while other requests wait for them.
    wakes_waiters: bool,
}

impl SlotExecutor {
    /// Executes the requests of a round. Once a `Lock` request has found its slot busy, the later
    /// `Lock` requests of this round are refused too. They are for higher slots, whose locks the
    /// coordinator would have to release before it waits for the busy slot, to avoid a deadlock.
    pub(crate) fn execute_round(self: &Arc<Self>, round: &Round) -> PendingRound {
        self.execute_requests(round, false)
    }

    /// Applies the intents of a transaction that this node coordinates. If the result
    /// [may linger](PendingRound::may_linger), its writes wait for a later message to the replicas.
    pub(crate) fn finish_own(self: &Arc<Self>, id: TransactionId, slots: &[Slot]) -> PendingRound {
        let requests = slots.iter().map(|slot| (*slot, SlotRequest::Finish)).collect();
        self.execute_requests(&Round { id, requests }, true)
    }

    fn execute_requests(self: &Arc<Self>, round: &Round, is_own_finish: bool) -> PendingRound {
        let Round { id, requests } = round;
        let responses = Vec::with_capacity(requests.len());
        let mut pending = PendingRound { responses, ..PendingRound::default() };
        let mut to_drive = ToDrive::new();
        let mut is_busy = false;
        let mut woken = Vec::new();
        for (slot, request) in requests {
            let is_lock = matches!(request, SlotRequest::Lock(_));
            let mut participant = Participant::new(self, *id, *slot, &mut to_drive);
            let response =
                if is_busy && is_lock { SlotResponse::Busy } else { participant.execute(request) };
            is_busy |= is_lock && matches!(response, SlotResponse::Busy | SlotResponse::Contended);
            woken.extend(participant.wakes_waiters.then_some(*slot));
            if let Some(awaited) = participant.awaited {
                pending.awaited.push(awaited);
                pending.positions.push((pending.responses.len(), *slot));
            }
            pending.responses.push(response);
        }
        pending.delivery =
            self.publisher.delivery(|slot| requests.iter().any(|(it, _)| *it == slot));
        if is_own_finish && pending.may_linger() {
            self.replicator.drive_later(to_drive, &pending.awaited);
        } else if !to_drive.is_empty() {
            self.replicator.drive(to_drive);
        }
        for slot in woken {
            self.drain(slot);
        }
        pending
    }

    /// Waits for the acknowledgements of a round, and returns its responses.
    pub(crate) async fn confirm_round(&self, mut pending: PendingRound) -> Vec<SlotResponse> {
        acknowledgements(&pending.awaited).await;
        if let Some(delivery) = pending.delivery.take() {
            delivery.await;
        }
        self.conclude_round(pending)
    }

    /// Returns the responses of a round that waits no longer.
    pub(crate) fn conclude_round(&self, mut pending: PendingRound) -> Vec<SlotResponse> {
        for (awaited, (position, slot)) in pending.awaited.iter().zip(pending.positions) {
            if awaited.verdict() != Some(Verdict::Enough) {
                self.key_locks.unacknowledged.insert(slot);
            }
            if outcome_of(&self.context, awaited).is_err() {
                pending.responses[position] = SlotResponse::Unconfirmed;
            }
        }
        pending.responses
    }
}

impl PendingRound {
    /// Returns whether all requests have succeeded, and only their acknowledgements are missing.
    /// Under a read lease, other replies wait for those too.
    pub(crate) fn may_linger(&self) -> bool {
        self.delivery.is_none()
            && self.responses.iter().all(|response| *response == SlotResponse::Done)
            && !self.awaited.iter().any(|write| write.is_leased() || write.is_gated())
            && !self.is_decided()
    }

    /// Returns whether each write has its verdict.
    pub(crate) fn is_decided(&self) -> bool {
        self.awaited.iter().all(|write| write.verdict().is_some())
    }

    pub(super) fn awaited(&self) -> &[PendingWrite] {
        &self.awaited
    }

    /// Returns the answer as it will be if all writes are acknowledged; `None` if it also waits for
    /// messages.
    pub(super) fn provisional(&mut self, executor: &SlotExecutor) -> Option<&[u8]> {
        if self.encoded.is_none() && self.delivery.is_none() {
            self.encoded = Some(executor.encode_responses(self.responses.clone()));
        }
        self.encoded.as_deref()
    }

    /// Answers the round of another node.
    pub(super) fn into_answer(self, executor: &Arc<SlotExecutor>) -> ServerAnswer {
        if self.awaited.is_empty() && self.delivery.is_none() {
            return ServerAnswer::Now(executor.encode_responses(self.responses));
        }
        let executor = Arc::clone(executor);
        ServerAnswer::Later(Box::pin(async move {
            executor.encode_responses(executor.confirm_round(self).await)
        }))
    }
}

/// Returns whether an intent's writes to one key should be applied when the intent is finished.
/// `clock` is the clock at which the intent was stored.
fn is_due(shard: &Shard, slot: Slot, written: &WrittenKey<'_>, clock: u64) -> bool {
    let db = written.key.0.first().copied().and_then(Db::from_number).unwrap_or_default();
    let floor = shard.header(slot).floor(db);
    if floor.clock >= clock && floor.term >= written.base.term {
        // The key was flushed after the intent was stored, and must stay deleted. A deposed
        // primary's flush has a lower term, and removes no write of this term.
        return false;
    }
    // An earlier primary may have stored the intent. This node may then still have an expired value
    // or a tombstone that the earlier primary had removed, with a version above the one that the
    // transaction read. So a write that does not depend on the old value accepts any version older
    // than the intent, by its clock or by its term. Any other version can only come from the other
    // side of a network partition.
    let is_due = if written.needs_base {
        is_intact(shard, slot, written)
    } else {
        let version = shard.find(slot, written.key.0).map(EntryRef::version);
        version.is_none_or(|version| version.clock < clock || version <= written.base)
    };
    if !is_due {
        log::warn!(%slot, "a write of a committed transaction was dropped: its key has changed");
    }
    is_due || Rule::WritesWait.is_broken()
}

impl<'p> Participant<'p> {
    const fn new(
        executor: &'p SlotExecutor,
        id: TransactionId,
        slot: Slot,
        to_drive: &'p mut ToDrive,
    ) -> Self {
        Self { executor, id, slot, to_drive, awaited: None, wakes_waiters: false }
    }

    fn execute(&mut self, request: &SlotRequest) -> SlotResponse {
        let done = match request {
            SlotRequest::Lock(request) => {
                let (response, held) = self.executor.answer_lock(self.id, self.slot, request);
                self.awaited = held;
                Ok(response)
            }
            SlotRequest::Fetch(request) => self.fetch(request),
            SlotRequest::Renew => self.with_shard(|this, shard| this.renew(shard)),
            SlotRequest::Release => self.with_shard(Self::release),
            SlotRequest::Prepare { home, writes } => self.prepare(*home, &[], writes, None),
            SlotRequest::Commit { participants, writes } => {
                self.prepare(self.slot, participants, writes, None)
            }
            SlotRequest::CommitOnce { participants, writes, id, reply } => {
                self.prepare(self.slot, participants, writes, Some(Receipt { id: *id, reply }))
            }
            SlotRequest::Tombstones { writes } => self.store_tombstones(writes),
            SlotRequest::Inquire(inquiry) => self.inquire(inquiry),
            SlotRequest::Finish => self.with_shard(Self::finish),
            SlotRequest::Abort => self.with_shard(Self::abort),
            SlotRequest::Resolve => self.with_shard(Self::resolve),
            SlotRequest::Forget => self.with_shard(Self::forget),
            SlotRequest::ForgetEarlier(id) => {
                self.id = *id;
                self.with_shard(Self::forget)
            }
        };
        done.unwrap_or_else(|refusal| refusal)
    }

    /// Runs a step under the shard lock, if this node is the primary.
    fn with_shard<T>(
        &mut self,
        step: impl FnOnce(&mut Self, &mut Shard) -> Result<T, SlotResponse>,
    ) -> Result<T, SlotResponse> {
        let executor = self.executor;
        let mut shard = executor.context.store.lock(self.slot);
        if !shard.header(self.slot).copy.is_primary() {
            return Err(SlotResponse::NotPrimary(executor.roles.hint(self.slot)));
        }
        step(self, &mut shard)
    }

    fn renew(&self, shard: &mut Shard) -> Result<SlotResponse, SlotResponse> {
        let now = self.executor.context.clock.now();
        let is_held =
            self.executor.key_locks.with_locks(shard, self.slot, |locks| locks.renew(self.id, now));
        if is_held { Ok(SlotResponse::Done) } else { Err(SlotResponse::Lost) }
    }

    fn release(&mut self, shard: &mut Shard) -> Result<SlotResponse, SlotResponse> {
        if self.end_lease(shard) { Ok(SlotResponse::Done) } else { Err(SlotResponse::Lost) }
    }

    /// Releases the locks and the lease. Returns whether there was a lease.
    fn end_lease(&mut self, shard: &mut Shard) -> bool {
        self.executor.key_locks.with_locks(shard, self.slot, |locks| {
            self.wakes_waiters = locks.has_waiters();
            locks.release(self.id)
        })
    }

    /// Returns the wanted blocks of a value, and the blocks that the request's commands read.
    fn fetch(&mut self, request: &FetchRequest) -> Result<SlotResponse, SlotResponse> {
        let FetchRequest { key, version, now, wanted, known, commands } = request;
        let executor = self.executor;
        let slot = self.slot;
        let base = self.with_shard(|this, shard| {
            this.renew(shard)?;
            Ok(Arc::new(BaseValue::local(&executor.context, shard, slot, key, false, *now)))
        })?;
        for number in wanted {
            base.cell(*number as usize);
        }
        executor.programs.trace(key, &base, commands, *now);
        if base.seen().version != *version || !base.seen().is_live || base.has_missing() {
            return Err(SlotResponse::Lost);
        }
        let known: BTreeSet<u32> = known.iter().copied().collect();
        let new = base.loaded_blocks().filter(|(number, _)| !known.contains(number));
        let blocks: Vec<_> = new.map(|(number, block)| (number, block.clone())).collect();
        let bytes = blocks.iter().map(|(_, block)| block.len()).sum();
        executor.key_locks.fetches.note(self.id, bytes, executor.context.clock.now());
        Ok(SlotResponse::Blocks(blocks))
    }

    /// Decodes the writes of a request, and makes space for them.
    fn admit_writes<'w>(&mut self, encoded: &'w [u8]) -> Result<Writes<'w>, SlotResponse> {
        let slot = self.slot;
        let refused = |error: &str| SlotResponse::Refused(error.to_owned());
        let is_of_slot = |written: &WrittenKey<'_>| {
            written.key.0.get(1..).is_some_and(|name| chickadee_base::ring::slot_of(name) == slot)
        };
        let writes = Writes::decode(encoded).filter(|writes| writes.keys.iter().all(is_of_slot));
        let writes = writes.ok_or_else(|| refused("ERR the write is damaged"))?;
        self.executor.admit(slot, &writes, self.to_drive).map_err(refused)?;
        Ok(writes)
    }

    fn apply_at_once(
        &mut self,
        shard: &mut Shard,
        writes: &Writes<'_>,
        receipt: Option<Receipt<'_>>,
    ) {
        let all = vec![true; writes.keys.len()];
        let provenance = Some(Provenance::Request(self.id, writes));
        let writes = Some(BatchWrites { writes, is_included: &all, provenance });
        let end = WriteBatchEnd::Receipt(receipt);
        self.awaited =
            self.executor.commit_write_batch(shard, self.slot, end, writes, self.to_drive);
    }

    /// Deletes keys that were missing when they were locked, and keeps the locks.
    fn store_tombstones(&mut self, encoded: &[u8]) -> Result<SlotResponse, SlotResponse> {
        let writes = self.admit_writes(encoded)?;
        self.with_shard(|this, shard| {
            this.renew(shard)?;
            // A repair may have restored a value since. Its deletion needs an intent.
            let is_unchanged = |written: &WrittenKey<'_>| {
                shard.find(this.slot, written.key.0).is_none_or(|it| it.version() == written.base)
            };
            if !writes.keys.iter().all(is_unchanged) {
                return Err(SlotResponse::Lost);
            }
            this.apply_at_once(shard, &writes, None);
            Ok(SlotResponse::Done)
        })
    }

    /// Executes `Prepare` or `Commit`.
    fn prepare(
        &mut self,
        home: Slot,
        participants: &[Slot],
        encoded: &[u8],
        receipt: Option<Receipt<'_>>,
    ) -> Result<SlotResponse, SlotResponse> {
        let executor = self.executor;
        let slot = self.slot;
        let writes = self.admit_writes(encoded)?;
        self.with_shard(|this, shard| {
            this.renew(shard)?;
            if receipt.is_some_and(|it| shard.receipts.is_cancelled(it.id.call)) {
                return Err(SlotResponse::Refused(errors::try_again("the write arrived too late")));
            }
            let are_intact = writes.keys.iter().all(|written| is_intact(shard, slot, written));
            if !are_intact && !Rule::StillHeld.is_broken() && !Rule::WritesWait.is_broken() {
                return Err(SlotResponse::Lost);
            }
            if home == slot && participants.is_empty() || Rule::Intents.is_broken() {
                this.apply_at_once(shard, &writes, receipt);
                this.end_lease(shard);
                return Ok(SlotResponse::Done);
            }
            this.check_replicas(shard)?;
            let clocks = writes.keys.iter().filter_map(|written| {
                let stored = || Some(shard.find(slot, written.key.0)?.version().clock);
                if written.needs_base { Some(written.base.clock) } else { stored() }
            });
            let newest = clocks.fold(shard.header(slot).newest_clock(), u64::max);
            let record = IntentRecord {
                id: this.id,
                home,
                clock: shard.clock_mut().tick(executor.context.clock.wall(), newest),
                participants: participants.to_vec(),
                intent: Some(Raw(encoded)),
            };
            this.awaited =
                executor.write_intent(shard, slot, (record, receipt), writes, this.to_drive);
            Ok(SlotResponse::Done)
        })
    }

    fn inquire(&mut self, inquiry: &Inquiry) -> Result<SlotResponse, SlotResponse> {
        let refusal = self.executor.replication.refusal(self.slot);
        self.with_shard(|this, shard| {
            if let Some(error) = refusal {
                return Err(SlotResponse::Refused(error.to_owned()));
            }
            let (response, awaited) =
                this.executor.answer_inquiry(shard, this.slot, inquiry, this.to_drive)?;
            this.awaited = awaited;
            Ok(response)
        })
    }

    fn finish(&mut self, shard: &mut Shard) -> Result<SlotResponse, SlotResponse> {
        self.check_replicas(shard)?;
        let slot = self.slot;
        let value = intent_table::value(shard, slot).map(<[u8]>::to_vec);
        let mut records = intent_table::records(value.as_deref());
        let own = records.iter_mut().find(|record| record.id == self.id);
        let is_home = own.as_ref().is_some_and(|record| record.is_commit());
        let intent = own.and_then(|record| Some((record.intent.take()?, record.clock)));
        records.retain(|record| record.intent.is_some() || record.is_commit());
        let intent_table = (!records.is_empty()).then(|| encode_intent_table(&records));
        match intent.and_then(|(Raw(intent), clock)| Some((Writes::decode(intent)?, clock))) {
            Some((writes, clock)) => {
                self.apply_intent(shard, writes, clock, intent_table.as_deref());
            }
            None => self.write_intent_table(shard, intent_table.as_deref(), None),
        }
        if Rule::FinishIsAcknowledged.is_broken() {
            self.awaited = None;
        }
        if is_home {
            // Unlock the keys, but keep the lease until `Forget`. Recovery treats a commit record
            // without a lease as abandoned.
            self.wakes_waiters = self.executor.key_locks.with_locks(shard, slot, |locks| {
                locks.unlock(self.id);
                locks.has_waiters()
            });
        } else {
            self.end_lease(shard);
        }
        Ok(SlotResponse::Done)
    }

    /// Applies an intent that was stored at `clock`, and replaces the intent table.
    fn apply_intent(
        &mut self,
        shard: &mut Shard,
        writes: Writes<'_>,
        clock: u64,
        intent_table: Option<&[u8]>,
    ) {
        let slot = self.slot;
        let included: Vec<_> =
            writes.keys.iter().map(|it| is_due(shard, slot, it, clock)).collect();
        // A value cannot pass through a key that is left out.
        let inlined = included.contains(&false).then(|| renames::inline(shard, slot, &writes));
        let inlined = inlined.flatten();
        if inlined.iter().flat_map(|it| &it.lost).any(|key| included[*key]) {
            log::warn!(%slot, "a committed rename was dropped: its source is gone");
        }
        let effects = inlined.as_ref().map_or(writes.effects, |it| Raw(&it.encoded));
        let writes = &Writes { effects, ..writes };
        let provenance = inlined.is_none().then_some(Provenance::Intent(self.id, writes));
        let writes = BatchWrites { writes, is_included: &included, provenance };
        self.write_intent_table(shard, intent_table, Some(writes));
    }

    fn abort(&mut self, shard: &mut Shard) -> Result<SlotResponse, SlotResponse> {
        self.end_lease(shard);
        self.remove_record(shard, |record| !record.is_commit())
    }

    fn forget(&mut self, shard: &mut Shard) -> Result<SlotResponse, SlotResponse> {
        self.end_lease(shard);
        self.remove_record(shard, |record| record.intent.is_none())
    }

    /// Removes the transaction's record from the intent table if `is_expected` accepts it. The
    /// response does not wait for the replicas' acknowledgements: if a replica misses the removal
    /// and becomes the primary, recovery removes the record again.
    fn remove_record(
        &mut self,
        shard: &mut Shard,
        is_expected: fn(&IntentRecord<'_>) -> bool,
    ) -> Result<SlotResponse, SlotResponse> {
        let mut records = intent_table::records(intent_table::value(shard, self.slot));
        let count = records.len();
        records.retain(|record| record.id != self.id || !is_expected(record));
        if records.len() < count {
            self.check_replicas(shard)?;
            let intent_table = (!records.is_empty()).then(|| encode_intent_table(&records));
            self.executor.shrink_intent_table(
                shard,
                self.slot,
                intent_table.as_deref(),
                self.to_drive,
            );
        }
        Ok(SlotResponse::Done)
    }

    fn resolve(&mut self, shard: &mut Shard) -> Result<SlotResponse, SlotResponse> {
        self.check_replicas(shard)?;
        let value = intent_table::value(shard, self.slot).map(<[u8]>::to_vec);
        let records = intent_table::records(value.as_deref());
        let is_committed = records.iter().any(|record| record.id == self.id && record.is_commit());
        if !is_committed && !Rule::ResolveDropsLock.is_broken() {
            self.end_lease(shard);
        }
        if !Rule::ResolveIsAcknowledged.is_broken() {
            self.write_intent_table(shard, value.as_deref(), None);
        }
        Ok(SlotResponse::Outcome { is_committed })
    }

    /// Refuses to write the intent table while a replica lacks an earlier write of a transaction.
    /// Otherwise the replica could get an intent table from which an intent was removed, although
    /// it lacks that intent's writes.
    fn check_replicas(&self, shard: &Shard) -> Result<(), SlotResponse> {
        if self.executor.key_locks.awaits_repair(shard, self.slot) {
            Err(SlotResponse::Busy)
        } else {
            Ok(())
        }
    }

    fn write_intent_table(
        &mut self,
        shard: &mut Shard,
        intent_table: Option<&[u8]>,
        writes: Option<BatchWrites<'_>>,
    ) {
        let intent_table = WriteBatchEnd::IntentTable(intent_table);
        self.awaited =
            self.executor.commit_write_batch(shard, self.slot, intent_table, writes, self.to_drive);
    }
}
