//! The interface from the front end (the code that serves client connections) to the cluster:
//! commands on keys, and data for `INFO` and `CLUSTER`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_base::types::{
    ByteSize, Db, Instant, MemberState, NodeId, NodeName, Slot, WallMillis,
};
use chickadee_cluster::UserExchange;
pub(crate) use chickadee_cluster::{
    Access, BundlePosition, BundleReply, Bundles, ConnectionState, KeyPlace, PendingWrite,
    ReadScope, ReplySink, RequestClass,
};
pub use chickadee_cluster::{
    CommandCall, LaterReply, OperationContext, OperationReply, Port, Queued, RemoteClients,
    ReplyDetails, ReplyPlace, SaveMode, StartResult, Transaction, WatchedKey,
};
use chickadee_command::CommandError;
use chickadee_pubsub::Channels;
use chickadee_system::config::MemoryPolicy;
use chickadee_system::runtime::tasks::BoxFuture;

use crate::sentinel::masters::{ClientBucket, Masters};
use crate::sentinel::view::SentinelView;

/// The cluster, as the front end of one thread sees it.
pub trait Backend: Send + Sync + 'static {
    /// Starts a script, or a command on one slot, on several, or on the whole keyspace. The reply
    /// is written to `reply` or delivered as [`StartResult`] describes. Requests to other nodes are
    /// sent in call order.
    fn start<R: LaterReply>(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        reply: ReplyPlace<'_>,
    ) -> StartResult<R>
    where
        Self: Sized;

    /// Sends the bundled commands, and passes the replies that have arrived to `sink`. Is ready
    /// once all have arrived.
    fn poll_bundles(
        &self,
        bundles: &Bundles,
        context: &mut Context<'_>,
        sink: ReplySink<'_>,
    ) -> Poll<()>;

    /// If a write's outcome is unknown, returns the encoded error to send in place of its reply.
    /// Call it after the write's acknowledgements have been awaited.
    fn unknown_outcome(&self, awaited: &PendingWrite, proto: Proto) -> Option<Bytes>;

    /// Records the current state of the keys that a client watches. The error is an encoded reply.
    fn watch(
        &self,
        port: Port,
        db: Db,
        proto: Proto,
        names: Vec<Bytes>,
    ) -> BoxFuture<'static, Result<Vec<WatchedKey>, Bytes>>;

    /// Runs a transaction. `contexts` has those of its commands that have one, by position.
    fn transact(
        &self,
        transaction: Transaction,
        contexts: BTreeMap<usize, OperationContext>,
    ) -> BoxFuture<'static, OperationReply>;

    /// Returns whether commands with large values are in flight. Only then is
    /// [`Backend::wait_for_memory`] called.
    fn is_busy(&self) -> bool;

    /// If a command needs more transient memory than is available, returns a future to await before
    /// starting the command. The future ends when there is enough memory, or at the command's
    /// timeout.
    fn wait_for_memory(&self, args: &[&[u8]]) -> Option<BoxFuture<'static, ()>>;

    /// Returns the number of this node's stalls that lasted `client.op_timeout` or longer. When the
    /// number rises, a connection knows that its requests may have waited through a stall.
    fn stall_count(&self, now: Instant) -> u64;

    /// Prefetches the entries of commands that are about to start, given the first key of each. It
    /// may store the positions of those keys in the store (slot and hash) in `places`, for use in
    /// [`CommandCall`].
    fn prefetch(
        &self,
        db: Db,
        access: Access,
        keys: &[Option<&[u8]>],
        places: &mut Vec<Option<KeyPlace>>,
    );

    /// Returns the pub/sub subscriptions at this node.
    fn channels(&self) -> &Arc<Channels>;

    /// Returns a future that waits until all nodes send the messages for the current subscriptions
    /// to this node; `None` if they already do.
    fn await_publishers(&self) -> Option<BoxFuture<'static, ()>>;

    /// Returns a future that waits until this node receives the key events of all nodes; `None` if
    /// it already does.
    fn await_key_events(&self) -> Option<BoxFuture<'static, ()>>;

    /// Returns the access to the stored users of the cluster, if there is any.
    fn user_exchange(&self) -> Option<UserExchange>;

    /// Returns the access to the clients of other nodes, if there is any.
    fn remote_clients(&self) -> Option<RemoteClients>;

    /// Returns whether the node has joined or formed a cluster.
    fn has_joined(&self) -> bool;

    /// Returns whether the node refuses commands, because it sees no majority of its cluster.
    fn is_refusing(&self) -> bool;

    /// Returns the node's zone, if it has one.
    fn zone(&self) -> Option<&str>;

    /// Returns the database with this number, if clients may use it.
    fn database(&self, number: i64) -> Result<Db, CommandError>;

    /// Returns the cluster level.
    fn level(&self) -> u16;

    /// Returns the number of replicas that a write's reply currently waits for: as many as
    /// `cluster.acks` requires, but at most the number of peers that answer.
    fn acked_replicas(&self) -> usize;

    /// Applies values of `CONFIG SET`, given by parameter name. If they apply to the whole cluster,
    /// the future waits until the other nodes have them. On failure, no value is applied, and the
    /// error is the text of the reply.
    fn set_parameters(
        &self,
        port: Port,
        values: &BTreeMap<&'static str, String>,
    ) -> Result<BoxFuture<'static, ()>, String>;

    /// Returns the time limit of a script.
    fn script_time_limit(&self) -> Duration;

    /// Requests that snapshots be written. The error is the text of the reply.
    fn save_snapshots(&self, port: Port, mode: SaveMode) -> BoxFuture<'static, Result<(), String>>;

    /// Returns the state of this node's snapshots.
    fn snapshots(&self) -> SnapshotFacts;

    /// Returns the slot of a key.
    fn slot_of(&self, key: &[u8]) -> Slot;

    /// Returns the members and their slots. The `Arc` stays the same as long as nothing changes.
    fn topology(&self) -> Arc<Topology>;

    /// Returns a future that checks whether the masters of [`Backend::topology`] still answer.
    fn check_topology(&self) -> Option<BoxFuture<'static, ()>>;

    /// Records that a client has read its slot map from `topology`.
    fn note_slot_map(&self, _topology: &Arc<Topology>) {}

    /// Returns `host:port` of a slot's master, if a request for that slot on the cluster port is a
    /// sign of an outdated slot map.
    fn redirect(&self, slot: Slot, tls: bool) -> Option<Arc<str>>;

    /// Returns the nodes that Sentinel clients may be sent to.
    fn sentinel_view(&self) -> SentinelView;

    /// Returns the masters of Sentinel clients.
    fn sentinel_masters(&self) -> Masters;

    /// Returns a future that checks the masters of these buckets, and replaces failed ones.
    fn confirm_masters(&self, buckets: Vec<ClientBucket>) -> BoxFuture<'static, ()>;

    /// Returns the id of this node. Clients may ask before a login, so it should be cheap.
    fn node_id(&self) -> NodeId;

    /// Returns the statistics and addresses of this node.
    fn facts(&self) -> ServerFacts;
}

