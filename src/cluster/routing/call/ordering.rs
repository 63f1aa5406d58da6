//! Keeps the in-flight commands of one connection in order, so that they appear to run in the order
//! in which the client sent them.
//!
//! A command for a slot that this node serves runs immediately, unless an earlier command of the
//! connection on that slot is still in flight.
//!
//! A command for another node is queued behind the connection's earlier commands on the same slot.
//! It may be sent while those are still in flight on one condition: it goes to the same node, in
//! the same lane, under the same term. A node never regains a term that it has lost, so if that
//! node refuses the first command, it also refuses the later ones.
//!
//! In every other case, and before any retry, a command waits for its *turn*: until all earlier
//! commands on the slot have finished.
//!
//! A command is not retried if a later one may have run. It ends as `TRYAGAIN` or *outcome
//! unknown*. A write waits for an earlier `MGET` or `EXISTS` over several slots, which may run
//! again.
//!
//! Commands that were refused for lack of memory are retried one at a time, the earliest first.
//! Their replies are probably large, and only the earliest can be passed on to the client. While
//! that client is backlogged, the connection is *throttled*: no waiting command starts.
//!
//! Across slots, `class`, `backlog` and `batch` decide the order.
//!
//! # Decision: a command names its primary's term
//!
//! Commands on one slot can then be pipelined, and a retry cannot be overtaken. The price: a
//! command waits when the term is unknown or changes.
//!
//! *Rejected:* awaiting each reply, which costs a round trip for each command. Sequence numbers,
//! which every node would keep for every connection of every peer.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::iter::successors;
use std::mem;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};

use chickadee_base::limits::READ_AHEAD_MAX;
use chickadee_base::types::{NodeId, Slot};
use chickadee_command::{CommandSpec, Runs};
use chickadee_system::runtime::tasks::lock;
use hashbrown::HashTable;

use super::connection::ConnectionState;

/// A destination to which commands can be pipelined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    /// The primary.
    pub(crate) node: NodeId,
    /// The counter of the term under which the primary must run the commands; never 0.
    pub(crate) term: u16,
}

/// The in-flight commands that precede a new command on a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Predecessors {
    /// There are none.
    Nothing,
    /// All were sent on this route.
    Sent(Route),
    /// They must finish before the new command is sent.
    MustFinish,
}

/// The outcome of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandOutcome {
    /// A node answered it, and it may have changed data.
    Served,
    /// A node answered it, and it changed nothing.
    Read,
    /// It was sent and not answered: a node may have executed it.
    Unknown,
    /// No node executed it.
    NotRun,
}

/// How a command uses its keys, which decides whether it can be reordered or repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// It only reads.
    Reads,
    /// It writes. Neither its reply nor the new value depends on the old value.
    Overwrites,
    /// It writes, and depends on the old value.
    Changes,
}

/// The decision whether a command may be sent or retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendDecision {
    /// It is the command's turn.
    Go {
        /// Whether a node answered the preceding command, or there is none. Only then is the
        /// timeout of this command restarted.
        served_before: bool,
    },
    /// A later command on the slot has run, or may have, and running this one after it would
    /// visibly change their order. So this one must not run.
    Overtaken,
}

/// The in-flight commands of one connection.
#[derive(Debug, Default)]
pub(crate) struct CommandOrder {
    entries: Mutex<OrderEntries>,
    /// The number of unfinished entries. It is written under the lock, and every command reads it
    /// without the lock.
    open: AtomicUsize,
}

#[derive(Debug, Default)]
struct OrderEntries {
    /// The entries, in command order.
    all: Vec<OrderEntry>,
    /// The index of each slot's last entry. It stays empty until there are two entries.
    last: HashTable<u32>,
    /// The number of batches for which a read in an early bundle is still expected to be followed
    /// by a write on its slot.
    mixed_batches: u8,
    /// The unfinished entries that a node has refused for lack of memory.
    refused: BTreeSet<u32>,
    /// Whether one of those was just answered, so that the next probably finds memory too.
    has_served_refused: bool,
}

