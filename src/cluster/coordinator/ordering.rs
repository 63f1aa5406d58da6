//! Keeps the in-flight commands of one connection in order, so that they appear to run in the order
//! in which the client sent them.
//!
//! A local command runs immediately. A command for another node is queued behind the connection's
//! earlier commands on the same slot. It may be sent while those are still in flight on one
//! condition: it goes to the same node, in the same lane, under the same term. A node never regains
//! a term that it has lost, so if it refuses the first command it also refuses the later ones.
//!
//! In every other case, and before any retry, a command waits for its *turn*: until all earlier
//! commands on the slot have finished.

use std::future::poll_fn;
use std::iter::successors;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;

use hashbrown::HashTable;
use tokio::sync::Notify;

use crate::command::{Id, Row};
use crate::runtime::tasks::lock;
use crate::types::{NodeId, Slot};

/// A destination to which commands can be pipelined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) struct Route {
    /// The primary.
    pub(in crate::cluster) node: NodeId,
    /// The counter of the term under which the primary must run the commands; never 0.
    pub(in crate::cluster) term: u16,
}

/// The in-flight commands that precede a new command on a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
// RENAME Before Predecessors
pub(in crate::cluster) enum Before {
    /// There are none.
    Nothing,
    /// All were sent on this route.
    Sent(Route),
    /// They must finish before the new command is sent.
    // RENAME Held MustFinish
    Held,
}

/// The outcome of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
// RENAME End CommandOutcome
pub(in crate::cluster) enum End {
    /// A node answered it, and it may have changed data.
    Served,
    /// A node answered it, and it changed nothing.
    Read,
    /// It was sent and not answered: a node may have executed it.
    Unknown,
    /// No node executed it.
    NotRun,
}

/// The effect of a command, which decides whether it can be reordered or repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Effect {
    /// It only reads.
    Reads,
    /// It writes. Neither its reply nor the new value depends on the old value.
    Overwrites,
    /// It writes, and depends on the old value.
    Changes,
}

/// The decision whether a command may be sent or retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
// RENAME May SendDecision
pub(in crate::cluster) enum May {
    /// It is the command's turn.
    Go {
        /// Whether a node answered the preceding command. If not, the timeout is not restarted.
        served_before: bool,
    },
    /// A later command has run, or may have, so this one must not run.
    Overtaken,
}

/// The in-flight commands of one connection, and the state that they share with it.
#[derive(Debug, Default)]
// RENAME Turns CommandOrder
pub struct Turns {
    // RENAME places entries
    places: Mutex<Places>,
    /// The number of unfinished entries. Written under the lock; every command reads it without.
    open: AtomicUsize,
    /// Whether the connection watches keys.
    watches: AtomicBool,
    /// Whether a blocking command has found no data and is blocked.
    // RENAME waits is_blocked
    waits: AtomicBool,
    /// Whether the blocked command has been asked to end.
    // RENAME ends_wait unblock_requested
    ends_wait: AtomicBool,
    // RENAME told changed
    told: Notify,
    /// Commands that have waited for a lock, until the connection takes them for its slow log.
    lock_waits: Mutex<Vec<LockWait>>,
}

/// A command that has waited for a lock.
#[derive(Debug)]
pub struct LockWait {
    /// How long it waited.
    pub waited: Duration,
    /// Its name and its first arguments, truncated.
    pub args: Vec<Vec<u8>>,
}

/// The shortest wait that is recorded.
const LOCK_WAIT_MIN: Duration = Duration::from_millis(1);
/// Limits on recorded waits, on the arguments of each, and on the bytes of each argument.
const LOCK_WAITS_MAX: usize = 32;
const LOCK_WAIT_ARGS_MAX: usize = 16;
const LOCK_WAIT_ARG_BYTES_MAX: usize = 128;

#[derive(Debug, Default)]
// RENAME Places OrderEntries
struct Places {
    /// The entries, in command order.
    all: Vec<Place>,
    /// The index of each slot's last entry.
    last: HashTable<u32>,
}

