//! The primary's queues of clients that are blocked on keys.
//!
//! A waiter is *woken* when one of its keys receives data, and then runs its command again like any
//! other. Waiters are woken in the order in which their commands reached the cluster, one at a time
//! for each key. The next is woken when the previous one has taken an item, has come back
//! empty-handed, or has not returned in time.
//!
//! Plain stream readers take nothing from each other, so they are woken together. The consumers of
//! a group are woken one at a time. When this node loses a primary role, it wakes all waiters of
//! that slot, and they move to the next primary.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use smallvec::SmallVec;
use tokio::sync::oneshot;

use crate::cluster::fault_injection::Rule;
use crate::command::blocking;
use crate::peer::wire::message::Ticket;
use crate::ring::slot_of;
use crate::runtime::clock::SharedClock;
use crate::runtime::tasks::lock;
use crate::types::{Instant, Kind, NodeId, Slot};

/// How long a woken waiter has to run its command before the next one is woken.
// RENAME COMING WAKE_TIMEOUT
const COMING: Duration = Duration::from_millis(100);

/// The reason why a waiter is woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
// RENAME Called WakeReason
pub(in crate::cluster) enum Called {
    /// There is data to take.
    // RENAME ToTake DataReady
    ToTake,
    /// This node is not the primary any more.
    // RENAME Away NotPrimary
    Away,
}

/// The identity of a waiter. It includes the slot, because a command may wait at several.
// RENAME Place WaiterId
type Place = (Slot, Ticket);

/// The condition that a waiter waits for.
#[derive(Debug)]
// RENAME Wanted WaitCondition
pub(in crate::cluster) struct Wanted {
    slot: Slot,
    kind: Kind,
    queues: Vec<Name>,
}

/// The name of a queue. The queues of one key sort next to each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
// RENAME Name QueueName
struct Name {
    /// The stored key.
    key: Arc<[u8]>,
    /// The type that its waiters need.
    kind: Kind,
    /// The consumer group of its waiters; empty if there is none.
    group: Arc<[u8]>,
}

impl Wanted {
    /// Creates the condition that any of these stored keys has data of type `kind` for its mark.
    pub(in crate::cluster) fn new<'k>(
        slot: Slot,
        kind: Kind,
        keys: impl Iterator<Item = (&'k [u8], &'k [u8])>,
    ) -> Self {
        let name = |(key, mark)| Name {
            key: Arc::from(key),
            kind,
            group: blocking::group_of(mark).into(),
        };
        Self { slot, kind, queues: keys.map(name).collect() }
    }
}

// RENAME Waits WaitQueues
pub(in crate::cluster) struct Waits {
    clock: SharedClock,
    /// The number of queues with a waiting or woken client. If it is 0, writes skip the lock.
    count: AtomicUsize,
    queues: Mutex<Queues>,
    /// The number of commands of this node's clients that ever had to wait.
    tickets_issued: AtomicU64,
}

#[derive(Debug, Default)]
struct Queues {
    waiters: BTreeMap<Place, (Wanted, oneshot::Sender<Called>)>,
    by_name: BTreeMap<Name, Queue>,
    /// The number of waiters from each coordinator.
    // RENAME of_nodes per_node
    of_nodes: BTreeMap<NodeId, usize>,
    /// The woken waiters, oldest first, with their wake-up times and queues.
    // RENAME called woken
    called: VecDeque<(Instant, Place, Name)>,
}

/// The waiters for one key, which take its items in turn.
#[derive(Debug, Default)]
struct Queue {
    waiting: BTreeSet<Ticket>,
    /// The waiter that was woken and has not run yet.
    // RENAME called woken
    called: Option<Ticket>,
    /// Whether the key had data for these waiters after its last change.
    // RENAME is_filled has_data
    is_filled: bool,
}

