//! One run of a program on a write buffer.
//!
//! A run has no effect outside its result, so the caller may repeat it as often as it likes.
//!
//! A *miss* is an access to a key or block that is not available from the write buffer's `Source`,
//! which supplies the stored values. A run with a miss is invalid, and serves only to find out what
//! must be loaded.
//!
//! A run ends early at a flush, which is a `Checkpoint`. The program then runs again from the
//! start. The commands up to the flush are its *history*, and get their recorded replies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::limits::REPLY_LIMIT_MIN;
use chickadee_base::resp::{Encoder, Proto, errors};
use chickadee_base::ring::slot_of;
use chickadee_base::types::{Db, Instant, Key, Slot, WallMillis};
use chickadee_command::glob::GlobMatcher;
use chickadee_command::key::scan::SlotKeysCommand;
use chickadee_command::limits::SLOT_REPLY_MAX;
use chickadee_command::lookups::Lookups;
use chickadee_command::number::parse_integer;
use chickadee_command::pubsub::is_message;
use chickadee_command::script_trace::ScriptTrace;
use chickadee_command::table::parse;
use chickadee_command::table::spec::Group;
use chickadee_command::transaction::{Step, steps};
use chickadee_command::{
    self as command, ChannelCommand, CommandError, CommandSpec, Id, Keyspace, KeyspaceCommand,
    OwnedCommand, Runs, WatchedState, work,
};
use chickadee_peer::quarantine::thread::{Stage, begin_stage};
use chickadee_peer::wire::operation::{OperationContext, OperationReply, ReplyDetails};
use chickadee_script::{self as script, Commands, Stop};

use super::base::BaseValue;
use super::history::{History, Record};
use super::info::info;
use super::keyspace_view::{KeyspaceQuery, KeyspaceRun};
use super::overdraft::Overdraft;
use super::scripts::{NEEDS_SOURCE, ScriptLimits, stop_error};
use super::time::write_time;
use super::write_buffer::{Missing, SlotWrites, Source, WriteBuffer, WriteBufferOptions};
use super::{Programs, steps as program};
use crate::context::NodeContext;
use crate::events::publisher::audience::{ChannelQuery, local_audience};
use crate::fault_injection::inject_into;
use crate::limits::{
    BRIEF_KEY_WORK, BRIEF_KEYS_MAX, FETCHED_STRINGS_DIVISOR, PROGRAM_REPLY_CAPACITY,
    SCRIPT_CHANGES_MAX, SCRIPT_MESSAGES_MAX, WRITE_BUFFER_BYTES_MAX,
};
use crate::routing::call::program::Program;
use crate::routing::call::{args_len, hazard};

/// The work limit of a *brief* run, one on a thread that serves clients: about a millisecond.
pub(super) const BRIEF_WORK: usize = 100_000;
/// The time after which a run on such a thread starts no further slow command. The count of work
/// does not cover the time that commands take.
pub(super) const BRIEF_TIME: Duration = Duration::from_millis(100);
/// The memory limit of a brief run, in bytes.
pub(super) const BRIEF_MEMORY: usize = 1024 * 1024;
/// The bytes that are charged for a published message in addition to its channel and payload.
const MESSAGE_OVERHEAD: usize = 256;
/// The most readings of `TIME` that are pinned. Later ones follow the clock, so that a script can
/// wait for it.
const PINNED_READINGS_MAX: u64 = 1_024;
/// The units of work that are charged for each name of a listing, apart from matching it.
const LISTED_NAME_WORK: usize = 10;
/// The keys of its write buffer for which a command over the keyspace is charged a unit of work.
const KEYS_PER_WORK: usize = 16;
/// The error of a script whose commands differ from those of its history.
const NOT_REPEATABLE: &str = "ERR the script does not do the same when it runs once more";

/// How long a run may take.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pace {
    /// A script on a thread that serves clients.
    Brief,
    /// A script on one of the threads for long scripts.
    Long(ScriptLimits),
    /// A program without scripts. It has a deadline on a script thread, and is brief elsewhere.
    Plain(Option<Instant>),
}

/// The keys that a program may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    NoKeys,
    Slot(Slot),
    Cluster,
}

