//! The log of events on keys whose primary is this node, for interested clients on any node.
//!
//! While the log has readers, each event is appended under the lock of its key's store shard. Every
//! node with interested clients is a *reader* (see the module `key_events`): it reads the logs of
//! all nodes, and resumes each log where it last stopped. The log is bounded: a reader that is new
//! or too slow is told that events are missing.
//!
//! Expiry produces events faster than any reader takes them, so the background removal of expired
//! keys waits while a reader is far behind ([`EventLog::has_capacity`]). An expiry is reported at
//! most once: only by the node that was the primary when the key expired.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

use crate::limits::{EVENTS_MAX, EVENTS_READ_MAX};
use crate::metrics::Metrics;
use crate::peer::wire::bundle::put;
use crate::peer::wire::message::EventCursor;
use crate::runtime::tasks::lock;
use crate::types::{Event, Generation, Instant, NodeId, Slot, WallMillis, WriterTag};

/// How long events are kept after the last request from any reader.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long after its last request a reader can still delay expiry. A healthy reader polls at least
/// twice a second.
const READER_TIMEOUT: Duration = Duration::from_secs(2);

/// The bytes that one reader may have left unread before the background removal of expired keys
/// waits. The rest of the log's capacity is for the events of writes.
const BACKLOG_MAX: u64 = EVENTS_MAX as u64 / 2;

/// The overhead of an event beyond its key, in bytes.
const EVENT_OVERHEAD: usize = 32;

/// The first byte of an encoded event that was caused by the write of a client that uses
/// client-side caching. The `WriterTag` that identifies the client follows, and then the event.
const TAGGED: u8 = u8::MAX;

/// Splits an encoded event into its writer, if it has one, and the rest.
pub(in crate::cluster) fn split_writer(event: &[u8]) -> (Option<WriterTag>, &[u8]) {
    match event.strip_prefix(&[TAGGED]).and_then(<[u8]>::split_first_chunk) {
        Some((tag, rest)) => (Some(WriterTag(u64::from_le_bytes(*tag))), rest),
        None => (None, event),
    }
}

/// The log of events.
#[derive(Debug)]
pub(in crate::cluster) struct EventLog {
    is_wanted: AtomicBool,
    log: Mutex<LogState>,
    filled: Notify,
    /// For each slot, the wall time at which this node last became its primary.
    taken_at: Box<[AtomicU64]>,
    /// The number of expiries since [`EventLog::take_withheld`] that were not logged, because the
    /// node that was the primary when the key expired may have reported them.
    withheld: AtomicU64,
}

#[derive(Debug)]
struct LogState {
    /// The identity of the log. A position in another log is meaningless here.
    number: u64,
    /// The number of events dropped from the front.
    dropped: u64,
    events: VecDeque<LogEntry>,
    bytes: usize,
    /// The total size of all events ever appended, in bytes.
    added: u64,
    /// The time of the last read.
    last_read: Instant,
    readers: BTreeMap<NodeId, ReaderState>,
}

/// An event in the log.
#[derive(Debug)]
struct LogEntry {
    /// The event. `None` means that any key may have changed.
    event: Option<Event>,
    writer: Option<WriterTag>,
    /// The stored key.
    key: Box<[u8]>,
    /// [`LogState::added`] before this event.
    offset: u64,
}

/// The progress of a node that reads the log.
#[derive(Debug)]
struct ReaderState {
    /// The offset of the first event that it has not been sent.
    offset: u64,
    last_read: Instant,
}

impl LogState {
    /// Returns the position after the last event.
    fn end(&self) -> EventCursor {
        EventCursor { log: self.number, position: self.dropped + self.events.len() as u64 }
    }
}

/// The result of reading the log.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::cluster) struct EventBatch {
    /// The position to resume at.
    pub(in crate::cluster) next: EventCursor,
    /// Whether the batch continues from the requested position without a gap.
    pub(in crate::cluster) is_whole: bool,
    /// The events, encoded as in `peer::wire::bundle`.
    pub(in crate::cluster) events: Vec<u8>,
}

impl EventLog {
    /// Creates an empty log without readers.
    pub(in crate::cluster) fn new(generation: Generation, now: Instant) -> Self {
        let log = LogState {
            number: generation.0,
            dropped: 0,
            events: VecDeque::new(),
            bytes: 0,
            added: 0,
            last_read: now,
            readers: BTreeMap::new(),
        };
        Self {
            is_wanted: AtomicBool::new(false),
            log: Mutex::new(log),
            filled: Notify::new(),
            taken_at: Slot::all().map(|_| AtomicU64::new(0)).collect(),
            withheld: AtomicU64::new(0),
        }
    }

