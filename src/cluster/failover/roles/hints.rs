//! The last known primary of each slot. A hint is used for routing only, and grants no role.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use chickadee_base::types::{NodeId, SLOTS, Slot, SlotSet};

/// The number of node ids on a page, and of pages.
const PAGE_LEN: usize = 256;

type NodePage = Box<[OnceLock<NodeId>; PAGE_LEN]>;

/// The last known primary of each slot and its term, readable with one atomic load.
#[derive(Debug)]
pub(crate) struct Hints {
    /// For each slot, the upper 16 bits hold the primary's index in `nodes` plus 1, and the lower
    /// 16 bits hold the counter of its term. In both, 0 means unknown.
    slots: Box<[AtomicU32]>,
    /// This node, followed by every other node that was ever named as a primary. Only grows.
    nodes: Box<[OnceLock<NodePage>; PAGE_LEN]>,
}

impl Hints {
    /// Creates empty hints for the node `me`.
    pub(crate) fn new(me: NodeId) -> Self {
        let slots = (0..SLOTS).map(|_| AtomicU32::new(0)).collect();
        let hints = Self { slots, nodes: Box::new([const { OnceLock::new() }; PAGE_LEN]) };
        hints.index_of(me);
        hints
    }

    #[inline]
    fn node_at(&self, index: usize) -> Option<NodeId> {
        self.nodes.get(index / PAGE_LEN)?.get()?[index % PAGE_LEN].get().copied()
    }

    /// Returns the last known primary and the counter of its term, which is 0 if unknown.
    #[inline]
    pub(crate) fn get(&self, slot: Slot) -> Option<(NodeId, u16)> {
        let [high, low, term @ ..] = self.slots[slot.index()].load(Ordering::Relaxed).to_be_bytes();
        let index = u16::from_be_bytes([high, low]).checked_sub(1)?;
        let node = self.node_at(index.into())?;
        Some((node, u16::from_be_bytes(term)))
    }

    /// Returns whether this node is the last known primary.
    pub(crate) fn is_own(&self, slot: Slot) -> bool {
        self.slots[slot.index()].load(Ordering::Relaxed) >> 16 == 1
    }

    /// Returns the last known primary.
    pub(crate) fn node(&self, slot: Slot) -> Option<NodeId> {
        self.get(slot).map(|(node, _)| node)
    }

    /// Groups `slots` by their last known primary. Also returns the slots without a hint.
    pub(crate) fn by_node(&self, slots: &SlotSet) -> (BTreeMap<NodeId, SlotSet>, SlotSet) {
        let nodes: Vec<_> = (0..).map_while(|index| self.node_at(index)).collect();
        let mut known = vec![None; nodes.len()];
        let mut unknown = SlotSet::new();
        for slot in slots.iter() {
            let hint = self.slots[slot.index()].load(Ordering::Relaxed);
            let index = usize::try_from(hint >> 16).unwrap_or_default().checked_sub(1);
            // A node that was added after `nodes` was loaded above is not in that list. Its slots
            // count as having no hint.
            match index.and_then(|index| known.get_mut(index)) {
                Some(set) => set.get_or_insert_with(SlotSet::new).insert(slot),
                None => unknown.insert(slot),
            };
        }
        let known = nodes.iter().copied().zip(known);
        (known.filter_map(|(node, set)| Some((node, set?))).collect(), unknown)
    }

    /// Records `node` as the primary. `term` is the counter of its term, or 0 if unknown.
    pub(crate) fn set(&self, slot: Slot, node: NodeId, term: u16) {
        if self.get(slot) != Some((node, term))
            && let Some(index) = self.index_of(node)
        {
            let hint = u32::from(index) << 16 | u32::from(term);
            self.slots[slot.index()].store(hint, Ordering::Relaxed);
        }
    }

    /// Clears the hint of a slot if it names `node`.
    pub(crate) fn clear_if(&self, slot: Slot, node: NodeId) {
        if self.node(slot) == Some(node) {
            self.slots[slot.index()].store(0, Ordering::Relaxed);
        }
    }

    /// Returns the node's index plus 1, adding the node if needed. Returns `None` for a new node
    /// once 65,534 other nodes were added.
    fn index_of(&self, node: NodeId) -> Option<u16> {
        let new_page = || Box::new([const { OnceLock::new() }; PAGE_LEN]);
        let mut cells = self.nodes.iter().flat_map(|page| page.get_or_init(new_page).iter());
        let index = cells.position(|cell| *cell.get_or_init(|| node) == node)?;
        u16::try_from(index + 1).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_name_more_nodes_than_a_page_holds() {
        let hints = Hints::new(NodeId(300));
        let pairs = || Slot::all().zip((0..600).map(NodeId));
        pairs().for_each(|(slot, node)| hints.set(slot, node, 1));
        for (slot, node) in pairs() {
            assert_eq!((hints.node(slot), hints.is_own(slot)), (Some(node), node == NodeId(300)));
        }
        assert_eq!(hints.by_node(&SlotSet::full()).0.len(), 600);
    }

    #[test]
    fn the_latest_hint_wins() {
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
