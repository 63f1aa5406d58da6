//! Measures how late a periodic timer fires, which is the first sign of CPU starvation.
//!
//! The worst delay is kept for 15 to 30 seconds, so that a scrape every ten seconds misses none.
//! There are two windows: the previous one is dropped when the current one is full.

use std::time::Duration;

use crate::types::Instant;

/// The length of a window.
const WINDOW: Duration = Duration::from_secs(15);

/// The recent delays of a periodic timer.
#[derive(Clone, Copy, Debug)]
// RENAME Lateness TimerLag
pub(super) struct Lateness {
    // RENAME every interval
    every: Duration,
    last: Instant,
    // RENAME began window_start
    began: Instant,
    worst: Duration,
    // RENAME worst_before previous_worst
    worst_before: Duration,
}

impl Lateness {
    /// Starts to measure a timer that fires at the given interval from `now` on.
    pub(super) const fn new(every: Duration, now: Instant) -> Self {
        let none = Duration::ZERO;
        Self { every, last: now, began: now, worst: none, worst_before: none }
    }

    /// Records that the timer fired, and returns the worst recent delay.
    // RENAME note record
    pub(super) fn note(&mut self, now: Instant) -> Duration {
        if now.saturating_since(self.began) >= WINDOW {
            (self.began, self.worst_before) = (now, self.worst);
            self.worst = Duration::ZERO;
        }
        let late = now.saturating_since(self.last).saturating_sub(self.every);
        self.last = now;
        self.worst = self.worst.max(late);
        self.worst.max(self.worst_before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_is_kept_for_a_window_and_then_forgotten() {
        let every = Duration::from_millis(100);
        let mut now = Instant::from_origin(Duration::from_secs(1));
        let mut lateness = Lateness::new(every, now);
        now += every + Duration::from_millis(70);
        assert_eq!(lateness.note(now), Duration::from_millis(70));
        let late = now;
        while now.saturating_since(late) < WINDOW {
            now += every;
            assert_eq!(lateness.note(now), Duration::from_millis(70));
        }
        while now.saturating_since(late) < WINDOW * 2 + every {
            now += every;
            lateness.note(now);
        }
        assert_eq!(lateness.note(now + every), Duration::ZERO);
    }
}
