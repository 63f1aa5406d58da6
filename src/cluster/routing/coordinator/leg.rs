//! Sends one node its share of a wave, reads the answer, and repeats what a failure has lost.
//!
//! This node's own leg takes the same form, without a call.
//!
//! An operation whose answer is lost is sent again only if it has no receipt. It then names its
//! wave, for which the slot's next primary has reserved the keys. So no other client can tell that
//! it ran after the later commands.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{NodeId, Slot};
use chickadee_peer::wire::bundle::{parts, run_times, take_answers, take_part};
use chickadee_peer::wire::envelope::{RESPONSE, part_reply};
use chickadee_peer::wire::key_list;
use chickadee_peer::wire::leg::{Leg, LegKind, LegSummary, Refusal, ReservationId};
use chickadee_peer::wire::message::{BundleReceipts, PrimaryHint, Request, Response};
use chickadee_peer::wire::operation::{OperationOutcome, outcome_of};
use chickadee_peer::wire::raw::Raw;
use chickadee_peer::{Answer, Call};
use chickadee_system::runtime::buffer_pool::PooledBuffer;
use futures_util::future::join_all;
use smallvec::SmallVec;

use super::Coordinator;
use super::bundle::failure_of;
use super::retry::{AttemptResult, ProxiedCommand};
use crate::context::transfer_time;
use crate::execution::executor::bundle::BundleAnswer;
use crate::failover::roles::route::Target;
use crate::limits::REFERENCED_VALUE_MIN;
use crate::routing::call::batch::{Batch, Cut};
use crate::routing::call::bundle::{INITIAL_CAPACITY, RunTimeSink};
use crate::routing::call::connection::ConnectionState;
use crate::routing::call::identity::OpenCall;
use crate::routing::call::ordering::Route;

/// The slow log of a batch's connection.
pub(super) type SlowLog = Option<RunTimeSink>;
/// The indexes of operations in their batch, in ascending order.
pub(super) type Operations = SmallVec<[usize; 8]>;

/// A leg in flight.
pub(super) struct SentLeg {
    pub(super) node: NodeId,
    pub(super) operations: Operations,
    call: LegCall,
    /// The id under which the receiver stores receipts.
    identity: Option<OpenCall>,
    /// The number of first operations that have a receipt even if they change nothing.
    chained: usize,
}

enum LegCall {
    Own(Option<BundleAnswer>),
    /// A call, and the count of the node's answers when it was made.
    Remote(Call, u64),
    Answered(Answer),
}

/// What the answer to a leg says beside its replies.
#[derive(Default)]
pub(super) struct LegResult {
    /// The position of the first key that was not reserved, and the reason.
    pub(super) refusal: Option<(usize, Refusal)>,
    /// The positions of the operations without a reply.
    pub(super) failures: Vec<(usize, AttemptResult)>,
    pub(super) ages: SmallVec<[u32; 8]>,
}

impl SentLeg {
    /// Waits for the answer. Dropping the future loses nothing.
    pub(super) async fn answered(&mut self, coordinator: &Coordinator) {
        let answer = match &mut self.call {
            LegCall::Answered(_) => return,
            LegCall::Own(own) => {
                own.as_ref().expect("it is taken once").acknowledged().await;
                Ok(own.take().expect("it is taken once").conclude(&coordinator.executor))
            }
            LegCall::Remote(call, answers) => {
                let answer = call.await;
                coordinator.calls.note_call(self.node, *answers, &answer);
                answer
            }
        };
        self.call = LegCall::Answered(answer);
    }

    /// Returns whether the node has answered anything since the last call of this method.
    pub(super) fn take_sign_of_life(&mut self, coordinator: &Coordinator) -> bool {
        let LegCall::Remote(_, answers) = &mut self.call else { return true };
        let now = coordinator.links.answers_of(self.node);
        std::mem::replace(answers, now) != now
    }

    /// Returns the first operation that this node's own leg has refused, and the reason.
    pub(super) fn own_refusal(&self) -> Option<(usize, Cut)> {
        let LegCall::Own(Some(answer)) = &self.call else { return None };
        let (position, part) = answer.first_refusal()?;
        let response = part.strip_prefix(&[RESPONSE]).and_then(Response::decode);
        Some((self.operations[position], cut_for(&AttemptResult::without_reply(Ok(response)))))
    }
}

