//! The checks that decide whether a node may join.
//!
//! A member refuses another cluster name, an unsupported level, and the name or id of a running
//! member. The refused node reports why, and waits as `forming` describes.

use chickadee_base::types::{
    ClusterFacts, Identity, MemberRecord, MemberState, NodeId, NodeMeta, Phase,
};

use crate::membership::service::level::LevelState;
use crate::membership::service::push_pull::MetadataTable;
use crate::membership::swim::{Member, Membership};
use crate::wire::member::{Join, JoinRefusal, Levels};

/// Checks that the joiner and this node name the same cluster, at a level that all nodes support. A
/// *starter*, a node that is still looking for a cluster, can apply this check too when it receives
/// a `Join`.
pub(super) fn same_cluster(
    join: &Join,
    facts: &ClusterFacts,
    ours: &Levels,
) -> Result<(), JoinRefusal> {
    if join.cluster != facts.name {
        return Err(JoinRefusal::OtherCluster {
            theirs: facts.name.clone(),
            yours: join.cluster.clone(),
        });
    }
    LevelState::check_join(ours, &join.levels.clone())
}

/// Returns the phase in which a starter enters the cluster that has these `records`.
pub(super) fn first_phase(starter: NodeId, records: &[MemberRecord]) -> Phase {
    let before = records.iter().find(|record| record.identity.node == starter);
    let stays_on_ring = before.is_some_and(|record| {
        record.identity.phase.on_ring() && record.state != MemberState::Left && !record.removed
    });
    if stays_on_ring { Phase::Returning } else { Phase::Joining }
}

/// Checks a join against the current members. Returns the dead member with the same name that the
/// joiner replaces, if any.
pub(super) fn admit(
    join: &Join,
    core: &Membership,
    own: &NodeMeta,
    metas: &MetadataTable,
) -> Result<Option<NodeId>, JoinRefusal> {
    let joiner = &join.identity;
    // A paused member has announced that it stops. A node with its id and a later generation is
    // that member after a restart, even at another address.
    let restarted =
        |member: &Identity| member.phase == Phase::Paused && member.generation < joiner.generation;
    // The node file of an older release has no node name, so a copy cannot recognise itself.
    let is_copy = !join.affiliation.is_to_seed
        && metas
            .get(joiner.node)
            .is_some_and(|it| it.name != join.meta.name && it.peer != join.meta.peer);
    let same_id = core
        .member(joiner.node)
        .filter(|member| is_copy || (!member.is_gone() && !restarted(&member.identity)));
    let holder = same_id.map(|member| member.identity.gossip);
    if let Some(holder) = holder.filter(|holder| *holder != joiner.gossip) {
        return Err(JoinRefusal::IdInUse { node: joiner.node, holder, yours: joiner.gossip });
    }
    let mut replaced = None;
    let others = core.members().filter_map(|member| {
        let meta: &NodeMeta = metas.get(member.identity.node)?;
        (meta.node != joiner.node).then_some((Some(member), meta))
    });
    for (member, meta) in others.chain(std::iter::once((None, own))) {
        let gone = member.is_some_and(Member::is_gone);
        if meta.name == join.meta.name && meta.node != joiner.node {
            if !gone {
                return Err(JoinRefusal::NameTaken {
                    name: meta.name.clone(),
                    holder: meta.peer,
                    yours: join.meta.peer,
                });
            }
            if member.is_some_and(|member| member.state == MemberState::Dead) {
                replaced = Some(meta.node);
            }
        }
        if let (Some(theirs), Some(yours)) = (&meta.zone, &join.meta.zone)
            && !gone
            && theirs != yours
            && theirs.tag() == yours.tag()
        {
            return Err(JoinRefusal::ZoneClash { theirs: theirs.clone(), yours: yours.clone() });
        }
    }
    Ok(replaced)
}
