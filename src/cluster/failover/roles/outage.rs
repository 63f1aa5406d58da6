//! Tells when it is useless to wait for the primary of a slot.

use chickadee_base::types::{NodeId, Phase, Slot};

use super::Roles;
use crate::peers::link::peer_health::Liveness;
use crate::view::View;

impl Roles {
    /// Returns whether only members that are down have a copy of a slot.
    pub(crate) fn has_no_live_copy(&self, slot: Slot) -> bool {
        if self.is_wait_an_outage() {
            return true;
        }
        let view = self.context.view.load();
        let is_down = |node| node != view.me && self.is_down(&view, node);
        let has_own_copy = || {
            let shard = self.context.store.lock(slot);
            let copy = &shard.header(slot).copy;
            copy.is_in_sync() || copy.as_of() != 0
        };
        view.placement.replica_set(slot).any(is_down)
            && !has_own_copy()
            && view.peers().all(|node| is_down(node) || self.reports.lacks_copy(node, slot))
    }

    /// Returns whether a member is dead, or has been excluded for as long as a command waits. A
    /// shorter stall, split or restart must fail no command.
    fn is_down(&self, view: &View, node: NodeId) -> bool {
        if view.table.get(node).is_some_and(|it| it.identity.is_placeholder()) {
            return false;
        }
        let now = self.context.clock.now();
        let exclusion = self.links.link(node).and_then(|link| link.health.exclusion.notice(now));
        exclusion.is_some_and(|it| it.duration >= self.context.options.op_timeout)
            || view.liveness(node) == Liveness::Gone && view.phase_of(node) == Some(Phase::Active)
    }
}
