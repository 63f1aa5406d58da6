//! The queue of push messages for one client.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_base::types::{Db, Instant};
use chickadee_command::CommandSpec;
use chickadee_command::visibility::Visibility;
use chickadee_system::runtime::tasks::lock;
use tokio::sync::Notify;

/// The memory overhead of a queued message, in bytes.
const MESSAGE_OVERHEAD: usize = 32;
/// The messages for which an empty mailbox keeps memory.
const IDLE_MESSAGES_MAX: usize = 32;

/// A bounded queue of the messages that a client's connection has not taken yet.
#[derive(Debug)]
pub struct Mailbox {
    client: u64,
    limit: usize,
    resp3: AtomicBool,
    skips_remote_events: AtomicBool,
    /// The keys that the client may learn of; `None` for all.
    visibility: ArcSwapOption<Visibility>,
    is_closed: AtomicBool,
    must_disconnect: AtomicBool,
    queue: Mutex<MessageQueue>,
    filled: Notify,
    drained: Notify,
}

#[derive(Debug, Default)]
struct MessageQueue {
    messages: VecDeque<Bytes>,
    bytes: usize,
    has_overflowed: bool,
    /// Whether a publisher has waited in vain since the queue was last empty.
    is_slow: bool,
    /// The size above which messages wait, until the queue is down to half of it.
    crowding_mark: usize,
    /// The time up to which the client has kept pace, by taking `crowding_mark` bytes a second.
    /// `None` if the queue was empty since the lag was last measured.
    kept_pace_until: Option<Instant>,
    /// The bytes taken since the lag was last measured.
    taken: usize,
}

/// The result of [`Mailbox::take`].
#[derive(Debug)]
pub enum Mail {
    /// Zero or more messages, in order.
    Messages(Vec<Bytes>),
    /// The mailbox has overflowed, and messages were lost.
    Lost,
}

impl Mailbox {
    /// Creates a client's mailbox with a capacity of `limit` bytes. An empty mailbox also accepts
    /// one message that is larger.
    pub fn new(client: u64, limit: usize) -> Self {
        let resp3 = AtomicBool::new(false);
        let filled = Notify::new();
        let is_closed = AtomicBool::new(false);
        Self {
            client,
            limit,
            resp3,
            skips_remote_events: AtomicBool::new(false),
            visibility: ArcSwapOption::empty(),
            is_closed,
            must_disconnect: AtomicBool::new(false),
            queue: Mutex::default(),
            filled,
            drained: Notify::new(),
        }
    }

    /// Returns the client's id.
    pub const fn client(&self) -> u64 {
        self.client
    }

    /// Returns the protocol in which the client's messages are encoded.
    pub fn proto(&self) -> Proto {
        if self.resp3.load(Ordering::Relaxed) { Proto::Resp3 } else { Proto::Resp2 }
    }

    /// Sets the protocol in which later messages are encoded.
    pub fn set_proto(&self, proto: Proto) {
        self.resp3.store(proto == Proto::Resp3, Ordering::Relaxed);
    }

    /// Sets whether the client declines the keyspace notifications of other nodes.
    pub fn skip_remote_events(&self, skips: bool) {
        self.skips_remote_events.store(skips, Ordering::Relaxed);
    }

    pub(super) fn skips_remote_events(&self) -> bool {
        self.skips_remote_events.load(Ordering::Relaxed)
    }

    /// Limits the keys and commands that later messages may name. `None` allows all.
    pub fn set_visibility(&self, visibility: Option<Arc<Visibility>>) {
        self.visibility.store(visibility);
    }

    /// Returns the value of [`Self::set_visibility`].
    pub fn visibility(&self) -> Option<Arc<Visibility>> {
        self.visibility.load_full()
    }

    /// Returns whether the client may learn of a key in the database with this number.
    pub(super) fn shows_key(&self, db: u8, name: &[u8]) -> bool {
        let visibility = self.visibility.load();
        visibility
            .as_ref()
            .is_none_or(|it| Db::from_number(db).is_some_and(|db| it.shows_key(db, name)))
    }

    /// Returns whether the client may see another client's command.
    pub fn shows_command(&self, spec: &CommandSpec, args: &[&[u8]], db: Db) -> bool {
        self.visibility.load().as_ref().is_none_or(|it| it.shows_command(spec, args, db))
    }

