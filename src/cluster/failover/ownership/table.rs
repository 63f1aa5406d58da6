//! Follows the membership: derives the view and the *links* from the member table. A link holds the
//! replication queues and the state for one peer.

use std::collections::BTreeMap;
use std::sync::Arc;

use chickadee_base::log;
use chickadee_base::types::{MemberState, NodeId, Phase, Slot};
use chickadee_peer::membership::service::{MemberInfo, MemberTable};
use chickadee_store::Store;

use super::Ownership;
use crate::copies::replication::followers::{forget_followers, keep_former_replicas};
use crate::failover::roles::fence::FenceReason;
use crate::peers::link::Link;
use crate::peers::link::peer_health::Liveness;
use crate::view::{self, View};

impl Ownership {
    /// Applies a new member table: updates the replication links, then builds and publishes the
    /// view.
    pub(crate) fn publish(&self, table: Arc<MemberTable>) {
        let _one_at_a_time = self.roles.lock_view();
        let last = self.context.view.load_full();
        // This comes first, so that no provisional write is queued for a member that returns.
        if self.roles.provisional.is_open() && has_revived_member(&last.table, &table) {
            self.roles.begin_reunion();
            self.roles.fence_off(FenceReason::Alone);
        }
        for node in active_members(&table).filter(|node| last.table.get(*node).is_none()) {
            self.roles.handle_unknown_member(node);
        }
        let links = self.update_links(&table);
        let view = Arc::new(View::build(table, &links, Some(&last)));
        let has_moved = view.placement.id() != last.placement.id();
        if has_moved {
            keep_former_replicas(&self.context.store, &last, &view);
            self.roles.accept_custody();
        }
        self.summaries.note_view(&last, &view, self.context.clock.now());
        self.context.view.store(Arc::clone(&view));
        self.context.metrics.view.level.set(view.table.level.current);
        self.context.metrics.view.supported_level.set(view.table.level.supported);
        if has_moved {
            // The slot report contains the placement id, so the report has changed too.
            self.roles.reports().changed();
            mark_dirty_for_new_replicas(&self.context.store, &last, &view);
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

    /// Ensures one link for each other member, reusing existing ones, and updates their liveness.
    /// The links of members that are no longer in the table are marked as gone.
    fn update_links(&self, table: &MemberTable) -> Arc<BTreeMap<NodeId, Arc<Link>>> {
        let known = self.links.links();
        let mut links = BTreeMap::new();
        let mut new_peers = Vec::new();
        for member in &table.members {
            let node = member.identity.node;
            if node == self.context.options.me {
                continue;
            }
            let link = known.get(&node).cloned().unwrap_or_else(|| {
                new_peers.push(node);
                Arc::new(Link::new(node, self.context.store.shards()))
            });
            let liveness = view::liveness_of(member);
            link.set_liveness(liveness);
            if liveness == Liveness::Suspect {
                self.roles.note_unresponsive(&link);
            }
            if liveness == Liveness::Gone {
                // A member that has stopped, or has never served, takes over no slot.
                let was_serving = matches!(member.identity.phase, Phase::Active | Phase::Returning);
                if !was_serving || member.state == MemberState::Left {
                    link.set_unreachable();
                }
                for slot in Slot::all() {
                    self.roles.hints().clear_if(slot, node);
                }
            }
            links.insert(node, link);
        }
        for (node, link) in known.iter() {
            if !links.contains_key(node) {
                link.set_liveness(Liveness::Gone);
                link.set_unreachable();
            }
        }
        // A member that had no link until now was sent no writes, so it stops being a follower
        // until its next sync.
        if !new_peers.is_empty() {
            forget_followers(&self.context.store, |node, _| new_peers.contains(&node));
        }
        let links = Arc::new(links);
        self.links.replace_links(Arc::clone(&links));
        links
    }
}

fn active_members(table: &MemberTable) -> impl Iterator<Item = NodeId> {
    let is_active =
        |member: &&MemberInfo| !member.is_gone() && member.identity.phase == Phase::Active;
    table.members.iter().filter(is_active).map(|member| member.identity.node)
}

/// Returns whether a dead or unknown member is active, and so may have served meanwhile.
fn has_revived_member(last: &MemberTable, next: &MemberTable) -> bool {
    active_members(next).any(|node| last.get(node).is_none_or(MemberInfo::is_gone))
}

/// Marks this primary's slots as dirty for members that are new in the replica set and were not
/// followers. The copies of those members are then repaired before any handover to them.
fn mark_dirty_for_new_replicas(store: &Store, last: &View, view: &View) {
    store.each_header(|slot, header| {
        view.links(slot)
            .filter(|link| header.copy.is_primary() && !header.followers.contains(&link.node))
            .filter(|link| !last.placement.holds(link.node, slot))
            .for_each(|link| link.set_dirty(slot));
    });
}
