//! What nodes say to each other about membership over QUIC: join, push-pull, ping, renew.
//!
//! | message | from | to | answer |
//! |---|---|---|---|
//! | `Join` | starter or member | any node at a seed's address | `Joined`, `Starter`, `Refused` |
//! | `PushPull` | member | member | `Same` or `State` |
//! | `Push` | member, when the other's state lacked something | the same member | `Done` |
//! | `Ping` | member whose UDP probe was not answered | the probed member | `Pong` |
//! | `Keys` | member | member | `Keys`: the later of both rings |
//! | `Renew` | member that disagrees with others on who is dead | the member in question | `Done` |
//!
//! postcard is positional: a message that changes is a new variant at the end, or grows by a
//! [`Trailer`]; the tests pin the bytes.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::types::{
    ClusterFacts, ClusterName, Generation, Identity, MemberRecord, NodeId, NodeMeta, NodeName,
    Trailer, Zone,
};

use super::hello::Protocols;
use super::keys::KeyRingRecord;

/// The cluster levels that one start of a node supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Support {
    /// The node.
    pub node: NodeId,
    /// The number of its start.
    pub generation: Generation,
    /// The levels.
    pub levels: Protocols,
}

/// The sender's knowledge of the cluster level. Releases that support only level 1 omit it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Levels {
    /// The level; 0 if the sender has never been in a cluster.
    pub level: u16,
    /// The ranges of the sender and of its members, ascending by node id.
    pub supports: Vec<Support>,
}

/// A node introduces itself to a seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// The level of the sender's cluster; without one, the oldest level that the sender supports.
    pub protocol: u16,
    /// The cluster that it wants to be in.
    pub cluster: ClusterName,
    /// Its identity.
    pub identity: Identity,
    /// Its incarnation.
    pub incarnation: u16,
    /// The rest about it.
    pub meta: NodeMeta,
    /// Whether it is a member of a formed cluster; otherwise it looks for one.
    pub formed: bool,
    /// Whether its own address stands first in its list of seeds.
    pub first: bool,
    /// Its level, and the levels that it and its members support.
    pub levels: Trailer<Levels>,
}

/// All that a node knows of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    /// The members, the sender first.
    pub records: Vec<MemberRecord>,
    /// What the cluster agrees on.
    pub facts: ClusterFacts,
    /// The level, and the levels that the members support.
    pub levels: Trailer<Levels>,
}

/// Why a join was refused. Nothing changed at the one who refused; the text tells the operator
/// what to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The seed belongs to another cluster.
    #[error("the seed belongs to cluster `{theirs}`, not `{yours}`: check cluster.name")]
    OtherCluster {
        /// The cluster of the one who refuses.
        theirs: ClusterName,
        /// The cluster that was asked for.
        yours: ClusterName,
    },
    /// The levels do not fit, and one of the two nodes supports only level 1.
    #[error("the seed speaks member protocol {theirs}, this node {yours}: upgrade the older one")]
    OtherProtocol {
        /// The version of the one who refuses.
        theirs: u16,
        /// The version of the refused.
        yours: u16,
    },
    /// An alive member has this name.
    #[error(
        "the name `{name}` belongs to the member at {holder}: this node at {yours} gets it once that \
         one is dead, or needs another node.name"
    )]
    NameTaken {
        /// The name.
        name: NodeName,
        /// Peer address of that member.
        holder: SocketAddr,
        /// Peer address of the refused.
        yours: SocketAddr,
    },
    /// An alive member has this node id at another address.
    #[error(
        "node id {node} is alive at {holder}: the node at {yours} runs on a copy of its data folder and \
         needs an empty one, or that one is not yet known to be dead"
    )]
    IdInUse {
        /// The node id.
        node: NodeId,
        /// Gossip address of the living node.
        holder: SocketAddr,
        /// Gossip address of the refused.
        yours: SocketAddr,
    },
    /// Two zone names have the same tag.
    #[error("zones `{theirs}` and `{yours}` have the same tag: rename one of them")]
    ZoneClash {
        /// The zone that is in use.
        theirs: Zone,
        /// The zone of the refused.
        yours: Zone,
    },
    /// The node that was asked is leaving.
    #[error("the node that was asked is leaving the cluster")]
    Leaving,
    /// The join would put a node into a cluster above its newest level.
    #[error(
        "the cluster is at level {level}, and node {node} supports levels up to {newest}: upgrade \
         that node"
    )]
    ReleaseTooOld {
        /// The higher of the levels of both sides.
        level: u16,
        /// The node.
        node: NodeId,
        /// Its newest level.
        newest: u16,
    },
    /// The join would put a node into a cluster below its oldest level.
    #[error(
        "the cluster is at level {level}, and node {node} supports levels from {oldest} on: finish \
         the previous upgrade first (`chickadee cluster upgrade`)"
    )]
    ReleaseTooNew {
        /// The higher of the levels of both sides.
        level: u16,
        /// The node.
        node: NodeId,
        /// Its oldest level.
        oldest: u16,
    },
}

