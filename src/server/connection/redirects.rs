//! Now and then a cluster client is told to go elsewhere, so that it learns the new map.
//!
//! Every node serves every key, so a client with an old map would keep it for ever, and each of its
//! commands would take a detour. Only a client that chose its node by a map is redirected: most
//! commands before went to the right one.

use std::time::Duration;

use crate::server::stats::Route;
use crate::types::Instant;

/// The least time from one redirect of a connection to the next.
const PAUSE: Duration = Duration::from_secs(2);
/// So many commands must have gone to the right node, less [`WRONG`] for each that did not.
const ENOUGH: u8 = 16;
/// What is counted at most: so many commands may go wrong before the client is taken for one
/// without a map.
const MOST: u8 = 64;
/// What a command to the wrong node counts.
const WRONG: u8 = 4;

/// What is known of how a connection chooses its node.
#[derive(Debug, Default)]
pub(in crate::server) struct Redirects {
    right: u8,
    last: Option<Instant>,
}

impl Redirects {
    /// Whether the next command may be answered with a redirect.
    pub(in crate::server) fn are_due(&self, now: Instant) -> bool {
        self.right >= ENOUGH && self.last.is_none_or(|last| now.saturating_since(last) >= PAUSE)
    }

    /// Notes where a command on keys ran.
    pub(in crate::server) const fn note(&mut self, route: Route) {
        self.right = match route {
            Route::Local if self.right < MOST => self.right.saturating_add(1),
            Route::Local => MOST,
            Route::Proxied => self.right.saturating_sub(WRONG),
        };
    }

    /// Notes that the client was redirected.
    pub(in crate::server) const fn redirected(&mut self, now: Instant) {
        self.last = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_who_has_a_map_is_redirected_and_not_often() {
        let (mut redirects, now) = (Redirects::default(), Instant::default());
        for number in 0..1_000 {
            redirects.note(if number % 3 == 0 { Route::Local } else { Route::Proxied });
            assert!(!redirects.are_due(now), "it sends anything anywhere");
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
