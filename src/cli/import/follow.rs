//! Applies the writes that the source (the Redis being imported) sends on its replication link,
//! until the import is stopped. An *offset* is a position in the source's replication stream, in
//! bytes.
//!
//! Commands go to the cluster in order, and each at most once. If a command fails, is unknown to
//! Chickadee, or has an unknown outcome, its keys are marked *stale*: their whole values are
//! fetched from the source instead (see `stale`).

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::time::Duration;

use indicatif::HumanBytes;

use crate::cli::connection::SILENCE_MAX;
use crate::cli::failure::Failure;
use crate::cli::import::batch::{Batch, Purpose, SourceKey, database};
use crate::cli::import::databases;
use crate::cli::import::job::{FETCH_KEYS, Job, LagDisplay};
use crate::cli::import::link::{Command, Link};
use crate::cli::import::report::Count;
use crate::cli::import::source::{Master, Source};
use crate::cli::import::stale::StaleKeys;
use crate::cli::import::target::{Outcome, RETRY_INTERVAL, RETRY_TIMEOUT, Target};
use crate::cli::import::translate::{Action, Check, overwrites, translate};
use crate::cli::output::printable;
use crate::resp::Reply;
use crate::ring::slot_of;
use crate::runtime::clock::sleep_until;
use crate::types::{Db, Instant};

/// How often the offset that the import has reached is acknowledged to the source, and the lag is
/// measured.
const TICK: Duration = Duration::from_secs(1);

/// The most commands that are handled before the clock is checked again.
const COMMANDS_PER_ROUND: usize = 8192;

/// The most samples of the source's offset that are kept for measuring the lag.
const SAMPLES_MAX: usize = 3600;

/// The reply to `PTTL` for a key without an expiry.
const NO_EXPIRY: Reply = Reply::Integer(-1);

/// The state of applying the writes of one master of the source. This type is unrelated to a slot's
/// *follower* in the cluster's own replication.
pub(super) struct Follower<'a> {
    job: Job<'a>,
    master: &'a Master,
    link: Link,
    source: Source<'a>,
    target: Target<'a>,
    /// The database that the source has selected.
    db: u64,
    stale: StaleKeys,
    /// The commands that are not sent to the cluster yet. For each, `queued` has its keys and the
    /// check of its reply.
    batch: Batch,
    queued: Vec<QueuedCommand>,
    /// The keys that the queued commands modify without overwriting them. If such a key has already
    /// expired in the cluster, its command may create it again, without an expiry.
    modified: BTreeSet<SourceKey>,
    /// The modified keys for which `PTTL` in the cluster reported no expiry after their command, or
    /// failed. `confirm_persistent` checks them: a key without an expiry in the cluster is correct
    /// only if it has no expiry at the source either.
    persistent: Vec<SourceKey>,
    /// Whether the import has reached a sampled offset of the source. Until then, the age of the
    /// writes is unknown.
    is_lag_known: bool,
    /// Sampled offsets of the source that the import has not reached yet, oldest first.
    samples: VecDeque<Sample>,
    /// Whether the cluster may be more than a tick behind the source.
    is_behind: bool,
    /// The offset at which to end, once the import is stopped.
    end: Option<u64>,
}

struct QueuedCommand {
    keys: Vec<SourceKey>,
    check: Check,
}

struct Sample {
    taken_at: Instant,
    offset: u64,
}

impl<'a> Follower<'a> {
    /// Continues a link after the source's initial RDB data has been imported. The writes begin in
    /// database `db`.
    pub(super) fn new(job: Job<'a>, master: &'a Master, link: Link, db: u64) -> Self {
        let mut target = job.target();
        target.set_counts_keys(false);
        Self {
            job,
            master,
            link,
            source: Source::new(&master.endpoint),
            target,
            db,
            stale: StaleKeys::default(),
            batch: Batch::default(),
            queued: Vec::new(),
            modified: BTreeSet::new(),
            persistent: Vec::new(),
            is_lag_known: false,
            samples: VecDeque::new(),
            is_behind: true,
            end: None,
        }
    }

