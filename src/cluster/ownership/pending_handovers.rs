//! Slots whose role this node asked others for, and has no answer yet.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use crate::runtime::tasks::lock;
use crate::types::{NodeId, SlotSet};

/// Requests for handover under way, each with the node that was asked.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Asked(Mutex<Vec<(NodeId, Arc<SlotSet>)>>);

impl Asked {
    /// Notes a request.
    pub(in crate::cluster) fn begin(&self, node: NodeId, slots: SlotSet) -> Arc<SlotSet> {
        let slots = Arc::new(slots);
        lock(&self.0).push((node, Arc::clone(&slots)));
        slots
    }

    /// Ends a request: it was answered, and the roles were taken.
    pub(in crate::cluster) fn end(&self, slots: &Arc<SlotSet>) {
        lock(&self.0).retain(|(_, known)| !Arc::ptr_eq(known, slots));
    }

    /// Gives up waiting for these nodes: their slots are free, and a late answer comes to nothing.
    pub(in crate::cluster) fn give_up(&self, nodes: &BTreeSet<NodeId>) {
        lock(&self.0).retain(|(node, _)| !nodes.contains(node));
    }

    /// Whether the answer to a request still counts.
    pub(in crate::cluster) fn contains(&self, slots: &Arc<SlotSet>) -> bool {
        lock(&self.0).iter().any(|(_, known)| Arc::ptr_eq(known, slots))
    }

    /// All slots whose handover was asked for.
    pub(in crate::cluster) fn slots(&self) -> SlotSet {
        let mut all = SlotSet::new();
        lock(&self.0).iter().for_each(|(_, slots)| all.union_with(slots));
        all
    }

    /// Whether no answer is waited for.
    pub(in crate::cluster) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Slot;

    /// A node had just come back and was killed. It kept its slots from the others for two seconds,
    /// because they waited for its answer.
    #[test]
    fn slots_asked_of_an_unreachable_node_are_free() {
        let asked = Asked::default();
        let of = |slots: &[u16]| slots.iter().filter_map(|slot| Slot::new(*slot)).collect();
        let (dead, well) = (asked.begin(NodeId(1), of(&[1, 2])), asked.begin(NodeId(2), of(&[3])));
        asked.give_up(&BTreeSet::from([NodeId(1)]));
        assert_eq!(asked.slots(), of(&[3]));
        assert!(!asked.contains(&dead) && asked.contains(&well), "a late answer does not count");
        asked.end(&well);
        assert!(asked.is_empty());
    }
}
