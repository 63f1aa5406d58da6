//! Starts transactions: alone, or in a group commit of this node or of their leader.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::resp::errors;
use chickadee_base::types::Slot;
use chickadee_peer::wire::operation::OperationReply;
use chickadee_peer::wire::transaction::LockMode;
use chickadee_system::metrics::GaugeGuard;
use chickadee_system::runtime::tasks::lock;

use super::commit::UNANSWERED;
use super::group_commit::{STALLED, keys_of};
use super::queue::{GroupOutcome, QueueId, Submission};
use super::{Transactions, Transactor};
use crate::execution::program::group_commit::fits_group_commit;
use crate::execution::program::scripts::{CounterGuard, NODE_STOPPING};
use crate::execution::program::steps::{WantedKeys, declared_keys};
use crate::routing::call::connection::ConnectionState;
use crate::routing::call::program::{Program, errors_for};

/// Marks the head of a queue as running.
struct HeadGuard<'t>(&'t Transactions, QueueId);

impl Drop for HeadGuard<'_> {
    fn drop(&mut self) {
        lock(&self.0.queues).end_head(self.1);
    }
}

impl Transactor {
    /// Runs a program over any keys as a transaction, and returns its reply.
    pub(crate) async fn run_transaction(
        self: &Arc<Self>,
        program: Program,
        connection: &ConnectionState,
    ) -> OperationReply {
        let program = Arc::new(program);
        let began = self.context.clock.now();
        let mut head = None;
        let mut reply = None;
        let mut waited = Duration::ZERO;
        let declared = program.with_step(|step| {
            let may_queue = fits_group_commit(step) && !self.programs.wide_readers.contains(step);
            may_queue.then(|| declared_keys(step))
        });
        if let Some((keys, LockMode::Exclusive)) = declared {
            let anchor = lock(&self.transactions.anchors).route(&keys, began);
            if anchor.is_none() {
                let queue = lock(&self.transactions.queues).begin_head(&keys);
                head = queue.map(|queue| HeadGuard(&self.transactions, queue));
            }
            if head.is_none() {
                let _waits = GaugeGuard::new(&self.context.metrics.transactions.waiting);
                reply = self.submit(vec![Arc::clone(&program)], keys, anchor).await.pop();
                waited = self.context.clock.now().saturating_since(began);
            }
        }
        let (reply, for_locks) = match reply {
            Some(reply) => (reply, Duration::ZERO),
            None => self.run_alone(&program, began + self.transactions.transaction_timeout()).await,
        };
        drop(head);
        program
            .with_step(|step| connection.note_lock_wait(waited + for_locks, step.spec, step.args));
        reply
    }

    /// Runs up to `GROUP_PROGRAMS_MAX` programs in their order, as part of one group commit.
    /// Returns the replies of the first ones. The others have not run.
    pub(crate) async fn run_together(
        self: &Arc<Self>,
        programs: Vec<Arc<Program>>,
    ) -> Vec<OperationReply> {
        let keys = keys_of(&programs);
        let anchor = lock(&self.transactions.anchors).route(&keys, self.context.clock.now());
        self.submit(programs, keys, anchor).await
    }

    async fn submit(
        self: &Arc<Self>,
        programs: Vec<Arc<Program>>,
        keys: WantedKeys,
        anchor: Option<Slot>,
    ) -> Vec<OperationReply> {
        let _running = CounterGuard::on(self.transactions.running());
        let stalls = self.roles.stalls();
        let (submission, ended) = Submission::new(programs.clone(), keys, stalls);
        match anchor {
            Some(anchor) => self.forward(anchor, submission),
            None => self.enqueue(submission),
        }
        let Ok(GroupOutcome { replies, is_unknown }) = ended.await else {
            return errors_for(&programs, &errors::outcome_unknown(NODE_STOPPING));
        };
        let count = replies.len();
        if count == 0 && self.has_stalled_since(stalls) {
            return errors_for(&programs, &errors::try_again(STALLED));
        }
        if is_unknown {
            return errors_for(&programs[..count], &self.report_unknown(count as u64, UNANSWERED));
        }
        self.context.metrics.transactions.committed.increment(count as u64);
        self.context.metrics.transactions.grouped.increment(count as u64);
        replies
    }
}
