//! The cache API for programs that embed a node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::{Proto, Reply, errors};
use chickadee_base::runtime::rng::Randomness;
use chickadee_base::runtime::tasks::{Executor, TaskGroup};
use chickadee_base::types::Db;
use chickadee_cluster::{self as cluster, CommandCall, Port, Queued, Transaction, WatchedKey};
use chickadee_command::{self as command, CommandSpec, Runs};
use chickadee_peer::pubsub::KeyEvents;
use futures_util::FutureExt;
use futures_util::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::loader::flights::Flights;
use super::loader::lease_key::lease_key;
use super::minority::MinorityGuard;
use super::{Error, NodeState};

/// The most keys that a call on many keys has in flight, so that it delays no other command.
const BATCH_KEYS: usize = 512;

/// A handle to the keys of the whole cluster, returned by [`Node::cache`](crate::Node::cache).
///
/// Clones are cheap and share the node. Keys and values are arbitrary bytes; the `*_value` methods
/// encode values with postcard.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// # use chickadee_node as chickadee;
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
    tasks: TaskGroup,
    pub(super) flights: Arc<Flights>,
    pub(super) rng: Randomness,
    pub(super) db: Db,
}

/// A shard thread and its handle to the cluster layer.
#[derive(Clone)]
pub(super) struct ShardHandle {
    pub(super) executor: Executor,
    pub(super) cache: cluster::ClusterHandle,
}

impl Cache {
    pub(super) fn new(node: &NodeState) -> Self {
        Self {
            shards: Arc::clone(&node.shards),
            minority: Arc::clone(&node.minority),
            next: Arc::default(),
            tasks: node.tasks.clone(),
            flights: Arc::clone(&node.flights),
            rng: node.rng.clone(),
            db: Db::default(),
        }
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
        let millis = ttl_millis(ttl);
        let args: [&[u8]; 5] = [b"SET", key.as_ref(), value.as_ref(), b"PX", &millis];
        done(self.command(&args).await?)
    }

