//! Delivers a message to the subscribers at this node.
//!
//! A few dozen large messages that arrive together would overflow the mailbox of the fastest
//! subscriber. So a large message waits for a crowded mailbox to drain, and its publisher with it.
//! A subscriber that is too slow for that is not waited for again until it has caught up.

use std::sync::Arc;

use chickadee_base::runtime::clock::within;
use chickadee_base::runtime::tasks::BoxFuture;
use chickadee_base::types::channel::ChannelKind;
use chickadee_peer::pubsub::Mailbox;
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
        if bytes <= SMALL_MESSAGE_MAX
            || self.observers.channels.crowded(kind, channel, bytes).is_empty()
        {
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
            let crowded = self.observers.channels.crowded(kind, channel, bytes);
            if crowded.is_empty() {
                return;
            }
            join_all(crowded.into_iter().map(|mailbox| await_subscriber(mailbox, bytes))).await;
        }
    }

    fn deliver_now(&self, kind: ChannelKind, channel: &[u8], message: &[u8]) -> u64 {
        let receivers = self.observers.channels.deliver(kind, channel, message) as u64;
        self.context.metrics.cluster.messages_delivered.increment(receivers);
        receivers
    }
}

async fn await_subscriber(mailbox: Arc<Mailbox>, bytes: usize) {
    if within(SUBSCRIBER_WAIT, mailbox.drained(bytes)).await.is_none() {
        mailbox.mark_slow();
    }
}
