//! Puts together what all threads of a node share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use tokio::sync::Notify;

use crate::limits::REPLICATION_QUEUE_MAX;
use crate::membership::service::MemberTable;
use crate::metrics::{Metrics, level};
use crate::pubsub::Channels;
use crate::runtime::clock::{SharedClock, SteadyClock};
use crate::runtime::rng::Randomness;
use crate::runtime::tasks::Executor;
use crate::store::Store;

use super::blocking::queues::Waits;
use super::clocks::Clocks;
use super::field_expiry::index::Ends;
use super::key_events::log::Events;
use super::overview_input::Told;
use super::ownership::attempt::HeardClaims;
use super::ownership::custody::CustodyDeclined;
use super::ownership::fence::Fence;
use super::ownership::hints::Hints;
use super::ownership::pending_handovers::Asked;
use super::ownership::reports::SlotReports;
use super::recovery::active_syncs::Syncs;
use super::recovery::chunk_waiters::Unfinished;
use super::recovery::warm_restart::Kept;
use super::script::Scripts;
use super::state::{ClusterOptions, Shared};
use super::transaction::Transactions;
use super::transient_memory::Workspace;
use super::view::View;

/// What the cluster layer works with.
pub struct ClusterParts {
    /// The local store.
    pub store: Arc<Store>,
    /// The clock.
    pub clock: Arc<SteadyClock>,
    /// Randomness.
    pub rng: Randomness,
    /// Metric handles.
    pub metrics: Metrics,
    /// The members as they are now.
    pub table: Arc<MemberTable>,
    /// Where scripts run that take long.
    pub scripts: Executor,
}

impl Shared {
    /// The shared state of a node whose members are `parts.table`.
    pub fn new(options: ClusterOptions, parts: ClusterParts) -> Arc<Self> {
        let view = View::build(parts.table, &BTreeMap::new(), None);
        let placed = Arc::clone(&view.placement);
        let clock = Arc::clone(&parts.clock) as SharedClock;
        let fence = Fence::new(clock.now());
        let events = Events::new(options.generation, clock.now());
        let channels = Arc::new(Channels::default());
        channels.set_notices(options.notices);
        let kept = Kept::new(options.former.clone(), clock.now());
        let queue = parts.store.shards().saturating_mul(REPLICATION_QUEUE_MAX);
        parts.metrics.cluster.queue_limit.set(level(queue));
        let origin = parts.rng.next_u64() ^ u64::from(options.me.tag());
        Arc::new(Self {
            workspace: Workspace::new(parts.store.limit(), &parts.metrics.cluster),
            reports: SlotReports::new(options.generation),
            sync_rate: AtomicU64::new(options.sync_rate.0),
            scripts: Scripts::new(parts.scripts, options.script_time, origin),
            transactions: Transactions::new(origin, parts.store.shards()),
            hints: Hints::new(options.me),
            options,
            store: parts.store,
            channels,
            events,
            waits: Waits::new(Arc::clone(&clock)),
            ends: Ends::default(),
            waits_begun: AtomicU64::new(0),
            clock,
            rng: parts.rng,
            metrics: parts.metrics,
            view: ArcSwap::from_pointee(view),
            links: ArcSwap::default(),
            unfinished: Unfinished::default(),
            syncs: Syncs::default(),
            expired: AtomicU64::new(0),
            incomplete: AtomicBool::new(true),
            taken_over: AtomicUsize::new(0),
            custody_declined: CustodyDeclined::default(),
            lost: AtomicUsize::new(0),
            told: Told::default(),
            roles_lost: AtomicUsize::new(0),
            gaps: AtomicUsize::new(0),
            synced: AtomicUsize::new(0),
            evicted: AtomicU64::new(0),
            progress: Mutex::default(),
            kicked: Notify::new(),
            rounds: tokio::sync::watch::Sender::new(0),
            asked: Asked::default(),
            claims: HeardClaims::default(),
            placed: Mutex::new(placed),
            fence,
            kept,
            clocks: Clocks::new(parts.clock),
            viewed: tokio::sync::watch::Sender::new(0),
            publishing: Mutex::default(),
        })
    }
}
