//! Drives a *program* (a command, a script or the commands of a `MULTI`) at its coordinator. An
//! *attempt* locks keys, runs the program and commits. A *run* is one execution of the program. If
//! a run touches keys that are not locked yet, the attempt locks them and makes another run. An
//! interrupted attempt is aborted and retried.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use crate::cluster::call::plan::Port;
use crate::cluster::call::program::Program;
use crate::cluster::call::standalone::run_standalone;
use crate::cluster::call::{ReplyOptions, error_reply};
use crate::cluster::executor::queue::LOCKED;
use crate::cluster::locks::table::LEASE;
use crate::cluster::program::Programs;
use crate::cluster::program::base::BaseValue;
use crate::cluster::program::draft::Source;
use crate::cluster::program::history::{History, Record, as_scan};
use crate::cluster::program::listing::LISTING_BYTES_MAX;
use crate::cluster::program::runner::{Checkpoint, Completion, Pace, RunOptions, RunResult, Scope};
use crate::cluster::program::scripts::{CounterGuard, NODE_STOPPING, ScriptLimits, stop_error};
use crate::cluster::program::steps::{WantedKeys, declared_keys, walks_values};
use crate::command::transaction::has_script;
use crate::command::{Id, OwnedCommand};
use crate::peer::wire::legacy::{needs_many_slots, outcome_of};
use crate::peer::wire::operation::{OperationOutcome, OperationReply};
use crate::peer::wire::transaction::LockMode;
use crate::resp::{Encoder, Proto, errors};
use crate::ring::slot_of;
use crate::runtime::clock::within;
use crate::script::Stop;
use crate::types::{Blocks as _, Db, Instant, Key, Slot, WallMillis};

use super::Transactor;
use super::attempt::{Attempt, Interruption, Leases, LockedValues};
use super::rounds::Messenger;

/// The first pause before another attempt, and the longest.
const PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(100));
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
/// The number of keys above which a round or a run takes considerable time.
const WIDE_ROUND_KEYS: usize = 1_024;
/// The total size of values, in bytes, above which a command that reads them entirely runs on the
/// script thread.
const HEAVY_BYTES: usize = 256 * 1024;
/// How long the script thread waits for one missing key to be locked and fetched.
const KEY_TIMEOUT: Duration = Duration::from_millis(50);

/// The reason why a program ended without producing a reply.
#[derive(Debug)]
pub(in crate::cluster) enum Failure {
    /// The error for the client.
    Error(String),
    /// A program confined to one slot was not executed: it needs others.
    OutOfScope,
    /// A program confined to one slot was not executed: this node is not the primary any more.
    NotPrimary,
}

/// One program in flight.
struct Coordinator<'c> {
    transactor: &'c Arc<Transactor>,
    program: Arc<Program>,
    scope: Scope,
    mode: LockMode,
    pace: Pace,
    limits: ScriptLimits,
    /// The time after which the transaction no longer waits for locks, and no attempt is retried.
    deadline: Instant,
    random_seed: u64,
    now: WallMillis,
    wanted: WantedKeys,
    history: Arc<History>,
    /// Whether the script has already written at a *checkpoint*: before a command over the whole
    /// keyspace, a script commits and continues in a new transaction (see `history`).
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
    waited: Duration,
}

/// The locked values, as the source of a draft.
pub(super) struct LockedSource {
    values: Arc<LockedValues>,
    /// If set, the run requests each key that is not locked yet, and waits for it. Otherwise the
    /// run continues without that key, and must be repeated.
    line: Option<KeyChannel>,
}

/// The channels by which the script thread asks for a key and gets it.
struct KeyChannel {
    requests: tokio::sync::mpsc::Sender<(Key, bool)>,
    values: mpsc::Receiver<Option<Arc<BaseValue>>>,
}

impl LockedSource {
    pub(super) fn of(attempt: &Attempt<'_, '_>) -> Self {
        Self { values: Arc::clone(attempt.values()), line: None }
    }
}

