//! The policy of a program that runs alone. It waits and retries until its deadline, may use a
//! script thread, and may lock the keyspace.
//!
//! A flush cannot be undone. So a program that reaches one is first *rehearsed* to its end, as if
//! the database were empty. If it fails there, nothing is written or flushed.
//!
//! A script that stops at each missing key runs on the script thread, and waits there for each
//! fetch. Each of its first 2,048 keys allows a script about two more commands before it counts as
//! long.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::errors;
use chickadee_base::types::{Blocks as _, Instant, Key, Slot};
use chickadee_command::transaction::has_script;

use chickadee_peer::wire::operation::{OperationReply, needs_many_slots};
use chickadee_peer::wire::transaction::LockMode;
use chickadee_script::Stop;

use super::Transactor;
use super::attempt::{Attempt, Interruption, LockedValues};
use super::commit::Changes;
use super::driver::{Driver, Policy, Run, WIDE_ROUND_KEYS};
use crate::execution::executor::queue::LOCKED;
use crate::execution::locks::table::LEASE;
use crate::execution::program::Programs;
use crate::execution::program::base::BaseValue;
use crate::execution::program::history::{History, Record};
use crate::execution::program::keyspace_view::KeyspaceQuery;
use crate::execution::program::runner::{
    Checkpoint, Completion, Pace, RunOptions, RunResult, Scope,
};
use crate::execution::program::scripts::{NODE_STOPPING, stop_error};
use crate::execution::program::steps::{WantedKeys, declared_keys, walks_values};
use crate::execution::program::write_buffer::Source;
use crate::limits::{BRIEF_KEYS_MAX, HEAVY_BYTES, WIDE_READ_KEYS};

use crate::routing::call::program::Program;

use crate::routing::call::error_reply;

/// The runs of a program see the same current time until that time is this many milliseconds old. A
/// program that derives key names from the time thus touches the same keys in each run.
const TIME_KEPT_MILLIS: u64 = 50;
/// The number of consecutive runs that may each find only one or two *missing* keys: keys that are
/// not locked and fetched yet. After that, a script waits for each missing key instead of being run
/// again.
const SHORT_RUNS_MAX: usize = 8;
/// The number of runs after which `TIME` stays the same, in case the script derives the names of
/// its missing keys from it.
const LIVE_TIME_RUNS: usize = 3;
/// How long the script thread waits for one missing key to be locked and fetched.
const KEY_TIMEOUT: Duration = Duration::from_millis(50);

/// One program in flight.
struct LoneProgram {
    program: Arc<Program>,
    pace: Pace,
    /// The mode that the program's commands allow. A wide reader tries shared locks instead.
    declared_mode: LockMode,
    /// Whether the program has flushed, or has committed the writes before its flush.
    has_written: bool,
    /// Whether the program may be *blind*: it only replaces values and reads none, so it can run
    /// before it has its locks.
    is_blind: bool,
    /// Whether a program without scripts is too slow for a thread that serves clients.
    is_heavy: bool,
    /// Whether a script needs more memory than the `scripts-spare` thread allows, and so must run
    /// on a `scripts` thread.
    needs_main_thread: bool,
    short_runs: usize,
    retries_until: Option<Instant>,
    /// The result of the last complete run.
    reply: OperationReply,
    checkpoint: Option<Checkpoint>,
    /// The query for which the program needs the keyspace lock.
    query: Option<KeyspaceQuery>,
    rehearsal: Rehearsal,
    may_catch_oom: bool,
}

/// The state of the rehearsal that precedes a program's first flush.
enum Rehearsal {
    Due,
    /// The history from before it.
    Running(Arc<History>),
    Passed,
}

/// The locked values, as the source of a write buffer.
pub(super) struct LockedSource {
    values: Arc<LockedValues>,
    /// If set, the run requests each key that is not locked yet, and waits for it. Otherwise the
    /// run continues without that key, and must be repeated.
    line: Option<KeyChannel>,
    /// The history of a rehearsal, which says what is flushed.
    rehearsed: Option<Arc<History>>,
}

/// The channels by which the script thread asks for a key and gets it.
struct KeyChannel {
    requests: tokio::sync::mpsc::Sender<(Key, bool)>,
    values: mpsc::Receiver<Option<Arc<BaseValue>>>,
}

