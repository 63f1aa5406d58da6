//! Queries a running source (the Redis being imported) with ordinary commands, for its masters, its
//! keys and their values.

use std::fmt::Display;
use std::io;

use crate::cli::connection::{Connection, Endpoint, error_text, put_command};
use crate::cli::failure::Failure;
use crate::cli::import::batch::SourceKey;
use crate::cli::import::replies::{info_field, is_chickadee, map_entry, slot_ranges};
use crate::config::load::SOURCE_PASSWORD_VARIABLE;
use crate::resp::Reply;
use crate::types::{SlotSet, WallMillis};

/// The maximum total size of the values that are fetched at once, measured by their memory at the
/// source. A single value may exceed it.
const FETCH_BYTES: u64 = 64 << 20;

/// The size that is assumed for a value if the source refuses `MEMORY USAGE`.
const UNKNOWN_BYTES: u64 = FETCH_BYTES / 16;

/// Returns the failure of the source at `endpoint`.
pub(super) fn source_failure(endpoint: &Endpoint, why: &dyn Display) -> Failure {
    let why = why.to_string();
    if why.starts_with("NOAUTH") || why.starts_with("WRONGPASS") {
        return Failure::Failed(format!(
            "the source {endpoint}: {why} (Its password comes from the variable \
             {SOURCE_PASSWORD_VARIABLE}, and the user from redis://USER@HOST.)"
        ));
    }
    Failure::Failed(format!("the source {endpoint}: {why}"))
}

/// Splits the reply to `SCAN` into the next cursor and the keys.
pub(super) fn scan_page(reply: Reply) -> Result<(Vec<u8>, Vec<Vec<u8>>), String> {
    let unexpected = error_text(&reply).unwrap_or_else(|| "unexpected reply to SCAN".to_owned());
    let Reply::Array(parts) = reply else { return Err(unexpected) };
    match <[Reply; 2]>::try_from(parts) {
        Ok([Reply::Bulk(cursor), Reply::Array(keys)]) => Ok((cursor, strings(keys))),
        _ => Err(unexpected),
    }
}

fn strings(replies: Vec<Reply>) -> Vec<Vec<u8>> {
    let string = |reply| if let Reply::Bulk(bytes) = reply { Some(bytes) } else { None };
    replies.into_iter().filter_map(string).collect()
}

/// A server that has data to copy.
pub(super) struct Master {
    pub(super) endpoint: Endpoint,
    /// Its slots, if it belongs to a Redis Cluster.
    pub(super) slots: Option<SlotSet>,
}

/// The state of a key at the source.
pub(super) enum Fetched {
    Value { dump: Vec<u8>, expires_at: Option<WallMillis> },
    Absent,
    Refused(String),
}

/// The states of a group of keys. If the fetch was atomic, they are all from one moment.
pub(super) struct FetchedGroup {
    pub(super) values: Vec<Fetched>,
    /// The source's replication offset at that moment; `None` unless an atomic fetch succeeded.
    pub(super) offset: Option<u64>,
}

/// A client of one server of the source. It only reads, so it can repeat any command.
pub(super) struct Source<'a> {
    endpoint: &'a Endpoint,
    connection: Option<Connection>,
    /// The number of connections that were opened.
    connections: u64,
    /// Whether the server has `PEXPIRETIME`, once that is known. The fallback, `PTTL`, is less
    /// exact, because its reply is relative to the moment at which the server runs it.
    has_expire_time: Option<bool>,
}

impl<'a> Source<'a> {
    pub(super) const fn new(endpoint: &'a Endpoint) -> Self {
        Self { endpoint, connection: None, connections: 0, has_expire_time: None }
    }

    /// Returns a number that changes with each new connection. The server may have restarted or
    /// been replaced between two connections.
    pub(super) const fn connections(&self) -> u64 {
        self.connections
    }

    pub(super) fn failure(&self, why: &dyn Display) -> Failure {
        source_failure(self.endpoint, why)
    }

    /// Sends a pipeline, which must leave database 0 selected, and returns its replies. If that
    /// fails on a connection that was already open, retries once on a new one, since a server may
    /// close an idle connection.
    async fn exchange(&mut self, pipeline: &Pipeline) -> Result<Vec<Reply>, Failure> {
        let was_open = self.connection.is_some();
        let mut result = self.exchange_once(pipeline).await;
        if result.is_err() && was_open {
            result = self.exchange_once(pipeline).await;
        }
        result.map_err(|error| self.failure(&error))
    }

