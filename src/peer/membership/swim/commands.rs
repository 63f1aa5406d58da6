//! The methods by which a caller controls [`Membership`] and reads its state.

use std::collections::BTreeSet;
use std::time::Duration;

use chickadee_base::types::{
    Generation, Identity, Instant, MemberRecord, MemberState, NodeId, Phase,
};
use chickadee_system::metrics::level;
use foca::{Header, Message, State};

use crate::limits::MEMBERS_MAX;
use crate::membership::swim::backchannel::{Backchannel, ProbeAnswer};
use crate::membership::swim::codec::header_bytes;
use crate::membership::swim::engine::{Event, Life, Membership, Pong};
use crate::membership::swim::identity::{renewed, with_phase};
use crate::membership::swim::member::Member;
use crate::membership::swim::merge::{Verdict, compare};
use crate::membership::swim::seal::KeyRing;
use crate::membership::swim::timers::TimerAction;

/// The minimum interval between renewals. A *renewal* is a switch to a higher generation. Without
/// the interval, two processes with the same node id would keep raising their generations above
/// each other's in a tight loop.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum interval between renew notices (requests that a member renew) for one generation of
/// a member. Without it, healing a partition of 300 nodes takes 155,000 notices.
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);

/// The number of times a leave is announced.
const LEAVE_REPEATS: u8 = 5;

/// The interval between leave announcements.
const LEAVE_INTERVAL: Duration = Duration::from_millis(200);

impl Membership {
    /// Announces this node to another, which answers with members that it knows.
    pub fn announce(&mut self, now: Instant, to: Identity) {
        if self.life == Life::Member && to.node != self.swim.identity().node {
            self.drive(now, |swim, outbox| swim.announce(to, outbox));
        }
    }

    /// Merges the member records of another node's push-pull.
    ///
    /// Unknown and newer records are adopted. If one side considers a generation dead and the other
    /// alive, the record is not adopted. Instead, the member is told to renew, that is, to take a
    /// higher generation ([`Event::RenewNotice`]). If the member is this node, it renews directly.
    pub fn apply_records(&mut self, now: Instant, records: &[MemberRecord]) {
        if self.life != Life::Member {
            return;
        }
        let own = self.swim.identity().clone();
        let mut updates = Vec::new();
        let mut own_above = None;
        let mut capacity = MEMBERS_MAX.saturating_sub(self.table.iter().count());
        for record in records {
            let node = record.identity.node;
            let generation = record.identity.generation;
            let gone = matches!(record.state, MemberState::Dead | MemberState::Left);
            if node == own.node {
                if generation > own.generation || (generation == own.generation && gone) {
                    own_above = own_above.max(Some(generation));
                }
                continue;
            }
            match compare(self.table.get(node), record) {
                Verdict::Apply if self.table.get(node).is_none() && capacity == 0 => {}
                Verdict::Apply => {
                    if self.table.get(node).is_none() {
                        capacity = capacity.saturating_sub(1);
                    }
                    let state = match record.state {
                        MemberState::Alive => State::Alive,
                        MemberState::Suspect => State::Suspect,
                        MemberState::Dead | MemberState::Left => State::Down,
                    };
                    let identity = record.identity.clone();
                    updates.push(foca::Member::new(identity, record.incarnation, state));
                }
                Verdict::Dispute => self.dispute(now, node, generation),
                Verdict::Ignore => {}
            }
        }
        // A joining node receives records that all others already have, and must not gossip them
        // again.
        let news = self.table.iter().next().is_some();
        // Gossip could turn a dead placeholder into a suspect.
        let is_silent = |it: &mut foca::Member<Identity>| {
            it.id().is_placeholder() && it.id().phase != Phase::Leaving
        };
        let placeholders: Vec<_> = updates.extract_if(.., is_silent).collect();
        if !placeholders.is_empty() {
            self.back.with(Backchannel::changed);
            self.drive(now, |swim, outbox| {
                swim.apply_many(placeholders.into_iter(), false, outbox)
            });
        }
        if !updates.is_empty() {
            self.back.with(Backchannel::changed);
            self.drive(now, |swim, outbox| {
                swim.apply_many(updates.into_iter(), news, &mut *outbox)?;
                if news { swim.gossip(outbox) } else { Ok(()) }
            });
        }
        for record in records.iter().filter(|record| record.removed) {
            self.remove_from_ring(record.identity.node, record.identity.generation);
        }
        if let Some(above) = own_above {
            self.renew(now, above);
        }
    }

    /// Asks a member to renew, because nodes disagree on whether it is dead.
    pub(super) fn dispute(&mut self, now: Instant, node: NodeId, generation: Generation) {
        let recently_notified = self.notices.get(&node).is_some_and(|(last, at)| {
            *last == generation && now.saturating_since(*at) < NOTICE_INTERVAL
        });
        if !recently_notified {
            self.notices.insert(node, (generation, now));
            self.events.push_back(Event::RenewNotice { node, above: generation });
        }
    }

