//! The members that this node has *left out*: it has excluded them and continued to serve.
//!
//! Such a member learns of the writes that it has missed only from a process that has them. If all
//! of those end first, its copies look complete. So the node file stores the exclusions, and the
//! next process compares them with the last notice that each member has received.

use std::collections::BTreeMap;
use std::sync::Mutex;

use chickadee_base::hlc;
use chickadee_base::types::{NodeId, Phase};
use chickadee_system::runtime::tasks::lock;
use tokio::sync::Notify;

use crate::failover::roles::Roles;

#[derive(Debug, Default)]
pub(crate) struct LeftOut {
    /// The clock at which each exclusion began. Some may have ended.
    since: Mutex<BTreeMap<NodeId, u64>>,
    grown: Notify,
}

impl LeftOut {
    /// Waits for a new exclusion.
    pub(crate) async fn grown(&self) {
        self.grown.notified().await;
    }
}

impl Roles {
    /// Records an exclusion that has just begun, and requests that it be stored. A stopping node
    /// without roles accepts no write, and loses its peers when it closes its connections.
    pub(crate) fn leave_out(&self, node: NodeId) {
        let is_stopping = matches!(self.context.view().phase, Phase::Paused | Phase::Leaving);
        let is_done = is_stopping && self.own_report().primary.is_empty();
        let mut since = lock(&self.left_out.since);
        since.retain(|other, _| *other != node && self.links.is_excluded(*other));
        if !is_done {
            since.insert(node, hlc::reading_at(self.context.wall()));
            self.left_out.grown.notify_one();
        }
    }

    /// Returns the exclusions for the node file. Those of the last process stay until this one has
    /// compared them, and also if it stops while it is blank.
    pub(crate) fn left_out_members(&self) -> BTreeMap<NodeId, u64> {
        let is_pending = self.warm_restart.is_recovering() && !self.warm_restart.has_served();
        if is_pending || self.fence.has_resigned() && self.is_blank() {
            return self.restart_options().left_out;
        }
        let mut members = lock(&self.left_out.since).clone();
        members.retain(|node, _| self.links.is_excluded(*node));
        members
    }
}
