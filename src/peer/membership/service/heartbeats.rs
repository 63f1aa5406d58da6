//! Sends and answers the heartbeats of [`crate::vitals`].

use std::collections::BTreeSet;

use chickadee_base::types::NodeId;

use super::task::MembershipTask;
use crate::membership::swim::heartbeat::{Heartbeat, HeartbeatKind};
use crate::vitals::ShardLoad;

impl MembershipTask {
    pub(super) fn request_heartbeats(&mut self, nodes: BTreeSet<NodeId>) {
        let requested = self.now();
        let asker = self.own.node;
        for node in nodes {
            if let Some(to) = self.core.member(node).map(|member| member.identity.gossip) {
                let request = Heartbeat { kind: HeartbeatKind::Request, node, asker, requested };
                self.core.send_heartbeat(to, request);
            }
        }
    }

    /// Handles the last packet, if it was a heartbeat or a request for one.
    pub(super) fn handle_heartbeat(&mut self) {
        let Some((from, heartbeat)) = self.core.poll_heartbeat() else { return };
        let Heartbeat { kind, node, asker, requested } = heartbeat;
        if kind != HeartbeatKind::Request {
            self.parts.vitals.record(node, requested, kind == HeartbeatKind::Busy);
        } else if node == self.own.node {
            let kind = match self.parts.vitals.shard_load() {
                ShardLoad::Responsive => HeartbeatKind::Responsive,
                ShardLoad::Busy => HeartbeatKind::Busy,
                ShardLoad::Stuck => return,
            };
            self.parts.vitals.note_answer(asker, self.now());
            self.core.send_heartbeat(from, Heartbeat { kind, ..heartbeat });
        }
    }
}
