//! The overview as it is sent to who looks: its text is made once for all of them.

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

/// After so long a reader is asked to come again: its connection would be cut off soon.
const LOOKS_FOR: Duration = ADMIN_CONNECTION_TIMEOUT.saturating_sub(Duration::from_secs(10));
/// How soon it comes again.
const RETRY: Duration = Duration::from_millis(300);

/// An overview and its text.
#[derive(Debug, Default)]
pub struct Seen {
    /// The overview.
    pub overview: Overview,
    present: OnceLock<String>,
    past: OnceLock<String>,
}

impl Seen {
    /// Nobody has looked at it yet.
    pub fn new(overview: Overview) -> Self {
        Self { overview, ..Self::default() }
    }

    fn present(&self) -> &str {
        self.present.get_or_init(|| json(&self.overview.present))
    }

    fn past(&self) -> &str {
        self.past.get_or_init(|| json(&self.overview.past))
    }

    /// Changes whenever the past does.
    fn past_mark(&self) -> PastMark {
        let past = &self.overview.past;
        (past.from, past.events.len(), past.events.first().map(|event| event.text.clone()))
    }
}

fn json(part: &impl Serialize) -> String {
    serde_json::to_string(part).expect("an overview has names and numbers only")
}

/// From when on the past goes, how many events there are, and the text of the last one: it may
/// grow.
type PastMark = (u64, usize, Option<String>);

/// What a reader has got so far.
struct Reader {
    seen: watch::Receiver<Arc<Seen>>,
    past: Option<PastMark>,
    /// Whether the present of the newest overview was sent.
    is_told: bool,
    until: Pin<Box<Sleep>>,
}

impl Reader {
    /// The next event: the past where it changed, else the present, once for each overview.
    async fn next(&mut self) -> Option<Event> {
        if self.is_told {
            tokio::select! {
                biased;
                changed = self.seen.changed() => changed.ok()?,
                () = &mut self.until => return None,
            }
            self.is_told = false;
        }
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

/// Server-sent events: `past` first and whenever it changes, `present` each second.
pub(super) fn events(seen: watch::Receiver<Arc<Seen>>) -> impl IntoResponse {
    let until = Box::pin(tokio::time::sleep(LOOKS_FOR));
    let reader = Reader { seen, past: None, is_told: false, until };
    Sse::new(stream::unfold(reader, async |mut reader| {
        let event = reader.next().await?;
        Some((Ok::<_, Infallible>(event), reader))
    }))
}
