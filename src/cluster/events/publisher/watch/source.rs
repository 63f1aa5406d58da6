//! What a watch knows of one member, and the rules for when its messages count as missed.
//!
//! | the member | is a gap |
//! |---|---|
//! | reports a loss | if that is not older than the watch |
//! | is silent | after `SILENCE_GRACE`, unless it has stopped in order or was dead from the start |
//! | answers as another process | unless the last one has stopped in order |
//! | was dead from the start, and answers | always: it may have been cut off, and crashed since |

use std::ops::Range;
use std::time::Duration;

use chickadee_base::types::{Instant, MemberState, NodeId, Phase};
use chickadee_peer::wire::losses::LossReport;

use crate::view::View;

/// How long polls must keep failing. Messages survive a shorter stall or cut in their spool.
const SILENCE_GRACE: Duration = Duration::from_millis(1_500);

/// What the view says about whether a member publishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Serving,
    /// It has announced its stop, and may still have clients.
    Stopping,
    /// It has crashed, or is cut off.
    Dead,
    /// It has stopped, left or been forgotten.
    Absent,
}

impl Presence {
    pub(super) fn of(view: &View, node: NodeId) -> Self {
        let Some(member) = view.table.get(node) else { return Self::Absent };
        let is_stopping = matches!(member.identity.phase, Phase::Paused | Phase::Leaving);
        match (member.state, is_stopping) {
            (MemberState::Alive | MemberState::Suspect, false) => Self::Serving,
            (MemberState::Alive | MemberState::Suspect, true) => Self::Stopping,
            (MemberState::Dead, false) => Self::Dead,
            (MemberState::Dead, true) | (MemberState::Left, _) => Self::Absent,
        }
    }
}

/// The state of watching one member.
#[derive(Debug)]
pub(super) struct Source {
    /// Whether the member was dead when the watch first saw it.
    was_dead: bool,
    report: Option<LossReport>,
    /// The time of the first poll that has failed since the last answer.
    silent_since: Option<Instant>,
    was_polled: bool,
}

impl Source {
    pub(super) fn new(presence: Presence) -> Self {
        let was_dead = presence == Presence::Dead;
        Self { was_dead, report: None, silent_since: None, was_polled: false }
    }

    /// Returns the member's last report.
    pub(super) const fn report(&self) -> Option<LossReport> {
        self.report
    }

    pub(super) const fn was_polled(&self) -> bool {
        self.was_polled
    }

    pub(super) fn needs_poll(&self, presence: Presence) -> bool {
        presence == Presence::Stopping || self.must_answer(presence)
    }

    /// Returns whether the member's last known process has sent no final report.
    fn is_open(&self) -> bool {
        self.report.is_some_and(|it| !it.is_final)
    }

    fn must_answer(&self, presence: Presence) -> bool {
        self.is_open()
            || presence == Presence::Serving
            || presence == Presence::Dead && !self.was_dead
    }

    /// Handles a report that the member made at `peer_now` on its own clock. `watch` ends at the
    /// present time. Returns whether there is a gap.
    pub(super) fn handle_report(
        &mut self,
        report: LossReport,
        peer_now: Duration,
        watch: Range<Instant>,
    ) -> bool {
        let is_same_process = self.report.is_some_and(|it| it.process == report.process);
        let has_crashed = self.is_open() && !is_same_process;
        let known = self.report.filter(|_| is_same_process).and_then(|it| it.last_loss);
        let new_loss = report.last_loss.filter(|_| report.last_loss != known);
        self.report = Some(report);
        self.silent_since = None;
        self.was_polled = true;
        self.was_dead
            || has_crashed
            || new_loss.is_some_and(|at| watch.start + peer_now.saturating_sub(at) <= watch.end)
    }

    /// Handles a poll that has failed. Returns whether there is a gap.
    pub(super) fn handle_silence(&mut self, presence: Presence, now: Instant) -> bool {
        self.was_polled = true;
        self.silent_since = self.must_answer(presence).then(|| self.silent_since.unwrap_or(now));
        self.silent_since.is_some_and(|since| now >= since + SILENCE_GRACE)
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::Generation;

    use super::*;

    const START: Instant = Instant::ORIGIN;
    const RUNNING: LossReport =
        LossReport { process: Generation(1), last_loss: None, is_final: false };

    fn is_gap(source: &mut Source, report: LossReport) -> bool {
        source.handle_report(report, Duration::from_secs(100), START..START + SILENCE_GRACE)
    }

    fn is_silence_a_gap(source: &mut Source, presence: Presence) -> bool {
        assert!(!source.handle_silence(presence, START), "one poll may fail");
        source.handle_silence(presence, START + SILENCE_GRACE)
    }

    #[test]
    fn only_a_loss_during_the_watch_is_a_gap() {
        let lost_at = |at| LossReport { last_loss: Some(Duration::from_secs(at)), ..RUNNING };
        let mut source = Source::new(Presence::Serving);
        assert!(!is_gap(&mut source, lost_at(98)));
        assert!(is_gap(&mut source, lost_at(99)));
    }

    #[test]
    fn a_process_may_end_only_after_its_final_report() {
        for is_final in [false, true] {
            let mut source = Source::new(Presence::Serving);
            assert!(!is_gap(&mut source, LossReport { is_final, ..RUNNING }));
            assert_eq!(is_silence_a_gap(&mut source, Presence::Stopping), !is_final);
            let restarted = LossReport { process: Generation(2), ..RUNNING };
            assert_eq!(is_gap(&mut source, restarted), !is_final);
        }
    }

    #[test]
    fn a_dead_member_is_a_gap_at_its_death_and_at_its_return() {
        assert!(is_silence_a_gap(&mut Source::new(Presence::Serving), Presence::Dead));
        let mut source = Source::new(Presence::Dead);
        assert!(!source.needs_poll(Presence::Dead) && source.needs_poll(Presence::Serving));
        assert!(is_gap(&mut source, RUNNING));
    }
}
