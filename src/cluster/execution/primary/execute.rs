//! Executes an operation at this node, under the lock of the slot's store shard. One critical
//! section checks the primary role, gives the writes their versions, applies them, and queues them
//! for the replicas.

use chickadee_base::limits::LANE_PAYLOAD_MAX;
use chickadee_base::resp::errors;
use chickadee_base::types::Receipt;
use chickadee_command::table::parse;
use chickadee_command::{
    CommandSpec, EntryView, Flags, Keyspace as _, Merge, Property, Runs, blocking, transaction,
};
use chickadee_peer::quarantine::thread::{Stage, begin_stage};
use chickadee_peer::wire::leg::ReservationId;
use chickadee_peer::wire::message::{Response, SlotOperation};
use chickadee_store::{KeyPlace, Shard, SlotHeader};

use super::Primary;
use super::eviction::{memory_needed, needs_memory, reserve_memory};
use super::keyspace::{MemoryShortage, SlotKeyspace};
use super::watch::state_of;
use crate::copies::replication::abridge::Provenance;
use crate::execution::locks::table::Access;
use crate::fault_injection::Rule;
use crate::limits::RESERVE_ATTEMPTS_MAX;
use crate::peers::link::ToDrive;
use crate::peers::link::quorum::PendingWrite;
use crate::peers::link::write_batch::WriteBatch;
use crate::routing::call::operation::{ExecutionResult, Operation, ReplyTo};
use crate::routing::call::{error_reply, hazard, proto_of};
use crate::view::View;

/// The next step for the node that has tried to execute an operation.
pub(crate) enum Disposition {
    /// Send the reply, after the acknowledgements of the write if there is one.
    Reply(Option<PendingWrite>),
    /// Send this response instead.
    Refuse(Box<Response<'static>>),
    /// Add the operation to the slot's queue for key locks.
    Park,
}

impl From<ExecutionResult> for Disposition {
    #[inline]
    fn from(executed: ExecutionResult) -> Self {
        Self::Refuse(Box::new(match executed {
            ExecutionResult::Done => return Self::Reply(None),
            ExecutionResult::Waiting(awaited) => return Self::Reply(Some(awaited)),
            ExecutionResult::Locked => return Self::Park,
            ExecutionResult::NotPrimary(hint) => Response::NotPrimary(hint),
            ExecutionResult::MemoryBusy => Response::MemoryBusy,
            ExecutionResult::Long => Response::Long,
        }))
    }
}

impl Primary {
    /// Executes an operation and appends the reply, or returns why this node cannot execute it now.
    pub(crate) fn read_or_write(
        &self,
        operation: Operation<'_, '_>,
        reply: ReplyTo<'_>,
        to_drive: &mut ToDrive,
    ) -> ExecutionResult {
        let Operation { spec, slot_op, mut place, .. } = operation;
        let own_place;
        if place.is_none()
            && parse::has_one_key(spec)
            && let Some(name) = slot_op.args.get(1)
        {
            own_place = self.context.store.place_in(slot_op.slot, slot_op.db, name);
            place = Some(&own_place);
        }
        let operation =
            Operation { spec, slot_op, place, context: operation.context, now: operation.now };
        if transaction::writes(spec, &slot_op.args) {
            self.execute_write(operation, reply, to_drive)
        } else {
            self.execute_read(operation, reply, to_drive)
        }
    }

    /// Executes a read-only operation, which needs neither store memory nor other nodes.
    fn execute_read(
        &self,
        operation: Operation<'_, '_>,
        mut reply: ReplyTo<'_>,
        to_drive: &mut ToDrive,
    ) -> ExecutionResult {
        let Operation { spec, slot_op, .. } = operation;
        let start = reply.out.len();
        let mut shard = self.context.store.lock(slot_op.slot);
        if let Some(obstacle) = self.obstacle(&mut shard, operation) {
            return obstacle;
        }
        SlotKeyspace::new(self, &mut shard, operation).run(spec, slot_op, reply.reborrow());
        if operation.context.wants_intent_age
            && let Some(details) = &mut reply.details
        {
            details.intent_age = SlotKeyspace::new(self, &mut shard, operation).intent_age();
        }
        self.usage.observe_operation(&mut shard, operation, reply.len_from(start));
        self.end_without_writes(&mut shard, operation, &reply.out[start..], to_drive)
    }

