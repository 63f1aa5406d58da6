//! The cache API for programs that embed a node.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::{Proto, Reply};
use chickadee_base::rng::Randomness;
use chickadee_base::types::Db;
use chickadee_cluster::{self as cluster, KeyLookup, Port, Queued, Transaction, WatchedKey};
use chickadee_command::{self as command, CommandSpec, Id, Runs};
use chickadee_pubsub::KeyEvents;
use chickadee_system::runtime::buffer_pool::PooledBuffer;
use chickadee_system::runtime::clock::SharedClock;
use chickadee_system::runtime::tasks::TaskGroup;
use futures_util::future::join_all;
use tokio::task::coop::consume_budget;

use super::calls::{LibraryCalls, LibraryCommand};
use super::expiry::Expiry;
use super::loader::Loaders;
use crate::{Error, NodeState};

/// The most keys that a call on many keys has in flight, so that it delays no other command.
const BATCH_KEYS: usize = 512;

/// A handle to the keys of the whole cluster, returned by [`Node::cache`](crate::Node::cache).
///
/// Clones are cheap and share the node. Keys and values are arbitrary bytes; [`Cache::typed`]
/// stores your own types.
///
/// Reads follow `client.reads`. If this node's copy can answer [`get`](Self::get),
/// [`exists`](Self::exists) or [`ttl`](Self::ttl), it does so on the caller's thread. Once the node
/// has stopped, calls fail with [`Error::Stopped`].
///
/// # Cancel safety
///
/// Every future may be dropped. A write that has been polled may still take effect, even after a
/// later call. Each method has the details.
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
    calls: Arc<LibraryCalls>,
    tasks: TaskGroup,
    pub(crate) loaders: Arc<Loaders>,
    pub(crate) state: Arc<cluster::ClusterState>,
    pub(crate) clock: SharedClock,
    pub(crate) rng: Randomness,
    pub(crate) db: Db,
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache")
            .field("db", &self.db.get())
            .field("is_stopped", &self.calls.is_closed())
            .finish_non_exhaustive()
    }
}

impl Cache {
    pub(crate) fn new(node: &NodeState) -> Self {
        Self {
            calls: Arc::clone(&node.calls),
            tasks: node.tasks.clone(),
            loaders: Arc::clone(&node.loaders),
            state: Arc::clone(&node.cluster_state),
            clock: Arc::clone(&node.clock),
            rng: node.rng.clone(),
            db: Db::default(),
        }
    }

    /// Returns a handle to another database.
    ///
    /// Its calls fail with [`Error::Command`] unless the number is below `client.databases`, which
    /// is 16 by default.
    #[must_use]
    pub fn in_database(&self, db: Db) -> Self {
        Self { db, ..self.clone() }
    }

    /// Returns the handle's database, if clients may use it.
    #[inline]
    fn usable_db(&self) -> Result<Db, Error> {
        if self.db == Db::default() {
            return Ok(self.db);
        }
        self.state.database(self.db.get().into()).map_err(|error| Error::Command(error.to_string()))
    }

