//! Local health, as in Lifeguard, an extension of SWIM: a node that is slow or receives nothing
//! probes more slowly.
//!
//! The score rises with late timers, with other members' suspicions of this node, and with probes
//! that fail while no packet arrives at all. It falls with successful probes. The probe period and
//! timeout are multiplied by `1 + score`, so that an unhealthy node suspects others later.
//!
//! A probe that fails while other packets arrive is no evidence against this node. Counting it
//! would slow the detection of many simultaneous deaths, when speed matters most.

use std::time::Duration;

/// The worst score.
const WORST: u32 = 7;

/// This node counts as slow if a timer is handled more than this long after it was due.
pub(super) const LATE: Duration = Duration::from_millis(100);

/// The score: 0 is healthy, 7 is worst.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Health(u32);

impl Health {
    /// Records a failure that may be this node's own fault.
    pub(super) fn worse(&mut self) {
        self.0 = self.0.saturating_add(1).min(WORST);
    }

    /// Records an answered probe.
    pub(super) fn better(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    /// Returns the score.
    pub(super) const fn score(self) -> u32 {
        self.0
    }

    /// Returns `span` multiplied by `1 + score`.
    pub(super) const fn stretch(self, span: Duration) -> Duration {
        span.saturating_mul(self.0.saturating_add(1))
    }
}
