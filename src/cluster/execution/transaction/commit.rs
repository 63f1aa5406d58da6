//! The commit of an *attempt*, which is one try at running a transaction. *Prepare* stores an
//! intent in each written slot but the home. *Commit* stores the home's intent and the commit
//! record. *Finish* applies the intents, and *forget* removes the commit record.
//!
//! The home is the slot with the largest writes; among similar ones, a slot of the coordinator. The
//! reply waits at most a second for the finish. After that, an intent blocks its keys until
//! recovery applies it.
//!
//! In the coordinator's own slots, the reply does not wait for the replicas to get the finish: they
//! have the intent. The finish shares the message of the next write, or leaves after 10 ms. This
//! covers transactions of up to 16 written slots and 32 KiB, unless such a slot is under a read
//! lease.
//!
//! `Commit` is sent once. If its answer is lost, the attempt succeeds if the home has its commit
//! record or its receipt. Another attempt follows only if the home guarantees that this one never
//! commits. So a timeout cannot cause the writes to be applied twice or in part. If the home cannot
//! tell, the client gets *outcome unknown*.
//!
//! The lock of a key that is only read is confirmed one round trip before the commit, so it can end
//! in between with its primary's term.
//!
//! # Transactions that skip steps
//!
//! - A `MULTI` that only sets strings runs first, and locks in the prepare step.
//! - If only one slot is written and nothing is published, *commit* applies the writes at once,
//!   without an intent or a commit record.
//! - If nothing is written, the locks are released after the run. With only one remote slot, that
//!   takes no further round trip.
//! - A slot in which only missing, unwatched keys are deleted replicates their tombstones instead
//!   of an intent, and then counts as only read.
//! - A cluster of one node usually needs no intent (`executor::joint_commit`).
//!
//! # Decision: calls are shared by node, and intents are stored by slot
//!
//! A step takes one call for each node. But slots fail over, move and are repaired one by one, so
//! each stores its own intent, except in a cluster of one node.
//!
//! *Rejected:* no intent if all slots have the same replica set, which saves less than a tenth of
//! the CPU time. One intent for each replica set, which saves more only for wide transactions: a
//! third at 100 keys. With either, a crash during a repair would leave half of a transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::errors;
use chickadee_base::types::{Db, Key, NodeId, Slot, WallMillis, WriteId};
use chickadee_command::OwnedCommand;
use chickadee_peer::wire::forwarding::ProposedCommit;
use chickadee_peer::wire::transaction::{LockRequest, SlotRequest, SlotResponse, Writes};
use futures_util::future::try_join;

use super::attempt::{Attempt, Interruption, NO_PRIMARY};
use super::consent::Voter;
use super::forget::{FinishedCommit, are_done};
use super::inquiry::WriteFate;
use super::rounds::{Envelope, RETRY_PAUSE};
use crate::context::transfer_time;
use crate::execution::program::write_buffer::SlotWrites;
use crate::fault_injection::Rule;
use crate::limits::{BRIEF_KEYS_MAX, FAILOVER_TIMEOUT, LINGERING_BYTES_MAX, LINGERING_SLOTS_MAX};
use crate::routing::call::identity::OpenCall;

/// The granularity, in bytes, at which the sizes of the slots' writes are compared to choose the
/// home.
const HOME_SIZE_STEP: usize = 16 * 1024;
/// The error text when the outcome of a transaction is unknown.
pub(super) const UNANSWERED: &str = "the commit of the transaction was not acknowledged";

fn written_keys(writes: &Writes<'_>) -> Vec<Key> {
    let keys = writes.keys.iter().filter_map(|written| {
        let (db, name) = written.key.0.split_first()?;
        Some(Key::new(Db::from_number(*db)?, name))
    });
    keys.collect()
}

/// The effects of a valid run.
pub(super) struct Changes {
    pub(super) now: WallMillis,
    pub(super) writes: BTreeMap<Slot, SlotWrites>,
    pub(super) messages: Vec<OwnedCommand>,
    /// The receipt and the reply for the coordinator of a script that this node runs as primary.
    pub(super) receipt: Option<(WriteId, Bytes)>,
    pub(super) voters: Vec<Voter>,
}

