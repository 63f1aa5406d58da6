//! Detects whether the cluster may have lost keys during an export or an import.
//!
//! If all copies of a slot are lost, the slot starts again empty, either after `cluster.ring_grace`
//! or when its nodes return without their data. No reply to a command reveals this loss. Without a
//! check, an export that lacks those keys would replace a good backup, and an import would count
//! them as copied.

use std::time::Duration;

use chickadee_system::runtime::clock::{Clock, SystemClock};
use serde_json::Value;

use crate::cli::admin_client::AdminClient;
use crate::cli::answer::Field;
use crate::cli::failure::Failure;

/// How often the members are queried while it is unknown whether one of them is still running.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The phrases with which `/v1/converged` describes a node that has stopped, and a node that has
/// restarted but has not rejoined yet.
const DOUBTS: [&str; 2] = ["does not answer", "has another placement"];

/// The members and the ring at the start of an export or an import.
#[derive(Debug)]
pub(super) struct RingMembers {
    members: Value,
    ring: Value,
    writes: Option<WriteSafety>,
}

/// What decides whether the writes of an import have survived the stop of a node.
#[derive(Debug)]
pub(super) struct WriteSafety {
    /// The number of copies that an acknowledged write is certain to have.
    pub(super) acked_copies: usize,
    /// The names of the nodes that handed their slots over whenever they stopped.
    pub(super) handed_over: Vec<String>,
}

impl RingMembers {
    pub(super) async fn fetch(admin_client: &AdminClient) -> Result<Self, Failure> {
        let mut ring: Value = admin_client.get("/v1/ring").await?;
        if let Some(nodes) = ring.get_mut("nodes").and_then(Value::as_array_mut) {
            // A node of weight 0 has no copy to lose.
            nodes.retain(|node| node["weight"] != 0);
        }
        Ok(Self { members: admin_client.get("/v1/members").await?, ring, writes: None })
    }

    /// Returns the same members, with checks that concern the writes since they were fetched.
    pub(super) fn for_writes(&self, safety: WriteSafety) -> Self {
        Self { members: self.members.clone(), ring: self.ring.clone(), writes: Some(safety) }
    }

    /// Returns the names of the ring's nodes that do not answer now, or have stopped or restarted.
    pub(super) async fn absent(&self, admin_client: &AdminClient) -> Result<Vec<String>, Failure> {
        let convergence = admin_client.get("/v1/converged").await?;
        let members = admin_client.get("/v1/members").await?;
        Ok(self.interrupted(&members, &convergence))
    }

