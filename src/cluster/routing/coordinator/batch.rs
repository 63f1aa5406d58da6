//! Runs the batch of a connection, wave by wave.
//!
//! > Commands are atomic, and take effect in their connection's order.
//!
//! `call::wave` plans each wave, and `wave` runs it. A wave never waits for a lock. It is *cut*
//! before the first command that a primary refuses, and that command then waits alone, holding
//! nothing. So there is no deadlock. A cut halves the connection's next wave, and a complete one
//! doubles it.
//!
//! A command over several slots that is refused twice runs as a transaction, which waits for its
//! locks in order.
//!
//! # Decision: a wave is cut, and never waits
//!
//! The price: each change between contended keys of different nodes costs several round trips.
//!
//! *Rejected:* waiting for locks, with which one hot key serializes the cluster. Timestamps, which
//! need bounded clock skew, or a central counter and a third round. Running at once and holding the
//! keys until a release, with which crossing pipelines deadlock after both have written.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::errors;
use chickadee_base::types::{NodeId, Slot};
use chickadee_peer::wire::operation::{OperationOutcome, outcome_of};
use chickadee_system::runtime::tasks::{self, lock};
use futures_util::FutureExt;
use smallvec::SmallVec;
use tokio::sync::oneshot;

use super::Coordinator;
use super::leg::SlowLog;
use crate::execution::transaction::group_commit::STALLED;
use crate::limits::{FAN_OUT_STEP, WAVE_BYTES_MAX};
use crate::routing::call::batch::{Batch, Cut};
use crate::routing::call::bundle::{
    BatchState, BundleList, BundlePosition, BundleReply, Bundles, ReplySink, RunTimeSink,
};
use crate::routing::call::wave::{PlannedCommand, Wave, WaveKind, plan_wave};
use crate::routing::call::{CommandCall, error_reply};
use crate::view::View;

/// The waves that a command over several slots tries before it runs as a transaction.
const SPLIT_ATTEMPTS: u32 = 2;
/// The slots from which it waits for its reservations instead. A transaction replicates an intent
/// in each slot, and holds its keys for much longer.
const WIDE_SLOTS_MIN: usize = 512;
/// The same as `SPLIT_ATTEMPTS` while blocked clients have their turns, which a transaction would
/// not wait for.
const TURN_ATTEMPTS: u32 = 100;
/// The pause before each of those.
const TURN_PAUSE: Duration = Duration::from_millis(1);
/// The bytes of replies after which the connection gets the chance to stop the next wave.
const REPLY_BYTES_PER_POLL: usize = 64 * 1024;
/// The error for a command that does not wait, because an earlier one has waited in vain.
const TIMED_OUT: &str = "the slot is unavailable, and an earlier command has timed out";

/// A wave, with the primary of each of its operations.
pub(super) struct PlannedWave {
    pub(super) wave: Wave,
    pub(super) nodes: SmallVec<[NodeId; 16]>,
}

impl Coordinator {
    /// Appends a command to the batch of its connection.
    #[inline]
    pub(super) fn add_to_batch(
        &self,
        call: &CommandCall<'_>,
        bundles: &Bundles,
        push: impl FnOnce(&mut Batch),
    ) -> BundlePosition {
        let BundleList { batch, next, .. } = &mut *lock(&bundles.0);
        let state = batch.get_or_insert_with(|| {
            let number = std::mem::replace(next, next.wrapping_add(1));
            let batch = Some(Box::new(Batch::new(call.connection, self.roles.stalls())));
            BatchState { number, answered: 0, batch, wave: None }
        });
        let batch = state.batch.as_mut().expect("BUG: a command follows a batch that has started");
        push(batch);
        call.connection.set_batch_weight(batch.weight());
        BundlePosition { bundle: state.number, index: batch.commands.len() - 1 }
    }

