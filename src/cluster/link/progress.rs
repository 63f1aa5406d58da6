//! Cumulative acknowledgements, for writes that wait for a single replica.
//!
//! A queue numbers such writes, and one answer advances the number up to which all have been
//! applied. Any other outcome *splits* the sequence: each unacknowledged write gets a counter, and
//! later writes begin a new sequence.

use std::collections::VecDeque;
use std::mem;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::task::Waker;

use crate::runtime::tasks::lock;

/// The acknowledged part of one sequence of writes. `C` is the counter of a single write.
#[derive(Debug)]
pub(super) struct Progress<C> {
    /// The number of the first unacknowledged write, at which `wakers` and `counters` begin. It
    /// changes under the lock, and never after the split.
    next: AtomicU64,
    waiters: Mutex<Waiters<C>>,
    counters: OnceLock<Vec<C>>,
}

#[derive(Debug)]
struct Waiters<C> {
    wakers: VecDeque<Option<Waker>>,
    /// The counters of reads that wait for the write with a number.
    observers: Vec<(u64, C)>,
}

/// The state of one write.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum WriteState<'a, C> {
    Acknowledged,
    InFlight,
    /// This counter decides.
    Counted(&'a C),
}

impl<C> Default for Progress<C> {
    fn default() -> Self {
        let waiters = Mutex::new(Waiters { wakers: VecDeque::new(), observers: Vec::new() });
        Self { next: AtomicU64::new(0), waiters, counters: OnceLock::new() }
    }
}

impl<C> Progress<C> {
    /// Returns the number of the first unacknowledged write.
    pub(super) fn next(&self) -> u64 {
        self.next.load(Ordering::Acquire)
    }

    /// Returns the index of a write in the lists; `None` if it is acknowledged.
    #[expect(clippy::cast_possible_truncation, reason = "unacknowledged writes are in memory")]
    fn index(&self, number: u64) -> Option<usize> {
        number.checked_sub(self.next()).map(|index| index as usize)
    }

    #[inline]
    pub(super) fn state(&self, number: u64) -> WriteState<'_, C> {
        // The counters are read first, because the index is final only once they exist.
        match (self.counters.get(), self.index(number)) {
            (_, None) => WriteState::Acknowledged,
            (None, Some(_)) => WriteState::InFlight,
            (Some(counters), Some(index)) => WriteState::Counted(&counters[index]),
        }
    }

    /// Returns a write's state. If it is in flight, `waker` is woken when that changes.
    #[inline]
    pub(super) fn watch(&self, number: u64, waker: &Waker) -> WriteState<'_, C> {
        if self.index(number).is_none() {
            return WriteState::Acknowledged;
        }
        let wakers = &mut lock(&self.waiters).wakers;
        if let (None, Some(index)) = (self.counters.get(), self.index(number)) {
            while wakers.len() <= index {
                wakers.push_back(None);
            }
            match &mut wakers[index] {
                Some(known) => known.clone_from(waker),
                vacant => *vacant = Some(waker.clone()),
            }
        }
        self.state(number)
    }

    /// Returns a write's state. If it is in flight, `observer` is kept until that changes.
    pub(super) fn observe(&self, number: u64, observer: C) -> WriteState<'_, C> {
        let mut waiters = lock(&self.waiters);
        let state = self.state(number);
        if matches!(state, WriteState::InFlight) {
            waiters.observers.push((number, observer));
        }
        state
    }

    /// Acknowledges the next `count` writes, and passes their observers to `release`.
    pub(super) fn advance(&self, count: usize, release: impl FnMut(C)) {
        let Waiters { wakers, observers } = &mut *lock(&self.waiters);
        let next = self.next() + count as u64;
        self.next.store(next, Ordering::Release);
        (0..count).map_while(|_| wakers.pop_front()).flatten().for_each(Waker::wake);
        observers.extract_if(.., |(number, _)| *number < next).map(|(_, it)| it).for_each(release);
    }

    /// Ends the sequence. `counters` has one counter for each unacknowledged write, in order.
    /// `attach` moves an observer to the counter of its write.
    pub(super) fn split(&self, counters: Vec<C>, mut attach: impl FnMut(&C, C)) {
        let Waiters { wakers, observers } = &mut *lock(&self.waiters);
        self.counters.get_or_init(|| counters);
        for (number, observer) in mem::take(observers) {
            if let WriteState::Counted(counter) = self.state(number) {
                attach(counter, observer);
            }
        }
        mem::take(wakers).into_iter().flatten().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Wake;

    use super::WriteState::{Acknowledged, Counted, InFlight};
    use super::*;

    #[derive(Default)]
    struct WakeCount(AtomicU64);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_waiter_is_woken_once_when_its_write_changes_state() {
        let progress = Progress::default();
        let waiters = [1, 3].map(|number| (number, Arc::new(WakeCount::default())));
        for (number, count) in waiters.iter().chain(&waiters) {
            assert_eq!(progress.watch(*number, &Arc::clone(count).into()), InFlight);
        }
        let woken = || waiters.each_ref().map(|(_, count)| count.0.load(Ordering::Relaxed));
        progress.advance(1, drop);
        assert_eq!(woken(), [0, 0]);
        progress.advance(1, drop);
        assert_eq!(woken(), [1, 0]);
        progress.split(vec!['c', 'd'], |_, _| {});
        assert_eq!(woken(), [1, 1]);
        let states = [1, 2, 3].map(|number| progress.state(number));
        assert_eq!(states, [Acknowledged, Counted(&'c'), Counted(&'d')]);
    }
}
