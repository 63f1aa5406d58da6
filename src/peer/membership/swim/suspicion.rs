//! Suspicions: filtering the timers on which foca declares suspects dead, fallback pings over QUIC,
//! and notifying suspects.

use std::time::Duration;

use chickadee_base::types::{Identity, Instant, MemberState};
use foca::{State, Timer};

use crate::membership::swim::backchannel::{Backchannel, ProbeAnswer};
use crate::membership::swim::engine::{Event, Membership};
use crate::membership::swim::profile::config_for;
use crate::membership::swim::timers::TimerAction;

/// The minimum interval at which a suspect that still sends packets is told of the suspicion.
const ACCUSE_INTERVAL: Duration = Duration::from_secs(1);

/// If a timer fires late by more than this, this node counts as stalled. It then postpones deaths
/// and removals, because its knowledge is out of date.
pub(super) const STALL_THRESHOLD: Duration = Duration::from_secs(1);

impl Membership {
    /// Records whether a quorum answers this node. Without one, it removes no member from the ring.
    pub(crate) fn set_quorum(&mut self, now: Instant, has_quorum: bool) {
        let is_regained = !std::mem::replace(&mut self.has_quorum, has_quorum) && has_quorum;
        if is_regained {
            self.majority_regained = Some(now);
            // The failures that it has seen meanwhile may have been its own.
            self.failures.clear();
            // After a split, the members that are still dead here may be about to return.
            self.schedule_removals(now + self.ring_grace);
        }
        self.review_credibility(now);
    }

    /// Decides whether this node gossips deaths as mere suspicions, which a healthy member refutes.
    /// It does so without a majority, and until the suspicions of that time have run out.
    pub(super) fn review_credibility(&self, now: Instant) {
        let is_recent = |at: Instant| now < at + self.suspicion_timeout() * 2;
        let is_doubtful = !self.has_quorum || self.majority_regained.is_some_and(is_recent);
        self.back.with(|back| back.set_doubts_deaths(is_doubtful));
    }

    /// Passes an expired timer to foca. The timer of a suspicion is dropped if the suspicion has
    /// ended, and is set again if it fires more than `STALL_THRESHOLD` late.
    pub(super) fn fire(&mut self, now: Instant, late: Duration, timer: Timer<Identity>) {
        match &timer {
            // When this timer fires, foca tells the suspect that it has been declared dead, even if
            // the suspicion was refuted. The suspect would needlessly take a new generation after
            // every false suspicion. So foca sees only the timers of suspicions that are still
            // open.
            Timer::ChangeSuspectToDown { member_id, incarnation, .. } => {
                if !self.suspicion_stands(member_id, *incarnation) {
                    return;
                }
                if late > STALL_THRESHOLD {
                    self.timers.arm(now + self.suspicion_timeout(), TimerAction::Foca(timer));
                    return;
                }
            }
            Timer::SendIndirectProbe { probed_id, .. } => self.ask_for_fallback(probed_id),
            Timer::ProbeRandomMember(_)
            | Timer::PeriodicAnnounce(_)
            | Timer::PeriodicAnnounceDown(_)
            | Timer::PeriodicGossip(_)
            | Timer::RemoveDown(_) => {}
        }
        self.drive(now, |swim, outbox| swim.handle_timer(timer, outbox));
    }

    pub(super) fn suspicion_stands(&self, suspect: &Identity, incarnation: u16) -> bool {
        self.swim.iter_members().any(|member| {
            member.id() == suspect
                && member.incarnation() == incarnation
                && member.state() == State::Suspect
        })
    }

    pub(crate) fn suspicion_timeout(&self) -> Duration {
        config_for(self.profile, self.probe_interval, self.sized_for).suspect_to_down_after
    }

    /// Declares a suspect dead if a suspicion that was learned by gossip has timed out without
    /// being refuted. In foca, only the node whose probe failed declares the suspect dead. Without
    /// this function, a node that misses the gossip of that death would keep the dead member as
    /// suspect until it probes that member itself, a minute later in a cluster of a hundred.
    pub(super) fn decide_suspicion(
        &mut self,
        now: Instant,
        late: Duration,
        suspect: Identity,
        incarnation: u16,
    ) {
        if !self.suspicion_stands(&suspect, incarnation) {
            return;
        }
        if late > STALL_THRESHOLD {
            let at = now + self.suspicion_timeout();
            self.timers.arm(at, TimerAction::DecideSuspicion(suspect, incarnation));
            return;
        }
        let dead = foca::Member::new(suspect, incarnation, State::Down);
        self.drive(now, |swim, outbox| swim.apply_many(std::iter::once(dead), true, outbox));
    }

    pub(super) fn ask_for_fallback(&mut self, probed: &Identity) {
        let waiting = self.back.with(|back| {
            back.probe()
                .filter(|probe| probe.answered == ProbeAnswer::Never && &probe.target == probed)
                .map(|probe| probe.serial)
        });
        if let Some(token) = waiting {
            let suspected = self
                .table
                .get(probed.node)
                .filter(|member| member.state == MemberState::Suspect)
                .map(|member| (member.identity.generation, member.incarnation));
            self.events.push_back(Event::FallbackPing { node: probed.node, token, suspected });
        }
    }

    /// If this node suspects the sender of the last packet, tells it so, at most once a second. The
    /// sender can then refute the suspicion.
    ///
    /// The suspicions that a partitioned node raises reach no other node, and foca gossips each one
    /// only a few times. Without this notification, the suspects would never learn of them and so
    /// not refute them, and the partitioned node would declare the suspects dead after the
    /// partition heals.
    pub(super) fn accuse_sender(&mut self, now: Instant) {
        let Some((node, generation)) = self.back.with(Backchannel::take_sender) else { return };
        let suspect = self.table.get(node).filter(|member| {
            member.state == MemberState::Suspect && member.identity.generation == generation
        });
        let Some(incarnation) = suspect.map(|member| member.incarnation) else { return };
        let last_notified = self.accused.get(&node).copied();
        if last_notified.is_none_or(|at| now.saturating_since(at) >= ACCUSE_INTERVAL) {
            self.accused.insert(node, now);
            self.events.push_back(Event::Accuse { node, generation, incarnation });
        }
    }
}
