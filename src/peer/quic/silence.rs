//! Detects a connection whose peer acknowledges nothing.
//!
//! Lanes send no keep-alives, because their traffic would grow with the cluster. So they cannot
//! use QUIC's idle timeout. Without this detector, QUIC would retransmit ever more slowly, and the
//! lane would stay unusable long after the network has recovered.

use std::time::Duration;

use chickadee_base::types::Instant;

/// The time without a packet from the peer after which a connection with unacknowledged data is
/// closed.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// The same for any other connection. A dialler that is still there closes its unused lane earlier.
const IDLE_MAX: Duration = Duration::from_mins(11);

/// The counters of one connection at the last observation.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SilenceDetector {
    sent: u64,
    received: u64,
    /// The time of the last observation that found a new datagram.
    heard: Option<Instant>,
    /// The time of the first observation that found new frames sent, but no new datagram received.
    /// A received datagram resets it.
    waiting_since: Option<Instant>,
}

impl SilenceDetector {
    /// Returns whether sent data is unacknowledged.
    pub(super) const fn is_waiting(&self) -> bool {
        self.waiting_since.is_some()
    }

    /// Records the numbers of `sent` frames that need an acknowledgement, and of `received`
    /// datagrams. Returns whether the peer has been silent for too long.
    ///
    /// If both numbers have grown since the last call, no wait begins, although the last frame may
    /// be unacknowledged. In that case the wait begins when QUIC retransmits the frame.
    pub(super) fn is_silent(&mut self, now: Instant, sent: u64, received: u64) -> bool {
        if received != self.received {
            self.waiting_since = None;
            self.heard = Some(now);
        } else if sent != self.sent {
            self.waiting_since.get_or_insert(now);
        }
        (self.sent, self.received) = (sent, received);
        self.waiting_since.is_some_and(|since| now.saturating_since(since) >= SILENCE_MAX)
            || self.heard.is_some_and(|at| now.saturating_since(at) >= IDLE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_silent_soon_with_unacknowledged_frames_and_late_without() {
        let mut detector = SilenceDetector::default();
        for (second, sent, received, expected) in [
            (0, 1, 1, false),
            (100, 1, 1, false),
            (101, 2, 1, false),
            (104, 3, 2, false),
            (105, 4, 2, false),
            (108, 5, 2, false),
            (109, 5, 2, true),
            (110, 5, 3, false),
            (769, 5, 3, false),
            (770, 5, 3, true),
        ] {
            let now = Instant::from_origin(Duration::from_secs(second));
            assert_eq!(detector.is_silent(now, sent, received), expected, "at {second}");
        }
    }
}
