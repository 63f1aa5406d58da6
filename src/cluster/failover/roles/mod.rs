//! What this node knows about the primary and the copies of each slot, and how it loses a role.
//!
//! The data path reads this state. `ownership`, a higher layer, acquires roles and hands them over.
//!
//! - `reports`, `hints`, `role`, `route`: who is the primary, and where a command goes.
//! - `reachability`, `failover`: members that do not answer, and the wait for their successor.
//! - `redirects`: the node to which a cluster client with an outdated slot map is sent.
//! - `roster_store`, `standing`: the stored roster, and whether a quorum answers.
//! - `snapshot_seal`, `old_copies`: the copies of a snapshot, and those that are not current.
//! - `writes`: whether the cluster has ever held a key.
//! - `flush_log`: the flushes that the snapshot lacks.
//! - `quorum_lease`: the time for which no other node can have taken this node's roles.
//! - `fence`, `timer_lag`: dropping all roles after an absence.
//! - `active_syncs`, `watermarks`, `custody`: the state of this node's copies.
//! - `stats`: the statistics that the members report.
//! - `access`: accessors and counters.

mod access;
pub(crate) mod active_syncs;
mod custody;
mod failover;
pub(crate) mod fence;
pub(crate) mod flush_log;
mod hints;
pub(crate) mod old_copies;
pub(crate) mod quorum_lease;
mod reachability;
mod redirects;
pub(crate) mod reports;
mod role;
pub(crate) mod roster_store;
pub(crate) mod route;
pub(crate) mod snapshot_seal;
pub(crate) mod standing;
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
    pub(crate) lease: quorum_lease::QuorumLease,
    pub(crate) roster_store: roster_store::RosterStore,
    standing: Mutex<standing::Standing>,
    /// The slots for which no primary can be expected soon.
    unserved: ArcSwap<SlotSet>,
    pub(crate) gate: snapshot_seal::WriteGate,
    pub(crate) old_copies: old_copies::OldCopies,
    has_held_keys: AtomicBool,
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
    /// The number of slots that this node started from a snapshot that may lack writes.
    rolled_back: AtomicUsize,
    pub(crate) flush_log: flush_log::FlushLog,
    /// The statistics that each member last reported, such as its memory use and key count.
    pub(crate) stats: MemberStats,
}

impl Roles {
    pub(crate) fn new(
        context: &Arc<NodeContext>,
        links: &Arc<Links>,
        observers: &Arc<Observers>,
        stored: Option<roster_store::StoredRoster>,
    ) -> Arc<Self> {
        let is_sealed = stored.as_ref().is_some_and(roster_store::StoredRoster::is_sealed);
        let lease = quorum_lease::QuorumLease::new(context.clock.now());
        let votes = stored.as_ref().map(|it| it.votes.clone()).unwrap_or_default();
        lease.review(context.options.me, &votes);
        Arc::new(Self {
            context: Arc::clone(context),
            links: Arc::clone(links),
            observers: Arc::clone(observers),
            hints: Hints::new(context.options.me),
            mapped: ArcSwap::default(),
            reports: SlotReports::new(context.options.generation),
            fence: Fence::new(context.clock.now()),
            lease,
            roster_store: roster_store::RosterStore::new(stored, Arc::clone(&context.clock)),
            standing: Mutex::new(standing::Standing::new(context.options.former.clone())),
            unserved: ArcSwap::default(),
            gate: snapshot_seal::WriteGate::new(is_sealed),
            old_copies: old_copies::OldCopies::default(),
            has_held_keys: AtomicBool::default(),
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
            rolled_back: AtomicUsize::default(),
            flush_log: flush_log::FlushLog::default(),
            stats: MemberStats::new(context.wall()),
        })
    }
}
