//! Commits the transactions of a queue as *groups*: one attempt, with one draft, for all of them.
//!
//! To the primaries, a group is an ordinary transaction, so it commits exactly once. A group gives
//! up early. Its programs then run alone, so that none gets the error or the timeout of another.
//! Each queue has its own task, because any of its clients may disconnect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, oneshot};

use crate::cluster::call::ordering::CommandOrder;
use crate::cluster::call::program::{Program, errors_for};
use crate::cluster::executor::queue::LOCKED;
use crate::cluster::program::draft::SlotWrites;
use crate::cluster::program::group::{
    GROUP_PROGRAMS_MAX, GroupCompletion, GroupResult, fits_group, is_heavy,
};
use crate::cluster::program::history::History;
use crate::cluster::program::scripts::{CounterGuard, NODE_STOPPING};
use crate::cluster::program::steps::{WantedKeys, declared_keys};
use crate::metrics::GaugeGuard;
use crate::peer::wire::operation::OperationReply;
use crate::peer::wire::transaction::LockMode;
use crate::resp::errors;
use crate::runtime::clock::within;
use crate::runtime::tasks::{self, lock};
use crate::types::{Slot, SlotSet};

use super::attempt::{Attempt, Interruption, Leases};
use super::consent::Voter;
use super::coordinator::LockedSource;
use super::queue::{QueueId, Submission};
use super::rounds::Messenger;
use super::{Transactions, Transactor};

/// The most attempts of a group.
const ATTEMPTS_MAX: usize = 3;
/// The number of runs after which a group ends before its first program that still misses data.
const RUNS_MAX: usize = 6;
/// How long an empty queue stays open after a group of several clients, which will probably return.
const LINGER: Duration = Duration::from_millis(50);
/// The most bytes of written key names in a group with forwarded programs. Each gets a copy.
const PROPOSED_KEY_BYTES_MAX: usize = 16 * 1024;
/// The longest wait of a group for the clients of other nodes.
const GATHER_MAX: Duration = Duration::from_millis(10);
/// The error of a program that waited through a stall, after which its client may have given up.
pub(in crate::cluster) const STALLED: &str = "this node stalled while the command waited";

/// Marks the head of a queue as running.
struct HeadGuard<'t>(&'t Transactions, QueueId);

impl Drop for HeadGuard<'_> {
    fn drop(&mut self) {
        lock(&self.0.queues).end_head(self.1);
    }
}

/// The state of a queue's task.
struct GroupCommitter<'c> {
    transactor: &'c Arc<Transactor>,
    queue: QueueId,
    /// The submissions of the current group.
    members: Vec<Submission>,
    wanted: WantedKeys,
    /// The slots that any group of the queue has written.
    written: SlotSet,
    /// The other slots of the last group. Their locks are shared, so that the groups of other nodes
    /// do not wait for a key that nobody changes.
    read_only: BTreeSet<Slot>,
    /// The number of programs in the last commit.
    committing: usize,
    /// The duration of the last commit.
    commit_time: Duration,
    /// The number of clients at the end of the last group, or 0 if it had none of another node.
    expected: usize,
    /// Signals a new submission.
    changed: &'c Notify,
}

fn add_keys(wanted: &mut WantedKeys, keys: &WantedKeys) {
    for (key, wants_value) in keys {
        *wanted.entry(key.clone()).or_default() |= wants_value;
    }
}

/// Returns the keys that any of the programs declares.
pub(super) fn keys_of(programs: &[Arc<Program>]) -> WantedKeys {
    let mut keys = WantedKeys::new();
    for program in programs {
        add_keys(&mut keys, &program.with_step(declared_keys).0);
    }
    keys
}

impl Transactor {
    /// Runs a program over any keys as a transaction, and returns its reply.
    pub(in crate::cluster) async fn run_transaction(
        self: &Arc<Self>,
        program: Program,
        order: &CommandOrder,
    ) -> OperationReply {
        let program = Arc::new(program);
        let began = self.context.clock.now();
        let mut head = None;
        let mut reply = None;
        let mut waited = Duration::ZERO;
        let declared = program.with_step(|step| fits_group(step).then(|| declared_keys(step)));
        if let Some((keys, LockMode::Exclusive)) = declared {
            let anchor = lock(&self.transactions.anchors).route(&keys, began);
            if anchor.is_none() {
                let queue = lock(&self.transactions.queues).begin_head(&keys);
                head = queue.map(|queue| HeadGuard(&self.transactions, queue));
            }
            if head.is_none() {
                let _waits = GaugeGuard::new(&self.context.metrics.transactions.waiting);
                reply = self.submit(vec![Arc::clone(&program)], keys, anchor).await.pop();
                waited = self.context.clock.now().saturating_since(began);
            }
        }
        let (reply, for_locks) = match reply {
            Some(reply) => (reply, Duration::ZERO),
            None => self.run_alone(&program, began + self.transactions.transaction_timeout()).await,
        };
        drop(head);
        program.with_step(|step| order.note_lock_wait(waited + for_locks, step.row, step.args));
        reply
    }

