//! The set of links. A *link* holds the replication queues and state for one other member. The set
//! is replaced as a whole when the members change.

use std::sync::Arc;

use arc_swap::Guard;

use crate::cluster::view::{Liveness, View};
use crate::types::NodeId;

use super::link::Link;
use super::{Links, Replication};

impl Replication {
    /// Returns the link to a member.
    pub(in crate::cluster) fn link(&self, node: NodeId) -> Option<Arc<Link>> {
        self.links.load().get(&node).cloned()
    }

    /// Returns all links. The guard is cheap, and meant to be held briefly.
    pub(in crate::cluster) fn links(&self) -> Guard<Arc<Links>> {
        self.links.load()
    }

    /// Replaces all links.
    pub(in crate::cluster) fn replace_links(&self, links: Arc<Links>) {
        debug_assert!(links.iter().all(|(node, link)| *node == link.node));
        self.links.store(links);
    }

    /// Returns how many answers this node has received from a member. A caller compares two counts
    /// to detect whether the member has answered in between.
    pub(in crate::cluster) fn answers_of(&self, node: NodeId) -> u64 {
        self.links.load().get(&node).map_or(0, |link| link.health.answers())
    }

    /// Marks the outcome of all queued writes as unknown. Called after this node has dropped its
    /// primary roles.
    pub(in crate::cluster) fn disown_queued_writes(&self) {
        for link in self.links.load().values() {
            link.disown();
        }
    }

    /// Returns whether a node can be expected to answer.
    pub(in crate::cluster) fn is_answering(&self, view: &View, node: NodeId) -> bool {
        view.standing(node) == Liveness::Alive
            && self.links.load().get(&node).is_none_or(|link| !link.health.is_unresponsive())
    }

    /// Returns the links to the members that are unresponsive.
    pub(in crate::cluster) fn unresponsive(&self, view: &View) -> Vec<Arc<Link>> {
        let links = view.peers().filter_map(|node| self.link(node));
        links.filter(|link| link.health.is_unresponsive()).collect()
    }
}
