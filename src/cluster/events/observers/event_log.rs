//! The log of events on keys whose primary is this node, for interested clients on any node.
//!
//! While the log has readers, each event is appended under the lock of its key's store shard. Every
//! node with interested clients is a *reader* (see the module `key_events`): it reads the logs of
//! all nodes, and resumes each log where it last stopped. The log is bounded: a reader that is new
//! or too slow is told that events are missing.
//!
//! A write does not lock the log. It draws the event's offset from a counter, which orders the
//! events of all threads, and *stages* the event in a buffer of its thread. Readers merge those.
//!
//! While a log has readers, keys are removed as soon as they expire. Expiry produces events faster
//! than any reader takes them, so the background removal of expired keys waits while a reader is
//! far behind ([`EventLog::has_capacity`]), unless the primary must evict. An expiry is reported at
//! most once: only by the node that was the primary when the key expired. After a failover, that
//! holds if the clocks agree.
//!
//! A log whose number is the node's generation has every event since the node's start. So a reader
//! can read a new or restarted member from position 0, without a gap.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{Event, Generation, Instant, NodeId, Slot, WallMillis, WriterTag};
use chickadee_peer::wire::bundle::put;
use chickadee_peer::wire::message::EventCursor;
use chickadee_system::metrics::Metrics;
use chickadee_system::runtime::clock::{SharedClock, within};
use chickadee_system::runtime::stripe::Striped;
use chickadee_system::runtime::tasks::lock;
use tokio::sync::Notify;

use super::delivery_gates::DeliveryGates;
use crate::limits::{EVENTS_MAX, EVENTS_READ_MAX, EVENTS_STAGED_MAX};
use crate::peers::link::quorum::AckCounter;
use std::sync::Arc;

/// How long events are kept after the last request from any reader.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long after its last request a reader can still delay expiry. A healthy reader polls at least
/// twice a second.
const READER_TIMEOUT: Duration = Duration::from_secs(2);

/// The bytes that one reader may have left unread before the background removal of expired keys
/// waits. The rest of the log's capacity is for the events of writes.
const BACKLOG_MAX: u64 = EVENTS_MAX as u64 / 2;

/// The overhead of an event beyond its key, in bytes.
pub(super) const EVENT_OVERHEAD: usize = 32;

/// The first byte of an encoded event that was caused by the write of a client that uses
/// client-side caching. The `WriterTag` that identifies the client follows, and then the event.
const TAGGED: u8 = u8::MAX;

/// The step from one log's number to the next. It keeps the numbers apart from generations.
const NUMBER_STEP: u64 = (1 << 56) + 1;

/// How long a handover or a flush waits for the readers, so that they get its events in order.
pub(crate) const ORDERING_WAIT: Duration = Duration::from_millis(100);

/// An entry of the log that is about no single key. It is encoded as the event number 0 and a
/// suffix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Marker {
    /// Any key may have changed without an event.
    Gap,
    /// A slot of this node was flushed.
    SlotFlushed,
    /// A flush that this node coordinated has ended.
    FlushEnded,
    /// This node has handed over all its slots, and stops.
    End,
    /// Expiries around a failover were not logged.
    Withheld,
}

impl Marker {
    const fn suffix(self) -> &'static [u8] {
        match self {
            Self::Gap => &[],
            Self::SlotFlushed => &[1],
            Self::FlushEnded => &[2],
            Self::End => &[3],
            Self::Withheld => &[4],
        }
    }

    /// Decodes an entry that is no known event. An unknown one is a gap.
    pub(crate) fn decode(entry: &[u8]) -> Self {
        let mut known =
            [Self::SlotFlushed, Self::FlushEnded, Self::End, Self::Withheld].into_iter();
        known.find(|it| entry.strip_prefix(&[0]) == Some(it.suffix())).unwrap_or(Self::Gap)
    }
}

