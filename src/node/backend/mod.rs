//! Connects the Redis server to the cluster layer: commands on keys, topology and statistics.
//!
//! - `slot_map`, `sentinel`: what cluster clients and Sentinel clients are told.
//! - `peer_check`: checks that a node answers before clients are sent to it.
//! - `isolation`: disconnects the subscribers of a node that is cut off.
//! - `pause`: extends `CLIENT PAUSE` to members that start during it.

mod isolation;
mod pause;
mod peer_check;
mod sentinel;
mod slot_map;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{ByteSize, Db, Instant, NodeId, SPAN_SECONDS, Slot};
use chickadee_cluster::{
    Bundles, ClusterHandle, CommandCall, LaterReply, PendingWrite, Port, RemoteClients, ReplyPlace,
    ReplySink, SaveMode, StartResult, Transaction, UserExchange, WatchedKey,
};
use chickadee_command::CommandError;
use chickadee_peer::Directory;
use chickadee_peer::wire::operation::{OperationContext, OperationReply};
use chickadee_pubsub::Channels;
use chickadee_store::{Access, KeyPlace, Store};
use chickadee_system::runtime::platform::{processor_time, resident_memory};
use chickadee_system::runtime::tasks::BoxFuture;

use self::slot_map::SlotMap;
use crate::NodeState;
use chickadee_server::backend::SnapshotFacts;
use chickadee_server::{
    Backend, ClientBucket, DatabaseFacts, Masters, SentinelView, ServerFacts, Topology,
};

/// The server's backend on one shard thread.
pub(crate) struct NodeBackend {
    cluster: ClusterHandle,
    node: Arc<NodeState>,
    slot_map: Arc<SlotMap>,
}

impl NodeBackend {
    pub(crate) fn new(cluster: ClusterHandle, node: Arc<NodeState>) -> Self {
        Self { slot_map: SlotMap::new(cluster.clone(), Arc::clone(&node)), cluster, node }
    }
}

impl Backend for NodeBackend {
    #[inline]
    fn start<R: LaterReply>(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        reply: ReplyPlace<'_>,
    ) -> StartResult<R> {
        self.cluster.start(call, context, reply)
    }

    fn poll_bundles(
        &self,
        bundles: &Bundles,
        context: &mut Context<'_>,
        sink: ReplySink<'_>,
    ) -> Poll<()> {
        self.cluster.poll_bundles(bundles, context, sink)
    }

    fn unknown_outcome(&self, awaited: &PendingWrite, proto: Proto) -> Option<Bytes> {
        self.cluster.unknown_outcome(awaited, proto)
    }

