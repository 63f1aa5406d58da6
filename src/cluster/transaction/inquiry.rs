//! Finds out whether an unanswered write has run, by asking the current primary of its slot.

use std::sync::Arc;

use bytes::Bytes;

use crate::cluster::call::identity::OpenCall;
use crate::peer::wire::transaction::{Inquiry, SlotRequest, SlotResponse};
use crate::types::{Instant, Key, Slot, WriteId};

use super::Transactor;
use super::rounds::{Messenger, RETRY_PAUSE};

/// The result of an inquiry.
pub(in crate::cluster) enum WriteFate {
    /// The write has run. The reply is empty if it was not kept.
    Executed(Bytes),
    /// The write has not run and never will, so it may be sent again under a new id.
    NotExecuted,
    Unknown,
}

impl Transactor {
    /// Asks about the operation at `index` of a call, which may have written `keys`. Starts a
    /// failover if the primary does not answer.
    pub(in crate::cluster) async fn inquire(
        self: &Arc<Self>,
        slot: Slot,
        call: &OpenCall,
        index: u16,
        keys: Vec<Key>,
    ) -> WriteFate {
        self.inquire_by_id(slot, WriteId { call: call.id, index }, call.sent_at, keys).await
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
        while clock.now() < deadline {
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
