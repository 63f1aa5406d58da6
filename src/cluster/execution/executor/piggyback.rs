//! Sends a coordinator the records of its own writes, together with the answers.
//!
//! The records pass through the replication queues as always, which keeps each slot's order. Only
//! the first message of the queues that a turn has opened takes this way.
//!
//! This applies if the coordinator is the only replica of a request's writes. That holds for
//! commands, scripts, `MULTI` and the steps of a commit over several slots. The exceptions are long
//! scripts, requests that wait for key locks or for subscribers on other nodes, and messages above
//! 32 KiB.
//!
//! The coordinator accepts the answers only if it can apply all records: the call must be within
//! its deadline, the copy in sync under the same term, and each record its slot's next write.

use std::sync::Arc;
use std::task::Waker;

use chickadee_base::limits::LANE_PAYLOAD_MAX;
use chickadee_base::types::NodeId;
use chickadee_peer::ServerAnswer;
use chickadee_peer::piggyback::Piggyback;
use smallvec::SmallVec;

use super::SlotExecutor;
use super::pending_answer::PendingAnswer;
use crate::peers::link::Message;
use crate::peers::link::handle::LinkHandle;
use crate::peers::link::quorum::{AckCounter, PendingWrite};

type Messages = SmallVec<[(LinkHandle, Message); 1]>;

/// The requests with writes that one coordinator has sent in the current turn.
pub(crate) struct Turn {
    executor: Arc<SlotExecutor>,
    coordinator: NodeId,
    has_begun: bool,
    kept: Vec<(u64, PendingAnswer)>,
}

impl Turn {
    pub(crate) fn new(executor: &Arc<SlotExecutor>, coordinator: NodeId) -> Self {
        Self { executor: Arc::clone(executor), coordinator, has_begun: false, kept: Vec::new() }
    }

    /// Holds the records for the coordinator until the turn ends. Call this before each request
    /// that may write.
    pub(crate) fn expect_writes(&mut self) {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.executor.replicator.hold_queues(self.coordinator);
        }
    }

    /// Keeps an answer that may travel with held records, and returns any other.
    #[inline]
    pub(crate) fn keep(&mut self, id: u64, answer: PendingAnswer) -> Option<ServerAnswer> {
        if !self.has_begun || self.kept.is_empty() && !self.executor.replicator.holds_queues() {
            return Some(answer.into_answer(&self.executor));
        }
        self.kept.push((id, answer));
        None
    }

    /// See [`chickadee_peer::piggyback::LaneSession::end_turn`].
    pub(crate) fn end(
        &mut self,
        answers: &mut Vec<(u64, ServerAnswer)>,
    ) -> Option<Box<dyn Piggyback>> {
        if !std::mem::take(&mut self.has_begun) {
            return None;
        }
        let executor = &self.executor;
        let mut messages = Messages::new();
        let mut carried: SmallVec<[*const AckCounter; 8]> =
            SmallVec::with_capacity(self.kept.len());
        for (link, queue) in executor.replicator.release_queues(self.coordinator) {
            let Some(message) = link.take(queue) else { continue };
            if message.batch.request.len() <= LANE_PAYLOAD_MAX {
                link.each_counter(&message, |acks| carried.push(Arc::as_ptr(acks)));
                messages.push((link, message));
            } else {
                executor.replicator.resume(link, message);
            }
        }
        carried.sort_unstable();
        let is_carried = |write: &PendingWrite| {
            write.awaiting_last_copy().is_some_and(|acks| carried.binary_search(&acks).is_ok())
        };
        let others = self.kept.extract_if(.., |(_, answer)| {
            messages.is_empty()
                || !answer.awaited().iter().all(is_carried)
                || answer.provisional(executor).is_none_or(|it| it.len() > LANE_PAYLOAD_MAX)
        });
        answers.extend(others.map(|(id, answer)| (id, answer.into_answer(executor))));

        let writes: usize = self.kept.iter().map(|(_, answer)| answer.awaited().len()).sum();
        let Some(&(id, _)) = self.kept.first() else {
            for (link, message) in messages {
                executor.replicator.resume(link, message);
            }
            return None;
        };
        Some(Box::new(TurnPiggyback {
            executor: Arc::clone(executor),
            id,
            messages,
            answers: std::mem::take(&mut self.kept),
            is_awaited: carried.len() > writes,
        }))
    }
}

struct TurnPiggyback {
    executor: Arc<SlotExecutor>,
    id: u64,
    messages: Messages,
    answers: Vec<(u64, PendingAnswer)>,
    /// Whether the messages include writes whose replies are not among `answers`.
    is_awaited: bool,
}

impl Piggyback for TurnPiggyback {
    fn id(&self) -> u64 {
        self.id
    }

    fn records(&self, put: &mut dyn FnMut(&[u8])) {
        for (link, message) in &self.messages {
            let short = self.executor.replication.shorten(link, message);
            put(short.as_ref().map_or(&message.batch.request, |it| &it.bytes));
        }
    }

    fn answers(&mut self, put: &mut dyn FnMut(u64, &[u8])) {
        for (id, answer) in &mut self.answers {
            put(*id, answer.provisional(&self.executor).expect("no other answer is piggybacked"));
        }
    }

    fn wake_when_awaited(&self, waker: &Waker) {
        if self.is_awaited {
            return waker.wake_by_ref();
        }
        for (link, message) in &self.messages {
            link.wake_when_awaited(message, waker);
        }
    }

    fn confirm(self: Box<Self>) {
        self.executor.context.metrics.cluster.piggybacks_confirmed.increment(1);
        for (link, message) in self.messages {
            self.executor.replicator.confirm(link, &message);
        }
    }

    fn fall_back(self: Box<Self>) -> Vec<(u64, ServerAnswer)> {
        let Self { executor, messages, answers, .. } = *self;
        executor.context.metrics.cluster.piggybacks_resent.increment(1);
        for (link, message) in messages {
            executor.replicator.resume(link, message);
        }
        answers.into_iter().map(|(id, answer)| (id, answer.into_answer(&executor))).collect()
    }
}
