//! Congestion control for a peer that acknowledges rarely.
//!
//! An acknowledgement without data costs as much as any other packet, so peers are asked to send
//! one only after [`ACK_THRESHOLD`] packets. A sender with a smaller window would wait for the
//! peer's timer after every window. So CUBIC's window gets a lower bound.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn_proto::congestion::{Controller, ControllerFactory, Cubic};
use quinn_proto::{AckFrequencyConfig, RttEstimator, TransportConfig};

const ACK_THRESHOLD: u16 = 16;
const WINDOW_PACKETS_MIN: u64 = ACK_THRESHOLD as u64 + 4;
/// The time for which QUIC may delay an acknowledgement.
pub(super) const ACK_DELAY: Duration = Duration::from_millis(25);
/// The smallest MTU that QUIC allows.
pub(super) const MTU_MIN: u16 = 1200;
/// More bytes than QUIC leaves unused in a packet while it has data to send.
const PACKET_SLACK: u64 = 100;

/// Returns whether a batch of `size` bytes is one packet with space left, which shows that QUIC had
/// no more to send. Probes are full at the smallest MTU.
pub(super) fn is_short_packet(size: u64, mtu: u16) -> bool {
    let limit = if size <= u64::from(MTU_MIN) { MTU_MIN } else { mtu };
    size + PACKET_SLACK < u64::from(limit)
}

pub(super) fn configure(config: &mut TransportConfig) {
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(ACK_THRESHOLD.into());
    config.ack_frequency_config(Some(acks)).congestion_controller_factory(Arc::new(Factory));
}

struct Factory;

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(BoundedCubic {
            cubic: Cubic::new(Arc::default(), now, mtu),
            mtu,
            is_drained: false,
        })
    }
}

#[derive(Clone)]
struct BoundedCubic {
    cubic: Cubic,
    mtu: u16,
    /// Whether the last packet was short. A lane does not ask QUIC for another one then, so QUIC
    /// cannot tell that the window is unused and must not grow.
    is_drained: bool,
}

impl Controller for BoundedCubic {
    fn window(&self) -> u64 {
        self.cubic.window().max(self.initial_window())
    }

    fn initial_window(&self) -> u64 {
        WINDOW_PACKETS_MIN * u64::from(self.mtu)
    }

    fn on_sent(&mut self, _now: Instant, bytes: u64, _packet: u64) {
        self.is_drained = is_short_packet(bytes, self.mtu);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, idle: bool, rtt: &RttEstimator) {
        self.cubic.on_ack(now, sent, bytes, idle || self.is_drained, rtt);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost: u64) {
        self.cubic.on_congestion_event(now, sent, is_persistent, lost);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.mtu = mtu;
        self.cubic.on_mtu_update(mtu);
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_packets_batches_and_probes_are_not_short() {
        assert!([60, 1000, 1300].iter().all(|size| is_short_packet(*size, 1452)));
        assert!(![1192, 1200, 1444, 1452, 1500].iter().any(|size| is_short_packet(*size, 1452)));
    }
}
