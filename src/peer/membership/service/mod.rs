//! The membership service: drives SWIM, joins or forms a cluster, and publishes the member table.
//!
//! `peer::wire::member` explains each request to other members.
//!
//! ```text
//!            Datagrams (UDP)          Peers (QUIC)
//!                  │                      │ join, push-pull, ping, renew
//!                  ▼                      ▼
//!   Members ──► one task: Membership, metadata, cluster facts, forming ──► watch: MemberTable
//!   (handle)
//! ```
//!
//! One task owns all state and never waits for a peer. Each call runs in its own task and reports
//! its outcome. Other code holds a [`Members`] handle or reads the published [`MemberTable`].
//!
//! Invariants:
//! - The task never blocks on a call to a peer, a queue or a peer's answer. The calls in flight and
//!   the queues are limited in size, and the wait for an answer has a timeout.
//! - The table is sorted by node id, contains this node, and is replaced as a whole.
//! - Once a node is in a cluster (`MemberTable::formed`), it publishes the facts (cluster-wide
//!   settings) of its cluster. Until then it publishes its own stored or configured ones.
//!
//! The files, in reading order:
//!
//! - `task`, `peer_calls`: the task's state and event loop, and its calls to peers.
//! - `joining`, `forming`, `admission`: joining a cluster, forming one, and admitting other nodes.
//! - `exchange`, `push_pull`: the periodic calls, and the state that they exchange.
//! - `facts`, `key_ring`: the cluster-wide settings, and the gossip keys.
//! - `level`, `upgrade`: the rules of the cluster level, and their use in the task.
//! - `lineage`, `foreign_nodes`: the rules of the cluster id, and their use in the task.
//! - `precedence`, `yielding`, `ancestry`: when a cluster joins another, and how it does so.

mod admission;
mod ancestry;
mod exchange;
mod facts;
mod foreign_nodes;
mod forming;
mod heartbeats;
mod joining;
mod key_ring;
mod level;
mod lineage;
mod peer_calls;
mod precedence;
mod push_pull;
mod quarantine;
#[cfg(any(test, feature = "testing"))]
pub mod sample;
mod task;
#[cfg(test)]
mod tests;
mod upgrade;
mod yielding;

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::rng::Randomness;
use chickadee_base::types::{
    ClusterFacts, ClusterId, Generation, HostNameTable, HostNames, Identity, LevelReport,
    MemberRecord, MemberState, NodeId, NodeMeta, OptionalPorts, Phase, WallMillis,
};
use chickadee_system::config::GossipProfile;
use chickadee_system::metrics::GossipMetrics;
use chickadee_system::runtime::clock::SharedClock;
use chickadee_system::runtime::tasks::{BoxFuture, Latch, TaskGroup};
pub use facts::{FactsChange, FactsError};
pub use foreign_nodes::{ClusterIds, MergeError};
pub use key_ring::{KeyChange, KeyChangeOutcome, KeysError, VersionedKeys};
pub use task::MemberService;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};
pub use upgrade::UpgradeError;

use crate::limits::MEMBER_COMMANDS_MAX;
use crate::vitals::Vitals;
use crate::wire::hello::Protocols;
use crate::wire::keys::KeyRingRecord;
use crate::wire::member::{Ancestry, MemberAnswer, MemberRequest};
use crate::{Caller, Directory, Peers};

/// An abstract gossip socket. Datagrams may be lost, duplicated and reordered, and their senders
/// are not authenticated.
pub trait Datagrams: Send + Sync + 'static {
    /// Sends a datagram without blocking. If the buffer is full, the datagram is lost.
    fn send(&self, to: SocketAddr, bytes: &[u8]) -> io::Result<()>;

    /// Waits for a datagram. Returns its length and source.
    fn receive<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>>;

    /// Receives a datagram without blocking. Fails with `WouldBlock` if there is none.
    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)>;
}

/// A resolver for seed names. It is called again for each attempt.
pub trait Resolve: Send + Sync + 'static {
    /// Resolves `host:port` to its addresses.
    fn resolve(&self, host_port: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>;
}