impl LockedSource {
    pub(super) fn of(attempt: &Attempt<'_, '_>) -> Self {
        Self { values: Arc::clone(attempt.values()), line: None, rehearsed: None }
    }
}

impl Source for LockedSource {
    fn load(&mut self, key: &Key, wants_value: bool) -> Option<Arc<BaseValue>> {
        if self.rehearsed.as_ref().is_some_and(|history| history.keyspace.is_flushed(key.db())) {
            return Some(Arc::new(BaseValue::unknown()));
        }
        if let Some((_, base)) = self.values.get(key.db(), key.name()) {
            return Some(Arc::clone(base));
        }
        // One failure closes the channel: a late answer must not be mistaken for the next key's.
        let line = self.line.take()?;
        line.requests.try_send((key.clone(), wants_value)).ok()?;
        let base = line.values.recv_timeout(KEY_TIMEOUT).ok()??;
        self.line = Some(line);
        Some(base)
    }

    fn expected_keys(&self) -> usize {
        self.values.len()
    }
}

/// A source for a blind run. It has no stored values: it returns a placeholder for a key whose
/// value is not needed, and `None` otherwise.
struct BlindSource(Arc<BaseValue>);

impl Source for BlindSource {
    fn load(&mut self, _key: &Key, wants_value: bool) -> Option<Arc<BaseValue>> {
        (!wants_value).then(|| Arc::clone(&self.0))
    }
}

impl Transactor {
    /// Runs a program as a transaction of its own. Returns its reply, and its wait for locks.
    pub(super) async fn run_alone(
        self: &Arc<Self>,
        program: &Arc<Program>,
        deadline: Instant,
    ) -> (OperationReply, Duration) {
        let mut driver = Driver::new(self, Scope::Cluster, deadline);
        let mut lone = LoneProgram::new(Arc::clone(program), &mut driver);
        self.programs.undeclared.predict(program, &mut driver.wanted);
        let result = Box::pin(lone.commit_parts(&mut driver)).await;
        (lone.conclude(self, result), driver.waited)
    }

    /// Runs a program under locks in a slot of which this node is the primary. Returns `None` if it
    /// has lost that role instead.
    pub(super) async fn run_locked(
        self: &Arc<Self>,
        program: Program,
        slot: Slot,
        deadline: Instant,
    ) -> Option<OperationReply> {
        let mut driver = Driver::new(self, Scope::Slot(slot), deadline);
        let mut lone = LoneProgram::new(Arc::new(program), &mut driver);
        match Box::pin(lone.commit_parts(&mut driver)).await {
            Err(Interruption::Retry(_) | Interruption::Busy | Interruption::Timeout)
                if has_lost_slot(&driver) =>
            {
                None
            }
            result => Some(lone.conclude(self, result)),
        }
    }
}

/// Returns whether a program is confined to one slot, and this node is no longer its primary.
fn has_lost_slot(driver: &Driver<'_>) -> bool {
    matches!(driver.scope, Scope::Slot(slot) if driver.transactor.context.own_term(slot) == 0)
}

impl Policy for LoneProgram {
    /// Only the first attempt runs blind. It sends its lock requests together with its writes, so
    /// it fails instead of waiting if another transaction holds a lock.
    fn run_blind(&mut self, driver: &Driver<'_>) -> Option<Changes> {
        if !std::mem::take(&mut self.is_blind) {
            return None;
        }
        let Transactor { context, programs, transactions, .. } = &**driver.transactor;
        let now = context.clock.wall();
        let options = RunOptions::of(&self.program, &driver.history, now, driver.random_seed);
        let options =
            RunOptions { speculates: false, pace: self.pace, scope: driver.scope, ..options };
        let mut source = BlindSource(Arc::new(BaseValue::unknown()));
        let result = self.program.with_step(|it| programs.run_program(it, &mut source, options));
        let RunResult::Complete(completion) = result else { return None };
        let is_busy = |slot: &Slot| transactions.contention.is_busy(*slot, now);
        let is_blind = completion.reads.is_empty() && !completion.writes.is_empty();
        (is_blind && !completion.writes.keys().any(is_busy)).then(|| self.accept(completion))
    }

