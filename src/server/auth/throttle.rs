//! Counts failed logins by source, for the log and to slow down a source that keeps failing.

use std::collections::BTreeMap;

use crate::limits::{GUESS_LINES_MAX, GUESS_SOURCES_MAX, GUESSES_FREE, GUESSES_SPAN};
use crate::pending_connections::Source;
use crate::types::Instant;

/// The recent failed logins of each source.
#[derive(Debug, Default)]
// RENAME Guesses LoginThrottle
pub(in crate::server) struct Guesses {
    by_source: BTreeMap<Source, Tries>,
    /// The number of unlogged failures from sources that were evicted from `by_source`.
    forgotten: u64,
}

#[derive(Clone, Copy, Debug)]
// RENAME Tries SourceFailures
struct Tries {
    /// The start of the current counting window.
    since: Instant,
    last: Instant,
    /// The number of failures in the current window.
    count: u32,
    /// The number of failures that have not been logged.
    // RENAME untold unlogged
    untold: u64,
}

/// The failed logins that have not been logged yet.
#[derive(Debug, Default, PartialEq, Eq)]
// RENAME Untold UnloggedFailures
pub(in crate::server) struct Untold {
    /// The sources with the most failures, and the count of each.
    pub(in crate::server) most: Vec<(Source, u64)>,
    /// The number of failures from all other sources.
    pub(in crate::server) others: u64,
}

impl Guesses {
    /// Records a failed login; `is_logged` says whether it has its own log line. Returns whether
    /// the source has failed repeatedly, in which case the reply should be delayed.
    // RENAME note record
    // RENAME is_told is_logged
    pub(in crate::server) fn note(&mut self, source: Source, now: Instant, is_told: bool) -> bool {
        if !self.by_source.contains_key(&source) && self.by_source.len() >= GUESS_SOURCES_MAX {
            self.forget_one();
        }
        let new = Tries { since: now, last: now, count: 0, untold: 0 };
        let tries = self.by_source.entry(source).or_insert(new);
        if now.saturating_since(tries.since) >= GUESSES_SPAN {
            (tries.since, tries.count) = (now, 0);
        }
        tries.last = now;
        tries.count = tries.count.saturating_add(1);
        tries.untold += u64::from(!is_told);
        tries.count > GUESSES_FREE
    }

    /// Takes the unlogged failures, and removes the sources that have been quiet for a whole
    /// window.
    // RENAME tell take_unlogged
    pub(in crate::server) fn tell(&mut self, now: Instant) -> Untold {
        let mut most: Vec<(Source, u64)> = Vec::new();
        self.by_source.retain(|source, tries| {
            if tries.untold > 0 {
                most.push((*source, std::mem::take(&mut tries.untold)));
            }
            now.saturating_since(tries.last) < GUESSES_SPAN
        });
        most.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let rest = most.split_off(GUESS_LINES_MAX.min(most.len()));
        let others = rest.iter().map(|(_, count)| count).sum::<u64>();
        Untold { most, others: others + std::mem::take(&mut self.forgotten) }
    }

    /// Removes the source that has been quiet the longest.
    fn forget_one(&mut self) {
        let quietest = self.by_source.iter().min_by_key(|(_, tries)| tries.last);
        if let Some(source) = quietest.map(|(source, _)| *source)
            && let Some(tries) = self.by_source.remove(&source)
        {
            self.forgotten += tries.untold;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};
    use std::time::Duration;

    use super::*;

    fn from(number: u32) -> Source {
        Source::from(SocketAddr::from((Ipv4Addr::from_bits(number), 1)))
    }

    fn at(seconds: u64) -> Instant {
        Instant::from_origin(Duration::from_secs(seconds))
    }

    #[test]
    // RENAME every_wrong_password_is_told_by_its_source every_wrong_password_is_reported_by_its_source
    fn every_wrong_password_is_told_by_its_source() {
        let mut guesses = Guesses::default();
        guesses.note(from(1), at(0), true);
        for _guess in 0..49_999 {
            guesses.note(from(1), at(1), false);
        }
        guesses.note(from(2), at(1), false);
        let most = vec![(from(1), 49_999), (from(2), 1)];
        assert_eq!(guesses.tell(at(10)), Untold { most, others: 0 });
        assert_eq!(guesses.tell(at(20)), Untold::default());
    }

    #[test]
    fn a_guessing_source_is_remembered_for_a_while() {
        let mut guesses = Guesses::default();
        for _guess in 0..GUESSES_FREE {
            assert!(!guesses.note(from(1), at(0), false));
        }
        assert!(guesses.note(from(1), at(1), false));
        assert!(!guesses.note(from(2), at(1), false), "another is free");
        let later = at(0) + GUESSES_SPAN;
        assert!(!guesses.note(from(1), later, false));
    }

    #[test]
    fn of_many_sources_the_worst_are_named_and_none_is_lost() {
        let mut guesses = Guesses::default();
        let sources = u32::try_from(GUESS_SOURCES_MAX).unwrap() + 100;
        for number in 0..sources {
            guesses.note(from(number), at(number.into()), false);
        }
        guesses.note(from(sources - 1), at(sources.into()), false);
        assert_eq!(guesses.by_source.len(), GUESS_SOURCES_MAX);
        let told = guesses.tell(at(sources.into()));
        assert_eq!((told.most.len(), told.most[0]), (GUESS_LINES_MAX, (from(sources - 1), 2)));
        let named: u64 = told.most.iter().map(|(_, count)| count).sum();
        assert_eq!(named + told.others, u64::from(sources) + 1);
    }
}