    /// Records that the client's connection takes no more messages.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.drained.notify_waiters();
    }

    /// Returns whether the client's connection has ended, or is ending.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Asks the client's connection to close once its current requests are answered. Returns
    /// `false` if that was asked before.
    pub fn disconnect(&self) -> bool {
        let is_new = !self.must_disconnect.swap(true, Ordering::AcqRel);
        self.filled.notify_one();
        is_new
    }

    /// Returns whether [`Self::disconnect`] was called.
    pub fn must_disconnect(&self) -> bool {
        self.must_disconnect.load(Ordering::Acquire)
    }

    /// Adds a message. Returns `false` if the mailbox has overflowed, in which case it discards all
    /// messages and accepts no more.
    pub(super) fn put(&self, message: Bytes) -> bool {
        let mut waiting = lock(&self.queue);
        if waiting.has_overflowed {
            return false;
        }
        let is_first = waiting.messages.is_empty();
        waiting.bytes =
            waiting.bytes.saturating_add(message.len()).saturating_add(MESSAGE_OVERHEAD);
        if waiting.bytes > self.limit && !is_first {
            *waiting = MessageQueue { has_overflowed: true, ..MessageQueue::default() };
        } else {
            waiting.messages.push_back(message);
        }
        let is_kept = !waiting.has_overflowed;
        drop(waiting);
        self.filled.notify_one();
        is_kept
    }

    /// Adds a message. If the client does not read and the mailbox overflows, all messages are
    /// lost.
    pub fn tell(&self, message: Bytes) {
        let _it_is_closed_if_it_is_too_slow = self.put(message);
    }

    /// Takes messages until their size reaches `bytes`, or none is left.
    pub fn take(&self, bytes: usize) -> Mail {
        let mut waiting = lock(&self.queue);
        if waiting.has_overflowed {
            return Mail::Lost;
        }
        let mut taken = 0;
        let mut messages = Vec::new();
        while taken < bytes
            && let Some(message) = waiting.messages.pop_front()
        {
            taken += message.len() + MESSAGE_OVERHEAD;
            messages.push(message);
        }
        waiting.bytes -= taken;
        waiting.taken = waiting.taken.saturating_add(taken);
        if waiting.bytes == 0 {
            waiting.messages.shrink_to(IDLE_MESSAGES_MAX);
            waiting.is_slow = false;
            waiting.kept_pace_until = None;
        }
        if taken > 0 && waiting.bytes <= waiting.crowding_mark / 2 {
            self.drained.notify_waiters();
        }
        Mail::Messages(messages)
    }

    /// Sets the number of mailboxes that get the same messages. Each is charged in full to the
    /// budget for client buffers, so many of them are crowded sooner.
    pub(super) fn share_with(&self, receivers: usize) {
        let share = (self.limit.saturating_mul(2) / receivers.max(4)).max(self.limit / 32);
        lock(&self.queue).crowding_mark = share;
    }

    /// Returns how far the client is behind the slowest reader for which messages wait. If it has
    /// stopped reading, this is the time since the first measurement that found a message queued.
    pub fn measure_lag(&self, now: Instant) -> Duration {
        let mut waiting = lock(&self.queue);
        let taken = std::mem::take(&mut waiting.taken) as u64;
        let micros = taken.saturating_mul(1_000_000) / waiting.crowding_mark.max(1) as u64;
        let until = now.min(waiting.kept_pace_until.unwrap_or(now) + Duration::from_micros(micros));
        waiting.kept_pace_until = (waiting.bytes > 0).then_some(until);
        now.saturating_since(until)
    }

    /// Returns whether messages no longer wait for this client.
    pub fn is_given_up(&self) -> bool {
        lock(&self.queue).is_slow || self.is_closed()
    }

    /// Returns whether a message of `bytes` bytes should wait for [`Self::drained`].
    pub(super) fn is_crowded(&self, bytes: usize) -> bool {
        let waiting = lock(&self.queue);
        let is_filled =
            waiting.bytes > 0 && waiting.bytes.saturating_add(bytes) > waiting.crowding_mark;
        is_filled && !waiting.is_slow && !self.is_closed()
    }

    /// Waits until the queue has drained, if it is crowded for a message of `bytes` bytes.
    pub async fn drained(&self, bytes: usize) {
        let drained = self.drained.notified();
        if self.is_crowded(bytes) {
            drained.await;
        }
    }

    /// Stops messages from waiting for this client, until it has taken all that are queued.
    pub fn mark_slow(&self) {
        lock(&self.queue).is_slow = true;
        self.drained.notify_waiters();
    }

    /// Discards the messages and returns to RESP2, for `RESET`.
    pub fn reset(&self) {
        self.set_proto(Proto::Resp2);
        *lock(&self.queue) = MessageQueue::default();
    }

    /// Returns whether messages were lost. If so, the mailbox accepts no more.
    pub(super) fn has_overflowed(&self) -> bool {
        lock(&self.queue).has_overflowed
    }

    /// Returns the size of the queued messages in bytes.
    pub fn bytes(&self) -> usize {
        lock(&self.queue).bytes
    }

    /// Waits until the queue has grown by more than `more` bytes, or has overflowed. If `more` is
    /// 0, waits until the queue is not empty. Also ends when the client must be disconnected.
    pub async fn grown(&self, more: usize) {
        let before = if more == 0 { 0 } else { self.bytes() };
        loop {
            let notified = self.filled.notified();
            if self.must_disconnect()
                || self.has_overflowed()
                || self.bytes() > before.saturating_add(more)
            {
                return;
            }
            notified.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mailbox_among_many_is_crowded_sooner() {
        let mailbox = Mailbox::new(1, 3_200);
        mailbox.put(vec![0; 700].into());
        for (receivers, is_crowded) in [(1, false), (4, false), (10, true)] {
            mailbox.share_with(receivers);
            assert_eq!(mailbox.is_crowded(100), is_crowded, "{receivers}");
        }
    }

    #[tokio::test]
    async fn a_client_that_is_too_far_behind_gets_nothing_more() {
        let mailbox = Mailbox::new(1, 100);
        let message = Bytes::from_static(b"ten bytes.");
        for _ in 0..2 {
            mailbox.put(message.clone());
        }
        mailbox.grown(0).await;
        assert!(matches!(mailbox.take(1), Mail::Messages(first) if first.len() == 1));
        assert!(matches!(mailbox.take(100), Mail::Messages(rest) if rest.len() == 1));
        assert!(matches!(mailbox.take(100), Mail::Messages(none) if none.is_empty()));
        let kept: Vec<bool> = (0..3).map(|_| mailbox.put(message.clone())).collect();
        assert_eq!(kept, [true, true, false]);
        mailbox.grown(1000).await;
        assert!(matches!(mailbox.take(1), Mail::Lost) && !mailbox.put(message));
        assert_eq!(mailbox.bytes(), 0);
    }
}