impl Attempt<'_, '_> {
    /// Commits the writes of a transaction whose commands have all run, and releases all locks.
    /// After an error the caller aborts the attempt, unless its outcome is unknown. `locks` are the
    /// lock requests that the attempt has not sent yet.
    ///
    /// The messages are published before any lock is released, so they arrive in the order of the
    /// commits.
    pub(super) async fn commit(
        &mut self,
        Changes { now, mut writes, messages, receipt, voters }: Changes,
        mut locks: BTreeMap<Slot, LockRequest>,
    ) -> Result<(), Interruption> {
        let leases = self.leases().snapshot();
        let bytes: usize = writes.values().map(SlotWrites::len).sum();
        let _room = self.transactor.context.transient_memory.charge(2 * bytes);
        let is_plain = messages.is_empty() && receipt.is_none() && voters.is_empty();
        if is_plain && self.commit_jointly(&leases, &writes, &mut locks, now).await? {
            return Ok(());
        }
        // Choose the home. Prefer the slot with the largest writes, because the home stores its
        // intent last, so its writes wait in the intent table for the shortest time. Among similar
        // sizes prefer a slot on this node, which saves a round trip.
        let rank = |(slot, writes): &(&Slot, &SlotWrites)| {
            (
                writes.needs_intent(),
                writes.len() / HOME_SIZE_STEP,
                leases.get(*slot) == Some(&self.transactor.context.options.me),
            )
        };
        let home = writes.iter().max_by_key(rank).map(|(slot, _)| *slot);
        let Some((home, own)) = home.and_then(|home| writes.remove_entry(&home)) else {
            return self.end_without_writes(&messages).await;
        };
        let home_node = *leases.get(&home).ok_or(Interruption::Retry(NO_PRIMARY))?;

        // Each slot that was only read gets a `Renew`, which confirms that its locks are still
        // held. Those locks are kept until the commit has been decided.
        let mut envelopes = Vec::with_capacity(leases.len() + locks.len());
        for (&slot, &node) in &leases {
            let prepare = writes.get(&slot).map(|writes| Self::prepare_request(home, writes, now));
            if matches!(prepare, Some(SlotRequest::Tombstones { .. })) {
                writes.remove(&slot);
            }
            let confirm = prepare.or_else(|| (slot != home).then_some(SlotRequest::Renew));
            let requests = locks.remove(&slot).map(SlotRequest::Lock).into_iter().chain(confirm);
            envelopes.extend(requests.map(|request| Envelope { slot, node, request }));
        }
        let is_confirmed = messages.is_empty()
            && matches!(&*envelopes, [only] if only.request == SlotRequest::Renew
                && self.was_locked_last(only.slot));

        let mut participants: Vec<Slot> = writes.keys().copied().collect();
        if participants.is_empty() && !messages.is_empty() {
            // A commit without participants would release its locks at once.
            participants.push(home);
        }
        let has_record = !participants.is_empty();
        let mut call = None;
        if !voters.is_empty() {
            let keys = writes.values().chain([&own]).flat_map(SlotWrites::keys).cloned().collect();
            let id = self.id;
            let commit = |receipt| ProposedCommit { id, home, has_record, receipt, keys };
            let consent = self.transactor.gather_consent(voters, home_node, commit);
            call = Some(Box::pin(try_join(consent, self.confirm(envelopes))).await?.0);
        } else if !is_confirmed {
            self.confirm(envelopes).await?;
        }
        drop(writes);
        self.decide((home, home_node), participants.clone(), &own.view(now), receipt, call).await?;
        self.transactor.executor.publisher.publish_all(&messages).await;
        self.finish((home, home_node), participants, bytes).await;
        Ok(())
    }

