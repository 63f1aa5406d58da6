//! Copies a source server that forbids `PSYNC`, by `SCAN` and `DUMP`. With `--follow`, it also
//! copies later writes, of which it learns through the source's keyspace notifications.
//!
//! The subscription begins before the scan. Each notification causes a later fetch of its key, so
//! the cluster ends with the newest value whether the scan or a notification reports the key first.
//!
//! After a broken connection, the import scans and counts the current database again.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use chickadee_base::resp::Reply;
use chickadee_command::rdb::Payload;
use chickadee_system::runtime::clock::within;
use futures_util::FutureExt;

use crate::cli::connection::{Connection, Endpoint, SILENCE_MAX, error_text};
use crate::cli::failure::Failure;
use crate::cli::import::batch::SourceKey;
use crate::cli::import::coverage::{Coverage, Notifications};
use crate::cli::import::fetch::{Fetcher, Isolation};
use crate::cli::import::job::{FETCH_KEYS, Job, LagDisplay};
use crate::cli::import::lineage::{DETACHED, Lineage};
use crate::cli::import::report::{Count, Report};
use crate::cli::import::source::{scan_page, source_failure};
use crate::cli::import::target::Target;

/// The maximum number of databases that are scanned. The scan normally ends at the first database
/// number that the source refuses. This limit ends it for a source that accepts any number.
const DATABASES_MAX: u64 = 65_536;

/// The maximum number of times that the scan of one database restarts after a reconnection.
const RESTARTS_MAX: u32 = 5;

/// The number of changed keys at which `Changes::take` stops reading notifications. Further
/// notifications stay unread until these keys are fetched.
const CHANGED_MAX: usize = 100_000;

/// The interval at which `PING` is sent on the subscription.
const PING_INTERVAL: Duration = Duration::from_secs(1);

pub(super) const COPIED_AGAIN: &str =
    "it is copied again, and keys that it has deleted meanwhile may remain in the cluster";

/// The import from one server by `SCAN`.
pub(super) struct Scanner<'a, 'l> {
    job: Job<'a>,
    lineage: &'l mut Lineage<'a>,
    fetcher: Fetcher<'a>,
    target: Target<'a>,
}

impl<'a, 'l> Scanner<'a, 'l> {
    pub(super) fn new(job: Job<'a>, lineage: &'l mut Lineage<'a>) -> Self {
        Self { job, lineage, fetcher: Fetcher::new(job, Isolation::None), target: job.target() }
    }

    pub(super) async fn run(mut self, follows: bool) -> Result<(), Failure> {
        if !follows {
            self.scan(None).await?;
            return match self.lineage.status().await? {
                Some(status) if status.age.is_none() => {
                    Err(self.lineage.source().failure(&DETACHED))
                }
                Some(_) | None => Ok(()),
            };
        }
        let subscribed = Changes::subscribe(self.lineage.endpoint()).await;
        let mut changes = subscribed.map_err(|error| self.lineage.source().failure(&error))?;
        let coverage = Coverage::start(self.lineage.source(), self.job.report).await?;
        self.scan(Some(&mut changes)).await?;
        self.follow(changes, coverage).await
    }

