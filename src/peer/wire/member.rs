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
//! message, add a new variant at the end of its enum, or append a [`Trailer`]. The tests pin the
//! bytes.
//!
//! `Join` and the member table end in trailers: one with the level and each member's supported
//! range and optional ports, one with the cluster id, one for yielding, and one with any host
//! names. `Join` has a last one with the sender's [`Stake`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use chickadee_base::types::{
    ClusterFacts, ClusterId, ClusterName, Generation, HostNameTable, HostNames, Identity,
    MemberRecord, NodeId, NodeMeta, NodeName, OptionalPorts, Trailer, WallMillis, Zone,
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

/// The sender's knowledge of the cluster level. Releases that support only level 1 omit it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Levels {
    /// The level; 0 if the sender has never been in a cluster.
    pub level: u16,
    /// The supported levels of the sender and of the members that it knows, ascending by node id.
    pub supports: Vec<LevelSupport>,
}

/// How firmly a node belongs to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Attachment {
    /// A starter without a cluster id, or the only member of a cluster that it has just formed.
    Unattached,
    /// A node that has just formed a cluster, which has other members too.
    Founder,
    /// Any other node.
    Established,
}

/// The cluster that the sender of a [`Join`] belongs to. Releases without level 4 omit it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Affiliation {
    /// The cluster's id; `None` for a new node, and below level 4.
    pub id: Option<ClusterId>,
    /// How firmly the sender belongs to that cluster.
    pub attachment: Attachment,
    /// The id of another cluster that the sender asks to enter.
    pub choice: Option<ClusterId>,
    /// Whether the receiver's address comes from an operator, rather than from the node file.
    pub is_to_seed: bool,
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
    /// The cluster's founding. Only release 0.5.0 sets it.
    pub founding: Option<Founding>,
    /// The names of the members that have not left. Only release 0.5.0 sets them.
    pub holders: BTreeMap<NodeName, NameHolder>,
    /// The clusters that members have abandoned, and when.
    pub abandoned: BTreeMap<ClusterId, WallMillis>,
}

/// The past of the cluster that sends a [`Join`]. Releases without level 5 omit it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heritage {
    /// The cluster's ancestry.
    pub ancestry: Ancestry,
    /// The cluster-wide settings.
    pub facts: ClusterFacts,
    /// The other voters in the sender's node file; empty unless the sender is a starter.
    pub voters: BTreeSet<NodeId>,
}

/// What the sender of a [`Join`] has to lose. Releases without level 6 omit it.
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
    pub levels: Trailer<Levels>,
    /// The sender's cluster. It is present only if `levels` is.
    pub affiliation: Trailer<Affiliation>,
    /// That cluster's past. It is present only if `affiliation` is.
    pub heritage: Trailer<Heritage>,
    /// The sender's host names, if it has any. They are present only if `heritage` is.
    pub names: Trailer<HostNames>,
    /// The sender's stake. It is present only if `names` is.
    #[doc(hidden)]
    pub stake: Trailer<Stake>,
}

