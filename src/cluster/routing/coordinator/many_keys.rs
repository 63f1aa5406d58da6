//! Chooses how a command such as `MSET` or `MGET` runs, so that it is atomic over any keys.
//!
//! | the command | runs |
//! |---|---|
//! | has one slot | as any other command |
//! | is on the cluster port, or may read replicas | slot by slot (`fanout`), and is not atomic |
//! | has only keys of this node | under the locks of their store shards (`executor::joint_keys`) |
//! | fits a batch | as a wave of its connection's batch, or of its own |
//! | is larger | slot by slot, under reservations (`wide`) |

use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::ring::slot_of;
use chickadee_command::Merge;
use chickadee_command::table::parse::keys;
use chickadee_peer::wire::operation::OperationContext;

use super::Coordinator;
use crate::execution::executor::joint_keys::JointResult;
use crate::limits::FAN_OUT_STEP;
use crate::peers::link::quorum::acknowledgements;
use crate::routing::call::batch::{Batch, fits_batch};
use crate::routing::call::connection::Pipelining;
use crate::routing::call::ordering::{CommandOutcome, Effect};
use crate::routing::call::outcome::unknown_outcome;
use crate::routing::call::plan::Port;
use crate::routing::call::program::Program;
use crate::routing::call::split::CommandSplitter;
use crate::routing::call::{CommandCall, StartResult, args_len, operation_of};

impl Coordinator {
    /// Starts a command whose keys may be in any slots.
    pub(crate) fn start_many_keys(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        merge: Merge,
        out: &mut Vec<u8>,
    ) -> StartResult {
        let CommandCall { spec, args, connection, .. } = *call;
        let is_slotwise = call.port == Port::Cluster
            || !spec.is_write() && connection.accepts_replicas() && !connection.has_batch();
        let mut slots = keys(spec, args).map(slot_of);
        if let Some(slot) = slots.next().filter(|first| slots.all(|it| it == *first))
            && (args.len() - 1) / usize::from(spec.keys.step) <= FAN_OUT_STEP
        {
            return self.route_operation(call, context, slot, out.into());
        }
        if is_slotwise {
            return self.start_fan_out(call, context, merge, out);
        }
        if connection.is_empty()
            && let Some(result) = self.executor.run_keys_jointly(call, context)
        {
            return self.end_joint_run(call, result, out);
        }
        let splitter = CommandSplitter::of(spec, args);
        if let Some(bundles) = call.batching() {
            let push = |batch: &mut Batch| batch.push_split(call, context, merge, splitter);
            return StartResult::Bundled(self.add_to_batch(call, bundles, push));
        }
        self.start_unbatched(call, context, merge, splitter)
    }

    fn end_joint_run(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        JointResult { mut merged, mut awaited }: JointResult,
        out: &mut Vec<u8>,
    ) -> StartResult {
        if awaited.len() <= 1 {
            merged.encode(out);
            return awaited.pop().map_or(StartResult::Done, StartResult::Written);
        }
        let coordinator = Arc::clone(self);
        let proto = call.proto;
        // The command has taken effect, so later ones need not wait for it.
        StartResult::Waiting(Box::pin(async move {
            acknowledgements(&awaited).await;
            let errors = awaited.iter().map(|it| unknown_outcome(&coordinator.context, it, proto));
            errors.flatten().take(1).for_each(|error| merged.add(&[], error));
            let mut out = Vec::new();
            merged.encode(&mut out);
            out.into()
        }))
    }

    /// Starts a command outside the batch of its connection, after the earlier ones on its slots.
    fn start_unbatched(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        merge: Merge,
        splitter: CommandSplitter,
    ) -> StartResult {
        let connection = Arc::clone(call.connection);
        let mut turns = Vec::new();
        if connection.pipelining() != Pipelining::None {
            call.bundles.inspect(|bundles| self.send_open(bundles));
            let mut slots: Vec<_> = splitter.slots().collect();
            slots.dedup();
            turns.extend(slots.into_iter().map(|slot| connection.join(slot, None)));
        }
        let work = if fits_batch(call.args.len(), args_len(call.args)) {
            let mut batch = Box::new(Batch::new(&connection, self.roles.stalls()));
            batch.push_split(call, context, merge, splitter);
            Ok(batch)
        } else {
            Err(Program::of(call.spec, &operation_of(call, slot_of(b"")), context))
        };
        let coordinator = Arc::clone(self);
        StartResult::Waiting(Box::pin(async move {
            for turn in &turns {
                turn.wait_for_turn(Effect::Changes, false).await;
            }
            let reply = match work {
                Ok(batch) => coordinator.run_to_end(batch).await,
                Err(program) => Box::pin(coordinator.run_wide(program, &connection)).await,
            };
            for turn in &mut turns {
                turn.set_outcome(CommandOutcome::Served);
            }
            reply
        }))
    }

    /// Runs a batch of one command, and returns its reply.
    async fn run_to_end(self: &Arc<Self>, batch: Box<Batch>) -> Bytes {
        let mut batch = self.try_waves(batch).await;
        if !batch.is_finished() {
            Box::pin(self.run_alone(&mut batch, None)).await;
        }
        batch.take_reply(0)
    }

    /// Runs reads of one slot each at one instant, and returns their replies. Returns `None` if
    /// they need a transaction. `call` has the arguments of none of them.
    pub(crate) async fn read_together(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        parts: &[Vec<&[u8]>],
    ) -> Option<Vec<Bytes>> {
        let mut batch = Box::new(Batch::new(call.connection, self.roles.stalls()));
        for args in parts {
            let slot = slot_of(keys(call.spec, args).next()?);
            batch.push_operation(&CommandCall { args, ..*call }, context, slot);
        }
        batch.end_parts(call.spec, parts.len());
        let mut batch = self.try_waves(batch).await;
        let replies = batch.operations.iter_mut().map(|operation| operation.reply.take());
        let replies: Option<Vec<Bytes>> = replies.collect();
        replies.filter(|_| batch.is_finished() && !self.transactor.has_stalled_since(batch.stalls))
    }
}
