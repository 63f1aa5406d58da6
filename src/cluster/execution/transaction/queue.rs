//! The queues in which this node's transactions wait to commit as a group. Does no I/O.
//!
//! A queue *claims* the declared keys of its transactions. A new transaction joins the queue that
//! claims one of its keys, or else opens one. Claims only decide what commits together: the key
//! locks provide the isolation.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use chickadee_base::types::Key;
use chickadee_peer::wire::operation::OperationReply;
use tokio::sync::{Notify, oneshot};

use super::consent::Proposal;
use crate::execution::program::steps::WantedKeys;
use crate::routing::call::program::Program;
use crate::routing::transient_memory::MemoryPermit;

/// Consecutive programs of one client.
pub(super) struct Submission {
    pub(super) programs: Vec<Arc<Program>>,
    pub(super) keys: WantedKeys,
    /// The number of this node's stalls before the submission.
    pub(super) stalls: u64,
    outcome: oneshot::Sender<GroupOutcome>,
    pub(super) guest: Option<Guest>,
}

/// The result of a submission.
#[derive(Default)]
pub(super) struct GroupOutcome {
    /// The replies of the first programs. The others have not run.
    pub(super) replies: Vec<OperationReply>,
    /// Whether it is unknown if those programs have committed.
    pub(super) is_unknown: bool,
}

/// The state of a submission that another node has forwarded.
pub(super) struct Guest {
    /// `None` once an attempt has tried to commit the programs. No other attempt may do so.
    pub(super) proposal: Option<oneshot::Sender<Proposal>>,
    pub(super) _room: MemoryPermit,
}

/// The identity of a queue.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueueId(u64);

/// All queues of a node. A queue exists while it has a head or a task.
#[derive(Default)]
pub(super) struct GroupQueues {
    claims: BTreeMap<Key, QueueId>,
    queues: BTreeMap<QueueId, Queue>,
    last: QueueId,
}

#[derive(Default)]
struct Queue {
    claims: Vec<Key>,
    waiting: VecDeque<Submission>,
    /// Whether the *head* is running: the transaction that opened the queue, and runs alone.
    has_head: bool,
    /// Wakes the task that commits the waiting transactions.
    task: Option<Arc<Notify>>,
}

impl Submission {
    /// Returns a submission of this node, and the receiver of its outcome.
    pub(super) fn new(
        programs: Vec<Arc<Program>>,
        keys: WantedKeys,
        stalls: u64,
    ) -> (Self, oneshot::Receiver<GroupOutcome>) {
        let (outcome, receiver) = oneshot::channel();
        (Self { programs, keys, stalls, outcome, guest: None }, receiver)
    }

    pub(super) fn answer(self, outcome: GroupOutcome) {
        let _the_client_may_be_gone = self.outcome.send(outcome);
    }

    /// Returns whether the programs can no longer commit, or nobody waits for them.
    pub(super) fn is_abandoned(&self) -> bool {
        self.outcome.is_closed() || self.guest.as_ref().is_some_and(|it| it.proposal.is_none())
    }
}

/// Removes the programs of a group that `is_unfit` selects, given their positions, and the later
/// ones of their clients. Returns whether there were any.
pub(super) fn eject(
    members: &mut [Submission],
    mut is_unfit: impl FnMut(usize, &Program) -> bool,
) -> bool {
    let mut start = 0;
    let mut has_ejected = false;
    for Submission { programs, .. } in members {
        let first = programs.iter().zip(start..).position(|(it, position)| is_unfit(position, it));
        start += programs.len();
        programs.truncate(first.unwrap_or(usize::MAX));
        has_ejected |= first.is_some();
    }
    has_ejected
}

impl GroupQueues {
    /// Opens a queue for a transaction that runs alone, unless one of its keys is claimed.
    pub(super) fn begin_head(&mut self, keys: &WantedKeys) -> Option<QueueId> {
        if keys.keys().any(|key| self.claims.contains_key(key)) {
            return None;
        }
        let id = self.next_id();
        self.claim(id, keys).has_head = true;
        Some(id)
    }

    pub(super) fn end_head(&mut self, id: QueueId) {
        match self.queues.get_mut(&id) {
            Some(Queue { task: Some(task), has_head, .. }) => {
                *has_head = false;
                task.notify_one();
            }
            _ => drop(self.remove(id)),
        }
    }

    /// Adds a submission. Returns its queue if the caller has to start a task for that.
    pub(super) fn submit(&mut self, submission: Submission) -> Option<(QueueId, Arc<Notify>)> {
        let claimed = submission.keys.keys().filter_map(|key| self.claims.get(key)).min().copied();
        let id = claimed.unwrap_or_else(|| self.next_id());
        let queue = self.claim(id, &submission.keys);
        queue.waiting.push_back(submission);
        if let Some(task) = &queue.task {
            task.notify_one();
            return None;
        }
        Some((id, Arc::clone(queue.task.insert(Arc::default()))))
    }

    /// Returns whether submissions wait, and the head has ended.
    pub(super) fn is_ready(&self, id: QueueId) -> bool {
        self.queues.get(&id).is_some_and(|queue| !queue.has_head && !queue.waiting.is_empty())
    }

    /// Returns the number of waiting submissions.
    pub(super) fn waiting(&self, id: QueueId) -> usize {
        self.queues.get(&id).map_or(0, |queue| queue.waiting.len())
    }

    /// Releases the claims of finished transactions. Returns `false`, and closes the queue, if no
    /// others wait.
    pub(super) fn begin_group(&mut self, id: QueueId) -> bool {
        let Some(Queue { waiting, task, .. }) = self.remove(id) else { return false };
        for submission in waiting {
            self.claim(id, &submission.keys).waiting.push_back(submission);
        }
        self.queues.get_mut(&id).map(|queue| queue.task = task).is_some()
    }

    /// Removes the first submission, if it has at most `capacity` programs.
    pub(super) fn pop(&mut self, id: QueueId, capacity: usize) -> Option<Submission> {
        self.queues.get_mut(&id)?.waiting.pop_front_if(|first| first.programs.len() <= capacity)
    }

    /// Returns submissions that have not run to the front of their queue.
    pub(super) fn put_back(&mut self, id: QueueId, submissions: Vec<Submission>) {
        let waiting = &mut self.queues.entry(id).or_default().waiting;
        submissions.into_iter().rev().for_each(|submission| waiting.push_front(submission));
    }

    const fn next_id(&mut self) -> QueueId {
        self.last.0 += 1;
        self.last
    }

    fn claim(&mut self, id: QueueId, keys: &WantedKeys) -> &mut Queue {
        let queue = self.queues.entry(id).or_default();
        for key in keys.keys() {
            self.claims.entry(key.clone()).or_insert_with(|| {
                queue.claims.push(key.clone());
                id
            });
        }
        queue
    }

    fn remove(&mut self, id: QueueId) -> Option<Queue> {
        let queue = self.queues.remove(&id)?;
        for key in &queue.claims {
            self.claims.remove(key);
        }
        Some(queue)
    }
}
