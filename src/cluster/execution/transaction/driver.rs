//! The loop that drives every transaction at its coordinator.
//!
//! An *attempt* locks keys, runs the programs and commits. A *run* is one execution of them. If a
//! run misses keys or blocks, the attempt locks and fetches them, and makes another run. An
//! interrupted attempt is aborted. A `Policy` makes the runs, and decides whether to retry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{Instant, Slot, WallMillis};
use chickadee_peer::wire::transaction::LockMode;
use chickadee_system::runtime::clock::within;
use tokio::sync::SemaphorePermit;

use super::Transactor;
use super::attempt::{Attempt, Interruption, Leases};
use super::commit::Changes;
use super::keyspace_lock::KeyspaceGuard;
use super::rounds::Messenger;
use crate::execution::program::history::History;
use crate::execution::program::runner::Scope;
use crate::execution::program::scripts::{CounterGuard, ScriptLimits};
use crate::execution::program::steps::WantedKeys;
use crate::execution::program::write_buffer::Missing;

/// The first pause before another attempt, and the longest.
const PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(100));
/// The number of keys above which a round or a run takes considerable time.
pub(super) const WIDE_ROUND_KEYS: usize = 1_024;

/// How a run has ended.
pub(super) enum Run {
    Complete(Changes),
    Incomplete(Missing),
    /// The policy has changed how it runs the programs.
    Again,
}

/// The part of a transaction that differs between a lone program and a group commit. Keeps the
/// replies.
pub(super) trait Policy {
    /// Returns the changes of a run without stored values, if that is worthwhile.
    fn run_blind(&mut self, _driver: &Driver<'_>) -> Option<Changes> {
        None
    }

    /// Runs the programs once on the locked values.
    async fn run(
        &mut self,
        driver: &mut Driver<'_>,
        attempt: &mut Attempt<'_, '_>,
    ) -> Result<Run, Interruption>;

    /// Returns whether to make another attempt after one that has written nothing.
    fn retries(&mut self, driver: &mut Driver<'_>, is_busy: bool) -> bool;
}

/// The state of a transaction that outlives its attempts.
pub(super) struct Driver<'c> {
    pub(super) transactor: &'c Arc<Transactor>,
    pub(super) scope: Scope,
    pub(super) mode: LockMode,
    /// The slots whose locks are shared whatever the mode.
    pub(super) read_only: BTreeSet<Slot>,
    pub(super) wanted: WantedKeys,
    pub(super) history: Arc<History>,
    /// The time after which the transaction no longer waits for locks.
    pub(super) deadline: Instant,
    /// The limits of a script. Their deadline excludes waits for locks, and interrupted attempts.
    pub(super) limits: ScriptLimits,
    pub(super) random_seed: u64,
    /// The current time as the last run has seen it.
    pub(super) now: WallMillis,
    /// The number of finished runs in the current attempt.
    pub(super) runs: usize,
    /// The time spent waiting for locks.
    pub(super) waited: Duration,
    pub(super) permit: Option<SemaphorePermit<'c>>,
    pub(super) keyspace: Option<KeyspaceGuard>,
    _running: CounterGuard<'c>,
}

impl<'c> Driver<'c> {
    pub(super) fn new(transactor: &'c Arc<Transactor>, scope: Scope, deadline: Instant) -> Self {
        Self {
            transactor,
            scope,
            mode: LockMode::Exclusive,
            read_only: BTreeSet::new(),
            wanted: WantedKeys::new(),
            history: Arc::default(),
            deadline,
            limits: transactor.programs.script_limits(),
            random_seed: transactor.programs.scripts.next_seed(),
            now: WallMillis(0),
            runs: 0,
            waited: Duration::ZERO,
            permit: None,
            keyspace: None,
            _running: CounterGuard::on(transactor.transactions.running()),
        }
    }