    async fn scan(&mut self, mut changes: Option<&mut Changes>) -> Result<(), Failure> {
        self.copy_libraries().await?;
        let progress =
            self.job.report.progress(format!("scanning {}", self.lineage.endpoint()), None);
        'databases: for db in 0..DATABASES_MAX {
            let mut cursor = b"0".to_vec();
            let mut connection = self.lineage.source().connections();
            let mut restarts = 0;
            loop {
                let scan = [b"SCAN".as_slice(), &cursor, b"COUNT", b"1000"];
                let reply =
                    self.job.unless_stopped(self.lineage.source().call_in(db, &scan)).await??;
                // A cursor is valid only in the server process that returned it. After a
                // reconnection the server may be another process, so the scan of this database
                // starts again.
                let previous =
                    std::mem::replace(&mut connection, self.lineage.source().connections());
                if previous != connection && cursor != b"0" {
                    restarts += 1;
                    if restarts > RESTARTS_MAX {
                        return Err(self
                            .lineage
                            .source()
                            .failure(&"its connection breaks again and again"));
                    }
                    let note = format!("reconnected, so database {db} is scanned again");
                    self.job.report.note(&format!("{}: {note}", self.lineage.endpoint()));
                    cursor = b"0".to_vec();
                    continue;
                }
                let (next, names) = match scan_page(reply) {
                    Ok(page) => page,
                    Err(why) if db == 0 || cursor != b"0" => {
                        return Err(self.lineage.source().failure(&why));
                    }
                    // The source refuses this database number, so all its databases were scanned.
                    Err(why) if why.starts_with("ERR") => break 'databases,
                    Err(why) => {
                        self.job.report.fail(&format_args!("the databases from {db} on"), &why);
                        break 'databases;
                    }
                };
                let keys: Vec<_> = names.into_iter().map(|name| SourceKey { db, name }).collect();
                self.target.set_counts_keys(true);
                self.copy_keys(&keys).await?;
                if let Some(changes) = &mut changes {
                    self.copy_changed(changes).await?;
                }
                progress.set_message(format!("{} keys", self.job.report.keys()));
                cursor = next;
                if cursor == b"0" {
                    break;
                }
            }
        }
        Ok(())
    }

    async fn copy_libraries(&mut self) -> Result<(), Failure> {
        let reply = self.lineage.source().call(&[b"FUNCTION", b"DUMP"]).await?;
        let mut converter = self.job.converter();
        if let Reply::Bulk(dump) = &reply {
            match Payload::open(dump).and_then(|payload| payload.libraries()) {
                Ok(libraries) => libraries.iter().for_each(|it| converter.handle_library(it)),
                Err(error) => self.job.report.fail(&"the function libraries", &error.to_string()),
            }
        } else if let Some(why) = error_text(&reply).filter(|it| !it.contains("unknown command")) {
            self.job.report.warn(&"function libraries, if any, are not copied", &why);
        }
        self.target.store(&converter.take_batch()).await
    }

    async fn copy_keys(&mut self, keys: &[SourceKey]) -> Result<(), Failure> {
        for keys in self.lineage.source().portions(keys, 4 * FETCH_KEYS).await? {
            let fetched = self.fetcher.values(self.lineage.source(), &[keys]).await?;
            let values = fetched.into_iter().flat_map(|group| group.values);
            self.job.store_fetched(&mut self.target, keys.iter().zip(values)).await?;
        }
        Ok(())
    }

    /// Copies the keys whose notifications have arrived, and returns their number.
    async fn copy_changed(&mut self, changes: &mut Changes) -> Result<usize, Failure> {
        let keys = changes.take(self.job.report).map_err(|error| self.lost(&error))?;
        self.target.set_counts_keys(false);
        self.copy_keys(&keys).await?;
        self.job.report.add(Count::Refetched, keys.len() as u64);
        Ok(keys.len())
    }

    /// Copies changed keys until the import is stopped, and then those changed before that moment.
    async fn follow(
        &mut self,
        mut changes: Changes,
        mut coverage: Coverage,
    ) -> Result<(), Failure> {
        let Job { clock, stop, report, .. } = self.job;
        let mut display = LagDisplay::new(self.job, self.lineage.endpoint());
        let mut stopped_at = None;
        let mut end = None;
        let mut was_detached = false;
        // The oldest sampled offset of its master that a replica has not reached, and its time.
        let mut awaited = None;
        loop {
            let started_at = clock.now();
            stopped_at = stopped_at.or_else(|| stop.is_open().then_some(started_at));
            let mut is_last = stopped_at.is_some();
            let mut age = Some(Duration::ZERO);
            if let Some(status) = self.lineage.status().await? {
                end = end.or(self.lineage.check(&status, stopped_at)?);
                is_last = end.is_some_and(|end| status.position.offset >= end);
                awaited.take_if(|(offset, _)| was_detached || *offset <= status.position.offset);
                let (_, since) = *awaited.get_or_insert((status.newest, started_at));
                age = status.age.map(|age| age.max(started_at.saturating_since(since)));
                self.lineage.set_history(&status.position.id);
            }
            // A replica sends no notifications for a snapshot that it loads from its master.
            if std::mem::replace(&mut was_detached, age.is_none()) && age.is_some() {
                report.warn(self.lineage.endpoint(), COPIED_AGAIN);
                self.scan(Some(&mut changes)).await?;
            }
            coverage.sample(self.lineage.source(), changes.writes).await?;
            self.catch_up(&mut changes, &mut display).await?;
            let is_covered = coverage.judge(self.lineage.source(), report, changes.writes)?;
            let waited = clock.now().saturating_since(started_at);
            match age.filter(|_| is_covered) {
                Some(age) => display.show(&format_args!("{}s", age.max(waited).as_secs())),
                None => display.show(&"unknown, writes may be missed"),
            }
            if is_last {
                return coverage.finish(self.lineage.source(), changes.writes);
            }
            while clock.now() < started_at + PING_INTERVAL && stop.is_open() == stopped_at.is_some()
            {
                self.await_changes(&mut changes).await?;
            }
        }
    }

    /// Copies all keys that have changed so far. The answer to a `PING` on the subscription comes
    /// after all earlier notifications.
    async fn catch_up(
        &mut self,
        changes: &mut Changes,
        display: &mut LagDisplay<'_>,
    ) -> Result<(), Failure> {
        let clock = self.job.clock;
        let pinged_at = clock.now();
        let mut heard_at = pinged_at;
        changes.ping().await.map_err(|error| self.lost(&error))?;
        while changes.awaits_pong {
            let waited = clock.now().saturating_since(pinged_at);
            if clock.now() > heard_at + SILENCE_MAX {
                return Err(self.lost(&io::ErrorKind::TimedOut.into()));
            } else if waited > PING_INTERVAL {
                display.show(&format_args!("{}s", waited.as_secs()));
            }
            if self.await_changes(changes).await? > 0 {
                heard_at = clock.now();
            }
        }
        Ok(())
    }

    /// Waits briefly for notifications, copies their keys, and returns the number of those.
    async fn await_changes(&mut self, changes: &mut Changes) -> Result<usize, Failure> {
        match within(PING_INTERVAL / 10, changes.connection.fill()).await {
            Some(Err(error)) => Err(self.lost(&error)),
            Some(Ok(())) | None => self.copy_changed(changes).await,
        }
    }

    fn lost(&self, error: &io::Error) -> Failure {
        let hint = "see `client-output-buffer-limit pubsub`";
        source_failure(
            self.lineage.endpoint(),
            &format_args!("notifications were lost: {error}; {hint}"),
        )
    }
}

