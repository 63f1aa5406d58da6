//! Metrics and rate-limited logging for packets that cannot be opened.

use std::net::SocketAddr;

use crate::audit::{self, Seldom};
use crate::membership::swim::seal::Rejected;
use crate::metrics::GossipMetrics;
use crate::types::Instant;

/// The log state for packets that no key of the ring opens.
#[derive(Debug, Default)]
// RENAME Refused RejectedPackets
pub(super) struct Refused {
    // RENAME line throttle
    line: Seldom,
}

impl Refused {
    /// Logs the number of suppressed rejections, if no later line has reported it.
    // RENAME tell log_suppressed
    pub(super) fn tell(&mut self, now: Instant) {
        if let Some(count) = self.line.left_out(now) {
            tracing::warn!(target: audit::TARGET, count, "more gossip packets were refused");
        }
    }

    /// Records a rejected packet. It is never answered, because its sender is not authenticated.
    pub(super) fn note(
        &mut self,
        now: Instant,
        from: SocketAddr,
        why: Rejected,
        metrics: &GossipMetrics,
    ) {
        match why {
            Rejected::Version => metrics.rejected_version.increment(1),
            Rejected::Replay => metrics.rejected_replay.increment(1),
            Rejected::Sealed => {
                metrics.rejected_sealed.increment(1);
                if let Some(others) = self.line.may(now) {
                    tracing::warn!(
                        target: audit::TARGET,
                        %from,
                        others,
                        reason = "sealed with another cluster secret or cluster name, or not a gossip packet",
                        "gossip packet was refused"
                    );
                }
            }
        }
    }
}