/// The inputs of a run, apart from the program and the values.
#[derive(Clone, Copy)]
pub(crate) struct RunOptions<'o> {
    pub(crate) now: WallMillis,
    /// The random seed. It is the same for all runs of a program, so that they touch the same keys.
    pub(crate) random_seed: u64,
    pub(crate) pace: Pace,
    pub(crate) scope: Scope,
    pub(crate) context: &'o OperationContext,
    /// Whether the run continues after a miss, to find further missing keys and blocks.
    pub(crate) speculates: bool,
    pub(crate) history: &'o History,
    pub(crate) proto: Proto,
    /// Bytes that the reply may have.
    pub(crate) reply_limit: usize,
}

impl<'o> RunOptions<'o> {
    /// Returns the options of a brief run over any keys.
    pub(crate) const fn of(
        program: &'o Program,
        history: &'o History,
        now: WallMillis,
        random_seed: u64,
    ) -> Self {
        let Program { ref context, proto, reply_limit, .. } = *program;
        let pace = Pace::Brief;
        let scope = Scope::Cluster;
        Self {
            now,
            random_seed,
            pace,
            scope,
            context,
            speculates: true,
            history,
            proto,
            reply_limit,
        }
    }
}

/// How a run has ended.
pub(crate) enum RunResult {
    /// The run is valid, and may be committed.
    Complete(Completion),
    /// The program needs keys or blocks that the source lacks.
    Incomplete(Missing),
    /// The program needs more time or memory than a brief run has, or more memory than a run on the
    /// `scripts-spare` thread has.
    Long,
    /// The program needs keys outside its scope. If the scope was [`Scope::NoKeys`] and one slot
    /// may be enough, the value is the slot of the first key that the program tried to use.
    OutOfScope(Option<Slot>),
    /// The program needs the keyspace lock, or an answer under it.
    NeedsKeyspace(Box<KeyspaceQuery>),
    /// The program was stopped, with this error.
    Failed(&'static str),
}

/// The result of a valid run.
pub(crate) struct Completion {
    pub(crate) now: WallMillis,
    pub(crate) reply: Vec<u8>,
    pub(crate) details: ReplyDetails,
    pub(crate) reads: Vec<(Key, WatchedState)>,
    pub(crate) writes: BTreeMap<Slot, SlotWrites>,
    /// The `PUBLISH` and `SPUBLISH` commands of scripts.
    pub(crate) messages: Vec<OwnedCommand>,
    /// Set if the program continues after the commit. `reply` is then meaningless.
    pub(crate) checkpoint: Option<Checkpoint>,
    /// Whether the program should run again if its writes are refused with `OOM`.
    pub(crate) may_catch_oom: bool,
    /// Whether a script has called `TIME`. Only key locks keep commits in the order of readings.
    pub(crate) has_read_time: bool,
}

impl Completion {
    /// Returns whether the run does more than read and reply.
    pub(crate) fn has_effects(&self) -> bool {
        !self.writes.is_empty() || !self.messages.is_empty() || self.checkpoint.is_some()
    }
}

/// The point at which a program has reached a flush.
pub(crate) struct Checkpoint {
    /// The commands since the previous checkpoint, with their replies.
    pub(crate) records: Vec<Record>,
    pub(crate) flush: OwnedCommand,
    /// The protocol of its reply.
    pub(crate) proto: Proto,
}

/// Executes the commands of a program on a write buffer.
pub(super) struct Runner<'r> {
    programs: &'r Programs,
    options: RunOptions<'r>,
    buffer: WriteBuffer<'r>,
    memory: usize,
    /// The start of the run, on the rough clock.
    began: Duration,
    /// Bytes of the published messages, and of the commands and replies recorded for the history.
    bytes: usize,
    work: usize,
    /// The work that a brief run may add for each key of its write buffer.
    key_work: usize,
    /// The value of `work` and the write buffer's number of misses, both as of the most recent
    /// miss.
    last_miss: (usize, usize),
    /// The number of commands so far.
    position: usize,
    scripts: u64,
    /// Whether the last script may catch `OOM`. As in Redis, one with a shebang fails as a whole.
    may_catch_oom: bool,
    lookups: Lookups,
    messages: Vec<OwnedCommand>,
    /// The questions about subscribers that this run has answered for this node alone. They make
    /// the run invalid.
    queries: BTreeSet<ChannelQuery>,
    /// Whether the reply of the current command is used.
    is_reply_used: bool,
    /// The number of `RANDOMKEY` commands so far.
    draws: u64,
    /// The number of readings of `TIME` so far.
    readings: u64,
    /// The first reading of `TIME` in the current script.
    first_reading: Option<u64>,
    /// The size of the write buffer before this program, which earlier programs of its group commit
    /// have filled.
    inherited_bytes: usize,
    records: Vec<Record>,
    /// The commands so far, if the request asks for a trace of the script along with the reply.
    script_trace: Option<ScriptTrace>,
    /// The reason for [`Stop::Restart`].
    interruption: Option<Interruption>,
}

