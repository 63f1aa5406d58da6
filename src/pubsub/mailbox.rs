//! Messages that wait for one client.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use tokio::sync::Notify;

use crate::resp::Proto;
use crate::runtime::tasks::lock;

/// What a message takes beside its bytes.
const BESIDE: usize = 32;

/// The messages for one client that its connection has not taken yet: up to a limit.
#[derive(Debug)]
pub struct Mailbox {
    client: u64,
    limit: usize,
    resp3: AtomicBool,
    waiting: Mutex<Waiting>,
    filled: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    messages: VecDeque<Bytes>,
    bytes: usize,
    is_over: bool,
}

/// What was in a mailbox.
#[derive(Debug)]
pub enum Mail {
    /// Messages in their order; perhaps none.
    Messages(Vec<Bytes>),
    /// More than the limit came: messages were lost.
    Lost,
}

impl Mailbox {
    /// The mailbox of a client, for so many bytes. One message may have more.
    pub fn new(client: u64, limit: usize) -> Self {
        let (resp3, filled) = (AtomicBool::new(false), Notify::new());
        Self { client, limit, resp3, waiting: Mutex::default(), filled }
    }

    /// The client's number.
    pub const fn client(&self) -> u64 {
        self.client
    }

    /// The protocol in which its messages are written.
    pub fn proto(&self) -> Proto {
        if self.resp3.load(Ordering::Relaxed) { Proto::Resp3 } else { Proto::Resp2 }
    }

    /// Messages are written in this protocol from now on.
    pub fn set_proto(&self, proto: Proto) {
        self.resp3.store(proto == Proto::Resp3, Ordering::Relaxed);
    }

    /// Adds a message. Nothing is kept any more once there is one too many: then it is `false`.
    pub(super) fn put(&self, message: Bytes) -> bool {
        let mut waiting = lock(&self.waiting);
        if waiting.is_over {
            return false;
        }
        let is_first = waiting.messages.is_empty();
        waiting.bytes = waiting.bytes.saturating_add(message.len()).saturating_add(BESIDE);
        if waiting.bytes > self.limit && !is_first {
            *waiting = Waiting { is_over: true, ..Waiting::default() };
        } else {
            waiting.messages.push_back(message);
        }
        let is_kept = !waiting.is_over;
        drop(waiting);
        self.filled.notify_one();
        is_kept
    }

    /// Adds a message that may be lost with all others, if the client takes none.
    pub fn tell(&self, message: Bytes) {
        let _it_is_closed_if_it_is_too_slow = self.put(message);
    }

    /// Takes messages of about so many bytes, one at least if there is any.
    pub fn take(&self, bytes: usize) -> Mail {
        let mut waiting = lock(&self.waiting);
        if waiting.is_over {
            return Mail::Lost;
        }
        let (mut taken, mut messages) = (0, Vec::new());
        while taken < bytes
            && let Some(message) = waiting.messages.pop_front()
        {
            taken += message.len() + BESIDE;
            messages.push(message);
        }
        waiting.bytes -= taken;
        Mail::Messages(messages)
    }

    /// Discards the messages and returns to RESP2, for `RESET`.
    pub fn reset(&self) {
        self.set_proto(Proto::Resp2);
        *lock(&self.waiting) = Waiting::default();
    }

    /// Whether messages were lost: it takes no more.
    pub(super) fn is_over(&self) -> bool {
        lock(&self.waiting).is_over
    }

    /// Bytes that wait.
    pub fn bytes(&self) -> usize {
        lock(&self.waiting).bytes
    }

    /// Waits until so many bytes more have come than wait now, or messages were lost. For 0 it
    /// waits for any message that is not taken.
    pub async fn grown(&self, more: usize) {
        let before = if more == 0 { 0 } else { self.bytes() };
        loop {
            let notified = self.filled.notified();
            if self.is_over() || self.bytes() > before.saturating_add(more) {
                return;
            }
            notified.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
