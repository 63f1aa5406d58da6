//! The verdict on nodes that have different users. It names nodes, and nothing about the users.

use std::collections::BTreeMap;

use chickadee_base::types::{FigureId, MemberState, NodeId, WallMillis};

use super::Level;
use super::scene::{Member, Scene};
use super::verdict::Verdict;
use super::words::named;

/// The longest pause in a rollout of users. Kubernetes takes over a minute to update a mounted
/// file, and a rolling restart waits for each node.
const ROLLOUT_PAUSE_MILLIS: u64 = 120_000;

/// Returns the running members that report a digest of their users, each with that digest.
fn digests(scene: &Scene) -> impl Iterator<Item = (&Member, u64)> {
    let is_running = |it: &&Member| matches!(it.state, MemberState::Alive | MemberState::Suspect);
    let running = scene.members.iter().filter(is_running);
    running.map(|it| (it, it.figure(FigureId::USERS_DIGEST))).filter(|(_, digest)| *digest != 0)
}

/// The progress of a change of users across the cluster.
#[derive(Debug, Default)]
pub(super) struct UsersRollout {
    /// The last digest of each member, kept while it restarts.
    known: BTreeMap<NodeId, u64>,
    /// The time since which the users have differed without a change.
    paused_since: Option<WallMillis>,
}

impl UsersRollout {
    /// Records a scene. Returns whether the users differ, and the rollout seems to have ended.
    pub(super) fn note_digests(&mut self, scene: &Scene) -> bool {
        self.known.retain(|node, _| scene.members.iter().any(|it| it.node == *node));
        let mut first = None;
        let mut differ = false;
        for (member, digest) in digests(scene) {
            differ |= *first.get_or_insert(digest) != digest;
            if self.known.insert(member.node, digest).is_some_and(|before| before != digest) {
                self.paused_since = None;
            }
        }
        self.paused_since = differ.then_some(self.paused_since.unwrap_or(scene.now));
        self.paused_since.is_some_and(|it| scene.now.saturating_since(it) >= ROLLOUT_PAUSE_MILLIS)
    }
}

/// Returns the verdict that sets the largest group with equal users against the other members.
pub(super) fn has_different_users(scene: &Scene) -> Option<Verdict> {
    let others = |digest: u64| digests(scene).filter(move |it| it.1 != digest).map(|it| it.0);
    let (_, usual) = digests(scene).min_by_key(|(_, digest)| others(*digest).count())?;
    let most: Vec<_> = digests(scene).filter(|it| it.1 == usual).map(|it| it.0).collect();
    let rest: Vec<_> = others(usual).collect();
    (!rest.is_empty()).then(|| Verdict {
        level: Level::Care,
        said: format!("The users on {} differ from those on {}.", named(&rest), named(&most)),
        cost: "A client's access depends on the node that it connects to.".to_owned(),
        advice: "Give all nodes the same `client.acl_file` and `client.password_file`, and reload \
                 them."
            .to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overview::Observer;
    use crate::overview::tests::{scene, set_figure};

    #[test]
    fn different_users_are_reported_once_their_rollout_has_stopped() {
        let mut observer = Observer::default();
        let mut said = |seconds: u64, digests: [u64; 4]| {
            let mut scene = scene(4);
            scene.now.0 += seconds * 1_000;
            for (member, digest) in digests.into_iter().enumerate() {
                set_figure(&mut scene, member, FigureId::USERS_DIGEST, digest);
            }
            Some(observer.judge(scene).said).filter(|said| said.contains("users"))
        };
        // The last node runs a release that reports no digest.
        assert_eq!(said(0, [7, 7, 7, 0]), None);
        assert_eq!(said(200, [8, 7, 7, 0]), None);
        assert_eq!(said(300, [8, 8, 7, 0]), None);
        assert_eq!(said(419, [8, 8, 7, 0]), None);
        let expected = "The users on node3 differ from those on node1 and node2.";
        assert_eq!(said(420, [8, 8, 7, 0]).unwrap(), expected);
        assert_eq!(said(421, [8, 8, 8, 0]), None);
    }
}
