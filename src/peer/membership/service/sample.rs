//! A member table for the tests of the layers above.

use std::time::Duration;

use chickadee_base::types::{
    ClusterFacts, Generation, Identity, LevelReport, MemberState, NodeId, Phase, WallMillis, Weight,
};

use super::{MemberInfo, MemberTable};
use crate::wire::hello::Protocols;

/// Returns the member table of `me` in a cluster with two copies of each slot, at the newest level.
/// `members` are the ids and phases.
pub fn table_of(me: NodeId, members: &[(u128, Phase)]) -> MemberTable {
    let member = |(node, phase): &(u128, Phase)| MemberInfo {
        identity: Identity {
            node: NodeId(*node),
            gossip: ([127, 0, 0, 1], 7400).into(),
            generation: Generation(1),
            revision: 0,
            phase: *phase,
            weight: Weight::DEFAULT,
            zone: 0,
        },
        state: MemberState::Alive,
        since: WallMillis(0),
        removed: false,
        meta: None,
        newest_level: None,
        ports: chickadee_base::types::OptionalPorts::NONE,
    };
    let facts = ClusterFacts {
        name: "test".parse().expect("the name is valid"),
        replicas: 2,
        virtual_nodes: 64,
        ring_grace: Duration::from_secs(30),
        tombstone_grace: Duration::from_hours(1),
        revision: 1,
        origin: 0,
    };
    let members = members.iter().map(member).collect();
    let refutations = 0;
    let formed = true;
    let waiting_for = String::new();
    let newest = Protocols::OWN.newest;
    let level = LevelReport { current: newest, supported: newest, ..LevelReport::default() };
    MemberTable { me, members, facts, level, refutations, formed, waiting_for }
}
