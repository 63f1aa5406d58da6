//! Group commit: one attempt, with one write buffer, for all transactions of a queue.
//!
//! To the primaries, a group is an ordinary transaction, so it commits exactly once. A group gives
//! up early. Its programs then run alone, so that none gets the error or the timeout of another.
//! Each queue has its own task, because any of its clients may disconnect.
//!
//! A node commits up to 256 transactions as a group. It locks all their keys, runs them one after
//! the other on one write buffer, and commits once. Each keeps its own reply, error and `WATCH`
//! result.
//!
//! | a group forms from | when |
//! |---|---|
//! | transactions of several clients | They share a declared key with one that the same node is running. |
//! | pipelined scripts, `MULTI`s, messages and commands under locks, such as `RENAME` between slots, and the commands between them | They would need more round trips one by one: from about four scripts, or eleven in one slot. Only on the client port. |
//!
//! A slot that the preceding groups only read gets a shared lock. If the group writes there after
//! all, it starts again with an exclusive one. So `SADD` of an existing member needs no intent, and
//! delays no other node.
//!
//! A transaction that would delay the others runs alone:
//!
//! - it is slow or blocks, or uses the whole keyspace, `LCS` or `SORT` patterns;
//! - it has over 256 arguments or 64 KiB, or names over 50 kB of values in commands such as `COPY`.
//!
//! All members run alone if their group is refused, or lacks its locks after half of
//! `client.op_timeout`. `chickadee_transactions_grouped_total` counts the members of groups.
//!
//! A group waits for the clients of the previous one for half the time of a commit, and at most
//! 10 ms.
//!
//! A pipeline of scripts commits as a group because that orders even its undeclared keys. The price
//! is that pipelined scripts take locks.
//!
//! *Rejected:* sending pipelined scripts to their primaries at once: a later script may have
//! committed when an earlier one turns out to need its key. Skipping the tombstone for `DEL` of a
//! missing key: a value on a stale copy could return. Grouping the transactions of several clients
//! without a common key, which saves less than a tenth of the CPU time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{Instant, Slot, SlotSet};
use chickadee_peer::wire::operation::OperationReply;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{self, lock};
use tokio::sync::Notify;

use super::Transactor;
use super::attempt::{Attempt, Interruption};
use super::commit::Changes;
use super::consent::take_voters;
use super::driver::{Driver, Policy, Run};
use super::lone::LockedSource;
use super::queue::{GroupOutcome, QueueId, Submission, eject};
use crate::execution::executor::queue::LOCKED;
use crate::execution::program::group_commit::{
    GROUP_PROGRAMS_MAX, GroupCompletion, GroupResult, is_heavy,
};
use crate::execution::program::runner::Scope;
use crate::execution::program::steps::{WantedKeys, declared_keys};
use crate::routing::call::program::Program;

/// The most attempts of a group.
const ATTEMPTS_MAX: usize = 3;
/// The number of runs after which a group ends before its first program that still misses data.
const RUNS_MAX: usize = 6;
/// How long an empty queue stays open after a group of several clients, which will probably return.
const LINGER: Duration = Duration::from_millis(50);
/// The longest wait of a group for the clients of other nodes.
const GATHER_MAX: Duration = Duration::from_millis(10);
/// The error of a program that waited through a stall, after which its client may have given up.
pub(crate) const STALLED: &str = "this node stalled while the command waited";

/// The state of a queue's task, and the policy of its groups.
struct GroupCommitter<'c> {
    transactor: &'c Arc<Transactor>,
    queue: QueueId,
    /// Signals a new submission.
    changed: &'c Notify,
    /// The submissions of the current group.
    members: Vec<Submission>,
    failed_attempts: usize,
    /// The most programs in the next run.
    limit: usize,
    /// The replies of the run that is being committed, and the time at which it ended.
    replies: Vec<OperationReply>,
    ran_at: Instant,
    has_voters: bool,
    /// The slots that any group of the queue has written.
    written: SlotSet,
    /// The other slots of the last group. Their locks are shared, so that the groups of other nodes
    /// do not wait for a key that nobody changes.
    read_only: BTreeSet<Slot>,
    /// The duration of the last commit.
    commit_time: Duration,
    /// The number of clients at the end of the last group, or 0 if it had none of another node.
    expected: usize,
}

