//! Counts the acknowledgements of a write, and decides when there are enough. Does no I/O.
//!
//! | a replica's answer | meaning | the primary |
//! |---|---|---|
//! | `InSync` | applied | counts it |
//! | `OutOfSync` | applied, but the copy is still syncing | does not count it |
//! | `Superseded` | has a newer version | counts it if that version has the same origin |
//! | `Gap` | applied, but the preceding write is missing | repairs the slot, and asks again |
//! | `MissingBase` | lacks the version that the change applies to | sends the full value |
//! | `Partial` | has only parts of a large collection | does not count it, and repairs the slot |
//! | `Unwanted` | has no copy, and is not syncing | does not count it |
//! | `Refused` | answers no write of this node | strikes or repairs it |
//! | `Deposed` | knows a higher term | gives up its role |
//!
//! A write waits for every holder, until that has answered or is struck. One that could not be
//! queued or delivered waits for the repair of its slot.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use chickadee_base::types::Slot;
use chickadee_peer::wire::message::ApplyOutcome;
use chickadee_system::runtime::clock::{Alarm, Clock, timer_now, within};
use chickadee_system::runtime::tasks::lock;
use tokio::time::{Instant as TimerInstant, Sleep, sleep_until};

/// The result of waiting for a write's acknowledgements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The required number of copies have applied the write.
    Enough,
    /// Every replica has answered or was given up on, and too few applied the write.
    Short,
    /// A replica knows a higher term, or this node was fenced. The write may or may not survive.
    Deposed,
}

/// The acknowledgement counter of one write, shared by the queues to its replicas.
#[derive(Debug)]
pub(crate) struct AckCounter {
    state: Mutex<AckState>,
    /// Whether an answer has released the verdict `Enough`. Reading this takes no lock.
    is_confirmed: AtomicBool,
    /// The slot of a write. Without one, the counter waits for no strike and no repair.
    slot: Option<Slot>,
    /// Whether the write rests on earlier ones, so that a dirty copy's answer does not count.
    needs_repair: AtomicBool,
}

#[derive(Debug, Default)]
struct AckState {
    /// Acknowledgements still needed.
    needed: u8,
    /// Replicas that may still acknowledge.
    waiting: u8,
    /// Whether a copy that is out of sync counts too.
    accepts_any_copy: bool,
    verdict: Option<Verdict>,
    waker: Option<Waker>,
    /// Whether the wait for a copy has ended without its answer.
    is_missed: bool,
    hold: Option<LeaseHold>,
    /// The counters of the reads that wait for the same verdict.
    observers: Vec<Arc<AckCounter>>,
}

/// The delay of a verdict while a copy may read the old value under a lease. It ends when all
/// copies have answered, or else with the lease.
#[derive(Debug)]
struct LeaseHold {
    end: TimerInstant,
    timer: Option<Pin<Box<Sleep>>>,
}

/// A write that was executed on this node. Its reply is valid once enough copies have acknowledged
/// it.
#[derive(Debug)]
pub struct PendingWrite {
    acks: Arc<AckCounter>,
    /// The time to wait for acknowledgements, which is longer for a large value.
    timeout: Duration,
    is_leased: bool,
    /// Whether the operation has only read, and waits for another write or for a lease.
    is_read: bool,
    /// A further wait. It only delays the verdict of a write, while a read needs both.
    gate: Option<Arc<AckCounter>>,
}

impl PendingWrite {
    pub(crate) const fn new(acks: Arc<AckCounter>, timeout: Duration) -> Self {
        Self { acks, timeout, is_leased: false, is_read: false, gate: None }
    }

    /// Creates the wait of an operation that has changed nothing.
    pub(crate) const fn of_read(acks: Arc<AckCounter>, timeout: Duration) -> Self {
        Self { acks, timeout, is_leased: false, is_read: true, gate: None }
    }

    /// Returns whether the operation has changed nothing, and so may run again.
    pub(crate) const fn is_read(&self) -> bool {
        self.is_read
    }

