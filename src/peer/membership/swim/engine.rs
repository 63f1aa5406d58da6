//! [`Membership`], a state machine around foca, the library that implements SWIM. Its inputs are
//! packets and timers, and its outputs are packets and events. To *seal* a packet is to encrypt it,
//! and to *open* it is to decrypt it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{Generation, Identity, Instant, MemberState, NodeId, Phase};
use chickadee_system::config::GossipProfile;
use chickadee_system::metrics::{GossipMetrics, level};
use foca::{Foca, Notification, Timer};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};

use super::heartbeat::Heartbeat;
use super::quarantine::QuarantineNotice;
use crate::limits::{ANNOUNCE_FANOUT, GOSSIP_DATAGRAM_MAX};
use crate::membership::swim::backchannel::{ProbeAnswer, SharedBackchannel};
use crate::membership::swim::codec::{PacketCodec, announcer};
use crate::membership::swim::flapping::FailureSeries;
use crate::membership::swim::health::{Health, LATE};
use crate::membership::swim::identity::{order, with_phase};
use crate::membership::swim::member::{Change, Member, Table};
use crate::membership::swim::notice::{NoticeHandler, removed_bytes};
use crate::membership::swim::profile::config_for;
use crate::membership::swim::rejected_packets::RejectedPackets;
use crate::membership::swim::seal::{KeyRing, Sealer};
use crate::membership::swim::suspicion::STALL_THRESHOLD;
use crate::membership::swim::timers::{TimerAction, Timers};

/// The interval of housekeeping, which forgets old members and announces this node while it is
/// alone.
const HOUSEKEEPING: Duration = Duration::from_secs(5);

/// The time for which a majority remembers a dead or left member.
const REMEMBERED: Duration = Duration::from_hours(24);

/// The maximum extra delay, after `ring_grace`, before a member removes a dead member from the
/// ring. The delay grows with the removing member's rank by node id, so that removals are
/// staggered. The first removal notice then reaches the others before they send their own.
const REMOVAL_SPREAD: Duration = Duration::from_secs(2);

/// How often a member that keeps its place for lack of room is considered for removal.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The number of suspicion timeouts after which this node declares a member dead, if this node
/// learned of the suspicion by gossip. This leaves time for either the member's refutation, or the
/// death notice from the node that raised the suspicion, to arrive.
const SECONDHAND_SUSPICION_FACTOR: u32 = 2;

/// The options of a [`Membership`].
#[derive(Clone, Debug)]
pub struct MembershipOptions {
    /// This node's identity. Its generation must be higher than at every earlier start.
    pub identity: Identity,
    /// The set of timings.
    pub profile: GossipProfile,
    /// The probe interval; `None` for the profile's default (1 s in a LAN). The probe timeout, the
    /// suspicion timeout and the gossip interval scale with it. Halving the interval halves the
    /// time to detect a death, and doubles the load.
    pub probe_interval: Option<Duration>,
    /// The time for which a dead member stays on the ring.
    pub ring_grace: Duration,
}

/// A sealed datagram to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transmit {
    /// The gossip address to send to.
    pub to: SocketAddr,
    /// The datagram.
    pub bytes: Vec<u8>,
}

