//! Detection of *stale* messages: those that waited so long during a stall of either node that they
//! must not be executed. They are unrelated to the stale copies of a slot.
//!
//! Each request and each bulk message carries a timestamp from its sender's clock. Its *delay* is
//! the receiver's clock minus that timestamp, and so includes the offset between the clocks. The
//! smallest recent delay on a connection is the *baseline*. A message whose delay is far above the
//! baseline was buffered while its sender or this node stalled. The baseline is renewed every
//! minute, because clocks drift.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::types::Instant;

/// The interval at which the baseline is renewed.
const RENEWED_EVERY: Duration = Duration::from_mins(1);

/// The age (the delay above the baseline) from which a message counts as delayed.
const DELAYED_AFTER: Duration = Duration::from_millis(200);
/// The time for which all messages must have been delayed before the baseline can count as wrong.
/// `Baseline::seems_wrong` has the further conditions.
const BASELINE_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of consecutive delayed messages from which the baseline may count as wrong.
const DELAYED_IN_A_ROW: u32 = 4;

/// Returns the timestamp for frames, in milliseconds. It wraps around after seven weeks.
pub(super) fn stamp(now: Instant) -> u32 {
    (now.since_origin().as_millis() & u128::from(u32::MAX)).try_into().unwrap_or_default()
}

/// The result of comparing a message's age, which is its delay above the baseline, to its *budget*:
/// the time for which its sender waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timeliness {
    /// The sender has not timed out yet, so the message may be executed.
    InTime,
    /// The sender has timed out, and may have retried elsewhere. The message must be dropped.
    Late,
    /// The age has reached the connection's limit (`Freshness::stale`), or the message is late and
    /// the baseline seems wrong. The message must be dropped, and the connection closed to get a
    /// new baseline.
    Stale,
}

/// The staleness check of one connection.
#[derive(Debug)]
pub(super) struct Freshness {
    stale: Duration,
    baseline: Mutex<Option<Baseline>>,
}

/// The smallest recent delays, as wrapping differences between two clocks.
#[derive(Clone, Copy, Debug)]
struct Baseline {
    last_minute: u32,
    this_minute: u32,
    renewed: Instant,
    /// The arrival time of the last message that was not delayed.
    fresh: Instant,
    /// The number of delayed messages since then.
    delayed: u32,
}

/// Returns the signed difference between two wrapping delays.
const fn delay_difference(delay: u32, than: u32) -> i32 {
    delay.wrapping_sub(than).cast_signed()
}

fn shorter_of(one: u32, other: u32) -> u32 {
    if delay_difference(one, other) < 0 { one } else { other }
}

impl Freshness {
    /// Creates a check that rejects messages whose age is `stale` or more.
    pub(super) const fn new(stale: Duration) -> Self {
        Self { stale, baseline: Mutex::new(None) }
    }

    /// Returns whether a message that was written at `sent` and is read `now` may be executed.
    pub(super) fn is_fresh(&self, now: Instant, sent: u32) -> bool {
        self.check(now, sent, self.stale) == Timeliness::InTime
    }

    /// Classifies a message whose sender waits for at most `budget`.
    pub(super) fn check(&self, now: Instant, sent: u32, budget: Duration) -> Timeliness {
        let delay = stamp(now).wrapping_sub(sent);
        let mut known = self.baseline.lock().unwrap_or_else(PoisonError::into_inner);
        let baseline = known.get_or_insert(Baseline {
            last_minute: delay,
            this_minute: delay,
            renewed: now,
            fresh: now,
            delayed: 0,
        });
        let shortest = shorter_of(baseline.last_minute, baseline.this_minute);
        let age =
            Duration::from_millis(u64::try_from(delay_difference(delay, shortest)).unwrap_or(0));
        if age < DELAYED_AFTER {
            baseline.fresh = now;
            baseline.delayed = 0;
        } else {
            baseline.delayed = baseline.delayed.saturating_add(1);
        }
        let is_late = age >= budget;
        if age >= self.stale || is_late && baseline.seems_wrong(now, age) {
            return Timeliness::Stale;
        }
        if now.saturating_since(baseline.renewed) >= RENEWED_EVERY {
            baseline.last_minute = std::mem::replace(&mut baseline.this_minute, delay);
            baseline.renewed = now;
        } else {
            baseline.this_minute = shorter_of(baseline.this_minute, delay);
        }
        if is_late { Timeliness::Late } else { Timeliness::InTime }
    }
}

