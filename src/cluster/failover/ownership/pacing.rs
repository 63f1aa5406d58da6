//! Paces rounds, so that an overloaded cluster does less work and not more.
//!
//! A full round asks every member, so its cost in the cluster grows with the square of the number
//! of nodes. Two rules bound that cost:
//!
//! - A node spaces its rounds so that it sends at most 100 requests a second, and half as many in
//!   idle rounds. It may exceed the rate briefly, so that a failover in an otherwise idle cluster
//!   never waits.
//! - If many members answer late in the same round, the likely cause is load and not their failure.
//!   The node then stretches its timeouts, and lowers its rate by the same factor.
//!
//! A report is late after half of its timeout. If more than six and more than a quarter are late,
//! timeouts and intervals double, up to eightfold. If most are late, they grow eightfold at once.
//!
//! In a cluster of up to seven nodes no timeout is stretched, and the rate limit delays no round,
//! even while slots move.

use std::time::Duration;

use chickadee_base::types::Instant;

use crate::limits::RECONCILE_INTERVAL;

/// The interval between rounds while slots need to move.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// The time that each member adds to the sustained interval between rounds.
const INTERVAL_PER_MEMBER: Duration = Duration::from_millis(10);
/// How far `used_until` may run ahead of the current time before a round must wait. This allows a
/// burst of rounds above the sustained rate.
const BURST_TIME: Duration = Duration::from_secs(2);
/// The number of rounds that a burst may always have, even if they cost more than [`BURST_TIME`].
const BURST_ROUNDS: u32 = 4;
/// Up to this many late members never count as overload, because that many may really fail at the
/// same time.
pub(super) const LATE_TOLERATED: usize = 6;
/// The largest factor for timeouts and intervals.
const STRETCH_MAX: u32 = 8;

/// The rate limiter of one node's rounds, and the factor by which overload stretches their
/// timeouts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pacing {
    /// The number of members that the last round asked.
    peers: u32,
    /// The time until which past rounds have used up the allowed rate. Each round moves it to one
    /// `sustained_interval` after its previous value or the current time, whichever is later.
    used_until: Instant,
    stretch: u32,
}

impl Default for Pacing {
    fn default() -> Self {
        Self { peers: 0, used_until: Instant::default(), stretch: 1 }
    }
}

impl Pacing {
    /// Returns the factor for timeouts: 1 unless recent rounds suggested overload.
    pub(super) const fn stretch(&self) -> u32 {
        self.stretch
    }

    /// Returns the time that the next round must wait for the rate limit.
    pub(super) fn delay(&self, now: Instant) -> Duration {
        let burst = BURST_TIME.max(self.sustained_interval() * (BURST_ROUNDS - 1));
        self.used_until.saturating_since(now).saturating_sub(burst)
    }

    /// Returns the time until the next round, unless one is requested earlier. `is_idle` means that
    /// the last round found nothing to do. Such rounds use at most half of the allowed rate, which
    /// leaves room for a burst.
    pub(super) fn pause(&self, is_idle: bool) -> Duration {
        if is_idle { RECONCILE_INTERVAL.max(self.sustained_interval() * 2) } else { BUSY_INTERVAL }
    }

    /// Records a round among `peers` other members, of which `late` sent no report in time.
    pub(super) fn record(&mut self, now: Instant, peers: usize, late: usize) {
        let tolerated = LATE_TOLERATED.max(peers / 4);
        if late > tolerated.max(peers / 2) {
            // More than half of the peers are late, so this node is overloaded or cut off. In both
            // cases, a quick failover by this node would not help.
            self.stretch = STRETCH_MAX;
        } else if late > tolerated {
            self.stretch = (self.stretch * 2).min(STRETCH_MAX);
        } else if late == 0 {
            self.stretch = (self.stretch / 2).max(1);
        } else if late <= tolerated / 2 {
            self.stretch = (self.stretch - 1).max(1);
        }
        self.peers = u32::try_from(peers).unwrap_or(u32::MAX);
        self.used_until = self.used_until.max(now) + self.sustained_interval();
    }

    fn sustained_interval(&self) -> Duration {
        INTERVAL_PER_MEMBER * self.peers * self.stretch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs rounds as fast as the pacing allows for a minute, and returns their number.
    fn rounds_in_a_minute(pacing: &mut Pacing, peers: usize, late: usize) -> usize {
        let mut now = Instant::default();
        let mut rounds = 0;
        while now.since_origin() < Duration::from_mins(1) {
            pacing.record(now, peers, late);
            now += pacing.delay(now).max(BUSY_INTERVAL);
            rounds += 1;
        }
        rounds
    }

    #[test]
    fn a_small_cluster_is_never_slowed() {
        let mut pacing = Pacing::default();
        assert_eq!(rounds_in_a_minute(&mut pacing, 6, 6), 600);
        assert_eq!((pacing.stretch(), pacing.pause(true)), (1, RECONCILE_INTERVAL));
    }

    #[test]
    fn the_requests_of_a_node_do_not_grow_with_the_cluster() {
        for peers in [24, 47, 99] {
            let requests = rounds_in_a_minute(&mut Pacing::default(), peers, 0) * peers;
            assert!((6_000..6_500).contains(&requests), "{requests} requests to {peers} peers");
        }
    }

    #[test]
    fn idle_rounds_leave_room_for_a_failover() {
        let mut pacing = Pacing::default();
        let mut now = Instant::default();
        for _ in 0..100 {
            pacing.record(now, 199, 0);
            now += pacing.pause(true);
        }
        for _ in 0..BURST_ROUNDS {
            assert_eq!(pacing.delay(now), Duration::ZERO);
            pacing.record(now, 199, 1);
        }
        assert!(pacing.delay(now) > Duration::ZERO);
    }

    #[test]
    fn the_loss_of_a_zone_only_doubles_the_timeouts() {
        let stretch_after = |late| {
            let mut pacing = Pacing::default();
            pacing.record(Instant::default(), 47, late);
            pacing.stretch()
        };
        assert_eq!([11, 16, 23, 24].map(stretch_after), [1, 2, 2, STRETCH_MAX]);
    }

    #[test]
    fn many_late_members_stretch_the_timeouts_until_they_answer_again() {
        let mut pacing = Pacing::default();
        assert!(rounds_in_a_minute(&mut pacing, 47, 30) < 25);
        assert_eq!(pacing.stretch(), STRETCH_MAX);
        for _ in 1..STRETCH_MAX {
            pacing.record(Instant::default(), 47, 1);
        }
        assert_eq!(pacing.stretch(), 1);
    }
}
