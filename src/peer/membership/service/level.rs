//! The rules of the cluster level, as a state machine without I/O.
//!
//! Each node knows the cluster's level and the range of levels that each member supports. Both
//! travel with every join and push-pull.
//!
//! - The level only rises: of two levels the higher one wins. The one exception is a node that has
//!   formed a cluster alone within the last 75 seconds and is then contacted by a running cluster
//!   of a lower level: it *steps down* to that level.
//! - A stored level below this node's range is *retired*. The node then asks to join without a
//!   level, so a cluster that still runs at a retired level refuses it, and is not raised by it. A
//!   cluster that it forms has the oldest level of the range.
//! - A range is valid for one generation of a member, because the member may restart with an older
//!   release. The range of a paused or dead member stays valid until the member starts again.
//! - A member's optional ports (for TLS and Sentinel clients) travel with its range, because they
//!   also belong to one generation.
//! - A node raises the level when every member that has not left is known to support the new one.
//!   After a restart it also waits up to `ring_grace` for the members in its node file.
//! - A node understands all messages of its range, so nodes need not switch at the same moment.
//! - A join is refused if it would put any node outside its range.
//! - Only the handshake of a join offers versions below the level, so that an older node is refused
//!   and does not form its own cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use chickadee_base::types::{Generation, Identity, Instant, NodeId, OptionalPorts, Phase};

use crate::limits::MEMBERS_MAX;
use crate::membership::service::forming::NEW_CLUSTER_PERIOD;
use crate::wire::hello::Protocols;
use crate::wire::member::{JoinRefusal, LevelSupport, Levels};

/// The cluster level and its support among the members.
#[derive(Debug)]
pub(super) struct LevelState {
    /// The cluster's level; 0 until this node has joined or formed a cluster.
    current: u16,
    /// Whether the stored level is retired.
    was_retired: bool,
    own: Protocols,
    own_ports: OptionalPorts,
    grace: Duration,
    supports: BTreeMap<NodeId, LevelSupport>,
    /// The level at which this node would form a new cluster: the lowest that another *starter* (a
    /// node that is still looking for a cluster) asked for, within this node's own range.
    founding: u16,
    /// The time at which this node formed a new cluster, if it did.
    founded_at: Option<Instant>,
    /// A level above the current one that all members support, and the time since which they do.
    candidate: Option<(u16, Instant)>,
}

impl LevelState {
    /// Creates the state of a node that supports `own`. `stored` is its last level, or 0.
    pub(super) const fn new(stored: u16, own: Protocols, grace: Duration) -> Self {
        let supports = BTreeMap::new();
        let was_retired = stored != 0 && stored < own.oldest;
        Self {
            current: if was_retired { 0 } else { stored },
            was_retired,
            own,
            own_ports: OptionalPorts::NONE,
            grace,
            supports,
            founding: if was_retired { own.oldest } else { own.newest },
            founded_at: None,
            candidate: None,
        }
    }

    /// Forgets the level of a cluster that this node abandons.
    pub(super) fn start_over(&mut self) {
        let supports = std::mem::take(&mut self.supports);
        *self = Self { own_ports: self.own_ports, supports, ..Self::new(0, self.own, self.grace) };
    }

    /// Sets the optional ports that this node announces. Call it before [`Self::note_own`].
    pub(super) const fn set_own_ports(&mut self, ports: OptionalPorts) {
        self.own_ports = ports;
    }

    /// Returns the cluster's level; 0 if there is none yet.
    pub(super) const fn current(&self) -> u16 {
        self.current
    }

    /// Returns whether this node's last cluster was at a retired level, and it has no other yet.
    /// That cluster may still run, and must not take this node for its returning member.
    pub(super) const fn is_retired(&self) -> bool {
        self.was_retired && self.current == 0
    }

    /// Returns the levels that this node supports.
    pub(super) const fn own(&self) -> Protocols {
        self.own
    }

    /// Returns the level at which this node asks to join.
    pub(super) fn join_level(&self) -> u16 {
        self.current.max(self.own.oldest)
    }

