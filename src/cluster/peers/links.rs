//! The set of links. A *link* holds the replication queues and state for one other member. The set
//! is replaced as a whole when the members change.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use chickadee_base::types::NodeId;

use crate::peers::link::Link;
use crate::peers::link::peer_health::Liveness;
use crate::view::View;

/// The links from this node to the other members.
pub(crate) struct Links {
    pub(crate) by_node: ArcSwap<LinkMap>,
    /// Notified of each write that begins to wait for a strike or a repair.
    pub(crate) undelivered: Arc<tokio::sync::Notify>,
}

impl Links {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { by_node: ArcSwap::default(), undelivered: Arc::default() })
    }

    /// Returns the link to a member.
    pub(crate) fn link(&self, node: NodeId) -> Option<Arc<Link>> {
        self.by_node.load().get(&node).cloned()
    }

    /// Returns all links. The guard is cheap, and meant to be held briefly.
    pub(crate) fn links(&self) -> Guard<Arc<LinkMap>> {
        self.by_node.load()
    }

    /// Replaces all links.
    pub(crate) fn replace_links(&self, links: Arc<LinkMap>) {
        debug_assert!(links.iter().all(|(node, link)| *node == link.node));
        self.by_node.store(links);
    }

    /// Returns a count that grows with a member's next answer. A caller compares two counts to
    /// detect whether the member has answered in between.
    pub(crate) fn answers_of(&self, node: NodeId) -> u64 {
        self.by_node.load().get(&node).map_or(0, |link| link.health.answers())
    }

    /// Marks the outcome of all queued writes as unknown. Called after this node has dropped its
    /// primary roles.
    pub(crate) fn disown_queued_writes(&self) {
        for link in self.by_node.load().values() {
            link.disown();
        }
    }

    /// Returns whether a node can be expected to answer.
    pub(crate) fn is_answering(&self, view: &View, node: NodeId) -> bool {
        view.liveness(node) != Liveness::Gone
            && self.by_node.load().get(&node).is_none_or(|link| !link.health.is_unresponsive())
    }

    /// Returns the links to the members that are unresponsive.
    pub(crate) fn unresponsive(&self, view: &View) -> Vec<Arc<Link>> {
        let links = view.peers().filter_map(|node| self.link(node));
        links.filter(|link| link.health.is_unresponsive()).collect()
    }
}

/// The link to each other member, by its id.
pub(crate) type LinkMap = BTreeMap<NodeId, Arc<Link>>;
