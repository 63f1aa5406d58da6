//! The cache API for programs that embed a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cluster::{self, CommandCall};
use crate::command::{self, Runs};
use crate::pubsub::KeyEvents;
use crate::resp::{Proto, Reply, errors};
use crate::runtime::tasks::Executor;
use crate::types::Db;

use super::Error;
use super::minority::MinorityGuard;

/// A handle to the keys of the whole cluster, returned by [`Node::cache`](crate::Node::cache).
///
/// Each call runs one command. Clones are cheap and share the node. Keys and values are arbitrary
/// bytes; the `*_value` methods encode values with postcard.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use chickadee::{Cache, Error};
///
/// async fn record_visit(cache: &Cache) -> Result<i64, Error> {
///     cache.set_for("session:7", "ada", Duration::from_secs(600)).await?;
///     cache.increment("visits", 1).await
/// }
/// ```
#[derive(Clone)]
pub struct Cache {
    shards: Arc<[ShardHandle]>,
    minority: Arc<MinorityGuard>,
    next: Arc<AtomicUsize>,
    db: Db,
}

/// A shard thread and its handle to the cluster layer.
#[derive(Clone)]
pub(super) struct ShardHandle {
    pub(super) executor: Executor,
    pub(super) cache: cluster::ClusterHandle,
}

impl Cache {
    pub(super) fn new(shards: Arc<[ShardHandle]>, minority: Arc<MinorityGuard>) -> Self {
        Self { shards, minority, next: Arc::default(), db: Db::default() }
    }

    /// Returns a handle to another database, 0 to 15.
    #[must_use]
    pub fn in_database(&self, db: Db) -> Self {
        Self { db, ..self.clone() }
    }

