//! A cache for large responses. Each request normally gets a fresh response, but under overload the
//! last one is reused.

use std::sync::Mutex;

use bytes::Bytes;

use crate::limits::{ADMIN_ANSWERS_MAX, ADMIN_ANSWERS_SPAN};
use crate::runtime::clock::{Clock, SystemClock};
use crate::runtime::tasks::lock;
use crate::types::Instant;

/// The most recent responses of one route.
#[derive(Debug, Default)]
// RENAME LargeAnswer ResponseCache
pub(super) struct LargeAnswer(Mutex<Made>);

#[derive(Debug, Default)]
// RENAME Made CacheState
struct Made {
    // RENAME question query
    question: String,
    last: Bytes,
    /// Earlier responses that clients are still reading.
    // RENAME read in_use
    read: Vec<Bytes>,
    /// The time at which the idle time will have caught up with the time spent on building
    /// responses.
    // RENAME rested idle_until
    rested: Instant,
}

impl LargeAnswer {
    /// Returns the response to `query`, built by `make`. If building takes too much of the time, or
    /// clients hold too many unread responses, returns the last response instead, or `None` if that
    /// was for another query.
    pub(super) fn get(
        &self,
        // RENAME question query
        question: &str,
        clock: &SystemClock,
        make: impl FnOnce() -> Vec<u8>,
    ) -> Option<Bytes> {
        // RENAME made state
        let mut made = lock(&self.0);
        let began = clock.now();
        made.read.retain(|answer| !answer.is_unique());
        let held: usize = made.read.iter().map(Bytes::len).sum();
        if made.rested > began + ADMIN_ANSWERS_SPAN || held > ADMIN_ANSWERS_MAX {
            return (made.question == question).then(|| made.last.clone());
        }
        let answer = Bytes::from(make());
        let cost = clock.now().saturating_since(began);
        made.rested = made.rested.max(began) + cost * 2;
        question.clone_into(&mut made.question);
        let before = std::mem::replace(&mut made.last, answer.clone());
        made.read.push(before);
        Some(answer)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    // RENAME answers_are_new_but_under_a_flood responses_are_fresh_except_under_overload
    async fn answers_are_new_but_under_a_flood() {
        let (large, clock) = (LargeAnswer::default(), SystemClock::new());
        let answer = |question, content: u8| {
            large.get(question, &clock, || vec![content]).map(|answer| answer[0])
        };
        assert_eq!((answer("a", 1), answer("a", 2)), (Some(1), Some(2)));
        // Simulate responses that took more than a second to build.
        lock(&large.0).rested = clock.now() + ADMIN_ANSWERS_SPAN + Duration::from_millis(8);
        assert_eq!((answer("a", 3), answer("b", 3)), (Some(2), None));
        tokio::time::advance(Duration::from_millis(8)).await;
        assert_eq!((answer("b", 4), answer("a", 5)), (Some(4), Some(5)));
    }

    #[tokio::test]
    async fn answers_that_nobody_reads_are_bounded() {
        let (large, clock) = (LargeAnswer::default(), SystemClock::new());
        let answer = |question| large.get(question, &clock, || vec![0; ADMIN_ANSWERS_MAX / 4]);
        let mut unread: Vec<_> = (0..100).filter_map(|_| answer("a")).collect();
        assert_eq!(unread.len(), 100, "the last one is given again");
        unread.sort_by_key(|answer| answer.as_ptr());
        unread.dedup_by_key(|answer| answer.as_ptr());
        assert!(unread.len() <= 6, "{}", unread.len());
        assert!(answer("b").is_none());
        unread.clear();
        assert!(answer("b").is_some());
    }
}
