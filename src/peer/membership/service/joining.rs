//! Joining or forming a cluster: asking seeds, and answering the join requests of other nodes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::audit;
use chickadee_base::log;
use chickadee_base::types::{
    ClusterId, HostNames, Identity, Instant, MemberRecord, MemberState, NodeId, NodeMeta, Phase,
};

use crate::limits::{MEMBER_CALLS_MAX, MEMBERS_MAX};
use crate::membership::service::FormError;
use crate::membership::service::admission::{admit, first_phase, same_cluster};
use crate::membership::service::facts::founding;
use crate::membership::service::forming::{
    ClusterSearch, Decision, Rank, RefuserKind, STARTER_TIMEOUT, SeedState,
};
use crate::membership::service::lineage::StoppedCluster;
use crate::membership::service::peer_calls::{
    JoinRoute, Outcome, PING_TIMEOUT, SeedReport, Target,
};
use crate::membership::service::task::MembershipTask;
use crate::membership::swim::Member;
use crate::wire::hello::is_answer_of_older_release;
use crate::wire::member::{
    Affiliation, Join, JoinRefusal, MemberAnswer, MemberRequest, MembershipState, Stake,
};
use crate::{CallError, Caller};

/// The interval at which a starter (a node that is still looking for a cluster) asks its seeds.
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);

/// The delay before a starter logs that it is waiting. Seeds that are running have normally
/// answered by then.
const WAITING_LOG_DELAY: Duration = Duration::from_secs(2);

/// The time after which that line is a warning. A healthy cluster forms earlier.
const WAITING_WARNING_DELAY: Duration = Duration::from_secs(10);

/// The pause between a member's requests to a vacant seed. With the timeout of a request, it is
/// well below the time after which a new node at that address forms a cluster.
const SEED_WATCH_PAUSE: Duration = Duration::from_secs(1);

/// The longest random delay that each member adds to those requests, so that a large cluster sends
/// no more of them than a small one.
const SEED_WATCH_SPREAD_MILLIS: u64 = 200;

impl MembershipTask {
    pub(super) fn search_for_cluster(&mut self, now: Instant) {
        if self.rounds.search <= now {
            self.rounds.search = now + SEARCH_INTERVAL;
            self.ask_seeds();
        }
        self.expire_mismatch(now);
        let mut decision = self.forming.as_mut().map(|forming| forming.decide(now));
        if let Some(search) = &self.forming
            && decision == Some(Decision::Form)
            && self.lineage.awaits_admission(now)
        {
            let reason = format!("looking for the cluster that it yields to: {}", search.summary());
            decision = Some(Decision::Wait(reason));
        }
        match decision {
            Some(Decision::Form) => {
                self.form(now, self.forming.as_ref().is_some_and(ClusterSearch::is_forced));
            }
            Some(Decision::Wait(mut why)) => {
                why.extend(self.describe_missing());
                if why != self.waiting_for {
                    self.waiting_for = why;
                    self.changed = true;
                }
                self.log_waiting(now);
            }
            None => {}
        }
    }

    /// Names the members of the stored ring that this starter has not found.
    fn describe_missing(&self) -> Option<String> {
        let search = self.forming.as_ref()?;
        let missing =
            self.stored_ring.iter().filter(|it| !it.removed && !search.has_found(it.identity.node));
        let mut names: Vec<_> =
            missing.filter_map(|it| Some(it.meta.as_ref()?.name.to_string())).collect();
        names.sort_unstable();
        (!names.is_empty()).then(|| format!("; waiting for {}", names.join(", ")))
    }

    /// Logs which nodes this node waits for, once its seeds had time to answer.
    fn log_waiting(&mut self, now: Instant) {
        let waited = self.forming.as_ref().map_or(Duration::ZERO, |forming| forming.waited(now));
        if waited < WAITING_LOG_DELAY
            || self.throttles.last_waiting_reason == self.waiting_for
            || self.throttles.waiting.try_log(now).is_none()
        {
            return;
        }
        if waited < WAITING_WARNING_DELAY {
            log::info!(waiting_for = %self.waiting_for, "no cluster yet");
        } else {
            self.throttles.last_waiting_reason.clone_from(&self.waiting_for);
            log::warn!(waiting_for = %self.waiting_for, "no cluster yet");
        }
    }

