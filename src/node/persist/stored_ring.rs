//! The part of the node file from which a stopped cluster resumes.

use std::net::SocketAddr;

use chickadee_base::types::{
    Generation, Identity, MemberRecord, MemberState, NodeId, NodeMeta, Phase,
};
use chickadee_peer::wire::member::Ancestry;
use serde::{Deserialize, Serialize};

/// The third trailer of the node file. Releases without level 6 omit it, and those without a roster
/// have further contents after `has_held_keys`, which are skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredRing {
    /// The placeholders of the other members.
    pub members: Vec<MemberRecord>,
    /// A place in the layout that has no meaning.
    pub reserved: bool,
    /// Whether the cluster has ever held a key.
    pub has_held_keys: bool,
    /// Two empty fields that the layout requires. Without them, an earlier release would call the
    /// file damaged and advise removing it, instead of naming its level.
    #[serde(skip_deserializing)]
    pub padding: [u8; 2],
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