    /// Returns whether this node supports a higher level than its cluster has.
    pub(super) const fn is_pending(&self) -> bool {
        self.current != 0 && self.current < self.own.newest
    }

    /// Returns the form sent to peers: the level, and the ranges of the nodes that `include`
    /// accepts.
    pub(super) fn to_levels(&self, include: impl Fn(NodeId) -> bool) -> Levels {
        let supports = self.supports.values().filter(|support| include(support.node));
        Levels { level: self.current, supports: supports.copied().collect() }
    }

    /// Returns the range of a member; `None` if it is not known for its current generation.
    pub(super) fn support_of(&self, member: &Identity) -> Option<Protocols> {
        let support = self.supports.get(&member.node)?;
        (support.generation >= member.generation).then_some(support.levels)
    }

    /// Returns the optional ports that a node last announced.
    pub(super) fn ports_of(&self, node: NodeId) -> OptionalPorts {
        self.supports.get(&node).map_or(OptionalPorts::NONE, |support| support.ports)
    }

    /// Records this node's own range under a generation.
    pub(super) fn note_own(&mut self, node: NodeId, generation: Generation) {
        let support = LevelSupport { node, generation, levels: self.own, ports: self.own_ports };
        self.supports.insert(node, support);
    }

    /// Records the range of a node. Returns whether it was stored: it is ignored if a range of the
    /// same or a later generation is known, or if there is no room for another node.
    pub(super) fn note(&mut self, support: LevelSupport) -> bool {
        let has_capacity = self.supports.len() < MEMBERS_MAX;
        let known = self.supports.get(&support.node);
        let is_news = known.map_or(has_capacity, |known| support.generation > known.generation);
        if is_news {
            self.supports.insert(support.node, support);
        }
        is_news
    }

    /// Forgets the ranges of nodes that are not members.
    pub(super) fn keep_only(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.supports.retain(|node, _| is_member(*node));
    }

    /// Adopts a level that is higher than the current one and supported. Returns whether it did.
    pub(super) const fn adopt(&mut self, level: u16) -> bool {
        let adopts = level > self.current && self.own.speak(level);
        if adopts {
            self.current = level;
            self.candidate = None;
        }
        adopts
    }

    /// Records the levels of another starter. A cluster that this node forms must admit that
    /// starter, and must not prevent that starter's rollback to an older release.
    pub(super) fn note_starter(&mut self, theirs: &Levels, phase: Phase) {
        let newest = theirs.supports.iter().map(|support| support.levels.newest).min();
        // A starter that returns without a level has a retired one.
        let is_new = theirs.level == 0 && phase != Phase::Returning;
        let wanted = newest.filter(|_| is_new).unwrap_or(theirs.level);
        self.founding = self.founding.min(wanted).max(self.own.oldest);
    }

    /// Sets the level of a cluster that this node forms. A cluster that restarts keeps its level.
    pub(super) const fn form(&mut self, now: Instant) {
        if self.current == 0 {
            self.current = self.founding;
            self.founded_at = Some(now);
        }
    }

    /// Adopts the lower level of a running cluster, if this node has only just formed its own.
    /// Returns whether it did. The caller must check that this node's cluster has no other member.
    ///
    /// A seed that restarts with an empty data folder and no seeds of its own forms a cluster at
    /// once. At a higher level it would refuse its old cluster, or prevent that cluster's rollback.
    pub(super) fn step_down(&mut self, now: Instant, level: u16) -> bool {
        let is_new =
            self.founded_at.is_some_and(|at| now.saturating_since(at) < NEW_CLUSTER_PERIOD);
        let steps_down = is_new && level < self.current && self.own.speak(level);
        if steps_down {
            self.current = level;
            self.founded_at = None;
        }
        steps_down
    }