    async fn exchange_once(&mut self, pipeline: &Pipeline) -> io::Result<Vec<Reply>> {
        self.connections += u64::from(self.connection.is_none());
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(self.endpoint).await?,
        };
        let mut replies = Vec::new();
        connection.exchange(&pipeline.bytes, pipeline.count, &mut replies).await?;
        self.connection = Some(connection);
        Ok(replies)
    }

    pub(super) async fn call(&mut self, args: &[&[u8]]) -> Result<Reply, Failure> {
        self.call_in(0, args).await
    }

    /// Runs a command in a database. If the database cannot be selected, returns the error reply of
    /// `SELECT`.
    pub(super) async fn call_in(&mut self, db: u64, args: &[&[u8]]) -> Result<Reply, Failure> {
        let mut pipeline = Pipeline::default();
        pipeline.select(db);
        pipeline.add(args);
        pipeline.select(0);
        let mut replies = self.exchange(&pipeline).await?.into_iter();
        let selected =
            replies.by_ref().take(usize::from(db != 0)).find(|it| it.as_error().is_some());
        Ok(selected.or_else(|| replies.next()).unwrap_or(Reply::Null))
    }

    /// Returns this server or, if it belongs to a Redis Cluster, all masters, in a fixed order.
    pub(super) async fn masters(&mut self) -> Result<Vec<Master>, Failure> {
        let hello = self.call(&[b"HELLO", b"2"]).await?;
        // A Chickadee source may be the target cluster itself, whose newer values the import would
        // overwrite.
        if is_chickadee(&hello) {
            return Err(self.failure(&"it is Chickadee: export it, and import the file"));
        }
        let reply = self.call(&[b"CLUSTER", b"SLOTS"]).await?;
        let Some(ranges) = slot_ranges(&reply) else {
            let error = error_text(&reply).unwrap_or_default();
            if error.starts_with("NOAUTH") || map_entry(&hello, b"mode") == Some("cluster") {
                return Err(self.failure(&error));
            }
            return Ok(vec![Master { endpoint: self.endpoint.clone(), slots: None }]);
        };
        let mut masters: Vec<Master> = Vec::new();
        for range in ranges {
            let host = if range.host.is_empty() { &self.endpoint.host } else { &range.host };
            let is_it = |it: &Master| it.endpoint.host == *host && it.endpoint.port == range.port;
            let index = masters.iter().position(is_it).unwrap_or_else(|| {
                masters.push(Master {
                    endpoint: self.endpoint.sibling(host, range.port),
                    slots: None,
                });
                masters.len() - 1
            });
            let slots = masters[index].slots.get_or_insert_with(SlotSet::new);
            for slot in range.slots() {
                slots.insert(slot);
            }
        }
        if masters.is_empty() {
            return Err(self.failure(&"it is a Redis Cluster without any assigned slot"));
        }
        masters.sort_by_key(|master| master.slots.as_ref().and_then(|slots| slots.iter().next()));
        Ok(masters)
    }

    /// Returns the server's replication offset: the number of bytes of its replication stream so
    /// far.
    pub(super) async fn offset(&mut self) -> Result<u64, Failure> {
        let reply = self.call(&[b"INFO", b"replication"]).await?;
        info_field(&reply, OFFSET_FIELD).ok_or_else(|| {
            let why = error_text(&reply).unwrap_or_default();
            self.failure(&format_args!("--follow needs the offset in INFO replication. {why}"))
        })
    }

    /// Asks the source for the keys of a command, which Chickadee may not know. Returns no keys if
    /// the source replies with an error.
    pub(super) async fn keys_of(&mut self, args: &[&[u8]]) -> Result<Vec<Vec<u8>>, Failure> {
        let reply = self.call(&[&[b"COMMAND".as_slice(), b"GETKEYS"], args].concat()).await?;
        Ok(if let Reply::Array(keys) = reply { strings(keys) } else { Vec::new() })
    }

    /// Runs a command on each key, and returns the replies.
    pub(super) async fn call_each(
        &mut self,
        command: &[&[u8]],
        keys: &[SourceKey],
    ) -> Result<Vec<Reply>, Failure> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let mut pipeline = Pipeline::default();
        let mut places = Vec::new();
        for key in keys {
            pipeline.select(key.db);
            places.push(pipeline.count);
            pipeline.add(&[command, &[key.name.as_slice()]].concat());
        }
        pipeline.select(0);
        let mut replies = self.exchange(&pipeline).await?;
        let take = |place: usize| std::mem::replace(&mut replies[place], Reply::Null);
        Ok(places.into_iter().map(take).collect())
    }

    /// Splits keys into groups of at most `count_max` keys, each small enough for its values to fit
    /// in memory together.
    pub(super) async fn portions<'k>(
        &mut self,
        keys: &'k [SourceKey],
        count_max: usize,
    ) -> Result<Vec<&'k [SourceKey]>, Failure> {
        let sizes = self.call_each(&[b"MEMORY", b"USAGE"], keys).await?;
        Ok(split_by_size(keys, &sizes, count_max))
    }

    /// Fetches groups of keys. With `is_atomic`, each group is read in one transaction, together
    /// with the replication offset.
    pub(super) async fn fetch(
        &mut self,
        groups: &[&[SourceKey]],
        is_atomic: bool,
        now: WallMillis,
    ) -> Result<Vec<FetchedGroup>, Failure> {
        let expiry = self.expiry_command(groups).await?;
        let mut pipeline = Pipeline::default();
        let mut counts = Vec::new();
        for group in groups {
            let before = pipeline.count;
            if is_atomic {
                pipeline.add(&[b"MULTI"]);
            }
            for key in *group {
                pipeline.select(key.db);
                pipeline.add(&[b"DUMP", &key.name]);
                pipeline.add(&[expiry, &key.name]);
            }
            if is_atomic {
                pipeline.add(&[b"INFO", b"replication"]);
            }
            pipeline.select(0);
            if is_atomic {
                pipeline.add(&[b"EXEC"]);
            }
            counts.push(pipeline.count - before);
        }
        let mut replies = self.exchange(&pipeline).await?.into_iter();
        let origin = if expiry == b"PTTL" { now } else { WallMillis(0) };
        let group = |(keys, count): (&&[SourceKey], usize)| {
            let mut replies: Vec<Reply> = replies.by_ref().take(count).collect();
            if is_atomic {
                let error = replies.iter().find_map(error_text);
                let (None, Some(Reply::Array(executed))) = (&error, replies.pop()) else {
                    let refused = |_| Fetched::Refused(error.clone().unwrap_or_default());
                    return FetchedGroup {
                        values: keys.iter().map(refused).collect(),
                        offset: None,
                    };
                };
                replies = executed;
            }
            read_group(keys, replies, origin)
        };
        Ok(groups.iter().zip(counts).map(group).collect())
    }

    async fn expiry_command(&mut self, groups: &[&[SourceKey]]) -> Result<&'static [u8], Failure> {
        if self.has_expire_time.is_none()
            && let Some(key) = groups.first().and_then(|group| group.first())
        {
            let reply = self.call(&[b"PEXPIRETIME", &key.name]).await?;
            self.has_expire_time = Some(reply.as_error().is_none());
        }
        Ok(if self.has_expire_time == Some(true) { b"PEXPIRETIME" } else { b"PTTL" })
    }
}

