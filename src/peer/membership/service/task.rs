//! The task that owns the SWIM state machine (the *core*), the members' metadata and the cluster
//! facts.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::audit::LogThrottle;
use chickadee_base::log;
use chickadee_base::types::{
    ClusterFacts, Generation, HostNameTable, Instant, MemberRecord, MemberState, NodeId, NodeMeta,
    Phase, WallMillis,
};
use chickadee_system::runtime::clock::sleep_until;
use chickadee_system::runtime::tasks::{Executor, Latch};
use tokio::sync::{mpsc, oneshot, watch};

use crate::limits::{DATAGRAM_BATCH, GOSSIP_DATAGRAM_MAX, MEMBER_CALLS_MAX, REUNION_WAIT};
use crate::membership::service::exchange::FETCH_FIRST;
use crate::membership::service::forming::ClusterSearch;
use crate::membership::service::level::LevelState;
use crate::membership::service::lineage::Lineage;
use crate::membership::service::peer_calls::{MemberClient, Outcome};
use crate::membership::service::push_pull::{MetadataTable, fingerprint};
use crate::membership::service::upgrade::{FormerMembers, Mismatch};
use crate::membership::service::{
    ClusterIds, Command, MemberInfo, MemberTable, MembersOptions, MembersParts, PersistFn,
    VersionedKeys,
};
use crate::membership::swim::{Event, Membership, MembershipOptions, Pong};
use crate::wire::keys::KeyRingRecord;
use crate::wire::member::{Ancestry, MemberAnswer, MemberRequest};
use crate::{CallError, Caller};

/// The interval of push-pulls with a random live member.
pub(super) const PUSH_PULL_INTERVAL: Duration = Duration::from_secs(30);

/// The interval of push-pulls with a random dead member.
pub(super) const DEAD_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The interval at which a member resolves its seeds again, and asks those addresses that belong to
/// no steady member.
pub(super) const SEED_RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// The pause in receiving after an error of the gossip socket.
const SOCKET_PAUSE: Duration = Duration::from_millis(100);

/// The time after a long stall during which received datagrams are discarded.
const STALE_BACKLOG_TIME: Duration = Duration::from_millis(250);

/// The maximum number of further outcomes (results of calls to peers), and of further commands
/// (from other tasks of this node), that are handled after each wake-up of the task.
const INPUT_BATCH: usize = 64;

/// A prepared service, to be started with its dependencies (`MembersParts`).
pub struct MemberService {
    pub(super) options: MembersOptions,
    pub(super) commands: mpsc::Receiver<Command>,
    pub(super) publisher: watch::Sender<Arc<MemberTable>>,
    pub(super) id_publisher: watch::Sender<ClusterIds>,
    pub(super) name_publisher: watch::Sender<HostNameTable>,
}

impl MemberService {
    /// Starts the service's task on the current runtime.
    pub fn start(self, executor: &Executor, parts: MembersParts) {
        let Self { options, commands, publisher, id_publisher, name_publisher } = self;
        let (sender, outcomes) = mpsc::channel(MEMBER_CALLS_MAX);
        let tasks = parts.tasks.clone();
        let task =
            MembershipTask::new(options, parts, publisher, id_publisher, name_publisher, sender);
        tasks.spawn_on(executor, "members", task.run(commands, outcomes));
    }
}

pub(super) struct Seed {
    pub(super) address: String,
    /// Whether a call to the seed is in flight.
    pub(super) asking: bool,
    /// Whether it is the address of a former member at which a foreign node has answered.
    pub(super) is_reused: bool,
    /// Whether this node's address is its only one.
    pub(super) is_myself: bool,
}

impl Seed {
    pub(super) const fn new(address: String) -> Self {
        Self { address, asking: false, is_reused: false, is_myself: false }
    }
}

