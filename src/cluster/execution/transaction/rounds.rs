//! Sends the requests of a transaction to the primaries of their slots.
//!
//! A *round* is the requests of one step of the transaction. The requests for one node travel
//! together, in calls of up to about `BUNDLE_MAX` bytes, and all nodes are asked at once. A call
//! that fails is reported like a response: `NotPrimary` if it was certainly not executed, else
//! `Unconfirmed`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{NodeId, Slot};
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::transaction::{
    LockRequest, Round, SlotRequest, SlotResponse, TransactionId,
};
use chickadee_peer::{Answer, Call};
use chickadee_system::runtime::tasks::lock;

use super::Transactor;
use crate::context::transfer_time;
use crate::execution::executor::participant::PendingRound;
use crate::execution::program::steps::WantedKeys;
use crate::execution::program::write_buffer::SlotWrites;
use crate::limits::{BUNDLE_MAX, REFERENCED_VALUE_MIN};
use crate::peers::link::peer_health::Liveness;
use crate::peers::link::quorum::acknowledgements;
use crate::peers::peer_calls::ticket_of;
use crate::routing::call::retained::Retention;

/// The pause before a primary is asked again.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// A request with its destination.
pub(super) struct Envelope {
    pub(super) slot: Slot,
    pub(super) node: NodeId,
    pub(super) request: SlotRequest,
}

/// The requests for one node that travel in one call.
struct Batch {
    node: NodeId,
    /// Identifies the batch in its round.
    number: usize,
    count: usize,
    requests: Vec<(Slot, SlotRequest)>,
    bytes: usize,
}

enum BatchCall {
    Local(PendingRound),
    Remote { call: Call, answers: u64, retention: Option<Box<Retention>> },
}

struct SentBatch {
    node: NodeId,
    number: usize,
    count: usize,
    call: BatchCall,
}

/// A round that was sent. Dropping it discards the responses, but does not cancel the requests.
pub(super) struct RoundInFlight {
    transactor: Arc<Transactor>,
    /// The number of each request's batch.
    numbers: Vec<usize>,
    /// The slot whose request executes after all others of the round, if that is certain.
    pub(super) last: Option<Slot>,
    calls: Vec<SentBatch>,
}

/// Finds the primaries of slots for one transaction.
pub(super) struct Messenger<'c> {
    pub(super) transactor: &'c Arc<Transactor>,
    /// The nodes that a `NotPrimary` has named. Each gets the next request for its slot, even if it
    /// seems unresponsive.
    redirects: BTreeMap<Slot, NodeId>,
    /// The slots in which another coordinator held a wanted lock.
    contended: BTreeSet<Slot>,
}

/// Returns the bytes that a request and its response take, roughly.
fn size_of(request: &SlotRequest) -> usize {
    8 + match request {
        SlotRequest::Lock(lock) => lock.keys.iter().map(|it| it.key.stored().len() + 8).sum(),
        SlotRequest::Fetch(fetch) => {
            let commands: usize = fetch.commands.iter().map(Bytes::len).sum();
            commands + fetch.known.len() * 4 + fetch.wanted.len() * chickadee_base::types::BLOCK
        }
        SlotRequest::Prepare { writes, .. } | SlotRequest::Tombstones { writes } => writes.len(),
        SlotRequest::Inquire(inquiry) => inquiry.keys.iter().map(|key| key.stored().len()).sum(),
        SlotRequest::Commit { participants, writes }
        | SlotRequest::CommitOnce { participants, writes, .. } => {
            writes.len() + participants.len() * 3
        }
        SlotRequest::Renew
        | SlotRequest::Release
        | SlotRequest::Finish
        | SlotRequest::Abort
        | SlotRequest::Resolve
        | SlotRequest::Forget
        | SlotRequest::ForgetEarlier(_) => 0,
    }
}

/// Divides a round into batches. Also returns the number of each request's batch.
fn batches(envelopes: Vec<Envelope>) -> (Vec<Batch>, Vec<usize>) {
    let mut batches = Vec::<Batch>::new();
    let mut numbers = Vec::with_capacity(envelopes.len());
    for Envelope { node, request, .. } in &envelopes {
        let newest = batches.iter().rfind(|batch| batch.node == *node);
        let open = newest.filter(|batch| batch.bytes < BUNDLE_MAX);
        let number = open.map_or(batches.len(), |batch| batch.number);
        if number == batches.len() {
            batches.push(Batch { node: *node, number, count: 0, requests: Vec::new(), bytes: 0 });
        }
        batches[number].count += 1;
        batches[number].bytes += size_of(request);
        numbers.push(number);
    }
    for batch in &mut batches {
        batch.requests = Vec::with_capacity(batch.count);
    }
    for (Envelope { slot, request, .. }, number) in envelopes.into_iter().zip(&numbers) {
        batches[*number].requests.push((slot, request));
    }
    (batches, numbers)
}

