//! Replies of one batch in the order of the requests, some of them still under way.
//!
//! What is answered at once is appended to one buffer. What is under way is a future with its
//! place in that buffer; [`Replies::await_all`] polls those which were woken, and only those, until
//! all are there, so that a retry of one never waits for another.

use std::future::poll_fn;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use crate::limits;
use crate::runtime::tasks::BoxFuture;
use crate::server::connection::outbox::Outbox;
use crate::server::{Awaited, Came, InBundle, Sent, acknowledgements};
use bytes::Bytes;

/// The replies of one batch.
#[derive(Default)]
pub(in crate::server) struct Replies {
    /// What was answered at once, end to end.
    pub(in crate::server) ready: Vec<u8>,
    waiting: Vec<Waiting>,
    /// Replies to commands that were sent together.
    together: Vec<Together>,
    /// Writes whose replies are in `ready`, and count once copies have acknowledged them.
    written: Vec<Awaited>,
    /// Where those replies are.
    places: Vec<Range<usize>>,
    parent: Arc<Parent>,
}

/// A reply under way.
struct Waiting {
    /// Its place: before this byte of `ready`.
    at: usize,
    /// Whether the client wants to see it.
    wanted: bool,
    state: State,
}

/// Replies that come together.
struct Together {
    sent: Sent,
    alarm: Arc<Alarm>,
}

enum State {
    Pending(BoxFuture<'static, Bytes>, Arc<Alarm>),
    /// It comes with others.
    InBundle(InBundle),
    Done(Bytes),
}

/// The waker of the connection's task.
#[derive(Default)]
struct Parent(Mutex<Option<Waker>>);

/// The waker of one future: notes which one it is and wakes the task.
struct Alarm {
    woken: AtomicBool,
    parent: Arc<Parent>,
}

impl Alarm {
    /// One that has rung: the future was never polled.
    fn new(parent: &Arc<Parent>) -> Arc<Self> {
        Arc::new(Self { woken: AtomicBool::new(true), parent: Arc::clone(parent) })
    }