/// The conversion between membership messages and the opaque bytes of a call.
#[derive(Clone, Copy, Debug)]
pub struct MemberCodec {
    /// Encodes a request.
    pub encode: fn(MemberRequest) -> Bytes,
    /// Decodes an answer; `None` if the bytes are not a membership answer.
    pub decode: fn(&[u8]) -> Option<MemberAnswer>,
}

/// A callback that writes a value to disk. The future completes when the value is durable, or when
/// the write has failed. The callback handles a failure itself.
pub(crate) type PersistFn<T> = Box<dyn Fn(T) -> BoxFuture<'static, ()> + Send + Sync>;

/// The options of the membership service.
pub struct MembersOptions {
    /// This node's identity. Its phase is `Returning` if it was a member before, otherwise
    /// `Joining`. The join corrects the phase if the cluster disagrees.
    pub identity: Identity,
    /// This node's metadata.
    pub meta: NodeMeta,
    /// This node's TLS and Sentinel addresses, where it has them.
    pub ports: OptionalPorts,
    /// The host names that this node announces to clients.
    pub host_names: HostNames,
    /// The set of gossip timings.
    pub profile: GossipProfile,
    /// The probe interval; `None` for the profile's default.
    pub probe_interval: Option<Duration>,
    /// The gossip keys, stored or derived from the secret.
    pub keys: VersionedKeys,
    /// The gossip keys that are derived from the secret.
    pub first_keys: VersionedKeys,
    /// The stored facts, or the configured ones with revision 0.
    pub facts: ClusterFacts,
    /// The stored cluster id.
    pub id: Option<ClusterId>,
    /// The stored ancestry.
    pub ancestry: Ancestry,
    /// The stored cluster level; 0 if there is none. It may be below `levels`.
    pub level: u16,
    /// The cluster levels that this node supports.
    pub levels: Protocols,
    /// The time for which all members must have supported a higher level before the cluster level
    /// is raised.
    pub upgrade_grace: Duration,
    /// Peer addresses of seeds as `host:port`. If no cluster exists yet, the node that is listed
    /// first has priority to form it.
    pub seeds: Vec<String>,
    /// The last known members and their peer addresses.
    pub last_known: Vec<(NodeId, SocketAddr)>,
    /// The placeholders of the last known members, with which this node resumes their ring.
    pub stored_ring: Vec<MemberRecord>,
    /// Whether this node has a snapshot with keys of its cluster.
    pub has_snapshot: bool,
    /// The time for which a dead member stays on the ring, unless [`Members::set_dispensable`]
    /// names it.
    pub room_wait: Duration,
    /// Whether the last known members count as seeds.
    pub asks_last_known: bool,
    /// Whether to form a cluster once all seeds were asked and none of them is in a cluster.
    pub form: bool,
    /// The message codec.
    pub codec: MemberCodec,
    /// Persists a new generation of this node. No datagram with that generation is sent until the
    /// attempt to write it has ended.
    pub on_generation: PersistFn<Generation>,
    /// Persists a new key ring. This node confirms to its peers that it has the key ring only once
    /// the attempt to write it has ended.
    pub on_keys: PersistFn<KeyRingRecord>,
}

/// The dependencies of the membership service.
pub struct MembersParts {
    /// Returns whether this node's cluster has ever held a key, or may have.
    pub has_held_keys: Box<dyn Fn() -> bool + Send + Sync>,
    /// The node's clock.
    pub clock: SharedClock,
    /// The node's randomness.
    pub randomness: Randomness,
    /// The gossip socket.
    pub datagrams: Arc<dyn Datagrams>,
    /// The client for calls to peers.
    pub peers: Arc<dyn Peers>,
    /// The source of requests for heartbeats, and of the answers to those of peers.
    pub vitals: Arc<Vitals>,
    /// The resolver for seed names.
    pub resolver: Arc<dyn Resolve>,
    /// The gossip metrics.
    pub metrics: GossipMetrics,
    /// The group in which the service's tasks run.
    pub tasks: TaskGroup,
    /// Opens when the node begins to stop, which precedes the announcement of that phase.
    pub stop_begun: Latch,
}