    /// Follows until the import is stopped, and then applies the writes made before that moment.
    pub(super) async fn run(mut self) -> Result<(), Failure> {
        let Job { clock, stop, .. } = self.job;
        let mut display = LagDisplay::new(self.job, &self.master.endpoint);
        let mut next_tick = clock.now();
        let mut heard_at = clock.now();
        loop {
            if clock.now() >= next_tick {
                // A tick that is this late means that this process has stalled. The commands that
                // arrived meanwhile are old, but no sample was taken that would show the lag.
                self.is_behind |= clock.now() > next_tick + TICK;
                next_tick = clock.now() + TICK;
                self.acknowledge().await?;
                self.measure_lag(&mut display).await?;
            }
            if self.end.is_none() && stop.is_open() {
                self.end = Some(self.source.offset().await?);
            }
            let count = self.handle_buffered().await?;
            if self.has_ended() {
                return Ok(());
            }
            if count > 0 {
                heard_at = clock.now();
                continue;
            }
            let read = tokio::select! {
                biased;
                read = self.link.connection().fill() => {
                    heard_at = clock.now();
                    read
                }
                () = stop.opened(), if self.end.is_none() => Ok(()),
                () = sleep_until(clock, next_tick) => {
                    let is_alive = clock.now() < heard_at + SILENCE_MAX;
                    if is_alive { Ok(()) } else { Err(io::ErrorKind::TimedOut.into()) }
                }
            };
            if let Err(error) = read {
                self.reconnect(&error).await?;
                heard_at = clock.now();
            }
        }
    }

    fn has_ended(&self) -> bool {
        self.end.is_some_and(|end| self.link.offset() >= end)
    }

    async fn acknowledge(&mut self) -> Result<(), Failure> {
        match self.link.acknowledge().await {
            Ok(()) => Ok(()),
            Err(error) => self.reconnect(&error).await,
        }
    }

    async fn measure_lag(&mut self, display: &mut LagDisplay<'_>) -> Result<(), Failure> {
        let offset = match self.source.offset().await {
            Ok(offset) => offset,
            Err(failure) => {
                // The source is probably gone. Wait for it as for a broken link.
                self.reconnect(&io::Error::other(failure.message().unwrap_or(""))).await?;
                self.source.offset().await?
            }
        };
        let now = self.job.clock.now();
        let applied = self.link.offset();
        self.is_lag_known |= self.samples.front().map_or(offset, |it| it.offset) <= applied;
        self.samples.retain(|sample| sample.offset > applied);
        let age = self.samples.front().map(|oldest| now.saturating_since(oldest.taken_at));
        self.is_behind |= age.is_some();
        if self.samples.len() < SAMPLES_MAX {
            self.samples.push_back(Sample { taken_at: now, offset });
        }
        let bytes = HumanBytes(offset.saturating_sub(applied));
        if self.is_lag_known {
            display.show(&format_args!("{}s ({bytes})", age.unwrap_or_default().as_secs()));
        } else {
            display.show(&format_args!("unknown, catching up ({bytes})"));
        }
        Ok(())
    }