    pub(super) fn join_request(&self, affiliation: Affiliation, is_answer: bool) -> Bytes {
        let join = Join {
            protocol: self.level.join_level(),
            cluster: self.facts.name.clone(),
            identity: self.core.identity().clone(),
            incarnation: 0,
            meta: self.own.clone(),
            formed: self.is_formed(),
            first: self.forming.as_ref().is_some_and(ClusterSearch::claims_priority),
            levels: self.levels(),
            affiliation,
            heritage: self.heritage(),
            names: self.metas.names().of(self.own.node).clone(),
            stake: Stake { is_answer, ..self.stake(self.now()) },
        };
        (self.client.codec.encode)(MemberRequest::Join(Box::new(join)))
    }

    pub(super) fn send_join(&mut self, route: JoinRoute, address: String) {
        if self.in_flight >= MEMBER_CALLS_MAX {
            return;
        }
        if let Some(seed) = route.seed.and_then(|seed| self.seeds.get_mut(seed)) {
            seed.asking = true;
        }
        let affiliation = self.lineage.affiliation(route.seed_rank.is_some());
        let request = self.join_request(affiliation, route.seed.is_none());
        // A seed's name may resolve to several addresses. If this node is a member, it skips those
        // of steady members. As a starter, it asks them all.
        let steady = if self.is_formed() { self.steady_addresses() } else { Arc::default() };
        let asking = self.client.clone().ask_seed(address, request, steady);
        self.spawn(async move { Outcome::Join { route, report: asking.await } });
    }

    fn steady_addresses(&self) -> Arc<[SocketAddr]> {
        let steady = self.core.members().filter(|member| member.is_steady());
        steady.filter_map(|m| self.metas.get(m.identity.node).map(|meta| meta.peer)).collect()
    }

    pub(super) fn handle_seed_report(
        &mut self,
        now: Instant,
        route: JoinRoute,
        report: SeedReport,
    ) {
        let is_steady = |node| self.core.member(node).is_some_and(Member::is_steady);
        let is_configured = route.seed.is_some_and(|index| index < self.configured_seeds);
        if is_configured && report.has_vacancy(is_steady) {
            self.watch_seeds(now + SEED_WATCH_PAUSE);
        }
        let SeedReport {
            myself,
            others,
            answers,
            foreign_nodes,
            incompatible,
            unresolved,
            failure,
        } = report;
        let failed = || SeedState::Failed(failure.unwrap_or_else(|| "no answer".to_owned()));
        let others = unresolved.is_none().then_some(others);
        let mut state = unresolved.map_or_else(failed, SeedState::Unresolved);
        for (at, why) in foreign_nodes {
            self.note_closed(now, at, None, RefuserKind::Foreign, why);
        }
        for (at, why) in incompatible {
            // The node may be a member of a cluster, but its incompatible release keeps it from
            // saying so. Treat it as a member, so that this node does not form a second cluster.
            self.note_mismatch(now, at, &why);
            let is_older = is_answer_of_older_release(&why, self.level.own());
            let kind = if is_older { RefuserKind::Older } else { RefuserKind::Member };
            self.note_closed(now, at, None, kind, why);
        }
        for (at, node, answer) in answers {
            state = self.handle_answer(now, route, at, node, answer);
        }
        if myself {
            state = SeedState::Myself;
        }
        let Some(index) = route.seed else { return };
        if let Some(seed) = self.seeds.get_mut(index) {
            seed.asking = false;
            seed.is_myself = myself && others == Some(0);
        }
        if let Some(forming) = &mut self.forming {
            forming.note_seed(index, state);
            forming.note_addresses(index, others);
        }
    }

