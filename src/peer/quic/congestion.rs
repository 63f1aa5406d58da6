//! Congestion control for a peer that acknowledges rarely.
//!
//! An acknowledgement without data costs as much as any other packet, so peers are asked to send
//! one only after [`ACK_THRESHOLD`] packets. A sender with a smaller window would wait for the
//! peer's timer after every window. So CUBIC's window gets a lower bound.

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use quinn_proto::congestion::{Controller, ControllerFactory, Cubic};
use quinn_proto::{AckFrequencyConfig, RttEstimator, TransportConfig};

const ACK_THRESHOLD: u16 = 16;
const WINDOW_PACKETS_MIN: u64 = ACK_THRESHOLD as u64 + 4;

pub(super) fn configure(config: &mut TransportConfig) {
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(ACK_THRESHOLD.into());
    config.ack_frequency_config(Some(acks)).congestion_controller_factory(Arc::new(Factory));
}

struct Factory;

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(BoundedCubic { cubic: Cubic::new(Arc::default(), now, mtu), mtu })
    }
}

#[derive(Clone)]
struct BoundedCubic {
    cubic: Cubic,
    mtu: u16,
}

impl Controller for BoundedCubic {
    fn window(&self) -> u64 {
        self.cubic.window().max(self.initial_window())
    }

    fn initial_window(&self) -> u64 {
        WINDOW_PACKETS_MIN * u64::from(self.mtu)
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, idle: bool, rtt: &RttEstimator) {
        self.cubic.on_ack(now, sent, bytes, idle, rtt);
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