    /// Checks that all nodes of both sides can work at the level that a join would result in.
    /// `ours` and `theirs` hold each side's level, and the ranges of its nodes that have not left.
    pub(super) fn check_join(ours: &Levels, theirs: &Levels) -> Result<(), JoinRefusal> {
        let level = ours.level.max(theirs.level);
        // Check only a side whose level would rise. On a side that is already at this level, the
        // join changes nothing about which nodes can take part.
        let rising = [ours, theirs].into_iter().filter(|side| side.level < level);
        let mut supports = rising.flat_map(|side| &side.supports);
        match supports.find(|support| !support.levels.speak(level)) {
            None => Ok(()),
            Some(&LevelSupport { node, levels, .. }) if levels.newest < level => {
                Err(JoinRefusal::ReleaseTooOld { level, node, newest: levels.newest })
            }
            Some(&LevelSupport { node, levels, .. }) => {
                Err(JoinRefusal::ReleaseTooNew { level, node, oldest: levels.oldest })
            }
        }
    }

    /// Returns the members that are not known to support the next level.
    pub(super) fn blockers(&self, members: &[&Identity]) -> Vec<NodeId> {
        let blocks = |member: &&&Identity| {
            self.support_of(member).is_none_or(|levels| levels.newest <= self.current)
        };
        members.iter().filter(blocks).map(|member| member.node).collect()
    }

    /// Returns the highest level above the current one that this node and all members support.
    pub(super) fn reachable(&self, members: &[&Identity]) -> Option<u16> {
        let mut newest = members.iter().map(|member| Some(self.support_of(member)?.newest));
        let level = newest.try_fold(self.own.newest, |level, newest| Some(level.min(newest?)))?;
        (self.current != 0 && level > self.current).then_some(level)
    }

    /// Advances the *grace period*, which begins when all members support a higher level, and
    /// during which a rollback is still possible. Once it is over, returns the level to raise the
    /// cluster to.
    ///
    /// A member whose range is unknown, as after each restart, delays the raise. Only a member that
    /// is known to lack the level restarts the grace period.
    pub(super) fn handle_tick(&mut self, now: Instant, members: &[&Identity]) -> Option<u16> {
        let mut known = members.iter().filter_map(|member| self.support_of(member));
        if self.candidate.is_some_and(|(level, _)| known.any(|levels| levels.newest < level)) {
            self.candidate = None;
        }
        let reachable = self.reachable(members)?;
        let (level, since) = *self.candidate.get_or_insert((reachable, now));
        (now.saturating_since(since) >= self.grace).then_some(level)
    }

