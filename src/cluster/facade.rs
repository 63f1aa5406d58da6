//! The methods that the rest of the program calls. Each forwards to the subsystem that owns it.
//!
//! The public methods are released: their names and signatures stay.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::routing::call::connection::ReadScope;
use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_base::types::{
    ByteSize, Db, Generation, Instant, NodeId, NodeStats, Slot, SlotSet, Span, WallMillis,
};
use chickadee_command::CommandError;
use chickadee_overview::{HealthInput, Minority};
use chickadee_peer::membership::service::MemberTable;
use chickadee_peer::wire::message::Request;
use chickadee_peer::wire::operation::{NO_CONTEXT, OperationContext, OperationReply};
use chickadee_peer::wire::snapshot::DecodeError;
use chickadee_peer::wire::usage::{PrefixCounts, UsageQuery, UsageReport};
use chickadee_pubsub::Channels;
use chickadee_store::{KeyPlace, Store};
use chickadee_system::config::ReadPolicy;
use chickadee_system::config::{Compression, GossipProfile, MinorityPolicy};
use chickadee_system::runtime::tasks::{BoxFuture, Executor, Stop};

use crate::copies::recovery::snapshot::Loaded;
use crate::copies::recovery::steps::ProgressSteps;
use crate::copies::room::forecast::Survey;
use crate::copies::snapshot_requests::{SaveMode, SnapshotRequests};
use crate::events::observers::{ClientService, SlowLogSink};
use crate::execution::transaction::recovery::StalledIntent;
use crate::failover::ownership::agreement::Agreement;
use crate::failover::ownership::progress::Progress;
use crate::failover::roles::fence::FenceReason;
use crate::failover::roles::flush_log::{FlushLog, floors_in};
use crate::peers::link::quorum::PendingWrite;
use crate::peers::link::waits::WaitSample;
use crate::peers::remote_clients::RemoteClients;
use crate::registry::Registry;
use crate::registry::table::Changes;
use crate::registry::users::exchange::UserExchange;
use crate::routing::call::bundle::{Bundles, ReplySink};
use crate::routing::call::outcome::{finish, unknown_outcome};
use crate::routing::call::plan::Port;
use crate::routing::call::{CommandCall, LaterReply, ReplyPlace, StartResult};
use crate::routing::coordinator::lookup::KeyLookup;
use crate::routing::coordinator::multi::Transaction;
use crate::routing::coordinator::watch::WatchedKey;
use crate::routing::keyspace::explain::CopyFacts;
use crate::state::{ClusterHandle, ClusterState};
use crate::status::facts::{GoneCounts, LocatedReplica, MoveCounts, SlotCounts, SlotFacts};
use crate::view::View;

impl ClusterState {
    /// Records that the node runs at `now`, so that a blocked control thread causes no fence.
    pub fn tick(&self, now: Instant) {
        self.roles.tick(now);
    }

    /// Sets the function that is told about slow commands of other nodes.
    pub fn set_slow_log(&self, sink: SlowLogSink) {
        self.observers.slow_log.get_or_init(|| sink);
    }

    /// Sets the function that answers other nodes' requests about this node's clients.
    pub fn set_client_service(&self, service: ClientService) {
        self.observers.clients.get_or_init(|| service);
    }

    /// Returns this node's pub/sub subscriptions.
    pub fn channels(&self) -> &Arc<Channels> {
        &self.observers.channels
    }

    /// Returns how often a replica answered `Gap` although this node did not know that the replica
    /// had missed a write.
    pub fn gaps(&self) -> usize {
        self.replication.gaps()
    }

    /// Returns whether this node may read a slot as a replica now.
    #[cfg(feature = "simulation")]
    pub fn has_read_lease(&self, slot: Slot) -> bool {
        self.held_leases.permits_reads(slot)
    }

    /// Returns whether a handover request is in flight.
    pub fn is_asking(&self) -> bool {
        self.ownership.has_pending_handovers()
    }

    /// Returns the number of operations that other nodes have sent to this one.
    pub fn operations_for_peers(&self) -> u64 {
        self.primary.peer_operations.total()
    }

    /// Sets the rate limit of syncs, in bytes per second; 0 means unlimited.
    pub fn set_sync_rate(&self, rate: ByteSize) {
        self.recovery.set_sync_rate(rate);
    }

    /// Changes the memory budget of the store, and that of the commands in flight with it.
    pub fn set_memory_limit(&self, limit: ByteSize) {
        self.context.store.resize(limit);
        self.context.transient_memory.resize(limit.0, &self.context.metrics.cluster);
    }

