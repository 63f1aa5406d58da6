//! The health of a peer. Membership provides its liveness. It is *unresponsive* from an unanswered
//! call of this node until its next answer.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};

use chickadee_base::types::WallMillis;

/// The bit of `PeerHealth::answers` that asks for the next answer to be counted.
const WATCHED: u64 = 1;

/// The liveness of a member, as routing and replication see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// Alive, or this node itself.
    Alive,
    /// Suspected by some member, which may itself be cut off.
    Suspect,
    /// Dead or left.
    Gone,
}

/// The health of one peer. Initially the peer is alive and answering.
#[derive(Debug, Default)]
pub(crate) struct PeerHealth {
    liveness: AtomicU8,
    is_unresponsive: AtomicBool,
    /// Twice the number of counted answers, plus [`WATCHED`]. Counting all answers would make every
    /// command of every thread write here.
    answers: AtomicU64,
    /// The time of the latest [`Self::answers_at`].
    watched_at: AtomicU64,
}

impl PeerHealth {
    /// Returns whether the peer is dead or has left.
    pub(crate) fn is_gone(&self) -> bool {
        self.liveness.load(Relaxed) == Liveness::Gone as u8
    }

    /// Returns whether the peer has failed to answer a call, and has not answered since.
    pub(crate) fn is_unresponsive(&self) -> bool {
        self.is_unresponsive.load(Relaxed)
    }

    /// Returns a number that grows with the peer's next answer, so that a caller can detect any
    /// answer during its wait.
    pub(crate) fn answers(&self) -> u64 {
        let mut answers = self.answers.load(Relaxed);
        if answers & WATCHED == 0 {
            answers = self.answers.fetch_or(WATCHED, Relaxed);
        }
        answers >> 1
    }

    /// Like [`Self::answers`], but writes only once in a millisecond. The number may therefore not
    /// grow until the peer answers after a call of a later millisecond.
    pub(crate) fn answers_at(&self, now: WallMillis) -> u64 {
        if self.watched_at.load(Relaxed) == now.0 {
            return self.answers.load(Relaxed) >> 1;
        }
        self.watched_at.store(now.0, Relaxed);
        self.answers()
    }

    /// Records an answer from the peer.
    pub(crate) fn record_answer(&self) {
        let answers = self.answers.load(Relaxed);
        if answers & WATCHED != 0 {
            self.answers.fetch_max(answers + 1, Relaxed);
        }
        if self.is_unresponsive() {
            self.is_unresponsive.store(false, Relaxed);
        }
    }

    /// Records an unanswered call. Returns whether the peer was answering until now.
    pub(crate) fn set_unresponsive(&self) -> bool {
        !self.is_unresponsive.swap(true, Relaxed)
    }

    /// Records the peer's liveness. Only the peer's `Link` may call this, because it drops the
    /// queues of a peer that is gone.
    pub(crate) fn set_liveness(&self, liveness: Liveness) {
        self.liveness.store(liveness as u8, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_answer_after_a_reading_is_counted() {
        let health = PeerHealth::default();
        for count in 0..3 {
            assert_eq!([health.answers(), health.answers()], [count; 2]);
            health.record_answer();
            health.record_answer();
        }
        for (now, count) in [(1, 3), (1, 4), (2, 4), (2, 5)] {
            assert_eq!(health.answers_at(WallMillis(now)), count);
            health.record_answer();
        }
    }

    #[test]
    fn a_peer_is_unresponsive_from_an_unanswered_call_until_any_answer() {
        let health = PeerHealth::default();
        assert!(!health.is_unresponsive());
        assert!(health.set_unresponsive() && !health.set_unresponsive());
        health.record_answer();
        assert!(!health.is_unresponsive());
        health.set_liveness(Liveness::Suspect);
        assert!(!health.is_gone());
        health.set_liveness(Liveness::Gone);
        assert!(health.is_gone());
    }
}