/// One entry of the member table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberInfo {
    /// Its gossiped identity.
    pub identity: Identity,
    /// Its state: alive, suspect, dead or left.
    pub state: MemberState,
    /// The time at which this node saw it enter this state.
    pub since: WallMillis,
    /// Whether it was removed from the ring.
    pub removed: bool,
    /// Its metadata; `None` if the member is known only from gossip, until the next push-pull
    /// (exchange of the full state).
    pub meta: Option<Arc<NodeMeta>>,
    /// The newest cluster level that it supports, once known.
    pub newest_level: Option<u16>,
    /// Its TLS and Sentinel addresses, as far as they are known.
    pub ports: OptionalPorts,
}

impl MemberInfo {
    /// Returns its node name, or the first digits of its id if the name is not known yet.
    pub fn name(&self) -> String {
        match &self.meta {
            Some(meta) => meta.name.to_string(),
            None => self.identity.node.to_string().chars().take(8).collect(),
        }
    }

    /// Returns whether placement includes it: its phase is returning, active or paused, and it has
    /// neither left nor been removed.
    pub fn is_placed(&self) -> bool {
        self.identity.phase.on_ring() && self.state != MemberState::Left && !self.removed
    }

    /// Returns whether it is dead or has left.
    pub const fn is_gone(&self) -> bool {
        matches!(self.state, MemberState::Dead | MemberState::Left)
    }
}

/// The members of the cluster, as this node sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberTable {
    /// This node.
    pub me: NodeId,
    /// All members, this node included, by node id.
    pub members: Vec<MemberInfo>,
    /// The cluster-wide settings. Until `formed`, this node's own stored or configured ones.
    pub facts: ClusterFacts,
    /// The cluster level, and the progress of an upgrade.
    pub level: LevelReport,
    /// The number of times this node refuted a suspicion, or took a new generation because it was
    /// declared dead.
    pub refutations: u64,
    /// Whether this node is in a cluster.
    pub formed: bool,
    /// The reason why this node is not in a cluster yet, for operators. Empty once it is.
    pub waiting_for: String,
}

impl MemberTable {
    /// Returns a member, which may be this node.
    pub fn get(&self, node: NodeId) -> Option<&MemberInfo> {
        let at = self.members.binary_search_by_key(&node, |member| member.identity.node).ok()?;
        self.members.get(at)
    }

    /// Iterates over the other members that have not left, with their peer addresses. Members whose
    /// address is not known yet are skipped. The results are stored in the node file, and passed to
    /// `MembersOptions::last_known` at the next start.
    pub fn last_known(&self) -> impl Iterator<Item = (NodeId, SocketAddr)> {
        self.members
            .iter()
            .filter(|member| member.identity.node != self.me && member.state != MemberState::Left)
            .filter_map(|member| Some((member.identity.node, member.meta.as_ref()?.peer)))
    }
}

/// The reason why the operator's command did not form a cluster. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum FormError {
    /// This node is already in a cluster.
    #[error("this node is in a cluster already")]
    Formed,
    /// A cluster exists and refuses this node. Fix the cause that the text names, or stop the nodes
    /// of that cluster.
    #[error("there is a cluster, and it refuses this node: {0}")]
    Refused(String),
    /// The member service is stopping.
    #[error("the node is stopping")]
    Stopping,
}

/// A command for the service's task.
enum Command {
    Serve(Caller, MemberRequest, oneshot::Sender<MemberAnswer>),
    SetPhase(Phase),
    SetQuorum(bool),
    SetAwaited(BTreeSet<NodeId>),
    EndWait,
    SetDispensable(BTreeSet<NodeId>),
    SetFacts(FactsChange, oneshot::Sender<Result<ClusterFacts, FactsError>>),
    Upgrade(oneshot::Sender<Result<u16, UpgradeError>>),
    Keys(oneshot::Sender<VersionedKeys>),
    ConfirmKeys(oneshot::Sender<Vec<NodeId>>),
    ChangeKeys(u64, KeyChange, oneshot::Sender<Result<u8, KeysError>>),
    Leave(oneshot::Sender<()>),
    Form(oneshot::Sender<Result<(), FormError>>),
    Merge(ClusterId, foreign_nodes::MergeReply),
    Forget(NodeId, oneshot::Sender<bool>),
    CheckLiveness(oneshot::Sender<()>),
}

