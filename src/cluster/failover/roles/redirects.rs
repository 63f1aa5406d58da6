//! The slots that cluster clients expect at this node, and the node that has them now.

use chickadee_base::types::{NodeId, Slot, SlotSet};

use super::Roles;

impl Roles {
    /// Records that a client's slot map names this node for `slots`.
    pub(crate) fn note_mapped(&self, slots: &SlotSet) {
        self.mapped.rcu(|known| {
            let mut all = slots.clone();
            all.union_with(known);
            all
        });
    }

    /// Returns whether a slot map has named this node for a slot since the node started.
    pub(crate) fn is_mapped(&self, slot: Slot) -> bool {
        self.mapped.load().contains(slot)
    }

    /// Returns the node that the current slot map names for a slot, if that is another node and
    /// already the primary. Before the handover, that node could send the client back.
    pub(crate) fn other_master(&self, slot: Slot) -> Option<NodeId> {
        let view = self.context.view.load();
        let master = view.placement.replica_set(slot).find(|node| self.is_serving(&view, *node))?;
        if master == view.me {
            return None;
        }
        let primary = self.route_to_primary(&view, slot);
        primary.node.filter(|node| *node == master && !primary.failover)
    }
}