    /// Delays the verdict of `write` until `gate` has one.
    pub(crate) fn behind(write: Option<Self>, gate: Arc<AckCounter>, timeout: Duration) -> Self {
        let write = write.unwrap_or_else(|| Self::new(AckCounter::new(0, 0), timeout));
        Self { gate: Some(gate), ..write }
    }

    /// Returns whether the reply waits for more than the replicas.
    pub(crate) const fn is_gated(&self) -> bool {
        self.gate.is_some()
    }

    /// Returns whether `acks` is this write's counter.
    pub(super) fn is_counted_by(&self, acks: &Arc<AckCounter>) -> bool {
        Arc::ptr_eq(&self.acks, acks)
    }

    /// Replaces the timeout.
    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Returns the verdict, or `None` if there is none yet.
    pub(crate) fn verdict(&self) -> Option<Verdict> {
        match (self.acks.verdict(), &self.gate) {
            (Some(Verdict::Enough), Some(gate)) if self.is_read => gate.verdict(),
            (verdict, _) => verdict,
        }
    }

    /// Makes a read wait for `other` too.
    pub(crate) fn and(self, other: Self) -> Self {
        Self { gate: Some(other.acks), ..self }
    }

    /// Records whether the write's slot was under a read lease.
    pub(crate) fn with_lease(self, is_leased: bool) -> Self {
        Self { is_leased, ..self }
    }

    /// Returns whether a replica may serve the value before this write until there is a verdict.
    pub const fn is_leased(&self) -> bool {
        self.is_leased
    }

    /// Returns the identity of the write's counter, if one copy is left to answer, and its
    /// acknowledgement completes the write.
    pub(crate) fn awaiting_last_copy(&self) -> Option<*const AckCounter> {
        if self.is_read || self.is_gated() {
            return None;
        }
        let state = lock(&self.acks.state);
        matches!(*state, AckState { needed: 1, waiting: 1, verdict: None, is_missed: false, .. })
            .then(|| Arc::as_ptr(&self.acks))
    }

    /// Returns the time to wait for acknowledgements.
    pub(crate) const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Like [`acknowledgements`], with a timer that the caller keeps from one batch to the next.
    pub async fn await_all(mut writes: &[Self], alarm: &mut Alarm) {
        let Some(timeout) = writes.iter().map(Self::timeout).max() else { return };
        let deadline = timer_now() + timeout;
        poll_fn(|context| match Self::poll_all(&mut writes, context) {
            Poll::Ready(()) => Poll::Ready(()),
            Poll::Pending => alarm.poll_until(context, deadline),
        })
        .await;
    }

    /// Removes the writes with a verdict from the front of `writes`. Is ready once none is left.
    fn poll_all(writes: &mut &[Self], context: &mut Context<'_>) -> Poll<()> {
        while let [next, rest @ ..] = *writes {
            ready!(next.poll(context));
            *writes = rest;
        }
        Poll::Ready(())
    }

    fn poll(&self, context: &mut Context<'_>) -> Poll<()> {
        ready!(self.acks.poll(context));
        self.gate.as_ref().map_or(Poll::Ready(()), |gate| gate.poll(context))
    }
}

impl AckCounter {
    #[inline]
    fn verdict(&self) -> Option<Verdict> {
        if self.is_confirmed() {
            Some(Verdict::Enough)
        } else {
            lock(&self.state).released_verdict()
        }
    }