/// The time at which each kind of periodic work is next due.
pub(super) struct Rounds {
    pub(super) search: Instant,
    pub(super) push_pull: Instant,
    pub(super) dead_retry: Instant,
    /// The time until which dead members are tried more often, because a split is ending.
    pub(super) reunion_until: Instant,
    pub(super) seed_retry: Instant,
    pub(super) seed_watch: Option<Instant>,
    pub(super) fetch: Option<Instant>,
    pub(super) fetch_pause: Duration,
    pub(super) level: Option<Instant>,
}

impl Rounds {
    fn first(parts: &MembersParts, now: Instant) -> Self {
        // Members that start together should not push-pull together.
        let jitter =
            |span: Duration| span + Duration::from_millis(parts.randomness.below(millis(span)));
        Self {
            search: now,
            reunion_until: now,
            push_pull: now + jitter(PUSH_PULL_INTERVAL / 2),
            dead_retry: now + jitter(DEAD_RETRY_INTERVAL / 2),
            seed_retry: now + jitter(SEED_RETRY_INTERVAL / 2),
            seed_watch: None,
            fetch: None,
            fetch_pause: FETCH_FIRST,
            level: Some(now),
        }
    }
}

/// The throttles of log lines that repeated join requests would cause.
#[derive(Default)]
pub(super) struct LogThrottles {
    pub(super) waiting: LogThrottle,
    /// The reason for waiting that was logged last.
    pub(super) last_waiting_reason: String,
    /// For seeds that refuse this node's join.
    pub(super) refused: LogThrottle,
    /// For joins of other nodes that this node refuses.
    pub(super) refusing: LogThrottle,
    /// For version mismatches.
    pub(super) mismatch: LogThrottle,
}

