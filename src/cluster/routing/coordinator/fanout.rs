//! Runs a command over many slots: gives each node its share of the keys, and merges the replies.
//!
//! This is not atomic by itself. `many_keys` says which commands take this way.
//!
//! The slots start in *steps*. A step runs this node's slots at once, and sends those of each other
//! node as one part (`pending_parts`). Only a slot that is refused, or must wait for an earlier
//! command, becomes a command of its own.

use std::collections::VecDeque;
use std::sync::Arc;

use chickadee_base::limits::READ_AHEAD_MAX;
use chickadee_base::types::{Instant, Slot};
use chickadee_command::{CommandSpec, Merge, OwnedCommand, Property};
use chickadee_peer::wire::envelope::Envelope;
use chickadee_peer::wire::operation::{OperationContext, ReplyDetails};
use chickadee_store::Access;

use super::Coordinator;
use super::pending_parts::{PendingParts, RemoteOperation};
use super::send::Routed;
use crate::execution::locks::snapshot_read::may_be_torn;
use crate::execution::primary::execute::Disposition;
use crate::failover::roles::route::Target;
use crate::limits::{BUNDLE_PART_MAX, FAN_OUT_MAX, FAN_OUT_STEP};
use crate::peers::link::quorum::{PendingWrite, acknowledgements};
use crate::routing::call::connection::PartialReply;
use crate::routing::call::merge::ReplyMerger;
use crate::routing::call::operation::{Operation, ReplyTo};
use crate::routing::call::ordering::{CommandOutcome, OrderGuard, Predecessors};
use crate::routing::call::outcome::unknown_outcome;
use crate::routing::call::program::Program;
use crate::routing::call::split::{CommandPart, CommandSplitter, OwnedArgs};
use crate::routing::call::{CommandCall, StartResult, args_len, operation_of};

/// A split command whose first parts have been started.
struct FanOut {
    /// The parts that have not started yet. After the first step, `guards` holds their positions in
    /// the connection's command order.
    parts: CommandSplitter,
    guards: VecDeque<OrderGuard>,
    merged: ReplyMerger,
    in_flight: PendingParts,
    /// Local writes that await acknowledgements.
    written: Vec<PendingWrite>,
    /// The likely number of slots that a step sends to one node.
    node_share: usize,
    /// The context of each part.
    context: OperationContext,
    /// The start time, if the command is a read that must see either all of a transaction's writes
    /// or none.
    began: Option<Instant>,
}

impl Coordinator {
    /// Splits a command by slot and starts its parts.
    ///
    /// At most [`FAN_OUT_MAX`] parts are in flight at a time, and the task yields after every
    /// [`FAN_OUT_STEP`] keys. Every part has its position in the connection's command order before
    /// this returns.
    pub(super) fn start_fan_out(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        merge: Merge,
        out: &mut Vec<u8>,
    ) -> StartResult {
        let parts = CommandSplitter::of(call.spec, call.args);
        if let Some(slot) = parts.only_slot() {
            return self.route_operation(call, context, slot, out.into());
        }
        if let Some(earlier) = call.bundles {
            // The parts must not overtake earlier commands that are still in a bundle.
            self.send_open(earlier);
        }
        let total = parts.total();
        let wants_intent_age =
            call.spec.id.has(Property::SnapshotRead) && total > 1 && context.reservation.is_none();
        let nodes = self.context.view.load().placement.members().len();
        let node_share = total.min(FAN_OUT_MAX) / nodes.max(1);
        let mut fan_out = FanOut {
            parts,
            guards: VecDeque::new(),
            merged: ReplyMerger::new(merge, total, call.proto, call.reply_limit),
            in_flight: PendingParts::default(),
            written: Vec::new(),
            node_share: node_share + node_share / 4 + 1,
            context: OperationContext { wants_intent_age, ..context.clone() },
            began: wants_intent_age.then(|| self.context.clock.now()),
        };
        if !context.wants_lookup {
            fan_out.merged.omit_lookups();
        }
        if call.spec.is_write() {
            fan_out.merged.expect_writes();
        }
        self.start_step(call, &mut fan_out);
        let FanOut { parts, guards, merged, in_flight, written, began, .. } = &mut fan_out;
        let slots = parts.slots().filter(|_| !can_skip_rest(call.spec, merged));
        guards.extend(slots.map(|slot| call.connection.join(slot, None)));
        if in_flight.is_empty()
            && written.is_empty()
            && guards.is_empty()
            && !self.is_torn(*began, merged)
        {
            fan_out.merged.encode(out);
            return StartResult::Done;
        }
        self.end_fan_out(call, fan_out)
    }