    /// Runs up to `GROUP_PROGRAMS_MAX` programs in their order, as part of one group. Returns the
    /// replies of the first ones. The others have not run.
    pub(in crate::cluster) async fn run_together(
        self: &Arc<Self>,
        programs: Vec<Arc<Program>>,
    ) -> Vec<OperationReply> {
        let keys = keys_of(&programs);
        let anchor = lock(&self.transactions.anchors).route(&keys, self.context.clock.now());
        self.submit(programs, keys, anchor).await
    }

    async fn submit(
        self: &Arc<Self>,
        programs: Vec<Arc<Program>>,
        keys: WantedKeys,
        anchor: Option<Slot>,
    ) -> Vec<OperationReply> {
        let _running = CounterGuard::on(self.transactions.running());
        let stalls = self.roles.stalls();
        if let Some(anchor) = anchor
            && let Some(replies) = Box::pin(self.forward(anchor, &programs, &keys)).await
        {
            return replies;
        }
        let (replies, receiver) = oneshot::channel();
        self.enqueue(Submission { programs: programs.clone(), keys, stalls, replies, guest: None });
        match receiver.await {
            Ok(replies) if replies.is_empty() && self.has_stalled_since(stalls) => {
                errors_for(&programs, &errors::try_again(STALLED))
            }
            Ok(replies) => replies,
            Err(_) => errors_for(&programs, &errors::outcome_unknown(NODE_STOPPING)),
        }
    }

    pub(super) fn enqueue(self: &Arc<Self>, submission: Submission) {
        let opened = lock(&self.transactions.queues).submit(submission);
        if let Some((queue, changed)) = opened {
            tasks::spawn("group commit", Arc::clone(self).serve_queue(queue, changed));
        }
    }

    /// Returns whether this node has stalled since it counted `stalls`.
    pub(in crate::cluster) fn has_stalled_since(&self, stalls: u64) -> bool {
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
            members: Vec::new(),
            wanted: WantedKeys::new(),
            written: SlotSet::new(),
            read_only: BTreeSet::new(),
            committing: 0,
            commit_time: Duration::ZERO,
            expected: 0,
            changed: &changed,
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
            let result = Box::pin(committer.commit_group()).await;
            let clients = committer.members.len();
            let has_guests = committer.members.iter().any(|member| member.guest.is_some());
            committer.expected = if has_guests { clients + lock(queues).waiting(queue) } else { 0 };
            timeout = (clients > 1 || has_guests).then_some(LINGER);
            committer.answer(result);
            tokio::task::yield_now().await;
        }
    }
}

impl<'c> GroupCommitter<'c> {
    /// Moves waiting submissions to the group.
    fn admit(&mut self) {
        let transactor = self.transactor;
        let mut count: usize = self.members.iter().map(|member| member.programs.len()).sum();
        loop {
            let next =
                lock(&transactor.transactions.queues).pop(self.queue, GROUP_PROGRAMS_MAX - count);
            let Some(next) = next else { return };
            if next.replies.is_closed() || transactor.has_stalled_since(next.stalls) {
                let _the_client_may_be_gone = next.replies.send(Vec::new());
                continue;
            }
            add_keys(&mut self.wanted, &next.keys);
            for program in &next.programs {
                transactor.programs.undeclared.predict(program, &mut self.wanted);
            }
            count += next.programs.len();
            self.members.push(next);
        }
    }

    /// Admits submissions until the clients of the last group are back. Those of other nodes need a
    /// round trip for that, and would otherwise miss every second group.
    async fn gather(&mut self) {
        self.admit();
        if self.members.len() < self.expected {
            let timeout = (self.commit_time / 2).min(GATHER_MAX);
            let queues = &self.transactor.transactions.queues;
            let arrivals = async {
                while self.members.len() < self.expected && lock(queues).waiting(self.queue) == 0 {
                    self.changed.notified().await;
                    self.admit();
                }
            };
            within(timeout, arrivals).await;
        }
        self.dismiss_guests();
    }

