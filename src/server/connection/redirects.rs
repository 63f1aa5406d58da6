//! Occasional redirects that make a cluster client refresh its slot map.
//!
//! Every node serves every key, so a client would never notice an outdated map, and its commands
//! would keep being proxied. Only a client that routes by a map is redirected. A client is assumed
//! to do so if most of its recent commands went to the right node: the primary of their keys.

use std::time::Duration;

use crate::server::stats::Route;
use crate::types::Instant;

/// The minimum time between two redirects of a connection.
const INTERVAL: Duration = Duration::from_secs(2);
/// The score from which a client is assumed to have a map. A command to the right node adds 1.
const SCORE_MIN: u8 = 16;
/// The highest score. The cap bounds the number of consecutive misrouted commands that bring the
/// score below `SCORE_MIN`, however long the client has routed correctly before.
const SCORE_MAX: u8 = 64;
/// The amount by which a command to the wrong node lowers the score.
const PENALTY: u8 = 4;

/// The routing accuracy of a connection, and the time of its last redirect.
#[derive(Debug, Default)]
pub(super) struct Redirects {
    score: u8,
    last: Option<Instant>,
}

impl Redirects {
    /// Returns whether the next command may be answered with a redirect.
    pub(super) fn are_due(&self, now: Instant) -> bool {
        self.score >= SCORE_MIN
            && self.last.is_none_or(|last| now.saturating_since(last) >= INTERVAL)
    }

    /// Records where a command on keys ran.
    pub(super) const fn record(&mut self, route: Route) {
        self.score = match route {
            Route::Local if self.score < SCORE_MAX => self.score.saturating_add(1),
            Route::Local => SCORE_MAX,
            Route::Proxied => self.score.saturating_sub(PENALTY),
        };
    }

    /// Records that the client was redirected.
    pub(super) const fn redirected(&mut self, now: Instant) {
        self.last = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_with_a_map_is_redirected_and_rarely() {
        let mut redirects = Redirects::default();
        let now = Instant::default();
        for number in 0..1_000 {
            redirects.record(if number % 3 == 0 { Route::Local } else { Route::Proxied });
            assert!(!redirects.are_due(now), "the client has no map");
        }
        (0..SCORE_MIN).for_each(|_| redirects.record(Route::Local));
        assert!(redirects.are_due(now));
        redirects.redirected(now);
        assert!(!redirects.are_due(now + INTERVAL / 2) && redirects.are_due(now + INTERVAL));
        (0..SCORE_MAX).for_each(|_| redirects.record(Route::Local));
        (0..10).for_each(|_| redirects.record(Route::Proxied));
        assert!(redirects.are_due(now + INTERVAL), "a part of the map is old");
    }
}
