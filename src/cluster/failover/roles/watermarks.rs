//! Watermarks: for each replica of a slot the clock up to which it was proved equal to the primary.
//! They live in the slot's header, under the shard lock.

use chickadee_base::types::NodeId;
use chickadee_store::SlotHeader;

/// Returns the watermark of a replica; 0 if it was never proved equal.
pub(crate) fn get(header: &SlotHeader, replica: NodeId) -> u64 {
    among(&header.watermarks, replica)
}

fn among(watermarks: &[(NodeId, u64)], replica: NodeId) -> u64 {
    watermarks.iter().find(|(node, _)| *node == replica).map_or(0, |(_, watermark)| *watermark)
}

/// Returns the clock up to which this node is taken to have received every entry that the replica
/// has. If only the replica has an entry that is not newer than this clock, this node has removed
/// that entry, and the replica must drop it.
///
/// This is the replica's watermark, or the eviction watermark if that is higher: this node may have
/// removed tombstones that the replica never saw.
pub(crate) fn dropped_up_to(header: &SlotHeader, replica: NodeId) -> u64 {
    get(header, replica).max(header.forgotten)
}

/// Records that a sync or repair proved the replica equal up to `clock`.
pub(crate) fn raise(header: &mut SlotHeader, replica: NodeId, clock: u64) {
    if let Some((_, watermark)) = header.watermarks.iter_mut().find(|(node, _)| *node == replica) {
        *watermark = (*watermark).max(clock);
    } else {
        header.watermarks.reserve_exact(1);
        header.watermarks.push((replica, clock));
    }
}

/// Merges the previous primary's watermarks. For each replica the lower one is kept, and a missing
/// one counts as 0. But if this node has no watermarks at all, it adopts the inherited ones
/// unchanged.
pub(crate) fn inherit(header: &mut SlotHeader, inherited: &[(NodeId, u64)]) {
    if header.watermarks.is_empty() {
        header.watermarks.extend_from_slice(inherited);
        return;
    }
    header.watermarks.retain_mut(|(node, watermark)| {
        *watermark = (*watermark).min(among(inherited, *node));
        *watermark > 0
    });
}

/// Returns the highest watermark. The primary's new versions must exceed it.
pub(crate) fn highest(header: &SlotHeader) -> u64 {
    header.watermarks.iter().map(|(_, watermark)| *watermark).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_primary_believes_the_lower_watermark() {
        let mut header = SlotHeader::default();
        raise(&mut header, NodeId(1), 10);
        raise(&mut header, NodeId(2), 20);
        raise(&mut header, NodeId(2), 15);
        assert_eq!((get(&header, NodeId(2)), highest(&header)), (20, 20));
        inherit(&mut header, &[(NodeId(1), 30), (NodeId(2), 5)]);
        assert_eq!((get(&header, NodeId(1)), get(&header, NodeId(2))), (10, 5));
        inherit(&mut header, &[(NodeId(1), 30)]);
        assert_eq!(get(&header, NodeId(2)), 0);
        header.forgotten = 7;
        assert_eq!((dropped_up_to(&header, NodeId(1)), dropped_up_to(&header, NodeId(2))), (10, 7));
    }
}
