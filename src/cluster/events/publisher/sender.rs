//! Sends a message to one peer, and decides how long its publisher waits.
//!
//! A publisher waits as long as the peer keeps answering messages. If the peer stalls, the
//! publisher soon goes on, and its reply omits that peer's subscribers. Its message stays in
//! flight, and later ones wait in the peer's `spool`, which holds 16 MiB. When the peer resumes,
//! publishers wait until the spool is empty. A message is never sent twice, and one that may not
//! have arrived is counted.
//!
//! | the member is | publishers wait once, for | messages are dropped |
//! |---|---|---|
//! | silent | 0.8 s | after 5 s, or when the spool is full |
//! | busy | 2 s, or 5 s if the spool fills | when the spool is still full after that |
//!
//! Messages in flight are also dropped when their connection breaks. The publisher's node logs a
//! warning, and counts each in `chickadee_messages_unanswered_total`. Nothing is sent or counted
//! for a member that has stopped or is declared dead. Every drop is recorded in `losses`.
//!
//! # Decision: publishers wait, but not for a stalled node
//!
//! Waiting slows publishers to the rate that the cluster carries, and keeps their messages in
//! order. Every message may concern every node, so a stalled node gets a bounded spool instead. The
//! price: a node's death delays publishers by 0.8 s, and the reply to a spooled message counts too
//! few receivers.
//!
//! *Rejected:* resending, which needs sequence numbers at every receiver to deliver at most once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::log;
use chickadee_base::types::{Instant, NodeId, Phase};
use chickadee_peer::wire::message::Response;
use chickadee_peer::{Answer, Call, CallClass};
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{self, lock};
use futures_util::FutureExt;
use tokio::sync::{oneshot, watch};

use super::Publisher;
use super::spool::{Spool, SpooledMessage};
use crate::context::transfer_time;
use crate::limits::{BUSY_PEER_WAIT, MESSAGE_TIMEOUT, SILENT_PEER_WAIT};
use crate::view::View;

/// The interval at which the state of a late peer is examined.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The shortest interval between two warnings about the same peer.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The peers to which this node sends messages.
#[derive(Default)]
pub(crate) struct Destinations(Mutex<BTreeMap<NodeId, Destination>>);

#[derive(Default)]
struct Destination {
    /// A channel with a receiver for each message in flight that was not spooled.
    direct: watch::Sender<()>,
    spool: Option<Spool>,
    next_ping: Instant,
    next_warning: Instant,
}

/// The time at which each peer last answered a message of one thread. Threads do not share it,
/// because only one thread of the peer may be stuck.
#[derive(Default)]
pub(crate) struct AnswerTimes(Mutex<BTreeMap<NodeId, Instant>>);

/// A message on its way to one peer.
pub(super) enum SentMessage {
    Direct(DirectMessage),
    Spooled(NodeId, oneshot::Receiver<u64>),
}

pub(super) struct DirectMessage {
    node: NodeId,
    call: Call,
    sent: Instant,
    transfer: Duration,
    /// The spool sends nothing until this is dropped.
    in_flight: watch::Receiver<()>,
}

impl Publisher {
    /// Sends or spools a message. Returns `None` if it is dropped.
    pub(super) fn send_to(
        self: &Arc<Self>,
        view: &View,
        node: NodeId,
        request: Bytes,
    ) -> Option<SentMessage> {
        let now = self.context.clock.now();
        let is_responsive = self.links.is_answering(view, node);
        if !is_responsive && view.phase_of(node) == Some(Phase::Paused) {
            self.losses.record(node, now);
            return None;
        }
        if !is_responsive && self.last_answer(node).is_none_or(|at| now >= at + SILENT_PEER_WAIT) {
            self.open_spool(node, now);
        }
        let message = self.with_destination(node, |destination| match &mut destination.spool {
            Some(spool) => {
                Some(SentMessage::Spooled(node, spool.push(request, is_responsive, now)?))
            }
            None => Some(SentMessage::Direct(DirectMessage {
                node,
                sent: now,
                transfer: transfer_time(request.len()),
                call: self.start_call(node, request),
                in_flight: destination.direct.subscribe(),
            })),
        });
        if message.is_none() {
            self.count_dropped(node, 1, now);
        }
        message
    }

