//! Key events for a program that embeds the node.

use bytes::Bytes;
use chickadee_base::types::{Db, Event};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::broadcast::{self};

use crate::limits::KEY_EVENT_QUEUE_MAX;

/// Broadcasts key events to all subscribers in this process.
#[derive(Debug)]
pub(super) struct KeyEventSender(broadcast::Sender<KeyEvent>);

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
    /// read the cluster's events, when a node dies, and when the program reads events too slowly.
    Missed,
}

/// The events of all keys in the cluster. Each is delivered at most once, and the events of one key
/// arrive in order.
#[derive(Debug)]
pub struct KeyEvents(broadcast::Receiver<KeyEvent>);

impl KeyEvents {
    /// Waits for the next event. Returns `None` once the node has stopped.
    pub async fn next(&mut self) -> Option<KeyEvent> {
        match self.0.recv().await {
            Ok(event) => Some(event),
            Err(RecvError::Lagged(_)) => Some(KeyEvent::Missed),
            Err(RecvError::Closed) => None,
        }
    }
}

impl Default for KeyEventSender {
    fn default() -> Self {
        Self(broadcast::Sender::new(KEY_EVENT_QUEUE_MAX))
    }
}

impl KeyEventSender {
    pub(super) fn subscribe(&self) -> KeyEvents {
        KeyEvents(self.0.subscribe())
    }

    /// Returns whether there is any subscriber.
    pub(super) fn has_subscribers(&self) -> bool {
        self.0.receiver_count() > 0
    }

    pub(super) fn send(&self, event: Event, db: Db, name: &[u8]) {
        if self.has_subscribers() {
            let key = Bytes::copy_from_slice(name);
            let _the_last_may_have_gone = self.0.send(KeyEvent::Happened { event, db, key });
        }
    }

    pub(super) fn send_missed(&self) {
        let _nobody_may_read = self.0.send(KeyEvent::Missed);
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
