//! The output buffer of a connection: replies that the socket has not accepted yet.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{io, mem};

use bytes::Bytes;
use chickadee_base::limits::{BUFFER_KEPT_MAX, IDLE_BUFFER_MAX, READ_AHEAD_MAX};
use chickadee_system::runtime::buffer_pool;
use tokio::io::AsyncWrite;

use crate::limits::WRITE_PARTS_MAX;

/// The unsent bytes of a connection, in order.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    parts: VecDeque<Part>,
    /// The number of bytes of the first part that have been written.
    written: usize,
    /// The number of unwritten bytes in all parts.
    length: usize,
    /// The total number of bytes written.
    sent: u64,
    /// Whether the stream may still buffer written bytes, as TLS does.
    must_flush: bool,
    /// Whether a part may be lent.
    has_loans: bool,
    /// A small buffer kept for reuse.
    spare: Vec<u8>,
}

#[derive(Debug)]
enum Part {
    Own(Vec<u8>),
    /// A buffer, and the number of its bytes that are sent. Truncating it could allocate.
    Shared(Bytes, usize),
    /// A value in the store.
    Lent(Bytes),
}

impl Part {
    fn as_slice(&self) -> &[u8] {
        match self {
            Self::Own(bytes) => bytes,
            Self::Shared(bytes, length) => &bytes[..*length],
            Self::Lent(value) => value,
        }
    }
}

impl Outbox {
    /// Returns the number of unwritten bytes.
    pub(super) const fn len(&self) -> usize {
        self.length
    }

    /// Returns whether everything has been written and flushed.
    pub(super) const fn is_empty(&self) -> bool {
        self.length == 0 && !self.must_flush
    }

    /// Returns the total number of bytes written.
    pub(super) const fn sent(&self) -> u64 {
        self.sent
    }

    /// Appends the contents of `buffer`, and replaces it with an empty buffer.
    pub(super) fn append(&mut self, buffer: &mut Vec<u8>) {
        if !buffer.is_empty() {
            let spare = mem::take(&mut self.spare);
            self.length += buffer.len();
            self.parts.push_back(Part::Own(mem::replace(buffer, spare)));
        }
    }

    /// Returns an empty buffer for about `bytes`. A client that lags gets none from the pool,
    /// because only the contents of its buffers are charged.
    pub(super) fn buffer(&mut self, bytes: usize) -> Vec<u8> {
        if bytes > IDLE_BUFFER_MAX / 2 && self.is_empty() {
            buffer_pool::take(bytes.clamp(2 * IDLE_BUFFER_MAX, BUFFER_KEPT_MAX).next_power_of_two())
        } else {
            mem::take(&mut self.spare)
        }
    }

    /// Appends a reply without copying it.
    pub(super) fn push(&mut self, reply: Bytes) {
        self.push_without(reply, 0);
    }

    /// Like [`Self::push`], for a reply whose last `trailer` bytes are not sent.
    pub(super) fn push_without(&mut self, reply: Bytes, trailer: usize) {
        let length = reply.len() - trailer;
        self.length += length;
        self.parts.push_back(Part::Shared(reply, length));
    }

    /// Appends a value that the store has lent, and the line break that ends it.
    #[cold]
    pub(super) fn push_lent(&mut self, value: Bytes) {
        self.has_loans = true;
        self.length += value.len();
        self.parts.push_back(Part::Lent(value));
        self.push(Bytes::from_static(b"\r\n"));
    }

    /// Copies the unwritten bytes of the lent values. Otherwise a client that does not read could
    /// keep the store from compacting its memory.
    #[cold]
    fn end_loans(&mut self) {
        self.has_loans = false;
        for (index, part) in self.parts.iter_mut().enumerate() {
            if let Part::Lent(value) = part {
                let written = if index == 0 { mem::take(&mut self.written) } else { 0 };
                *part = Part::Own(value[written..].to_vec());
            }
        }
    }

    /// Appends pub/sub messages and invalidations. A client that caches values must receive the
    /// invalidation of its own write together with the reply. Short messages are therefore joined
    /// to the last buffer of replies, unless part of that buffer has been written already.
    pub(super) fn push_all(&mut self, messages: Vec<Bytes>) {
        if messages.is_empty() {
            return;
        }
        let has_begun = self.written > 0 && self.parts.len() == 1;
        let mut joined = match self.parts.pop_back() {
            Some(Part::Own(last)) if !has_begun => {
                self.length -= last.len();
                last
            }
            Some(Part::Shared(last, length)) if !has_begun && length <= BUFFER_KEPT_MAX => {
                self.length -= length;
                last[..length].to_vec()
            }
            last => {
                self.parts.extend(last);
                self.buffer(messages.iter().map(Bytes::len).sum())
            }
        };
        for message in messages {
            if joined.len() + message.len() > BUFFER_KEPT_MAX {
                self.append(&mut joined);
                self.push(message);
            } else {
                joined.extend_from_slice(&message);
            }
        }
        self.append(&mut joined);
    }