    /// Waits for messages, and returns the number of their receivers at the peers that answered.
    pub(super) async fn await_messages(self: &Arc<Self>, messages: Vec<SentMessage>) -> u64 {
        let mut sum = 0_u64;
        for message in messages {
            let receivers = match message {
                SentMessage::Direct(message) => self.await_direct(message).await,
                SentMessage::Spooled(node, reply) => self.await_spooled(node, reply).await,
            };
            sum = sum.saturating_add(receivers.unwrap_or(0));
        }
        sum
    }

    async fn await_direct(self: &Arc<Self>, message: DirectMessage) -> Option<u64> {
        let DirectMessage { node, mut call, sent, transfer, in_flight } = message;
        let mut pause = (sent + CHECK_INTERVAL).saturating_since(self.context.clock.now());
        loop {
            if let Some(answer) = poll_for(pause, &mut call).await {
                return self.note_delivery(node, &answer, sent);
            }
            let now = self.context.clock.now();
            let progress = self.last_answer(node).unwrap_or(sent).max(sent);
            if now >= progress + self.stall_limit(node, transfer) {
                self.open_spool(node, progress);
                break;
            }
            if now >= progress + CHECK_INTERVAL {
                self.ping(node, now);
            }
            pause = CHECK_INTERVAL;
        }
        let publisher = Arc::clone(self);
        tasks::spawn("late message", async move {
            let answer = call.await;
            publisher.note_delivery(node, &answer, sent);
            drop(in_flight);
        });
        None
    }

    async fn await_spooled(&self, node: NodeId, mut reply: oneshot::Receiver<u64>) -> Option<u64> {
        let holds = |spool: &mut Spool| {
            spool.holds_publishers(self.is_responsive(node), self.context.clock.now())
        };
        while self.with_spool(node, holds) {
            if let Some(receivers) = within(CHECK_INTERVAL, &mut reply).await {
                return receivers.ok();
            }
        }
        reply.try_recv().ok()
    }

    /// Returns how long publishers wait for a peer that answers no message.
    fn stall_limit(&self, node: NodeId, transfer: Duration) -> Duration {
        if self.context.view().phase_of(node) == Some(Phase::Paused) {
            self.context.options.call_timeout + transfer
        } else if self.is_responsive(node) {
            BUSY_PEER_WAIT + transfer
        } else {
            SILENT_PEER_WAIT
        }
    }

    /// Finds out whether a late peer is busy or silent. A message's own timeout is too long for it.
    fn ping(&self, node: NodeId, now: Instant) {
        self.with_destination(node, |destination| {
            if now >= destination.next_ping {
                destination.next_ping = now + self.context.options.call_timeout;
                let calls = Arc::clone(&self.calls);
                tasks::spawn("ping", async move {
                    calls.answers_ping(node).await;
                });
            }
        });
    }

    fn open_spool(self: &Arc<Self>, node: NodeId, stalled_since: Instant) {
        self.with_destination(node, |destination| {
            if destination.spool.is_none() {
                destination.spool = Some(Spool::new(stalled_since));
                let direct = destination.direct.clone();
                tasks::spawn("message spool", Arc::clone(self).drain_spool(node, direct));
            }
        });
    }

    /// Sends a peer's spool whenever the peer answers, and removes the spool once it is empty.
    async fn drain_spool(self: Arc<Self>, node: NodeId, direct: watch::Sender<()>) {
        direct.closed().await;
        let mut replies = Vec::new();
        let mut has_answered = false;
        while !self.close_spool(node, &mut replies) {
            has_answered = has_answered || self.calls.answers_ping(node).await;
            let now = self.context.clock.now();
            if !has_answered {
                self.count_dropped(node, self.with_spool(node, |spool| spool.expire(now)), now);
                tokio::time::sleep(CHECK_INTERVAL).await;
                continue;
            }
            let mut calls = Vec::new();
            for SpooledMessage { request, reply } in self.with_spool(node, |it| it.take_batch(now))
            {
                calls.push((self.start_call(node, request), reply));
            }
            for (call, reply) in calls {
                let answer = call.await;
                match self.note_delivery(node, &answer, now) {
                    Some(_) if reply.is_closed() => {}
                    Some(receivers) => replies.push((reply, receivers)),
                    None => has_answered = false,
                }
            }
        }
    }