    /// Executes a part of `MGET` or `EXISTS` that has one key, for a client of this node. Instead
    /// of encoding a reply, it passes the entry and the age of the slot's intent table to `found`.
    /// Returns `false` if the part must take the path of any other operation.
    #[inline]
    pub(crate) fn read_key(
        &self,
        operation: Operation<'_, '_>,
        name: &[u8],
        found: impl FnOnce(Option<EntryView<'_>>, Option<u64>),
    ) -> bool {
        let Operation { spec, slot_op, .. } = operation;
        let Some(_running) = hazard::enter_operation(spec, slot_op) else { return false };
        let mut shard = self.context.store.lock(slot_op.slot);
        if self.obstacle(&mut shard, operation).is_some()
            || self.replication.has_write_in_flight(slot_op.slot)
            || !self.roles.has_lease()
        {
            return false;
        }
        self.read_key_locked(&mut shard, operation, name, found);
        true
    }

    /// Like [`Self::read_key`], for a caller that has found no obstacle under the lock.
    #[inline]
    pub(crate) fn read_key_locked(
        &self,
        shard: &mut Shard,
        operation: Operation<'_, '_>,
        name: &[u8],
        found: impl FnOnce(Option<EntryView<'_>>, Option<u64>),
    ) {
        let spec = operation.spec;
        begin_stage(Stage::Locked);
        let mut keyspace = SlotKeyspace::new(self, shard, operation);
        let age = operation.context.wants_intent_age.then(|| keyspace.intent_age()).flatten();
        let wants_value = matches!(spec.runs, Runs::FanOut(Merge::Array));
        let entry = if wants_value { keyspace.get(name) } else { keyspace.peek(name) };
        let bytes = match entry.map(EntryView::string) {
            Some(Ok(string)) if wants_value => string.value.len(),
            _ => 0,
        };
        found(entry, age);
        self.usage.observe_operation(shard, operation, bytes);
    }

    /// Returns whether a command on many keys may use this one now.
    #[inline]
    pub(crate) fn is_free(&self, shard: &mut Shard, spec: &CommandSpec, place: &KeyPlace) -> bool {
        let slot = place.slot();
        let header = shard.header(slot);
        let access = if spec.is_write() { Access::Write } else { Access::Read };
        let key = std::iter::once((&place.stored()[1..], access));
        header.copy.is_primary()
            && !(self.key_locks.may_block(header)
                && self.key_locks.is_blocked(shard, slot, key, false, None))
            && !self.observers.waits.has_turn(place.stored(), spec.is_write(), 0)
            && (!spec.is_write() || self.replication.refusal(slot).is_none())
    }

    /// Returns whether the deletion of a key would change nothing, and tell no other node.
    #[inline]
    pub(crate) fn has_nothing_to_remove(view: &View, shard: &Shard, place: &KeyPlace) -> bool {
        view.table.members.len() == 1 && !shard.has_had_loader_key() && shard.look(place).is_none()
    }

    /// Executes the part of a command for which there is no obstacle, and memory was freed.
    pub(crate) fn write_locked(
        &self,
        view: &View,
        shard: &mut Shard,
        operation: Operation<'_, '_>,
        out: &mut Vec<u8>,
        to_drive: &mut ToDrive,
    ) -> Option<PendingWrite> {
        let Operation { spec, slot_op, context, .. } = operation;
        let mut keyspace = SlotKeyspace::new(self, shard, operation);
        keyspace.enable_replication(view, memory_needed(slot_op));
        keyspace.tag_events(context.writer);
        keyspace.run(spec, slot_op, out.into());
        let ended = (keyspace.end(), out.as_slice());
        match self.queue_written(view, shard, operation, ended, to_drive) {
            ExecutionResult::Waiting(awaited) => Some(awaited),
            _ => None,
        }
    }

    /// Ends an operation that wrote nothing. Only a chained one gets a receipt.
    #[inline]
    fn end_without_writes(
        &self,
        shard: &mut Shard,
        Operation { slot_op, context, .. }: Operation<'_, '_>,
        reply: &[u8],
        to_drive: &mut ToDrive,
    ) -> ExecutionResult {
        match &context.receipt {
            Some(request) if request.is_chained && !Rule::ChainedReceipts.is_broken() => {
                let receipt = Receipt { id: request.id, reply };
                self.replication.queue_receipt(shard, slot_op.slot, receipt, to_drive).into()
            }
            _ => ExecutionResult::Done,
        }
    }

    /// Executes an operation that may write. Its memory need beyond the arguments is known only
    /// when it runs, so it may have to run again with a larger reservation.
    #[inline(never)]
    fn execute_write(
        &self,
        operation: Operation<'_, '_>,
        mut reply: ReplyTo<'_>,
        to_drive: &mut ToDrive,
    ) -> ExecutionResult {
        let Operation { spec, slot_op, .. } = operation;
        let start = reply.out.len();
        let refuse = |mut reply: ReplyTo<'_>, text| {
            reply.out.truncate(start);
            reply.put(error_reply(proto_of(slot_op), text).into());
            ExecutionResult::Done
        };
        if let Some(refusal) = self.replication.refusal(slot_op.slot) {
            return refuse(reply, refusal);
        }
        let bytes = memory_needed(slot_op);
        let sent =
            if bytes > LANE_PAYLOAD_MAX && self.context.view.load().is_alone() { 0 } else { bytes };
        let Ok(mut permit) = self.context.transient_memory.reserve_if_large(sent) else {
            return ExecutionResult::MemoryBusy;
        };
        self.evict_ahead(spec, slot_op, to_drive);
        // The other parts of a reserved command may have run, and its memory was checked before.
        let is_committed =
            operation.context.reservation.is_some() && matches!(spec.runs, Runs::FanOut(_));
        let mut more = 0;
        for _ in 0..RESERVE_ATTEMPTS_MAX {
            let mut shard = self.context.store.lock(slot_op.slot);
            let needs = (more > 0 || needs_memory(spec, slot_op)) && !is_committed;
            if needs
                && let Err(need) =
                    reserve_memory(&self.context.store, &mut shard, spec, slot_op, more)
            {
                drop(shard);
                if !self.free_memory(spec, slot_op, need, to_drive) {
                    break;
                }
            } else {
                // Load the view under the lock. If a view was published before the lock was taken,
                // the repair of its new replicas may already have compared the earlier writes, so
                // this write must be queued for those replicas.
                let view = self.context.view.load();
                if let Some(obstacle) = self.obstacle(&mut shard, operation) {
                    return obstacle;
                }

                let mut keyspace = SlotKeyspace::new(self, &mut shard, operation);
                keyspace.permit = permit;
                keyspace.may_repeat = more == 0;
                keyspace.enable_replication(&view, bytes);
                keyspace.tag_events(operation.context.writer);
                keyspace.run(spec, slot_op, reply.reborrow());
                let Some(short) = keyspace.shortage else {
                    let reply = &reply.out[start..];
                    let ended = (keyspace.end_with(operation.context.receipt_for(reply)), reply);
                    return self.queue_written(&view, &mut shard, operation, ended, to_drive);
                };
                permit = keyspace.permit;
                reply.out.truncate(start);
                match short {
                    MemoryShortage::Store(bytes) => more = bytes,
                    MemoryShortage::Transient => return ExecutionResult::MemoryBusy,
                }
            }
        }
        self.context.metrics.store.refused.increment(1);
        refuse(reply, errors::OOM)
    }

    /// Returns whether an operation could remove or show an item for which a blocked client has
    /// been woken. For a reserved key that was checked before, and the client would wait for it.
    #[inline(never)]
    fn would_overtake(&self, Operation { spec, slot_op, context, .. }: Operation<'_, '_>) -> bool {
        context.reservation.is_none()
            && transaction::steps(spec, slot_op.db, &slot_op.args).any(|step| {
                let tolerance = blocking::tolerance(step.spec, step.args);
                let has_turn = |name| {
                    let place = self.context.store.place_in(slot_op.slot, step.db, name);
                    self.observers.waits.has_turn(place.stored(), step.spec.is_write(), tolerance)
                };
                tolerance < blocking::TOLERATES_ALL
                    && step.spec.runs != Runs::Script
                    && parse::keys(step.spec, step.args).any(has_turn)
            })
    }

    /// Queues an operation's writes for the replicas.
    #[inline]
    fn queue_written(
        &self,
        view: &View,
        shard: &mut Shard,
        operation: Operation<'_, '_>,
        (mut items, reply): (Option<WriteBatch>, &[u8]),
        to_drive: &mut ToDrive,
    ) -> ExecutionResult {
        self.usage.observe_operation(shard, operation, reply.len());
        let slot = operation.slot_op.slot;
        let Some(items) = &mut items else {
            return match self.end_without_writes(shard, operation, reply, to_drive) {
                // A blocking command that finds nothing tries again, instead of replying.
                ExecutionResult::Done if !operation.spec.flags.has(Flags::BLOCKING) => {
                    self.replication.confirm_unchanged(shard, slot, to_drive).into()
                }
                executed => executed,
            };
        };
        debug_assert!(shard.header(slot).copy.is_in_sync(), "only a copy in sync takes writes");
        self.context.metrics.store.writes_client.increment(1);
        if let Some(receipt) = &operation.context.receipt {
            Provenance::Arguments(receipt.id, &operation.slot_op.args).mark(view, slot, items);
        }
        self.replication.queue_write(view, slot, items, to_drive).into()
    }

    /// Returns why this node cannot execute an operation now, if it cannot.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the usual case is shorter than a call")]
    fn obstacle(&self, shard: &mut Shard, operation: Operation<'_, '_>) -> Option<ExecutionResult> {
        let Operation { spec, slot_op, context, .. } = operation;
        if context.receipt.is_some_and(|it| shard.receipts.is_cancelled(it.id.call)) {
            return Some(ExecutionResult::NotPrimary(None));
        }
        let obstacle = self.obstacle_for(shard, spec, slot_op, context.reservation, || {
            transaction::steps(spec, slot_op.db, &slot_op.args).flat_map(|step| {
                let access = if step.spec.is_write() { Access::Write } else { Access::Read };
                parse::keys(step.spec, step.args).map(move |name| (name, access))
            })
        });
        if obstacle.is_none()
            && self.observers.waits.has_waiters()
            && self.would_overtake(operation)
        {
            return Some(ExecutionResult::Locked);
        }
        if matches!(obstacle, Some(ExecutionResult::Locked)) && self.pops_nothing(shard, operation)
        {
            let keys = || parse::keys(spec, &slot_op.args).map(|name| (name, Access::Read));
            return self.obstacle_for(shard, spec, slot_op, context.reservation, keys);
        }
        obstacle
    }

    /// Returns whether an operation is a pop whose keys are missing. It then only reads, and need
    /// not wait for the workers that have reserved those keys on their way to another queue.
    #[cold]
    fn pops_nothing(
        &self,
        shard: &Shard,
        Operation { spec, slot_op, now, .. }: Operation<'_, '_>,
    ) -> bool {
        let is_missing = |name| {
            let place = self.context.store.place_in(slot_op.slot, slot_op.db, name);
            !state_of(shard.find(slot_op.slot, place.stored()), now).is_live
        };
        (spec.flags.has(Flags::BLOCKING) || spec.id.has(Property::Pops))
            && parse::keys(spec, &slot_op.args).all(is_missing)
    }

    /// Like [`Self::obstacle`], for an operation that accesses the given keys.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the usual case is shorter than a call")]
    pub(crate) fn obstacle_for<'k, K: Iterator<Item = (&'k [u8], Access)>>(
        &self,
        shard: &mut Shard,
        spec: &CommandSpec,
        slot_op: &SlotOperation<'_>,
        reservation: Option<ReservationId>,
        keys: impl FnOnce() -> K,
    ) -> Option<ExecutionResult> {
        let header = shard.header(slot_op.slot);
        let elsewhere = self.check_role(header, spec, slot_op);
        if elsewhere.is_some() || !self.key_locks.may_block(header) {
            return elsewhere;
        }
        // A replica has no queue for locks. So it refuses a read of keys that a transaction holds,
        // and the coordinator retries that read until the slot has a primary that answers.
        let is_primary = header.copy.is_primary();
        // While clients are blocked, a blocking command such as `BLPOP` is allowed to bypass the
        // slot's queue, because the queued commands may be waiting for it to take its item. That
        // reorders nothing, because its client has no other command in flight.
        let passes_queue = spec.flags.has(Flags::BLOCKING) && self.observers.waits.has_waiters();
        self.key_locks.is_blocked(shard, slot_op.slot, keys(), passes_queue, reservation).then(
            || {
                if is_primary {
                    ExecutionResult::Locked
                } else {
                    ExecutionResult::NotPrimary(self.roles.hint(slot_op.slot))
                }
            },
        )
    }