    /// Starts as many parts as may be in flight, up to [`FAN_OUT_STEP`] keys. The first keys of
    /// several parts are prefetched together. No slot has two parts in one step.
    fn start_step(self: &Arc<Self>, call: &CommandCall<'_>, fan_out: &mut FanOut) {
        let end = fan_out.parts.consumed() + FAN_OUT_STEP;
        let mut next = Vec::with_capacity(READ_AHEAD_MAX);
        let mut args = Vec::new();
        let mut reply = Vec::new();
        while !can_skip_rest(call.spec, &fan_out.merged) {
            let count = READ_AHEAD_MAX.min(FAN_OUT_MAX - fan_out.in_flight.len());
            next.clear();
            while next.len() < count
                && fan_out.parts.consumed() < end
                && let Some(part) = fan_out.parts.next_part()
            {
                let name = fan_out.parts.first_key(&part, call.args);
                next.push((self.context.store.place_in(part.slot, call.db, name), part));
            }
            if next.is_empty() {
                break;
            }
            self.warm(next.iter().map(|(place, _)| place), Access::of(call.spec.is_write()));
            for (place, part) in &next {
                fan_out.parts.select(part, call.args, &mut args);
                let reply_limit = fan_out.merged.reply_limit();
                let call = CommandCall { args: &args, place: Some(place), reply_limit, ..*call };
                if !self.read_own_key(&call, part, fan_out) {
                    self.start_part(&call, part, fan_out, &mut reply);
                }
            }
        }
        fan_out.in_flight.send(self, call);
    }

    /// Runs a part that reads one key of this node, without a reply in between. Returns `false` for
    /// any other part.
    #[inline]
    fn read_own_key(
        &self,
        call: &CommandCall<'_>,
        part: &CommandPart,
        fan_out: &mut FanOut,
    ) -> bool {
        let FanOut { parts, guards, merged, context, .. } = fan_out;
        let CommandCall { spec, args: &[_, name], now, place, .. } = *call else {
            return false;
        };
        let is_unordered =
            || call.connection.commands.predecessors(part.slot) == Predecessors::Nothing;
        if !context.wants_intent_age
            || !self.roles.hints().is_own(part.slot)
            || !guards.front().map_or_else(is_unordered, OrderGuard::is_first)
        {
            return false;
        }
        let slot_op = &operation_of(call, part.slot);
        let operation = Operation { spec, slot_op, context, now, place };
        let has_read = self.executor.primary.read_key(operation, name, |entry, intent_age| {
            merged.add_intent_age(intent_age);
            merged.add_entry(parts.positions(part)[0], entry);
        });
        if has_read && let Some(mut turn) = guards.pop_front() {
            turn.set_outcome(CommandOutcome::Read);
        }
        has_read
    }

    /// Starts a part, whose arguments `call` has. `reply` is a buffer for reuse.
    #[inline]
    fn start_part(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        part: &CommandPart,
        fan_out: &mut FanOut,
        reply: &mut Vec<u8>,
    ) {
        let FanOut { parts, guards, merged, in_flight, written, node_share, context, .. } = fan_out;
        reply.clear();
        let mut details = ReplyDetails::default();
        let to = ReplyTo::detailed(reply, &mut details);
        let mut send =
            |context: &OperationContext, target: Target, before, turn: Option<OrderGuard>| {
                let mut slot_op = operation_of(call, part.slot);
                let fits = slot_op.part_len() <= BUNDLE_PART_MAX;
                if let Some(route) = target.route().filter(|_| fits) {
                    slot_op.term = route.term;
                    let operation = RemoteOperation { slot_op: &slot_op, context, route, turn };
                    in_flight.add_to_node(self, call, (*part, *node_share), operation);
                } else if let Some(turn) = turn {
                    let command =
                        self.proxied_command(&Envelope::new(call.spec, slot_op, context), |_| turn);
                    in_flight.add_single(*part, Box::pin(command.retry(None)));
                } else {
                    (slot_op.failover, slot_op.term) = (target.failover, target.term);
                    let envelope = Envelope::new(call.spec, slot_op, context);
                    in_flight
                        .add_single(*part, self.send_alone(call, envelope, target, before, true));
                }
            };
        let awaited = if let Some(turn) = guards.pop_front() {
            match self.run_in_turn(call, context, part.slot, turn, to) {
                Ok(awaited) => awaited,
                Err((target, turn)) => {
                    return send(context, target, Predecessors::Nothing, Some(turn));
                }
            }
        } else {
            let send = |context: &_, target, before| send(context, target, before, None);
            let Routed::Ran(awaited) = self.run_or_send(call, context, part.slot, to, send) else {
                return;
            };
            awaited
        };
        written.extend(awaited);
        merged.add_intent_age(details.intent_age);
        merged.add_local(parts.positions(part), reply);
    }

