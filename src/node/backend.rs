//! Connects the Redis server to the cluster layer: commands on keys, topology and statistics.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;

use crate::cluster::{
    Bundles, ClusterHandle, ClusterState, CommandCall, Port, RemoteClients, SaveMode, SentBundle,
    StartResult, Transaction, View, WatchedKey,
};
use crate::command::table::parse::first_key;
use crate::peer::Directory;
use crate::peer::wire::operation::{NO_CONTEXT, OperationContext, OperationReply, ReplyDetails};
use crate::persist::machine::{processor_time, resident_memory};
use crate::pubsub::Channels;
use crate::resp::{Proto, errors};
use crate::ring::slot_of;
use crate::runtime::tasks::{BoxFuture, lock};
use crate::server::backend::SnapshotFacts;
use crate::server::{
    Backend, DatabaseFacts, PendingWrite, SentinelView, ServerFacts, SlotRange, Topology,
    TopologyNode,
};
use crate::store::{Access, KeyPlace, Store};
use crate::types::{ByteSize, Db, Instant, MemberState, Phase, SPAN_SECONDS, Slot};

use super::NodeState;

/// The server's backend on one shard thread.
pub(super) struct FrontEnd {
    cache: ClusterHandle,
    node: Arc<NodeState>,
    /// The cached topology, with the view that it was built from.
    topology: Mutex<Option<(Arc<View>, Arc<Topology>)>>,
}

impl FrontEnd {
    pub(super) fn new(cache: ClusterHandle, node: Arc<NodeState>) -> Self {
        Self { cache, node, topology: Mutex::default() }
    }

    /// Returns the `MOVED` error that a stopping node sends to a cluster client. Returns `None` if
    /// the command has no key, or if the topology lists no other node as the master of its slot.
    ///
    /// The client then reloads its slot map before the connection closes; without the redirect,
    /// some clients would wait five seconds for the stopped node. There is no redirect in a cluster
    /// with TLS cluster ports, because the client may be unable to use the plain port that the
    /// redirect would name.
    fn moved(&self, call: &CommandCall<'_>) -> Option<String> {
        self.moved_to(slot_of(first_key(call.row, call.args)?), |_| true)
    }

    /// Returns the `MOVED` error for a cluster client with an out-of-date slot map, but only if the
    /// topology that clients are shown lists the slot's current primary as its master. As with
    /// `moved`, there is no redirect in a cluster with TLS cluster ports.
    fn redirect(&self, call: &CommandCall<'_>) -> Option<String> {
        let (slot, primary) = self.cache.redirect_target(call)?;
        self.moved_to(slot, |master| master.id == primary)
    }

    fn moved_to(&self, slot: Slot, is_it: impl Fn(&TopologyNode) -> bool) -> Option<String> {
        let topology = self.topology();
        let has_tls = topology.nodes.iter().any(|node| node.cluster_tls.is_some());
        let master = topology.master(slot).filter(|node| node.id != topology.me && !has_tls)?;
        is_it(master).then(|| errors::moved(slot, master.cluster))
    }

    /// Returns the `MOVED` error that answers a command, if its client is to be redirected.
    #[inline]
    fn redirection(&self, call: &CommandCall<'_>) -> Option<String> {
        match call.port {
            Port::Cluster if self.node.stopping.is_open() => self.moved(call),
            Port::Cluster if call.may_redirect => self.redirect(call),
            Port::Client | Port::Cluster => None,
        }
    }
}

impl Backend for FrontEnd {
    fn start(&self, call: &CommandCall<'_>, out: &mut Vec<u8>) -> StartResult {
        self.start_with(call, &NO_CONTEXT, out)
    }

    fn start_with(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
    ) -> StartResult {
        match self.redirection(call) {
            Some(moved) => call.refuse(&moved, out),
            None => self.cache.start_with(call, context, out),
        }
    }

