//! What this node thinks of a peer: whether it sends the peer writes, and waits for it.
//!
//! It goes by two things. Membership says how the peer stands. This node's own calls say whether
//! the peer answers:
//!
//! ```text
//!             a call is not answered                  nor is a ping
//!  ANSWERING ───────────────────────► UNRESPONSIVE ─────────────────► UNREACHABLE
//!      ▲                                   │                               │
//!      └────────────── any answer ─────────┴───────────────────────────────┘
//! ```

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};

/// How a member stands, as far as routing and replication care.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Alive, or this node itself.
    Alive,
    /// Suspect: sent to, not waited for, not read from first.
    Suspect,
    /// Dead or left.
    Gone,
}

/// How a peer answers, from the best to the worst.
enum Reach {
    Answering,
    Unresponsive,
    Unreachable,
}

/// What this node thinks of one peer. At first the peer is alive and answering.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Regard {
    standing: AtomicU8,
    reach: AtomicU8,
    answers: AtomicU64,
}

impl Regard {
    /// Whether the peer is gone: it is sent nothing.
    pub(in crate::cluster) fn is_gone(&self) -> bool {
        self.standing.load(Relaxed) == Standing::Gone as u8
    }

    /// Whether the peer's acknowledgements are worth waiting for.
    pub(in crate::cluster) fn is_waited_for(&self) -> bool {
        self.standing.load(Relaxed) == Standing::Alive as u8
            && self.reach.load(Relaxed) != Reach::Unreachable as u8
    }

    /// Whether the peer did not answer a call, and nothing since.
    pub(in crate::cluster) fn is_unresponsive(&self) -> bool {
        self.reach.load(Relaxed) != Reach::Answering as u8
    }

    /// How often the peer answered. So a call can tell whether any answer came while it waited.
    pub(in crate::cluster) fn answers(&self) -> u64 {
        self.answers.load(Relaxed)
    }

    /// The peer answered.
    pub(in crate::cluster) fn answered(&self) {
        self.answers.fetch_add(1, Relaxed);
        self.reach.store(Reach::Answering as u8, Relaxed);
    }

    /// The peer did not answer a call. Tells whether that is news.
    pub(in crate::cluster) fn set_unresponsive(&self) -> bool {
        self.reach.fetch_max(Reach::Unresponsive as u8, Relaxed) == Reach::Answering as u8
    }

    /// The peer did not answer pings either. Only its link says so: writes stop waiting then.
    pub(in crate::cluster) fn set_unreachable(&self) {
        self.reach.store(Reach::Unreachable as u8, Relaxed);
    }

    /// Notes how the peer stands. Only its link says so, for the same reason.
    pub(in crate::cluster) fn set_standing(&self, standing: Standing) {
        self.standing.store(standing as u8, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_waited_for_while_it_is_alive_and_can_be_reached() {
        let regard = Regard::default();
        assert!(regard.is_waited_for() && !regard.is_unresponsive());
        assert!(regard.set_unresponsive() && !regard.set_unresponsive());
        assert!(regard.is_waited_for(), "one call may have been lost");
        regard.set_unreachable();
        assert!(!regard.set_unresponsive() && !regard.is_waited_for());
        regard.answered();
        assert!(regard.is_waited_for() && !regard.is_unresponsive());
        regard.set_standing(Standing::Suspect);
        assert!(!regard.is_waited_for() && !regard.is_gone());
        regard.set_standing(Standing::Gone);
        assert!(!regard.is_waited_for() && regard.is_gone());
    }

    /// Only unresponsive peers are pinged: nothing else might ever ask this one again.
    #[test]
    fn a_peer_that_answered_just_before_it_was_given_up_is_pinged_again() {
        let regard = Regard::default();
        regard.set_unresponsive();
        regard.answered();
        regard.set_unreachable();
        assert!(regard.is_unresponsive());
    }
}