/// A waiter's handle. Dropping it before the wake-up is received leaves the queues.
// RENAME Waiting WaiterHandle
pub(in crate::cluster) struct Waiting {
    waits: Arc<Waits>,
    // RENAME place id
    place: Place,
    // RENAME call wakeup
    call: oneshot::Receiver<Called>,
    /// Whether the wake-up was received.
    // RENAME comes is_woken
    comes: bool,
}

impl Waits {
    pub(in crate::cluster) fn new(clock: SharedClock) -> Arc<Self> {
        Arc::new(Self {
            clock,
            count: AtomicUsize::new(0),
            queues: Mutex::default(),
            tickets_issued: AtomicU64::new(0),
        })
    }

    /// Returns the number for the ticket of the next command of this node that has to wait.
    pub(in crate::cluster) fn next_ticket_number(&self) -> u64 {
        self.tickets_issued.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns whether any client is waiting, or was woken and has not run yet.
    // RENAME are_any has_waiters
    pub(in crate::cluster) fn are_any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Queues a waiter. Call this under the slot's shard lock, when none of the keys has data.
    /// Returns `None` if the same coordinator already has `limit` waiters.
    pub(in crate::cluster) fn join(
        self: &Arc<Self>,
        ticket: Ticket,
        wanted: Wanted,
        // RENAME most limit
        most: usize,
    ) -> Option<Waiting> {
        let mut queues = lock(&self.queues);
        let of_node = queues.of_nodes.entry(ticket.node).or_default();
        if *of_node >= most {
            return None;
        }
        *of_node += 1;
        let (sender, call) = oneshot::channel();
        for name in &wanted.queues {
            let queue = queues.by_name.entry(name.clone()).or_default();
            queue.waiting.insert(ticket);
            if queue.called.take_if(|called| *called == ticket).is_some() {
                // It was woken, but found no data.
                queue.is_filled = false;
            }
        }
        let place = (wanted.slot, ticket);
        queues.waiters.insert(place, (wanted, sender));
        self.note(&queues);
        drop(queues);
        Some(Waiting { waits: Arc::clone(self), place, call, comes: false })
    }

    /// Wakes waiters after a change to a stored key. `current` is the type of its value now, and
    /// `is_taken` says that a blocking command made the change. Call this under the shard lock.
    // RENAME happened key_changed
    // RENAME there current
    pub(in crate::cluster) fn happened(&self, key: &[u8], there: Option<Kind>, is_taken: bool) {
        let now = self.clock.now();
        let mut queues = lock(&self.queues);
        let [kind, ..] = Kind::ALL;
        let first = Name { key: key.into(), kind, group: Arc::default() };
        let about = queues.by_name.range_mut(first..).take_while(|(name, _)| *name.key == *key);
        let mut names: SmallVec<[Name; 1]> = SmallVec::new();
        // RENAME told orphaned
        let mut told: SmallVec<[Ticket; 1]> = SmallVec::new();
        for (name, queue) in about {
            if is_taken {
                queue.called = None;
            }
            queue.is_filled = there == Some(name.kind) && !Rule::Calls.is_broken();
            if !name.group.is_empty() && !queue.is_filled {
                // All of them must learn that their group is gone.
                told.extend(queue.waiting.iter().copied());
            }
            names.push(name.clone());
        }
        let slot = slot_of(key.get(1..).unwrap_or_default());
        for ticket in told {
            queues.call((slot, ticket), Called::ToTake);
        }
        for name in names {
            queues.call_next(&name, now);
            queues.sweep(&name);
        }
        self.note(&queues);
    }

    /// Handles the removal of a stored key without a command. Call this under the shard lock.
    // RENAME gone key_removed
    pub(in crate::cluster) fn gone(&self, key: &[u8]) {
        if self.are_any() {
            self.happened(key, None, false);
        }
    }

    /// Wakes all stream waiters after a flush, so that they check whether their group still exists.
    // RENAME all_gone keys_flushed
    pub(in crate::cluster) fn all_gone(&self) {
        if !self.are_any() {
            return;
        }
        let mut queues = lock(&self.queues);
        let readers = queues.waiters.iter().filter(|(_, (wanted, _))| wanted.kind == Kind::Stream);
        for place in readers.map(|(place, _)| *place).collect::<Vec<_>>() {
            queues.call(place, Called::ToTake);
        }
        self.note(&queues);
    }

    /// Wakes the next waiter in each queue whose woken waiter has not run in time.
    // RENAME pass_on expire_wakeups
    pub(in crate::cluster) fn pass_on(&self) {
        if !self.are_any() {
            return;
        }
        let now = self.clock.now();
        let mut queues = lock(&self.queues);
        while let Some((_, place, name)) =
            queues.called.pop_front_if(|(at, ..)| now.saturating_since(*at) >= COMING)
        {
            queues.give_up(&name, place.1, now);
        }
        self.note(&queues);
    }

    /// Wakes all waiters of these slots, because this node is no longer their primary.
    // RENAME call_away wake_for_lost_slots
    pub(in crate::cluster) fn call_away(&self, slots: RangeInclusive<Slot>) {
        if !self.are_any() || Rule::CallsAway.is_broken() {
            return;
        }
        let mut queues = lock(&self.queues);
        let start = (*slots.start(), Ticket::FIRST);
        let all = queues.waiters.range(start..).take_while(|((slot, _), _)| slots.contains(slot));
        for place in all.map(|(place, _)| *place).collect::<Vec<_>>() {
            queues.call(place, Called::Away);
        }
        self.note(&queues);
    }

    /// Removes a waiter, whether or not it was woken.
    pub(in crate::cluster) fn leave(&self, slot: Slot, ticket: Ticket) {
        let now = self.clock.now();
        let mut queues = lock(&self.queues);
        let wanted = queues.take((slot, ticket));
        let called = queues.called.iter().filter(|(_, called, _)| *called == (slot, ticket));
        let names: Vec<_> = called.map(|(_, _, name)| name.clone()).collect();
        for name in names {
            queues.give_up(&name, ticket, now);
        }
        for name in wanted.iter().flat_map(|(wanted, _)| &wanted.queues) {
            queues.sweep(name);
        }
        self.note(&queues);
    }

    // RENAME note update_count
    fn note(&self, queues: &Queues) {
        self.count.store(queues.by_name.len(), Ordering::Relaxed);
    }
}

impl Queues {
    /// Removes a waiter from all queues.
    fn take(&mut self, place: Place) -> Option<(Wanted, oneshot::Sender<Called>)> {
        let waiter = self.waiters.remove(&place)?;
        if let Some(of_node) = self.of_nodes.get_mut(&place.1.node) {
            *of_node -= 1;
        }
        for name in &waiter.0.queues {
            if let Some(queue) = self.by_name.get_mut(name) {
                queue.waiting.remove(&place.1);
            }
        }
        Some(waiter)
    }

