//! Pings a member through other members, the *witnesses*.

use chickadee_base::types::NodeId;
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::message::{Request, Response};

use super::{Ownership, Reconciler};
use crate::limits::{PING_TIMEOUT, PING_WITNESSES};
use crate::view::View;

impl Ownership {
    /// Picks the *witnesses*: random members through which to ping `node`. Prefers members that
    /// answer.
    pub(super) fn witnesses(&self, view: &View, node: NodeId) -> Vec<NodeId> {
        let mut witnesses: Vec<NodeId> = view.peers().filter(|other| *other != node).collect();
        if !witnesses.is_empty() {
            let first = self.context.rng.below(witnesses.len() as u64);
            witnesses.rotate_left(usize::try_from(first).unwrap_or_default());
        }
        preferred_witnesses(witnesses, |other| self.links.is_answering(view, other))
    }
}

/// Returns at most `PING_WITNESSES` candidates: first those that answer, then the others.
fn preferred_witnesses(
    mut candidates: Vec<NodeId>,
    mut is_answering: impl FnMut(NodeId) -> bool,
) -> Vec<NodeId> {
    // Cache the sort keys: other threads change whether a member is answering, and a sort may panic
    // if a sort key differs between two reads.
    candidates.sort_by_cached_key(|candidate| !is_answering(*candidate));
    candidates.truncate(PING_WITNESSES);
    candidates
}

impl Reconciler {
    /// Pings a node on behalf of a peer.
    pub(crate) fn probe(&self, node: NodeId) -> ServerAnswer {
        let timeout = PING_TIMEOUT * self.ownership.timeout_stretch();
        let call = self.calls.peers.call(node, Request::Present.encode(), timeout);
        ServerAnswer::Later(Box::pin(async move {
            let answered = call.await.is_ok();
            Response::Present(answered).encode()
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_health_of_each_candidate_for_a_witness_is_read_once() {
        let mut read = BTreeSet::new();
        let witnesses = preferred_witnesses((0..100).map(NodeId).collect(), |node| {
            assert!(read.insert(node), "a second read may give another result");
            node == NodeId(50)
        });
        let others = (0..).map(NodeId).take(PING_WITNESSES - 1);
        assert_eq!(witnesses, std::iter::once(NodeId(50)).chain(others).collect::<Vec<_>>());
    }
}
