//! The *backlog* of a connection: a program or a message in flight, and the requests that are
//! pipelined behind it.
//!
//! A script may use any key, so each request waits for its turn. A waiting request may *offer* its
//! program. The first request can then run the offers as a group commit, and hand out their
//! replies. The connection's limit of replies in flight bounds the backlog.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

use chickadee_peer::wire::operation::OperationReply;
use chickadee_system::runtime::tasks::lock;

use super::class::RequestClass;
use super::plan::KeySpan;
use super::program::Program;

/// The round trips of a group commit, roughly. Requests that need fewer run one by one.
const GROUP_ROUND_TRIPS: usize = 7;
/// The same for requests in one slot. Alone they need no locks, while their group commit makes the
/// slot's other clients wait.
const ONE_SLOT_ROUND_TRIPS: usize = 20;
/// The number of requests that run one by one after a group commit has failed.
const BACKOFF_REQUESTS: usize = 16;

/// A program that may run in a group commit.
#[derive(Debug)]
pub(crate) struct Offer {
    pub(crate) program: Arc<Program>,
    pub(crate) span: KeySpan,
}

impl Offer {
    /// Returns the round trips that the program needs alone, roughly.
    const fn round_trips(&self) -> usize {
        match self.span {
            KeySpan::ManySlots | KeySpan::Patterns(_) => 6,
            KeySpan::OneSlot(_) => 2,
            KeySpan::Unbound => 1,
        }
    }
}

/// The requests of a backlog, numbered in their order. Call `push`, optionally `offer`, then
/// `poll_turn`, and finally `end`.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    state: Mutex<State>,
    is_open: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// The number of the first entry.
    first: usize,
    entries: VecDeque<Entry>,
}

#[derive(Debug)]
struct Entry {
    class: RequestClass,
    /// Whether it waits for all earlier requests, whatever their class.
    waits: bool,

    offer: Option<Offer>,
    reply: Option<OperationReply>,
    has_started: bool,
    has_ended: bool,
    waker: Option<Waker>,
}

impl State {
    fn entry(&mut self, number: usize) -> &mut Entry {
        &mut self.entries[number - self.first]
    }

    fn wake(&mut self, number: usize) {
        if let Some(waker) =
            self.entries.get_mut(number - self.first).and_then(|it| it.waker.take())
        {
            waker.wake();
        }
    }

    /// Returns whether the entry at `index` may be in flight together with the preceding one.
    fn overlaps(&self, index: usize) -> bool {
        index > 0
            && self.entries.get(index).is_some_and(|entry| {
                matches!(entry.class, RequestClass::Command | RequestClass::Message)
                    && entry.class == self.entries[index - 1].class
                    && !entry.waits
            })
    }
}

impl Backlog {
    #[inline]
    pub(super) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Relaxed)
    }

    /// Returns whether there is more than one request.
    pub(crate) fn has_several(&self) -> bool {
        lock(&self.state).entries.len() > 1
    }

    /// Appends a request, and returns its number.
    pub(crate) fn push(&self, class: RequestClass) -> usize {
        let mut state = lock(&self.state);
        let entry = Entry {
            class,
            waits: false,
            offer: None,
            reply: None,
            has_started: false,
            has_ended: false,
            waker: None,
        };
        state.entries.push_back(entry);
        self.is_open.store(true, Ordering::Relaxed);
        state.first + state.entries.len() - 1
    }

    /// Makes a request wait for all earlier ones.
    pub(crate) fn keep_order(&self, number: usize) {
        lock(&self.state).entry(number).waits = true;
    }

    pub(crate) fn offer(&self, number: usize, offer: Offer) {
        lock(&self.state).entry(number).offer = Some(offer);
    }

    /// Returns the reply of a request that has run in a group commit, or `None` when it may start.
    pub(crate) fn poll_turn(&self, number: usize, waker: &Waker) -> Poll<Option<OperationReply>> {
        let mut state = lock(&self.state);
        let index = number - state.first;
        let reply = state.entry(number).reply.take();
        if reply.is_some()
            || index == 0
            || state.overlaps(index) && state.entries[index - 1].has_started
        {
            return Poll::Ready(reply);
        }
        state.entry(number).waker = Some(waker.clone());
        Poll::Pending
    }

    /// Returns up to `most` programs that the first request should run as a group commit, beginning
    /// with its own; `None` if that would save nothing.
    pub(crate) fn group(&self, number: usize, most: usize) -> Option<Vec<Arc<Program>>> {
        let state = lock(&self.state);
        if number != state.first {
            return None;
        }
        let offers = || state.entries.iter().take(most).map_while(|entry| entry.offer.as_ref());
        let serial = offers().enumerate().filter(|(index, _)| !state.overlaps(*index));
        let round_trips: usize = serial.map(|(_, offer)| offer.round_trips()).sum();
        let span = offers().next()?.span;
        let is_one_slot = matches!(span, KeySpan::OneSlot(_)) && offers().all(|it| it.span == span);
        let cost = if is_one_slot { ONE_SLOT_ROUND_TRIPS } else { GROUP_ROUND_TRIPS };
        (round_trips > cost).then(|| offers().map(|offer| Arc::clone(&offer.program)).collect())
    }

    /// Hands out the replies of the first request's group commit, and returns its own.
    pub(crate) fn end_group(&self, replies: Vec<OperationReply>) -> Option<OperationReply> {
        let mut state = lock(&self.state);
        if replies.is_empty() {
            state.entries.iter_mut().take(BACKOFF_REQUESTS).for_each(|entry| entry.offer = None);
        }
        let mut replies = replies.into_iter();
        let own = replies.next();
        for (entry, reply) in state.entries.iter_mut().skip(1).zip(replies) {
            entry.reply = Some(reply);
        }
        own
    }

    /// Notes that a request is in flight.
    pub(crate) fn note_started(&self, number: usize) {
        let mut state = lock(&self.state);
        state.entry(number).has_started = true;
        state.wake(number + 1);
    }

    /// Removes a request, and passes the turn on.
    pub(crate) fn end(&self, number: usize) {
        let state = &mut *lock(&self.state);
        state.entry(number).has_ended = true;
        state.entry(number).offer = None;
        while state.entries.pop_front_if(|entry| entry.has_ended).is_some() {
            state.first += 1;
        }
        state.wake(state.first);
        if state.entries.is_empty() {
            state.entries.shrink_to(4);
            self.is_open.store(false, Ordering::Relaxed);
        }
    }
}
