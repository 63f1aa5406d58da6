//! Bundles the commands of one connection that go to the same node into one call.
//!
//! When a connection has read several commands at once, it starts all of them before it waits for
//! any. The commands for other nodes are collected here. They are sent when the connection waits,
//! or before a request that must not overtake them. One future returns all replies of a bundle.
//!
//! A command that was not executed is retried outside any bundle, as if it had been sent alone.

use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;

use crate::cluster::{ClusterHandle, CommandCall};
use crate::command::{CommandSpec, Runs};
use crate::limits::{BUNDLE_MAX, BUNDLE_PART_MAX, LANE_PAYLOAD_MAX, READ_AHEAD_MAX};
use crate::peer::wire::bundle::{parts, put};
use crate::peer::wire::envelope::{Envelope, PART_CONTEXT_MAX, RESPONSE, ReplyDecoder, put_part};
use crate::peer::wire::message::{HEAD_MAX, Request, Response, SlotOperation};
use crate::peer::wire::operation::{OperationContext, ReplyForm};
use crate::peer::wire::raw::Raw;
use crate::peer::{Answer, Call, Directory};
use crate::resp::Proto;
use crate::runtime::tasks::{BoxFuture, lock};
use crate::types::NodeId;
use crate::types::level::Feature;

use super::ordering::{CommandOutcome, OrderGuard, Route};
use super::outcome::not_sent;
use super::retry::AttemptResult;
use super::route::Target;

// A bundle can exceed `BUNDLE_MAX` by one operation, and must still fit the ordered lane. Otherwise
// it would be sent separately, and later commands could overtake it.
const _: () = assert!(BUNDLE_MAX + BUNDLE_PART_MAX + PART_CONTEXT_MAX <= LANE_PAYLOAD_MAX);

/// The initial capacity of a request or an answer, in bytes: enough for a typical pipeline.
pub(in crate::cluster) const INITIAL_CAPACITY: usize = 2048;

/// Returns whether a command may be part of a bundle.
pub(in crate::cluster) const fn may_be_bundled(row: &CommandSpec) -> bool {
    matches!(row.runs, Runs::Slot | Runs::FanOut(_)) && !row.lengthens()
}

/// The bundles of one connection, or of one command that is split by slot.
#[derive(Default)]
pub struct Bundles(Mutex<BundleList>);

#[derive(Default)]
struct BundleList {
    /// The unsent bundles: at most one for each node.
    open: Vec<Bundle>,
    sent: Vec<BundleCall>,
    /// The number of the next bundle.
    next: u32,
}

struct Bundle {
    number: u32,
    to: NodeId,
    /// The encoded operations, preceded by `HEAD_MAX` bytes that are reserved for the request's
    /// header.
    request: Vec<u8>,
    members: Vec<BundledCommand>,
}

/// A command of a bundle.
struct BundledCommand {
    row: &'static CommandSpec,
    turn: OrderGuard,
    decoder: ReplyDecoder,
}

/// The call that carries a bundle.
struct BundleCall {
    number: u32,
    to: NodeId,
    request: Bytes,
    members: Vec<BundledCommand>,
    /// The number of calls that the node had answered when this one was made.
    answers: u64,
    call: Call,
}

/// A bundle in flight.
pub struct SentBundle<R = Bytes> {
    /// The number by which its commands refer to it.
    pub number: u32,
    /// The results of its commands.
    pub replies: BoxFuture<'static, Vec<BundleReply<R>>>,
}

/// The result of one command of a bundle.
pub enum BundleReply<R = Bytes> {
    /// The encoded reply.
    Reply(R),
    /// The command got no reply. The future retries it outside any bundle if a retry is safe, and
    /// otherwise returns an error reply.
    Retry(BoxFuture<'static, R>),
}

/// The position of a command's reply among the bundles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BundlePosition {
    /// The number of the bundle.
    pub bundle: u32,
    /// The command's index in the bundle.
    pub index: usize,
}

impl ClusterHandle {
    /// Adds an operation to the bundle for its primary. Returns `None` if it must be sent alone.
    pub(in crate::cluster) fn add_to_bundle(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        run: &SlotOperation<'_>,
        route: Option<Route>,
    ) -> Option<BundlePosition> {
        let bundles = call.bundles?;
        let route = route?;
        let is_understood =
            call.row.runs == Runs::Slot || Feature::BundledFanOut.is_at(self.shared.level());
        if !may_be_bundled(call.row) || !is_understood || run.part_len() > BUNDLE_PART_MAX {
            return None;
        }
        let turn = call.order.join(run.slot, Some(route));
        let mut gathered = lock(&bundles.0);
        let BundleList { open, sent, next } = &mut *gathered;
        let index = open.iter().position(|bundle| bundle.to == route.node).unwrap_or_else(|| {
            let number = *next;
            *next = next.wrapping_add(1);
            let mut request = Vec::with_capacity(INITIAL_CAPACITY);
            request.extend_from_slice(&[0; HEAD_MAX]);
            let members = Vec::with_capacity(READ_AHEAD_MAX);
            open.push(Bundle { number, to: route.node, request, members });
            open.len() - 1
        });
        let bundle = open.get_mut(index)?;
        let level = || self.shared.level();
        let decoder = put(&mut bundle.request, |out| put_part(out, call.row, run, context, level));
        bundle.members.push(BundledCommand { row: call.row, turn, decoder });
        let place = BundlePosition { bundle: bundle.number, index: bundle.members.len() - 1 };
        if bundle.request.len() >= BUNDLE_MAX {
            sent.push(self.send_bundle(open.remove(index)));
        }
        Some(place)
    }

