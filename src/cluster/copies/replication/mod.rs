//! Replication: carries the writes of a slot's primary to the other copies. `recovery` restores the
//! copies that missed writes.
//!
//! ```text
//!  primary                                                              replica
//!  write batch ─► queue (under the slot's lock) ─► link ─► deliver ═══► apply
//!                                                   │
//!                                                   └─ undelivered ─► dirty_slots ─► repair
//! ```
//!
//! In reading order:
//!
//! - `queue`: queues an operation's changes for each copy, on the links of the module `link`.
//! - `deliver`, `compression`, `apply`: send the queues, and apply them on the replica.
//! - `abridge`: leaves out the long values that a replica already has.
//! - `linger`: sends writes for which no reply waits together with later ones.
//! - `chunk_waiters`: writes that wait until a replica has all parts of a large value.
//! - `receipts`: the records by which a primary knows whether a write has run.
//! - `leases`: lets replicas serve reads, and holds the writes that they could miss.
//! - `release`: makes a reply wait until what it shows cannot be lost or outdated.
//! - `lag`: finds the writes that a peer missed.

pub(crate) mod abridge;
pub(crate) mod apply;
pub(crate) mod chunk_waiters;
pub(crate) mod compression;
mod deliver;
mod lag;
mod leases;
mod linger;
pub(crate) mod queue;
pub(crate) mod receipts;
mod release;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use chickadee_base::types::NodeId;
use chunk_waiters::ChunkWaiters;
use compression::CompressionPolicy;
use leases::GrantedLeases;

use crate::context::NodeContext;
use crate::events::observers::Observers;
use crate::failover::roles::Roles;
use crate::peers::link::ToDrive;
use crate::peers::links::Links;
use crate::peers::peer_calls::PeerCalls;
use crate::routing::call::retained::RetainedValues;

/// Queues the writes of this node's slots, and applies those of other primaries.
pub(crate) struct Replication {
    context: Arc<NodeContext>,
    links: Arc<Links>,
    roles: Arc<Roles>,

    /// Whether a replica may have missed a write. It is updated about once a second.
    incomplete: AtomicBool,
    /// The number of times that a replica reported a missing write of which this node was not
    /// aware.
    gaps: AtomicUsize,
    pub(crate) chunk_waiters: ChunkWaiters,
    compression: CompressionPolicy,
    leases: GrantedLeases,
    last_writes: release::LastWrites,
    observers: Arc<Observers>,
    pub(crate) retained: Arc<RetainedValues>,
}

impl Replication {
    pub(crate) fn new(
        context: &Arc<NodeContext>,
        links: &Arc<Links>,
        observers: &Arc<Observers>,
        roles: &Arc<Roles>,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            links: Arc::clone(links),
            roles: Arc::clone(roles),
            incomplete: AtomicBool::new(true),
            gaps: AtomicUsize::default(),
            chunk_waiters: ChunkWaiters::default(),
            compression: CompressionPolicy::default(),
            leases: GrantedLeases::default(),
            last_writes: release::LastWrites::default(),
            observers: Arc::clone(observers),
            retained: Arc::default(),
        })
    }

    /// Returns whether a replica may have missed a write. It is updated about once a second.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.incomplete.load(Ordering::Relaxed)
    }

    /// Records whether a replica may have missed a write.
    pub(crate) fn set_incomplete(&self, is_incomplete: bool) {
        self.incomplete.store(is_incomplete, Ordering::Relaxed);
    }

    /// Returns how often a replica answered `Gap` although this node did not know that the replica
    /// had missed a write.
    pub(crate) fn gaps(&self) -> usize {
        self.gaps.load(Ordering::Relaxed)
    }
}

/// Sends the replication queues over one thread's connections.
pub(crate) struct Replicator {
    context: Arc<NodeContext>,
    roles: Arc<Roles>,
    calls: Arc<PeerCalls>,
    replication: Arc<Replication>,
    /// The peer whose queues are held for piggybacked replication, and those queues.
    held: Mutex<Option<(NodeId, ToDrive)>>,
}

impl Replicator {
    pub(crate) fn new(
        context: &Arc<NodeContext>,
        roles: &Arc<Roles>,
        calls: &Arc<PeerCalls>,
        replication: &Arc<Replication>,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            roles: Arc::clone(roles),
            calls: Arc::clone(calls),
            replication: Arc::clone(replication),
            held: Mutex::default(),
        })
    }
}
