//! Finds out whether an unanswered write has run, by asking the current primary of its slot.
//!
//! Receipts make a write run exactly once. The design follows RIFL (Lee et al., SOSP 2015).
//!
//! 1. The coordinator gives an id to each call with writes, and to each commit. An id is sent only
//!    once.
//! 2. The primary adds a receipt, the id and the reply, to the write batch. Each copy appends it to
//!    a log in the store shard.
//! 3. Without an answer, the coordinator sends an *inquiry* to the slot's current primary, after a
//!    failover if necessary. That node *cancels* the call, so that it cannot run if it arrives
//!    late.
//! 4. If there is no receipt, the primary gives the write's keys versions of its own term. So a
//!    repair cannot bring the write back from a deposed primary.
//! 5. The primary answers when its replicas have acknowledged both steps. The coordinator returns
//!    the stored reply, or sends the write again under a new id.
//!
//! `replication::receipts` says which receipts a copy has, and for how long.
//!
//! # Decision: a coordinator asks before it resends a write
//!
//! Receipts are read only after a failure, so they are a log without an index. The next attempt is
//! an ordinary write, with the usual rules for order. The price: one more round trip in a failover.
//!
//! *Rejected:* resending under the same id, which makes every write search for duplicates. Receipts
//! in syncs and repairs, which transfer keys one by one and so cannot match a receipt to its
//! writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{Instant, Key, Slot, WriteId};
use chickadee_peer::wire::transaction::{Inquiry, SlotRequest, SlotResponse, TransactionId};

use super::Transactor;
use super::rounds::{Envelope, Messenger, RETRY_PAUSE};
use crate::routing::call::identity::OpenCall;

/// The result of an inquiry.
pub(crate) enum WriteFate {
    /// The write has run. The reply is empty if it was not kept.
    Executed(Bytes),
    /// The write has not run and never will, so it may be sent again under a new id.
    NotExecuted,
    Unknown,
}

impl Transactor {
    /// Asks about the operation at `index` of a call, which may have written `keys`. Starts a
    /// failover if the primary does not answer.
    pub(crate) async fn inquire(
        self: &Arc<Self>,
        slot: Slot,
        call: &OpenCall,
        index: u16,
        keys: Vec<Key>,
    ) -> WriteFate {
        self.inquire_by_id(slot, WriteId { call: call.id, index }, call.sent_at, keys).await
    }

    /// Discards the intents of another node's attempt that has not committed, and overrules their
    /// keys. That node may be cut off, and have applied them to its own copies. Returns `false` if
    /// a slot has no primary in time.
    pub(super) async fn revoke(
        self: &Arc<Self>,
        attempt: TransactionId,
        id: WriteId,
        mut keys: BTreeMap<Slot, Vec<Key>>,
    ) -> bool {
        let context = &self.context;
        let deadline = context.clock.now() + context.options.op_timeout;
        let mut messenger = Messenger::new(self);
        loop {
            let slots: Vec<Slot> = keys.keys().copied().collect();
            let nodes = messenger.locate(&slots).await;
            let mut envelopes = Vec::new();
            for ((&slot, keys), &node) in keys.iter().zip(&nodes) {
                // Only the effect of the inquiry is needed, so its horizon does not matter.
                let inquiry = Inquiry { id, age: Duration::ZERO, keys: keys.clone() };
                let requests = [SlotRequest::Abort, SlotRequest::Inquire(inquiry)];
                envelopes.extend(requests.map(|request| Envelope { slot, node, request }));
            }
            let round = self.send_round(attempt, envelopes, context.options.call_timeout);
            let responses = round.responses().await.into_iter().skip(1).step_by(2);
            for ((slot, node), response) in slots.into_iter().zip(nodes).zip(responses) {
                messenger.note(slot, node, &response);
                if !matches!(response, SlotResponse::NotPrimary(_) | SlotResponse::Unconfirmed) {
                    keys.remove(&slot);
                }
            }
            if keys.is_empty() || context.clock.now() >= deadline {
                return keys.is_empty();
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Like [`Self::inquire`], for a write that any node sent at `sent_at` or later.
    pub(super) async fn inquire_by_id(
        self: &Arc<Self>,
        slot: Slot,
        id: WriteId,
        sent_at: Instant,
        keys: Vec<Key>,
    ) -> WriteFate {
        let clock = &self.context.clock;
        let metrics = &self.context.metrics.cluster;
        let deadline = clock.now() + self.context.options.op_timeout;
        let age = || clock.now().saturating_since(sent_at);
        let round = self.transactions.next_id();
        let mut messenger = Messenger::new(self);
        // A node that has been cut off for a whole timeout does not make its client wait for
        // another.
        let is_cut_off = || {
            let (tally, age) = self.roles.tally();
            tally.is_lost && age >= self.context.options.op_timeout
        };
        while clock.now() < deadline && !is_cut_off() {
            let request = SlotRequest::Inquire(Inquiry { id, age: age(), keys: keys.clone() });
            match messenger.broadcast(round, &[slot], &request).await.pop() {
                // The age is read after the horizon was, so no delay of a message can make the
                // write seem younger. The two clocks need not agree.
                Some(SlotResponse::Receipt { reply, horizon }) if horizon > age() => {
                    let Some(reply) = reply else {
                        metrics.inquiries_not_executed.increment(1);
                        return WriteFate::NotExecuted;
                    };
                    metrics.inquiries_executed.increment(1);
                    return WriteFate::Executed(reply);
                }
                Some(SlotResponse::Lost | SlotResponse::Refused(_)) => break,
                _ => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
        metrics.inquiries_unknown.increment(1);
        WriteFate::Unknown
    }
}