    /// Returns to their coordinators the forwarded programs that cannot get consent any more.
    fn dismiss_guests(&mut self) {
        let is_spent = |member: &mut Submission| {
            member
                .guest
                .as_ref()
                .is_some_and(|it| it.proposal.is_none() || member.replies.is_closed())
        };
        for member in self.members.extract_if(.., is_spent) {
            let _the_coordinator_may_be_gone = member.replies.send(Vec::new());
        }
    }

    /// Ejects the forwarded programs at these positions, and returns whether there were any.
    fn eject_guests(&mut self, positions: &[usize]) -> bool {
        let mut start = 0;
        let mut has_ejected = false;
        for member in &mut self.members {
            let own = start..start + member.programs.len();
            start = own.end;
            if member.guest.is_some()
                && let Some(first) = positions.iter().find(|it| own.contains(it))
            {
                member.programs.truncate(first - own.start);
                has_ejected = true;
            }
        }
        has_ejected
    }

    /// Returns whether a run has forwarded programs, and too many keys to send to each of them.
    fn is_too_wide(&self, completion: &GroupCompletion) -> bool {
        let owners = self.members.iter().flat_map(|it| std::iter::repeat_n(it, it.programs.len()));
        let keys = completion.writes.values().flat_map(SlotWrites::keys);
        owners.take(completion.replies.len()).any(|member| member.guest.is_some())
            && keys.map(|key| key.stored().len()).sum::<usize>() > PROPOSED_KEY_BYTES_MAX
    }

    /// Returns the forwarded members that have any of these replies.
    fn take_voters(&mut self, mut replies: &[OperationReply]) -> Vec<Voter> {
        let voters = self.members.iter_mut().filter_map(|member| {
            let (own, rest) = replies.split_at(member.programs.len().min(replies.len()));
            replies = rest;
            let proposal = member.guest.as_mut()?.proposal.take_if(|_| !own.is_empty())?;
            Some(Voter { replies: own.to_vec(), proposal })
        });
        voters.collect()
    }

    fn programs(&self) -> Vec<Arc<Program>> {
        self.members.iter().flat_map(|member| &member.programs).cloned().collect()
    }

    /// Removes the program at `position`, and the later ones of its client.
    fn eject(&mut self, mut position: usize) {
        for member in &mut self.members {
            let Some(behind) = position.checked_sub(member.programs.len()) else {
                return member.programs.truncate(position);
            };
            position = behind;
        }
    }

    /// Removes the programs whose values are too large, and the later ones of their clients.
    fn eject_heavy(&mut self, source: &mut LockedSource) {
        for Submission { programs, .. } in &mut self.members {
            if let Some(position) = programs.iter().position(|it| is_heavy(it, source)) {
                programs.truncate(position);
            }
        }
    }

    /// Commits the next group, and returns the replies of its first programs.
    async fn commit_group(&mut self) -> Result<Vec<OperationReply>, Interruption> {
        let transactor = self.transactor;
        let _running = CounterGuard::on(transactor.transactions.running());
        self.wanted.clear();
        self.admit();
        let permit = within(transactor.group_timeout(), transactor.transactions.permits.acquire());
        let _permit = permit.await.ok_or(Interruption::Busy)?;
        let mut messenger = Messenger::new(transactor);
        for _ in 0..ATTEMPTS_MAX {
            let leases = Leases::default();
            let mut attempt =
                Attempt::new(transactor, &mut messenger, &leases, LockMode::Exclusive, false)
                    .sharing(self.read_only.clone());
            let id = attempt.id;
            let result = tokio::select! {
                biased;
                result = self.run_attempt(&mut attempt) => result,
                never = leases.keep(transactor, id) => match never {},
            };
            if !matches!(result, Ok(_) | Err(Interruption::Unknown(_))) {
                attempt.abort();
            }
            if !matches!(result, Err(Interruption::Retry(_))) {
                return result;
            }
            self.dismiss_guests();
            transactor.context.metrics.transactions.retries.increment(1);
        }
        Err(Interruption::Busy)
    }

