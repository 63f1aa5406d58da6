//! The cluster level in the membership task: collecting the ranges of levels that the members
//! support, raising the level, and reporting progress. The rules are in [`level`](super::level).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::level::MISMATCH_REMEDY;
use chickadee_base::types::{Identity, Instant, LevelReport, MemberState, NodeId};
use thiserror::Error;

use crate::limits::PUSH_PULL_FANOUT;
use crate::membership::service::task::MembershipTask;
use crate::membership::swim::Membership;
use crate::wire::member::{Join, Levels};

/// The interval at which a pending upgrade is checked.
pub(super) const LEVEL_TICK: Duration = Duration::from_secs(1);

/// The time for which a version mismatch is reported. A node that was refused repeats its request
/// well within this time, which renews the report.
const MISMATCH_SHOWN: Duration = Duration::from_secs(45);

/// An error in raising the level. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum UpgradeError {
    /// Some members are not known to support a higher level. The operator must upgrade them, or
    /// remove the dead ones with `chickadee forget`.
    #[error(
        "the cluster stays at level {level}: not known to support a higher one: {}. Upgrade and \
         start these members, or remove dead ones with `chickadee forget`",
        .members.join(", ")
    )]
    Unsupported {
        /// The cluster's level.
        level: u16,
        /// The members, by name.
        members: Vec<String>,
    },
    /// There is no cluster yet.
    #[error("this node is in no cluster yet")]
    NotFormed,
    /// The member service is stopping.
    #[error("the node is stopping")]
    Stopping,
}

/// The members that this node knew before its restart, and has not seen since. They block an
/// upgrade, because they may run an older release.
#[derive(Debug)]
pub(super) struct FormerMembers {
    pub(super) nodes: BTreeSet<NodeId>,
    /// The time at which they stop counting as members.
    pub(super) until: Instant,
}

/// A refusal between this node and one of an incompatible release.
#[derive(Debug)]
pub(super) struct Mismatch {
    /// The other node's peer address.
    pub(super) peer: SocketAddr,
    text: String,
    /// The time at which it stops being reported, unless it happens again.
    until: Instant,
}

impl MembershipTask {
    /// Returns the level, and the ranges of this node and of all members that have not left.
    pub(super) fn levels(&self) -> Levels {
        self.level.to_levels(|node| {
            let stays = self.core.member(node).is_some_and(|it| it.state != MemberState::Left);
            node == self.own.node || stays
        })
    }

    /// Merges a peer's level and ranges.
    pub(super) fn merge_levels(&mut self, theirs: &Levels) {
        for support in theirs.supports.iter().filter(|support| support.node != self.own.node) {
            self.changed |= self.level.note(*support);
        }
        let had_level = self.level.current() != 0;
        if self.level.adopt(theirs.level) {
            self.changed = true;
            if had_level {
                log::info!(cluster_level = theirs.level, "cluster level raised by another member");
                self.push_pull_with_some();
            }
        }
    }

    /// Lowers this node's level to that of the cluster that a join comes from. This happens only if
    /// the join's sender is already in a cluster of the same name, while this node has just formed
    /// its own and has no other member.
    pub(super) fn yield_to_older_cluster(&mut self, now: Instant, join: &Join) {
        let is_alone = self.core.members().next().is_none();
        let is_member = join.formed && join.cluster == self.facts.name;
        if is_alone && is_member && self.level.step_down(now, join.levels.clone().level) {
            log::info!(
                cluster_level = self.level.current(),
                "adopted the level of an older cluster"
            );
            self.changed = true;
            self.rounds.level = Some(now);
        }
    }

    /// Records a refusal between this node and one of an incompatible release.
    pub(super) fn note_mismatch(&mut self, now: Instant, peer: SocketAddr, reason: &str) {
        if let Some(others) = self.throttles.mismatch.try_log(now) {
            let remedy = MISMATCH_REMEDY;
            log::warn!(%peer, reason, remedy, others, "version mismatch with another node");
        }
        // Keep reporting one peer until its report expires. Otherwise the published member table
        // would change with each request if several incompatible nodes took turns.
        if self.mismatch.as_ref().is_none_or(|known| known.peer == peer || known.until <= now) {
            let text = format!("{peer}: {reason}");
            self.changed |= self.mismatch.as_ref().is_none_or(|known| known.text != text);
            self.mismatch = Some(Mismatch { peer, text, until: now + MISMATCH_SHOWN });
        }
        self.rounds.level = self.rounds.level.or(Some(now + LEVEL_TICK));
    }