/// The result of one program of a group commit.
pub(super) struct MemberRun<'r> {
    pub(super) buffer: WriteBuffer<'r>,
    /// The reply; `None` if the program did not reach its end.
    pub(super) reply: Option<OperationReply>,
    pub(super) messages: Vec<OwnedCommand>,
    pub(super) queries: BTreeSet<ChannelQuery>,
    pub(super) work: usize,
    /// The size of the reply and the messages.
    pub(super) bytes: usize,
}

enum Interruption {
    Result(RunResult),
    Checkpoint(OwnedCommand, Proto),
}

impl Programs {
    pub(super) fn buffer_options(
        &self,
        now: WallMillis,
        random_seed: u64,
        scope: Scope,
    ) -> WriteBufferOptions<'_> {
        WriteBufferOptions {
            now,
            max_value_size: self.context.options.max_value(),
            hash_seed: self.context.store.hash_seed(),
            random_seed,
            spans_slots: scope == Scope::Cluster,
            has_idle_times: !self.context.store.evicts_without_expiry(),
            programs: self,
        }
    }

    /// Runs a program on a new write buffer. The caller must hold no shard lock.
    pub(crate) fn run_program(
        &self,
        whole: Step<'_, '_>,
        source: &mut dyn Source,
        options: RunOptions<'_>,
    ) -> RunResult {
        let buffer = self.buffer_options(options.now, options.random_seed, options.scope);
        let mut runner = self.runner(WriteBuffer::new(source, buffer), options);
        if options.scope == Scope::Cluster {
            runner.key_work = BRIEF_KEY_WORK;
        }
        let (ended, reply) = runner.run_whole(whole);
        runner.end(ended, reply)
    }

    /// Runs a program on the write buffer of its group commit.
    pub(super) fn run_member<'r>(
        &'r self,
        whole: Step<'_, '_>,
        buffer: WriteBuffer<'r>,
        options: RunOptions<'r>,
    ) -> MemberRun<'r> {
        let mut runner = self.runner(buffer, options);
        let (ended, reply) = runner.run_whole(whole);
        let details = runner.take_details();
        let reply = reply.filter(|_| ended.is_ok() && runner.interruption.is_none());
        let bytes = runner.bytes + reply.as_ref().map_or(0, Vec::len);
        let reply = reply.map(|reply| OperationReply { bytes: reply.into(), details });
        let Runner { buffer, messages, queries, work, .. } = runner;
        MemberRun { buffer, reply, messages, queries, work, bytes }
    }

    fn runner<'r>(&'r self, buffer: WriteBuffer<'r>, options: RunOptions<'r>) -> Runner<'r> {
        let is_brief = matches!(options.pace, Pace::Brief);
        Runner {
            programs: self,
            options,
            began: self.context.clock.roughly(),
            inherited_bytes: buffer.bytes(),
            buffer,
            memory: match options.pace {
                Pace::Brief => BRIEF_MEMORY,
                Pace::Long(limits) => {
                    limits.memory(self.context.transient_memory.limit().min(WRITE_BUFFER_BYTES_MAX))
                }
                Pace::Plain(_) => self.context.transient_memory.limit().min(WRITE_BUFFER_BYTES_MAX),
            },
            bytes: if is_brief { 0 } else { options.history.bytes() },
            work: 0,
            key_work: 0,
            last_miss: (0, 0),
            position: 0,
            scripts: 0,
            may_catch_oom: false,
            lookups: Lookups::default(),
            messages: Vec::new(),
            queries: BTreeSet::new(),
            is_reply_used: true,
            draws: 0,
            readings: 0,
            first_reading: None,
            records: Vec::new(),
            script_trace: options.context.trace.map(ScriptTrace::with_limit),
            interruption: None,
        }
    }

    /// Runs commands on one value and discards the results. As a side effect, the blocks that the
    /// commands read are loaded into `base`. Stops after `BRIEF_TIME`.
    pub(crate) fn trace(
        &self,
        key: &Key,
        base: &Arc<BaseValue>,
        commands: &[Bytes],
        now: WallMillis,
    ) {
        struct OneKey<'k>(&'k Key, &'k Arc<BaseValue>);
        impl Source for OneKey<'_> {
            fn load(&mut self, key: &Key, _wants_value: bool) -> Option<Arc<BaseValue>> {
                (key == self.0).then(|| Arc::clone(self.1))
            }
        }
        let mut source = OneKey(key, base);
        let mut buffer = WriteBuffer::new(&mut source, self.buffer_options(now, 0, Scope::Cluster));
        let (args, mut reply): (Vec<&[u8]>, _) =
            (commands.iter().map(|it| &**it).collect(), vec![]);
        let until = self.context.clock.roughly() + BRIEF_TIME;
        for step in steps(Id::Exec.spec(), Db::default(), &args) {
            let running = hazard::enter(step.spec, step.args);
            if step.spec.runs == Runs::Script
                || running.is_none()
                || self.context.clock.roughly() > until
                || buffer.bytes() > self.context.transient_memory.limit()
            {
                break;
            }
            begin_stage(Stage::Buffered);
            buffer.select(step.db);
            reply.clear();
            let mut encoder = Encoder::within(&mut reply, Proto::Resp2, SLOT_REPLY_MAX);
            buffer.next_random = super::trace::random_of(step);
            buffer.begin_command(step.args);
            command::execute(step.spec, step.args, &mut buffer, &mut encoder);
        }
    }
}

