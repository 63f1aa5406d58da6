//! Who waits at this node, the primary, until there is something for them under a key.
//!
//! A command that waits is *called* when something comes under one of its keys, and runs once more,
//! like any other. They are called in the order in which they came to the cluster, and for each key
//! one at a time: the next one has its turn when that one has taken what was there, has come back
//! with nothing, or has not come for a while. Who only reads a stream takes nothing from others:
//! such clients are called together, and those of a group one after the other. When this node loses
//! a role all are called who wait at that slot: they go on to its next primary.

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

/// How long who was called may take to come, before the next one is called.
const COMING: Duration = Duration::from_millis(100);

/// Why somebody is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Called {
    /// There is something to take.
    ToTake,
    /// This node is not the primary any more.
    Away,
}

/// Somebody who waits at a slot: a command may wait at several.
type Place = (Slot, Ticket);

/// What somebody waits for.
#[derive(Debug)]
pub(in crate::cluster) struct Wanted {
    slot: Slot,
    kind: Kind,
    queues: Vec<Name>,
}

/// The name of a queue. Those about one key lie beside each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    /// The stored key.
    key: Arc<[u8]>,
    /// The type that its clients want.
    kind: Kind,
    /// The group of consumers in whose turn they come; empty if there is none.
    group: Arc<[u8]>,
}

impl Wanted {
    /// Something of a type under any of these stored keys, with their marks.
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

pub(in crate::cluster) struct Waits {
    clock: SharedClock,
    /// Queues in which somebody waits, or from which one comes. Most writes look no further.
    count: AtomicUsize,
    queues: Mutex<Queues>,
    /// The number of commands of this node's clients that ever had to wait.
    tickets_issued: AtomicU64,
}

#[derive(Debug, Default)]
struct Queues {
    waiters: BTreeMap<Place, (Wanted, oneshot::Sender<Called>)>,
    by_name: BTreeMap<Name, Queue>,
    /// How many came to each node.
    of_nodes: BTreeMap<NodeId, usize>,
    /// Who was called from which queue, and when.
    called: VecDeque<(Instant, Place, Name)>,
}

/// Those who wait for one key, and take what is there one after the other.
#[derive(Debug, Default)]
struct Queue {
    waiting: BTreeSet<Ticket>,
    /// Who was called, and has not come yet.
    called: Option<Ticket>,
    /// Whether there was something for them when anything last happened to the key.
    is_filled: bool,
}

/// A place in the queues; given up when dropped.
pub(in crate::cluster) struct Waiting {
    waits: Arc<Waits>,
    place: Place,
    call: oneshot::Receiver<Called>,
    /// Whether it was called, and comes.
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

    /// Whether anybody waits, or is on the way.
    pub(in crate::cluster) fn are_any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Takes a place. Called under the lock of the slot's shard, when there is nothing under any of
    /// the keys. `None` if `most` wait that came to the same node.
    pub(in crate::cluster) fn join(
        self: &Arc<Self>,
        ticket: Ticket,
        wanted: Wanted,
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
                // It has come back with nothing.
                queue.is_filled = false;
            }
        }
        let place = (wanted.slot, ticket);
        queues.waiters.insert(place, (wanted, sender));
        self.note(&queues);
        drop(queues);
        Some(Waiting { waits: Arc::clone(self), place, call, comes: false })
    }

    /// Something happened to a stored key: `there` is the type of what is there now. `is_taken`
    /// says that it was a command that waits which took something. Called under the lock of the
    /// shard.
    pub(in crate::cluster) fn happened(&self, key: &[u8], there: Option<Kind>, is_taken: bool) {
        let now = self.clock.now();
        let mut queues = lock(&self.queues);
        let [kind, ..] = Kind::ALL;
        let first = Name { key: key.into(), kind, group: Arc::default() };
        let about = queues.by_name.range_mut(first..).take_while(|(name, _)| *name.key == *key);
        let mut names: SmallVec<[Name; 1]> = SmallVec::new();
        let mut told: SmallVec<[Ticket; 1]> = SmallVec::new();
        for (name, queue) in about {
            if is_taken {
                queue.called = None;
            }
            queue.is_filled = there == Some(name.kind) && !Rule::Calls.is_broken();
            if !name.group.is_empty() && !queue.is_filled {
                // They all are to hear that their group is gone.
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

    /// A stored key is gone without a command. Called under the lock of the shard.
    pub(in crate::cluster) fn gone(&self, key: &[u8]) {
        if self.are_any() {
            self.happened(key, None, false);
        }
    }

    /// Keys were flushed: whoever waits for a stream looks whether its group is there.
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

    /// Calls the next ones where the last one has not come in time.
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

    /// Calls all who wait at these slots: this node is not their primary any more.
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

    /// Somebody does not wait any more, whether called or not.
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

    fn note(&self, queues: &Queues) {
        self.count.store(queues.by_name.len(), Ordering::Relaxed);
    }
}

impl Queues {
    /// Takes somebody out of all queues.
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

    /// Calls somebody; `false` if nobody listens there any more.
    fn call(&mut self, place: Place, why: Called) -> bool {
        let Some((wanted, call)) = self.take(place) else { return false };
        wanted.queues.iter().for_each(|name| self.sweep(name));
        call.send(why).is_ok()
    }

    /// Calls the first of a queue if there is something for it, unless another one is on the way.
    /// All are called who take nothing from each other.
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

    /// Who was called from a queue does not come.
    fn give_up(&mut self, name: &Name, ticket: Ticket, now: Instant) {
        let Some(queue) = self.by_name.get_mut(name) else { return };
        if queue.called.take_if(|called| *called == ticket).is_some() {
            self.call_next(name, now);
        }
        self.sweep(name);
    }

    /// Forgets a queue that is empty.
    fn sweep(&mut self, name: &Name) {
        let is_over = |queue: &Queue| queue.waiting.is_empty() && queue.called.is_none();
        if self.by_name.get(name).is_some_and(is_over) {
            self.by_name.remove(name);
        }
    }
}

impl Waiting {
    /// Waits to be called.
    pub(in crate::cluster) async fn called(&mut self) -> Called {
        let called = (&mut self.call).await;
        self.comes = true;
        // Who left has nobody to call it.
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

    fn is_called(waiting: &mut Waiting) -> bool {
        waiting.comes |= waiting.call.try_recv().is_ok();
        waiting.comes
    }

    fn waits() -> Arc<Waits> {
        Waits::new(Arc::new(SimulatedClock::new(WallMillis(1_000))))
    }

    #[tokio::test(start_paused = true)]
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
        // It does not come.
        waits.pass_on();
        assert!(!is_called(&mut third));
        tokio::time::advance(COMING).await;
        waits.pass_on();
        assert!(is_called(&mut third));
        waits.happened(&stored("a"), None, true);
        assert!(!waits.are_any());
    }

    #[tokio::test(start_paused = true)]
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
    async fn who_wants_another_type_is_passed_by() {
        let waits = waits();
        let (first, mut last) = (join(&waits, 1, &["a"]), join(&waits, 3, &["a"]));
        let mut sorted = join_for(&waits, 2, Kind::Sorted, &[stored("a")], b"");
        waits.happened(&stored("a"), LIST, false);
        drop(first);
        assert!(is_called(&mut last) && !is_called(&mut sorted));
    }
    #[tokio::test(start_paused = true)]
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