    /// Sets the time limit of the scripts that start from now on.
    pub fn set_script_time_limit(&self, limit: Duration) {
        self.programs.scripts.set_time_limit(limit);
    }

    /// Returns the registry: the settings and function libraries that all nodes share.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Returns the requests for snapshots of this node.
    pub fn snapshot_requests(&self) -> &SnapshotRequests {
        &self.snapshot_requests
    }

    /// Returns the flushes that this node's snapshot lacks.
    pub fn flush_log(&self) -> &FlushLog {
        &self.roles.flush_log
    }

    /// Logs the flushes that this node has learned of by syncing, after it had missed them.
    pub fn log_missed_flushes(&self) {
        self.roles.flush_log.add(&floors_in(&self.context.store, &SlotSet::full(), |_| true));
    }

    /// Returns a receiver that is notified whenever a new view is published.
    pub fn view_changes(&self) -> tokio::sync::watch::Receiver<u64> {
        self.roles.view_changes()
    }

    /// Returns the local store.
    pub fn store(&self) -> &Store {
        &self.context.store
    }

    /// Sets the executor that builds usage reports, and the prefixes that have metrics.
    pub fn configure_usage(&self, executor: Executor, listed: &[String]) {
        self.usage.recorder.configure(executor, listed);
    }

    /// Returns the current view.
    pub fn view(&self) -> Arc<View> {
        self.context.view()
    }

    /// Returns the node's wall-clock time.
    pub fn wall(&self) -> WallMillis {
        self.context.wall()
    }

    /// Returns why this node is fenced, or `None` if it is not.
    pub fn fenced(&self) -> Option<FenceReason> {
        self.roles.fenced()
    }

    /// Fences the node if its last tick is too old. Called by a timer and before each batch of
    /// commands or requests, so that nothing runs under roles from before a stall.
    pub fn wake(&self, now: Instant) -> u64 {
        self.roles.wake(now)
    }

    /// Like [`Self::wake`], at the current time.
    pub fn fence_if_stalled(&self) {
        self.roles.wake(self.context.clock.now());
    }

    /// Waits for a stall that lasted `client.op_timeout` or longer.
    pub async fn has_stood_still(&self) {
        self.roles.has_stood_still().await;
    }

    /// Returns whether clients may be directed to a node: it last announced itself as active, and
    /// it answers.
    pub fn is_serving(&self, view: &View, node: NodeId) -> bool {
        self.roles.is_serving(view, node)
    }

    /// Records that a client's slot map names this node for `slots`.
    pub fn note_mapped(&self, slots: &SlotSet) {
        self.roles.note_mapped(slots);
    }

    /// Returns whether a slot map has named this node for a slot since the node started.
    pub fn is_mapped(&self, slot: Slot) -> bool {
        self.roles.is_mapped(slot)
    }

    /// Returns the other node to which a cluster client can be redirected for a slot.
    pub fn other_master(&self, slot: Slot) -> Option<NodeId> {
        self.roles.other_master(slot)
    }

    /// Marks a peer as unresponsive, and requests a round to ping it.
    pub fn note_unresponsive(&self, node: NodeId) {
        if let Some(link) = self.links.link(node) {
            self.roles.note_unresponsive(&link);
        }
    }

    /// Returns the generation with which a peer's process started, if it has sent a slot report.
    pub fn first_generation(&self, node: NodeId) -> Option<Generation> {
        self.roles.reports().known(node).map(|(generation, _)| generation)
    }

    /// Returns a receiver that is notified whenever a round ends.
    pub fn completed_rounds(&self) -> tokio::sync::watch::Receiver<u64> {
        self.roles.completed_rounds()
    }

    /// Waits until every peer has been asked for its slot report after this call.
    pub async fn refresh_reports(&self) {
        let mut rounds = self.roles.completed_rounds();
        // The first round to end may have begun earlier.
        for _ in 0..2 {
            self.roles.request_round();
            if rounds.changed().await.is_err() {
                return;
            }
        }
    }

    /// Records that the cluster has held a key before this node's start.
    pub fn note_held_keys(&self) {
        self.roles.note_held_keys();
    }

    /// Returns whether the cluster has ever held a key.
    pub fn has_held_keys(&self) -> bool {
        self.roles.has_held_keys()
    }

    /// Like [`Self::has_held_keys`], but also `true` if a member has not told.
    pub fn may_have_held_keys(&self) -> bool {
        self.roles.may_have_held_keys()
    }

