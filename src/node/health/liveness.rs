//! The liveness check, which exercises each part of a node.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use chickadee_system::runtime::tasks::Executor;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::api::calls::ShardHandle;
use crate::{Node, NodeState};

/// A part of a node that did not respond in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stuck {
    /// A shard thread, or a store lock that it tried to take.
    Shard(usize),
    /// The task that owns membership and gossip.
    Membership,
    /// The task of the peer port.
    PeerPort,
}

impl fmt::Display for Stuck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shard(number) => write!(f, "shard thread {number}, or a lock of the store"),
            Self::Membership => f.write_str("membership"),
            Self::PeerPort => f.write_str("the peer port"),
        }
    }
}

impl Node {
    /// Checks that the node is not hung. A healthy node answers at once.
    ///
    /// All shard threads concurrently take and release every store lock. Then the membership task
    /// and the peer port must respond.
    ///
    /// # Errors
    ///
    /// Returns the first part that has ended, or the part whose response was awaited when `timeout`
    /// ran out. The timeout covers the whole check.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    #[doc(hidden)]
    pub async fn pulse(&self, timeout: Duration) -> Result<(), Stuck> {
        let mut at = Stuck::Shard(0);
        // Prefer the caller's timer, because any thread of the node may be the one that hangs.
        let timers = Handle::try_current()
            .map_or_else(|_| self.threads.executors().gossip, Executor::Thread);
        let passed = tokio::select! {
            biased;
            passed = self.pass_through(&mut at) => passed,
            () = timers.timer(timeout) => None,
        };
        passed.ok_or(at)
    }

    /// Checks each part, and records the current one in `at`. Returns `None` if a part has ended.
    async fn pass_through(&self, at: &mut Stuck) -> Option<()> {
        let inner = &self.inner;
        let passing: Vec<_> = inner.shards.iter().map(|shard| pass_locks(inner, shard)).collect();
        for (number, passed) in passing.into_iter().enumerate() {
            *at = Stuck::Shard(number);
            passed.await.ok()?;
        }
        *at = Stuck::Membership;
        inner.members.check_liveness().await.then_some(())?;
        *at = Stuck::PeerPort;
        inner.transport.check_liveness().await;
        Some(())
    }
}

/// Starts a task on a shard thread that takes and releases every store lock.
fn pass_locks(inner: &Arc<NodeState>, shard: &ShardHandle) -> oneshot::Receiver<()> {
    let (done, passed) = oneshot::channel();
    let cluster_state = Arc::clone(&inner.cluster_state);
    shard.executor.spawn("pulse", async move {
        cluster_state.store().pass_locks();
        let _nobody_waits_any_more = done.send(());
    });
    passed
}
