//! Runs a script that is too slow for a client thread, or that keeps conflicting with other writes.

use std::sync::atomic::Ordering;

use crate::cluster::Cache;
use crate::cluster::coordinator::call::proto_of;
use crate::cluster::primary::execute::Executed;
use crate::cluster::transaction::{Failure, Pace, Program, RunResult, Scope};
use crate::command::{Row, table};
use crate::limits::SCRIPTS_WAITING_MAX;
use crate::peer::wire::message::Run;
use crate::peer::wire::raw::Args;
use crate::runtime::clock::within;

use super::{Counted, OTHERS_RUN};

impl Cache {
    /// Runs a slow or conflicting script. It ends within [`ClusterState::transaction_timeout`].
    pub(in crate::cluster) async fn run_long_script(&self, run: &Run<'_>) -> (Executed, Vec<u8>) {
        let shared = &self.shared;
        let mut out = Vec::new();
        let Some(row) = table::by_wire(run.command) else {
            return (Executed::NotPrimary(None), out);
        };
        let _running = Counted::on(shared.transactions.running());
        let deadline = shared.clock.now() + 2 * shared.scripts.time_limit;
        let result = self.run_on_thread(row, run, Scope::Slot(run.slot)).await;
        match self.conclude(row, run, result, &mut out) {
            None | Some(Executed::Locked) => {}
            Some(executed) => return (executed, out),
        }
        match self.run_locked(Program::of(row, run), run.slot, deadline).await {
            Ok(reply) => (Executed::Done, reply.into()),
            Err(Failure::NotPrimary) => (Executed::NotPrimary(shared.hint(run.slot)), out),
            Err(failure) => (Executed::Done, failure.reply(proto_of(run)).into()),
        }
    }

    /// Calls [`ClusterState::run_unlocked`] on the script thread.
    pub(super) async fn run_on_thread(
        &self,
        row: &'static Row,
        run: &Run<'_>,
        scope: Scope,
    ) -> Result<RunResult, Executed> {
        let shared = &self.shared;
        let scripts = &self.shared.scripts;
        if scripts.waiting.load(Ordering::Relaxed) >= SCRIPTS_WAITING_MAX {
            return Err(Executed::Crowded);
        }
        let _waits = Counted::on(&scripts.waiting);
        let Some(thread) = within(scripts.time_limit, scripts.wait_for_thread()).await else {
            return Ok(RunResult::Failed(OTHERS_RUN));
        };
        let program = Program::of(row, run);
        let head = Run { args: Args::Borrowed(&[]), ..*run };
        let result = thread.run(shared, move |shared| {
            program.with_step(|step| {
                let run = Run { args: Args::Borrowed(step.args), ..head };
                shared.run_unlocked(row, &run, scope, Pace::Long(shared.script_limits()))
            })
        });
        result.await.unwrap_or(Err(Executed::NotPrimary(None)))
    }
}