    /// Wakes a waiter. Returns `false` if it is gone.
    // RENAME call wake
    fn call(&mut self, place: Place, why: Called) -> bool {
        let Some((wanted, call)) = self.take(place) else { return false };
        wanted.queues.iter().for_each(|name| self.sweep(name));
        call.send(why).is_ok()
    }

    /// Wakes the first waiter of a queue if there is data, unless a woken one is still pending.
    /// Wakes all waiters if they take nothing from each other.
    // RENAME call_next wake_next
    fn call_next(&mut self, name: &Name, now: Instant) {
        let slot = slot_of(name.key.get(1..).unwrap_or_default());
        let takes_turns = name.kind != Kind::Stream || !name.group.is_empty();
        let is_due = |queue: &&Queue| queue.is_filled && queue.called.is_none();
        while let Some(queue) = self.by_name.get(name).filter(is_due)
            && let Some(ticket) = queue.waiting.first().copied()
        {
            if self.call((slot, ticket), Called::ToTake) && takes_turns {
                let queue = self.by_name.entry(name.clone()).or_default();
                (queue.called, queue.is_filled) = (Some(ticket), true);
                self.called.push_back((now, (slot, ticket), name.clone()));
                return;
            }
        }
    }

    /// Stops expecting a woken waiter, and wakes the next.
    fn give_up(&mut self, name: &Name, ticket: Ticket, now: Instant) {
        let Some(queue) = self.by_name.get_mut(name) else { return };
        if queue.called.take_if(|called| *called == ticket).is_some() {
            self.call_next(name, now);
        }
        self.sweep(name);
    }

