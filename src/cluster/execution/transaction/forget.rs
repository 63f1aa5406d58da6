//! Removes the commit records of finished transactions, usually without a message of their own.
//!
//! A *forget* travels with the thread's next commit whose home has the same primary and replicas,
//! so it shares both the call and the replication. A task sends those that find no such commit
//! within 100 ms, or when 64 wait, and an orderly stop waits for that. If one is lost, the home's
//! lease expires, and module `recovery` removes the record.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chickadee_base::types::{NodeId, Phase, Slot};
use chickadee_peer::wire::transaction::{SlotRequest, SlotResponse, TransactionId};
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{self, lock};

use super::Transactor;
use super::rounds::Envelope;
use crate::execution::executor::participant::PendingRound;
use crate::execution::locks::table::LEASE;
use crate::limits::{FINISHED_COMMITS_MAX, FORGET_DELAY};

const _: () = assert!(FORGET_DELAY.as_millis() * 4 < LEASE.as_millis());

/// A transaction whose primaries have all applied their intents.
pub(super) struct FinishedCommit {
    pub(super) id: TransactionId,
    pub(super) home: Slot,
    /// The primary of the home.
    pub(super) node: NodeId,
    /// The finish of this node's slots, if it was not awaited. Until it is acknowledged, a replica
    /// that takes over needs the record to apply its intent.
    pub(super) lingering: Option<PendingRound>,
}

/// The commits that one thread has yet to forget.
#[derive(Default)]
pub(crate) struct FinishedCommits {
    /// The oldest is first. Each has the value of `periods` at which it was added.
    waiting: Vec<(u64, FinishedCommit)>,
    /// The number of times that the task has waited for `FORGET_DELAY`.
    periods: u64,
    has_task: bool,
}

impl FinishedCommits {
    fn take_oldest(&mut self, count: usize) -> Vec<FinishedCommit> {
        self.waiting.drain(..count).map(|(_, commit)| commit).collect()
    }

    /// Returns the commits that have waited for a whole period, or `None` if the task has to end.
    fn end_period(&mut self) -> Option<Vec<FinishedCommit>> {
        let due = self.waiting.partition_point(|(period, _)| *period < self.periods);
        self.periods += 1;
        self.has_task = !self.waiting.is_empty();
        self.has_task.then(|| self.take_oldest(due))
    }
}

pub(super) fn are_done(responses: &[SlotResponse]) -> bool {
    responses.iter().all(|response| *response == SlotResponse::Done)
}

impl Transactor {
    /// Returns whether the last steps of a commit are worth delaying: later messages may follow.
    pub(super) fn expects_traffic(&self) -> bool {
        !self.executor.is_alone() && self.context.view.load().phase == Phase::Active
    }

    /// Has the home of a commit remove its record soon.
    pub(super) fn forget_later(self: &Arc<Self>, commit: FinishedCommit) {
        if !self.expects_traffic() {
            return self.forget_now(vec![commit]);
        }
        let mut finished = lock(&self.finished);
        let is_full = finished.waiting.len() >= FINISHED_COMMITS_MAX;
        let excess = is_full.then(|| finished.take_oldest(FINISHED_COMMITS_MAX / 2));
        let period = finished.periods;
        finished.waiting.push((period, commit));
        let has_task = std::mem::replace(&mut finished.has_task, true);
        drop(finished);
        if let Some(excess) = excess {
            self.forget_now(excess);
        }
        if !has_task {
            // Counted before the transaction ends, so that a stop cannot pass in between.
            self.transactions.running().fetch_add(1, Ordering::Release);
            tasks::spawn("forget", Arc::clone(self).forget_periodically());
        }
    }

    /// Ends one period after its last requests, so that these have left before a stop goes on.
    async fn forget_periodically(self: Arc<Self>) {
        loop {
            tokio::time::sleep(FORGET_DELAY).await;
            let due = lock(&self.finished).end_period();
            let Some(due) = due else { break };
            self.forget_now(due);
        }
        self.transactions.running().fetch_sub(1, Ordering::Relaxed);
    }

    /// Returns the requests that a commit at `home`, whose primary is `node`, has to take along.
    pub(super) fn take_forgets(self: &Arc<Self>, home: Slot, node: NodeId) -> Vec<Envelope> {
        let view = self.context.view.load();
        let shares_messages = |(_, it): &mut (u64, FinishedCommit)| {
            it.node == node
                && view.placement.replicas(it.home) == view.placement.replicas(home)
                && it.lingering.as_ref().is_none_or(PendingRound::is_decided)
        };
        let taken: Vec<_> = lock(&self.finished).waiting.extract_if(.., shares_messages).collect();
        taken.into_iter().filter_map(|(_, commit)| self.begin_forget(commit)).collect()
    }

    fn forget_now(self: &Arc<Self>, commits: Vec<FinishedCommit>) {
        let Some(id) = commits.first().map(|commit| commit.id) else { return };
        let envelopes = commits.into_iter().filter_map(|it| self.begin_forget(it)).collect();
        drop(self.send_round(id, envelopes, Duration::ZERO));
    }

    /// Returns a request that any round can carry, or else deals with the commit itself.
    fn begin_forget(self: &Arc<Self>, commit: FinishedCommit) -> Option<Envelope> {
        let FinishedCommit { id, home: slot, node, lingering } = commit;
        let forget = Envelope { slot, node, request: SlotRequest::Forget };
        if let Some(finish) = lingering {
            if !finish.is_decided() {
                tasks::spawn("forget", Arc::clone(self).forget_after(finish, id, forget));
                return None;
            }
            are_done(&self.executor.conclude_round(finish)).then_some(())?;
        }
        Some(Envelope { request: SlotRequest::ForgetEarlier(id), ..forget })
    }

    /// Sends `forget` once a slow finish is acknowledged. Keeps the home's lease meanwhile, because
    /// recovery would queue intent tables without the intents behind a message that may yet be
    /// lost.
    async fn forget_after(
        self: Arc<Self>,
        finish: PendingRound,
        id: TransactionId,
        forget: Envelope,
    ) {
        let mut confirmed = std::pin::pin!(self.executor.confirm_round(finish));
        let responses = loop {
            if let Some(responses) = within(LEASE / 4, &mut confirmed).await {
                break responses;
            }
            let renew = Envelope { request: SlotRequest::Renew, ..forget };
            drop(self.send_round(id, vec![renew], Duration::ZERO));
        };
        if are_done(&responses) {
            drop(self.send_round(id, vec![forget], Duration::ZERO));
        }
    }
}
