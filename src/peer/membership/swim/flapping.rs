//! Recognizes members that keep failing and returning.
//!
//! Each return would restart `ring_grace`, so the slots of such a member would never get new
//! copies. The failures of a series therefore share the grace period of the first. A failure is a
//! death, or a new generation that no orderly stop has preceded.

use std::time::Duration;

use chickadee_base::types::{Generation, Instant, MemberState, NodeId, Phase};

use crate::membership::swim::engine::Membership;
use crate::membership::swim::member::Member;

/// The number of failures from which a member is flapping.
const FLAPPING_FAILURES: u32 = 3;
/// The time for which a member must be active to end its series of failures.
const RECOVERY: Duration = Duration::from_mins(1);

/// The recent failures of one member.
#[derive(Debug)]
pub(super) struct FailureSeries {
    generation: Generation,
    /// Whether the end of `generation` was counted, or was orderly.
    has_ended: bool,
    active_since: Option<Instant>,
    failures: u32,
    began: Instant,
}

impl FailureSeries {
    pub(super) const fn new(now: Instant, generation: Generation) -> Self {
        Self { generation, has_ended: false, active_since: None, failures: 0, began: now }
    }

    pub(super) fn handle_change(&mut self, now: Instant, member: &Member) {
        let identity = &member.identity;
        if self.active_since.is_some_and(|since| since + RECOVERY <= now) {
            self.failures = 0;
        }
        if identity.generation != self.generation {
            self.end_generation(now);
            self.generation = identity.generation;
            self.has_ended = false;
        }
        if matches!(identity.phase, Phase::Paused | Phase::Leaving) || identity.is_placeholder() {
            self.failures = 0;
            self.has_ended = true;
        } else if member.is_gone() {
            self.end_generation(now);
        } else if identity.phase == Phase::Active {
            self.active_since.get_or_insert(now);
        }
    }

    const fn end_generation(&mut self, now: Instant) {
        self.active_since = None;
        if !self.has_ended {
            if self.failures == 0 {
                self.began = now;
            }
            self.failures = self.failures.saturating_add(1);
            self.has_ended = true;
        }
    }
}

impl Membership {
    /// Sets the number of copies of each slot.
    pub(crate) const fn set_replicas(&mut self, replicas: u8) {
        self.replicas = replicas;
    }

    /// Returns the time of a flapping member's first failure. Returns `None` if the member may have
    /// the last copy of a slot, because an early removal would lose that.
    pub(super) fn flapping_since(&self, node: NodeId) -> Option<Instant> {
        let series = self.failures.get(&node).filter(|it| it.failures >= FLAPPING_FAILURES)?;
        let is_placed = |it: &&Member| it.identity.phase.on_ring() && !it.removed;
        let others = self.table.iter().filter(is_placed).filter(|it| it.identity.node != node);
        let absent = others.filter(|it| !it.is_steady() || it.identity.phase != Phase::Active);
        let is_dispensable = absent.count().saturating_add(1) < usize::from(self.replicas)
            && self.has_quorum
            && self.identity().phase == Phase::Active;
        is_dispensable.then_some(series.began)
    }

    /// Returns whether a suspect has spent its grace period in a loop of crashes. Its next start
    /// would come before the suspicion times out, so it would never be declared dead.
    pub(super) fn is_crash_looping(&self, now: Instant, member: &Member) -> bool {
        let since = self.flapping_since(member.identity.node);
        member.state == MemberState::Suspect
            && member.identity.phase == Phase::Returning
            && since.is_some_and(|since| since + self.ring_grace <= now)
    }
}
