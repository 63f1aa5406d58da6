//! Counts the acknowledgements of one write, and decides when there are enough. A core: no I/O.

use std::future::poll_fn;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use crate::peer::wire::message::ApplyOutcome;
use crate::runtime::clock::within;
use crate::runtime::tasks::lock;

/// What came of waiting for a write's acknowledgements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Verdict {
    /// As many copies as asked for have applied it.
    Enough,
    /// Every replica has answered or is given up, and too few applied it.
    Short,
    /// A replica knows a higher term: whether the write survives is not known.
    Deposed,
}

/// The tally of one write. Shared by the queues to the replicas that it was sent to.
#[derive(Debug)]
pub(in crate::cluster) struct Tally(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Acknowledgements still needed.
    needed: u8,
    /// Replicas that may still give one.
    waiting: u8,
    /// Whether a copy that is out of sync counts too.
    is_of_any: bool,
    verdict: Option<Verdict>,
    waker: Option<Waker>,
    /// The tally of the replicas, if this is the one of the followers.
    of_replicas: Option<Arc<Tally>>,
}

/// A write that was executed here. Its reply counts once enough copies have acknowledged it.
#[derive(Debug)]
pub struct Awaited {
    tally: Arc<Tally>,
    /// How long it may take: a large value takes longer to arrive.
    patience: Duration,
}

impl Awaited {
    pub(in crate::cluster) const fn new(tally: Arc<Tally>, patience: Duration) -> Self {
        Self { tally, patience }
    }