impl Refusal {
    /// Returns whether the releases of two nodes cannot work together.
    pub const fn is_version_mismatch(&self) -> bool {
        matches!(
            self,
            Self::OtherProtocol { .. } | Self::ReleaseTooOld { .. } | Self::ReleaseTooNew { .. }
        )
    }
}

/// A request of one node to another about membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberRequest {
    /// May I join, or: are you with us?
    Join(Box<Join>),
    /// Is your state the one with this fingerprint? Otherwise send it.
    PushPull {
        /// Fingerprint of the sender's state.
        fingerprint: u64,
    },
    /// My state.
    Push(Box<ClusterState>),
    /// Are you alive?
    Ping {
        /// The generation and incarnation under which the sender suspects the receiver.
        suspected: Option<(Generation, u16)>,
    },
    /// Choose a generation above this one, which some members hold for dead.
    Renew {
        /// The disputed generation.
        above: Generation,
    },
    /// My key ring. Take it over if it is later than yours.
    Keys(Box<KeyRingRecord>),
}

/// The answer to a [`MemberRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberAnswer {
    /// You are in; this is the cluster as it was before you came.
    Joined(Box<ClusterState>),
    /// I look for a cluster myself.
    Starter {
        /// Who says so.
        node: NodeId,
        /// Whether its own address stands first in its list of seeds.
        first: bool,
    },
    /// You are not let in.
    Refused(Refusal),
    /// My state has the same fingerprint.
    Same,
    /// My state.
    State(Box<ClusterState>),
    /// I am alive.
    Pong {
        /// The generation that answers.
        generation: Generation,
        /// Its incarnation.
        incarnation: u16,
    },
    /// Done.
    Done,
    /// The member service is stopping or overloaded; nothing happened.
    Busy,
    /// My key ring, after I saw yours.
    Keys(Box<KeyRingRecord>),
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::peer::wire::keys::KeyBytes;
    use crate::types::{MemberState, Phase, Weight};

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
    }

    fn identity() -> Identity {
        Identity {
            node: NodeId(5),
            gossip: "10.0.0.5:7400".parse().unwrap(),
            generation: Generation(1000),
            revision: 2,
            phase: Phase::Active,
            weight: Weight::DEFAULT,
            zone: 7,
        }
    }

    fn meta() -> NodeMeta {
        NodeMeta {
            node: NodeId(5),
            generation: Generation(1000),
            revision: 1,
            name: "n5".parse().unwrap(),
            zone: Some("z".parse().unwrap()),
            version: "0.1.0".to_owned(),
            peer: "10.0.0.5:7401".parse().unwrap(),
            client: "10.0.0.5:6379".parse().unwrap(),
            cluster: "10.0.0.5:16379".parse().unwrap(),
            admin: Some("10.0.0.5:9400".parse().unwrap()),
            cluster_tls: Some("10.0.0.5:16380".parse().unwrap()),
        }
    }

    fn state() -> ClusterState {
        let record = MemberRecord {
            identity: identity(),
            incarnation: 3,
            state: MemberState::Suspect,
            removed: false,
            meta: Some(meta()),
        };
        let facts = ClusterFacts {
            name: "c".parse().unwrap(),
            replicas: 2,
            virtual_nodes: 256,
            ring_grace: Duration::from_secs(30),
            tombstone_grace: Duration::from_hours(1),
            revision: 1,
            origin: 9,
        };
        ClusterState { records: vec![record], facts, levels: Trailer(None) }
    }

    fn ring() -> KeyRingRecord {
        KeyRingRecord { revision: 300, origin: 9, primary: 1, keys: vec![(1, KeyBytes([7; 32]))] }
    }

    fn join() -> Join {
        Join {
            protocol: 1,
            cluster: "c".parse().unwrap(),
            identity: identity(),
            incarnation: 3,
            meta: meta(),
            formed: true,
            first: false,
            levels: Trailer(None),
        }
    }

    #[test]
    fn levels_follow_the_bytes_of_the_first_release() {
        let support = Support {
            node: NodeId(5),
            generation: Generation(1000),
            levels: Protocols { oldest: 1, newest: 3 },
        };
        let levels = Trailer(Some(Levels { level: 2, supports: vec![support] }));
        let join = MemberRequest::Join(Box::new(Join { levels: levels.clone(), ..join() }));
        let push = MemberRequest::Push(Box::new(ClusterState { levels, ..state() }));
        for (request, released) in [(join, JOIN), (push, PUSH)] {
            let bytes = postcard::to_stdvec(&request).unwrap();
            assert_eq!(hex(&bytes), format!("{released}e1020105e8070103"));
            assert_eq!(postcard::from_bytes::<MemberRequest>(&bytes).unwrap(), request);
        }
    }

    #[test]
    fn the_bytes_of_requests_are_pinned() {
        let requests = [
            (MemberRequest::Join(Box::new(join())), JOIN),
            (MemberRequest::PushPull { fingerprint: 300 }, "01ac02"),
            (MemberRequest::Push(Box::new(state())), PUSH),
            (MemberRequest::Ping { suspected: Some((Generation(1), 2)) }, "03010102"),
            (MemberRequest::Renew { above: Generation(128) }, "048001"),
            (MemberRequest::Keys(Box::new(ring())), KEYS),
        ];
        for (request, golden) in requests {
            let bytes = postcard::to_stdvec(&request).unwrap();
            assert_eq!(hex(&bytes), golden, "{request:?}");
            assert_eq!(postcard::from_bytes::<MemberRequest>(&bytes).unwrap(), request);
        }
    }

    #[test]
    fn the_bytes_of_answers_are_pinned() {
        let refusal = Refusal::OtherProtocol { theirs: 2, yours: 1 };
        let answers = [
            (MemberAnswer::Joined(Box::new(state())), format!("00{}", &PUSH[2..])),
            (MemberAnswer::Starter { node: NodeId(5), first: true }, "010501".to_owned()),
            (MemberAnswer::Refused(refusal), "02010201".to_owned()),
            (MemberAnswer::Same, "03".to_owned()),
            (MemberAnswer::State(Box::new(state())), format!("04{}", &PUSH[2..])),
            (MemberAnswer::Pong { generation: Generation(1), incarnation: 2 }, "050102".to_owned()),
            (MemberAnswer::Done, "06".to_owned()),
            (MemberAnswer::Busy, "07".to_owned()),
            (MemberAnswer::Keys(Box::new(ring())), format!("08{}", &KEYS[2..])),
        ];
        for (answer, golden) in answers {
            let bytes = postcard::to_stdvec(&answer).unwrap();
            assert_eq!(hex(&bytes), golden, "{answer:?}");
            assert_eq!(postcard::from_bytes::<MemberAnswer>(&bytes).unwrap(), answer);
        }
    }

    const JOIN: &str = "0001016305000a000005e839e807020201070305e80701026e3501017a05302e312e30\
        000a000005e939000a000005eb31000a000005fb7f01000a000005b84901000a000005fc7f0100";
    const PUSH: &str = "020105000a000005e839e807020201070301000105e80701026e3501017a05302e312e30\
        000a000005e939000a000005eb31000a000005fb7f01000a000005b84901000a000005fc7f01630280021e\
        00901c000109";
    const KEYS: &str = "05ac020901010107070707070707070707070707070707\
        07070707070707070707070707070707";
}