    /// Returns the value of a key, or `None` if it does not exist.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        // A loop of local hits must not starve the caller's other tasks.
        consume_budget().await;
        if let Some(found) = self.get_here(key.as_ref()) {
            return found;
        }
        bytes_or_none(self.send(Id::Get.spec(), &[b"GET", key.as_ref()]).await?)
    }

    /// Runs `GET` on this thread, if this node's copy can answer.
    fn get_here(&self, key: &[u8]) -> Option<Result<Option<Bytes>, Error>> {
        let reply = self.look_up(Id::Get, key)?;
        let bulk = reply.strip_prefix(b"$").and_then(|rest| rest.strip_suffix(b"\r\n"));
        Some(match bulk.and_then(|bulk| bulk.splitn(2, |byte| *byte == b'\n').nth(1)) {
            Some(value) => Ok(Some(Bytes::copy_from_slice(value))),
            None => decode(&reply).and_then(bytes_or_none),
        })
    }

    fn look_up(&self, command: Id, key: &[u8]) -> Option<PooledBuffer> {
        let db = self.usable_db().ok()?;
        self.calls.look_up(KeyLookup { command, db, key, accepts_replica: true })
    }

    /// Sets a key, without an expiry.
    ///
    /// # Cancel safety
    ///
    /// A dropped call may still set the key, but never to a part of the value.
    pub async fn set(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error> {
        done(self.command(&[b"SET", key.as_ref(), value.as_ref()]).await?)
    }

    /// Sets a key that expires after `ttl`, which is raised to at least a millisecond. A `ttl` that
    /// is too long to end, such as [`Duration::MAX`], means no expiry.
    ///
    /// # Cancel safety
    ///
    /// A dropped call may still set the key, but never to a part of the value.
    pub async fn set_for(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<(), Error> {
        done(self.command(&Expiry::after(ttl).set_command(key.as_ref(), value.as_ref())).await?)
    }

    /// Returns the values of keys in any slots, in their order. A key that is missing or is not a
    /// string yields `None`. The values need not be from one instant.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn get_many<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let keys: Vec<K> = keys.into_iter().collect();
        let mut values = Vec::with_capacity(keys.len());
        for batch in keys.chunks(BATCH_KEYS) {
            let mut args: Vec<&[u8]> = vec![b"MGET"];
            let mut positions = Vec::new();
            for key in batch {
                consume_budget().await;
                // `MGET` also decides what an error of `GET` means.
                let found = self.get_here(key.as_ref()).and_then(Result::ok);
                if found.is_none() {
                    args.push(key.as_ref());
                    positions.push(values.len());
                }
                values.push(found.flatten());
            }
            if !positions.is_empty() {
                let replies = array(self.command(&args).await?)?;
                for (position, reply) in positions.into_iter().zip(replies) {
                    values[position] = bytes_or_none(reply)?;
                }
            }
        }
        Ok(values)
    }

    /// Sets keys in any slots. `ttl` works as in [`Cache::set_for`]. A repeated key gets its last
    /// value.
    ///
    /// The call is not atomic: after an error, some keys may be set, whatever its
    /// [outcome](Error::outcome).
    ///
    /// # Cancel safety
    ///
    /// A dropped call may still set any of the keys.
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
    ///
    /// # Cancel safety
    ///
    /// This method is not cancel safe: a dropped call may still set the key, and its result is
    /// lost.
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
    ///
    /// # Cancel safety
    ///
    /// A dropped call may or may not delete the key. Repeat it to be sure.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(number(self.command(&[b"DEL", key.as_ref()]).await?)? > 0)
    }

    /// Returns whether a key exists.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn exists(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(number(self.command(&[b"EXISTS", key.as_ref()]).await?)? > 0)
    }

    /// Adds `by` to the integer at a key, and returns the new value. A missing key counts as 0.
    ///
    /// # Cancel safety
    ///
    /// This method is not cancel safe: a dropped call may still add, so a retry can count twice.
    pub async fn increment(&self, key: impl AsRef<[u8]>, by: i64) -> Result<i64, Error> {
        number(self.command(&[b"INCRBY", key.as_ref(), by.to_string().as_bytes()]).await?)
    }

    /// Returns the time until a key expires, or `None` if it does not exist or has no expiry.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn ttl(&self, key: impl AsRef<[u8]>) -> Result<Option<Duration>, Error> {
        let millis = number(self.command(&[b"PTTL", key.as_ref()]).await?)?;
        Ok(u64::try_from(millis).ok().map(Duration::from_millis))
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
    /// # mod chickadee { pub use {chickadee_pubsub::KeyEvent, chickadee_node::*}; }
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
    /// [`KeyEvent::Missed`]: chickadee_pubsub::KeyEvent::Missed
    pub fn events(&self) -> KeyEvents {
        self.calls.next_shard().cluster.shared().channels().events()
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
    ///
    /// # Cancel safety
    ///
    /// Dropping a blocking command such as `BLPOP` withdraws it, as closing a connection does: it
    /// takes no later item. An item that it has already taken is lost, so prefer the command's own
    /// timeout, or `BLMOVE`. Any other command that has started runs to its end.
    pub async fn command(&self, args: &[&[u8]]) -> Result<Reply, Error> {
        let spec = resolve(args)?;
        if matches!(spec.runs, Runs::Connection | Runs::Node | Runs::Transaction) {
            return Err(Error::Command(format!("{} does not run on keys", spec.name)));
        }
        consume_budget().await;
        if let [_, key] = args
            && let Some(reply) = self.look_up(spec.id, key)
        {
            return decode(&reply);
        }
        self.send(spec, args).await
    }

    /// Runs a command on a shard thread.
    async fn send(&self, spec: &'static CommandSpec, args: &[&[u8]]) -> Result<Reply, Error> {
        let db = self.usable_db()?;
        let command = LibraryCommand { spec, db, args: owned(args) };
        decode(&self.calls.execute(command).await?)
    }

    /// Returns the current state of a key, for [`Self::transact`].
    pub(crate) async fn watch(&self, key: &[u8]) -> Result<Vec<WatchedKey>, Error> {
        let names = owned(&[key]);
        let db = self.usable_db()?;
        let watch = move |cluster: cluster::ClusterHandle| async move {
            cluster.watch(Port::Client, db, Proto::Resp3, names).await
        };
        self.calls.run(watch).await?.or_else(|refusal| Err(unexpected(&decode(&refusal)?)))
    }

    /// Runs commands as `EXEC` does. Returns their replies, or `None` if a watched key has changed.
    pub(crate) async fn transact(
        &self,
        commands: &[&[&[u8]]],
        watched: Vec<WatchedKey>,
    ) -> Result<Option<Vec<Reply>>, Error> {
        let db = self.usable_db()?;
        let mut queued = Vec::with_capacity(commands.len());
        for args in commands {
            queued.push(Queued::Command { spec: resolve(args)?, db, args: owned(args) });
        }
        let transaction = Transaction {
            commands: queued,
            watched,
            proto: Proto::Resp3,
            port: Port::Client,
            reply_limit: usize::MAX,
            connection: Arc::default(),
        };
        let encoded = self
            .calls
            .run(move |cluster| async move {
                cluster.transact(transaction, BTreeMap::new()).await.bytes
            })
            .await?;
        match decode(&encoded)? {
            Reply::Null | Reply::NullArray => Ok(None),
            replies => array(replies)?.into_iter().map(|it| successful(it).map(Some)).collect(),
        }
    }

    /// Runs `task` on a shard thread, until it ends or the node stops.
    pub(crate) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let mut stop = self.tasks.stop_signal();
        let task = Box::pin(task);
        self.tasks.spawn_on(&self.calls.next_shard().executor, name, async move {
            stop.until(task).await;
        });
    }
}

fn owned(args: &[&[u8]]) -> Vec<Bytes> {
    args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect()
}

fn resolve(args: &[&[u8]]) -> Result<&'static CommandSpec, Error> {
    command::table::parse::resolve(args).map_err(|error| Error::Command(error.to_string()))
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