/// Splits an encoded event into its writer, if it has one, and the rest.
pub(crate) fn split_writer(event: &[u8]) -> (Option<WriterTag>, &[u8]) {
    match event.strip_prefix(&[TAGGED]).and_then(<[u8]>::split_first_chunk) {
        Some((tag, rest)) => (Some(WriterTag(u64::from_le_bytes(*tag))), rest),
        None => (None, event),
    }
}

/// The log of events.
#[derive(Debug)]
pub(crate) struct EventLog {
    is_wanted: AtomicBool,
    log: Mutex<LogState>,
    /// The events that are not in `log` yet, by ascending offset.
    staged: Striped<Mutex<Vec<LogEntry>>>,
    /// The offset of the next event.
    next_offset: AtomicU64,
    /// A copy of [`LogState::added`].
    merged: AtomicU64,
    /// Whether the next event must notify `filled`.
    is_awaited: AtomicBool,
    filled: Notify,
    /// Notified when a reader has delivered events.
    confirmed: Notify,
    /// For each slot, the wall time from which expiries are yet to be reported.
    reports_from: Box<[AtomicU64]>,
    /// For each slot, whether all earlier expiries are known to be reported.
    is_continuous: Box<[AtomicBool]>,
    /// The number of expiries since [`EventLog::take_withheld`] that were not logged, because the
    /// node that was the primary when the key expired may have reported them.
    withheld: AtomicU64,
    pub(crate) gates: DeliveryGates,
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
    /// The event. `None` for a [`Marker`].
    event: Option<Event>,
    writer: Option<WriterTag>,
    /// The stored key, or the marker's suffix.
    key: Box<[u8]>,
    /// [`LogState::added`] before this event.
    offset: u64,
}

impl LogEntry {
    fn charged_bytes(&self) -> usize {
        self.key.len() + EVENT_OVERHEAD
    }
}

/// The progress of a node that reads the log.
#[derive(Debug)]
struct ReaderState {
    /// The offset of the first event that it has not been sent.
    offset: u64,
    /// The position up to which it has delivered the events.
    delivered: u64,
    last_read: Instant,
}

impl ReaderState {
    fn is_active(&self, now: Instant) -> bool {
        now.saturating_since(self.last_read) < READER_TIMEOUT
    }
}

impl LogState {
    /// Appends an event, and drops the oldest ones beyond the limit.
    fn push_entry(&mut self, entry: LogEntry) {
        debug_assert_eq!(entry.offset, self.added, "events are merged in order");
        self.bytes += entry.charged_bytes();
        self.added += entry.charged_bytes() as u64;
        self.events.push_back(entry);
        while self.bytes > EVENTS_MAX
            && let Some(oldest) = self.events.pop_front()
        {
            self.bytes -= oldest.charged_bytes();
            self.dropped += 1;
        }
    }

    /// Returns the position after the last event.
    fn end(&self) -> EventCursor {
        EventCursor { log: self.number, position: self.dropped + self.events.len() as u64 }
    }
}

/// The result of reading the log.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EventBatch {
    /// The position to resume at.
    pub(crate) next: EventCursor,
    /// Whether the batch continues from the requested position without a gap.
    pub(crate) is_whole: bool,
    /// The events, encoded as in `peer::wire::bundle`.
    pub(crate) events: Vec<u8>,
}

