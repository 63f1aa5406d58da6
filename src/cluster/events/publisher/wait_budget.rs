//! Bounds the time that a node's messages wait in vain, for all its subscribers together.
//!
//! Such waits add up to a *debt*, which shrinks slowly. The higher it is, the less a subscriber may
//! lag. A wait for a subscriber that keeps up costs nothing.
//!
//! Together, the slow subscribers of a node delay its messages by about a second plus 5 % of the
//! time. As they use that up, the pause that any subscriber may make during a burst falls from
//! 500 ms to 80 ms, and finally to zero.

use std::ops::Range;
use std::time::Duration;

use chickadee_base::types::Instant;

use crate::limits::{
    SUBSCRIBER_DEBT_DIVISOR, SUBSCRIBER_DEBT_MAX, SUBSCRIBER_JITTER, SUBSCRIBER_WAIT,
};

/// The recent waits for subscribers that were then given up.
#[derive(Debug, Default)]
pub(crate) struct WaitBudget {
    /// The debt at the end of `last`.
    debt: Duration,
    /// The last span that was charged. Simultaneous waits count once.
    last: Range<Instant>,
}

impl WaitBudget {
    /// Returns the lag up to which messages wait for a subscriber.
    pub(super) fn lag_max(&self, now: Instant) -> Duration {
        let debt = self.debt_at(now);
        let reserve = SUBSCRIBER_DEBT_MAX.saturating_sub(debt).min(SUBSCRIBER_JITTER);
        SUBSCRIBER_WAIT.saturating_sub(debt).max(reserve)
    }

    /// Adds a wait that has just ended in vain.
    pub(super) fn charge(&mut self, mut wait: Range<Instant>) {
        let mut charged = Duration::ZERO;
        if wait.start <= self.last.end {
            charged = self.last.end.saturating_since(self.last.start);
            wait = wait.start.min(self.last.start)..wait.end.max(self.last.end);
        }
        let added = wait.end.saturating_since(wait.start).saturating_sub(charged);
        self.debt = (self.debt_at(wait.end) + added).min(SUBSCRIBER_DEBT_MAX);
        self.last = wait;
    }

    fn debt_at(&self, now: Instant) -> Duration {
        self.debt.saturating_sub(now.saturating_since(self.last.end) / SUBSCRIBER_DEBT_DIVISOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simultaneous_waits_count_once_and_are_forgotten() {
        let at = |millis| Instant::from_origin(Duration::from_millis(millis));
        let mut budget = WaitBudget::default();
        for start in [200, 100, 250] {
            budget.charge(at(start)..at(300));
        }
        assert_eq!(budget.lag_max(at(300)) + Duration::from_millis(200), SUBSCRIBER_WAIT);
        assert_eq!(budget.lag_max(at(5_000)), SUBSCRIBER_WAIT);
    }
}
