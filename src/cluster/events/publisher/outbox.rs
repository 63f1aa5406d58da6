//! The messages of programs that this node has committed without key locks.
//!
//! They are added under the shard lock of their commit, and one thread at a time sends them. So
//! they arrive in the order of the commits. A program's reply waits for its messages, which keeps
//! the client's next message from overtaking them.
//!
//! A transaction under key locks keeps the same order by publishing before it releases them.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use chickadee_base::types::Slot;
use chickadee_command::OwnedCommand;
use chickadee_peer::wire::message::ApplyOutcome;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{self, BoxFuture, lock};
use futures_util::FutureExt;
use tokio::sync::watch;

use super::Publisher;
use crate::limits::OUTBOX_MAX;
use crate::peers::link::quorum::{AckCounter, PendingWrite, Verdict, acknowledgements};
use crate::routing::transient_memory::MemoryPermit;

/// The undelivered messages of a node.
#[derive(Default)]
pub(crate) struct MessageOutbox {
    state: Mutex<State>,
    /// The number of the last commit whose messages are delivered.
    delivered: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    unsent: Vec<OwnedCommand>,
    unsent_bytes: usize,
    permit: Option<MemoryPermit>,
    /// The writes that a subscriber might not read yet at a replica. The messages wait for them.
    held: Vec<PendingWrite>,
    commits: u64,
    /// The number of the last commit of each slot that has undelivered messages.
    slots: BTreeMap<Slot, u64>,
    is_sending: bool,
}

impl Publisher {
    /// Returns whether a program with messages must wait before it commits. The wait of the replies
    /// is limited, so it does not bound the outbox while a peer is slow.
    pub(crate) fn is_outbox_full(&self) -> bool {
        lock(&self.outbox.state).unsent_bytes >= OUTBOX_MAX
    }

    /// Adds the messages of a commit. Call [`Self::send_outbox`] after releasing the shard lock.
    pub(crate) fn enqueue(
        &self,
        slot: Slot,
        messages: Vec<OwnedCommand>,
        held: Option<PendingWrite>,
    ) {
        let bytes = messages.iter().flat_map(|it| &it.args).map(Bytes::len).sum();
        let state = &mut *lock(&self.outbox.state);
        self.context.transient_memory.charge_more(&mut state.permit, bytes);
        state.unsent.extend(messages);
        state.unsent_bytes += bytes;
        state.held.extend(held);
        state.commits += 1;
        state.slots.insert(slot, state.commits);
    }

    /// Starts to send the outbox. Returns `write`, extended by the delivery of the slot's messages.
    pub(crate) fn send_outbox(
        self: &Arc<Self>,
        slot: Slot,
        write: Option<PendingWrite>,
    ) -> Option<PendingWrite> {
        if !mem::replace(&mut lock(&self.outbox.state).is_sending, true) {
            let mut sending = Box::pin(Arc::clone(self).empty_outbox());
            // Without subscribers at other nodes, there is nothing to wait for.
            if (&mut sending).now_or_never().is_none() {
                tasks::spawn("publish", sending);
            }
        }
        let Some(delivery) = self.delivery(|it| it == slot) else { return write };
        let acks = AckCounter::new(1, 1);
        let timeout = write.as_ref().map(PendingWrite::timeout).unwrap_or_default();
        let is_leased = write.as_ref().is_some_and(PendingWrite::is_leased);
        let both = PendingWrite::new(Arc::clone(&acks), timeout + self.context.options.op_timeout)
            .with_lease(is_leased);
        tasks::spawn("await messages", async move {
            tokio::join!(biased; delivery, acknowledgements(write.as_slice()));
            match write.map_or(Some(Verdict::Enough), |write| write.verdict()) {
                Some(Verdict::Enough) => acks.record_answer(ApplyOutcome::InSync),
                Some(Verdict::Short) => acks.give_up_one(),
                Some(Verdict::Deposed) | None => acks.disown(),
            }
        });
        Some(both)
    }

    /// Returns a future that waits for the undelivered messages of some slots, if there are any.
    /// The wait is limited, so that a slow subscriber's node cannot make a write fail.
    pub(crate) fn delivery(
        &self,
        is_included: impl Fn(Slot) -> bool,
    ) -> Option<BoxFuture<'static, ()>> {
        let state = lock(&self.outbox.state);
        let last = state
            .slots
            .iter()
            .filter(|(slot, _)| is_included(**slot))
            .map(|(_, last)| *last)
            .max()?;
        drop(state);
        let mut delivered = self.outbox.delivered.subscribe();
        let limit = self.context.options.op_timeout / 2;
        Some(Box::pin(async move {
            drop(within(limit, delivered.wait_for(|delivered| *delivered >= last)).await);
        }))
    }

    async fn empty_outbox(self: Arc<Self>) {
        loop {
            let (messages, held, _permit, commits) = {
                let state = &mut *lock(&self.outbox.state);
                state.is_sending = !state.unsent.is_empty();
                state.unsent_bytes = 0;
                (
                    mem::take(&mut state.unsent),
                    mem::take(&mut state.held),
                    state.permit.take(),
                    state.commits,
                )
            };
            if messages.is_empty() {
                return;
            }
            acknowledgements(&held).await;
            self.publish_all(&messages).await;
            lock(&self.outbox.state).slots.retain(|_, last| *last > commits);
            self.outbox.delivered.send_replace(commits);
        }
    }
}