pub(super) struct MembershipTask {
    pub(super) core: Membership,
    pub(super) metas: MetadataTable,
    pub(super) own: NodeMeta,
    pub(super) facts: ClusterFacts,
    pub(super) level: LevelState,
    pub(super) lineage: Lineage,
    pub(super) ancestry: Ancestry,
    pub(super) ids: watch::Sender<ClusterIds>,
    names: watch::Sender<HostNameTable>,
    /// The other members of the cluster that this node was in before its start.
    pub(super) last_known: BTreeSet<NodeId>,
    /// Their placeholders, until this node is in a cluster.
    pub(super) stored_ring: Vec<MemberRecord>,
    /// The time by which the former members that were looking for the cluster have joined this
    /// node.
    pub(super) fellows_due: Option<Instant>,
    /// Whether those know it by another name. Only its own seeds then lead it to them.
    pub(super) is_renamed: bool,
    pub(super) former: FormerMembers,
    pub(super) mismatch: Option<Mismatch>,
    pub(super) keys: VersionedKeys,
    pub(super) first_keys: VersionedKeys,
    /// `None` once this node is in a cluster.
    pub(super) forming: Option<ClusterSearch>,
    pub(super) waiting_for: String,
    pub(super) throttles: LogThrottles,
    pub(super) seeds: Vec<Seed>,
    /// The number of `seeds` that come from the settings. They are listed first.
    pub(super) configured_seeds: usize,
    pub(super) rounds: Rounds,
    pub(super) client: MemberClient,
    pub(super) in_flight: usize,
    pub(super) outcomes: mpsc::Sender<Outcome>,
    pub(super) leaving: Vec<oneshot::Sender<()>>,
    pub(super) has_left: bool,
    on_generation: PersistFn<Generation>,
    pub(super) on_keys: PersistFn<KeyRingRecord>,
    /// A latch that opens once the attempt to write the key ring to disk has ended.
    pub(super) keys_persisted: Latch,
    pub(super) publisher: watch::Sender<Arc<MemberTable>>,
    pub(super) changed: bool,
    /// The start time of this task.
    pub(super) started: Instant,
    /// The generation at startup. The node takes a higher one if other members declare it dead
    /// while it is running.
    pub(super) first_generation: Generation,
    /// The wall time at which the monotonic clock was zero.
    pub(super) wall_origin: WallMillis,
    pub(super) socket_pause: Option<Instant>,
    /// The time until which the socket may have datagrams from a long stall.
    backlog_until: Instant,
    pub(super) parts: MembersParts,
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the configured seeds, followed by the last known members that are not among them.
fn all_seeds(options: &MembersOptions) -> Vec<Seed> {
    let mut addresses = options.seeds.clone();
    for (_, known) in options.last_known.iter().filter(|(_, at)| *at != options.meta.peer) {
        let known = known.to_string();
        if options.asks_last_known && !addresses.contains(&known) {
            addresses.push(known);
        }
    }
    addresses.into_iter().map(Seed::new).collect()
}

fn cluster_search(options: &MembersOptions, seeds: &[Seed], now: Instant) -> ClusterSearch {
    let addresses = seeds.iter().map(|seed| seed.address.clone()).collect();
    ClusterSearch::new(options.identity.node, addresses, options.form, now)
        .with_last_known(options.last_known.iter().map(|(node, _)| *node))
        .with_snapshot(options.has_snapshot)
        .with_rename(!options.asks_last_known)
}

fn member_client(options: &MembersOptions, parts: &MembersParts) -> MemberClient {
    MemberClient {
        peers: Arc::clone(&parts.peers),
        resolver: Arc::clone(&parts.resolver),
        randomness: parts.randomness.clone(),
        codec: options.codec,
        own: options.identity.node,
        own_peer: options.meta.peer,
    }
}

fn membership(options: &MembersOptions, parts: &MembersParts, now: Instant) -> Membership {
    let mut core = Membership::new(
        MembershipOptions {
            identity: options.identity.clone(),
            profile: options.profile,
            probe_interval: options.probe_interval,
            ring_grace: options.facts.ring_grace,
        },
        options.keys.ring.clone(),
        parts.randomness.next_u64(),
        parts.metrics.clone(),
        now,
    );
    core.set_room_wait(options.room_wait);
    core
}

impl MembershipTask {
    pub(super) fn new(
        options: MembersOptions,
        parts: MembersParts,
        publisher: watch::Sender<Arc<MemberTable>>,
        ids: watch::Sender<ClusterIds>,
        names: watch::Sender<HostNameTable>,
        outcomes: mpsc::Sender<Outcome>,
    ) -> Self {
        let now = parts.clock.now();
        let me = options.identity.node;
        let first_generation = options.identity.generation;
        let core = membership(&options, &parts, now);
        let seeds = all_seeds(&options);
        let mut level = LevelState::new(options.level, options.levels, options.upgrade_grace);
        level.set_own_ports(options.ports);
        level.note_own(me, core.identity().generation);
        let nodes: BTreeSet<NodeId> = options.last_known.iter().map(|(node, _)| *node).collect();
        let forming = cluster_search(&options, &seeds, now);
        let client = member_client(&options, &parts);
        let own = NodeMeta { generation: core.identity().generation, ..options.meta };
        let mut metas = MetadataTable::default();
        metas.merge(own.clone(), &options.host_names);
        let wall = parts.clock.wall().0;
        let keys_persisted = Latch::new();
        keys_persisted.open();
        Self {
            core,
            metas,
            own,
            facts: options.facts,
            level,
            lineage: Lineage::new(options.id),
            ancestry: Ancestry { abandoned: options.ancestry.abandoned, ..Ancestry::default() },
            ids,
            names,
            last_known: nodes.clone(),
            stored_ring: options.stored_ring,
            fellows_due: None,
            is_renamed: !options.asks_last_known,
            former: FormerMembers { nodes, until: now },
            mismatch: None,
            keys: options.keys,
            first_keys: options.first_keys,
            forming: Some(forming),
            waiting_for: String::new(),
            throttles: LogThrottles::default(),
            seeds,
            configured_seeds: options.seeds.len(),
            rounds: Rounds::first(&parts, now),
            client,
            in_flight: 0,
            outcomes,
            leaving: Vec::new(),
            has_left: false,
            on_generation: options.on_generation,
            on_keys: options.on_keys,
            keys_persisted,
            publisher,
            changed: true,
            started: now,
            first_generation,
            wall_origin: WallMillis(wall.saturating_sub(millis(now.since_origin()))),
            socket_pause: None,
            backlog_until: now,
            parts,
        }
    }

