//! Abandoning a cluster for another. [`ancestry`](super::ancestry) and [`lineage`](super::lineage)
//! decide when.
//!
//! A node yields by *starting over*: it drops its data, forgets its members, id, facts, level and
//! key ring, and looks for a cluster as a new node does. So nothing of the abandoned cluster enters
//! the other. The abandoned id travels with every join and state, and a node that finds its own id
//! there starts over too. Until then its joins, states, keys and gossip are ignored.
//!
//! If the other cluster has vanished, the nodes may form a new one after 20 seconds.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use chickadee_base::log;
use chickadee_base::types::level::LEVEL_FIVE;
use chickadee_base::types::{
    ClusterFacts, ClusterId, Identity, Instant, MemberState, NodeId, Phase, Trailer, WallMillis,
};

use crate::limits::PUSH_PULL_FANOUT;
use crate::membership::service::ancestry::surely_running_at;
use crate::membership::service::forming::{ClusterSearch, STARTER_TIMEOUT};
use crate::membership::service::lineage::Lineage;
use crate::membership::service::peer_calls::JoinRoute;
use crate::membership::service::task::{MembershipTask, Seed};
use crate::wire::member::{
    Ancestry, Heritage, Join, Levels, MemberRequest, MembershipState, NameHolder,
};

/// The age up to which a cluster yields to a node that is in no running cluster.
const STARTER_CREDIBLE_MILLIS: u64 = 24 * 60 * 60 * 1_000;

impl MembershipTask {
    pub(super) fn is_stopping(&self) -> bool {
        matches!(self.core.identity().phase, Phase::Paused | Phase::Leaving)
    }

    /// Updates the ancestry from the member table, and publishes it.
    pub(super) fn refresh_ancestry(&mut self, now: Instant) {
        let holder = |identity: &Identity, alive_at: Option<Instant>| {
            let started = WallMillis(identity.generation.0);
            let seen = alive_at.map(|at| surely_running_at(self.wall_at(at)));
            let last_seen = started.max(seen.unwrap_or_default());
            let holder = NameHolder { node: identity.node, is_live: seen.is_some(), last_seen };
            Some((self.metas.get(identity.node)?.name.clone(), holder))
        };
        let others = self.core.members().filter_map(|member| {
            let alive_at = if member.state == MemberState::Alive { now } else { member.since };
            holder(&member.identity, (!member.is_gone()).then_some(alive_at))
        });
        let members: Vec<_> = others.chain(holder(self.core.identity(), Some(now))).collect();
        // A starter misses its former members only after it has looked for them in vain.
        let has_searched = self.forming.as_ref().is_none_or(|search| {
            search.waited(now) >= STARTER_TIMEOUT && search.refused_by(now).is_none()
        });
        self.ancestry.note_members(members.into_iter(), |node| {
            let is_missed = has_searched && node != self.own.node;
            let presumed = is_missed.then_some(MemberState::Dead);
            self.core.member(node).map(|it| it.state).or(presumed)
        });
        self.core.set_closed(!self.ancestry.abandoned.is_empty());
        self.ids.send_modify(|ids| ids.ancestry = Arc::new(self.ancestry.clone()));
    }

    /// Returns the past of this node's cluster, for a `Join`.
    pub(super) fn heritage(&self) -> Heritage {
        let mut ancestry = self.ancestry.clone();
        // A member of an older release would not start over, and would bring its data along.
        if self.levels().supports.iter().any(|it| it.levels.newest < LEVEL_FIVE) {
            ancestry.founding = None;
        }
        let voters = if self.is_formed() { BTreeSet::new() } else { self.last_known.clone() };
        Heritage { ancestry, facts: self.facts.clone(), voters }
    }

    /// Starts over if this node must yield to the sender of `join`, and tells the sender if that
    /// must yield. Returns whether either is so: the sender must then not be admitted.
    pub(super) fn settle_yielding(&mut self, now: Instant, join: &Join) -> bool {
        let Some(theirs) = join.affiliation.0 else { return false };
        let own_id = self.lineage.id();
        let is_related = join.cluster == self.facts.name && join.identity.node != self.own.node;
        if !is_related || theirs.id == own_id {
            return false;
        }
        self.refresh_ancestry(now);
        let ours = self.heritage().ancestry;
        let unknown = Ancestry::default();
        let other = join.heritage.0.as_ref().map_or(&unknown, |it| &it.ancestry);
        let is_abandoned = ours.has_abandoned(theirs.id);
        let may_yield = theirs.is_to_seed && self.level.own().speak(join.protocol);
        // A disk that was left over long ago must not end the cluster that has been rebuilt since.
        let age = ours.founding.as_ref().map(|it| self.parts.clock.wall().saturating_since(it.at));
        let is_credible = join.formed || age.is_none_or(|age| age < STARTER_CREDIBLE_MILLIS);
        let is_found = is_credible
            && theirs.id.is_some()
            && !is_abandoned
            && (self.lineage.is_found_alone(theirs) || ours.yields_to(other, &self.own.name));
        if other.has_abandoned(own_id) || (may_yield && is_found) {
            self.start_over(now, Some(join.meta.peer));
            return true;
        }
        let has_found = may_yield && own_id.is_some() && other.yields_to(&ours, &join.meta.name);
        if is_abandoned || has_found {
            self.ask_back(join);
        }
        is_abandoned || has_found
    }

    /// Sends a `Join` to the sender of `join`, as to a configured seed.
    pub(super) fn ask_back(&mut self, join: &Join) {
        let route = JoinRoute { seed: None, seed_rank: Some(self.seeds.len()) };
        self.send_join(route, join.meta.peer.to_string());
    }

    /// Starts over if `state` says that this node's cluster is abandoned. Returns whether `state`
    /// may be merged: neither side's cluster is abandoned.
    pub(super) fn screen_state(
        &mut self,
        now: Instant,
        from: NodeId,
        state: &MembershipState,
    ) -> bool {
        if state.ancestry.0.as_ref().is_some_and(|it| it.has_abandoned(self.lineage.id())) {
            self.start_over(now, self.metas.get(from).map(|meta| meta.peer));
            return false;
        }
        !self.ancestry.has_abandoned(state.id.0)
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
            levels: Trailer(Some(Levels::default())),
            id: Trailer(Some(ClusterId(u64::MAX))),
            ancestry: Trailer(Some(self.ancestry.shared())),
            names: Trailer(None),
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
        log::warn!(%id, peer, "cluster abandoned for an earlier one: this node drops its data");
        self.ancestry = Ancestry { founding: None, ..self.ancestry.shared() };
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
                self.seeds.push(Seed { address, asking: false, is_reused: false });
            }
        }
        let addresses = self.seeds.iter().map(|seed| seed.address.clone()).collect();
        self.forming = Some(ClusterSearch::new(self.own.node, addresses, false, now));
        self.rounds.search = now;
        self.rounds.level = Some(now);
    }
}
