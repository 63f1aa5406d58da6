//! The verdicts on nodes whose users or settings differ. Nodes compare digests, so a verdict names
//! nodes and settings, but no user and no value.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use chickadee_base::types::{MemberState, NodeId, StatId, WallMillis};
use chickadee_system::config::compared;

use super::Level;
use super::health_input::{HealthInput, Member};
use super::verdict::Verdict;
use super::words::named;

/// The longest pause in a rollout. Kubernetes takes over a minute to update a mounted file, and a
/// rolling restart waits for each node.
const ROLLOUT_PAUSE_MILLIS: u64 = 120_000;

/// Returns the running members that report a digest, each with that digest.
fn digests(input: &HealthInput, id: StatId) -> impl Iterator<Item = (&Member, u64)> {
    let is_running = |it: &&Member| matches!(it.state, MemberState::Alive | MemberState::Suspect);
    let running = input.members.iter().filter(is_running);
    running.map(move |it| (it, it.stat(id))).filter(|(_, digest)| *digest != 0)
}

/// The members that disagree on one digest.
struct Disagreement<'a> {
    /// The largest group with equal digests.
    most: Vec<&'a Member>,
    rest: Vec<&'a Member>,
}

fn disagreement(input: &HealthInput, id: StatId) -> Option<Disagreement<'_>> {
    let mut groups: BTreeMap<u64, Vec<&Member>> = BTreeMap::new();
    digests(input, id).for_each(|(member, digest)| groups.entry(digest).or_default().push(member));
    let (_, usual) =
        digests(input, id).min_by_key(|it| Reverse(groups.get(&it.1).map(Vec::len)))?;
    let rest: Vec<_> = digests(input, id).filter(|it| it.1 != usual).map(|it| it.0).collect();
    (!rest.is_empty()).then_some(Disagreement { most: groups.remove(&usual)?, rest })
}

/// Returns each compared setting, with the members whose value differs from the most common one.
pub fn differing_members(
    input: &HealthInput,
) -> impl Iterator<Item = (&'static str, Vec<&Member>)> {
    let rest = |id| disagreement(input, id).map(|it| it.rest).unwrap_or_default();
    compared::settings().map(move |(row, id)| (row.key, rest(id)))
}

/// The progress of one change across the cluster.
#[derive(Debug, Default)]
struct Rollout {
    /// The last digest of each member while they differ, kept while it restarts.
    known: BTreeMap<NodeId, u64>,
    /// The time since which the digests have differed without a change.
    paused_since: Option<WallMillis>,
}

/// The rollouts of users and settings that have not reached all nodes.
#[derive(Debug, Default)]
pub(super) struct Rollouts(BTreeMap<StatId, Rollout>);

impl Rollouts {
    /// Records the digests of a health input.
    pub(super) fn note_digests(&mut self, input: &HealthInput) {
        for id in compared::settings().map(|(_, id)| id).chain([StatId::USERS_DIGEST]) {
            let mut first = None;
            if digests(input, id).all(|(_, digest)| *first.get_or_insert(digest) == digest) {
                self.0.remove(&id);
                continue;
            }
            let Rollout { known, paused_since } = self.0.entry(id).or_default();
            known.retain(|node, _| input.members.iter().any(|it| it.node == *node));
            for (member, digest) in digests(input, id) {
                if known.insert(member.node, digest).is_some_and(|before| before != digest) {
                    *paused_since = None;
                }
            }
            paused_since.get_or_insert(input.now);
        }
    }

    /// Returns a verdict for each rollout that seems to have ended before it reached all nodes.
    pub(super) fn warnings(&self, input: &HealthInput) -> Vec<Verdict> {
        let lasting = |id| {
            let paused = input.now.saturating_since(self.0.get(&id)?.paused_since?);
            disagreement(input, id).filter(|_| paused >= ROLLOUT_PAUSE_MILLIS)
        };
        let users = lasting(StatId::USERS_DIGEST).map(|it| it.of_users());
        let settings =
            compared::settings().filter_map(|(row, id)| Some(lasting(id)?.of_setting(row.key)));
        users.into_iter().chain(settings).collect()
    }
}

impl Disagreement<'_> {
    fn of_users(&self) -> Verdict {
        let Self { most, rest } = self;
        Verdict {
            level: Level::Care,
            said: format!("The users on {} differ from those on {}.", named(rest), named(most)),
            cost: "A client's access depends on the node that it connects to.".to_owned(),
            advice: "Give all nodes the same `client.acl_file` and `client.password_file`, and \
                     reload them."
                .to_owned(),
        }
    }

    fn of_setting(&self, key: &str) -> Verdict {
        let Self { most, rest } = self;
        Verdict {
            level: Level::Care,
            said: format!("`{key}` on {} differs from that on {}.", named(rest), named(most)),
            cost: "Keys and clients are treated differently from node to node.".to_owned(),
            advice: "Give all nodes the same value; then reload them, or restart them if need be."
                .to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Observer;
    use crate::tests::{health_input, set_stat};

    #[test]
    fn a_different_setting_is_named_although_another_one_is_being_rolled_out() {
        let id = |key| compared::settings().find(|(row, _)| row.key == key).unwrap().1;
        let mut observer = Observer::default();
        let mut said = |seconds: u64, policies: [u64; 3]| {
            let mut input = health_input(4);
            input.now.0 += seconds * 1_000;
            for (member, protect) in [5, 6, 6].into_iter().enumerate() {
                set_stat(&mut input, member, id("memory.protect"), protect);
                set_stat(&mut input, member, id("memory.policy"), policies[member]);
            }
            observer.judge(input).said
        };
        assert!(said(0, [2, 1, 1]).starts_with("All well"));
        let expected = "`memory.protect` on node1 differs from that on node2 and node3.";
        assert_eq!(said(120, [2, 2, 1]), expected);
    }

    #[test]
    fn different_users_are_reported_once_their_rollout_has_stopped() {
        let mut observer = Observer::default();
        let mut said = |seconds: u64, digests: [u64; 4]| {
            let mut input = health_input(4);
            input.now.0 += seconds * 1_000;
            for (member, digest) in digests.into_iter().enumerate() {
                set_stat(&mut input, member, StatId::USERS_DIGEST, digest);
            }
            Some(observer.judge(input).said).filter(|said| said.contains("users"))
        };
        // The last node has reported no digest.
        assert_eq!(said(0, [7, 7, 7, 0]), None);
        assert_eq!(said(200, [8, 7, 7, 0]), None);
        assert_eq!(said(300, [8, 8, 7, 0]), None);
        assert_eq!(said(419, [8, 8, 7, 0]), None);
        let expected = "The users on node3 differ from those on node1 and node2.";
        assert_eq!(said(420, [8, 8, 7, 0]).unwrap(), expected);
        assert_eq!(said(421, [8, 8, 8, 0]), None);
    }
}
