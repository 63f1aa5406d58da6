//! Runs the calls of an embedding program: a lookup in this node's copy on the caller's thread,
//! and all others as tasks of a shard thread.
//!
//! A task outlives its caller, so that no write or transaction is abandoned halfway. Only a
//! blocking command is withdrawn, as that of a closed connection is. A stopping node refuses new
//! calls when it closes its clients, and waits for those in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering, fence};

use bytes::Bytes;
use chickadee_base::resp::{Proto, errors, is_null};
use chickadee_base::types::Db;
use chickadee_cluster::{ClusterHandle, CommandCall, ConnectionState, KeyLookup};
use chickadee_command::table::parse::keys;
use chickadee_command::{CommandSpec, Id, blocking};
use chickadee_system::metrics::Metrics;
use chickadee_system::runtime::buffer_pool::PooledBuffer;
use chickadee_system::runtime::tasks::{BoxFuture, Executor, Latch};
use metrics::Counter;
use tokio::sync::oneshot;

use crate::Error;
use crate::health::minority::MinorityGuard;

/// A shard thread and its handle to the cluster layer.
#[derive(Clone)]
pub(crate) struct ShardHandle {
    pub(crate) executor: Executor,
    pub(crate) cluster: ClusterHandle,
}

/// A command that can move to a shard thread.
pub(crate) struct LibraryCommand {
    pub(crate) spec: &'static CommandSpec,
    pub(crate) db: Db,
    pub(crate) args: Vec<Bytes>,
}

/// The calls of all handles to one node's cache.
pub(crate) struct LibraryCalls {
    shards: Arc<[ShardHandle]>,
    minority: Arc<MinorityGuard>,
    next: AtomicUsize,
    in_flight: AtomicUsize,
    closed: Latch,
    on_caller: Counter,
    on_node: Counter,
}

/// Counts a call as in flight until it is dropped.
struct CallGuard(Arc<LibraryCalls>);

impl Drop for CallGuard {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::SeqCst);
    }
}

impl LibraryCalls {
    pub(crate) fn new(
        shards: &[ShardHandle],
        minority: &Arc<MinorityGuard>,
        metrics: &Metrics,
    ) -> Arc<Self> {
        Arc::new(Self {
            shards: shards.into(),
            minority: Arc::clone(minority),
            next: AtomicUsize::new(0),
            in_flight: AtomicUsize::new(0),
            closed: Latch::new(),
            on_caller: metrics.server.library_on_caller.clone(),
            on_node: metrics.server.library_on_node.clone(),
        })
    }

    /// Refuses further calls, and ends the blocked ones.
    pub(crate) fn close(&self) {
        self.closed.open();
        // With the fence in `admit`: a call is refused, or counted from now on.
        fence(Ordering::SeqCst);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.is_open()
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::SeqCst)
    }

    pub(crate) fn next_shard(&self) -> &ShardHandle {
        &self.shards[self.next.fetch_add(1, Ordering::Relaxed) % self.shards.len()]
    }

    /// Returns the encoded reply, if this node's copy can give it now.
    pub(crate) fn look_up(&self, lookup: KeyLookup<'_>) -> Option<PooledBuffer> {
        // The caller's thread is outside the quarantine, so only the simplest reads run on it.
        let is_simple = matches!(lookup.command, Id::Get | Id::Exists | Id::PTtl);
        if !is_simple || self.is_closed() || self.minority.is_refusing() {
            return None;
        }
        let shard = self.shards.first()?;
        let mut reply = PooledBuffer::with_capacity(0);
        shard.cluster.answer_here(lookup, &shard.executor, &mut reply).then(|| {
            self.on_caller.increment(1);
            reply
        })
    }

    /// Runs a command on a shard thread, and returns its encoded reply.
    pub(crate) async fn execute(self: &Arc<Self>, command: LibraryCommand) -> Result<Bytes, Error> {
        if blocking::awaited_kind(command.spec).is_none() {
            return self.run(|cluster| command.reply(cluster, Arc::default())).await;
        }
        let (caller, _withdraws_on_drop) = oneshot::channel();
        let closed = self.closed.clone();
        self.run(|cluster| command.block(cluster, caller, closed)).await?.ok_or(Error::Stopped)
    }

    /// Runs `work` on a shard thread.
    pub(crate) async fn run<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(ClusterHandle) -> F,
    ) -> Result<T, Error> {
        let guard = self.admit()?;
        let shard = self.next_shard();
        let work = work(shard.cluster.clone());
        let work = async move {
            // The application stalls with its node, and may resume before the node's timer does.
            guard.0.shards[0].cluster.shared().fence_if_stalled();
            let output = work.await;
            drop(guard);
            output
        };
        match &shard.executor {
            // Already on the node's runtime: no need to change tasks.
            Executor::Caller => Ok(work.await),
            there @ Executor::Thread(_) => {
                there.run("embedded command", work).await.ok_or(Error::Stopped)
            }
        }
    }

    fn admit(self: &Arc<Self>) -> Result<CallGuard, Error> {
        self.in_flight.fetch_add(1, Ordering::SeqCst);
        let guard = CallGuard(Arc::clone(self));
        fence(Ordering::SeqCst);
        if self.is_closed() {
            return Err(Error::Stopped);
        }
        if self.minority.is_refusing() {
            return Err(Error::Command(errors::MINORITY.to_owned()));
        }
        self.on_node.increment(1);
        Ok(guard)
    }
}

impl LibraryCommand {
    /// Runs the command. The box keeps the callers' futures small.
    fn reply(
        self,
        cluster: ClusterHandle,
        connection: Arc<ConnectionState>,
    ) -> BoxFuture<'static, Bytes> {
        Box::pin(async move {
            let args: Vec<&[u8]> = self.args.iter().map(|arg| &**arg).collect();
            let proto = Proto::Resp3;
            connection.set_read_scope(cluster.library_read_scope());
            let alone =
                CommandCall::standalone(self.spec, &args, &connection, cluster.shared().wall());
            let mut out = Vec::new();
            let started =
                cluster.start_standalone(&CommandCall { db: self.db, proto, ..alone }, &mut out);
            cluster.finish(started, out, proto).await
        })
    }

    /// Runs a blocking command. Returns `None` if its caller goes or the node stops first.
    fn block(
        self,
        cluster: ClusterHandle,
        mut caller: oneshot::Sender<()>,
        closed: Latch,
    ) -> BoxFuture<'static, Option<Bytes>> {
        Box::pin(async move {
            if caller.is_closed() {
                return None;
            }
            let args: Vec<&[u8]> = self.args.iter().map(|arg| &**arg).collect();
            let may_hold_locks = keys(self.spec, &args).nth(1).is_some();
            drop(args);
            let connection = Arc::<ConnectionState>::default();
            let mut reply = self.reply(cluster, Arc::clone(&connection));
            tokio::select! {
                biased;
                // First, so that the command takes no later item.
                () = caller.closed() => {
                    if !may_hold_locks {
                        return None;
                    }
                    // A command on several slots may be a transaction, which must reach its end.
                    connection.withdraw();
                }
                reply = &mut reply => return Some(reply),
                () = closed.opened() => connection.unblock(),
            }
            // The command may be taking an item, which its caller must still get.
            Some(reply.await).filter(|reply| !is_null(reply))
        })
    }
}
