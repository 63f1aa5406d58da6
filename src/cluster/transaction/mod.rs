//! Transactions over keys of several slots: key locks, drafts and a two-phase commit.
//!
//! A *program* is a command, a script or the commands of a `MULTI`. A `MULTI` enters through module
//! `exec`, and a single command through module `start`. The coordinator runs the program in these
//! steps:
//!
//! 1. **Lock** the declared keys at their primaries. The answers carry the values, or the first
//!    blocks of large ones (module `attempt`).
//! 2. **Run** the program on a local `draft` of those values. If the program touches a key or a
//!    block that the draft lacks, the run continues, although its result will be discarded, in
//!    order to find what else is missing. The coordinator then locks and fetches all that is
//!    missing in one round, and runs the program again (module `coordinator`).
//! 3. **Prepare** each written slot but one, the *home*. The primary stores the writes as an
//!    *intent* in the slot's `ledger`, which is replicated like any entry.
//! 4. **Commit** at the home, which stores its own intent and the *commit record*.
//! 5. **Finish** all slots: each applies its intent. Then the home **forgets** the commit record.
//!
//! A transaction that writes one slot skips the ledger: its commit applies the writes.
//!
//! Locks exist only in the memory of the primary. They end with the primary's term, or when the
//! coordinator stops renewing their lease. Writes wait for locks and intents, and reads wait for
//! intents, in one `queue` for each slot. If a transaction's lease ends while its intent is still
//! stored, the slot's primary asks the transaction's home whether to apply or discard the intent
//! (module `recovery`).

// At the coordinator.
mod attempt;
mod commit;
mod contention;
mod coordinator;
mod rounds;
pub(super) mod snapshot_read;
mod start;

// Running a program on a draft.
mod base;
mod draft;
mod history;
mod program;
mod runner;

// At the primary of a slot.
mod apply;
mod grant;
mod ledger;
mod locks;
mod participant;
mod queue;
mod recovery;
mod tickets;
mod unacknowledged;

pub(super) mod exec;
pub(super) mod multi;
#[cfg(test)]
mod tests;
pub(super) mod watch;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::limits::TRANSACTIONS_MAX;
use crate::peer::wire::transaction::TransactionId;
use crate::types::level::Feature;

pub(super) use base::BaseValue;
pub(super) use coordinator::Failure;
pub(super) use draft::Source;
pub(super) use history::History;
pub(super) use locks::Access;
pub(super) use program::Program;
pub use recovery::StalledIntent;
pub(super) use runner::{Completion, Pace, RunOptions, RunResult, Scope, answer_plainly, selected};

/// How long locks stay without a message from their coordinator.
const LEASE: Duration = Duration::from_millis(500);

/// The state that a node keeps for transactions.
#[derive(Debug)]
pub(super) struct Transactions {
    origin: u64,
    attempts: AtomicU64,
    /// Bounds the transactions that this node coordinates at a time, and so their locks.
    permits: Semaphore,
    /// Transactions and long scripts in flight. An orderly stop waits for them.
    running: AtomicUsize,
    contention: contention::Contention,
    locks: locks::LockTable<queue::Waiter>,
    tickets: tickets::Tickets,
    unacknowledged: unacknowledged::UnacknowledgedSlots,
    intent_recovery: recovery::IntentRecovery,
}

impl Transactions {
    /// Creates the state of a node with `shards` store shards. `origin` is a random number. It
    /// keeps transaction ids and ticket numbers distinct from those of the node's previous runs,
    /// and transaction ids also from those of other nodes.
    pub(super) fn new(origin: u64, shards: usize) -> Self {
        Self {
            origin,
            attempts: AtomicU64::new(0),
            permits: Semaphore::new(TRANSACTIONS_MAX),
            running: AtomicUsize::new(0),
            contention: contention::Contention::new(),
            locks: locks::LockTable::new(shards),
            tickets: tickets::Tickets::starting_at(origin),
            unacknowledged: unacknowledged::UnacknowledgedSlots::default(),
            intent_recovery: recovery::IntentRecovery::default(),
        }
    }

    fn next_id(&self) -> TransactionId {
        TransactionId { origin: self.origin, number: self.attempts.fetch_add(1, Ordering::Relaxed) }
    }

    /// Returns the counter of the work that an orderly stop waits for.
    pub(super) const fn running(&self) -> &AtomicUsize {
        &self.running
    }
}

impl super::ClusterState {
    /// Returns whether the cluster level is high enough for transactions over several slots.
    pub(super) fn has_transactions(&self) -> bool {
        Feature::Transactions.is_at(self.view.load().table.level.current)
    }

    /// Returns the number of transactions and long scripts in flight at this node.
    pub fn running_transactions(&self) -> usize {
        self.transactions.running.load(Ordering::Relaxed)
    }

    /// Returns how long a transaction may take. This includes the time limit of a script twice: the
    /// transaction may first wait for another client's script, and then run a script itself.
    pub fn transaction_timeout(&self) -> Duration {
        2 * self.scripts.time_limit() + self.options.op_timeout
    }
}
