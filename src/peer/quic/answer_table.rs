//! The numbered places in which a lane's callers find their answers.
//!
//! A place is reused once its call has ended and its caller has taken the answer or has gone.

use std::mem;
use std::task::{Poll, Waker};

use crate::Answer;

/// The obligation to fill one place.
#[must_use = "the caller waits until its place is filled"]
pub(super) struct Waiter(usize);

impl Waiter {
    pub(super) const fn place(&self) -> usize {
        self.0
    }
}

#[derive(Default)]
pub(super) struct AnswerTable {
    places: Vec<Place>,
    free: Vec<usize>,
}

enum Place {
    /// No caller waits. The call may still be in flight.
    Unclaimed,
    Awaited(Option<Waker>),
    Filled(Answer),
}

impl AnswerTable {
    /// Reserves a place for a new call.
    pub(super) fn reserve(&mut self) -> Waiter {
        let place = self.free.pop().unwrap_or_else(|| {
            self.places.push(Place::Unclaimed);
            self.places.len() - 1
        });
        self.places[place] = Place::Awaited(None);
        Waiter(place)
    }

    /// Returns whether the caller still waits for the answer.
    pub(super) fn is_awaited(&self, waiter: &Waiter) -> bool {
        matches!(self.places[waiter.place()], Place::Awaited(_))
    }

    /// Ends a call, and wakes its caller.
    pub(super) fn fill(&mut self, Waiter(place): Waiter, answer: Answer) {
        let Place::Awaited(waker) = &mut self.places[place] else { return self.free.push(place) };
        if let Some(waker) = waker.take() {
            waker.wake();
        }
        self.places[place] = Place::Filled(answer);
    }

    /// Takes the answer, which releases the place.
    pub(super) fn poll(&mut self, place: usize, waker: &Waker) -> Poll<Answer> {
        match &mut self.places[place] {
            Place::Awaited(Some(known)) => known.clone_from(waker),
            Place::Awaited(vacant) => *vacant = Some(waker.clone()),
            _ => return self.release(place).map_or(Poll::Pending, Poll::Ready),
        }
        Poll::Pending
    }

    /// Ends the caller's claim to a place, and returns the answer if it has arrived.
    pub(super) fn release(&mut self, place: usize) -> Option<Answer> {
        let Place::Filled(answer) = mem::replace(&mut self.places[place], Place::Unclaimed) else {
            return None;
        };
        self.free.push(place);
        Some(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_reused_only_when_both_sides_are_done() {
        let mut table = AnswerTable::default();
        let abandoned = table.reserve();
        assert_eq!(table.release(0), None);
        let awaited = table.reserve();
        table.fill(abandoned, Ok("late".into()));
        assert_eq!(table.poll(1, Waker::noop()), Poll::Pending);
        table.fill(awaited, Ok("own".into()));
        assert_eq!([table.reserve().place(), table.reserve().place()], [0, 2]);
        assert_eq!(table.poll(0, Waker::noop()), Poll::Pending);
        assert_eq!(table.poll(1, Waker::noop()), Poll::Ready(Ok("own".into())));
        assert_eq!(table.reserve().place(), 1);
    }
}
