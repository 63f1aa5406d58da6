//! Runs a script that is too slow for a shard thread, or that keeps conflicting with other writes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chickadee_command::CommandSpec;
use chickadee_peer::wire::envelope::Envelope;
use chickadee_peer::wire::message::SlotOperation;
use chickadee_peer::wire::operation::{OperationContext, OperationReply, ReplyDetails};
use chickadee_peer::wire::raw::Args;
use chickadee_system::runtime::clock::within;

use super::Transactor;
use crate::execution::program::history::History;
use crate::execution::program::runner::{Pace, RunResult, Scope};
use crate::execution::program::scripts::{CounterGuard, SCRIPTS_BUSY, ScriptLimits};
use crate::limits::SCRIPTS_WAITING_MAX;
use crate::routing::call::operation::{ExecutionResult, Operation, ReplyTo};
use crate::routing::call::program::Program;

/// The most runs without key locks of a script that keeps asking about other channels.
const QUERY_RUNS_MAX: usize = 4;

impl Transactor {
    /// Runs a slow or conflicting script: first on a script thread without key locks, and then with
    /// key locks if that attempt conflicted with a write or met a key lock. The whole call ends
    /// within `transaction_timeout`.
    pub(crate) async fn run_long_script(
        self: &Arc<Self>,
        Envelope { spec, slot_op, context, .. }: &Envelope<'_>,
    ) -> (ExecutionResult, OperationReply) {
        let mut out = Vec::new();
        let mut details = ReplyDetails::default();
        let _running = CounterGuard::on(self.transactions.running());
        let deadline = self.context.clock.now() + 2 * self.programs.scripts.time_limit();
        let result = self.run_on_thread(spec, slot_op, context, Scope::Slot(slot_op.slot)).await;
        let executed = self.executor.conclude(
            spec,
            slot_op,
            context,
            result,
            &mut ReplyTo::detailed(&mut out, &mut details),
        );
        let reply = OperationReply { bytes: out.into(), details };
        match executed {
            None | Some(ExecutionResult::Locked | ExecutionResult::Long) => {}
            Some(executed) => return (self.executor.release(slot_op.slot, executed), reply),
        }
        match self.run_locked(Program::of(spec, slot_op, context), slot_op.slot, deadline).await {
            Some(reply) => (ExecutionResult::Done, reply),
            None => (ExecutionResult::NotPrimary(self.roles.hint(slot_op.slot)), reply),
        }
    }

    /// Runs a script without key locks, on a script thread if it is slow. Fetches the subscribers
    /// that it asks about.
    pub(crate) async fn run_on_thread(
        &self,
        spec: &'static CommandSpec,
        slot_op: &SlotOperation<'_>,
        context: &OperationContext,
        scope: Scope,
    ) -> Result<RunResult, ExecutionResult> {
        let mut history = Arc::<History>::default();
        for _ in 0..QUERY_RUNS_MAX {
            let operation =
                Operation { spec, slot_op, context, now: self.context.wall(), place: None };
            let result =
                match self.executor.run_unlocked(operation, scope, Pace::Brief, &history)? {
                    RunResult::Long => {
                        self.run_on_free_thread(spec, slot_op, context, scope, &history).await?
                    }
                    result => result,
                };
            match result {
                RunResult::Incomplete(missing) if !missing.queries.is_empty() => {
                    let audience = self.executor.publisher.audience(missing.queries).await;
                    Arc::make_mut(&mut history).add_audience(audience);
                }
                result => return Ok(result),
            }
        }
        Ok(if scope == Scope::NoKeys { RunResult::OutOfScope(None) } else { RunResult::Long })
    }

    /// Calls `run_unlocked` on whichever script thread is free first. If the script
    /// needs more memory than the spare thread allows, runs it again on the main one. The result is
    /// `SCRIPTS_BUSY` if no suitable thread becomes free within the time limit of a script.
    async fn run_on_free_thread(
        &self,
        spec: &'static CommandSpec,
        slot_op: &SlotOperation<'_>,
        context: &OperationContext,
        scope: Scope,
        history: &Arc<History>,
    ) -> Result<RunResult, ExecutionResult> {
        let scripts = &self.programs.scripts;
        if scripts.waiting.load(Ordering::Relaxed) >= SCRIPTS_WAITING_MAX {
            return Err(ExecutionResult::MemoryBusy);
        }
        let _waits = CounterGuard::on(&scripts.waiting);
        let waits_until = self.context.clock.now() + scripts.time_limit();
        let mut thread = within(scripts.time_limit(), scripts.wait_for_any_thread()).await;
        while let Some(permit) = thread.take() {
            let is_on_spare = permit.is_spare();
            let program = Program::of(spec, slot_op, context);
            let head = SlotOperation { args: Args::Borrowed(&[]), ..*slot_op };
            let executor = Arc::clone(&self.executor);
            let history = Arc::clone(history);
            let limits = ScriptLimits { is_on_spare, ..self.programs.script_limits() };
            let result = permit.run(&self.programs, move |programs| {
                program.with_step(|step| {
                    let slot_op = SlotOperation { args: Args::Borrowed(step.args), ..head };
                    let now = programs.context.wall();
                    let operation = Operation {
                        spec,
                        slot_op: &slot_op,
                        context: &program.context,
                        now,
                        place: None,
                    };
                    executor.run_unlocked(operation, scope, Pace::Long(limits), &history)
                })
            });
            match result.await.unwrap_or(Err(ExecutionResult::NotPrimary(None))) {
                Ok(RunResult::Long) if is_on_spare => {}
                result => return result,
            }
            let left = waits_until.saturating_since(self.context.clock.now());
            if !left.is_zero() {
                thread = within(left, scripts.wait_for_thread()).await;
            }
        }
        Ok(RunResult::Failed(SCRIPTS_BUSY))
    }
}
