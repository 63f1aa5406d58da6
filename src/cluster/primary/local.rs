//! Runs an operation at this node, and starts sending what it queued.

use crate::cluster::Cache;
use crate::command::transaction;

use super::execute::{Executed, Operation, ReplyTo};

impl Cache {
    /// Executes an operation here and starts sending what it queued.
    pub(in crate::cluster) fn run_here(
        &self,
        operation: Operation<'_, '_>,
        reply: ReplyTo<'_>,
    ) -> Executed {
        if transaction::has_script(operation.row, &operation.run.args) {
            return self.run_script(operation, reply);
        }
        self.execute_here(operation, reply)
    }
}