/// A handle to the membership service. Clones share the same service.
#[derive(Clone, Debug)]
pub struct Members {
    commands: mpsc::Sender<Command>,
    table: watch::Receiver<Arc<MemberTable>>,
    ids: watch::Receiver<ClusterIds>,
    names: watch::Receiver<HostNameTable>,
}

impl Members {
    /// Creates the handle and the unstarted service. The handle is usable at once, so that a
    /// transport can be built on it. Until the service starts, its table holds only this node.
    pub fn prepare(options: MembersOptions) -> (Self, MemberService) {
        let (commands, receiver) = mpsc::channel(MEMBER_COMMANDS_MAX);
        let me = MemberInfo {
            identity: options.identity.clone(),
            state: MemberState::Alive,
            since: WallMillis(0),
            removed: false,
            meta: Some(Arc::new(options.meta.clone())),
            newest_level: Some(options.levels.newest),
            ports: options.ports,
        };
        let current = if options.levels.speak(options.level) { options.level } else { 0 };
        let supported = options.levels.newest;
        let (publisher, table) = watch::channel(Arc::new(MemberTable {
            me: me.identity.node,
            members: vec![me],
            facts: options.facts.clone(),
            level: LevelReport { current, supported, ..LevelReport::default() },
            refutations: 0,
            formed: false,
            waiting_for: "starting".to_owned(),
        }));
        let (id_publisher, ids) = watch::channel(ClusterIds::default());
        let (name_publisher, names) = watch::channel(HostNameTable::default());
        let service =
            MemberService { options, commands: receiver, publisher, id_publisher, name_publisher };
        (Self { commands, table, ids, names }, service)
    }

    /// Returns the current table.
    pub fn table(&self) -> Arc<MemberTable> {
        Arc::clone(&self.table.borrow())
    }

    /// Returns the host names. They are at least as recent as a table that was read before.
    pub fn host_names(&self) -> HostNameTable {
        self.names.borrow().clone()
    }

    /// Returns the cluster ids. They are at least as recent as a table that was read before.
    pub fn ids(&self) -> ClusterIds {
        self.ids.borrow().clone()
    }

    /// Subscribes to changes of the table.
    pub fn subscribe(&self) -> watch::Receiver<Arc<MemberTable>> {
        self.table.clone()
    }