/// A notification or a task for the owner of a [`Membership`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A member is new, or its state or identity changed: read it from [`Membership::member`].
    Member {
        /// The member.
        node: NodeId,
        /// Its previous state; `None` if it was not known.
        before: Option<MemberState>,
    },
    /// This node removed a dead member from its ring. Gossip spreads the removal.
    Removed {
        /// The member.
        node: NodeId,
        /// The generation that died.
        generation: Generation,
    },
    /// A member that has been gone for a day is no longer in the table.
    Pruned,
    /// This node's identity changed. Persist its generation, because the next start must use a
    /// higher one.
    Identity(Identity),
    /// This node refuted a suspicion, or took a new generation because it was declared dead. Others
    /// may have taken over its primary roles.
    Refuted,
    /// A probe got no answer by gossip. Ping the member over QUIC, and pass its answer to
    /// [`Membership::handle_ping_answer`].
    FallbackPing {
        /// The member.
        node: NodeId,
        /// An opaque number to pass back with the answer.
        token: u64,
        /// The generation and incarnation under which this node suspects the member, if it does.
        /// The member refutes the suspicion on receipt.
        suspected: Option<(Generation, u16)>,
    },
    /// A packet came from a suspected member. Tell the member over QUIC that it is suspected, so
    /// that it refutes at once, because the suspicion may never reach it by gossip.
    Accuse {
        /// The member.
        node: NodeId,
        /// The generation under which it is suspected.
        generation: Generation,
        /// The incarnation under which it is suspected.
        incarnation: u16,
    },
    /// This node and another disagree on whether the member is dead. Tell the member over QUIC to
    /// renew: to take a higher generation.
    RenewNotice {
        /// The member.
        node: NodeId,
        /// It must choose a generation above this one.
        above: Generation,
    },
    /// The last leave announcement was sent. No more events follow.
    Left,
}

/// A member's answer to a ping over QUIC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pong {
    /// The member's generation.
    pub generation: Generation,
    /// Its incarnation.
    pub incarnation: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Life {
    Member,
    /// Leaving, with the number of announcements still to send.
    Leaving(u8),
    Left,
}

/// foca's outputs of one call.
#[derive(Default)]
pub(super) struct Outbox {
    sends: Vec<(SocketAddr, Vec<u8>)>,
    timers: Vec<(Timer<Identity>, Duration)>,
    defunct: bool,
}

impl foca::Runtime<Identity> for Outbox {
    fn notify(&mut self, notification: Notification<'_, Identity>) {
        match notification {
            Notification::Defunct => self.defunct = true,
            Notification::MemberUp(_)
            | Notification::MemberDown(_)
            | Notification::Rename(..)
            | Notification::Active
            | Notification::Idle
            | Notification::Rejoin(_) => {}
        }
    }

    fn send_to(&mut self, to: Identity, data: &[u8]) {
        self.sends.push((to.gossip, data.to_vec()));
    }

    fn submit_after(&mut self, timer: Timer<Identity>, after: Duration) {
        self.timers.push((timer, after));
    }
}

pub(super) type Swim = Foca<Identity, PacketCodec, StdRng, NoticeHandler>;

/// The membership protocol of one node.
///
/// It has three kinds of methods: *inputs* (`handle_*`), *commands* (such as `leave` and `forget`)
/// and *outputs* (`poll_*`). After every input or command, drain [`poll_event`](Self::poll_event),
/// then [`poll_transmit`](Self::poll_transmit). Then arm one timer for
/// [`poll_timeout`](Self::poll_timeout), and call [`handle_timeout`](Self::handle_timeout) when it
/// fires. After a stall, call `handle_packet` for the queued packets before `handle_timeout`, so
/// that a probe whose answer has already arrived does not fail.
pub struct Membership {
    pub(super) swim: Swim,
    pub(super) back: SharedBackchannel,
    pub(super) sealer: Sealer,
    pub(super) table: Table,
    pub(super) timers: Timers,
    pub(super) events: VecDeque<Event>,
    pub(super) life: Life,
    pub(super) ring_grace: Duration,
    pub(super) has_quorum: bool,
    /// The recent failures of each member, since this node last lacked a majority.
    pub(super) failures: BTreeMap<NodeId, FailureSeries>,
    /// The number of copies of each slot.
    pub(super) replicas: u8,
    /// The dead members that stay on the ring beyond `ring_grace`, as all placeholders do.
    pub(super) awaited: BTreeSet<NodeId>,
    /// The time for which a dead member stays on the ring, if it is not `dispensable`.
    pub(super) room_wait: Duration,
    /// The absent members that need not keep their places for `room_wait`.
    pub(super) dispensable: BTreeSet<NodeId>,
    /// The time at which this node last regained a majority.
    pub(super) majority_regained: Option<Instant>,
    pub(super) started: Instant,
    pub(super) first_generation: Generation,
    pub(super) last_renewal: Option<Instant>,
    /// The generation that a postponed renewal must exceed.
    pub(super) renewal_above: Option<Generation>,
    pub(super) notices: BTreeMap<NodeId, (Generation, Instant)>,
    transmits: VecDeque<Transmit>,
    /// The last packet and its sender, if it was a heartbeat.
    heartbeat: Option<(SocketAddr, Heartbeat)>,
    /// The last packet, if it was a notice of a quarantine.
    quarantine: Option<QuarantineNotice>,
    /// Whether the announcements of unknown nodes are dropped.
    is_closed: bool,
    health: Health,
    incarnation: u16,
    pub(super) refutations: u64,
    rejected: RejectedPackets,
    /// The number of packets that were decrypted successfully.
    packets_opened: u64,
    /// The time at which this node last told each suspect of the suspicion (`Event::Accuse`).
    pub(super) accused: BTreeMap<NodeId, Instant>,
    packets_opened_at_probe: u64,
    pub(super) sized_for: usize,
    pub(super) profile: GossipProfile,
    pub(super) probe_interval: Option<Duration>,
    rng: StdRng,
    pub(super) metrics: GossipMetrics,
}