    async fn run_attempt(
        &mut self,
        attempt: &mut Attempt<'_, 'c>,
    ) -> Result<Vec<OperationReply>, Interruption> {
        let completion = within(self.transactor.group_timeout(), self.complete_run(attempt)).await;
        let GroupCompletion { now, replies, writes, messages, .. } =
            completion.ok_or(Interruption::Busy)??;
        if self.members.iter().any(|member| self.transactor.has_stalled_since(member.stalls)) {
            return Err(Interruption::Busy);
        }
        for slot in writes.keys() {
            self.written.insert(*slot);
        }
        if writes.keys().any(|slot| self.read_only.contains(slot)) {
            self.read_only.clear();
            return Err(Interruption::Retry(LOCKED));
        }
        self.read_only = attempt
            .leases()
            .snapshot()
            .into_keys()
            .filter(|slot| !self.written.contains(*slot))
            .collect();
        self.committing = replies.len();
        attempt.voters = self.take_voters(&replies);
        attempt.messenger.note_contention(&self.wanted, &writes);
        let clock = &self.transactor.context.clock;
        let began = clock.now();
        attempt.commit(writes, BTreeMap::new(), now, None, &messages).await?;
        self.commit_time = clock.now().saturating_since(began);
        Ok(replies)
    }

    /// Runs the group until a run has all its data.
    async fn complete_run(
        &mut self,
        attempt: &mut Attempt<'_, 'c>,
    ) -> Result<GroupCompletion, Interruption> {
        let Transactor { context, programs, executor, .. } = &**self.transactor;
        attempt.acquire(&self.wanted).await?;
        // Most transactions arrive during the wait for the locks.
        self.gather().await;
        let seed = programs.scripts.next_seed();
        let mut history = History::default();
        let mut runs = 0;
        let mut limit = GROUP_PROGRAMS_MAX;
        loop {
            attempt.acquire(&self.wanted).await?;
            runs += 1;
            self.eject_heavy(&mut LockedSource::of(attempt));
            let mut members = self.programs();
            members.truncate(limit);
            let result =
                programs.run_group(&members, &mut LockedSource::of(attempt), &history, seed);
            match result {
                GroupResult::Complete(completion) if self.is_too_wide(&completion) => {
                    match completion.replies.len() / 2 {
                        0 => self.eject(0),
                        half => limit = half,
                    }
                }
                GroupResult::Complete(completion) => {
                    // If this node died after the commit, a forwarded program would succeed
                    // without its messages.
                    if !self.eject_guests(&completion.publishers) {
                        return Ok(completion);
                    }
                }
                GroupResult::Incomplete(_, missing) if runs < RUNS_MAX => {
                    context.metrics.transactions.reruns.increment(1);
                    self.wanted.extend(missing.keys);
                    history.add_audience(executor.publisher.audience(missing.queries).await);
                    attempt.fetch(missing.blocks, &self.wanted, context.wall()).await?;
                }
                GroupResult::Incomplete(position @ 1.., _) => limit = position,
                GroupResult::Incomplete(position, _) | GroupResult::Unfit(position) => {
                    self.eject(position);
                    if position > 0 && runs >= RUNS_MAX {
                        limit = position;
                    }
                }
            }
            tokio::task::yield_now().await;
        }
    }

    /// Gives each member its replies. Members that the group did not reach wait for the next one.
    fn answer(&mut self, result: Result<Vec<OperationReply>, Interruption>) {
        let metrics = &self.transactor.context.metrics;
        let is_unknown = matches!(result, Err(Interruption::Unknown(_)));
        let replies = match result {
            Ok(replies) => replies,
            Err(Interruption::Unknown(why)) => {
                errors_for(&self.programs()[..self.committing], &errors::outcome_unknown(why))
            }
            // Nothing was written. Each program finds its own error when it runs alone.
            Err(
                Interruption::Retry(_)
                | Interruption::Busy
                | Interruption::Refused(_)
                | Interruption::OutOfScope,
            ) => Vec::new(),
        };
        let has_progressed = !replies.is_empty();
        let mut replies = replies.into_iter();
        let mut unreached = Vec::new();
        for member in self.members.drain(..) {
            let own: Vec<_> = replies.by_ref().take(member.programs.len()).collect();
            if has_progressed && own.is_empty() && !member.programs.is_empty() {
                unreached.push(member);
                continue;
            }
            let count = own.len() as u64;
            match (&member.guest, is_unknown) {
                // Without an answer, the member's coordinator asks the home itself.
                (Some(_), true) => continue,
                (Some(_), false) => {}
                (None, true) => {
                    metrics.transactions.unknown.increment(count);
                    metrics.cluster.outcome_unknown.increment(count);
                }
                (None, false) => {
                    metrics.transactions.committed.increment(count);
                    metrics.transactions.grouped.increment(count);
                }
            }
            let _the_client_may_be_gone = member.replies.send(own);
        }
        lock(&self.transactor.transactions.queues).put_back(self.queue, unreached);
    }
}