    /// The same, with another patience.
    pub(in crate::cluster) fn within(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    /// What came of it; `None` if that is not known yet.
    pub(in crate::cluster) fn verdict(&self) -> Option<Verdict> {
        lock(&self.tally.0).verdict
    }

    /// How long it may take.
    pub(in crate::cluster) const fn patience(&self) -> Duration {
        self.patience
    }

    /// Waits until it is known what came of it, or it is late. It is asked anew now and then by
    /// whoever waits for many: it has no timer of its own.
    pub(in crate::cluster) async fn decided(&self, is_late: impl Fn() -> bool) {
        poll_fn(|context| match self.poll(context) {
            Poll::Pending if !is_late() => Poll::Pending,
            _ => Poll::Ready(()),
        })
        .await;
    }

    fn poll(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = lock(&self.tally.0);
        if state.verdict.is_some() {
            return Poll::Ready(());
        }
        state.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

/// Waits until it is known of all these writes what came of them, or the longest patience is over.
pub(crate) async fn acknowledgements(of: &[Awaited]) {
    let Some(patience) = of.iter().map(|awaited| awaited.patience).max() else { return };
    let mut known = 0;
    let all = poll_fn(|context| {
        while let Some(next) = of.get(known) {
            ready!(next.poll(context));
            known += 1;
        }
        Poll::Ready(())
    });
    let _who_has_no_verdict_is_late = within(patience, all).await;
}

/// A group that a replica did not apply: it has not what was changed.
pub(in crate::cluster) struct Lacking {
    /// Which items of the message it has.
    pub(in crate::cluster) items: Range<usize>,
    /// Whether it lacks only parts of large values, and has applied the rest.
    pub(in crate::cluster) is_partial: bool,
    /// The tally that waits for its outcome.
    pub(in crate::cluster) tally: Option<Arc<Tally>>,
}

/// What became of a group, by that of its items. No list says that all were applied by a replica in
/// sync. The last item speaks for the others, because a refusal of one is a refusal of those behind
/// it; but who lacks any of it is sent all.
pub(in crate::cluster) fn outcome(items: Option<&[ApplyOutcome]>) -> ApplyOutcome {
    let Some(items @ [.., last]) = items else { return ApplyOutcome::InSync };
    [ApplyOutcome::MissingBase, ApplyOutcome::Partial]
        .into_iter()
        .find(|it| items.contains(it))
        .unwrap_or(*last)
}

impl Tally {
    /// A tally that needs `needed` acknowledgements out of `waiting` replicas.
    pub(in crate::cluster) fn new(needed: u8, waiting: u8) -> Arc<Self> {
        let mut state = State { needed, waiting, ..State::default() };
        state.conclude();
        Arc::new(Self(Mutex::new(state)))
    }

    /// A tally that needs the answer of one copy, in sync or not.
    pub(in crate::cluster) fn of_any_copy() -> Arc<Self> {
        let tally = Self::new(1, 1);
        lock(&tally.0).is_of_any = true;
        tally
    }

    /// Whether it is such a tally.
    pub(in crate::cluster) fn is_of_any(&self) -> bool {
        lock(&self.0).is_of_any
    }

    /// A tally for so many followers, for which this one waits as for a replica. Their answers are
    /// no acknowledgements. But a write with too few of those waits for them: the copy of a former
    /// replica may be the only other one in sync.
    pub(in crate::cluster) fn for_followers(self: &Arc<Self>, followers: u8) -> Arc<Self> {
        let tally = Self::new(followers, followers);
        lock(&tally.0).of_replicas = Some(Arc::clone(self));
        tally
    }

    /// Counts a replica's answer.
    pub(in crate::cluster) fn answered(&self, applied: ApplyOutcome) {
        let mut state = lock(&self.0);
        state.waiting = state.waiting.saturating_sub(1);
        match applied {
            ApplyOutcome::InSync
            | ApplyOutcome::Gap
            | ApplyOutcome::Superseded { same_origin: true } => {
                state.needed = state.needed.saturating_sub(1);
            }
            ApplyOutcome::OutOfSync if state.is_of_any => state.needed = 0,
            ApplyOutcome::OutOfSync
            | ApplyOutcome::Partial
            | ApplyOutcome::Unwanted
            | ApplyOutcome::MissingBase
            | ApplyOutcome::Superseded { same_origin: false } => {}
            ApplyOutcome::Deposed { .. } => state.decide(Verdict::Deposed),
        }
        state.conclude();
    }

    /// This node may have lost its role: whether the write survives is not known.
    pub(in crate::cluster) fn disowned(&self) {
        lock(&self.0).decide(Verdict::Deposed);
    }

    /// A replica is not waited for any more.
    pub(in crate::cluster) fn given_up(&self) {
        let mut state = lock(&self.0);
        state.waiting = state.waiting.saturating_sub(1);
        state.conclude();
    }
}

impl State {
    fn conclude(&mut self) {
        if self.needed == 0 {
            self.decide(Verdict::Enough);
        } else if self.waiting == 0 {
            self.decide(Verdict::Short);
        }
    }

    fn decide(&mut self, verdict: Verdict) {
        if self.verdict.is_none() {
            debug_assert!(verdict != Verdict::Enough || self.needed == 0, "a write lacks acks");
            debug_assert!(verdict != Verdict::Short || self.waiting == 0, "a replica may answer");
            self.verdict = Some(verdict);
            if let Some(waker) = self.waker.take() {
                waker.wake();
            }
            match self.of_replicas.take() {
                Some(tally) if verdict == Verdict::Deposed => tally.disowned(),
                Some(tally) => tally.given_up(),
                None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock::{Clock, SystemClock};
    use crate::types::{Instant, Term};

    fn verdict(needed: u8, waiting: u8, steps: &[Option<ApplyOutcome>]) -> Option<Verdict> {
        let tally = Tally::new(needed, waiting);
        for step in steps {
            match step {
                Some(applied) => tally.answered(*applied),
                None => tally.given_up(),
            }
        }
        Awaited::new(tally, Duration::ZERO).verdict()
    }

    #[test]
    fn the_verdict_is_given_as_soon_as_there_are_enough() {
        assert_eq!(verdict(1, 2, &[]), None);
        assert_eq!(verdict(1, 2, &[Some(ApplyOutcome::InSync)]), Some(Verdict::Enough));
        assert_eq!(verdict(0, 2, &[]), Some(Verdict::Enough));
    }

    #[tokio::test(start_paused = true)]
    async fn many_writes_are_waited_for_at_once() {
        let tallies = [1, 2, 1].map(|needed| Tally::new(needed, 2));
        let all = tallies.clone().map(|tally| Awaited::new(tally, Duration::from_secs(2)));
        let answers = async {
            for tally in [2, 0, 1, 1].map(|number: usize| &tallies[number]) {
                tokio::time::sleep(Duration::from_millis(100)).await;
                tally.answered(ApplyOutcome::InSync);
            }
        };
        let clock = SystemClock::new();
        tokio::join!(acknowledgements(&all), answers);
        assert_eq!(clock.now(), Instant::from_origin(Duration::from_millis(400)));
        assert!(all.iter().all(|awaited| awaited.verdict() == Some(Verdict::Enough)));
        let silent = [Awaited::new(Tally::new(1, 1), Duration::from_secs(2))];
        acknowledgements(&silent).await;
        assert_eq!(silent[0].verdict(), None);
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
