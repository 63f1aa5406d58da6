//! Detects members that do not answer: a failed call is the first sign, and pings confirm it.
//!
//! A member is *unresponsive* when a call to it gets no answer, or when membership suspects it. Any
//! answer ends that state. Routing skips an unresponsive member, and this node pings it at once,
//! directly and through others. If the pings fail too, the member is *unreachable*: no write waits
//! for its acknowledgement, and the next in-sync members take over its primary roles.
//!
//! In two cases a node declares no member unreachable, because it may itself be isolated:
//!
//! - The other members do not answer this node either.
//! - Only two nodes are left, and dead members are still on the ring. The node then waits until
//!   membership declares the unresponsive node dead.

use crate::cluster::replication::Replication;
use crate::cluster::replication::link::Link;
use crate::cluster::view::View;
use crate::cluster::{ClusterHandle, ClusterState};
use crate::limits::{PING_TIMEOUT, PING_WITNESSES};
use crate::peer::wire::message::{Request, Response};
use crate::peer::{Answer, CallError, ServerAnswer};
use crate::runtime::rng::Randomness;
use crate::types::{NodeId, Phase};

impl ClusterState {
    /// Records whether a peer answered. `CallError::Refused`, such as a rejected connection, counts
    /// as neither an answer nor a missed call. Nor does a request that was not sent because it was
    /// too large or the lane was full. A failure to connect counts as a missed call. So does an
    /// incompatible release, because such a peer will never answer.
    pub(in crate::cluster) fn note_answer(&self, node: NodeId, answer: &Answer) {
        let links = self.replication.links();
        let Some(link) = links.get(&node) else { return };
        match answer {
            Ok(_) => link.health.record_answer(),
            Err(
                CallError::TimedOut
                | CallError::Lost
                | CallError::Unreachable(_)
                | CallError::Incompatible(_),
            ) => {
                self.note_unresponsive(link);
            }
            Err(CallError::Busy | CallError::Refused(_) | CallError::TooLarge) => {}
        }
    }

    /// Marks a peer as unresponsive, and requests a round to ping it.
    pub(in crate::cluster) fn note_unresponsive(&self, link: &Link) {
        if link.health.set_unresponsive() {
            tracing::debug!(node = %self.name(link.node), "member does not answer");
            self.ownership.request_round();
        }
    }

    /// Returns whether clients may be directed to a node: it last announced itself as active, and
    /// it answers.
    pub fn is_serving(&self, view: &View, node: NodeId) -> bool {
        view.phase_of(node) == Some(Phase::Active)
            && (node == self.options.me || self.replication.is_answering(view, node))
    }
}

impl Replication {
    /// Picks the *witnesses*: random members through which to ping `node`. Prefers members that
    /// answer.
    pub(super) fn witnesses(&self, rng: &Randomness, view: &View, node: NodeId) -> Vec<NodeId> {
        let mut witnesses: Vec<NodeId> = view.peers().filter(|other| *other != node).collect();
        if !witnesses.is_empty() {
            let first = rng.below(witnesses.len() as u64);
            witnesses.rotate_left(usize::try_from(first).unwrap_or_default());
        }
        preferred_witnesses(witnesses, |other| self.is_answering(view, other))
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

impl ClusterHandle {
    /// Pings a node on behalf of a peer.
    pub(in crate::cluster) fn probe(&self, node: NodeId) -> ServerAnswer {
        let timeout = PING_TIMEOUT * self.shared.ownership.timeout_stretch();
        let call = self.peers.call(node, Request::Present.encode(), timeout);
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
