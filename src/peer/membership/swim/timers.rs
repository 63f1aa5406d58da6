//! The timer queue.
//!
//! Among timers that are due at the same instant, indirect probes fire first, then the next probe,
//! then all others. If the next probe fired before the indirect probes, foca would report an
//! incomplete probe cycle.

use std::collections::BTreeMap;

use chickadee_base::types::{Generation, Identity, Instant, NodeId};
use foca::Timer;

/// The action of a timer.
#[derive(Clone, Debug)]
pub(super) enum TimerAction {
    /// One of foca's own timers.
    Foca(Timer<Identity>),
    /// Contact dead members if this node is alone, and forget the members that have been dead or
    /// left for a long time.
    Housekeeping,
    /// Declare a suspect dead, unless it has refuted the suspicion. foca declares a suspect dead
    /// only at the node whose probe failed, so this timer covers the suspicions that were learned
    /// by gossip.
    DecideSuspicion(Identity, u16),
    /// Remove a dead member from the ring.
    Remove(NodeId, Generation),
    /// Perform a postponed renewal: the switch of this node to a higher generation.
    Renew,
    /// Repeat the leave gossip.
    Leave,
}

impl TimerAction {
    const fn rank(&self) -> u8 {
        match self {
            Self::Foca(Timer::SendIndirectProbe { .. }) => 0,
            Self::Foca(Timer::ProbeRandomMember(_)) => 1,
            Self::Foca(_) => 2,
            Self::Housekeeping
            | Self::DecideSuspicion(..)
            | Self::Remove(..)
            | Self::Renew
            | Self::Leave => 3,
        }
    }
}

/// Timers by due time.
#[derive(Debug, Default)]
pub(super) struct Timers {
    queue: BTreeMap<(Instant, u8, u64), TimerAction>,
    armed: u64,
}

impl Timers {
    /// Arms a timer.
    pub(super) fn arm(&mut self, at: Instant, due: TimerAction) {
        self.armed = self.armed.wrapping_add(1);
        self.queue.insert((at, due.rank(), self.armed), due);
    }

    /// Returns the time of the next timer.
    pub(super) fn next(&self) -> Option<Instant> {
        self.queue.first_key_value().map(|((at, ..), _)| *at)
    }

    /// Removes and returns the next timer that is due at `now`.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<TimerAction> {
        let entry = self.queue.first_entry()?;
        let (at, ..) = *entry.key();
        (at <= now).then(|| entry.remove())
    }

    /// Disarms all timers.
    pub(super) fn clear(&mut self) {
        self.queue.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn indirect_probes_come_before_the_next_probe_of_the_same_instant() {
        let at = Instant::from_origin(Duration::from_secs(1));
        let mut timers = Timers::default();
        timers.arm(at, TimerAction::Housekeeping);
        timers.arm(at, TimerAction::Foca(Timer::ProbeRandomMember(0)));
        timers.arm(at + Duration::from_secs(1), TimerAction::Renew);
        let probed_id = crate::membership::swim::tests::identity(1, 1);
        timers.arm(at, TimerAction::Foca(Timer::SendIndirectProbe { probed_id, token: 0 }));
        let ranks: Vec<u8> =
            std::iter::from_fn(|| timers.take_due(at)).map(|due| due.rank()).collect();
        assert_eq!(ranks, [0, 1, 3]);
        assert_eq!(timers.next(), Some(at + Duration::from_secs(1)));
    }
}
