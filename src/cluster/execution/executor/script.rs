//! Runs a script at the primary of its keys, without key locks. The module
//! `transaction::long_script` takes over if the script is slow, or keeps *conflicting*: other
//! writes change what it has read before it commits.

use std::sync::Arc;

use chickadee_base::resp::errors;
use chickadee_base::types::{Key, Slot, WallMillis};
use chickadee_command::transaction::Step;
use chickadee_command::{CommandSpec, Flags};
use chickadee_peer::wire::message::SlotOperation;
use chickadee_peer::wire::operation::{OperationContext, needs_many_slots};

use super::SlotExecutor;
use crate::execution::locks::table::Access;
use crate::execution::program::base::BaseValue;
use crate::execution::program::history::History;
use crate::execution::program::runner::{Completion, Pace, RunOptions, RunResult, Scope};
use crate::execution::program::write_buffer::{Missing, Source};
use crate::peers::link::ToDrive;
use crate::peers::link::quorum::PendingWrite;
use crate::routing::call::operation::{ExecutionResult, Operation, ReplyTo};
use crate::routing::call::{error_reply, hazard, proto_of};

/// The number of conflicts after which a short script is treated as a long one.
pub(super) const CONFLICTS_MAX: usize = 4;

/// The primary's store as the source of values for a write buffer that takes no key locks.
struct StoreSource<'s, 'a> {
    executor: &'s SlotExecutor,
    spec: &'s CommandSpec,
    slot_op: &'s SlotOperation<'a>,
    now: WallMillis,
    /// The reason why this node cannot execute the operation now, if `load` has found one.
    obstacle: Option<ExecutionResult>,
    /// The clock of the latest write to a loaded key.
    newest_loaded: u64,
}

impl Source for StoreSource<'_, '_> {
    fn load(&mut self, key: &Key, wants_value: bool) -> Option<Arc<BaseValue>> {
        let Self { executor, spec, slot_op, now, .. } = *self;
        let mut shard = executor.context.store.lock(slot_op.slot);
        let read = || std::iter::once((key.name(), Access::Read));
        if let Some(obstacle) = executor.primary.obstacle_for(&mut shard, spec, slot_op, None, read)
        {
            self.obstacle = Some(obstacle);
            return None;
        }
        executor.usage.observe_load(&mut shard, slot_op.slot, key, wants_value, now);
        let base =
            BaseValue::local(&executor.context, &mut shard, slot_op.slot, key, wants_value, now);
        self.newest_loaded = self.newest_loaded.max(base.seen().version.clock);
        Some(Arc::new(base))
    }
}

impl SlotExecutor {
    /// Runs a script on a write buffer of this node's store, without key locks. The error says why
    /// it cannot run here now.
    pub(crate) fn run_unlocked(
        &self,
        Operation { spec, slot_op, context, .. }: Operation<'_, '_>,
        scope: Scope,
        pace: Pace,
        history: &History,
    ) -> Result<RunResult, ExecutionResult> {
        let now = self.context.clock.wall();
        let newest_at_start =
            self.context.store.lock(slot_op.slot).header(slot_op.slot).newest_clock();
        let mut source =
            StoreSource { executor: self, spec, slot_op, now, obstacle: None, newest_loaded: 0 };
        let options = RunOptions {
            now,
            random_seed: self.programs.scripts.next_seed(),
            pace,
            scope,
            context,
            speculates: false,
            history,
            proto: proto_of(slot_op),
            reply_limit: usize::try_from(slot_op.reply_limit).unwrap_or(usize::MAX),
        };
        let result = self.programs.run_program(
            Step { spec, db: slot_op.db, args: &slot_op.args },
            &mut source,
            options,
        );
        // A script on another thread may have read a later `TIME`, and committed before this one
        // loaded the key. That is a conflict, although the key has not changed since.
        let is_overtaken = source.newest_loaded > newest_at_start
            && matches!(&result, RunResult::Complete(it) if it.has_read_time);
        let result = if is_overtaken { RunResult::Incomplete(Missing::default()) } else { result };
        source.obstacle.map_or(Ok(result), Err)
    }

