//! Starts a program as a transaction, in the order of its connection.

use std::sync::Arc;

use chickadee_base::ring::slot_of;
use chickadee_base::types::Slot;
use chickadee_command::Runs;
use chickadee_command::table::parse::keys;
use chickadee_peer::wire::operation::{OperationContext, ReplyForm};

use super::Coordinator;
use crate::routing::call::ordering::{CommandOutcome, Effect};
use crate::routing::call::program::Program;
use crate::routing::call::{CommandCall, StartResult, operation_of};

impl Coordinator {
    /// Starts a program as a transaction. A single command runs after the earlier commands of its
    /// connection on the same slots, and before the later ones. The backlog orders
    /// scripts and `EXEC`.
    pub(crate) fn start_transaction<R: ReplyForm>(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
    ) -> StartResult<R> {
        if let Some(bundles) = call.bundles {
            self.send_open(bundles);
        }
        let mut slots: Vec<Slot> = Vec::new();
        if !matches!(call.spec.runs, Runs::Script | Runs::Transaction) {
            slots.extend(keys(call.spec, call.args).map(slot_of));
        }
        slots.sort_unstable();
        slots.dedup();
        let mut places: Vec<_> =
            slots.iter().map(|slot| call.connection.join(*slot, None)).collect();
        let program = Program::of(call.spec, &operation_of(call, Slot::from_hash(0)), context);
        let coordinator = Arc::clone(self);
        let connection = Arc::clone(call.connection);
        StartResult::Waiting(Box::pin(async move {
            for place in &places {
                // The connection's later commands on these slots are not sent until this command
                // has ended, so none can overtake it. `false` says that no node has run it yet.
                place.wait_for_turn(Effect::Changes, false).await;
            }
            let reply = coordinator.transactor.run_transaction(program, &connection).await;
            for place in &mut places {
                place.set_outcome(CommandOutcome::Served);
            }
            reply.into()
        }))
    }
}