impl Runner<'_> {
    /// Runs the program. Returns how it has ended, and its reply unless that is too long.
    fn run_whole(&mut self, whole: Step<'_, '_>) -> (Result<(), Stop>, Option<Vec<u8>>) {
        let Some(_running) = hazard::enter(whole.spec, whole.args) else {
            return (self.interrupt(RunResult::Failed(errors::QUARANTINED)), None);
        };
        begin_stage(Stage::Buffered);
        let RunOptions { proto, reply_limit, context, .. } = self.options;
        self.buffer.tag_events(context.writer);
        self.buffer.overdraft = Overdraft::Denied;
        let max_value = self.programs.context.options.max_value();
        let longest = max_value.saturating_add(REPLY_LIMIT_MIN).max(SLOT_REPLY_MAX);
        let mut reply = Vec::with_capacity(PROGRAM_REPLY_CAPACITY);
        let mut encoder = Encoder::within(&mut reply, proto, reply_limit.min(longest));
        let ended = program::run(self, whole, context, &mut encoder);
        let is_too_long = encoder.take_back();
        if context.wants_lookup {
            self.lookups.put_trailer(&mut reply);
        }
        (ended, (!is_too_long).then_some(reply))
    }

    fn take_details(&mut self) -> ReplyDetails {
        let lookups = self.lookups;
        let Some(trace) = self.script_trace.take() else { return ReplyDetails::default() };
        ReplyDetails { lookups, trace: Some(Box::new(trace)), ..ReplyDetails::default() }
    }

    /// Runs a command of a `MULTI`. The trace omits it, because the connection knows it already.
    pub(super) fn run_queued(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        reply: &mut Encoder<'_>,
    ) -> Result<(), Stop> {
        self.buffer.overdraft = Overdraft::Denied;
        let trace = self.script_trace.take();
        // The coordinator of the `MULTI` counts the receivers of a message.
        let result = if is_message(spec) {
            self.run_for_effect(spec, args, reply)
        } else {
            self.run(spec, args, reply)
        };
        self.script_trace = trace;
        result
    }

    pub(super) fn select(&mut self, db: Db) {
        self.buffer.select(db);
    }

    /// Returns whether a watched key has changed since the client's `WATCH`.
    pub(super) fn has_changed(
        &mut self,
        name: &[u8],
        seen: Option<WatchedState>,
    ) -> Result<bool, Stop> {
        // A script with a history has already passed this check, before its first checkpoint.
        if !self.options.history.is_empty() {
            return Ok(false);
        }
        let has_changed = seen.is_none_or(|seen| self.buffer.has_changed(name, seen));
        self.note_misses()?;
        Ok(has_changed)
    }

    /// Returns the source with this hash. Ends the run if this node lacks it.
    pub(super) fn source_of(
        &mut self,
        function: Option<&[u8]>,
        hash: &[u8],
    ) -> Result<Bytes, Stop> {
        let text = self.programs.source_of(function, hash);
        text.map_or_else(|| self.interrupt(RunResult::Failed(NEEDS_SOURCE)), Ok)
    }

    /// Returns the memory limit and the random seed for the next script.
    pub(super) fn begin_script(&mut self, text: &[u8]) -> Result<(usize, u64), Stop> {
        if text.len() > script::SHORT_MAX && matches!(self.options.pace, Pace::Brief) {
            return self.interrupt(RunResult::Long);
        }
        self.scripts += 1;
        self.may_catch_oom = !text.starts_with(b"#!");
        self.buffer.overdraft = Overdraft::Undecided;
        self.first_reading = None;
        Ok((self.memory, self.options.random_seed.wrapping_add(self.scripts)))
    }

    /// Calls `run`, which executes a Redis function. With `Pace::Long`, the function is meanwhile
    /// listed in `FUNCTION STATS`, with the arguments `words`.
    pub(super) fn run_listed<'w>(
        &mut self,
        words: impl Iterator<Item = &'w [u8]>,
        run: impl FnOnce(&mut Self) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let programs = self.programs;
        let is_long = matches!(self.options.pace, Pace::Long(_));
        let _listed =
            is_long.then(|| programs.scripts.enter_function(words, programs.context.clock.now()));
        run(self)
    }

    fn interrupt<T>(&mut self, result: RunResult) -> Result<T, Stop> {
        self.interruption.get_or_insert(Interruption::Result(result));
        Err(Stop::Restart)
    }

    /// Ends a run that has missed a key or a block, unless the run should continue in order to find
    /// further missing ones.
    fn note_misses(&mut self) -> Result<(), Stop> {
        if self.buffer.misses() > self.last_miss.1 {
            self.last_miss = (self.work, self.buffer.misses());
        }
        if self.buffer.misses() > 0 && !self.options.speculates {
            Err(Stop::Restart)
        } else {
            Ok(())
        }
    }

    /// Checks that there is time for another slow command.
    fn check_time(&mut self) -> Result<(), Stop> {
        let NodeContext { clock, running_clock, .. } = &*self.programs.context;
        match self.options.pace {
            Pace::Long(limits) => self.programs.check_script_limits(self.work, limits),
            Pace::Plain(Some(deadline)) if running_clock.now() >= deadline => Err(Stop::Time),
            Pace::Brief | Pace::Plain(None) if clock.roughly() > self.began + BRIEF_TIME => {
                self.interrupt(RunResult::Long)
            }
            Pace::Brief | Pace::Plain(_) => Ok(()),
        }
    }

    /// Returns whether the current command fails with `OOM`. After a change, that would leave the
    /// script half done, so its commit is refused instead.
    fn lacks_memory_for(&self, spec: &CommandSpec) -> bool {
        self.options.history.lacks_memory()
            && self.may_catch_oom
            && self.options.history.get(self.position - 1).is_none()
            && self.buffer.change_count() == 0
            && self.buffer.overdraft.is_first_addition(spec)
    }

    fn check_memory(&self, more: usize) -> Result<(), Stop> {
        let bytes = (self.bytes + self.buffer.bytes() - self.inherited_bytes).saturating_add(more);
        let is_too_much = !matches!(self.options.pace, Pace::Plain(_))
            && (self.buffer.key_count() + self.buffer.change_count() > SCRIPT_CHANGES_MAX
                || self.messages.len() > SCRIPT_MESSAGES_MAX);
        let fetched = self.buffer.fetched_bytes();
        let fetches_too_much = fetched > self.memory
            && (fetched > WRITE_BUFFER_BYTES_MAX
                || fetched as u64 > self.programs.context.store.limit() / FETCHED_STRINGS_DIVISOR);
        if bytes > self.memory || is_too_much || fetches_too_much {
            Err(Stop::Memory)
        } else {
            Ok(())
        }
    }

    fn end(mut self, ended: Result<(), Stop>, reply: Option<Vec<u8>>) -> RunResult {
        let is_invalid = self.buffer.misses() > 0 || !self.queries.is_empty();
        if is_invalid && !matches!(ended, Err(Stop::Killed | Stop::Time)) {
            return RunResult::Incomplete(Missing {
                queries: self.queries,
                ..self.buffer.into_missing()
            });
        }
        let details = self.take_details();
        let (reply, checkpoint) = match (ended, self.interruption, reply) {
            (_, Some(Interruption::Result(result)), _) => return result,
            (_, Some(Interruption::Checkpoint(flush, proto)), _) => {
                (Vec::new(), Some(Checkpoint { records: self.records, flush, proto }))
            }
            (Ok(()), None, Some(reply)) => (reply, None),
            (Ok(()), None, None) => return RunResult::Failed(errors::REPLY_TOO_LONG),
            (Err(Stop::Memory), None, _) => {
                return match self.options.pace {
                    Pace::Brief => RunResult::Long,
                    Pace::Long(limits) if limits.is_on_spare => RunResult::Long,
                    Pace::Long(_) if self.scripts > 0 => {
                        RunResult::Failed(stop_error(Stop::Memory))
                    }
                    Pace::Long(_) | Pace::Plain(_) => {
                        RunResult::Failed(errors::TRANSACTION_NEEDS_MEMORY)
                    }
                };
            }
            (Err(Stop::Time), None, _) if self.scripts == 0 => {
                return RunResult::Failed(errors::TRANSACTION_TOOK_TOO_LONG);
            }
            (Err(stop), None, _) => return RunResult::Failed(stop_error(stop)),
        };
        if self.buffer.misses() > 0 {
            return RunResult::Incomplete(self.buffer.into_missing());
        }
        let (reads, writes) = self.buffer.into_parts(self.readings > 0);
        let now = self.options.now;
        let messages = self.messages;
        let may_catch_oom = self.may_catch_oom && !self.options.history.lacks_memory();
        RunResult::Complete(Completion {
            now,
            reply,
            details,
            reads,
            writes,
            messages,
            checkpoint,
            may_catch_oom,
            has_read_time: self.readings > 0,
        })
    }

    /// Runs a command that is not part of the history.
    fn execute(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        reply: &mut Encoder<'_>,
    ) -> Result<(), Stop> {
        if let Err(error) = spec.check_level(|| self.programs.context.level()) {
            reply.error(error);
            return Ok(());
        }
        if self.lacks_memory_for(spec) {
            reply.error(errors::OOM);
            return Ok(());
        }
        if spec.runs == Runs::Keyspace {
            return self.run_on_keyspace(spec, args, reply);
        }
        if !matches!(spec.runs, Runs::Slot | Runs::FanOut(_)) {
            self.run_without_keys(spec, args, reply);
            return Ok(());
        }
        let mut slots = parse::keys(spec, args).map(slot_of);
        match self.options.scope {
            Scope::Cluster => {}
            _ if parse::reads_other_keys(spec, args) => {
                return self.interrupt(RunResult::OutOfScope(None));
            }
            Scope::NoKeys if let Some(slot) = slots.next() => {
                return self.interrupt(RunResult::OutOfScope(Some(slot)));
            }
            Scope::Slot(own) if !slots.all(|slot| slot == own) => {
                return self.interrupt(RunResult::OutOfScope(None));
            }
            Scope::NoKeys | Scope::Slot(_) => {}
        }
        if self.position > 1 && work::may_be_slow(spec) {
            self.check_time()?;
        }
        let Some(_running) = hazard::enter(spec, args) else {
            return self.interrupt(RunResult::Failed(errors::QUARANTINED));
        };
        inject_into(args);
        self.buffer.begin_command(args);
        self.lookups.add_keys(spec, args, &mut self.buffer);
        command::execute(spec, args, &mut self.buffer, reply);
        self.buffer.end_command(spec, args);
        self.note_misses()
    }

    fn run_on_keyspace(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        reply: &mut Encoder<'_>,
    ) -> Result<(), Stop> {
        let history = self.options.history;
        let db = self.buffer.db();
        if self.options.scope != Scope::Cluster {
            return self.interrupt(RunResult::OutOfScope(None));
        }
        let query = KeyspaceQuery::new(spec, db, args);
        self.charge_work(self.buffer.key_count() / KEYS_PER_WORK)?;
        let command = match SlotKeysCommand::parse(spec, args) {
            Ok(Some(command)) => {
                return history.keyspace.answer_for_slot(self, command, query, reply);
            }
            Ok(None) => KeyspaceCommand::parse(spec, args),
            Err(error) => Err(error),
        };
        match command {
            Err(error) => error.encode(reply),
            Ok(KeyspaceCommand::Flush { .. }) if history.is_recording() => {
                self.interruption
                    .get_or_insert(Interruption::Checkpoint(query.command, reply.proto()));
                return Err(Stop::Restart);
            }
            Ok(KeyspaceCommand::Flush { .. }) => return Err(self.ask(query)),
            Ok(command) => {
                let store = &self.programs.context.store;
                history.keyspace.answer(self, store, (command, query), reply)?;
            }
        }
        Ok(())
    }

    /// Returns the next reading of `TIME`.
    fn read_time(&mut self) -> u64 {
        self.readings += 1;
        let reading = match (self.options.history.pinned_time(), self.first_reading) {
            (Some(pinned), _) if self.readings <= PINNED_READINGS_MAX => pinned + self.readings - 1,
            (_, Some(first)) => first.max(self.programs.context.clock.wall_micros()),
            (_, None) => *self.first_reading.insert(self.programs.unique_time(self.options.scope)),
        };
        self.programs.script_clock.advance_to(reading);
        reading
    }

    /// Runs one of the few commands without keys.
    fn run_without_keys(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        reply: &mut Encoder<'_>,
    ) {
        if spec.id == Id::Time {
            return write_time(self.read_time(), reply);
        }
        if let Some(number) = selected(spec, args) {
            return match self.buffer.database(number) {
                Ok(db) => {
                    self.buffer.select(db);
                    reply.ok();
                }
                Err(error) => error.encode(reply),
            };
        }
        if (spec.group, spec.runs) != (Group::PubSub, Runs::Nodes) {
            return answer_plainly(self.programs, spec, args, reply);
        }
        let command = match ChannelCommand::parse(spec, args) {
            Ok(command) => command,
            Err(error) => return error.encode(reply),
        };
        self.bytes += MESSAGE_OVERHEAD + args_len(args);
        if is_message(spec) {
            self.messages.push(OwnedCommand::copy(spec, self.buffer.db(), args));
        }
        if self.is_reply_used && self.programs.context.view.load().peers().next().is_some() {
            let query = ChannelQuery::new(spec, args);
            if let Some(result) = self.options.history.audience(&query) {
                return result.write(&command, reply);
            }
            self.queries.insert(query);
        }
        local_audience(&self.programs.observers.channels, &command).write(&command, reply);
    }
}