#[derive(Debug)]
// RENAME Place OrderEntry
struct Place {
    slot: Slot,
    /// The route on which the command was sent, if later commands may follow it.
    route: Option<Route>,
    /// The previous and the next entry of the same slot.
    previous: Option<u32>,
    next: Option<u32>,
    /// Whether all earlier commands on the slot have finished.
    is_first: bool,
    state: State,
    waker: Option<Waker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
// RENAME State EntryState
enum State {
    /// Sent, and not answered yet.
    Sent,
    /// Waiting for its turn, or in its turn. No later command is sent until it has finished.
    Waiting {
        /// Whether a node may have executed it already.
        perhaps_run: bool,
    },
    // RENAME Over Finished
    Over(End),
}

/// A command's position in the [`CommandOrder`]. Dropping it marks the command as finished.
#[derive(Debug)]
// RENAME Turn OrderGuard
pub(in crate::cluster) struct Turn {
    // RENAME turns order
    turns: Arc<Turns>,
    // RENAME at index
    at: u32,
    // RENAME end outcome
    end: End,
}

/// The multiplier of Fibonacci hashing: neighbouring slots are spread over the table.
const SPREAD: u64 = 0x9E37_79B9_7F4A_7C15;

fn hash(slot: Slot) -> u64 {
    u64::from(slot.get()).wrapping_mul(SPREAD)
}

impl Turns {
    /// Returns the number of commands, or parts of commands, in flight.
    pub fn len(&self) -> usize {
        self.open.load(Ordering::Acquire)
    }

    /// Records whether the connection watches keys. If so, only primaries answer its reads: a
    /// replica may have an older value than the watched one.
    pub fn set_watching(&self, watches: bool) {
        self.watches.store(watches, Ordering::Relaxed);
    }

    pub(in crate::cluster) fn is_watching(&self) -> bool {
        self.watches.load(Ordering::Relaxed)
    }

    /// Ends a blocked command as if it had timed out. An attempt that is already taking an item
    /// completes normally.
    // RENAME end_wait unblock
    pub fn end_wait(&self) {
        self.ends_wait.store(true, Ordering::SeqCst);
        self.told.notify_waiters();
    }

    /// Resets the blocking state at the start of a blocking command.
    // RENAME may_wait reset_blocking
    pub(in crate::cluster) fn may_wait(&self) {
        self.waits.store(false, Ordering::SeqCst);
        self.ends_wait.store(false, Ordering::SeqCst);
    }

    /// Marks the command as blocked.
    // RENAME begin_wait set_blocked
    pub(in crate::cluster) fn begin_wait(&self) {
        self.waits.store(true, Ordering::SeqCst);
        self.told.notify_waiters();
    }

    /// Waits until the command is blocked.
    // RENAME wait_begun until_blocked
    pub async fn wait_begun(&self) {
        self.until(&self.waits).await;
    }

    // RENAME are_waits_over is_unblock_requested
    pub(in crate::cluster) fn are_waits_over(&self) -> bool {
        self.ends_wait.load(Ordering::SeqCst)
    }

    /// Waits until the blocked command is asked to end.
    // RENAME waits_over until_unblock_requested
    pub(in crate::cluster) async fn waits_over(&self) {
        self.until(&self.ends_wait).await;
    }

    // RENAME is_so flag
    async fn until(&self, is_so: &AtomicBool) {
        loop {
            // The future receives `notify_waiters` from now on, even before it is polled.
            // RENAME told changed
            let told = self.told.notified();
            if is_so.load(Ordering::SeqCst) {
                return;
            }
            told.await;
        }
    }

