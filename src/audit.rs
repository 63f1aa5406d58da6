//! The audit log: rate-limited lines about admitted and refused connections, under one log target.
//!
//! Unauthenticated clients can trigger these lines at will. So each kind of line is written at most
//! once per interval, with the number of suppressed lines. That number is also written if no
//! further event occurs.

use std::time::Duration;

use crate::types::Instant;

/// The log target of these lines, for `log.level` and for log collectors.
/// `info,chickadee::audit=debug` also shows each login.
pub(crate) const TARGET: &str = "chickadee::audit";

/// The minimum time between two lines of one kind.
// RENAME PAUSE INTERVAL
pub(crate) const PAUSE: Duration = Duration::from_secs(10);

/// A rate limiter for one kind of log line.
#[derive(Debug, Default)]
// RENAME Seldom LogThrottle
pub(crate) struct Seldom {
    next: Option<Instant>,
    // RENAME left_out suppressed
    left_out: u64,
}

impl Seldom {
    /// Returns the number of lines suppressed since the last one if a line may be written at `now`.
    /// Otherwise counts this line as suppressed and returns `None`.
    // RENAME may try_log
    pub(crate) fn may(&mut self, now: Instant) -> Option<u64> {
        if self.next.is_some_and(|next| now < next) {
            self.left_out = self.left_out.saturating_add(1);
            return None;
        }
        self.next = Some(now + PAUSE);
        Some(std::mem::take(&mut self.left_out))
    }

    /// Takes the number of suppressed lines if it is due to be logged at `now`, because no later
    /// line has reported it. Call this periodically.
    // RENAME left_out take_suppressed
    pub(crate) fn left_out(&mut self, now: Instant) -> Option<u64> {
        let is_due = self.left_out > 0 && self.next.is_some_and(|next| now >= next);
        is_due.then(|| self.may(now)).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    // RENAME a_line_comes_at_once_and_then_once_in_a_while the_first_line_is_logged_and_later_ones_are_throttled
    fn a_line_comes_at_once_and_then_once_in_a_while() {
        let at = |seconds| Instant::from_origin(Duration::from_secs(seconds));
        // RENAME seldom throttle
        let mut seldom = Seldom::default();
        assert_eq!(seldom.may(at(0)), Some(0));
        assert_eq!(seldom.may(at(1)), None);
        assert_eq!(seldom.may(at(9)), None);
        assert_eq!(seldom.may(at(10)), Some(2));
        assert_eq!(seldom.may(at(20)), Some(0));
    }

    #[test]
    // RENAME those_left_out_are_told_though_no_more_come suppressed_lines_are_reported_without_a_further_event
    fn those_left_out_are_told_though_no_more_come() {
        let at = |seconds| Instant::from_origin(Duration::from_secs(seconds));
        // RENAME seldom throttle
        let mut seldom = Seldom::default();
        assert_eq!(seldom.may(at(0)), Some(0));
        assert_eq!((seldom.may(at(1)), seldom.may(at(2))), (None, None));
        assert_eq!(seldom.left_out(at(9)), None);
        assert_eq!(seldom.left_out(at(10)), Some(2));
        assert_eq!(seldom.left_out(at(20)), None);
    }
}