    async fn run(
        &mut self,
        driver: &mut Driver<'_>,
        attempt: &mut Attempt<'_, '_>,
    ) -> Result<Run, Interruption> {
        let Transactor { context, programs, .. } = &**driver.transactor;
        let refused = |error: &str| Err(Interruption::Refused(error.to_owned()));
        if !matches!(self.pace, Pace::Plain(_))
            && context.running_clock.now() >= driver.limits.deadline
        {
            return refused(stop_error(Stop::Time));
        }
        let wall = context.clock.wall();
        if wall.saturating_since(driver.now) > TIME_KEPT_MILLIS {
            driver.now = wall;
        }
        if driver.runs <= LIVE_TIME_RUNS {
            let time = (driver.runs == LIVE_TIME_RUNS).then(|| programs.unique_time(driver.scope));
            Arc::make_mut(&mut driver.history).pin_time(time);
        }
        match self.run_once(driver, attempt).await? {
            RunResult::Complete(completion) if self.rehearse(driver, &completion) => {}
            RunResult::Complete(completion) => {
                self.note_habits(programs, &completion);
                if driver.mode != self.declared_mode && completion.has_effects() {
                    driver.mode = self.declared_mode;
                    self.retries_until = None;
                    return Err(Interruption::Retry(LOCKED));
                }
                return Ok(Run::Complete(self.accept(completion)));
            }
            RunResult::Incomplete(missing) => {
                let is_short = (1..=2).contains(&missing.keys.len());
                self.short_runs = if is_short { self.short_runs + 1 } else { 0 };
                let is_long =
                    self.short_runs >= SHORT_RUNS_MAX || missing.keys.len() > BRIEF_KEYS_MAX;
                if is_long && matches!(self.pace, Pace::Brief) {
                    self.pace = Pace::Long(driver.limits);
                }
                programs.undeclared.note(&self.program, missing.keys.iter().map(|(key, _)| key));
                return Ok(Run::Incomplete(missing));
            }
            RunResult::Long if matches!(self.pace, Pace::Plain(_)) => self.is_heavy = true,
            RunResult::Long => {
                self.needs_main_thread = matches!(self.pace, Pace::Long(_));
                self.pace = Pace::Long(driver.limits);
            }
            RunResult::NeedsKeyspace(query) if driver.keyspace.is_some() => {
                Box::pin(driver.answer_query(&query)).await?;
            }
            RunResult::NeedsKeyspace(query) => {
                self.query = Some(*query);
                return Err(Interruption::NeedsKeyspace);
            }
            RunResult::OutOfScope(_) => return Err(Interruption::OutOfScope),
            RunResult::Failed(error) => return refused(error),
        }
        Ok(Run::Again)
    }

    fn retries(&mut self, driver: &mut Driver<'_>, is_busy: bool) -> bool {
        let Transactor { context, roles, .. } = &**driver.transactor;
        if !is_busy && driver.wanted.slots().any(|slot| roles.has_no_live_copy(slot)) {
            return false;
        }
        // A busy slot has a primary, so this wait may last as long as one for a lock. One attempt
        // with many keys can outlast the operation timeout.
        self.retries_until.take_if(|_| is_busy || driver.wanted.len() > WIDE_ROUND_KEYS);
        let now = context.clock.now();
        let until = *self.retries_until.get_or_insert(now + context.options.op_timeout);
        now < until.min(driver.deadline) && !has_lost_slot(driver)
    }
}

impl LoneProgram {
    fn new(program: Arc<Program>, driver: &mut Driver<'_>) -> Self {
        (driver.wanted, driver.mode) = program.with_step(declared_keys);
        let is_script = program.with_step(|step| has_script(step.spec, step.args));
        let declared_mode = driver.mode;
        let readers = &driver.transactor.programs.wide_readers;
        if is_script && program.with_step(|step| readers.contains(step)) {
            driver.mode = LockMode::Shared;
        }
        Self {
            program,
            declared_mode,
            pace: if is_script { Pace::Brief } else { Pace::Plain(None) },
            is_blind: !is_script && !driver.wanted.wants_any_value(),
            is_heavy: false,
            has_written: false,
            needs_main_thread: false,
            short_runs: 0,
            retries_until: None,
            reply: Bytes::new().into(),
            checkpoint: None,
            query: None,
            rehearsal: Rehearsal::Due,
            may_catch_oom: false,
        }
    }

