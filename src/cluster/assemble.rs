//! Builds the state that all threads of a node share.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::limits::REPLICATION_QUEUE_MAX;
use crate::membership::service::MemberTable;
use crate::metrics::{Metrics, level};
use crate::pubsub::Channels;
use crate::runtime::clock::{SharedClock, SteadyClock};
use crate::runtime::rng::Randomness;
use crate::runtime::tasks::Executor;
use crate::store::Store;

use super::blocking::queues::WaitQueues;
use super::clocks::Clocks;
use super::compression::CompressionPolicy;
use super::field_expiry::index::FieldExpiryIndex;
use super::key_events::log::EventLog;
use super::overview_input::MemberFigures;
use super::ownership::Ownership;
use super::primary::missed_deletions::MissedDeletions;
use super::primary::peer_operations::PeerOperations;
use super::primary::removals::RemovalCounts;
use super::recovery::Recovery;
use super::registry::Registry;
use super::replication::Replication;
use super::script::Scripts;
use super::snapshot_requests::SnapshotRequests;
use super::state::{ClusterOptions, ClusterState};
use super::summaries::Summaries;
use super::transaction::Transactions;
use super::transient_memory::TransientMemory;
use super::usage::UsageRecorder;
use super::view::View;

/// The services that the cluster layer depends on.
pub struct ClusterParts {
    /// The local store.
    pub store: Arc<Store>,
    /// The clock.
    pub clock: Arc<SteadyClock>,
    /// The random number generator.
    pub rng: Randomness,
    /// Metric handles.
    pub metrics: Metrics,
    /// The current member table.
    pub table: Arc<MemberTable>,
    /// The executor for long-running scripts.
    pub scripts: Executor,
    /// The executor for long-running scripts that start while `scripts` is busy.
    pub spare_scripts: Executor,
}

impl ClusterState {
    /// Creates the shared state of a node. Its first view is built from `parts.table`.
    pub fn new(options: ClusterOptions, parts: ClusterParts) -> Arc<Self> {
        let view = View::build(parts.table, &BTreeMap::new(), None);
        let placed = Arc::clone(&view.placement);
        let clock = Arc::clone(&parts.clock) as SharedClock;
        let ownership = Ownership::new(options.me, options.generation, placed, clock.now());
        let events = EventLog::new(options.generation, clock.now());
        let channels = Arc::new(Channels::default());
        channels.set_notices(options.notices);
        let recovery = Recovery::new(options.sync_rate, options.former.clone(), clock.now());
        let queue = parts.store.shards().saturating_mul(REPLICATION_QUEUE_MAX);
        parts.metrics.cluster.queue_limit.set(level(queue));
        let origin = parts.rng.next_u64() ^ u64::from(options.me.tag());
        Arc::new(Self {
            transient_memory: TransientMemory::new(parts.store.limit(), &parts.metrics.cluster),
            scripts: Scripts::new(parts.scripts, parts.spare_scripts, options.script_time, origin),
            transactions: Transactions::new(origin, parts.store.shards()),
            registry: Registry::default(),
            summaries: Summaries::new(clock.now()),
            compression: CompressionPolicy::default(),
            snapshot_requests: SnapshotRequests::default(),
            ownership,
            replication: Replication::new(),
            recovery,
            options,
            store: parts.store,
            channels,
            events,
            waits: WaitQueues::new(Arc::clone(&clock)),
            ends: FieldExpiryIndex::default(),
            removals: RemovalCounts::default(),
            peer_operations: PeerOperations::default(),
            usage: UsageRecorder::default(),
            missed_deletions: MissedDeletions::default(),
            clock,
            rng: parts.rng,
            metrics: parts.metrics,
            view: ArcSwap::from_pointee(view),
            figures: MemberFigures::default(),
            clocks: Clocks::new(parts.clock),
        })
    }
}