/// Everything that one node knows about the membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipState {
    /// The members, the sender first.
    pub records: Vec<MemberRecord>,
    /// The cluster-wide settings.
    pub facts: ClusterFacts,
    /// The level, and the levels that the members support.
    pub levels: Trailer<Levels>,
    /// The cluster's id, from level 4 on.
    pub id: Trailer<ClusterId>,
    /// The cluster's ancestry, without the holders of names. It is present only if `id` is.
    pub ancestry: Trailer<Ancestry>,
    /// The host names of the metadata in `records`. They are present only if `ancestry` is.
    pub names: Trailer<HostNameTable>,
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
    /// The levels are incompatible. Sent instead of `ReleaseTooOld` or `ReleaseTooNew` if the
    /// joiner's or the seed's release supports only level 1, and so lacks those variants.
    #[error("the seed speaks member protocol {theirs}, this node {yours}: upgrade the older one")]
    OtherProtocol {
        /// The lowest cluster level that the joiner would have to support.
        theirs: u16,
        /// The cluster level that the joiner sent in `Join::protocol`.
        yours: u16,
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
    pub const fn is_version_mismatch(&self) -> bool {
        matches!(
            self,
            Self::OtherProtocol { .. } | Self::ReleaseTooOld { .. } | Self::ReleaseTooNew { .. }
        )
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chickadee_base::types::{MemberState, Phase, Weight};

    use super::*;
    use crate::wire::keys::KeyBytes;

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

    fn state() -> MembershipState {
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
        MembershipState {
            records: vec![record],
            facts,
            levels: Trailer(None),
            id: Trailer(None),
            ancestry: Trailer(None),
            names: Trailer(None),
        }
    }

    fn ring() -> KeyRingRecord {
        KeyRingRecord { revision: 300, origin: 9, primary: 1, keys: vec![(1, KeyBytes([7; 32]))] }
    }

    fn join() -> Join {
        Join {
            stake: Trailer(None),
            protocol: 1,
            cluster: "c".parse().unwrap(),
            identity: identity(),
            incarnation: 3,
            meta: meta(),
            formed: true,
            first: false,
            levels: Trailer(None),
            affiliation: Trailer(None),
            heritage: Trailer(None),
            names: Trailer(None),
        }
    }

    #[test]
    fn levels_follow_the_bytes_of_the_first_release() {
        let support = LevelSupport {
            node: NodeId(5),
            generation: Generation(1000),
            levels: Protocols { oldest: 1, newest: 3 },
            ports: OptionalPorts { sentinel: "10.0.0.5:9".parse().ok(), ..OptionalPorts::NONE },
        };
        let levels = Trailer(Some(Levels { level: 2, supports: vec![support] }));
        let join = MemberRequest::Join(Box::new(Join { levels: levels.clone(), ..join() }));
        let push = MemberRequest::Push(Box::new(MembershipState { levels, ..state() }));
        for (request, released) in [(join, JOIN), (push, PUSH)] {
            let bytes = postcard::to_stdvec(&request).unwrap();
            assert_eq!(hex(&bytes), format!("{released}e1020105e80701030001000a0000050900"));
            assert_eq!(postcard::from_bytes::<MemberRequest>(&bytes).unwrap(), request);
        }
    }

    #[test]
    fn cluster_ids_ancestry_host_names_and_stakes_follow_the_levels() {
        let levels = Trailer(Some(Levels { level: 4, supports: Vec::new() }));
        let id = Some(ClusterId(7));
        let attachment = Attachment::Established;
        let choice = Some(ClusterId(9));
        let affiliation = Trailer(Some(Affiliation { id, attachment, choice, is_to_seed: true }));
        let join = Join { levels: levels.clone(), affiliation, ..join() };
        let state = MembershipState { levels, id: Trailer(id), ..state() };
        let names = HostNames { client: "a:9".parse().ok(), cluster: None };
        let table = HostNameTable([(NodeId(5), names.clone())].into());
        let founding = Some(Founding { founder: "f".parse().unwrap(), at: WallMillis(2) });
        let holder = NameHolder { node: NodeId(3), is_live: true, last_seen: WallMillis(4) };
        let holders = [("h".parse().unwrap(), holder)].into();
        let ancestry =
            Ancestry { founding, holders, abandoned: [(ClusterId(5), WallMillis(6))].into() };
        let heritage = Heritage {
            ancestry: ancestry.clone(),
            facts: state.facts.clone(),
            voters: [NodeId(8)].into(),
        };
        let named_join = Box::new(Join {
            heritage: Trailer(Some(heritage)),
            names: Trailer(Some(names)),
            ..join.clone()
        });
        let named_state = Box::new(MembershipState {
            ancestry: Trailer(Some(ancestry)),
            names: Trailer(Some(table)),
            ..state.clone()
        });
        let stake = Trailer(Some(Stake { has_data: true, ..Stake::default() }));
        for (request, golden) in [
            (
                MemberRequest::Join(Box::new(Join { stake, ..Join::clone(&named_join) })),
                format!("{JOIN}e10400e1010702010901e1{ANCESTRY}{FACTS}0108e10101610900e100010000"),
            ),
            (
                MemberRequest::Join(named_join),
                format!("{JOIN}e10400e1010702010901e1{ANCESTRY}{FACTS}0108e10101610900"),
            ),
            (
                MemberRequest::Push(named_state),
                format!("{PUSH}e10400e107e1{ANCESTRY}e101050101610900"),
            ),
            (MemberRequest::Join(Box::new(join)), format!("{JOIN}e10400e1010702010901")),
            (MemberRequest::Push(Box::new(state)), format!("{PUSH}e10400e107")),
        ] {
            let bytes = postcard::to_stdvec(&request).unwrap();
            assert_eq!(hex(&bytes), golden);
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
        let refusal = JoinRefusal::OtherProtocol { theirs: 2, yours: 1 };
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

    const ANCESTRY: &str = "01016602010168030104010506";
    const FACTS: &str = "01630280021e00901c000109";
    const JOIN: &str = "0001016305000a000005e839e807020201070305e80701026e3501017a05302e312e30\
        000a000005e939000a000005eb31000a000005fb7f01000a000005b84901000a000005fc7f0100";
    const PUSH: &str = "020105000a000005e839e807020201070301000105e80701026e3501017a05302e312e30\
        000a000005e939000a000005eb31000a000005fb7f01000a000005b84901000a000005fc7f01630280021e\
        00901c000109";
    const KEYS: &str = "05ac020901010107070707070707070707070707070707\
        07070707070707070707070707070707";
}
