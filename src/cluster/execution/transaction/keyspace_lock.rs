//! The lock of a transaction with a command over the whole keyspace, such as `KEYS` or a flush.
//!
//! 1. **Pause.** Each node lets its running transactions end, and starts no other. The node with
//!    the lowest id is asked first, so two such transactions queue there.
//! 2. **Lock.** Each node makes writes wait if their key begins like the command's pattern. For a
//!    flush, all reads and writes wait. It answers once the waves that had reserved keys have
//!    ended.
//! 3. The transaction lists the keys, and goes on as any other. It repeats step 2 for each further
//!    pattern.
//!
//! The lock ends with a release, or when its coordinator no longer lists it as an open wave.
//!
//! # Decision: a keyspace lock pauses all other transactions
//!
//! Its holder then waits for nobody who could wait for it, so there is no deadlock. The price:
//! three more round trips, during which and until its end no transaction over several slots runs.
//!
//! *Rejected:* a lock in each slot, which takes 16,384 requests. Listing the keys again before the
//! commit, which never succeeds while matching keys are written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId};
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::leg::ReservationId;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::transaction::KeyspaceStep;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{self, Latch, lock};
use futures_util::future::join_all;

use super::Transactor;
use super::attempt::Interruption;
use super::rounds::RETRY_PAUSE;
use crate::execution::locks::reservations::OpenWave;
use crate::execution::locks::table::LEASE;
use crate::limits::TRANSACTIONS_MAX;

/// The time after which a node answers that a step is not complete yet.
const STEP_WAIT: Duration = Duration::from_millis(100);
/// The interval at which a node checks whether the earlier reservations have ended.
const RESERVATION_POLL: Duration = Duration::from_millis(1);
/// The error if a node has ended the lock.
const LOST: &str = "the transaction has lost its lock of the keyspace";

/// The transactions that hold this node's keyspace lock, or wait for it.
#[derive(Default)]
pub(super) struct KeyspaceHolders(Mutex<BTreeMap<ReservationId, Arc<Holder>>>);

#[derive(Default)]
struct Holder {
    paused: Latch,
    released: Latch,
    /// The waves that had reservations when keys were last locked, and may not have ended.
    awaited: Mutex<Option<BTreeSet<ReservationId>>>,
}

/// The keyspace lock of a transaction at its coordinator. Dropping it releases the lock.
pub(super) struct KeyspaceGuard {
    transactor: Arc<Transactor>,
    open: OpenWave,
    /// The nodes that were asked, and those that have paused their transactions.
    asked: BTreeSet<NodeId>,
    paused: BTreeSet<NodeId>,
    /// All steps of the kind `Lock` so far.
    locks: Vec<KeyspaceStep>,
}

impl KeyspaceGuard {
    pub(super) fn new(transactor: &Arc<Transactor>) -> Self {
        let open = transactor.key_locks.waves.open(Vec::new());
        let transactor = Arc::clone(transactor);
        Self {
            transactor,
            open,
            asked: BTreeSet::new(),
            paused: BTreeSet::new(),
            locks: Vec::new(),
        }
    }

    /// Locks the keys with a prefix at all nodes that answer.
    pub(super) async fn lock(
        &mut self,
        prefix: Vec<u8>,
        excludes_reads: bool,
        deadline: Instant,
    ) -> Result<(), Interruption> {
        let mut first = self.locks.len();
        self.locks.push(KeyspaceStep::Lock { prefix, excludes_reads });
        loop {
            let mut nodes = self.answering();
            nodes.retain(|node| !self.paused.contains(node));
            if nodes.is_empty() && first == self.locks.len() {
                return Ok(());
            }
            if !nodes.is_empty() {
                first = 0;
                self.asked.extend(&nodes);
                let (lowest, others) = nodes.split_at(1);
                for nodes in [lowest, others] {
                    let paused = self.take_step(nodes, &KeyspaceStep::Pause, deadline).await?;
                    self.paused.extend(paused);
                }
            }
            let nodes: Vec<NodeId> = self.paused.iter().copied().collect();
            for step in &self.locks[std::mem::replace(&mut first, self.locks.len())..] {
                self.paused = self.take_step(&nodes, step, deadline).await?.into_iter().collect();
            }
        }
    }

    /// Returns whether a node that answers now lacks the lock. It may have been stalled.
    pub(super) fn is_incomplete(&self) -> bool {
        self.answering().iter().any(|node| !self.paused.contains(node))
    }

