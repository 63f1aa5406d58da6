//! The run of a group commit: its programs run one after the other on a common write buffer, and
//! commit together. Each has its own reply, and the limits of a brief run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chickadee_base::types::{Slot, WallMillis};
use chickadee_command::table::parse::reads_other_keys;
use chickadee_command::transaction::{Step, steps};
use chickadee_command::{Flags, OwnedCommand, Property};
use chickadee_peer::wire::operation::OperationReply;

use super::Programs;
use super::history::History;
use super::runner::{BRIEF_MEMORY, BRIEF_TIME, BRIEF_WORK, RunOptions, Scope};
use super::steps::walked_bytes;
use super::write_buffer::{Missing, SlotWrites, Source, WriteBuffer};
use crate::routing::call::args_len;
use crate::routing::call::program::Program;

/// The most programs in a group.
pub const GROUP_PROGRAMS_MAX: usize = 256;
/// The work and the memory after which a run starts no further program.
const GROUP_WORK: usize = 8 * BRIEF_WORK;
const GROUP_MEMORY: usize = 2 * BRIEF_MEMORY;
/// The most arguments of a program in a group, and their size in bytes.
const MEMBER_ARGS_MAX: usize = 256;
const MEMBER_BYTES_MAX: usize = 64 * 1024;
/// The work of reading one byte in a command such as `SUNIONSTORE`.
const WALK_WORK: usize = 2;

/// How the run of a group has ended.
pub(crate) enum GroupResult {
    Complete(GroupCompletion),
    /// Something is missing, first for the program at this position.
    Incomplete(usize, Missing),
    /// The program at this position has to run alone, and has spoiled the write buffer.
    Unfit(usize),
}

/// The result of a valid run of a group.
pub(crate) struct GroupCompletion {
    /// The replies of the first programs. The others have not run.
    pub(crate) replies: Vec<OperationReply>,
    pub(crate) writes: BTreeMap<Slot, SlotWrites>,
    pub(crate) messages: Vec<OwnedCommand>,
    /// The positions of the programs that have messages.
    pub(crate) publishers: Vec<usize>,
}

/// Returns whether a program may join a group. A blocking command may not, because it has to end
/// with its client. The work of `LCS` and of `SORT` patterns does not follow from the keys' sizes.
pub(crate) fn fits_group_commit(whole: Step<'_, '_>) -> bool {
    whole.args.len() <= MEMBER_ARGS_MAX
        && args_len(whole.args) <= MEMBER_BYTES_MAX
        && !whole.spec.flags.has(Flags::BLOCKING)
        && !steps(whole.spec, whole.db, whole.args).any(|step| {
            step.spec.id.has(Property::Quadratic)
                || step.spec.runs == chickadee_command::Runs::Keyspace
                || reads_other_keys(step.spec, step.args)
        })
}

/// Returns the work of a program's commands that read several stored values whole, if it has any.
fn walk_work(program: &Program, source: &mut dyn Source) -> Option<usize> {
    program.with_step(|whole| walked_bytes(whole, source)).map(|bytes| WALK_WORK * bytes)
}

/// Returns whether a program has to run alone because of the size of its values.
pub(crate) fn is_heavy(program: &Program, source: &mut dyn Source) -> bool {
    walk_work(program, source) > Some(BRIEF_WORK)
}

impl Programs {
    /// Runs programs on one new write buffer. The caller must hold no shard lock.
    pub(crate) fn run_group(
        &self,
        members: &[Arc<Program>],
        source: &mut dyn Source,
        history: &History,
        now: WallMillis,
        seed: u64,
    ) -> GroupResult {
        let walks: Vec<_> = members.iter().map(|program| walk_work(program, source)).collect();
        let mut buffer = WriteBuffer::new(source, self.buffer_options(now, seed, Scope::Cluster));
        let mut replies = Vec::with_capacity(members.len());
        let mut messages = Vec::new();
        let mut publishers = Vec::new();
        let mut queries = BTreeSet::new();
        let mut first_miss = None;
        let mut work = 0;
        let mut bytes = 0;
        let until = self.context.clock.roughly() + BRIEF_TIME;
        for (position, program) in members.iter().enumerate() {
            let seed = xxhash_rust::xxh3::xxh3_64_with_seed(&position.to_le_bytes(), seed);
            let options = RunOptions::of(program, history, now, seed);
            let touched = buffer.key_count();
            let run = program.with_step(|whole| self.run_member(whole, buffer, options));
            buffer = run.buffer;
            queries.extend(run.queries);
            if buffer.misses() > 0 || !queries.is_empty() {
                first_miss.get_or_insert(position);
                self.undeclared.note(program, buffer.missing_after(touched));
            } else if let Some(reply) = run.reply {
                replies.push(reply);
                publishers.extend((!run.messages.is_empty()).then_some(position));
                messages.extend(run.messages);
            } else {
                return GroupResult::Unfit(position);
            }
            // The values that a program reads whole may have grown in the write buffer.
            work += run.work + walks[position].map_or(0, |stored| stored + buffer.bytes());
            bytes += run.bytes;
            let is_late = self.context.clock.roughly() > until;
            if is_late || work > GROUP_WORK || bytes + buffer.bytes() > GROUP_MEMORY {
                break;
            }
        }
        if let Some(position) = first_miss {
            return GroupResult::Incomplete(position, Missing { queries, ..buffer.into_missing() });
        }
        let writes = buffer.into_parts(false).1;
        GroupResult::Complete(GroupCompletion { replies, writes, messages, publishers })
    }
}