    fn watch(
        &self,
        port: Port,
        db: Db,
        proto: Proto,
        names: Vec<Bytes>,
    ) -> BoxFuture<'static, Result<Vec<WatchedKey>, Bytes>> {
        self.cluster.watch(port, db, proto, names)
    }

    fn transact(
        &self,
        transaction: Transaction,
        contexts: BTreeMap<usize, OperationContext>,
    ) -> BoxFuture<'static, OperationReply> {
        self.cluster.transact(transaction, contexts)
    }

    fn is_busy(&self) -> bool {
        self.cluster.is_busy()
    }

    fn wait_for_memory(&self, args: &[&[u8]]) -> Option<BoxFuture<'static, ()>> {
        self.cluster.wait_for_memory(args)
    }

    fn prefetch(
        &self,
        db: Db,
        access: Access,
        keys: &[Option<&[u8]>],
        places: &mut Vec<Option<KeyPlace>>,
    ) {
        self.cluster.warm((db, access), keys.iter().copied(), places);
    }

    fn channels(&self) -> &Arc<Channels> {
        self.cluster.shared().channels()
    }

    fn await_publishers(&self) -> Option<BoxFuture<'static, ()>> {
        self.cluster.await_publishers()
    }

    fn await_key_events(&self) -> Option<BoxFuture<'static, ()>> {
        Some(Box::pin(self.channels().await_reading()?))
    }

    fn user_exchange(&self) -> Option<UserExchange> {
        Some(self.cluster.user_exchange())
    }

    fn remote_clients(&self) -> Option<RemoteClients> {
        Some(self.cluster.remote_clients())
    }

    fn set_parameters(
        &self,
        port: Port,
        values: &BTreeMap<&'static str, String>,
    ) -> Result<BoxFuture<'static, ()>, String> {
        self.node.set_parameters(&self.cluster, port, values)
    }

    fn script_time_limit(&self) -> Duration {
        self.node.reloader.overrides.effective().script_time
    }

    fn save_snapshots(&self, port: Port, mode: SaveMode) -> BoxFuture<'static, Result<(), String>> {
        if mode == SaveMode::Background && !self.node.config.snapshot.enabled {
            return Box::pin(async {
                Err(format!("ERR {}", crate::persist::writers::snapshots::SnapshotError::Disabled))
            });
        }
        Box::pin(self.cluster.clone().save_snapshots(port, mode))
    }

    fn snapshots(&self) -> SnapshotFacts {
        self.node.snapshot_facts()
    }

    fn slot_of(&self, key: &[u8]) -> Slot {
        slot_of(key)
    }

    fn stall_count(&self, now: Instant) -> u64 {
        self.node.cluster_state.wake(now)
    }

    fn topology(&self) -> Arc<Topology> {
        self.slot_map.topology()
    }

    fn check_topology(&self) -> Option<BoxFuture<'static, ()>> {
        Some(Box::pin(Arc::clone(&self.slot_map).check_nodes()))
    }

    fn note_slot_map(&self, topology: &Arc<Topology>) {
        self.slot_map.note_read(topology);
    }

    fn redirect(&self, slot: Slot, tls: bool) -> Option<Arc<str>> {
        self.slot_map.redirect(slot, tls)
    }

    #[inline]
    fn has_joined(&self) -> bool {
        self.node.has_joined()
    }

    fn is_refusing(&self) -> bool {
        self.node.minority.is_refusing()
    }

    fn sentinel_view(&self) -> SentinelView {
        self.node.sentinel_view()
    }

    fn sentinel_masters(&self) -> Masters {
        self.node.sentinel_masters()
    }

    fn confirm_masters(&self, buckets: Vec<ClientBucket>) -> BoxFuture<'static, ()> {
        let node = Arc::clone(&self.node);
        let cluster = self.cluster.clone();
        Box::pin(async move { node.confirm_masters(&cluster, &buckets).await })
    }

    fn zone(&self) -> Option<&str> {
        Some(self.node.config.node.zone.as_ref()?.as_str())
    }

    fn database(&self, number: i64) -> Result<Db, CommandError> {
        self.node.cluster_state.database(number)
    }

    fn level(&self) -> u16 {
        Directory::level(&*self.node.cluster_state)
    }

    fn acked_replicas(&self) -> usize {
        self.node.cluster_state.other_copies()
    }

    fn node_id(&self) -> NodeId {
        self.node.me
    }

    fn facts(&self) -> ServerFacts {
        let node = &self.node;
        let totals = node.cluster_state.store().totals(node.clock.wall());
        let counts = node.cluster_state.counts();
        let databases = served_databases(node.cluster_state.store());
        let own: Vec<_> = databases.iter().map(|it| (it.db, it.keys, it.expires)).collect();
        let all = node.cluster_state.databases(&own).into_iter();
        let cluster_databases =
            all.map(|(db, (keys, expires))| DatabaseFacts { db, keys, expires });
        ServerFacts {
            node: node.me,
            name: node.config.node.name.clone(),
            run_id: format!(
                "{:016x}{:024x}",
                node.startup.generation.0,
                node.me.0 & 0xffff_ffff_ffff
            ),
            uptime: node.uptime(),
            client: node.addresses.client,
            cluster: node.addresses.cluster,
            ready: node.reasons().is_empty(),
            memory_used: ByteSize(totals.used_bytes),
            memory_peak: ByteSize(totals.peak_bytes),
            memory_entries: ByteSize(totals.memory.entries),
            memory_resident: resident_memory(),
            memory_startup: node.startup.resident_memory,
            memory_limit: ByteSize(totals.limit_bytes),
            memory_policy: node.reloader.overrides.effective().memory_policy,
            cluster_databases: cluster_databases.collect(),
            cpu: processor_time(),
            commands_per_second: node.cluster_state.last_span().commands / SPAN_SECONDS,
            databases,
            hits: totals.reads.hits,
            misses: totals.reads.misses,
            expired: counts.expired,
            evicted: counts.evicted,
            scripts: node.cluster_state.cached_scripts(),
        }
    }
}

/// Returns the databases that have keys in the slots whose primary is this node.
pub(crate) fn served_databases(store: &Store) -> Vec<DatabaseFacts> {
    let served =
        Db::below(Db::MAX_COUNT).zip(store.served_keys()).filter(|(_, served)| served.keys > 0);
    served.map(|(db, it)| DatabaseFacts { db, keys: it.keys, expires: it.expiring }).collect()
}