    /// Handles one node's answer to this node's join request.
    fn handle_answer(
        &mut self,
        now: Instant,
        route: JoinRoute,
        at: SocketAddr,
        node: NodeId,
        answer: MemberAnswer,
    ) -> SeedState {
        let (kind, why) = match answer {
            MemberAnswer::Joined(cluster) if !self.screen_state(now, node, &cluster) => {
                (RefuserKind::Unclear, "one of the two clusters is abandoned".to_owned())
            }
            MemberAnswer::Joined(cluster) => match self.handle_joined(now, node, *cluster) {
                Ok(()) => return SeedState::Starter,
                Err(why) => (RefuserKind::Member, why.to_owned()),
            },
            MemberAnswer::Starter { node, first } => {
                self.lineage.drop_contact(at);
                if let Some(forming) = &mut self.forming {
                    forming.note_starter(now, at, node, first);
                }
                return SeedState::Starter;
            }
            MemberAnswer::Refused(refusal @ JoinRefusal::OtherClusterId { id }) => {
                match self.handle_other_id(now, route, at, node, id) {
                    Some(kind) => (kind, refusal.to_string()),
                    None => return SeedState::Failed(refusal.to_string()),
                }
            }
            MemberAnswer::Refused(refusal) if self.must_give_up_level(route, &refusal) => {
                self.start_over(now, Some(at));
                return SeedState::Failed(refusal.to_string());
            }
            MemberAnswer::Refused(refusal) => {
                self.parts.metrics.joins_failed.increment(1);
                // A request that meets a stop is part of any rolling restart.
                if refusal != JoinRefusal::Leaving && self.throttles.refused.try_log(now).is_some()
                {
                    log::warn!(seed = %node, %refusal, "seed refused this node");
                }
                if refusal.is_version_mismatch() {
                    self.note_mismatch(now, at, &refusal.to_string());
                }
                (self.kind_of(&refusal), refusal.to_string())
            }
            MemberAnswer::Same
            | MemberAnswer::State(_)
            | MemberAnswer::Pong { .. }
            | MemberAnswer::Done
            | MemberAnswer::Keys(_)
            | MemberAnswer::Busy => (RefuserKind::Unclear, "busy".to_owned()),
        };
        self.lineage.renew_contact(now, at);
        self.note_closed(now, at, Some(node), kind, why.clone());
        SeedState::Failed(why)
    }

    /// Classifies the other node of a refused join, whichever of the two has asked.
    fn kind_of(&self, refusal: &JoinRefusal) -> RefuserKind {
        if matches!(refusal, JoinRefusal::ReleaseTooNew { node, .. } if *node == self.own.node) {
            RefuserKind::Older
        } else if *refusal == JoinRefusal::Leaving {
            RefuserKind::Unclear
        } else {
            RefuserKind::Member
        }
    }

    fn note_closed(
        &mut self,
        now: Instant,
        at: SocketAddr,
        node: Option<NodeId>,
        kind: RefuserKind,
        why: String,
    ) {
        if let Some(forming) = &mut self.forming {
            forming.note_rejection(now, at, node, kind, why);
        }
    }

