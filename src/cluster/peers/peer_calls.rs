//! Calls to one peer, and the bookkeeping of whether it answers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{NodeId, Slot, WriteId};
use chickadee_peer::wire::abridged::{SourceValues, ValueSource, payloads};
use chickadee_peer::wire::envelope::Envelope;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::transaction::{Round, SlotRequest, Writes};
use chickadee_peer::{Answer, Call, CallError, Peers};

use crate::context::NodeContext;
use crate::failover::roles::Roles;
use crate::limits::FAILOVER_TIMEOUT;
use crate::peers::link::references::long_values;
use crate::peers::links::Links;
use crate::routing::call::identity::{CallIds, OpenCall};
use crate::routing::call::retained::{RetainedValues, Retention};
use crate::view::View;

/// One thread's calls to other nodes.
pub(crate) struct PeerCalls {
    context: Arc<NodeContext>,
    links: Arc<Links>,
    roles: Arc<Roles>,
    retained: Arc<RetainedValues>,

    ids: Arc<CallIds>,
    pub(crate) peers: Arc<dyn Peers>,
}

impl PeerCalls {
    pub(crate) fn new(
        context: &Arc<NodeContext>,
        links: &Arc<Links>,
        roles: &Arc<Roles>,
        retained: &Arc<RetainedValues>,
        peers: Arc<dyn Peers>,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            links: Arc::clone(links),
            roles: Arc::clone(roles),
            retained: Arc::clone(retained),
            ids: Arc::default(),
            peers,
        })
    }

    /// Returns the id for a call with writes, if it gets receipts.
    pub(crate) fn open_call(&self, node: NodeId) -> Option<OpenCall> {
        self.ids.open(&self.context, node, self.roles.stalls())
    }

    /// Keeps the long arguments that would return to this node as a replica. `operations` are those
    /// of the call, decoded from `request`.
    #[inline(never)]
    pub(crate) fn retain_arguments<'r>(
        &self,
        open: &mut OpenCall,
        request: &'r Bytes,
        operations: impl Iterator<Item = Envelope<'r>>,
    ) {
        let view = self.context.view.load();
        let call = open.id;
        let sources = operations
            .zip(0..=u16::MAX)
            .filter(|(it, _)| it.spec.is_write() && gets_references(&view, it.slot_op.slot))
            .map(|(it, index)| {
                let source = ValueSource::of_operation(WriteId { call, index });
                (source, share_values(request, it.slot_op.args.iter().copied()))
            });
        let lingering_bytes = self.may_be_answered_first(&view).then_some(request.len());
        open.retention = self.retained.insert(sources, lingering_bytes);
    }

    /// Like [`Self::retain_arguments`], for the writes in a round of about `bytes` bytes.
    pub(crate) fn retain_writes(&self, round: &Round, bytes: usize) -> Option<Box<Retention>> {
        let view = self.context.view.load();
        let own = round.requests.iter().filter(|(slot, _)| gets_references(&view, *slot));
        let sources = own.filter_map(|(slot, request)| {
            let (SlotRequest::Prepare { writes: encoded, .. }
            | SlotRequest::Commit { writes: encoded, .. }
            | SlotRequest::CommitOnce { writes: encoded, .. }) = request
            else {
                return None;
            };
            let writes = Writes::decode(encoded)?;
            let source = ValueSource::of_writes(round.id, *slot, &writes);
            Some((source, share_values(encoded, payloads(&writes))))
        });
        self.retained.insert(sources, self.may_be_answered_first(&view).then_some(bytes))
    }

    /// Returns whether a primary may answer a write before this copy has it.
    fn may_be_answered_first(&self, view: &View) -> bool {
        let copies = view.table.facts.replicas;
        self.context.options.acks.needed(copies) < copies
    }

    /// Returns whether this node has stalled during a call. Its client may then have given up and
    /// written elsewhere, so the call must not be repeated.
    pub(crate) fn has_stalled_since(&self, call: &OpenCall) -> bool {
        self.roles.wake(self.context.clock.now()) != call.stalls
    }

    pub(crate) fn call(
        &self,
        node: NodeId,
        request: &Bytes,
        failover: bool,
        transfer: Duration,
    ) -> Call {
        let timeout = if failover { FAILOVER_TIMEOUT } else { self.context.options.call_timeout };
        self.peers.call(node, request.clone(), timeout + transfer)
    }

    /// Records whether a node answered. `answers` is the number of answers that this node had
    /// received from `node` when the call was made.
    pub(crate) fn note_call(&self, node: NodeId, answers: u64, answer: &Answer) {
        // A node that answers other calls is alive. It may have left this call unanswered because
        // it is waiting for a dead replica's acknowledgement.
        if answer.is_ok() || self.links.answers_of(node) == answers {
            self.roles.note_answer(node, answer);
        }
    }

    /// Returns whether a node answers a ping.
    ///
    /// A write that requests a failover may take a second and cannot be cancelled, so it is sent
    /// only to a replica that answers this ping. That replica may be the node that has failed: the
    /// primary may be healthy, and silent only because it is waiting for that replica.
    pub(crate) async fn answers_ping(&self, node: NodeId) -> bool {
        let answers = self.links.answers_of(node);
        let answer = self.call(node, &Request::Present.encode(), false, Duration::ZERO).await;
        self.note_call(node, answers, &answer);
        answer.is_ok()
    }

    /// Asks a replica, which may be this node, to take over a slot, and waits until it has decided.
    /// The answer to the next request shows the result.
    pub(crate) async fn request_failover(&self, node: NodeId, slot: Slot) {
        if node == self.context.options.me {
            self.roles.failover(slot, FAILOVER_TIMEOUT).await;
        } else if self.answers_ping(node).await {
            drop(self.call(node, &Request::Failover(slot).encode(), true, Duration::ZERO).await);
        }
    }

    /// Fetches the response to a request that is parked (queued for a lock) at another node. If
    /// this returns an error, the parked request may still have been executed.
    pub(crate) async fn collect(&self, node: NodeId, ticket: u64) -> Answer {
        let request = Request::Collect(ticket).encode();
        loop {
            let answers = self.links.answers_of(node);
            let answer = self.call(node, &request, false, Duration::ZERO).await;
            self.note_call(node, answers, &answer);
            let bytes =
                answer.map_err(|it| if it.is_not_executed() { CallError::Lost } else { it })?;
            if matches!(Response::decode(&bytes), Some(Response::Unsupported) | None) {
                return Err(CallError::Lost);
            }
            if ticket_of(&bytes).is_none() {
                return Ok(bytes);
            }
        }
    }

    /// Starts the same call to each of `nodes`.
    pub(crate) fn call_each(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        request: &Bytes,
        timeout: Duration,
    ) -> Vec<(NodeId, Call)> {
        nodes.map(|node| (node, self.peers.call(node, request.clone(), timeout))).collect()
    }
}

/// Returns whether the primary of a slot may refer this node to the values that it has sent.
fn gets_references(view: &View, slot: Slot) -> bool {
    view.placement.holds(view.me, slot)
}

/// Returns the long ones of `values`, which lie in `buffer`, without copying them.
fn share_values<'b>(buffer: &'b Bytes, values: impl Iterator<Item = &'b [u8]>) -> SourceValues {
    long_values(values).map(|(position, value)| (position, buffer.slice_ref(value))).collect()
}

/// Returns the ticket if an encoded response says that the request is parked.
pub(crate) fn ticket_of(response: &[u8]) -> Option<u64> {
    let Some(Response::Parked(ticket)) = Response::decode(response) else { return None };
    Some(ticket)
}
