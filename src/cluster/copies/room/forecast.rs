//! Predicts the memory that each node would need if some members left the ring.
//!
//! Slots differ in size, and nodes in weight and memory. So the forecast computes the ring without
//! those members, and adds up the slots of each node that would receive copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chickadee_base::ring::Placement;
use chickadee_base::types::{NodeId, SLOTS, Slot, SlotSet};
use chickadee_peer::wire::sizes::{CopySize, CopySizes};

use crate::view::View;

/// The percentage of its memory limit that a node may fill with copies. The rest is for the store's
/// reserve, and for the holes in its pages.
const USABLE_PERCENT: u64 = 90;

/// The copies of all running members at one moment.
#[derive(Debug)]
pub struct Survey {
    pub(crate) view: Arc<View>,
    /// The members that are not gone, except those of which nothing is known.
    pub(crate) nodes: BTreeMap<NodeId, CopySizes>,
    /// The memory limit that each member has last reported, even if it is gone.
    pub(crate) last_limits: BTreeMap<NodeId, u64>,
    /// The number of in-sync copies without which a slot accepts no write.
    pub(crate) copies_needed: usize,
    /// Whether enough members answer for this node to serve.
    pub(crate) has_quorum: bool,
}

/// The memory that is missing if some members leave the ring.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forecast {
    /// The nodes that would receive copies, and lack room for them.
    pub short: BTreeSet<NodeId>,
    /// The bytes that those nodes lack together.
    pub missing_bytes: u64,
    /// An estimate of the keys that they would evict. It is rather too high than too low.
    pub evicted_keys: u64,
}

const fn capacity(sizes: &CopySizes) -> u64 {
    sizes.limit / 100 * USABLE_PERCENT
}

impl Survey {
    /// Returns whether a slot accepts writes while one of its nodes is absent.
    pub fn tolerates_absence(&self) -> bool {
        usize::from(self.view.table.facts.replicas) > self.copies_needed
    }

    /// Predicts what the nodes would lack without the members in `leaving`.
    pub fn forecast(&self, leaving: &BTreeSet<NodeId>) -> Forecast {
        let sizes = self.slot_sizes();
        let total: u64 = sizes.iter().map(|size| size.bytes).sum();
        if self.nodes.values().all(|node| total <= capacity(node)) {
            return Forecast::default();
        }
        let bytes_of =
            |slots: &SlotSet| slots.iter().map(|it| sizes[it.index()].bytes).sum::<u64>();
        let placement = self.placement_without(leaving);
        let mut forecast = Forecast::default();
        // An eviction frees all copies of a key, so the fullest node of a slot decides.
        let mut evicted_permille = vec![0; sizes.len()];
        for (node, own) in &self.nodes {
            let assigned = placement.slots_of(*node);
            let mut received = assigned.clone();
            received.subtract(&own.in_sync);
            // A node drops a copy only after others have synced it.
            let mut peak = assigned.clone();
            peak.union_with(&own.in_sync);
            let needed = bytes_of(&peak);
            let missing = needed.saturating_sub(capacity(own));
            if missing > 0 && bytes_of(&received) > 0 {
                forecast.short.insert(*node);
                forecast.missing_bytes += missing;
                let permille = missing.saturating_mul(1_000).div_ceil(needed);
                for slot in peak.iter() {
                    evicted_permille[slot.index()] = permille.max(evicted_permille[slot.index()]);
                }
            }
        }
        let evicted = sizes.iter().zip(evicted_permille).map(|(size, share)| size.keys * share);
        forecast.evicted_keys = evicted.sum::<u64>().div_ceil(1_000);
        forecast
    }

    /// Returns the size of the largest copy of each slot.
    fn slot_sizes(&self) -> Vec<CopySize> {
        let mut sizes = vec![CopySize::default(); usize::from(SLOTS)];
        for (slot, copy) in self.nodes.values().flat_map(|node| &node.copies) {
            let size = &mut sizes[slot.index()];
            *size = CopySize { bytes: size.bytes.max(copy.bytes), keys: size.keys.max(copy.keys) };
        }
        sizes
    }

    fn placement_without(&self, leaving: &BTreeSet<NodeId>) -> Placement {
        let mut members = self.view.placement.members().to_vec();
        members.retain(|member| !leaving.contains(&member.node));
        let facts = &self.view.table.facts;
        Placement::compute(&members, facts.replicas, facts.virtual_nodes)
    }

    /// Returns whether the sizes of all running members on the ring are known.
    pub(super) fn is_complete(&self) -> bool {
        let mut running = self.view.others().filter(|member| member.is_placed());
        running.all(|member| self.nodes.contains_key(&member.identity.node))
    }

    /// Returns whether all slots can accept writes.
    pub(super) fn serves_all(&self) -> bool {
        let mut copies = vec![0; usize::from(SLOTS)];
        for slot in self.nodes.values().flat_map(|node| node.in_sync.iter()) {
            copies[slot.index()] += 1;
        }
        self.has_quorum && copies.into_iter().all(|count| count >= self.copies_needed)
    }

    /// Returns whether a node on the ring is about to drop a copy. It cannot do so while one of
    /// `absent` is in the slot's replica set.
    pub(super) fn has_surplus(&self, absent: &BTreeSet<NodeId>) -> bool {
        let placement = &self.view.placement;
        let is_surplus = |node: NodeId, slot: Slot| {
            placement.replica_set(slot).all(|it| it != node && !absent.contains(&it))
        };
        let staying = |node: &NodeId| placement.index_of(*node).is_some() && !absent.contains(node);
        let mut nodes = self.nodes.iter().filter(|(node, _)| staying(node));
        nodes.any(|(node, own)| own.copies.iter().any(|(slot, _)| is_surplus(*node, *slot)))
    }
}
