//! Extends a `CLIENT PAUSE` of all nodes to the members that start during it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::types::{NodeId, Phase};
use chickadee_cluster::ClientRequest;

use crate::NodeState;

/// The interval at which a member is told until it confirms the pause.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

impl NodeState {
    /// Tells each member that starts of the current pause, until this node stops.
    pub(crate) async fn pause_new_members(self: Arc<Self>) {
        let mut views = self.cluster_state.view_changes();
        let following = async {
            let mut known = BTreeSet::new();
            while views.changed().await.is_ok() {
                let view = self.cluster_state.view();
                let members = view.others().map(|member| &member.identity);
                let starting: BTreeSet<_> = members
                    .filter(|it| matches!(it.phase, Phase::Joining | Phase::Returning))
                    .map(|it| (it.node, it.generation))
                    .collect();
                if self.server.shared_pause().is_some() {
                    for (node, _) in starting.difference(&known) {
                        self.tasks.spawn("pause a member", Arc::clone(&self).pause_member(*node));
                    }
                }
                known = starting;
            }
        };
        self.tasks.stop_signal().until(following).await;
    }

    async fn pause_member(self: Arc<Self>, node: NodeId) {
        let remote = self.control.remote_clients();
        let telling = async {
            while let Some(spans) = self.server.shared_pause().filter(|_| !remote.is_gone(node)) {
                let answer = remote.ask(node, &ClientRequest::Pause(spans)).await;
                if answer.is_some_and(|it| it.count > 0) {
                    return;
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        self.tasks.stop_signal().until(telling).await;
    }
}