    /// Records that a command has waited for a lock.
    pub(in crate::cluster) fn note_lock_wait(&self, waited: Duration, row: &Row, args: &[&[u8]]) {
        if waited < LOCK_WAIT_MIN {
            return;
        }
        // The name may carry a user's rights, and the arguments of `EXEC` are encoded commands.
        let shown = args.iter().skip(1).take(LOCK_WAIT_ARGS_MAX).filter(|_| row.id != Id::Exec);
        let shown = shown.map(|arg| arg[..arg.len().min(LOCK_WAIT_ARG_BYTES_MAX)].to_vec());
        let mut waits = lock(&self.lock_waits);
        if waits.len() < LOCK_WAITS_MAX {
            let args = std::iter::once(row.name.as_bytes().to_vec()).chain(shown).collect();
            waits.push(LockWait { waited, args });
        }
    }

    /// Returns the commands that have waited for a lock since the last call.
    pub fn take_lock_waits(&self) -> Vec<LockWait> {
        std::mem::take(&mut lock(&self.lock_waits))
    }

    /// Returns whether no command is in flight.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the in-flight commands that a new command on `slot` would follow.
    // RENAME before predecessors
    pub(in crate::cluster) fn before(&self, slot: Slot) -> Before {
        if self.is_empty() {
            return Before::Nothing;
        }
        let places = lock(&self.places);
        let Some(last) = places.last_of(slot) else { return Before::Nothing };
        match places.at(last) {
            Place { is_first: true, state: State::Over(_), .. } => Before::Nothing,
            Place { route: Some(route), .. } => Before::Sent(*route),
            Place { route: None, .. } => Before::Held,
        }
    }

    /// Queues a command behind all others on `slot`. With a `route`, the caller sends it
    /// immediately, which is correct only if all earlier commands took the same route.
    pub(in crate::cluster) fn join(self: &Arc<Self>, slot: Slot, route: Option<Route>) -> Turn {
        let mut places = lock(&self.places);
        if self.is_empty() {
            places.all.clear();
            places.last.clear();
        }
        let at = u32::try_from(places.all.len()).unwrap_or(u32::MAX);
        let previous = places.last_of(slot);
        let mut is_first = true;
        if let Some(previous) = previous {
            let previous = places.at_mut(previous);
            previous.next = Some(at);
            is_first = previous.is_first && matches!(previous.state, State::Over(_));
        }
        let state = match route {
            Some(_) => State::Sent,
            None => State::Waiting { perhaps_run: false },
        };
        let place = Place { slot, route, previous, next: None, is_first, state, waker: None };
        places.all.push(place);
        places.note_last(slot, at);
        self.open.store(self.len() + 1, Ordering::Release);
        drop(places);
        Turn { turns: Arc::clone(self), at, end: End::NotRun }
    }
}

impl Places {
    fn at(&self, at: u32) -> &Place {
        &self.all[at as usize]
    }

    fn at_mut(&mut self, at: u32) -> &mut Place {
        &mut self.all[at as usize]
    }

    fn last_of(&self, slot: Slot) -> Option<u32> {
        self.last.find(hash(slot), |known| self.at(*known).slot == slot).copied()
    }

    fn note_last(&mut self, slot: Slot, at: u32) {
        let Self { all, last } = self;
        let slot_of = |known: &u32| all[*known as usize].slot;
        let is_same = |known: &u32| slot_of(known) == slot;
        last.entry(hash(slot), is_same, |known| hash(slot_of(known))).insert(at);
    }

    /// Stops new commands on the slot from being pipelined behind a command that will be retried:
    /// they could arrive before it.
    fn hold_followers(&mut self, at: u32) {
        if let Some(last) = self.last_of(self.at(at).slot) {
            self.at_mut(last).route = None;
        }
    }

    /// Marks a command as finished, and gives the turn to the slot's next unfinished command.
    fn leave(&mut self, at: u32, end: End) {
        self.at_mut(at).state = State::Over(end);
        let mut place = self.at(at);
        while let Place { is_first: true, state: State::Over(_), next: Some(next), .. } = *place {
            self.at_mut(next).is_first = true;
            self.wake(next);
            place = self.at(next);
        }
        self.wake_first(at);
    }

    /// Wakes the slot's first command, which may be waiting for the outcome of the one at `at`.
    fn wake_first(&mut self, at: u32) {
        let mut first = at;
        while let Place { is_first: false, previous: Some(previous), .. } = *self.at(first) {
            first = previous;
        }
        self.wake(first);
    }

