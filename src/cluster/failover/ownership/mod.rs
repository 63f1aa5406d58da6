//! Ownership: decides which node is the primary of each slot.
//!
//! The manual's `protocol.md` has the main rules, and each module their details. A slot's copy
//! changes state only through the methods of `store::SlotCopy`. The diagram shows the flow of data
//! among the steps and modules.
//!
//! ```text
//!  table ─► view                    the nodes that should hold a slot
//!  exchange ─► reports ─┐           the nodes that report holding it
//!  pings ───────────────┴─► plan    the next moves; a pure function
//!                            │
//!                            └─► reconcile ─► handover          the slot has a primary
//!                                        ├──► terms ─► take     the slot has no primary
//!                                        └──► sync · drop
//!  fence ─► after_fence             this node may have been absent
//! ```
//!
//! In reading order:
//!
//! - `table`, `witnesses`: the members, and whether they answer.
//! - `exchange`, `clocks`: the exchange of slot reports, and the clock samples in them.
//! - `alignment`: the corrections that give all nodes one time.
//! - `vote`: the proof that a quorum agrees to continue without the silent members.
//! - `plan`, `round`, `round_effects`, `reconcile`: the decisions of a round, and their execution.
//! - `pacing`: the rate of rounds, and their timeouts under overload.
//! - `quiet`: the cheaper rounds of a cluster in which nothing changes.
//! - `mass_join`: the work that is delayed or omitted when many nodes start at once.
//! - `use_counts`: the eviction state that moves with a handover.
//! - `attempt`, `terms`, `take`, `lost_slots`: taking a slot that has no primary.
//! - `handover`, `pending_handovers`: taking a slot from its primary.
//! - `after_fence`, `after_split`: validating the copies after a fence.
//! - `progress`, `agreement`: status.
//!
//! The lower layer `roles` holds the reports, the hints and the fence.

mod after_fence;
mod after_split;
pub(crate) mod agreement;
mod alignment;
mod attempt;
mod clocks;
mod exchange;
pub(crate) mod handover;
mod lost_slots;
mod mass_join;
mod pacing;
mod pending_handovers;
mod plan;
pub(crate) mod progress;
mod quiet;
pub(crate) mod reconcile;
mod round;
mod round_effects;
mod table;
mod take;
mod terms;
mod use_counts;
mod vote;
mod witnesses;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use attempt::ClaimCounter;
use chickadee_base::ring::Placement;
use chickadee_system::runtime::clock::SteadyClock;
use chickadee_system::runtime::tasks::lock;
use clocks::Clocks;
use pacing::Pacing;
use pending_handovers::PendingHandovers;
use progress::Progress;
use quiet::schedule::RoundSchedule;

use crate::context::NodeContext;
use crate::copies::recovery::CopyTransfer;
use crate::copies::replication::{Replication, Replicator};
use crate::events::observers::Observers;
use crate::events::publisher::summaries::Summaries;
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

    /// Slots whose handover was requested and not answered yet.
    pending_handovers: PendingHandovers,
    claims: ClaimCounter,
    /// Whether slots were lost here since this node last raised an alarm.
    has_new_loss: AtomicBool,
    witnessed: Mutex<vote::WitnessedExclusions>,
    /// The placement at the last call of `renew_terms`, or at the start. That function compares it
    /// with the current placement, and starts a new term for each slot of which this node is the
    /// primary and whose replica set has lost a node.
    term_placement: Mutex<Arc<Placement>>,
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
        clock: Arc<SteadyClock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            links: Arc::clone(links),
            observers: Arc::clone(observers),
            roles: Arc::clone(roles),
            replication: Arc::clone(replication),
            summaries: Arc::clone(summaries),
            pending_handovers: PendingHandovers::default(),
            claims: ClaimCounter::default(),
            has_new_loss: AtomicBool::new(false),
            witnessed: Mutex::default(),
            term_placement: Mutex::new(Arc::clone(&context.view().placement)),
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
