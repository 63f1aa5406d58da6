//! The audit log: rate-limited lines about admitted and refused connections, under one log target.
//!
//! Unauthenticated clients can trigger these lines at will. So each kind of line is written at most
//! once per interval, with the number of suppressed lines. If no later line of that kind reports
//! the number, a periodic check logs it after the interval has ended.

use std::time::Duration;

use crate::types::Instant;

/// The log target of these lines, for `log.level` and for log collectors.
/// `info,chickadee::audit=debug` also shows each login.
pub const TARGET: &str = "chickadee::audit";

/// The minimum time between two lines of one kind.
pub const INTERVAL: Duration = Duration::from_secs(10);

/// A rate limiter for one kind of log line.
#[derive(Debug, Default)]
pub struct LogThrottle {
    next: Option<Instant>,
    suppressed: u64,
}

impl LogThrottle {
    /// Returns the number of lines suppressed since the last one if a line may be written at `now`.
    /// Otherwise counts this line as suppressed and returns `None`.
    pub fn try_log(&mut self, now: Instant) -> Option<u64> {
        if self.next.is_some_and(|next| now < next) {
            self.suppressed = self.suppressed.saturating_add(1);
            return None;
        }
        self.next = Some(now + INTERVAL);
        Some(std::mem::take(&mut self.suppressed))
    }

    /// Takes the number of suppressed lines that no line has reported yet, if there are any and the
    /// interval has ended at `now`. The caller logs that number, so a new interval starts. Call
    /// this periodically.
    pub fn take_suppressed(&mut self, now: Instant) -> Option<u64> {
        let is_due = self.suppressed > 0 && self.next.is_some_and(|next| now >= next);
        is_due.then(|| self.try_log(now)).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_is_logged_and_later_ones_are_throttled() {
        let at = |seconds| Instant::from_origin(Duration::from_secs(seconds));
        let mut throttle = LogThrottle::default();
        assert_eq!(throttle.try_log(at(0)), Some(0));
        assert_eq!(throttle.try_log(at(1)), None);
        assert_eq!(throttle.try_log(at(9)), None);
        assert_eq!(throttle.try_log(at(10)), Some(2));
        assert_eq!(throttle.try_log(at(20)), Some(0));
    }

    #[test]
    fn suppressed_lines_are_reported_without_a_further_event() {
        let at = |seconds| Instant::from_origin(Duration::from_secs(seconds));
        let mut throttle = LogThrottle::default();
        assert_eq!(throttle.try_log(at(0)), Some(0));
        assert_eq!((throttle.try_log(at(1)), throttle.try_log(at(2))), (None, None));
        assert_eq!(throttle.take_suppressed(at(9)), None);
        assert_eq!(throttle.take_suppressed(at(10)), Some(2));
        assert_eq!(throttle.take_suppressed(at(20)), None);
    }
}
