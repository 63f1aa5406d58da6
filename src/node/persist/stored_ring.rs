//! The part of the node file from which a stopped cluster resumes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;

use chickadee_base::types::{
    Generation, Identity, MemberRecord, MemberState, NodeId, NodeMeta, Phase, SlotSet, Trailer,
};
use chickadee_peer::wire::member::Ancestry;
use chickadee_peer::wire::split::Resumption;
use serde::{Deserialize, Serialize};

/// The third trailer of the node file. Releases without level 6 omit it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredRing {
    /// The placeholders of the other members. One that is joining may have got its place since.
    pub members: Vec<MemberRecord>,
    /// Whether one of them may have a snapshot: it has stopped in order, or a peer has said so.
    pub has_paused_member: bool,
    /// Whether the cluster has ever held a key.
    pub has_held_keys: bool,
    /// The members that had ceased to serve when this node last stopped in order.
    pub stopped_earlier: Option<BTreeSet<NodeId>>,
    /// The members without whose copies slots have started.
    pub late_members: BTreeMap<NodeId, Resumption>,
    /// The clocks of the last period in which this node may have missed a majority's writes.
    /// Releases without level 7 omit this and the following fields.
    pub absence: Trailer<Option<Range<u64>>>,
    /// The clock at which a restarted process began to serve, unless it has stopped in order.
    pub activated_at: Trailer<u64>,
    /// The clock at which a restart of the cluster has last lost data.
    pub last_loss: Trailer<u64>,
    /// The members that the node has excluded, with the clocks at which it did.
    pub left_out: Trailer<BTreeMap<NodeId, u64>>,
    pub snapshot: Trailer<SnapshotHistory>,
    /// When the process that wrote this started, if it has handed all its roles over.
    pub handed_over_since: Trailer<u64>,
}

/// What the node knows about the cluster at and after its last stop.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHistory {
    /// The members that have served after the snapshot.
    pub outlived_by: BTreeSet<NodeId>,
    /// The clock at which the cluster has last restarted with the snapshot, or 0.
    pub resumed_at: u64,
    /// The node's highest timestamp at the stop.
    pub newest_stamp: u64,
    /// The clock from which the node lacked a majority until the stop.
    pub isolated_since: Option<u64>,
    /// The slots of which the node was the last primary.
    pub last_primary: Option<SlotSet>,
    /// The clock of the last write, if the run has only served the data of an earlier snapshot.
    pub unchanged_since: Option<u64>,
    pub older: Option<StoredOlderSlots>,
}

/// The slots that a snapshot has taken over from an earlier one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredOlderSlots {
    /// The clock of the snapshot that has them, which identifies it.
    pub snapshot_clock: u64,
    /// The clock of the earlier snapshot.
    pub clock: u64,
    pub slots: SlotSet,
}

/// Returns the record that stands for a member until it appears.
pub(crate) fn placeholder(
    identity: &Identity,
    meta: Option<NodeMeta>,
    is_placed: bool,
) -> MemberRecord {
    let generation = Generation(0);
    MemberRecord {
        identity: Identity { generation, revision: 0, phase: Phase::Active, ..*identity },
        incarnation: 0,
        state: MemberState::Dead,
        removed: !is_placed,
        meta: meta.map(|meta| NodeMeta { generation, revision: 0, ..meta }),
    }
}

/// Returns the placeholder of a member of which an older node file has only the address, and
/// perhaps the name. It gets this node's weight until it appears.
pub(crate) fn guessed_placeholder(
    node: NodeId,
    peer: SocketAddr,
    ancestry: &Ancestry,
    own: &Identity,
    own_meta: &NodeMeta,
) -> MemberRecord {
    let name = ancestry.holders.iter().find(|(_, holder)| holder.node == node);
    let on_its_host = |own: SocketAddr| SocketAddr::new(peer.ip(), own.port());
    let meta = name.map(|(name, _)| NodeMeta {
        node,
        name: name.clone(),
        zone: None,
        version: String::new(),
        peer,
        client: on_its_host(own_meta.client),
        cluster: on_its_host(own_meta.cluster),
        admin: None,
        cluster_tls: None,
        ..*own_meta
    });
    placeholder(&Identity { node, gossip: peer, zone: 0, ..*own }, meta, true)
}