    /// Answers a peer's request.
    pub fn serve(&self, from: Caller, request: MemberRequest) -> BoxFuture<'static, MemberAnswer> {
        let commands = self.commands.clone();
        Box::pin(async move {
            let (answer, receiver) = oneshot::channel();
            if commands.send(Command::Serve(from, request, answer)).await.is_err() {
                return MemberAnswer::Busy;
            }
            receiver.await.unwrap_or(MemberAnswer::Busy)
        })
    }

    async fn send(&self, command: Command) {
        let _a_stopped_service_does_nothing = self.commands.send(command).await;
    }

    async fn ask<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Option<T> {
        let (answer, receiver) = oneshot::channel();
        self.send(command(answer)).await;
        receiver.await.ok()
    }

    /// Announces a new phase of this node.
    pub async fn set_phase(&self, phase: Phase) {
        self.send(Command::SetPhase(phase)).await;
    }

    /// Reports whether a quorum answers this node.
    pub async fn set_quorum(&self, has_quorum: bool) {
        self.send(Command::SetQuorum(has_quorum)).await;
    }

    /// Sets the dead members that stay on the ring beyond `ring_grace`, as all placeholders do.
    pub async fn set_awaited(&self, members: BTreeSet<NodeId>) {
        self.send(Command::SetAwaited(members)).await;
    }

    /// Takes the awaited members and the placeholders off the ring.
    pub async fn end_wait(&self) {
        self.send(Command::EndWait).await;
    }

    /// Sets the absent members that leave the ring after `ring_grace`, or when a node takes their
    /// name. The others stay for [`MembersOptions::room_wait`].
    pub async fn set_dispensable(&self, members: BTreeSet<NodeId>) {
        self.send(Command::SetDispensable(members)).await;
    }

    /// Changes the cluster facts, and returns the new ones.
    pub async fn set_facts(&self, change: FactsChange) -> Result<ClusterFacts, FactsError> {
        self.ask(|answer| Command::SetFacts(change, answer))
            .await
            .unwrap_or(Err(FactsError::Stopping))
    }

    /// Raises the cluster level as far as all members support. Returns the level once it is
    /// published.
    pub async fn upgrade(&self) -> Result<u16, UpgradeError> {
        let level = self.ask(Command::Upgrade).await.unwrap_or(Err(UpgradeError::Stopping))?;
        let mut tables = self.subscribe();
        let published = tables.wait_for(|table| table.level.current >= level).await;
        published.map(|_| level).map_err(|_| UpgradeError::Stopping)
    }

    /// Returns the gossip key ring; `None` if the service has stopped.
    pub async fn keys(&self) -> Option<VersionedKeys> {
        self.ask(Command::Keys).await
    }

    /// Changes the key ring of the whole cluster.
    pub async fn change_keys(&self, change: KeyChange) -> Result<KeyChangeOutcome, KeysError> {
        let before = self.keys().await.ok_or(KeysError::Stopping)?;
        // Before a change, the other members must confirm that they have the current key ring.
        // Adding a key is exempt, because no node encrypts with the new key yet.
        if !matches!(change, KeyChange::Add(_)) {
            let late = self.ask(Command::ConfirmKeys).await.ok_or(KeysError::Stopping)?;
            if !late.is_empty() {
                return Err(KeysError::Unconfirmed(late));
            }
        }
        let change = |answer| Command::ChangeKeys(before.revision, change, answer);
        let id = self.ask(change).await.unwrap_or(Err(KeysError::Stopping))?;
        let late = self.ask(Command::ConfirmKeys).await.ok_or(KeysError::Stopping)?;
        Ok(KeyChangeOutcome { id, late })
    }

    /// Leaves the cluster permanently. Returns when the announcement has been sent, within a
    /// second.
    pub async fn leave(&self) {
        self.ask(Command::Leave).await;
    }

    /// Forms a cluster now, which waits for no absent member.
    pub async fn form(&self) -> Result<(), FormError> {
        self.ask(Command::Form).await.unwrap_or(Err(FormError::Stopping))
    }

    /// Merges this node's cluster with a foreign one that this node has met.
    pub async fn merge(&self, id: ClusterId) -> Result<(), MergeError> {
        self.ask(|reply| Command::Merge(id, reply)).await.unwrap_or(Err(MergeError::Stopping))
    }

    /// Waits for one iteration of the service's loop. Returns `false` if the service has stopped.
    pub async fn check_liveness(&self) -> bool {
        self.ask(Command::CheckLiveness).await.is_some()
    }

    /// Marks a dead member as left, cluster-wide. Returns `false` if it is unknown or not dead.
    pub async fn forget(&self, node: NodeId) -> bool {
        self.ask(|answer| Command::Forget(node, answer)).await.unwrap_or(false)
    }
}

impl Directory for Members {
    fn locate(&self, node: NodeId) -> Option<SocketAddr> {
        let table = self.table();
        let member = table.get(node).filter(|member| !member.is_gone())?;
        member.meta.as_ref().map(|meta| meta.peer)
    }

    fn level(&self) -> u16 {
        self.table.borrow().level.current
    }

    fn peer_count(&self) -> usize {
        let table = self.table();
        table.members.iter().filter(|it| it.state != MemberState::Left).count().saturating_sub(1)
    }

    fn relays(&self, node: NodeId) -> Vec<NodeId> {
        let table = self.table();
        // SWIM keeps a member alive while any other member reaches it.
        let is_alive = |member: &&MemberInfo| member.state == MemberState::Alive;
        if !table.get(node).as_ref().is_some_and(is_alive) {
            return Vec::new();
        }
        let active =
            table.members.iter().filter(is_alive).filter(|it| it.identity.phase == Phase::Active);
        active.map(|it| it.identity.node).filter(|it| ![node, table.me].contains(it)).collect()
    }
}