    /// Stops reporting a version mismatch that has not happened again.
    pub(super) fn expire_mismatch(&mut self, now: Instant) {
        self.changed |= self.mismatch.take_if(|known| known.until <= now).is_some();
    }

    /// Asks members for their ranges, and raises the level after the grace period: a delay that
    /// begins when all members support a higher level, and still allows a rollback. Schedules
    /// itself again only while an upgrade is pending or a version mismatch is reported.
    pub(super) fn level_round(&mut self, now: Instant) {
        self.expire_mismatch(now);
        let is_pending = self.level.is_pending();
        self.rounds.level = (is_pending || self.mismatch.is_some()).then(|| now + LEVEL_TICK);
        if !is_pending {
            return;
        }
        // Gossip carries no ranges, so ask the members whose range is unknown.
        let unknown =
            self.shuffled(|it| !it.is_gone() && self.level.support_of(&it.identity).is_none());
        for node in unknown.into_iter().take(PUSH_PULL_FANOUT) {
            self.push_pull(node);
        }
        let awaited = self.former.nodes.len();
        let is_over = self.former.until <= now;
        self.former.nodes.retain(|node| !is_over && self.core.member(*node).is_none());
        let before = self.level.raise_at();
        let due = self.level.handle_tick(now, &identities(&self.core));
        self.changed |= before != self.level.raise_at() || awaited != self.former.nodes.len();
        if let Some(level) = due.filter(|_| self.former.nodes.is_empty()) {
            self.raise(level);
        }
    }

    /// Raises the level as far as all members support. Returns the level afterwards.
    pub(super) fn upgrade(&mut self) -> Result<u16, UpgradeError> {
        if !self.is_formed() {
            return Err(UpgradeError::NotFormed);
        }
        let members = self.waiting_for_level();
        if !members.is_empty() {
            return Err(UpgradeError::Unsupported { level: self.level.current(), members });
        }
        if let Some(level) = self.level.reachable(&identities(&self.core)) {
            self.raise(level);
        }
        Ok(self.level.current())
    }

    fn raise(&mut self, level: u16) {
        if self.level.adopt(level) {
            log::info!(
                cluster_level = level,
                "cluster level raised: older releases cannot join any more"
            );
            self.changed = true;
            self.push_pull_with_some();
        }
    }

    /// Returns the names of the members that block a pending upgrade.
    fn waiting_for_level(&self) -> Vec<String> {
        if !self.level.is_pending() {
            return Vec::new();
        }
        let absent = self.former.nodes.iter().filter(|node| self.core.member(**node).is_none());
        let blockers = self.level.blockers(&identities(&self.core));
        let mut names: Vec<String> =
            blockers.iter().chain(absent).map(|it| self.name(*it)).collect();
        names.sort_unstable();
        names
    }

    /// Returns the level and the progress of an upgrade, for the published member table.
    pub(super) fn level_report(&self) -> LevelReport {
        let current = self.level.current();
        let waiting_for = self.waiting_for_level();
        let raise_at = self.level.raise_at().filter(|_| waiting_for.is_empty());
        let living = self.core.members().filter(|member| !member.is_gone());
        let too_old = living.filter(|member| {
            self.level.support_of(&member.identity).is_some_and(|levels| levels.newest < current)
        });
        LevelReport {
            current,
            supported: self.level.own().newest,
            waiting_for,
            raise_at: raise_at.map(|at| self.wall_at(at)),
            unsupported_by: too_old.map(|member| self.name(member.identity.node)).collect(),
            mismatch: self.mismatch.as_ref().map(|mismatch| mismatch.text.clone()),
        }
    }
}

/// Returns the other members that have not left. Paused and dead members may return.
fn identities(core: &Membership) -> Vec<&Identity> {
    let staying = core.members().filter(|member| member.state != MemberState::Left);
    // A placeholder has no known release, and blocks an upgrade only while it is awaited.
    staying
        .filter(|it| !(it.removed && it.identity.is_placeholder()))
        .map(|member| &member.identity)
        .collect()
}
