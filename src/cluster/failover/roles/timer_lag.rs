//! Measures how late a periodic timer fires, which is the first sign of CPU starvation.
//!
//! The worst delay is kept for 15 to 30 seconds, so that a scrape every ten seconds misses none.
//! The result is the worst delay of two windows, the current one and the previous one. A new window
//! begins every 15 seconds.

use std::time::Duration;

use chickadee_base::types::Instant;

/// The length of a window.
const WINDOW: Duration = Duration::from_secs(15);

/// The recent delays of a periodic timer.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimerLag {
    interval: Duration,
    last: Instant,
    window_start: Instant,
    worst: Duration,
    previous_worst: Duration,
}

impl TimerLag {
    /// Starts to measure a timer that fires at the given interval from `now` on.
    pub(super) const fn new(every: Duration, now: Instant) -> Self {
        let none = Duration::ZERO;
        Self { interval: every, last: now, window_start: now, worst: none, previous_worst: none }
    }

    /// Sets the time between the timer's last firing and its next.
    pub(super) const fn expect_after(&mut self, interval: Duration) {
        self.interval = interval;
    }

    /// Records that the timer fired, and returns the worst recent delay.
    pub(super) fn record(&mut self, now: Instant) -> Duration {
        if now.saturating_since(self.window_start) >= WINDOW {
            (self.window_start, self.previous_worst) = (now, self.worst);
            self.worst = Duration::ZERO;
        }
        let late = now.saturating_since(self.last).saturating_sub(self.interval);
        self.last = now;
        self.worst = self.worst.max(late);
        self.worst.max(self.previous_worst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_is_kept_for_a_window_and_then_forgotten() {
        let every = Duration::from_millis(100);
        let mut now = Instant::from_origin(Duration::from_secs(1));
        let mut lateness = TimerLag::new(every, now);
        now += every + Duration::from_millis(70);
        assert_eq!(lateness.record(now), Duration::from_millis(70));
        let late = now;
        while now.saturating_since(late) < WINDOW {
            now += every;
            assert_eq!(lateness.record(now), Duration::from_millis(70));
        }
        while now.saturating_since(late) < WINDOW * 2 + every {
            now += every;
            lateness.record(now);
        }
        assert_eq!(lateness.record(now + every), Duration::ZERO);
    }
}
