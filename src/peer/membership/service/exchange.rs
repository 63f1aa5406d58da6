//! A member's calls and periodic work: push-pull (the exchange of the full membership state),
//! pings, and requests whose answer is ignored.
//!
//! A member tries a push-pull with a dead member every 10 seconds, and asks its seeds every 15. So
//! the sides of a split find each other. While a configured seed is silent, suspect or paused,
//! members ask it about every two seconds, and each less often in a large cluster. So they find its
//! replacement before that forms a cluster.
//!
//! Each side adopts unknown members, newer records, and the cluster facts of the higher revision.
//! `swim::merge` has the rule for a member that only one side considers dead.

use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{ClusterFacts, Instant, NodeId};

use crate::limits::{MEMBER_CALLS_MAX, MEMBERS_MAX, PUSH_PULL_FANOUT};
use crate::membership::service::peer_calls::{CALL_TIMEOUT, Outcome, PING_TIMEOUT, Target};
use crate::membership::service::push_pull::{fingerprint, state_of};
use crate::membership::service::task::{
    DEAD_RETRY_INTERVAL, MembershipTask, PUSH_PULL_INTERVAL, SEED_RETRY_INTERVAL,
};
use crate::membership::service::{FactsChange, FactsError};
use crate::membership::swim::{Member, Pong};
use crate::wire::member::{MemberAnswer, MemberRequest, MembershipState};

/// The delay before the first try to fetch a member's missing metadata, such as its name and
/// addresses. The delay doubles after each try, up to [`FETCH_LAST`].
pub(super) const FETCH_FIRST: Duration = Duration::from_millis(50);
const FETCH_LAST: Duration = Duration::from_secs(5);

impl MembershipTask {
    pub(super) fn state(&self) -> MembershipState {
        state_of(
            &self.core,
            &self.metas,
            &self.facts,
            self.levels(),
            self.lineage.id(),
            &self.ancestry,
        )
    }

    pub(super) fn merge(&mut self, now: Instant, state: MembershipState) {
        if state.facts.name != self.facts.name || state.records.len() > MEMBERS_MAX {
            return;
        }
        let mut records = state.records;
        let names = state.names;
        for record in &mut records {
            let node = record.identity.node;
            if let Some(meta) = record.meta.take().filter(|meta| meta.node == node)
                && node != self.own.node
            {
                self.changed |= self.metas.merge(meta, names.of(node));
            }
        }
        self.core.apply_records(now, &records);
        if state.facts.supersedes(&self.facts) {
            self.adopt_facts(now, state.facts);
        }
        let has_new_id = self.lineage.merge(state.id);
        if self.ancestry.note_abandoned(&state.ancestry.abandoned) || has_new_id {
            self.changed = true;
            self.push_pull_with_some();
        }
        self.merge_levels(&state.levels);
    }

    pub(super) fn adopt_facts(&mut self, now: Instant, facts: ClusterFacts) {
        log::info!(revision = facts.revision, "cluster facts changed");
        self.facts = facts;
        self.core.set_ring_grace(now, self.facts.ring_grace);
        self.core.set_replicas(self.facts.replicas);
        self.changed = true;
    }

    pub(super) fn set_facts(
        &mut self,
        now: Instant,
        change: FactsChange,
    ) -> Result<ClusterFacts, FactsError> {
        if !self.is_formed() {
            return Err(FactsError::NotFormed);
        }
        let facts = change.apply(&self.facts, self.own.node)?;
        self.adopt_facts(now, facts.clone());
        self.push_pull_with_some();
        Ok(facts)
    }

    pub(super) fn spawn(&mut self, call: impl Future<Output = Outcome> + Send + 'static) {
        self.in_flight = self.in_flight.saturating_add(1);
        let outcomes = self.outcomes.clone();
        self.parts.tasks.spawn("member call", async move {
            let _service_may_have_stopped = outcomes.send(call.await).await;
        });
    }

    pub(super) fn target(&self, node: NodeId) -> Option<Target> {
        if self.core.member(node).is_some_and(|member| !member.is_gone()) {
            return Some(Target::Member(node));
        }
        self.metas.get(node).map(|meta| Target::At(node, meta.peer))
    }

    pub(super) fn notify(&mut self, node: NodeId, request: MemberRequest) {
        if let Some(target) = self.target(node).filter(|_| self.in_flight < MEMBER_CALLS_MAX) {
            let call = self.client.clone().call(target, request, CALL_TIMEOUT);
            self.spawn(async move {
                if let Err(error) = call.await {
                    log::debug!(%node, %error, "peer was not notified");
                }
                Outcome::Done
            });
        }
    }

    pub(super) fn ping(&mut self, node: NodeId, token: u64, request: MemberRequest) {
        if let Some(target) = self.target(node).filter(|_| self.in_flight < MEMBER_CALLS_MAX) {
            let call = self.client.clone().call(target, request, PING_TIMEOUT);
            self.spawn(async move {
                let pong = match call.await {
                    Ok(MemberAnswer::Pong { generation, incarnation }) => {
                        Some(Pong { generation, incarnation })
                    }
                    answer @ Ok(MemberAnswer::State(_)) => {
                        return Outcome::PushPull { with: node, answer };
                    }
                    Ok(_) | Err(_) => None,
                };
                Outcome::Pinged { token, pong }
            });
        }
    }

