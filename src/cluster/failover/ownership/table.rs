//! Follows the membership: derives the view and the *links* from the member table. A link holds the
//! replication queues and the state for one peer.

use std::collections::BTreeMap;
use std::sync::Arc;

use chickadee_base::log;
use chickadee_base::types::{NodeId, Slot};
use chickadee_peer::membership::service::MemberTable;
use chickadee_peer::wire::roster::Roster;

use super::Ownership;
use crate::peers::link::Link;
use crate::peers::link::peer_health::Liveness;
use crate::view::{self, View};

impl Ownership {
    /// Applies a new member table: updates the replication links, then builds and publishes the
    /// view.
    pub(crate) fn publish(&self, table: Arc<MemberTable>) {
        let _one_at_a_time = self.roles.lock_view();
        let last = self.context.view.load_full();
        let links = self.update_links(&table, &last.roster);
        let view = Arc::new(View::build(table, Arc::clone(&last.roster), &links, Some(&last)));
        let has_moved = view.placement.id() != last.placement.id();
        if has_moved {
            self.roles.accept_custody();
        }
        self.summaries.note_view(&last, &view, self.context.clock.now());
        self.context.view.store(Arc::clone(&view));
        self.context.metrics.view.level.set(view.table.level.current);
        self.context.metrics.view.supported_level.set(view.table.level.supported);
        if has_moved {
            // The slot report contains the placement id, so the report has changed too.
            self.roles.reports().changed();
            self.context.metrics.view.ring_changes.increment(1);
            log::info!(
                placement_id = %view.placement.id(),
                nodes = view.placement.members().len(),
                "placement changed"
            );
        }
        self.roles.count_view();
        self.roles.request_round();
    }

    /// Ensures one link for each other member and holder, reusing existing ones, and updates their
    /// liveness. A node that is not in the table is gone.
    pub(super) fn update_links(
        &self,
        table: &MemberTable,
        roster: &Roster,
    ) -> Arc<BTreeMap<NodeId, Arc<Link>>> {
        let known = self.links.links();
        let members = table.members.iter().map(|member| member.identity.node);
        let mut links = BTreeMap::new();
        for node in members.chain(roster.holders.keys().copied()).filter(|it| *it != table.me) {
            let shards = self.context.store.shards();
            let new =
                || Arc::new(Link::notifying(node, shards, Arc::clone(&self.links.undelivered)));
            links.entry(node).or_insert_with(|| known.get(&node).cloned().unwrap_or_else(new));
        }
        for (node, link) in &links {
            let liveness = table.get(*node).map_or(Liveness::Gone, view::liveness_of);
            let was_gone = link.health.is_gone();
            link.set_liveness(liveness);
            if liveness == Liveness::Suspect {
                self.roles.note_unresponsive(link);
            } else if liveness == Liveness::Gone && !was_gone {
                Slot::all().for_each(|slot| self.roles.hints().clear_if(slot, *node));
            }
        }
        for link in known.values().filter(|link| !links.contains_key(&link.node)) {
            link.set_liveness(Liveness::Gone);
        }
        let links = Arc::new(links);
        self.links.replace_links(Arc::clone(&links));
        links
    }
}
