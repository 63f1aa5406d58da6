//! Counts failed logins by source (the client's host), for the log and to slow down a source that
//! keeps failing.

use std::collections::BTreeMap;

use chickadee_base::pending_connections::RemoteHost;
use chickadee_base::types::Instant;

use crate::limits::{
    AUTH_FAILURE_LINES_MAX, AUTH_FAILURE_SOURCES_MAX, AUTH_FAILURE_WINDOW, AUTH_FAILURES_ALLOWED,
};

/// The recent failed logins of each source.
#[derive(Debug, Default)]
pub(crate) struct LoginThrottle {
    by_source: BTreeMap<RemoteHost, SourceFailures>,
    /// The number of unlogged failures from sources that were removed from `by_source` because it
    /// was full.
    forgotten: u64,
}

#[derive(Clone, Copy, Debug)]
struct SourceFailures {
    /// The start of the current counting window.
    since: Instant,
    last: Instant,
    /// The number of failures in the current window.
    count: u32,
    /// The number of failures that have not been logged.
    unlogged: u64,
}

/// The failed logins that have not been logged yet.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct UnloggedFailures {
    /// The sources with the most unlogged failures, and the count of each.
    pub(crate) most: Vec<(RemoteHost, u64)>,
    /// The number of failures from all other sources.
    pub(crate) others: u64,
}

impl LoginThrottle {
    /// Records a failed login; `is_logged` says whether it has its own log line. Returns whether
    /// the source has failed repeatedly, in which case the reply should be delayed.
    pub(crate) fn record(&mut self, source: RemoteHost, now: Instant, is_logged: bool) -> bool {
        if !self.by_source.contains_key(&source) && self.by_source.len() >= AUTH_FAILURE_SOURCES_MAX
        {
            self.forget_one();
        }
        let new = SourceFailures { since: now, last: now, count: 0, unlogged: 0 };
        let tries = self.by_source.entry(source).or_insert(new);
        if now.saturating_since(tries.since) >= AUTH_FAILURE_WINDOW {
            (tries.since, tries.count) = (now, 0);
        }
        tries.last = now;
        tries.count = tries.count.saturating_add(1);
        tries.unlogged += u64::from(!is_logged);
        tries.count > AUTH_FAILURES_ALLOWED
    }

    /// Takes the unlogged failures, and removes the sources that have had no failure for a whole
    /// `AUTH_FAILURE_WINDOW`.
    pub(crate) fn take_unlogged(&mut self, now: Instant) -> UnloggedFailures {
        let mut most: Vec<(RemoteHost, u64)> = Vec::new();
        self.by_source.retain(|source, tries| {
            if tries.unlogged > 0 {
                most.push((*source, std::mem::take(&mut tries.unlogged)));
            }
            now.saturating_since(tries.last) < AUTH_FAILURE_WINDOW
        });
        most.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let rest = most.split_off(AUTH_FAILURE_LINES_MAX.min(most.len()));
        let others = rest.iter().map(|(_, count)| count).sum::<u64>();
        UnloggedFailures { most, others: others + std::mem::take(&mut self.forgotten) }
    }

    /// Removes the source whose last failure is the oldest.
    fn forget_one(&mut self) {
        let quietest = self.by_source.iter().min_by_key(|(_, tries)| tries.last);
        if let Some(source) = quietest.map(|(source, _)| *source)
            && let Some(tries) = self.by_source.remove(&source)
        {
            self.forgotten += tries.unlogged;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};
    use std::time::Duration;

    use super::*;

    fn from(number: u32) -> RemoteHost {
        RemoteHost::from(SocketAddr::from((Ipv4Addr::from_bits(number), 1)))
    }

    fn at(seconds: u64) -> Instant {
        Instant::from_origin(Duration::from_secs(seconds))
    }

    #[test]
    fn every_wrong_password_is_reported_by_its_source() {
        let mut guesses = LoginThrottle::default();
        guesses.record(from(1), at(0), true);
        for _guess in 0..49_999 {
            guesses.record(from(1), at(1), false);
        }
        guesses.record(from(2), at(1), false);
        let most = vec![(from(1), 49_999), (from(2), 1)];
        assert_eq!(guesses.take_unlogged(at(10)), UnloggedFailures { most, others: 0 });
        assert_eq!(guesses.take_unlogged(at(20)), UnloggedFailures::default());
    }

    #[test]
    fn a_guessing_source_is_remembered_for_a_while() {
        let mut guesses = LoginThrottle::default();
        for _guess in 0..AUTH_FAILURES_ALLOWED {
            assert!(!guesses.record(from(1), at(0), false));
        }
        assert!(guesses.record(from(1), at(1), false));
        assert!(!guesses.record(from(2), at(1), false), "another source is not delayed");
        let later = at(0) + AUTH_FAILURE_WINDOW;
        assert!(!guesses.record(from(1), later, false));
    }

    #[test]
    fn of_many_sources_the_worst_are_named_and_none_is_lost() {
        let mut guesses = LoginThrottle::default();
        let sources = u32::try_from(AUTH_FAILURE_SOURCES_MAX).unwrap() + 100;
        for number in 0..sources {
            guesses.record(from(number), at(number.into()), false);
        }
        guesses.record(from(sources - 1), at(sources.into()), false);
        assert_eq!(guesses.by_source.len(), AUTH_FAILURE_SOURCES_MAX);
        let told = guesses.take_unlogged(at(sources.into()));
        assert_eq!(
            (told.most.len(), told.most[0]),
            (AUTH_FAILURE_LINES_MAX, (from(sources - 1), 2))
        );
        let named: u64 = told.most.iter().map(|(_, count)| count).sum();
        assert_eq!(named + told.others, u64::from(sources) + 1);
    }
}
