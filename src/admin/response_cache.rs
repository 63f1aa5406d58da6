//! Large answers: made for each request, but under a flood once for many.

use std::sync::Mutex;

use bytes::Bytes;

use crate::limits::{ADMIN_ANSWERS_MAX, ADMIN_ANSWERS_SPAN};
use crate::runtime::clock::{Clock, SystemClock};
use crate::runtime::tasks::lock;
use crate::types::Instant;

/// Answers of one kind.
#[derive(Debug, Default)]
pub(super) struct LargeAnswer(Mutex<Made>);

#[derive(Debug, Default)]
struct Made {
    question: String,
    last: Bytes,
    /// Earlier ones that clients are still reading.
    read: Vec<Bytes>,
    /// When as much time will have passed without making them as with it.
    rested: Instant,
}

impl LargeAnswer {
    /// The answer to `question`: what `make` makes; but the last one while too much time goes into
    /// making them, or clients hold too many that they do not read. `None` if that was to another
    /// question.
    pub(super) fn get(
        &self,
        question: &str,
        clock: &SystemClock,
        make: impl FnOnce() -> Vec<u8>,
    ) -> Option<Bytes> {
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
    async fn answers_are_new_but_under_a_flood() {
        let (large, clock) = (LargeAnswer::default(), SystemClock::new());
        let answer = |question, content: u8| {
            large.get(question, &clock, || vec![content]).map(|answer| answer[0])
        };
        assert_eq!((answer("a", 1), answer("a", 2)), (Some(1), Some(2)));
        // As after answers that took more than a second to make.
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
