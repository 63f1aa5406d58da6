//! Ownership: decides which node is the primary of each slot.
//!
//! The manual's `protocol.md` has the main rules, and each module their details. A slot's copy
//! changes state only through the methods of `store::SlotCopy`. The diagram shows the flow of data
//! among the steps and modules.
//!
//! ```text
//!  table ─► view                    the nodes that should hold a slot
//!  exchange ─► consult ─┐           the nodes that hold it, and have a current copy
//!  pings ───────────────┴─► plan    the next moves; a pure function
//!                            │
//!                            └─► reconcile ─► handover          the slot has a primary
//!                                        ├──► terms ─► take     the slot has no primary
//!                                        └──► sync · drop

//! ```
//!
//! In reading order:
//!
//! - `table`, `witnesses`: the members, and whether they answer.
//! - `exchange`, `clocks`: the exchange of slot reports, and the clock samples in them.
//! - `alignment`: the corrections that give all nodes one time.
//! - `consult`, `proposer`, `adoption`: the rules of the roster, its messages, and their effect.
//! - `resets`, `ring_wait`: the slots without a current copy, and the wait of a restart.
//! - `plan`, `round`, `round_effects`, `reconcile`: the decisions of a round, and their execution.
//! - `pacing`: the rate of rounds, and their timeouts under overload.
//! - `quiet`: the cheaper rounds of a cluster in which nothing changes.
//! - `mass_join`: the work that is delayed or omitted when many nodes start at once.
//! - `use_counts`: the eviction state that moves with a handover.
//! - `lease_renewal`: the lease under which this node reads.
//! - `attempt`, `terms`, `take`: taking a slot that has no primary.
//! - `handover`, `pending_handovers`: taking a slot from its primary.
//! - `progress`, `agreement`: status.
//!
//! The lower layer `roles` holds the reports, the hints and the fence.

mod adoption;
pub(crate) mod agreement;
mod alignment;
mod attempt;
mod clocks;
mod consult;
mod exchange;
pub(crate) mod handover;
pub(crate) mod lease_renewal;
mod mass_join;
mod pacing;
mod pending_handovers;
mod plan;
pub(crate) mod progress;
pub(crate) mod proposer;
mod quiet;
pub(crate) mod reconcile;
mod resets;
mod ring_wait;
mod round;
mod round_effects;
mod table;
mod take;
mod terms;
mod use_counts;
mod witnesses;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use attempt::ClaimCounter;
use chickadee_base::types::SlotSet;
use chickadee_system::runtime::clock::SteadyClock;
use chickadee_system::runtime::tasks::lock;
use clocks::Clocks;
use pacing::Pacing;
use pending_handovers::PendingHandovers;
use progress::Progress;
use quiet::schedule::RoundSchedule;
use tokio::sync::Semaphore;

use crate::context::NodeContext;
use crate::copies::recovery::CopyTransfer;
use crate::copies::replication::{Replication, Replicator};
use crate::events::observers::Observers;
use crate::events::publisher::summaries::Summaries;
use crate::execution::locks::KeyLocks;
use crate::failover::roles::Roles;
use crate::peers::links::Links;
use crate::peers::peer_calls::PeerCalls;

/// The state with which this node acquires and hands over primary roles.
pub(crate) struct Ownership {
    context: Arc<NodeContext>,
    links: Arc<Links>,
    observers: Arc<Observers>,
    roles: Arc<Roles>,
    replication: Arc<Replication>,
    summaries: Arc<Summaries>,
    key_locks: Arc<KeyLocks>,

    /// Slots whose handover was requested and not answered yet.
    pending_handovers: PendingHandovers,
    claims: ClaimCounter,
    /// Whether slots were lost here since this node last raised an alarm.
    has_new_loss: AtomicBool,
    proposals: proposer::Proposals,
    requested_resets: Mutex<resets::RequestedResets>,
    /// Held while a request is in flight that no round waits for.
    amending: Arc<Semaphore>,
    /// The slots that have started from an old copy, and are not claimed yet.
    salvaged: Mutex<SlotSet>,
    /// The result of the last round.
    progress: Mutex<Progress>,
    pacing: Mutex<Pacing>,
    schedule: Mutex<RoundSchedule>,
    pub(crate) clocks: Clocks,
}

impl Ownership {
    #[expect(clippy::too_many_arguments, reason = "one for each lower subsystem")]
    pub(crate) fn new(
        context: &Arc<NodeContext>,
        links: &Arc<Links>,
        observers: &Arc<Observers>,
        roles: &Arc<Roles>,
        replication: &Arc<Replication>,
        summaries: &Arc<Summaries>,
        key_locks: &Arc<KeyLocks>,
        clock: Arc<SteadyClock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            links: Arc::clone(links),
            observers: Arc::clone(observers),
            roles: Arc::clone(roles),
            replication: Arc::clone(replication),
            summaries: Arc::clone(summaries),
            key_locks: Arc::clone(key_locks),
            pending_handovers: PendingHandovers::default(),
            claims: ClaimCounter::default(),
            has_new_loss: AtomicBool::new(false),
            proposals: proposer::Proposals::default(),
            amending: Arc::new(Semaphore::new(1)),
            requested_resets: Mutex::default(),
            salvaged: Mutex::default(),
            progress: Mutex::default(),
            pacing: Mutex::default(),
            schedule: Mutex::default(),
            clocks: Clocks::new(clock),
        })
    }

    /// Returns the factor by which overload stretches the timeouts of rounds and pings.
    pub(crate) fn timeout_stretch(&self) -> u32 {
        lock(&self.pacing).stretch()
    }

    /// Returns the slot counts of the last round, such as how many assigned slots are in sync.
    pub(crate) fn progress(&self) -> Progress {
        *lock(&self.progress)
    }

    /// Returns whether a request for a handover is unanswered.
    pub(crate) fn has_pending_handovers(&self) -> bool {
        !self.pending_handovers.is_empty()
    }
}

/// Runs rounds and handovers with other nodes.
pub(crate) struct Reconciler {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) links: Arc<Links>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) replicator: Arc<Replicator>,
    pub(crate) transfer: Arc<CopyTransfer>,
    pub(crate) ownership: Arc<Ownership>,
}