    /// Makes attempts until one commits, or the policy gives up. Returns whether it has written.
    pub(super) async fn commit(&mut self, policy: &mut impl Policy) -> Result<bool, Interruption> {
        let transactor = self.transactor;
        let clock = &transactor.context.running_clock;
        if self.permit.is_none() && self.keyspace.is_none() {
            let began = clock.now();
            let permit = transactor.transactions.permit_within(self.time_left()).await;
            self.permit = Some(permit.ok_or(Interruption::Timeout)?);
            self.limits.deadline += clock.now().saturating_since(began);
        }
        let mut messenger = Messenger::new(transactor);
        let mut pause = Duration::ZERO;
        loop {
            let began = clock.now();
            let script_deadline = self.limits.deadline;
            let leases = Leases::default();
            let is_local = self.scope != Scope::Cluster;
            let shared = self.read_only.clone();
            let mut attempt = Attempt::new(&mut messenger, &leases, self.mode, shared, is_local);
            let id = attempt.id;
            let result = tokio::select! {
                biased;
                result = self.run_attempt(policy, &mut attempt) => result,
                never = leases.keep(transactor, id) => match never {},
            };
            self.waited += attempt.waited;
            if !matches!(result, Ok(_) | Err(Interruption::Unknown(_))) {
                attempt.abort();
            }
            drop(attempt);
            let is_busy = matches!(result, Err(Interruption::Busy));
            let may_retry = is_busy || matches!(result, Err(Interruption::Retry(_)));
            if !may_retry || !policy.retries(self, is_busy) {
                return result;
            }
            log::debug!(?result, "an attempt of a transaction was interrupted");
            transactor.context.metrics.transactions.retries.increment(1);
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            pause = (pause * 2).clamp(PAUSES.0, PAUSES.1);
            self.limits.deadline = script_deadline + clock.now().saturating_since(began);
        }
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_since(self.transactor.context.clock.now())
    }

    async fn run_attempt(
        &mut self,
        policy: &mut impl Policy,
        attempt: &mut Attempt<'_, '_>,
    ) -> Result<bool, Interruption> {
        let (changes, locks) = if let Some(changes) = policy.run_blind(self) {
            (changes, attempt.blind_locks(&self.wanted).await)
        } else {
            let changes = within(self.time_left(), self.complete_run(policy, attempt)).await;
            (changes.ok_or(Interruption::Timeout)??, BTreeMap::new())
        };
        attempt.messenger.note_contention(&self.wanted, &changes.writes);
        let has_written = !changes.writes.is_empty();
        attempt.commit(changes, locks).await.map(|()| has_written)
    }

    /// Makes runs until one finds all its keys locked, and all the data that it reads fetched.
    async fn complete_run(
        &mut self,
        policy: &mut impl Policy,
        attempt: &mut Attempt<'_, '_>,
    ) -> Result<Changes, Interruption> {
        let Transactor { context, executor, .. } = &**self.transactor;
        self.runs = 0;
        loop {
            self.acquire(attempt).await?;
            match policy.run(self, attempt).await? {
                Run::Complete(changes) => return Ok(changes),
                Run::Incomplete(missing) => {
                    context.metrics.transactions.reruns.increment(1);
                    self.wanted.extend(missing.keys);
                    let audience = executor.publisher.audience(missing.queries).await;
                    Arc::make_mut(&mut self.history).add_audience(audience);
                    let early =
                        if self.is_wide(attempt) { &WantedKeys::new() } else { &self.wanted };
                    attempt.fetch(missing.blocks, early, self.now).await?;
                }
                Run::Again => {}
            }
            self.runs += 1;
            // Requests to this node's own slots complete without suspending the task, so yield to
            // the other clients of this thread.
            chickadee_system::runtime::tasks::requeue().await;
        }
    }

    /// Returns whether so many keys are still to be locked that they need a round of their own.
    fn is_wide(&self, attempt: &Attempt<'_, '_>) -> bool {
        self.wanted.len() > attempt.values().len() + WIDE_ROUND_KEYS
    }

    /// Locks the wanted keys. A wait for other transactions does not count towards the script's
    /// time limit, and neither does a round for many keys.
    async fn acquire(&mut self, attempt: &mut Attempt<'_, '_>) -> Result<(), Interruption> {
        let clock = &self.transactor.context.running_clock;
        let began = clock.now();
        let waited = attempt.waited;
        let is_wide = self.is_wide(attempt);
        attempt.acquire(&self.wanted).await?;
        let took = clock.now().saturating_since(began);
        self.limits.deadline +=
            if is_wide { took } else { attempt.waited.saturating_sub(waited).min(took) };
        Ok(())
    }
}
