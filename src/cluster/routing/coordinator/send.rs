//! Starts an operation on one slot: locally, at the slot's primary, or after earlier commands of
//! the connection have finished.

use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::limits::{LANE_PAYLOAD_MAX, READ_AHEAD_MAX};
use chickadee_base::resp::errors;
use chickadee_base::types::{Db, Slot};
use chickadee_command::{Id, Runs};
use chickadee_peer::wire::envelope::Envelope;
use chickadee_peer::wire::message::SlotOperation;
use chickadee_peer::wire::operation::{NO_CONTEXT, OperationContext, ReplyForm};
use chickadee_store::{Access, KeyPlace};
use chickadee_system::runtime::tasks::BoxFuture;
use futures_util::FutureExt;

use super::Coordinator;
use super::retry::identify;
use crate::failover::roles::route::Target;
use crate::fault_injection::Rule;
use crate::peers::link::quorum::PendingWrite;
use crate::routing::call::bundle::BundlePosition;
use crate::routing::call::operation::{ExecutionResult, Operation, ReplyTo};
use crate::routing::call::ordering::{Predecessors, Route};
use crate::routing::call::standalone::run_standalone;
use crate::routing::call::{CommandCall, ReplyOptions, StartResult, args_len, operation_of};
use crate::routing::transient_memory::MEMORY_BUSY;

/// The start of an operation.
pub(super) enum Routed<T> {
    /// This node has appended the reply, which may have to wait for acknowledgements.
    Ran(Option<PendingWrite>),
    /// The result of sending it.
    Sent(T),
}

/// The place of a read that any copy may answer.
enum NearbyRead {
    /// This node's replica has appended the reply.
    Answered,
    /// A replica in this node's zone.
    AtReplica(Target),
    AtPrimary(Target),
}