    /// Fails if a slot may have lost all its copies, that is, if the number of nodes on the ring
    /// that have stopped or restarted reaches the number of copies per slot.
    ///
    /// Gossip takes seconds to detect a stop or a restart. So a node also counts as stopped if
    /// `/v1/converged` still describes it with one of the `DOUBTS` after `timeout`. The error
    /// advises the user to run `verb` again.
    pub(super) async fn check_copies(
        &self,
        admin_client: &AdminClient,
        timeout: Duration,
        verb: &str,
    ) -> Result<(), Failure> {
        let clock = SystemClock::new();
        let deadline = clock.now() + timeout;
        loop {
            let convergence = admin_client.get("/v1/converged").await?;
            let members = admin_client.get("/v1/members").await?;
            let names = self.interrupted(&members, &convergence);
            if self.are_few(&names) {
                return Ok(());
            }
            if !self.are_few(&self.interrupted(&members, &Value::Null)) || clock.now() >= deadline {
                return Err(self.possible_loss(&names, verb));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Like `check_copies`, but without querying the admin API. Only the nodes named in `steady`
    /// are known to have run throughout.
    pub(super) fn check_steady(&self, steady: &[String], verb: &str) -> Result<(), Failure> {
        let names = Field(&self.ring).at("nodes").items().map(|node| node.cell("name"));
        let names: Vec<String> = names.filter(|name| !steady.contains(name)).collect();
        if self.are_few(&names) { Ok(()) } else { Err(self.possible_loss(&names, verb)) }
    }

    /// Returns whether all keys survive the interruption of these nodes.
    fn are_few(&self, names: &[String]) -> bool {
        let Some(writes) = &self.writes else { return self.leave_a_copy(names) };
        let was_running = |name: &&String| {
            Field(&self.members).items().any(|it| it.cell("name") == **name && runs(it.0))
        };
        let crashed =
            names.iter().filter(was_running).filter(|it| !writes.handed_over.contains(it)).count();
        crashed == 0 || crashed < writes.acked_copies && self.leave_a_copy(names)
    }

    fn possible_loss(&self, names: &[String], verb: &str) -> Failure {
        let cause = if self.leave_a_copy(names) {
            "`cluster.acks` lets an acknowledged write be only"
        } else {
            "all copies of a slot may have been"
        };
        Failure::Failed(format!(
            "keys may be missing, because {cause} on nodes that stopped or restarted: {}. {verb} \
             again after `chickadee status --wait replicated`.",
            names.join(", ")
        ))
    }

    /// Returns whether these nodes are fewer than the copies of a slot, so that each slot has a
    /// copy elsewhere.
    fn leave_a_copy(&self, names: &[String]) -> bool {
        // A ring with fewer nodes than the replication factor has fewer copies.
        let nodes = Field(&self.ring).at("nodes").items().count().max(1);
        names.len() < nodes && (names.len() as u64) < self.ring["replicas"].as_u64().unwrap_or(1)
    }

    /// Returns a warning if members were already dead when the export began. They may be running on
    /// the other side of a network partition, with keys that this side lacks.
    pub(super) fn note(&self) -> Option<String> {
        let dead = Field(&self.members).items().filter(|member| member.0["state"] == "dead");
        let names: Vec<String> = dead.map(|member| member.cell("name")).collect();
        let note =
            format!("Dead members: {}. The file has no key that only they had.", names.join(", "));
        (!names.is_empty()).then_some(note)
    }

    /// Returns the names of the nodes on the ring that neither ran without interruption nor left
    /// gracefully, and of the nodes that may have stopped according to `convergence`. `now` and
    /// `convergence` are the current responses of `/v1/members` and `/v1/converged`.
    fn interrupted(&self, now: &Value, convergence: &Value) -> Vec<String> {
        let is_in_doubt = |name: &str| {
            let missing = Field(convergence).at("missing").items();
            let mut problems = missing.filter_map(|it| it.0.as_str()?.strip_prefix(name));
            problems.any(|it| it.strip_prefix(' ').is_some_and(|it| DOUBTS.contains(&it)))
        };
        let has_served = |id: &Value| {
            let [before, after] = [&self.members, now]
                .map(|members| Field(members).items().find(|member| member.0["id"] == *id));
            let (Some(Field(before)), Some(Field(after))) = (before, after) else { return false };
            let has_left = after["state"] == "left" && after["phase"] == "leaving";
            has_left || runs(before) && runs(after) && before["generation"] == after["generation"]
        };
        let nodes = Field(&self.ring).at("nodes").items();
        let nodes = nodes.filter(|it| !has_served(&it.0["id"]) || is_in_doubt(&it.cell("name")));
        nodes.map(|node| node.cell("name")).collect()
    }
}

fn runs(member: &Value) -> bool {
    member["state"] == "alive" || member["state"] == "suspect"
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
        let before = RingMembers { ring: json!({ "nodes": members }), members, writes: None };
        let now = json!([
            member("steady", "alive", "active", 1),
            member("slow", "suspect", "active", 1),
            member("gone", "left", "leaving", 1),
            member("died", "dead", "active", 1),
            member("restarted", "alive", "active", 2),
            member("paused", "left", "paused", 1),
            member("joined", "alive", "active", 1),
        ]);
        assert_eq!(before.interrupted(&now, &Value::Null), ids[3..]);
        let missing = ["steady is fenced", "slow does not answer", "gone has another placement"];
        assert_eq!(before.interrupted(&now, &json!({ "missing": missing })), ids[1..]);
    }
}
