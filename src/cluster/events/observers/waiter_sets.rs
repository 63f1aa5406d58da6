//! A coordinator's blocked clients, grouped by what they wait for.
//!
//! The clients that wait for the same keys of a slot form a waiter set. One task represents the set
//! in the primary's wait queues (`dispatch::shared_wait`), under the ticket of the oldest client.
//! So further clients come and go without any message.
//!
//! The clients with the same keys in all slots form a *cohort*, which joins each set only once.
//!
//! A waiter set can also wait for the creation of its keys. Until that request is answered, new
//! commands on several slots skip those keys. So a worker that polls many empty queues beside other
//! workers causes no message.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use chickadee_base::types::{Key, Kind, Slot};
use chickadee_peer::wire::message::Ticket;
use chickadee_system::runtime::tasks::lock;
use smallvec::SmallVec;
use tokio::sync::{Notify, oneshot};

/// What the clients of a waiter set wait for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Awaited {
    pub(crate) slot: Slot,
    pub(crate) kind: Kind,
    /// The keys with their wait markers, sorted.
    pub(crate) keys: SmallVec<[(Key, Vec<u8>); 1]>,
}

/// A woken client's turn at a primary. Dropping it lets the next client have its turn.
pub(crate) struct Wakeup {
    pub(crate) slot: Slot,
    pub(crate) _turn: Box<dyn Send + Sync>,
}

/// Everything that a command waits for.
pub(crate) struct WaitList {
    /// Bytes that are equal only for lists with the same `slots`.
    identity: Bytes,
    /// Sorted by slot.
    pub(crate) slots: Vec<Awaited>,
}

/// All waiter sets of a node. A waiter set stays until its task calls [`Self::first_or_remove`].
#[derive(Default)]
pub(crate) struct WaiterSets(Mutex<State>);

#[derive(Default)]
struct State {
    sets: BTreeMap<Awaited, Arc<WaiterSet>>,
    cohorts: BTreeMap<CohortId, Cohort>,
    by_identity: BTreeMap<Bytes, CohortId>,
}

/// The ticket of the client that opened a cohort.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CohortId(Ticket);

/// The clients with one wait list. There is at least one.
struct Cohort {
    list: Arc<WaitList>,
    clients: BTreeMap<Ticket, oneshot::Sender<Wakeup>>,
    places: Vec<SetPlace>,
}

/// A cohort's place in a waiter set.
struct SetPlace {
    set: Arc<WaiterSet>,
    /// At most the ticket of the oldest client. It catches up only when the set needs it.
    ticket: Ticket,
}

/// The clients that wait for the same keys.
pub(crate) struct WaiterSet {
    pub(crate) awaited: Awaited,
    /// The cohorts by the tickets of their places, each with the index of that place.
    cohorts: Mutex<BTreeMap<Ticket, (CohortId, usize)>>,
    /// Notified when the set becomes empty, or a client joins at its front.
    pub(crate) changed: Notify,
    /// Notified when a command could have skipped the keys, had they been known to be absent.
    pub(crate) absence_wanted: Notify,
    is_absent: AtomicBool,
    departures: AtomicU64,
}

/// A client's place in its cohort. It leaves when this is dropped.
pub(crate) struct Membership<'g> {
    sets: &'g WaiterSets,
    cohort: CohortId,
    ticket: Ticket,
    pub(crate) wakeup: oneshot::Receiver<Wakeup>,
}

impl WaiterSets {
    /// Returns the list with this identity. Calls `slots` only if no blocked client has it.
    pub(crate) fn list(
        &self,
        identity: Vec<u8>,
        slots: impl FnOnce() -> Vec<Awaited>,
    ) -> Arc<WaitList> {
        let known = lock(&self.0).cohort_of(&identity).map(|cohort| Arc::clone(&cohort.list));
        known.unwrap_or_else(|| Arc::new(WaitList { identity: identity.into(), slots: slots() }))
    }