impl Coordinator {
    /// Prefetches the entries of those of the first [`READ_AHEAD_MAX`] keys that this node is
    /// likely to serve.
    #[inline]
    pub(crate) fn warm<'p>(&self, places: impl Iterator<Item = &'p KeyPlace>, access: Access) {
        let leases = &self.executor.replica_reader.leases;
        let mut own = [(Slot::from_hash(0), 0); READ_AHEAD_MAX];
        let mut count = 0;
        for place in places.take(READ_AHEAD_MAX) {
            // Branchless: the processor cannot predict which node is a slot's primary.
            own[count] = place.spot();
            count += usize::from(
                self.roles.hints().is_own(place.slot()) | leases.had_lease(place.slot()),
            );
        }
        if count > 0 {
            self.context.store.warm(own[..count].iter().copied(), access);
        }
    }

    /// Starts an operation in one of three ways. It runs locally if it is routed to this node, and
    /// running it now would not overtake an in-flight command of the connection. Otherwise it is
    /// sent to the primary at once, if it can follow those commands there in order. Failing that,
    /// it waits until they have finished.
    #[inline]
    pub(crate) fn route_operation<R: ReplyForm>(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        slot: Slot,
        reply: ReplyTo<'_>,
    ) -> StartResult<R> {
        if call.connection.has_batch()
            && let Some(position) = self.try_batch(call, context, slot)
        {
            return StartResult::Bundled(position);
        }
        let send = |context: &OperationContext, target, before| {
            self.send_to_primary(call, context, slot, target, before)
        };
        match self.run_or_send(call, context, slot, reply, send) {
            Routed::Ran(None) => StartResult::Done,
            Routed::Ran(Some(awaited)) => StartResult::Written(awaited),
            Routed::Sent(started) => started,
        }
    }

    /// Like [`Self::route_operation`], but leaves an operation that does not run here to `send`.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the usual case is shorter than a call")]
    pub(super) fn run_or_send<T>(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        slot: Slot,
        mut reply: ReplyTo<'_>,
        send: impl FnOnce(&OperationContext, Target, Predecessors) -> T,
    ) -> Routed<T> {
        let me = self.context.options.me;
        let mut slot_op = operation_of(call, slot);
        let spec = call.spec;
        let before = if Rule::CommandOrder.is_broken() {
            Predecessors::Nothing
        } else {
            call.connection.commands.predecessors(slot)
        };
        let mut target = match before {
            Predecessors::Nothing if self.roles.hints().is_own(slot) => {
                Target { node: Some(me), ..Target::default() }
            }
            Predecessors::Nothing if !spec.is_write() && call.connection.accepts_replicas() => {
                match self.read_nearby(call, context, &slot_op, reply.reborrow()) {
                    NearbyRead::Answered => return Routed::Ran(None),
                    NearbyRead::AtReplica(replica) => {
                        let context = OperationContext { accepts_replica: true, ..context.clone() };
                        return Routed::Sent(send(&context, replica, before));
                    }
                    NearbyRead::AtPrimary(primary) => primary,
                }
            }
            Predecessors::Nothing => self.roles.route(slot),
            Predecessors::Sent(Route { node, term }) => {
                Target { node: Some(node), term, failover: false }
            }
            Predecessors::MustFinish => Target::default(),
        };
        if target.failover && !spec.is_write() && !call.connection.accepts_replicas() {
            // The read waits for the failover, in the retry loop.
            target = Target::default();
        }
        if target.node == Some(me) {
            slot_op.failover = target.failover;
            let slot_op = &slot_op;
            let now = call.now;
            let place = call.place;
            match self
                .executor
                .execute_locally(Operation { spec, slot_op, context, now, place }, reply)
            {
                ExecutionResult::Done => return Routed::Ran(None),
                ExecutionResult::Waiting(awaited) => return Routed::Ran(Some(awaited)),
                ExecutionResult::NotPrimary(_)
                | ExecutionResult::MemoryBusy
                | ExecutionResult::Long
                | ExecutionResult::Locked => {
                    target = Target::default();
                }
            }
        }
        Routed::Sent(send(context, target, before))
    }

    /// Adds an operation to the batch of its connection, if it belongs there.
    #[inline]
    fn try_batch(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        slot: Slot,
    ) -> Option<BundlePosition> {
        Some(self.add_to_batch(call, call.batching()?, |batch| batch.push(call, context, slot)))
    }

    /// Runs a read at this node's replica, or else chooses the node that answers it.
    #[inline(never)]
    fn read_nearby(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        slot_op: &SlotOperation<'_>,
        reply: ReplyTo<'_>,
    ) -> NearbyRead {
        let CommandCall { spec, now, place, .. } = *call;
        let reader = &self.executor.replica_reader;
        let operation = Operation { spec, slot_op, context, now, place };
        if reader.read_if_leased(operation, reply) {
            return NearbyRead::Answered;
        }
        let view = self.context.view.load();
        reader.request_lease(&view, operation);
        let replica = reader.replica_in_zone(&view, spec, slot_op.slot);
        match replica.filter(|_| call.connection.expects_no_follower()) {
            Some(replica) => NearbyRead::AtReplica(replica),
            None => NearbyRead::AtPrimary(self.roles.route_in(&view, slot_op.slot)),
        }
    }

    /// Sends an operation to `target`, or makes it wait for `before`, the connection's earlier
    /// commands that are still in flight.
    #[inline(never)]
    fn send_to_primary<R: ReplyForm>(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        slot: Slot,
        target: Target,
        before: Predecessors,
    ) -> StartResult<R> {
        if let Some(position) = self.try_batch(call, context, slot) {
            return StartResult::Bundled(position);
        }
        let mut slot_op = operation_of(call, slot);
        (slot_op.failover, slot_op.term) = (target.failover, target.term);
        if let Some(place) = self.add_to_bundle(call, context, &slot_op, target.route()) {
            return StartResult::Bundled(place);
        }
        if let Some(bundles) = call.bundles {
            self.send_open(bundles);
        }
        // The connection pipelines nothing behind a script.
        let is_chained = (call.bundles.is_some() || call.connection.has_backlog())
            && !matches!(call.spec.runs, Runs::Script | Runs::Transaction);
        let envelope = Envelope::new(call.spec, slot_op, context);
        StartResult::Waiting(self.send_alone(call, envelope, target, before, is_chained))
    }

    /// Like [`Self::send_to_primary`], outside any bundle. `is_chained` says whether commands may
    /// be pipelined behind the operation.
    pub(super) fn send_alone<R: ReplyForm>(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        mut envelope: Envelope<'_>,
        target: Target,
        before: Predecessors,
        is_chained: bool,
    ) -> BoxFuture<'static, R> {
        let (spec, slot) = (call.spec, envelope.slot_op.slot);
        let mut goes_now = before == Predecessors::Nothing;
        let needs_receipt = spec.is_write() || before != Predecessors::Nothing;
        let receiver = target.node.filter(|_| !target.failover && needs_receipt);
        let identity = identify(
            &mut envelope,
            receiver.and_then(|node| self.calls.open_call(node)),
            is_chained,
        );
        let mut command = self.proxied_command(&envelope, |largest| {
            // A large request travels on a stream of its own instead of the ordered lane, and may
            // be refused for lack of capacity. Either could reorder commands. So it is not
            // pipelined behind another command, and none is pipelined behind it.
            let route = target.route().filter(|_| largest <= LANE_PAYLOAD_MAX);
            goes_now |= route.is_some();
            call.connection.join_as(slot, route, spec.is_write())
        });
        // A write that would request a failover is not sent from here. It goes to the retry loop,
        // which first checks that the replica to be asked answers a ping.
        let fails_over = target.failover && spec.is_write();
        let Some(node) = target.node.filter(|_| goes_now && !fails_over) else {
            return Box::pin(command.retry(None).map(R::from));
        };
        command.identity = identity;
        command.retain_arguments();
        let answers = self.links.answers_of(node);
        let sent = self.calls.call(node, &command.request, false, command.transfer);
        Box::pin(command.run(target, answers, sent))
    }

    /// Runs an operation at the primary of `slot`. `db` does not apply to the commands inside an
    /// `EXEC`, each of which names its own database.
    pub(crate) async fn run_at(
        self: &Arc<Self>,
        id: Id,
        slot: Slot,
        db: Db,
        args: &[Bytes],
        options: ReplyOptions,
    ) -> Bytes {
        let start = |call: &CommandCall<'_>, out: &mut Vec<u8>| {
            if !self.context.transient_memory.has_capacity(args_len(call.args)) {
                return call.refuse(&errors::try_again(MEMORY_BUSY), out);
            }
            self.route_operation(call, &NO_CONTEXT, slot, out.into())
        };
        run_standalone(&self.context, id.spec(), db, args, options, start).await
    }
}