    async fn run(
        mut self,
        mut commands: mpsc::Receiver<Command>,
        mut outcomes: mpsc::Receiver<Outcome>,
    ) {
        let mut stop = self.parts.tasks.stop_signal();
        let clock = Arc::clone(&self.parts.clock);
        let datagrams = Arc::clone(&self.parts.datagrams);
        let vitals = Arc::clone(&self.parts.vitals);
        let mut buffer = vec![0; GOSSIP_DATAGRAM_MAX + 1];
        loop {
            self.follow_clock_step();
            self.handle_timers();
            self.review_lineage(self.now());
            self.drain_core().await;
            let wake = self.next_wake();
            let listening = self.socket_pause.is_none();
            tokio::select! {
                biased;
                () = stop.stopped() => return,
                notices = vitals.quarantine.next_notices() => {
                    self.send_quarantine(&notices);
                    self.drain_core().await;
                }
                got = datagrams.receive(&mut buffer), if listening => {
                    self.check_for_stall(wake);
                    self.handle_datagrams(got, &mut buffer);
                }
                nodes = vitals.next_requests() => self.request_heartbeats(nodes),
                Some(outcome) = outcomes.recv() => self.handle_outcome(outcome),
                Some(command) = commands.recv() => self.handle_command(command),
                () = sleep_until(&*clock, wake) => {}
            }
            self.check_for_stall(wake);
            // With the priorities above, a flood of datagrams could starve outcomes and commands.
            for _ in 0..INPUT_BATCH {
                let outcome = outcomes.try_recv().map(|outcome| self.handle_outcome(outcome));
                let command = commands.try_recv().map(|command| self.handle_command(command));
                if outcome.is_err() && command.is_err() {
                    break;
                }
            }
        }
    }

    pub(super) fn now(&self) -> Instant {
        self.parts.clock.now()
    }

    pub(super) fn is_formed(&self) -> bool {
        self.forming.is_none()
    }

    /// Discards the backlog if this task is so late that the others may have declared it dead. If
    /// it learned only that they have stopped since, it would serve old copies as a majority.
    fn check_for_stall(&mut self, due: Instant) {
        let now = self.now();
        if now.saturating_since(due) > self.core.suspicion_timeout() {
            self.backlog_until = now + STALE_BACKLOG_TIME;
        }
    }