#[derive(Debug)]
struct OrderEntry {
    slot: Slot,
    /// The route on which the command was sent, if later commands may be sent on that route before
    /// this one has finished.
    route: Option<Route>,
    /// The previous and the next entry of the same slot.
    previous: Option<u32>,
    next: Option<u32>,
    /// Whether all earlier commands on the slot have finished.
    is_first: bool,
    /// The earliest write among the command and those that it is pipelined behind.
    first_write: Option<u32>,
    /// Whether a write is pipelined behind the command.
    precedes_write: bool,
    /// Whether it is a read that was sent while its batch could still grow.
    is_early_read: bool,
    state: EntryState,
    waker: Option<Waker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EntryState {
    /// Sent, and not answered yet.
    Sent,
    /// Waiting for its turn, or in its turn. No later command is sent until it has finished.
    Waiting {
        /// Whether a node may have executed it already.
        perhaps_run: bool,
    },
    Finished(CommandOutcome),
}

/// A command's position in the [`CommandOrder`]. Dropping it marks the command as finished.
#[derive(Debug)]
pub(crate) struct OrderGuard {
    connection: Arc<ConnectionState>,
    index: u32,
    outcome: CommandOutcome,
}

/// The multiplier of Fibonacci hashing: neighbouring slots are spread over the table.
const SPREAD: u64 = 0x9E37_79B9_7F4A_7C15;

fn hash(slot: Slot) -> u64 {
    u64::from(slot.get()).wrapping_mul(SPREAD)
}

impl CommandOrder {
    /// Returns the number of commands, or parts of commands, in flight.
    pub(super) fn len(&self) -> usize {
        self.open.load(Ordering::Acquire)
    }

    /// Frees the memory that a long pipeline has used, if no command is in flight.
    pub(super) fn shrink(&self) {
        let mut entries = lock(&self.entries);
        if entries.all.capacity() > READ_AHEAD_MAX && self.is_empty() {
            entries.all = Vec::new();
            entries.last = HashTable::new();
        }
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the in-flight commands that a new command on `slot` would follow.
    #[inline]
    pub(crate) fn predecessors(&self, slot: Slot) -> Predecessors {
        if self.is_empty() { Predecessors::Nothing } else { self.find_predecessors(slot) }
    }

    #[inline(never)]
    fn find_predecessors(&self, slot: Slot) -> Predecessors {
        let places = lock(&self.entries);
        let Some(last) = places.last_of(slot) else { return Predecessors::Nothing };
        match places.at(last) {
            OrderEntry { is_first: true, state: EntryState::Finished(_), .. } => {
                Predecessors::Nothing
            }
            OrderEntry { route: Some(route), .. } => Predecessors::Sent(*route),
            OrderEntry { route: None, .. } => Predecessors::MustFinish,
        }
    }

    /// Queues a command behind all others on `slot`. Returns its index, and whether those have
    /// finished.
    #[inline]
    pub(super) fn push(&self, slot: Slot, route: Option<Route>, is_write: bool) -> (u32, bool) {
        self.append(&mut self.lock_for_push(), slot, route, is_write)
    }

    /// Like [`Self::push`], for many commands that are sent at once. `pushed` gets each result.
    pub(super) fn push_all(
        &self,
        commands: &[(Slot, Route)],
        is_write: bool,
        mut pushed: impl FnMut((u32, bool)),
    ) {
        let mut places = self.lock_for_push();
        let OrderEntries { all, last, .. } = &mut *places;
        all.reserve(commands.len());
        last.reserve(commands.len(), |known| hash(all[*known as usize].slot));
        for (slot, route) in commands {
            pushed(self.append(&mut places, *slot, Some(*route), is_write));
        }
    }

    /// Locks the entries, and removes them if all have finished.
    #[inline]
    fn lock_for_push(&self) -> MutexGuard<'_, OrderEntries> {
        let mut places = lock(&self.entries);
        if self.is_empty() {
            places.all.clear();
            places.last.clear();
            places.mixed_batches = places.mixed_batches.saturating_sub(1);
        }
        places
    }

    #[inline(always)]
    #[expect(clippy::inline_always, reason = "every proxied command would pay for a call")]
    fn append(
        &self,
        places: &mut OrderEntries,
        slot: Slot,
        route: Option<Route>,
        is_write: bool,
    ) -> (u32, bool) {
        let at = u32::try_from(places.all.len()).unwrap_or(u32::MAX);
        let previous = places.last_of(slot);
        let mut is_first = true;
        if let Some(previous) = previous {
            let previous = places.at_mut(previous);
            previous.next = Some(at);
            is_first = previous.is_first && matches!(previous.state, EntryState::Finished(_));
        }
        let state = match route {
            Some(_) => EntryState::Sent,
            None => EntryState::Waiting { perhaps_run: false },
        };
        let mut first_write = (is_write && route.is_some()).then_some(at);
        if let Some(previous) = previous.filter(|_| !is_first) {
            if first_write.is_some() {
                places.note_write_after(previous);
            }
            first_write = places.at(previous).first_write.or(first_write);
        }
        let place = OrderEntry {
            slot,
            route,
            previous,
            next: None,
            is_first,
            first_write,
            precedes_write: false,
            is_early_read: false,
            state,
            waker: None,
        };
        places.all.push(place);
        if at == 1 {
            places.note_last(0);
        }
        if at > 0 {
            places.note_last(at);
        }
        self.open.store(self.len() + 1, Ordering::Release);
        (at, is_first)
    }

