//! Ownership: decides which node is the primary of each slot.
//!
//! The rules are in the manual's `protocol.md`. A slot's copy changes state only through the
//! methods of `store::SlotCopy`. The diagram shows the flow of data among the steps and modules.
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
//! - `table`, `reachability`: the members, and whether they answer.
//! - `reports`, `exchange`, `hints`, `role`: slot reports, and the believed primary of each slot.
//! - `plan`, `round`, `round_effects`, `reconcile`: the decisions of a round, and their execution.
//! - `pacing`: the rate of rounds, and their timeouts under overload.
//! - `quiet`: the cheaper rounds of a cluster in which nothing changes.
//! - `mass_join`: the work that is delayed or omitted when many nodes start at once.
//! - `attempt`, `terms`, `take`, `failover`: taking a slot that has no primary.
//! - `handover`, `pending_handovers`: taking a slot from its primary.
//! - `fence`, `after_fence`: dropping all roles, and validating the copies afterwards.
//! - `custody`: holding a slot while its whole replica set is paused or dead.
//! - `progress`, `agreement`, `access`: status and accessors.

mod access;

// Membership and reachability.
pub(super) mod reachability;
pub(super) mod table;

// Slot reports and hints.
pub(super) mod agreement;
pub(super) mod custody;
pub(super) mod exchange;
pub(super) mod hints;
pub(super) mod reports;

// Moving the primary role.
pub(super) mod attempt;
pub(super) mod failover;
pub(super) mod handover;
mod mass_join;
mod pacing;
pub(super) mod pending_handovers;
pub(super) mod plan;
pub(super) mod progress;
mod quiet;
pub(super) mod reconcile;
pub(super) mod role;
pub(super) mod round;
mod round_effects;
pub(super) mod take;
pub(super) mod terms;

// Fencing.
pub(super) mod after_fence;
pub(super) mod fence;

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};

use tokio::sync::{Notify, watch};

use crate::ring::Placement;
use crate::types::{Generation, Instant, NodeId};

use attempt::ClaimCounter;
use custody::CustodyDeclined;
use fence::Fence;
use hints::Hints;
use pacing::Pacing;
use pending_handovers::PendingHandovers;
use progress::Progress;
use quiet::RoundSchedule;
use reports::SlotReports;

/// This node's knowledge of the primary of each slot, and the state with which it acquires and
/// gives up primary roles.
pub(super) struct Ownership {
    /// The node that this node believes to be the primary of each slot.
    hints: Hints,
    /// The slot reports of this node and of its peers.
    reports: SlotReports,
    fence: Fence,
    /// Slots whose handover was requested and not answered yet.
    pending_handovers: PendingHandovers,
    claims: ClaimCounter,
    /// Whether this node has declined the slots of stopping nodes for lack of memory.
    custody_declined: CustodyDeclined,
    /// The placement at the last call of `renew_terms`, or at the start. That function compares it
    /// with the current placement, and starts a new term for each slot of which this node is the
    /// primary and whose replica set has lost a node.
    term_placement: Mutex<Arc<Placement>>,
    /// The result of the last round.
    progress: Mutex<Progress>,
    pacing: Mutex<Pacing>,
    schedule: Mutex<RoundSchedule>,
    /// Wakes the reconciler, the task that runs the rounds, so that it starts a round.
    round_request: Notify,
    /// The number of rounds that have ended.
    rounds: watch::Sender<u64>,
    /// The number of views that were published.
    views: watch::Sender<u64>,
    /// Held while a view is built and published.
    publishing: Mutex<()>,
    /// The number of primary roles lost to higher terms. The next round logs and resets it.
    roles_lost: AtomicUsize,
    /// The number of slots that this node took over while they had no primary.
    taken_over: AtomicUsize,
    /// The number of slots that started empty on this node because no copy was left.
    lost: AtomicUsize,
}

impl Ownership {
    /// Creates the state of a node that starts at `now`, without any role.
    pub(super) fn new(
        me: NodeId,
        generation: Generation,
        placement: Arc<Placement>,
        now: Instant,
    ) -> Self {
        Self {
            hints: Hints::new(me),
            reports: SlotReports::new(generation),
            fence: Fence::new(now),
            pending_handovers: PendingHandovers::default(),
            claims: ClaimCounter::default(),
            custody_declined: CustodyDeclined::default(),
            term_placement: Mutex::new(placement),
            progress: Mutex::default(),
            pacing: Mutex::default(),
            schedule: Mutex::default(),
            round_request: Notify::new(),
            rounds: watch::Sender::new(0),
            views: watch::Sender::new(0),
            publishing: Mutex::default(),
            roles_lost: AtomicUsize::new(0),
            taken_over: AtomicUsize::new(0),
            lost: AtomicUsize::new(0),
        }
    }
}
