//! Runs a command on many keys in one step, if this node is the primary of all their slots.
//!
//! The locks of the store shards make it atomic, so it needs no reservation.

use chickadee_base::limits::READ_AHEAD_MAX;
use chickadee_base::resp::errors;
use chickadee_command::table::parse::keys;
use chickadee_command::{CommandSpec, Merge, Property, Runs};
use chickadee_peer::wire::operation::OperationContext;
use chickadee_store::{Access, KeyPlace};
use smallvec::SmallVec;

use super::SlotExecutor;
use super::joint_commit::LockedShards;
use crate::execution::primary::Primary;
use crate::execution::primary::eviction::memory_for;
use crate::limits::{FAN_OUT_STEP, WAVE_BYTES_MAX};
use crate::peers::link::ToDrive;
use crate::peers::link::quorum::PendingWrite;
use crate::routing::call::merge::ReplyMerger;
use crate::routing::call::operation::Operation;
use crate::routing::call::{CommandCall, args_len, error_reply, hazard, operation_of};

/// A command that has run.
pub(crate) struct JointResult {
    pub(crate) merged: ReplyMerger,
    /// The waits before the reply may be sent.
    pub(crate) awaited: Vec<PendingWrite>,
}

/// Returns the arguments of the command for just the key at this position.
fn only_key<'a>(spec: &CommandSpec, args: &[&'a [u8]], position: usize) -> SmallVec<[&'a [u8]; 3]> {
    let step = usize::from(spec.keys.step);
    let own = &args[1 + position * step..][..step];
    std::iter::once(args[0]).chain(own.iter().copied()).collect()
}

impl SlotExecutor {
    /// Runs a command whose replies are merged. Returns `None`, with nothing changed, if a key is
    /// elsewhere or has to wait, or if the command is large.
    pub(crate) fn run_keys_jointly(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
    ) -> Option<JointResult> {
        let CommandCall { spec, args, proto, .. } = *call;
        let Runs::FanOut(merge) = spec.runs else { return None };
        let places = self.own_places(call)?;
        let _running = hazard::enter(spec, args)?;
        let mut merged = ReplyMerger::new(merge, places.len(), proto, call.reply_limit);
        if !context.wants_lookup {
            merged.omit_lookups();
        }
        let mut result = JointResult { merged, awaited: Vec::new() };
        if spec.needs_memory() && !self.admit_bytes(memory_for(args)) {
            result.merged.add(&[], error_reply(proto, errors::OOM));
            return Some(result);
        }
        let mut to_drive = ToDrive::new();
        let has_run = self.run_locked(call, context, &places, &mut result, &mut to_drive);
        if !to_drive.is_empty() {
            self.replicator.drive(to_drive);
        }
        has_run.then_some(result)
    }

    /// Returns the places of a command's keys, if it is small and this node serves them all.
    fn own_places(&self, call: &CommandCall<'_>) -> Option<SmallVec<[KeyPlace; 2]>> {
        let CommandCall { spec, args, db, .. } = *call;
        let count = args.len() / usize::from(spec.keys.step);
        if count > FAN_OUT_STEP || args_len(args) > WAVE_BYTES_MAX {
            return None;
        }
        let store = &self.context.store;
        let mut places = SmallVec::<[KeyPlace; 2]>::new();
        for name in keys(spec, args) {
            let place = store.place(db, name);
            if !self.roles.hints().is_own(place.slot()) {
                return None;
            }
            if places.len() == 1 {
                places.reserve_exact(count - 1);
            }
            places.push(place);
        }
        for next in places.chunks(READ_AHEAD_MAX).filter(|_| count > 2) {
            store.warm(next.iter().map(KeyPlace::spot), Access::of(spec.is_write()));
        }
        Some(places)
    }

    fn run_locked(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        places: &[KeyPlace],
        JointResult { merged, awaited }: &mut JointResult,
        to_drive: &mut ToDrive,
    ) -> bool {
        let CommandCall { spec, args, now, .. } = *call;
        let mut shards = LockedShards::of(&self.context.store, places.iter().map(KeyPlace::slot));
        let is_free =
            |place: &KeyPlace| self.primary.is_free(shards.shard(place.slot()), spec, place);
        if !places.iter().all(is_free) {
            return false;
        }
        let view = self.context.view.load();
        let is_lookup = spec.id.has(Property::SnapshotRead);
        let only_removes = spec.is_write() && spec.runs == Runs::FanOut(Merge::Sum);
        let mut reply = Vec::new();
        for (position, place) in places.iter().enumerate() {
            let slot = place.slot();
            let shard = shards.shard(slot);
            if only_removes && Primary::has_nothing_to_remove(&view, shard, place) {
                continue;
            }
            let args = only_key(spec, args, position);
            let slot_op = &operation_of(&CommandCall { args: &args, ..*call }, slot);
            let operation = Operation { spec, slot_op, context, now, place: Some(place) };
            let mut own = None;
            if is_lookup {
                self.primary.read_key_locked(shard, operation, args[1], |entry, _| {
                    merged.add_entry(position, entry);
                });
            } else {
                reply.clear();
                own = self.primary.write_locked(&view, shard, operation, &mut reply, to_drive);
                merged.add_local(&[position], &mut reply);
            }
            awaited.extend(self.replication.release(slot, own));
            if merged.bytes() > WAVE_BYTES_MAX {
                return false;
            }
        }
        true
    }
}
