//! The commands of one connection that are on their way to other nodes, so that they look as if
//! they ran in their order.
//!
//! A command that runs here runs at once. A command that is sent takes a *place* behind those
//! before it on the same slot. It may follow them at once, while they are under way, on one
//! condition: it goes to the same node, in the same lane, under the same term. A node never gets
//! back a term that it lost. So if it refuses the first of them it refuses the others too.
//!
//! In every other case, and before anything is sent a second time, a command waits for its *turn*:
//! until those before it on the slot are over.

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

/// Where commands were sent that others may follow at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) struct Route {
    /// The primary.
    pub(in crate::cluster) node: NodeId,
    /// The counter of the term under which it is to run them; never 0.
    pub(in crate::cluster) term: u16,
}

/// What is under way before a new command on a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Before {
    /// Nothing.
    Nothing,
    /// Commands that went there, all of them.
    Sent(Route),
    /// Commands that must be over first.
    Held,
}

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum End {
    /// A node answered it, and it may have changed something.
    Served,
    /// A node answered it, and it changed nothing.
    Read,
    /// It was sent and not answered: a node may have executed it.
    Unknown,
    /// No node executed it.
    NotRun,
}

/// What a command does, for those that run before and behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Effect {
    /// It only reads.
    Reads,
    /// It writes. Neither its reply nor what it leaves depends on what was there before.
    Overwrites,
    /// It writes, and depends on what was there.
    Changes,
}

/// Whether a command may be sent, or sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum May {
    /// Its turn has come.
    Go {
        /// Whether a node answered the one before it: if not, this one need not wait as long again.
        served_before: bool,
    },
    /// A command behind it ran, or may have: it must not run any more.
    Overtaken,
}

/// The commands of one connection that are under way.
#[derive(Debug, Default)]
pub struct Turns {
    places: Mutex<Places>,
    /// Places whose command is not over. Changed under the lock, read without it by every command.
    open: AtomicUsize,
    /// Whether the connection watches keys.
    watches: AtomicBool,
    /// Whether a command has found nothing, and waits.
    waits: AtomicBool,
    /// Whether it is to end.
    ends_wait: AtomicBool,
    told: Notify,
    /// Commands that have waited for a lock, until the connection takes them for its slow log.
    lock_waits: Mutex<Vec<LockWait>>,
}

/// A command that has waited for a lock.
#[derive(Debug)]
pub struct LockWait {
    /// How long it waited.
    pub waited: Duration,
    /// Its name and the start of its first arguments.
    pub args: Vec<Vec<u8>>,
}

/// The shortest wait that is noted.
const LOCK_WAIT_MIN: Duration = Duration::from_millis(1);
/// Waits that are kept, arguments of each, and bytes of each argument.
const LOCK_WAITS_MAX: usize = 32;
const LOCK_WAIT_ARGS_MAX: usize = 16;
const LOCK_WAIT_ARG_BYTES_MAX: usize = 128;

#[derive(Debug, Default)]
struct Places {
    /// In the order of the commands.
    all: Vec<Place>,
    /// The last place of each slot.
    last: HashTable<u32>,
}

#[derive(Debug)]
struct Place {
    slot: Slot,
    /// Where it was sent, if others may follow.
    route: Option<Route>,
    /// The places of the same slot before and behind it.
    previous: Option<u32>,
    next: Option<u32>,
    /// Whether all before it on the slot are over.
    is_first: bool,
    state: State,
    waker: Option<Waker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Sent, and not answered yet.
    Sent,
    /// Waits for its turn, or has it. Nothing behind it is sent until it is over.
    Waiting {
        /// Whether a node may have executed it already.
        perhaps_run: bool,
    },
    Over(End),
}

/// A command's place; given up when dropped.
#[derive(Debug)]
pub(in crate::cluster) struct Turn {
    turns: Arc<Turns>,
    at: u32,
    end: End,
}

/// The multiplier of Fibonacci hashing: neighbouring slots are spread over the table.
const SPREAD: u64 = 0x9E37_79B9_7F4A_7C15;

fn hash(slot: Slot) -> u64 {
    u64::from(slot.get()).wrapping_mul(SPREAD)
}

impl Turns {
    /// How many commands, or parts of them, are under way.
    pub fn len(&self) -> usize {
        self.open.load(Ordering::Acquire)
    }

    /// Notes whether the connection watches keys. Then only primaries answer its reads: a replica
    /// may have an older value than the one that is watched.
    pub fn set_watching(&self, watches: bool) {
        self.watches.store(watches, Ordering::Relaxed);
    }

    pub(in crate::cluster) fn is_watching(&self) -> bool {
        self.watches.load(Ordering::Relaxed)
    }

    /// Has a command that waits end as if its time were over. One that takes something comes to its
    /// end.
    pub fn end_wait(&self) {
        self.ends_wait.store(true, Ordering::SeqCst);
        self.told.notify_waiters();
    }

    /// A command begins that waits if it finds nothing.
    pub(in crate::cluster) fn may_wait(&self) {
        self.waits.store(false, Ordering::SeqCst);
        self.ends_wait.store(false, Ordering::SeqCst);
    }

    /// It waits from now on.
    pub(in crate::cluster) fn begin_wait(&self) {
        self.waits.store(true, Ordering::SeqCst);
        self.told.notify_waiters();
    }

    /// Waits until the command waits.
    pub async fn wait_begun(&self) {
        self.until(&self.waits).await;
    }