/// Returns the reason for a cut at an operation without a reply.
pub(super) const fn cut_for(failure: &AttemptResult) -> Cut {
    match failure {
        AttemptResult::Locked => Cut::Taken,
        AttemptResult::MemoryBusy => Cut::Memory,
        _ => Cut::Unavailable,
    }
}

impl Coordinator {
    /// Sends `leg` with these operations of a batch. The first `chained` get a receipt even if they
    /// change nothing, because they must not run again after a later command.
    pub(super) fn send_leg(
        &self,
        batch: &Batch,
        node: NodeId,
        operations: Operations,
        chained: usize,
        leg: Leg<'_>,
    ) -> SentLeg {
        let mut parts = PooledBuffer::with_capacity(INITIAL_CAPACITY);
        let mut has_long_part = false;
        for part in operations.iter().map(|operation| batch.part(*operation)) {
            has_long_part |= part.len() >= REFERENCED_VALUE_MIN;
            parts.extend_from_slice(part);
        }
        let mut leg = Leg { operations: Raw(&parts), ..leg };
        let needs_receipts = node != self.context.options.me
            && (chained > 0 || operations.iter().any(|operation| batch.is_write(*operation)));
        let mut identity = needs_receipts.then(|| self.calls.open_call(node)).flatten();
        leg.receipts = identity
            .as_ref()
            .map(|open| BundleReceipts { call: open.id, chained: (0..).take(chained).collect() });
        let retained = identity.as_mut().filter(|_| has_long_part);
        let call = self.start_call(node, leg, retained);
        SentLeg { node, operations, call, identity, chained }
    }

    /// Sends a leg without operations.
    pub(super) fn send_keys(&self, node: NodeId, leg: Leg<'_>) -> SentLeg {
        let call = self.start_call(node, leg, None);
        SentLeg { node, operations: Operations::new(), call, identity: None, chained: 0 }
    }

    /// Starts a leg, and keeps its long arguments for the call `retained`.
    fn start_call(&self, node: NodeId, leg: Leg<'_>, retained: Option<&mut OpenCall>) -> LegCall {
        if node == self.context.options.me {
            return LegCall::Own(Some(self.executor.run_leg(node, &leg)));
        }
        let request = Request::Leg(leg).encode();
        if let Some(open) = retained
            && let Some(Request::Leg(leg)) = Request::decode(&request)
        {
            let operations = key_list::operations(leg.operations.0).map_while(|it| it);
            self.calls.retain_arguments(open, &request, operations);
        }
        let answers = self.links.answers_of(node);
        LegCall::Remote(
            self.calls.call(node, &request, false, transfer_time(request.len())),
            answers,
        )
    }

    /// Releases the slots of a wave at their current primaries, without waiting.
    pub(super) fn release_slots(&self, id: ReservationId, slots: impl Iterator<Item = Slot>) {
        let view = self.context.view();
        let mut routed: Vec<_> =
            slots.filter_map(|slot| Some((self.answering_primary(&view, slot)?, slot))).collect();
        routed.sort_unstable();
        routed.dedup();
        for slots in routed.chunk_by(|one, next| one.0 == next.0) {
            let release = slots.iter().map(|(_, slot)| *slot).collect();
            self.send_keys(slots[0].0, Leg { release, ..Leg::empty(LegKind::Reserved, Some(id)) });
        }
    }

    /// Waits for a leg whose refusals are known already, and stores its replies.
    pub(super) async fn collect(&self, batch: &mut Batch, mut leg: SentLeg, slow_log: &SlowLog) {
        // Its refused operations may have run in another wave meanwhile.
        if let Some((refused, _)) = leg.own_refusal() {
            leg.operations.retain(|operation| *operation < refused);
        }
        leg.answered(self).await;
        self.read_leg(batch, &leg, slow_log);
    }

