//! Detects members that do not answer: a failed call is the first sign, and pings confirm it.
//!
//! A member is *unresponsive* when a call to it gets no answer, or when membership suspects it. Any
//! answer ends that state. Routing skips an unresponsive member, and this node pings it at once,
//! directly and through others. If the pings fail too, the member is *unreachable*. Once a quorum
//! has struck it, no write waits for it, and the next in-sync members take over its roles.
//!
//! If no other member is alive, the node's own ping is enough. A member whose address is still
//! unknown is not unreachable. An incoming connection ends the backoff after a failed dial, so a
//! member that has returned is reachable at once.
//!
//! Before a node names a Sentinel master or shows a slot map, it pings the nodes concerned. After
//! 30 ms without an answer it sends one byte to the peer port. If the host reports that port as
//! closed, the member is unresponsive at once.

use chickadee_base::log;
use chickadee_base::types::{NodeId, Phase};
use chickadee_peer::{Answer, CallError};

use super::Roles;
use crate::peers::link::Link;
use crate::view::View;

impl Roles {
    /// Records whether a peer answered. `CallError::Refused`, such as a rejected connection, counts
    /// as neither an answer nor a missed call. Nor does a request that was not sent because it was
    /// too large or the lane was full. A failure to connect counts as a missed call. So does an
    /// incompatible release, because such a peer will never answer.
    pub(crate) fn note_answer(&self, node: NodeId, answer: &Answer) {
        let links = self.links.links();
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
            Err(_) => {}
        }
    }

    /// Marks a peer as unresponsive, and requests a round to ping it.
    pub(crate) fn note_unresponsive(&self, link: &Link) {
        if link.health.set_unresponsive() {
            log::debug!(node = %self.context.name(link.node), "member does not answer");
            self.request_round();
        }
    }

    /// Returns whether clients may be directed to a node: it last announced itself as active, and
    /// it answers.
    pub(crate) fn is_serving(&self, view: &View, node: NodeId) -> bool {
        view.phase_of(node) == Some(Phase::Active)
            && (node == self.context.options.me || self.links.is_answering(view, node))
    }
}