    /// Commits in one step if this node is the whole cluster. Returns whether it has committed.
    async fn commit_jointly(
        &mut self,
        leases: &BTreeMap<Slot, NodeId>,
        writes: &BTreeMap<Slot, SlotWrites>,
        locks: &mut BTreeMap<Slot, LockRequest>,
        now: WallMillis,
    ) -> Result<bool, Interruption> {
        let executor = &self.transactor.executor;
        let node = self.transactor.context.options.me;
        if writes.len() < 2
            || leases.len() > BRIEF_KEYS_MAX
            || !executor.is_alone()
            || leases.values().any(|it| *it != node)
        {
            return Ok(false);
        }
        if !locks.is_empty() {
            let envelope = |(slot, it)| Envelope { slot, node, request: SlotRequest::Lock(it) };
            self.confirm(std::mem::take(locks).into_iter().map(envelope).collect()).await?;
        }
        let locked: Vec<Slot> = leases.keys().copied().collect();
        let committed = executor.commit_jointly(self.id, &locked, writes, now);
        committed.map_err(|error| Interruption::Refused(error.to_owned()))
    }

    /// Returns the request of the prepare step for a written slot other than the home.
    fn prepare_request(home: Slot, own: &SlotWrites, now: WallMillis) -> SlotRequest {
        let writes = own.view(now).encode();
        if own.needs_intent() {
            SlotRequest::Prepare { home, writes }
        } else {
            SlotRequest::Tombstones { writes }
        }
    }

    /// Confirms and releases the locks of a transaction that has only read.
    async fn end_without_writes(&mut self, messages: &[OwnedCommand]) -> Result<(), Interruption> {
        if messages.is_empty() {
            let me = self.transactor.context.options.me;
            let mut envelopes = self.leases().envelopes(&SlotRequest::Release);
            let is_last = |it: &mut Envelope| it.node != me && self.was_locked_last(it.slot);
            let last = envelopes.extract_if(.., is_last).collect();
            drop(self.transactor.send_round(self.id, last, Duration::ZERO));
            return self.confirm(envelopes).await;
        }
        self.confirm(self.leases().envelopes(&SlotRequest::Renew)).await?;
        self.transactor.executor.publisher.publish_all(messages).await;
        self.abort();
        Ok(())
    }

    /// Sends the commit to the home. Returns `Ok` if the transaction has committed.
    async fn decide(
        &mut self,
        (home, node): (Slot, NodeId),
        participants: Vec<Slot>,
        own: &Writes<'_>,
        receipt: Option<(WriteId, Bytes)>,
        proposed: Option<Arc<OpenCall>>,
    ) -> Result<(), Interruption> {
        let transactor = self.transactor;
        let has_record = !participants.is_empty();
        let is_needed = !self.is_local && proposed.is_none();
        let opened = if is_needed { transactor.calls.open_call(node) } else { None };
        let call = proposed.as_deref().or(opened.as_ref());
        let own_receipt = call.map(|call| (WriteId { call: call.id, index: 0 }, Bytes::new()));
        let writes = own.encode();
        let request = match own_receipt.or(receipt) {
            Some((id, reply)) => SlotRequest::CommitOnce { participants, writes, id, reply },
            None => SlotRequest::Commit { participants, writes },
        };
        let mut envelopes = transactor.take_forgets(home, node);
        envelopes.push(Envelope { slot: home, node, request });
        let round =
            transactor.send_round(self.id, envelopes, transactor.context.options.op_timeout / 2);
        let response = round.responses().await.pop().unwrap_or(SlotResponse::Unconfirmed);
        self.messenger.note(home, node, &response);
        match response {
            SlotResponse::Done => return Ok(()),
            SlotResponse::Unconfirmed if !Rule::CommitOnce.is_broken() => {}
            refusal => return Err(refusal.into()),
        }
        let unknown = Interruption::Unknown(UNANSWERED);
        if has_record && self.messenger.has_commit_record(self.id, home).await.ok_or(unknown)? {
            return Ok(());
        }
        // Either the transaction has not committed, or all its writes are applied and its commit
        // record is removed. In both cases no intent is left that has to be applied.
        self.abort();
        let call = call.ok_or(Interruption::Unknown(UNANSWERED))?;
        Box::pin(self.ask_for_receipt(home, call, own)).await
    }

