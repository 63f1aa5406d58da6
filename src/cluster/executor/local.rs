//! The entry point of the primary: every operation that this node executes passes through here.

use crate::cluster::call::operation::{ExecutionResult, Operation, ReplyTo};
use crate::cluster::link::ToDrive;
use crate::command::transaction;

use super::SlotExecutor;

impl SlotExecutor {
    /// Executes an operation at this node, and starts sending its writes to the replicas.
    pub(in crate::cluster) fn execute_locally(
        &self,
        operation: Operation<'_, '_>,
        reply: ReplyTo<'_>,
    ) -> ExecutionResult {
        if transaction::has_script(operation.row, &operation.run.args) {
            return self.run_script(operation, reply);
        }
        let mut to_drive = ToDrive::new();
        let executed = self.primary.read_or_write(operation, reply, &mut to_drive);
        if !to_drive.is_empty() {
            self.replicator.drive(to_drive);
        }
        executed
    }
}
