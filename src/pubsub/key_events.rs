//! What happens to keys, as the program hears it that embeds the node.

use bytes::Bytes;
use tokio::sync::broadcast::{self, error::RecvError};

use crate::limits::FEED_MAX;
use crate::types::{Db, Event};

/// Gives events to everyone in this process who wants them.
#[derive(Debug)]
pub(super) struct Feed(broadcast::Sender<KeyEvent>);

/// Something that [`KeyEvents`] tells.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyEvent {
    /// Something happened to a key, at any node of the cluster.
    Happened {
        /// What.
        event: Event,
        /// The database of the key.
        db: Db,
        /// The key.
        key: Bytes,
    },
    /// Anything may have happened: events were missed. So it is at the beginning, when a node died,
    /// and where the program takes events too slowly.
    Missed,
}

/// Events of all keys of the cluster. They come once at most, and those of one key in their order.
#[derive(Debug)]
pub struct KeyEvents(broadcast::Receiver<KeyEvent>);

impl KeyEvents {
    /// Waits for the next event. `None` once the node has stopped.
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
    pub(super) fn read(&self) -> KeyEvents {
        KeyEvents(self.0.subscribe())
    }

    /// Whether anybody reads.
    pub(super) fn is_read(&self) -> bool {
        self.0.receiver_count() > 0
    }

    pub(super) fn tell(&self, event: Event, db: Db, name: &[u8]) {
        if self.is_read() {
            let key = Bytes::copy_from_slice(name);
            let _the_last_may_have_gone = self.0.send(KeyEvent::Happened { event, db, key });
        }
    }

    pub(super) fn miss(&self) {
        let _nobody_may_read = self.0.send(KeyEvent::Missed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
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
