//! Abandoning a cluster for another. [`precedence`](super::precedence) decides when.
//!
//! A node yields by *starting over*: it sets its data aside, forgets its members, id, facts, level
//! and key ring, and looks for a cluster as a new node does. So nothing of the abandoned cluster
//! enters the other. The abandoned id travels with every join and state. A node that finds its own
//! id there starts over too, unless its cluster has held keys. Until then its joins are refused,
//! and its states, keys and gossip are ignored.
//!
//! If the other cluster has vanished, the nodes may form a new one after 20 seconds.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use chickadee_base::log;
use chickadee_base::types::{
    ClusterFacts, ClusterId, HostNameTable, Instant, MemberState, NodeId, Phase,
};

use crate::limits::PUSH_PULL_FANOUT;
use crate::membership::service::forming::{ClusterSearch, Rank};
use crate::membership::service::lineage::{Contact, Lineage};
use crate::membership::service::peer_calls::JoinRoute;
use crate::membership::service::precedence::Party;
use crate::membership::service::task::{MembershipTask, Seed};
use crate::membership::swim::Member;
use crate::wire::member::{
    Heritage, Join, JoinRefusal, Levels, MemberRequest, MembershipState, Stake,
};

/// The stake of a cluster whose own description does not count. It never yields.
const UNKNOWN_STAKE: Stake =
    Stake { has_held_keys: true, has_data: true, is_alone: false, is_answer: false };

impl MembershipTask {
    pub(super) fn is_stopping(&self) -> bool {
        matches!(self.core.identity().phase, Phase::Paused | Phase::Leaving)
    }

    pub(super) fn publish_ancestry(&mut self) {
        self.core.set_closed(!self.ancestry.abandoned.is_empty());
        self.ids.send_modify(|ids| ids.ancestry = Arc::new(self.ancestry.clone()));
    }

    /// Returns the past of this node's cluster, for a `Join`.
    pub(super) fn heritage(&self) -> Heritage {
        let ancestry = self.ancestry.clone();
        let voters = if self.is_formed() { BTreeSet::new() } else { self.last_known.clone() };
        Heritage { ancestry, facts: self.facts.clone(), voters }
    }

    fn has_fellows(&self) -> bool {
        if self.is_formed() {
            self.core.members().any(|member| member.state != MemberState::Left)
        } else {
            !self.last_known.is_empty()
        }
    }

    pub(super) fn stake(&self, now: Instant) -> Stake {
        let has_held_keys = (self.parts.has_held_keys)();
        let (has_data, is_alone) = match &self.forming {
            Some(search) => (search.rank() == Rank::Snapshot, search.is_alone(now)),
            None if self.fellows_due.is_some_and(|due| now < due) => (has_held_keys, false),
            None => (has_held_keys, self.core.members().all(Member::is_gone)),
        };
        Stake { has_held_keys, has_data, is_alone, is_answer: false }
    }

    /// Returns whether the cluster of the sender of `join` has a node that has abandoned this one.
    fn is_abandoned_by(&self, join: &Join) -> bool {
        join.heritage.ancestry.has_abandoned(self.lineage.id())
    }

    /// Returns whether a node has abandoned one of the two clusters for the other.
    pub(super) fn is_estranged(&self, join: &Join) -> bool {
        self.is_abandoned_by(join) || self.ancestry.has_abandoned(join.affiliation.id)
    }

    /// Records the stake of a refused foreign node, and tells it this node's.
    pub(super) fn exchange_stakes(&mut self, now: Instant, join: &Join) {
        // Such a cluster never joins this one, however little it has to lose.
        let stake = if self.is_abandoned_by(join) { UNKNOWN_STAKE } else { join.stake };
        self.lineage.note_stake(now, join, stake);
        self.answer_with_stake(join);
    }

    /// Sends a `Join` to the sender of `join`, unless that was such an answer itself.
    pub(super) fn answer_with_stake(&mut self, join: &Join) {
        if !join.stake.is_answer {
            self.send_join(JoinRoute { seed: None, seed_rank: None }, join.meta.peer.to_string());
        }
    }

    /// Returns whether the configured seeds lead to the cluster of a contact. One reused address
    /// must not take a node from its members, so that needs most seeds, or seeds on both sides.
    fn seeds_lead_to(&self, contact: &Contact) -> bool {
        let contacts = || self.lineage.contacts_with(contact.with.cluster);
        let leading = contacts()
            .filter(|it| it.seed_rank.is_some_and(|rank| rank < self.configured_seeds))
            .count();
        let seeds =
            self.seeds.iter().take(self.configured_seeds).filter(|it| !it.is_myself).count();
        let is_bound = self.has_fellows() && (self.parts.has_held_keys)();
        leading > 0
            && (!is_bound || leading * 2 > seeds || contacts().any(|it| it.has_this_as_seed))
    }

    /// Returns whether only its own level keeps this single, empty node from the cluster of a seed.
    pub(super) fn must_give_up_level(&self, route: JoinRoute, refusal: &JoinRefusal) -> bool {
        let JoinRefusal::ReleaseTooOld { level, newest, .. } = *refusal else { return false };
        level == self.level.current()
            && self.level.own().speak(newest)
            && route.seed_rank.is_some_and(|rank| rank < self.configured_seeds)
            && self.facts.revision > 0
            && !self.has_fellows()
            && !(self.parts.has_held_keys)()
    }

