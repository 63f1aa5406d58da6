//! What this node knows about the primary and the copies of each slot, and how it loses a role.
//!
//! The data path reads this state. `ownership`, a higher layer, acquires roles and hands them over.
//!
//! - `reports`, `hints`, `role`, `route`: who is the primary, and where a command goes.
//! - `reachability`, `failover`: members that do not answer, and the wait for their successor.
//! - `outage`: the slots for which no successor can be expected.
//! - `redirects`: the node to which a cluster client with an outdated slot map is sent.
//! - `quorum_state`, `quorum`, `provisional`: whether a majority answers, and the work without one.
//! - `absence`, `bypass`, `writes`: the writes that copies may lack, and who has accepted any.
//! - `restart`, `set_aside`: absent members, snapshots, and the copies that come late.
//! - `flush_log`: the flushes that the snapshot lacks.
//! - `fence`, `timer_lag`: dropping all roles after an absence.
//! - `active_syncs`, `watermarks`, `custody`: the state of this node's copies.
//! - `stats`: the statistics that the members report.
//! - `access`: accessors and counters.

mod absence;
mod access;
pub(crate) mod active_syncs;
mod bypass;
mod custody;
mod failover;
pub(crate) mod fence;
pub(crate) mod flush_log;
mod hints;
mod outage;
pub(crate) mod provisional;
pub(crate) mod quorum;
pub(crate) mod quorum_state;
mod reachability;
mod redirects;
pub(crate) mod reports;
pub(crate) mod restart;
mod role;
pub(crate) mod route;
mod set_aside;
pub(crate) mod stats;
mod timer_lag;
pub(crate) mod watermarks;
mod writes;

use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex};

use active_syncs::ActiveSyncs;
use arc_swap::ArcSwap;
use chickadee_base::types::SlotSet;
use custody::CustodyDeclined;
use fence::Fence;
use hints::Hints;
use reports::SlotReports;
use restart::warm_restart::WarmRestart;
use stats::MemberStats;
use tokio::sync::{Notify, watch};

use crate::context::NodeContext;
use crate::events::observers::Observers;
use crate::peers::links::Links;

/// This node's knowledge of the primary and the copies of each slot.
pub(crate) struct Roles {
    context: Arc<NodeContext>,
    links: Arc<Links>,
    observers: Arc<Observers>,

    /// The node that this node believes to be the primary of each slot.
    hints: Hints,
    /// The slots for which the slot map of some cluster client may name this node.
    mapped: ArcSwap<SlotSet>,
    /// The slot reports of this node and of its peers.
    reports: SlotReports,
    fence: Fence,
    quorum_state: quorum::SharedQuorumState,
    absence: absence::SharedAbsence,
    bypasses: bypass::Bypasses,
    wait: restart::wait::SharedWait,
    late: restart::late_members::SharedLateState,
    last_loss: restart::last_loss::SharedLastLoss,
    pub(crate) activation: restart::activation::Activation,
    pub(crate) left_out: restart::left_out::LeftOut,
    pub(crate) set_aside: set_aside::SetAsideRequest,
    has_held_keys: AtomicBool,
    /// Whether this node has run a write command that changed nothing.
    has_run_void_write: AtomicBool,
    pub(crate) provisional: provisional::ProvisionalWrites,
    /// Whether this node has declined the slots of stopping nodes for lack of memory.
    custody_declined: CustodyDeclined,
    /// Wakes the reconciler, the task that runs the rounds, so that it starts a round.
    round_request: Notify,
    /// The number of rounds that have ended.
    rounds: watch::Sender<u64>,
    /// The number of views that were published.
    views: watch::Sender<u64>,
    /// Held while a view is built and published.
    publishing: Mutex<()>,
    /// The number of primary roles lost to higher terms. The next round logs and resets it.
    deposed: AtomicUsize,
    /// The number of slots that this node took over while they had no primary.
    taken_over: AtomicUsize,
    /// The number of slots that started empty on this node because no copy was left.
    lost: AtomicUsize,
    /// The number of slots that this node took over with a copy that had missed writes.
    stale: AtomicUsize,
    syncs: ActiveSyncs,
    /// The number of slots that were synced to this node.
    synced: AtomicUsize,
    warm_restart: WarmRestart,
    pub(crate) flush_log: flush_log::FlushLog,
    /// The statistics that each member last reported, such as its memory use and key count.
    pub(crate) stats: MemberStats,
}

impl Roles {
    pub(crate) fn new(
        context: &Arc<NodeContext>,
        links: &Arc<Links>,
        observers: &Arc<Observers>,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            links: Arc::clone(links),
            observers: Arc::clone(observers),
            hints: Hints::new(context.options.me),
            mapped: ArcSwap::default(),
            reports: SlotReports::new(context.options.generation),
            fence: Fence::new(context.clock.now()),
            quorum_state: quorum::SharedQuorumState::new(context),
            absence: absence::SharedAbsence::default(),
            bypasses: bypass::Bypasses::default(),
            wait: restart::wait::SharedWait::default(),
            late: Mutex::default(),
            last_loss: Mutex::default(),
            activation: restart::activation::Activation::default(),
            left_out: restart::left_out::LeftOut::default(),
            set_aside: set_aside::SetAsideRequest::default(),
            has_held_keys: AtomicBool::default(),
            has_run_void_write: AtomicBool::default(),
            provisional: provisional::ProvisionalWrites::default(),
            custody_declined: CustodyDeclined::default(),
            round_request: Notify::new(),
            rounds: watch::Sender::new(0),
            views: watch::Sender::new(0),
            publishing: Mutex::default(),
            deposed: AtomicUsize::default(),
            taken_over: AtomicUsize::default(),
            lost: AtomicUsize::default(),
            stale: AtomicUsize::default(),
            syncs: ActiveSyncs::default(),
            synced: AtomicUsize::default(),
            warm_restart: WarmRestart::default(),
            flush_log: flush_log::FlushLog::default(),
            stats: MemberStats::new(context.wall()),
        })
    }
}
