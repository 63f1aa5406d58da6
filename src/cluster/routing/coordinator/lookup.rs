//! Answers a lookup from this node's copy on any thread, such as one of an embedding program.
//!
//! That thread may have no runtime, or one whose clock is paused.

use chickadee_base::types::Db;
use chickadee_command::Id;
use chickadee_peer::wire::message::SlotOperation;
use chickadee_peer::wire::operation::NO_CONTEXT;
use chickadee_peer::wire::raw::Args;
use chickadee_system::config::ReadPolicy;
use chickadee_system::runtime::tasks::Executor;

use super::Coordinator;
use crate::routing::call::operation::{ExecutionResult, Operation};

/// A read of one key.
#[derive(Clone, Copy)]
pub struct KeyLookup<'a> {
    /// A read-only command whose only argument is the key.
    pub command: Id,
    /// The database of the key.
    pub db: Db,
    /// The key.
    pub key: &'a [u8],
    /// Whether a replica may answer, if `client.library_reads` allows it.
    pub accepts_replica: bool,
}

impl Coordinator {
    /// Appends the RESP3 reply, or returns `false` if the read must be started on `thread`, the
    /// thread of this coordinator.
    pub(crate) fn answer_here(
        &self,
        KeyLookup { command, db, key, accepts_replica }: KeyLookup<'_>,
        thread: &Executor,
        out: &mut Vec<u8>,
    ) -> bool {
        if self.roles.may_have_stalled() {
            return false;
        }
        let spec = command.spec();
        let place = self.context.store.place(db, key);
        let args = [spec.name.as_bytes(), key];
        let slot_op = SlotOperation {
            command: command.wire(),
            db,
            resp3: true,
            failover: false,
            term: 0,
            slot: place.slot(),
            reply_limit: u64::MAX,
            args: Args::Borrowed(&args),
        };
        let now = self.context.wall();
        let operation =
            Operation { spec, slot_op: &slot_op, context: &NO_CONTEXT, now, place: Some(&place) };
        let accepts_replica =
            accepts_replica && self.context.options.library_reads == ReadPolicy::Nearest;
        if self.roles.hints().is_own(slot_op.slot) {
            let executed = self.executor.execute_unreleased(operation, out.into());
            matches!(executed, ExecutionResult::Done)
                && self.roles.has_lease()
                && (accepts_replica || !self.executor.replication.has_write_in_flight(slot_op.slot))
        } else {
            accepts_replica && self.executor.replica_reader.read_for(thread, operation, out.into())
        }
    }
}