impl Baseline {
    /// Returns whether the sender's clock seems to have stopped for a while, which makes all later
    /// messages look old.
    ///
    /// One delayed message on a quiet connection is no evidence of that, unless its age reaches
    /// `BASELINE_TIMEOUT`. Under overload most connections have a delayed message, and reconnecting
    /// them all would add to the load.
    fn seems_wrong(&self, now: Instant, age: Duration) -> bool {
        now.saturating_since(self.fresh) >= BASELINE_TIMEOUT
            && (self.delayed >= DELAYED_IN_A_ROW || age >= BASELINE_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::REQUEST_STALE;

    const BUDGET: Duration = Duration::from_millis(300);

    fn at(millis: u64) -> Instant {
        Instant::from_origin(Duration::from_millis(millis))
    }

    #[test]
    fn a_request_delayed_ten_seconds_is_stale_and_later_ones_are_fresh() {
        let lane = Freshness::new(REQUEST_STALE);
        for (now, sent, fresh) in [
            (1_000, 500_000, true),
            (2_000, 500_990, true),
            (4_000, 500_001, true),
            (11_000, 509_990, true),
            (14_001, 502_900, false),
            (14_002, 513_000, true),
            (90_000, 520_000, false),
            (90_001, 588_900, true),
        ] {
            assert_eq!(lane.is_fresh(at(now), sent), fresh, "{now} {sent}");
        }
    }

    /// A request older than its budget has timed out. It must not overwrite later acknowledged
    /// writes.
    #[test]
    fn a_request_is_late_if_its_delay_above_the_baseline_exceeds_its_budget() {
        let lane = Freshness::new(REQUEST_STALE);
        assert_eq!(lane.check(at(1_000), 500_000, BUDGET), Timeliness::InTime);
        assert_eq!(lane.check(at(2_299), 501_000, BUDGET), Timeliness::InTime);
        assert_eq!(lane.check(at(2_300), 501_000, BUDGET), Timeliness::Late);
        assert_eq!(lane.check(at(2_400), 501_410, BUDGET), Timeliness::InTime);
    }

    #[test]
    fn delays_on_a_quiet_lane_do_not_close_it() {
        let lane = Freshness::new(REQUEST_STALE);
        let delays = [0, 250, 900, 250, 10, 2_000, 0, 250, 250, 250, 250, 250];
        for (turn, delay) in (0..).zip(delays) {
            let sent = turn * 4_000;
            let expected = if delay < 300 { Timeliness::InTime } else { Timeliness::Late };
            assert_eq!(lane.check(at(sent + delay), stamp(at(sent)), BUDGET), expected, "{turn}");
        }
    }

    /// Without a new baseline, every later request would be dropped as late.
    #[test]
    fn a_lane_is_closed_after_the_senders_clock_has_stopped() {
        for (stopped, late_requests) in [(400, 3), (5_000, 0)] {
            let lane = Freshness::new(REQUEST_STALE);
            assert_eq!(lane.check(at(0), 0, BUDGET), Timeliness::InTime);
            let check = |sent| lane.check(at(sent + stopped), stamp(at(sent)), BUDGET);
            let mut results = (1..).map(|second| check(second * 1_000));
            assert!(results.by_ref().take(late_requests).all(|it| it == Timeliness::Late));
            assert_eq!(results.next(), Some(Timeliness::Stale), "{stopped}");
        }
    }

    #[test]
    fn clocks_may_drift_and_wrap_around() {
        let lane = Freshness::new(REQUEST_STALE);
        let start = u64::from(u32::MAX) - 100_000;
        for minute in 0..2_000u64 {
            // A drift of 50 ms per minute is ten times the worst of real clocks.
            assert!(lane.is_fresh(at(start + minute * 60_050), stamp(at(minute * 60_000))));
        }
    }
}