    fn wake(&mut self, at: u32) {
        if let Some(waker) = self.at_mut(at).waker.take() {
            waker.wake();
        }
    }

    /// Decides whether the command at `at` may be sent now. Returns `None` if it must wait.
    // RENAME may decide
    fn may(&self, at: u32, effect: Effect) -> Option<May> {
        let place = self.at(at);
        if !place.is_first {
            return None;
        }
        for behind in successors(place.next, |at| self.at(*at).next) {
            match self.at(behind).state {
                State::Sent => return None,
                State::Over(End::Read) if effect == Effect::Reads => {}
                State::Waiting { perhaps_run: true } if effect == Effect::Overwrites => {}
                State::Over(End::Served | End::Read | End::Unknown)
                | State::Waiting { perhaps_run: true } => return Some(May::Overtaken),
                State::Waiting { perhaps_run: false } | State::Over(End::NotRun) => {}
            }
        }
        let before = place.previous.map(|previous| self.at(previous).state);
        let served_before =
            before.is_none_or(|state| matches!(state, State::Over(End::Served | End::Read)));
        Some(May::Go { served_before })
    }
}

impl Turn {
    /// Waits until all earlier commands on the slot have finished and no later one is in flight.
    ///
    /// Call this before sending a command without a route, and before a retry. `perhaps_run` says
    /// that a node may already have executed the command.
    // RENAME come wait_for_turn
    pub(in crate::cluster) async fn come(&self, effect: Effect, perhaps_run: bool) -> May {
        {
            let mut places = lock(&self.turns.places);
            places.at_mut(self.at).state = State::Waiting { perhaps_run };
            places.hold_followers(self.at);
            places.wake_first(self.at);
        }
        poll_fn(|context| {
            let mut places = lock(&self.turns.places);
            if let Some(may) = places.may(self.at, effect) {
                return Poll::Ready(may);
            }
            places.at_mut(self.at).waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Returns whether an earlier write on the slot was answered. A read must then see that write.
    pub(in crate::cluster) fn follows_write(&self) -> bool {
        let places = lock(&self.turns.places);
        let mut before = successors(places.at(self.at).previous, |at| places.at(*at).previous);
        before.any(|at| places.at(at).state == State::Over(End::Served))
    }

    // RENAME turns order
    pub(in crate::cluster) fn turns(&self) -> &Turns {
        &self.turns
    }

    /// Returns whether the connection watches keys.
    pub(in crate::cluster) fn is_watching(&self) -> bool {
        self.turns.is_watching()
    }

    /// Sets the command's outcome. The default is [`CommandOutcome::NotRun`].
    // RENAME ends set_outcome
    pub(in crate::cluster) const fn ends(&mut self, end: End) {
        self.end = end;
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut places = lock(&self.turns.places);
        places.leave(self.at, self.end);
        self.turns.open.store(self.turns.len() - 1, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Context;

    use super::*;

    const TO: Route = Route { node: NodeId(7), term: 3 };
    const GO: May = May::Go { served_before: true };

    fn may(turn: &Turn) -> Option<May> {
        may_as(turn, Effect::Changes, false)
    }

    fn may_as(turn: &Turn, effect: Effect, perhaps_run: bool) -> Option<May> {
        let coming = pin!(turn.come(effect, perhaps_run));
        match coming.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(may) => Some(may),
            Poll::Pending => None,
        }
    }

    fn over(mut turn: Turn, end: End) {
        turn.ends(end);
    }

    fn slot(number: u16) -> Slot {
        Slot::new(number).unwrap()
    }

    #[test]
    // RENAME a_command_has_its_turn_when_all_before_it_on_the_slot_are_over a_command_waits_for_earlier_commands_on_its_slot
    fn a_command_has_its_turn_when_all_before_it_on_the_slot_are_over() {
        let turns = Arc::new(Turns::default());
        assert_eq!(turns.before(slot(1)), Before::Nothing);
        let first = turns.join(slot(1), None);
        let other = turns.join(slot(2), None);
        assert_eq!(turns.before(slot(1)), Before::Held);
        let second = turns.join(slot(1), None);
        let third = turns.join(slot(1), None);
        assert_eq!([&first, &second, &third, &other].map(may), [Some(GO), None, None, Some(GO)]);
        // The second is dropped before the first has finished: the third waits for both.
        over(second, End::NotRun);
        assert_eq!(may(&third), None);
        over(first, End::Served);
        assert_eq!(may(&third), Some(May::Go { served_before: false }));
        over(third, End::Served);
        assert_eq!(turns.before(slot(1)), Before::Nothing);
        assert_eq!(turns.before(slot(2)), Before::Held);
        over(other, End::Served);
        assert!(turns.is_empty());
    }

    #[test]
    fn a_read_knows_of_an_answered_write_before_it() {
        let turns = Arc::new(Turns::default());
        let [write, other, read, last] =
            [1, 2, 1, 1].map(|number| turns.join(slot(number), Some(TO)));
        over(write, End::Served);
        over(read, End::Read);
        assert!(last.follows_write() && !other.follows_write());
    }

    #[test]
    // RENAME a_command_that_was_refused_goes_again_before_those_that_followed_it a_refused_command_is_retried_before_later_ones
    fn a_command_that_was_refused_goes_again_before_those_that_followed_it() {
        let turns = Arc::new(Turns::default());
        let first = turns.join(slot(1), Some(TO));
        assert_eq!(turns.before(slot(1)), Before::Sent(TO));
        let second = turns.join(slot(1), Some(TO));
        // The second is in flight, and may still be answered.
        assert_eq!(may(&first), None);
        assert_eq!(may(&second), None);
        assert_eq!(may(&first), Some(GO));
        over(first, End::Served);
        assert_eq!(may(&second), Some(GO));
    }

    #[test]
    // RENAME a_command_does_not_run_behind_one_that_followed_it an_overtaken_command_is_not_retried
    fn a_command_does_not_run_behind_one_that_followed_it() {
        for end in [End::Served, End::Read, End::Unknown] {
            let turns = Arc::new(Turns::default());
            let lost = turns.join(slot(1), Some(TO));
            let behind = turns.join(slot(1), Some(TO));
            assert_eq!(may(&lost), None);
            over(behind, end);
            assert_eq!(may(&lost), Some(May::Overtaken));
            // The order of two reads is not observable.
            assert_eq!(may_as(&lost, Effect::Reads, false) == Some(GO), end == End::Read);
        }
    }

    #[test]
    fn a_command_does_not_run_behind_one_that_waits_to_be_sent_again() {
        let turns = Arc::new(Turns::default());
        let lost = turns.join(slot(1), Some(TO));
        let behind = turns.join(slot(1), Some(TO));
        assert_eq!(may(&lost), None);
        assert_eq!(may_as(&behind, Effect::Overwrites, false), None);
        assert_eq!(may_as(&lost, Effect::Reads, false), Some(GO), "nobody executed the other one");
        assert_eq!(may_as(&behind, Effect::Overwrites, true), None);
        assert_eq!(may_as(&lost, Effect::Reads, false), Some(May::Overtaken));
        assert_eq!(may_as(&lost, Effect::Changes, false), Some(May::Overtaken));
        // The later write is repeated too, so its value still wins.
        assert_eq!(may_as(&lost, Effect::Overwrites, true), Some(GO));
    }

    #[test]
    fn nothing_is_sent_behind_a_command_that_is_to_be_sent_again() {
        let turns = Arc::new(Turns::default());
        let lost = turns.join(slot(1), Some(TO));
        let refused = turns.join(slot(1), Some(TO));
        assert_eq!(may(&lost), None);
        assert_eq!(turns.before(slot(1)), Before::Held);
        over(refused, End::NotRun);
        assert_eq!(may(&lost), Some(GO));
        assert_eq!(turns.before(slot(1)), Before::Held);
    }
}
