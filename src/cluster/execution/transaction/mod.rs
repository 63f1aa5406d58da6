//! Transactions over keys of several slots: key locks, write buffers and a two-phase commit.
//!
//! A `MULTI` enters through module `dispatch::exec`, and a single command through module
//! `coordinator::transaction`. The coordinator runs the program in these steps:
//!
//! 1. **Lock** the declared and watched keys at their primaries. The answers carry the versions and
//!    the values, or the first blocks of large ones (module `attempt`).
//! 2. **Run** the program on a local `program::write_buffer` of those values. If the program
//!    touches a key or a block that the write buffer lacks, the run continues, although its result
//!    will be discarded, in order to find what else is missing. The coordinator then locks and
//!    fetches all that is missing in one round, and runs the program again (module `driver`).
//! 3. **Prepare** each written slot but one, the *home*. The primary stores the writes as an
//!    *intent* in the slot's `locks::intent_table`, which is replicated like any entry. Slots that
//!    were only read confirm their locks.
//! 4. **Commit** at the home, which stores its own intent and the *commit record*. This decides the
//!    outcome. Then messages are published.
//! 5. **Finish** all slots: each applies its intent. Then the client gets its reply. Once the
//!    replicas have acknowledged each finish, the home **forgets** the commit record (module
//!    `forget`).
//!
//! Module `commit` lists the transactions that skip some of these steps. One with
//! `keyspace_commands`, such as `KEYS`, first takes the `keyspace_lock`.
//!
//! A `lone` program takes these steps by itself. Programs that contend for keys, or that one
//! connection has pipelined, wait in a `queue`, and take them together as a `group_commit`. If
//! several coordinators contend, they `forward` their programs to one `leader`, which they find by
//! `anchors`, and which commits with their `consent`.
//!
//! Locks exist only in the memory of the primary. They end with the primary's term, with a flush,
//! or when the coordinator stops renewing their lease. Writes wait for locks and intents, and reads
//! wait for intents, in one `executor::queue` for each slot. If a transaction's lease ends while
//! its intent is still stored, the slot's primary asks the transaction's home whether to apply or
//! discard the intent (module `recovery`).
//!
//! # Limits
//!
//! The manual's page of commands has the limits that applications can meet. These add to them:
//!
//! | | limit | when exceeded |
//! |---|---|---|
//! | retries after a failed attempt, unless a slot waits for a repair or there are over 1,024 keys | `client.op_timeout` | `TRYAGAIN`; nothing is written |
//! | transactions that are forwarded from or to a node | 1,024 at a time; 256 KiB for a pipeline | their coordinators run them |
//! | requests of peers that wait at a node | 3,072 | their coordinators retry |
//!
//! A stall of the node, such as a paused virtual machine, does not count as a script's time if it
//! lasts over 300 ms. An orderly stop waits for running transactions.

mod anchors;
mod attempt;
mod commit;
mod consent;
mod contention;
mod driver;
mod entry;
mod forget;
mod forward;
pub(crate) mod group_commit;
pub(crate) mod inquiry;
mod keyspace_commands;
mod keyspace_lock;
mod leader;
mod lone;
mod long_script;
mod queue;
pub(crate) mod recovery;
mod rounds;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anchors::Anchors;
use chickadee_base::resp::errors;
use chickadee_peer::wire::transaction::TransactionId;
use chickadee_system::runtime::clock::within;
use contention::Contention;
use forget::FinishedCommits;
use queue::GroupQueues;
use recovery::IntentRecovery;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::context::NodeContext;
use crate::execution::executor::SlotExecutor;
use crate::execution::locks::KeyLocks;
use crate::execution::program::Programs;
use crate::execution::program::scripts::CounterGuard;
use crate::failover::roles::Roles;
use crate::limits::TRANSACTIONS_MAX;
use crate::peers::links::Links;
use crate::peers::peer_calls::PeerCalls;
use crate::routing::call::identity::CallIds;
use crate::routing::keyspace::KeyspaceCommands;

