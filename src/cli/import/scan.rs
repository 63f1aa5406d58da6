//! Copies a source server that forbids `PSYNC`, by `SCAN` and `DUMP`. With `--follow`, it also
//! copies later writes, of which it learns through the source's keyspace notifications.
//!
//! The subscription begins before the scan. Each notification causes a later fetch of its key, so
//! the cluster ends with the newest value whether the scan or a notification reports the key first.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use futures_util::FutureExt;

use crate::cli::connection::{Connection, Endpoint, SILENCE_MAX, error_text};
use crate::cli::failure::Failure;
use crate::cli::import::batch::SourceKey;
use crate::cli::import::job::{FETCH_KEYS, Job, LagDisplay};
use crate::cli::import::replies::map_entry;
use crate::cli::import::report::{Count, Report};
use crate::cli::import::source::{Source, scan_page};
use crate::cli::import::target::Target;
use crate::rdb::Payload;
use crate::resp::Reply;
use crate::runtime::clock::within;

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

const EVENTS_SETTING: &str = "notify-keyspace-events";

/// The import from one server by `SCAN`.
pub(super) struct Scanner<'a> {
    job: Job<'a>,
    endpoint: &'a Endpoint,
    source: Source<'a>,
    target: Target<'a>,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(job: Job<'a>, endpoint: &'a Endpoint) -> Self {
        Self { job, endpoint, source: Source::new(endpoint), target: job.target() }
    }

    pub(super) async fn run(mut self, follows: bool) -> Result<(), Failure> {
        let mut changes = if follows { Some(self.subscribe().await?) } else { None };
        self.copy_libraries().await?;
        let progress = self.job.report.progress(format!("scanning {}", self.endpoint), None);
        'databases: for db in 0..DATABASES_MAX {
            let mut cursor = b"0".to_vec();
            let mut connection = self.source.connections();
            let mut restarts = 0;
            loop {
                let scan = [b"SCAN".as_slice(), &cursor, b"COUNT", b"1000"];
                let reply = self.job.unless_stopped(self.source.call_in(db, &scan)).await??;
                // A cursor is valid only in the server process that returned it. After a
                // reconnection the server may be another process, so the scan of this database
                // starts again.
                let previous = std::mem::replace(&mut connection, self.source.connections());
                if previous != connection && cursor != b"0" {
                    restarts += 1;
                    if restarts > RESTARTS_MAX {
                        return Err(self.source.failure(&"its connection breaks again and again"));
                    }
                    let note = format!("reconnected, so database {db} is scanned again");
                    self.job.report.note(&format!("{}: {note}", self.endpoint));
                    cursor = b"0".to_vec();
                    continue;
                }
                let (next, names) = match scan_page(reply) {
                    Ok(page) => page,
                    Err(why) if db == 0 || cursor != b"0" => return Err(self.source.failure(&why)),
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
        drop(progress);
        match changes {
            Some(changes) => self.follow(changes).await,
            None => Ok(()),
        }
    }

    async fn subscribe(&mut self) -> Result<Changes, Failure> {
        let reply = self.source.call(&[b"CONFIG", b"GET", EVENTS_SETTING.as_bytes()]).await?;
        let needed = format!("without PSYNC, --follow needs `{EVENTS_SETTING} EA`");
        match map_entry(&reply, EVENTS_SETTING.as_bytes()) {
            Some(classes) if classes.contains('A') && classes.contains(['E', 'K']) => {}
            Some(_) => return Err(self.source.failure(&needed)),
            None => {
                self.job.report.warn(self.endpoint, &format!("{needed}; CONFIG cannot confirm it"));
            }
        }
        Changes::subscribe(self.endpoint).await.map_err(|error| self.source.failure(&error))
    }

    async fn copy_libraries(&mut self) -> Result<(), Failure> {
        let reply = self.source.call(&[b"FUNCTION", b"DUMP"]).await?;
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
        for keys in self.source.portions(keys, 4 * FETCH_KEYS).await? {
            let fetched = self.source.fetch(&[keys], false, self.job.clock.wall()).await?;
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

    /// Copies changed keys until the import is stopped. The answer to a `PING` on the subscription
    /// comes after all earlier notifications, so its delay measures the lag. After the stop, one
    /// last `PING` ensures that all earlier changes are copied.
    async fn follow(&mut self, mut changes: Changes) -> Result<(), Failure> {
        let Job { clock, stop, .. } = self.job;
        let mut display = LagDisplay::new(self.job, self.endpoint);
        loop {
            let is_last = stop.is_open();
            let pinged_at = clock.now();
            changes.ping().await.map_err(|error| self.lost(&error))?;
            let mut heard_at = pinged_at;
            let mut lag = None;
            while lag.is_none() || !(stop.is_open() || clock.now() > pinged_at + PING_INTERVAL) {
                match within(PING_INTERVAL / 10, changes.connection.fill()).await {
                    Some(Err(error)) => return Err(self.lost(&error)),
                    None if clock.now() > heard_at + SILENCE_MAX => {
                        return Err(self.lost(&io::ErrorKind::TimedOut.into()));
                    }
                    Some(Ok(())) | None => {}
                }
                if self.copy_changed(&mut changes).await? > 0 {
                    heard_at = clock.now();
                }
                let waited = clock.now().saturating_since(pinged_at);
                lag = lag.or_else(|| (!changes.awaits_pong).then_some(waited));
                if lag.is_some() || waited > PING_INTERVAL {
                    display.show(&format_args!("{}s", lag.unwrap_or(waited).as_secs()));
                }
            }
            if is_last {
                return Ok(());
            }
        }
    }

    fn lost(&self, error: &io::Error) -> Failure {
        self.source.failure(&format_args!("notifications were lost: {error}"))
    }
}

/// A subscription to the keyspace notifications of all databases.
struct Changes {
    connection: Connection,
    awaits_pong: bool,
}

impl Changes {
    async fn subscribe(endpoint: &Endpoint) -> io::Result<Self> {
        let mut connection = Connection::open(endpoint).await?;
        match error_text(&connection.call(&[b"PSUBSCRIBE", b"__key*@*__:*"]).await?) {
            Some(error) => Err(io::Error::other(error)),
            None => Ok(Self { connection, awaits_pong: false }),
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
                    keys.extend(changed_key(channel, message));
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

/// Returns the key of a notification: `__keyevent@DB__:EVENT KEY` or `__keyspace@DB__:KEY EVENT`.
fn changed_key(channel: &[u8], message: &[u8]) -> Option<SourceKey> {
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
    Some(SourceKey { db: str::from_utf8(db).ok()?.parse().ok()?, name: name.to_vec() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_miss_is_no_change() {
        for (event, key) in [("set", Some(b"k".to_vec())), ("keymiss", None)] {
            let by_event = changed_key(format!("__keyevent@3__:{event}").as_bytes(), b"k");
            let by_key = changed_key(b"__keyspace@3__:k", event.as_bytes());
            assert_eq!(by_event.map(|it| it.name), key);
            assert_eq!(by_key.map(|it| it.name), key);
        }
    }
}
