//! Occasional redirects that make a cluster client refresh its slot map.
//!
//! Every node serves every key, so a client would never notice an outdated map, and its commands
//! would keep being proxied. Only a client that routes by a map is redirected, which is assumed if
//! most of its recent commands went to the right node.

use std::time::Duration;

use crate::server::stats::Route;
use crate::types::Instant;

/// The minimum time between two redirects of a connection.
// RENAME PAUSE INTERVAL
const PAUSE: Duration = Duration::from_secs(2);
/// The score from which a client is assumed to have a map. A command to the right node adds 1.
// RENAME ENOUGH SCORE_MIN
const ENOUGH: u8 = 16;
/// The highest score. It limits the number of misrouted commands before a client is assumed to have
/// no map.
// RENAME MOST SCORE_MAX
const MOST: u8 = 64;
/// The amount by which a command to the wrong node lowers the score.
// RENAME WRONG PENALTY
const WRONG: u8 = 4;

/// The routing accuracy of a connection, and the time of its last redirect.
#[derive(Debug, Default)]
pub(super) struct Redirects {
    // RENAME right score
    right: u8,
    last: Option<Instant>,
}

impl Redirects {
    /// Returns whether the next command may be answered with a redirect.
    pub(super) fn are_due(&self, now: Instant) -> bool {
        self.right >= ENOUGH && self.last.is_none_or(|last| now.saturating_since(last) >= PAUSE)
    }

    /// Records where a command on keys ran.
    // RENAME note record
    pub(super) const fn note(&mut self, route: Route) {
        self.right = match route {
            Route::Local if self.right < MOST => self.right.saturating_add(1),
            Route::Local => MOST,
            Route::Proxied => self.right.saturating_sub(WRONG),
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
    // RENAME only_who_has_a_map_is_redirected_and_not_often only_a_client_with_a_map_is_redirected_and_rarely
    fn only_who_has_a_map_is_redirected_and_not_often() {
        let (mut redirects, now) = (Redirects::default(), Instant::default());
        for number in 0..1_000 {
            redirects.note(if number % 3 == 0 { Route::Local } else { Route::Proxied });
            assert!(!redirects.are_due(now), "the client has no map");
        }
        (0..ENOUGH).for_each(|_| redirects.note(Route::Local));
        assert!(redirects.are_due(now));
        redirects.redirected(now);
        assert!(!redirects.are_due(now + PAUSE / 2) && redirects.are_due(now + PAUSE));
        (0..MOST).for_each(|_| redirects.note(Route::Local));
        (0..10).for_each(|_| redirects.note(Route::Proxied));
        assert!(redirects.are_due(now + PAUSE), "a part of the map is old");
    }
}
