//! Key events for a program that embeds the node.

use std::fmt;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use chickadee_base::types::{Db, Event};
use chickadee_system::runtime::tasks::lock;
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::broadcast::{self};

use crate::limits::KEY_EVENT_QUEUE_MAX;

/// Broadcasts key events to all subscribers in this process, until it is closed.
#[derive(Debug)]
pub(super) struct KeyEventSender(ArcSwapOption<broadcast::Sender<KeyEvent>>);

/// An item of [`KeyEvents`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyEvent {
    /// An event of a key, at any node of the cluster.
    Happened {
        /// The kind of event.
        event: Event,
        /// The database of the key.
        db: Db,
        /// The key.
        key: Bytes,
    },
    /// Events were missed, so any key may have changed. This is reported when this node starts to
    /// read the cluster's events, when a node dies, while this node is cut off, and when the
    /// program reads events too slowly.
    Missed,
}

/// The events of all keys in the cluster. Each is delivered at most once, and the events of one key
/// arrive in order. It is also a [`Stream`].
pub struct KeyEvents(
    /// The mutex only makes the type `Sync`.
    Mutex<BoxStream<'static, KeyEvent>>,
);

impl KeyEvents {
    /// Waits for the next event. Returns `None` once the node has stopped.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: a dropped call has taken no event.
    pub async fn next(&mut self) -> Option<KeyEvent> {
        StreamExt::next(self).await
    }
}

impl Stream for KeyEvents {
    type Item = KeyEvent;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<KeyEvent>> {
        lock(&self.0).poll_next_unpin(context)
    }
}

impl fmt::Debug for KeyEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyEvents").finish_non_exhaustive()
    }
}

impl Default for KeyEventSender {
    fn default() -> Self {
        Self(ArcSwapOption::from_pointee(broadcast::Sender::new(KEY_EVENT_QUEUE_MAX)))
    }
}

impl KeyEventSender {
    pub(super) fn subscribe(&self) -> KeyEvents {
        let receiver = self.0.load().as_deref().map(broadcast::Sender::subscribe);
        let events = stream::unfold(receiver, |mut receiver| async move {
            let event = match receiver.as_mut()?.recv().await {
                Ok(event) => event,
                Err(RecvError::Lagged(_)) => KeyEvent::Missed,
                Err(RecvError::Closed) => return None,
            };
            Some((event, receiver))
        });
        KeyEvents(Mutex::new(events.fuse().boxed()))
    }

    /// Ends the streams of all subscribers, also of later ones.
    pub(super) fn close(&self) {
        self.0.store(None);
    }

    /// Returns whether there is any subscriber.
    pub(super) fn has_subscribers(&self) -> bool {
        self.0.load().as_ref().is_some_and(|sender| sender.receiver_count() > 0)
    }

    pub(super) fn send(&self, event: Event, db: Db, name: &[u8]) {
        if self.has_subscribers() {
            let key = Bytes::copy_from_slice(name);
            self.broadcast(KeyEvent::Happened { event, db, key });
        }
    }

    pub(super) fn send_missed(&self) {
        self.broadcast(KeyEvent::Missed);
    }

    fn broadcast(&self, event: KeyEvent) {
        if let Some(sender) = &*self.0.load() {
            let _nobody_may_read = sender.send(event);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_slow_subscriber_learns_that_events_were_missed() {
        let feed = KeyEventSender::default();
        assert!(!feed.has_subscribers());
        let mut events = feed.subscribe();
        feed.send(Event::Set, Db::default(), b"first");
        let key = Bytes::from("first");
        let first = KeyEvent::Happened { event: Event::Set, db: Db::default(), key };
        assert_eq!(events.next().await, Some(first));
        (0..=KEY_EVENT_QUEUE_MAX).for_each(|_| feed.send(Event::Del, Db::default(), b"k"));
        assert_eq!(events.next().await, Some(KeyEvent::Missed));
        assert!(matches!(events.next().await, Some(KeyEvent::Happened { event: Event::Del, .. })));
        drop(feed);
        while let Some(event) = events.next().await {
            assert!(matches!(event, KeyEvent::Happened { .. }));
        }
    }
}