    /// Sends the connection's open bundles.
    pub(in crate::cluster) fn send_open(&self, bundles: &Bundles) {
        let BundleList { open, sent, .. } = &mut *lock(&bundles.0);
        sent.extend(open.drain(..).map(|bundle| self.send_bundle(bundle)));
    }

    /// Sends the connection's open bundles, and returns all bundles that were sent since the last
    /// call.
    pub fn send_bundles(&self, bundles: &Bundles) -> Vec<SentBundle> {
        self.send_bundles_as(bundles)
    }

    /// Like [`Self::send_bundles`], for replies of any form.
    pub(in crate::cluster) fn send_bundles_as<R: ReplyForm>(
        &self,
        bundles: &Bundles,
    ) -> Vec<SentBundle<R>> {
        let BundleList { open, sent, .. } = &mut *lock(&bundles.0);
        if open.is_empty() && sent.is_empty() {
            return Vec::new();
        }
        let calls = sent.drain(..).chain(open.drain(..).map(|bundle| self.send_bundle(bundle)));
        calls.map(|call| self.await_bundle(call)).collect()
    }

    fn send_bundle(&self, bundle: Bundle) -> BundleCall {
        let Bundle { number, to, mut request, members } = bundle;
        let start = Request::run_all_in_place(&mut request);
        let request = Bytes::from(request).slice(start..);
        let answers = self.shared.replication.answers_of(to);
        let call = self.call(to, &request, false, Duration::ZERO);
        BundleCall { number, to, request, members, answers, call }
    }

    fn await_bundle<R: ReplyForm>(&self, bundle: BundleCall) -> SentBundle<R> {
        let BundleCall { number, to, request, members, answers, call } = bundle;
        let cache = self.clone();
        let replies = Box::pin(async move {
            let answer = call.await;
            cache.note_call(to, answers, &answer);
            cache.split_answer(to, &request, members, &answer)
        });
        SentBundle { number, replies }
    }

    /// Splits a bundle's answer into one result per command: its reply, or a retry if it got none.
    fn split_answer<R: ReplyForm>(
        &self,
        to: NodeId,
        request: &[u8],
        members: Vec<BundledCommand>,
        answer: &Answer,
    ) -> Vec<BundleReply<R>> {
        let mut replies = Vec::with_capacity(members.len());
        let response = answer.as_ref().ok().and_then(|bytes| match Response::decode(bytes) {
            Some(Response::All(Raw(answers))) => Some(answers),
            _ => None,
        });
        let mut answers = parts(response.unwrap_or_default());
        let request = match Request::decode(request) {
            Some(Request::RunAll(Raw(runs))) => runs,
            _ => &[],
        };
        let mut served = 0;
        for (mut member, run) in members.into_iter().zip(parts(request)) {
            let part = answers.next().unwrap_or_default();
            if let Ok(bytes) = answer
                && let Some(reply) = member.decoder.part_reply(bytes, part)
            {
                served += 1;
                member.turn.set_outcome(if member.row.is_write() {
                    CommandOutcome::Served
                } else {
                    CommandOutcome::Read
                });
                replies.push(BundleReply::Reply(reply));
                continue;
            }
            let instead = match (answer, part.split_first()) {
                (Ok(_), Some((&RESPONSE, response))) => Ok(Response::decode(response)),
                // The node may have refused the whole bundle.
                (Ok(bytes), _) => Ok(Response::decode(bytes)),
                (Err(error), _) => Err(error.clone()),
            };
            let tried = AttemptResult::without_reply(instead);
            let Some(envelope) = Envelope::of_part(run) else {
                replies.push(BundleReply::Reply(not_sent(Proto::Resp2).into()));
                continue;
            };
            let target = Target { node: Some(to), term: envelope.run.term, failover: false };
            let command = self.proxied_command(&envelope, |_| member.turn);
            let retry = command.retry(Some((target, tried))).map(R::from);
            replies.push(BundleReply::Retry(Box::pin(retry)));
        }
        self.shared.metrics.cluster.proxied_ok.increment(served);
        replies
    }
}
