//! Membership messages over QUIC: join, push-pull, ping, key ring and renew.
//!
//! A *starter* is a node that is still looking for a cluster.
//!
//! | message | from | to | answer |
//! |---|---|---|---|
//! | `Join` | starter or member | any node at a seed's address | `Joined`, `Starter`, `Refused` |
//! | `PushPull` | member | member | `Same` or `State` |
//! | `Push` | member that knows more than a `State` or `Joined` told it | the responder | `Done` |
//! | `Ping` | member whose UDP probe was not answered | the probed member | `Pong` or `State` |
//! | `Keys` | member | member | `Keys`: the newer of their two key rings |
//! | `Renew` | member that disagrees with another on whether a node is dead | that node | `Done` |
//!
//! postcard encodes fields and variants by position, so existing ones must not change. To change a
//! message, add a new variant at the end of its enum. The tests pin the bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use chickadee_base::types::{
    ClusterFacts, ClusterId, ClusterName, Generation, HostNameTable, HostNames, Identity,
    MemberRecord, NodeId, NodeMeta, NodeName, OptionalPorts, WallMillis, Zone,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::hello::Protocols;
use super::keys::KeyRingRecord;

/// The cluster levels and the optional ports that one generation of a node supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LevelSupport {
    /// The node.
    pub node: NodeId,
    /// The node's generation.
    pub generation: Generation,
    /// The supported levels.
    pub levels: Protocols,
    /// The addresses of the node's optional ports, for which `NodeMeta` has no fields.
    pub ports: OptionalPorts,
}

/// The sender's knowledge of the cluster level.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Levels {
    /// The level; 0 if the sender has never been in a cluster.
    pub level: u16,
    /// The supported levels of the sender and of the members that it knows, ascending by node id.
    pub supports: Vec<LevelSupport>,
}

/// How firmly a node belongs to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Attachment {
    /// A starter without a cluster id, or the only member of a cluster that it has just formed.
    Unattached,
    /// A node that has just formed a cluster, which has other members too.
    Founder,
    /// Any other node.
    Established,
}

/// The cluster that the sender of a [`Join`] belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Affiliation {
    /// The cluster's id; `None` for a new node.
    pub id: Option<ClusterId>,
    /// How firmly the sender belongs to that cluster.
    pub(crate) attachment: Attachment,
    /// The id of another cluster that the sender asks to enter.
    pub choice: Option<ClusterId>,
    /// Whether the receiver's address comes from an operator, rather than from the node file.
    pub(crate) is_to_seed: bool,
}

/// The first forming of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    /// The node that formed it.
    pub founder: NodeName,
    /// The time on that node's clock.
    pub at: WallMillis,
}

/// The latest member that has had a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameHolder {
    /// The member.
    pub node: NodeId,
    /// Whether it is alive or suspect.
    pub is_live: bool,
    /// The latest time at which it is known to have run.
    pub last_seen: WallMillis,
}

/// The past of a cluster. The node file stores it in the same encoding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestry {
    /// The cluster's founding. Only a node file of release 0.5.0 has it.
    pub founding: Option<Founding>,
    /// The names of the members that have not left. Only such a file has them.
    pub holders: BTreeMap<NodeName, NameHolder>,
    /// The clusters that members have abandoned, and when.
    pub abandoned: BTreeMap<ClusterId, WallMillis>,
}

/// The past of the cluster that sends a [`Join`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Heritage {
    /// The cluster's ancestry.
    pub ancestry: Ancestry,
    /// The cluster-wide settings.
    pub facts: ClusterFacts,
    /// The other voters in the sender's node file; empty unless the sender is a starter.
    pub voters: BTreeSet<NodeId>,
}

/// What the sender of a [`Join`] has to lose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stake {
    /// Whether its cluster has ever held a key.
    pub has_held_keys: bool,
    /// Whether that cluster runs, or the sender has a snapshot of it.
    pub has_data: bool,
    /// Whether the sender reaches no other node of its cluster.
    pub is_alone: bool,
    /// Whether the `Join` was caused by one of the receiver, which then sends no further one.
    pub is_answer: bool,
}

/// A node's request to join the cluster of a seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// The level of the sender's cluster. If the sender has no cluster yet, the oldest level that
    /// it supports.
    pub protocol: u16,
    /// The cluster that the sender wants to join.
    pub cluster: ClusterName,
    /// The sender's identity.
    pub identity: Identity,
    /// The sender's incarnation.
    pub incarnation: u16,
    /// The sender's metadata.
    pub meta: NodeMeta,
    /// Whether the sender is a member of a formed cluster, rather than a starter.
    pub formed: bool,
    /// Whether the sender's own address is first in its seed list.
    pub first: bool,
    /// The sender's cluster level, and the levels that it and the members that it knows support.
    pub levels: Levels,
    /// The sender's cluster.
    pub(crate) affiliation: Affiliation,
    /// That cluster's past.
    pub(crate) heritage: Heritage,
    /// The sender's host names, if it has any.
    pub names: HostNames,
    /// The sender's stake.
    pub(crate) stake: Stake,
}