    /// Returns the value of a key, or `None` if it does not exist.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        bytes_or_none(self.command(&[b"GET", key.as_ref()]).await?)
    }

    /// Sets a key, without an expiry.
    pub async fn set(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error> {
        done(self.command(&[b"SET", key.as_ref(), value.as_ref()]).await?)
    }

    /// Sets a key that expires after `ttl`, which is raised to at least a millisecond.
    pub async fn set_for(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<(), Error> {
        let millis = ttl.as_millis().max(1).to_string();
        let args: [&[u8]; 5] = [b"SET", key.as_ref(), value.as_ref(), b"PX", millis.as_bytes()];
        done(self.command(&args).await?)
    }

    /// Sets a key unless it exists. Returns whether it was set.
    pub async fn set_if_absent(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<bool, Error> {
        let reply = self.command(&[b"SET", key.as_ref(), value.as_ref(), b"NX"]).await?;
        Ok(reply != Reply::Null)
    }

    /// Deletes a key. Returns whether it existed.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(number(self.command(&[b"DEL", key.as_ref()]).await?)? > 0)
    }

    /// Returns whether a key exists.
    pub async fn exists(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(number(self.command(&[b"EXISTS", key.as_ref()]).await?)? > 0)
    }

    /// Adds `by` to the integer at a key, and returns the new value. A missing key counts as 0.
    pub async fn increment(&self, key: impl AsRef<[u8]>, by: i64) -> Result<i64, Error> {
        number(self.command(&[b"INCRBY", key.as_ref(), by.to_string().as_bytes()]).await?)
    }

    /// Returns the time until a key expires, or `None` if it does not exist or has no expiry.
    pub async fn ttl(&self, key: impl AsRef<[u8]>) -> Result<Option<Duration>, Error> {
        let millis = number(self.command(&[b"PTTL", key.as_ref()]).await?)?;
        Ok(u64::try_from(millis).ok().map(Duration::from_millis))
    }

    /// Returns the decoded value of a key that was set by [`Cache::set_value`].
    pub async fn get_value<T: DeserializeOwned>(
        &self,
        key: impl AsRef<[u8]>,
    ) -> Result<Option<T>, Error> {
        let Some(bytes) = self.get(key).await? else { return Ok(None) };
        postcard::from_bytes(&bytes).map(Some).map_err(Error::Value)
    }

    /// Sets a key to a serializable value. `ttl` works as in [`Cache::set_for`].
    pub async fn set_value<T: Serialize + Sync>(
        &self,
        key: impl AsRef<[u8]>,
        value: &T,
        ttl: Option<Duration>,
    ) -> Result<(), Error> {
        let bytes = postcard::to_stdvec(value).map_err(Error::Value)?;
        match ttl {
            Some(ttl) => self.set_for(key, bytes, ttl).await,
            None => self.set(key, bytes).await,
        }
    }

    /// Subscribes to the events of all keys in the cluster: writes, deletions, expiries and
    /// evictions. Earlier events are not delivered.
    ///
    /// Unless this node already reads the cluster's events, for example for another subscriber, the
    /// stream starts with one [`KeyEvent::Missed`] for each node. Each marks the point from which
    /// the events of one node are delivered.
    ///
    /// # Examples
    ///
    /// ```
    /// use chickadee::{Cache, KeyEvent};
    ///
    /// async fn print_events(cache: &Cache) {
    ///     let mut events = cache.events();
    ///     while let Some(event) = events.next().await {
    ///         match event {
    ///             KeyEvent::Missed => println!("any key may have changed"),
    ///             other => println!("{other:?}"),
    ///         }
    ///     }
    /// }
    /// ```
    ///
    /// [`KeyEvent::Missed`]: crate::KeyEvent::Missed
    pub fn events(&self) -> KeyEvents {
        self.shards[0].cache.shared().channels().events()
    }

    /// Runs any Redis command that operates on keys. An error reply becomes [`Error::Command`].
    ///
    /// # Examples
    ///
    /// ```
    /// use chickadee::{Cache, Error, Reply};
    ///
    /// async fn enqueue(cache: &Cache, job: &[u8]) -> Result<Reply, Error> {
    ///     cache.command(&[b"LPUSH", b"jobs", job]).await
    /// }
    /// ```
    pub async fn command(&self, args: &[&[u8]]) -> Result<Reply, Error> {
        if self.minority.is_refusing() {
            return Err(Error::Command(errors::MINORITY.to_owned()));
        }
        let turn = self.next.fetch_add(1, Ordering::Relaxed) % self.shards.len();
        let shard = &self.shards[turn];
        let owned: Vec<Bytes> = args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect();
        let cache = shard.cache.clone();
        let db = self.db;
        let run = async move { run(&cache, db, &owned).await };
        let encoded = match &shard.executor {
            // Already on the node's runtime: no need to change tasks.
            Executor::Caller => run.await,
            there @ Executor::Thread(_) => {
                there.run("embedded command", run).await.ok_or(Error::Stopped)?
            }
        }?;
        match Reply::decode(&encoded) {
            Ok(Some((reply, _))) => match reply.as_error() {
                Some(text) => Err(Error::Command(text.into_owned())),
                None => Ok(reply),
            },
            Ok(None) | Err(_) => Err(Error::Command("the reply was not understood".to_owned())),
        }
    }
}

async fn run(cache: &cluster::ClusterHandle, db: Db, args: &[Bytes]) -> Result<Bytes, Error> {
    let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
    let row =
        command::table::parse::resolve(&args).map_err(|error| Error::Command(error.to_string()))?;
    if matches!(row.runs, Runs::Connection | Runs::Node | Runs::Transaction) {
        return Err(Error::Command(format!("{} does not run on keys", row.name)));
    }
    let proto = Proto::Resp3;
    let now = cache.shared().wall();
    let order = Arc::default();
    let alone = CommandCall::standalone(row, &args, &order, now);
    let call = CommandCall { db, proto, ..alone };
    let mut out = Vec::new();
    let started = cache.start(&call, &mut out);
    Ok(cache.finish(started, out, proto).await)
}

fn bytes_or_none(reply: Reply) -> Result<Option<Bytes>, Error> {
    match reply {
        Reply::Null => Ok(None),
        Reply::Bulk(value) => Ok(Some(value.into())),
        other => Err(unexpected(&other)),
    }
}

fn number(reply: Reply) -> Result<i64, Error> {
    match reply {
        Reply::Integer(number) => Ok(number),
        other => Err(unexpected(&other)),
    }
}

fn done(reply: Reply) -> Result<(), Error> {
    match reply {
        Reply::Simple(_) => Ok(()),
        other => Err(unexpected(&other)),
    }
}

fn unexpected(reply: &Reply) -> Error {
    Error::Command(format!("unexpected reply {reply:?}"))
}
