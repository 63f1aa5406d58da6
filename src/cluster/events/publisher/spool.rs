//! The *spool* of a stalled peer: the messages for it whose publishers have not waited.
//!
//! A publisher keeps its messages in order by waiting for them. Once one goes on without the answer
//! of a peer, all messages for that peer pass through its spool, until that is empty again.

use std::collections::VecDeque;

use bytes::Bytes;
use chickadee_base::types::Instant;
use tokio::sync::oneshot;

use crate::limits::{
    MESSAGE_TIMEOUT, MESSAGES_IN_FLIGHT_MAX, SILENT_PEER_WAIT, SMALL_MESSAGE_MAX, SPOOL_MAX,
};

/// The memory of a spooled message beyond its request, in bytes.
const MESSAGE_OVERHEAD: usize = 128;

pub(super) struct SpooledMessage {
    pub(super) request: Bytes,
    /// The channel for the number of its receivers.
    pub(super) reply: oneshot::Sender<u64>,
}

pub(super) struct Spool {
    messages: VecDeque<SpooledMessage>,
    bytes: usize,
    /// The time of the peer's last answer, or the start of its stall.
    progress: Instant,
    has_resumed: bool,
}

impl Spool {
    pub(super) const fn new(stalled_since: Instant) -> Self {
        Self { messages: VecDeque::new(), bytes: 0, progress: stalled_since, has_resumed: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns whether publishers must wait: for a limited time if the spool is full, and while it
    /// drains, because it would otherwise never become empty.
    pub(super) fn holds_publishers(&self, is_responsive: bool, now: Instant) -> bool {
        let limit = if is_responsive { MESSAGE_TIMEOUT } else { SILENT_PEER_WAIT };
        (self.has_resumed || self.bytes >= SPOOL_MAX) && now < self.progress + limit
    }

    /// Appends a message, and returns the channel of its reply. Returns `None` if the spool is full
    /// and the publisher would not wait.
    pub(super) fn push(
        &mut self,
        request: Bytes,
        is_responsive: bool,
        now: Instant,
    ) -> Option<oneshot::Receiver<u64>> {
        if self.bytes >= SPOOL_MAX && !self.holds_publishers(is_responsive, now) {
            return None;
        }
        let (reply, receiver) = oneshot::channel();
        self.bytes += request.len() + MESSAGE_OVERHEAD;
        self.messages.push_back(SpooledMessage { request, reply });
        Some(receiver)
    }

    /// Records an answer of the peer, and takes the next messages that may be in flight together.
    pub(super) fn take_batch(&mut self, now: Instant) -> Vec<SpooledMessage> {
        self.progress = now;
        self.has_resumed = true;
        let next = self.messages.iter().take(MESSAGES_IN_FLIGHT_MAX);
        let small = next.take_while(|it| it.request.len() <= SMALL_MESSAGE_MAX).count();
        let count = small.max(1).min(self.messages.len());
        let batch: Vec<_> = self.messages.drain(..count).collect();
        self.bytes -= batch.iter().map(|it| it.request.len() + MESSAGE_OVERHEAD).sum::<usize>();
        batch
    }

    /// Discards all messages if the peer has been stalled for too long. Returns their number.
    pub(super) fn expire(&mut self, now: Instant) -> usize {
        if now < self.progress + MESSAGE_TIMEOUT {
            return 0;
        }
        self.bytes = 0;
        std::mem::take(&mut self.messages).len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant::ORIGIN;

    #[test]
    fn a_full_spool_holds_publishers_for_a_limited_time() {
        let mut spool = Spool::new(START);
        assert!(!spool.holds_publishers(true, START));
        assert!(spool.push(vec![0; SPOOL_MAX].into(), false, START).is_some());
        for (is_responsive, now, is_kept) in [
            (false, START, true),
            (false, START + SILENT_PEER_WAIT, false),
            (true, START + SILENT_PEER_WAIT, true),
            (true, START + MESSAGE_TIMEOUT, false),
        ] {
            assert_eq!(spool.holds_publishers(is_responsive, now), is_kept);
            assert_eq!(spool.push("text".into(), is_responsive, now).is_some(), is_kept);
        }
        assert_eq!([spool.expire(START), spool.expire(START + MESSAGE_TIMEOUT)], [0, 3]);
    }

    #[test]
    fn a_large_message_leaves_alone() {
        let mut spool = Spool::new(START);
        for length in [1, 1, SMALL_MESSAGE_MAX + 1, SMALL_MESSAGE_MAX + 1, 1] {
            assert!(spool.push(vec![0; length].into(), false, START).is_some());
        }
        assert_eq!([(); 5].map(|()| spool.take_batch(START).len()), [2, 1, 1, 1, 0]);
        assert_eq!(spool.bytes, 0);
    }
}