    /// Runs a connection's batch, and passes on the replies of each wave.
    pub(super) fn poll_batch(
        self: &Arc<Self>,
        state: &mut BatchState,
        context: &mut Context<'_>,
        slow_log: Option<&RunTimeSink>,
        sink: ReplySink<'_>,
    ) -> Poll<()> {
        let mut bytes = 0;
        loop {
            let wave = state.wave.get_or_insert_with(|| {
                let batch = state.batch.take().expect("a batch is idle or has a wave");
                Box::pin(Arc::clone(self).advance(batch, slow_log.cloned()))
            });
            let mut batch = ready!(wave.poll_unpin(context));
            state.wave = None;
            for index in std::mem::replace(&mut state.answered, batch.next)..batch.next {
                let reply = batch.take_reply(index);
                bytes += reply.len();
                sink(BundlePosition { bundle: state.number, index }, BundleReply::Reply(reply));
            }
            if batch.is_finished() {
                batch.connection.set_batch_weight(0);
                return Poll::Ready(());
            }
            state.batch = Some(batch);
            if bytes > REPLY_BYTES_PER_POLL {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
        }
    }

    /// Runs a batch of one command over several slots, unless that has to run as a transaction.
    pub(super) async fn try_waves(self: &Arc<Self>, mut batch: Box<Batch>) -> Box<Batch> {
        while !batch.is_finished() && !must_run_alone(&batch) {
            batch = Arc::clone(self).advance(batch, None).await;
        }
        batch
    }

    /// Runs the next wave, or the command before which the last one was cut.
    pub(super) async fn advance(
        self: Arc<Self>,
        mut batch: Box<Batch>,
        slow_log: SlowLog,
    ) -> Box<Batch> {
        batch.connection.wait_while_throttled().await;
        if self.roles.may_have_stalled() || self.roles.stalls() != batch.stalls {
            while !batch.is_finished() && self.transactor.has_stalled_since(batch.stalls) {
                let error = error_reply(batch.proto(batch.next), &errors::try_again(STALLED));
                batch.finish_next(error);
            }
            if batch.is_finished() {
                return batch;
            }
        }
        if must_run_alone(&batch) {
            Box::pin(self.run_alone(&mut batch, slow_log)).await;
            return batch;
        }
        if matches!(batch.cut, Some((Cut::Turn, _))) {
            Box::pin(tokio::time::sleep(TURN_PAUSE)).await;
        }
        let mut planned = self.plan(&batch);
        let mut own = None;
        if let Some(leg) =
            planned.take_if(|it| it.wave.kind == WaveKind::Leg(self.context.options.me))
        {
            // The next wave does not wait for the acknowledgements of this one.
            own = Some(self.run_own_leg(&mut batch, &leg));
            planned =
                (batch.cut.is_none() && !batch.is_finished()).then(|| self.plan(&batch)).flatten();
        } else if planned.is_none() {
            batch.advance(batch.next, Some(Cut::Unavailable));
        }
        if let Some(planned) = planned {
            batch = self.run_wave(batch, planned, &slow_log).await;
        }
        if let Some(own) = own {
            self.collect(&mut batch, own, &slow_log).await;
        }
        batch
    }

    async fn run_wave(
        self: &Arc<Self>,
        mut batch: Box<Batch>,
        planned: PlannedWave,
        slow_log: &SlowLog,
    ) -> Box<Batch> {
        let end = batch.next + planned.wave.len;
        match planned.wave.kind {
            WaveKind::Leg(node) => Box::pin(self.run_leg(&mut batch, node, end, slow_log)).await,
            WaveKind::Reads => self.run_reads(&mut batch, &planned, slow_log).await,
            WaveKind::Reserved { pivot } => {
                // A task of its own, so that the wave ends even if its client is slow or has gone.
                let (result, ended) = oneshot::channel();
                let coordinator = Arc::clone(self);
                let slow_log = slow_log.clone();
                tasks::spawn("wave", async move {
                    coordinator.run_reserved(&mut batch, &planned, pivot, &slow_log).await;
                    drop(result.send(batch));
                });
                let Ok(ended) = ended.await else {
                    // The runtime is shutting down.
                    return std::future::pending().await;
                };
                batch = ended;
            }
        }
        if !matches!(batch.cut, Some((Cut::Young, _))) {
            batch.connection.adapt_wave_len(batch.next < end);
        }
        batch
    }

    /// Plans the next wave. Returns `None` if its first command has no primary that answers.
    pub(super) fn plan(&self, batch: &Batch) -> Option<PlannedWave> {
        let view = self.context.view.load();
        let is_young = matches!(batch.cut, Some((Cut::Young, _)));
        let len = if batch.cut.is_some() && !is_young { 1 } else { batch.connection.wave_len() };
        let first = batch.commands[batch.next].operations.start;
        let mut nodes = SmallVec::<[NodeId; 16]>::new();
        let mut bytes = 0;
        let mut count = 0;
        'commands: for command in batch.commands[batch.next..].iter().take(len) {
            for operation in command.operations.clone() {
                let slot = batch.operations[operation].slot;
                let Some(node) = self.answering_primary(&view, slot) else { break 'commands };
                nodes.push(node);
                bytes += batch.part(operation).len();
            }
            count += 1;
            if bytes >= WAVE_BYTES_MAX || nodes.len() >= FAN_OUT_STEP {
                break;
            }
        }
        let mut now = None;
        let planned = batch.commands[batch.next..][..count].iter().map(|command| {
            let operations = &command.operations;
            let is_write = command.spec.is_write();
            let is_contended = is_write && operations.len() == 1 && {
                let now = *now.get_or_insert_with(|| self.context.wall());
                self.transactions.reserved.is_busy(batch.operations[operations.start].slot, now)
            };
            let nodes = &nodes[operations.start - first..operations.end - first];
            PlannedCommand { nodes, is_write, is_contended }
        });
        let planned: SmallVec<[_; 16]> = planned.collect();
        let wave = (count > 0).then(|| plan_wave(&planned, view.me, is_young))?;
        drop(planned);
        Some(PlannedWave { wave, nodes })
    }

    /// Returns the last known primary of a slot, unless it is unresponsive.
    #[inline]
    pub(super) fn answering_primary(&self, view: &View, slot: Slot) -> Option<NodeId> {
        if self.roles.hints().is_own(slot) {
            return Some(view.me);
        }
        let target = Some(self.roles.route_in(view, slot)).filter(|it| it.term != 0);
        let target = target.unwrap_or_else(|| self.roles.route_to_primary(view, slot));
        target.node.filter(|_| !target.failover)
    }

    /// Runs the next command by itself, and waits for whatever it needs.
    pub(super) async fn run_alone(self: &Arc<Self>, batch: &mut Batch, slow_log: SlowLog) {
        let operations = batch.commands[batch.next].operations.clone();
        let cut = batch.cut.map(|(cut, _)| cut);
        let mut slots = batch.operations[operations.clone()].iter().map(|it| it.slot);
        // Each command of a long pipeline would otherwise wait for a timeout of its own.
        if let Some(timed_out) = &batch.timed_out
            && (matches!(cut, Some(Cut::Unavailable | Cut::Memory))
                || slots.any(|slot| timed_out.contains(slot)))
        {
            self.context.metrics.cluster.proxied_failed.increment(1);
            let error = error_reply(batch.proto(batch.next), &errors::try_again(TIMED_OUT));
            return batch.finish_next(error);
        }
        let reply: Bytes = match batch.next_program() {
            Some(program) if cut == Some(Cut::Memory) || operations.len() >= WIDE_SLOTS_MIN => {
                self.run_wide(program, &batch.connection).await
            }
            Some(program) => {
                let is_read = !program.command.spec.is_write();
                let reply = self.transactor.run_transaction(program, &batch.connection).await.bytes;
                // A transaction has lower limits for the values that it reads.
                let is_too_large = is_read && reply.starts_with(b"-ERR");
                match is_too_large.then(|| batch.next_program()).flatten() {
                    Some(program) => self.run_wide(program, &batch.connection).await,
                    None => reply,
                }
            }
            None => {
                let envelope = batch.envelope(operations.start);
                let turn = |_| batch.connection.join(envelope.slot_op.slot, None);
                let retry = self.proxied_command(&envelope, turn).retry(None).map(Bytes::from);
                let slow_log = slow_log.as_ref().filter(|_| cut != Some(Cut::Taken));
                self.timed(Box::pin(retry), &envelope, slow_log).await
            }
        };
        if outcome_of(&reply) != OperationOutcome::Answered {
            let timed_out = batch.timed_out.get_or_insert_default();
            for operation in &batch.operations[operations] {
                timed_out.insert(operation.slot);
            }
        }
        batch.finish_next(reply);
    }
}

/// Returns whether the next command has been refused too often to try another wave.
fn must_run_alone(batch: &Batch) -> bool {
    let is_split = batch.commands[batch.next].operations.len() > 1;
    match batch.cut {
        None | Some((Cut::Young, _)) => false,
        Some((Cut::Taken, count)) if is_split => count >= SPLIT_ATTEMPTS,
        Some((Cut::Turn, count)) if is_split => count >= TURN_ATTEMPTS,
        Some(_) => true,
    }
}
