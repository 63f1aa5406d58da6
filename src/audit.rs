//! Log lines about who was let in and who was not: one target, and not without end.
//!
//! Strangers cause such lines as often as they like. So each kind of line is written once in a
//! while, with the number of those left out. That number is also written when no more come.

use std::time::Duration;

use crate::types::Instant;

/// The target of these lines, for `log.level` (`info,chickadee::audit=debug` shows each login as
/// well) and for whoever collects them.
pub(crate) const TARGET: &str = "chickadee::audit";

/// The least time between two lines of one kind.
pub(crate) const PAUSE: Duration = Duration::from_secs(10);

/// When a line of one kind may be written again.
#[derive(Debug, Default)]
pub(crate) struct Seldom {
    next: Option<Instant>,
    left_out: u64,
}

impl Seldom {
    /// Whether to write a line at `now`: then the number of those left out since the last one.
    pub(crate) fn may(&mut self, now: Instant) -> Option<u64> {
        if self.next.is_some_and(|next| now < next) {
            self.left_out = self.left_out.saturating_add(1);
            return None;
        }
        self.next = Some(now + PAUSE);
        Some(std::mem::take(&mut self.left_out))
    }

    /// How many were left out, if that must be told at `now` because no line has come since. To be
    /// asked now and then.
    pub(crate) fn left_out(&mut self, now: Instant) -> Option<u64> {
        let is_due = self.left_out > 0 && self.next.is_some_and(|next| now >= next);
        is_due.then(|| self.may(now)).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_comes_at_once_and_then_once_in_a_while() {
        let at = |seconds| Instant::from_origin(Duration::from_secs(seconds));
        let mut seldom = Seldom::default();
        assert_eq!(seldom.may(at(0)), Some(0));
        assert_eq!(seldom.may(at(1)), None);
        assert_eq!(seldom.may(at(9)), None);
        assert_eq!(seldom.may(at(10)), Some(2));
        assert_eq!(seldom.may(at(20)), Some(0));
    }

    #[test]
    fn those_left_out_are_told_though_no_more_come() {
        let at = |seconds| Instant::from_origin(Duration::from_secs(seconds));
        let mut seldom = Seldom::default();
        assert_eq!(seldom.may(at(0)), Some(0));
        assert_eq!((seldom.may(at(1)), seldom.may(at(2))), (None, None));
        assert_eq!(seldom.left_out(at(9)), None);
        assert_eq!(seldom.left_out(at(10)), Some(2));
        assert_eq!(seldom.left_out(at(20)), None);
    }
}
