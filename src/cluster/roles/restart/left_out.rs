//! The members that this node has *left out*: it has excluded them and continued to serve.
//!
//! Such a member learns of the writes that it has missed only from a process that has them. If all
//! of those end first, its copies look complete. So the node file stores the exclusions, and the
//! next process compares them with the last notice that each member has received.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use chickadee_base::hlc;
use chickadee_base::types::NodeId;
use chickadee_system::runtime::tasks::lock;
use tokio::sync::Notify;

use crate::roles::Roles;

#[derive(Debug, Default)]
pub(crate) struct LeftOut {
    /// The clock at which each exclusion began. Some may have ended.
    since: Mutex<BTreeMap<NodeId, u64>>,
    grown: Notify,
    /// The clock at which this node has last received an exclusion notice; 0 if it never has.
    told_at: AtomicU64,
}

impl LeftOut {
    /// Waits for a new exclusion.
    pub(crate) async fn grown(&self) {
        self.grown.notified().await;
    }

    pub(super) fn told_at(&self) -> u64 {
        self.told_at.load(Ordering::Relaxed)
    }
}

impl Roles {
    /// Records an exclusion that has just begun, and requests that it be stored.
    pub(crate) fn leave_out(&self, node: NodeId) {
        let mut since = lock(&self.left_out.since);
        since.retain(|node, _| self.links.is_excluded(*node));
        since.insert(node, hlc::reading_at(self.context.wall()));
        self.left_out.grown.notify_one();
    }

    pub(crate) fn note_told(&self) {
        self.left_out.told_at.store(hlc::reading_at(self.context.wall()), Ordering::Relaxed);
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
