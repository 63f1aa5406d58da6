//! A coordinator's blocked clients, grouped by what they wait for.
//!
//! The clients that wait for the same keys of a slot form a *group*. One task represents the group
//! in the primary's wait queues (`dispatch::group_wait`), under the ticket of the oldest client. So
//! further clients come and go without any message.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use smallvec::SmallVec;
use tokio::sync::{Notify, oneshot};

use crate::peer::wire::message::Ticket;
use crate::runtime::tasks::lock;
use crate::types::{Key, Kind, Slot};

/// What the clients of a group wait for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cluster) struct Awaited {
    pub(in crate::cluster) slot: Slot,
    pub(in crate::cluster) kind: Kind,
    /// The keys with their wait markers, sorted.
    pub(in crate::cluster) keys: SmallVec<[(Key, Vec<u8>); 1]>,
}

/// A woken client's turn at a primary. Dropping it lets the next client have its turn.
pub(in crate::cluster) struct Wakeup {
    pub(in crate::cluster) slot: Slot,
    pub(in crate::cluster) _turn: Box<dyn Send + Sync>,
}

/// The sender of a client's wake-up, until one of its groups has used it.
type Waker = Arc<Mutex<Option<oneshot::Sender<Wakeup>>>>;

/// All groups of a node. A group stays until its task calls [`Self::first_or_remove`].
#[derive(Default)]
pub(in crate::cluster) struct WaitGroups(Mutex<BTreeMap<Awaited, Arc<WaitGroup>>>);

/// The clients that wait for the same keys.
pub(in crate::cluster) struct WaitGroup {
    pub(in crate::cluster) awaited: Awaited,
    clients: Mutex<BTreeMap<Ticket, Waker>>,
    /// Notified when the group becomes empty, or a client joins at its front.
    pub(in crate::cluster) changed: Notify,
    /// Notified when a command could have skipped the keys, had they been known to be absent.
    pub(in crate::cluster) absence_wanted: Notify,
    is_absent: AtomicBool,
    departures: AtomicU64,
}

/// A client's place in its groups. It leaves them when this is dropped.
pub(in crate::cluster) struct Membership {
    ticket: Ticket,
    groups: Vec<Arc<WaitGroup>>,
    pub(in crate::cluster) wakeup: oneshot::Receiver<Wakeup>,
}

impl WaitGroups {
    /// Adds a client to a group for each of `awaited`. Also returns the new groups, each of which
    /// needs a task.
    pub(in crate::cluster) fn join(
        &self,
        ticket: Ticket,
        awaited: &[Awaited],
    ) -> (Membership, Vec<Arc<WaitGroup>>) {
        let (sender, wakeup) = oneshot::channel();
        let waker = Arc::new(Mutex::new(Some(sender)));
        let mut groups = Vec::with_capacity(awaited.len());
        let mut created = Vec::new();
        let mut all = lock(&self.0);
        for awaited in awaited {
            let group = all.get(awaited).cloned().unwrap_or_else(|| {
                let group = Arc::new(WaitGroup::new(awaited.clone()));
                all.insert(awaited.clone(), Arc::clone(&group));
                created.push(Arc::clone(&group));
                group
            });
            let mut clients = lock(&group.clients);
            if clients.first_key_value().is_none_or(|(first, _)| ticket < *first) {
                group.changed.notify_one();
            }
            clients.insert(ticket, Arc::clone(&waker));
            drop(clients);
            groups.push(group);
        }
        (Membership { ticket, groups, wakeup }, created)
    }

    /// Returns whether a command need not try some keys: other clients are blocked on them, and the
    /// primary has reported no value.
    pub(in crate::cluster) fn is_absent(&self, awaited: &Awaited) -> bool {
        let all = lock(&self.0);
        let Some(group) = all.get(awaited).filter(|it| !lock(&it.clients).is_empty()) else {
            return false;
        };
        let is_absent = group.is_absent.load(Ordering::Acquire);
        if !is_absent {
            group.absence_wanted.notify_waiters();
        }
        is_absent
    }

    /// Returns the oldest ticket of a group. If there is none, removes the group.
    pub(in crate::cluster) fn first_or_remove(&self, group: &WaitGroup) -> Option<Ticket> {
        let mut all = lock(&self.0);
        let first = group.first();
        if first.is_none() {
            all.remove(&group.awaited);
        }
        first
    }
}

impl WaitGroup {
    fn new(awaited: Awaited) -> Self {
        Self {
            awaited,
            clients: Mutex::default(),
            changed: Notify::new(),
            absence_wanted: Notify::new(),
            is_absent: AtomicBool::new(false),
            departures: AtomicU64::new(0),
        }
    }

    /// Returns the ticket of the oldest client.
    pub(in crate::cluster) fn first(&self) -> Option<Ticket> {
        lock(&self.clients).keys().next().copied()
    }

    /// Returns how often the oldest client has left without a turn of this group.
    pub(in crate::cluster) fn departures(&self) -> u64 {
        self.departures.load(Ordering::Relaxed)
    }

    /// Removes the oldest client that no other group has woken, and returns its sender.
    pub(in crate::cluster) fn take_first(&self) -> Option<oneshot::Sender<Wakeup>> {
        let mut clients = lock(&self.clients);
        std::iter::from_fn(|| clients.pop_first()).find_map(|(_, waker)| lock(&waker).take())
    }

    /// Records whether the keys are absent, and the primary will report their creation.
    pub(in crate::cluster) fn set_absent(&self, is_absent: bool) {
        self.is_absent.store(is_absent, Ordering::Release);
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        for group in &self.groups {
            let mut clients = lock(&group.clients);
            if clients.keys().next() == Some(&self.ticket) {
                group.departures.fetch_add(1, Ordering::Relaxed);
            }
            if clients.remove(&self.ticket).is_some() && clients.is_empty() {
                group.changed.notify_one();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::slot_of;
    use crate::types::Db;

    #[test]
    fn clients_share_a_group_for_each_key_and_are_woken_once() {
        let awaited = [b"a", b"b"].map(|name| Awaited {
            slot: slot_of(name),
            kind: Kind::List,
            keys: [(Key::new(Db::default(), name), Vec::new())].into(),
        });
        let groups = WaitGroups::default();
        let (first, created) = groups.join(Ticket::FIRST, &awaited);
        let (second, none) = groups.join(Ticket { number: 1, ..Ticket::FIRST }, &awaited);
        assert_eq!((created.len(), none.len()), (2, 0));
        created[1].set_absent(true);
        assert!(!groups.is_absent(&awaited[0]) && groups.is_absent(&awaited[1]));
        assert!(created[0].take_first().is_some() && created[1].take_first().is_some());
        assert!(created[0].take_first().is_none(), "both are woken");
        drop((first, second));
        assert!(!groups.is_absent(&awaited[1]), "nobody is blocked");
        assert!(created.iter().all(|group| groups.first_or_remove(group).is_none()));
        assert!(lock(&groups.0).is_empty());
    }
}