    async fn reconnect(&mut self, cause: &io::Error) -> Result<(), Failure> {
        let Job { clock, report, .. } = self.job;
        let endpoint = &self.master.endpoint;
        report.note(&format!("{endpoint}: reconnecting: {cause}"));
        let deadline = clock.now() + RETRY_TIMEOUT;
        loop {
            match self.link.resume(endpoint).await {
                Ok(true) => return Ok(()),
                Ok(false) => {
                    return Err(self.source.failure(
                        &"it no longer has the missed writes. It has restarted, or its \
                          `repl-backlog-size` or `client-output-buffer-limit replica` is too small",
                    ));
                }
                Err(error) if clock.now() > deadline => return Err(self.source.failure(&error)),
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Applies the commands that have arrived, and returns their number.
    async fn handle_buffered(&mut self) -> Result<usize, Failure> {
        let mut count = 0;
        let mut must_acknowledge = false;
        while count < COMMANDS_PER_ROUND && !self.batch.is_full() && !self.has_ended() {
            let next = self.link.buffered_command().map_err(|error| self.source.failure(&error))?;
            let Some(mut command) = next else { break };
            count += 1;
            let action = translate(&mut command, self.db);
            must_acknowledge |= action == Action::Acknowledge;
            self.handle(action, &command).await?;
        }
        self.send_queued().await;
        self.confirm_persistent().await?;
        self.fetch_stale().await?;
        let offset = self.link.offset();
        self.stale.advance(offset);
        self.is_behind &= self.samples.back().is_some_and(|newest| newest.offset > offset);
        if must_acknowledge {
            self.acknowledge().await?;
        }
        Ok(count)
    }

    async fn handle(&mut self, action: Action, command: &Command) -> Result<(), Failure> {
        let args: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
        match action {
            Action::Ignore | Action::Acknowledge => return Ok(()),
            Action::Select(db) => {
                self.db = db;
                return Ok(());
            }
            Action::Apply { keys, .. } if self.stale.absorb(&keys, self.link.offset()) => {}
            // The import lags, so a key that the command read at the source may since have expired
            // in the cluster. Replaying the command would silently give a wrong result.
            Action::Apply { keys, reads_other_keys: true, .. } if self.is_behind => {
                self.stale.mark(&keys);
            }
            Action::Apply { keys, check, .. } => match database(self.db) {
                Some(db) => {
                    self.batch.push_one(db, b"", Purpose::Command, &args);
                    if !overwrites(command) {
                        self.modified.extend(keys.iter().cloned());
                    }
                    self.queued.push(QueuedCommand { keys, check });
                }
                None => self.stale.mark(&keys),
            },
            Action::Unknown => self.handle_unknown(&args).await?,
            Action::Flush(db) => self.flush(db).await?,
            Action::Swap(dbs) => {
                self.send_queued().await;
                if let Err(why) = databases::swap(&mut self.target, dbs).await? {
                    return Err(self.source.failure(&format_args!("cannot follow SWAPDB: {why}")));
                }
                // After the swap these keys are in another database at the source, so their expiry
                // can no longer be checked there.
                self.stale.mark(&std::mem::take(&mut self.persistent));
                self.stale.handle_swap(dbs);
            }
            Action::Functions => match self.target.run(Db::default(), &args).await? {
                // Every master of a Redis Cluster sends the deletion of a library, so the library
                // may already be gone.
                Err(why) if !why.contains("Library not found") => {
                    self.job.report.fail(&"a FUNCTION command", &why);
                }
                Ok(_) | Err(_) => {}
            },
            Action::SlotMigration => {
                return Err(self.source.failure(&"slots are moving; import again afterwards"));
            }
        }
        self.job.report.add(Count::Writes, 1);
        Ok(())
    }

    async fn handle_unknown(&mut self, args: &[&[u8]]) -> Result<(), Failure> {
        let names = self.source.keys_of(args).await?.into_iter();
        let keys: Vec<SourceKey> = names.map(|name| SourceKey { db: self.db, name }).collect();
        if keys.is_empty() {
            let name = printable(args.first().copied().unwrap_or_default());
            self.job.report.fail(&format_args!("command {name}"), "Chickadee does not have it");
        } else if !self.stale.absorb(&keys, self.link.offset()) {
            self.stale.mark(&keys);
        }
        Ok(())
    }

    /// Sends the queued commands, and marks the keys of the failed ones as stale.
    async fn send_queued(&mut self) {
        let mut batch = std::mem::take(&mut self.batch);
        let mut probed = Vec::new();
        for key in std::mem::take(&mut self.modified) {
            if let Some(db) = database(key.db) {
                batch.push_one(db, b"", Purpose::Command, &[b"PTTL", &key.name]);
                probed.push(key);
            }
        }
        let mut outcomes = self.target.send_in_order(&batch.writes()).await;
        for (key, outcome) in probed.into_iter().zip(outcomes.split_off(self.queued.len())) {
            if !matches!(&outcome, Outcome::Done(replies) if !replies.contains(&NO_EXPIRY)) {
                self.persistent.push(key);
            }
        }
        // A command also counts as failed if an earlier failed command of this batch affected one
        // of its keys. This uses a separate set, not `self.stale`: a key that became stale only
        // after a command was queued does not make that command's result wrong.
        let mut wrong = StaleKeys::default();
        for (QueuedCommand { keys, check }, outcome) in self.queued.drain(..).zip(outcomes) {
            let is_done = matches!(&outcome, Outcome::Done(replies) if replies.iter().all(|it| check.accepts(it)));
            if !is_done || wrong.is_any_due(&keys) {
                wrong.mark(&keys);
            }
        }
        self.stale.mark(&wrong.due());
    }

    /// Marks a key as stale if it has no expiry in the cluster, but has an expiry or no longer
    /// exists at the source. The source does replicate a `DEL` for an expired key, but possibly
    /// much later, and until then the cluster would serve the wrong value.
    async fn confirm_persistent(&mut self) -> Result<(), Failure> {
        let keys = std::mem::take(&mut self.persistent);
        let replies = match self.source.call_each(&[b"PTTL"], &keys).await {
            Ok(replies) => replies,
            Err(failure) => {
                self.reconnect(&io::Error::other(failure.message().unwrap_or(""))).await?;
                self.source.call_each(&[b"PTTL"], &keys).await?
            }
        };
        let differing = keys.into_iter().zip(replies).filter(|(_, reply)| *reply != NO_EXPIRY);
        self.stale.mark(&differing.map(|(key, _)| key).collect::<Vec<_>>());
        Ok(())
    }

    async fn fetch_stale(&mut self) -> Result<(), Failure> {
        let mut due = self.stale.due();
        // The keys are fetched in groups, each in one transaction. A Redis Cluster limits a
        // transaction to one slot, so its keys are grouped by slot.
        let is_cluster = self.master.slots.is_some();
        let slot = |key: &SourceKey| is_cluster.then(|| slot_of(&key.name));
        due.sort_by_key(slot);
        for keys in self.source.portions(&due, FETCH_KEYS).await? {
            let groups: Vec<&[SourceKey]> = keys.chunk_by(|a, b| slot(a) == slot(b)).collect();
            let fetched = self.source.fetch(&groups, true, self.job.clock.wall()).await?;
            for (group, fetched) in groups.iter().zip(&fetched) {
                let offset = fetched.offset.unwrap_or_default();
                group.iter().for_each(|key| self.stale.set_fetched(key, offset));
            }
            let values = fetched.into_iter().flat_map(|group| group.values);
            self.job.store_fetched(&mut self.target, keys.iter().zip(values)).await?;
            self.job.report.add(Count::Refetched, keys.len() as u64);
        }
        Ok(())
    }

    /// Deletes the keys that come from this master, in one database or in all of them.
    async fn flush(&mut self, only: Option<u64>) -> Result<(), Failure> {
        self.send_queued().await;
        self.stale.handle_flush();
        for db in Db::all().filter(|db| only.is_none_or(|only| only == u64::from(db.get()))) {
            let flushed = match &self.master.slots {
                Some(slots) => databases::delete_slots(&mut self.target, db, slots).await?,
                None => self.target.run(db, &[b"FLUSHDB"]).await?.map(drop),
            };
            if let Err(why) = flushed {
                self.job.report.fail(&format_args!("the flush of database {}", db.get()), &why);
            }
        }
        Ok(())
    }
}
