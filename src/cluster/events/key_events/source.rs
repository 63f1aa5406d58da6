//! A reader's position in one member's log, and the rules for when events count as missed.

use std::time::Duration;

use chickadee_base::types::{Generation, Instant, Phase};
use chickadee_peer::wire::message::EventCursor;

/// How long after its last answer a member may be silent. A failed poll only delays events.
const SILENCE_GRACE: Duration = Duration::from_secs(1);
/// The time between two reports of a gap while a member does not answer. A member that has just
/// started gets as long for its first answer.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The state of reading the log of one run of a member.
#[derive(Debug)]
pub(super) struct Source {
    generation: Generation,
    next: EventCursor,
    state: State,
    /// The time from which a poll that fails is a gap.
    gap_due: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The member has not answered yet.
    Unheard,
    Reading,
    /// The last entry was the marker of an orderly stop.
    Ended,
}

impl Source {
    /// Begins to read a log, either at its start or at its present end.
    pub(super) fn new(generation: Generation, from_start: bool, now: Instant) -> Self {
        let next = EventCursor { log: if from_start { generation.0 } else { 0 }, position: 0 };
        Self { generation, next, state: State::Unheard, gap_due: now + SILENCE_MAX }
    }

    pub(super) const fn generation(&self) -> Generation {
        self.generation
    }

    /// Returns the position of the next poll.
    pub(super) const fn next(&self) -> EventCursor {
        self.next
    }

    /// Returns whether the member has stopped in order. An answer from another log then comes from
    /// its next run, which gets a `Source` of its own.
    pub(super) fn has_ended(&self) -> bool {
        self.state == State::Ended
    }

    /// Returns whether events may be lost if this run is never read again. The failover of the
    /// slots of a member that was never heard leaves a gap in another log.
    pub(super) fn is_open(&self) -> bool {
        self.state == State::Reading
    }

    /// Handles an answer. `has_ended` says whether the log now ends with an orderly stop.
    pub(super) fn handle_answer(&mut self, next: EventCursor, has_ended: bool, now: Instant) {
        self.next = next;
        self.state = if has_ended { State::Ended } else { State::Reading };
        self.gap_due = now + SILENCE_GRACE;
    }

    /// Handles a poll that failed, and returns whether to report a gap.
    pub(super) fn handle_silence(&mut self, phase: Option<Phase>, now: Instant) -> bool {
        let may_have_events = match self.state {
            State::Unheard => phase == Some(Phase::Active),
            State::Reading => phase != Some(Phase::Joining),
            State::Ended => false,
        };
        let is_gap = may_have_events && now >= self.gap_due;
        if is_gap {
            self.gap_due = now + SILENCE_MAX;
        }
        is_gap
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_a_gap_between_the_start_and_an_orderly_stop() {
        let now = Instant::ORIGIN;
        let active = Some(Phase::Active);
        let mut source = Source::new(Generation(7), true, now);
        assert!(!source.handle_silence(active, now), "it has just started");
        source.handle_answer(source.next(), false, now);
        assert!(!source.handle_silence(active, now), "it has just answered");
        let now = now + SILENCE_GRACE;
        assert!(source.handle_silence(active, now) && source.is_open());
        assert!(!source.handle_silence(active, now), "the gap has just been reported");
        assert!(source.handle_silence(active, now + SILENCE_MAX));
        source.handle_answer(source.next(), true, now);
        assert!(!source.handle_silence(active, now + SILENCE_MAX) && !source.is_open());
    }
}
