//! Sends writes to the cluster, retries the failed writes that are safe to repeat, and reports the
//! other failures.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use chickadee_base::resp::Reply;
use chickadee_base::types::Db;
use chickadee_command::rdb::ValueKind;
use chickadee_system::runtime::clock::Clock;
use futures_util::future::join_all;
use smallvec::SmallVec;

use crate::cli::connection::{Connection, SILENCE_MAX, error_text, put_command};
use crate::cli::failure::Failure;
use crate::cli::import::batch::{Batch, Purpose, SourceKey, Write};
use crate::cli::import::nodes::{NODE_SILENCE_MAX, Nodes};
use crate::cli::import::report::{Count, Report};
use crate::cli::output::printable;

/// How long an import waits for a server that makes no progress, and the interval between its
/// retries.
pub(super) const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The lowest transfer rate that is expected of a node. The timeout for its reply is extended
/// accordingly.
const BYTES_PER_SECOND_MIN: usize = 1 << 20;

/// The error of a node that has no quorum.
const CUT_OFF: &str = "CLUSTERDOWN";
/// The errors after which a command may succeed later.
const TEMPORARY: [&str; 6] =
    ["TRYAGAIN", "LOADING", "NOREPLICAS", "BUSY ", CUT_OFF, "ERR outcome unknown"];
/// The errors for the parts of a stream that an interrupted attempt has already added.
const ALREADY_ADDED: [&str; 2] = ["ERR The ID specified in XADD is equal or smaller", "BUSYGROUP"];

/// The result of a write.
#[derive(Debug)]
pub(super) enum Outcome {
    /// All of its commands succeeded, with these replies.
    Done(SmallVec<[Reply; 1]>),
    /// A command failed with this error, and would fail again.
    Refused(String),
    /// The cluster was unavailable. Any of the commands may have run.
    Interrupted { why: String },
}

impl Outcome {
    /// Determines the outcome of a write from its replies. `lost` is the reason why some of them
    /// did not arrive.
    fn of(replies: SmallVec<[Reply; 1]>, lost: Option<&str>) -> Self {
        // Later errors may be effects of the first.
        let Some(error) = replies.iter().find_map(error_text) else {
            return match lost {
                Some(why) => Self::Interrupted { why: why.to_owned() },
                None => Self::Done(replies),
            };
        };
        if TEMPORARY.iter().any(|code| error.starts_with(code)) {
            Self::Interrupted { why: error }
        } else {
            Self::Refused(error)
        }
    }
}

/// A client connection to one node, which is reopened when it breaks. It is unrelated to the lanes
/// between peers.
#[derive(Default)]
struct Lane {
    connection: Option<Connection>,
    /// The database that the connection has selected.
    db: Db,
    /// The databases that the connection has been allowed to select.
    selectable: BTreeSet<Db>,
    /// How often the connection has switched to the next node, because its node was cut off from
    /// the cluster or did not answer.
    moves: usize,
}

