//! The key locks and the intent tables of the slots of which this node is the primary.
//!
//! - `table`, `waiter`: the locks of each slot, and the requests that wait for them.
//! - `reservations`: the locks of pipelines and of commands on many keys.
//! - `keyspace`: the lock of all keys with a prefix.
//! - `tickets`: the responses that other nodes collect after such a wait.
//! - `intent_table`, `snapshot_read`: intents and commit records, and the age of their last change.
//! - `renames`: keeps the values that intents rename.
//! - `fetches`: the transfers that extend leases.
//! - `unacknowledged`: the slots in which a replica may lack a write to the intent table.

mod fetches;
pub(crate) mod intent_table;
mod keyspace;
pub(crate) mod renames;
pub(crate) mod reservations;
pub(crate) mod snapshot_read;
pub(crate) mod table;
mod tickets;
mod unacknowledged;
pub(crate) mod waiter;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use chickadee_base::types::NodeId;
use reservations::OpenWaves;

use fetches::LargeFetches;
use table::LockTable;
use tickets::Tickets;
use unacknowledged::UnacknowledgedSlots;
use waiter::Waiter;

use crate::context::NodeContext;
use crate::failover::roles::Roles;

/// The key locks that this node grants as a primary, and the requests that wait for them.
pub(crate) struct KeyLocks {
    context: Arc<NodeContext>,
    roles: Arc<Roles>,

    pub(crate) table: LockTable<Waiter>,
    pub(crate) fetches: LargeFetches,
    pub(crate) tickets: Tickets,
    pub(crate) unacknowledged: UnacknowledgedSlots,
    pub(crate) keyspace: keyspace::KeyspaceLock,
    pub(crate) waves: Arc<OpenWaves>,
    /// The coordinators that are being asked about their reservations.
    pub(crate) reviews: Mutex<BTreeSet<NodeId>>,
}

impl KeyLocks {
    pub(crate) fn new(context: &Arc<NodeContext>, roles: &Arc<Roles>, origin: u64) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            roles: Arc::clone(roles),
            table: LockTable::new(context.store.shards()),
            fetches: LargeFetches::default(),
            tickets: Tickets::starting_at(origin),
            unacknowledged: UnacknowledgedSlots::default(),
            keyspace: keyspace::KeyspaceLock::default(),
            waves: OpenWaves::new(context.options.me, origin),
            reviews: Mutex::default(),
        })
    }
}
