//! What happens to keys of which this node is the primary, for clients of any node that want to
//! hear it.
//!
//! As long as somebody asks, events enter a log, under the lock of their shard. Every node that has
//! such clients reads the logs of all (`hearing`), each from where it stopped. The log has a bound:
//! who reads too slowly, or for the first time, is told that something is missing.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

use crate::limits::{EVENTS_MAX, EVENTS_READ_MAX};
use crate::tasks::lock;
use crate::types::{Event, Generation, Instant};
use crate::wire::bundle::put;
use crate::wire::message::EventsFrom;

/// For how long events are kept for a reader who does not ask any more.
const PATIENCE: Duration = Duration::from_secs(5);

/// What an event takes beside its key.
const BESIDE: usize = 32;

/// The log of events.
#[derive(Debug)]
pub(super) struct Events {
    is_wanted: AtomicBool,
    log: Mutex<Log>,
    filled: Notify,
}

#[derive(Debug)]
struct Log {
    /// The number of the log: a place in another one says nothing.
    number: u64,
    /// How many events have left it.
    left: u64,
    /// What happened: an event and the stored key. `None` stands for anything.
    events: VecDeque<(Option<Event>, Box<[u8]>)>,
    bytes: usize,
    /// When somebody last asked.
    asked: Instant,
}

impl Log {
    /// The place behind its last event.
    fn end(&self) -> EventsFrom {
        EventsFrom { log: self.number, place: self.left + self.events.len() as u64 }
    }
}

/// What a reader is told.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Told {
    /// Where to go on.
    pub(super) next: EventsFrom,
    /// Whether nothing is missing.
    pub(super) is_whole: bool,
    /// A `wire::bundle` of events.
    pub(super) events: Vec<u8>,
}

impl Events {
    /// An empty log, which nobody reads yet.
    pub(super) fn new(generation: Generation, now: Instant) -> Self {
        let log =
            Log { number: generation.0, left: 0, events: VecDeque::new(), bytes: 0, asked: now };
        Self { is_wanted: AtomicBool::new(false), log: Mutex::new(log), filled: Notify::new() }
    }

    /// Whether anybody wants to hear events.
    pub(super) fn are_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::SeqCst)
    }

    /// Notes what happened to a stored key. Called under the lock of its shard.
    pub(super) fn note(&self, event: Event, key: &[u8]) {
        if self.are_wanted() {
            self.add(Some(event), key);
        }
    }

    /// Notes that anything may have happened.
    pub(super) fn note_all(&self) {
        if self.are_wanted() {
            self.add(None, &[]);
        }
    }

    fn add(&self, event: Option<Event>, key: &[u8]) {
        let mut log = lock(&self.log);
        log.bytes += key.len() + BESIDE;
        log.events.push_back((event, key.into()));
        while log.bytes > EVENTS_MAX
            && let Some((_, key)) = log.events.pop_front()
        {
            log.bytes -= key.len() + BESIDE;
            log.left += 1;
        }
        drop(log);
        self.filled.notify_waiters();
    }

    /// What happened since a place in the log.
    pub(super) fn read(&self, from: EventsFrom, now: Instant) -> Told {
        // Before the log is read: what is not noted because of this is older than the answer.
        self.is_wanted.store(true, Ordering::SeqCst);
        let mut log = lock(&self.log);
        log.asked = now;
        let end = log.end();
        let is_whole = from.log == end.log && (log.left..=end.place).contains(&from.place);
        let next = if is_whole { from } else { end };
        let mut told = Told { next, is_whole, events: Vec::new() };
        let skipped = usize::try_from(next.place - log.left).unwrap_or(usize::MAX);
        for (event, key) in log.events.iter().skip(skipped) {
            if told.events.len() >= EVENTS_READ_MAX {
                break;
            }
            put(&mut told.events, |out| {
                out.push(event.map_or(0, Event::number));
                out.extend_from_slice(key);
            });
            told.next.place += 1;
        }
        told
    }

    /// Waits until there is something new behind a place.
    pub(super) async fn grown(&self, from: EventsFrom) {
        loop {
            // Before the log is looked at: it hears `notify_waiters` from now on.
            let notified = self.filled.notified();
            if lock(&self.log).end() != from {
                return;
            }
            notified.await;
        }
    }

    /// Ends the log if nobody has read it for a while.
    pub(super) fn rest(&self, now: Instant) {
        if !self.are_wanted() {
            return;
        }
        let mut log = lock(&self.log);
        if now.saturating_since(log.asked) >= PATIENCE {
            self.is_wanted.store(false, Ordering::SeqCst);
            log.number += 1;
            log.events = VecDeque::new();
            (log.bytes, log.left) = (0, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::bundle::parts;

    fn log() -> (Events, Instant) {
        let now = Instant::default();
        (Events::new(Generation(7), now), now)
    }

    #[test]
    fn a_reader_goes_on_where_it_stopped() {
        let (events, now) = log();
        events.note(Event::Set, b"\0early");
        let first = events.read(EventsFrom::default(), now);
        assert!(!first.is_whole && first.events.is_empty(), "it did not hear the beginning");
        events.note(Event::Set, b"\0a");
        events.note(Event::Del, b"\0b");
        let told = events.read(first.next, now);
        let heard: Vec<&[u8]> = parts(&told.events).collect();
        assert!(told.is_whole);
        assert_eq!(heard, [&[Event::Set.number(), 0, b'a'][..], &[Event::Del.number(), 0, b'b']]);
        let rest = events.read(told.next, now);
        assert_eq!((rest.next, rest.is_whole, rest.events.len()), (told.next, true, 0));
    }

    #[test]
    fn who_is_too_slow_is_told_that_something_is_missing() {
        let (events, now) = log();
        let first = events.read(EventsFrom::default(), now);
        for _ in 0..EVENTS_MAX / 1024 {
            events.note(Event::Set, &[0; 1024]);
        }
        assert!(!events.read(first.next, now).is_whole);
        let place = events.read(EventsFrom::default(), now).next;
        events.rest(now + PATIENCE);
        events.note(Event::Set, b"\0unheard");
        assert!(!events.read(place, now + PATIENCE).is_whole, "nobody was there to hear it");
    }
}