impl EventLog {
    /// Creates an empty log without readers.
    pub(crate) fn new(generation: Generation, now: Instant) -> Self {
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
            staged: Striped::default(),
            next_offset: AtomicU64::new(0),
            merged: AtomicU64::new(0),
            is_awaited: AtomicBool::new(false),
            filled: Notify::new(),
            confirmed: Notify::new(),
            is_continuous: Slot::all().map(|_| AtomicBool::new(false)).collect(),
            reports_from: Slot::all().map(|_| AtomicU64::new(0)).collect(),
            withheld: AtomicU64::new(0),
            gates: DeliveryGates::default(),
        }
    }

    /// Returns whether the log has readers.
    pub(crate) fn are_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::SeqCst)
    }

    /// Records an event on a stored key. Call this under the lock of the key's store shard.
    pub(crate) fn note(&self, event: Event, key: &[u8]) {
        self.note_by(None, event, key);
    }

    /// Like [`Self::note`], for a write that a caching client may have tagged.
    pub(crate) fn note_by(&self, writer: Option<WriterTag>, event: Event, key: &[u8]) {
        if self.are_wanted() {
            self.add(Some(event), writer, key);
        }
    }

    /// Records that a stored key expired at time `at`, unless this node became the slot's primary
    /// only after that time. The primary at that time may have reported the expiry. Call this
    /// under the lock of the key's shard.
    pub(crate) fn note_expired(&self, slot: Slot, key: &[u8], at: WallMillis) {
        if !self.are_wanted() {
            return;
        }
        if at.0 >= self.reports_from[slot.index()].load(Ordering::Relaxed) {
            self.add(Some(Event::Expired), None, key);
        } else if !self.is_continuous[slot.index()].load(Ordering::Relaxed) {
            self.withheld.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns how many expiries [`Self::note_expired`] left out since the last call.
    pub(super) fn take_withheld(&self) -> u64 {
        self.withheld.swap(0, Ordering::Relaxed)
    }

    /// Records that this node became the primary of a slot. `reported_until` is the end of the
    /// previous primary's events; without it, the readers are told of a gap. Call this under the
    /// lock of the slot's store shard.
    pub(crate) fn note_taken(
        &self,
        slot: Slot,
        now: WallMillis,
        reported_until: Option<WallMillis>,
    ) {
        // If this node's clock is behind, a key whose expiry was reported can be read and cached
        // again, and needs another event.
        let from = reported_until.map_or(now, |until| until.min(now));
        self.reports_from[slot.index()].store(from.0, Ordering::Relaxed);
        self.is_continuous[slot.index()].store(reported_until.is_some(), Ordering::Relaxed);
        let mut log = self.current();
        if !self.are_wanted() {
            // The log no longer has every event since the node's start.
            log.number = log.number.wrapping_add(NUMBER_STEP);
        }
        drop(log);
        if reported_until.is_none() {
            self.mark(Marker::Gap);
        }
    }

    /// Starts logging for the readers of a previous primary, which may not know this node yet.
    pub(crate) fn expect_readers(&self, now: Instant) {
        let mut log = self.current();
        log.last_read = now;
        self.is_wanted.store(true, Ordering::SeqCst);
    }

    /// Returns a counter that ends when all caching clients have the events so far; `None` if they
    /// have them.
    #[inline]
    pub(crate) fn gate(&self) -> Option<Arc<AckCounter>> {
        self.gates.is_used().then(|| self.gates.at(self.next_offset.load(Ordering::SeqCst)))?
    }

    /// Records that a reader has delivered the events before `next`, and whether its clients cache
    /// keys.
    pub(crate) fn confirm(&self, reader: NodeId, next: EventCursor, has_trackers: bool) {
        let mut log = self.current();
        // A reader that has missed events invalidates all keys.
        let unread = next.position.checked_sub(log.dropped).filter(|_| log.number == next.log);
        let unread = unread.and_then(|index| log.events.get(usize::try_from(index).ok()?));
        let delivered = unread.map_or(log.added, |entry| entry.offset);
        self.gates.note_reader(reader, has_trackers.then_some(delivered), log.added);
        if log.number == next.log
            && let Some(reader) = log.readers.get_mut(&reader)
        {
            reader.delivered = next.position;
        }
        drop(log);
        self.confirmed.notify_waiters();
    }

    /// Records that a node has stopped reading.
    pub(crate) fn forget_reader(&self, reader: NodeId) {
        self.current().readers.remove(&reader);
        self.gates.note_reader(reader, None, 0);
        self.confirmed.notify_waiters();
    }

    /// Waits until all active readers have delivered the events so far, or for `timeout`.
    pub(crate) async fn wait_until_delivered(&self, clock: &SharedClock, timeout: Duration) {
        let end = self.current().end().position;
        let now = clock.now();
        let is_behind = |reader: &ReaderState| reader.is_active(now) && reader.delivered < end;
        let delivered = async {
            loop {
                let confirmed = self.confirmed.notified();
                if !self.current().readers.values().any(is_behind) {
                    return;
                }
                confirmed.await;
            }
        };
        let _a_slow_reader_catches_up_or_finds_a_gap = within(timeout, delivered).await;
    }

    /// Returns whether events that can be postponed, such as expiries, may be added now: no active
    /// reader is far behind.
    pub(crate) fn has_capacity(&self, now: Instant) -> bool {
        let log = self.current();
        log.readers
            .values()
            .filter(|it| it.is_active(now))
            .all(|it| log.added - it.offset < BACKLOG_MAX)
    }

    /// Appends a marker.
    pub(crate) fn mark(&self, marker: Marker) {
        if self.are_wanted() {
            self.add(None, None, marker.suffix());
        }
    }

    fn add(&self, event: Option<Event>, writer: Option<WriterTag>, key: &[u8]) {
        let entry = LogEntry { event, writer, key: key.into(), offset: 0 };
        let bytes = entry.charged_bytes() as u64;
        // The offset is drawn under the buffer's lock, so a merge finds every event that has one.
        let mut staged = lock(self.staged.own());
        let offset = self.next_offset.fetch_add(bytes, Ordering::SeqCst);
        staged.push(LogEntry { offset, ..entry });
        drop(staged);
        if offset + bytes > self.merged.load(Ordering::Relaxed) + EVENTS_STAGED_MAX {
            drop(self.current());
        }
        if self.is_awaited.load(Ordering::SeqCst) && self.is_awaited.swap(false, Ordering::SeqCst) {
            self.filled.notify_waiters();
        }
    }

    /// Locks the log, and merges the staged events into it.
    fn current(&self) -> MutexGuard<'_, LogState> {
        let mut log = lock(&self.log);
        let end = self.next_offset.load(Ordering::SeqCst);
        let mut missing = end - log.added;
        if missing == 0 {
            return log;
        }
        let mut entries = Vec::new();
        for staged in std::iter::once(self.staged.own()).chain(self.staged.iter()) {
            let mut staged = lock(staged);
            let count = staged.partition_point(|entry| entry.offset < end);
            let later = staged.split_off(count);
            let due = std::mem::replace(&mut *staged, later);
            drop(staged);
            missing -= due.iter().map(|entry| entry.charged_bytes() as u64).sum::<u64>();
            entries.extend(due);
            if missing == 0 {
                break;
            }
        }
        entries.sort_by_key(|entry| entry.offset);
        for entry in entries {
            log.push_entry(entry);
        }
        self.merged.store(end, Ordering::Relaxed);
        log
    }

    /// Returns the events from position `from` on, and records the reader's progress. If `from`
    /// belongs to another log, or events after it were dropped, returns an empty batch that reports
    /// the gap and resumes at the log's end.
    pub(crate) fn read(&self, reader: NodeId, from: EventCursor, now: Instant) -> EventBatch {
        // Enable logging before the log is read, so that every event after this answer is logged.
        self.expect_readers(now);
        let mut log = self.current();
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
        log.readers.insert(
            reader,
            ReaderState { offset: unread, delivered: next.position, last_read: now },
        );
        batch
    }

    /// Waits until the log's end differs from `from`. Does not wait while nothing is logged.
    pub(crate) async fn wait_for_events(&self, from: EventCursor) {
        loop {
            // Created before the check, so that it receives every later `notify_waiters`.
            let notified = self.filled.notified();
            self.is_awaited.store(true, Ordering::SeqCst);
            if !self.are_wanted() || self.current().end() != from {
                return;
            }
            notified.await;
        }
    }

    /// Discards the log and stops logging if it has not been read for [`IDLE_TIMEOUT`].
    pub(crate) fn stop_if_idle(&self, now: Instant) {
        if !self.are_wanted() {
            return;
        }
        let mut log = self.current();
        let is_idle = |reader: &ReaderState| now.saturating_since(reader.last_read) >= IDLE_TIMEOUT;
        for (node, _) in log.readers.extract_if(.., |_, reader| is_idle(reader)) {
            self.gates.note_reader(node, None, 0);
        }
        if now.saturating_since(log.last_read) >= IDLE_TIMEOUT {
            self.is_wanted.store(false, Ordering::SeqCst);
            log.number = log.number.wrapping_add(NUMBER_STEP);
            log.events = VecDeque::new();
            (log.bytes, log.dropped) = (0, 0);
        }
    }
}

