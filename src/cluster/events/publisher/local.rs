//! Delivers a message to the subscribers at this node.
//!
//! A few dozen large messages that arrive together would overflow the mailbox of the fastest
//! subscriber. So a large message waits for a crowded mailbox to drain, and its publisher with it.
//! A subscriber that is too slow for that is not waited for again until it has caught up. All
//! such subscribers share one `wait_budget`.
//!
//! A message is large above 4 KiB. A subscriber is fast enough if it reads at least 16 MiB a
//! second.

use std::pin::pin;
use std::sync::Arc;

use chickadee_base::types::channel::ChannelKind;
use chickadee_pubsub::Mailbox;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{BoxFuture, lock};
use futures_util::future::join_all;

use super::Publisher;
use crate::limits::{MESSAGE_TIMEOUT, SMALL_MESSAGE_MAX, SUBSCRIBER_WAIT};

/// The number of a message's receivers at this node.
pub(super) enum LocalDelivery {
    Done(u64),
    Waiting(BoxFuture<'static, u64>),
}

impl LocalDelivery {
    pub(super) async fn receivers(self) -> u64 {
        match self {
            Self::Done(receivers) => receivers,
            Self::Waiting(delivery) => delivery.await,
        }
    }
}

impl Publisher {
    /// Starts to deliver a message. A small one never waits, because the next may be in flight.
    pub(super) fn deliver_locally(
        self: &Arc<Self>,
        kind: ChannelKind,
        channel: &[u8],
        message: &[u8],
    ) -> LocalDelivery {
        let bytes = message.len();
        if bytes <= SMALL_MESSAGE_MAX || self.crowded(kind, channel, bytes).is_empty() {
            return LocalDelivery::Done(self.deliver_now(kind, channel, message));
        }
        let publisher = Arc::clone(self);
        let channel = channel.to_vec();
        let message = message.to_vec();
        LocalDelivery::Waiting(Box::pin(async move {
            within(MESSAGE_TIMEOUT, publisher.await_capacity(kind, &channel, bytes)).await;
            publisher.deliver_now(kind, &channel, &message)
        }))
    }

    async fn await_capacity(&self, kind: ChannelKind, channel: &[u8], bytes: usize) {
        loop {
            let crowded = self.crowded(kind, channel, bytes);
            if crowded.is_empty() {
                return;
            }
            join_all(crowded.iter().map(|mailbox| self.await_subscriber(mailbox, bytes))).await;
        }
    }

    fn crowded(&self, kind: ChannelKind, channel: &[u8], bytes: usize) -> Vec<Arc<Mailbox>> {
        self.observers.channels.measure_lags(kind, channel, self.context.clock.now());
        self.observers.channels.crowded(kind, channel, bytes)
    }

    /// Waits until a mailbox has drained, or its client lags by more than the budget allows.
    async fn await_subscriber(&self, mailbox: &Mailbox, bytes: usize) {
        let clock = &self.context.clock;
        let began = clock.now();
        let mut drained = pin!(mailbox.drained(bytes));
        loop {
            let now = clock.now();
            let lag_max = lock(&self.wait_budget).lag_max(now);
            let left = (began + SUBSCRIBER_WAIT).saturating_since(now);
            let left = left.min(lag_max.saturating_sub(mailbox.measure_lag(now)));
            if left.is_zero() {
                mailbox.mark_slow();
                break;
            }
            if within(left, &mut drained).await.is_some() {
                break;
            }
        }
        if mailbox.is_given_up() {
            lock(&self.wait_budget).charge(began..clock.now());
        }
    }

    fn deliver_now(&self, kind: ChannelKind, channel: &[u8], message: &[u8]) -> u64 {
        let receivers = self.observers.channels.deliver(kind, channel, message) as u64;
        self.context.metrics.cluster.messages_delivered.increment(receivers);
        receivers
    }
}
