//! Bundles the commands of one connection that go to the same node into one call.
//!
//! When a connection has read several commands at once, it starts all of them before it waits for
//! any. The commands for other nodes are collected here. They are sent when the connection waits,
//! or before a request that must not overtake them. The connection polls the calls itself, and
//! each reply fills its numbered place.
//!
//! A command that was not executed is retried outside any bundle, as if it had been sent alone.

use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use chickadee_base::limits::{LANE_PAYLOAD_MAX, READ_AHEAD_MAX};
use chickadee_base::resp::Proto;
use chickadee_peer::Answer;
use chickadee_peer::wire::bundle::{parts, put, run_times, take_answers, take_part};
use chickadee_peer::wire::envelope::{Envelope, RESPONSE, part_reply, put_part};
use chickadee_peer::wire::key_list;
use chickadee_peer::wire::message::{BundleReceipts, HEAD_MAX, Request, Response, SlotOperation};
use chickadee_peer::wire::operation::{OperationContext, ReplyForm};
use chickadee_system::runtime::tasks::{BoxFuture, lock};
use futures_util::FutureExt;

use super::Coordinator;
use super::retry::AttemptResult;
use crate::failover::roles::route::Target;
use crate::limits::{BUNDLE_MAX, BUNDLE_PART_MAX, REFERENCED_VALUE_MIN};
use crate::routing::call::CommandCall;
use crate::routing::call::bundle::{
    Bundle, BundleCall, BundleList, BundlePosition, BundleReply, BundledCommand, Bundles,
    OVERHEAD_MAX, ReplySink, RunTimeSink, may_be_bundled,
};
use crate::routing::call::ordering::{CommandOutcome, Route};
use crate::routing::call::outcome::not_sent;

/// The most bytes that a request for receipts adds: two for each operation of at least twelve.
const RECEIPTS_MAX: usize = BUNDLE_MAX / 6;

// A bundle must fit the ordered lane. Otherwise it would be sent separately, and later commands
// could overtake it.
const _: () = assert!(BUNDLE_MAX + OVERHEAD_MAX + RECEIPTS_MAX <= LANE_PAYLOAD_MAX);
const _: () = assert!(BUNDLE_PART_MAX + OVERHEAD_MAX <= LANE_PAYLOAD_MAX);

impl Coordinator {
    /// Adds an operation to the bundle for its primary. Returns `None` if it must be sent alone.
    #[inline]
    pub(super) fn add_to_bundle(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        slot_op: &SlotOperation<'_>,
        route: Option<Route>,
    ) -> Option<BundlePosition> {
        let bundles = call.bundles?;
        let route = route?;
        let length = slot_op.part_len();
        if !may_be_bundled(call.spec) || length > BUNDLE_PART_MAX {
            return None;
        }
        let turn = call.connection.join_as(slot_op.slot, Some(route), call.spec.is_write());
        let mut gathered = lock(&bundles.0);
        let BundleList { all, next, .. } = &mut *gathered;
        let mut open = all.iter_mut().rfind(|it| it.to == route.node && it.sent.is_none());
        if let Some(full) = open.take_if(|it| it.request.len() + length > BUNDLE_MAX) {
            self.send_bundle(full, true);
        }
        let bundle = if let Some(open) = open {
            open
        } else {
            let number = mem::replace(next, next.wrapping_add(1));
            all.push_mut(Bundle::new(number, route.node, call.now, length))
        };
        put(&mut bundle.request, |out| put_part(out, slot_op, context));
        bundle.has_long_part |= length >= REFERENCED_VALUE_MIN;
        if bundle.members.len() == 1 {
            bundle.members.reserve_exact(READ_AHEAD_MAX - 1);
        }
        bundle.members.push(BundledCommand { spec: call.spec, turn });
        Some(BundlePosition { bundle: bundle.number, index: bundle.members.len() - 1 })
    }

    /// Sends the connection's open bundles.
    pub(crate) fn send_open(&self, bundles: &Bundles) {
        lock(&bundles.0).all.iter_mut().for_each(|bundle| self.send_bundle(bundle, true));
    }