    /// Applies `peer.compression`.
    pub fn set_compression(&self, setting: Compression, profile: GossipProfile) {
        self.replication.set_compression(setting, profile);
    }

    /// Returns the number of replicas that have a write when it is acknowledged: the number that
    /// `acks` requires, capped by the number of responsive peers.
    pub fn other_copies(&self) -> usize {
        self.replication.other_copies()
    }

    /// Adds this node's operations per second as a primary, in total and in its busiest slot, to
    /// the stats that it sends to its peers. Adds nothing if that total is zero.
    pub fn add_load(&self, stats: &mut NodeStats) {
        self.usage.add_load(stats);
    }

    /// Returns this node's counts for the prefixes that have metrics. Reads and evictions are
    /// totals since the start. If there are such prefixes, it samples the store to estimate their
    /// keys and bytes.
    pub fn listed_prefixes(&self) -> Vec<(String, PrefixCounts)> {
        self.usage.listed_prefixes()
    }

    /// Encodes the next entries of this node's copy of a slot, starting at the key hash `from`.
    /// Returns their number, and the hash at which to continue.
    pub fn snapshot_piece(&self, slot: Slot, from: u64, body: &mut Vec<u8>) -> (u64, Option<u64>) {
        self.recovery.snapshot_piece(slot, from, body)
    }

    /// Like [`Self::snapshot_piece`], for a file that is set aside. That has stale copies too.
    pub fn set_aside_piece(&self, slot: Slot, from: u64, body: &mut Vec<u8>) -> (u64, Option<u64>) {
        self.recovery.set_aside_piece(slot, from, body)
    }

    /// Loads a piece of a snapshot. Records of an unknown type are skipped and counted.
    pub fn load_piece(&self, piece: &[u8]) -> Result<Loaded, DecodeError> {
        self.recovery.load_piece(piece)
    }

    /// Returns whether the store has capacity for more of a snapshot. The snapshot of a full node
    /// may need slightly more memory when it is loaded, so the store may exceed its soft limit a
    /// little. Always true if eviction is disabled.
    pub fn has_room(&self) -> bool {
        self.recovery.has_room()
    }

    /// Returns the seconds by which a peer's system clock is ahead of this node's, or `None` if
    /// there is no measurement.
    pub fn clock_offset(&self, node: NodeId) -> Option<f64> {
        self.ownership.clock_offset(node)
    }

    /// Returns the time, on this node's clock, at which a peer last answered a request for its slot
    /// report; `None` if it never has, or is gone.
    pub fn last_told(&self, node: NodeId) -> Option<WallMillis> {
        self.ownership.last_told(node)
    }

    /// Waits until the node clock has been compared with those of the other members.
    pub async fn clock_is_set(&self) {
        self.ownership.clock_is_set().await;
    }

    /// Applies a new member table: updates the replication links, then builds and publishes the
    /// view.
    pub fn publish(&self, table: Arc<MemberTable>) {
        self.ownership.publish(table);
    }

    /// Returns the number of script sources that this node caches, and their size in bytes.
    pub fn cached_scripts(&self) -> (usize, usize) {
        self.programs.cached_scripts()
    }

    /// Returns the number of transactions and long scripts in flight at this node. Commits that
    /// still have their records count as one for each thread.
    pub fn running_transactions(&self) -> usize {
        self.transactions.running_transactions()
    }

    /// Returns how long a transaction may take. This includes the time limit of a script twice: the
    /// transaction may first wait for another client's script, and then run a script itself.
    pub fn transaction_timeout(&self) -> Duration {
        self.transactions.transaction_timeout()
    }

    /// Returns the oldest orphan in the slots of which this node is the primary, if its age is at
    /// least `STALLED_AFTER`.
    pub fn stalled_intent(&self) -> Option<StalledIntent> {
        self.transactions.stalled_intent()
    }

    /// Returns the number of slots in which this node has each role.
    pub fn slot_counts(&self) -> SlotCounts {
        self.status.slot_counts()
    }

    /// Returns the slots of which this node is the primary.
    pub fn primary_slots(&self) -> SlotSet {
        self.status.primary_slots()
    }

    /// Counts the `slots` of which no peer reports being the primary. Returns how many of them
    /// another node may still take over, and how many no node can take over. If either count is not
    /// zero, requests a round to refresh the peers' reports.
    pub fn unclaimed(&self, slots: &SlotSet) -> (usize, usize) {
        self.status.unclaimed(slots)
    }