    /// Adds a client. Also returns the new sets, each of which needs a task.
    pub(crate) fn join(
        &self,
        ticket: Ticket,
        list: &Arc<WaitList>,
    ) -> (Membership<'_>, Vec<Arc<WaiterSet>>) {
        let (sender, wakeup) = oneshot::channel();
        let mut created = Vec::new();
        let State { sets, cohorts, by_identity } = &mut *lock(&self.0);
        let id = *by_identity.entry(list.identity.clone()).or_insert(CohortId(ticket));
        let cohort = cohorts.entry(id).or_insert_with(|| {
            let places = list.slots.iter().map(|awaited| {
                let set = sets.entry(awaited.clone()).or_insert_with(|| {
                    let set = Arc::new(WaiterSet::new(awaited.clone()));
                    created.push(Arc::clone(&set));
                    set
                });
                SetPlace { set: Arc::clone(set), ticket }
            });
            Cohort { list: Arc::clone(list), clients: BTreeMap::new(), places: places.collect() }
        });
        if cohort.first().is_none_or(|first| ticket < first) {
            for (index, place) in cohort.places.iter_mut().enumerate() {
                if place.move_to(ticket, id, index) {
                    place.set.changed.notify_one();
                }
            }
        }
        cohort.clients.insert(ticket, sender);
        (Membership { sets: self, cohort: id, ticket, wakeup }, created)
    }

    /// Returns whether a command need not try some keys: other clients are blocked on them, and the
    /// primary has reported no value.
    pub(crate) fn is_absent(&self, awaited: &Awaited) -> bool {
        let state = lock(&self.0);
        let Some(set) = state.sets.get(awaited).filter(|it| !lock(&it.cohorts).is_empty()) else {
            return false;
        };
        let is_absent = set.is_absent.load(Ordering::Acquire);
        if !is_absent {
            set.absence_wanted.notify_waiters();
        }
        is_absent
    }

    /// Returns whether a command need not try any key of its list.
    pub(crate) fn are_absent(&self, list: &WaitList) -> bool {
        let of_cohort = lock(&self.0).cohort_of(&list.identity).map(|cohort| {
            cohort.places.iter().all(|place| place.set.is_absent.load(Ordering::Acquire))
        });
        of_cohort.unwrap_or_else(|| list.slots.iter().all(|awaited| self.is_absent(awaited)))
    }

    /// Returns the ticket of a waiter set's oldest client.
    pub(crate) fn first(&self, set: &WaiterSet) -> Option<Ticket> {
        lock(&self.0).oldest(set).map(|(_, ticket)| ticket)
    }

    /// Like [`Self::first`], but removes a waiter set that is empty.
    pub(crate) fn first_or_remove(&self, set: &WaiterSet) -> Option<Ticket> {
        let mut state = lock(&self.0);
        let first = state.oldest(set).map(|(_, ticket)| ticket);
        if first.is_none() {
            state.sets.remove(&set.awaited);
        }
        first
    }

    /// Removes a waiter set's oldest client from all its sets, and returns its sender.
    pub(crate) fn take_first(&self, set: &WaiterSet) -> Option<oneshot::Sender<Wakeup>> {
        let mut state = lock(&self.0);
        let (cohort, ticket) = state.oldest(set)?;
        state.remove_client(cohort, ticket)
    }
}

impl State {
    fn cohort_of(&self, identity: &[u8]) -> Option<&Cohort> {
        self.cohorts.get(self.by_identity.get(identity)?)
    }

    fn oldest(&mut self, set: &WaiterSet) -> Option<(CohortId, Ticket)> {
        loop {
            let (id, index) = *lock(&set.cohorts).values().next()?;
            let cohort = self.cohorts.get_mut(&id)?;
            let first = cohort.first()?;
            if cohort.places[index].move_to(first, id, index) {
                return Some((id, first));
            }
        }
    }

    fn remove_client(&mut self, id: CohortId, ticket: Ticket) -> Option<oneshot::Sender<Wakeup>> {
        let cohort = self.cohorts.get_mut(&id)?;
        let was_first = cohort.first() == Some(ticket);
        let sender = cohort.clients.remove(&ticket)?;
        if was_first {
            for place in &cohort.places {
                place.note_departure(cohort.clients.is_empty());
            }
        }
        if cohort.clients.is_empty() {
            self.by_identity.remove(&cohort.list.identity);
            self.cohorts.remove(&id);
        }
        Some(sender)
    }
}

