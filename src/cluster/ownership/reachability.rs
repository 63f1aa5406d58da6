//! Members that do not answer: noticed by calls that fail, judged by this node's own pings.
//!
//! A member is *unresponsive* when a call to it has no answer, or when membership suspects it. Any
//! answer ends that. Routes skip an unresponsive member, and this node pings it at once, directly
//! and through others. If there is no sign of life either the member is *unreachable*: nobody waits
//! for its acknowledgements, and the next in-sync members take over its primary roles.
//!
//! In two cases a node calls no other unreachable, because it may itself be cut off:
//!
//! - The other members do not answer it either.
//! - It is one of the last two, while others are dead and keep their places. It waits until
//!   membership declares the other dead.

use crate::cluster::replication::link::Link;
use crate::cluster::view::View;
use crate::cluster::{ClusterHandle, ClusterState};
use crate::limits::{PING_TIMEOUT, PING_WITNESSES};
use crate::peer::wire::message::{Request, Response};
use crate::peer::{Answer, CallError, ServerAnswer};
use crate::types::{NodeId, Phase};

impl ClusterState {
    /// Notes whether a peer answered. A refusal, or a request that never left, says nothing.
    /// But a peer of an incompatible release will never answer.
    pub(in crate::cluster) fn note_answer(&self, node: NodeId, answer: &Answer) {
        let links = self.replication.links();
        let Some(link) = links.get(&node) else { return };
        match answer {
            Ok(_) => link.regard.answered(),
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

    /// A peer did not answer: it is pinged in a round that begins soon.
    pub(in crate::cluster) fn note_unresponsive(&self, link: &Link) {
        if link.regard.set_unresponsive() {
            tracing::debug!(node = %self.name(link.node), "member does not answer");
            self.ownership.request_round();
        }
    }

    /// Whether clients are sent to a node: it is active by its own last word, and answers.
    pub fn is_serving(&self, view: &View, node: NodeId) -> bool {
        view.phase_of(node) == Some(Phase::Active)
            && (node == self.options.me || self.replication.is_answering(view, node))
    }

    /// The members through which one that does not answer is pinged: some of those that answer.
    pub(super) fn witnesses(&self, view: &View, node: NodeId) -> Vec<NodeId> {
        let mut witnesses: Vec<NodeId> = view.peers().filter(|other| *other != node).collect();
        if !witnesses.is_empty() {
            let first = self.rng.below(witnesses.len() as u64);
            witnesses.rotate_left(usize::try_from(first).unwrap_or_default());
            witnesses.sort_by_key(|other| !self.replication.is_answering(view, *other));
            witnesses.truncate(PING_WITNESSES);
        }
        witnesses
    }
}

impl ClusterHandle {
    /// Pings a node on behalf of a peer.
    pub(in crate::cluster) fn probe(&self, node: NodeId) -> ServerAnswer {
        let call = self.peers.call(node, Request::Present.encode(), PING_TIMEOUT);
        ServerAnswer::Later(Box::pin(async move {
            let answered = call.await.is_ok();
            Response::Present(answered).encode()
        }))
    }
}
