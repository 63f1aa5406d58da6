//! The overview as JSON, serialized once for all subscribers.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::response::IntoResponse;
use axum::response::sse::{Event, Sse};
use futures_util::stream;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::Sleep;

use crate::limits::ADMIN_CONNECTION_TIMEOUT;
use crate::overview::Overview;

/// The duration of a stream. It ends shortly before the connection would be cut off, and the client
/// reconnects.
// RENAME LOOKS_FOR STREAM_DURATION
const LOOKS_FOR: Duration = ADMIN_CONNECTION_TIMEOUT.saturating_sub(Duration::from_secs(10));
/// The delay before the client reconnects.
const RETRY: Duration = Duration::from_millis(300);

/// An overview and its lazily serialized JSON.
#[derive(Debug, Default)]
// RENAME Seen OverviewSnapshot
pub struct Seen {
    /// The overview.
    pub overview: Overview,
    present: OnceLock<String>,
    past: OnceLock<String>,
}

impl Seen {
    /// Wraps an overview without serializing it.
    pub fn new(overview: Overview) -> Self {
        Self { overview, ..Self::default() }
    }

    fn present(&self) -> &str {
        self.present.get_or_init(|| json(&self.overview.present))
    }

    fn past(&self) -> &str {
        self.past.get_or_init(|| json(&self.overview.past))
    }

    /// Returns a value that changes whenever the overview's `past` does.
    fn past_mark(&self) -> PastMark {
        let past = &self.overview.past;
        (past.from, past.events.len(), past.events.first().map(|event| event.text.clone()))
    }
}

fn json(part: &impl Serialize) -> String {
    serde_json::to_string(part).expect("an overview has names and numbers only")
}

/// The start of the history, the number of events, and the text of the newest event, which may
/// grow.
type PastMark = (u64, usize, Option<String>);

/// The position of one subscriber in the stream.
// RENAME Reader Subscriber
struct Reader {
    // RENAME seen snapshots
    seen: watch::Receiver<Arc<Seen>>,
    past: Option<PastMark>,
    /// Whether `present` of the newest overview has been sent.
    // RENAME is_told is_sent
    is_told: bool,
    until: Pin<Box<Sleep>>,
}

impl Reader {
    /// Returns the next event. Each overview yields `past`, if that has changed, and then
    /// `present`.
    async fn next(&mut self) -> Option<Event> {
        if self.is_told {
            tokio::select! {
                biased;
                changed = self.seen.changed() => changed.ok()?,
                () = &mut self.until => return None,
            }
            self.is_told = false;
        }
        // RENAME seen snapshot
        let seen = Arc::clone(&self.seen.borrow_and_update());
        let mark = seen.past_mark();
        if self.past.as_ref() != Some(&mark) {
            self.past = Some(mark);
            return Some(Event::default().event("past").retry(RETRY).data(seen.past()));
        }
        self.is_told = true;
        Some(Event::default().event("present").data(seen.present()))
    }
}

/// Returns a stream of server-sent events: `past` first and whenever it changes, and `present`
/// every second.
// RENAME seen snapshots
pub(super) fn events(seen: watch::Receiver<Arc<Seen>>) -> impl IntoResponse {
    let until = Box::pin(tokio::time::sleep(LOOKS_FOR));
    let reader = Reader { seen, past: None, is_told: false, until };
    Sse::new(stream::unfold(reader, async |mut reader| {
        let event = reader.next().await?;
        Some((Ok::<_, Infallible>(event), reader))
    }))
}