/// The state of the transactions that this node coordinates or recovers.
pub(crate) struct Transactions {
    context: Arc<NodeContext>,
    key_locks: Arc<KeyLocks>,
    programs: Arc<Programs>,

    origin: u64,
    attempts: AtomicU64,
    /// Bounds the transactions that this node coordinates at a time, and so their locks.
    permits: Semaphore,
    /// Transactions and long scripts in flight, and threads with commits to forget. An orderly stop
    /// waits for them.
    running: AtomicUsize,
    contention: Contention,
    /// The slots in which a wave has recently found a key taken.
    pub(crate) reserved: Contention,
    queues: Mutex<GroupQueues>,
    anchors: Mutex<Anchors>,
    /// Bounds the submissions that are being forwarded from or to this node.
    forwards: Semaphore,
    /// The ids of commits with forwarded programs. They stay open until the coordinators have the
    /// outcome, which must not keep the receipts of other writes.
    proposed_calls: Arc<CallIds>,
    intent_recovery: IntentRecovery,
    keyspace_holders: keyspace_lock::KeyspaceHolders,
}

impl Transactions {
    pub(crate) fn new(
        context: &Arc<NodeContext>,
        key_locks: &Arc<KeyLocks>,
        programs: &Arc<Programs>,
        origin: u64,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            key_locks: Arc::clone(key_locks),
            programs: Arc::clone(programs),
            origin,
            attempts: AtomicU64::default(),
            permits: Semaphore::new(TRANSACTIONS_MAX),
            running: AtomicUsize::default(),
            contention: Contention::new(),
            reserved: Contention::new(),
            queues: Mutex::default(),
            anchors: Mutex::default(),
            forwards: Semaphore::new(TRANSACTIONS_MAX),
            proposed_calls: Arc::default(),
            intent_recovery: IntentRecovery::default(),
            keyspace_holders: keyspace_lock::KeyspaceHolders::default(),
        })
    }

    fn next_id(&self) -> TransactionId {
        TransactionId { origin: self.origin, number: self.attempts.fetch_add(1, Ordering::Relaxed) }
    }

    /// Returns the counter of the work that an orderly stop waits for.
    pub(crate) const fn running(&self) -> &AtomicUsize {
        &self.running
    }

    /// Waits until this node may start another transaction.
    pub(crate) async fn permit_within(&self, timeout: Duration) -> Option<SemaphorePermit<'_>> {
        within(timeout, self.permits.acquire()).await?.ok()
    }

    /// Counts work that an orderly stop waits for, until the result is dropped.
    pub(crate) fn count_running(&self) -> CounterGuard<'_> {
        CounterGuard::on(&self.running)
    }

    /// Returns the number of transactions and long scripts in flight at this node.
    pub(crate) fn running_transactions(&self) -> usize {
        self.running.load(Ordering::Relaxed)
    }

    /// Returns how long a transaction may take. This includes the time limit of a script twice: the
    /// transaction may first wait for another client's script, and then run a script itself.
    pub(crate) fn transaction_timeout(&self) -> Duration {
        2 * self.programs.scripts.time_limit() + self.context.options.op_timeout
    }
}

/// Coordinates transactions over several slots.
pub(crate) struct Transactor {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) links: Arc<Links>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) key_locks: Arc<KeyLocks>,
    pub(crate) programs: Arc<Programs>,
    pub(crate) executor: Arc<SlotExecutor>,
    pub(crate) keyspace: Arc<KeyspaceCommands>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) finished: Mutex<FinishedCommits>,
}

impl Transactor {
    /// Counts transactions that may have committed, and returns the error for their clients.
    fn report_unknown(&self, count: u64, why: &'static str) -> String {
        self.context.metrics.transactions.unknown.increment(count);
        self.context.metrics.cluster.outcome_unknown.increment(count);
        errors::outcome_unknown(why)
    }
}
