//! Commands over many slots, split by slot and merged again.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{Join, Ready, join, ready};
use futures_util::stream::FuturesUnordered;

use crate::cluster::primary::eviction::args_len;
use crate::cluster::replication::quorum::{PendingWrite, acknowledgements};
use crate::cluster::transaction::Program;
use crate::cluster::transaction::snapshot_read::may_be_torn;
use crate::cluster::{ClusterHandle, CommandCall, StartResult};
use crate::command::table::parse::keys;
use crate::command::{CommandSpec, Merge, ledger_age};
use crate::limits::{FAN_OUT_MAX, FAN_OUT_STEP};
use crate::runtime::tasks::BoxFuture;
use crate::types::Instant;

use super::call::operation_of;
use super::merge::ReplyMerger;
use super::ordering::OrderGuard;
use super::outcome::not_sent;
use super::split::{CommandSplitter, OwnedArgs};

/// A split command whose first parts have been started.
struct FanOut {
    /// The remaining parts, and their positions in the connection's command order.
    parts: CommandSplitter,
    guards: Vec<OrderGuard>,
    merged: ReplyMerger,
    /// The parts in flight: the positions of their values, and their replies.
    in_flight: FuturesUnordered<Join<Ready<Vec<usize>>, BoxFuture<'static, Bytes>>>,
    /// Local writes that await acknowledgements.
    written: Vec<PendingWrite>,
    /// The command that the parts run.
    row: &'static CommandSpec,
    /// The start time, if the command is a read that must not see only some of a transaction's
    /// writes.
    began: Option<Instant>,
}

impl ClusterHandle {
    /// Splits a command by slot and starts its parts.
    ///
    /// At most [`FAN_OUT_MAX`] parts are in flight at a time, and the task yields after every
    /// [`FAN_OUT_STEP`] keys. Every part has its position in the connection's command order before
    /// this returns.
    pub(in crate::cluster) fn start_fan_out(
        &self,
        call: &CommandCall<'_>,
        merge: Merge,
        out: &mut Vec<u8>,
    ) -> StartResult {
        let mut parts = CommandSplitter::of(call.row, call.args);
        let total = keys(call.row, call.args).count();
        let mut merged = ReplyMerger::new(merge, total, call.proto, call.reply_limit);
        let in_flight = FuturesUnordered::new();
        let mut written = Vec::new();
        let aged =
            ledger_age::row_for(call.row).filter(|_| total > 1 && self.shared.has_transactions());
        let row = aged.unwrap_or(call.row);
        let began = aged.map(|_| self.shared.clock.now());
        if aged.is_some() {
            merged.expect_ages();
        }
        let arg = |at| call.args.get(at).copied().unwrap_or_default();
        while in_flight.len() < FAN_OUT_MAX
            && parts.consumed() < FAN_OUT_STEP
            && !can_skip_rest(call.row, &merged)
            && let Some(part) = parts.next(arg)
        {
            if part.positions.len() == total {
                return self.route_operation(call, operation_of(call, part.slot), out);
            }
            let call = CommandCall {
                row,
                args: &part.args,
                reply_limit: merged.reply_limit(),
                bundles: None,
                ..*call
            };
            let mut reply = Vec::new();
            match self.route_operation(&call, operation_of(&call, part.slot), &mut reply) {
                StartResult::Done => merged.add(&part.positions, reply.into()),
                StartResult::Written(awaited) => {
                    merged.add(&part.positions, reply.into());
                    written.push(awaited);
                }
                StartResult::Waiting(reply) => in_flight.push(join(ready(part.positions), reply)),
                StartResult::Bundled(_) => merged.add(&part.positions, not_sent(call.proto)),
            }
        }
        let slots = parts.slots().filter(|_| !can_skip_rest(call.row, &merged));
        let guards: Vec<OrderGuard> = slots.map(|slot| call.order.join(slot, None)).collect();
        if in_flight.is_empty()
            && written.is_empty()
            && guards.is_empty()
            && !self.is_torn(began, &merged)
        {
            merged.encode(out);
            return StartResult::Done;
        }
        self.end_fan_out(call, FanOut { parts, guards, merged, in_flight, written, row, began })
    }

    /// Returns whether the parts of a read may have seen only some of a transaction's writes.
    fn is_torn(&self, began: Option<Instant>, merged: &ReplyMerger) -> bool {
        began
            .zip(merged.ledger_age())
            .is_some_and(|(began, age)| may_be_torn(&self.shared.clock, began, age))
    }

    /// Starts the remaining parts as earlier ones finish, and waits for all.
    fn end_fan_out(&self, call: &CommandCall<'_>, fan_out: FanOut) -> StartResult {
        let FanOut { mut parts, guards, mut merged, mut in_flight, written, row, began } = fan_out;
        let (cache, CommandCall { row: whole, db, proto, port, reply_limit: room, .. }) =
            (self.clone(), *call);
        let later = (!guards.is_empty() || began.is_some()).then(|| OwnedArgs::of(call.args));
        let connection = Arc::clone(call.order);
        // Each part's arguments stay charged to the transient memory until the part starts.
        let mut permit =
            later.as_ref().and_then(|_| self.shared.transient_memory.charge(args_len(call.args)));
        StartResult::Waiting(Box::pin(async move {
            let mut guards = guards.into_iter();
            let mut looked_at = 0;
            while !can_skip_rest(row, &merged) {
                if in_flight.len() < FAN_OUT_MAX
                    && let Some((guard, args)) = guards.next().zip(later.as_ref())
                    && let Some(part) = parts.next(|at| args.get(at))
                {
                    if let Some(held) = &mut permit {
                        held.release(part.args.iter().map(|arg| arg.len()).sum());
                    }
                    let args = &*part.args;
                    let room = merged.reply_limit();
                    let now = cache.shared.clock.wall();
                    let guards = &Arc::default();
                    let alone = CommandCall::standalone(row, args, guards, now);
                    let call = CommandCall { db, proto, port, reply_limit: room, ..alone };
                    let reply = cache.run_in_turn(&call, part.slot, guard);
                    in_flight.push(join(ready(part.positions), reply));
                } else if let Some((places, reply)) = in_flight.next().await {
                    merged.add(&places, reply);
                    looked_at += places.len();
                    if looked_at >= FAN_OUT_STEP {
                        looked_at = 0;
                        tokio::task::yield_now().await;
                    }
                } else {
                    break;
                }
            }
            if let Some(args) = later.filter(|_| cache.is_torn(began, &merged)) {
                drop((merged, permit));
                let program =
                    Program { row: whole, db, args: args.into_args(), proto, reply_limit: room };
                return cache.run_transaction(program, &connection).await;
            }
            acknowledgements(&written).await;
            let unknown = written.iter().filter_map(|write| cache.unknown_outcome(write, proto));
            unknown.for_each(|text| merged.add(&[], text));
            let mut out = Vec::new();
            merged.encode(&mut out);
            out.into()
        }))
    }
}

/// Returns whether the remaining parts can be skipped: the command is a read and has failed.
const fn can_skip_rest(row: &CommandSpec, merged: &ReplyMerger) -> bool {
    merged.has_failed() && !row.is_write()
}
