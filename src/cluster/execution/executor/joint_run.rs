//! Runs a brief program over several slots without key locks, in a cluster of one node.
//!
//! As with a script on one slot, the write buffer reads the store, and commits if nothing that it
//! has loaded has changed. Whatever has to wait, publishes, reads `TIME` or takes long is left to a
//! transaction, as is a program that has had four conflicts.

use std::sync::Arc;

use chickadee_base::ring::slot_of;
use chickadee_base::types::{Blocks as _, Key, Slot, WallMillis};
use chickadee_command::WatchedState;
use chickadee_command::pubsub::is_message;
use chickadee_command::transaction::{Step, has_script, steps};
use chickadee_peer::wire::operation::OperationContext;
use chickadee_peer::wire::transaction::Writes;
use chickadee_store::Shard;

use super::SlotExecutor;
use super::joint_commit::LockedShards;
use super::script::CONFLICTS_MAX;
use crate::execution::locks::table::Access;
use crate::execution::primary::watch::{self, state_of};
use crate::execution::program::base::BaseValue;
use crate::execution::program::history::History;
use crate::execution::program::runner::{Pace, RunOptions, RunResult, Scope};
use crate::execution::program::steps::walks_values;
use crate::execution::program::write_buffer::Source;
use crate::limits::{BRIEF_KEYS_MAX, HEAVY_BYTES, JOINT_BYTES_MAX};
use crate::routing::call::operation::ReplyTo;
use crate::routing::call::{CommandCall, args_len, error_reply};

/// All slots of this node's store, as the source of a write buffer.
struct JointSource<'s> {
    executor: &'s SlotExecutor,
    program: Step<'s, 's>,
    now: WallMillis,
    loaded: Vec<(Slot, Key, WatchedState)>,
    /// The size of the loaded values.
    bytes: usize,
    /// Whether the program needs a transaction. Nothing more is loaded then.
    has_refused: bool,
}

impl Source for JointSource<'_> {
    fn load(&mut self, key: &Key, wants_value: bool) -> Option<Arc<BaseValue>> {
        let Self { executor, now, .. } = *self;
        let slot = slot_of(key.name());
        let mut shard = executor.context.store.lock(slot);
        self.has_refused |= self.loaded.len() >= BRIEF_KEYS_MAX
            || !shard.header(slot).copy.is_primary()
            || self.must_wait(&mut shard, slot, key.name(), Access::Read);
        if self.has_refused {
            return None;
        }
        executor.usage.observe_load(&mut shard, slot, key, wants_value, now);
        let base = BaseValue::local(&executor.context, &mut shard, slot, key, wants_value, now);
        drop(shard);
        let was_light = self.bytes <= HEAVY_BYTES;
        self.bytes = self.bytes.saturating_add(base.bytes());
        self.has_refused = was_light && self.bytes > HEAVY_BYTES && walks_values(self.program);
        self.loaded.push((slot, key.clone(), base.seen()));
        (!self.has_refused).then(|| Arc::new(base))
    }

    fn expected_keys(&self) -> usize {
        self.loaded.capacity()
    }
}

