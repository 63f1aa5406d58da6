//! The data that nodes exchange about members: identities, states, metadata and cluster facts.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::text::deserialize_heard;
use super::{ClusterName, Generation, NodeId, NodeName, Weight, Zone};

/// The lifecycle phase of a node, which the node itself announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// A member that is still syncing its slots; not on the ring yet.
    Joining,
    /// Restarted with the same node id, without having been removed from the ring. It keeps its
    /// ring position, and is not yet primary of any slot.
    Returning,
    /// On the ring.
    Active,
    /// Stopping for a restart. It keeps its ring position, but hands over its primary roles and
    /// takes no new ones.
    Paused,
    /// Leaving permanently. It is off the ring, but stays primary of its slots until it has handed
    /// them over.
    Leaving,
}

impl Phase {
    /// Returns whether members in this phase are placed on the ring.
    pub const fn on_ring(self) -> bool {
        matches!(self, Self::Returning | Self::Active | Self::Paused)
    }

    /// Returns the phase's name in status output and logs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Returning => "returning",
            Self::Active => "active",
            Self::Paused => "paused",
            Self::Leaving => "leaving",
        }
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The state of a member according to the membership protocol (SWIM).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// Answers probes.
    Alive,
    /// Missed a probe, and has not refuted the suspicion yet.
    Suspect,
    /// Did not refute the suspicion in time.
    Dead,
    /// Has left permanently: it announced that itself, or an operator ran `chickadee forget` for it
    /// after it died.
    Left,
}

impl MemberState {
    /// Every state, in the order in which they are shown.
    pub const ALL: [Self; 4] = [Self::Alive, Self::Suspect, Self::Dead, Self::Left];

    /// Returns the state's name in status output, logs and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
            Self::Left => "left",
        }
    }
}

impl fmt::Display for MemberState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The gossiped identity of a node: the inputs of placement, and its gossip address.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Identity {
    /// The node's id.
    pub node: NodeId,
    /// The address of its gossip socket.
    pub gossip: SocketAddr,
    /// Its current generation.
    pub generation: Generation,
    /// A counter that grows with every change of phase, weight or zone within one generation.
    pub revision: u16,
    /// Its lifecycle phase.
    pub phase: Phase,
    /// Its share of the slots.
    pub weight: Weight,
    /// A hash of its zone's name (`Zone::tag`); 0 if it has no zone.
    pub zone: u32,
}

impl Identity {
    /// Returns whether this is a *placeholder*: it comes from a node file, and stands for a member
    /// that has not appeared since its cluster's restart. Any identity of a process replaces it.
    pub const fn is_placeholder(&self) -> bool {
        self.generation.0 == 0
    }
}

impl foca::Identity for Identity {
    type Addr = NodeId;

    /// Returns `None`, so that foca never renews the identity. Chickadee's own SWIM code moves to a
    /// new generation instead, at a bounded rate and never while the node is leaving.
    fn renew(&self) -> Option<Self> {
        None
    }

    fn addr(&self) -> NodeId {
        self.node
    }

    /// The higher generation wins, then the higher revision. The remaining fields are compared so
    /// that all members pick the same winner if one node id was started twice.
    fn win_addr_conflict(&self, other: &Self) -> bool {
        let rank =
            |id: &Self| (id.generation, id.revision, id.phase, id.weight, id.zone, id.gossip);
        rank(self) > rank(other)
    }
}

/// The metadata of a node that is not part of its `Identity`. Of two records for one node, the one
/// with the higher (generation, revision) wins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeMeta {
    /// The node's id.
    pub node: NodeId,
    /// The generation that wrote it.
    pub generation: Generation,
    /// A counter that grows with every change within one generation.
    pub revision: u16,
    /// The human-readable name.
    pub name: NodeName,
    /// The zone's name.
    pub zone: Option<Zone>,
    /// The version of the program.
    #[serde(deserialize_with = "deserialize_heard")]
    pub version: String,
    /// The QUIC address for peers.
    pub peer: SocketAddr,
    /// The address for ordinary Redis clients, as opposed to Redis Cluster clients.
    pub client: SocketAddr,
    /// The address for cluster clients.
    pub cluster: SocketAddr,
    /// The admin HTTP address; `None` if admin HTTP is not served over TCP.
    pub admin: Option<SocketAddr>,
    /// The TLS address for cluster clients, if there is one.
    pub cluster_tls: Option<SocketAddr>,
}

/// The addresses of a node that [`NodeMeta`] lacks, because the encoding of that type cannot
/// change. Each is `None` if the node does not listen there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OptionalPorts {
    /// The TLS address for ordinary Redis clients.
    pub client_tls: Option<SocketAddr>,
    /// The address for Sentinel clients.
    pub sentinel: Option<SocketAddr>,
    /// The TLS address for Sentinel clients.
    pub sentinel_tls: Option<SocketAddr>,
}

impl OptionalPorts {
    /// No address.
    pub const NONE: Self = Self { client_tls: None, sentinel: None, sentinel_tls: None };
}

/// The cluster-wide settings: one versioned record, last writer wins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterFacts {
    /// The cluster's name.
    pub name: ClusterName,
    /// Copies of each slot, the primary's included; 1 to 8.
    pub replicas: u8,
    /// Virtual nodes per unit of weight.
    pub virtual_nodes: u16,
    /// How long a dead member keeps its ring position.
    pub ring_grace: Duration,
    /// The maximum time for which a tombstone is kept while a replica is absent.
    pub tombstone_grace: Duration,
    /// The revision of this record. The higher one wins.
    pub revision: u64,
    /// The tag of the node that made this revision. It breaks ties between equal revisions.
    pub origin: u32,
}

impl ClusterFacts {
    /// Returns whether these facts replace `other`.
    pub fn supersedes(&self, other: &Self) -> bool {
        (self.revision, self.origin) > (other.revision, other.origin)
    }
}

/// A member, as nodes describe it to each other in messages such as a push-pull.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRecord {
    /// Its gossiped identity.
    pub identity: Identity,
    /// SWIM's counter that only the member itself raises.
    pub incarnation: u16,
    /// The member's state as the sender sees it.
    pub state: MemberState,
    /// Whether the member was removed from the ring in the generation of `identity`.
    pub removed: bool,
    /// The metadata; `None` if the sender knows only the gossiped identity.
    pub meta: Option<NodeMeta>,
}