    /// Returns the records of all members, without metadata: this node first, then the others by
    /// node id.
    pub fn records(&self) -> Vec<MemberRecord> {
        let own = MemberRecord {
            identity: self.swim.identity().clone(),
            incarnation: self.back.with(|back| back.incarnation()),
            state: match self.life {
                Life::Member => MemberState::Alive,
                Life::Leaving(_) | Life::Left => MemberState::Left,
            },
            removed: false,
            meta: None,
        };
        let others = self.table.iter().map(|member| MemberRecord {
            identity: member.identity.clone(),
            incarnation: member.incarnation,
            state: member.state,
            removed: member.removed,
            meta: None,
        });
        std::iter::once(own).chain(others).collect()
    }

    /// Announces a new phase of this node.
    pub(crate) fn set_phase(&mut self, now: Instant, phase: Phase) {
        let own = self.swim.identity();
        if self.life == Life::Member && own.phase != phase {
            let next = with_phase(own, phase);
            self.become_identity(now, next);
        }
    }

    /// Takes a new generation above `above`, because some members consider generation `above` dead,
    /// and a dead generation never comes back. Does nothing if the generation is already higher. If
    /// the last renewal was less than a second ago, this one is postponed until that second has
    /// passed.
    pub(crate) fn renew(&mut self, now: Instant, above: Generation) {
        if self.life != Life::Member || self.swim.identity().generation > above {
            return;
        }
        let waiting = self.renewal_above.is_some();
        self.renewal_above = self.renewal_above.max(Some(above));
        match self.last_renewal.map(|last| last + RENEWAL_INTERVAL) {
            Some(turn) if now < turn => {
                if !waiting {
                    self.timers.arm(turn, TimerAction::Renew);
                }
            }
            Some(_) | None => self.renew_if_wanted(now),
        }
    }