impl Lane {
    /// Returns a connection that has selected the database of the first write, and may select those
    /// of the others. These `SELECT`s are not pipelined: if a node refuses one, because it is not
    /// ready or has fewer databases, the next command may succeed in the wrong database.
    async fn open(
        &mut self,
        nodes: &Nodes,
        index: usize,
        writes: &[Write<'_>],
    ) -> Result<Connection, String> {
        let mut connection = if let Some(connection) = self.connection.take() {
            connection
        } else {
            self.db = Db::default();
            self.selectable = BTreeSet::from([self.db]);
            nodes.connect_near((index + self.moves) % nodes.count()).await?
        };
        let used = writes.iter().map(|write| write.db);
        let untried: Vec<Db> = used.clone().filter(|db| self.selectable.insert(*db)).collect();
        for db in untried.into_iter().chain(used.take(1)) {
            if self.db == db {
                continue;
            }
            let reply = connection.call(&[b"SELECT", db.get().to_string().as_bytes()]).await;
            let error = reply.map_or_else(|error| Some(error.to_string()), |it| error_text(&it));
            if let Some(error) = error {
                self.moves += 1;
                return Err(with_setting(error));
            }
            self.db = db;
        }
        Ok(connection)
    }

    /// Pipelines the writes in order, and returns one outcome for each.
    async fn send(
        &mut self,
        nodes: &Nodes,
        report: &Report,
        index: usize,
        writes: &[Write<'_>],
    ) -> Vec<Outcome> {
        let Some(first) = writes.first() else { return Vec::new() };
        let mut connection = match self.open(nodes, index, writes).await {
            Ok(connection) => connection,
            Err(why) => {
                let unsent = |_| Outcome::Interrupted { why: why.clone() };
                return writes.iter().map(unsent).collect();
            }
        };
        let mut requests = Vec::new();
        let mut count = 0;
        let mut selected = first.db;
        for write in writes {
            if std::mem::replace(&mut selected, write.db) != write.db {
                put_command(&mut requests, &[b"SELECT", write.db.get().to_string().as_bytes()]);
                count += 1;
            }
            requests.extend_from_slice(write.encoded);
            count += write.commands;
        }
        // Even a healthy node sends nothing while it receives a large value, so allow for that
        // time.
        let transfer = Duration::from_secs((requests.len() / BYTES_PER_SECOND_MIN) as u64);
        connection.set_silence_max((NODE_SILENCE_MAX + transfer).min(SILENCE_MAX));
        let mut replies = Vec::with_capacity(count);
        let lost = connection.exchange(&requests, count, &mut replies).await.err();
        let is_silent = lost.as_ref().is_some_and(|it| it.kind() == io::ErrorKind::TimedOut);
        if is_silent {
            report
                .warn(&"a silent node", "if it resumes, it may apply old writes after newer ones");
        }
        let lost = lost.map(|error| error.to_string());
        let is_cut_off =
            replies.iter().filter_map(Reply::as_error).any(|error| error.starts_with(CUT_OFF));
        self.moves += usize::from(is_cut_off || is_silent);
        self.connection = (lost.is_none() && !is_cut_off).then_some(connection);
        self.judge(writes, replies, lost.as_deref(), report)
    }

    /// Assigns the replies to their writes, and tracks which database is selected.
    fn judge(
        &mut self,
        writes: &[Write<'_>],
        replies: Vec<Reply>,
        lost: Option<&str>,
        report: &Report,
    ) -> Vec<Outcome> {
        let mut replies = replies.into_iter();
        let mut requested = self.db;
        let mut select_error = None;
        let outcome = |write: &Write<'_>| {
            if std::mem::replace(&mut requested, write.db) != write.db {
                select_error = replies.next().as_ref().and_then(error_text);
                if select_error.is_none() {
                    self.db = write.db;
                }
            }
            let mut own: SmallVec<[Reply; 1]> = replies.by_ref().take(write.commands).collect();
            let lost = lost.filter(|_| own.len() < write.commands);
            if let Purpose::Piece { kind: ValueKind::Stream, .. } = write.purpose {
                let is_repeat = |error: &str| ALREADY_ADDED.iter().any(|it| error.starts_with(it));
                own.retain(|reply| !reply.as_error().is_some_and(|error| is_repeat(&error)));
            }
            let Some(why) = select_error.clone().filter(|_| self.db != write.db) else {
                return Outcome::of(own, lost);
            };
            if own.iter().any(|reply| reply.as_error().is_none()) {
                let subject = format!("a write to database {}", write.db.get());
                let cause = format!("it may have changed database {}: {why}", self.db.get());
                report.fail(&subject, &cause);
            }
            Outcome::Interrupted { why }
        };
        writes.iter().map(outcome).collect()
    }
}

/// The connections through which the import from one file or master writes to the cluster.
pub(super) struct Target<'a> {
    nodes: &'a Nodes,
    report: &'a Report,
    clock: &'a dyn Clock,
    lanes: Vec<Lane>,
    /// Whether a piece of the current large value has failed.
    is_value_broken: bool,
    /// Whether stored values count as copied keys. Values that are stored because of the source's
    /// later writes do not count.
    counts_keys: bool,
}

impl<'a> Target<'a> {
    pub(super) fn new(nodes: &'a Nodes, report: &'a Report, clock: &'a dyn Clock) -> Self {
        let lanes = (0..nodes.count()).map(|_| Lane::default()).collect();
        Self { nodes, report, clock, lanes, is_value_broken: false, counts_keys: true }
    }

    pub(super) fn set_counts_keys(&mut self, counts_keys: bool) {
        self.counts_keys = counts_keys;
    }