impl Membership {
    /// Creates a node that knows no other member. `seed` must differ at every start, because the
    /// key that seals packets is derived with it.
    pub fn new(
        options: MembershipOptions,
        key_ring: KeyRing,
        seed: u64,
        metrics: GossipMetrics,
        now: Instant,
    ) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        metrics.keys.set(level(key_ring.keys().count()));
        let back = SharedBackchannel::new(options.identity.clone());
        let first_generation = options.identity.generation;
        let swim = Foca::with_custom_broadcast(
            options.identity,
            config_for(options.profile, options.probe_interval, 1),
            StdRng::seed_from_u64(rng.next_u64()),
            PacketCodec::new(back.clone()),
            NoticeHandler::new(back.clone()),
        );
        let mut timers = Timers::default();
        // A random offset, so that two nodes that lost each other do not announce at the same
        // instant.
        let phase = Duration::from_millis(rng.random_range(0..1000));
        timers.arm(now + HOUSEKEEPING + phase, TimerAction::Housekeeping);
        Self {
            swim,
            back,
            sealer: Sealer::new(key_ring, rng.next_u64()),
            table: Table::default(),
            timers,
            events: VecDeque::new(),
            life: Life::Member,
            ring_grace: options.ring_grace,
            has_quorum: true,
            failures: BTreeMap::new(),
            replicas: 1,
            awaited: BTreeSet::new(),
            room_wait: Duration::ZERO,
            dispensable: BTreeSet::new(),
            majority_regained: None,
            started: now,
            first_generation,
            last_renewal: None,
            renewal_above: None,
            notices: BTreeMap::new(),
            transmits: VecDeque::new(),
            heartbeat: None,
            quarantine: None,
            is_closed: false,
            health: Health::default(),
            incarnation: 0,
            refutations: 0,
            rejected: RejectedPackets::default(),
            packets_opened: 0,
            accused: BTreeMap::new(),
            packets_opened_at_probe: 0,
            sized_for: 1,
            profile: options.profile,
            probe_interval: options.probe_interval,
            rng,
            metrics,
        }
    }

    /// Forgets all members, and continues as a closed, joining node. Their packets no longer reach
    /// it, because all but announcements name its earlier identity.
    pub(crate) fn start_over(&mut self, now: Instant, key_ring: KeyRing) {
        let identity = with_phase(self.swim.identity(), Phase::Joining);
        let options = MembershipOptions {
            identity: identity.clone(),
            profile: self.profile,
            probe_interval: self.probe_interval,
            ring_grace: self.ring_grace,
        };
        *self = Self {
            events: [Event::Identity(identity)].into(),
            has_quorum: self.has_quorum,
            room_wait: self.room_wait,
            refutations: self.refutations,
            is_closed: true,
            ..Self::new(options, key_ring, self.rng.next_u64(), self.metrics.clone(), now)
        };
    }

    /// Sets whether the announcements of unknown nodes are dropped.
    pub(crate) const fn set_closed(&mut self, is_closed: bool) {
        self.is_closed = is_closed;
    }

    /// Handles a datagram. One that cannot be opened or decoded is counted and dropped.
    pub(crate) fn handle_packet(&mut self, now: Instant, from: SocketAddr, datagram: &mut [u8]) {
        if self.life != Life::Member {
            return;
        }
        self.metrics.packets_received.increment(1);
        self.metrics.bytes_received.increment(u64::try_from(datagram.len()).unwrap_or(u64::MAX));
        if datagram.len() > GOSSIP_DATAGRAM_MAX {
            self.metrics.rejected_oversize.increment(1);
            return;
        }
        match self.sealer.open(datagram) {
            Ok(packet) => self.handle_opened(now, from, packet),
            Err(rejected) => self.rejected.note(now, from, rejected, &self.metrics),
        }
    }

    /// Handles a decrypted packet.
    fn handle_opened(&mut self, now: Instant, from: SocketAddr, packet: &[u8]) {
        if let Some(notice) = QuarantineNotice::decode(packet) {
            self.quarantine = Some(notice);
            return;
        }
        if let Some(heartbeat) = Heartbeat::decode(packet) {
            self.heartbeat = Some((from, heartbeat));
            return;
        }
        let is_unknown = |node| self.table.get(node).is_none();
        if self.is_closed && announcer(packet, self.swim.identity()).is_some_and(is_unknown) {
            return;
        }
        let mut outbox = Outbox::default();
        let understood = self.swim.handle_data(packet, &mut outbox);
        self.packets_opened = self.packets_opened.saturating_add(1);
        if let Err(error) = understood {
            self.metrics.rejected_malformed.increment(1);
            log::debug!(%from, %error, "gossip packet was not understood");
        }
        self.collect(now, outbox);
        self.accuse_sender(now);
    }

    /// Handles an unencrypted packet as if a member had sealed it and this node had opened it, for
    /// fuzzing.
    #[cfg(fuzzing)]
    pub fn handle_insider(&mut self, now: Instant, from: SocketAddr, packet: &[u8]) {
        if self.life == Life::Member
            && packet.len() + super::seal::SEAL_OVERHEAD <= GOSSIP_DATAGRAM_MAX
        {
            self.handle_opened(now, from, packet);
        }
    }

    /// Fires the timers that are due at `now`.
    pub fn handle_timeout(&mut self, now: Instant) {
        // The earliest timer shows how long this node has stalled. Every due timer is treated as
        // that late, even one that became due near the end of the stall.
        let late = self.timers.next().map_or(Duration::ZERO, |at| now.saturating_since(at));
        if late > LATE {
            self.health.worse();
        }
        self.review_credibility(now);
        while let Some(due) = self.timers.take_due(now) {
            match due {
                TimerAction::Foca(timer) => self.fire(now, late, timer),
                TimerAction::Housekeeping => self.run_housekeeping(now),
                TimerAction::DecideSuspicion(suspect, incarnation) => {
                    self.decide_suspicion(now, late, suspect, incarnation);
                }
                TimerAction::Remove(node, generation) => {
                    self.remove_if_due(now, late, node, generation);
                }
                TimerAction::Renew => self.renew_if_wanted(now),
                TimerAction::Leave => self.announce_leave(now),
            }
        }
    }

    /// Returns the time at which to call [`handle_timeout`](Self::handle_timeout) next.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.timers.next()
    }

    /// Returns the next datagram to send.
    pub fn poll_transmit(&mut self) -> Option<Transmit> {
        self.transmits.pop_front()
    }

    /// Returns the last packet and its sender, if it was a heartbeat.
    pub(crate) const fn poll_heartbeat(&mut self) -> Option<(SocketAddr, Heartbeat)> {
        self.heartbeat.take()
    }

    pub(crate) fn send_heartbeat(&mut self, to: SocketAddr, heartbeat: Heartbeat) {
        self.transmit(to, &heartbeat.encode());
    }

    /// Returns the last packet, if it was a notice of a quarantine.
    pub(crate) const fn poll_quarantine(&mut self) -> Option<QuarantineNotice> {
        self.quarantine.take()
    }

    pub(crate) fn send_quarantine(&mut self, to: SocketAddr, notice: QuarantineNotice) {
        self.transmit(to, &notice.encode());
    }

    fn transmit(&mut self, to: SocketAddr, packet: &[u8]) {
        let bytes = self.sealer.seal(packet);
        self.metrics.packets_sent.increment(1);
        self.metrics.bytes_sent.increment(u64::try_from(bytes.len()).unwrap_or(u64::MAX));
        self.transmits.push_back(Transmit { to, bytes });
    }

    /// Returns the next event.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Runs foca and processes its output. Errors of foca are only logged.
    pub(super) fn drive(
        &mut self,
        now: Instant,
        run: impl FnOnce(&mut Swim, &mut Outbox) -> Result<(), foca::Error>,
    ) {
        let mut outbox = Outbox::default();
        if let Err(error) = run(&mut self.swim, &mut outbox) {
            log::debug!(%error, "foca returned an error");
        }
        self.collect(now, outbox);
    }

    fn collect(&mut self, now: Instant, outbox: Outbox) {
        for (to, packet) in outbox.sends {
            self.transmit(to, &packet);
        }
        self.watch_health();
        for (timer, after) in outbox.timers {
            let after = match &timer {
                Timer::ProbeRandomMember(_) | Timer::SendIndirectProbe { .. } => {
                    self.health.stretch(after)
                }
                Timer::ChangeSuspectToDown { .. }
                | Timer::PeriodicAnnounce(_)
                | Timer::PeriodicAnnounceDown(_)
                | Timer::PeriodicGossip(_)
                | Timer::RemoveDown(_) => after,
            };
            self.timers.arm(now + after, TimerAction::Foca(timer));
        }
        self.metrics.health_score.set(self.health.score());
        let news = self.swim.updates_backlog().saturating_add(self.swim.custom_broadcast_backlog());
        self.metrics.queue_length.set(level(news));
        let (dirty, heard) = self.back.with(|back| (back.take_dirty(), back.take_heard()));
        if dirty {
            self.scan(now);
        }
        for (node, generation) in heard {
            self.remove_from_ring(node, generation);
        }
        if outbox.defunct && self.life == Life::Member {
            let own = self.swim.identity().generation;
            self.renew(now, own);
        }
    }

    /// Updates the health score from the result of the last probe, and from other members'
    /// suspicions of this node. A higher score means worse health, and makes this node probe more
    /// slowly.
    fn watch_health(&mut self) {
        let (finished, incarnation) =
            self.back.with(|back| (back.take_finished(), back.incarnation()));
        match finished {
            Some(ProbeAnswer::Gossip) => {
                self.metrics.probe_ack.increment(1);
                self.health.better();
            }
            Some(ProbeAnswer::Fallback) => {
                self.metrics.probe_fallback.increment(1);
                self.health.better();
            }
            Some(ProbeAnswer::Never) => {
                self.metrics.probe_fail.increment(1);
                if self.packets_opened == self.packets_opened_at_probe {
                    self.health.worse();
                }
            }
            None => {}
        }
        if finished.is_some() {
            self.packets_opened_at_probe = self.packets_opened;
        }
        if incarnation > self.incarnation {
            self.metrics.refutations.increment(1);
            self.note_refuted();
            self.health.worse();
        }
        self.incarnation = incarnation;
    }

    /// Updates the table by comparing it with all of foca's members. A scan is needed because
    /// foca's notifications do not cover suspicions and refutations.
    fn scan(&mut self, now: Instant) {
        let own = self.swim.identity().clone();
        let mut changes = Vec::new();
        let mut ahead = None;
        for member in self.swim.iter_membership_state() {
            if member.id().node != own.node {
                changes.extend(self.table.adopt(now, member));
            } else if order(member.id(), &own).is_gt() {
                ahead = Some(member.id().generation);
            }
        }
        for change in changes {
            self.on_change(now, change);
        }
        let nodes = self.swim.num_members().saturating_add(1);
        if nodes != self.sized_for {
            self.sized_for = nodes;
            let config = config_for(self.profile, self.probe_interval, nodes);
            self.swim.set_config(config).expect("foca allows changing these settings at run time");
        }
        if let Some(ahead) = ahead {
            // The cluster knows a later identity of this node than the node itself.
            self.renew(now, ahead);
        }
    }

    fn on_change(&mut self, now: Instant, change: Change) {
        let Change { node, before, revived } = change;
        self.events.push_back(Event::Member { node, before });
        let Some(member) = self.table.get(node) else { return };
        let generation = member.identity.generation;
        let series = self.failures.entry(node);
        series.or_insert_with(|| FailureSeries::new(now, generation)).handle_change(now, member);
        // Count changes of state. A new member counts as one, unless it was already gone when this
        // node learned of it.
        if before.map_or_else(|| !member.is_gone(), |before| before != member.state) {
            self.metrics.transitions(member.state).increment(1);
        }
        if member.state == MemberState::Suspect {
            let timeout = self.suspicion_timeout().saturating_mul(SECONDHAND_SUSPICION_FACTOR);
            let at = if self.is_crash_looping(now, member) { now } else { now + timeout };
            self.timers
                .arm(at, TimerAction::DecideSuspicion(member.identity.clone(), member.incarnation));
        }
        if member.state == MemberState::Dead {
            if self.back.with(|back| back.is_removed(node, generation)) {
                self.remove_from_ring(node, generation);
            } else {
                let at = now.max(self.flapping_since(node).unwrap_or(now) + self.grace_of(node));
                self.timers.arm(at, TimerAction::Remove(node, generation));
            }
        }
        if revived {
            // This node considered the member dead, but the member has meanwhile announced a later
            // revision of its identity (a change of phase, weight or zone), which foca treats as a
            // new identity. Ask the member to take a later generation. If it was removed from the
            // ring, it stays off until then.
            self.dispute(now, node, generation);
        }
    }

    /// Returns how long this node waits before it removes a dead member from the ring.
    pub(super) fn grace_of(&self, node: NodeId) -> Duration {
        let own = self.swim.identity().node;
        let mut rank = 0_u32;
        let mut count = 1_u32;
        for member in self.table.iter().filter(|member| !member.is_gone()) {
            count = count.saturating_add(1);
            if member.identity.node < own && member.identity.node != node {
                rank = rank.saturating_add(1);
            }
        }
        let spread = REMOVAL_SPREAD.mul_f64(f64::from(rank) / f64::from(count));
        self.ring_grace.saturating_add(spread)
    }

    /// Removes a member from the ring once it has been dead for the grace period. After a stall the
    /// period restarts, because the member may be back without this node having heard from it.
    fn remove_if_due(
        &mut self,
        now: Instant,
        late: Duration,
        node: NodeId,
        generation: Generation,
    ) {
        let Some(member) = self.table.get(node) else { return };
        let same = member.identity.generation == generation && member.state == MemberState::Dead;
        if !same || member.removed || !self.has_quorum {
            return;
        }
        // A node that is saving its snapshot must store the ring of that snapshot.
        let is_pausing = self.swim.identity().phase == Phase::Paused;
        if is_pausing || member.identity.is_placeholder() || self.awaited.contains(&node) {
            return;
        }
        let since = if late > STALL_THRESHOLD { now } else { self.grace_began(member, now) };
        let due = since + self.grace_of(node);
        if now < due {
            self.timers.arm(due, TimerAction::Remove(node, generation));
        } else if self.awaits_room(node) && now < since + self.room_wait {
            self.timers.arm(now + ROOM_CHECK_INTERVAL, TimerAction::Remove(node, generation));
        } else {
            self.remove_and_announce(node, generation);
        }
    }

    /// Returns the start of a dead member's grace period. Members that stop one after the other
    /// share that of the last, because the whole cluster may be stopping.
    fn grace_began(&self, member: &Member, now: Instant) -> Instant {
        if let Some(since) = self.flapping_since(member.identity.node) {
            return since;
        }
        let is_paused = |it: &&Member| it.identity.phase == Phase::Paused && !it.removed;
        let stopped = self.table.iter().filter(|it| is_paused(it) && is_paused(&member));
        stopped.map(|it| if it.is_gone() { it.since } else { now }).fold(member.since, Instant::max)
    }

    /// Removes a dead member from the ring at once, and gossips the removal.
    pub(crate) fn remove_and_announce(&mut self, node: NodeId, generation: Generation) {
        if self.back.with(|back| back.note_removed(node, generation)) {
            self.swim
                .add_broadcast(&removed_bytes(node, generation))
                .expect("a notice is small and of a known kind");
        }
        self.remove_from_ring(node, generation);
    }

    pub(super) fn remove_from_ring(&mut self, node: NodeId, generation: Generation) {
        let concerns = |member: &Member| {
            member.state == MemberState::Dead && member.identity.generation <= generation
        };
        if self.table.get(node).is_some_and(concerns) && self.table.set_removed(node) {
            self.events.push_back(Event::Removed { node, generation });
        }
    }

    fn run_housekeeping(&mut self, now: Instant) {
        self.timers.arm(now + HOUSEKEEPING, TimerAction::Housekeeping);
        self.rejected.log_suppressed(now);
        let old: Vec<Identity> = self
            .table
            .iter()
            .filter(|member| member.is_gone() && now.saturating_since(member.since) > REMEMBERED)
            // Forgetting the others would turn a minority into a majority.
            .filter(|_| self.has_quorum())
            .map(|member| member.identity.clone())
            .collect();
        // These members are alive but off the ring, and have not yet taken the higher generation
        // that an `Event::RenewNotice` asked for.
        let off_ring: Vec<_> = self
            .table
            .iter()
            .filter(|member| member.removed && !member.is_gone())
            .map(|member| (member.identity.node, member.identity.generation))
            .collect();
        for (node, generation) in off_ring {
            self.dispute(now, node, generation);
        }
        for identity in old {
            self.table.remove(identity.node);
            self.events.push_back(Event::Pruned);
            self.notices.remove(&identity.node);
            self.accused.remove(&identity.node);
            self.failures.remove(&identity.node);
            self.drive(now, |swim, outbox| swim.handle_timer(Timer::RemoveDown(identity), outbox));
        }
        // foca stops all its timers when it knows no other live member, and would stay alone
        // forever.
        if self.swim.num_members() == 0 {
            self.announce_to_dead(now);
        }
    }

    /// Announces this node to some of the members that it considers dead.
    pub(super) fn announce_to_dead(&mut self, now: Instant) {
        let mut lost: Vec<Identity> = self
            .table
            .iter()
            .filter(|member| member.may_be_cut_off())
            .map(|member| member.identity.clone())
            .collect();
        for _ in 0..ANNOUNCE_FANOUT {
            if lost.is_empty() {
                return;
            }
            let chosen = lost.swap_remove(self.rng.random_range(0..lost.len()));
            self.drive(now, |swim, outbox| swim.announce(chosen, outbox));
        }
    }
}
