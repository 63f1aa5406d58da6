//! What the front end asks of the cluster: running commands on keys, and facts to show.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::config::MemoryPolicy;
use crate::pubsub::Channels;
use crate::resp::Proto;
use crate::runtime::tasks::BoxFuture;
use crate::types::{ByteSize, Db, Instant, MemberState, NodeId, NodeName, Slot};

pub(crate) use crate::cluster::{
    Access, Awaited, Bundles, Came, InBundle, KeyPlace, Sent, Turns, acknowledgements,
};
pub use crate::cluster::{CommandCall, Port, Queued, Started, Transaction, Watched};

/// The cluster, as the front end of one thread sees it.
pub trait Backend: Send + Sync + 'static {
    /// Starts a command that runs at a slot, at several, or over the keyspace. Its reply is
    /// appended to `out`, or given by the future; what it sends is sent in the order of calls.
    fn start(&self, call: &CommandCall<'_>, out: &mut Vec<u8>) -> Started;

    /// Sends what a connection has gathered, and gives what is under way.
    fn send(&self, _bundles: &Bundles) -> Vec<Sent> {
        Vec::new()
    }

    /// What takes the place of a write's reply if its outcome is not known, after its
    /// [`acknowledgements`] were waited for.
    fn unknown_outcome(&self, _awaited: &Awaited, _proto: Proto) -> Option<Bytes> {
        None
    }

    /// Notes what is there under keys that a client watches. The error is the reply.
    fn watch(
        &self,
        port: Port,
        shape: (Db, Proto),
        names: Vec<Bytes>,
    ) -> BoxFuture<'static, Result<Vec<Watched>, Bytes>>;

    /// Runs a transaction and gives its reply.
    fn transact(&self, transaction: Transaction) -> BoxFuture<'static, Bytes>;

    /// Whether commands with large values are under way: then [`Backend::has_to_wait`] is asked.
    fn is_busy(&self) -> bool {
        false
    }

    /// What to wait for before a command is started that takes more memory on its way than there is
    /// now.
    fn has_to_wait(&self, _args: &[&[u8]]) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Called before commands are started that arrived together. Counts how often this node stood
    /// still for as long as a command may take.
    fn wake(&self, _now: Instant) -> u64 {
        0
    }

    /// Prepares for commands that are about to start, by the first key of each if it has one. May
    /// note where their entries are, for [`CommandCall::place`].
    fn warm(&self, shape: (Db, Access), keys: &[Option<&[u8]>], places: &mut Vec<Option<KeyPlace>>);

    /// Who listens to which channels at this node.
    fn channels(&self) -> &Arc<Channels>;

    /// Returns the cluster level.
    fn level(&self) -> u16 {
        u16::MAX
    }

    /// Copies beside the primary's that have a write when it is answered.
    fn other_copies(&self) -> usize {
        0
    }

    /// The slot of a key.
    fn slot_of(&self, key: &[u8]) -> Slot;

    /// Who there is and where slots are; the same `Arc` as long as nothing changed.
    fn topology(&self) -> Arc<Topology>;

    /// Figures and addresses of this node.
    fn facts(&self) -> ServerFacts;
}

/// Members and slots as `CLUSTER` shows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    /// The node that was asked.
    pub me: NodeId,
    /// Members, ascending by node id.
    pub nodes: Vec<TopologyNode>,
    /// Ranges of slots with one replica set, ascending; slots without any are left out.
    pub ranges: Vec<SlotRange>,
    /// Whether the node is ready.
    pub ready: bool,
    /// The id of the placement.
    pub placement_id: u64,
}

/// A member as `CLUSTER` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopologyNode {
    /// Its id.
    pub id: NodeId,
    /// Its name.
    pub name: NodeName,
    /// Where cluster clients reach it.
    pub cluster: SocketAddr,
    /// Where they reach it over TLS, if that is known.
    pub cluster_tls: Option<SocketAddr>,
    /// Where gossip reaches it.
    pub gossip: SocketAddr,
    /// What membership says of it; suspect as well if it does not answer, or is on its way out.
    pub state: MemberState,
    /// Whether clients are sent there.
    pub is_serving: bool,
}

/// Neighbouring slots with one replica set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotRange {
    /// The first slot.
    pub first: Slot,
    /// The last slot.
    pub last: Slot,
    /// The replica set, the preferred primary first: positions in [`Topology::nodes`].
    pub nodes: Vec<usize>,
}

/// Figures and addresses of one node, for `INFO`, `CONFIG GET` and `HELLO`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerFacts {
    /// The node's id.
    pub node: NodeId,
    /// The node's name.
    pub name: NodeName,
    /// 40 hex digits that change with every start.
    pub run_id: String,
    /// Since the node's start.
    pub uptime: Duration,
    /// The address for plain clients.
    pub client: SocketAddr,
    /// The address for cluster clients.
    pub cluster: SocketAddr,
    /// Whether the node is ready.
    pub ready: bool,
    /// Bytes charged to the memory budget.
    pub memory_used: ByteSize,
    /// The most of them since the start, as looks at every second saw it.
    pub memory_peak: ByteSize,
    /// Bytes charged to the budget that are keys and values with their heads.
    pub memory_entries: ByteSize,
    /// Bytes that the process has from the system, if that is known.
    pub memory_resident: Option<ByteSize>,
    /// Bytes that it had when the node started.
    pub memory_startup: ByteSize,
    /// The memory budget.
    pub memory_limit: ByteSize,
    /// What happens when it is used up.
    pub memory_policy: MemoryPolicy,
    /// Databases that have keys in the slots that this node serves, ascending.
    pub databases: Vec<DatabaseFacts>,
    /// The same of the whole cluster.
    pub cluster_databases: Vec<DatabaseFacts>,
    /// Processor time of the process since its start, for itself and in the system.
    pub cpu: Option<(Duration, Duration)>,
    /// Commands of clients in a second, of late.
    pub commands_a_second: u64,
    /// Reads that found a live value.
    pub hits: u64,
    /// Reads that found nothing live.
    pub misses: u64,
    /// Entries that expired and were removed.
    pub expired: u64,
    /// Entries that were evicted.
    pub evicted: u64,
    /// Texts of scripts that the node keeps, and the bytes that they take.
    pub scripts: (usize, usize),
}

/// Keys of one database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatabaseFacts {
    /// The database.
    pub db: Db,
    /// Live keys.
    pub keys: u64,
    /// Keys that expire.
    pub expires: u64,
}
