//! The successive identities of a node.
//!
//! Of several identities with one node id, only one is current: the higher generation wins, then
//! the higher *revision*, which counts the changes of phase, weight or zone within a generation.

use std::cmp::Ordering;

use chickadee_base::types::{Generation, Identity, Phase};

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