    /// Drops the unwritten bytes.
    pub(super) fn discard(&mut self) {
        *self = Self { sent: self.sent, ..Self::default() };
    }

    /// Writes as much as the stream accepts. Is ready once everything is written and flushed.
    #[inline]
    pub(super) fn poll_write(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while let Some(part) = self.parts.front() {
            let bytes = part.as_slice();
            let length = bytes.len();
            if self.written < length {
                let rest = &bytes[self.written..];
                let polled = match self.parts.len() {
                    1 => Pin::new(&mut *stream).poll_write(context, rest),
                    _ => self.poll_write_parts(rest, stream, context),
                };
                if polled.is_pending() && self.has_loans {
                    self.end_loans();
                }
                let count = ready!(polled)?;
                if count == 0 {
                    return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                }
                self.must_flush = true;
                self.written += count;
                self.length -= count;
                self.sent += count as u64;
                if self.written < length {
                    continue;
                }
            }
            self.written -= length;
            if let Some(Part::Own(mut buffer)) = self.parts.pop_front() {
                if buffer_pool::is_large(&buffer) {
                    buffer_pool::put(buffer);
                } else {
                    buffer.clear();
                    self.spare = buffer;
                }
            }
        }
        if self.parts.capacity() > READ_AHEAD_MAX {
            self.parts = VecDeque::new();
        }
        if self.must_flush {
            ready!(Pin::new(stream).poll_flush(context))?;
            self.must_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Writes the `rest` of the first part together with the next parts.
    #[inline(never)]
    fn poll_write_parts(
        &self,
        rest: &[u8],
        stream: &mut (impl AsyncWrite + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let mut slices = [io::IoSlice::new(rest); WRITE_PARTS_MAX];
        for (slice, part) in slices.iter_mut().zip(&self.parts).skip(1) {
            *slice = io::IoSlice::new(part.as_slice());
        }
        let count = self.parts.len().min(WRITE_PARTS_MAX);
        Pin::new(stream).poll_write_vectored(context, &slices[..count])
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn replies_leave_in_order_through_a_narrow_stream() {
        let (mut near, mut far) = tokio::io::duplex(3);
        let mut outbox = Outbox::default();
        let mut buffer = b"one".to_vec();
        outbox.append(&mut buffer);
        outbox.push(Bytes::from_static(b"large"));
        buffer.extend_from_slice(b"two");
        outbox.append(&mut buffer);
        assert_eq!((outbox.len(), buffer.len()), (11, 0));
        let mut read = vec![0; 11];
        let written = poll_fn(|context| outbox.poll_write(&mut near, context));
        let (written, got) = tokio::join!(written, far.read_exact(&mut read));
        assert!(written.is_ok() && got.is_ok());
        assert_eq!(read, b"onelargetwo");
        assert!(outbox.is_empty() && outbox.sent() == 11);
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_keeps_no_lent_value() {
        let (mut near, mut far) = tokio::io::duplex(3);
        let value = Bytes::from(b"value".to_vec());
        let mut outbox = Outbox::default();
        outbox.push_lent(value.clone());
        outbox.push_lent(value.clone());
        let polled = poll_fn(|context| Poll::Ready(outbox.poll_write(&mut near, context))).await;
        assert!(polled.is_pending() && value.is_unique());
        let mut read = vec![0; 14];
        let written = poll_fn(|context| outbox.poll_write(&mut near, context));
        let (written, got) = tokio::join!(written, far.read_exact(&mut read));
        assert!(written.is_ok() && got.is_ok() && outbox.is_empty());
        assert_eq!(read, b"value\r\nvalue\r\n");
    }

    #[tokio::test]
    async fn a_message_leaves_together_with_the_reply_before_it() {
        let (mut near, mut far) = tokio::io::duplex(100);
        let mut outbox = Outbox::default();
        outbox.append(&mut b"reply".to_vec());
        outbox.push_all(vec![Bytes::from_static(b"message")]);
        assert_eq!((outbox.parts.len(), outbox.len()), (1, 12));
        poll_fn(|context| outbox.poll_write(&mut near, context)).await.unwrap();
        let mut read = vec![0; 12];
        far.read_exact(&mut read).await.unwrap();
        assert_eq!((&*read, outbox.len()), (&b"replymessage"[..], 0));
        outbox.push_all(Vec::new());
        assert!(outbox.is_empty());
    }

    #[test]
    fn a_message_also_joins_a_reply_that_was_not_copied() {
        let mut outbox = Outbox::default();
        outbox.push(Bytes::from_static(b"reply"));
        outbox.push_all(vec![Bytes::from_static(b"message")]);
        assert_eq!((outbox.parts[0].as_slice(), outbox.len()), (&b"replymessage"[..], 12));
    }
}