impl EventLog {
    /// Counts and logs the withheld expiry events. This node withholds such an event if another
    /// node was the primary when the key expired, because that node may have published it.
    pub(crate) fn count_withheld_events(&self, metrics: &Metrics) {
        let events = self.take_withheld();
        if events > 0 {
            self.mark(Marker::Withheld);
            metrics.cluster.events_withheld.increment(events);
            log::warn!(events, "keyspace events of expiries before a failover were withheld");
        }
    }
}

#[cfg(test)]
mod tests {
    use chickadee_peer::wire::bundle::parts;
    use futures_util::FutureExt;

    use super::*;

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
    fn a_log_is_whole_from_its_start_only_if_no_slot_was_served_without_it() {
        for is_expected in [true, false] {
            let (events, now) = log();
            if is_expected {
                events.expect_readers(now);
            }
            events.note_taken(Slot::from_hash(7), WallMillis(100), Some(WallMillis(90)));
            events.note_expired(Slot::from_hash(7), b"\0reported", WallMillis(89));
            events.note_expired(Slot::from_hash(7), b"\0between", WallMillis(90));
            let batch = events.read(READER, EventCursor { log: 7, position: 0 }, now);
            assert_eq!(batch.is_whole, is_expected);
            assert_eq!(parts(&batch.events).count(), usize::from(is_expected));
            assert_eq!(events.take_withheld(), 0);
        }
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
    fn an_expiry_from_before_a_failover_is_counted_and_not_reported_again() {
        let (events, now) = log();
        let slot = Slot::from_hash(7);
        events.note_taken(slot, WallMillis(100), None);
        let place = events.read(READER, EventCursor::default(), now).next;
        events.note_expired(slot, b"\0before", WallMillis(99));
        events.note_expired(slot, b"\0after", WallMillis(101));
        let batch = events.read(READER, place, now);
        let keys: Vec<&[u8]> = parts(&batch.events).map(|event| &event[2..]).collect();
        assert_eq!((keys, events.take_withheld()), (vec![&b"after"[..]], 1));
    }

    #[test]
    fn an_event_wakes_every_reader_without_locking_the_log() {
        let (events, now) = log();
        let mut place = events.read(READER, EventCursor::default(), now).next;
        for _ in 0..2 {
            let mut waits = [place; 2].map(|from| Box::pin(events.wait_for_events(from)));
            assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_none()));
            crate::tests::assert_avoids(&events.log, || events.note(Event::Set, b"\0a"));
            assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_some()));
            place = events.read(READER, place, now).next;
        }
    }

    #[test]
    fn the_events_of_several_threads_arrive_in_the_order_of_their_writes() {
        let (events, now) = log();
        let place = events.read(READER, EventCursor::default(), now).next;
        let shard = Mutex::new(0_u16);
        let write = || {
            for round in 0..1_000 {
                let mut count = lock(&shard);
                events.note(Event::Set, &count.to_le_bytes());
                *count += 1;
                drop(count);
                if round % 100 == 0 {
                    events.read(READER, place, now);
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(write);
            }
        });
        let batch = events.read(READER, place, now);
        assert!(parts(&batch.events).map(|it| u16::from_le_bytes([it[1], it[2]])).eq(0..4_000));
    }

    #[test]
    fn staged_events_are_bounded_without_a_reader() {
        let (events, now) = log();
        events.expect_readers(now);
        for _ in 0..EVENTS_MAX / 1024 {
            events.note(Event::Set, &[0; 1024]);
        }
        assert!(lock(events.staged.own()).len() as u64 <= EVENTS_STAGED_MAX / 1024);
    }
}
