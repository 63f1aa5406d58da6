//! The handovers that this node has requested and that are still unanswered.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use chickadee_base::types::{NodeId, SlotSet};
use chickadee_system::runtime::tasks::lock;

/// The handover requests in flight, each with the node that was asked.
#[derive(Debug, Default)]
pub(crate) struct PendingHandovers(Mutex<Vec<(NodeId, Arc<SlotSet>)>>);

impl PendingHandovers {
    /// Registers a request. The returned `Arc` identifies it.
    pub(crate) fn begin(&self, node: NodeId, slots: SlotSet) -> Arc<SlotSet> {
        let slots = Arc::new(slots);
        lock(&self.0).push((node, Arc::clone(&slots)));
        slots
    }

    /// Removes a request after it has failed, or after this node has taken the handed-over roles.
    pub(crate) fn end(&self, slots: &Arc<SlotSet>) {
        lock(&self.0).retain(|(_, known)| !Arc::ptr_eq(known, slots));
    }

    /// Abandons the requests to these nodes. This node may then claim the slots that it had
    /// requested from them, and ignores late answers.
    pub(crate) fn give_up(&self, nodes: &BTreeSet<NodeId>) {
        lock(&self.0).retain(|(node, _)| !nodes.contains(node));
    }

    /// Returns whether a request is still pending, so that its answer is valid.
    pub(crate) fn contains(&self, slots: &Arc<SlotSet>) -> bool {
        lock(&self.0).iter().any(|(_, known)| Arc::ptr_eq(known, slots))
    }

    /// Returns the slots of all pending requests.
    pub(crate) fn slots(&self) -> SlotSet {
        let mut all = SlotSet::new();
        lock(&self.0).iter().for_each(|(_, slots)| all.union_with(slots));
        all
    }

    /// Returns whether no request is pending.
    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::Slot;

    use super::*;

    /// If the request stayed pending, a killed primary's slots could not be claimed until the
    /// request timed out.
    #[test]
    fn slots_asked_of_an_unreachable_node_are_free() {
        let pending = PendingHandovers::default();
        let of = |slots: &[u16]| slots.iter().filter_map(|slot| Slot::new(*slot)).collect();
        let dead = pending.begin(NodeId(1), of(&[1, 2]));
        let well = pending.begin(NodeId(2), of(&[3]));
        pending.give_up(&BTreeSet::from([NodeId(1)]));
        assert_eq!(pending.slots(), of(&[3]));
        assert!(
            !pending.contains(&dead) && pending.contains(&well),
            "a late answer does not count"
        );
        pending.end(&well);
        assert!(pending.is_empty());
    }
}