    /// Counts this node's in-sync copies whose slots have no confirmed primary on another node.
    pub fn held_without_other_primary(&self) -> usize {
        self.status.held_without_other_primary()
    }

    /// Returns the number of slots of which this node is the primary or has a copy in sync.
    pub fn own_held(&self) -> usize {
        self.status.own_held()
    }

    /// Returns the steps that this node has made in loading, syncing and stopping.
    pub fn steps(&self) -> &ProgressSteps {
        &self.recovery.steps
    }

    /// Returns a number that changes while any member makes such steps.
    pub fn cluster_steps(&self) -> u64 {
        self.recovery.cluster_steps()
    }

    /// Returns the counts of slots that moved to this node since it started.
    pub fn tallies(&self) -> MoveCounts {
        self.status.tallies()
    }

    /// Returns the counts of expired and evicted entries since the node started.
    pub fn counts(&self) -> GoneCounts {
        self.status.counts()
    }

    /// Returns the progress of this node's syncs and role changes, as of the last round.
    pub fn progress(&self) -> Progress {
        self.status.progress()
    }

    /// Returns the bytes of replication data that are queued for a peer or in flight to it.
    pub fn queued_bytes(&self, node: NodeId) -> usize {
        self.status.queued_bytes(node)
    }

    /// Returns the number of slots in which a peer has missed writes that are not yet repaired.
    pub fn dirty_slots(&self, node: NodeId) -> usize {
        self.status.dirty_slots(node)
    }

    /// Returns the state of those `slots` that this node holds or should hold.
    pub fn slot_facts(&self, slots: impl Iterator<Item = Slot>) -> Vec<SlotFacts> {
        self.status.slot_facts(slots)
    }

    /// Returns a key's slot and its replica set, with the state that each member reports.
    pub fn locate_key(&self, name: &[u8]) -> (Slot, Vec<LocatedReplica>) {
        self.status.locate_key(name)
    }

    /// Returns the highest hybrid logical clock value that this node has issued or observed.
    pub fn newest_stamp(&self) -> u64 {
        self.status.newest_stamp()
    }

    /// Updates the metrics that are derived from the store and its slot headers.
    pub fn show_gauges(&self) {
        self.status.show_gauges();
        self.usage.update_metrics();
    }

    /// Stores this node's stats. Peers receive them in the next rounds.
    pub fn tell(&self, own: NodeStats) {
        self.status.tell(own);
    }

    /// Returns the waits for each replica since the last call.
    pub fn sample_waits(&self) -> BTreeMap<NodeId, WaitSample> {
        self.status.sample_waits()
    }

    /// Returns the mean wait for a replica in the last sample.
    pub fn replica_wait(&self, node: NodeId) -> Duration {
        self.status.replica_wait(node)
    }

    /// Returns the minority that this node is in, if any.
    pub fn minority(&self) -> Option<Minority> {
        self.status.minority()
    }

    /// Applies `cluster.minority`.
    pub fn set_minority_policy(&self, policy: MinorityPolicy) {
        self.roles.set_minority_policy(policy);
    }

    /// Returns this node's current picture of the cluster.
    pub fn health_input(&self) -> HealthInput {
        self.status.health_input()
    }

    /// Returns the activity of this node in its last completed span (five-second interval).
    pub fn last_span(&self) -> Span {
        self.status.last_span()
    }

    /// Returns the cluster-wide number of keys in each database, and how many of them have an
    /// expiry time. `own` are the counts of the keys that this node serves. The counts of other
    /// nodes are a few seconds old.
    pub fn databases(&self, own: &[(Db, u64, u64)]) -> BTreeMap<Db, (u64, u64)> {
        self.status.databases(own)
    }

    /// Returns the database with this number, if clients may use it.
    pub fn database(&self, number: i64) -> Result<Db, CommandError> {
        self.context.database(number)
    }

    /// Returns the number of databases that clients can use now.
    pub fn database_count(&self) -> u8 {
        self.context.database_count()
    }

    /// Applies the setting `client.databases`.
    pub fn set_database_count(&self, count: u8) {
        self.context.database_limit.set(count);
    }
}

impl ClusterHandle {
    /// Returns the shared state.
    pub fn shared(&self) -> &Arc<ClusterState> {
        &self.state
    }

    /// Returns the current view.
    pub fn view(&self) -> Arc<View> {
        self.state.view()
    }