    /// Sends the requests of one step of the transaction. Fails unless all of them succeed.
    async fn confirm(&mut self, envelopes: Vec<Envelope>) -> Result<(), Interruption> {
        let targets: Vec<(Slot, NodeId)> = envelopes.iter().map(|it| (it.slot, it.node)).collect();
        let extra_time = self.transactor.context.options.call_timeout;
        let responses =
            self.transactor.send_round(self.id, envelopes, extra_time).responses().await;
        let mut result = Ok(());
        for ((slot, node), response) in targets.into_iter().zip(responses) {
            self.messenger.note(slot, node, &response);
            if matches!(response, SlotResponse::Busy | SlotResponse::Contended) {
                self.transactor
                    .transactions
                    .contention
                    .note_busy(slot, self.transactor.context.clock.wall());
            }
            let is_done = matches!(response, SlotResponse::Done | SlotResponse::Granted(_));
            if !is_done && !matches!(result, Err(Interruption::Refused(_))) {
                result = Err(response.into());
            }
        }
        result
    }

    /// Returns `Ok` if the home has the receipt of an unanswered commit.
    async fn ask_for_receipt(
        &self,
        home: Slot,
        call: &OpenCall,
        own: &Writes<'_>,
    ) -> Result<(), Interruption> {
        match self.transactor.inquire(home, call, 0, written_keys(own)).await {
            WriteFate::Executed(_) => Ok(()),
            WriteFate::NotExecuted if self.transactor.calls.has_stalled_since(call) => {
                Err(Interruption::Refused(errors::try_again(NO_PRIMARY)))
            }
            WriteFate::NotExecuted => Err(Interruption::Retry(NO_PRIMARY)),
            WriteFate::Unknown => Err(Interruption::Unknown(UNANSWERED)),
        }
    }

    /// Applies the intents of a committed transaction. Intents that are not applied in time are
    /// left for their primaries to resolve with the home; the intents keep other commands from
    /// seeing the old values meanwhile.
    ///
    /// The intents and the commit record make the transaction durable. So in this node's own slots,
    /// only the forget has to wait for the replicas.
    async fn finish(
        &mut self,
        (home, home_node): (Slot, NodeId),
        participants: Vec<Slot>,
        bytes: usize,
    ) {
        let transactor = self.transactor;
        let has_record = !participants.is_empty();
        let mut envelopes = self.leases().envelopes(&SlotRequest::Finish);
        envelopes.retain(|it| has_record || it.slot != home);
        let is_read = |slot: Slot| slot != home && participants.binary_search(&slot).is_err();
        let read: Vec<_> = envelopes.extract_if(.., |it| is_read(it.slot)).collect();
        let is_small = envelopes.len() <= LINGERING_SLOTS_MAX && bytes <= LINGERING_BYTES_MAX;
        let me = transactor.context.options.me;
        let is_own = |it: &mut Envelope| is_small && it.node == me && transactor.expects_traffic();
        let own: Vec<Slot> = envelopes.extract_if(.., is_own).map(|it| it.slot).collect();
        let mut slots: Vec<Slot> = envelopes.iter().map(|it| it.slot).collect();
        envelopes
            .extend(read.into_iter().map(|it| Envelope { request: SlotRequest::Release, ..it }));
        let round = transactor.send_round(self.id, envelopes, transfer_time(bytes));
        if !has_record {
            return;
        }
        let mut local = (!own.is_empty()).then(|| transactor.executor.finish_own(self.id, &own));
        let mut responses = round.responses().await;
        responses.truncate(slots.len());
        // After a failure there may be no forget, which would notice a missing acknowledgement.
        let lingering = local.take_if(|pending| are_done(&responses) && pending.may_linger());
        if let Some(pending) = local {
            responses.extend(transactor.executor.confirm_round(pending).await);
            slots.extend(own);
        }
        let clock = &self.transactor.context.clock;
        let deadline = clock.now() + FAILOVER_TIMEOUT;
        for retry in 0.. {
            let mut done = responses.iter().map(|response| *response == SlotResponse::Done);
            slots.retain(|_| done.next() != Some(true));
            if slots.is_empty() {
                break;
            }
            if clock.now() >= deadline {
                return;
            }
            if retry > 0 {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            responses = self.messenger.broadcast(self.id, &slots, &SlotRequest::Finish).await;
        }
        transactor.forget_later(FinishedCommit { id: self.id, home, node: home_node, lingering });
    }
}