    /// Stores the replies of a leg in its batch. One that is not answered yet counts as lost.
    pub(super) fn read_leg(
        &self,
        batch: &mut Batch,
        leg: &SentLeg,
        slow_log: &SlowLog,
    ) -> LegResult {
        let mut result = LegResult::default();
        let silence = Err(chickadee_peer::CallError::TimedOut);
        let answer = if let LegCall::Answered(answer) = &leg.call { answer } else { &silence };
        let mut answers = answer.clone().ok().as_mut().and_then(take_answers).unwrap_or_default();
        for (position, &operation) in leg.operations.iter().enumerate() {
            let operation = &mut batch.operations[operation];
            match part_reply::<Bytes>(take_part(&mut answers).unwrap_or_default()) {
                Ok(reply) => operation.reply = Some(reply),
                Err(part) => {
                    let failure = failure_of(answer, &part);
                    if let AttemptResult::NotPrimary(hint) = failure {
                        self.note_other_primary(operation.slot, leg.node, hint);
                    }
                    result.failures.push((position, failure));
                }
            }
        }
        if leg.node != self.context.options.me {
            let served = leg.operations.len() - result.failures.len();
            self.context.metrics.cluster.proxied_ok.increment(served as u64);
        }
        let (times, summary) = parts(&answers).fold((&[][..], &[][..]), |(_, last), it| (last, it));
        if let Some(slow_log) = slow_log {
            for (position, took) in run_times(times).filter(|(_, took)| *took > Duration::ZERO) {
                let operation = leg.operations.get(position);
                operation.inspect(|it| slow_log(&batch.envelope(**it).slot_op.args, took));
            }
        }
        result.refusal = refusal_in(summary, &mut result.ages);
        result
    }

    /// Returns the first key that a leg without operations has not reserved, and the reason.
    pub(super) fn read_keys(leg: &SentLeg) -> Option<(usize, Refusal)> {
        let answer =
            if let LegCall::Answered(Ok(answer)) = &leg.call { Some(answer) } else { None };
        let answers = answer.cloned().as_mut().and_then(take_answers).unwrap_or_default();
        refusal_in(parts(&answers).last().unwrap_or_default(), &mut SmallVec::new())
    }

    /// Updates the routing hint of a slot that `node` has refused.
    pub(super) fn note_other_primary(&self, slot: Slot, node: NodeId, hint: Option<PrimaryHint>) {
        match hint.filter(|hint| hint.node != node) {
            Some(hint) => self.roles.hints().set(slot, hint.node, hint.term),
            None if node == self.context.options.me => {}
            None => self.roles.hints().clear_if(slot, node),
        }
    }

    /// Repeats the operations of a leg that have no reply, under the reservations of their wave.
    /// With `may_cut`, it leaves out those that follow the last one that may have run, and returns
    /// the first of them.
    #[cold]
    pub(super) async fn repeat_failures(
        self: &Arc<Self>,
        batch: &mut Batch,
        leg: SentLeg,
        failures: Vec<(usize, AttemptResult)>,
        id: Option<ReservationId>,
        may_cut: bool,
    ) -> Option<usize> {
        // This order is never throttled, because the wave holds keys.
        let order = Arc::<ConnectionState>::default();
        let identity = leg.identity.map(Arc::new);
        let mut commands: Vec<(usize, ProxiedCommand, AttemptResult)> = Vec::new();
        for (position, failure) in failures {
            let operation = leg.operations[position];
            let mut envelope = batch.envelope(operation);
            envelope.context.reservation = id;
            let is_write = envelope.spec.is_write();
            let route = Some(Route { node: leg.node, term: 1 });
            let turn = |_| order.join_as(envelope.slot_op.slot, route, is_write);
            let mut command = self.proxied_command(&envelope, turn);
            if is_write || position < leg.chained {
                command.identity = identity.clone().zip(u16::try_from(position).ok());
            }
            commands.push((operation, command, failure));
        }
        let mut cut = None;
        if may_cut {
            let fates =
                commands.iter_mut().map(|(_, command, failure)| command.may_have_run(failure));
            let count = join_all(fates).await.iter().rposition(|it| *it).map_or(0, |last| last + 1);
            cut = commands.get(count).map(|(operation, ..)| *operation);
            commands.truncate(count);
        }
        let target = Target { node: Some(leg.node), ..Target::default() };
        let retries = commands.into_iter().map(|(operation, command, failure)| async move {
            (operation, command.retry(Some((target, failure))).await.bytes)
        });
        for (operation, reply) in join_all(retries).await {
            let operation = &mut batch.operations[operation];
            if outcome_of(&reply) != OperationOutcome::Answered {
                batch.timed_out.get_or_insert_default().insert(operation.slot);
            }
            operation.reply = Some(reply);
        }
        cut
    }
}

/// Decodes the summary of a leg. Without one, no key counts as reserved.
fn refusal_in(summary: &[u8], ages: &mut SmallVec<[u32; 8]>) -> Option<(usize, Refusal)> {
    let Some(summary) = LegSummary::decode(summary) else {
        return Some((0, Refusal::NotPrimary(None)));
    };
    ages.extend(summary.ages());
    summary.refusal.map(|(position, refusal)| (position as usize, refusal))
}
