//! Routes a command to the node that this node believes to be the primary of its slot or, while
//! that node is unresponsive, to the first responsive member of the replica set.

use chickadee_base::types::{NodeId, Phase, Slot, SlotSet};

use super::Roles;
use crate::routing::call::ordering::Route;
use crate::view::View;

/// The destination of one try at sending a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Target {
    /// The node, or `None` if no known node could run the command.
    pub(crate) node: Option<NodeId>,
    /// The counter of the term under which that node is the primary; 0 if it is not known.
    pub(crate) term: u16,
    /// Whether the node is asked in place of an unresponsive primary. Such a request may make the
    /// asked node start a failover.
    pub(crate) failover: bool,
}

impl Roles {
    /// Returns the target for a slot: its last known primary, or the successor of a primary that is
    /// stopping. While the primary is unresponsive, returns the first responsive member of the
    /// replica set, for a failover.
    pub(crate) fn route(&self, slot: Slot) -> Target {
        self.route_in(&self.context.view.load(), slot)
    }

    /// Like [`Self::route`], for a caller that has loaded the view.
    #[inline]
    pub(crate) fn route_in(&self, view: &View, slot: Slot) -> Target {
        if let Some((node, term)) = self.hints().get(slot)
            && view.replica_set(slot).any(|it| it.node == node && it.is_serving_peer())
        {
            return Target { node: Some(node), term, failover: false };
        }
        let primary = self.route_to_primary(view, slot);
        let heir = primary
            .node
            .filter(|_| !primary.failover)
            .and_then(|node| self.successor_of(view, node, slot));
        heir.map_or(primary, |node| Target { node: Some(node), ..Target::default() })
    }

    /// Like [`Self::route`], but does not bypass a primary that is stopping.
    pub(crate) fn route_to_primary(&self, view: &View, slot: Slot) -> Target {
        let me = self.context.options.me;
        let (hint, term) = self.hints().get(slot).unzip();
        let node = hint.or_else(|| self.believed_primary(view, slot));
        let primary = Target { node, term: term.unwrap_or(0), failover: false };
        let answers = |node: NodeId| node == me || self.links.is_answering(view, node);
        if primary.node.is_none_or(answers) {
            return primary;
        }
        let next = view.replica_set(slot).map(|placed| placed.node).find(|node| answers(*node));
        next.map_or(primary, |node| Target { node: Some(node), term: 0, failover: true })
    }

    /// Redirects the hints that the reports of this round contradict. Only the copies of a slot are
    /// told its new primary, and a transaction starts again if it locks a key at the old one.
    pub(crate) fn correct_hints(&self) {
        let mut peers = self.reports().peers();
        peers.retain(|_, peer| peer.fresh && peer.is_reliable());
        let mut foreign = SlotSet::full();
        foreign.subtract(&self.own_report().in_sync);
        let mut outdated = SlotSet::new();
        for (node, mut slots) in self.hints().by_node(&foreign).0 {
            if let Some(peer) = peers.get(&node) {
                slots.subtract(&peer.report.primary);
                outdated.union_with(&slots);
            }
        }
        for (node, peer) in peers {
            for slot in outdated.intersection(&peer.report.primary).iter() {
                self.hints().set(slot, node, 0);
            }
        }
    }

    /// Returns the member that will take over a slot from `node`: the first active and responsive
    /// member of the replica set, provided that it is reported to be in sync. Returns `None` unless
    /// `node` is another node that is stopping (paused or leaving).
    ///
    /// The successor is tried before the stopping node, because a write that reaches the stopping
    /// node just before it exits would have an unknown outcome. Until the handover, the successor
    /// answers that the stopping node is still the primary, and the coordinator then sends the
    /// command there.
    fn successor_of(&self, view: &View, node: NodeId, slot: Slot) -> Option<NodeId> {
        if node == view.me || !matches!(view.phase_of(node)?, Phase::Paused | Phase::Leaving) {
            return None;
        }
        let next = view.placement.replica_set(slot).find(|it| self.is_serving(view, *it));
        next.filter(|next| self.reports().is_in_sync(*next, slot))
    }
}

impl Target {
    /// Returns the node and term to which commands can be pipelined, if the target is a primary
    /// whose term is known.
    pub(crate) fn route(self) -> Option<Route> {
        let node = self.node.filter(|_| self.term != 0 && !self.failover)?;
        Some(Route { node, term: self.term })
    }
}

#[cfg(test)]
mod tests {
    use chickadee_peer::wire::message::SlotReport;

    use super::*;
    use crate::tests::{hear_report, node, table};

    /// A node without a copy of the slot must stop sending writes to a stopping primary before that
    /// primary exits.
    #[tokio::test]
    async fn a_stopping_primary_is_passed_over_for_a_replica_in_sync() {
        let primary = NodeId(1);
        let replica = NodeId(2);
        for (phase, in_sync, expected) in [
            (Phase::Active, SlotSet::full(), primary),
            (Phase::Paused, SlotSet::new(), primary),
            (Phase::Paused, SlotSet::full(), replica),
        ] {
            let state = node(table(&[(0, Phase::Active), (1, phase), (2, Phase::Active)]));
            let is_theirs = |slot: &Slot| !state.view().placement.holds(NodeId(0), *slot);
            let slot = Slot::all().find(is_theirs).unwrap();
            state.roles.hints().set(slot, primary, 1);
            let report = SlotReport { in_sync, ..SlotReport::default() };
            hear_report(&state, replica, report);
            let target = state.roles.route(slot);
            assert_eq!((target.node, target.failover), (Some(expected), false));
        }
    }
}
