//! The parts in flight of a command over many slots, such as `MGET`.
//!
//! The slots for one node make one *node part*, which travels as one key list. It is cut only at
//! the size of a bundle. A slot that the node refuses gets a call of its own.
//!
//! # Decision: a slot remains the unit of execution
//!
//! Each slot of a list has its own term, receipt and position in the connection's order, so a
//! failover or a key lock affects no other slot. The price: a key costs more than in one slot.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use chickadee_base::types::Slot;
use chickadee_peer::wire::key_list;
use chickadee_peer::wire::message::SlotOperation;
use chickadee_peer::wire::operation::{OperationContext, OperationReply};
use chickadee_system::runtime::tasks::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

use super::Coordinator;
use crate::limits::{BUNDLE_MAX, REFERENCED_VALUE_MIN};
use crate::routing::call::CommandCall;
use crate::routing::call::bundle::{Bundle, BundlePosition, BundleReply, BundledCommand};
use crate::routing::call::merge::ReplyMerger;
use crate::routing::call::ordering::{OrderGuard, Route};
use crate::routing::call::split::{CommandPart, CommandSplitter};

/// The parts whose replies are awaited.
#[derive(Default)]
pub(super) struct PendingParts {
    nodes: Vec<NodePart>,
    singles: FuturesUnordered<BoxFuture<'static, (CommandPart, OperationReply)>>,
    /// The number of slots in both.
    count: usize,
}

/// The slots of a command that go to one node in one call.
struct NodePart {
    bundle: Bundle,
    /// Whether the node is asked as a replica.
    accepts_replica: bool,
    parts: Vec<CommandPart>,
    /// The slots that enter the connection's command order when the call is made. Until then the
    /// order can stay empty, which makes the lookups of the other slots cheap.
    unordered: Vec<(Slot, Route)>,
}

/// An operation for a node part.
pub(super) struct RemoteOperation<'o, 'a> {
    pub(super) slot_op: &'o SlotOperation<'a>,
    pub(super) context: &'o OperationContext,
    pub(super) route: Route,
    /// Its position in the command order, if that is reserved.
    pub(super) turn: Option<OrderGuard>,
}

impl NodePart {
    fn send(&mut self, coordinator: &Coordinator, call: &CommandCall<'_>) {
        let is_early = !self.unordered.is_empty();
        let members = &mut self.bundle.members;
        members.reserve_exact(self.unordered.len());
        call.connection.join_all(&self.unordered, call.spec.is_write(), |turn| {
            members.push(BundledCommand { spec: call.spec, turn });
        });
        coordinator.send_bundle(&mut self.bundle, is_early);
    }
}

impl PendingParts {
    /// Returns the number of slots.
    pub(super) const fn len(&self) -> usize {
        self.count
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Adds a slot that has its own call.
    pub(super) fn add_single(
        &mut self,
        part: CommandPart,
        reply: BoxFuture<'static, OperationReply>,
    ) {
        self.count += 1;
        self.singles.push(Box::pin(reply.map(move |reply| (part, reply))));
    }

    /// Adds a slot to the part of its node. `expected` is the likely number of slots in that part.
    #[inline]
    pub(super) fn add_to_node(
        &mut self,
        coordinator: &Coordinator,
        call: &CommandCall<'_>,
        (part, expected): (CommandPart, usize),
        RemoteOperation { slot_op, context, route, turn }: RemoteOperation<'_, '_>,
    ) {
        let length = slot_op.part_len();
        let mut open = self.nodes.iter_mut().rfind(|node| {
            node.bundle.to == route.node
                && node.accepts_replica == context.accepts_replica
                && node.bundle.sent.is_none()
        });
        if let Some(full) = open.take_if(|node| node.bundle.request.len() + length > BUNDLE_MAX) {
            full.send(coordinator, call);
        }
        let node = if let Some(open) = open {
            open
        } else {
            let capacity = BUNDLE_MAX.min(length * expected).max(length);
            let mut bundle = Bundle::new(0, route.node, call.now, capacity);
            key_list::put_head(&mut bundle.request, slot_op, context);
            self.nodes.push_mut(NodePart {
                bundle,
                accepts_replica: context.accepts_replica,
                parts: Vec::with_capacity(expected),
                unordered: Vec::with_capacity(if turn.is_none() { expected } else { 0 }),
            })
        };
        key_list::put_entry(&mut node.bundle.request, slot_op);
        node.bundle.has_long_part |= length >= REFERENCED_VALUE_MIN;
        match turn {
            Some(turn) => node.bundle.members.push(BundledCommand { spec: call.spec, turn }),
            None => node.unordered.push((part.slot, route)),
        }
        node.parts.push(part);
        self.count += 1;
    }

    /// Sends the node parts that are open. `call` is the command.
    pub(super) fn send(&mut self, coordinator: &Coordinator, call: &CommandCall<'_>) {
        for node in self.nodes.iter_mut().filter(|node| node.bundle.sent.is_none()) {
            node.send(coordinator, call);
        }
    }

    /// Waits for the next call, and adds its replies to `merged`. Returns the number of keys that
    /// they cover, or `None` if no call is in flight.
    pub(super) async fn merge_next(
        &mut self,
        coordinator: &Arc<Coordinator>,
        splitter: &CommandSplitter,
        merged: &mut ReplyMerger,
    ) -> Option<usize> {
        poll_fn(|context| {
            if let Poll::Ready(keys) = self.poll_nodes(coordinator, context, splitter, merged) {
                return Poll::Ready(Some(keys));
            }
            match self.singles.poll_next_unpin(context) {
                Poll::Ready(Some((part, reply))) => {
                    self.count -= 1;
                    merged.add_detailed(splitter.positions(&part), reply);
                    Poll::Ready(Some(splitter.positions(&part).len()))
                }
                Poll::Ready(None) if self.nodes.is_empty() => Poll::Ready(None),
                Poll::Ready(None) | Poll::Pending => Poll::Pending,
            }
        })
        .await
    }

    /// Merges the answer of the first node part that has one, and returns the number of its keys. A
    /// slot that must be retried stays in flight.
    fn poll_nodes(
        &mut self,
        coordinator: &Arc<Coordinator>,
        context: &mut Context<'_>,
        splitter: &CommandSplitter,
        merged: &mut ReplyMerger,
    ) -> Poll<usize> {
        let mut keys = 0;
        let mut retries = Vec::new();
        let answered = self.nodes.iter_mut().position(|NodePart { bundle, parts, .. }| {
            let mut sink = |position: BundlePosition, result| {
                let part = parts[position.index];
                match result {
                    BundleReply::Reply(reply) => {
                        keys += splitter.positions(&part).len();
                        merged.add_detailed(splitter.positions(&part), reply);
                    }
                    BundleReply::Retry(reply) => retries.push((part, reply)),
                }
            };
            coordinator.poll_bundle(bundle, context, None, &mut sink).is_ready()
        });
        let Some(answered) = answered else { return Poll::Pending };
        self.count -= self.nodes.remove(answered).parts.len();
        for (part, reply) in retries {
            self.add_single(part, reply);
        }
        Poll::Ready(keys)
    }
}