/// Everything that one node knows about the membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipState {
    /// The members, the sender first.
    pub records: Vec<MemberRecord>,
    /// The cluster-wide settings.
    pub facts: ClusterFacts,
    /// The level, and the levels that the members support.
    pub levels: Levels,
    /// The cluster's id, once it has had two members.
    pub id: Option<ClusterId>,
    /// The cluster's ancestry, without the holders of names.
    pub ancestry: Ancestry,
    /// The host names of the metadata in `records`.
    pub names: HostNameTable,
}

/// The reason for refusing a join. A refused join changes nothing at the seed. The error text tells
/// the operator how to remove the cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
#[non_exhaustive]
pub enum JoinRefusal {
    /// The seed belongs to another cluster.
    #[error("the seed belongs to cluster `{theirs}`, not `{yours}`: check cluster.name")]
    OtherCluster {
        /// The seed's cluster.
        theirs: ClusterName,
        /// The joiner's cluster.
        yours: ClusterName,
    },
    /// A live member has this name.
    #[error(
        "the name `{name}` belongs to the member at {holder}: this node at {yours} can take it once \
         that member is dead, or needs a different node.name"
    )]
    NameTaken {
        /// The name.
        name: NodeName,
        /// The peer address of that member.
        holder: SocketAddr,
        /// The joiner's peer address.
        yours: SocketAddr,
    },
    /// A live member has this node id at another address.
    #[error(
        "node id {node} is alive at {holder}: the node at {yours} runs on a copy of its data folder and \
         needs an empty one, or the old node is not yet known to be dead"
    )]
    IdInUse {
        /// The node id.
        node: NodeId,
        /// The gossip address of that member.
        holder: SocketAddr,
        /// The joiner's gossip address.
        yours: SocketAddr,
    },
    /// Two different zone names have the same *tag*, the number that stands for a zone in gossip.
    #[error("zones `{theirs}` and `{yours}` have the same tag: rename one of them")]
    ZoneClash {
        /// The zone that is in use.
        theirs: Zone,
        /// The joiner's zone.
        yours: Zone,
    },
    /// The seed is leaving the cluster.
    #[error("the node that was asked is leaving the cluster")]
    Leaving,
    /// The join would put a node into a cluster whose level is above the newest that the node
    /// supports.
    #[error(
        "the cluster is at level {level}, and node {node} supports levels up to {newest}: upgrade \
         that node"
    )]
    ReleaseTooOld {
        /// The cluster level after the join: the seed's or the joiner's, whichever is higher.
        level: u16,
        /// The node.
        node: NodeId,
        /// Its newest level.
        newest: u16,
    },
    /// The join would put a node into a cluster whose level is below the oldest that the node
    /// supports.
    #[error(
        "the cluster is at level {level}, and node {node} supports levels from {oldest} on: finish \
         the previous upgrade first (`chickadee cluster upgrade`)"
    )]
    ReleaseTooNew {
        /// The cluster level after the join: the seed's or the joiner's, whichever is higher.
        level: u16,
        /// The node.
        node: NodeId,
        /// Its oldest level.
        oldest: u16,
    },
    /// The joiner neither has nor has chosen the id of the seed's cluster. Since level 4.
    #[error("the seed belongs to cluster {id}, and this node does not")]
    OtherClusterId {
        /// The id of the seed's cluster.
        id: ClusterId,
    },
}

impl JoinRefusal {
    /// Returns whether the releases of two nodes cannot work together.
    pub(crate) const fn is_version_mismatch(&self) -> bool {
        matches!(self, Self::ReleaseTooOld { .. } | Self::ReleaseTooNew { .. })
    }
}

/// A membership request from one node to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberRequest {
    /// Asks to join the receiver's cluster. Members also send it to their seeds, to find a
    /// separately formed cluster and merge with it.
    Join(Box<Join>),
    /// Asks for the receiver's state, unless that state has the same fingerprint (hash) as the
    /// sender's.
    PushPull {
        /// The fingerprint of the sender's state.
        fingerprint: u64,
    },
    /// Delivers the sender's state.
    Push(Box<MembershipState>),
    /// Checks that the receiver is alive.
    Ping {
        /// The generation and incarnation of the receiver that the sender suspects, so that the
        /// receiver can refute the suspicion; `None` if there is no suspicion.
        suspected: Option<(Generation, u16)>,
    },
    /// Asks the receiver to choose a new generation, because some members consider its current
    /// generation dead.
    Renew {
        /// The disputed generation.
        above: Generation,
    },
    /// Delivers the sender's key ring. The receiver adopts it if it is newer than its own.
    Keys(Box<KeyRingRecord>),
}

/// The answer to a [`MemberRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberAnswer {
    /// The join was accepted. Carries the responder's state from before the join.
    Joined(Box<MembershipState>),
    /// The responder is also looking for a cluster.
    Starter {
        /// The responder.
        node: NodeId,
        /// Whether the responder's own address is first in its seed list.
        first: bool,
    },
    /// The join was refused.
    Refused(JoinRefusal),
    /// The responder's state has the same fingerprint.
    Same,
    /// The responder's state.
    State(Box<MembershipState>),
    /// The responder is alive.
    Pong {
        /// The responder's generation.
        generation: Generation,
        /// The responder's incarnation.
        incarnation: u16,
    },
    /// The request was handled.
    Done,
    /// The member service is stopping or overloaded; nothing happened.
    Busy,
    /// The responder's key ring, after it has adopted the sender's if that was newer.
    Keys(Box<KeyRingRecord>),
}