    fn start_script(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
        details: &mut ReplyDetails,
    ) -> StartResult<OperationReply> {
        match self.redirection(call) {
            Some(moved) => call.refuse(&moved, out),
            None => self.cache.start_script(call, context, out, details),
        }
    }

    fn send(&self, bundles: &Bundles) -> Vec<SentBundle> {
        self.cache.send_bundles(bundles)
    }

    fn unknown_outcome(&self, awaited: &PendingWrite, proto: Proto) -> Option<Bytes> {
        self.cache.unknown_outcome(awaited, proto)
    }

    fn watch(
        &self,
        port: Port,
        db: Db,
        proto: Proto,
        names: Vec<Bytes>,
    ) -> BoxFuture<'static, Result<Vec<WatchedKey>, Bytes>> {
        self.cache.watch(port, db, proto, names)
    }

    fn transact(&self, transaction: Transaction) -> BoxFuture<'static, Bytes> {
        self.cache.transact(transaction)
    }

    fn transact_with(
        &self,
        transaction: Transaction,
        contexts: BTreeMap<usize, OperationContext>,
    ) -> BoxFuture<'static, Bytes> {
        self.cache.transact_with(transaction, contexts)
    }

    fn is_busy(&self) -> bool {
        self.cache.is_busy()
    }

    fn wait_for_memory(&self, args: &[&[u8]]) -> Option<BoxFuture<'static, ()>> {
        self.cache.wait_for_memory(args)
    }

    fn prefetch(
        &self,
        db: Db,
        access: Access,
        keys: &[Option<&[u8]>],
        places: &mut Vec<Option<KeyPlace>>,
    ) {
        self.cache.warm((db, access), keys.iter().copied(), places);
    }

    fn channels(&self) -> &Arc<Channels> {
        self.cache.shared().channels()
    }

    fn await_publishers(&self) -> Option<BoxFuture<'static, ()>> {
        self.cache.await_publishers()
    }

    fn await_key_events(&self) -> Option<BoxFuture<'static, ()>> {
        Some(Box::pin(self.channels().await_reading()?))
    }

    fn remote_clients(&self) -> Option<RemoteClients> {
        self.cache.remote_clients()
    }

    fn set_parameters(
        &self,
        port: Port,
        values: &BTreeMap<&'static str, String>,
    ) -> Result<BoxFuture<'static, ()>, String> {
        self.node.set_parameters(&self.cache, port, values)
    }

    fn script_time_limit(&self) -> Duration {
        self.node.overrides.effective().script_time
    }

    fn save_snapshots(&self, port: Port, mode: SaveMode) -> BoxFuture<'static, Result<(), String>> {
        if mode == SaveMode::Background && !self.node.config.snapshot.enabled {
            return Box::pin(async {
                Err(format!("ERR {}", super::snapshots::SnapshotError::Disabled))
            });
        }
        Box::pin(self.cache.clone().save_snapshots(port, mode))
    }

    fn snapshots(&self) -> SnapshotFacts {
        self.node.snapshot_facts()
    }

    fn slot_of(&self, key: &[u8]) -> Slot {
        slot_of(key)
    }

    fn stall_count(&self, now: Instant) -> u64 {
        self.node.shared.wake(now)
    }

    fn topology(&self) -> Arc<Topology> {
        let shared = self.cache.shared();
        let view = self.cache.view();
        let ready = self.node.reasons().is_empty();
        let mut cached = lock(&self.topology);
        if let Some((of, topology)) = cached.as_ref()
            && Arc::ptr_eq(of, &view)
            && topology.ready == ready
            && topology
                .nodes
                .iter()
                .all(|node| node.is_serving == shared.is_serving(&view, node.id))
        {
            return Arc::clone(topology);
        }
        let topology = Arc::new(topology(shared, &view, ready));
        *cached = Some((view, Arc::clone(&topology)));
        topology
    }

    fn is_refusing(&self) -> bool {
        self.node.minority.is_refusing()
    }

    fn sentinel_view(&self) -> SentinelView {
        self.node.sentinel_view()
    }

    fn zone(&self) -> Option<&str> {
        Some(self.node.config.node.zone.as_ref()?.as_str())
    }

    fn level(&self) -> u16 {
        Directory::level(&*self.node.shared)
    }

    fn acked_replicas(&self) -> usize {
        self.node.shared.other_copies()
    }

    fn facts(&self) -> ServerFacts {
        let node = &self.node;
        let totals = node.shared.store().totals(node.clock.wall());
        let counts = node.shared.counts();
        let databases = served_databases(node.shared.store());
        let own: Vec<_> = databases.iter().map(|it| (it.db, it.keys, it.expires)).collect();
        let all = node.shared.databases(&own).into_iter();
        let cluster_databases =
            all.map(|(db, (keys, expires))| DatabaseFacts { db, keys, expires });
        ServerFacts {
            node: node.me,
            name: node.config.node.name.clone(),
            run_id: format!("{:016x}{:024x}", node.generation.0, node.me.0 & 0xffff_ffff_ffff),
            uptime: node.uptime(),
            client: node.addresses.client,
            cluster: node.addresses.cluster,
            ready: node.reasons().is_empty(),
            memory_used: ByteSize(totals.used_bytes),
            memory_peak: ByteSize(totals.peak_bytes),
            memory_entries: ByteSize(totals.memory.entries),
            memory_resident: resident_memory(),
            memory_startup: node.resident_at_start,
            memory_limit: ByteSize(totals.limit_bytes),
            memory_policy: node.overrides.effective().memory_policy,
            cluster_databases: cluster_databases.collect(),
            cpu: processor_time(),
            commands_per_second: node.shared.last_span().commands / SPAN_SECONDS,
            databases,
            hits: totals.reads.hits,
            misses: totals.reads.misses,
            expired: counts.expired,
            evicted: counts.evicted,
            scripts: node.shared.cached_scripts(),
        }
    }
}