    pub(in crate::cluster) fn are_waits_over(&self) -> bool {
        self.ends_wait.load(Ordering::SeqCst)
    }

    /// Waits until the command that waits is to end.
    pub(in crate::cluster) async fn waits_over(&self) {
        self.until(&self.ends_wait).await;
    }

    async fn until(&self, is_so: &AtomicBool) {
        loop {
            // It hears `notify_waiters` from now on, also before it is polled.
            let told = self.told.notified();
            if is_so.load(Ordering::SeqCst) {
                return;
            }
            told.await;
        }
    }

    /// Notes that a command has waited for a lock.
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

    /// Whether nothing is under way.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// What is under way before a new command on `slot`.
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

    /// Takes a place behind all commands on `slot`. With a route the command is sent there at once;
    /// that is right only if all before it went the same way.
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

    /// New commands on the slot are not sent behind a command that is to be sent again: they could
    /// arrive before it.
    fn hold_followers(&mut self, at: u32) {
        if let Some(last) = self.last_of(self.at(at).slot) {
            self.at_mut(last).route = None;
        }
    }

    /// A command is over. Those behind it on the slot that are over as well are passed by; the next
    /// one has its turn.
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

    /// The first command of a slot may wait for the outcome of this one, which was sent behind it.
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

    /// Whether the command at `at` may be sent now; `None` while that is not known.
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
    /// Waits until all commands before it on the slot are over, and nothing is under way that was
    /// sent behind it. To be asked before the command is sent without a route, and before it is
    /// sent again; then a node may have executed it: `perhaps_run`.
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

    /// Whether a write before it on the slot was answered: what it reads must have that write.
    pub(in crate::cluster) fn follows_write(&self) -> bool {
        let places = lock(&self.turns.places);
        let mut before = successors(places.at(self.at).previous, |at| places.at(*at).previous);
        before.any(|at| places.at(at).state == State::Over(End::Served))
    }

    pub(in crate::cluster) fn turns(&self) -> &Turns {
        &self.turns
    }

    /// Whether its connection watches keys.
    pub(in crate::cluster) fn is_watching(&self) -> bool {
        self.turns.is_watching()
    }

    /// The command ends so. One that is given up without a word was not run.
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
    fn a_command_has_its_turn_when_all_before_it_on_the_slot_are_over() {
        let turns = Arc::new(Turns::default());
        assert_eq!(turns.before(slot(1)), Before::Nothing);
        let (first, other) = (turns.join(slot(1), None), turns.join(slot(2), None));
        assert_eq!(turns.before(slot(1)), Before::Held);
        let (second, third) = (turns.join(slot(1), None), turns.join(slot(1), None));
        assert_eq!([&first, &second, &third, &other].map(may), [Some(GO), None, None, Some(GO)]);
        // The second is given up before the first is over: the third waits for both.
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
    fn a_command_that_was_refused_goes_again_before_those_that_followed_it() {
        let turns = Arc::new(Turns::default());
        let first = turns.join(slot(1), Some(TO));
        assert_eq!(turns.before(slot(1)), Before::Sent(TO));
        let second = turns.join(slot(1), Some(TO));
        // The second is under way: it may still be answered.
        assert_eq!(may(&first), None);
        assert_eq!(may(&second), None);
        assert_eq!(may(&first), Some(GO));
        over(first, End::Served);
        assert_eq!(may(&second), Some(GO));
    }

    #[test]
    fn a_command_does_not_run_behind_one_that_followed_it() {
        for end in [End::Served, End::Read, End::Unknown] {
            let turns = Arc::new(Turns::default());
            let (lost, behind) = (turns.join(slot(1), Some(TO)), turns.join(slot(1), Some(TO)));
            assert_eq!(may(&lost), None);
            over(behind, end);
            assert_eq!(may(&lost), Some(May::Overtaken));
            // The order of reads cannot be seen.
            assert_eq!(may_as(&lost, Effect::Reads, false) == Some(GO), end == End::Read);
        }
    }

    #[test]
    fn a_command_does_not_run_behind_one_that_waits_to_be_sent_again() {
        let turns = Arc::new(Turns::default());
        let (lost, behind) = (turns.join(slot(1), Some(TO)), turns.join(slot(1), Some(TO)));
        assert_eq!(may(&lost), None);
        assert_eq!(may_as(&behind, Effect::Overwrites, false), None);
        assert_eq!(may_as(&lost, Effect::Reads, false), Some(GO), "nobody executed the other one");
        assert_eq!(may_as(&behind, Effect::Overwrites, true), None);
        assert_eq!(may_as(&lost, Effect::Reads, false), Some(May::Overtaken));
        assert_eq!(may_as(&lost, Effect::Changes, false), Some(May::Overtaken));
        // What the one behind writes is written once more, and counts.
        assert_eq!(may_as(&lost, Effect::Overwrites, true), Some(GO));
    }

    #[test]
    fn nothing_is_sent_behind_a_command_that_is_to_be_sent_again() {
        let turns = Arc::new(Turns::default());
        let (lost, refused) = (turns.join(slot(1), Some(TO)), turns.join(slot(1), Some(TO)));
        assert_eq!(may(&lost), None);
        assert_eq!(turns.before(slot(1)), Before::Held);
        over(refused, End::NotRun);
        assert_eq!(may(&lost), Some(GO));
        assert_eq!(turns.before(slot(1)), Before::Held);
    }
}
