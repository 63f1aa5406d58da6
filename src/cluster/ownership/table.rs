//! How this node follows the membership: from a table of members to links and a view.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::cluster::replication::link::Link;
use crate::cluster::view::{Standing, View};
use crate::cluster::{ClusterState, view};
use crate::membership::service::MemberTable;
use crate::store::Store;
use crate::types::{NodeId, Slot};

use super::fence::FenceReason;

impl ClusterState {
    /// Takes in a new member table: makes and publishes the view, and lets replication follow.
    pub fn publish(&self, table: Arc<MemberTable>) {
        let _one_at_a_time = self.ownership.lock_view();
        let links = self.follow_links(&table);
        let last = self.view.load_full();
        let view = Arc::new(View::build(table, &links, Some(&last)));
        let has_moved = view.placement.id() != last.placement.id();
        if has_moved {
            self.keep_former_replicas(&last, &view);
            self.ownership.custody_declined.reset();
        }
        self.view.store(Arc::clone(&view));
        self.metrics.view.level.set(view.table.level.current);
        self.metrics.view.supported_level.set(view.table.level.supported);
        if has_moved {
            // The slot report names the placement.
            self.ownership.reports.changed();
            suspect_newcomers(&self.store, &last, &view);
            self.metrics.view.ring_changes.increment(1);
            tracing::info!(
                placement_id = %view.placement.id(),
                nodes = view.placement.members().len(),
                "placement changed"
            );
        }
        if let Some(why) = was_away(&last, &self.view()) {
            self.fence_off(why);
        }
        self.ownership.viewed.send_modify(|count| *count += 1);
        self.ownership.request_round();
    }

    /// Makes one link for each member, and keeps old ones. Tells those of members that are gone.
    fn follow_links(&self, table: &MemberTable) -> Arc<BTreeMap<NodeId, Arc<Link>>> {
        let known = self.replication.links();
        let (mut links, mut strangers) = (BTreeMap::new(), Vec::new());
        for member in &table.members {
            let node = member.identity.node;
            if node == self.options.me {
                continue;
            }
            let link = known.get(&node).cloned().unwrap_or_else(|| {
                strangers.push(node);
                Arc::new(Link::new(node, self.store.shards()))
            });
            let standing = view::liveness_of(member);
            link.set_standing(standing);
            if standing == Standing::Suspect {
                self.note_unresponsive(&link);
            }
            if standing == Standing::Gone {
                for slot in Slot::all() {
                    self.ownership.hints.clear_if(slot, node);
                }
            }
            links.insert(node, link);
        }
        for (node, link) in known.iter() {
            if !links.contains_key(node) {
                link.set_standing(Standing::Gone);
            }
        }
        // What was sent to a member without a link went nowhere. It follows a slot again from its
        // next sync on.
        if !strangers.is_empty() {
            self.forget_followers(|node, _| strangers.contains(&node));
        }
        let links = Arc::new(links);
        self.replication.replace_links(Arc::clone(&links));
        links
    }
}

/// Whether other members may have taken this node for dead, or did so while it saw nobody.
fn was_away(last: &View, view: &View) -> Option<FenceReason> {
    if !last.table.formed {
        return None;
    }
    if view.table.refutations > last.table.refutations {
        return Some(FenceReason::Suspected);
    }
    (last.is_alone() && !view.is_alone()).then_some(FenceReason::Alone)
}

/// Marks the slots of this primary as dirty for members that are new in their replica sets and
/// did not follow them so far. So they are repaired before anything is handed to them.
fn suspect_newcomers(store: &Store, last: &View, view: &View) {
    store.each_header(|slot, header| {
        view.links(slot)
            .filter(|link| header.copy.is_primary() && !header.followers.contains(&link.node))
            .filter(|link| !last.placement.holds(link.node, slot))
            .for_each(|link| link.set_dirty(slot));
    });
}