    /// Returns whether another replica may have acknowledged writes that this one gets only by a
    /// claim.
    #[cold]
    fn may_lack_acknowledged_writes(&self) -> bool {
        let copies = self.context.view.load().table.facts.replicas;
        (2..copies).contains(&self.context.options.acks.needed(copies))
    }

    /// Returns a refusal if this node is not the primary, unless the operation is a read with the
    /// `failover` flag and this copy is in sync and not doubtful. A primary also refuses if the
    /// coordinator names a term (not 0) other than its own. In that case, this node may have
    /// refused an earlier command of the same connection, which this command must not overtake.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the usual case is shorter than a call")]
    fn check_role(
        &self,
        header: &SlotHeader,
        spec: &CommandSpec,
        slot_op: &SlotOperation<'_>,
    ) -> Option<ExecutionResult> {
        let may_read = slot_op.failover
            && !spec.is_write()
            && header.copy.is_in_sync()
            && (!header.copy.is_doubtful() || Rule::Fence.is_broken())
            && !self.may_lack_acknowledged_writes();
        let is_primary =
            header.copy.is_primary() || Rule::PrimaryRole.is_broken() && header.copy.is_in_sync();
        if !is_primary && !may_read {
            return Some(ExecutionResult::NotPrimary(self.roles.hint(slot_op.slot)));
        }
        let is_other = slot_op.term != 0 && slot_op.term != header.copy.term().counter;
        (header.copy.is_primary() && is_other && !Rule::CommandOrder.is_broken())
            .then(|| ExecutionResult::NotPrimary(Some(self.context.own_hint(header.copy.term()))))
    }
}