    /// Returns the values of keys in any slots, in their order. A key that is missing or is not a
    /// string yields `None`. The values need not be from one instant.
    pub async fn get_many<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let keys: Vec<K> = keys.into_iter().collect();
        let mut values = Vec::with_capacity(keys.len());
        for batch in keys.chunks(BATCH_KEYS) {
            let mut args: Vec<&[u8]> = vec![b"MGET"];
            args.extend(batch.iter().map(K::as_ref));
            for reply in array(self.command(&args).await?)? {
                values.push(bytes_or_none(reply)?);
            }
        }
        Ok(values)
    }

    /// Sets keys in any slots. `ttl` works as in [`Cache::set_for`]. A repeated key gets its last
    /// value.
    ///
    /// The call is not atomic: after an error, some keys may be set, whatever its
    /// [outcome](Error::outcome).
    pub async fn set_many<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        entries: impl IntoIterator<Item = (K, V)>,
        ttl: Option<Duration>,
    ) -> Result<(), Error> {
        let entries: Vec<(K, V)> = entries.into_iter().collect();
        for batch in entries.chunks(BATCH_KEYS) {
            let mut latest = BTreeMap::new();
            latest.extend(batch.iter().map(|(key, value)| (key.as_ref(), value.as_ref())));
            self.set_batch(latest, ttl).await?;
        }
        Ok(())
    }

    async fn set_batch(
        &self,
        batch: BTreeMap<&[u8], &[u8]>,
        ttl: Option<Duration>,
    ) -> Result<(), Error> {
        if let Some(ttl) = ttl {
            // `MSETEX` would lock all keys in a transaction.
            let writes: Vec<_> =
                batch.into_iter().map(|(key, value)| self.set_for(key, value, ttl)).collect();
            return join_all(writes).await.into_iter().collect();
        }
        let mut args: Vec<&[u8]> = vec![b"MSET"];
        args.extend(batch.into_iter().flat_map(<[&[u8]; 2]>::from));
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
    ///
    /// A loader of [`Cache::get_or_load`] that is running for the key will not store its result.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        let lease = lease_key(key.as_ref());
        // Deleting a missing lease would leave a second tombstone. A lease that is taken after
        // this check belongs to a loader that starts after this call.
        if !self.exists(&lease).await? {
            return Ok(number(self.command(&[b"DEL", key.as_ref()]).await?)? > 0);
        }
        let replies =
            self.transact(&[&[b"DEL", &lease], &[b"DEL", key.as_ref()]], Vec::new()).await?;
        Ok(number(replies.and_then(|mut all| all.pop()).unwrap_or(Reply::Null))? > 0)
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
    /// # mod chickadee { pub use {chickadee_peer::pubsub::KeyEvent, chickadee_node::*}; }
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
    /// [`KeyEvent::Missed`]: chickadee_peer::pubsub::KeyEvent::Missed
    pub fn events(&self) -> KeyEvents {
        self.shards[0].cache.shared().channels().events()
    }

    /// Runs any Redis command that operates on keys. An error reply becomes [`Error::Command`].
    ///
    /// # Examples
    ///
    /// ```
    /// # mod chickadee { pub use {chickadee_base::resp::Reply, chickadee_node::*}; }
    /// use chickadee::{Cache, Error, Reply};
    ///
    /// async fn enqueue(cache: &Cache, job: &[u8]) -> Result<Reply, Error> {
    ///     cache.command(&[b"LPUSH", b"jobs", job]).await
    /// }
    /// ```
    pub async fn command(&self, args: &[&[u8]]) -> Result<Reply, Error> {
        let args = owned(args);
        let db = self.db;
        decode(&self.on_shard(move |cache| async move { run(&cache, db, &args).await }).await??)
    }

    /// Returns the current state of a key, for [`Self::transact`].
    pub(super) async fn watch(&self, key: &[u8]) -> Result<Vec<WatchedKey>, Error> {
        let names = owned(&[key]);
        let db = self.db;
        let watch = move |cache: cluster::ClusterHandle| async move {
            cache.watch(Port::Client, db, Proto::Resp3, names).await
        };
        self.on_shard(watch).await?.or_else(|refusal| Err(unexpected(&decode(&refusal)?)))
    }

    /// Runs commands as `EXEC` does. Returns their replies, or `None` if a watched key has changed.
    pub(super) async fn transact(
        &self,
        commands: &[&[&[u8]]],
        watched: Vec<WatchedKey>,
    ) -> Result<Option<Vec<Reply>>, Error> {
        let mut queued = Vec::with_capacity(commands.len());
        for args in commands {
            queued.push(Queued::Command { row: resolve(args)?, db: self.db, args: owned(args) });
        }
        let transaction = Transaction {
            commands: queued,
            watched,
            proto: Proto::Resp3,
            port: Port::Client,
            reply_limit: usize::MAX,
            order: Arc::default(),
        };
        let encoded =
            self.on_shard(move |cache| async move { cache.transact(transaction).await }).await?;
        match decode(&encoded)? {
            Reply::Null | Reply::NullArray => Ok(None),
            replies => array(replies)?.into_iter().map(|it| successful(it).map(Some)).collect(),
        }
    }

    /// Runs `task` on a shard thread, until it ends or the node stops.
    pub(super) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let mut stop = self.tasks.stop_signal();
        let task = Box::pin(task);
        self.tasks.spawn_on(&self.next_shard().executor, name, async move {
            stop.until(task).await;
        });
    }

    fn next_shard(&self) -> &ShardHandle {
        &self.shards[self.next.fetch_add(1, Ordering::Relaxed) % self.shards.len()]
    }

    async fn on_shard<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        work: impl FnOnce(cluster::ClusterHandle) -> F,
    ) -> Result<T, Error> {
        if self.minority.is_refusing() {
            return Err(Error::Command(errors::MINORITY.to_owned()));
        }
        let shard = self.next_shard();
        let state = Arc::clone(shard.cache.shared());
        // The application stalls with its node, and may resume before the node's timer does.
        let check = async move { state.fence_if_stalled() };
        let work = work(shard.cache.clone());
        let work = check.then(|()| work);
        match &shard.executor {
            // Already on the node's runtime: no need to change tasks.
            Executor::Caller => Ok(work.await),
            there @ Executor::Thread(_) => {
                there.run("embedded command", work).await.ok_or(Error::Stopped)
            }
        }
    }
}

/// Returns the argument of `PX` for a TTL.
pub(super) fn ttl_millis(ttl: Duration) -> Vec<u8> {
    ttl.as_millis().max(1).to_string().into_bytes()
}

fn owned(args: &[&[u8]]) -> Vec<Bytes> {
    args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect()
}

fn resolve(args: &[&[u8]]) -> Result<&'static CommandSpec, Error> {
    command::table::parse::resolve(args).map_err(|error| Error::Command(error.to_string()))
}

async fn run(cache: &cluster::ClusterHandle, db: Db, args: &[Bytes]) -> Result<Bytes, Error> {
    let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
    let row = resolve(&args)?;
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

fn decode(encoded: &[u8]) -> Result<Reply, Error> {
    match Reply::decode(encoded) {
        Ok(Some((reply, _))) => successful(reply),
        Ok(None) | Err(_) => Err(Error::Command("the reply was not understood".to_owned())),
    }
}

fn successful(reply: Reply) -> Result<Reply, Error> {
    match reply.as_error() {
        Some(text) => Err(Error::Command(text.into_owned())),
        None => Ok(reply),
    }
}

fn array(reply: Reply) -> Result<Vec<Reply>, Error> {
    match reply {
        Reply::Array(replies) => Ok(replies),
        other => Err(unexpected(&other)),
    }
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
