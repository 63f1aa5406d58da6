//! Keeps disconnecting the subscribers of a node that is cut off from most of its cluster.
//!
//! The watch in `cluster/events/publisher` disconnects subscribers when members fall silent, and
//! when they return. In between, it must assume that they are dead. But if they are the majority,
//! they probably serve, and a client that subscribes here misses their messages.
//!
//! They may still be gone for good. So the interval grows with the length of the silence, and a
//! member whose port is closed does not count.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::NodeId;
use chickadee_system::runtime::clock::within;
use futures_util::future::join_all;

use crate::NodeState;

/// The interval of the checks, which is also the shortest one between two disconnections.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The length of the silence, divided by the interval between two disconnections.
const BACKOFF_DIVISOR: u32 = 8;
/// How long a host may take to report a closed port.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);

impl NodeState {
    /// Reports gaps to the subscribers while this node is isolated, until it stops.
    pub(crate) async fn watch_isolation(self: Arc<Self>) {
        let channels = self.cluster_state.channels();
        let watching = async {
            let mut last_gap = self.clock.now();
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                let Some((silent, age)) = self.control.silent_majority() else { continue };
                let is_due = age >= CHECK_INTERVAL
                    && self.clock.now() >= last_gap + age / BACKOFF_DIVISOR
                    && (channels.expects_messages() || channels.want_events());
                if is_due && self.may_any_run(&silent).await {
                    last_gap = self.clock.now();
                    self.control.report_event_gap();
                    let clients = channels.miss_messages();
                    if clients > 0 {
                        log::warn!(clients, "subscribers closed: most members do not answer");
                    }
                }
            }
        };
        self.tasks.stop_signal().until(watching).await;
    }

    /// Returns whether the process of any of these silent nodes may still run.
    async fn may_any_run(&self, nodes: &[NodeId]) -> bool {
        let view = self.cluster_state.view();
        let mut probes = Vec::new();
        for node in nodes {
            let Some(address) = view.peer_address(*node) else { return true };
            probes.push(within(PROBE_TIMEOUT, self.net.is_udp_port_closed(address)));
        }
        join_all(probes).await.into_iter().any(|is_closed| is_closed != Some(true))
    }
}