    pub(super) fn push_pull(&mut self, with: NodeId) {
        if let Some(target) = self.target(with).filter(|_| self.in_flight < MEMBER_CALLS_MAX) {
            let fingerprint = fingerprint(&self.state());
            let request = MemberRequest::PushPull { fingerprint };
            let call = self.client.clone().call(target, request, CALL_TIMEOUT);
            self.spawn(async move { Outcome::PushPull { with, answer: call.await } });
            self.exchange_keys(with);
        }
    }

    /// Returns the members that match `wanted` and whose address is known, in random order.
    pub(super) fn shuffled(&self, wanted: impl Fn(&Member) -> bool) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self
            .core
            .members()
            .filter(|member| wanted(member) && self.metas.get(member.identity.node).is_some())
            .map(|member| member.identity.node)
            .collect();
        for last in (1..nodes.len()).rev() {
            let bound = u64::try_from(last).unwrap_or(u64::MAX).saturating_add(1);
            let other = usize::try_from(self.parts.randomness.below(bound)).unwrap_or(last);
            nodes.swap(last, other);
        }
        nodes
    }

    pub(super) fn push_pull_with_some(&mut self) {
        for node in self.shuffled(|member| !member.is_gone()).into_iter().take(PUSH_PULL_FANOUT) {
            self.push_pull(node);
        }
    }

    pub(super) fn next_wake(&self) -> Instant {
        let rounds = &self.rounds;
        let round = if self.is_formed() {
            let soonest = rounds.push_pull.min(rounds.dead_retry).min(rounds.seed_retry);
            [rounds.fetch, rounds.level, rounds.seed_watch]
                .into_iter()
                .flatten()
                .fold(soonest, Instant::min)
        } else {
            rounds.search
        };
        let core = self.core.poll_timeout().unwrap_or(round);
        round.min(core).min(self.socket_pause.unwrap_or(round))
    }

    pub(super) fn handle_timers(&mut self) {
        let now = self.now();
        if self.socket_pause.is_some_and(|until| until <= now) {
            self.socket_pause = None;
        }
        if self.core.poll_timeout().is_some_and(|at| at <= now) {
            self.core.handle_timeout(now);
        }
        if self.has_left || !self.leaving.is_empty() {
            self.rounds.search = now + SEED_RETRY_INTERVAL;
            self.rounds.push_pull = now + SEED_RETRY_INTERVAL;
            self.rounds.dead_retry = now + SEED_RETRY_INTERVAL;
            self.rounds.seed_retry = now + SEED_RETRY_INTERVAL;
            self.rounds.fetch = None;
            self.rounds.level = None;
            self.rounds.seed_watch = None;
        } else if self.is_formed() {
            self.member_rounds(now);
        } else {
            self.search_for_cluster(now);
        }
    }

    pub(super) fn member_rounds(&mut self, now: Instant) {
        if self.rounds.push_pull <= now {
            self.rounds.push_pull = now + PUSH_PULL_INTERVAL;
            if let Some(node) = self.shuffled(|member| !member.is_gone()).first() {
                self.push_pull(*node);
            }
        }
        if self.rounds.dead_retry <= now {
            let is_reunion = now < self.rounds.reunion_until;
            self.rounds.dead_retry =
                now + if is_reunion { CALL_TIMEOUT } else { DEAD_RETRY_INTERVAL };
            let count = if is_reunion { PUSH_PULL_FANOUT } else { 1 };
            for node in self.shuffled(Member::may_be_cut_off).into_iter().take(count) {
                self.push_pull(node);
            }
        }
        if self.rounds.seed_retry <= now {
            self.rounds.seed_retry = now + SEED_RETRY_INTERVAL;
            self.ask_seeds();
        }
        if self.rounds.seed_watch.take_if(|at| *at <= now).is_some() {
            self.ask_first_seeds(self.configured_seeds);
        }
        if self.rounds.fetch.is_some_and(|at| at <= now) {
            self.fetch_missing(now);
        }
        if self.rounds.level.is_some_and(|at| at <= now) {
            self.level_round(now);
        }
    }

    /// Returns whether this node lacks the metadata of a live member's current generation.
    pub(super) fn lacks_meta(&self, member: &Member) -> bool {
        let meta = self.metas.get(member.identity.node);
        !member.is_gone() && meta.is_none_or(|meta| meta.generation < member.identity.generation)
    }

    /// Starts a push-pull with a random member, if any metadata is missing.
    pub(super) fn fetch_missing(&mut self, now: Instant) {
        self.rounds.fetch = None;
        let missing = self.core.members().any(|member| self.lacks_meta(member));
        if !missing {
            self.rounds.fetch_pause = FETCH_FIRST;
            return;
        }
        self.rounds.fetch_pause = self.rounds.fetch_pause.saturating_mul(2).min(FETCH_LAST);
        self.rounds.fetch = Some(now + self.rounds.fetch_pause);
        if let Some(node) = self.shuffled(|member| !member.is_gone()).first() {
            self.push_pull(*node);
        }
    }
}