    /// Returns the positions of the *chained* commands of a bundle, which need a receipt even if
    /// they write nothing. A command that precedes a write on its slot cannot run again after that
    /// write. One that follows a write of an earlier call must not be answered before that write is
    /// replicated. `is_early` says that later commands of the batch are not known yet.
    pub(crate) fn chained<'g>(
        &self,
        members: impl Iterator<Item = (&'g CommandSpec, &'g OrderGuard)>,
        is_early: bool,
    ) -> Vec<u16> {
        let mut chained = Vec::new();
        let mut places = lock(&self.entries);
        if !is_early && places.all.len() == places.last.len().max(1) {
            // No slot has two commands.
            return chained;
        }
        let is_mixed = places.mixed_batches > 0;
        let mut start = None;
        for (position, (spec, guard)) in (0..).zip(members) {
            let start = *start.get_or_insert(guard.index);
            let entry = places.at_mut(guard.index);
            entry.is_early_read = is_early && !spec.is_write() && spec.runs == Runs::Slot;
            let may_precede_write = is_early && spec.is_write() || entry.is_early_read && is_mixed;
            if entry.precedes_write
                || may_precede_write
                || entry.first_write.is_some_and(|write| write < start)
            {
                chained.push(position);
            }
        }
        chained
    }
}

impl OrderEntries {
    fn at(&self, at: u32) -> &OrderEntry {
        &self.all[at as usize]
    }

    fn at_mut(&mut self, at: u32) -> &mut OrderEntry {
        &mut self.all[at as usize]
    }

    fn last_of(&self, slot: Slot) -> Option<u32> {
        if self.last.is_empty() {
            return self.all.first().filter(|only| only.slot == slot).map(|_| 0);
        }
        self.last.find(hash(slot), |known| self.at(*known).slot == slot).copied()
    }

    fn note_last(&mut self, at: u32) {
        let slot = self.at(at).slot;
        let Self { all, last, .. } = self;
        let slot_of = |known: &u32| all[*known as usize].slot;
        let is_same = |known: &u32| slot_of(known) == slot;
        last.entry(hash(slot), is_same, |known| hash(slot_of(known))).insert(at);
    }

    /// Records that a write is pipelined behind a command and its predecessors.
    fn note_write_after(&mut self, last: u32) {
        let mut next = Some(last);
        while let Some(at) = next.filter(|at| !self.at(*at).precedes_write) {
            if self.at(at).is_early_read {
                self.mixed_batches = u8::MAX;
            }
            self.at_mut(at).precedes_write = true;
            next = self.at(at).previous;
        }
    }

    /// Stops new commands on the slot from being pipelined behind a command that will be retried:
    /// they could arrive before it.
    fn hold_followers(&mut self, at: u32) {
        if let Some(last) = self.last_of(self.at(at).slot) {
            self.at_mut(last).route = None;
        }
    }

    /// Marks a command as finished, and gives the turn to the slot's next unfinished command.
    fn leave(&mut self, at: u32, end: CommandOutcome) {
        self.at_mut(at).state = EntryState::Finished(end);
        let mut place = self.at(at);
        while let OrderEntry {
            is_first: true,
            state: EntryState::Finished(_),
            next: Some(next),
            ..
        } = *place
        {
            self.at_mut(next).is_first = true;
            self.wake(next);
            place = self.at(next);
        }
        self.wake_first(at);
        if !self.refused.is_empty() {
            self.leave_refused(at, end);
        }
    }

    /// Lets the next refused command retry, if the one at `at` was refused too.
    #[cold]
    fn leave_refused(&mut self, at: u32, end: CommandOutcome) {
        if self.refused.remove(&at)
            && let Some(&next) = self.refused.first()
        {
            self.has_served_refused = matches!(end, CommandOutcome::Served | CommandOutcome::Read);
            self.wake(next);
        }
    }