/// Returns the databases that have keys in the slots whose primary is this node.
pub(super) fn served_databases(store: &Store) -> Vec<DatabaseFacts> {
    let served = Db::all().zip(store.served_keys()).filter(|(_, served)| served.keys > 0);
    served.map(|(db, it)| DatabaseFacts { db, keys: it.keys, expires: it.expiring }).collect()
}

/// Builds the topology that cluster clients are shown.
fn topology(shared: &ClusterState, view: &View, ready: bool) -> Topology {
    let nodes: Vec<TopologyNode> = view
        .table
        .members
        .iter()
        .filter_map(|member| {
            let meta = member.meta.as_ref()?;
            let node = member.identity.node;
            let is_serving = shared.is_serving(view, node);
            let is_coming = matches!(member.identity.phase, Phase::Joining | Phase::Returning);
            let state = match member.state {
                MemberState::Alive if !is_serving && !is_coming => MemberState::Suspect,
                state => state,
            };
            Some(TopologyNode {
                id: node,
                name: meta.name.clone(),
                cluster: meta.cluster,
                cluster_tls: meta.cluster_tls,
                gossip: member.identity.gossip,
                state,
                is_serving,
            })
        })
        .collect();
    let mut ranges: Vec<SlotRange> = Vec::new();
    for slot in Slot::all() {
        let set: Vec<usize> = view
            .placement
            .replica_set(slot)
            .filter_map(|node| nodes.iter().position(|known| known.id == node))
            .collect();
        match ranges.last_mut() {
            Some(range) if range.nodes == set => range.last = slot,
            _ => ranges.push(SlotRange { first: slot, last: slot, nodes: set }),
        }
    }
    ranges.retain(|range| !range.nodes.is_empty());
    let me = view.me;
    let placement_id = view.placement.id().get();
    Topology { me, nodes, ranges, ready, placement_id }
}