    /// Starts over if another cluster has precedence.
    pub(super) fn yield_to_foreign_node(&mut self, now: Instant) {
        let Some(id) = self.lineage.id() else { return };
        let is_foreign = |it: &&Contact| {
            !it.with.is_known && !self.ancestry.has_abandoned(Some(it.with.cluster))
        };
        let guide = self.lineage.contacts().filter(is_foreign).find(|contact| {
            contact.party(now).is_some_and(|other| {
                let own = Party {
                    id,
                    stake: self.stake(now),
                    is_running: self.is_formed(),
                    has_other_as_seed: self.seeds_lead_to(contact),
                };
                own.joins(other, self.lineage.is_new())
            })
        });
        if let Some(peer) = guide.map(|contact| contact.with.peer) {
            self.start_over(now, Some(peer));
        }
    }

    /// Handles the news that `node` is in a cluster for which this one was abandoned. Returns
    /// whether this node follows it.
    fn handle_abandonment(&mut self, now: Instant, node: NodeId, at: Option<SocketAddr>) -> bool {
        let follows = !(self.parts.has_held_keys)();
        if follows {
            self.start_over(now, at);
        } else {
            self.last_known.remove(&node);
            self.core.declare_dead(now, node);
            self.core.forget(now, node);
            self.lineage.note_defection(node);
        }
        follows
    }

    /// Starts over if this node's cluster is empty, and is abandoned or has only just formed. Tells
    /// the sender of `join` if that must start over. Returns whether either is so.
    pub(super) fn settle_yielding(&mut self, now: Instant, join: &Join) -> bool {
        let theirs = join.affiliation;
        let is_related = join.cluster == self.facts.name && join.identity.node != self.own.node;
        if !is_related || theirs.id == self.lineage.id() {
            return false;
        }
        if self.is_abandoned_by(join) {
            return self.handle_abandonment(now, join.identity.node, Some(join.meta.peer));
        }
        if self.ancestry.has_abandoned(theirs.id) {
            let must_follow = !join.stake.has_held_keys;
            if must_follow {
                self.ask_back(join);
            }
            return must_follow;
        }
        let is_found = theirs.is_to_seed
            && theirs.id.is_some()
            && self.level.own().speak(join.protocol)
            && self.lineage.is_found_alone(theirs)
            && (join.stake.has_data || !(self.parts.has_held_keys)());
        if is_found {
            self.start_over(now, Some(join.meta.peer));
        }
        is_found
    }

    /// Sends a `Join` to the sender of `join`, as to a configured seed.
    pub(super) fn ask_back(&mut self, join: &Join) {
        let route = JoinRoute { seed: None, seed_rank: Some(self.seeds.len()) };
        self.send_join(route, join.meta.peer.to_string());
    }

    /// Handles a `state` that says that this node's cluster is abandoned. Returns whether `state`
    /// may be merged: neither side's cluster is abandoned.
    pub(super) fn screen_state(
        &mut self,
        now: Instant,
        from: NodeId,
        state: &MembershipState,
    ) -> bool {
        if state.ancestry.has_abandoned(self.lineage.id()) {
            self.handle_abandonment(now, from, self.metas.get(from).map(|meta| meta.peer));
            return false;
        }
        !self.ancestry.has_abandoned(state.id)
    }

    /// Returns whether a caller may be in an abandoned cluster without knowing it.
    pub(super) fn may_be_left_behind(&self, node: NodeId) -> bool {
        !self.ancestry.abandoned.is_empty() && !self.knows(node)
    }

    /// Returns a state that only names the abandoned clusters. Its other values lose every merge.
    pub(super) fn abandonment_notice(&self) -> Box<MembershipState> {
        Box::new(MembershipState {
            records: Vec::new(),
            facts: ClusterFacts { revision: 0, ..self.facts.clone() },
            levels: Levels::default(),
            id: Some(ClusterId(u64::MAX)),
            ancestry: self.ancestry.clone(),
            names: HostNameTable::default(),
        })
    }

    /// Abandons this node's cluster. The node at `guide` is in the other one, or on its way there.
    /// A node that is stopping does so at its next start instead.
    pub(super) fn start_over(&mut self, now: Instant, guide: Option<SocketAddr>) {
        if self.is_stopping() {
            return;
        }
        let id = self.lineage.id().unwrap_or_else(|| ClusterId::derive(&self.facts));
        let peer = guide.map(|address| address.to_string());
        log::warn!(%id, peer, "cluster abandoned for another: this node sets any keys aside");
        self.ancestry.note_abandoned(&[(id, self.wall_at(now))].into());
        let members = self.shuffled(|member| !member.is_gone());
        self.reset_keys();
        self.core.start_over(now, self.keys.ring.clone());
        // Each member passes the notice on. One that misses it gets it in answer to a ping.
        for node in members.into_iter().take(PUSH_PULL_FANOUT) {
            self.notify(node, MemberRequest::Push(self.abandonment_notice()));
        }
        self.lineage = Lineage::starting_over(now);
        self.level.start_over();
        self.facts.revision = 0;
        self.last_known.clear();
        self.stored_ring.clear();
        self.former.nodes.clear();
        self.restart_search(now, peer);
        self.changed = true;
        self.ids.send_modify(|ids| {
            ids.own = None;
            ids.start_overs += 1;
            ids.inherited_voters.clear();
            ids.is_forced = false;
        });
    }

    fn restart_search(&mut self, now: Instant, guide: Option<String>) {
        self.seeds.truncate(self.configured_seeds);
        // A node without seeds is the first seed of the others, which may wait for it to form.
        let own = self.seeds.is_empty().then(|| self.own.peer.to_string());
        for address in own.into_iter().chain(guide) {
            if self.seeds.iter().all(|seed| seed.address != address) {
                self.seeds.push(Seed::new(address));
            }
        }
        let addresses = self.seeds.iter().map(|seed| seed.address.clone()).collect();
        self.forming = Some(ClusterSearch::new(self.own.node, addresses, false, now));
        self.rounds.search = now;
        self.rounds.level = Some(now);
    }
}