    /// Runs an operation whose position in the command order was reserved earlier, or returns its
    /// target with that position. No later command on its slot starts before it has finished.
    fn run_in_turn(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        slot: Slot,
        mut turn: OrderGuard,
        reply: ReplyTo<'_>,
    ) -> Result<Option<PendingWrite>, (Target, OrderGuard)> {
        let CommandCall { spec, now, place, .. } = *call;
        let target = if turn.is_first() { self.roles.route(slot) } else { Target::default() };
        if target.node != Some(self.context.options.me) {
            return Err((target, turn));
        }
        let operation = Operation { spec, slot_op: &operation_of(call, slot), context, now, place };
        let Disposition::Reply(awaited) = self.executor.execute_locally(operation, reply).into()
        else {
            return Err((Target::default(), turn));
        };
        let outcome = if spec.is_write() { CommandOutcome::Served } else { CommandOutcome::Read };
        turn.set_outcome(outcome);
        Ok(awaited)
    }

    /// Returns whether the parts of a read may have seen only some of a transaction's writes.
    fn is_torn(&self, began: Option<Instant>, merged: &ReplyMerger) -> bool {
        began
            .zip(merged.intent_age())
            .is_some_and(|(began, age)| may_be_torn(&self.context.clock, began, age))
    }

    /// Starts the remaining parts as earlier ones finish, and waits for all. If the command is a
    /// read that may have seen only some of a transaction's writes, runs it again as a transaction.
    fn end_fan_out(self: &Arc<Self>, call: &CommandCall<'_>, mut fan_out: FanOut) -> StartResult {
        let (coordinator, CommandCall { spec, db, proto, port, reply_limit: room, .. }) =
            (Arc::clone(self), *call);
        let has_steps = !fan_out.guards.is_empty();
        let later = (has_steps || fan_out.began.is_some()).then(|| OwnedArgs::of(call.args));
        let mut partial = PartialReply::new(Arc::clone(call.connection));
        partial.set(fan_out.merged.bytes());
        let mut permit =
            later.as_ref().and_then(|_| self.context.transient_memory.charge(args_len(call.args)));
        StartResult::Waiting(Box::pin(async move {
            let args =
                later.as_ref().filter(|_| has_steps).map_or_else(Vec::new, OwnedArgs::borrowed);
            let mut looked_at = 0;
            while !can_skip_rest(spec, &fan_out.merged) {
                partial.set(fan_out.merged.bytes());
                // A step for only a few parts would not fill its bundles.
                if !fan_out.guards.is_empty() && fan_out.in_flight.len() <= FAN_OUT_MAX / 2 {
                    tokio::task::yield_now().await;
                    let connection = partial.connection();
                    if fan_out.merged.bytes() > 0 {
                        connection.wait_while_throttled().await;
                    }
                    let from = fan_out.parts.consumed();
                    let now = coordinator.context.clock.wall();
                    let alone = CommandCall::standalone(spec, &args, connection, now);
                    coordinator.start_step(&CommandCall { db, proto, port, ..alone }, &mut fan_out);
                    // A part's arguments stay charged to the transient memory until it starts.
                    if let Some(held) = &mut permit {
                        held.release(fan_out.parts.bytes_since(from, &args));
                    }
                } else if let Some(keys) = fan_out
                    .in_flight
                    .merge_next(&coordinator, &fan_out.parts, &mut fan_out.merged)
                    .await
                {
                    looked_at += keys;
                    if looked_at >= FAN_OUT_STEP {
                        looked_at = 0;
                        tokio::task::yield_now().await;
                    }
                } else {
                    break;
                }
            }
            let FanOut { mut merged, written, context, began, .. } = fan_out;
            if let Some(args) = later.filter(|_| coordinator.is_torn(began, &merged)) {
                drop((merged, permit));
                partial.set(0);
                let connection = partial.connection();
                let command = OwnedCommand { spec, db, args: args.into_args() };
                let context = OperationContext::plain(context.wants_lookup);
                let program = Program { command, context, proto, reply_limit: room };
                return coordinator.transactor.run_transaction(program, connection).await.bytes;
            }
            acknowledgements(&written).await;
            let unknown = written
                .iter()
                .filter_map(|write| unknown_outcome(&coordinator.context, write, proto));
            unknown.for_each(|text| merged.add(&[], text));
            let mut out = Vec::new();
            merged.encode(&mut out);
            out.into()
        }))
    }
}

/// Returns whether the remaining parts can be skipped: the command is a read and has failed.
const fn can_skip_rest(spec: &CommandSpec, merged: &ReplyMerger) -> bool {
    merged.has_failed() && !spec.is_write()
}