    /// Joins the cluster of a seed or, if this node is already a member of a cluster, merges the
    /// two. The error is the reason why the seed's answer is unusable.
    pub(super) fn handle_joined(
        &mut self,
        now: Instant,
        seed: NodeId,
        cluster: MembershipState,
    ) -> Result<(), &'static str> {
        if cluster.facts.name != self.facts.name || cluster.records.len() > MEMBERS_MAX {
            log::warn!(%seed, "answer of a seed is not usable");
            return Err("its answer is not usable");
        }
        self.lineage.note_joined(cluster.id, !self.is_formed());
        if self.is_formed() {
            self.merge(now, cluster);
            let state = self.state();
            self.notify(seed, MemberRequest::Push(Box::new(state)));
            self.exchange_keys(seed);
            return Ok(());
        }
        self.enter_cluster(now);
        self.parts.metrics.joins.increment(1);
        let phase = first_phase(self.own.node, &cluster.records);
        let members = cluster.records.len();
        self.facts = cluster.facts.clone();
        self.core.set_ring_grace(now, self.facts.ring_grace);
        self.core.set_replicas(self.facts.replicas);
        let announced = cluster.records.first().map(|record| record.identity.clone());
        self.merge(now, cluster);
        if matches!(self.core.identity().phase, Phase::Joining | Phase::Returning) {
            self.core.set_phase(now, phase);
        }
        log::info!(cluster = %self.facts.name, %seed, members, %phase, "joined the cluster");
        if let Some(identity) = announced {
            self.core.announce(now, identity);
        }
        // The cluster may encrypt gossip with a key that this node does not have yet.
        self.exchange_keys(seed);
        self.push_pull_with_some();
        Ok(())
    }

    /// Ends the search for a cluster.
    fn enter_cluster(&mut self, now: Instant) {
        self.forming = None;
        self.changed = true;
        self.mismatch = None;
        self.rounds.seed_watch = None;
        self.watch_seeds(now + SEED_WATCH_PAUSE);
        // A cluster that was stopped as a whole starts node by node. So the members that this node
        // knew before its restart, and has not seen since, block an upgrade of the cluster level
        // for the duration of `ring_grace`: they may return with an older release.
        self.former.until = now + self.facts.ring_grace;
    }

    /// Forms a cluster on the operator's command, unless a member of an existing one has recently
    /// refused this node.
    pub(super) fn form_on_command(&mut self, now: Instant) -> Result<(), FormError> {
        let forming = self.forming.as_ref().ok_or(FormError::Formed)?;
        if let Some(by) = forming.refused_by(now) {
            return Err(FormError::Refused(by));
        }
        self.form(now, false);
        Ok(())
    }

    fn form(&mut self, now: Instant, is_forced: bool) {
        self.ids.send_modify(|ids| ids.is_forced = is_forced);
        let has_no_past = self.lineage.id().is_none() && self.last_known.is_empty();
        let stopped = self.lineage.form(now, self.facts.revision == 0);
        if let Some(stopped) = stopped.filter(|_| has_no_past) {
            self.inherit(stopped);
        }
        self.facts = founding(&self.facts, self.own.node);
        if self.lineage.is_new_and_alone() {
            // A node that has started over would derive the id of its first cluster again.
            while self.ancestry.has_abandoned(Some(ClusterId::derive(&self.facts))) {
                self.facts.revision += 1;
            }
        }
        let has_fellows = self.forming.as_ref().is_some_and(|it| it.last_known_starters() > 0);
        self.fellows_due = has_fellows.then(|| now + STARTER_TIMEOUT);
        self.level.form(now);
        self.enter_cluster(now);
        self.core.set_ring_grace(now, self.facts.ring_grace);
        self.core.set_replicas(self.facts.replicas);
        // Become active at once, because there is no node to sync from.
        if !self.is_stopping() {
            self.core.set_phase(now, Phase::Active);
        }
        self.resume_ring(now);
        log::info!(cluster = %self.facts.name, cluster_level = self.level.current(), "formed the cluster");
    }

    /// Enters the placeholders of the former members.
    fn resume_ring(&mut self, now: Instant) {
        // Only the members that have outlived this node know how a join has ended.
        let is_known = |record: &mut MemberRecord| record.identity.phase != Phase::Joining;
        let mut records: Vec<_> = self.stored_ring.extract_if(.., is_known).collect();
        for meta in records.iter_mut().filter_map(|record| record.meta.take()) {
            self.metas.merge(meta, &HostNames::NONE);
        }
        self.core.apply_records(now, &records);
        for node in records.iter().map(|it| it.identity.node) {
            // Such a member has joined another cluster.
            if !self.last_known.contains(&node) {
                self.core.forget(now, node);
            }
        }
    }

    /// Marks the former members as left whose names running nodes have taken. The node that has
    /// admitted the successor may not have known them.
    pub(super) fn forget_replaced_members(&mut self) {
        let is_absent =
            |it: &&Member| it.identity.is_placeholder() && it.state == MemberState::Dead;
        let absent: Vec<_> =
            self.core.members().filter(is_absent).map(|it| it.identity.node).collect();
        if absent.is_empty() && self.stored_ring.is_empty() {
            return;
        }
        let running = self.core.members().filter(|it| !it.is_gone()).map(|it| it.identity.node);
        let metas = running.filter_map(|node| self.metas.get(node));
        let names: BTreeSet<_> = metas.map(|meta| meta.name.clone()).collect();
        let is_replaced =
            |meta: &NodeMeta| names.contains(&meta.name) || meta.name == self.own.name;
        self.stored_ring.retain(|record| self.core.member(record.identity.node).is_none());
        let unknown: Vec<_> = self
            .stored_ring
            .extract_if(.., |record| record.meta.as_ref().is_some_and(is_replaced))
            .collect();
        let replaced = absent
            .into_iter()
            .filter(|node| self.metas.get(*node).is_some_and(|it| is_replaced(it)));
        let replaced: Vec<_> = replaced.chain(unknown.iter().map(|it| it.identity.node)).collect();
        let now = self.now();
        self.core.apply_records(now, &unknown);
        for node in replaced {
            self.core.forget(now, node);
        }
    }

    /// Takes over the past of a stopped cluster, which this node forms without stored members.
    fn inherit(&mut self, stopped: StoppedCluster) {
        let StoppedCluster { mut voters, heritage, .. } = stopped;
        voters.remove(&self.own.node);
        if let Some(heritage) = heritage {
            if let Some(predecessor) = heritage.ancestry.holders.get(&self.own.name) {
                voters.remove(&predecessor.node);
            }
            self.ancestry.note_abandoned(&heritage.ancestry.abandoned);
            if heritage.facts.supersedes(&self.facts) {
                self.facts = heritage.facts;
            }
        }
        self.former.nodes.clone_from(&voters);
        self.ids.send_modify(|ids| ids.inherited_voters = voters);
    }

    /// Schedules a request to the configured seeds, soon after `earliest`. A node that replaces a
    /// seed may know no other member, so the members must find it before it forms a cluster.
    pub(super) fn watch_seeds(&mut self, earliest: Instant) {
        if self.rounds.seed_watch.is_none() {
            let others = self.core.members().filter(|member| !member.is_gone()).count() as u64;
            let delay = self.parts.randomness.below((others + 1) * SEED_WATCH_SPREAD_MILLIS);
            self.rounds.seed_watch = Some(earliest + Duration::from_millis(delay));
        }
    }

    /// Asks every seed that has no request in flight. Even a node that is already a member resolves
    /// the seeds' host names again, because a name may now include the address of another cluster,
    /// or of a node behind a healed partition.
    pub(super) fn ask_seeds(&mut self) {
        self.ask_first_seeds(self.seeds.len());
    }

    pub(super) fn ask_first_seeds(&mut self, count: usize) {
        // A starter that a member has asked waits for that member.
        if self.is_formed() && self.is_stopping() {
            return;
        }
        for index in 0..count {
            if let Some(seed) = self.seeds.get(index).filter(|seed| !seed.asking && !seed.is_reused)
            {
                let address = seed.address.clone();
                let is_trusted = index < self.configured_seeds || self.lineage.is_starting_over();
                let seed_rank = is_trusted.then_some(index);
                self.send_join(JoinRoute { seed: Some(index), seed_rank }, address);
            }
        }
    }

    pub(super) fn serve_join(&mut self, now: Instant, from: Caller, join: Join) -> MemberAnswer {
        let node = join.identity.node;
        if from.node != node || join.meta.node != node {
            if let Some(others) = self.throttles.refusing.try_log(now) {
                let caller = from.node;
                let text = "join under another node id refused";
                log::warn!(target: audit::TARGET, %caller, %node, others, text);
            }
            return MemberAnswer::Busy;
        }
        if self.settle_yielding(now, &join) {
            return MemberAnswer::Busy;
        }
        self.yield_to_older_cluster(now, &join);
        if let Err(refusal) = same_cluster(&join, &self.facts, &self.levels()) {
            return self.refuse(now, &join, refusal);
        }
        if node == self.own.node {
            return self.serve_own_id(now, from, &join);
        }
        if !self.leaving.is_empty() || self.has_left {
            return MemberAnswer::Refused(JoinRefusal::Leaving);
        }
        if let Some(refusal) = self.refuse_foreign_node(now, &join) {
            return MemberAnswer::Refused(refusal);
        }
        let is_sought = self.is_sought_by(&join);
        if let Some(forming) = &mut self.forming {
            let me = self.own.node;
            let first = forming.claims_priority();
            if join.formed && is_sought {
                // A member is looking for its absent seed, which is this node. Send that member a
                // join request at once.
                let why = "a member that is looking for this node".to_owned();
                forming.note_rejection(now, join.meta.peer, Some(node), RefuserKind::Member, why);
                self.ask_back(&join);
            } else if !join.formed {
                forming.note_starter(now, join.meta.peer, node, join.first);
                self.meet_starter(now, &join);
            }
            if self.forming.as_ref().is_some_and(ClusterSearch::meets_older_cluster) {
                // This keeps a starter that does not know the older cluster from forming another.
                return MemberAnswer::Busy;
            }
            return MemberAnswer::Starter { node: me, first };
        }
        self.look_for_predecessor(&join);
        if let Some(holder) = self.stopping_holder_of_name(&join) {
            // A refusal would keep the joiner from ever forming a cluster if all members stop.
            self.check_stopped(holder);
            return MemberAnswer::Busy;
        }
        self.admit_or_refuse(now, join)
    }

    /// Lets two starters learn of each other's cluster, because either of them may form it.
    fn meet_starter(&mut self, now: Instant, join: &Join) {
        self.level.note_starter(&join.levels.clone(), join.identity.phase);
        self.lineage.note_starter(now, join);
        let is_new = join.identity.phase == Phase::Joining && join.affiliation.id.is_none();
        let voters = join.heritage.voters.len();
        let rank = Rank::new(join.stake.has_data, voters);
        let mut stored = self.stored_ring.iter().filter_map(|record| record.meta.as_ref());
        let replaces = stored.find(|meta| meta.name == join.meta.name).map(|meta| meta.node);
        let Some(search) = &mut self.forming else { return };
        search.note_past(join.identity.node, rank, replaces);
        let is_unequal = rank != search.rank();
        if is_new && self.lineage.id().is_some() && join.affiliation.is_to_seed {
            self.ask_back(join);
        } else if is_unequal {
            self.answer_with_stake(join);
        }
    }

    fn admit_or_refuse(&mut self, now: Instant, mut join: Join) -> MemberAnswer {
        match admit(&join, &self.core, &self.own, &self.metas) {
            Err(refusal) => self.refuse(now, &join, refusal),
            Ok(replaced) => {
                // Without its place, the others would copy its slots until the joiner has them.
                if let Some(dead) = replaced.filter(|dead| !self.core.awaits_room(*dead)) {
                    self.core.forget(now, dead);
                }
                self.lineage.note_admission(join.affiliation);
                let before = self.state();
                // Any starter with a node file claims to return. Its next request would find that
                // claim in the answer, and take it for a place on the ring.
                if !join.formed && join.identity.phase == Phase::Returning {
                    join.identity.phase = first_phase(join.identity.node, &before.records);
                }
                self.merge_levels(&join.levels.clone());
                self.mismatch.take_if(|mismatch| mismatch.peer == join.meta.peer);
                self.metas.merge(join.meta, &join.names);
                self.core.apply_records(
                    now,
                    &[MemberRecord {
                        identity: join.identity,
                        incarnation: join.incarnation,
                        state: MemberState::Alive,
                        removed: false,
                        meta: None,
                    }],
                );
                self.changed = true;
                MemberAnswer::Joined(Box::new(before))
            }
        }
    }

    /// Answers a join under this node's own id. The request comes from this node itself, or from a
    /// node with a copy of this node's data folder.
    fn serve_own_id(&mut self, now: Instant, from: Caller, join: &Join) -> MemberAnswer {
        let holder = self.core.identity().gossip;
        let yours = join.identity.gossip;
        if from.generation == self.first_generation && holder == yours {
            return MemberAnswer::Done;
        }
        if self.core.identity().phase == Phase::Paused {
            // This process is stopping, so the joiner is taken to be the same node, restarted
            // elsewhere. It is not refused, and can ask again.
            return MemberAnswer::Busy;
        }
        self.refuse(now, join, JoinRefusal::IdInUse { node: self.own.node, holder, yours })
    }

    /// Checks whether the joiner has taken over the address of a live member, which must then have
    /// died, although the cluster has not noticed yet. This node pings that address in the
    /// background, so the result affects only a later request of the joiner.
    fn look_for_predecessor(&mut self, join: &Join) {
        let node = join.identity.node;
        let at = join.meta.peer;
        if self.in_flight < MEMBER_CALLS_MAX && self.others_at(at, node).next().is_some() {
            let asking = self.client.clone().node_at(at);
            self.spawn(async move {
                let is_there = asking.await == Some(node);
                if is_there { Outcome::Successor { at, node } } else { Outcome::Done }
            });
        }
    }

    /// Returns the live member that has the joiner's name and has announced its stop. That may be
    /// this node.
    fn stopping_holder_of_name(&self, join: &Join) -> Option<Identity> {
        let alive = self.core.members().filter(|member| !member.is_gone());
        let mut identities = alive.map(|member| &member.identity).chain([self.core.identity()]);
        let holder = identities.find(|identity| {
            matches!(identity.phase, Phase::Paused | Phase::Leaving)
                && identity.node != join.identity.node
                && self.metas.get(identity.node).is_some_and(|meta| meta.name == join.meta.name)
        });
        holder.cloned()
    }

    /// Pings a paused member in the background. It answers for as long as it hands over its slots.
    /// A leaving member needs no ping, because it announces that it has left.
    fn check_stopped(&mut self, member: Identity) {
        let is_paused_peer = member.phase == Phase::Paused && member.node != self.own.node;
        if !is_paused_peer || self.in_flight >= MEMBER_CALLS_MAX {
            return;
        }
        let ping = MemberRequest::Ping { suspected: None };
        let call = self.client.clone().call(Target::Member(member.node), ping, PING_TIMEOUT);
        self.spawn(async move {
            match call.await {
                Err(CallError::Unreachable(_) | CallError::TimedOut | CallError::Lost) => {
                    Outcome::Stopped(member)
                }
                Ok(_) | Err(_) => Outcome::Done,
            }
        });
    }

    /// Declares a paused member dead ahead of gossip, unless it has returned meanwhile.
    pub(super) fn handle_stopped(&mut self, now: Instant, stopped: &Identity) {
        if self.core.member(stopped.node).is_some_and(|member| member.identity == *stopped) {
            self.core.declare_dead(now, stopped.node);
        }
    }

    /// Iterates over the live members other than `node` whose peer address is `at`.
    fn others_at(&self, at: SocketAddr, node: NodeId) -> impl Iterator<Item = NodeId> {
        let alive = self.core.members().filter(|member| !member.is_gone());
        let others = alive.map(|member| member.identity.node).filter(move |other| *other != node);
        others.filter(move |other| self.metas.get(*other).is_some_and(|meta| meta.peer == at))
    }

    /// Declares the other members with the peer address `at` dead, ahead of gossip, because `node`
    /// answers at that address.
    pub(super) fn handle_successor(&mut self, now: Instant, at: SocketAddr, node: NodeId) {
        for dead in self.others_at(at, node).collect::<Vec<_>>() {
            log::info!(node = %dead, successor = %node, %at, "member declared dead: another node answers at its address");
            self.core.declare_dead(now, dead);
        }
    }

    fn refuse(&mut self, now: Instant, join: &Join, refusal: JoinRefusal) -> MemberAnswer {
        if let Some(others) = self.throttles.refusing.try_log(now) {
            let node = join.identity.node;
            let peer = join.meta.peer;
            log::warn!(target: audit::TARGET, %node, %peer, %refusal, others, "join refused");
        }
        if refusal.is_version_mismatch() {
            let reason = format!(
                "{} runs version {} and asked to join at level {}; this node runs version {} at level {}",
                join.meta.name,
                join.meta.version,
                join.protocol,
                self.own.version,
                self.level.join_level()
            );
            self.note_mismatch(now, join.meta.peer, &reason);
            if let kind @ RefuserKind::Older = self.kind_of(&refusal) {
                let node = Some(join.identity.node);
                self.note_closed(now, join.meta.peer, node, kind, refusal.to_string());
            }
        }
        MemberAnswer::Refused(refusal)
    }
}