    /// Removes a queue if it is empty.
    // RENAME sweep remove_if_empty
    fn sweep(&mut self, name: &Name) {
        let is_over = |queue: &Queue| queue.waiting.is_empty() && queue.called.is_none();
        if self.by_name.get(name).is_some_and(is_over) {
            self.by_name.remove(name);
        }
    }
}

impl Waiting {
    /// Waits for the wake-up.
    // RENAME called woken
    pub(in crate::cluster) async fn called(&mut self) -> Called {
        let called = (&mut self.call).await;
        self.comes = true;
        // The sender is dropped if the waiter was removed.
        called.unwrap_or(Called::Away)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if !self.comes {
            self.waits.leave(self.place.0, self.place.1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock::SimulatedClock;
    use crate::types::WallMillis;

    const LIST: Option<Kind> = Some(Kind::List);

    fn ticket(since: u64) -> Ticket {
        Ticket { since: WallMillis(since), node: NodeId(1), number: 0 }
    }

    fn stored(key: &str) -> Vec<u8> {
        format!("\0{{x}}{key}").into_bytes()
    }

    fn join(waits: &Arc<Waits>, since: u64, keys: &[&str]) -> Waiting {
        let keys: Vec<_> = keys.iter().map(|key| stored(key)).collect();
        join_for(waits, since, Kind::List, &keys, b"")
    }

    fn join_for(
        waits: &Arc<Waits>,
        since: u64,
        kind: Kind,
        keys: &[Vec<u8>],
        mark: &[u8],
    ) -> Waiting {
        let keys = keys.iter().map(|key| (&key[..], mark));
        let wanted = Wanted::new(slot_of(b"x"), kind, keys);
        waits.join(ticket(since), wanted, 9).expect("there is room")
    }

    // RENAME is_called is_woken
    fn is_called(waiting: &mut Waiting) -> bool {
        waiting.comes |= waiting.call.try_recv().is_ok();
        waiting.comes
    }

    fn waits() -> Arc<Waits> {
        Waits::new(Arc::new(SimulatedClock::new(WallMillis(1_000))))
    }

    #[tokio::test(start_paused = true)]
    // RENAME one_after_the_other_is_called_in_the_order_in_which_they_came waiters_are_woken_one_at_a_time_in_arrival_order
    async fn one_after_the_other_is_called_in_the_order_in_which_they_came() {
        let waits = waits();
        let [mut second, mut first, mut third] = [20, 10, 30].map(|at| join(&waits, at, &["a"]));
        waits.happened(&stored("a"), Some(Kind::Sorted), false);
        waits.happened(&stored("b"), LIST, false);
        assert!(!is_called(&mut first), "there is nothing that it wants");
        waits.happened(&stored("a"), LIST, false);
        waits.happened(&stored("a"), LIST, false);
        assert!(is_called(&mut first) && !is_called(&mut second), "the first has not taken it yet");
        waits.happened(&stored("a"), LIST, true);
        assert!(is_called(&mut second) && !is_called(&mut third));
        // The second waiter does not run its command.
        waits.pass_on();
        assert!(!is_called(&mut third));
        tokio::time::advance(COMING).await;
        waits.pass_on();
        assert!(is_called(&mut third));
        waits.happened(&stored("a"), None, true);
        assert!(!waits.are_any());
    }

    #[tokio::test(start_paused = true)]
    // RENAME who_comes_back_with_nothing_has_its_place_again a_waiter_that_finds_nothing_keeps_its_position
    async fn who_comes_back_with_nothing_has_its_place_again() {
        let waits = waits();
        let (mut first, mut second) = (join(&waits, 1, &["a", "b"]), join(&waits, 2, &["a"]));
        waits.happened(&stored("b"), LIST, false);
        assert!(is_called(&mut first));
        let mut first = join(&waits, 1, &["a", "b"]);
        waits.happened(&stored("a"), LIST, false);
        assert!(is_called(&mut first) && !is_called(&mut second));
    }

    #[tokio::test(start_paused = true)]
    // RENAME who_is_gone_is_passed_by a_dropped_waiter_is_skipped
    async fn who_is_gone_is_passed_by() {
        let waits = waits();
        let (first, mut second) = (join(&waits, 1, &["a"]), join(&waits, 2, &["a"]));
        waits.happened(&stored("a"), LIST, false);
        drop(first);
        assert!(is_called(&mut second), "the first was called and has gone");
        let mut others = [3, 4].map(|at| join(&waits, at, &["c"]));
        let slot = slot_of(b"x");
        waits.call_away(slot..=slot);
        assert!(others.iter_mut().all(is_called), "they go on to another node");
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_waits_at_several_slots_and_leaves_nothing() {
        let waits = waits();
        let join = |key: &str| {
            let (slot, key) = (slot_of(key.as_bytes()), [b"\0", key.as_bytes()].concat());
            let wanted = Wanted::new(slot, Kind::List, [(&key[..], &b""[..])].into_iter());
            waits.join(ticket(1), wanted, 9).expect("there is room")
        };
        let (mut one, mut other) = (join("a"), join("b"));
        waits.happened(b"\0a", LIST, false);
        assert!(is_called(&mut one) && !is_called(&mut other), "it waits there still");
        drop(other);
        waits.happened(b"\0a", None, true);
        let queues = lock(&waits.queues);
        assert!(!waits.are_any() && queues.waiters.is_empty() && queues.of_nodes[&NodeId(1)] == 0);
    }

    #[tokio::test(start_paused = true)]
    // RENAME who_wants_another_type_is_passed_by a_waiter_for_another_type_is_skipped
    async fn who_wants_another_type_is_passed_by() {
        let waits = waits();
        let (first, mut last) = (join(&waits, 1, &["a"]), join(&waits, 3, &["a"]));
        let mut sorted = join_for(&waits, 2, Kind::Sorted, &[stored("a")], b"");
        waits.happened(&stored("a"), LIST, false);
        drop(first);
        assert!(is_called(&mut last) && !is_called(&mut sorted));
    }
    #[tokio::test(start_paused = true)]
    // RENAME readers_of_a_stream_are_called_together_and_consumers_in_turn stream_readers_wake_together_and_consumers_in_turn
    async fn readers_of_a_stream_are_called_together_and_consumers_in_turn() {
        let waits = waits();
        let join = |since, mark: &[u8]| {
            join_for(&waits, since, Kind::Stream, &[stored("a"), stored("b")], mark)
        };
        let mut readers = [join(1, b"5-1"), join(2, b"0-0")];
        let (mut first, mut second) = (join(3, b"gone"), join(4, b"gone"));
        let mut other = join(5, b"gother");
        waits.happened(&stored("a"), Some(Kind::Stream), false);
        assert!(readers.iter_mut().all(is_called) && is_called(&mut first));
        assert!(is_called(&mut other) && !is_called(&mut second));
        let mut third = join(6, b"gone");
        waits.happened(&stored("a"), Some(Kind::Stream), true);
        assert!(is_called(&mut second) && !is_called(&mut third));
        let mut last = join(7, b"gone");
        waits.gone(&stored("b"));
        assert!(is_called(&mut third) && is_called(&mut last), "their group is gone");
        waits.happened(&stored("a"), None, true);
        assert!(!waits.are_any());
    }
}