impl JointSource<'_> {
    fn must_wait(&self, shard: &mut Shard, slot: Slot, name: &[u8], access: Access) -> bool {
        self.executor.key_locks.may_block(shard.header(slot))
            && self.executor.key_locks.is_blocked(
                shard,
                slot,
                std::iter::once((name, access)),
                false,
                None,
            )
    }

    /// Returns whether no transaction holds a written key.
    fn may_write(&self, shards: &mut LockedShards<'_>, writes: &[(Slot, Writes<'_>)]) -> bool {
        writes.iter().all(|(slot, writes)| {
            let mut names = writes.keys.iter().filter_map(|written| written.key.0.get(1..));
            !names.any(|name| self.must_wait(shards.shard(*slot), *slot, name, Access::Write))
        })
    }

    /// Returns whether all keys would be loaded as they were.
    fn is_unchanged(&self, shards: &mut LockedShards<'_>) -> bool {
        self.loaded.iter().all(|(slot, key, seen)| {
            let shard = shards.shard(*slot);
            state_of(shard.find(*slot, key.stored()), self.now) == *seen
                && !self.must_wait(shard, *slot, key.name(), Access::Read)
        })
    }

    /// Checks the watches of a program that has passed them in its run. The states alone would not
    /// show a key that was created and has vanished since.
    fn keeps_watches(&self, shards: &mut LockedShards<'_>) -> bool {
        let Step { spec, db, args } = self.program;
        let mut watches = steps(spec, db, args).map_while(|it| Some((it.db, it.compared()?)));
        watches.all(|(db, (name, watched))| {
            let slot = slot_of(name);
            let shard = shards.shard(slot);
            let place = shard.place(slot, db, name);
            WatchedState::from_bytes(watched)
                .is_some_and(|it| watch::is_unchanged(shard, &place, it, self.now))
        })
    }
}

impl SlotExecutor {
    /// Runs a program over any slots, and appends its reply. Returns `false`, with nothing written,
    /// if it needs a transaction.
    pub(crate) fn run_jointly(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        mut out: ReplyTo<'_>,
    ) -> bool {
        let CommandCall { spec, db, args, proto, reply_limit, .. } = *call;
        let program = Step { spec, db, args };
        let Some(commands) = self.joint_commands(program) else { return false };
        let metrics = &self.context.metrics.transactions;
        for _ in 0..CONFLICTS_MAX {
            let now = self.context.clock.wall();
            let options = RunOptions {
                now,
                random_seed: self.programs.scripts.next_seed(),
                pace: if has_script(spec, args) { Pace::Brief } else { Pace::Plain(None) },
                scope: Scope::Cluster,
                context,
                speculates: false,
                history: &History::default(),
                proto,
                reply_limit,
            };
            let mut source = self.joint_source(program, commands, now);
            let run = match self.programs.run_program(program, &mut source, options) {
                RunResult::Complete(run) if run.messages.is_empty() && !run.has_read_time => run,
                RunResult::Incomplete(_) if !source.has_refused => continue,
                _ => return false,
            };
            let slots = source.loaded.iter().map(|(slot, ..)| *slot);
            let mut has_conflict = false;
            let result = self.write_jointly(slots, &run.writes, now, |shards, writes| {
                has_conflict = !source.is_unchanged(shards)
                    || !writes.is_empty() && !source.keeps_watches(shards);
                !has_conflict && source.may_write(shards, writes)
            });
            match result {
                Ok(true) => {
                    metrics.committed.increment(1);
                    out.append(&run.reply, run.details);
                    return true;
                }
                Err(error) if !run.may_catch_oom => {
                    metrics.failed.increment(1);
                    out.put(error_reply(proto, error).into());
                    return true;
                }
                Ok(false) if has_conflict => {}
                Ok(false) | Err(_) => return false,
            }
        }
        false
    }

    /// Returns the number of a program's commands; `None` if it will probably need a transaction.
    fn joint_commands(&self, program: Step<'_, '_>) -> Option<usize> {
        let Step { spec, db, args } = program;
        if !self.is_alone()
            || args_len(args) > JOINT_BYTES_MAX
            || self.programs.lock_users.contains(program)
        {
            return None;
        }
        steps(spec, db, args).try_fold(0, |count, step| {
            (count < BRIEF_KEYS_MAX && !is_message(step.spec)).then_some(count + 1)
        })
    }

    fn joint_source<'s>(
        &'s self,
        program: Step<'s, 's>,
        commands: usize,
        now: WallMillis,
    ) -> JointSource<'s> {
        // A single command has a few keys.
        let loaded = Vec::with_capacity(commands.max(3));
        JointSource { executor: self, program, now, loaded, bytes: 0, has_refused: false }
    }
}