    /// Runs a script on a slot whose primary is this node. Returns `ExecutionResult::Long`, with
    /// nothing committed, if the script needs more time or memory than a brief run allows, or
    /// conflicts `CONFLICTS_MAX` times.
    pub(crate) fn run_script(
        &self,
        operation: Operation<'_, '_>,
        mut out: ReplyTo<'_>,
    ) -> ExecutionResult {
        let Operation { spec, slot_op, context, .. } = operation;
        for _ in 0..CONFLICTS_MAX {
            let result = self.run_unlocked(
                operation,
                Scope::Slot(slot_op.slot),
                Pace::Brief,
                &History::default(),
            );
            if let Some(executed) = self.conclude(spec, slot_op, context, result, &mut out) {
                return executed;
            }
        }
        ExecutionResult::Long
    }

    /// Commits the result of `run_unlocked`, and appends the reply, which [`Self::release`] must
    /// then release. Returns `None` after a conflict.
    pub(crate) fn conclude(
        &self,
        spec: &CommandSpec,
        slot_op: &SlotOperation<'_>,
        context: &OperationContext,
        result: Result<RunResult, ExecutionResult>,
        out: &mut ReplyTo<'_>,
    ) -> Option<ExecutionResult> {
        let mut fail = |error: &str| {
            out.put(error_reply(proto_of(slot_op), error).into());
            Some(ExecutionResult::Done)
        };
        let completion = match result {
            Ok(RunResult::Complete(completion)) => completion,
            // The script was overtaken, or a large value changed before all needed blocks were
            // loaded. Both count as a conflict.
            Ok(RunResult::Incomplete(missing)) if missing.queries.is_empty() => return None,
            Ok(RunResult::Long | RunResult::Incomplete(_)) => {
                return Some(ExecutionResult::Long);
            }
            Ok(RunResult::OutOfScope(_) | RunResult::NeedsKeyspace(_)) => {
                out.put(needs_many_slots());
                return Some(ExecutionResult::Done);
            }
            Ok(RunResult::Failed(error)) => return fail(error),
            Err(obstacle) => return Some(obstacle),
        };
        let Completion { now, reply, details, reads, writes, messages, may_catch_oom, .. } =
            completion;
        let Some(_running) = hazard::enter(spec, &slot_op.args) else {
            return fail(errors::QUARANTINED);
        };
        let writes = writes.get(&slot_op.slot).map(|writes| writes.view(now));
        let publishes = !messages.is_empty();
        let receipt = context.receipt_for(&reply).filter(|_| writes.is_some() || publishes);
        // A script that wrote nothing and read at most one key needs no check for conflicts.
        let executed = if writes.is_none() && reads.len() <= 1 && !publishes {
            ExecutionResult::Done
        } else {
            let operation = Operation { spec, slot_op, context, now, place: None };
            match self.commit_unlocked(operation, &reads, writes.as_ref(), receipt, messages)? {
                Ok(executed) => executed,
                Err(errors::OOM) if may_catch_oom => {
                    let mut history = History::default();
                    history.note_lack_of_memory();
                    let scope = Scope::Slot(slot_op.slot);
                    let result = self.run_unlocked(operation, scope, Pace::Brief, &history);
                    return self.conclude(spec, slot_op, context, result, out);
                }
                Err(error) => return fail(error),
            }
        };
        let mut awaited = match executed {
            ExecutionResult::Done if writes.is_none() && !spec.flags.has(Flags::READONLY) => {
                self.confirm_unchanged(slot_op.slot)
            }
            ExecutionResult::Done => None,
            ExecutionResult::Waiting(awaited) => Some(awaited),
            refusal => return Some(refusal),
        };
        out.append(&reply, details);
        if publishes {
            awaited = self.publisher.send_outbox(slot_op.slot, awaited);
        }
        Some(awaited.into())
    }

    /// Returns the wait of a script that could have written, and did not.
    fn confirm_unchanged(&self, slot: Slot) -> Option<PendingWrite> {
        let mut to_drive = ToDrive::new();
        let awaited =
            self.replication.confirm_unchanged(&self.context.store.lock(slot), slot, &mut to_drive);
        if !to_drive.is_empty() {
            self.replicator.drive(to_drive);
        }
        awaited
    }
}