    /// Returns the error that replaces a write's reply if its outcome is unknown. Call this after
    /// awaiting `acknowledgements`.
    pub fn unknown_outcome(&self, awaited: &PendingWrite, proto: Proto) -> Option<Bytes> {
        unknown_outcome(&self.state.context, awaited, proto)
    }

    /// Waits for a started command to complete, and returns its reply. `out` is the buffer that it
    /// was started with.
    pub async fn finish(&self, started: StartResult, out: Vec<u8>, proto: Proto) -> Bytes {
        finish(&self.state.context, started, out, proto).await
    }

    /// Collects the reports of all live members, including this node. A peer's report is `None` if
    /// the peer sent none in time.
    pub async fn gather_usage(self, query: UsageQuery) -> Vec<(NodeId, Option<UsageReport>)> {
        Arc::clone(&self.services.usage_collector).gather_usage(query).await
    }

    /// Returns a future that waits until no peer skips this node for any of its current
    /// subscriptions; `None` if none does. Except just after this node has joined, the wait takes
    /// at most the length of a lease.
    pub fn await_publishers(&self) -> Option<BoxFuture<'static, ()>> {
        self.services.publisher.await_publishers()
    }

    /// Announces new subscriptions to the holders of leases, until the node stops.
    pub async fn run_announcer(self, stop: Stop) {
        Arc::clone(&self.services.publisher).run_announcer(stop).await;
    }

    /// Disconnects subscribers that may have missed a message, until the node stops.
    pub async fn run_loss_watch(self, stop: Stop) {
        Arc::clone(&self.services.publisher).run_watch(stop).await;
    }

    /// Delivers the last messages of this stopping node, whose clients are closed.
    pub async fn end_messages(&self) {
        self.services.publisher.end_messages().await;
    }

    /// Tells tracking clients and the library's event streams that any key may have changed.
    pub fn report_event_gap(&self) {
        self.services.event_reader.report_gap();
    }

    /// Returns the silent voters if they are more than half of all, and the age of that state.
    pub fn silent_majority(&self) -> Option<(Vec<NodeId>, Duration)> {
        let (tally, age) = self.state.roles.tally();
        tally.is_lost.then(|| (tally.silent.into_iter().collect(), age))
    }

    /// Asks all live members to write their snapshots. If the command arrived on the cluster port,
    /// only this node writes one. The error is the text of the reply.
    pub async fn save_snapshots(self, port: Port, mode: SaveMode) -> Result<(), String> {
        Arc::clone(&self.services.snapshot_requester).save_snapshots(port, mode).await
    }

    /// Delivers key events to this node's clients until the node stops. Run this on a thread that
    /// serves clients.
    pub async fn run_event_reader(self, stop: Stop) {
        Arc::clone(&self.services.event_reader).run_event_reader(stop).await;
    }

    /// Returns the access to the stored users of the cluster.
    pub fn user_exchange(&self) -> UserExchange {
        UserExchange(Arc::clone(&self.services.registry_exchange))
    }

    /// Returns the access to other nodes' clients.
    pub fn remote_clients(&self) -> RemoteClients {
        RemoteClients {
            context: Arc::clone(&self.state.context),
            links: Arc::clone(&self.state.links),
            calls: Arc::clone(&self.services.dispatcher.calls),
        }
    }

    /// Lets other nodes fetch the last key events of this node, which is about to stop.
    pub async fn end_event_log(&self) {
        self.services.event_reader.end_log().await;
    }

    /// Asks every peer that is not gone for its slot report, and summarizes those reports together
    /// with this node's own.
    pub async fn agreement(&self) -> Agreement {
        self.services.reconciler.agreement().await
    }

    /// Asks all nodes for the sizes of their copies.
    pub async fn survey_room(&self) -> Survey {
        self.services.room_surveyor.survey().await
    }

    /// Applies changes at this node, and sends them to all live members. The future waits until
    /// they are in effect at each member that answers. It returns whether at least one node has the
    /// current function libraries on disk, also if only settings changed.
    pub fn change_registry(&self, changes: Changes) -> impl Future<Output = bool> + Send + use<> {
        self.services.registry_exchange.change_registry(changes)
    }

    /// Waits until this node has the registry of its cluster. Returns `false` after a timeout.
    pub async fn wait_for_registry(&self) -> bool {
        self.services.registry_exchange.wait_for_registry().await.is_ok()
    }

    /// Makes this node's registry equal to a member's, if that member answers.
    pub async fn exchange_registry(&self, node: NodeId) {
        self.services.registry_exchange.exchange(node).await;
    }

    /// Returns whether a peer answers a ping. One that misses it becomes unresponsive.
    pub async fn answers_ping(&self, node: NodeId) -> bool {
        self.services.registry_exchange.calls.answers_ping(node).await
    }

    /// Tells a peer that a client's slot map names it for `slots`. Returns whether it answered.
    pub async fn report_mapped(&self, node: NodeId, slots: SlotSet) -> bool {
        let request = Request::Mapped(slots).encode();
        self.services
            .registry_exchange
            .calls
            .call(node, &request, false, Duration::ZERO)
            .await
            .is_ok()
    }

    /// Exchanges entries with the members whose copy may differ, until the node stops.
    pub async fn run_registry_exchange(self, stop: Stop) {
        Arc::clone(&self.services.registry_exchange).run_registry_exchange(stop).await;
    }

    /// Describes the copy of a key at every member that is not gone.
    pub async fn explain(&self, db: Db, name: &[u8]) -> (Slot, Vec<CopyFacts>) {
        self.services.keyspace.explain(db, name).await
    }

    /// Sends the connection's open bundles, and passes the replies that have arrived to `sink`. Is
    /// ready once all have arrived.
    pub fn poll_bundles(
        &self,
        bundles: &Bundles,
        context: &mut Context<'_>,
        sink: ReplySink<'_>,
    ) -> Poll<()> {
        self.services.coordinator.poll_bundles(bundles, context, sink)
    }

    /// Reads the current state of keys for `WATCH`. The error is the encoded reply to send to the
    /// client.
    pub fn watch(
        &self,
        port: Port,
        db: Db,
        proto: Proto,
        names: Vec<Bytes>,
    ) -> BoxFuture<'static, Result<Vec<WatchedKey>, Bytes>> {
        self.services.coordinator.watch(port, db, proto, names)
    }

    /// Starts a command or a script of a connection, after the requests in its backlog. The reply
    /// is written to `reply` or delivered later, as the returned `StartResult` says.
    #[inline]
    pub fn start<R: LaterReply>(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        reply: ReplyPlace<'_>,
    ) -> StartResult<R> {
        let ReplyPlace { out, lent, details } = reply;
        let dispatcher = &self.services.dispatcher;
        match details {
            Some(details) => {
                R::of_script(dispatcher.start_script_in_order(call, context, out, details))
            }
            None => R::of_command(dispatcher.start_in_order(call, context, out, lent)),
        }
    }

    /// Starts a command that comes from no connection.
    pub fn start_standalone(&self, call: &CommandCall<'_>, out: &mut Vec<u8>) -> StartResult {
        self.services.dispatcher.start(call, &NO_CONTEXT, out)
    }

    /// Returns the copies that may answer a read of an embedding program.
    pub fn library_read_scope(&self) -> ReadScope {
        match self.state.context.options.library_reads {
            ReadPolicy::Nearest => ReadScope::Single,
            ReadPolicy::Primary => ReadScope::Primary,
        }
    }

    /// Answers a lookup from this node's copy, if possible. Any thread may call this; `thread` is
    /// that of this handle.
    pub fn answer_here(&self, lookup: KeyLookup<'_>, thread: &Executor, out: &mut Vec<u8>) -> bool {
        self.services.coordinator.answer_here(lookup, thread, out)
    }

    /// Prefetches into the CPU cache the entries of commands that are about to start. `names` has
    /// each command's first key, if any; the store locations of these keys are appended to
    /// `places`. See [`Store::warm`].
    pub fn warm<'k>(
        &self,
        access: (Db, chickadee_store::Access),
        names: impl Iterator<Item = Option<&'k [u8]>>,
        places: &mut Vec<Option<KeyPlace>>,
    ) {
        self.services.dispatcher.warm(access, names, places);
    }

    /// Returns whether any command holds transient memory.
    pub fn is_busy(&self) -> bool {
        self.services.dispatcher.is_busy()
    }

    /// Returns a future that waits until there is memory for a command, or until the command's
    /// timeout. Returns `None` if the memory is available now.
    pub fn wait_for_memory(&self, args: &[&[u8]]) -> Option<BoxFuture<'static, ()>> {
        self.services.dispatcher.wait_for_memory(args)
    }

    /// Runs a transaction, and returns the whole reply. `contexts` has those of its commands that
    /// have one, by position.
    pub fn transact(
        &self,
        transaction: Transaction,
        contexts: BTreeMap<usize, OperationContext>,
    ) -> BoxFuture<'static, OperationReply> {
        self.services.dispatcher.transact(transaction, contexts)
    }
}