impl Transactor {
    /// Returns the responses of a call with `count` requests, and notes its reading of `TIME`.
    fn accept_answer(&self, answer: &Answer, count: usize) -> Vec<SlotResponse> {
        let failure = match answer.as_deref().map(Response::decode) {
            Ok(Some(Response::Round(responses, reading))) if responses.len() == count => {
                self.programs.observe_reading(&reading);
                return responses;
            }
            Ok(Some(Response::MemoryBusy | Response::Unsupported)) => {
                SlotResponse::NotPrimary(None)
            }
            Err(error) if error.is_not_executed() => SlotResponse::NotPrimary(None),
            Ok(_) | Err(_) => SlotResponse::Unconfirmed,
        };
        vec![failure; count]
    }

    /// Sends a round. Each call may take `extra_time` longer than calls usually do.
    pub(super) fn send_round(
        self: &Arc<Self>,
        id: TransactionId,
        envelopes: Vec<Envelope>,
        extra_time: Duration,
    ) -> RoundInFlight {
        let me = self.context.options.me;
        let is_ordered = envelopes.iter().filter(|it| it.node != me).nth(1).is_none();
        let (mut batches, numbers) = batches(envelopes);
        let extra_time = extra_time + transfer_time(batches.iter().map(|it| it.bytes).sum());
        // Run this node's batch last, so that the other nodes work in the meantime. A single
        // request for another node follows it instead, because a known order can save a round.
        batches.sort_by_key(|batch| (batch.node == me) != is_ordered);
        let last = batches.last().filter(|_| is_ordered).and_then(|it| Some(it.requests.last()?.0));
        let send = |Batch { node, number, count, requests, bytes }| {
            let round = Round { id, requests };
            let call = if node == me {
                BatchCall::Local(self.executor.execute_round(&round))
            } else {
                let answers = self.links.answers_of(node);
                let is_long = bytes >= REFERENCED_VALUE_MIN;
                let retention = is_long.then(|| self.calls.retain_writes(&round, bytes)).flatten();
                let request = Request::Round(round, self.programs.last_reading()).encode();
                let call = self.calls.call(node, &request, false, extra_time);
                BatchCall::Remote { call, answers, retention }
            };
            SentBatch { node, number, count, call }
        };
        RoundInFlight {
            transactor: Arc::clone(self),
            numbers,
            last,
            calls: batches.into_iter().map(send).collect(),
        }
    }

    /// Asks for locks, and waits in the slot's queue until they are granted or the wait fails.
    pub(super) async fn wait_for_lock(
        &self,
        id: TransactionId,
        slot: Slot,
        node: NodeId,
        request: LockRequest,
    ) -> SlotResponse {
        let mut answer = if node == self.context.options.me {
            match self.executor.try_lock(id, slot, &request) {
                (SlotResponse::Busy, _) => Ok(self.executor.park_lock(id, slot, request).await),
                (response, held) => {
                    acknowledgements(held.as_slice()).await;
                    return response;
                }
            }
        } else {
            let answers = self.links.answers_of(node);
            let request = Request::WaitForLock { id, slot, request }.encode();
            let answer = self.calls.call(node, &request, false, transfer_time(request.len())).await;
            self.calls.note_call(node, answers, &answer);
            answer
        };
        if let Some(ticket) = answer.as_deref().ok().and_then(ticket_of) {
            answer = self.calls.collect(node, ticket).await;
        }
        self.accept_answer(&answer, 1).pop().unwrap_or(SlotResponse::Unconfirmed)
    }
}

impl RoundInFlight {
    /// Returns the responses, in the order of the requests.
    pub(super) async fn responses(self) -> Vec<SlotResponse> {
        let batch_count = self.calls.len();
        let mut by_batch = Vec::<std::vec::IntoIter<SlotResponse>>::new();
        for SentBatch { node, number, count, call } in self.calls {
            let responses = match call {
                BatchCall::Local(pending) => self.transactor.executor.confirm_round(pending).await,
                BatchCall::Remote { call, answers, retention } => {
                    let answer = call.await;
                    drop(retention);
                    self.transactor.calls.note_call(node, answers, &answer);
                    self.transactor.accept_answer(&answer, count)
                }
            };
            if batch_count == 1 {
                return responses;
            }
            by_batch.resize_with(batch_count, Default::default);
            by_batch[number] = responses.into_iter();
        }
        let next = |number: &usize| by_batch[*number].next().unwrap_or(SlotResponse::Unconfirmed);
        self.numbers.iter().map(next).collect()
    }
}

