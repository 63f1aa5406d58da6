//! Decides when a wait for long work ends: after a total time, or after a time without progress.

use std::time::Duration;

use chickadee_base::types::Instant;

/// The most that the time between two checks counts towards a stall. After a longer gap, the
/// process was suspended, and the work has had no chance to continue.
const GAP_MAX: Duration = Duration::from_secs(12);

/// The timeout of long work. Call [`WorkTimeout::has_expired`] regularly.
#[derive(Debug)]
pub struct WorkTimeout {
    /// The end of the total time, if the operator has set one.
    deadline: Option<Instant>,
    stall_timeout: Duration,
    stalled_for: Duration,
    checked_at: Instant,
    steps: Option<u64>,
}

impl WorkTimeout {
    /// Starts a timeout that expires after `total` if there is one, and otherwise after
    /// `stall_timeout` without progress.
    pub fn new(total: Option<Duration>, stall_timeout: Duration, now: Instant) -> Self {
        let deadline = total.map(|total| now + total);
        Self { deadline, stall_timeout, stalled_for: Duration::ZERO, checked_at: now, steps: None }
    }

    /// Returns the time without progress, as of the last check.
    pub(crate) const fn stalled_for(&self) -> Duration {
        self.stalled_for
    }

    /// Records the work's count of steps, if that is known, and returns whether the time is over.
    /// Any change of the count is progress.
    pub fn has_expired(&mut self, steps: Option<u64>, now: Instant) -> bool {
        self.stalled_for += now.saturating_since(self.checked_at).min(GAP_MAX);
        self.checked_at = now;
        if steps.is_some() && steps != self.steps {
            self.steps = steps;
            self.stalled_for = Duration::ZERO;
        }
        self.deadline.map_or(self.stalled_for >= self.stall_timeout, |deadline| now >= deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::STALL_TIMEOUT;

    fn at(seconds: u64) -> Instant {
        Instant::ORIGIN + Duration::from_secs(seconds)
    }

    /// Returns the second in which the timeout expires, given the steps at each second.
    fn expiry(total: Option<u64>, steps: fn(u64) -> Option<u64>) -> Option<u64> {
        let mut timeout = WorkTimeout::new(total.map(Duration::from_secs), STALL_TIMEOUT, at(0));
        (0..1_000).find(|second| timeout.has_expired(steps(*second), at(*second)))
    }

    #[test]
    fn only_stalled_work_times_out() {
        assert_eq!(expiry(None, |second| Some(second / 29)), None);
        assert_eq!(expiry(None, |second| Some(second.min(100))), Some(130));
        assert_eq!(expiry(None, |second| (second % 2 == 0).then_some(7)), Some(30));
    }

    #[test]
    fn a_total_holds_with_and_without_progress() {
        assert_eq!(expiry(Some(30), Some), Some(30));
        assert_eq!(expiry(Some(90), |_| Some(0)), Some(90));
    }

    #[test]
    fn work_may_continue_after_a_suspension() {
        assert!(!WorkTimeout::new(None, STALL_TIMEOUT, at(0)).has_expired(None, at(3_600)));
    }
}