    /// Returns when the grace period ends, if it has begun.
    pub(super) fn raise_at(&self) -> Option<Instant> {
        self.candidate.map(|(_, since)| since + self.grace)
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::Weight;

    use super::*;

    const OLD: Protocols = Protocols { oldest: 1, newest: 1 };
    const BOTH: Protocols = Protocols { oldest: 1, newest: 2 };
    const NEW: Protocols = Protocols { oldest: 2, newest: 3 };

    fn at(minutes: u64) -> Instant {
        Instant::from_origin(Duration::from_mins(minutes))
    }

    fn member(node: u128, generation: u64) -> Identity {
        Identity {
            node: NodeId(node),
            gossip: ([10, 0, 0, 1], 7400).into(),
            generation: Generation(generation),
            revision: 0,
            phase: Phase::Active,
            weight: Weight::DEFAULT,
            zone: 0,
        }
    }

    fn support(node: u128, generation: u64, levels: Protocols) -> LevelSupport {
        LevelSupport {
            node: NodeId(node),
            generation: Generation(generation),
            levels,
            ports: OptionalPorts::NONE,
        }
    }

    fn side(level: u16, ranges: &[Protocols]) -> Levels {
        let supports = (1..).zip(ranges).map(|(node, levels)| support(node, 1, *levels));
        Levels { level, supports: supports.collect() }
    }

    fn upgraded() -> LevelState {
        LevelState::new(1, BOTH, Duration::from_hours(1))
    }

    #[test]
    fn the_grace_period_begins_when_the_last_member_supports_the_level() {
        let mut state = upgraded();
        state.note(support(1, 1, OLD));
        assert_eq!(state.handle_tick(at(0), &[&member(1, 1)]), None);
        assert_eq!(state.handle_tick(at(600), &[&member(1, 1)]), None);
        assert_eq!(state.blockers(&[&member(1, 1)]), [NodeId(1)]);
        state.note(support(1, 2, BOTH));
        assert_eq!(state.handle_tick(at(601), &[&member(1, 2)]), None);
        assert_eq!(state.raise_at(), Some(at(661)));
        assert_eq!(state.handle_tick(at(660), &[&member(1, 2)]), None);
        assert_eq!(state.handle_tick(at(661), &[&member(1, 2)]), Some(2));
    }

    #[test]
    fn a_restart_delays_the_raise_and_a_rollback_restarts_the_grace_period() {
        let mut state = upgraded();
        state.note(support(1, 1, BOTH));
        state.handle_tick(at(0), &[&member(1, 1)]);
        assert_eq!(state.handle_tick(at(61), &[&member(1, 2)]), None, "it may be a rollback");
        state.note(support(1, 2, BOTH));
        assert_eq!(state.handle_tick(at(62), &[&member(1, 2)]), Some(2));

        state.note(support(1, 3, OLD));
        assert_eq!(state.handle_tick(at(63), &[&member(1, 3)]), None);
        assert!(!state.note(support(1, 2, BOTH)), "an earlier generation is ignored");
        state.note(support(1, 4, BOTH));
        assert_eq!(state.handle_tick(at(64), &[&member(1, 4)]), None);
        assert_eq!(state.raise_at(), Some(at(124)));
    }

    #[test]
    fn the_level_only_rises_and_only_to_a_supported_one() {
        let mut state = upgraded();
        assert!(!state.adopt(3) && state.adopt(2) && !state.adopt(1));
        assert_eq!(state.current(), 2);
    }

    #[test]
    fn a_new_cluster_has_the_newest_level_that_its_first_nodes_allow() {
        let formed = |stored, starters: &[Levels]| {
            let mut state = LevelState::new(stored, BOTH, Duration::ZERO);
            for starter in starters {
                state.note_starter(starter, Phase::Joining);
            }
            state.form(at(0));
            state.current()
        };
        assert_eq!(formed(0, &[]), 2);
        assert_eq!(formed(0, &[side(0, &[BOTH])]), 2);
        assert_eq!(formed(0, &[side(0, &[BOTH]), side(1, &[OLD])]), 1);
        assert_eq!(formed(0, &[side(1, &[BOTH])]), 1, "that node can still roll back");
        assert_eq!(formed(1, &[]), 1, "a restart raises nothing");
    }

    #[test]
    fn a_retired_level_becomes_the_oldest_supported_one_whichever_node_forms() {
        let retired = LevelState::new(1, NEW, Duration::ZERO);
        assert!(retired.is_retired() && retired.current() == 0);
        let mut empty = LevelState::new(0, NEW, Duration::ZERO);
        empty.note_starter(&side(0, &[NEW]), Phase::Returning);
        for mut state in [retired, empty] {
            state.form(at(0));
            assert_eq!((state.current(), state.is_retired()), (2, false));
        }
    }

    #[test]
    fn a_join_is_refused_if_it_would_exclude_a_node() {
        let check = |ours, theirs| LevelState::check_join(&ours, &theirs);
        let too_old =
            |node| Err(JoinRefusal::ReleaseTooOld { level: 2, node: NodeId(node), newest: 1 });
        assert_eq!(check(side(1, &[BOTH]), side(1, &[OLD])), Ok(()));
        assert_eq!(check(side(2, &[BOTH]), side(1, &[BOTH])), Ok(()));
        assert_eq!(check(side(2, &[BOTH]), side(0, &[NEW])), Ok(()));
        assert_eq!(check(side(2, &[BOTH]), side(1, &[OLD])), too_old(1));
        assert_eq!(check(side(1, &[BOTH, OLD]), side(2, &[BOTH])), too_old(2));
        assert_eq!(
            check(side(1, &[BOTH]), side(0, &[NEW])),
            Err(JoinRefusal::ReleaseTooNew { level: 1, node: NodeId(1), oldest: 2 })
        );
    }
}