    /// Removes a spool if it is empty, and only then answers the publishers that wait for it, which
    /// would otherwise keep refilling it. Returns whether it was removed.
    fn close_spool(&self, node: NodeId, replies: &mut Vec<(oneshot::Sender<u64>, u64)>) -> bool {
        self.with_destination(node, |destination| {
            let is_closed = destination.spool.take_if(|spool| spool.is_empty()).is_some();
            if is_closed {
                for (reply, receivers) in replies.drain(..) {
                    let _publisher_may_have_gone = reply.send(receivers);
                }
            }
            is_closed
        })
    }

    fn start_call(&self, node: NodeId, request: Bytes) -> Call {
        let timeout = MESSAGE_TIMEOUT.max(self.context.options.call_timeout);
        let total_timeout = timeout + transfer_time(request.len());
        self.calls.peers.call_as(CallClass::Message, node, request, total_timeout)
    }

    /// Records the outcome of a message. Returns the number of its receivers, if it has arrived.
    fn note_delivery(&self, node: NodeId, answer: &Answer, sent: Instant) -> Option<u64> {
        self.roles.note_answer(node, answer);
        let Ok(Some(Response::Listeners(counts))) = answer.as_deref().map(Response::decode) else {
            self.count_dropped(node, 1, sent);
            return None;
        };
        let mut times = lock(&self.answer_times.0);
        if times.insert(node, self.context.clock.now()).is_none() {
            times.retain(|node, _| self.is_member(*node));
        }
        counts.first().copied()
    }

    /// Records the loss of messages, none of which was published after `sent`.
    fn count_dropped(&self, node: NodeId, messages: usize, sent: Instant) {
        if messages > 0 {
            self.losses.record(node, sent);
        }
        // A node that stops disconnects its subscribers, so they miss nothing unknowingly.
        let phase = self.context.view().phase_of(node);
        if messages == 0 || matches!(phase, Some(Phase::Paused | Phase::Leaving)) {
            return;
        }
        self.context.metrics.cluster.channels_unanswered.increment(messages as u64);
        let now = self.context.clock.now();
        self.with_destination(node, |destination| {
            if now >= destination.next_warning {
                destination.next_warning = now + WARNING_INTERVAL;
                let node = self.context.name(node);
                log::warn!(%node, "pub/sub messages dropped: a node does not answer");
            }
        });
    }

    /// Returns the peers that have messages in flight, or a spool.
    pub(super) fn pending_destinations(&self) -> Vec<NodeId> {
        let destinations = lock(&self.destinations.0);
        let is_pending = |it: &Destination| it.spool.is_some() || it.direct.receiver_count() > 0;
        destinations.iter().filter(|(_, it)| is_pending(it)).map(|(node, _)| *node).collect()
    }

    fn last_answer(&self, node: NodeId) -> Option<Instant> {
        lock(&self.answer_times.0).get(&node).copied()
    }

    fn is_responsive(&self, node: NodeId) -> bool {
        self.links.is_answering(&self.context.view(), node)
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.context.view().phase_of(node).is_some()
    }

    fn with_destination<T>(&self, node: NodeId, work: impl FnOnce(&mut Destination) -> T) -> T {
        let mut destinations = lock(&self.destinations.0);
        if let Some(destination) = destinations.get_mut(&node) {
            return work(destination);
        }
        destinations.retain(|node, it| it.spool.is_some() || self.is_member(*node));
        work(destinations.entry(node).or_default())
    }

    /// Runs `work` on a peer's spool. Returns the default if the peer has none.
    fn with_spool<T: Default>(&self, node: NodeId, work: impl FnOnce(&mut Spool) -> T) -> T {
        self.with_destination(node, |it| it.spool.as_mut().map(work)).unwrap_or_default()
    }
}

/// Waits up to `span` for an answer. A span of zero uses no timer, whose resolution would add up
/// over a batch of late messages.
async fn poll_for(span: Duration, call: &mut Call) -> Option<Answer> {
    if span.is_zero() { call.now_or_never() } else { within(span, call).await }
}