    /// Wakes the slot's earliest unfinished command, which may be waiting for the outcome of the
    /// one at `at`.
    fn wake_first(&mut self, at: u32) {
        let mut first = at;
        while let OrderEntry { is_first: false, previous: Some(previous), .. } = *self.at(first) {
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
    fn decide(&self, at: u32, effect: Effect) -> Option<SendDecision> {
        let place = self.at(at);
        if !place.is_first {
            return None;
        }
        for behind in successors(place.next, |at| self.at(*at).next) {
            match self.at(behind).state {
                EntryState::Sent => return None,
                EntryState::Finished(CommandOutcome::Read) if effect == Effect::Reads => {}
                EntryState::Waiting { perhaps_run: true } if effect == Effect::Overwrites => {}
                EntryState::Finished(
                    CommandOutcome::Served | CommandOutcome::Read | CommandOutcome::Unknown,
                )
                | EntryState::Waiting { perhaps_run: true } => {
                    return Some(SendDecision::Overtaken);
                }
                EntryState::Waiting { perhaps_run: false }
                | EntryState::Finished(CommandOutcome::NotRun) => {}
            }
        }
        let before = place.previous.map(|previous| self.at(previous).state);
        let served_before = before.is_none_or(|state| {
            matches!(state, EntryState::Finished(CommandOutcome::Served | CommandOutcome::Read))
        });
        Some(SendDecision::Go { served_before })
    }
}

impl OrderGuard {
    pub(super) const fn new(connection: Arc<ConnectionState>, index: u32) -> Self {
        Self { connection, index, outcome: CommandOutcome::NotRun }
    }

    /// Waits until all earlier commands on the slot have finished and no later one is in flight.
    ///
    /// Call this before sending a command without a route, and before a retry. `perhaps_run` says
    /// that a node may already have executed the command.
    pub(crate) async fn wait_for_turn(&self, effect: Effect, perhaps_run: bool) -> SendDecision {
        {
            let mut places = lock(&self.order().entries);
            places.at_mut(self.index).state = EntryState::Waiting { perhaps_run };
            places.hold_followers(self.index);
            places.wake_first(self.index);
        }
        poll_fn(|context| {
            let mut places = lock(&self.order().entries);
            if let Some(may) = places.decide(self.index, effect) {
                return Poll::Ready(may);
            }
            places.at_mut(self.index).waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Records that a node had no memory for the command.
    pub(crate) fn note_refused(&self) {
        lock(&self.order().entries).refused.insert(self.index);
    }

    /// Waits until the earlier commands that were refused for lack of memory have finished. Returns
    /// whether one of them was just answered.
    pub(crate) async fn wait_for_earlier_refused(&self) -> bool {
        poll_fn(|context| {
            let mut places = lock(&self.order().entries);
            if places.refused.first().is_none_or(|first| *first >= self.index) {
                return Poll::Ready(mem::take(&mut places.has_served_refused));
            }
            places.at_mut(self.index).waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Returns whether all earlier commands on the slot have finished.
    pub(crate) fn is_first(&self) -> bool {
        lock(&self.order().entries).at(self.index).is_first
    }

    /// Stops new commands from being pipelined behind this one. Returns whether it was itself
    /// queued behind another.
    pub(crate) fn hold_followers(&self) -> bool {
        let mut places = lock(&self.order().entries);
        places.hold_followers(self.index);
        places.at(self.index).previous.is_some()
    }

    /// Returns whether an earlier write on the slot was answered. A read must then see that write.
    pub(crate) fn follows_write(&self) -> bool {
        let places = lock(&self.order().entries);
        let mut before = successors(places.at(self.index).previous, |at| places.at(*at).previous);
        before.any(|at| places.at(at).state == EntryState::Finished(CommandOutcome::Served))
    }

    pub(crate) fn order(&self) -> &CommandOrder {
        &self.connection.commands
    }

    pub(crate) fn connection(&self) -> &ConnectionState {
        &self.connection
    }

    /// Sets the command's outcome. The default is [`CommandOutcome::NotRun`].
    pub(crate) const fn set_outcome(&mut self, end: CommandOutcome) {
        self.outcome = end;
    }
}

impl Drop for OrderGuard {
    fn drop(&mut self) {
        let order = self.order();
        let mut places = lock(&order.entries);
        places.leave(self.index, self.outcome);
        order.open.store(order.len() - 1, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Context;

    use super::*;

    const TO: Route = Route { node: NodeId(7), term: 3 };
    const GO: SendDecision = SendDecision::Go { served_before: true };

    fn may(guard: &OrderGuard) -> Option<SendDecision> {
        may_as(guard, Effect::Changes, false)
    }

    fn may_as(guard: &OrderGuard, effect: Effect, perhaps_run: bool) -> Option<SendDecision> {
        let coming = pin!(guard.wait_for_turn(effect, perhaps_run));
        match coming.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(may) => Some(may),
            Poll::Pending => None,
        }
    }

    fn over(mut guard: OrderGuard, end: CommandOutcome) {
        guard.set_outcome(end);
    }

    fn slot(number: u16) -> Slot {
        Slot::new(number).unwrap()
    }

    #[test]
    fn a_command_waits_for_earlier_commands_on_its_slot() {
        let order = Arc::new(ConnectionState::default());
        assert_eq!(order.commands.predecessors(slot(1)), Predecessors::Nothing);
        let first = order.join(slot(1), None);
        let other = order.join(slot(2), None);
        assert_eq!(order.commands.predecessors(slot(1)), Predecessors::MustFinish);
        let second = order.join(slot(1), None);
        let third = order.join(slot(1), None);
        assert_eq!([&first, &second, &third, &other].map(may), [Some(GO), None, None, Some(GO)]);
        // The second is dropped before the first has finished: the third waits for both.
        over(second, CommandOutcome::NotRun);
        assert_eq!(may(&third), None);
        over(first, CommandOutcome::Served);
        assert_eq!(may(&third), Some(SendDecision::Go { served_before: false }));
        over(third, CommandOutcome::Served);
        assert_eq!(order.commands.predecessors(slot(1)), Predecessors::Nothing);
        assert_eq!(order.commands.predecessors(slot(2)), Predecessors::MustFinish);
        over(other, CommandOutcome::Served);
        assert!(order.is_empty());
    }

    #[test]
    fn a_read_knows_of_an_answered_write_before_it() {
        let order = Arc::new(ConnectionState::default());
        let [write, other, read, last] =
            [1, 2, 1, 1].map(|number| order.join(slot(number), Some(TO)));
        over(write, CommandOutcome::Served);
        over(read, CommandOutcome::Read);
        assert!(last.follows_write() && !other.follows_write());
    }

    #[test]
    fn a_refused_command_is_retried_before_later_ones() {
        let order = Arc::new(ConnectionState::default());
        let first = order.join(slot(1), Some(TO));
        assert_eq!(order.commands.predecessors(slot(1)), Predecessors::Sent(TO));
        let second = order.join(slot(1), Some(TO));
        // The second is in flight, and may still be answered.
        assert_eq!(may(&first), None);
        assert_eq!(may(&second), None);
        assert_eq!(may(&first), Some(GO));
        over(first, CommandOutcome::Served);
        assert_eq!(may(&second), Some(GO));
    }

    #[test]
    fn an_overtaken_command_is_not_retried() {
        for end in [CommandOutcome::Served, CommandOutcome::Read, CommandOutcome::Unknown] {
            let order = Arc::new(ConnectionState::default());
            let lost = order.join(slot(1), Some(TO));
            let behind = order.join(slot(1), Some(TO));
            assert_eq!(may(&lost), None);
            over(behind, end);
            assert_eq!(may(&lost), Some(SendDecision::Overtaken));
            // The order of two reads is not observable.
            assert_eq!(
                may_as(&lost, Effect::Reads, false) == Some(GO),
                end == CommandOutcome::Read
            );
        }
    }

    #[test]
    fn a_command_does_not_run_behind_one_that_waits_to_be_sent_again() {
        let order = Arc::new(ConnectionState::default());
        let lost = order.join(slot(1), Some(TO));
        let behind = order.join(slot(1), Some(TO));
        assert_eq!(may(&lost), None);
        assert_eq!(may_as(&behind, Effect::Overwrites, false), None);
        assert_eq!(may_as(&lost, Effect::Reads, false), Some(GO), "the later command has not run");
        assert_eq!(may_as(&behind, Effect::Overwrites, true), None);
        assert_eq!(may_as(&lost, Effect::Reads, false), Some(SendDecision::Overtaken));
        assert_eq!(may_as(&lost, Effect::Changes, false), Some(SendDecision::Overtaken));
        // The later write is repeated too, so its value still wins.
        assert_eq!(may_as(&lost, Effect::Overwrites, true), Some(GO));
    }

    #[test]
    fn nothing_is_sent_behind_a_command_that_is_to_be_sent_again() {
        let order = Arc::new(ConnectionState::default());
        let lost = order.join(slot(1), Some(TO));
        let refused = order.join(slot(1), Some(TO));
        assert_eq!(may(&lost), None);
        assert_eq!(order.commands.predecessors(slot(1)), Predecessors::MustFinish);
        over(refused, CommandOutcome::NotRun);
        assert_eq!(may(&lost), Some(GO));
        assert_eq!(order.commands.predecessors(slot(1)), Predecessors::MustFinish);
    }
}