    /// Returns whether the log has readers.
    pub(in crate::cluster) fn are_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::SeqCst)
    }

    /// Records an event on a stored key. Call this under the lock of the key's store shard.
    pub(in crate::cluster) fn note(&self, event: Event, key: &[u8]) {
        self.note_by(None, event, key);
    }

    /// Like [`Self::note`], for a write that a caching client may have tagged.
    pub(in crate::cluster) fn note_by(&self, writer: Option<WriterTag>, event: Event, key: &[u8]) {
        if self.are_wanted() {
            self.add(Some(event), writer, key);
        }
    }

    /// Records that a stored key expired at time `at`, unless this node became the slot's primary
    /// only at or after that time. The primary at that time may have reported the expiry. Call this
    /// under the lock of the key's shard.
    pub(in crate::cluster) fn note_expired(&self, slot: Slot, key: &[u8], at: WallMillis) {
        if !self.are_wanted() {
            return;
        }
        if at.0 > self.taken_at[slot.index()].load(Ordering::Relaxed) {
            self.add(Some(Event::Expired), None, key);
        } else {
            self.withheld.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns how many expiries [`Self::note_expired`] left out since the last call.
    pub(super) fn take_withheld(&self) -> u64 {
        self.withheld.swap(0, Ordering::Relaxed)
    }

    /// Records that this node became the primary of a slot, and tells the readers that any key may
    /// have changed. Call this under the lock of the slot's store shard.
    pub(in crate::cluster) fn note_taken(&self, slot: Slot, now: WallMillis) {
        self.taken_at[slot.index()].store(now.0, Ordering::Relaxed);
        self.note_all();
    }

    /// Returns whether events that can be postponed, such as expiries, may be added now: no active
    /// reader is far behind.
    pub(in crate::cluster) fn has_capacity(&self, now: Instant) -> bool {
        let log = lock(&self.log);
        let is_active =
            |reader: &&ReaderState| now.saturating_since(reader.last_read) < READER_TIMEOUT;
        log.readers.values().filter(is_active).all(|it| log.added - it.offset < BACKLOG_MAX)
    }

    /// Records that any key may have changed.
    pub(in crate::cluster) fn note_all(&self) {
        if self.are_wanted() {
            self.add(None, None, &[]);
        }
    }

    fn add(&self, event: Option<Event>, writer: Option<WriterTag>, key: &[u8]) {
        let mut log = lock(&self.log);
        log.bytes += key.len() + EVENT_OVERHEAD;
        let offset = log.added;
        log.added += (key.len() + EVENT_OVERHEAD) as u64;
        log.events.push_back(LogEntry { event, writer, key: key.into(), offset });
        while log.bytes > EVENTS_MAX
            && let Some(LogEntry { key, .. }) = log.events.pop_front()
        {
            log.bytes -= key.len() + EVENT_OVERHEAD;
            log.dropped += 1;
        }
        drop(log);
        self.filled.notify_waiters();
    }

    /// Returns the events from position `from` on, and records the reader's progress. If `from`
    /// belongs to another log, or events after it were dropped, returns an empty batch that reports
    /// the gap and resumes at the log's end.
    pub(in crate::cluster) fn read(
        &self,
        reader: NodeId,
        from: EventCursor,
        now: Instant,
    ) -> EventBatch {
        // Enable logging before the log is read, so that every event after this answer is logged.
        self.is_wanted.store(true, Ordering::SeqCst);
        let mut log = lock(&self.log);
        log.last_read = now;
        let end = log.end();
        let is_whole = from.log == end.log && (log.dropped..=end.position).contains(&from.position);
        let next = if is_whole { from } else { end };
        let mut batch = EventBatch { next, is_whole, events: Vec::new() };
        let skipped = usize::try_from(next.position - log.dropped).unwrap_or(usize::MAX);
        let mut unread = log.added;
        for LogEntry { event, writer, key, offset } in log.events.iter().skip(skipped) {
            if batch.events.len() >= EVENTS_READ_MAX {
                unread = *offset;
                break;
            }
            put(&mut batch.events, |out| {
                if let Some(WriterTag(tag)) = writer {
                    out.push(TAGGED);
                    out.extend_from_slice(&tag.to_le_bytes());
                }
                out.push(event.map_or(0, Event::number));
                out.extend_from_slice(key);
            });
            batch.next.position += 1;
        }
        log.readers.insert(reader, ReaderState { offset: unread, last_read: now });
        batch
    }

    /// Waits until the log's end differs from `from`.
    pub(in crate::cluster) async fn wait_for_events(&self, from: EventCursor) {
        loop {
            // Created before the check, so that it receives every later `notify_waiters`.
            let notified = self.filled.notified();
            if lock(&self.log).end() != from {
                return;
            }
            notified.await;
        }
    }

    /// Discards the log and stops logging if it has not been read for [`IDLE_TIMEOUT`].
    pub(in crate::cluster) fn stop_if_idle(&self, now: Instant) {
        if !self.are_wanted() {
            return;
        }
        let mut log = lock(&self.log);
        log.readers.retain(|_, reader| now.saturating_since(reader.last_read) < IDLE_TIMEOUT);
        if now.saturating_since(log.last_read) >= IDLE_TIMEOUT {
            self.is_wanted.store(false, Ordering::SeqCst);
            log.number += 1;
            log.events = VecDeque::new();
            (log.bytes, log.dropped) = (0, 0);
        }
    }
}

impl EventLog {
    /// Counts and logs the withheld expiry events. This node withholds such an event if another
    /// node was the primary when the key expired, because that node may have published it.
    pub(in crate::cluster) fn count_withheld_events(&self, metrics: &Metrics) {
        let events = self.take_withheld();
        if events > 0 {
            metrics.cluster.events_withheld.increment(events);
            tracing::warn!(events, "keyspace events of expiries before a handover were withheld");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::wire::bundle::parts;

    const READER: NodeId = NodeId(1);

    fn log() -> (EventLog, Instant) {
        let now = Instant::default();
        (EventLog::new(Generation(7), now), now)
    }

    #[test]
    fn a_reader_resumes_where_it_stopped() {
        let (events, now) = log();
        events.note(Event::Set, b"\0early");
        let first = events.read(READER, EventCursor::default(), now);
        assert!(!first.is_whole && first.events.is_empty(), "a new reader has missed events");
        events.note(Event::Set, b"\0a");
        events.note(Event::Del, b"\0b");
        let batch = events.read(READER, first.next, now);
        let delivered: Vec<&[u8]> = parts(&batch.events).collect();
        assert!(batch.is_whole);
        assert_eq!(
            delivered,
            [&[Event::Set.number(), 0, b'a'][..], &[Event::Del.number(), 0, b'b']]
        );
        let rest = events.read(READER, batch.next, now);
        assert_eq!((rest.next, rest.is_whole, rest.events.len()), (batch.next, true, 0));
    }

    #[test]
    fn a_slow_reader_learns_of_the_gap() {
        let (events, now) = log();
        let first = events.read(READER, EventCursor::default(), now);
        for _ in 0..EVENTS_MAX / 1024 {
            events.note(Event::Set, &[0; 1024]);
        }
        assert!(!events.read(READER, first.next, now).is_whole);
        let place = events.read(READER, EventCursor::default(), now).next;
        events.stop_if_idle(now + IDLE_TIMEOUT);
        events.note(Event::Set, b"\0unheard");
        assert!(
            !events.read(READER, place, now + IDLE_TIMEOUT).is_whole,
            "an idle log records nothing"
        );
    }

    #[test]
    fn expiry_waits_for_the_slowest_reader_that_still_asks() {
        let (events, now) = log();
        let mut place = events.read(READER, EventCursor::default(), now).next;
        events.read(NodeId(2), EventCursor::default(), now);
        while events.has_capacity(now) {
            events.note(Event::Expired, &[0; 1024]);
        }
        let later = now + READER_TIMEOUT / 2;
        for _ in 0..2 {
            let batch = events.read(READER, place, later);
            assert!(batch.is_whole, "nothing was dropped");
            place = batch.next;
        }
        assert!(!events.has_capacity(later), "the other reader has read nothing");
        assert!(events.has_capacity(now + READER_TIMEOUT), "it has stopped asking");
    }

    #[test]
    fn an_expiry_from_before_a_handover_is_counted_and_not_reported_again() {
        let (events, now) = log();
        let slot = Slot::from_hash(7);
        events.note_taken(slot, WallMillis(100));
        let place = events.read(READER, EventCursor::default(), now).next;
        events.note_expired(slot, b"\0before", WallMillis(99));
        events.note_expired(slot, b"\0after", WallMillis(101));
        let batch = events.read(READER, place, now);
        let keys: Vec<&[u8]> = parts(&batch.events).map(|event| &event[2..]).collect();
        assert_eq!((keys, events.take_withheld()), (vec![&b"after"[..]], 1));
    }
}
