//! The primary's queues of clients that are blocked on keys.
//!
//! Such a client is a *waiter*. It is *woken* when one of its keys receives data, and then runs its
//! command again as an ordinary operation. Waiters are woken in the order in which their commands
//! reached the cluster, one at a time for each key. If the key still has data, the next is woken
//! when the previous one has taken an item, has left, or has not run its command within 100 ms. A
//! waiter that finds no data returns to its place in the queue.
//!
//! The time from a waiter's wake-up until it runs its command is its *turn*. During a turn, a
//! command that could remove or show the waiter's item waits, in the slot's queue for key locks. A
//! stream reader holds up only writes.
//!
//! A coordinator queues only the first of its clients that wait for the same keys (see
//! `waiter_sets`), and queues the next one during the turn of the first.
//!
//! Stream readers without a consumer group do not consume entries, so they are woken together. The
//! consumers of a group are woken one at a time. When this node loses a primary role, it wakes all
//! waiters of that slot, and they move to the next primary.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::ring::slot_of;
use chickadee_base::types::{Instant, Kind, NodeId, Slot};
use chickadee_command::blocking::{self, TOLERATES_ALL};
use chickadee_peer::wire::message::Ticket;
use chickadee_system::runtime::clock::SharedClock;
use chickadee_system::runtime::tasks::lock;
use smallvec::SmallVec;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::awaited_keys::{AwaitedKeys, QueueChanges};
use crate::fault_injection::Rule;

/// How long a woken waiter has to run its command before the next one is woken.
const WAKE_TIMEOUT: Duration = Duration::from_millis(100);

/// The reason why a waiter is woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WakeReason {
    /// There is data to take.
    DataReady,
    /// This node is not the primary any more.
    NotPrimary,
}

/// The identity of a waiter. It includes the slot, because a command may wait at several.
type WaiterId = (Slot, Ticket);

/// The condition that a waiter waits for.
#[derive(Debug)]
pub(crate) struct WaitCondition {
    slot: Slot,
    kind: Option<Kind>,
    queues: Vec<QueueName>,
}

/// The name of a queue. The queues of one key sort next to each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct QueueName {
    /// The stored key: the number of the database, then the name.
    key: Arc<[u8]>,
    /// The type that its waiters need; `None` if any change wakes them.
    kind: Option<Kind>,
    /// The consumer group of its waiters; empty if there is none.
    group: Arc<[u8]>,
}

impl QueueName {
    /// Returns whether the waiters consume the data, and so are woken one at a time.
    fn takes_turns(&self) -> bool {
        self.kind.is_some_and(|kind| kind != Kind::Stream || !self.group.is_empty())
    }
}

impl WaitCondition {
    /// Creates the condition that any of these stored keys has data of type `kind` for the waiter.
    /// Each key comes with its wait marker, which for a stream names either a consumer group or the
    /// id after which entries are awaited.
    pub(crate) fn new<'k>(
        slot: Slot,
        kind: Option<Kind>,
        keys: impl Iterator<Item = (&'k [u8], &'k [u8])>,
    ) -> Self {
        let name = |(key, mark)| QueueName {
            key: Arc::from(key),
            kind,
            group: blocking::group_of(mark).into(),
        };
        Self { slot, kind, queues: keys.map(name).collect() }
    }
}

pub(crate) struct WaitQueues {
    clock: SharedClock,
    /// The number of queues with a waiting or woken client.
    count: AtomicUsize,
    /// The keys of those queues. Writes to other keys do not lock `queues`.
    awaited: AwaitedKeys,
    queues: Mutex<Queues>,
    /// The number of commands of this node's clients that ever had to wait.
    tickets_issued: AtomicU64,
}