const OFFSET_FIELD: &str = "master_repl_offset";

/// Splits keys into consecutive groups within the limits `count_max` and `FETCH_BYTES`. `sizes` has
/// each key's reply to `MEMORY USAGE`.
fn split_by_size<'k, K>(keys: &'k [K], sizes: &[Reply], count_max: usize) -> Vec<&'k [K]> {
    let mut portions = Vec::new();
    let mut start = 0;
    let mut total = 0_u64;
    for (index, size) in sizes.iter().enumerate() {
        let size = match size {
            Reply::Integer(size) => size.unsigned_abs(),
            Reply::Null => 0,
            _ => UNKNOWN_BYTES,
        };
        total = total.saturating_add(size);
        if index > start && (total > FETCH_BYTES || index - start == count_max) {
            portions.push(&keys[start..index]);
            start = index;
            total = size;
        }
    }
    portions.extend(keys.get(start..).filter(|rest| !rest.is_empty()));
    portions
}

/// Reads the replies for a group of keys. The expiry replies are milliseconds after `origin`.
fn read_group(keys: &[SourceKey], replies: Vec<Reply>, origin: WallMillis) -> FetchedGroup {
    let mut replies = replies.into_iter();
    let mut db = 0;
    let mut select_error = None;
    let value = |key: &SourceKey| {
        if std::mem::replace(&mut db, key.db) != key.db {
            select_error = replies.next().as_ref().and_then(error_text);
        }
        let dump = replies.next().unwrap_or(Reply::Null);
        let expiry = replies.next().unwrap_or(Reply::Null);
        let error =
            select_error.clone().or_else(|| [&dump, &expiry].into_iter().find_map(error_text));
        match (error, dump, expiry) {
            (Some(error), ..) => Fetched::Refused(error),
            (None, Reply::Null, _) | (None, _, Reply::Integer(-2)) => Fetched::Absent,
            (None, Reply::Bulk(dump), Reply::Integer(millis)) => {
                let expires_at = u64::try_from(millis).ok().map(|it| origin.saturating_add(it));
                Fetched::Value { dump, expires_at }
            }
            _ => Fetched::Refused("unexpected reply to DUMP".to_owned()),
        }
    };
    let values = keys.iter().map(value).collect();
    FetchedGroup { values, offset: replies.next().and_then(|info| info_field(&info, OFFSET_FIELD)) }
}

/// Encoded commands for a connection on which database 0 is selected when they are sent.
#[derive(Default)]
struct Pipeline {
    bytes: Vec<u8>,
    count: usize,
    db: u64,
}

impl Pipeline {
    fn add(&mut self, args: &[&[u8]]) {
        put_command(&mut self.bytes, args);
        self.count += 1;
    }

    fn select(&mut self, db: u64) {
        if std::mem::replace(&mut self.db, db) != db {
            self.add(&[b"SELECT", db.to_string().as_bytes()]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_values_are_fetched_apart() {
        let sizes = [100, 1, 40, 40, 1, 1, 1].map(|mebibytes| Reply::Integer(mebibytes << 20));
        assert_eq!(split_by_size(b"abcdefg", &sizes, 3).join(&b' '), b"a bc def g");
    }
}
