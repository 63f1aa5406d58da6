//! The membership state that two members exchange in a push-pull, and the node metadata in it.
//!
//! A push-pull begins with a *fingerprint*, a hash of the state. The state is pulled only if the
//! fingerprints differ, and pushed back only if the pulled state lacked something that this node
//! knows. The fingerprint excludes suspicions and incarnations, because they change often and
//! spread by gossip.

use std::collections::BTreeMap;
use std::sync::Arc;

use chickadee_base::types::{
    ClusterFacts, ClusterId, HostNameTable, HostNames, MemberRecord, MemberState, NodeId, NodeMeta,
};
use xxhash_rust::xxh3::Xxh3Default;

use crate::limits::MEMBERS_MAX;
use crate::membership::swim::Membership;
use crate::wire::member::{Ancestry, Levels, MembershipState};

/// The metadata of nodes, last writer wins.
#[derive(Debug, Default)]
pub(super) struct MetadataTable {
    by_node: BTreeMap<NodeId, Arc<NodeMeta>>,
    /// The host names that belong to the entries of `by_node`.
    names: HostNameTable,
}

impl MetadataTable {
    /// Stores a node's metadata if it is newer than the stored one, or if the node is new and the
    /// table has room. Returns whether the table changed.
    pub(super) fn merge(&mut self, meta: NodeMeta, names: &HostNames) -> bool {
        let order = |meta: &NodeMeta| (meta.generation, meta.revision);
        let has_names = *names != HostNames::NONE;
        let newer = self
            .by_node
            .get(&meta.node)
            .map_or(self.by_node.len() < MEMBERS_MAX, |known| order(&meta) > order(known));
        if newer {
            self.names.0.remove(&meta.node);
            self.names.0.extend(has_names.then(|| (meta.node, names.clone())));
            self.by_node.insert(meta.node, Arc::new(meta));
        }
        newer
    }

    /// Returns the host names of all nodes.
    pub(super) const fn names(&self) -> &HostNameTable {
        &self.names
    }

    /// Returns the metadata of a node.
    pub(super) fn get(&self, node: NodeId) -> Option<&Arc<NodeMeta>> {
        self.by_node.get(&node)
    }

    /// Removes the nodes that are no longer members.
    pub(super) fn keep_only(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.by_node.retain(|node, _| is_member(*node));
        self.names.0.retain(|node, _| is_member(*node));
    }
}

/// Builds the state to send to a peer.
pub(super) fn state_of(
    core: &Membership,
    metas: &MetadataTable,
    facts: &ClusterFacts,
    levels: Levels,
    id: Option<ClusterId>,
    ancestry: &Ancestry,
) -> MembershipState {
    let mut records = core.records();
    for record in &mut records {
        record.meta = metas.get(record.identity.node).map(|meta| NodeMeta::clone(meta));
    }
    MembershipState {
        records,
        facts: facts.clone(),
        levels,
        id,
        ancestry: ancestry.clone(),
        names: metas.names.clone(),
    }
}

/// Returns a hash that is equal for equal states.
pub(super) fn fingerprint(state: &MembershipState) -> u64 {
    let mut records: Vec<&MemberRecord> = state.records.iter().collect();
    records.sort_unstable_by_key(|record| record.identity.node);
    let mut hash = Xxh3Default::new();
    for record in records {
        let identity = &record.identity;
        hash.update(&identity.node.0.to_le_bytes());
        hash.update(&identity.generation.0.to_le_bytes());
        hash.update(&identity.revision.to_le_bytes());
        let life: u8 = match record.state {
            MemberState::Alive | MemberState::Suspect => 0,
            MemberState::Dead => 1,
            MemberState::Left => 2,
        };
        hash.update(&[life, u8::from(record.removed)]);
        let (generation, revision) =
            record.meta.as_ref().map_or((0, 0), |meta| (meta.generation.0, meta.revision));
        hash.update(&generation.to_le_bytes());
        hash.update(&revision.to_le_bytes());
        if state.names.0.contains_key(&identity.node) {
            hash.update(b"named");
        }
    }
    hash.update(&state.facts.revision.to_le_bytes());
    hash.update(&state.facts.origin.to_le_bytes());
    let levels = &state.levels;
    hash.update(&levels.level.to_le_bytes());
    for support in &levels.supports {
        hash.update(&support.node.0.to_le_bytes());
        hash.update(&support.generation.0.to_le_bytes());
    }
    if let Some(id) = state.id {
        hash.update(&id.0.to_le_bytes());
    }
    for id in state.ancestry.abandoned.keys() {
        hash.update(&id.0.to_le_bytes());
    }
    hash.digest()
}