    /// Handles a datagram and those queued behind it, so that received packets take effect before
    /// any timer fires.
    pub(super) fn handle_datagrams(
        &mut self,
        first: io::Result<(usize, SocketAddr)>,
        buffer: &mut [u8],
    ) {
        let now = self.now();
        let mut first = Some(first);
        for _ in 0..DATAGRAM_BATCH {
            match first.take().unwrap_or_else(|| self.parts.datagrams.try_receive(buffer)) {
                Ok(_) if self.level.is_retired() || now < self.backlog_until => {}
                Ok((length, from)) => {
                    if let Some(datagram) = buffer.get_mut(..length) {
                        self.core.handle_packet(now, from, datagram);
                        self.handle_heartbeat();
                        self.handle_quarantine();
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) => {
                    log::debug!(%error, "gossip socket failed");
                    self.socket_pause = Some(now + SOCKET_PAUSE);
                    return;
                }
            }
        }
    }

    pub(super) fn handle_outcome(&mut self, outcome: Outcome) {
        self.in_flight = self.in_flight.saturating_sub(1);
        let now = self.now();
        match outcome {
            Outcome::Join { route, report } => self.handle_seed_report(now, route, report),
            Outcome::Merge { report, reply } => {
                let _caller_may_have_gone = reply.send(self.finish_merge(now, report));
            }
            Outcome::PushPull { with, answer } => match answer {
                Ok(MemberAnswer::Same) => self.parts.metrics.push_pulls.increment(1),
                Ok(MemberAnswer::State(state))
                    if self.screen_state(now, with, &state) && self.is_formed() =>
                {
                    self.parts.metrics.push_pulls.increment(1);
                    let theirs = fingerprint(&state);
                    self.merge(now, *state);
                    let ours = self.state();
                    if fingerprint(&ours) != theirs {
                        self.notify(with, MemberRequest::Push(Box::new(ours)));
                    }
                }
                Err(CallError::Incompatible(why)) => {
                    self.parts.metrics.push_pulls_failed.increment(1);
                    if let Some(peer) = self.metas.get(with).map(|meta| meta.peer) {
                        self.note_mismatch(now, peer, &why);
                    }
                }
                Ok(_) | Err(_) => self.parts.metrics.push_pulls_failed.increment(1),
            },
            Outcome::Pinged { token, pong } => {
                if let Some(pong) = pong {
                    self.core.handle_ping_answer(now, token, pong);
                }
            }
            Outcome::Successor { at, node } => self.handle_successor(now, at, node),
            Outcome::Stopped(identity) => self.handle_stopped(now, &identity),
            Outcome::Keys(Ok(MemberAnswer::Keys(theirs))) if !self.lineage.is_starting_over() => {
                self.merge_keys(&theirs);
            }
            // A failed exchange of key rings is ignored. The next push-pull tries again.
            Outcome::Keys(Ok(_) | Err(_)) | Outcome::Done => {}
        }
    }

    fn announce_phase(&mut self, now: Instant, phase: Phase) {
        self.core.set_phase(now, phase);
        // Nodes that stop together miss each other's gossip, which names their old phases.
        if self.is_stopping() {
            self.push_pull_with_some();
        }
    }

    fn end_wait(&mut self) {
        self.core.end_wait();
        self.push_pull_with_some();
    }

    pub(super) fn handle_command(&mut self, command: Command) {
        let now = self.now();
        match command {
            Command::Serve(from, request, answer) => {
                let answered = self.serve(now, from, request);
                if matches!(answered, MemberAnswer::Keys(_)) {
                    self.answer_when_persisted(answer, answered);
                } else {
                    let _caller_may_have_gone = answer.send(answered);
                }
            }
            // This was decided in the abandoned cluster.
            Command::SetPhase(Phase::Active) if self.lineage.is_starting_over() => {}
            // A round must not undo a stop, nor make the others drop copies for a node that stops.
            Command::SetPhase(Phase::Active)
                if self.is_stopping() || self.parts.stop_begun.is_open() => {}
            Command::SetPhase(Phase::Returning) if self.core.identity().phase == Phase::Paused => {}
            Command::SetPhase(phase) => self.announce_phase(now, phase),
            Command::SetQuorum(quorum) => self.core.set_quorum(now, quorum),
            Command::SetAwaited(members) => self.core.set_awaited(now, members),
            Command::SetDispensable(members) => self.core.set_dispensable(members),
            Command::EndWait => self.end_wait(),
            Command::SetFacts(change, answer) => {
                let _caller_may_have_gone = answer.send(self.set_facts(now, change));
            }
            Command::Upgrade(answer) => {
                let _caller_may_have_gone = answer.send(self.upgrade());
            }
            Command::Keys(answer) => {
                let _caller_may_have_gone = answer.send(self.keys.clone());
            }
            Command::ConfirmKeys(answer) => {
                let broadcast = self.broadcast_keys();
                self.spawn(async move {
                    let _caller_may_have_gone = answer.send(broadcast.unconfirmed().await);
                    Outcome::Done
                });
            }
            Command::ChangeKeys(revision, change, answer) => {
                let changed = self.change_keys(revision, change);
                self.answer_when_persisted(answer, changed);
            }
            Command::Leave(done) => {
                if self.has_left {
                    let _caller_may_have_gone = done.send(());
                } else {
                    self.leaving.push(done);
                    self.core.leave(now);
                }
            }
            Command::Form(answer) => {
                let _caller_may_have_gone = answer.send(self.form_on_command(now));
            }
            Command::Merge(id, reply) => self.merge_on_command(id, reply),
            Command::Forget(node, answer) => {
                let _caller_may_have_gone = answer.send(self.core.forget(now, node));
            }
            Command::CheckLiveness(answer) => {
                let _caller_may_have_gone = answer.send(());
            }
        }
    }

    pub(super) fn serve(
        &mut self,
        now: Instant,
        from: Caller,
        request: MemberRequest,
    ) -> MemberAnswer {
        match request {
            MemberRequest::Join(join) => self.serve_join(now, from, *join),
            _ if self.level.is_retired() => MemberAnswer::Busy,
            MemberRequest::PushPull { fingerprint: theirs } if self.is_formed() => {
                let state = self.state();
                if fingerprint(&state) == theirs {
                    MemberAnswer::Same
                } else {
                    MemberAnswer::State(Box::new(state))
                }
            }
            MemberRequest::Push(state)
                if self.screen_state(now, from.node, &state) && self.is_formed() =>
            {
                self.merge(now, *state);
                MemberAnswer::Done
            }
            _ if self.may_be_left_behind(from.node) => {
                MemberAnswer::State(self.abandonment_notice())
            }
            MemberRequest::PushPull { .. } | MemberRequest::Push(_) => MemberAnswer::Busy,
            MemberRequest::Ping { suspected } => {
                let Pong { generation, incarnation } = self.core.handle_ping(now, suspected);
                MemberAnswer::Pong { generation, incarnation }
            }
            MemberRequest::Renew { above } => {
                self.core.renew(now, above);
                MemberAnswer::Done
            }
            MemberRequest::Keys(theirs) => {
                self.merge_keys(&theirs);
                MemberAnswer::Keys(Box::new(self.keys.to_record()))
            }
        }
    }

    /// Takes all pending events and datagrams from the SWIM core, and publishes any changes. A new
    /// generation is persisted before the first datagram is sent under that generation. Waiting for
    /// that write does no harm: the other members consider this node dead until they learn of the
    /// new generation.
    async fn drain_core(&mut self) {
        if self.changed && self.is_formed() {
            self.forget_replaced_members();
        }
        loop {
            while let Some(event) = self.core.poll_event() {
                if let Event::Identity(identity) = &event
                    && self.own.generation != identity.generation
                {
                    (self.on_generation)(identity.generation).await;
                }
                self.handle_event(event);
            }
            let Some(transmit) = self.core.poll_transmit() else { break };
            if let Err(error) = self.parts.datagrams.send(transmit.to, &transmit.bytes) {
                log::debug!(to = %transmit.to, %error, "gossip datagram was not sent");
            }
        }
        if std::mem::take(&mut self.changed) {
            self.publish();
        }
    }

    pub(super) fn handle_event(&mut self, event: Event) {
        match event {
            Event::Member { node, before } => self.handle_member(node, before),
            Event::Removed { node, generation } => {
                self.changed = true;
                let node = self.name(node);
                log::info!(%node, generation = generation.0, "member lost its place on the ring");
            }
            Event::Identity(identity) => {
                self.changed = true;
                if self.own.generation != identity.generation {
                    self.own.generation = identity.generation;
                    let names = self.metas.names().of(self.own.node).clone();
                    self.metas.merge(self.own.clone(), &names);
                    self.level.note_own(self.own.node, identity.generation);
                    self.push_pull_with_some();
                }
            }
            Event::Refuted | Event::Pruned => self.changed = true,
            Event::FallbackPing { node, token, suspected } => {
                self.ping(node, token, MemberRequest::Ping { suspected });
            }
            Event::Accuse { node, generation, incarnation } => {
                let suspected = Some((generation, incarnation));
                self.notify(node, MemberRequest::Ping { suspected });
            }
            Event::RenewNotice { node, above } => self.notify(node, MemberRequest::Renew { above }),
            Event::Left => {
                self.has_left = true;
                for done in self.leaving.drain(..) {
                    let _caller_may_have_gone = done.send(());
                }
            }
        }
    }

    /// Returns a member's name for logs, or its id if the name is not known yet.
    pub(super) fn name(&self, node: NodeId) -> String {
        self.metas.get(node).map_or_else(|| node.to_string(), |meta| meta.name.to_string())
    }

    pub(super) fn handle_member(&mut self, node: NodeId, before: Option<MemberState>) {
        self.changed = true;
        let Some(member) = self.core.member(node) else { return };
        let state = member.state;
        let phase = member.identity.phase;
        let generation = member.identity.generation.0;
        let incarnation = member.incarnation;
        if before == Some(MemberState::Dead)
            && !member.is_gone()
            && phase == Phase::Active
            && !self.core.has_quorum()
        {
            self.rounds.dead_retry = self.now();
            self.rounds.reunion_until = self.now() + REUNION_WAIT;
        }
        if before != Some(state) && !member.identity.is_placeholder() {
            let node = self.name(node);
            // A member that paused for a restart is expected back, so its death causes no warning.
            if state == MemberState::Dead && phase != Phase::Paused {
                log::warn!(%node, %phase, generation, incarnation, "member died");
            } else {
                log::info!(%node, %state, %phase, generation, incarnation, "member changed state");
            }
        }
        let is_steady = member.is_steady();
        if self.lacks_meta(member) && self.rounds.fetch.is_none() {
            self.rounds.fetch_pause = FETCH_FIRST;
            self.rounds.fetch = Some(self.now() + FETCH_FIRST);
        }
        if !is_steady {
            self.watch_seeds(self.now());
        }
    }

    /// Moves the times in the member table after a step of the clock, of a second or more.
    fn follow_clock_step(&mut self) {
        let now = self.now();
        let origin = self.parts.clock.wall_at(now).0.saturating_sub(millis(now.since_origin()));
        if origin.abs_diff(self.wall_origin.0) >= 1_000 {
            self.wall_origin = WallMillis(origin);
            self.changed = true;
        }
    }

    /// Converts an instant to wall time.
    pub(super) fn wall_at(&self, at: Instant) -> WallMillis {
        self.wall_origin.saturating_add(millis(at.since_origin()))
    }

    pub(super) fn publish(&mut self) {
        let me = self.own.node;
        self.metas.keep_only(|node| node == me || self.core.member(node).is_some());
        self.level.keep_only(|node| node == me || self.core.member(node).is_some());
        self.publish_ancestry();
        let own = MemberInfo {
            identity: self.core.identity().clone(),
            state: if self.has_left { MemberState::Left } else { MemberState::Alive },
            since: self.wall_at(self.started),
            removed: false,
            meta: self.metas.get(me).cloned(),
            newest_level: Some(self.level.own().newest),
            ports: self.level.ports_of(me),
        };
        let mut members: Vec<MemberInfo> = self
            .core
            .members()
            .map(|member| MemberInfo {
                identity: member.identity.clone(),
                state: member.state,
                since: self.wall_at(member.since),
                removed: member.removed,
                meta: self.metas.get(member.identity.node).cloned(),
                newest_level: self.level.support_of(&member.identity).map(|levels| levels.newest),
                ports: self.level.ports_of(member.identity.node),
            })
            .chain(std::iter::once(own))
            .collect();
        members.sort_unstable_by_key(|member| member.identity.node);
        let waiting_for = if self.is_formed() { String::new() } else { self.waiting_for.clone() };
        let facts = self.facts.clone();
        let formed = self.is_formed();
        let refutations = self.core.refutations();
        let level = self.level_report();
        let table = MemberTable { me, members, facts, level, refutations, formed, waiting_for };
        self.names.send_replace(self.metas.names().clone());
        self.publisher.send_replace(Arc::new(table));
    }
}