#[derive(Debug, Default)]
struct Queues {
    waiters: BTreeMap<WaiterId, (WaitCondition, oneshot::Sender<WakeReason>)>,
    by_name: BTreeMap<QueueName, Queue>,
    /// The number of waiters from each coordinator.
    per_node: BTreeMap<NodeId, usize>,
    /// The woken waiters, oldest first, with their wake-up times and queues.
    woken: VecDeque<(Instant, WaiterId, QueueName)>,
    changes: QueueChanges,
}

/// The waiters for one key, which take its items in turn.
#[derive(Debug, Default)]
struct Queue {
    waiting: BTreeSet<Ticket>,
    /// The waiter that was woken and has not run yet.
    woken: Option<Ticket>,
    /// The woken waiters that only read, and have not run yet.
    readers: SmallVec<[Ticket; 1]>,
    /// The number of the key's changes since the oldest of those was woken, that one included.
    changes: u8,
    /// Dropped when a turn ends. That wakes a task, which resumes the commands that were queued
    /// during the turn.
    end: Option<oneshot::Sender<()>>,
    /// Whether the key had data for these waiters after its last change.
    has_data: bool,
}

impl Queue {
    /// Ends the turn of a waiter, and returns whether it had one.
    fn end_turn(&mut self, ticket: Ticket) -> bool {
        let count = self.readers.len();
        self.readers.retain(|reader| *reader != ticket);
        let had_turn = self.woken.take_if(|it| *it == ticket).is_some();
        if had_turn || count > 0 && self.readers.is_empty() {
            self.end = None;
        }
        had_turn
    }

    /// Returns whether a command has to wait for a woken waiter.
    fn holds_up(&self, is_write: bool, tolerance: u8) -> bool {
        let has_turn =
            self.woken.is_some() && self.has_data || is_write && !self.readers.is_empty();
        has_turn && tolerance <= self.changes
    }
}

/// A waiter's handle. If it is dropped before the wake-up is received, the waiter is removed from
/// the queues.
pub(crate) struct WaiterHandle {
    waits: Arc<WaitQueues>,
    id: WaiterId,
    wakeup: oneshot::Receiver<WakeReason>,
    /// Whether the wake-up was received.
    is_woken: bool,
}

impl WaitQueues {
    pub(crate) fn new(clock: SharedClock) -> Arc<Self> {
        Arc::new(Self {
            clock,
            count: AtomicUsize::new(0),
            awaited: AwaitedKeys::default(),
            queues: Mutex::default(),
            tickets_issued: AtomicU64::new(0),
        })
    }

