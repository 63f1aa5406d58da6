//! The entry point of the primary: every operation that this node executes passes through here.

use crate::cluster::call::operation::{ExecutionResult, Operation, ReplyTo};
use crate::cluster::call::{error_reply, hazard, proto_of};
use crate::cluster::link::ToDrive;
use crate::command::{Id, transaction};
use crate::peer::wire::message::SlotOperation;
use crate::resp::errors;
use crate::store::EntryRef;

use super::SlotExecutor;
use super::estimate::may_be_long;

impl SlotExecutor {
    /// Executes an operation at this node, and starts sending its writes to the replicas.
    pub(in crate::cluster) fn execute_locally(
        &self,
        operation: Operation<'_, '_>,
        mut reply: ReplyTo<'_>,
    ) -> ExecutionResult {
        let Operation { row, run, .. } = operation;
        let Some(_running) = hazard::enter_operation(row, run) else {
            reply.put(error_reply(proto_of(run), errors::QUARANTINED).into());
            return ExecutionResult::Done;
        };
        if hazard::must_wait(row) {
            return ExecutionResult::MemoryBusy;
        }
        if transaction::has_script(row, &run.args) || row.id == Id::Exec && self.needs_draft(run) {
            return self.run_script(operation, reply);
        }
        let mut to_drive = ToDrive::new();
        let executed = self.primary.read_or_write(operation, reply, &mut to_drive);
        if !to_drive.is_empty() {
            self.replicator.drive(to_drive);
        }
        executed
    }

    /// Returns whether a `MULTI` must run as a script does, so that it can be stopped.
    #[inline(never)]
    fn needs_draft(&self, run: &SlotOperation<'_>) -> bool {
        let store = &self.context.store;
        may_be_long(&run.args, |db, name| {
            let place = store.place_in(run.slot, db, name);
            store.lock(run.slot).look(&place).map_or(0, EntryRef::value_len)
        })
    }
}