/// Returns the keys that any of the programs declares.
pub(super) fn keys_of(programs: &[Arc<Program>]) -> WantedKeys {
    let mut keys = WantedKeys::new();
    for program in programs {
        keys.add_all(&program.with_step(declared_keys).0);
    }
    keys
}

impl Transactor {
    pub(super) fn enqueue(self: &Arc<Self>, submission: Submission) {
        let opened = lock(&self.transactions.queues).submit(submission);
        if let Some((queue, changed)) = opened {
            tasks::spawn("group commit", Arc::clone(self).serve_queue(queue, changed));
        }
    }

    /// Returns whether this node has stalled since it counted `stalls`.
    pub(crate) fn has_stalled_since(&self, stalls: u64) -> bool {
        self.roles.wake(self.context.clock.now()) != stalls
    }

    /// Returns how long a group waits for the head of its queue, and for its locks.
    pub(super) fn group_timeout(&self) -> Duration {
        self.context.options.op_timeout / 2
    }

    async fn serve_queue(self: Arc<Self>, queue: QueueId, changed: Arc<Notify>) {
        let queues = &self.transactions.queues;
        let mut committer = Box::new(GroupCommitter {
            transactor: &self,
            queue,
            changed: &changed,
            members: Vec::new(),
            failed_attempts: 0,
            limit: GROUP_PROGRAMS_MAX,
            replies: Vec::new(),
            ran_at: Instant::default(),
            has_voters: false,
            written: SlotSet::new(),
            read_only: BTreeSet::new(),
            commit_time: Duration::ZERO,
            expected: 0,
        });
        let mut timeout = Some(self.group_timeout());
        loop {
            if let Some(timeout) = timeout {
                let ready = async {
                    while !lock(queues).is_ready(queue) {
                        changed.notified().await;
                    }
                };
                within(timeout, ready).await;
            }
            if !lock(queues).begin_group(queue) {
                return;
            }
            timeout = Box::pin(committer.commit_group()).await.then_some(LINGER);
            tokio::task::yield_now().await;
        }
    }
}

impl Policy for GroupCommitter<'_> {
    async fn run(
        &mut self,
        driver: &mut Driver<'_>,
        attempt: &mut Attempt<'_, '_>,
    ) -> Result<Run, Interruption> {
        if driver.runs == 0 {
            self.limit = GROUP_PROGRAMS_MAX;
            // Most transactions arrive during the wait for the locks.
            self.gather(&mut driver.wanted).await;
            attempt.acquire(&driver.wanted).await?;
        } else {
            // A run takes long enough to delay the timers and sockets of this thread.
            tokio::task::yield_now().await;
        }
        let Transactor { context, programs, .. } = &**self.transactor;
        let mut source = LockedSource::of(attempt);
        eject(&mut self.members, |_, program| is_heavy(program, &mut source));
        let members = self.members.iter().flat_map(|member| &member.programs);
        let members: Vec<_> = members.take(self.limit).cloned().collect();
        driver.now = context.clock.wall();
        let is_late = driver.runs + 1 >= RUNS_MAX;
        let Driver { history, now, random_seed, .. } = driver;
        match programs.run_group(&members, &mut source, history, *now, *random_seed) {
            GroupResult::Complete(run) => return self.accept(run, driver, attempt),
            GroupResult::Incomplete(_, missing) if !is_late => return Ok(Run::Incomplete(missing)),
            GroupResult::Incomplete(position, _) => self.end_before(position),
            GroupResult::Unfit(unfit) => {
                eject(&mut self.members, |position, _| position == unfit);
                if is_late && unfit > 0 {
                    self.limit = unfit;
                }
            }
        }
        Ok(Run::Again)
    }

    fn retries(&mut self, driver: &mut Driver<'_>, is_busy: bool) -> bool {
        self.dismiss_abandoned();
        self.failed_attempts += 1;
        driver.deadline = self.transactor.context.clock.now() + self.transactor.group_timeout();
        !is_busy && self.failed_attempts < ATTEMPTS_MAX
    }
}