impl<'c> Messenger<'c> {
    pub(super) const fn new(transactor: &'c Arc<Transactor>) -> Self {
        Self { transactor, redirects: BTreeMap::new(), contended: BTreeSet::new() }
    }

    /// Returns the node to ask for each slot. If a primary does not answer, this first asks the
    /// next replica to take over, as for any write.
    pub(super) async fn locate(&mut self, slots: &[Slot]) -> Vec<NodeId> {
        let transactor = self.transactor;
        let view = self.transactor.context.view();
        let mut nodes = Vec::with_capacity(slots.len());
        let mut requests = Vec::new();
        for slot in slots {
            if let Some(node) = self.redirects.remove(slot) {
                nodes.push(node);
                continue;
            }
            let target = transactor.roles.route_to_primary(&view, *slot);
            // If there is no node to route to, the request goes to this node, which answers
            // `NotPrimary`.
            let node = target.node.unwrap_or(view.me);
            if target.failover && !requests.contains(&node) {
                requests.push(node);
                transactor.calls.request_failover(node, *slot).await;
            }
            nodes.push(node);
        }
        nodes
    }

    /// Updates the hint for a slot's primary from the response of a node.
    pub(super) fn note(&mut self, slot: Slot, node: NodeId, response: &SlotResponse) {
        if matches!(response, SlotResponse::Contended) {
            self.contended.insert(slot);
        }
        match response {
            SlotResponse::NotPrimary(Some(hint)) if hint.node != node => {
                self.transactor.roles.hints().set(slot, hint.node, hint.term);
                // The named node is asked next even if it seems unresponsive, but not if it is
                // gone.
                if self.transactor.context.view().liveness(hint.node) != Liveness::Gone {
                    self.redirects.insert(slot, hint.node);
                }
            }
            SlotResponse::NotPrimary(_) => self.transactor.roles.hints().clear_if(slot, node),
            SlotResponse::Unconfirmed => {}
            _ if node != self.transactor.context.options.me
                && self.transactor.roles.hints().node(slot) != Some(node) =>
            {
                self.transactor.roles.hints().set(slot, node, 0);
            }
            _ => {}
        }
    }

    /// Gives the transaction's keys an anchor, if it has met the locks of another coordinator. The
    /// anchor is a written slot, because its primary saves the most round trips.
    pub(super) fn note_contention(&self, keys: &WantedKeys, writes: &BTreeMap<Slot, SlotWrites>) {
        if !self.contended.is_empty()
            && let Some(anchor) = writes.keys().min_by_key(|slot| !self.contended.contains(slot))
        {
            let now = self.transactor.context.clock.now();
            lock(&self.transactor.transactions.anchors).note(keys, *anchor, None, now);
        }
    }

    /// Sends the same request to the current primaries of these slots, and returns the responses.
    pub(super) async fn broadcast(
        &mut self,
        id: TransactionId,
        slots: &[Slot],
        request: &SlotRequest,
    ) -> Vec<SlotResponse> {
        let nodes = self.locate(slots).await;
        let envelope = |(slot, node): (&Slot, &NodeId)| Envelope {
            slot: *slot,
            node: *node,
            request: request.clone(),
        };
        let envelopes = slots.iter().zip(&nodes).map(envelope).collect();
        let extra_time = self.transactor.context.options.call_timeout;
        let responses = self.transactor.send_round(id, envelopes, extra_time).responses().await;
        for ((slot, node), response) in slots.iter().zip(nodes).zip(&responses) {
            self.note(*slot, node, response);
        }
        responses
    }

    /// Returns whether the home has the commit record. If not, it never will. Returns `None` if the
    /// home does not answer within the operation timeout.
    pub(super) async fn has_commit_record(
        &mut self,
        id: TransactionId,
        home: Slot,
    ) -> Option<bool> {
        let context = &self.transactor.context;
        let deadline = context.clock.now() + context.options.op_timeout;
        while context.clock.now() < deadline {
            if let Some(is_committed) = self.resolve(id, home).await {
                return Some(is_committed);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        None
    }

    /// Asks the primary of the home slot whether a transaction has committed; `None` if no outcome
    /// is received.
    pub(super) async fn resolve(&mut self, id: TransactionId, home: Slot) -> Option<bool> {
        match self.broadcast(id, &[home], &SlotRequest::Resolve).await.pop()? {
            SlotResponse::Outcome { is_committed } => Some(is_committed),
            _ => None,
        }
    }
}