    #[inline]
    fn poll(&self, context: &mut Context<'_>) -> Poll<()> {
        if self.is_confirmed.load(Ordering::Acquire) {
            return Poll::Ready(());
        }
        let mut state = lock(&self.state);
        if let AckState { verdict: Some(_), hold: Some(hold), .. } = &mut *state {
            let timer = hold.timer.get_or_insert_with(|| Box::pin(sleep_until(hold.end)));
            if timer.as_mut().poll(context).is_ready() {
                state.release();
            }
        }
        if state.released_verdict().is_some() {
            return Poll::Ready(());
        }
        state.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

/// Waits until all these writes have a verdict, or the longest of their timeouts has passed.
pub(crate) async fn acknowledgements(mut of: &[PendingWrite]) {
    let Some(timeout) = of.iter().map(|awaited| awaited.timeout).max() else { return };
    let all = poll_fn(|context| PendingWrite::poll_all(&mut of, context));
    let _timed_out = within(timeout, all).await;
}

/// Like [`acknowledgements`], without a timer. The caller, which waits for many such futures, must
/// poll them periodically.
pub(crate) fn polled_acknowledgements(
    mut of: &[PendingWrite],
    clock: &dyn Clock,
) -> impl Future<Output = ()> {
    let mut first_poll = None;
    poll_fn(move |context| {
        if PendingWrite::poll_all(&mut of, context).is_ready() {
            return Poll::Ready(());
        }
        let now = clock.roughly();
        let waited = now.saturating_sub(*first_poll.get_or_insert(now));
        if of.iter().any(|it| waited < it.timeout) { Poll::Pending } else { Poll::Ready(()) }
    })
}

/// A write batch that a replica could not apply because it lacks the values that the items change.
pub(crate) struct UnappliedWriteBatch {
    /// The write batch's items, as indexes into the message.
    pub(crate) items: Range<usize>,
    /// Whether the replica lacks only parts of large values, and has applied the rest.
    pub(crate) is_partial: bool,
    /// The counter that waits for the write batch's outcome.
    pub(crate) acks: Option<Arc<AckCounter>>,
}

/// Derives a write batch's outcome from those of its items. For `items`, `None` or an empty list
/// means that an in-sync replica applied them all.
///
/// The last item decides. That covers `Deposed` and `Unwanted`, which a replica answers for all
/// items of a write batch. But `MissingBase` or `Partial` for any item takes precedence, because
/// the replica has the write batch only after the missing values have been sent.
pub(crate) fn outcome(items: Option<&[ApplyOutcome]>) -> ApplyOutcome {
    let Some(items @ [.., last]) = items else { return ApplyOutcome::InSync };
    // An item that lost to another node's version keeps the whole write batch from counting.
    let overruled = ApplyOutcome::Superseded { same_origin: false };
    [ApplyOutcome::Refused, ApplyOutcome::MissingBase, ApplyOutcome::Partial, overruled]
        .into_iter()
        .find(|it| items.contains(it))
        .unwrap_or(*last)
}

impl AckCounter {
    /// Creates a counter that needs `needed` acknowledgements from `waiting` replicas.
    pub(crate) fn new(needed: u8, waiting: u8) -> Arc<Self> {
        Self::of_write(None, needed, waiting)
    }

    /// Like [`Self::new`], for a write to `slot` that waits for its holders.
    pub(crate) fn of_write(slot: Option<Slot>, needed: u8, waiting: u8) -> Arc<Self> {
        let mut state = AckState { needed, waiting, ..AckState::default() };
        state.conclude();
        let (is_confirmed, needs_repair) = (AtomicBool::new(false), AtomicBool::new(false));
        Arc::new(Self { state: Mutex::new(state), is_confirmed, slot, needs_repair })
    }

    pub(super) const fn slot(&self) -> Option<Slot> {
        self.slot
    }

    /// Makes the write wait until the holders have all earlier writes of its slot.
    pub(crate) fn await_repair(&self) {
        self.needs_repair.store(true, Ordering::Relaxed);
    }

    pub(super) fn awaits_repair(&self) -> bool {
        self.needs_repair.load(Ordering::Relaxed)
    }

    /// Creates a counter that needs the answer of one copy, in sync or not.
    pub(crate) fn for_any_copy() -> Arc<Self> {
        let counter = Self::new(1, 1);
        lock(&counter.state).accepts_any_copy = true;
        counter
    }

    /// Returns whether the answer of an out-of-sync copy counts.
    pub(crate) fn accepts_any_copy(&self) -> bool {
        lock(&self.state).accepts_any_copy
    }

    /// Returns whether anyone but the caller may still need the verdict.
    pub(super) fn is_awaited(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) > 1
    }

    /// Withholds the verdict until all copies have answered, or until `end`. If a copy `is_missed`,
    /// because it gets no writes, only `end` counts.
    pub(crate) fn hold_until(&self, end: TimerInstant, is_missed: bool) {
        let mut state = lock(&self.state);
        state.is_missed |= is_missed;
        state.hold = Some(LeaseHold { end, timer: None });
    }

    /// Returns whether an answer has completed the write.
    #[inline]
    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Acquire)
    }

    /// Returns a counter that gets its verdict with this one; `None` if this one has it. That
    /// verdict is `Enough`, unless the write may be lost.
    pub(crate) fn observer(&self, now: TimerInstant) -> Option<Arc<Self>> {
        let mut state = lock(&self.state);
        let end = state.hold.as_ref().map(|hold| hold.end).filter(|end| now < *end);
        if state.verdict.is_some() && end.is_none() {
            return None;
        }
        let observer = Self::new(0, u8::from(state.verdict.is_none()));
        if let Some(end) = end {
            observer.hold_until(end, false);
        }
        state.observers.push(Arc::clone(&observer));
        Some(observer)
    }

    /// Ends a wait that no replica takes part in.
    pub(crate) fn open(&self) {
        self.record_answer(ApplyOutcome::InSync);
    }

    /// Counts a replica's answer.
    pub(crate) fn record_answer(&self, applied: ApplyOutcome) {
        let mut state = lock(&self.state);
        state.waiting = state.waiting.saturating_sub(1);
        match applied {
            ApplyOutcome::InSync
            | ApplyOutcome::Gap
            | ApplyOutcome::Superseded { same_origin: true } => {
                state.needed = state.needed.saturating_sub(1);
            }
            ApplyOutcome::OutOfSync if state.accepts_any_copy => state.needed = 0,
            ApplyOutcome::OutOfSync
            | ApplyOutcome::Partial
            | ApplyOutcome::Unwanted
            | ApplyOutcome::Refused
            | ApplyOutcome::MissingBase
            | ApplyOutcome::Superseded { same_origin: false } => {}
            ApplyOutcome::Deposed { .. } => state.decide(Verdict::Deposed),
        }
        state.conclude();
        self.is_confirmed
            .store(state.released_verdict() == Some(Verdict::Enough), Ordering::Release);
    }

    /// Marks the write's outcome as unknown, because this node may have lost its role.
    pub(crate) fn disown(&self) {
        lock(&self.state).decide(Verdict::Deposed);
    }

    /// Stops waiting for one of the replicas.
    pub(crate) fn give_up_one(&self) {
        let mut state = lock(&self.state);
        state.is_missed = true;
        state.waiting = state.waiting.saturating_sub(1);
        state.conclude();
    }
}

