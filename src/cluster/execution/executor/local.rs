//! The entry point of the primary: every operation that this node executes passes through here.

use chickadee_base::resp::errors;
use chickadee_base::types::Slot;
use chickadee_command::{Id, transaction};
use chickadee_peer::wire::message::SlotOperation;
use chickadee_store::EntryRef;

use super::SlotExecutor;
use super::estimate::may_be_long;
use crate::peers::link::ToDrive;
use crate::routing::call::operation::{ExecutionResult, Operation, ReplyTo};
use crate::routing::call::{error_reply, hazard, proto_of};

impl SlotExecutor {
    /// Executes an operation at this node, and starts sending its writes to the replicas.
    #[inline]
    pub(crate) fn execute_locally(
        &self,
        operation: Operation<'_, '_>,
        reply: ReplyTo<'_>,
    ) -> ExecutionResult {
        self.release(operation.slot_op.slot, self.execute_unreleased(operation, reply))
    }

    /// Like [`Self::execute_locally`], without [`Self::release`].
    pub(crate) fn execute_unreleased(
        &self,
        operation: Operation<'_, '_>,
        mut reply: ReplyTo<'_>,
    ) -> ExecutionResult {
        let Operation { spec, slot_op, .. } = operation;
        let Some(_running) = hazard::enter_operation(spec, slot_op) else {
            reply.put(error_reply(proto_of(slot_op), errors::QUARANTINED).into());
            return ExecutionResult::Done;
        };
        if hazard::must_wait(spec) {
            return ExecutionResult::MemoryBusy;
        }
        if transaction::has_script(spec, &slot_op.args)
            || spec.id == Id::Exec && self.needs_write_buffer(slot_op)
        {
            return self.run_script(operation, reply);
        }
        let mut to_drive = ToDrive::new();
        let executed = self.primary.read_or_write(operation, reply, &mut to_drive);
        if !to_drive.is_empty() {
            self.replicator.drive(to_drive);
        }
        executed
    }

    /// Completes the result of an operation with all that its reply has to wait for.
    #[inline]
    pub(crate) fn release(&self, slot: Slot, executed: ExecutionResult) -> ExecutionResult {
        let own = match executed {
            ExecutionResult::Done => None,
            ExecutionResult::Waiting(own) => Some(own),
            refusal => return refusal,
        };
        self.replication.release(slot, own).into()
    }

    /// Returns whether a `MULTI` must run as a script does, so that it can be stopped.
    #[inline(never)]
    fn needs_write_buffer(&self, slot_op: &SlotOperation<'_>) -> bool {
        let store = &self.context.store;
        may_be_long(&slot_op.args, |db, name| {
            let place = store.place_in(slot_op.slot, db, name);
            store.lock(slot_op.slot).look(&place).map_or(0, EntryRef::value_len)
        })
    }
}