    pub(super) fn renew_if_wanted(&mut self, now: Instant) {
        let Some(above) = self.renewal_above.take() else { return };
        let own = self.swim.identity();
        if self.life != Life::Member || own.generation > above {
            return;
        }
        self.last_renewal = Some(now);
        // The generation with which a process starts is the wall time in milliseconds. A renewal
        // adds the milliseconds since startup to it, unless `above` requires more. Following the
        // clock keeps a renewed generation below that of the next start, even if the disk is lost.
        let passed = now.saturating_since(self.started).as_millis();
        let by_clock =
            self.first_generation.0.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX));
        let generation = Generation(by_clock.max(above.0.saturating_add(1)));
        let next = renewed(own, generation);
        self.note_refuted();
        self.become_identity(now, next);
        self.announce_to_dead(now);
    }

    pub(super) fn note_refuted(&mut self) {
        self.refutations += 1;
        self.events.push_back(Event::Refuted);
    }

    /// Returns the number of times this node refuted a suspicion, or renewed after it was declared
    /// dead.
    pub const fn refutations(&self) -> u64 {
        self.refutations
    }

    fn become_identity(&mut self, now: Instant, next: Identity) {
        self.back.with(|back| back.set_own(next.clone()));
        self.events.push_back(Event::Identity(next.clone()));
        self.drive(now, |swim, outbox| {
            swim.change_identity(next, &mut *outbox)?;
            // foca would stay idle until its next packet. An empty update wakes it at once.
            swim.apply_many(std::iter::empty(), false, outbox)
        });
    }

    /// Leaves the cluster permanently. Announces it five times over 800 ms, ignores all packets,
    /// and ends with [`Event::Left`].
    pub(crate) fn leave(&mut self, now: Instant) {
        if self.life != Life::Member {
            return;
        }
        self.set_phase(now, Phase::Leaving);
        self.life = Life::Leaving(LEAVE_REPEATS);
        self.timers.clear();
        self.announce_leave(now);
    }

    pub(super) fn announce_leave(&mut self, now: Instant) {
        let Life::Leaving(left) = self.life else { return };
        let left = left.saturating_sub(1);
        self.drive(now, |swim, outbox| swim.leave_cluster(outbox));
        self.timers.clear();
        if left == 0 {
            self.life = Life::Left;
            self.events.push_back(Event::Left);
        } else {
            self.life = Life::Leaving(left);
            self.timers.arm(now + LEAVE_INTERVAL, TimerAction::Leave);
        }
    }

    /// Answers a ping over QUIC. If the ping carries a suspicion of this node, refutes it.
    pub(crate) fn handle_ping(
        &mut self,
        now: Instant,
        suspected: Option<(Generation, u16)>,
    ) -> Pong {
        let own = self.swim.identity().clone();
        if let Some((generation, incarnation)) = suspected
            && generation == own.generation
            && self.life == Life::Member
        {
            let suspicion = foca::Member::new(own.clone(), incarnation, State::Suspect);
            self.drive(now, |swim, outbox| {
                swim.apply_many(std::iter::once(suspicion), false, outbox)
            });
        }
        Pong { generation: own.generation, incarnation: self.back.with(|back| back.incarnation()) }
    }

    /// Handles the answer to an [`Event::FallbackPing`]. A late answer is ignored.
    pub(crate) fn handle_ping_answer(&mut self, now: Instant, token: u64, pong: Pong) {
        let probe = self.back.with(|back| {
            back.probe()
                .filter(|probe| probe.serial == token && probe.answered == ProbeAnswer::Never)
                .cloned()
        });
        let Some(probe) = probe else { return };
        if probe.target.generation != pong.generation || self.life != Life::Member {
            return;
        }
        self.back.with(Backchannel::answer_by_fallback);
        let ack = header_bytes(&Header {
            src: probe.target,
            src_incarnation: pong.incarnation,
            dst: self.swim.identity().clone(),
            message: Message::Ack(probe.number),
        });
        self.drive(now, |swim, outbox| swim.handle_data(&ack, outbox));
    }

    /// Declares a member dead, cluster-wide, on evidence from outside of gossip.
    pub(crate) fn declare_dead(&mut self, now: Instant, node: NodeId) {
        if let Some(member) = self.table.get(node).filter(|member| !member.is_gone()) {
            let dead = foca::Member::new(member.identity.clone(), member.incarnation, State::Down);
            self.drive(now, |swim, outbox| swim.apply_many(std::iter::once(dead), true, outbox));
        }
    }

    /// Marks a dead member as left, cluster-wide, which frees its ring position and its name at
    /// once. Returns whether the member was known and dead.
    pub(crate) fn forget(&mut self, now: Instant, node: NodeId) -> bool {
        let Some(member) = self.table.get(node).filter(|m| m.state == MemberState::Dead) else {
            return false;
        };
        let identity = with_phase(&member.identity, Phase::Leaving);
        let left = foca::Member::new(identity, 0, State::Down);
        self.drive(now, |swim, outbox| swim.apply_many(std::iter::once(left), true, outbox));
        true
    }

    /// Changes how long dead members stay on the ring. Also applies to those that are already dead.
    pub(crate) fn set_ring_grace(&mut self, now: Instant, ring_grace: Duration) {
        self.ring_grace = ring_grace;
        self.schedule_removals(now);
    }

    /// Sets the dead members that stay on the ring beyond `ring_grace`.
    pub(crate) fn set_awaited(&mut self, now: Instant, awaited: BTreeSet<NodeId>) {
        self.awaited = awaited;
        self.schedule_removals(now);
    }

    /// Sets how long a dead member stays on the ring unless it is dispensable. Zero ends that rule.
    pub(crate) const fn set_room_wait(&mut self, room_wait: Duration) {
        self.room_wait = room_wait;
    }

    /// Sets the absent members that need not wait for room.
    pub(crate) fn set_dispensable(&mut self, dispensable: BTreeSet<NodeId>) {
        self.dispensable = dispensable;
    }

    /// Returns whether a member keeps its place because the others may lack room for its copies.
    /// The wait of a restarted cluster has its own rules.
    pub(crate) fn awaits_room(&self, node: NodeId) -> bool {
        let has_place = |it: &Member| {
            it.identity.phase.on_ring() && !it.removed && !it.identity.is_placeholder()
        };
        !self.room_wait.is_zero()
            && !self.dispensable.contains(&node)
            && !self.awaited.contains(&node)
            && self.table.get(node).is_some_and(has_place)
    }

    /// Takes the awaited members and the placeholders off the ring.
    pub(crate) fn end_wait(&mut self) {
        let awaited = std::mem::take(&mut self.awaited);
        let dead = self.table.iter().filter(|it| it.state == MemberState::Dead && !it.removed);
        let absent: Vec<_> = dead
            .map(|it| it.identity.clone())
            .filter(|it| it.is_placeholder() || awaited.contains(&it.node))
            .collect();
        for identity in absent {
            self.remove_and_announce(identity.node, identity.generation);
        }
    }

    pub(crate) const fn has_quorum(&self) -> bool {
        self.has_quorum
    }

    /// Arms the removal of each dead member on the ring, for `earliest` or later.
    pub(super) fn schedule_removals(&mut self, earliest: Instant) {
        let dead: Vec<(Instant, NodeId, Generation)> = self
            .table
            .iter()
            .filter(|member| member.state == MemberState::Dead && !member.removed)
            .map(|member| {
                let node = member.identity.node;
                (member.since + self.grace_of(node), node, member.identity.generation)
            })
            .collect();
        for (at, node, generation) in dead {
            self.timers.arm(at.max(earliest), TimerAction::Remove(node, generation));
        }
    }

    /// Replaces the key ring.
    pub(crate) fn set_key_ring(&mut self, ring: KeyRing) {
        self.metrics.keys.set(level(ring.keys().count()));
        self.sealer.set_ring(ring);
    }

    /// Returns this node's current identity.
    pub fn identity(&self) -> &Identity {
        self.swim.identity()
    }

    /// Iterates over all known members except this node, by node id.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.table.iter()
    }

    /// Returns a member other than this node.
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        self.table.get(node)
    }
}
