//! The gossiped identity as foca sees it.
//!
//! Of several identities with one node id, only one is current: the higher generation wins, then
//! the higher *revision*, which counts the changes of phase, weight or zone within a generation.
//! The remaining fields are compared only so that all members pick the same winner if one node id
//! was started twice.

use std::cmp::Ordering;

use crate::types::{Generation, Identity, NodeId, Phase};

/// Compares two identities of one node. The newer one is greater.
pub(super) fn order(a: &Identity, b: &Identity) -> Ordering {
    (a.generation, a.revision).cmp(&(b.generation, b.revision))
}

/// Returns the next revision of the identity, with a new phase.
pub(super) fn with_phase(identity: &Identity, phase: Phase) -> Identity {
    Identity { phase, revision: identity.revision.saturating_add(1), ..identity.clone() }
}

/// Returns the identity at a later generation, where revisions restart at 0.
pub(super) fn renewed(identity: &Identity, generation: Generation) -> Identity {
    Identity { generation, revision: 0, ..identity.clone() }
}

impl foca::Identity for Identity {
    type Addr = NodeId;

    /// Returns `None`, so that foca never renews the identity. Chickadee's own SWIM code moves to a
    /// new generation instead, at a bounded rate and never while the node is leaving.
    fn renew(&self) -> Option<Self> {
        None
    }

    fn addr(&self) -> NodeId {
        self.node
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        let rest = |id: &Self| (id.phase, id.weight, id.zone, id.gossip);
        order(self, other).then_with(|| rest(self).cmp(&rest(other))) == Ordering::Greater
    }
}
