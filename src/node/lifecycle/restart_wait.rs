//! Carries out the wait of a restarted cluster: keeps the absent members on the ring, logs them,
//! and takes them off it at the end. `cluster::failover::roles::restart` has the rules.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::NodeId;
use chickadee_cluster::limits::JOIN_DELAY;
use chickadee_peer::membership::service::MemberInfo;

use crate::NodeState;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_secs(30);

impl NodeState {
    pub(crate) async fn run_restart_wait(self: Arc<Self>) {
        let mut views = self.cluster_state.view_changes();
        let waiting = async {
            loop {
                let held = self.await_members().await;
                // A merge with a restarted node can bring placeholders at any time.
                let is_held = |it: &MemberInfo| it.is_placed() && it.identity.is_placeholder();
                if !held.is_empty() || self.cluster_state.view().table.members.iter().any(is_held) {
                    self.members.end_wait().await;
                }
                if views.changed().await.is_err() {
                    return;
                }
            }
        };
        self.tasks.stop_signal().until(waiting).await;
    }

    /// Returns the members that are still missing when the wait ends.
    async fn await_members(&self) -> BTreeSet<NodeId> {
        let mut held = BTreeSet::new();
        let mut log_at = self.clock.now();
        while !self.cluster_state.is_wait_over() {
            if self.members.ids().has_met_snapshot {
                self.cluster_state.expect_snapshots();
            }
            let wait = self.cluster_state.review_restart_wait();
            // The nodes that were looking for the cluster too must not be given up.
            if let Some(wait) = wait.as_ref().filter(|it| it.waited >= JOIN_DELAY) {
                for node in &wait.retired {
                    self.members.forget(*node).await;
                }
                self.apply_end_of_search();
            }
            let (missing, left) = wait.map(|it| (it.missing, it.left)).unwrap_or_default();
            let now = self.clock.now();
            if missing != held {
                held = missing;
                log_at = now + JOIN_DELAY;
                self.members.set_awaited(held.clone()).await;
            } else if !held.is_empty() && log_at <= now {
                log_at = now + LOG_INTERVAL;
                let missing = self.names_of(&held);
                log::warn!(missing, seconds_left = left.as_secs(), "waiting for absent members");
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        if !held.is_empty() {
            log::warn!(missing = self.names_of(&held), "the wait for absent members ended");
        }
        held
    }

    /// Ends the wait if it has passed, or the operator has ended it, before the cluster was formed.
    fn apply_end_of_search(&self) {
        let ids = self.members.ids();
        if ids.has_given_up {
            self.give_up_absent_members();
        } else if ids.has_waited {
            self.cluster_state.end_restart_wait();
        }
    }

    pub(super) fn names_of(&self, nodes: &BTreeSet<NodeId>) -> String {
        let table = self.members.table();
        let name =
            |node: &NodeId| table.get(*node).map_or_else(|| node.to_string(), MemberInfo::name);
        let mut names: Vec<_> = nodes.iter().map(name).collect();
        names.sort_unstable();
        names.join(" ")
    }

    /// Continues without the absent members, on the operator's command. Returns whether this node
    /// was waiting for any, or counted them as voters.
    pub(crate) fn give_up_absent_members(&self) -> bool {
        let was_waiting = self.cluster_state.awaited_members() > 0;
        let had_any = self.cluster_state.give_up_former_members() || was_waiting;
        if had_any {
            self.cluster_state.end_restart_wait();
        }
        had_any
    }
}