    /// Sends the connection's open bundles, and passes on the replies that have arrived. Is ready
    /// once all bundles are answered.
    pub(crate) fn poll_bundles(
        self: &Arc<Self>,
        bundles: &Bundles,
        context: &mut Context<'_>,
        sink: ReplySink<'_>,
    ) -> Poll<()> {
        let BundleList { all, slow_log, batch, .. } = &mut *lock(&bundles.0);
        batch.take_if(|batch| self.poll_batch(batch, context, slow_log.as_ref(), sink).is_ready());
        all.retain_mut(|bundle| {
            if bundle.sent.is_none() {
                self.send_bundle(bundle, false);
            }
            self.poll_bundle(bundle, context, slow_log.as_ref(), sink).is_pending()
        });
        if all.is_empty() && batch.is_none() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Sends a bundle if it is open. `is_early` says that its connection may pipeline more commands
    /// behind it.
    #[inline]
    pub(super) fn send_bundle(&self, bundle: &mut Bundle, is_early: bool) {
        let Bundle { to, ref mut request, ref members, sent: None, .. } = *bundle else { return };
        let turns = members.iter().map(|member| (member.spec, &member.turn));
        let chained = members
            .first()
            .map_or_else(Vec::new, |first| first.turn.order().chained(turns, is_early));
        let needs_receipts = !chained.is_empty() || members.iter().any(|it| it.spec.is_write());
        let mut identity = if needs_receipts { self.calls.open_call(to) } else { None };
        let end = request.len();
        let receipts = identity.as_ref().map(|open| BundleReceipts { call: open.id, chained });
        let start = match &receipts {
            Some(receipts) => Request::run_all_once_in_place(request, receipts),
            None => Request::run_all_in_place(request),
        };
        let chained = receipts.map(|receipts| receipts.chained).unwrap_or_default();
        let operations = HEAD_MAX - start..end - start;
        let mut request = Bytes::from_owner(mem::take(request));
        request.advance(start);
        if bundle.has_long_part
            && let Some(open) = &mut identity
        {
            let operations = key_list::operations(&request[operations.clone()]).map_while(|it| it);
            self.calls.retain_arguments(open, &request, operations);
        }
        let answers =
            self.links.links().get(&to).map_or(0, |link| link.health.answers_at(bundle.opened_at));
        let call = self.calls.call(to, &request, false, Duration::ZERO);
        bundle.sent = Some(BundleCall { request, operations, chained, answers, call, identity });
    }

    /// Polls the call of a bundle that was sent. Splits its answer into one result per command: its
    /// reply, or a retry if it got none.
    #[inline]
    pub(super) fn poll_bundle<R: ReplyForm>(
        self: &Arc<Self>,
        bundle: &mut Bundle,
        context: &mut Context<'_>,
        slow_log: Option<&RunTimeSink>,
        sink: &mut (impl FnMut(BundlePosition, BundleReply<R>) + ?Sized),
    ) -> Poll<()> {
        let sent = bundle.sent.as_mut().expect("a bundle is sent before it is polled");
        let mut answer = ready!(sent.call.poll_unpin(context));
        let to = bundle.to;
        self.calls.note_call(to, sent.answers, &answer);
        let mut answers = answer.as_mut().ok().and_then(take_answers).unwrap_or_default();
        let operations = &sent.request[sent.operations.clone()];
        let mut decoded = None;
        let mut shared_identity = None;
        let mut served = 0;
        for (mut member, index) in bundle.members.drain(..).zip(0_u16..) {
            let position = BundlePosition { bundle: bundle.number, index: index.into() };
            let tried = match part_reply(take_part(&mut answers).unwrap_or_default()) {
                Err(part) => failure_of(&answer, &part),
                Ok(reply) => {
                    served += 1;
                    member.turn.set_outcome(if member.spec.is_write() {
                        CommandOutcome::Served
                    } else {
                        CommandOutcome::Read
                    });
                    sink(position, BundleReply::Reply(reply));
                    continue;
                }
            };
            let decoded =
                decoded.get_or_insert_with(|| key_list::operations(operations).zip(0_u16..));
            let Some((Some(envelope), _)) = decoded.find(|(_, at)| *at == index) else {
                sink(position, BundleReply::Reply(not_sent(Proto::Resp2).into()));
                continue;
            };
            let target = Target { node: Some(to), term: envelope.slot_op.term, failover: false };
            let mut command = self.proxied_command(&envelope, |_| member.turn);
            if member.spec.is_write() || sent.chained.binary_search(&index).is_ok() {
                shared_identity = shared_identity.or_else(|| sent.identity.take().map(Arc::new));
                command.identity = shared_identity.clone().map(|call| (call, index));
            }
            // A wait for a lock has its own entry in the slow log.
            let slow_log = slow_log.filter(|_| !matches!(tried, AttemptResult::Parked(_)));
            let retry = Box::pin(command.retry(Some((target, tried))).map(R::from));
            sink(position, BundleReply::Retry(self.timed(retry, &envelope, slow_log)));
        }
        if let Some((times, slow_log)) = parts(&answers).next().zip(slow_log) {
            log_run_times(times, operations, slow_log);
        }
        self.context.metrics.cluster.proxied_ok.increment(served);
        Poll::Ready(())
    }

    /// Makes the retry of an operation report its duration.
    pub(super) fn timed<R: ReplyForm>(
        &self,
        retry: BoxFuture<'static, R>,
        envelope: &Envelope<'_>,
        slow_log: Option<&RunTimeSink>,
    ) -> BoxFuture<'static, R> {
        let Some(slow_log) = slow_log.cloned() else { return retry };
        let request = envelope.encode();
        let clock = Arc::clone(&self.context.clock);
        let began = clock.roughly();
        Box::pin(async move {
            let reply = retry.await;
            let took = clock.roughly().saturating_sub(began);
            log_operation(Envelope::decode(&request), took, &slow_log);
            reply
        })
    }
}

/// Reports the run times that a primary has measured for some of the encoded `operations`.
#[cold]
fn log_run_times(times: &[u8], operations: &[u8], slow_log: &RunTimeSink) {
    let mut operations = parts(operations).enumerate();
    for (position, took) in run_times(times) {
        if let Some((_, part)) = operations.find(|(at, _)| *at == position) {
            log_operation(Envelope::of_part(part), took, slow_log);
        }
    }
}

fn log_operation(operation: Option<Envelope<'_>>, took: Duration, slow_log: &RunTimeSink) {
    if let Some(envelope) = operation.filter(|_| !took.is_zero()) {
        slow_log(&envelope.slot_op.args, took);
    }
}

/// Classifies the part of a bundle's answer that has no reply.
pub(super) fn failure_of(answer: &Answer, part: &[u8]) -> AttemptResult {
    AttemptResult::without_reply(match (answer, part.split_first()) {
        (Ok(_), Some((&RESPONSE, response))) => Ok(Response::decode(response)),
        // The node may have refused the whole bundle.
        (Ok(bytes), _) => Ok(Response::decode(bytes)),
        (Err(error), _) => Err(error.clone()),
    })
}