/// A subscription to the keyspace notifications of all databases.
struct Changes {
    connection: Connection,
    awaits_pong: bool,
    writes: Notifications,
}

impl Changes {
    async fn subscribe(endpoint: &Endpoint) -> io::Result<Self> {
        let mut connection = Connection::open(endpoint).await?;
        match error_text(&connection.call(&[b"PSUBSCRIBE", b"__key*@*__:*"]).await?) {
            Some(error) => Err(io::Error::other(error)),
            None => Ok(Self { connection, awaits_pong: false, writes: Notifications::default() }),
        }
    }

    async fn ping(&mut self) -> io::Result<()> {
        self.awaits_pong = true;
        self.connection.send(&[b"PING"]).await
    }

    /// Returns the keys of the notifications that have arrived, without waiting.
    fn take(&mut self, report: &Report) -> io::Result<Vec<SourceKey>> {
        let mut keys = BTreeSet::new();
        loop {
            while let Some(reply) = self.connection.buffered_reply()? {
                if let Some(error) = error_text(&reply) {
                    return Err(io::Error::other(error));
                }
                let Reply::Array(parts) = reply else { continue };
                if let [_, _, Reply::Bulk(channel), Reply::Bulk(message)] = parts.as_slice() {
                    let Some((key, event)) = changed_key(channel, message) else { continue };
                    keys.insert(key);
                    self.writes.add(event);
                    report.add(Count::Writes, 1);
                } else {
                    self.awaits_pong = false;
                }
            }
            let has_room = keys.len() < CHANGED_MAX;
            if !has_room || self.connection.fill().now_or_never().transpose()?.is_none() {
                return Ok(keys.into_iter().collect());
            }
        }
    }
}

/// Returns the key and the event of `__keyevent@DB__:EVENT KEY` or `__keyspace@DB__:KEY EVENT`.
fn changed_key<'n>(channel: &'n [u8], message: &'n [u8]) -> Option<(SourceKey, &'n [u8])> {
    let (kind, rest) = channel.split_at_checked("__keyevent@".len())?;
    let (db, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'_')?);
    let in_channel = rest.strip_prefix(b"__:")?;
    let (event, name) = match kind {
        b"__keyevent@" => (in_channel, message),
        b"__keyspace@" => (message, in_channel),
        _ => return None,
    };
    // A miss changes nothing, and fetching the key would cause the next miss.
    if event == b"keymiss" {
        return None;
    }
    Some((SourceKey { db: str::from_utf8(db).ok()?.parse().ok()?, name: name.to_vec() }, event))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_miss_is_no_change() {
        for (event, key) in [("set", Some(b"k".to_vec())), ("keymiss", None)] {
            let channel = format!("__keyevent@3__:{event}");
            let by_event = changed_key(channel.as_bytes(), b"k");
            let by_key = changed_key(b"__keyspace@3__:k", event.as_bytes());
            assert_eq!(by_event.map(|(it, _)| it.name), key);
            assert_eq!(by_key.map(|(it, _)| it.name), key);
        }
    }
}