impl<'r> KeyspaceRun<'r> for Runner<'r> {
    type Stop = Stop;

    fn buffer(&mut self) -> &mut WriteBuffer<'r> {
        &mut self.buffer
    }

    fn is_match(&mut self, pattern: &[u8], name: &[u8]) -> Result<bool, Stop> {
        let mut matcher = GlobMatcher::new(pattern, name);
        loop {
            let mut steps = BRIEF_WORK;
            let is_match = matcher.resume(&mut steps);
            self.charge_work(LISTED_NAME_WORK + BRIEF_WORK - steps)?;
            if let Some(is_match) = is_match {
                return Ok(is_match);
            }
        }
    }

    fn next_draw(&mut self) -> u64 {
        self.draws += 1;
        self.draws
    }

    fn ask(&mut self, query: KeyspaceQuery) -> Stop {
        let result = RunResult::NeedsKeyspace(Box::new(query));
        self.interruption.get_or_insert(Interruption::Result(result));
        Stop::Restart
    }
}

impl Commands for Runner<'_> {
    fn clock(&self) -> Duration {
        self.programs.context.clock.now().saturating_since(Instant::default())
    }

    fn allow_oom(&mut self) {
        self.buffer.overdraft = Overdraft::Granted;
    }

    fn run_for_effect(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        reply: &mut Encoder<'_>,
    ) -> Result<(), Stop> {
        self.is_reply_used = false;
        let result = self.run(spec, args, reply);
        self.is_reply_used = true;
        result
    }

    fn charge_work(&mut self, work: usize) -> Result<(), Stop> {
        self.work = self.work.saturating_add(work);
        let is_plain = matches!(self.options.pace, Pace::Plain(_));
        // After a miss, the script runs on wrong values and might never end. So it may continue
        // only while it keeps finding more misses.
        if self.buffer.misses() > 0 && !is_plain && self.work - self.last_miss.0 > BRIEF_WORK {
            return Err(Stop::Restart);
        }
        let brief_work = BRIEF_WORK + self.key_work * self.buffer.key_count().min(BRIEF_KEYS_MAX);
        match self.options.pace {
            Pace::Brief if self.work > brief_work => self.interrupt(RunResult::Long),
            Pace::Brief | Pace::Plain(_) => Ok(()),
            Pace::Long(limits) => self.programs.check_script_limits(self.work, limits),
        }
    }

    fn run(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        reply: &mut Encoder<'_>,
    ) -> Result<(), Stop> {
        let history = self.options.history;
        self.position += 1;
        if !self.lacks_memory_for(spec) {
            self.buffer.overdraft.note_command(spec);
        }
        if let Some(trace) = &mut self.script_trace {
            trace.record(spec, self.buffer.db(), args);
        }
        if let Some(record) = history.get(self.position - 1) {
            let Some(recorded) = record.reply_to(args) else {
                return self.interrupt(RunResult::Failed(NOT_REPEATABLE));
            };
            reply.encoded(recorded);
            // The recorded outcome counts, even if `client.databases` has changed since.
            if let Some(number) = selected(spec, args).filter(|_| recorded.starts_with(b"+"))
                && let Some(db) = u8::try_from(number).ok().and_then(Db::from_number)
            {
                self.buffer.select(db);
            }
        } else {
            // Charge the size of a command in advance only in a program with scripts, because a
            // script can pass one long string many times. With `Pace::Plain`, the size of the
            // arguments is not limited here.
            let is_plain = matches!(self.options.pace, Pace::Plain(_));
            self.check_memory(if is_plain {
                0
            } else {
                args_len(args) + parse::offset(spec, args)
            })?;

            if history.is_recording() {
                let mut own = Vec::new();
                self.execute(
                    spec,
                    args,
                    &mut Encoder::within(&mut own, reply.proto(), reply.room()),
                )?;
                reply.encoded(&own);
                let record = Record::new(args, own.into());
                self.bytes += record.len();
                self.records.push(record);
            } else {
                self.execute(spec, args, reply)?;
            }
            if !is_plain {
                self.check_memory(0)?;
            }
        }
        Ok(())
    }
}

