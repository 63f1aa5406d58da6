//! Key events for a program that embeds the node.

use bytes::Bytes;
use tokio::sync::broadcast::{self, error::RecvError};

use crate::limits::FEED_MAX;
use crate::types::{Db, Event};

/// Broadcasts key events to all subscribers in this process.
#[derive(Debug)]
// RENAME Feed KeyEventSender
pub(super) struct Feed(broadcast::Sender<KeyEvent>);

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
    /// Events were missed, so any key may have changed. This is reported at the start, when a node
    /// dies, and when the program reads events too slowly.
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

impl Default for Feed {
    fn default() -> Self {
        Self(broadcast::Sender::new(FEED_MAX))
    }
}

impl Feed {
    // RENAME read subscribe
    pub(super) fn read(&self) -> KeyEvents {
        KeyEvents(self.0.subscribe())
    }

    /// Returns whether there is any subscriber.
    // RENAME is_read has_subscribers
    pub(super) fn is_read(&self) -> bool {
        self.0.receiver_count() > 0
    }

    // RENAME tell send
    pub(super) fn tell(&self, event: Event, db: Db, name: &[u8]) {
        if self.is_read() {
            let key = Bytes::copy_from_slice(name);
            let _the_last_may_have_gone = self.0.send(KeyEvent::Happened { event, db, key });
        }
    }

    // RENAME miss send_missed
    pub(super) fn miss(&self) {
        let _nobody_may_read = self.0.send(KeyEvent::Missed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    // RENAME who_is_too_slow_hears_that_events_were_missed a_slow_subscriber_learns_that_events_were_missed
    async fn who_is_too_slow_hears_that_events_were_missed() {
        let feed = Feed::default();
        assert!(!feed.is_read());
        let mut events = feed.read();
        feed.tell(Event::Set, Db::default(), b"first");
        let key = Bytes::from("first");
        let first = KeyEvent::Happened { event: Event::Set, db: Db::default(), key };
        assert_eq!(events.next().await, Some(first));
        (0..=FEED_MAX).for_each(|_| feed.tell(Event::Del, Db::default(), b"k"));
        assert_eq!(events.next().await, Some(KeyEvent::Missed));
        assert!(matches!(events.next().await, Some(KeyEvent::Happened { event: Event::Del, .. })));
        drop(feed);
        while let Some(event) = events.next().await {
            assert!(matches!(event, KeyEvent::Happened { .. }));
        }
    }
}