    /// Sends writes once, on one connection, so that they take effect in order.
    pub(super) async fn send_in_order(&mut self, writes: &[Write<'_>]) -> Vec<Outcome> {
        self.lanes[0].send(self.nodes, self.report, 0, writes).await
    }

    /// Runs a command that can be repeated, and retries while the cluster is unavailable. The inner
    /// error is the text of a refusal.
    pub(super) async fn run(
        &mut self,
        db: Db,
        args: &[&[u8]],
    ) -> Result<Result<Reply, String>, Failure> {
        let mut batch = Batch::default();
        batch.push_one(db, b"", Purpose::Command, args);
        let mut result = Err(String::new());
        self.settle(batch.writes(), &mut |_, outcome| {
            result = outcome.map(|replies| replies.into_iter().next().unwrap_or(Reply::Null));
        })
        .await?;
        Ok(result)
    }

    /// Stores a batch of values. The batch has either one write for a key, or, if the value is
    /// large, consecutive writes that each add a piece of it.
    pub(super) async fn store(&mut self, batch: &Batch) -> Result<(), Failure> {
        self.store_writes(&batch.writes()).await
    }

    /// Like [`Self::store`], for consecutive writes of a batch.
    pub(super) async fn store_writes(&mut self, writes: &[Write<'_>]) -> Result<(), Failure> {
        let is_piece = |write: &Write<'_>| matches!(write.purpose, Purpose::Piece { .. });
        for run in writes.chunk_by(|first, second| !is_piece(first) && !is_piece(second)) {
            if let [piece] = run
                && let Purpose::Piece { kind, is_first, is_last, length } = piece.purpose
            {
                self.is_value_broken &= !is_first;
                self.store_piece(*piece, length).await?;
                if is_last && !self.is_value_broken && self.counts_keys {
                    self.report.add_key(kind);
                }
                continue;
            }
            self.store_whole(run.to_vec()).await?;
        }
        Ok(())
    }

    /// Stores writes that are not pieces, and deletes the keys whose replacement is refused.
    async fn store_whole(&mut self, writes: Vec<Write<'_>>) -> Result<(), Failure> {
        let Self { report, counts_keys, .. } = *self;
        let mut refused = Batch::default();
        let mut count = |write: Write<'_>, result: Settled| match (write.purpose, result) {
            (Purpose::Library, Ok(_)) => report.add(Count::Libraries, 1),
            (Purpose::Library, Err(why)) => {
                report.fail(&format_args!("library {}", printable(write.name)), &why);
            }
            (Purpose::Discard, result) => report_discard(report, write, result.err()),
            (Purpose::Value(kind), Ok(_)) if counts_keys => report.add_key(kind),
            (Purpose::Addition(_), Ok(replies)) if replies.contains(&Reply::Null) => {
                report.add(Count::Existing, 1);
            }
            (Purpose::Addition(_), Err(why)) if why.starts_with("BUSYKEY") => {
                report.add(Count::Existing, 1);
            }
            (Purpose::Addition(kind), Ok(_)) => report.add_key(kind),
            (_, Ok(_)) => {}
            (purpose, Err(why)) => {
                report.fail(&write.key(), &why);
                if matches!(purpose, Purpose::Value(_)) {
                    refused.push_one(write.db, write.name, Purpose::Discard, &[b"DEL", write.name]);
                }
            }
        };
        self.settle(writes, &mut count).await?;
        self.settle(refused.writes(), &mut |write, it| report_discard(report, write, it.err()))
            .await
    }

    /// Stores one piece of a value that is too large for one write. If that fails, the key is
    /// deleted, and its other pieces are skipped.
    async fn store_piece(&mut self, piece: Write<'_>, length: Option<i64>) -> Result<(), Failure> {
        if self.is_value_broken {
            return Ok(());
        }
        let mut result = Ok(SmallVec::new());
        self.settle(vec![piece], &mut |_, settled| result = settled).await?;
        let key: SourceKey = piece.key();
        if let (Ok(replies), Some(length)) = (&result, length)
            && !replies.contains(&Reply::Integer(length))
        {
            result = Err("it was changed, evicted or partly lost while it was written".to_owned());
        }
        match result {
            // Only an `XCLAIM` that finds no entry replies with an empty array.
            Ok(replies) if replies.contains(&Reply::Array(Vec::new())) => {
                self.report.warn(&key, "pending entries that have left the stream are not copied");
            }
            Ok(_) => {}
            Err(why) => {
                self.is_value_broken = true;
                self.report.fail(&key, &why);
                let deleted = self.run(piece.db, &[b"DEL", piece.name]).await?;
                report_discard(self.report, piece, deleted.err());
            }
        }
        Ok(())
    }

    /// Sends each write to its node until it succeeds or is refused, and passes on the result.
    async fn settle(
        &mut self,
        mut pending: Vec<Write<'_>>,
        settled: &mut dyn FnMut(Write<'_>, Settled),
    ) -> Result<(), Failure> {
        let Self { nodes, report, .. } = *self;
        let mut progressed_at = self.clock.now();
        loop {
            let before = pending.len();
            let mut shares = vec![Vec::new(); self.lanes.len()];
            for write in pending.drain(..) {
                shares[nodes.index_for(write.name)].push(write);
            }
            let lanes = self.lanes.iter_mut().zip(&shares).enumerate();
            let sent = join_all(
                lanes.map(|(index, (lane, share))| lane.send(nodes, report, index, share)),
            );
            let outcomes = sent.await.into_iter().flatten();
            let mut reason = String::new();
            for (write, outcome) in shares.into_iter().flatten().zip(outcomes) {
                match outcome {
                    Outcome::Done(replies) => settled(write, Ok(replies)),
                    Outcome::Interrupted { why } => {
                        pending.push(write);
                        reason = why;
                    }
                    Outcome::Refused(why) => settled(write, Err(with_setting(why))),
                }
            }
            let now = self.clock.now();
            if pending.is_empty() {
                return Ok(());
            } else if pending.len() < before {
                progressed_at = now;
            } else if now.saturating_since(progressed_at) > RETRY_TIMEOUT {
                return Err(Failure::Unreachable(format!("the cluster takes no writes: {reason}")));
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// The replies to a write, or the reason why it has failed permanently.
type Settled = Result<SmallVec<[Reply; 1]>, String>;

/// Records the deletion of a key that is not copied.
fn report_discard(report: &Report, write: Write<'_>, refusal: Option<String>) {
    report.note_discarded(write.name);
    if let Some(why) = refusal {
        report.warn(&write.key(), &format!("an outdated or partial value may remain: {why}"));
    }
}

/// Adds the setting that causes a refusal, if there is one.
fn with_setting(why: String) -> String {
    if why.starts_with("OOM") {
        format!("{why} (See `memory.limit` and `memory.policy`.)")
    } else if why.contains("invalid bulk length") || why.contains("proto-max-bulk-len") {
        format!("{why} (See `client.max_value_size`.)")
    } else if why.contains("DB index is out of range") {
        format!("{why} (See `client.databases`.)")
    } else {
        why
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::resp::errors::{NODE_STALLED, NOREPLICAS, OOM};

    use super::*;
    use crate::cli::import::batch::database;

    fn outcomes_of_two(replies: Vec<Reply>) -> Vec<Outcome> {
        let mut batch = Batch::default();
        for name in [b"a", b"b"] {
            batch.push_one(Db::default(), name, Purpose::Command, &[b"INCR", name]);
        }
        let lost = Some("the connection was closed");
        Lane::default().judge(&batch.writes(), replies, lost, &Report::new())
    }

    /// A node that has stalled sends an error before it closes an idle connection. The import reads
    /// that error as the reply to its next command.
    #[test]
    fn a_stall_interrupts_writes_and_does_not_refuse_them() {
        let outcomes = outcomes_of_two(vec![Reply::error(NODE_STALLED)]);
        assert!(matches!(outcomes[..], [Outcome::Interrupted { .. }, Outcome::Interrupted { .. }]));
    }

    #[test]
    fn a_write_that_lacked_replicas_is_retried() {
        let outcome = Outcome::of([Reply::error(NOREPLICAS)].into_iter().collect(), None);
        assert!(matches!(outcome, Outcome::Interrupted { .. }));
    }

    #[test]
    fn a_refusal_concerns_only_its_own_write() {
        let outcomes = outcomes_of_two(vec![Reply::error(OOM)]);
        assert!(matches!(outcomes[..], [Outcome::Refused(_), Outcome::Interrupted { .. }]));
    }

    #[test]
    fn a_write_after_a_refused_select_is_retried_and_reported_if_it_ran() {
        let mut batch = Batch::default();
        for db in [0, 1] {
            batch.push_one(database(db).unwrap(), b"k", Purpose::Deletion, &[b"DEL", b"k"]);
        }
        let reply = |text: &str| Reply::decode(text.as_bytes()).unwrap().unwrap().0;
        for (last, failed) in [("-TRYAGAIN later\r\n", 0), (":1\r\n", 1)] {
            let report = Report::new();
            let replies = [":1\r\n", "-TRYAGAIN later\r\n", last].map(reply).into();
            let outcomes = Lane::default().judge(&batch.writes(), replies, None, &report);
            assert!(matches!(outcomes[..], [Outcome::Done(_), Outcome::Interrupted { .. }]));
            assert_eq!(report.failed(), failed);
        }
    }
}