/// Returns the number that a `SELECT` names.
fn selected(spec: &CommandSpec, args: &[&[u8]]) -> Option<i64> {
    let (Id::Select, [_, number]) = (spec.id, args) else { return None };
    str::from_utf8(number).ok()?.parse().ok()
}

/// Answers or refuses a script's command that has no keys.
fn answer_plainly(
    programs: &Programs,
    spec: &CommandSpec,
    args: &[&[u8]],
    reply: &mut Encoder<'_>,
) {
    match (spec.id, args) {
        (Id::Ping, [_]) => reply.simple("PONG"),
        (Id::Ping | Id::Echo, [_, message]) => reply.bulk(message),
        (Id::Time, _) => write_time(programs.unique_time(Scope::Cluster), reply),
        (Id::Info, [_, sections @ ..]) => {
            reply.verbatim(*b"txt", info(&programs.context.store, sections));
        }
        (Id::Wait, [_, count, timeout]) => {
            match parse_integer(count).and_then(|_| parse_integer(timeout)) {
                Ok(0..) => reply.count(programs.replication.other_copies()),
                Ok(_) => reply.error("ERR timeout is negative"),
                Err(error) => error.encode(reply),
            }
        }
        (Id::Select, _) => CommandError::NO_SUCH_DATABASE.encode(reply),
        _ => reply.error("ERR This Redis command is not allowed from script"),
    }
}
