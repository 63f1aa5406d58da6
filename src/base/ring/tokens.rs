//! Virtual nodes: the points of each member on the ring.
//!
//! Only this file uses the `hashring` crate. A virtual node is hashed by passing a fixed array of
//! little-endian bytes to the hasher in one call, because derived `Hash` implementations may vary
//! with the compiler and the machine, which would move the points. The crate's ring is built once,
//! in node id order so that ties resolve identically everywhere. That ring is then copied into a
//! plain list, because the crate's replica search copies the whole ring and can return several
//! points of the same member.

use std::hash::{BuildHasher, Hash, Hasher};

use hashring::{DefaultHashBuilder, HashRing};

use super::placement::RingMember;
use crate::limits::RING_TOKENS_MAX;

/// A point on the ring, and the index of its member.
pub(super) type Token = (u64, u16);

/// One of the points of a member.
#[derive(Clone, Debug)]
struct VirtualNode {
    /// Node id and number of the point, little-endian.
    bytes: [u8; 20],
    member: u16,
}

impl VirtualNode {
    fn new(member: u16, node: u128, number: u32) -> Self {
        let mut bytes = [0; 20];
        bytes[..16].copy_from_slice(&node.to_le_bytes());
        bytes[16..].copy_from_slice(&number.to_le_bytes());
        Self { bytes, member }
    }
}

impl Hash for VirtualNode {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(&self.bytes);
    }
}

/// Returns the tokens of all members in ring order. `members` must be sorted by node id.
pub(super) fn tokens(members: &[RingMember], virtual_nodes: u16) -> Vec<Token> {
    let per_weight = points_per_weight(members, virtual_nodes);
    let mut points = Vec::new();
    for (index, member) in (0u16..).zip(members) {
        let count = per_weight * u32::from(member.weight.get());
        points.extend((0..count).map(|number| VirtualNode::new(index, member.node.0, number)));
    }
    let mut ring: HashRing<VirtualNode> = HashRing::new();
    ring.batch_add(points);
    ring.into_iter().map(|point| (DefaultHashBuilder.hash_one(&point), point.member)).collect()
}

/// Returns the number of points per unit of weight: `virtual_nodes`, or less if the ring would have
/// more than [`RING_TOKENS_MAX`] points. The result depends only on inputs that all nodes share, so
/// all nodes compute the same number.
fn points_per_weight(members: &[RingMember], virtual_nodes: u16) -> u32 {
    let weights: u32 = members.iter().map(|member| u32::from(member.weight.get())).sum();
    u32::from(virtual_nodes).min(RING_TOKENS_MAX / weights.max(1)).max(1)
}