    /// Returns the sequence number for the next `Ticket` of this node. A ticket is a blocked
    /// command's position in the queues; tickets sort by the time of arrival at the cluster.
    pub(crate) fn next_ticket_number(&self) -> u64 {
        self.tickets_issued.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns whether any client is waiting, or was woken and has not run yet.
    pub(crate) fn has_waiters(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Returns whether a stored key may have such a client. Call this under the shard lock.
    pub(crate) fn may_be_awaited(&self, key: &[u8]) -> bool {
        self.has_waiters() && self.awaited.may_contain(key)
    }

    /// Queues a waiter. Call this under the slot's shard lock. `has_data` says for each key whether
    /// it has data for the waiter already. If so, it is woken as soon as no other has its turn.
    /// Returns `None` if the same coordinator already has `limit` other waiters, and there is no
    /// data.
    pub(crate) fn join(
        self: &Arc<Self>,
        ticket: Ticket,
        wanted: WaitCondition,
        has_data: &[bool],
        limit: usize,
    ) -> Option<WaiterHandle> {
        let mut queues = lock(&self.queues);
        let place = (wanted.slot, ticket);
        // A coordinator repeats its request after a failed call, so the waiter may still be queued.
        if let Some((earlier, _)) = queues.take(place) {
            earlier.queues.iter().for_each(|name| queues.remove_if_empty(name));
        }
        let of_node = queues.per_node.entry(ticket.node).or_default();
        if *of_node >= limit && !has_data.contains(&true) {
            self.update_counts(&mut queues);
            return None;
        }
        *of_node += 1;
        let (sender, call) = oneshot::channel();
        let mut ready = Vec::new();
        for (name, has_data) in wanted.queues.iter().zip(has_data) {
            let queue = queues.queue_named(name);
            queue.waiting.insert(ticket);
            // A reader joins again before it has run.
            if name.takes_turns() {
                queue.end_turn(ticket);
            }
            queue.has_data = *has_data;
            ready.extend(has_data.then(|| name.clone()));
        }
        queues.waiters.insert(place, (wanted, sender));
        for name in ready {
            if name.takes_turns() {
                queues.wake_next(&name, self.clock.now());
            } else {
                queues.wake(place, WakeReason::DataReady);
            }
        }
        self.update_counts(&mut queues);
        drop(queues);
        Some(WaiterHandle { waits: Arc::clone(self), id: place, wakeup: call, is_woken: false })
    }

    /// Wakes waiters after a change to a stored key. `current` is the type of its value now, and
    /// `is_taken` says that a blocking command made the change. Call this under the shard lock.
    pub(crate) fn key_changed(&self, key: &[u8], current: Option<Kind>, is_taken: bool) {
        let now = self.clock.now();
        let mut queues = lock(&self.queues);
        let first = QueueName { key: key.into(), kind: None, group: Arc::default() };
        let about = queues.by_name.range_mut(first..).take_while(|(name, _)| *name.key == *key);
        let mut names: SmallVec<[QueueName; 1]> = SmallVec::new();
        let mut orphaned: SmallVec<[Ticket; 1]> = SmallVec::new();
        for (name, queue) in about {
            queue.changes = queue.changes.saturating_add(1).min(TOLERATES_ALL - 1);
            if let Some(ticket) = queue.woken.filter(|_| is_taken) {
                queue.end_turn(ticket);
            }
            queue.has_data =
                (name.kind.is_none() || current == name.kind) && !Rule::WakeBlocked.is_broken();
            if !name.group.is_empty() && !queue.has_data {
                // All waiters of this queue must learn that their group is gone.
                orphaned.extend(queue.waiting.iter().copied());
            }
            names.push(name.clone());
        }
        let slot = slot_of(key.get(1..).unwrap_or_default());
        for ticket in orphaned {
            queues.wake((slot, ticket), WakeReason::DataReady);
        }
        for name in names {
            queues.wake_next(&name, now);
            queues.remove_if_empty(&name);
        }
        self.update_counts(&mut queues);
    }

    /// Returns whether a command on a stored key has to wait for a woken waiter. `tolerance` is the
    /// command's [`blocking::tolerance`].
    pub(crate) fn has_turn(&self, key: &[u8], is_write: bool, tolerance: u8) -> bool {
        self.may_be_awaited(key)
            && lock(&self.queues).of_key(key).any(|queue| queue.holds_up(is_write, tolerance))
    }

    /// Returns a receiver that resolves when a current turn at a stored key ends. Returns `None` if
    /// there is no turn, or if its receiver is already taken.
    pub(crate) fn end_of_turn(&self, key: &[u8]) -> Option<oneshot::Receiver<()>> {
        let mut queues = lock(&self.queues);
        let queue = queues.of_key(key).find(|it| it.holds_up(true, 0) && it.end.is_none())?;
        let (sender, receiver) = oneshot::channel();
        queue.end = Some(sender);
        Some(receiver)
    }

    /// Handles the expiry or eviction of a stored key. Call this under the shard lock.
    pub(crate) fn key_removed(&self, key: &[u8]) {
        if self.may_be_awaited(key) {
            self.key_changed(key, None, false);
        }
    }

    /// Wakes all stream waiters after a flush, so that they check whether their group still exists.
    pub(crate) fn keys_flushed(&self) {
        if !self.has_waiters() {
            return;
        }
        let mut queues = lock(&self.queues);
        let readers =
            queues.waiters.iter().filter(|(_, (wanted, _))| wanted.kind == Some(Kind::Stream));
        for place in readers.map(|(place, _)| *place).collect::<Vec<_>>() {
            queues.wake(place, WakeReason::DataReady);
        }
        self.update_counts(&mut queues);
    }

    /// Wakes the next waiter in each queue whose woken waiter has not run in time.
    pub(crate) fn expire_wakeups(&self) {
        if !self.has_waiters() {
            return;
        }
        let now = self.clock.now();
        let mut queues = lock(&self.queues);
        while let Some((_, place, name)) =
            queues.woken.pop_front_if(|(at, ..)| now.saturating_since(*at) >= WAKE_TIMEOUT)
        {
            queues.give_up(&name, place.1, now);
        }
        self.update_counts(&mut queues);
    }

    /// Wakes all waiters of these slots, because this node is no longer their primary.
    pub(crate) fn wake_for_lost_slots(&self, slots: RangeInclusive<Slot>) {
        if !self.has_waiters() || Rule::RedirectBlocked.is_broken() {
            return;
        }
        let mut queues = lock(&self.queues);
        let start = (*slots.start(), Ticket::FIRST);
        let all = queues.waiters.range(start..).take_while(|((slot, _), _)| slots.contains(slot));
        for place in all.map(|(place, _)| *place).collect::<Vec<_>>() {
            queues.wake(place, WakeReason::NotPrimary);
        }
        self.update_counts(&mut queues);
    }

    /// Removes a waiter, whether or not it was woken.
    pub(crate) fn leave(&self, slot: Slot, ticket: Ticket) {
        let now = self.clock.now();
        let mut queues = lock(&self.queues);
        let wanted = queues.take((slot, ticket));
        let called = queues.woken.iter().filter(|(_, called, _)| *called == (slot, ticket));
        let names: Vec<_> = called.map(|(_, _, name)| name.clone()).collect();
        for name in names {
            queues.give_up(&name, ticket, now);
        }
        for name in wanted.iter().flat_map(|(wanted, _)| &wanted.queues) {
            queues.remove_if_empty(name);
        }
        self.update_counts(&mut queues);
    }

    fn update_counts(&self, queues: &mut Queues) {
        self.awaited.apply_changes(&mut queues.changes);
        self.count.store(queues.by_name.len(), Ordering::Relaxed);
    }
}

impl Queues {
    /// Returns a queue, which is created if necessary.
    fn queue_named(&mut self, name: &QueueName) -> &mut Queue {
        self.by_name.entry(name.clone()).or_insert_with(|| {
            self.changes.note_created(&name.key);
            Queue::default()
        })
    }

    /// Returns the queues of a stored key.
    fn of_key<'q>(&'q mut self, key: &'q [u8]) -> impl Iterator<Item = &'q mut Queue> {
        let first = QueueName { key: key.into(), kind: None, group: Arc::default() };
        let about = self.by_name.range_mut(first..).take_while(move |(name, _)| *name.key == *key);
        about.map(|(_, queue)| queue)
    }

    /// Removes a waiter from all queues.
    fn take(&mut self, place: WaiterId) -> Option<(WaitCondition, oneshot::Sender<WakeReason>)> {
        let waiter = self.waiters.remove(&place)?;
        if let Some(of_node) = self.per_node.get_mut(&place.1.node) {
            *of_node -= 1;
        }
        for name in &waiter.0.queues {
            if let Some(queue) = self.by_name.get_mut(name) {
                queue.waiting.remove(&place.1);
            }
        }
        Some(waiter)
    }

    /// Wakes a waiter. Returns `false` if it is not queued, or if its handle was dropped.
    fn wake(&mut self, place: WaiterId, why: WakeReason) -> bool {
        let Some((wanted, call)) = self.take(place) else { return false };
        wanted.queues.iter().for_each(|name| self.remove_if_empty(name));
        call.send(why).is_ok()
    }

    /// Wakes the first waiter of a queue if there is data, unless a woken waiter has not run yet.
    /// Wakes all waiters if they only read and do not consume the data.
    fn wake_next(&mut self, name: &QueueName, now: Instant) {
        let slot = slot_of(name.key.get(1..).unwrap_or_default());
        let is_due = |queue: &&Queue| queue.has_data && queue.woken.is_none();
        while let Some(queue) = self.by_name.get(name).filter(is_due)
            && let Some(ticket) = queue.waiting.first().copied()
        {
            if !self.wake((slot, ticket), WakeReason::DataReady) || name.kind.is_none() {
                continue;
            }
            self.woken.push_back((now, (slot, ticket), name.clone()));
            let queue = self.queue_named(name);
            queue.has_data = true;
            if queue.readers.is_empty() {
                queue.changes = 1;
            }
            if name.takes_turns() {
                queue.woken = Some(ticket);
            } else {
                queue.readers.push(ticket);
            }
        }
    }

    /// If it is this waiter's turn in the queue, ends that turn and wakes the next waiter.
    fn give_up(&mut self, name: &QueueName, ticket: Ticket, now: Instant) {
        let Some(queue) = self.by_name.get_mut(name) else { return };
        if queue.end_turn(ticket) {
            self.wake_next(name, now);
        }
        self.remove_if_empty(name);
    }

    /// Removes a queue if it is empty.
    fn remove_if_empty(&mut self, name: &QueueName) {
        let is_over = |queue: &Queue| {
            queue.waiting.is_empty() && queue.woken.is_none() && queue.readers.is_empty()
        };
        if self.by_name.get(name).is_some_and(is_over) {
            self.by_name.remove(name);
            self.changes.note_removed(&name.key);
        }
    }
}

impl WaiterHandle {
    /// Waits for the wake-up.
    pub(crate) async fn woken(&mut self) -> WakeReason {
        let called = (&mut self.wakeup).await;
        self.is_woken = true;
        // If the waiter was removed without a wake-up, the sender was dropped. Treat that like a
        // lost primary role.
        called.unwrap_or(WakeReason::NotPrimary)
    }
}

impl Drop for WaiterHandle {
    fn drop(&mut self) {
        // A closed channel means that the waiter is already removed. Its id may now belong to the
        // waiter that replaced it.
        if !self.is_woken && self.wakeup.try_recv() != Err(TryRecvError::Closed) {
            self.waits.leave(self.id.0, self.id.1);
        }
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::{Phase, WallMillis};
    use chickadee_command::{Id, Keyspace as _};
    use chickadee_system::runtime::clock::SimulatedClock;

    use super::*;
    use crate::execution::primary::keyspace::SlotKeyspace;
    use crate::tests::{assert_avoids, node, table};

    const LIST: Option<Kind> = Some(Kind::List);

    fn ticket(since: u64) -> Ticket {
        Ticket { since: WallMillis(since), node: NodeId(1), number: 0 }
    }

    fn stored(key: &str) -> Vec<u8> {
        format!("\0{{x}}{key}").into_bytes()
    }

    fn join(waits: &Arc<WaitQueues>, since: u64, keys: &[&str]) -> WaiterHandle {
        let keys: Vec<_> = keys.iter().map(|key| stored(key)).collect();
        join_for(waits, since, Kind::List, &keys, b"")
    }

    fn join_for(
        waits: &Arc<WaitQueues>,
        since: u64,
        kind: Kind,
        keys: &[Vec<u8>],
        mark: &[u8],
    ) -> WaiterHandle {
        let has_data = vec![false; keys.len()];
        let keys = keys.iter().map(|key| (&key[..], mark));
        let wanted = WaitCondition::new(slot_of(b"x"), Some(kind), keys);
        waits.join(ticket(since), wanted, &has_data, 9).expect("there is room")
    }

    fn is_woken(waiting: &mut WaiterHandle) -> bool {
        waiting.is_woken |= waiting.wakeup.try_recv().is_ok();
        waiting.is_woken
    }

    fn waits() -> Arc<WaitQueues> {
        WaitQueues::new(Arc::new(SimulatedClock::new(WallMillis(1_000))))
    }

    #[tokio::test(start_paused = true)]
    async fn waiters_are_woken_one_at_a_time_in_arrival_order() {
        let waits = waits();
        let [mut second, mut first, mut third] = [20, 10, 30].map(|at| join(&waits, at, &["a"]));
        waits.key_changed(&stored("a"), Some(Kind::Sorted), false);
        waits.key_changed(&stored("b"), LIST, false);
        assert!(!is_woken(&mut first), "there is nothing that it wants");
        waits.key_changed(&stored("a"), LIST, false);
        waits.key_changed(&stored("a"), LIST, false);
        assert!(is_woken(&mut first) && !is_woken(&mut second), "the first has not taken it yet");
        waits.key_changed(&stored("a"), LIST, true);
        assert!(is_woken(&mut second) && !is_woken(&mut third));
        // The second waiter does not run its command.
        waits.expire_wakeups();
        assert!(!is_woken(&mut third));
        tokio::time::advance(WAKE_TIMEOUT).await;
        waits.expire_wakeups();
        assert!(is_woken(&mut third));
        waits.key_changed(&stored("a"), None, true);
        assert!(!waits.has_waiters());
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_that_finds_nothing_keeps_its_position() {
        let waits = waits();
        let mut first = join(&waits, 1, &["a", "b"]);
        let mut second = join(&waits, 2, &["a"]);
        waits.key_changed(&stored("b"), LIST, false);
        assert!(is_woken(&mut first));
        let mut first = join(&waits, 1, &["a", "b"]);
        waits.key_changed(&stored("a"), LIST, false);
        assert!(is_woken(&mut first) && !is_woken(&mut second));
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_that_joins_during_a_turn_gets_its_place() {
        let waits = waits();
        let [mut first, mut third] = [1, 3].map(|at| join(&waits, at, &["a"]));
        let key = stored("a");
        waits.key_changed(&key, LIST, false);
        let wanted = WaitCondition::new(slot_of(b"x"), LIST, [(&key[..], &b""[..])].into_iter());
        let mut second = waits.join(ticket(2), wanted, &[true], 9).unwrap();
        assert!(is_woken(&mut first) && !is_woken(&mut second));
        waits.key_changed(&key, LIST, true);
        assert!(is_woken(&mut second) && !is_woken(&mut third));
    }

    #[tokio::test(start_paused = true)]
    async fn a_dropped_waiter_is_skipped() {
        let waits = waits();
        let first = join(&waits, 1, &["a"]);
        let mut second = join(&waits, 2, &["a"]);
        waits.key_changed(&stored("a"), LIST, false);
        drop(first);
        assert!(is_woken(&mut second), "the first was woken and then dropped");
        let mut others = [3, 4].map(|at| join(&waits, at, &["c"]));
        let slot = slot_of(b"x");
        waits.wake_for_lost_slots(slot..=slot);
        assert!(others.iter_mut().all(is_woken), "they go on to another node");
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_waits_at_several_slots_and_leaves_nothing() {
        let waits = waits();
        let join = |key: &str| {
            let slot = slot_of(key.as_bytes());
            let key = [b"\0", key.as_bytes()].concat();
            let wanted = WaitCondition::new(slot, LIST, [(&key[..], &b""[..])].into_iter());
            waits.join(ticket(1), wanted, &[false], 9).expect("there is room")
        };
        let mut one = join("a");
        let mut other = join("b");
        waits.key_changed(b"\0a", LIST, false);
        assert!(is_woken(&mut one) && !is_woken(&mut other), "it still waits at `b`");
        drop(other);
        waits.key_changed(b"\0a", None, true);
        let queues = lock(&waits.queues);
        assert!(
            !waits.has_waiters() && queues.waiters.is_empty() && queues.per_node[&NodeId(1)] == 0
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_for_another_type_is_skipped() {
        let waits = waits();
        let first = join(&waits, 1, &["a"]);
        let mut last = join(&waits, 3, &["a"]);
        let mut sorted = join_for(&waits, 2, Kind::Sorted, &[stored("a")], b"");
        waits.key_changed(&stored("a"), LIST, false);
        drop(first);
        assert!(is_woken(&mut last) && !is_woken(&mut sorted));
    }
    #[tokio::test(start_paused = true)]
    async fn stream_readers_wake_together_and_consumers_in_turn() {
        let waits = waits();
        let join = |since, mark: &[u8]| {
            join_for(&waits, since, Kind::Stream, &[stored("a"), stored("b")], mark)
        };
        let mut readers = [join(1, b"5-1"), join(2, b"0-0")];
        let mut first = join(3, b"gone");
        let mut second = join(4, b"gone");
        let mut other = join(5, b"gother");
        waits.key_changed(&stored("a"), Some(Kind::Stream), false);
        assert!(readers.iter_mut().all(is_woken) && is_woken(&mut first));
        assert!(is_woken(&mut other) && !is_woken(&mut second));
        let mut third = join(6, b"gone");
        waits.key_changed(&stored("a"), Some(Kind::Stream), true);
        assert!(is_woken(&mut second) && !is_woken(&mut third));
        let mut last = join(7, b"gone");
        waits.key_removed(&stored("b"));
        assert!(is_woken(&mut third) && is_woken(&mut last), "their group is gone");
        waits.key_changed(&stored("a"), None, true);
        assert!(waits.has_waiters(), "the readers still have their turn");
        tokio::time::sleep(2 * WAKE_TIMEOUT).await;
        waits.expire_wakeups();
        assert!(!waits.has_waiters());
    }

    #[tokio::test(start_paused = true)]
    async fn a_repeated_request_replaces_its_waiter() {
        let waits = waits();
        let earlier = join(&waits, 1, &["a"]);
        let mut repeated = join(&waits, 1, &["a"]);
        assert_eq!(lock(&waits.queues).per_node[&NodeId(1)], 1);
        drop(earlier);
        waits.key_changed(&stored("a"), LIST, false);
        assert!(is_woken(&mut repeated));
        assert_eq!(lock(&waits.queues).per_node[&NodeId(1)], 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_to_another_key_does_not_lock_the_queues() {
        let node = node(table(&[(0, Phase::Active)]));
        let waits = &node.observers.waits;
        let _waiter = join(waits, 1, &["a"]);
        let slot = slot_of(b"x");
        assert_avoids(&waits.queues, || {
            let mut shard = node.context.store.lock(slot);
            let now = node.context.wall();
            let mut keyspace = SlotKeyspace::for_transaction(&node.primary, &mut shard, slot, now);
            keyspace.begins(Id::Set);
            keyspace.set(b"{x}b", b"value", None);
            waits.key_removed(&stored("b"));
            assert!(!waits.has_turn(&stored("b"), true, 0));
        });
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_is_awaited_until_its_last_turn_ends() {
        let waits = waits();
        let _other = join(&waits, 1, &["c"]);
        let _waiter = join(&waits, 2, &["a", "b"]);
        let awaited = || ["a", "b"].map(|key| waits.may_be_awaited(&stored(key)));
        assert_eq!(awaited(), [true, true]);
        waits.key_changed(&stored("a"), LIST, false);
        assert_eq!(awaited(), [true, false]);
        waits.key_changed(&stored("a"), None, true);
        assert_eq!(awaited(), [false, false]);
    }
}