impl GroupCommitter<'_> {
    /// Commits the waiting submissions, and answers them. Returns whether more will probably come.
    async fn commit_group(&mut self) -> bool {
        let Transactor { context, transactions, .. } = &**self.transactor;
        let deadline = context.clock.now() + self.transactor.group_timeout();
        let mut driver = Driver::new(self.transactor, Scope::Cluster, deadline);
        driver.read_only = std::mem::take(&mut self.read_only);
        self.failed_attempts = 0;
        self.admit(&mut driver.wanted);
        let result = driver.commit(self).await;
        self.read_only = driver.read_only;
        let is_unknown = matches!(result, Err(Interruption::Unknown(_)));
        if result.is_ok() {
            self.commit_time = context.clock.now().saturating_since(self.ran_at);
        } else if !is_unknown {
            // Nothing was written. Each program finds its own error when it runs alone.
            self.replies.clear();
        }
        let clients = self.members.len();
        log::trace!(clients, ?result, "a group has ended");
        let waiting = lock(&transactions.queues).waiting(self.queue);
        self.expected = if self.has_voters { clients + waiting } else { 0 };
        let has_progressed = !self.replies.is_empty();
        let mut replies = self.replies.drain(..);
        let mut unreached = Vec::new();
        for member in self.members.drain(..) {
            let replies: Vec<_> = replies.by_ref().take(member.programs.len()).collect();
            if has_progressed && replies.is_empty() && !member.programs.is_empty() {
                unreached.push(member);
            } else {
                member.answer(GroupOutcome { replies, is_unknown });
            }
        }
        lock(&transactions.queues).put_back(self.queue, unreached);
        std::mem::take(&mut self.has_voters) || clients > 1
    }

    /// Moves waiting submissions to the group, and adds their keys to `wanted`.
    fn admit(&mut self, wanted: &mut WantedKeys) {
        let transactor = self.transactor;
        let mut count: usize = self.members.iter().map(|member| member.programs.len()).sum();
        loop {
            let next =
                lock(&transactor.transactions.queues).pop(self.queue, GROUP_PROGRAMS_MAX - count);
            let Some(next) = next else { return };
            if next.is_abandoned() || transactor.has_stalled_since(next.stalls) {
                next.answer(GroupOutcome::default());
                continue;
            }
            wanted.add_all(&next.keys);
            for program in &next.programs {
                transactor.programs.undeclared.predict(program, wanted);
            }
            count += next.programs.len();
            self.members.push(next);
        }
    }

    /// Admits submissions until the clients of the last group are back. Those of other nodes need a
    /// round trip for that, and would otherwise miss every second group.
    async fn gather(&mut self, wanted: &mut WantedKeys) {
        self.admit(wanted);
        let Self { expected, commit_time, .. } = *self;
        if self.members.len() < expected {
            let queues = &self.transactor.transactions.queues;
            let arrivals = async {
                while self.members.len() < expected && lock(queues).waiting(self.queue) == 0 {
                    self.changed.notified().await;
                    self.admit(wanted);
                }
            };
            within((commit_time / 2).min(GATHER_MAX), arrivals).await;
        }
        self.dismiss_abandoned();
    }

    fn dismiss_abandoned(&mut self) {
        for member in self.members.extract_if(.., |member| member.is_abandoned()) {
            member.answer(GroupOutcome::default());
        }
    }

    /// Ends the next run before `position`. The first program is ejected instead.
    fn end_before(&mut self, position: usize) {
        if position == 0 {
            eject(&mut self.members, |position, _| position == 0);
        } else {
            self.limit = position;
        }
    }

    /// Checks whether a valid run may be committed, and keeps its replies.
    fn accept(
        &mut self,
        run: GroupCompletion,
        driver: &mut Driver<'_>,
        attempt: &Attempt<'_, '_>,
    ) -> Result<Run, Interruption> {
        if self.members.iter().any(|member| self.transactor.has_stalled_since(member.stalls)) {
            return Err(Interruption::Busy);
        }
        for slot in run.writes.keys() {
            self.written.insert(*slot);
        }
        if run.writes.keys().any(|slot| driver.read_only.contains(slot)) {
            driver.read_only.clear();
            return Err(Interruption::Retry(LOCKED));
        }
        let voters = match take_voters(&mut self.members, &run) {
            Ok(voters) => voters,
            Err(count) => {
                self.end_before(count);
                return Ok(Run::Again);
            }
        };
        let locked = attempt.leases().snapshot().into_keys();
        driver.read_only = locked.filter(|slot| !self.written.contains(*slot)).collect();
        let GroupCompletion { replies, writes, messages, .. } = run;
        self.replies = replies;
        self.ran_at = self.transactor.context.clock.now();
        self.has_voters |= !voters.is_empty();
        Ok(Run::Complete(Changes { now: driver.now, writes, messages, receipt: None, voters }))
    }
}