impl AckState {
    fn released_verdict(&self) -> Option<Verdict> {
        self.verdict.filter(|verdict| self.hold.is_none() || *verdict == Verdict::Deposed)
    }

    fn release(&mut self) {
        if self.hold.take().is_none() {
            return;
        }
        for observer in &self.observers {
            lock(&observer.state).release();
        }
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn conclude(&mut self) {
        // A copy that answers without applying the write stops reading by itself.
        if self.waiting == 0 && !self.is_missed {
            self.release();
        }
        if self.waiting == 0 {
            self.decide(if self.needed == 0 { Verdict::Enough } else { Verdict::Short });
        }
    }

    fn decide(&mut self, verdict: Verdict) {
        if self.verdict.is_none() {
            debug_assert!(verdict != Verdict::Enough || self.needed == 0, "`Enough` too early");
            debug_assert!(verdict != Verdict::Short || self.waiting == 0, "`Short` too early");
            self.verdict = Some(verdict);
            let shared = if verdict == Verdict::Deposed { verdict } else { Verdict::Enough };
            for observer in &self.observers {
                lock(&observer.state).decide(shared);
            }
            if let Some(waker) = self.waker.take() {
                waker.wake();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::Term;

    use super::*;

    fn verdict(needed: u8, waiting: u8, steps: &[Option<ApplyOutcome>]) -> Option<Verdict> {
        let counter = AckCounter::new(needed, waiting);
        for step in steps {
            match step {
                Some(applied) => counter.record_answer(*applied),
                None => counter.give_up_one(),
            }
        }
        PendingWrite::new(counter, Duration::ZERO).verdict()
    }

    #[test]
    fn the_verdict_waits_until_every_holder_has_answered_or_is_given_up() {
        let applied = Some(ApplyOutcome::InSync);
        assert_eq!([verdict(0, 2, &[]), verdict(1, 2, &[applied])], [None; 2]);
        for last in [applied, Some(ApplyOutcome::OutOfSync), None] {
            assert_eq!(verdict(1, 2, &[applied, last]), Some(Verdict::Enough));
        }
        assert_eq!(verdict(0, 0, &[]), Some(Verdict::Enough));
    }

    #[tokio::test(start_paused = true)]
    async fn many_writes_are_waited_for_at_once() {
        let tallies = [1, 2, 1].map(|holders| AckCounter::new(holders, holders));
        let all = tallies.clone().map(|counter| PendingWrite::new(counter, Duration::from_secs(2)));
        let answers = async {
            for counter in [2, 0, 1, 1].map(|number: usize| &tallies[number]) {
                tokio::time::sleep(Duration::from_millis(100)).await;
                counter.record_answer(ApplyOutcome::InSync);
            }
        };
        let began = timer_now();
        tokio::join!(acknowledgements(&all), answers);
        assert_eq!(timer_now(), began + Duration::from_millis(400));
        assert!(all.iter().all(|awaited| awaited.verdict() == Some(Verdict::Enough)));
        let silent = [PendingWrite::new(AckCounter::new(1, 1), Duration::from_secs(2))];
        acknowledgements(&silent).await;
        assert_eq!(silent[0].verdict(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_without_a_timer_ends_at_the_first_poll_after_its_timeout() {
        let second = Duration::from_secs(1);
        let clock = crate::tests::clock();
        let silent = [1, 3].map(|it| PendingWrite::new(AckCounter::new(1, 1), it * second));
        let mut wait = std::pin::pin!(polled_acknowledgements(&silent, &*clock));
        assert_eq!(within(2 * second, &mut wait).await, None);
        assert_eq!(within(2 * second, &mut wait).await, Some(()));
    }

    #[test]
    fn a_write_batch_does_not_count_if_any_item_lost_to_the_version_of_another_node() {
        let newer = ApplyOutcome::Superseded { same_origin: false };
        for items in [[newer, ApplyOutcome::InSync], [ApplyOutcome::InSync, newer]] {
            assert_eq!(verdict(1, 1, &[Some(outcome(Some(&items)))]), Some(Verdict::Short));
        }
    }

    #[test]
    fn only_replicas_in_sync_count() {
        let steps = [Some(ApplyOutcome::OutOfSync), Some(ApplyOutcome::InSync)];
        assert_eq!(verdict(2, 2, &steps), Some(Verdict::Short));
        let newer = ApplyOutcome::Superseded { same_origin: false };
        assert_eq!(verdict(1, 1, &[Some(newer)]), Some(Verdict::Short));
        let own = ApplyOutcome::Superseded { same_origin: true };
        assert_eq!(verdict(1, 1, &[Some(own)]), Some(Verdict::Enough));
    }

    #[test]
    fn a_deposed_sender_is_told_at_once() {
        let deposed = ApplyOutcome::Deposed { term: Term::default(), primary: None };
        assert_eq!(verdict(1, 2, &[Some(deposed)]), Some(Verdict::Deposed));
        assert_eq!(verdict(1, 1, &[None]), Some(Verdict::Short));
    }
}
