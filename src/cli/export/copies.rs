//! Notices that the cluster may have lost keys during an export.
//!
//! A slot whose copies are all gone starts empty: after `cluster.ring_grace`, or when its nodes
//! return without their data. No reply shows that, and a file without those keys would replace a
//! good backup.

use serde_json::Value;

use crate::cli::admin_client::AdminClient;
use crate::cli::answer::Field;
use crate::cli::failure::Failure;

/// The members and the ring at the start of an export.
#[derive(Debug)]
pub(super) struct RingMembers {
    members: Value,
    ring: Value,
}

impl RingMembers {
    pub(super) async fn fetch(admin_client: &AdminClient) -> Result<Self, Failure> {
        let ring = admin_client.get("/v1/ring").await?;
        Ok(Self { members: admin_client.get("/v1/members").await?, ring })
    }

    /// Fails if as many nodes of the ring have stopped or restarted as a slot has copies.
    pub(super) async fn check_copies(&self, admin_client: &AdminClient) -> Result<(), Failure> {
        let interrupted = self.interrupted(&admin_client.get("/v1/members").await?);
        let copies = self.ring["replicas"].as_u64().unwrap_or(1);
        if (interrupted.len() as u64) < copies {
            return Ok(());
        }
        Err(Failure::Failed(format!(
            "keys may be missing, because all copies of a slot may have been on nodes that stopped \
             or restarted: {}. Export again after `chickadee status --wait replicated`.",
            interrupted.join(", ")
        )))
    }

    /// Returns a warning if members were dead from the start. They may be running behind a network
    /// split, with keys that this side lacks.
    pub(super) fn note(&self) -> Option<String> {
        let dead = Field(&self.members).items().filter(|member| member.0["state"] == "dead");
        let names: Vec<String> = dead.map(|member| member.cell("name")).collect();
        let note =
            format!("Dead members: {}. The file has no key that only they had.", names.join(", "));
        (!names.is_empty()).then_some(note)
    }

    /// Returns the names of the ring's nodes that have neither run throughout nor left in order.
    fn interrupted(&self, now: &Value) -> Vec<String> {
        let has_served = |id: &Value| {
            let [before, after] = [&self.members, now]
                .map(|members| Field(members).items().find(|member| member.0["id"] == *id));
            let (Some(Field(before)), Some(Field(after))) = (before, after) else { return false };
            let runs = |member: &Value| member["state"] == "alive" || member["state"] == "suspect";
            let has_left = after["state"] == "left" && after["phase"] == "leaving";
            has_left || runs(before) && runs(after) && before["generation"] == after["generation"]
        };
        let nodes = Field(&self.ring).at("nodes").items();
        nodes.filter(|node| !has_served(&node.0["id"])).map(|node| node.cell("name")).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_that_died_restarted_paused_or_was_forgotten_is_interrupted() {
        let member = |id, state, phase, generation| json!({ "id": id, "name": id, "state": state, "phase": phase, "generation": generation });
        let ids = ["steady", "slow", "gone", "died", "restarted", "paused", "forgotten"];
        let members = json!(ids.map(|id| member(id, "alive", "active", 1)));
        let before = RingMembers { ring: json!({ "nodes": members }), members };
        let now = json!([
            member("steady", "alive", "active", 1),
            member("slow", "suspect", "active", 1),
            member("gone", "left", "leaving", 1),
            member("died", "dead", "active", 1),
            member("restarted", "alive", "active", 2),
            member("paused", "left", "paused", 1),
            member("joined", "alive", "active", 1),
        ]);
        assert_eq!(before.interrupted(&now), ids[3..]);
    }
}