    /// Returns the members that answer, by ascending id.
    fn answering(&self) -> Vec<NodeId> {
        let Transactor { context, links, .. } = &*self.transactor;
        let view = context.view.load();
        let peers = view.peers().filter(|node| links.is_answering(&view, *node));
        let mut nodes: Vec<NodeId> = peers.chain([view.me]).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Repeats a step at each node until it is complete there, or the node has stopped answering.
    /// Returns the nodes at which it is complete.
    async fn take_step(
        &self,
        nodes: &[NodeId],
        step: &KeyspaceStep,
        deadline: Instant,
    ) -> Result<Vec<NodeId>, Interruption> {
        let transactor = &self.transactor;
        let at_node = |&node: &NodeId| async move {
            while self.answering().contains(&node) {
                if transactor.context.clock.now() >= deadline {
                    return Err(Interruption::Timeout);
                }
                let answer = transactor.send_keyspace_step(node, self.open.id, step).await;
                match Response::decode(&answer) {
                    Some(Response::Present(true)) => return Ok(Some(node)),
                    Some(Response::Present(false)) => {}
                    Some(Response::NotPrimary(_)) => return Err(Interruption::Retry(LOST)),
                    _ => tokio::time::sleep(RETRY_PAUSE).await,
                }
            }
            Ok(None)
        };
        join_all(nodes.iter().map(at_node))
            .await
            .into_iter()
            .filter_map(Result::transpose)
            .collect()
    }
}

impl Drop for KeyspaceGuard {
    fn drop(&mut self) {
        let Transactor { context, calls, .. } = &*self.transactor;
        let request = Request::LockKeyspace(self.open.id, KeyspaceStep::Release).encode();
        for &node in &self.asked {
            if node == context.options.me {
                self.transactor.release_keyspace(self.open.id);
            } else {
                drop(calls.call(node, &request, false, Duration::ZERO));
            }
        }
    }
}

impl Transactor {
    /// Returns a node's answer to a step, or no bytes if the call fails.
    async fn send_keyspace_step(
        self: &Arc<Self>,
        node: NodeId,
        id: ReservationId,
        step: &KeyspaceStep,
    ) -> bytes::Bytes {
        if node == self.context.options.me {
            return self.serve_keyspace_step(node, id, step.clone()).ready().await;
        }
        let answers = self.links.answers_of(node);
        let request = Request::LockKeyspace(id, step.clone()).encode();
        let answer = self.calls.call(node, &request, false, STEP_WAIT).await;
        self.calls.note_call(node, answers, &answer);
        answer.unwrap_or_default()
    }

    /// Answers whether a step is complete. A request that says `false` is repeated.
    pub(crate) fn serve_keyspace_step(
        self: &Arc<Self>,
        coordinator: NodeId,
        id: ReservationId,
        step: KeyspaceStep,
    ) -> ServerAnswer {
        let holders = &self.transactions.keyspace_holders.0;
        let transactor = Arc::clone(self);
        match step {
            KeyspaceStep::Pause => {
                let holder = Arc::clone(lock(holders).entry(id).or_insert_with(|| {
                    let holder = Arc::default();
                    let hold = transactor.hold_keyspace(coordinator, id, Arc::clone(&holder));
                    tasks::spawn("keyspace lock", hold);
                    holder
                }));
                ServerAnswer::Later(Box::pin(async move {
                    let is_paused = within(STEP_WAIT, holder.paused.opened()).await.is_some();
                    Response::Present(is_paused).encode()
                }))
            }
            KeyspaceStep::Lock { prefix, excludes_reads } => {
                // The holder's task removes it under this lock, before it releases the keys.
                let all = lock(holders);
                let Some(holder) = all.get(&id).filter(|it| it.paused.is_open()).cloned() else {
                    return ServerAnswer::Now(Response::NotPrimary(None).encode());
                };
                self.key_locks.keyspace.extend(&prefix, excludes_reads);
                drop(all);
                self.context.store.pass_locks();
                ServerAnswer::Later(Box::pin(async move {
                    let ended = within(STEP_WAIT, transactor.await_reservations(&holder)).await;
                    Response::Present(ended.is_some()).encode()
                }))
            }
            KeyspaceStep::Release => {
                self.release_keyspace(id);
                ServerAnswer::Now(Response::Present(true).encode())
            }
        }
    }

    /// Waits until the waves that have reservations now have ended. Their commands do not wait.
    async fn await_reservations(&self, holder: &Holder) {
        loop {
            let mut current = BTreeSet::new();
            self.key_locks.table.each_slot(|_, locks| {
                current.extend(locks.reservations.reservers().map(|(it, _)| it.id));
            });
            {
                let awaited = &mut *lock(&holder.awaited);
                current.retain(|id| awaited.as_ref().is_none_or(|it| it.contains(id)));
                *awaited = Some(current).filter(|it| !it.is_empty());
                if awaited.is_none() {
                    return;
                }
            }
            tokio::time::sleep(RESERVATION_POLL).await;
        }
    }

    fn release_keyspace(&self, id: ReservationId) {
        if let Some(holder) = lock(&self.transactions.keyspace_holders.0).get(&id) {
            holder.released.open();
        }
    }

    /// Pauses this node's transactions, until the lock is released or abandoned.
    async fn hold_keyspace(
        self: Arc<Self>,
        coordinator: NodeId,
        id: ReservationId,
        holder: Arc<Holder>,
    ) {
        let mut permits = None;
        let pause = async {
            let all = u32::try_from(TRANSACTIONS_MAX).unwrap_or(u32::MAX);
            permits = self.transactions.permits.acquire_many(all).await.ok();
            holder.paused.open();
            std::future::pending::<()>().await;
        };
        let abandoned = async {
            let mut confirmed_at = self.context.clock.now();
            while self.context.clock.now().saturating_since(confirmed_at) < LEASE {
                tokio::time::sleep(LEASE / 4).await;
                match self.executor.open_at(coordinator, vec![id]).await {
                    Some(open) if open.is_empty() => break,
                    Some(_) => confirmed_at = self.context.clock.now(),
                    None => {}
                }
            }
        };
        tokio::select! {
            biased;
            () = holder.released.opened() => {}
            () = pause => {}
            () = abandoned => {}
        }
        lock(&self.transactions.keyspace_holders.0).remove(&id);
        if permits.is_some() {
            self.key_locks.keyspace.release();
            self.key_locks.table.slots().into_iter().for_each(|slot| self.executor.drain(slot));
        }
    }
}