impl Source for LockedSource {
    fn load(&mut self, key: &Key, wants_value: bool) -> Option<Arc<BaseValue>> {
        if let Some(base) = self.values.get(key) {
            return Some(Arc::clone(base));
        }
        // One failure closes the channel: a late answer must not be mistaken for the next key's.
        let line = self.line.take()?;
        line.requests.try_send((key.clone(), wants_value)).ok()?;
        let base = line.values.recv_timeout(KEY_TIMEOUT).ok()??;
        self.line = Some(line);
        Some(base)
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

impl Failure {
    /// Returns the encoded reply for the client.
    pub(in crate::cluster) fn reply(&self, proto: Proto) -> OperationReply {
        match self {
            Self::Error(text) => error_reply(proto, text).into(),
            Self::OutOfScope => needs_many_slots(),
            Self::NotPrimary => {
                error_reply(proto, &errors::try_again(super::attempt::NO_PRIMARY)).into()
            }
        }
    }
}

impl Transactor {
    /// Runs a program as a transaction of its own. Returns its reply, and its wait for locks.
    pub(super) async fn run_alone(
        self: &Arc<Self>,
        program: &Arc<Program>,
        deadline: Instant,
    ) -> (OperationReply, Duration) {
        let mut coordinator =
            Box::new(Coordinator::new(self, Arc::clone(program), Scope::Cluster, deadline));
        self.programs.undeclared.predict(program, &mut coordinator.wanted);
        let result = Box::pin(coordinator.run()).await;
        (result.unwrap_or_else(|failure| failure.reply(program.proto)), coordinator.waited)
    }

    /// Runs a program under locks in a slot of which this node is the primary.
    pub(super) async fn run_locked(
        self: &Arc<Self>,
        program: Program,
        slot: Slot,
        deadline: Instant,
    ) -> Result<OperationReply, Failure> {
        Box::pin(Coordinator::new(self, Arc::new(program), Scope::Slot(slot), deadline).run()).await
    }
}

impl<'c> Coordinator<'c> {
    fn new(
        transactor: &'c Arc<Transactor>,
        program: Arc<Program>,
        scope: Scope,
        deadline: Instant,
    ) -> Self {
        let (wanted, mode) = program.with_step(declared_keys);
        let is_script = program.with_step(|step| has_script(step.row, step.args));
        Self {
            transactor,
            program,
            scope,
            mode,
            pace: if is_script { Pace::Brief } else { Pace::Plain(None) },
            limits: transactor.programs.script_limits(),
            deadline,
            random_seed: transactor.programs.scripts.next_seed(),
            now: WallMillis(0),
            is_blind: !is_script && !wanted.values().any(|wants_value| *wants_value),
            is_heavy: false,
            wanted,
            history: Arc::default(),
            has_written: false,
            needs_main_thread: false,
            short_runs: 0,
            waited: Duration::ZERO,
        }
    }

    async fn run(&mut self) -> Result<OperationReply, Failure> {
        let _running = CounterGuard::on(self.transactor.transactions.running());
        let metrics = &self.transactor.context.metrics.transactions;
        let permit = within(self.time_left(), self.transactor.transactions.permits.acquire()).await;
        let result = match permit {
            Some(_permit) => self.run_to_end().await,
            None => Err(Interruption::Retry(LOCKED)),
        };
        let error = match result {
            Ok(reply) => {
                metrics.committed.increment(1);
                return Ok(reply);
            }
            Err(Interruption::Unknown(why)) => {
                metrics.unknown.increment(1);
                self.transactor.context.metrics.cluster.outcome_unknown.increment(1);
                return Err(Failure::Error(errors::outcome_unknown(why)));
            }
            Err(Interruption::Retry(_) | Interruption::Busy) if self.has_lost_slot() => {
                return Err(Failure::NotPrimary);
            }
            Err(Interruption::Busy) => errors::try_again("a slot of the transaction stayed busy"),
            Err(Interruption::Retry(why)) => errors::try_again(why),
            Err(Interruption::Refused(error)) => error,
            Err(Interruption::OutOfScope) => {
                metrics.failed.increment(1);
                return Err(Failure::OutOfScope);
            }
        };
        metrics.failed.increment(1);
        Err(Failure::Error(if self.has_written { errors::after_writes(&error) } else { error }))
    }

    async fn run_to_end(&mut self) -> Result<OperationReply, Interruption> {
        let mut messenger = Messenger::new(self.transactor);
        loop {
            let (completion, has_written) = self.run_attempts(&mut messenger).await?;
            self.has_written |= has_written;
            let Some(Checkpoint { records, next }) = completion.checkpoint else {
                return Ok(OperationReply {
                    bytes: completion.reply.into(),
                    details: completion.details,
                });
            };
            self.transactor.context.metrics.transactions.splits.increment(u64::from(has_written));
            let history = Arc::make_mut(&mut self.history);
            history.listing.expire();
            for record in records {
                history.push(record);
            }
            self.wanted.clear();
            if let Some(next) = next {
                self.has_written |= next.command.row.is_write();
                let record = self.run_on_keyspace(*next).await?;
                Arc::make_mut(&mut self.history).push(record);
            }
        }
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_since(self.transactor.context.clock.now())
    }

    /// Returns whether the program is confined to one slot, and this node is no longer that slot's
    /// primary.
    fn has_lost_slot(&self) -> bool {
        matches!(self.scope, Scope::Slot(slot) if self.transactor.context.own_term(slot) == 0)
    }

    fn needs_dead_slot(&self) -> bool {
        self.wanted.keys().any(|key| self.transactor.roles.has_no_live_copy(slot_of(key.name())))
    }

    /// Makes attempts until one commits, one fails without permitting a retry, or the time for
    /// retries ends. Returns the result of the committed attempt's last run, and whether that run
    /// wrote anything.
    async fn run_attempts(
        &mut self,
        messenger: &mut Messenger<'c>,
    ) -> Result<(Completion, bool), Interruption> {
        let transactor = self.transactor;
        let mut pause = Duration::ZERO;
        let mut retries_until = None;
        loop {
            let leases = Leases::default();
            let began = self.transactor.context.clock.now();
            let is_local = self.scope != Scope::Cluster;
            let mut attempt = Attempt::new(transactor, messenger, &leases, self.mode, is_local);
            let id = attempt.id;
            let until = self.limits.deadline;
            let result = tokio::select! {
                biased;
                result = self.run_attempt(&mut attempt) => result,
                never = leases.keep(transactor, id) => match never {},
            };
            self.waited += attempt.waited;
            if !matches!(result, Ok(_) | Err(Interruption::Unknown(_))) {
                attempt.abort();
            }
            match result {
                // The slot has a primary, so this wait may last as long as one for a lock.
                Err(Interruption::Busy) => retries_until = None,
                Err(Interruption::Retry(_)) if self.needs_dead_slot() => return result,
                // One attempt with many keys can outlast the operation timeout.
                Err(Interruption::Retry(_)) if self.wanted.len() > WIDE_ROUND_KEYS => {
                    retries_until = None;
                }
                Err(Interruption::Retry(_)) => {}
                _ => return result,
            }
            let now = self.transactor.context.clock.now();
            let retries_until =
                *retries_until.get_or_insert(now + self.transactor.context.options.op_timeout);
            if now >= retries_until.min(self.deadline) || self.has_lost_slot() {
                return result;
            }
            self.transactor.context.metrics.transactions.retries.increment(1);
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            pause = (pause * 2).clamp(PAUSES.0, PAUSES.1);
            // The duration of an interrupted attempt does not count towards the script's time
            // limit.
            self.limits.deadline =
                until + self.transactor.context.clock.now().saturating_since(began);
        }
    }

    async fn run_attempt(
        &mut self,
        attempt: &mut Attempt<'_, 'c>,
    ) -> Result<(Completion, bool), Interruption> {
        // Only the first attempt runs blind. A blind attempt sends its lock requests together with
        // its writes, so it fails instead of waiting if another transaction holds a lock.
        let blind = std::mem::take(&mut self.is_blind).then(|| self.run_blind()).flatten();
        let (mut completion, locks) = if let Some(completion) = blind {
            (completion, attempt.blind_locks(&self.wanted).await)
        } else {
            let completion = within(self.time_left(), self.complete_run(attempt)).await;
            (completion.ok_or(Interruption::Retry(LOCKED))??, BTreeMap::new())
        };
        let writes = std::mem::take(&mut completion.writes);
        attempt.messenger.note_contention(&self.wanted, &writes);
        let has_written = !writes.is_empty();
        let receipt = self.program.context.receipt_for(&completion.reply);
        attempt.commit(writes, locks, completion.now, receipt, &completion.messages).await?;
        Ok((completion, has_written))
    }

    /// Runs the program without any stored value. Returns `None` if the program depends on a stored
    /// value, writes nothing, or would probably have to wait for a lock.
    fn run_blind(&self) -> Option<Completion> {
        let now = self.transactor.context.clock.wall();
        let Self { random_seed, pace, scope, .. } = *self;
        let (Program { proto, reply_limit: room, .. }, history) = (&*self.program, &*self.history);
        let proto = *proto;
        let room = *room;
        let options = RunOptions {
            now,
            random_seed,
            pace,
            scope,
            context: &self.program.context,
            speculates: false,
            history,
            proto,
            reply_limit: room,
        };
        let mut source = BlindSource(Arc::new(BaseValue::unknown()));
        let result = self
            .program
            .with_step(|step| self.transactor.programs.run_program(step, &mut source, options));
        let RunResult::Complete(completion) = result else { return None };
        let is_busy = |slot: &Slot| self.transactor.transactions.contention.is_busy(*slot, now);
        let is_blind = completion.reads.is_empty() && !completion.writes.is_empty();
        (is_blind && !completion.writes.keys().any(is_busy)).then_some(completion)
    }

    /// Runs the program until a run finds all its keys locked and all the data that it reads
    /// fetched.
    async fn complete_run(
        &mut self,
        attempt: &mut Attempt<'_, 'c>,
    ) -> Result<Completion, Interruption> {
        let refused = |error: &str| Err(Interruption::Refused(error.to_owned()));
        Arc::make_mut(&mut self.history).pin_time(None);
        let mut runs = 0;
        loop {
            self.acquire(attempt).await?;
            if !matches!(self.pace, Pace::Plain(_))
                && self.transactor.context.clock.now() >= self.limits.deadline
            {
                return refused(stop_error(Stop::Time));
            }
            let wall = self.transactor.context.clock.wall();
            if wall.saturating_since(self.now) > TIME_KEPT_MILLIS {
                self.now = wall;
            }
            if runs == LIVE_TIME_RUNS {
                let time = self.transactor.programs.unique_time(self.scope);
                Arc::make_mut(&mut self.history).pin_time(Some(time));
            }
            runs += 1;
            match self.run_once(attempt).await? {
                RunResult::Complete(completion) => return Ok(completion),
                RunResult::Incomplete(missing) => {
                    self.transactor.context.metrics.transactions.reruns.increment(1);
                    let is_short = (1..=2).contains(&missing.keys.len());
                    self.short_runs = if is_short { self.short_runs + 1 } else { 0 };
                    if self.short_runs >= SHORT_RUNS_MAX && matches!(self.pace, Pace::Brief) {
                        self.pace = Pace::Long(self.limits);
                    }
                    let keys = missing.keys.iter().map(|(key, _)| key);
                    self.transactor.programs.undeclared.note(&self.program, keys);
                    self.wanted.extend(missing.keys);
                    let audience =
                        self.transactor.executor.publisher.audience(missing.queries).await;
                    Arc::make_mut(&mut self.history).add_audience(audience);
                    let early =
                        if self.is_wide(attempt) { &WantedKeys::new() } else { &self.wanted };
                    attempt.fetch(missing.blocks, early, self.now).await?;
                }
                RunResult::Long if matches!(self.pace, Pace::Plain(_)) => self.is_heavy = true,
                RunResult::Long => {
                    self.needs_main_thread = matches!(self.pace, Pace::Long(_));
                    self.pace = Pace::Long(self.limits);
                }
                RunResult::NeedsHistory => Arc::make_mut(&mut self.history).start_recording(),
                RunResult::OutOfScope(_) => return Err(Interruption::OutOfScope),
                RunResult::Failed(error) => return refused(error),
            }
            // Requests to this node's own slots complete without suspending the task, so yield to
            // the other clients of this thread.
            crate::runtime::tasks::requeue().await;
        }
    }

    /// Returns whether so many keys are still to be locked that they need a round of their own.
    fn is_wide(&self, attempt: &Attempt<'_, 'c>) -> bool {
        self.wanted.len() > attempt.values().len() + WIDE_ROUND_KEYS
    }

    /// Locks the wanted keys. A wait for other transactions does not count towards the script's
    /// time limit, and neither does a round for many keys.
    async fn acquire(&mut self, attempt: &mut Attempt<'_, 'c>) -> Result<(), Interruption> {
        let clock = &self.transactor.context.clock;
        let began = clock.now();
        let waited = attempt.waited;
        let is_wide = self.is_wide(attempt);
        attempt.acquire(&self.wanted).await?;
        self.limits.deadline += if is_wide {
            clock.now().saturating_since(began)
        } else {
            attempt.waited.saturating_sub(waited)
        };
        Ok(())
    }

    /// Returns whether a program without scripts reads large values, or many, in full.
    fn walks_many_values(&self, attempt: &Attempt<'_, 'c>) -> bool {
        let bytes = || attempt.values().values().map(|base| base.bytes()).sum::<usize>();
        matches!(self.pace, Pace::Plain(_))
            && (self.wanted.len() > WIDE_ROUND_KEYS || bytes() > HEAVY_BYTES)
            && self.program.with_step(walks_values)
    }

    /// Runs the program once on the locked values.
    async fn run_once(&mut self, attempt: &mut Attempt<'_, 'c>) -> Result<RunResult, Interruption> {
        let mut thread = None;
        self.is_heavy = self.is_heavy || self.walks_many_values(attempt);
        if matches!(self.pace, Pace::Long(_)) || self.is_heavy {
            let since = self.transactor.context.clock.now();
            let may_use_spare = !self.is_heavy && !self.needs_main_thread;
            let permit = self.transactor.programs.scripts.wait_for_turn(may_use_spare).await;
            self.limits.is_on_spare = permit.is_spare();
            thread = Some(permit);
            self.limits.deadline += self.transactor.context.clock.now().saturating_since(since);
        }
        if let Pace::Long(limits) = &mut self.pace {
            *limits = self.limits;
        } else if self.is_heavy {
            self.pace = Pace::Plain(Some(self.transactor.programs.script_limits().deadline));
        }
        let program = Arc::clone(&self.program);
        let history = Arc::clone(&self.history);
        let Self { now, random_seed, pace, scope, .. } = *self;
        let mut source = LockedSource::of(attempt);
        let run = move |programs: &Programs, source: &mut LockedSource| {
            let Program { proto, reply_limit: room, .. } = *program;
            let history = &history;
            let options = RunOptions {
                now,
                random_seed,
                pace,
                scope,
                context: &program.context,
                speculates: true,
                history,
                proto,
                reply_limit: room,
            };
            program.with_step(|step| programs.run_program(step, source, options))
        };
        let Some(thread) = thread else {
            let since = self.transactor.context.clock.now();
            let result = run(&self.transactor.programs, &mut source);
            // Leases cannot be renewed while a program occupies this thread. So if this run of a
            // program without scripts was slow, further runs use the script thread.
            let is_slow = self.transactor.context.clock.now().saturating_since(since) > LEASE / 4;
            self.is_heavy = is_slow && matches!(pace, Pace::Plain(_));
            return Ok(result);
        };

        // A script that discovers only one missing key per run would need as many runs as it has
        // keys. So after `SHORT_RUNS_MAX` such runs, it requests missing keys over a channel, and
        // waits for them. That wait blocks the thread, so it is allowed only if scripts have a
        // thread of their own, which they lack in a simulation.
        let (requests, mut receiver) = tokio::sync::mpsc::channel(1);
        let (answers, values) = mpsc::sync_channel(1);
        let waits =
            self.short_runs >= SHORT_RUNS_MAX && self.transactor.programs.scripts.has_own_thread();
        source.line = waits.then_some(KeyChannel { requests, values });
        let serve_keys = async {
            let answers = answers;
            while let Some((key, wants_value)) = receiver.recv().await {
                self.wanted.insert(key.clone(), wants_value);
                let _the_run_may_have_gone_on =
                    answers.try_send(attempt.extend(key, wants_value).await);
            }
        };
        let run = thread.run(&self.transactor.programs, move |programs| run(programs, &mut source));
        tokio::join!(biased; run, serve_keys).0.ok_or(Interruption::Retry(NODE_STOPPING))
    }

    /// Runs a command that a script called and that covers the whole keyspace, such as `SCAN` or
    /// `FLUSHDB`. Returns the command with its reply, for the script's history.
    async fn run_on_keyspace(&mut self, program: Program) -> Result<Record, Interruption> {
        let Program { command: OwnedCommand { row, db, args }, proto, reply_limit: room, .. } =
            program;
        let borrowed: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
        let scan = as_scan(row, &borrowed);
        let mut sent = args.clone();
        if let Some(scan) = &scan {
            sent.extend(["count".into(), self.history.page_count(scan).to_string().into()]);
        }
        let options = ReplyOptions { proto, port: Port::Client, reply_limit: room };
        let mut reply =
            run_standalone(&self.transactor.context, row, db, &sent, options, |call, out| {
                self.transactor.keyspace.start_keyspace_command(call, out)
            })
            .await;
        // These two errors are not passed to the script, which could not handle them: the command
        // may or may not have written.
        if outcome_of(&reply) == OperationOutcome::Unknown {
            return Err(Interruption::Unknown(
                "a FLUSHDB or FLUSHALL that the script called was not acknowledged",
            ));
        }
        if outcome_of(&reply) == OperationOutcome::NotExecuted {
            return Err(Interruption::Retry(super::attempt::NO_PRIMARY));
        }
        if let Some(scan) = scan {
            let history = Arc::make_mut(&mut self.history);
            let mut portion = Vec::new();
            let mut encoder = Encoder::new(&mut portion, proto);
            if history.begin_page(&self.transactor.context.store, db, &scan, &reply, &mut encoder) {
                reply = portion.into();
            }
        }
        if let (Id::Keys, [_, pattern]) = (row.id, &*borrowed) {
            self.fetch_listing(db, pattern).await;
        }
        Ok(Record::new(&borrowed, reply))
    }

    /// Fetches the names that a script's further `KEYS` commands will probably need.
    async fn fetch_listing(&mut self, db: Db, pattern: &[u8]) {
        let listing = &mut Arc::make_mut(&mut self.history).listing;
        let Some(wider) = listing.widen(db, pattern) else { return };
        let Transactor { context, keyspace, .. } = &**self.transactor;
        let args = ["keys".into(), wider.into()];
        let options = ReplyOptions {
            proto: Proto::Resp2,
            port: Port::Client,
            reply_limit: LISTING_BYTES_MAX,
        };
        let reply = run_standalone(context, Id::Keys.row(), db, &args, options, |call, out| {
            keyspace.start_keyspace_command(call, out)
        });
        listing.store(&reply.await);
    }
}
