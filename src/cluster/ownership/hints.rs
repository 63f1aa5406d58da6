//! The primary of each slot, as this node last heard: a hint for routing, never a right.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use arc_swap::ArcSwap;

use crate::types::{NodeId, SLOTS, Slot, SlotSet};

/// The last known primary of each slot, and its term; one atomic read.
#[derive(Debug)]
pub(in crate::cluster) struct Hints {
    /// Index + 1 into `nodes` in the upper half, 0 for unknown; the counter of the term in the
    /// lower one, 0 for unknown.
    slots: Box<[AtomicU32]>,
    /// This node, then every other that was ever named as a primary; only grows.
    nodes: ArcSwap<Vec<NodeId>>,
}

impl Hints {
    /// Nothing known yet to the node `me`.
    pub(in crate::cluster) fn new(me: NodeId) -> Self {
        Self {
            slots: (0..SLOTS).map(|_| AtomicU32::new(0)).collect(),
            nodes: ArcSwap::from_pointee(vec![me]),
        }
    }

    /// The node that was last heard to be the primary, and the counter of its term; 0 if that is
    /// not known.
    pub(in crate::cluster) fn get(&self, slot: Slot) -> Option<(NodeId, u16)> {
        let [high, low, term @ ..] = self.slots[slot.index()].load(Ordering::Relaxed).to_be_bytes();
        let index = u16::from_be_bytes([high, low]).checked_sub(1)?;
        let node = self.nodes.load().get(usize::from(index)).copied()?;
        Some((node, u16::from_be_bytes(term)))
    }

    /// Whether this node itself was last heard to be the primary.
    pub(in crate::cluster) fn is_own(&self, slot: Slot) -> bool {
        self.slots[slot.index()].load(Ordering::Relaxed) >> 16 == 1
    }

    /// The node that was last heard to be the primary.
    pub(in crate::cluster) fn node(&self, slot: Slot) -> Option<NodeId> {
        self.get(slot).map(|(node, _)| node)
    }

    /// Slots by the node that was last heard to be their primary, and the slots without such a
    /// node.
    pub(in crate::cluster) fn by_node(
        &self,
        slots: &SlotSet,
    ) -> (BTreeMap<NodeId, SlotSet>, SlotSet) {
        let nodes = self.nodes.load();
        let (mut known, mut unknown) = (vec![None; nodes.len()], SlotSet::new());
        for slot in slots.iter() {
            let hint = self.slots[slot.index()].load(Ordering::Relaxed);
            let index = usize::try_from(hint >> 16).unwrap_or_default().checked_sub(1);
            // A node that was named a moment ago may not be among them yet.
            match index.and_then(|index| known.get_mut(index)) {
                Some(set) => set.get_or_insert_with(SlotSet::new).insert(slot),
                None => unknown.insert(slot),
            };
        }
        let known = nodes.iter().copied().zip(known);
        (known.filter_map(|(node, set)| Some((node, set?))).collect(), unknown)
    }

    /// Notes that `node` is the primary, under a term with this counter; 0 if that is not known.
    pub(in crate::cluster) fn set(&self, slot: Slot, node: NodeId, term: u16) {
        if let Some(index) = self.index_of(node) {
            let hint = u32::from(index) << 16 | u32::from(term);
            self.slots[slot.index()].store(hint, Ordering::Relaxed);
        }
    }

    /// Forgets the primary of a slot, if that was `node`.
    pub(in crate::cluster) fn clear_if(&self, slot: Slot, node: NodeId) {
        if self.node(slot) == Some(node) {
            self.slots[slot.index()].store(0, Ordering::Relaxed);
        }
    }

    /// The node's index + 1; `None` once 65,534 different nodes were named.
    fn index_of(&self, node: NodeId) -> Option<u16> {
        let position = || {
            let index = self.nodes.load().iter().position(|known| *known == node)?;
            u16::try_from(index + 1).ok()
        };
        position().or_else(|| {
            self.nodes.rcu(|nodes| {
                let is_added = !nodes.contains(&node) && nodes.len() < usize::from(u16::MAX);
                nodes.iter().copied().chain(is_added.then_some(node)).collect::<Vec<_>>()
            });
            position()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_is_what_was_last_heard() {
        let hints = Hints::new(NodeId(99));
        let slot = Slot::new(5).unwrap();
        assert_eq!(hints.get(slot), None);
        hints.set(slot, NodeId(1), 7);
        hints.set(slot, NodeId(2), u16::MAX);
        assert_eq!(hints.get(slot), Some((NodeId(2), u16::MAX)));
        let other = Slot::new(6).unwrap();
        let of = |slot| SlotSet::from_iter([slot]);
        let (known, unknown) = hints.by_node(&[slot, other].into_iter().collect());
        assert_eq!((known, unknown), ([(NodeId(2), of(slot))].into(), of(other)));
        hints.clear_if(slot, NodeId(1));
        assert_eq!(hints.node(slot), Some(NodeId(2)));
        hints.clear_if(slot, NodeId(2));
        assert_eq!(hints.get(slot), None);
    }
}