    /// Counts the result, and returns the reply for the client.
    fn conclude(self, transactor: &Transactor, result: Result<(), Interruption>) -> OperationReply {
        let metrics = &transactor.context.metrics.transactions;
        let error = match result {
            Ok(()) => {
                metrics.committed.increment(1);
                return self.reply;
            }
            Err(Interruption::Unknown(why)) => {
                return error_reply(self.program.proto, &transactor.report_unknown(1, why)).into();
            }
            Err(Interruption::Timeout | Interruption::NeedsKeyspace) => errors::try_again(LOCKED),
            Err(Interruption::Busy) => errors::try_again("a slot of the transaction stayed busy"),
            Err(Interruption::Retry(why)) => errors::try_again(why),
            Err(Interruption::Refused(error)) => error,
            Err(Interruption::OutOfScope) => {
                metrics.failed.increment(1);
                return needs_many_slots();
            }
        };
        metrics.failed.increment(1);
        let error = if self.has_written { errors::after_writes(&error) } else { error };
        error_reply(self.program.proto, &error).into()
    }

    async fn commit_parts(&mut self, driver: &mut Driver<'_>) -> Result<(), Interruption> {
        loop {
            let has_written = match driver.commit(self).await {
                Err(Interruption::Refused(error)) if self.may_catch_oom && error == errors::OOM => {
                    self.may_catch_oom = false;
                    Arc::make_mut(&mut driver.history).note_lack_of_memory();
                    continue;
                }
                Err(Interruption::NeedsKeyspace) if let Some(query) = self.query.take() => {
                    Box::pin(driver.answer_query(&query)).await?;
                    self.retries_until = None;
                    continue;
                }
                result => result?,
            };
            self.has_written |= has_written;
            let Some(Checkpoint { records, flush, proto }) = self.checkpoint.take() else {
                return Ok(());
            };
            let history = Arc::make_mut(&mut driver.history);
            for record in records {
                history.push(record);
            }
            driver.wanted = WantedKeys::new();
            self.retries_until = None;
            self.has_written = true;
            Box::pin(driver.flush(flush, proto)).await?;
        }
    }

    /// Begins, continues or ends the rehearsal after a valid run. Returns `false` if the run is
    /// none, and needs none.
    fn rehearse(&mut self, driver: &mut Driver<'_>, completion: &Completion) -> bool {
        let Some(Checkpoint { records, flush, .. }) = &completion.checkpoint else {
            let Rehearsal::Running(history) = &self.rehearsal else { return false };
            driver.history = Arc::clone(history);
            driver.limits.deadline = driver.transactor.programs.script_limits().deadline;
            self.rehearsal = Rehearsal::Passed;
            return true;
        };
        match self.rehearsal {
            Rehearsal::Passed => return false,
            Rehearsal::Running(..) => {}
            Rehearsal::Due => {
                self.rehearsal = Rehearsal::Running(Arc::clone(&driver.history));
            }
        }
        let history = Arc::make_mut(&mut driver.history);
        for record in records {
            history.push(record.clone());
        }
        history.push(Record::new(&flush.borrowed_args(), Bytes::from_static(b"+OK\r\n")));
        history.keyspace.assume_flush(flush);
        true
    }

    /// Records what a valid run shows about the next runs of its script.
    fn note_habits(&self, programs: &Programs, completion: &Completion) {
        if matches!(self.pace, Pace::Plain(_)) {
            return;
        }
        self.program.with_step(|step| {
            if completion.has_effects() || completion.reads.len() >= WIDE_READ_KEYS {
                programs.wide_readers.set(step, !completion.has_effects());
            }
            let needs_locks = !matches!(self.pace, Pace::Brief)
                || !completion.messages.is_empty()
                || completion.has_read_time
                || completion.reads.len() > BRIEF_KEYS_MAX;
            programs.lock_users.set(step, needs_locks);
        });
    }