    /// Polls the future if it was woken.
    fn poll<T>(self: &Arc<Self>, future: &mut BoxFuture<'static, T>) -> Poll<T> {
        if !self.woken.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        let waker = Waker::from(Arc::clone(self));
        future.as_mut().poll(&mut Context::from_waker(&waker))
    }
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.woken.store(true, Ordering::Release);
        let waker = self.parent.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl Replies {
    /// Adds a reply that is under way behind all others.
    pub(in crate::server) fn wait_for(&mut self, reply: BoxFuture<'static, Bytes>, wanted: bool) {
        let state = State::Pending(reply, Alarm::new(&self.parent));
        self.waiting.push(Waiting { at: self.ready.len(), wanted, state });
    }

    /// Adds a reply that comes with others, behind all others.
    pub(in crate::server) fn wait_in(&mut self, place: InBundle, wanted: bool) {
        let state = State::InBundle(place);
        self.waiting.push(Waiting { at: self.ready.len(), wanted, state });
    }

    /// Waits for the replies that come together as well.
    pub(in crate::server) fn wait_for_all(&mut self, sent: Sent) {
        self.together.push(Together { sent, alarm: Alarm::new(&self.parent) });
    }

    /// Notes that the reply from `from` on counts once copies have acknowledged its write.
    pub(in crate::server) fn acknowledge(&mut self, awaited: Awaited, from: usize) {
        self.written.push(awaited);
        self.places.push(from..self.ready.len());
    }

    /// Takes back what was appended from `from` on: the client does not want to see it.
    pub(in crate::server) fn hide(&mut self, from: usize) {
        self.ready.truncate(from);
        if let Some(place) = self.places.last_mut().filter(|place| place.start >= from) {
            *place = from..from;
        }
    }

    /// Waits until copies have acknowledged all writes. A reply of which `of` says that its
    /// write's outcome is not known gives way to what it says.
    pub(in crate::server) async fn count(&mut self, mut of: impl FnMut(&Awaited) -> Option<Bytes>) {
        acknowledgements(&self.written).await;
        // The last one first: what is before it stays in its place.
        for (awaited, place) in self.written.drain(..).zip(self.places.drain(..)).rev() {
            let Some(text) = of(&awaited).filter(|_| !place.is_empty()) else { continue };
            for behind in self.waiting.iter_mut().filter(|waiting| waiting.at >= place.end) {
                behind.at = behind.at - place.len() + text.len();
            }
            self.ready.splice(place, text);
        }
    }

    /// How many replies had to be waited for.
    pub(in crate::server) const fn under_way(&self) -> usize {
        self.waiting.len()
    }

    /// Whether no reply had to be waited for.
    pub(in crate::server) const fn all_at_once(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Waits until every reply is there; `false` as soon as those that are there exceed `max`
    /// bytes together. `holds` is told how many bytes they are meanwhile.
    #[must_use]
    pub(in crate::server) async fn await_all(
        &mut self,
        max: u64,
        mut holds: impl FnMut(usize),
    ) -> bool {
        if !self.waiting.is_empty() {
            return poll_fn(|context| self.poll_all(context, max, &mut holds)).await;
        }
        holds(self.ready.len());
        self.ready.len() as u64 <= max
    }

    fn poll_all(
        &mut self,
        context: &Context<'_>,
        max: u64,
        holds: &mut impl FnMut(usize),
    ) -> Poll<bool> {
        *self.parent.0.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(context.waker().clone());
        let Self { together, waiting, parent, .. } = self;
        together.retain_mut(|Together { sent, alarm }| {
            let Poll::Ready(came) = alarm.poll(&mut sent.replies) else { return true };
            let mut came = came.into_iter().enumerate();
            for waiting in &mut *waiting {
                let State::InBundle(InBundle { bundle, at }) = waiting.state else { continue };
                if bundle == sent.number {
                    waiting.state = match came.find(|(nth, _)| *nth == at).map(|(_, came)| came) {
                        Some(Came::GoesOn(reply)) => State::Pending(reply, Alarm::new(parent)),
                        Some(Came::Reply(reply)) if waiting.wanted => State::Done(reply),
                        _ => State::Done(Bytes::new()),
                    };
                }
            }
            false
        });
        let mut pending = !together.is_empty();
        for waiting in waiting {
            let State::Pending(future, alarm) = &mut waiting.state else { continue };
            match alarm.poll(future) {
                Poll::Ready(reply) if waiting.wanted => waiting.state = State::Done(reply),
                Poll::Ready(_) => waiting.state = State::Done(Bytes::new()),
                Poll::Pending => pending = true,
            }
        }
        let length = self.len();
        holds(length);
        if length as u64 > max {
            Poll::Ready(false)
        } else if pending {
            Poll::Pending
        } else {
            Poll::Ready(true)
        }
    }

    /// Replies that had to be waited for and are there.
    pub(in crate::server) fn late(&self) -> impl Iterator<Item = &Bytes> {
        self.waiting.iter().filter_map(|waiting| match &waiting.state {
            State::Done(reply) => Some(reply),
            State::Pending(..) | State::InBundle(_) => None,
        })
    }

    /// Bytes that are there.
    pub(in crate::server) fn len(&self) -> usize {
        self.ready.len() + self.late().map(Bytes::len).sum::<usize>()
    }

    /// Gives the replies to the outbox, in one piece unless some are large, and forgets
    /// them.
    pub(in crate::server) fn leave(&mut self, outbox: &mut Outbox) {
        if self.waiting.is_empty() {
            return outbox.append(&mut self.ready);
        }
        let (mut joined, mut from) = (outbox.buffer(), 0);
        for waiting in self.waiting.drain(..) {
            joined.extend_from_slice(self.ready.get(from..waiting.at).unwrap_or_default());
            from = waiting.at;
            let State::Done(reply) = waiting.state else { continue };
            if joined.len() + reply.len() > limits::BUFFER_KEPT_MAX {
                outbox.append(&mut joined);
                outbox.push(reply);
            } else {
                joined.extend_from_slice(&reply);
            }
        }
        joined.extend_from_slice(self.ready.get(from..).unwrap_or_default());
        self.ready.clear();
        outbox.append(&mut joined);
    }

    /// Forgets all replies; what is under way goes on without anyone waiting for it.
    pub(in crate::server) fn clear(&mut self) {
        self.ready.clear();
        self.ready.shrink_to(limits::BUFFER_KEPT_MAX);
        self.waiting.clear();
        self.together.clear();
        self.written.clear();
        self.places.clear();
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    fn reply(from: oneshot::Receiver<&'static str>) -> BoxFuture<'static, Bytes> {
        Box::pin(async move { Bytes::from(from.await.unwrap_or("lost")) })
    }

    #[tokio::test]
    async fn replies_leave_in_order_whatever_comes_first() {
        let mut replies = Replies::default();
        let (first, first_reply) = oneshot::channel();
        let (second, second_reply) = oneshot::channel();
        let (hidden, hidden_reply) = oneshot::channel();
        replies.ready.extend_from_slice(b"a");
        replies.wait_for(reply(first_reply), true);
        replies.ready.extend_from_slice(b"b");
        replies.wait_for(reply(hidden_reply), false);
        replies.wait_for(reply(second_reply), true);
        replies.ready.extend_from_slice(b"c");
        second.send("2").unwrap();
        let late = async {
            tokio::task::yield_now().await;
            hidden.send("x").unwrap();
            tokio::task::yield_now().await;
            first.send("1").unwrap();
        };
        let (within, ()) = tokio::join!(replies.await_all(5, |_| {}), late);
        assert!(within);
        let (mut outbox, mut out) = (Outbox::default(), Vec::new());
        assert_eq!(replies.len(), 5);
        replies.leave(&mut outbox);
        poll_fn(|context| outbox.poll_write(&mut out, context)).await.unwrap();
        assert_eq!(out, b"a1b2c");
        assert!(replies.all_at_once() && replies.ready.is_empty());
    }

    #[tokio::test]
    async fn replies_beyond_the_bound_are_not_waited_for() {
        let mut replies = Replies::default();
        let (large, large_reply) = oneshot::channel();
        let (_never, never_reply) = oneshot::channel();
        replies.wait_for(reply(large_reply), true);
        replies.wait_for(reply(never_reply), true);
        large.send("more than that").unwrap();
        let mut held = 0;
        assert!(!replies.await_all(5, |bytes| held = bytes).await);
        assert_eq!(held, 14);
    }
}