impl Cohort {
    fn first(&self) -> Option<Ticket> {
        self.clients.keys().next().copied()
    }
}

impl SetPlace {
    /// Files the place under a ticket. Returns whether it is then the first of its set.
    fn move_to(&mut self, ticket: Ticket, cohort: CohortId, index: usize) -> bool {
        let mut cohorts = lock(&self.set.cohorts);
        cohorts.remove(&std::mem::replace(&mut self.ticket, ticket));
        cohorts.insert(ticket, (cohort, index));
        cohorts.keys().next() == Some(&ticket)
    }

    /// Notes that the cohort's oldest client has left. With the last one, the cohort leaves too.
    fn note_departure(&self, is_last: bool) {
        let mut cohorts = lock(&self.set.cohorts);
        if cohorts.keys().next() == Some(&self.ticket) {
            self.set.departures.fetch_add(1, Ordering::Relaxed);
        }
        if is_last && cohorts.remove(&self.ticket).is_some() && cohorts.is_empty() {
            self.set.changed.notify_one();
        }
    }
}

impl WaiterSet {
    fn new(awaited: Awaited) -> Self {
        Self {
            awaited,
            cohorts: Mutex::default(),
            changed: Notify::new(),
            absence_wanted: Notify::new(),
            is_absent: AtomicBool::new(false),
            departures: AtomicU64::new(0),
        }
    }

    /// Returns how often the oldest client of the first cohort has left.
    pub(crate) fn departures(&self) -> u64 {
        self.departures.load(Ordering::Relaxed)
    }

    /// Records whether the keys are absent, and the primary will report their creation.
    pub(crate) fn set_absent(&self, is_absent: bool) {
        self.is_absent.store(is_absent, Ordering::Release);
    }
}

impl Drop for Membership<'_> {
    fn drop(&mut self) {
        lock(&self.sets.0).remove_client(self.cohort, self.ticket);
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::ring::slot_of;
    use chickadee_base::types::Db;

    use super::*;

    /// Returns the list with a key for each letter.
    fn list_of(sets: &WaiterSets, letters: &str) -> Arc<WaitList> {
        let slots = letters.as_bytes().chunks(1).map(|name| Awaited {
            slot: slot_of(name),
            kind: Kind::List,
            keys: [(Key::new(Db::default(), name), Vec::new())].into(),
        });
        sets.list(letters.into(), || slots.collect())
    }

    #[test]
    fn clients_share_a_set_for_each_key_and_are_woken_once() {
        let sets = WaiterSets::default();
        let list = list_of(&sets, "ab");
        let (first, created) = sets.join(Ticket::FIRST, &list);
        assert!(Arc::ptr_eq(&list, &list_of(&sets, "ab")));
        let (second, none) = sets.join(Ticket { number: 1, ..Ticket::FIRST }, &list);
        assert_eq!((created.len(), none.len()), (2, 0));
        created[1].set_absent(true);
        assert!(!sets.are_absent(&list) && sets.is_absent(&list.slots[1]));
        assert!(created.iter().all(|set| sets.take_first(set).is_some()));
        assert!(sets.take_first(&created[0]).is_none(), "both are woken");
        drop((first, second));
        assert!(!sets.is_absent(&list.slots[1]), "nobody is blocked");
        assert!(created.iter().all(|set| sets.first_or_remove(set).is_none()));
        let state = lock(&sets.0);
        assert!(state.sets.is_empty() && state.cohorts.is_empty() && state.by_identity.is_empty());
    }

    #[test]
    fn the_clients_of_several_cohorts_are_woken_by_age() {
        let sets = WaiterSets::default();
        let join = |(number, letters)| {
            sets.join(Ticket { number, ..Ticket::FIRST }, &list_of(&sets, letters))
        };
        let (gone, created) = join((1, "ab"));
        let _blocked = [(4, "a"), (3, "ab"), (5, "ab"), (2, "a"), (6, "ac")].map(join);
        drop(gone);
        for number in 2..=6 {
            assert_eq!(sets.first(&created[0]).unwrap().number, number);
            assert!(sets.take_first(&created[0]).is_some());
        }
        assert_eq!(sets.first(&created[1]), None);
    }
}
