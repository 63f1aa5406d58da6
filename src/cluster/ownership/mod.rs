//! Ownership: which node is the primary of a slot.
//!
//! The rules are those of the manual's page on the protocol. A slot's copy changes its state by the
//! functions of `store::SlotCopy` alone.
//!
//! ```text
//!  table ─► view                    who should hold a slot
//!  exchange ─► reports ─┐           who does, by their own words
//!  pings ───────────────┴─► plan    which node is to take a slot over; a pure function
//!                            │
//!                            └─► reconcile ─► handover          the primary is there
//!                                        ├──► terms ─► take     there is none
//!                                        └──► sync · drop
//!  fence ─► after_fence             a node that was away
//! ```

mod access;

// Who is there, and who answers.
pub(super) mod reachability;
pub(super) mod table;

// What the nodes say of their slots.
pub(super) mod agreement;
pub(super) mod custody;
pub(super) mod exchange;
pub(super) mod hints;
pub(super) mod reports;

// How the role moves.
pub(super) mod attempt;
pub(super) mod failover;
pub(super) mod handover;
pub(super) mod pending_handovers;
pub(super) mod plan;
pub(super) mod progress;
pub(super) mod reconcile;
pub(super) mod role;
pub(super) mod round;
mod round_effects;
pub(super) mod take;
pub(super) mod terms;

// A node that may have been away.
pub(super) mod after_fence;
pub(super) mod fence;

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};

use tokio::sync::{Notify, watch};

use crate::ring::Placement;
use crate::types::{Generation, Instant, NodeId};

use attempt::HeardClaims;
use custody::CustodyDeclined;
use fence::Fence;
use hints::Hints;
use pending_handovers::Asked;
use progress::Progress;
use reports::SlotReports;

/// This node's knowledge of the primaries of all slots, and its work on its own roles.
pub(super) struct Ownership {
    /// The believed primary of each slot.
    hints: Hints,
    /// The slot reports of this node and of its peers.
    reports: SlotReports,
    fence: Fence,
    /// Slots whose handover was requested and not answered yet.
    asked: Asked,
    claims: HeardClaims,
    /// Whether this node has memory for the slots of stopping nodes.
    custody_declined: CustodyDeclined,
    /// The placement under which the terms of this node's roles began, or an older one.
    placed: Mutex<Arc<Placement>>,
    /// The result of the reconciler's last round.
    progress: Mutex<Progress>,
    /// Wakes the reconciler for a round.
    round_request: Notify,
    /// The number of rounds that have ended.
    rounds: watch::Sender<u64>,
    /// The number of views that were published.
    viewed: watch::Sender<u64>,
    /// Held while a view is built and published.
    publishing: Mutex<()>,
    /// Primary roles lost to higher terms, until the next round logs them.
    roles_lost: AtomicUsize,
    /// Slots without a primary that this node took over.
    taken_over: AtomicUsize,
    /// Slots that began empty here because no copy was left.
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
            asked: Asked::default(),
            claims: HeardClaims::default(),
            custody_declined: CustodyDeclined::default(),
            placed: Mutex::new(placement),
            progress: Mutex::default(),
            round_request: Notify::new(),
            rounds: watch::Sender::new(0),
            viewed: watch::Sender::new(0),
            publishing: Mutex::default(),
            roles_lost: AtomicUsize::new(0),
            taken_over: AtomicUsize::new(0),
            lost: AtomicUsize::new(0),
        }
    }
}