    /// Keeps the result of a valid run, and returns its changes.
    fn accept(&mut self, completion: Completion) -> Changes {
        let Completion { now, reply, details, writes, messages, checkpoint, .. } = completion;
        self.reply = OperationReply { bytes: reply.into(), details };
        self.checkpoint = checkpoint;
        self.may_catch_oom = completion.may_catch_oom;
        let receipt = self.program.context.receipt.map(|it| (it.id, self.reply.bytes.clone()));
        Changes { now, writes, messages, receipt, voters: Vec::new() }
    }

    /// Returns whether a program without scripts reads large values, or many, in full.
    fn walks_many_values(&self, attempt: &Attempt<'_, '_>) -> bool {
        let bytes = || attempt.values().values().map(|(_, base)| base.bytes()).sum::<usize>();
        matches!(self.pace, Pace::Plain(_))
            && (attempt.values().len() > WIDE_ROUND_KEYS || bytes() > HEAVY_BYTES)
            && self.program.with_step(walks_values)
    }

    /// Runs the program once on the locked values.
    async fn run_once(
        &mut self,
        driver: &mut Driver<'_>,
        attempt: &mut Attempt<'_, '_>,
    ) -> Result<RunResult, Interruption> {
        let Transactor { context, programs, .. } = &**driver.transactor;
        let mut thread = None;
        self.is_heavy = self.is_heavy || self.walks_many_values(attempt);
        if matches!(self.pace, Pace::Long(_)) || self.is_heavy {
            let since = context.running_clock.now();
            let may_use_spare = !self.is_heavy && !self.needs_main_thread;
            let permit = programs.scripts.wait_for_turn(may_use_spare).await;
            driver.limits.is_on_spare = permit.is_spare();
            thread = Some(permit);
            driver.limits.deadline += context.running_clock.now().saturating_since(since);
        }
        if let Pace::Long(limits) = &mut self.pace {
            *limits = driver.limits;
        } else if self.is_heavy {
            self.pace = Pace::Plain(Some(programs.script_limits().deadline));
        }
        let program = Arc::clone(&self.program);
        let history = Arc::clone(&driver.history);
        let pace = self.pace;
        let Driver { now, random_seed, scope, .. } = *driver;
        let mut source = LockedSource::of(attempt);
        source.rehearsed =
            matches!(self.rehearsal, Rehearsal::Running(..)).then(|| Arc::clone(&history));
        let run = move |programs: &Programs, source: &mut LockedSource| {
            let options = RunOptions::of(&program, &history, now, random_seed);
            let options = RunOptions { pace, scope, ..options };
            program.with_step(|step| programs.run_program(step, source, options))
        };
        let Some(thread) = thread else {
            let since = context.clock.now();
            let result = run(programs, &mut source);
            // Leases cannot be renewed while a program occupies this thread. So if this run of a
            // program without scripts was slow, further runs use the script thread.
            let is_slow = context.clock.now().saturating_since(since) > LEASE / 4;
            self.is_heavy = is_slow && matches!(pace, Pace::Plain(_));
            return Ok(result);
        };

        // A script that discovers only one missing key per run would need as many runs as it has
        // keys. So after `SHORT_RUNS_MAX` such runs, it requests missing keys over a channel, and
        // waits for them. That wait blocks the thread, so it is allowed only if scripts have a
        // thread of their own, which they lack in a simulation.
        let (requests, mut receiver) = tokio::sync::mpsc::channel(1);
        let (answers, values) = mpsc::sync_channel(1);
        let waits = self.short_runs >= SHORT_RUNS_MAX && programs.scripts.has_own_thread();
        source.line = waits.then_some(KeyChannel { requests, values });
        let serve_keys = async {
            let answers = answers;
            while let Some((key, wants_value)) = receiver.recv().await {
                driver.wanted.insert(key.clone(), wants_value);
                let _the_run_may_have_gone_on =
                    answers.try_send(attempt.extend(key, wants_value).await);
            }
        };
        let run = thread.run(programs, move |programs| run(programs, &mut source));
        tokio::join!(biased; run, serve_keys).0.ok_or(Interruption::Retry(NODE_STOPPING))
    }
}