/// Members and slots as `CLUSTER` shows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    /// The id of this node.
    pub me: NodeId,
    /// Members, ascending by node id.
    pub nodes: Vec<TopologyNode>,
    /// Ranges of neighbouring slots that share a replica set, ascending; slots that no node holds
    /// are left out.
    pub ranges: Vec<SlotRange>,
    /// Whether this node is ready, as `/readyz` reports it.
    pub ready: bool,
    /// A hash that identifies the placement. It is equal on nodes that have the same placement.
    pub placement_id: u64,
}

/// A member as `CLUSTER` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopologyNode {
    /// Its id.
    pub id: NodeId,
    /// Its name.
    pub name: NodeName,
    /// Its address for cluster clients.
    pub cluster: SocketAddr,
    /// Its TLS address for cluster clients, if it is known.
    pub cluster_tls: Option<SocketAddr>,
    /// Its gossip address.
    pub gossip: SocketAddr,
    /// Its membership state. A node that does not answer or is leaving is also shown as suspect.
    pub state: MemberState,
    /// Whether clients may be directed to this member: it is active, and it answers.
    pub is_serving: bool,
}

/// Neighbouring slots that have the same replica set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotRange {
    /// The first slot.
    pub first: Slot,
    /// The last slot.
    pub last: Slot,
    /// The replica set, the preferred primary first: positions in [`Topology::nodes`].
    pub nodes: Vec<usize>,
}

/// The statistics and addresses of one node, for `INFO`, `CONFIG GET` and `HELLO`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerFacts {
    /// The node's id.
    pub node: NodeId,
    /// The node's name.
    pub name: NodeName,
    /// 40 hex digits that change with every start.
    pub run_id: String,
    /// The time since the node started.
    pub uptime: Duration,
    /// The address for ordinary Redis clients, as opposed to Redis Cluster clients.
    pub client: SocketAddr,
    /// The address for cluster clients.
    pub cluster: SocketAddr,
    /// Whether this node is ready, as `/readyz` reports it.
    pub ready: bool,
    /// Bytes charged to the memory budget.
    pub memory_used: ByteSize,
    /// The peak of `memory_used` since the start, sampled once per second.
    pub memory_peak: ByteSize,
    /// The part of `memory_used` that consists of keys, values and their headers.
    pub memory_entries: ByteSize,
    /// The resident memory of the process, if it is known.
    pub memory_resident: Option<ByteSize>,
    /// The resident memory when the node started.
    pub memory_startup: ByteSize,
    /// The memory budget.
    pub memory_limit: ByteSize,
    /// The policy that applies when the budget is exhausted.
    pub memory_policy: MemoryPolicy,
    /// Databases that have keys in the slots whose primary is this node, ascending.
    pub databases: Vec<DatabaseFacts>,
    /// The databases that have keys anywhere in the cluster.
    pub cluster_databases: Vec<DatabaseFacts>,
    /// The CPU time of the process since its start: user time, then system time.
    pub cpu: Option<(Duration, Duration)>,
    /// The recent rate of client commands per second.
    pub commands_per_second: u64,
    /// Reads that found a live value.
    pub hits: u64,
    /// Reads that found nothing live.
    pub misses: u64,
    /// Entries that expired and were removed.
    pub expired: u64,
    /// Entries that were evicted.
    pub evicted: u64,
    /// The number of cached scripts, and their size in bytes.
    pub scripts: (usize, usize),
}

/// The state of a node's snapshots, for `INFO` and `LASTSAVE`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotFacts {
    /// The time of the last snapshot; `None` if the node has neither written nor kept one.
    pub written_at: Option<WallMillis>,
    /// Whether a requested snapshot is not complete yet.
    pub is_pending: bool,
    /// Whether the last attempt failed.
    pub has_failed: bool,
}

/// The key counts of one database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatabaseFacts {
    /// The database.
    pub db: Db,
    /// The number of keys, including expired ones that have not been removed yet.
    pub keys: u64,
    /// The number of keys that have an expiry time.
    pub expires: u64,
}
